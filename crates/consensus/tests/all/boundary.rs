//! Every node keeps the state at a session's boundary, even if a fault follows immediately.

use std::collections::BTreeSet;
use std::fs;

use crate::harness::{Cluster, asked, marking, purged, until};
use domain::apply::outcome;
use domain::schedule::calendar::{Calendar, Day, Initiation, Purpose, Session};
use domain::schedule::session::{Act, Command, Plan};
use domain::{CentreName, LogId, NodeId, SessionId, UnixMs};

const HOUR_MS: u64 = 3_600_000;
/// Saturday 10 June 2023, 20:00 in Hong Kong.
const EIGHT: UnixMs = UnixMs(1_686_391_200_000 + 2 * HOUR_MS);

fn evening() -> Session {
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
    }
}

/// Creates six stopped nodes, with clocks set to two hours before a session at the secondary.
async fn saturday() -> Cluster {
    let mut cluster = Cluster::six().await;
    for clock in cluster.clocks.values() {
        clock.set_now(EIGHT);
    }
    cluster.founding.calendar = Calendar {
        days_named: BTreeSet::from([evening().day]),
        timetable: vec![evening()],
        ..Calendar::default()
    };
    cluster
}

async fn carry_out(cluster: &Cluster, operator: &str, command: Command) -> LogId {
    let main = cluster.main(1);
    let command = domain::Command::Session(command);
    let outcome = main.propose(asked(&main, operator, command)).await.unwrap();
    assert!(
        matches!(outcome.result, outcome::Result::Done(_)),
        "{outcome:?}"
    );
    outcome.at
}

/// Approves the session with two operators, and opens it. Returns the boundary.
async fn open(cluster: &Cluster) -> LogId {
    let session = evening().id;
    let plan = Plan::digest_of(&evening());
    for operator in ["op1", "op2"] {
        let act = Act::Open(session.clone());
        carry_out(cluster, operator, Command::Approve { act, plan }).await;
    }
    carry_out(cluster, "op1", Command::Open { session }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_keeps_the_state_at_the_boundary() {
    let mut cluster = saturday().await;
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.founded().await;
    let boundary = open(&cluster).await;
    let full = cluster.main(1).digests_at(boundary).unwrap().full;
    for id in 1..=6 {
        until("the genesis is durable", async || {
            cluster.node(id).branches().geneses() == [(evening().id, full)]
        })
        .await;
    }
    let (state, at, _) = cluster
        .node(4)
        .branches()
        .genesis(&evening().id)
        .await
        .unwrap()
        .unwrap();
    assert_eq!((state.digests().full, at), (full, boundary));
}

#[tokio::test(flavor = "multi_thread")]
async fn unwritten_genesis_is_rebuilt_after_snapshot_and_purge() {
    let mut cluster = saturday().await;
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.founded().await;
    // A file blocks the `genesis` folder's path, so node 4 cannot write its genesis.
    let blocked = cluster.node(4).data().join("genesis");
    fs::write(&blocked, b"").unwrap();
    let boundary = open(&cluster).await;
    let full = cluster.main(1).digests_at(boundary).unwrap().full;
    for mark in 0..20 {
        cluster.main(5).propose(marking(mark)).await.unwrap();
    }
    let after = cluster.agree().await;
    purged(&cluster.main(4), after.index).await;
    assert!(cluster.node(4).branches().geneses().is_empty());

    cluster.stop(4).await;
    fs::remove_file(&blocked).unwrap();
    cluster.start(4).await;
    until("the genesis was rebuilt", async || {
        cluster.node(4).branches().geneses() == [(evening().id, full)]
    })
    .await;
    let voters = BTreeSet::from([NodeId(4), NodeId(5), NodeId(6)]);
    let (genesis, _, _) = cluster
        .node(4)
        .branches()
        .genesis(&evening().id)
        .await
        .unwrap()
        .unwrap();
    let branch = cluster
        .node(4)
        .branches()
        .start_branch(&evening().id, genesis, &voters)
        .await
        .unwrap();
    assert_eq!(
        branch.reference(),
        cluster
            .node(4)
            .branches()
            .branch_reference(&evening().id, full)
    );
}

/// No node can write its genesis. Each takes a snapshot after the boundary, purges its log and
/// restarts. All must then rebuild the genesis.
async fn geneses_come_back() {
    let mut cluster = saturday().await;
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.founded().await;
    let blocked = |cluster: &Cluster, id| cluster.node(id).data().join("genesis");
    let folders: Vec<_> = (1..=6).map(|id| blocked(&cluster, id)).collect();
    for folder in &folders {
        fs::write(folder, b"").unwrap();
    }
    let boundary = open(&cluster).await;
    let full = cluster.main(1).digests_at(boundary).unwrap().full;
    for mark in 0..20 {
        cluster.main(5).propose(marking(mark)).await.unwrap();
    }
    let after = cluster.agree().await;
    for id in 1..=6 {
        purged(&cluster.main(id), after.index).await;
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
            cluster.node(id).branches().geneses() == [(evening().id, full)]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_rebuild_genesis_after_snapshot_purge_and_restart_i9() {
    geneses_come_back().await;
}

#[test]
#[ignore = "its process is of no use after it: scripts/check runs it"]
fn planted_fault_skipping_genesis_pin_is_detected() {
    let fault = domain::apply::planted::Fault::SkipGenesisPin;
    assert!(crate::harness::is_seen(fault, geneses_come_back));
}
