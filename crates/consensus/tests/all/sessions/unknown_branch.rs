//! A branch serves while the main line continues without knowing about it. The branch's evidence
//! must still be finalised, and Monday must open (I5; R41, R54).

use std::collections::BTreeSet;

use consensus::storage::layout;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{Command, Phase};

use crate::failover::disaster::{finalised, must_repeat_accounts, promote, stop_primary};
use crate::failover::switchover::{has_primary, switchover_command};
use crate::harness::drill::{Drill, TIMETABLE, account_id, at, id};
use crate::harness::fault::RpcFault;
use crate::harness::{mark_proposal, snapshot_and_purge, until};
use crate::membership::nodes::{address_of, change, ids, submit_change};
use crate::sessions::unplanned::{
    adopted, approved, leader_leaves_a_tail, order, primary_off, primary_on,
};

const SESSION_3: &str = r#"
[[day.session]]
id = "S3"
centre = "west"
opens = "23:30"
closes = "23:50"
purpose = "connectivity-test"
"#;

/// Blocks the secondary's status responses. It still replicates the log.
fn mute(drill: &Drill) {
    for node in 4..=6 {
        drill
            .cluster
            .inject_fault(node, "GetNodeStatus", RpcFault::Refuses);
    }
}

fn unmute(drill: &Drill) {
    (4..=6).for_each(|node| drill.cluster.clear_faults(node));
}

async fn serve_and_suspend_account(drill: &Drill) {
    drill.wait_for_branch().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
}

/// Opens session 2 without the primary, and then restarts the primary without informing it.
async fn open_unknown_to_primary(drill: &mut Drill) {
    let last = primary_off(drill).await;
    order(drill, 4).await.unwrap();
    serve_and_suspend_account(drill).await;
    mute(drill);
    primary_on(drill, last).await;
    until("the secondary protects the main line", async || {
        let state = drill.cluster.main(1).read_state().await;
        state.is_ok_and(|state| state.header().protection.degraded_since.is_none())
    })
    .await;
}

/// The primary opens session 3, and only then learns of session 2, which has already ended.
async fn two_pending_sessions() -> Drill {
    let mut drill = Drill::begin().await;
    let timetable = Timetable::parse(&format!("{TIMETABLE}{SESSION_3}")).unwrap();
    drill.cluster.founding.calendar = Calendar::new(timetable, BTreeSet::new());
    let mut drill = drill.started().await;
    drill.end_session_1().await;
    drill.approve().await;
    drill.cluster.assert_nodes_agree().await;
    open_unknown_to_primary(&mut drill).await;
    drill.set_clocks(at(5).plus(60_000));
    drill.wait_for_branch_end().await;
    // Approvals use the line's clock, so advance it with a write.
    drill.operator("op1", mark_proposal(1).command).await;
    drill.cluster.assert_nodes_agree().await;
    drill.approve_session("S3").await;
    drill.plan(Command::Open { session: id("S3") }).await;
    unmute(&drill);
    drill.wait_for_phase("S2", Phase::Closed).await;
    drill
}

