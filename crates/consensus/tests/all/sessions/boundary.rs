//! Every node keeps the state at a session's boundary, even if a fault follows immediately.

use std::collections::BTreeSet;
use std::fs;

use crate::harness::{Cluster, mark_proposal, operator_proposal, snapshot_and_purge, until};
use domain::apply::outcome;
use domain::schedule::calendar::{Calendar, Day, Initiation, Purpose, Session};
use domain::schedule::session::{Act, Command, Plan};
use domain::{CentreName, LogId, NodeId, SessionId, UnixMs};

const HOUR_MS: u64 = 3_600_000;
/// Saturday 10 June 2023, 20:00 in Hong Kong.
const EIGHT: UnixMs = UnixMs(1_686_391_200_000 + 2 * HOUR_MS);

fn evening_session() -> Session {
    Session {
        id: SessionId::parse("s2").unwrap(),
        centre: CentreName::parse("west").unwrap(),
        day: Day::new(2023, 6, 10).unwrap(),
        opens: EIGHT.plus(2 * HOUR_MS),
        closes: EIGHT.plus(3 * HOUR_MS),
        purpose: Purpose::ConnectivityTest,
        title: None,
        source: None,
        business_functions_open: false,
        enrolled_only: false,
        enrol_by: None,
        not_enrolled_text: None,
        not_enrolled_text_zh_hant: None,
        initiation: Initiation::Allow,
        role: None,
    }
}

/// Creates six stopped nodes, with clocks set to two hours before a session at the secondary.
async fn saturday_cluster() -> Cluster {
    let mut cluster = Cluster::six().await;
    for clock in cluster.clocks.values() {
        clock.set_now(EIGHT);
    }
    cluster.founding.calendar = Calendar {
        days_named: BTreeSet::from([evening_session().day]),
        timetable: vec![evening_session()],
        ..Calendar::default()
    };
    cluster
}

async fn submit(cluster: &Cluster, operator: &str, command: Command) -> LogId {
    let main = cluster.main(1);
    let command = domain::Command::Session(command);
    let outcome = main
        .propose(operator_proposal(&main, operator, command))
        .await
        .unwrap();
    assert!(
        matches!(outcome.result, outcome::Result::Done(_)),
        "{outcome:?}"
    );
    outcome.at
}

/// Approves the session with two operators, and opens it. Returns the boundary.
async fn open(cluster: &Cluster) -> LogId {
    let session = evening_session().id;
    let plan = Plan::digest_of(&evening_session());
    for operator in ["op1", "op2"] {
        let act = Act::Open(session.clone());
        submit(cluster, operator, Command::Approve { act, plan }).await;
    }
    submit(cluster, "op1", Command::Open { session }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_writes_the_state_at_the_boundary_to_disk_as_the_genesis() {
    let mut cluster = saturday_cluster().await;
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    let boundary = open(&cluster).await;
    let full = cluster.main(1).digests_at(boundary).unwrap().full;
    for id in 1..=6 {
        until("the genesis is durable", async || {
            cluster.node(id).branches().geneses() == [(evening_session().id, full)]
        })
        .await;
    }
    let (state, at, _) = cluster
        .node(4)
        .branches()
        .genesis(&evening_session().id)
        .await
        .unwrap()
        .unwrap();
    assert_eq!((state.digests().full, at), (full, boundary));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_failed_to_write_the_genesis_rebuilds_it_after_log_compaction() {
    let mut cluster = saturday_cluster().await;
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    // A file blocks the `genesis` folder's path, so node 4 cannot write its genesis.
    let blocked = cluster.node(4).data().join("genesis");
    fs::write(&blocked, b"").unwrap();
    let boundary = open(&cluster).await;
    let full = cluster.main(1).digests_at(boundary).unwrap().full;
    for mark in 0..20 {
        cluster.main(5).propose(mark_proposal(mark)).await.unwrap();
    }
    let after = cluster.assert_nodes_agree().await;
    snapshot_and_purge(&cluster.main(4), after.index).await;
    assert!(cluster.node(4).branches().geneses().is_empty());

    cluster.stop(4).await;
    fs::remove_file(&blocked).unwrap();
    cluster.start(4).await;
    until("the genesis was rebuilt", async || {
        cluster.node(4).branches().geneses() == [(evening_session().id, full)]
    })
    .await;
    let voters = BTreeSet::from([NodeId(4), NodeId(5), NodeId(6)]);
    let (genesis, _, _) = cluster
        .node(4)
        .branches()
        .genesis(&evening_session().id)
        .await
        .unwrap()
        .unwrap();
    let branch = cluster
        .node(4)
        .branches()
        .start_branch(&evening_session().id, genesis, &voters)
        .await
        .unwrap();
    assert_eq!(
        branch.reference(),
        cluster
            .node(4)
            .branches()
            .branch_reference(&evening_session().id, full)
    );
}

/// No node can write its genesis. Each takes a snapshot after the boundary, purges its log and
/// restarts. All must then rebuild the genesis.
async fn assert_all_rebuild_genesis() {
    let mut cluster = saturday_cluster().await;
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    let blocked = |cluster: &Cluster, id| cluster.node(id).data().join("genesis");
    let folders: Vec<_> = (1..=6).map(|id| blocked(&cluster, id)).collect();
    for folder in &folders {
        fs::write(folder, b"").unwrap();
    }
    let boundary = open(&cluster).await;
    let full = cluster.main(1).digests_at(boundary).unwrap().full;
    for mark in 0..20 {
        cluster.main(5).propose(mark_proposal(mark)).await.unwrap();
    }
    let after = cluster.assert_nodes_agree().await;
    for id in 1..=6 {
        snapshot_and_purge(&cluster.main(id), after.index).await;
    }
    for id in 1..=6 {
        cluster.stop(id).await;
    }
    for folder in &folders {
        fs::remove_file(folder).unwrap();
    }
    for id in 1..=6 {
        cluster.start(id).await;
    }
    for id in 1..=6 {
        until("the genesis was rebuilt", async || {
            cluster.node(id).branches().geneses() == [(evening_session().id, full)]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_rebuild_the_genesis_after_log_compaction_and_a_restart_i9() {
    assert_all_rebuild_genesis().await;
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn test_detects_an_injected_bug_that_compacts_log_entries_needed_for_the_genesis() {
    let fault = domain::apply::planted::Fault::SkipGenesisPin;
    assert!(crate::harness::is_detected(
        fault,
        assert_all_rebuild_genesis
    ));
}
