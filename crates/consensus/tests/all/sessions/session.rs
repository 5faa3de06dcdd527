//! A Saturday with two sessions, and the following Monday. Nodes follow the timetable and the plan
//! automatically (I1, I2, I4, I9; R15–R18).

use std::collections::BTreeMap;

use crate::harness::drill::{Drill, account_id, at, id};
use crate::harness::fault::RpcFault;
use crate::harness::{operator_proposal, snapshot_and_purge, until};
use consensus::replication::line;
use domain::directory::account;
use domain::removal::{AccessTarget, Reply};
use domain::schedule::session::{Command, Phase};
use domain::topology::protection::Mode;
use domain::{LineId, NodeId};
#[tokio::test(flavor = "multi_thread")]
async fn drill_runs_from_opening_through_rollover_to_the_next_business_day() {
    let drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    for number in 1..=3 {
        drill.suspend_on_branch(number).await;
    }
    // The secondary keeps applying the main line during the session.
    let main_during = drill.cluster.assert_nodes_agree().await;
    drill.roll_over().await;
    let state = drill.cluster.main(1).state();
    let final_record = state.plan(&id("S2")).unwrap().final_record.clone().unwrap();
    let evidence = final_record.evidence.unwrap();
    assert_eq!(evidence.must_repeat.len(), 3, "I5");
    assert_eq!(evidence.forgotten.values().sum::<u64>(), 3, "I5");
    assert!(drill.cluster.assert_nodes_agree().await > main_during);
    drill.wait_for_branch_removal().await;
    drill.monday().await;
    // The branch's trail is complete in both centres.
    let mut whole = BTreeMap::new();
    for (number, running) in &drill.cluster.running {
        let branch = running
            .node
            .branches()
            .branch_reference(&evidence.session, evidence.genesis);
        let (from, head) = (evidence.audit_from, evidence.audit);
        let has = running.node.audit().has_audit(&branch, from, &head).await;
        whole.insert(*number, has.unwrap_or(false));
    }
    let east = (1..=3).filter(|node| whole[node]).count();
    let west = (4..=6).filter(|node| whole[node]).count();
    assert!(east >= 2 && west == 3, "durable: {whole:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_rows_that_branch_evidence_refers_to_are_already_on_disk() {
    let drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    // Block the RPC, so that only this test requests the evidence.
    for node in 4..=6 {
        let method = "GetBranchEvidence";
        drill.cluster.inject_fault(node, method, RpcFault::Refuses);
    }
    drill.set_clocks(at(5));
    drill.wait_for_phase("S2", Phase::Closed).await;
    let node = drill.cluster.node(5);
    let branch = node.branch().unwrap();
    until("the branch is closed", async || {
        branch.state().header().ended
    })
    .await;
    let evidence = node.audit().branch_evidence(&branch).await.unwrap();
    let (from, head) = (evidence.audit_from, evidence.audit);
    let durable = node
        .audit()
        .has_audit(&branch.reference(), from, &head)
        .await;
    assert!(durable.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_audit_rows_are_copied_from_another_node_if_the_first_one_refuses() {
    let drill = Drill::running().await;
    drill
        .cluster
        .inject_fault(4, "FetchAudit", RpcFault::Refuses);
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_was_down_during_a_drill_copies_the_branch_audit_rows_that_it_missed() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    let leads = |node: &u64| drill.cluster.node(*node).branch().unwrap().is_leader();
    let away = (4..=6).find(|node| !leads(node)).unwrap();
    drill.cluster.stop(away).await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
    drill.cluster.start(away).await;
    let node = drill.cluster.node(away);
    until("the node has the complete trail", async || {
        let state = node.main().state();
        let final_record = state
            .plan(&id("S2"))
            .and_then(|plan| plan.final_record.clone());
        let Some(evidence) = final_record.and_then(|final_record| final_record.evidence) else {
            return false;
        };
        let branch = node
            .branches()
            .branch_reference(&evidence.session, evidence.genesis);
        let (from, head) = (evidence.audit_from, evidence.audit);
        node.audit().has_audit(&branch, from, &head).await.unwrap()
    })
    .await;
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_gives_branch_evidence_only_after_it_has_fetched_its_missing_audit_rows() {
    let mut drill = Drill::running().await;
    drill.end_session_1().await;
    drill.cluster.stop(6).await;
    drill.approve_and_open().await;
    drill.wait_for_phase("S2", Phase::Open).await;
    drill.wait_for_branch().await;
    drill.serve_session_2().await;
    for number in 1..=3 {
        drill.suspend_on_branch(number).await;
    }
    for node in [4, 5] {
        let branch = drill.cluster.node(node).branch().unwrap();
        let upto = branch.read_index().await.unwrap().index;
        snapshot_and_purge(&branch, upto).await;
        drill
            .cluster
            .inject_fault(node, "FetchAudit", RpcFault::Refuses);
    }
    drill.cluster.start(6).await;
    drill.set_clocks(at(5));
    let late = |drill: &Drill| drill.cluster.node(6).branch();
    until("the branch is closed on node 6", async || {
        late(&drill).is_some_and(|branch| branch.state().header().ended)
    })
    .await;
    let (node, branch) = (drill.cluster.node(6), late(&drill).unwrap());
    let refused = node
        .audit()
        .branch_evidence(&branch)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("are missing here"), "{refused}");
    drill.cluster.clear_faults(4);
    drill.cluster.clear_faults(5);
    until("node 6 has the evidence", async || {
        node.audit().branch_evidence(&branch).await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_branch_raft_group_has_stopped_still_deletes_the_branch_after_rollover() {
    let mut drill = Drill::running().await;
    drill.end_session_1().await;
    // Node 4 starts the branch without a majority, and keeps retrying.
    drill.cluster.stop(5).await;
    drill.cluster.stop(6).await;
    drill.approve_and_open().await;
    let runs = async || drill.cluster.node(4).branch().is_some();
    until("the branch runs on node 4", runs).await;
    let failed = drill.cluster.node(4).branch().unwrap();
    failed.stop().await;
    until("node 4 reports the stopped branch", async || {
        let (_, status) = drill
            .cluster
            .node(1)
            .monitor()
            .statuses()
            .latest(NodeId(4))
            .unwrap();
        status.lines.iter().filter(|line| !line.running).count() == 1
    })
    .await;
    drop(failed);
    drill.cluster.start(5).await;
    drill.cluster.start(6).await;
    until("the branch has begun on the other nodes", async || {
        let branch = drill.cluster.node(6).branch();
        branch.is_some_and(|branch| branch.state().header().line == branch.reference().line)
    })
    .await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_continues_after_node_restarts_in_every_phase_i9() {
    let mut drill = Drill::running().await;
    let genesis = drill.open_session_2().await;
    // Restart the whole secondary and one node of the primary.
    for node in [4, 5, 6, 2] {
        drill.cluster.stop(node).await;
    }
    for node in [4, 5, 6, 2] {
        drill.cluster.start(node).await;
    }
    assert_eq!(drill.wait_for_branch().await, genesis);
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    for node in 1..=6 {
        drill.cluster.stop(node).await;
    }
    for node in 1..=6 {
        drill.cluster.start(node).await;
    }
    drill.wait_for_branch().await;
    drill.roll_over().await;
    for node in [1, 5] {
        drill.cluster.stop(node).await;
        drill.cluster.start(node).await;
    }
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_closes_and_rolls_over_automatically_before_the_next_session() {
    let drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(2).await;
    drill.set_clocks(at(5));
    drill.wait_for_phase("S2", Phase::Closed).await;
    // An hour before Monday opens.
    drill.set_clocks(at(37));
    drill.wait_for_phase("S2", Phase::RolledOver).await;
    let state = drill.cluster.main(1).state();
    let held: Vec<_> = state.holds().map(|hold| hold.of.clone()).collect();
    assert_eq!(held, [AccessTarget::Account(account_id(2))]);
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

/// A promotion could start from nodes that lack the rollover entry, and would need the branch's
/// evidence.
#[tokio::test(flavor = "multi_thread")]
async fn branch_is_not_deleted_until_its_rollover_is_protected_i9() {
    let mut drill = Drill::begin().await;
    drill.cluster.founding.policy.protection = Mode::Strict;
    let mut drill = Box::pin(drill.started()).await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    let command = domain::Command::Session(drill.close_and_prepare_rollover().await);
    for node in [4, 5] {
        drill.cluster.stop(node).await;
    }
    let main = drill.cluster.main(1);
    let rolled = main.propose(operator_proposal(&main, "op1", command)).await;
    assert_eq!(rolled.unwrap_err(), line::Error::OutcomeUnknown);
    // Node 6 applies the rollover. It then has ample time to drop the branch, while the read waits
    // for the unreachable secondary.
    drill.wait_for_phase("S2", Phase::RolledOver).await;
    let read = drill.cluster.main(6).read_index().await;
    assert_eq!(read.unwrap_err(), line::Error::SecondaryUnreachable);
    assert!(
        drill.cluster.node(6).branch().is_some(),
        "the branch is kept"
    );
    drill.cluster.start(4).await;
    drill.wait_for_branch_removal().await;
    drill.cluster.start(5).await;
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

/// A node of the secondary is down at the boundary, and restarts after further main-line writes.
async fn late_node_starts_from_the_boundary() {
    let mut drill = Drill::running().await;
    drill.end_session_1().await;
    drill.cluster.stop(6).await;
    let boundary = drill.approve_and_open().await.at;
    drill
        .operator(
            "op1",
            domain::Command::Account(account::Command::Suspend {
                account: account_id(4),
                token: None,
                reason: "an emergency".into(),
            }),
        )
        .await;
    drill.cluster.start(6).await;
    drill.wait_for_phase("S2", Phase::Open).await;
    drill.wait_for_branch().await;
    let own = drill.cluster.main(1).digests_at(boundary).unwrap().full;
    for node in 4..=6 {
        let branch = drill.cluster.node(node).branch().unwrap().reference().line;
        let expected = LineId::Branch {
            session: id("S2"),
            genesis: own,
        };
        assert_eq!(branch, expected, "I1 on node {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_starts_the_branch_late_uses_the_state_at_the_boundary_not_its_current_state_i1()
{
    Box::pin(late_node_starts_from_the_boundary()).await;
}

async fn assert_branch_is_discarded() {
    let drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
}

mod faults {
    use domain::apply::planted::Fault;

    use super::*;

    #[test]
    #[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
    fn test_detects_an_injected_bug_that_starts_a_branch_before_the_boundary_is_applied() {
        let fault = Fault::SkipBoundaryWait;
        assert!(crate::harness::is_detected(
            fault,
            late_node_starts_from_the_boundary
        ));
    }

    #[test]
    #[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
    fn test_detects_an_injected_bug_that_fails_to_discard_the_branch_at_rollover() {
        assert!(crate::harness::is_detected(
            Fault::SkipDiscard,
            assert_branch_is_discarded
        ));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_wrong_clock_does_not_become_branch_leader() {
    let mut drill = Drill::running().await;
    drill.end_session_1().await;
    // With node 6 down, nodes 4 and 5 are a quorum, and either could vote for the other.
    drill.cluster.stop(6).await;
    for node in [4, 5] {
        drill.cluster.clocks[&node].set_now(at(2000));
        until("the node knows that its clock is off", async || {
            !drill.cluster.node(node).clock_verdict().is_good()
        })
        .await;
    }
    drill.approve_and_open().await;
    let runs = |node| drill.cluster.node(node).branch().is_some();
    until("the branch runs", async || runs(4) && runs(5)).await;
    let right = drill.cluster.clocks[&1].offset_ms();
    drill.cluster.clocks[&5].set_offset_ms(right);
    let branch = drill.cluster.node(4).branch().unwrap();
    until("the branch has begun", async || {
        for node in [4, 5].map(|node| drill.cluster.node(node)) {
            let leads = node.branch().unwrap().is_leader();
            let id = node.id();
            assert!(!leads || node.clock_verdict().is_good(), "{id} leads");
        }
        branch.state().header().line == branch.reference().line
    })
    .await;
    assert_eq!(branch.leader(), Some(NodeId(5)));
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_of_an_abandoned_session_is_kept_until_its_evidence_is_on_the_main_line() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    drill.abandon_session_2().await;
    // The secondary restarts after all. The branch closes, and keeps its evidence.
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    drill.wait_for_phase("S2", Phase::Abandoned).await;
    let mut gathered = None;
    until("the evidence is in both centres", async || {
        gathered = drill
            .cluster
            .node(1)
            .evidence()
            .gather(&id("S2"))
            .await
            .ok();
        gathered
            .as_ref()
            .is_some_and(|gathered| gathered.in_both_centres)
    })
    .await;
    let evidence = gathered.unwrap().evidence;
    assert_eq!(evidence.must_repeat.len(), 1);
    let waived = Reply::Waived {
        reason: "a drill".into(),
    };
    drill
        .plan(Command::RollOver {
            session: id("S2"),
            replies: BTreeMap::from([(evidence.must_repeat[0].sequence, waived)]),
            evidence: Box::new(evidence),
            gap_accepted: None,
        })
        .await;
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_that_ends_before_its_branch_is_confirmed_open_can_still_roll_over() {
    let drill = Drill::running().await;
    drill.end_session_1().await;
    drill.approve_and_open().await;
    // The session's end time arrives before the branch is confirmed.
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}
