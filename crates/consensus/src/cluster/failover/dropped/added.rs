//! Nodes that the old primary added in entries that a promotion dropped. The new main line does not
//! list them, yet they may be a quorum of the old one, so they must be fenced and read too (I12).

use std::collections::BTreeMap;
use std::time::Duration;

use domain::NodeId;
use domain::topology::centre::nodes::NODES_MAX;
use failover_rules::membership::is_unlisted;

use crate::cluster::Node;
use crate::cluster::membership::join;
use crate::replication::transport::peers::Peer;

/// How long a node leaves it to the new leader to deliver the promotion order.
const DELIVERY_WAIT: Duration = Duration::from_secs(1);

/// The added nodes that are in this node's directory.
#[must_use]
pub fn known(node: &Node) -> Vec<Peer> {
    let (centres, mut peers) = (node.centres(), node.peers().others());
    peers.retain(|peer| is_unlisted(&centres, peer.node));
    peers
}

/// The added nodes that the old primary's fenced nodes report.
pub(crate) async fn reported(node: &Node) -> Vec<Peer> {
    let (centres, mut added) = (node.centres(), BTreeMap::new());
    let epoch = node.main().reference().epoch;
    let peers = node.peers().others().into_iter();
    for source in peers.filter(|peer| centres.of_node(peer.node).is_none()) {
        let report = node.monitor().recent_report(source.node);
        let mut listed = report.map(|one| one.last_members).unwrap_or_default();
        listed.retain(|one| {
            one.centre == source.centre.as_str() && is_unlisted(&centres, NodeId(one.node))
        });
        let tails = node.dropped_tails();
        if listed.is_empty() || tails.was_removed_before(source.node, epoch).await {
            continue;
        }
        for one in listed.into_iter().take(NODES_MAX) {
            let peer = Peer {
                node: NodeId(one.node),
                centre: source.centre.clone(),
                address: one.address,
            };
            added.insert(peer.node.slot(), peer);
        }
    }
    added.into_values().collect()
}

/// Background task. If a peer runs a later epoch and no order arrives, fetches the order that fences
/// this node. The new leader may not know this node or its address.
pub(crate) async fn fetch_missed_order(node: &Node) {
    let (failover, mut reports) = (node.failover(), node.monitor().statuses().watch());
    let has_missed = || {
        let next = node.main().reference().epoch.saturating_add(1);
        failover.standing().accepted_epoch() < next && node.monitor().peer_runs_epoch(next)
    };
    while reports.changed().await.is_ok() {
        if !has_missed() {
            continue;
        }
        tokio::time::sleep(DELIVERY_WAIT).await;
        if has_missed()
            && let Some(order) = join::latest_order(node.peers()).await
            && failover
                .facts()
                .is_fenced_by(&order.terms, &failover.standing())
        {
            let error = Box::pin(failover.receive_order(order, true, None))
                .await
                .err();
            let error = error.map(tracing::field::display);
            tracing::warn!(
                error,
                "fetched the order of a promotion that this node missed"
            );
        }
    }
}
