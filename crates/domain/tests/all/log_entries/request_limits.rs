//! Request deduplication when a caller reaches the limit on stored request records.

use crate::world::*;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::request::{Key, LIMITS};
use domain::apply::rules;
use domain::directory::account;
use domain::schedule::clock_repair::ClockRepair;
use domain::topology::cluster;
use domain::{Command, Envelope, Rejection, Row, State};

const TOO_OLD: ApplyResult = ApplyResult::Rejected(Rejection::RequestTooOld);
/// The result of running a suspension for the second time.
const RAN_AGAIN: ApplyResult = ApplyResult::Rejected(Rejection::AlreadySo);

fn suspend(world: &mut World, caller: &str, key: Key, who: &str) -> ApplyResult {
    let envelope = Envelope {
        at: world.now,
        actor: operator(caller),
        line: world.line.clone(),
        request: Some(key),
        command: Command::Account(account::Command::Suspend {
            account: id(who),
            token: None,
            reason: "test".into(),
        }),
        address: None,
    };
    world.propose(envelope).outcome.result
}

/// Sends new requests, twenty per millisecond. Returns how many were refused by deduplication.
fn flood(world: &mut World, caller: &str, count: usize) -> usize {
    let refused = (0..count).filter(|number| {
        world.now = world.now.plus(u64::from(number % 20 == 0));
        let key = world.key("flood");
        suspend(world, caller, key, "NOBODY") != ApplyResult::Rejected(Rejection::NoSuchAccount)
    });
    refused.count()
}

fn count(state: &State, is_wanted: fn(&Row) -> bool) -> usize {
    state.rows().filter(is_wanted).count()
}

#[test]
fn caller_that_exceeds_its_idempotency_record_limit_is_served_without_double_execution() {
    let mut world = World::in_session_1();
    let (busy, quiet) = (world.key("busy"), world.key("quiet"));
    assert!(matches!(
        suspend(&mut world, "ann", busy, "AU1"),
        ApplyResult::Done(_)
    ));
    let first = suspend(&mut world, "ben", quiet, "AU2");
    let records = |state: &State| count(state, |row| matches!(row, Row::Request(_)));
    let before = records(&world.state);

    assert_eq!(flood(&mut world, "ann", LIMITS.per_caller + 1_000), 0);
    assert_eq!(records(&world.state), before - 1 + LIMITS.per_caller);

    // A snapshot keeps the caller's floor, below which request ids are rejected as too old.
    let restored = State::from_rows(world.state.rows()).unwrap();
    assert_eq!(restored.digests(), world.state.digests());
    world.state = restored;
    assert_eq!(suspend(&mut world, "ann", busy, "AU1"), TOO_OLD);
    assert_eq!(suspend(&mut world, "ben", quiet, "AU2"), first);

    let floors = |state: &State| count(state, |row| matches!(row, Row::RequestFloor(_)));
    assert_eq!(floors(&world.state), 1);
    world.at(world.now.plus(11 * MINUTE));
    assert_eq!(floors(&world.state), 0);
    assert_eq!(suspend(&mut world, "ann", busy, "AU1"), TOO_OLD);
}

#[test]
fn full_idempotency_table_rejects_new_requests_until_the_cluster_upgrades_to_version_4() {
    let founding = cluster::Founding {
        rules_version: Some(rules::V3),
        ..founding()
    };
    let mut world = World::founded_from(founding, SATURDAY_1755);
    assert_eq!(flood(&mut world, "ann", LIMITS.per_caller + 10), 10);
    let key = world.key("refused");
    let refused = suspend(&mut world, "ann", key, "AU1");
    assert_eq!(refused, ApplyResult::Rejected(Rejection::TooMany));
    world.done(
        &node(),
        Command::Cluster(cluster::Command::RaiseRules { to: rules::V4 }),
    );
    assert_eq!(flood(&mut world, "ann", 100), 0);
}

#[test]
fn raising_the_request_id_ttl_does_not_let_an_expired_request_run_again() {
    for (version, expected) in [(rules::V3, RAN_AGAIN), (rules::V4, TOO_OLD)] {
        let founding = cluster::Founding {
            rules_version: Some(version),
            ..founding()
        };
        let mut world = World::founded_from(founding, SATURDAY_1755);
        let key = world.key("suspend");
        assert!(matches!(
            suspend(&mut world, "ann", key, "AU1"),
            ApplyResult::Done(_)
        ));
        world.set_policy(Policy {
            request_life_ms: HOUR,
            ..world.state.policy().clone()
        });
        world.at(world.now.plus(11 * MINUTE));
        assert_eq!(suspend(&mut world, "ann", key, "AU1"), expected);
    }
}

#[test]
fn new_request_ids_are_not_rejected_as_too_old_after_the_cluster_clock_is_set_back() {
    let mut world = World::in_session_1();
    let right = world.now.plus(MINUTE);
    world.at(right.plus(HOUR));
    assert_eq!(flood(&mut world, "ann", LIMITS.per_caller + 100), 0);
    let repair = ClockRepair {
        to: right,
        wrong_from: world.now,
        reason: "test".to_owned(),
    };
    world.now = right;
    world.done(
        &operator("ann"),
        Command::Cluster(cluster::Command::RepairClock(repair)),
    );
    assert_eq!(flood(&mut world, "ann", 100), 0);
}
