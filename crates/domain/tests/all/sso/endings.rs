//! Every end of a login queues one back-channel logout for each of its clients, and nothing else
//! does.

use super::*;
use crate::failover::centre::{self, promote};
use crate::sessions::shadow;
use domain::auth::token::TOKENS_PER_ACCOUNT_MAX;
use domain::auth::totp;
use domain::sso::logout::REPORTED_MAX;
use domain::topology::promotion::Loss;

/// `AU1` is logged in to `WIKI`, and has a code for `DESK` that was never redeemed.
fn logged_in() -> (World, TokenId, Redemption) {
    let mut world = with_clients();
    let login = world.card_token("AU1");
    let tokens = connect(&mut world, login, WIKI);
    code(&mut world, login, DESK);
    (world, login, tokens)
}

fn report(client: &str, confirmed: &[Sid], failed: &[Sid]) -> Command {
    Command::Sso(Sso::Report {
        client: app(client),
        confirmed: confirmed.to_vec(),
        failed: failed.to_vec(),
    })
}

/// Asserts that `end` logs the person out of `WIKI` exactly once.
fn assert_logs_out(end: impl FnOnce(&mut World, TokenId)) {
    let (mut world, login, tokens) = logged_in();
    let expected = sid(&world, &tokens);
    end(&mut world, login);
    assert_eq!(queued(&world, WIKI), [expected]);
    assert_eq!(logout::queued_count(&world.state), 1);
    assert_eq!(
        refresh(&mut world, &tokens, tokens.refresh).0,
        INVALID_GRANT
    );
    world.done(&node(), report(WIKI, &[expected], &[]));
    // The login itself ends now at the latest, which must not queue the logout again.
    world.end_token(login);
    world.at(world.now.plus(20 * MINUTE));
    assert_eq!(records(&world).len(), 2, "only the applications remain");
}

/// Asserts that the tokens still work after `event`, and that no logout is queued.
fn assert_invisible(event: impl FnOnce(&mut World, TokenId)) {
    let (mut world, login, tokens) = logged_in();
    let before = sid(&world, &tokens);
    event(&mut world, login);
    assert_eq!(refresh(&mut world, &tokens, tokens.refresh).0, DONE);
    assert_eq!(sid(&world, &tokens), before);
    assert_eq!(logout::queued_count(&world.state), 0);
}

/// The numbers of ended, confirmed, failed, unsent and pending logouts of a branch at the client.
fn tally(world: &World, name: &str, client: &str) -> [u64; 5] {
    let name = session(name);
    let mut tallies = logout::tallies(&world.state, &name);
    let one = tallies.find(|one| one.client == app(client)).unwrap();
    [
        one.ended,
        one.confirmed,
        one.failed,
        one.unsent,
        one.pending(),
    ]
}

#[test]
fn logout_is_sent_to_the_clients() {
    assert_logs_out(|world, login| drop(world.end_token(login)));
}

#[test]
fn suspension_of_the_account_or_its_participant_is_sent_to_the_clients() {
    assert_logs_out(|world, _| drop(world.suspend(&operator("ann"), None, "AU1")));
    assert_logs_out(|world, _| drop(world.suspend_firm("ann", "A")));
    assert_invisible(|world, _| drop(world.suspend(&operator("ann"), None, "AU2")));
    assert_invisible(|world, _| drop(world.suspend_firm("ann", "B")));
}

#[test]
fn sweep_logs_an_idle_person_out_although_the_line_has_no_other_entry() {
    assert_logs_out(|world, _| {
        let expires = world.now.plus(world.state.policy().token_idle_ms);
        world.at(expires.minus(1));
        assert!(!client_login::needs_sweep(&world.state, world.now));
        let refused = world.rejected(&front(), Command::Sso(Sso::Sweep));
        assert_eq!(refused, Rejection::NotAllowed);
        world.now = expires;
        assert!(client_login::needs_sweep(&world.state, world.now));
        assert!(queued(world, WIKI).is_empty());
        world.done(&node(), Command::Sso(Sso::Sweep));
        assert!(!client_login::needs_sweep(&world.state, world.now));
    });
}

#[test]
fn login_that_is_evicted_by_newer_ones_is_logged_out_but_a_second_login_ends_nothing() {
    let log_in_again = |world: &mut World, times: usize| {
        world.now = world.now.plus(1);
        for _ in 0..times {
            world.card_token("AU1");
        }
    };
    assert_invisible(|world, _| log_in_again(world, TOKENS_PER_ACCOUNT_MAX - 1));
    assert_logs_out(|world, _| log_in_again(world, TOKENS_PER_ACCOUNT_MAX));
}

#[test]
fn close_of_a_session_is_sent_to_the_clients() {
    assert_logs_out(|world, _| world.close("S1", world.now));
}

