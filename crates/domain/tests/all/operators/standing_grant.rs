//! Grants that name no session: for shadow drills, or for switchovers.

use std::collections::BTreeSet;

use crate::failover::centre;
use crate::operators::approval;
use crate::operators::approval::{
    grant, granted, registered, script_actor, script_holder, scripted,
};
use crate::sessions::canary;
use crate::sessions::shadow::open_named;
use crate::world::*;
use domain::access::script::ScriptOperation::{self, Canary, Open, Shadow, SwitchOver};
use domain::access::script::{self, SHADOW_WINDOW_MS_MAX, STANDING, Terms, WINDOW_MS_MAX};
use domain::apply::rules::V5;
use domain::schedule::session::Command as Step;
use domain::{Command, Digest, ParticipantId, Rejection};

/// The terms of a standing grant for a day.
pub(crate) fn standing(world: &World, deeds: &[ScriptOperation]) -> Terms {
    Terms {
        script: approval::script_id(),
        session: session(STANDING),
        plan: Digest::ZERO,
        deeds: deeds.iter().copied().collect(),
        from: world.now,
        until: world.now.plus(24 * HOUR),
        runs: 1,
        participants: BTreeSet::new(),
    }
}

pub(crate) fn with_participant(terms: Terms, firm: &str) -> Terms {
    Terms {
        participants: BTreeSet::from([ParticipantId::parse(firm).unwrap()]),
        ..terms
    }
}

/// Asserts that the terms are invalid for the expected reason.
fn assert_invalid(world: &mut World, terms: &Terms, expected: &str) {
    let refused = world.rejected(&operator("ann"), grant(terms));
    assert!(
        matches!(&refused, Rejection::BadValues(problems) if problems[0].contains(expected)),
        "{refused:?}"
    );
}

#[test]
fn only_a_grant_for_shadow_drills_without_people_lasts_a_year() {
    let mut world = scripted();
    let shadow = standing(&world, &[Shadow, Canary]);
    for (mut terms, window_ms) in [
        (shadow.clone(), SHADOW_WINDOW_MS_MAX),
        (with_participant(shadow, "A"), WINDOW_MS_MAX),
        (standing(&world, &[SwitchOver, Canary]), WINDOW_MS_MAX),
    ] {
        terms.until = world.now.plus(window_ms + 1);
        assert_invalid(&mut world, &terms, "the window is at most");
        terms.until = world.now.plus(window_ms);
        granted(&mut world, &terms);
    }
    assert_eq!(world.state.grants().count(), 3);
}

#[test]
fn grant_with_the_wrong_scope_is_rejected() {
    let mut world = scripted();
    let of_session = Terms {
        deeds: BTreeSet::from([Shadow]),
        ..approval::terms(&world)
    };
    let switchover = with_participant(standing(&world, &[SwitchOver]), "A");
    let stranger = with_participant(standing(&world, &[Shadow]), "Z");
    for (terms, expected) in [
        (of_session, "names no session"),
        (standing(&world, &[Shadow, Open]), "no other act"),
        (standing(&world, &[Shadow, SwitchOver]), "no other act"),
        (standing(&world, &[Open]), "must name its session"),
        (switchover, "only a grant for shadow drills"),
        (stranger, "no participant Z"),
    ] {
        assert_invalid(&mut world, &terms, expected);
    }
    assert_eq!(world.state.grants().count(), 0);
}

#[test]
fn operators_sign_the_participants_s34() {
    let mut world = scripted();
    let terms = standing(&world, &[Shadow]);
    for (who, firm) in [("ann", "A"), ("ben", "B")] {
        let named = with_participant(terms.clone(), firm);
        assert_ne!(named.id(), terms.id());
        world.done(&operator(who), grant(&named));
    }
    assert_eq!(world.state.grants().count(), 0);
}

#[test]
fn shadow_grant_allows_no_other_session_no_switchover_and_no_people() {
    let mut world = scripted();
    let terms = standing(&world, &[Shadow, Canary]);
    granted(&mut world, &terms);
    for command in [
        Command::Session(Step::Open {
            session: session("S2"),
        }),
        Command::Session(Step::Close {
            session: session("S1"),
        }),
        Command::Session(Step::DeferResume {
            session: session("S2"),
        }),
        centre::start("west"),
        open_named("shadow-1", MINUTE, true),
    ] {
        let refused = world.rejected(&script_actor(), command);
        assert_eq!(refused, Rejection::NotGranted);
    }
    assert_eq!(world.state.header().shadow, None);
}

