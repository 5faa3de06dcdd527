//! Session 2 is opened while the primary is down, and the main line adopts it when the primary
//! returns (R41; replication.md, "Opening, unplanned").

use consensus::cluster::session::unplanned::OpenRequest;
use domain::schedule::session::Phase;
use domain::schedule::session::unplanned::{BoundaryOutcome, Order, Unplanned};
use domain::topology::promotion::FreezeId;
use domain::{Actor, OperatorId, audit};

use crate::harness::drill::{Drill, at, id};
use crate::harness::fault::RpcFault;
use crate::harness::{mark_proposal, until};
use crate::membership::nodes::replace_node_6;

async fn order_by(name: &str, drill: &Drill, node: u64) -> Result<Order, String> {
    let target = drill.cluster.node(node);
    let request = OpenRequest {
        session: id("S2"),
        by: Actor::Operator(OperatorId::parse(name).unwrap()),
        reason: "the primary is down".to_owned(),
        at: target.time(),
    };
    let opened = Box::pin(target.unplanned().open_unplanned(&request)).await;
    opened.map_err(|error| error.to_string())
}

/// Requests an unplanned opening of session 2 at a node. Returns the order or the error message.
pub(crate) async fn order(drill: &Drill, node: u64) -> Result<Order, String> {
    order_by("op1", drill, node).await
}

/// Two operators request the opening concurrently. Exactly one order wins; the other request gets
/// that order, "is open already" or "try again".
async fn order_at_once(drill: &Drill, nodes: [u64; 2]) -> Order {
    let (first, second) = tokio::join!(
        order_by("op1", drill, nodes[0]),
        order_by("op2", drill, nodes[1])
    );
    let results = [first, second];
    let mut winner = None;
    for result in &results {
        match result {
            Ok(order) => assert_eq!(*winner.get_or_insert(order), order, "one order"),
            Err(error) => {
                let is_expected = error.contains("try again") || error.contains("is open already");
                assert!(is_expected, "{error}");
            }
        }
    }
    let winner = winner.unwrap_or_else(|| panic!("one request must succeed: {results:?}"));
    for node in nodes {
        assert_eq!(order(drill, node).await.as_ref(), Ok(winner), "a retry");
    }
    winner.clone()
}

/// Returns a drill in which all nodes have closed session 1 and approved session 2.
pub(crate) async fn approved() -> Drill {
    let drill = Drill::running().await;
    drill.end_session_1().await;
    drill.approve().await;
    drill.cluster.assert_nodes_agree().await;
    drill
}

/// Stops the primary, and returns its leader's id. The leader stops last, so its disk has every
/// entry that it sent to the secondary.
pub(crate) async fn primary_off(drill: &mut Drill) -> u64 {
    let leader = drill.cluster.wait_leader().await;
    for node in (1..=3).filter(|node| *node != leader) {
        drill.cluster.stop(node).await;
    }
    drill.cluster.stop(leader).await;
    wait_until_primary_unreachable(drill).await;
    leader
}

/// Like `primary_off`, but the leader first sends the secondary an uncommitted entry.
pub(crate) async fn leader_leaves_a_tail(drill: &mut Drill) -> u64 {
    let leader = drill.cluster.wait_leader().await;
    for node in (1..=3).filter(|node| *node != leader) {
        drill.cluster.stop(node).await;
    }
    let main = drill.cluster.main(leader);
    let last = main.last_log_index();
    let proposing = tokio::spawn(async move { main.propose(mark_proposal(7)).await });
    until("the secondary has the uncommitted entry", async || {
        (4..=6).all(|node| drill.cluster.main(node).last_log_index() > last)
    })
    .await;
    drill.cluster.stop(leader).await;
    let _unknown = proposing.await;
    wait_until_primary_unreachable(drill).await;
    leader
}

/// Restarts the primary. Node `last` may have the longest log, so it starts before the election;
/// otherwise its extra entries would be lost.
pub(crate) async fn primary_on(drill: &mut Drill, last: u64) {
    let rest: Vec<u64> = (1..=3).filter(|node| *node != last).collect();
    drill.cluster.start(last).await;
    drill.cluster.start(rest[0]).await;
    drill.cluster.wait_leader().await;
    drill.cluster.start(rest[1]).await;
}