#[test]
fn boundary_logs_out_the_last_logins_of_an_always_open_service() {
    let mut main = always_open(domain::apply::rules::V5);
    register(&mut main, &settings(WIKI));
    main.at(SATURDAY_2200.minus(MINUTE));
    let login = main.card_token("AU1");
    let tokens = connect(&mut main, login, WIKI);
    let expected = sid(&main, &tokens);
    main.close("open", SATURDAY_2200);
    main.open_session_2(SATURDAY_2200);
    let mut branch = main.branch();
    assert_eq!(queued(&main, WIKI), [expected]);
    for world in [&mut main, &mut branch] {
        assert_eq!(refresh(world, &tokens, tokens.refresh).0, INVALID_GRANT);
    }
    // The paused main line can record the delivery.
    main.done(&node(), report(WIKI, &[expected], &[]));
}

#[test]
fn promotion_logs_people_out_only_if_writes_may_be_lost() {
    assert_logs_out(|world, _| promote(world, Loss::AtMost(1)));
    assert_logs_out(|world, _| promote(world, Loss::Unknown));
    assert_invisible(|world, _| promote(world, Loss::None));
}

#[test]
fn switchover_is_invisible_to_clients() {
    assert_invisible(|world, _| {
        world.done(&operator("ann"), centre::start("west"));
        world.done(&node(), centre::done("west"));
    });
}

#[test]
fn retirement_or_settings_that_exclude_the_person_log_them_out() {
    assert_logs_out(|world, _| drop(world.done(&operator("ann"), retirement(WIKI))));
    let stock = with_client(WIKI, |client| client.allow_drills = false);
    assert_logs_out(|world, _| register(world, &stock));
    let only = |firm: &str| Settings {
        participants: [firm.parse().unwrap()].into(),
        ..settings(WIKI)
    };
    assert_logs_out(|world, _| register(world, &only("B")));
    assert_invisible(|world, _| register(world, &only("A")));
}

#[test]
fn change_of_issuer_logs_the_person_out_and_lets_them_in_at_the_new_one() {
    const MOVED: &str = "https://id.example.com";
    assert_logs_out(|world, login| {
        let moved = with_client(WIKI, |client| client.issuer = MOVED.to_owned());
        register(world, &moved);
        let mut new = request(world, login, WIKI);
        new.issuer = MOVED.to_owned();
        assert_eq!(authorize(world, &new), DONE);
    });
}

#[test]
fn role_that_is_no_longer_declared_is_removed_and_its_holder_is_logged_out() {
    assert_logs_out(|world, _| {
        let declaring = Settings {
            roles: ["editor".parse().unwrap()].into(),
            ..settings(WIKI)
        };
        register(world, &declaring);
        set_role(world, "AU1", "wiki/editor");
        register(world, &settings(WIKI));
        assert!(world.state.account(&id("AU1")).unwrap().roles.is_empty());
    });
}

#[test]
fn new_login_in_the_same_browser_keeps_the_clients_unless_it_is_another_persons() {
    let replace = |world: &mut World, from: TokenId, who: &str| {
        let to = world.card_token(who);
        world.done(&front(), Command::Sso(Sso::Continue { from, to }));
        assert!(!world.is_live(from));
        to
    };
    assert_invisible(|world, from| {
        let to = replace(world, from, "AU1");
        assert_eq!((clients_of(world, from), clients_of(world, to)), (0, 2));
    });
    assert_logs_out(|world, from| {
        let to = replace(world, from, "AU2");
        assert_eq!(clients_of(world, to), 0);
    });
    assert_logs_out(|world, from| {
        let to = replace(world, from, "AU1");
        world.end_token(to);
    });
}

#[test]
fn each_client_gets_one_logout_with_its_own_sid() {
    let (mut world, login, first) = logged_in();
    let second = connect(&mut world, login, WIKI);
    let other = connect(&mut world, login, DESK);
    let [first, second, other] = [first, second, other].map(|tokens| sid(&world, &tokens));
    assert!(first == second && first != other);
    world.end_token(login);
    assert_eq!(queued(&world, WIKI), [first]);
    assert_eq!(queued(&world, DESK), [other]);
    let before = records(&world);
    for (actor, command, expected) in [
        (front(), report(WIKI, &[first], &[]), Rejection::NotAllowed),
        (node(), report(DESK, &[first], &[]), Rejection::AlreadySo),
        (
            node(),
            report(WIKI, &vec![first; REPORTED_MAX], &[first]),
            Rejection::TooMany,
        ),
    ] {
        assert_eq!(world.rejected(&actor, command), expected);
    }
    assert_eq!(records(&world), before);
}

