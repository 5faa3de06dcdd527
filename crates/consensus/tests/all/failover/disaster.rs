//! The primary is lost during a drill. The main line is promoted, the branch is dropped, and the
//! new main line records the branch's evidence (replication.md, "A real disaster during a drill").

use consensus::storage::layout;
use domain::directory::account;
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{Evidence, Phase, Plan};
use domain::{AccountId, NodeId, SessionId};

use crate::failover::promotion::{freeze_west, send_order, signed_order, wait_for_epoch};
use crate::harness::drill::{Drill, account_id, as_recorded, at, id};
use crate::harness::until;
use crate::sessions::unplanned;

pub(crate) async fn stop_primary(drill: &mut Drill) {
    for node in 1..=3 {
        drill.cluster.stop(node).await;
    }
}

/// Promotes the west through node 4, with two operators' approvals.
pub(crate) async fn promote(drill: &Drill) {
    let reports = freeze_west(&drill.cluster, 4).await;
    let promotion_order = signed_order(&drill.cluster, 4, &reports);
    send_order(&drill.cluster, 4, &promotion_order).await;
}

fn plan(drill: &Drill, node: u64) -> Plan {
    let state = drill.cluster.main(node).state();
    state.plan(&id("S2")).unwrap().clone()
}

fn current(drill: &Drill, node: u64) -> Option<SessionId> {
    let state = drill.cluster.main(node).state();
    state.header().current.clone()
}

/// Waits until `expected` is the current session of the main line on every running node.
async fn wait_for_current_session(drill: &Drill, expected: Option<SessionId>) {
    until("the current session is the expected one", async || {
        let mut running = drill.cluster.running.keys();
        running.all(|node| current(drill, *node) == expected)
    })
    .await;
}

/// Waits until every running node has finalised the evidence of session 2, and returns it.
pub(crate) async fn finalised(drill: &Drill) -> Evidence {
    let evidence_at = |node: &u64| {
        let state = drill.cluster.main(*node).state();
        let finalised = state
            .plan(&id("S2"))
            .and_then(|plan| plan.final_record.clone());
        finalised.and_then(|finalised| finalised.evidence)
    };
    until("the branch's evidence is finalised", async || {
        let mut running = drill.cluster.running.keys();
        running.all(|node| evidence_at(node).is_some())
    })
    .await;
    let evidence = evidence_at(&4).unwrap();
    let plan = plan(drill, 4);
    assert_eq!(plan.phase, Phase::Abandoned);
    let boundary = plan.boundary.unwrap();
    assert_eq!(boundary.epoch, 1, "the branch keeps its epoch");
    assert_eq!(evidence.boundary, boundary.at);
    assert_eq!(Some(evidence.genesis), boundary.digest);
    let items = evidence.must_repeat.iter().map(|item| item.sequence);
    assert_eq!(plan.final_record.unwrap().held, items.collect());
    evidence
}

pub(crate) fn must_repeat_accounts(evidence: &Evidence) -> Vec<AccountId> {
    let items = evidence.must_repeat.iter();
    items
        .map(|item| item.of.to_string().parse().unwrap())
        .collect()
}

/// Asserts that only the branch's audit trail remains, complete on every running node.
async fn assert_branch_dropped(drill: &Drill, evidence: &Evidence) {
    drill.wait_for_branch_removal().await;
    for (number, running) in &drill.cluster.running {
        let node = &running.node;
        let branch = node
            .branches()
            .branch_reference(&evidence.session, evidence.genesis);
        assert_eq!(branch.epoch, 1);
        let (from, head) = (evidence.audit_from, evidence.audit);
        until(
            &format!("the trail is complete at node {number}"),
            async || node.audit().has_audit(&branch, from, &head).await.unwrap(),
        )
        .await;
    }
}

