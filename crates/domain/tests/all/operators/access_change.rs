//! The restrictions and roles that an approval shows, before and after.

use std::collections::BTreeSet;

use super::restrictions::{by_both, command, plain, restricted};
use crate::sso::{self, WIKI};
use crate::world::*;
use domain::access::approval::{Act, access_changes};
use domain::access::registration::{RegistrationTerms, Restriction};
use domain::apply::rules::V8;
use domain::audit::retention::{self, RetentionSettings};
use domain::auth::factor::Method;
use domain::auth::migration::{self, Subject, Switch};
use domain::directory::account::Imported;
use domain::directory::change_request::Act as Change;
use domain::directory::participant::{self, ParticipantChange};

/// Returns each property as `name: value` or `name: before -> after`.
fn shown(world: &World, act: &Act) -> Vec<String> {
    let changes = access_changes(&world.state, world.now, act);
    assert!(act.replaces_record());
    let lines = changes.into_iter().map(|one| {
        if one.before == one.after {
            format!("{}: {}", one.name, one.before)
        } else {
            format!("{}: {} -> {}", one.name, one.before, one.after)
        }
    });
    lines.collect()
}

#[track_caller]
fn assert_shows(world: &World, act: &Act, lines: &[&str]) {
    let all = shown(world, act);
    for line in lines {
        assert!(all.iter().any(|one| one == line), "no {line:?} in {all:#?}");
    }
}

#[test]
fn new_key_shows_each_restriction_as_kept_or_lifted() {
    let limit = "reads: only what its grants need";
    for (restriction, holder, kept, then) in [
        (
            Restriction::Drill,
            "back-end/new",
            "reaches: shadow drills only",
            "production",
        ),
        (
            Restriction::Portals,
            "front-end/new",
            "portals: ccms",
            "ccms dms",
        ),
        (
            Restriction::Limited,
            "script/new",
            limit,
            "every account, the audit trail and the log",
        ),
    ] {
        let world = restricted(V8, restriction, holder);
        assert_shows(
            &world,
            &Act::Register(plain(holder, 71)),
            &["state: active", kept],
        );
        let lifting = RegistrationTerms {
            lifts: [restriction].into(),
            ..plain(holder, 71)
        };
        assert_shows(
            &world,
            &Act::Register(lifting),
            &[&format!("{kept} -> {then}")],
        );
        assert!(shown(&world, &Act::Register(plain("script/other", 72))).is_empty());
    }
}

#[test]
fn operators_other_replacements_show_the_stored_record() {
    let mut world = World::in_session_1();
    let script = plain("script/new", 70);
    by_both(&mut world, &command(&script));
    world.done(
        &operator("ann"),
        super::approval::retire(script.holder.clone()),
    );
    assert_shows(
        &world,
        &Act::DeleteCaller(script.holder.clone()),
        &["state: retired -> deleted"],
    );
    assert_shows(
        &world,
        &Act::Register(script),
        &["state: retired -> active"],
    );

    let mut settings = sso::settings(WIKI);
    settings.roles = ["editor".parse().unwrap()].into();
    settings.require_role = true;
    settings.participants = ["A".parse().unwrap()].into();
    sso::register(&mut world, &settings);
    settings.require_role = false;
    settings.participants.clear();
    let lines = [
        "roles: editor",
        "require role: true -> false",
        "only participants: A -> all",
    ];
    assert_shows(&world, &settings.act(false, None), &lines);
    assert_shows(&world, &settings.act(true, Some(60)), &lines);

    world.suspend_firm("ann", "A");
    for (wanted, line) in [
        (ParticipantChange::Resume, "state: suspended -> active"),
        (ParticipantChange::Delete, "state: suspended -> deleted"),
    ] {
        let participant = "A".parse().unwrap();
        let act = participant::Act {
            participant,
            wanted,
            seen: None,
        };
        assert_shows(&world, &Act::Participant(act), &[line]);
    }
    let switch = migration::Change::Switch {
        of: Subject::Participant("B".parse().unwrap()),
        method: Method::Smartcard,
        switch: Switch::Off,
    };
    assert_shows(&world, &Act::Migration(switch), &["smartcard: on -> off"]);
    let date = "2023-07-03".parse().unwrap();
    let schedule = Act::Migration(migration::Change::Schedule { date });
    assert_shows(&world, &schedule, &["cards end:  -> 2023-07-03, planned"]);
    let month = RetentionSettings {
        days: Some(30),
        backups: 3,
    };
    let act = Act::Retention(retention::Change::Set(month));
    assert_shows(&world, &act, &["days: unlimited -> 30"]);
}

