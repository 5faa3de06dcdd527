//! A request id that is dated ahead runs only once, although the line changes before that date.

use crate::world::*;
use domain::apply::early_requests::{LISTED_MAX, may_have_run_elsewhere};
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::request::Key;
use domain::apply::rules::{V7, V8};
use domain::schedule::session::{Act, Evidence};
use domain::{Actor, Command, Envelope, NodeId, Rejection};

const ONE: Actor = Actor::Node(NodeId(1));
const OTHER: Actor = Actor::Node(NodeId(2));
const LINE_CHANGED: ApplyResult = ApplyResult::Rejected(Rejection::LineChanged);

fn dated_ahead(world: &mut World, ahead_ms: u64) -> Key {
    let now = world.now;
    world.now = now.plus(ahead_ms);
    let key = world.key("advance");
    world.now = now;
    key
}

/// Sends a write that every line accepts.
fn send(world: &mut World, who: &Actor, key: Key) -> ApplyResult {
    let advance = domain::topology::cluster::Command::AdvanceClock {
        to: world.now,
        offset_ms: None,
    };
    let envelope = Envelope {
        at: world.now,
        actor: who.clone(),
        line: world.line.clone(),
        request: Some(key),
        command: Command::Cluster(advance),
        address: None,
    };
    world.propose(envelope).outcome.result
}

#[track_caller]
fn assert_runs(world: &mut World, who: &Actor, key: Key) {
    let result = send(world, who, key);
    assert!(matches!(result, ApplyResult::Done(_)), "{result:?}");
}

fn last_second(version: u32) -> (World, World) {
    let (main, mut branch) = drill_under(version);
    branch.at(SATURDAY_2300.minus(1_000));
    (main, branch)
}

fn roll_over_at_once(main: &mut World, branch: &mut World) -> Evidence {
    close_both(main, branch);
    let evidence = branch.evidence();
    main.done(&operator("ann"), roll_over(evidence.clone()));
    evidence
}

#[test]
fn id_that_the_branch_executed_is_refused_after_a_quick_rollover_from_version_8() {
    for version in [V7, V8] {
        let (mut main, mut branch) = last_second(version);
        let (key, unused) = (
            dated_ahead(&mut branch, 4_500),
            dated_ahead(&mut branch, 4_500),
        );
        assert_runs(&mut branch, &ONE, key);
        let evidence = roll_over_at_once(&mut main, &mut branch);
        assert_eq!(evidence.early_requests.is_some(), version == V8);
        let record = main
            .state
            .plan(&session("S2"))
            .unwrap()
            .final_record
            .clone();
        assert_eq!(record.unwrap().evidence.unwrap().early_requests, None);

        main.state = crate::sso::reloaded(&main.state);
        let ran = |key: Key| may_have_run_elsewhere(&main.state, &ONE, key.id);
        assert_eq!((ran(key), ran(unused)), (version == V8, false));
        assert_eq!(send(&mut main, &ONE, key) == LINE_CHANGED, version == V8);
        assert_runs(&mut main, &ONE, unused);
        assert_runs(&mut main, &OTHER, key);
    }
}

#[test]
fn ids_beyond_the_bound_are_refused_by_date_for_their_caller_only() {
    let (mut main, mut branch) = last_second(V8);
    let first = dated_ahead(&mut branch, 3_000);
    assert_runs(&mut branch, &ONE, first);
    let listed = Vec::from_iter((0..LISTED_MAX).map(|_| dated_ahead(&mut branch, 4_500)));
    for key in &listed {
        assert_runs(&mut branch, &ONE, *key);
    }
    roll_over_at_once(&mut main, &mut branch);
    let too_old = ApplyResult::Rejected(Rejection::RequestTooOld);
    assert_eq!(send(&mut main, &ONE, first), too_old);
    assert_eq!(send(&mut main, &ONE, listed[0]), LINE_CHANGED);
    assert_runs(&mut main, &OTHER, first);
    let later = dated_ahead(&mut main, 2_001);
    assert_runs(&mut main, &ONE, later);
}

#[test]
fn evidence_that_arrives_after_an_abandonment_refuses_the_id_too() {
    let (mut main, mut branch) = last_second(V8);
    let key = dated_ahead(&mut branch, 4_500);
    assert_runs(&mut branch, &ONE, key);
    close_both(&mut main, &mut branch);
    main.approve(Act::Abandon(session("S2")));
    let refused = main.state.secondary_nodes().collect();
    main.done(&operator("ann"), abandon(refused));
    main.done(&operator("ann"), roll_over(branch.evidence()));
    assert_eq!(send(&mut main, &ONE, key), LINE_CHANGED);
}

#[test]
fn id_that_the_main_line_executed_is_refused_on_the_branch() {
    let mut main = always_open(V8);
    main.at(SATURDAY_2200.minus(1_000));
    let key = dated_ahead(&mut main, 4_500);
    assert_runs(&mut main, &ONE, key);
    main.close("open", SATURDAY_2200);
    main.open_session_2(SATURDAY_2200);
    assert_eq!(send(&mut main.branch(), &ONE, key), LINE_CHANGED);
}