async fn monday(drill: &Drill) {
    drill.set_clocks(at(38));
    drill.wait_for_phase("day-2023-06-12", Phase::Open).await;
    drill.cluster.assert_nodes_agree().await;
    let state = drill.cluster.main(4).state();
    assert!(state.accounts().all(account::Account::active), "I10");
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_during_a_branch_session_records_the_branch_evidence_on_the_new_main_line() {
    let mut drill = Drill::running().await;
    let genesis = drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    stop_primary(&mut drill).await;
    let reports = freeze_west(&drill.cluster, 4).await;
    // The drill continues until the promotion order is delivered.
    drill.suspend_on_branch(2).await;
    let promotion_order = signed_order(&drill.cluster, 4, &reports);
    send_order(&drill.cluster, 4, &promotion_order).await;
    // A node that restarts during the promotion resumes its branch.
    drill.cluster.stop(5).await;
    drill.cluster.start(5).await;
    wait_for_epoch(&drill.cluster, &[4, 5, 6], 2).await;
    let evidence = finalised(&drill).await;
    assert_eq!(evidence.genesis, genesis, "I1");
    assert_eq!(
        must_repeat_accounts(&evidence),
        [account_id(1), account_id(2)]
    );
    assert_eq!(evidence.forgotten.values().sum::<u64>(), 2, "I5");
    let state = drill.cluster.main(6).state();
    assert_eq!(state.holds().count(), 2);
    assert_eq!(state.header().paused_for, None);
    wait_for_current_session(&drill, Some(id("S2"))).await;
    assert_branch_dropped(&drill, &evidence).await;
    drill.set_clocks(at(5));
    wait_for_current_session(&drill, None).await;
    assert_eq!(plan(&drill, 4).phase, Phase::Abandoned);
    monday(&drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_keeps_serving_and_closes_on_time_while_its_nodes_are_frozen_for_promotion() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    stop_primary(&mut drill).await;
    // The session opens at 22:00 and closes at 23:00, while the order awaits its second signature.
    let reports = freeze_west(&drill.cluster, 4).await;
    assert_eq!(reports.len(), 3);
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.set_clocks(at(5));
    drill.wait_for_branch_end().await;
    let promotion_order = signed_order(&drill.cluster, 4, &reports);
    send_order(&drill.cluster, 4, &promotion_order).await;
    wait_for_epoch(&drill.cluster, &[4, 5, 6], 2).await;
    let evidence = finalised(&drill).await;
    assert_eq!(must_repeat_accounts(&evidence), [account_id(1)]);
    wait_for_current_session(&drill, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn i9_promotion_between_branch_close_and_rollover_keeps_the_evidence_despite_restarts() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(3).await;
    drill.set_clocks(at(5));
    drill.wait_for_phase("S2", Phase::Closed).await;
    drill.wait_for_branch_end().await;
    let closed = drill.cluster.node(4).branch().unwrap();
    let expected = drill
        .cluster
        .node(4)
        .audit()
        .branch_evidence(&closed)
        .await
        .unwrap();
    drop(closed);
    stop_primary(&mut drill).await;
    promote(&drill).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    wait_for_epoch(&drill.cluster, &[4, 5, 6], 2).await;
    assert_eq!(finalised(&drill).await, as_recorded(&expected));
    assert_eq!(must_repeat_accounts(&expected), [account_id(3)]);
    assert_branch_dropped(&drill, &expected).await;
    monday(&drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_deletes_a_branch_that_the_old_primary_opened_after_the_promotion() {
    let mut drill = Drill::running().await;
    drill.end_session_1().await;
    // Nodes 5 and 6 promote their centre while all other nodes are down.
    for node in 1..=4 {
        drill.cluster.stop(node).await;
    }
    let reports = freeze_west(&drill.cluster, 5).await;
    let promotion_order = signed_order(&drill.cluster, 5, &reports);
    send_order(&drill.cluster, 5, &promotion_order).await;
    wait_for_epoch(&drill.cluster, &[5, 6], 2).await;
    for node in 5..=6 {
        drill.cluster.stop(node).await;
    }
    // The old primary opens the session. In the west, only node 4 replicates that entry.
    for node in 1..=4 {
        drill.cluster.start(node).await;
    }
    // A line learns its node's clock verdict a moment later.
    until("all main lines accept proposals", async || {
        (1..=4).all(|node| drill.cluster.main(node).clock_is_ok())
    })
    .await;
    drill.approve_and_open().await;
    until("the branch begins at node 4", async || {
        drill.cluster.node(4).branch().is_some()
    })
    .await;
    for node in 5..=6 {
        drill.cluster.start(node).await;
    }
    wait_for_epoch(&drill.cluster, &[4, 5, 6], 2).await;
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn r41_promotion_records_the_evidence_of_a_branch_that_was_opened_without_the_primary() {
    let mut drill = unplanned::approved().await;
    unplanned::primary_off(&mut drill).await;
    let order = unplanned::order(&drill, 5).await.unwrap();
    drill.wait_for_branch().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    promote(&drill).await;
    wait_for_epoch(&drill.cluster, &[4, 5, 6], 2).await;
    let taken = unplanned::adopted(&drill).await;
    assert_eq!(taken.order, order);
    assert_eq!(taken.found, Some(BoundaryOutcome::OnMainLine));
    let evidence = finalised(&drill).await;
    assert_eq!(evidence.boundary, order.boundary);
    assert_eq!(must_repeat_accounts(&evidence), [account_id(1)]);
    wait_for_current_session(&drill, Some(id("S2"))).await;
    assert_branch_dropped(&drill, &evidence).await;
    assert!((4..=6).all(|node| drill.cluster.node(node).order_store().orders().is_empty()));
    monday(&drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_lost_its_genesis_file_copies_the_branch_audit_trail_before_deleting_the_branch()
{
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    stop_primary(&mut drill).await;
    // Node 6 is frozen, so it does not apply the boundary again after its restart.
    let reports = freeze_west(&drill.cluster, 4).await;
    assert_eq!(reports.len(), 3);
    drill.cluster.stop(6).await;
    drill.suspend_on_branch(1).await;
    let promotion_order = signed_order(&drill.cluster, 4, &reports);
    for voter in [4, 5] {
        let response = drill.cluster.node(4);
        let response = response
            .failover_client()
            .send_order(NodeId(voter), &promotion_order);
        response.await.unwrap();
    }
    wait_for_epoch(&drill.cluster, &[4, 5], 2).await;
    let evidence = finalised(&drill).await;
    assert_eq!(must_repeat_accounts(&evidence), [account_id(1)]);
    // Simulates a genesis file that a power cut lost before it was durable.
    let genesis = layout::genesis(drill.cluster.data(6), &id("S2"));
    layout::remove_file(&genesis).unwrap();
    drill.cluster.start(6).await;
    wait_for_epoch(&drill.cluster, &[6], 2).await;
    assert_branch_dropped(&drill, &evidence).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_surviving_node_reports_branch_evidence_as_missing_rather_than_as_empty() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    stop_primary(&mut drill).await;
    drill.cluster.stop(5).await;
    drill.cluster.stop(6).await;
    let mut reports = freeze_west(&drill.cluster, 4).await;
    until("only node 4 responds", async || {
        reports = freeze_west(&drill.cluster, 4).await;
        reports.len() == 1
    })
    .await;
    let promotion_order = signed_order(&drill.cluster, 4, &reports);
    send_order(&drill.cluster, 4, &promotion_order).await;
    wait_for_epoch(&drill.cluster, &[4], 2).await;
    wait_for_current_session(&drill, Some(id("S2"))).await;
    // A restart must not create an empty branch, which would report that nothing changed.
    drill.cluster.stop(4).await;
    drill.cluster.start(4).await;
    wait_for_epoch(&drill.cluster, &[4], 2).await;
    drill.set_clocks(at(5).plus(60_000));
    wait_for_current_session(&drill, None).await;
    monday(&drill).await;
    let gathered = drill.cluster.node(4).evidence().gather(&id("S2")).await;
    assert!(gathered.is_err(), "{gathered:?}");
    let finalised = plan(&drill, 4).final_record.unwrap();
    assert_eq!(finalised.evidence, None);
    assert_eq!(
        finalised.gap_accepted.as_deref(),
        Some("dropped by a promotion")
    );
}
