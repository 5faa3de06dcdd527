//! A new key keeps the caller's restrictions, and lifting one is a signed argument.

use crate::operators::approval::retire;
use crate::world::*;
use domain::access::approval::Act;
use domain::access::registration::{self, RegistrationTerms, Restriction};
use domain::access::update::ClientRules;
use domain::apply::rules::{V5, V6, V7, V8};
use domain::audit::Kind;
use domain::auth::portal::Portal::{Ccms, Dms};
use domain::topology::cluster::KeyPin;
use domain::{Answer, Command, Rejection};

/// Terms without any restriction, as a client sends them by default.
pub(super) fn plain(holder: &str, key: u8) -> RegistrationTerms {
    let is_front_end = holder.starts_with("front-end");
    RegistrationTerms {
        holder: holder.parse().unwrap(),
        key: KeyPin([key; 32]),
        portals: [Ccms, Dms].into_iter().filter(|_| is_front_end).collect(),
        drill: false,
        limited: false,
        lifts: [].into(),
    }
}

pub(super) fn command(terms: &RegistrationTerms) -> Command {
    Command::Registration(registration::Command::Register {
        registering: terms.clone(),
        reason: "test".to_owned(),
    })
}

pub(super) fn by_both(world: &mut World, command: &Command) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), command.clone());
    }
}

/// Each restriction, with each kind of caller that can have it.
const CASES: [(Restriction, &str); 4] = [
    (Restriction::Drill, "front-end/new"),
    (Restriction::Drill, "back-end/new"),
    (Restriction::Limited, "script/new"),
    (Restriction::Portals, "front-end/new"),
];

pub(super) fn restricted(version: u32, restriction: Restriction, holder: &str) -> World {
    let mut terms = plain(holder, 70);
    match restriction {
        Restriction::Drill => terms.drill = true,
        Restriction::Limited => terms.limited = true,
        Restriction::Portals => terms.portals = vec![Ccms],
    }
    let mut world = World::in_session_1_under(version);
    by_both(&mut world, &command(&terms));
    world
}

/// Whether the caller, which must have this key, has the restriction.
fn has(world: &World, restriction: Restriction, terms: &RegistrationTerms) -> bool {
    let stored = world.state.registered(&terms.holder).unwrap();
    assert_eq!(stored.key, terms.key);
    match restriction {
        Restriction::Drill => stored.drill,
        Restriction::Limited => stored.limited,
        Restriction::Portals => stored.portals == [Ccms],
    }
}

#[test]
fn new_key_keeps_each_restriction_whichever_client_sends_it() {
    for (restriction, holder) in CASES {
        for client in [None, Some(V5), Some(V6), Some(V7), Some(V8)] {
            for is_retired in [false, true] {
                let mut world = restricted(V8, restriction, holder);
                let terms = plain(holder, 71);
                if is_retired {
                    world.done(&operator("ann"), retire(terms.holder.clone()));
                }
                let sent = match client.map(ClientRules::new) {
                    Some(client) => client.mark(&world.state, command(&terms)),
                    None => command(&terms),
                };
                by_both(&mut world, &sent);
                assert!(
                    has(&world, restriction, &terms),
                    "{restriction:?} {client:?}"
                );
                let row = world
                    .rows
                    .iter()
                    .rfind(|row| row.kind == Kind::CallerRegistered);
                let detail = row.unwrap().detail.clone().unwrap();
                let note = format!("kept, not signed: {}", restriction.name());
                assert!(detail.ends_with(&note), "{detail}");
            }
        }
    }
}

#[test]
fn restriction_ends_only_if_both_operators_sign_that() {
    for (restriction, holder) in CASES {
        let mut world = restricted(V8, restriction, holder);
        let lifting = RegistrationTerms {
            lifts: [restriction].into(),
            ..plain(holder, 71)
        };
        let arguments = Act::Register(lifting.clone()).arguments();
        assert!(arguments.contains(&("lifts", restriction.name().to_owned())));
        world.done(&operator("ben"), command(&plain(holder, 71)));
        let alone = world.done(&operator("ann"), command(&lifting));
        assert_eq!(alone, Answer::Approved { have: 1, need: 2 });
        world.done(&operator("ben"), command(&lifting));
        assert!(!has(&world, restriction, &lifting), "{restriction:?}");
    }
}

#[test]
fn same_key_can_gain_a_portal_but_loses_no_other_restriction() {
    for (restriction, holder) in CASES {
        let mut world = restricted(V8, restriction, holder);
        let terms = plain(holder, 70);
        if restriction == Restriction::Portals {
            by_both(&mut world, &command(&terms));
            assert!(!has(&world, restriction, &terms));
        } else {
            assert_eq!(
                world.rejected(&operator("ann"), command(&terms)),
                Rejection::AlreadySo
            );
        }
    }
}

#[test]
fn rules_7_replay_as_released() {
    for (restriction, holder) in CASES {
        let mut world = restricted(V7, restriction, holder);
        let terms = plain(holder, 71);
        by_both(&mut world, &command(&terms));
        assert!(!has(&world, restriction, &terms));
    }
}

#[test]
fn approval_of_a_new_key_does_not_outlast_the_callers_retirement() {
    for (version, have) in [(V7, 2), (V8, 1)] {
        let mut world = World::in_session_1_under(version);
        by_both(&mut world, &command(&plain("script/new", 70)));
        let new_key = command(&plain("script/new", 71));
        world.done(&operator("ann"), new_key.clone());
        world.done(&operator("ben"), retire("script/new".parse().unwrap()));
        let answer = world.done(&operator("ben"), new_key);
        assert_eq!(answer, Answer::Approved { have, need: 2 });
    }
}