#[test]
fn restore_drops_the_copied_logins_without_a_logout_and_keeps_the_clients() {
    let (mut world, _, tokens) = logged_in();
    let mut restored = restore(&mut world);
    let refused = refresh(&mut restored, &tokens, tokens.refresh).0;
    assert_eq!(refused, INVALID_GRANT);
    assert_eq!(records(&restored), records(&world)[..2]);
}

#[test]
fn rollover_carries_the_branchs_logouts_and_their_results_but_no_code_or_token() {
    let mut main = with_clients();
    let silent = with_client(DESK, |client| client.backchannel_logout_uri = None);
    register(&mut main, &silent);
    let mut branch = open_branch(&mut main);
    let logins = ["AU1", "AU2", "BU1", "BU2"].map(|who| branch.card_token(who));
    let tokens = logins.map(|login| connect(&mut branch, login, WIKI));
    let [early, confirmed, failed, pending] = tokens.each_ref().map(|one| sid(&branch, one));
    connect(&mut branch, logins[1], DESK);
    let unused = code(&mut branch, logins[1], WIKI);
    branch.end_token(logins[0]);
    branch.done(&node(), report(WIKI, &[early], &[]));
    branch.close("S2", branch.now);
    assert_eq!(queued(&branch, WIKI), [confirmed, failed, pending]);
    main.close("S2", branch.now);
    assert_eq!(logout::queued_count(&main.state), 0);

    main.done(&node(), roll_over(branch.evidence()));
    assert_eq!(queued(&main, WIKI), [confirmed, failed, pending]);
    assert_eq!(tally(&main, "S2", WIKI), [4, 1, 0, 0, 3]);
    assert_eq!(tally(&main, "S2", DESK), [1, 0, 0, 1, 0]);
    assert_eq!(redeem_code(&mut main, &unused), INVALID_GRANT);
    assert!(tokens.iter().all(|one| !is_active(&main, one)));
    main.done(&node(), report(WIKI, &[confirmed], &[failed]));
    // Neither a repeated report nor a repeated rollover counts twice.
    main.rejected(&node(), report(WIKI, &[confirmed], &[]));
    main.rejected(&node(), roll_over(branch.evidence()));
    assert_eq!(queued(&main, WIKI), [pending]);
    assert_eq!(tally(&main, "S2", WIKI), [4, 2, 1, 0, 1]);
    assert_eq!(reloaded(&main.state).digests(), main.state.digests());
}

#[test]
fn shadow_drill_has_its_own_issuer_and_logs_out_only_its_own_logins() {
    let mut main = shadow::ready();
    register(&mut main, &settings(WIKI));
    let [live, ended] = ["AU2", "BU1"].map(|who| main.card_token(who));
    let production = connect(&mut main, live, WIKI);
    connect(&mut main, ended, WIKI);
    main.end_token(ended);
    let mut branch = shadow::start(&mut main, true);
    assert_eq!(records(&branch).len(), 1, "only the application is copied");

    let web = shadow::drill_front();
    let step = totp::step(branch.now);
    assert!(issued(&branch.login_via(&web, "AU1", step)));
    let login = branch.tokens[0];
    let mut new = request(&mut branch, login, WIKI);
    let command = |new: &NewAuthorization| Command::Sso(Sso::Authorize(Box::new(new.clone())));
    assert_eq!(branch.rejected(&web, command(&new)), Rejection::NotAllowed);
    new.issuer.push_str("/shadow");
    branch.done(&web, command(&new));
    let tokens = redemption(&mut branch, &new);
    let exchange = Command::Sso(Sso::Redeem(Box::new(tokens.clone())));
    assert_eq!(redeem(&mut main, &tokens), INVALID_GRANT);
    assert_eq!(main.rejected(&web, exchange.clone()), Rejection::NotAllowed);
    let refused = branch.rejected(&front(), exchange.clone());
    assert_eq!(refused, Rejection::NotAllowed);
    branch.done(&web, exchange);

    shadow::finish(&mut main, &mut branch);
    assert_eq!(queued(&branch, WIKI), [new.sid]);
    assert_eq!(tally(&main, shadow::SHADOW, WIKI), [1, 0, 0, 0, 1]);
    let client = app(WIKI);
    let logouts = logout::queued_for(&main.state, &client);
    let issuers: Vec<&str> = logouts.map(|one| one.issuer.as_str()).collect();
    assert_eq!(issuers, [ISSUER, new.issuer.as_str()]);
    assert!(is_active(&main, &production) && !is_active(&main, &tokens));
}

#[test]
fn reported_theft_logs_out() {
    assert_logs_out(|world, _| {
        let command = domain::directory::account::Command::ReportStolen {
            account: id("AU1"),
            token: None,
            reason: "phished".to_owned(),
        };
        world.done(&operator("ann"), Command::Account(command));
    });
}
