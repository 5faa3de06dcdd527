//! Adding, removing, replacing and reinstating nodes (replication.md, "Reinstate").

use std::collections::BTreeSet;
use std::time::Duration;

use crate::failover::promotion::{
    freeze_nodes, freeze_west, has_mark, send_order, signed_order, signed_order_for, six,
    wait_for_epoch,
};
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, mark_proposal, operator_proposal, snapshot_and_purge, until};
use consensus::replication::transport::wire;
use consensus::storage::{export, layout};
use domain::apply::outcome::Result as ApplyResult;
use domain::directory::account::Command::SetParticipant;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::{Change, DroppedTail};
use domain::topology::cluster::Node;
use domain::topology::protection::Mode;
use domain::{CentreName, NodeId};
use proto::peer::v1::VoteRequest;

pub(crate) fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(crate) fn change(centre: &str, add: &[(u64, String)], remove: &[u64]) -> Change {
    Change {
        centre: CentreName::parse(centre).unwrap(),
        add: add
            .iter()
            .map(|(id, address)| Node {
                id: NodeId(*id),
                address: address.clone(),
            })
            .collect(),
        remove: ids(remove),
        tail: None,
        moved: None,
    }
}

pub(crate) fn address_of(cluster: &Cluster, at: u64, id: u64) -> String {
    let state = cluster.main(at).state();
    let centres = state.centres().unwrap();
    let mut nodes = centres.all().flat_map(|centre| &centre.nodes);
    let node = nodes.find(|node| node.id == NodeId(id));
    node.map_or_else(
        || centres.retired[&NodeId(id)].address.clone(),
        |node| node.address.clone(),
    )
}

/// Submits a membership change as both operators, retrying until the line accepts it.
pub(crate) async fn submit_change(cluster: &Cluster, at: u64, change: &Change) {
    let command = || {
        domain::Command::Centre(Command::ChangeNodes {
            change: Box::new(change.clone()),
            reason: "a test".to_owned(),
        })
    };
    for name in ["op1", "op2"] {
        until("the operator's command is accepted", async || {
            let main = cluster.main(at);
            let done = main
                .propose(operator_proposal(&main, name, command()))
                .await;
            done.is_ok_and(|outcome| matches!(outcome.result, ApplyResult::Done(_)))
        })
        .await;
    }
}

