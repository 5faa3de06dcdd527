//! The primary resumes when a session at the secondary is missed, or is given up by force.

use std::collections::BTreeSet;

use domain::NodeId;
use domain::removal::AccessTarget;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::{Command, Ending, Fencing, Phase, Plan};

use crate::harness::drill::{Drill, account_id, at, id};
use crate::harness::fault::RpcFault;
use crate::harness::until;
use crate::sessions::unplanned::{adopted, approved, order, primary_off, primary_on};

const ALWAYS_OPEN: &str = r#"
always_open = true

[[day]]
date = 2023-06-10

[[day.session]]
id = "S2"
centre = "west"
opens = "22:00"
closes = "23:00"
purpose = "drill"
"#;
/// The continuous session that follows session 2.
const AFTER_DRILL: &str = "open-2023-06-10-1500Z";
/// Longer than the primary waits for an opening.
const OVERDUE_MS: u64 = 120_000;

async fn always_open() -> Drill {
    let mut drill = Drill::begin().await;
    let timetable = Timetable::parse(ALWAYS_OPEN).unwrap();
    drill.cluster.founding.calendar = Calendar::new(timetable, BTreeSet::new());
    let drill = Box::pin(drill.started()).await;
    drill.wait_for_phase("open", Phase::Open).await;
    drill
}

fn plan(drill: &Drill) -> Option<Plan> {
    drill.cluster.main(1).state().plan(&id("S2")).cloned()
}

/// Has both operators resume the primary, and accept that the secondary may still serve.
async fn force(drill: &Drill) {
    let fencing = Fencing::SplitBrainAccepted;
    drill.approve_act(&id("S2"), fencing.act(id("S2"))).await;
    let resume = Command::Resume {
        session: id("S2"),
        fencing,
        reason: "west does not respond".to_owned(),
    };
    drill.plan(resume).await;
}

/// Waits until the returned branch's suspension of account 1 is a hold, and the branch is gone.
async fn wait_for_late_evidence(drill: &Drill) {
    until("the suspended account is on hold", async || {
        let state = drill.cluster.main(1).state();
        let held: Vec<_> = state.holds().map(|hold| hold.of.clone()).collect();
        held == [AccessTarget::Account(account_id(1))]
    })
    .await;
    drill.wait_for_phase("S2", Phase::Abandoned).await;
    drill.wait_for_branch_removal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_resumes_once_a_majority_has_promised_not_to_open_the_session() {
    let mut drill = Box::pin(always_open()).await;
    for node in [5, 6] {
        let fault = RpcFault::Refuses;
        drill.cluster.inject_fault(node, "RefuseBranch", fault);
    }
    drill.set_clocks(at(4));
    drill.wait_for_phase("open", Phase::Closed).await;
    drill.set_clocks(at(4).plus(OVERDUE_MS));
    let has_promised = |drill: &Drill, node: u64| {
        let branches = drill.cluster.node(node).branches();
        branches.has_refused(&id("S2"))
    };
    until("node 4 has promised", async || has_promised(&drill, 4)).await;
    drill.cluster.assert_nodes_agree().await;
    assert_eq!(plan(&drill), None, "one promise is not enough");
    drill.cluster.clear_faults(5);
    drill.wait_for_phase(AFTER_DRILL, Phase::Open).await;
    assert_eq!(plan(&drill).unwrap().ending(), Some(Ending::Missed));
    drill.cluster.stop(5).await;
    drill.cluster.start(5).await;
    assert!(has_promised(&drill, 5), "a promise is durable");
    assert!(!has_promised(&drill, 6));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_either_promises_not_to_open_or_accepts_an_unplanned_order() {
    let mut drill = approved().await;
    primary_off(&mut drill).await;
    for node in [5, 6] {
        let fault = RpcFault::Refuses;
        drill.cluster.inject_fault(node, "AcceptUnplanned", fault);
    }
    // Only node 4 accepts the order, so no branch starts.
    order(&drill, 4).await.unwrap_err();
    let session = id("S2");
    let evidence = drill.cluster.node(4).evidence();
    let promised = evidence.collect_refusals(&session).await;
    assert_eq!(promised, [NodeId(5), NodeId(6)]);
    for node in [5, 6] {
        drill.cluster.clear_faults(node);
    }
    for node in [4, 5] {
        let error = order(&drill, node).await.unwrap_err();
        assert!(error.contains("refused to start"), "{error}");
    }
    for node in (4..=6).map(|node| drill.cluster.node(node)) {
        assert!(node.order_store().orders().is_empty() && node.branch().is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn evidence_is_attached_when_the_secondary_returns_after_a_forced_resume() {
    let mut drill = Drill::running().await;
    drill.open_session_2().await;
    drill.suspend_on_branch(1).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    force(&drill).await;
    drill.wait_for_phase("S2", Phase::Abandoned).await;
    assert_eq!(drill.cluster.main(1).state().header().paused_for, None);
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    wait_for_late_evidence(&drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unplanned_branch_gives_its_evidence_after_the_primary_resumed_without_knowing_it() {
    let mut drill = Box::pin(always_open()).await;
    drill.approve().await;
    drill.cluster.assert_nodes_agree().await;
    let last = primary_off(&mut drill).await;
    drill.set_clocks(at(4));
    order(&drill, 5).await.unwrap();
    drill.wait_until_branch_serves("S2").await;
    drill.suspend_on_branch(1).await;
    for node in 4..=6 {
        drill.cluster.stop(node).await;
    }
    primary_on(&mut drill, last).await;
    drill.wait_for_phase("open", Phase::Closed).await;
    force(&drill).await;
    drill.wait_for_phase(AFTER_DRILL, Phase::Open).await;
    assert!(plan(&drill).unwrap().was_never_opened());
    for node in 4..=6 {
        drill.cluster.start(node).await;
    }
    adopted(&drill).await;
    wait_for_late_evidence(&drill).await;
    let current = drill.cluster.main(1).state().header().current.clone();
    assert_eq!(current, Some(id(AFTER_DRILL)));
}
