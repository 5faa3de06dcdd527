//! Who adds and removes a machine's keys, their limits and their expiry.

use domain::audit::help_desk::Cause;
use domain::auth::factor::Method;
use domain::directory::account::{self, Class, Imported};
use domain::directory::change_request::Act;
use domain::directory::notice::Kind;
use domain::machine::key::KEYS_MAX;
use domain::machine::{self, MACHINES_PER_FIRM_MAX, expiry};
use domain::schedule::calendar::Day;
use domain::state::RULES_VERSION;
use domain::{Command, Rejection};

use super::*;
use crate::world::{HOUR, MINUTE, node};

/// The notices about `MACHINE` that wait for this administrator.
fn notices(world: &World, admin: &str) -> Vec<Kind> {
    let own = world
        .state
        .outbox()
        .iter()
        .filter(|one| one.account == id(admin));
    let about = own.filter_map(|one| match &one.kind {
        Kind::Machine(machine, kind) if *machine == id(MACHINE) => Some((**kind).clone()),
        _ => None,
    });
    about.collect()
}

#[test]
fn key_needs_a_maker_and_a_checker_of_the_machines_own_firm_i15() {
    let mut world = with_machine();
    let [maker, stranger] = ["AD1", "BD1"].map(|who| Some(world.card_token(who)));
    let (_, by_stranger) = world.make(&front(), stranger, MACHINE, Act::AddKey(key(3)));
    assert_eq!(verdict(by_stranger), Err(Rejection::OtherParticipant));
    let (_, by_operator) = world.make(&operator("ann"), None, MACHINE, Act::AddKey(key(3)));
    assert_eq!(verdict(by_operator), Err(Rejection::LookedAfterByAdmins));

    let (request, _) = world.make(&front(), maker, MACHINE, Act::AddKey(key(3)));
    let by_maker = world.approve_without_step_up(&front(), maker, request);
    assert_eq!(verdict(by_maker), Err(Rejection::MakerIsChecker));
    assert_eq!(log_in(&mut world, 3), Err(Cause::KeyUnknown));

    // The old key's removal must not outdate the request for its successor.
    world.at(world.now.plus(MINUTE));
    remove_key(&mut world, 1).unwrap();
    let checker = Some(world.card_token("AD2"));
    verdict(world.approve_change(&front(), checker, request)).unwrap();
    log_in(&mut world, 3).unwrap();
}

#[test]
fn person_never_gets_a_key_and_a_machine_never_gets_a_persons_credential() {
    let mut world = with_machine();
    assert_refused(
        change(&mut world, "AU1", Act::AddKey(key(3))),
        "never a person",
    );
    let person = Imported {
        class: Class::User,
        ..new_machine("AU9", Some(key(3)))
    };
    assert_refused(
        change(&mut world, "AU9", Act::Create(Box::new(person))),
        "never a person",
    );
    let mailed = Imported {
        email: Some("m@example.com".to_owned()),
        ..new_machine("AM2", None)
    };
    assert_refused(
        change(&mut world, "AM2", Act::Create(Box::new(mailed))),
        "only keys",
    );
    for act in [
        Act::SetEmail("m@example.com".to_owned()),
        Act::ResetBoth,
        Act::ResetPassword,
        Act::ResetChannel,
        Act::Unlock(Method::Otp),
        Act::AllowMethod(Method::Otp),
    ] {
        assert_refused(change(&mut world, MACHINE, act), "only keys");
    }
    assert_refused(verdict(world.issue(&operator("ann"), None, MACHINE)), "");
    assert_refused(verdict(world.revoke_otp(MACHINE)), "only keys");
    assert_refused(
        verdict(world.import(&[], &[new_machine("AM3", None)])),
        "not imported",
    );
    let machine = world.state.account(&id(MACHINE)).unwrap();
    assert_eq!((machine.set_up(), &machine.email), (None, &None));
    assert!(world.state.account(&id("AU1")).unwrap().keys.is_none());
    assert_eq!(
        world
            .state
            .accounts()
            .filter(|one| one.class == Class::Machine)
            .count(),
        1
    );
}

#[test]
fn removed_key_ends_only_its_own_tokens_and_never_returns_to_the_firm() {
    let mut world = with_machine();
    let [old, new] = [1, 2].map(|number| log_in(&mut world, number).unwrap());
    assert_refused(remove_key(&mut world, 9), "has no key");
    remove_key(&mut world, 1).unwrap();
    assert_eq!(remove_key(&mut world, 1), Err(Rejection::AlreadySo));
    assert_eq!(
        [old, new].map(|token| is_active(&world, token)),
        [false, true]
    );
    assert_eq!(log_in(&mut world, 1), Err(Cause::KeyUnknown));

    assert_refused(
        change(&mut world, MACHINE, Act::AddKey(key(1))),
        "removed before",
    );
    assert_refused(create(&mut world, "AM2", Some(key(1))), "removed before");
    assert_refused(
        create(&mut world, "AM2", Some(key(2))),
        "already has this key",
    );
    change(&mut world, MACHINE, Act::Delete).unwrap();
    assert!(!is_active(&world, new));
    world.state = crate::sso::reloaded(&world.state);
    assert_refused(create(&mut world, "AM2", Some(key(2))), "removed before");
    // One firm learns nothing about another's keys, and cannot bar them.
    create(&mut world, "BM1", Some(key(1))).unwrap();
}