/// Opens session 2 as planned, but keeps the primary from learning that its branch has begun.
async fn unconfirmed_drill() -> Drill {
    let drill = approved().await;
    mute(&drill);
    drill.plan(Command::Open { session: id("S2") }).await;
    serve_and_suspend_account(&drill).await;
    assert!(
        drill
            .cluster
            .main(1)
            .state()
            .plan(&id("S2"))
            .unwrap()
            .is_replaceable_by_order()
    );
    drill
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_deletes_a_branch_that_the_secondary_opened_unknown_to_the_primary() {
    let mut drill = approved().await;
    open_unknown_to_primary(&mut drill).await;
    drill.operator("op1", switchover_command("west")).await;
    unmute(&drill);
    until("the switchover has completed", async || {
        has_primary(&drill.cluster.main(4), "west", &[4, 5, 6])
    })
    .await;
    adopted(&drill).await;
    assert_eq!(
        must_repeat_accounts(&finalised(&drill).await),
        [account_id(1)]
    );
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn second_session_waits_for_the_rollover_of_a_branch_that_the_primary_did_not_know_about() {
    let drill = Box::pin(two_pending_sessions()).await;
    drill.plan(drill.rollover_command("S2").await).await;
    drill.set_clocks(at(6));
    drill.wait_for_phase("S3", Phase::Closed).await;
    drill.plan(drill.rollover_command("S3").await).await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_with_two_pending_branches_records_the_evidence_of_the_one_that_served_logins() {
    let mut drill = Box::pin(two_pending_sessions()).await;
    stop_primary(&mut drill).await;
    promote(&drill).await;
    assert_eq!(
        must_repeat_accounts(&finalised(&drill).await),
        [account_id(1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn boundary_of_a_branch_opened_without_the_primary_is_recognised_after_log_compaction() {
    let mut drill = approved().await;
    let leader = leader_leaves_a_tail(&mut drill).await;
    let order = order(&drill, 4).await.unwrap();
    assert!(order.committed < order.boundary);
    mute(&drill);
    primary_on(&mut drill, leader).await;
    until("the main line accepts writes", async || {
        drill
            .cluster
            .main(leader)
            .propose(mark_proposal(8))
            .await
            .is_ok()
    })
    .await;
    let end = drill.cluster.assert_nodes_agree().await;
    for node in 1..=3 {
        snapshot_and_purge(&drill.cluster.main(node), end.index).await;
    }
    // A restart discards the in-memory digests of the latest entries.
    let last = primary_off(&mut drill).await;
    unmute(&drill);
    primary_on(&mut drill, last).await;
    assert_eq!(
        adopted(&drill).await.found,
        Some(BoundaryOutcome::OnMainLine)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_abandoned_before_it_was_confirmed_open_is_kept_until_its_evidence_is_recorded() {
    let drill = Box::pin(unconfirmed_drill()).await;
    drill.abandon_session_2().await;
    drill.wait_for_phase("S2", Phase::Abandoned).await;
    unmute(&drill);
    let attach = drill.rollover_command("S2").await;
    assert!(
        matches!(&attach, Command::RollOver { evidence, .. } if must_repeat_accounts(evidence) == [account_id(1)])
    );
    drill.plan(attach).await;
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_records_branch_evidence_even_if_only_one_node_still_has_the_genesis() {
    let mut drill = Box::pin(unconfirmed_drill()).await;
    until("the genesis files are written", async || {
        (4..=6).all(|node| !drill.cluster.node(node).branches().geneses().is_empty())
    })
    .await;
    stop_primary(&mut drill).await;
    for node in [5, 6] {
        let main = drill.cluster.main(node);
        let applied = main.applied().borrow().unwrap();
        snapshot_and_purge(&main, applied.index).await;
        drop(main);
        drill.cluster.stop(node).await;
        std::fs::remove_file(layout::genesis(drill.cluster.data(node), &id("S2"))).unwrap();
    }
    unmute(&drill);
    for node in [5, 6] {
        drill.cluster.start(node).await;
    }
    promote(&drill).await;
    assert_eq!(
        must_repeat_accounts(&finalised(&drill).await),
        [account_id(1)]
    );
}

/// Nodes 4 and 6 hold the branch's writes, and the primary replaces node 6. The replacement and
/// node 5, which was down, could form a majority without those writes.
#[tokio::test(flavor = "multi_thread")]
async fn replacement_node_does_not_bootstrap_a_second_raft_group_for_a_running_branch_i11() {
    let mut drill = approved().await;
    drill.cluster.stop(5).await;
    open_unknown_to_primary(&mut drill).await;
    // Approvals use the line's clock, so advance it with a write.
    drill.operator("op1", mark_proposal(1).command).await;
    drill.cluster.assert_nodes_agree().await;
    let next = [(1_006, address_of(&drill.cluster, 1, 6))];
    submit_change(&drill.cluster, 1, &change("west", &next, &[6])).await;
    drill.cluster.restart_as_replacement(6).await;
    unmute(&drill);
    adopted(&drill).await;
    until("the new node has the genesis", async || {
        drill.cluster.node(6).branch().is_some()
    })
    .await;
    drill.cluster.stop(4).await;
    drill.cluster.start(5).await;
    let voters = |node| {
        Some(
            drill
                .cluster
                .node(node)
                .branch()?
                .group()
                .membership()
                .voters,
        )
    };
    until("node 5 initialises the Raft group", async || {
        voters(5).is_some_and(|voters| !voters.is_empty())
    })
    .await;
    assert_eq!(voters(5), Some(ids(&[4, 5, 6])));
    assert_eq!(voters(6), Some(ids(&[])));

    drill.cluster.start(4).await;
    let rollover = drill.close_and_prepare_rollover().await;
    assert!(
        matches!(&rollover, Command::RollOver { evidence, .. } if must_repeat_accounts(evidence) == [account_id(1)])
    );
    drill.plan(rollover).await;
    drill.wait_for_branch_removal().await;
}