pub(crate) async fn wait_for_members(cluster: &Cluster, voters: &[u64], learners: &[u64]) {
    until("the group has these members", async || {
        let Some(leader) = cluster.leader() else {
            return false;
        };
        let members = cluster.main(leader).group().membership();
        let settled = cluster.main(leader).state();
        let settled = settled.centres().unwrap().former.is_none();
        settled
            && !members.joint
            && members.voters == ids(voters)
            && members.learners == ids(learners)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_that_lost_its_disk_rejoins_under_a_new_id() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.stop(2).await;
    cluster.lose_disk(2);
    let address = address_of(&cluster, 1, 2);
    let change = change("east", &[(1_002, address)], &[2]);
    submit_change(&cluster, 1, &change).await;
    cluster.main(1).propose(mark_proposal(2)).await.unwrap();
    cluster.start(2).await;
    assert_eq!(cluster.node(2).id(), NodeId(1_002));
    wait_for_members(&cluster, &[1, 3, 1_002], &[4, 5, 6]).await;
    until("the replacement has both writes", async || {
        has_mark(&cluster, 2, 1) && has_mark(&cluster, 2, 2)
    })
    .await;
    // The replacement votes: with node 3 down, it forms a quorum with node 1.
    cluster.stop(3).await;
    until("two of three voters commit a write", async || {
        cluster.main(1).propose(mark_proposal(3)).await.is_ok()
    })
    .await;
    cluster.stop(2).await;
    cluster.start(2).await;
    assert_eq!(cluster.node(2).id(), NodeId(1_002), "id survives a restart");
}

#[tokio::test(flavor = "multi_thread")]
async fn second_voter_cannot_be_replaced_until_the_first_replacement_completes() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let replaced = |id: u64| {
        let centre = if id < 4 { "east" } else { "west" };
        change(centre, &[(id + 1_000, address_of(&cluster, 1, id))], &[id])
    };
    let (second, third, fifth) = (replaced(2), replaced(3), replaced(5));
    assert!(cluster.node(1).membership().keeps_quorum_during(&third));
    cluster.stop(2).await;
    cluster.lose_disk(2);
    submit_change(&cluster, 1, &second).await;
    assert!(!cluster.node(1).membership().keeps_quorum_during(&third));
    assert!(
        !cluster
            .node(1)
            .membership()
            .keeps_quorum_during(&change("east", &[], &[3]))
    );
    assert!(
        cluster.node(1).membership().keeps_quorum_during(&fifth),
        "node 5 is not a voter"
    );
    cluster.start(2).await;
    wait_for_members(&cluster, &[1, 3, 1_002], &[4, 5, 6]).await;
    until("node 3 can be replaced", async || {
        cluster.node(1).membership().keeps_quorum_during(&third)
    })
    .await;
    let gone = change("east", &[], &[3]);
    assert!(
        cluster.node(1).membership().keeps_quorum_during(&gone),
        "no new voter has to catch up"
    );
    // A removed node may be switched off, yet it remains a voter until its successor becomes one.
    let address = cluster.add_machine(7).await;
    submit_change(&cluster, 1, &change("east", &[(7, address)], &[3])).await;
    let address = address_of(&cluster, 1, 1_002);
    let again = change("east", &[(2_002, address)], &[1_002]);
    assert!(!cluster.node(1).membership().keeps_quorum_during(&again));
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_lost_its_disk_during_full_outage_cannot_reuse_its_id() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let others = [1, 2, 3, 4, 6];
    until("all peers have seen node 5 hold entries", async || {
        let mut others = others.iter();
        others.all(|at| cluster.node(*at).membership().has_seen(NodeId(5)))
    })
    .await;
    for node in 1..=6 {
        cluster.stop(node).await;
    }
    cluster.lose_disk(5);
    for node in others {
        cluster.start(node).await;
    }
    cluster.main(1).propose(mark_proposal(2)).await.unwrap();
    let started = tokio::time::timeout(Duration::from_secs(3), cluster.start(5)).await;
    assert!(started.is_err(), "node 5 must not start under its old id");
    let address = address_of(&cluster, 1, 5);
    submit_change(&cluster, 1, &change("west", &[(1_005, address)], &[5])).await;
    cluster.start(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    wait_for_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_empty_disk_does_not_start_while_peers_are_unreachable_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.stop(2).await;
    cluster.lose_disk(2);
    let others = [1, 3, 4, 5, 6];
    for id in others {
        cluster.inject_fault(id, "Join", RpcFault::Stalls);
    }
    let started = tokio::time::timeout(Duration::from_secs(3), cluster.start(2)).await;
    assert!(started.is_err(), "the node must wait for its id");
    for id in others {
        cluster.clear_faults(id);
    }
    let address = address_of(&cluster, 1, 2);
    submit_change(&cluster, 1, &change("east", &[(1_002, address)], &[2])).await;
    cluster.start(2).await;
    assert_eq!(cluster.node(2).id(), NodeId(1_002));
    wait_for_members(&cluster, &[1, 3, 1_002], &[4, 5, 6]).await;
}

/// The first node must start even if no peer responds, or no cluster could bootstrap.
#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_node_refuses_to_vote_after_losing_its_disk_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.stop(1).await;
    cluster.lose_disk(1);
    for id in 2..=6 {
        cluster.inject_fault(id, "Join", RpcFault::Stalls);
    }
    cluster.start(1).await;
    assert_eq!(cluster.node(1).id(), NodeId(1));
    let vote = VoteRequest {
        line: Some(wire::line_ref(&cluster.main(2).reference())),
        ..VoteRequest::default()
    };
    until("node 1 refuses to vote, and gives the reason", async || {
        let mut client = cluster.node(2).peers().client(NodeId(1)).unwrap();
        let refused = client.vote(vote.clone()).await.unwrap_err();
        refused.message().contains("tidemark node replace 1")
    })
    .await;
    for id in 2..=6 {
        cluster.clear_faults(id);
    }
    let address = address_of(&cluster, 2, 1);
    submit_change(&cluster, 2, &change("east", &[(1_001, address)], &[1])).await;
    cluster.restart_as_replacement(1).await;
    assert_eq!(cluster.node(1).id(), NodeId(1_001));
    wait_for_members(&cluster, &[2, 3, 1_001], &[4, 5, 6]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_replaced_while_running_wipes_all_its_data_except_the_audit_trail() {
    let mut cluster = six(Mode::Strict).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let address = address_of(&cluster, 1, 5);
    submit_change(&cluster, 1, &change("west", &[(1_005, address)], &[5])).await;
    cluster.restart_as_replacement(5).await;
    assert_eq!(cluster.node(5).id(), NodeId(1_005));
    wait_for_members(&cluster, &[1, 2, 3], &[4, 6, 1_005]).await;
    assert!(cluster.data(5).join("audit.5/main.e1").is_dir());
    // In `strict` mode with node 6 down, a write needs the replacement's acknowledgement.
    cluster.stop(6).await;
    cluster.main(1).propose(mark_proposal(2)).await.unwrap();
    until("node 5 has the write", async || has_mark(&cluster, 5, 2)).await;
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn added_node_joins_and_removed_nodes_leave_the_raft_group() {
    let mut cluster = six(Mode::Sync).await;
    let address = cluster.add_machine(7).await;
    submit_change(&cluster, 1, &change("east", &[(7, address)], &[])).await;
    cluster.start(7).await;
    wait_for_members(&cluster, &[1, 2, 3, 7], &[4, 5, 6]).await;
    cluster.main(7).propose(mark_proposal(1)).await.unwrap();
    submit_change(&cluster, 1, &change("east", &[], &[3])).await;
    wait_for_members(&cluster, &[1, 2, 7], &[4, 5, 6]).await;
    submit_change(&cluster, 1, &change("west", &[], &[6])).await;
    wait_for_members(&cluster, &[1, 2, 7], &[4, 5]).await;
    cluster.stop(3).await;
    cluster.stop(6).await;
    cluster.main(7).propose(mark_proposal(2)).await.unwrap();
    cluster.assert_nodes_agree().await;
}

/// Replaces node 6 with an empty machine that has not started, and waits until the west knows.
pub(crate) async fn replace_node_6(cluster: &mut Cluster) {
    cluster.stop(6).await;
    cluster.lose_disk(6);
    let address = address_of(cluster, 1, 6);
    submit_change(cluster, 1, &change("west", &[(1_006, address)], &[6])).await;
    until("the west knows of the replacement", async || {
        let states = [4, 5].map(|id| cluster.main(id).state());
        let nodes = states.map(|state| state.secondary_nodes().any(|id| id == NodeId(1_006)));
        // The peer directory lags the state by up to half a second.
        let peers = cluster.node(4).peers().all();
        nodes == [true; 2] && peers.iter().any(|peer| peer.node == NodeId(1_006))
    })
    .await;
}

/// Stops the east and promotes the west, expecting `frozen` nodes to freeze. Checks that node 6
/// joins the new line once it is reachable.
async fn promote_west(cluster: &mut Cluster, frozen: usize) {
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let west = [4, 5, 1_006].map(NodeId);
    let found = freeze_nodes(cluster, 4, west.to_vec()).await;
    assert_eq!(found.len(), frozen, "a node without state is not frozen");
    let order = signed_order_for(cluster, 4, "west", &west, &found);
    send_order(cluster, 4, &order).await;
    wait_for_epoch(cluster, &[4, 5], 2).await;
    cluster.clear_faults(6);
    wait_for_epoch(cluster, &[6], 2).await;
    cluster.main(6).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
}

/// The node has no state against which it could validate the promotion order.
#[tokio::test(flavor = "multi_thread")]
async fn node_with_an_empty_log_joins_the_new_main_line_after_a_promotion() {
    let mut cluster = six(Mode::Sync).await;
    replace_node_6(&mut cluster).await;
    cluster.inject_fault(6, "Append", RpcFault::Refuses);
    cluster.inject_fault(6, "InstallSnapshot", RpcFault::Refuses);
    cluster.start(6).await;
    assert_eq!(cluster.node(6).id(), NodeId(1_006));
    promote_west(&mut cluster, 2).await;
}

/// The node has only a snapshot from before the entry that added it.
#[tokio::test(flavor = "multi_thread")]
async fn new_node_whose_snapshot_predates_its_own_membership_still_joins_after_a_promotion() {
    let mut cluster = six(Mode::Sync).await;
    let before = cluster.assert_nodes_agree().await;
    for id in 1..=3 {
        snapshot_and_purge(&cluster.main(id), before.index).await;
    }
    replace_node_6(&mut cluster).await;
    cluster.inject_fault(6, "InstallSnapshot", RpcFault::ThenStallsAppend);
    cluster.start(6).await;
    until("a snapshot has arrived", async || {
        cluster.main(6).state().founding().is_some()
    })
    .await;
    let own = cluster.main(6).state();
    assert!(own.secondary_nodes().all(|id| id != NodeId(1_006)));
    promote_west(&mut cluster, 3).await;
}

pub(crate) async fn dropped_tail(cluster: &Cluster, at: u64) -> DroppedTail {
    let east = cluster.founding.primary.nodes.iter().map(|node| node.id);
    let mut tail = None;
    until(
        "all nodes of the old primary report their logs",
        async || {
            let east: Vec<NodeId> = east.clone().collect();
            let all = east.len();
            let members = east.iter().copied().collect();
            let found = cluster.node(at).dropped_tails().find_tail(east, &members);
            tail = found.await.ok().map(|found| found.tail);
            tail.as_ref().is_some_and(|tail| tail.read.len() == all)
        },
    )
    .await;
    tail.unwrap()
}

/// Returns the participants that the stored log of a dropped tail adds.
fn participants_in_dropped_log(cluster: &Cluster, id: u64, tail: &DroppedTail) -> Vec<String> {
    let path = layout::dropped_log(cluster.data(id), &layout::dropped_name(tail));
    let log = export::read_log(&path).unwrap();
    assert_eq!(log.header().last, tail.last);
    let entries = log.map(Result::unwrap).filter_map(|(_, envelope)| envelope);
    entries
        .filter_map(|envelope| {
            let domain::Command::Account(SetParticipant { participant, .. }) = &envelope.command
            else {
                return None;
            };
            Some(participant.id.to_string())
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn reinstating_the_old_primary_archives_and_reports_the_writes_lost_in_the_promotion_i11() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let found = freeze_west(&cluster, 4).await;
    // The west is frozen, so the east degrades to asynchronous replication and continues.
    for mark in 2..=4 {
        let alone = cluster.main(1).propose(mark_proposal(mark)).await;
        assert!(alone.is_ok(), "{alone:?}");
    }
    let order = signed_order(&cluster, 4, &found);
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    cluster.main(5).propose(mark_proposal(5)).await.unwrap();
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;

    let tail = dropped_tail(&cluster, 6).await;
    let west = ids(&[4, 5, 6]).into_iter().collect();
    let kept = cluster
        .node(6)
        .dropped_tails()
        .replicate_tail(&tail, west)
        .await;
    assert_eq!(kept.len(), 3);
    let rows = cluster
        .node(5)
        .dropped_tails()
        .kept_tail(&tail, 0, 1_000)
        .await
        .unwrap();
    assert_eq!(u64::try_from(rows.len()).unwrap(), tail.records());
    let reported: Vec<&str> = rows
        .iter()
        .filter_map(|row| row.participant.as_ref().map(|firm| firm.as_str()))
        .collect();
    assert_eq!(reported, ["MARK0002", "MARK0003", "MARK0004"]);
    for id in 4..=6 {
        assert_eq!(
            participants_in_dropped_log(&cluster, id, &tail),
            reported,
            "node {id}"
        );
    }
    let other = DroppedTail {
        head: rows[0].head(),
        ..tail.clone()
    };
    assert!(
        cluster
            .node(4)
            .dropped_tails()
            .keep_tail(&other)
            .await
            .is_ok(),
        "a prefix of the tail is stored as a separate trail"
    );

    let back = [1_001, 1_002, 1_003].map(|id| (id, address_of(&cluster, 4, id - 1_000)));
    let change = Change {
        tail: Some(Box::new(tail.clone())),
        ..change("east", &back, &[])
    };
    submit_change(&cluster, 4, &change).await;
    for id in 1..=3 {
        cluster.restart_as_replacement(id).await;
        assert_eq!(cluster.node(id).id(), NodeId(id + 1_000));
        assert!(
            cluster
                .data(id)
                .join(format!("audit.{id}/main.e1"))
                .is_dir()
        );
    }
    wait_for_members(&cluster, &[4, 5, 6], &[1_001, 1_002, 1_003]).await;
    until("replication to the east is synchronous", async || {
        let state = cluster.main(4).state();
        state.header().protection.degraded_since.is_none()
    })
    .await;
    assert!(has_mark(&cluster, 1, 1) && has_mark(&cluster, 1, 5));
    assert!(!has_mark(&cluster, 1, 2), "the dropped write is gone");
    cluster.assert_nodes_agree().await;

    // Switch the primary back to the east.
    let to = CentreName::parse("east").unwrap();
    until("the switchover begins", async || {
        let main = cluster.main(4);
        let start = domain::Command::Centre(Command::SwitchStart {
            to: to.clone(),
            reason: "a test".to_owned(),
        });
        let done = main.propose(operator_proposal(&main, "op1", start)).await;
        done.is_ok_and(|outcome| matches!(outcome.result, ApplyResult::Done(_)))
    })
    .await;
    until("the east is the primary", async || {
        (1..=6).all(|id| cluster.main(id).state().primary().unwrap().name == to)
    })
    .await;
    cluster.main(2).propose(mark_proposal(6)).await.unwrap();
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_that_is_not_fenced_refuses_to_list_writes_as_lost_in_a_promotion() {
    let cluster = six(Mode::Sync).await;
    let found = cluster
        .node(4)
        .dropped_tails()
        .find_tail(vec![NodeId(1), NodeId(2)], &[1, 2, 3].map(NodeId).into())
        .await;
    let reported = found.unwrap_err().to_string();
    assert!(
        reported.contains("has not received the promotion order"),
        "{reported}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_from_the_addresses_of_removed_nodes_are_not_believed() {
    let mut cluster = six(Mode::Sync).await;
    submit_change(&cluster, 1, &change("west", &[], &[5, 6])).await;
    submit_change(&cluster, 1, &change("east", &[], &[3])).await;
    wait_for_members(&cluster, &[1, 2], &[4]).await;
    cluster.stop(4).await;
    // They are now a majority of the nodes that respond.
    let later = cluster.node(1).base_time().plus(3_600_000);
    for id in [3, 5, 6] {
        cluster.clocks[&id].set_now(later);
    }
    until("node 1 has polled them several times", async || {
        let report = cluster.node(1).monitor().statuses().latest(NodeId(5));
        report.is_some_and(|(_, status)| status.clock_base_ms > later.0 + 3_000)
    })
    .await;
    assert!(cluster.node(1).clock_verdict().is_good());
}