#[test]
fn theft_report_removes_every_key_and_the_waiting_one() {
    let mut world = with_machine();
    let token = log_in(&mut world, 2).unwrap();
    let [maker, checker] = ["AD1", "AD2"].map(|who| Some(world.card_token(who)));
    let (request, _) = world.make(&front(), maker, MACHINE, Act::AddKey(key(3)));
    report_stolen(&mut world).unwrap();
    change(&mut world, MACHINE, Act::Resume).unwrap();

    let approved = world.approve_without_step_up(&front(), checker, request);
    assert_eq!(verdict(approved), Err(Rejection::ChangeRequestDecided));
    assert!(!is_active(&world, token));
    for number in [1, 2] {
        assert_eq!(log_in(&mut world, number), Err(Cause::KeyUnknown));
        assert_refused(
            change(&mut world, MACHINE, Act::AddKey(key(number))),
            "removed before",
        );
    }
}

#[test]
fn firms_administrators_get_the_machines_notices() {
    let mut world = with_machine();
    remove_key(&mut world, 1).unwrap();
    report_stolen(&mut world).unwrap();
    let expected = [
        Kind::Welcome,
        Kind::KeyAdded(key_id(2), key(2).last_day),
        Kind::KeyRemoved(key_id(1)),
        Kind::ReportedStolen,
    ];
    assert_eq!(notices(&world, "AD1"), expected);
    assert_eq!(notices(&world, "AD2"), expected);
    assert_eq!(notices(&world, "BD1"), []);
    assert!(
        world
            .state
            .outbox()
            .iter()
            .all(|one| one.address.contains('@'))
    );
}

#[test]
fn keys_machines_and_a_keys_life_have_limits() {
    let mut world = with_machine();
    for (year, month, day) in [(2023, 6, 9), (2025, 6, 12)] {
        let key = key_until(3, Day::new(year, month, day).unwrap());
        assert_refused(change(&mut world, MACHINE, Act::AddKey(key)), "two years");
    }
    for number in (3..).take(KEYS_MAX - 2) {
        change(&mut world, MACHINE, Act::AddKey(key(number))).unwrap();
    }
    assert_refused(
        change(&mut world, MACHINE, Act::AddKey(key(9))),
        "at most 4 keys",
    );
    for number in 2..=MACHINES_PER_FIRM_MAX {
        // An administrator's step-ups have a rate limit.
        world.at(world.now.plus(MINUTE));
        create(&mut world, &format!("AM{number}"), None).unwrap();
    }
    assert_refused(create(&mut world, "AM0", None), "at most 100 machines");
    change(&mut world, "AM2", Act::Delete).unwrap();
    create(&mut world, "AM0", None).unwrap();
}

#[test]
fn firm_is_warned_twice_and_then_the_key_expires() {
    let mut world = crate::world::always_open(RULES_VERSION);
    add_machine(&mut world);
    let last_day = Day::new(2023, 7, 20).unwrap();
    change(&mut world, MACHINE, Act::AddKey(key_until(3, last_day))).unwrap();
    let machine = world.state.account(&id(MACHINE)).unwrap();
    let expires_at = machine.machine_key(key_id(3)).unwrap().expires_at;
    let warn = Command::Account(account::Command::WarnOfKeyExpiry);

    for (count, days) in (1..).zip(expiry::WARNING_DAYS) {
        let due_at = expires_at.minus(days * 24 * HOUR);
        assert_eq!(expiry::due(&world.state, due_at.minus(1)).count(), 0);
        world.at(due_at);
        world.state = crate::sso::reloaded(&world.state);
        assert_eq!(
            world.rejected(&operator("ann"), warn.clone()),
            Rejection::NotAllowed
        );
        world.done(&node(), warn.clone());
        assert_eq!(world.rejected(&node(), warn.clone()), Rejection::AlreadySo);
        let mut all = notices(&world, "AD1");
        all.retain(|one| *one == Kind::KeyExpiring(key_id(3), last_day));
        assert_eq!(all.len(), count);
    }
    let machine = world.state.account(&id(MACHINE)).unwrap();
    let admit = |at| grant::admit(&world.state, machine, key_id(3), &API.parse().unwrap(), at);
    assert_eq!(admit(expires_at.minus(1)), Ok(()));
    assert_eq!(admit(expires_at), Err(Cause::KeyExpired));
    assert_eq!(expiry::due(&world.state, expires_at).count(), 0);
}

#[test]
fn client_id_names_only_a_live_machine() {
    let mut world = with_machine();
    let subject = |world: &World, who| {
        world
            .state
            .account(&id(who))
            .unwrap()
            .subject
            .unwrap()
            .to_string()
    };
    let (own, persons) = (subject(&world, MACHINE), subject(&world, "AU1"));
    assert_eq!(machine::find(&world.state, &own).unwrap().id, id(MACHINE));
    assert!(machine::find(&world.state, &persons).is_none());
    assert!(machine::find(&world.state, MACHINE).is_none());
    assert!(account::login_name::find_person(&world.state, MACHINE).is_none());
    change(&mut world, MACHINE, Act::Delete).unwrap();
    assert!(machine::find(&world.state, &own).is_none());
}

#[test]
fn promotion_under_earlier_rules_sets_no_assertion_floor() {
    let mut world = World::in_session_1_under(domain::apply::rules::V7);
    crate::removed_access::thief::promote(&mut world);
    assert_eq!(world.state.header().assertion_floor, None);
}