/// Every kind of change request, in an order in which each is valid for the administrator `AD1`.
fn every_change(world: &World) -> Vec<(Change, &'static str)> {
    let known = world.state.account(&id("AD1")).unwrap();
    let joiner = Imported {
        id: id("AD9"),
        participant: known.participant.clone(),
        class: known.class,
        title: "New".to_owned(),
        email: None,
        card: None,
        roles: BTreeSet::new(),
        leaves_on: None,
        transfer: None,
        key: None,
    };
    let card = Change::RegisterCard {
        number: domain::CardNumber::parse("CARD-NEW").unwrap(),
        password: encrypted("friday"),
    };
    let role = "roles: wiki/editor";
    vec![
        (
            Change::GrantRole("wiki/editor".parse().unwrap()),
            "roles:  -> wiki/editor",
        ),
        (Change::Resume, "state: suspended -> active"),
        (Change::Create(Box::new(joiner)), "state:  -> active"),
        (
            Change::AllowMethod(Method::Smartcard),
            "smartcard: off -> on",
        ),
        (Change::Unlock(Method::Otp), role),
        (card, role),
        (Change::ResetPassword, role),
        (Change::ResetChannel, role),
        (Change::ResetBoth, role),
        (
            Change::SetLeavingDate(Some("2023-07-03".parse().unwrap())),
            "leaves on:  -> 2023-07-03",
        ),
        (
            Change::SetEmail("a@example.com".to_owned()),
            "e-mail: AD1@example.com -> a@example.com",
        ),
        (Change::Delete, "state: active -> deleted"),
    ]
}

#[test]
fn every_change_request_shows_what_its_approval_then_does() {
    let mut world = World::in_session_1();
    let mut settings = sso::settings(WIKI);
    settings.portal = domain::auth::portal::Portal::Dms;
    settings.roles = ["editor".parse().unwrap()].into();
    sso::register(&mut world, &settings);
    world.initiate("AD1", "first", false);
    world.begin_login(
        "AD1",
        domain::auth::portal::LandingOption::OtpSecurity,
        "wrong",
    );
    let disable = domain::directory::account::Command::DisableMethod {
        account: id("AD1"),
        token: None,
        method: Method::Smartcard,
        from: None,
        reason: "test".into(),
    };
    world.done(&operator("dan"), domain::Command::Account(disable));
    let changes = every_change(&world);
    // The error lists the variants, each between backquotes, after the unknown one.
    let error = serde_json::from_str::<Change>("\"?\"")
        .unwrap_err()
        .to_string();
    assert_eq!(
        error.split('`').skip(3).step_by(2).count(),
        // `AddKey` applies only to a machine, and has the next test. `ConfirmAccess` changes nothing.
        changes.len() + 2,
        "{error}"
    );

    for (change, line) in changes {
        let who = if matches!(change, Change::Create(_)) {
            "AD9"
        } else {
            "AD1"
        };
        // Each reset needs the factors that another would remove.
        let mut copy = world.clone();
        let is_reset = matches!(
            change,
            Change::ResetPassword | Change::ResetChannel | Change::ResetBoth
        );
        let world = if is_reset { &mut copy } else { &mut world };
        if change == Change::Resume {
            world.suspend(&operator("dan"), None, who);
        }
        let (request, made) = world.make(&operator("ann"), None, who, change.clone());
        let stored = world.state.change_requests().get(&request, world.now);
        let act = stored
            .unwrap_or_else(|| panic!("{change:?}: {made:?}"))
            .approved_as();
        assert_shows(world, &act, &[line]);
        let expected =
            domain::directory::change_request::preview(&world.state, world.now, stored.unwrap());
        let approve = domain::directory::change_request::Command::Approve {
            id: request,
            token: None,
        };
        world.done(&operator("ben"), domain::Command::ChangeRequest(approve));
        let access = |state: &domain::State| {
            let one = state.account(&id(who)).unwrap();
            (
                one.active(),
                one.roles.clone(),
                one.methods,
                one.leaving.as_ref().map(|date| date.day),
            )
        };
        assert_eq!(access(&world.state), access(&expected), "{change:?}");
        assert!(shown(world, &act).is_empty());
    }
}

#[test]
fn request_for_a_machine_shows_its_keys_in_place_of_a_persons_credentials() {
    use crate::machines::{MACHINE, add_machine, key, key_id};

    let mut world = World::in_session_1();
    add_machine(&mut world);
    let maker = Some(world.card_token("AD1"));
    let (request, _) = world.make(&front(), maker, MACHINE, Change::AddKey(key(3)));
    let stored = world.state.change_requests().get(&request, world.now);
    let [first, second, third] = [1, 2, 3].map(|number| key_id(number).short());
    let lines = shown(&world, &stored.unwrap().approved_as());
    let keys = format!("keys: {first} {second} -> {first} {second} {third}");
    assert!(lines.contains(&keys), "{lines:?}");
    assert!(!lines.iter().any(|line| line.starts_with("otp")));
}
