//! Nodes crash at each step of a rollover: while the evidence is copied, while it is finalised, and
//! while the branch is dropped.

use std::collections::BTreeMap;

use super::crash;
use crate::harness::drill::{Drill, as_recorded, at, id};
use crate::harness::fault::RpcFault;
use crate::harness::{operator_proposal, until};
use consensus::replication::line::Error;
use consensus::storage::store::Disk;
use domain::removal::Reply;
use domain::schedule::session::{Command, Evidence, Phase};
use domain::{LineId, NodeId};

/// Runs a drill until session 2 is serving and one account is suspended on the branch.
async fn serving_drill() -> Drill {
    let drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill
}

async fn close_session(drill: &Drill) {
    drill.set_clocks(at(5));
    drill.wait_for_phase("S2", Phase::Closed).await;
}

/// Waits until both centres have the branch's audit rows, and returns the evidence.
async fn gathered(drill: &Drill) -> Evidence {
    let mut evidence = None;
    until("the evidence is in both centres", async || {
        let gathered = drill
            .cluster
            .node(1)
            .evidence()
            .gather(&id("S2"))
            .await
            .ok();
        let whole = gathered.filter(|gathered| gathered.in_both_centres);
        evidence = whole.map(|gathered| gathered.evidence);
        evidence.is_some()
    })
    .await;
    evidence.unwrap()
}

fn roll_over(evidence: &Evidence) -> domain::Command {
    let waived = |sequence| {
        let reason = "a drill".to_owned();
        (sequence, Reply::Waived { reason })
    };
    let items = evidence.must_repeat.iter();
    let replies: BTreeMap<_, _> = items.map(|item| waived(item.sequence)).collect();
    domain::Command::Session(Command::RollOver {
        session: id("S2"),
        evidence: Box::new(evidence.clone()),
        replies,
        gap_accepted: None,
    })
}

/// Asserts that the rollover recorded this evidence, and that its trail is complete on a majority
/// of the east and all of the west. The rest of the branch is gone, and Monday opens normally.
async fn assert_rolled_over(drill: &Drill, evidence: &Evidence) {
    drill.wait_for_phase("S2", Phase::RolledOver).await;
    drill.wait_for_branch_removal().await;
    for running in drill.cluster.running.values() {
        let state = running.node.main().state();
        let final_record = state.plan(&id("S2")).unwrap().final_record.clone().unwrap();
        assert_eq!(final_record.evidence, Some(as_recorded(evidence)), "I5");
    }
    let mut whole = Vec::new();
    until("the trail is complete in both centres", async || {
        whole.clear();
        for (number, running) in &drill.cluster.running {
            let node = &running.node;
            let branch = node
                .branches()
                .branch_reference(&evidence.session, evidence.genesis);
            let (from, head) = (evidence.audit_from, evidence.audit);
            if matches!(node.audit().has_audit(&branch, from, &head).await, Ok(true)) {
                whole.push(*number);
            }
        }
        let east = whole.iter().filter(|node| **node <= 3).count();
        east >= 2 && whole.len() - east == 3
    })
    .await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn committed_rollover_completes_if_leader_crashes_before_responding() {
    let mut drill = serving_drill().await;
    close_session(&drill).await;
    let evidence = gathered(&drill).await;
    let leader = drill.cluster.wait_leader().await;
    drill
        .cluster
        .inject_fault(leader, "Propose", RpcFault::LosesResponse);
    let other = (1..=3).find(|node| *node != leader).unwrap();
    let main = drill.cluster.main(other);
    let ordered = operator_proposal(&main, "op1", roll_over(&evidence));
    let result = main.propose(ordered).await;
    assert_eq!(result.unwrap_err(), Error::OutcomeUnknown);
    crash(&mut drill.cluster, leader).await;
    assert_rolled_over(&drill, &evidence).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_evidence_copied_to_only_one_primary_node_survives_a_crash_of_that_node() {
    let mut drill = serving_drill().await;
    let block_audit_fetch = |drill: &Drill, is_blocked: bool| {
        for node in 4..=6 {
            match is_blocked {
                true => drill
                    .cluster
                    .inject_fault(node, "FetchAudit", RpcFault::Refuses),
                false => drill.cluster.clear_faults(node),
            }
        }
    };
    block_audit_fetch(&drill, true);
    close_session(&drill).await;
    for node in [2, 3] {
        drill.cluster.stop(node).await;
    }
    block_audit_fetch(&drill, false);
    let copied = async |drill: &Drill| {
        let gathered = drill
            .cluster
            .node(1)
            .evidence()
            .gather(&id("S2"))
            .await
            .ok();
        gathered.filter(|gathered| gathered.durable_at == [NodeId(1)])
    };
    let mut found = None;
    until("node 1 has the evidence", async || {
        found = copied(&drill).await;
        found.is_some()
    })
    .await;
    let found = found.unwrap();
    assert!(!found.in_both_centres, "one node is not a majority");
    block_audit_fetch(&drill, true);
    crash(&mut drill.cluster, 1).await;
    until(
        "node 1 reports the evidence without a new copy",
        async || copied(&drill).await.is_some(),
    )
    .await;
    block_audit_fetch(&drill, false);
    for node in [2, 3] {
        drill.cluster.start(node).await;
    }
    let evidence = gathered(&drill).await;
    assert_eq!(evidence, found.evidence);
    drill.operator("op1", roll_over(&evidence)).await;
    assert_rolled_over(&drill, &evidence).await;
}

/// Simulates a crash while dropping the branch: removes its log, and its snapshots if `snapshots`.
async fn drop_branch_partly(drill: &Drill, node: u64, snapshots: bool) {
    let data = drill.cluster.data(node);
    let mut disk = None;
    until("the folder is unlocked", async || {
        disk = Disk::open(data).ok();
        disk.is_some()
    })
    .await;
    let disk = disk.unwrap();
    let lines = disk.lines();
    let branch = lines.iter().find(|line| line.line != LineId::Main);
    let branch = branch.expect("the branch's log still exists").clone();
    let folder = consensus::storage::layout::snapshots(data, &branch);
    disk.remove_line(&branch).await.unwrap();
    assert!(!folder.exists());
    if !snapshots {
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("1.snapshot"), "of the branch").unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secondary_nodes_finish_deleting_a_rolled_over_branch_after_a_crash() {
    let mut drill = serving_drill().await;
    close_session(&drill).await;
    let evidence = gathered(&drill).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    // The primary rolls over without the secondary.
    drill.operator("op1", roll_over(&evidence)).await;
    // Node 4 has dropped nothing, node 5 the log, and node 6 the log and the snapshots.
    drop_branch_partly(&drill, 5, false).await;
    drop_branch_partly(&drill, 6, true).await;
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    assert_rolled_over(&drill, &evidence).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
        let folder = drill.cluster.data(node).join("snapshots");
        let left = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let left = left.filter(|one| one.file_name().to_string_lossy().starts_with("branch."));
        let left: Vec<_> = left.map(|one| one.file_name()).collect();
        assert!(left.is_empty(), "node {node}: {left:?}");
        let mut lines = None;
        until("the folder is unlocked", async || {
            let disk = Disk::open(drill.cluster.data(node));
            lines = disk.ok().map(|disk| disk.lines());
            lines.is_some()
        })
        .await;
        let lines = lines.unwrap();
        assert!(lines.iter().all(|line| line.line == LineId::Main));
    }
}
