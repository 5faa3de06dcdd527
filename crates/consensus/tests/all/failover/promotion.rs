//! Promotion of the secondary when the primary is lost (replication.md, "Promotion"; I11, I12).

use std::collections::BTreeMap;

use crate::harness::fault::RpcFault;
use crate::harness::{
    Cluster, approved_by, mark_proposal, operator_proposal, snapshot_and_purge, until,
};
use consensus::Proposal;
use consensus::cluster::failover::promotion::{FreezeReport, best};
use domain::access::approval::{Act, TTL_MS_MAX};
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::promotion::{FreezeId, Loss, PromotionOrder, Terms};
use domain::topology::protection::{self, Mode};
use domain::{Actor, CentreName, NodeId, ParticipantId};

pub(crate) async fn six(mode: Mode) -> Cluster {
    running(3, 3, mode).await
}

/// Starts a cluster of the given size, and waits until replication is not degraded.
pub(crate) async fn running(east: u64, west: u64, mode: Mode) -> Cluster {
    let mut cluster = Cluster::with_nodes(east, west).await;
    cluster.founding.policy.protection = mode;
    cluster.founding.policy.degrade_after_ms = 1_000;
    for id in 1..=east + west {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    until("replication is not degraded", async || {
        let main = cluster.main(1);
        main.read_index().await.is_ok() && main.state().header().protection.degraded_since.is_none()
    })
    .await;
    cluster
}

fn west(cluster: &Cluster) -> impl Iterator<Item = NodeId> {
    let west = cluster.founding.secondary.as_ref().unwrap();
    west.nodes.iter().map(|node| node.id)
}

/// Freezes the west's running nodes through node `at`, and returns their reports.
pub(crate) async fn freeze_west(cluster: &Cluster, at: u64) -> BTreeMap<NodeId, FreezeReport> {
    freeze_nodes(cluster, at, west(cluster).collect()).await
}

/// Freezes those of `nodes` that are running, and returns their reports.
pub(crate) async fn freeze_nodes(
    cluster: &Cluster,
    at: u64,
    nodes: Vec<NodeId>,
) -> BTreeMap<NodeId, FreezeReport> {
    let epoch = cluster.main(at).reference().epoch + 1;
    let results = cluster
        .node(at)
        .failover_client()
        .freeze_nodes(
            nodes,
            epoch,
            FreezeId([u8::try_from(at).unwrap(); 16]),
            None,
        )
        .await;
    results
        .into_iter()
        .filter_map(|(node, report)| {
            let refused = |error: &_| eprintln!("node {node} was not frozen: {error}");
            Some((node, report.inspect_err(refused).ok()?))
        })
        .collect()
}

/// Builds the west's promotion order from the freeze reports, approved by two operators.
pub(crate) fn signed_order(
    cluster: &Cluster,
    at: u64,
    reports: &BTreeMap<NodeId, FreezeReport>,
) -> PromotionOrder {
    let nodes: Vec<NodeId> = west(cluster).collect();
    signed_order_for(cluster, at, "west", &nodes, reports)
}

/// Builds a promotion order for any centre with these nodes.
pub(crate) fn signed_order_for(
    cluster: &Cluster,
    at: u64,
    centre: &str,
    nodes: &[NodeId],
    reports: &BTreeMap<NodeId, FreezeReport>,
) -> PromotionOrder {
    let best = best(reports.values()).unwrap();
    let left_out = nodes.iter().filter(|node| !reports.contains_key(node));
    let terms = Terms {
        centre: CentreName::parse(centre).unwrap(),
        epoch: best.freeze.epoch,
        boundary: best.last,
        genesis: best.digest,
        voters: reports
            .iter()
            .map(|(node, report)| (*node, report.freeze.id))
            .collect(),
        left_out: left_out.copied().collect(),
        accepted_loss: Loss::Unknown,
        accepts_split_brain: true,
        old: cluster.node(at).main_line_digest(),
        reason: "a test".to_owned(),
    };
    sign(cluster, at, terms)
}

/// Has two operators approve the terms.
pub(crate) fn sign(cluster: &Cluster, at: u64, terms: Terms) -> PromotionOrder {
    let act = Act::Promotion(Box::new(terms.clone()));
    let main = cluster.main(at);
    let by = ["op1", "op2"].map(|name| {
        let (operator, mut approval) = approved_by(&main, name, &act);
        // Use the node's time, because an idle line's clock does not advance.
        approval.statement.expires_at = cluster.node(at).time().plus(TTL_MS_MAX / 2);
        (operator, approval)
    });
    PromotionOrder {
        terms,
        by: by.into_iter().collect(),
        claim: None,
    }
}

pub(crate) async fn send_order(cluster: &Cluster, at: u64, order: &PromotionOrder) {
    for voter in order.terms.voters.keys() {
        cluster
            .node(at)
            .failover_client()
            .send_order(*voter, order)
            .await
            .unwrap();
    }
}

pub(crate) async fn wait_for_epoch(cluster: &Cluster, nodes: &[u64], epoch: u64) {
    until("the new main line has begun", async || {
        nodes.iter().all(|id| {
            let main = cluster.main(*id);
            main.reference().epoch == epoch && main.state().header().epoch == epoch
        })
    })
    .await;
}

pub(crate) fn has_mark(cluster: &Cluster, id: u64, mark: u64) -> bool {
    let firm = ParticipantId::parse(&format!("MARK{mark:04}")).unwrap();
    cluster.main(id).state().participant(&firm).is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_writes_survive_promotion_after_the_primary_is_lost() {
    let mut cluster = six(Mode::Strict).await;
    for mark in 1..=20 {
        let done = cluster.main(2).propose(mark_proposal(mark)).await.unwrap();
        assert!(matches!(done.result, ApplyResult::Done(_)));
    }
    let generation = cluster.main(4).state().header().generation;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 5).await;
    assert_eq!(reports.len(), 3);
    let order = signed_order(&cluster, 5, &reports);
    send_order(&cluster, 5, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    for mark in 1..=20 {
        assert!(has_mark(&cluster, 6, mark), "mark {mark} is lost");
    }
    let state = cluster.main(4).state();
    assert_eq!(state.primary().unwrap().name.as_str(), "west");
    assert!(
        state.header().generation > generation,
        "a promotion starts a new generation"
    );
    assert_eq!(state.promotion_order(), Some(&order));
    assert!(state.header().protection.degraded_since.is_some());
    let done = cluster.main(4).propose(mark_proposal(21)).await.unwrap();
    assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
    // A restarted node continues in the new epoch.
    cluster.stop(6).await;
    cluster.start(6).await;
    until("the restarted node has the write", async || {
        has_mark(&cluster, 6, 21)
    })
    .await;
    assert_eq!(cluster.main(6).reference().epoch, 2);
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_stops_permanently_once_it_learns_of_the_promotion() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    let reports = freeze_west(&cluster, 4).await;
    // The east briefly continues alone, because the frozen west ignores it.
    let alone = cluster.main(1).propose(mark_proposal(2)).await;
    assert!(alone.is_ok(), "{alone:?}");
    let order = signed_order(&cluster, 4, &reports);
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
    assert!(cluster.main(1).propose(mark_proposal(3)).await.is_err());
    assert!(
        !has_mark(&cluster, 4, 2),
        "the old primary's last write is not on the new line"
    );
    cluster.stop(1).await;
    cluster.start(1).await;
    assert!(
        cluster.main(1).running().is_err(),
        "the old primary stays stopped after a restart"
    );
    assert!(cluster.main(5).propose(mark_proposal(4)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn unfreezing_the_secondary_nodes_invalidates_a_promotion_that_was_already_signed() {
    let cluster = six(Mode::Sync).await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    for (node, report) in &reports {
        cluster
            .node(4)
            .failover_client()
            .request_release(*node, report.freeze.id)
            .await
            .unwrap();
    }
    let done = cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    assert!(matches!(done.result, ApplyResult::Done(_)));
    until("the west replicates again", async || {
        (4..=6).all(|id| has_mark(&cluster, id, 1))
    })
    .await;
    for node in 4..=6 {
        let response = cluster
            .node(4)
            .failover_client()
            .send_order(NodeId(node), &order)
            .await;
        assert!(response.is_err(), "the order would lose a later write");
    }
    assert_eq!(cluster.main(4).reference().epoch, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_without_a_lagging_node_keeps_the_latest_write_and_that_node_joins_later() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    // Node 6 misses the last write, and is down while the other two are frozen.
    cluster.stop(6).await;
    cluster.main(1).propose(mark_proposal(2)).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    assert_eq!(reports.len(), 2);
    let order = signed_order(&cluster, 4, &reports);
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5], 2).await;
    assert!(has_mark(&cluster, 4, 2));
    cluster.start(6).await;
    wait_for_epoch(&cluster, &[6], 2).await;
    until("node 6 is a voter", async || {
        cluster
            .main(4)
            .group()
            .membership()
            .voters
            .contains(&NodeId(6))
    })
    .await;
    assert!(has_mark(&cluster, 6, 2));
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_reports_a_degradation_that_it_logged_but_had_not_yet_applied_i11() {
    let mut cluster = six(Mode::Sync).await;
    let leader = cluster.wait_leader().await;
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    // Without a quorum, the leader logs entries but never applies them. It stops leading before it
    // would degrade by itself, so the test proposes the degradation.
    let main = cluster.main(leader);
    let before = main.last_log_index().unwrap();
    let degrade = Proposal {
        actor: Actor::Node(NodeId(leader)),
        request: None,
        command: domain::Command::Protection(protection::Command::Degrade),
        address: None,
    };
    let alone = tokio::join!(main.propose(mark_proposal(1)), main.propose(degrade));
    assert!(alone.0.is_err() && alone.1.is_err(), "{alone:?}");
    assert!(main.last_log_index() >= Some(before + 2));
    let applied = main.state();
    assert!(applied.header().protection.degraded_since.is_none());
    drop((applied, main));
    for _ in 0..2 {
        let response = cluster
            .node(4)
            .failover_client()
            .send_order(NodeId(leader), &order);
        let response = response.await.unwrap();
        assert!(response.fenced && response.degraded, "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_frozen_for_promotion_reports_the_log_entries_not_known_to_be_committed() {
    let mut cluster = six(Mode::Async).await;
    let leader = cluster.wait_leader().await;
    cluster
        .main(leader)
        .propose(mark_proposal(1))
        .await
        .unwrap();
    cluster.assert_nodes_agree().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    // The next entry reaches the west, but is never committed.
    let before = cluster.main(leader).last_log_index().unwrap();
    let alone = cluster.main(leader).propose(mark_proposal(2)).await;
    assert!(alone.is_err(), "{alone:?}");
    until("the west's logs have the entry", async || {
        (4..=6).all(|id| cluster.main(id).last_log_index() > Some(before))
    })
    .await;
    let reports = freeze_west(&cluster, 4).await;
    for report in reports.values() {
        let reported = report.uncommitted.iter();
        let reported: Vec<String> = reported
            .filter_map(|used| used.participant.as_ref().map(ToString::to_string))
            .collect();
        assert_eq!(reported, ["MARK0002"]);
        assert_eq!(report.uncommitted_count, 1);
        assert!(report.applied < report.last);
    }
    cluster.stop(leader).await;
    send_order(&cluster, 4, &signed_order(&cluster, 4, &reports)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert!(has_mark(&cluster, 6, 2), "the tail is replayed");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_frozen_for_promotion_ignores_an_uncommitted_switch_to_strict_replication_i11() {
    let mut cluster = six(Mode::Sync).await;
    let leader = cluster.wait_leader().await;
    let main = cluster.main(leader);
    let policy = Policy {
        protection: Mode::Strict,
        ..main.state().policy().clone()
    };
    let strict = domain::Command::SetPolicy { policy, seen: None };
    let first = main
        .propose(operator_proposal(&main, "op1", strict.clone()))
        .await;
    assert!(first.is_ok(), "{first:?}");
    cluster.assert_nodes_agree().await;
    let rest: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &rest {
        cluster.stop(*id).await;
    }
    // The second approval reaches the west, but is never committed.
    let before = main.last_log_index().unwrap();
    let alone = main.propose(operator_proposal(&main, "op2", strict)).await;
    assert!(alone.is_err(), "{alone:?}");
    drop(main);
    until("the west's logs have the entry", async || {
        (4..=6).all(|id| cluster.main(id).last_log_index() > Some(before))
    })
    .await;
    let reports = freeze_west(&cluster, 4).await;
    cluster.stop(leader).await;
    for report in reports.values() {
        assert!(report.applied < report.last);
        assert_eq!(report.mode, Mode::Sync, "node {}", report.node);
    }
    // The other two voters stay in `sync` mode, degrade, and accept writes without the west.
    for id in &rest {
        cluster.start(*id).await;
    }
    until("a write is acknowledged", async || {
        cluster
            .main(rest[0])
            .propose(mark_proposal(1))
            .await
            .is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_prefers_a_higher_term_to_a_longer_log() {
    let mut cluster = six(Mode::Async).await;
    let old = cluster.wait_leader().await;
    cluster.main(old).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
    let rest: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    for id in [rest[0], rest[1], 5, 6] {
        cluster.stop(id).await;
    }
    // The old leader's entries reach node 4, but are never committed.
    let before = cluster.main(old).last_log_index().unwrap();
    let line = cluster.main(old);
    let alone = (100..140).map(|mark| line.propose(mark_proposal(mark)));
    let written = async {
        until("node 4's log has the entries", async || {
            cluster.main(4).last_log_index() >= Some(before + 40)
        })
        .await;
    };
    let (_, alone) = tokio::join!(written, futures::future::join_all(alone));
    assert!(alone.iter().all(Result::is_err));
    drop(line);
    cluster.stop(old).await;
    cluster.stop(4).await;
    // The other voters elect a leader with a higher term and a shorter log.
    for id in [rest[0], rest[1], 5, 6] {
        cluster.start(id).await;
    }
    until("a write is acknowledged", async || {
        cluster.main(5).propose(mark_proposal(2)).await.is_ok()
    })
    .await;
    cluster.assert_nodes_agree().await;
    for id in rest {
        cluster.stop(id).await;
    }
    cluster.start(4).await;
    let reports = freeze_west(&cluster, 6).await;
    assert_eq!(reports.len(), 3);
    let (long, short) = (reports[&NodeId(4)].last, reports[&NodeId(5)].last);
    assert!(
        long.index > short.index && long.term < short.term,
        "{long} {short}"
    );
    let chosen = best(reports.values()).unwrap();
    assert_eq!(
        chosen.last,
        reports[&NodeId(5)].last.max(reports[&NodeId(6)].last)
    );
    send_order(&cluster, 6, &signed_order(&cluster, 6, &reports)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    until("a write is acknowledged", async || {
        cluster.main(4).propose(mark_proposal(3)).await.is_ok()
    })
    .await;
    cluster.assert_nodes_agree().await;
    for id in 4..=6 {
        assert!(
            (1..=3).all(|mark| has_mark(&cluster, id, mark)),
            "node {id}"
        );
        assert!(
            (100..140).all(|mark| !has_mark(&cluster, id, mark)),
            "node {id}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secondary_can_be_promoted_after_an_hour_without_writes() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
    for clock in cluster.clocks.values() {
        clock.set_offset_ms(3_600_000);
    }
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    let order = signed_order(&cluster, 4, &reports);
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert!(cluster.main(5).propose(mark_proposal(2)).await.is_ok());
    until("node 4 has both writes", async || {
        has_mark(&cluster, 4, 1) && has_mark(&cluster, 4, 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_frozen_for_promotion_installs_no_snapshot_from_the_old_primary() {
    let mut cluster = six(Mode::Sync).await;
    cluster.stop(6).await;
    for mark in 1..=3 {
        cluster.main(1).propose(mark_proposal(mark)).await.unwrap();
    }
    let upto = cluster.assert_nodes_agree().await;
    // Purge the entries on all other nodes, so that node 6 needs a snapshot.
    for id in 1..=5 {
        snapshot_and_purge(&cluster.main(id), upto.index).await;
    }
    for method in ["Append", "InstallSnapshot"] {
        cluster.inject_fault(6, method, RpcFault::Refuses);
    }
    cluster.start(6).await;
    let reported = async |cluster: &Cluster| {
        let mut reported = None;
        until("node 6 reports its log", async || {
            let reports = freeze_nodes(cluster, 4, vec![NodeId(6)]).await;
            reported = reports.into_values().next();
            reported.is_some()
        })
        .await;
        reported
            .map(|report| (report.freeze, report.last, report.digest))
            .unwrap()
    };
    let before = reported(&cluster).await;
    assert!(before.1 < upto);
    cluster.clear_faults(6);
    // This only counts the calls. A stalled one would hold the leader up for a minute.
    cluster.inject_fault(6, "InstallSnapshot", RpcFault::StallsAfter(u32::MAX));
    until("the leader has sent a snapshot twice", async || {
        let faults = cluster.faults[&6].lock().unwrap();
        matches!(faults["InstallSnapshot"], RpcFault::StallsAfter(left) if left <= u32::MAX - 2)
    })
    .await;
    // Restart node 6, so that its report comes from its disk.
    cluster.stop(6).await;
    cluster.start(6).await;
    assert_eq!(reported(&cluster).await, before);

    cluster.clear_faults(6);
    let released = cluster
        .node(4)
        .failover_client()
        .request_release_any(NodeId(6))
        .await;
    assert!(released.unwrap());
    until("node 6 has caught up", async || has_mark(&cluster, 6, 3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_with_expired_operator_signatures_is_rejected_until_it_is_signed_again() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let reports = freeze_west(&cluster, 4).await;
    let late = signed_order(&cluster, 4, &reports);
    for clock in cluster.clocks.values() {
        clock.set_offset_ms(i64::try_from(TTL_MS_MAX).unwrap());
    }
    for node in 4..=6 {
        let response = cluster
            .node(4)
            .failover_client()
            .send_order(NodeId(node), &late)
            .await;
        let why = response.unwrap_err().to_string();
        assert!(why.contains("sign it again"), "node {node}: {why}");
        assert_eq!(cluster.node(node).failover().standing().accepted, None);
    }
    send_order(&cluster, 4, &signed_order(&cluster, 4, &reports)).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert!(has_mark(&cluster, 5, 1));
}
