//! Shadow drills: a branch at the secondary while the primary goes on serving.

use std::collections::BTreeSet;

use consensus::Proposal;
use consensus::storage::layout;
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::access::script::{self, STANDING, ScriptOperation, Terms};
use domain::apply::outcome::Result as ApplyResult;
use domain::schedule::session::{Command, Ending, Phase};
use domain::topology::cluster::KeyPin;
use domain::{Actor, Digest, LogId, ScriptId};

use crate::harness::drill::{Drill, HOUR_MS, at, id};
use crate::harness::{mark_proposal, until};
use crate::sessions::unplanned::{adopted, approved, order, primary_off, primary_on};

const SHADOW: &str = "shadow-1";
const MINUTE_MS: u64 = 60_000;

fn runner() -> ScriptId {
    ScriptId::parse("daily").unwrap()
}

/// Sends a session command as the drill's runner, and returns the id of its entry.
async fn run(drill: &Drill, command: Command) -> LogId {
    let proposal = Proposal {
        actor: Actor::Script(runner()),
        request: None,
        command: domain::Command::Session(command),
        address: None,
    };
    let outcome = drill.cluster.main(1).propose(proposal).await.unwrap();
    assert!(
        matches!(outcome.result, ApplyResult::Done(_)),
        "{outcome:?}"
    );
    outcome.at
}

/// Registers the runner, and gives it a standing grant.
async fn grant(drill: &Drill) {
    let register = registration::Command::Register {
        registering: RegistrationTerms {
            holder: CallerId::Script(runner()),
            key: KeyPin([50; 32]),
            portals: Vec::new(),
            drill: false,
            limited: false,
            lifts: [].into(),
        },
        reason: "daily drills".to_owned(),
    };
    let grant = script::Command::Grant {
        terms: Terms {
            script: runner(),
            session: id(STANDING),
            plan: Digest::ZERO,
            deeds: BTreeSet::from([ScriptOperation::Shadow]),
            from: at(0),
            until: at(24),
            runs: 1,
            participants: BTreeSet::new(),
        },
        reason: "daily drills".to_owned(),
    };
    let commands = [
        domain::Command::Registration(register),
        domain::Command::Script(grant),
    ];
    for command in commands {
        for name in ["op1", "op2"] {
            drill.operator(name, command.clone()).await;
        }
    }
}

/// Opens a shadow drill, waits until its branch serves, and returns its boundary.
async fn start_shadow(drill: &Drill, duration_ms: u64) -> LogId {
    Box::pin(grant(drill)).await;
    let open = Command::OpenShadow {
        session: id(SHADOW),
        duration_ms,
        with_participants: false,
    };
    let boundary = run(drill, open).await;
    drill.wait_for_phase(SHADOW, Phase::Open).await;
    drill.wait_until_branch_serves(SHADOW).await;
    boundary
}

async fn in_session_1() -> Drill {
    let drill = Drill::running().await;
    drill.set_clocks(at(0));
    drill.wait_for_phase("S1", Phase::Open).await;
    drill
}

/// Whether this folder in the node's data folder has an entry of the shadow drill.
fn has_shadow_files(drill: &Drill, node: u64, folder: &str) -> bool {
    let entries = std::fs::read_dir(drill.cluster.data(node).join(folder));
    let mut entries = entries.into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().contains(SHADOW))
}

async fn wait_until_shadow_is_deleted(drill: &Drill) {
    until("no node has files of the shadow branch", async || {
        let folders = ["wal", "snapshots", "genesis"];
        (1..=6).all(|node| {
            !folders
                .iter()
                .any(|name| has_shadow_files(drill, node, name))
        })
    })
    .await;
}

async fn assert_cancelled(drill: &Drill) {
    drill.wait_for_phase(SHADOW, Phase::Abandoned).await;
    let state = drill.cluster.main(1).state();
    let plan = state.plan(&id(SHADOW)).unwrap();
    assert_eq!(plan.ending(), Some(Ending::Cancelled));
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_drill_survives_a_restart_beside_the_serving_primary_and_leaves_only_its_audit() {
    let mut drill = Box::pin(in_session_1()).await;
    let service = |drill: &Drill| {
        let header = drill.cluster.main(1).state().header().clone();
        (header.current, header.paused_for, header.generation)
    };
    let before = service(&drill);
    let boundary = start_shadow(&drill, HOUR_MS).await;
    let genesis = drill.cluster.main(1).digests_at(boundary).unwrap().full;
    assert_eq!(drill.wait_for_branch().await, genesis, "I1");
    drill.cluster.stop(5).await;
    let written = drill.cluster.main(1).propose(mark_proposal(1)).await;
    assert!(matches!(written.unwrap().result, ApplyResult::Done(_)));
    drill.cluster.start(5).await;
    drill.wait_until_branch_serves(SHADOW).await;
    assert_eq!(service(&drill), before);
    for node in 1..=6 {
        let is_secondary = node > 3;
        assert_eq!(has_shadow_files(&drill, node, "wal"), is_secondary);
        assert!(is_secondary || !has_shadow_files(&drill, node, "genesis"));
    }
    let session = id(SHADOW);
    run(&drill, Command::Close { session }).await;
    drill.wait_for_branch_end().await;
    // The runner has died, so the leader rolls the drill over.
    drill.set_clocks(at(0).plus(10 * MINUTE_MS));
    drill.wait_for_phase(SHADOW, Phase::RolledOver).await;
    drill.wait_for_branch_removal().await;
    wait_until_shadow_is_deleted(&drill).await;
    assert_eq!(service(&drill), before);
    for node in 4..=6 {
        let branches = drill.cluster.node(node).branches();
        let branch = branches.branch_reference(&id(SHADOW), genesis);
        assert!(layout::audit(drill.cluster.data(node), &branch).exists());
    }
    drill.cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_cancels_a_shadow_drill_whose_centre_is_down_and_keeps_the_timetable() {
    let mut drill = Box::pin(in_session_1()).await;
    start_shadow(&drill, 10 * MINUTE_MS).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    drill.set_clocks(at(2));
    drill.wait_for_phase("S1", Phase::Closed).await;
    assert_cancelled(&drill).await;
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    wait_until_shadow_is_deleted(&drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_session_replaces_a_running_shadow_branch() {
    let drill = Drill::running().await;
    drill.end_session_1().await;
    start_shadow(&drill, 12 * HOUR_MS).await;
    drill.approve_and_open().await;
    assert_cancelled(&drill).await;
    drill.set_clocks(at(4));
    drill.wait_until_branch_serves("S2").await;
    wait_until_shadow_is_deleted(&drill).await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unplanned_session_replaces_a_running_shadow_branch_without_the_primary_r41() {
    let mut drill = approved().await;
    start_shadow(&drill, 12 * HOUR_MS).await;
    let last = primary_off(&mut drill).await;
    let order = order(&drill, 5).await.unwrap();
    drill.set_clocks(at(4));
    drill.wait_until_branch_serves("S2").await;
    drill.suspend_on_branch(1).await;
    primary_on(&mut drill, last).await;
    assert_eq!(adopted(&drill).await.order, order);
    assert_cancelled(&drill).await;
    wait_until_shadow_is_deleted(&drill).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
}