#[test]
fn shadow_grant_uses_no_runs_and_ends_with_its_window_or_withdrawal() {
    let mut world = scripted();
    let terms = standing(&world, &[Shadow]);
    granted(&mut world, &terms);
    for name in ["shadow-1", "shadow-2"] {
        world.done(&script_actor(), open_named(name, MINUTE, false));
        let close = Step::Close {
            session: session(name),
        };
        world.done(&script_actor(), Command::Session(close));
        world.done(&script_actor(), crate::sessions::shadow::cancel(name));
    }
    assert_eq!(approval::used(&world), 0);
    let next = || open_named("shadow-3", MINUTE, false);
    let mut late = world.clone();
    late.at(terms.until);
    let refused = late.rejected(&script_actor(), next());
    assert!(matches!(refused, Rejection::OutsideWindow { .. }));
    let withdraw = script::Command::Withdraw {
        grant: terms.id(),
        reason: "called off".to_owned(),
    };
    world.done(&operator("ben"), Command::Script(withdraw));
    assert_eq!(
        world.rejected(&script_actor(), next()),
        Rejection::NotGranted
    );
}

#[test]
fn standing_grant_lets_canaries_log_in_between_sessions() {
    let mut world = scripted();
    for who in ["ann", "ben"] {
        world.done(&operator(who), canary::enable());
    }
    let terms = standing(&world, &[Shadow, Canary]);
    granted(&mut world, &terms);
    canary::initiate(&mut world, &canary::first());
    assert!(canary::log_in(&mut world, "old").is_some());
}

#[test]
fn standing_grant_switches_an_always_open_service_over_and_back() {
    let mut world = always_open(V5);
    registered(&mut world, script_holder(), 50, &[]);
    let terms = Terms {
        runs: 2,
        ..standing(&world, &[SwitchOver, Canary])
    };
    granted(&mut world, &terms);
    for to in ["west", "east"] {
        world.done(&script_actor(), centre::start(to));
        world.done(&node(), centre::done(to));
    }
    let more = world.rejected(&script_actor(), centre::start("west"));
    assert_eq!(more, Rejection::RunsUsed { runs: 2 });
    let shadow = world.rejected(&script_actor(), open_named("shadow-1", MINUTE, false));
    assert_eq!(shadow, Rejection::NotGranted);
}

#[test]
fn a_backup_grant_allows_any_number_of_backups_and_nothing_else() {
    use domain::topology::{backup::BackupId, cluster};
    let (mut world, id) = (scripted(), BackupId([1; 16]));
    let take = Command::Cluster(cluster::Command::BackUp {
        id,
        reason: "hourly".into(),
    });
    assert_eq!(
        world.rejected(&script_actor(), take.clone()),
        Rejection::NotGranted
    );
    let mixed = standing(&world, &[ScriptOperation::Backup, Canary]);
    assert_invalid(&mut world, &mixed, "no other act");
    let terms = Terms {
        until: world.now.plus(SHADOW_WINDOW_MS_MAX),
        ..standing(&world, &[ScriptOperation::Backup])
    };
    granted(&mut world, &terms);
    for _ in 0..7 {
        world.done(&script_actor(), take.clone());
    }
    let runs = &world.state.header().job_backups;
    assert_eq!((runs.len(), runs.last()), (6, Some(&world.now)));
    assert_eq!(world.state.header().last_backup, Some(world.now));
    assert_eq!(world.state.header().verified_backup, None);
    let switch = domain::topology::centre::Command::SwitchStart {
        to: "west".parse().unwrap(),
        reason: "test".into(),
    };
    assert_eq!(
        world.rejected(&script_actor(), Command::Centre(switch)),
        Rejection::NotGranted
    );
    let withdraw = script::Command::Withdraw {
        grant: terms.id(),
        reason: "test".into(),
    };
    world.done(&operator("ann"), Command::Script(withdraw));
    assert_eq!(world.rejected(&script_actor(), take), Rejection::NotGranted);
}
