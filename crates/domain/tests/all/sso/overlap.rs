//! A client's replaced secret during its overlap.

use domain::removal::Reply;

use super::*;

const DAY_S: u32 = 86_400;

fn rotation(secret: &str, overlap_s: Option<u32>) -> Command {
    Command::Sso(Sso::Register {
        settings: Box::new(settings(WIKI)),
        new_secret: true,
        overlap_s,
        secret: hash(secret),
        reason: "test".to_owned(),
    })
}

fn rotate(world: &mut World, secret: &str, overlap_s: Option<u32>) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), rotation(secret, overlap_s));
    }
}

fn ending() -> Command {
    Command::Sso(Sso::EndOverlap {
        application: app(WIKI),
        reason: "test".to_owned(),
    })
}

fn working(world: &World) -> Vec<&'static str> {
    let state = reloaded(&world.state);
    let known = state.sso().application(&app(WIKI)).unwrap();
    let all = ["first", "second", "third"].into_iter();
    all.filter(|one| known.accepts_secret(hash(one), world.now))
        .collect()
}

#[test]
fn old_secret_works_until_its_time_an_operator_or_another_change_of_secret_ends_it() {
    let mut world = with_clients();
    rotate(&mut world, "second", Some(60));
    let after = |change: fn(&mut World)| {
        let mut changed = world.clone();
        change(&mut changed);
        working(&changed)
    };
    assert_eq!(
        after(|one| register(one, &with_client(WIKI, |client| client.waive_pkce = true))),
        ["first", "second"]
    );
    assert_eq!(after(|one| one.now = one.now.plus(MINUTE)), ["second"]);
    assert_eq!(
        after(|one| drop(one.done(&operator("ann"), ending()))),
        ["second"]
    );
    assert_eq!(after(|one| rotate(one, "third", None)), ["third"]);
    assert_eq!(
        after(|one| rotate(one, "third", Some(60))),
        ["second", "third"]
    );
    assert!(after(|one| drop(one.done(&operator("ann"), retirement(WIKI)))).is_empty());
}

#[test]
fn overlap_is_signed_limited_and_needs_a_working_secret() {
    let mut world = with_clients();
    world.done(&operator("ann"), rotation("second", None));
    world.done(&operator("ben"), rotation("second", Some(60)));
    world.rejected(&operator("ann"), rotation("second", Some(31 * DAY_S)));
    assert_eq!(working(&world), ["first"]);
    world.done(&operator("ann"), retirement(WIKI));
    world.rejected(&operator("ann"), rotation("second", Some(60)));
}

#[test]
fn overlap_that_ended_on_a_branch_stays_ended_after_the_rollover_i13() {
    let mut main = with_clients();
    rotate(&mut main, "second", Some(DAY_S));
    let mut branch = open_branch(&mut main);
    branch.done(&operator("ann"), ending());
    close_both(&mut main, &mut branch);
    assert_eq!(working(&main), ["first", "second"]);
    let evidence = branch.evidence();
    let replies = [(evidence.must_repeat[0].sequence, Reply::Held)].into();
    let outcome = main.roll_over(evidence, replies);
    assert_eq!(working(&main), ["second"], "{outcome:?}");
    assert!(main.state.sso().applications().all(|one| !one.is_held));
}