pub(crate) async fn wait_until_primary_unreachable(drill: &Drill) {
    until("the primary is unreachable", async || {
        (4..=6).all(|node| {
            let running = drill.cluster.running.get(&node);
            running.is_none_or(|running| !running.node.monitor().reachable_primary_nodes().1)
        })
    })
    .await;
}

pub(crate) async fn adopted(drill: &Drill) -> Unplanned {
    until("the main line has adopted the session", async || {
        drill.cluster.running.values().all(|running| {
            let state = running.node.main().state();
            let plan = state.plan(&id("S2"));
            plan.is_some_and(|plan| plan.unplanned.as_ref().is_some_and(|u| u.found.is_some()))
        })
    })
    .await;
    let node = *drill.cluster.running.keys().next().unwrap();
    let state = drill.cluster.main(node).state();
    let plan = state.plan(&id("S2")).unwrap();
    *plan.unplanned.clone().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn r41_session_opened_without_the_primary_rolls_over_after_the_primary_returns() {
    let mut drill = approved().await;
    let before = drill.cluster.main(4).state().digests();
    let last = primary_off(&mut drill).await;
    let order = order(&drill, 5).await.unwrap();
    assert_eq!(drill.wait_for_branch().await, order.genesis, "I1");
    assert_eq!(order.genesis, before.full, "I1");
    assert_eq!(order.by.to_string(), "operator/op1");
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    let branch = drill.cluster.node(4).branch().unwrap();
    let plan = branch.state().plan(&id("S2")).cloned().unwrap();
    let boundary = plan.boundary.unwrap();
    assert_eq!(boundary.at, order.boundary);
    assert_eq!(plan.unplanned.unwrap().order, order);
    let again = self::order(&drill, 6).await.unwrap();
    assert_eq!(again, order, "a repeated request returns the same order");
    for node in 4..=6 {
        let state = drill.cluster.main(node).state();
        assert!(
            state.plan(&id("S2")).is_none(),
            "the main line is untouched"
        );
        assert_eq!(state.digests().full, before.full, "I2");
    }
    // A restarted node resumes the branch.
    drill.cluster.stop(6).await;
    drill.cluster.start(6).await;
    assert_eq!(drill.wait_for_branch().await, order.genesis);

    primary_on(&mut drill, last).await;
    let taken = adopted(&drill).await;
    assert_eq!(taken.order, order);
    assert_eq!(taken.found, Some(BoundaryOutcome::OnMainLine));
    drill.wait_for_phase("S2", Phase::Open).await;
    let paused_for = drill.cluster.main(1).state().header().paused_for.clone();
    assert_eq!(paused_for, Some(id("S2")), "one centre serves (R18)");
    drill.roll_over().await;
    let state = drill.cluster.main(1).state();
    let plan = state.plan(&id("S2")).unwrap();
    let evidence = plan.final_record.clone().unwrap().evidence.unwrap();
    assert_eq!(evidence.must_repeat.len(), 1, "I5");
    assert_eq!(evidence.boundary, order.boundary);
    assert!(
        plan.unplanned.is_some(),
        "the plan records the unplanned open"
    );
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn r41_concurrent_requests_to_open_a_session_without_the_primary_start_only_one_session() {
    let mut drill = approved().await;
    let last = primary_off(&mut drill).await;
    let order = order_at_once(&drill, [4, 6]).await;
    drill.wait_for_branch().await;
    drill.serve_session_2().await;
    drill.suspend_on_branch(1).await;
    drill.set_clocks(at(5));
    drill.wait_for_branch_end().await;
    primary_on(&mut drill, last).await;
    assert_eq!(adopted(&drill).await.order, order);
    drill.wait_for_phase("S2", Phase::Closed).await;
    let command = drill.rollover_command("S2").await;
    drill.plan(command).await;
    drill.wait_for_phase("S2", Phase::RolledOver).await;
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opening_a_session_without_the_primary_is_rejected_unless_all_its_preconditions_hold() {
    let mut drill = Drill::running().await;
    drill.set_clocks(at(0));
    drill.wait_for_phase("S1", Phase::Open).await;
    let reachable = order(&drill, 4).await.unwrap_err();
    assert!(reachable.contains("of the primary"), "{reachable}");
    primary_off(&mut drill).await;
    let early = order(&drill, 4).await.unwrap_err();
    assert!(early.contains("EarlierSessionOpen"), "{early}");
    drill.set_clocks(at(2));
    let unapproved = order(&drill, 4).await.unwrap_err();
    assert!(unapproved.contains("NotApproved"), "{unapproved}");
    drill.set_clocks(at(6));
    let late = order(&drill, 6).await.unwrap_err();
    assert!(late.contains("OutsideSession"), "{late}");
    let nodes = (4..=5).map(domain::NodeId).collect();
    let frozen =
        drill
            .cluster
            .node(4)
            .failover_client()
            .freeze_nodes(nodes, 2, FreezeId([1; 16]), None);
    assert!(frozen.await.iter().all(|(_, result)| result.is_ok()));
    let frozen = order(&drill, 6).await.unwrap_err();
    assert!(frozen.contains("frozen"), "{frozen}");
    assert!((4..=6).all(|node| drill.cluster.node(node).order_store().orders().is_empty()));
    assert!((4..=6).all(|node| drill.cluster.node(node).branch().is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn i9_interrupted_opening_without_the_primary_resumes_with_its_original_paxos_proposal() {
    let mut drill = approved().await;
    primary_off(&mut drill).await;
    for node in 5..=6 {
        drill
            .cluster
            .inject_fault(node, "AcceptUnplanned", RpcFault::Refuses);
    }
    let error = order(&drill, 4).await.unwrap_err();
    assert!(error.contains("a majority is needed"), "{error}");
    assert!((4..=6).all(|node| drill.cluster.node(node).branch().is_none()));
    // Node 4's accepted order survives its restart.
    drill.cluster.stop(4).await;
    drill.cluster.start(4).await;
    for node in [4, 6] {
        drill.cluster.clear_faults(node);
        drill
            .cluster
            .inject_fault(node, "DecideUnplanned", RpcFault::Refuses);
    }
    drill.cluster.clear_faults(5);
    wait_until_primary_unreachable(&drill).await;
    let first = drill.cluster.node(6).time();
    drill.set_clocks(at(3));
    let mut opened = Err(String::new());
    until("the retry succeeds", async || {
        opened = order(&drill, 5).await;
        opened.is_ok()
    })
    .await;
    let opened = opened.unwrap();
    assert!(opened.at <= first, "the original order is resumed");
    // Nodes that missed the decision learn it from a peer.
    assert_eq!(drill.wait_for_branch().await, opened.genesis);
    assert!((4..=6).all(|node| {
        drill
            .cluster
            .node(node)
            .order_store()
            .order(&id("S2"))
            .as_ref()
            == Some(&opened)
    }));
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_a_branch_inherited_but_the_returning_primary_overwrote_are_listed_as_lost() {
    let mut drill = approved().await;
    let leader = leader_leaves_a_tail(&mut drill).await;
    // Both requests get the same ballot at node 4.
    let order = order_at_once(&drill, [4, 4]).await;
    assert!(order.committed < order.boundary);
    assert!(order.used_count > 0, "{order:?}");
    assert_eq!(drill.wait_for_branch().await, order.genesis);
    drill.serve_session_2().await;
    drill.suspend_on_branch(2).await;

    // The two voters without the uncommitted entry continue, and overwrite it.
    for node in (1..=3).filter(|node| *node != leader) {
        drill.cluster.start(node).await;
    }
    let taken = adopted(&drill).await;
    assert!(taken.is_off_main_line(), "{:?}", taken.found);
    let lost: Vec<_> = taken.lost().collect();
    assert!(
        lost.iter()
            .any(|lost| lost.by == "operator/op1" && lost.kind == audit::Kind::ParticipantSet),
        "{lost:?}"
    );
    drill.cluster.start(leader).await;
    drill.roll_over().await;
    drill.wait_for_branch_removal().await;
    drill.monday().await;
}

/// The node may have replaced one that promised not to open the session.
#[tokio::test(flavor = "multi_thread")]
async fn replacement_node_that_has_not_caught_up_takes_no_part_in_an_unplanned_opening() {
    let mut drill = approved().await;
    Box::pin(replace_node_6(&mut drill.cluster)).await;
    for method in ["Append", "InstallSnapshot"] {
        drill.cluster.inject_fault(6, method, RpcFault::Refuses);
    }
    drill.cluster.start(6).await;
    primary_off(&mut drill).await;
    drill.cluster.stop(5).await;
    let error = order(&drill, 4).await.unwrap_err();
    assert!(error.contains("has not caught up"), "{error}");
    for node in [4, 6].map(|node| drill.cluster.node(node)) {
        assert!(node.order_store().orders().is_empty() && node.branch().is_none());
    }
}
