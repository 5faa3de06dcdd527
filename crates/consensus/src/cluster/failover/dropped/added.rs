//! Nodes that the old primary added in entries that a promotion dropped. The new main line does not
//! list them, yet they may be a quorum of the old one, so they must be fenced and read too (I12).

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use domain::topology::centre::nodes::{ADDRESS_BYTES_MAX, NODES_MAX};
use domain::{CentreName, NodeId};
use failover_rules::membership::{is_unlisted, may_introduce};
use futures::future::join_all;
use proto::peer::v1 as peer;
use tokio::time::{Instant, timeout};

use super::removals;
use crate::cluster::Node;
use crate::cluster::membership::join;
use crate::replication::transport::peers::Peer;
use crate::runtime::locks::lock;

/// How long a node leaves it to the new leader to deliver the promotion order.
const DELIVERY_WAIT: Duration = Duration::from_secs(1);
/// How often a fenced node introduces itself. The new primary's nodes keep that only in memory.
const INTRODUCE_EVERY: Duration = Duration::from_secs(1);
/// How long they keep it.
const INTRODUCTION_TTL: Duration = Duration::from_secs(30);

/// The added nodes that have introduced themselves, by slot. Holds at most `NODES_MAX`.
#[derive(Default)]
pub(super) struct Introductions(Mutex<BTreeMap<NodeId, (Instant, Peer)>>);

impl Introductions {
    fn current(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Instant, Peer)>> {
        let mut all = lock(&self.0);
        all.retain(|_, (at, _)| at.elapsed() < INTRODUCTION_TTL);
        all
    }
}

/// Notes the address of the fenced node in `slot`, while a promotion's dropped records are unread.
/// The caller has checked the slot against the node's certificate.
pub(crate) fn note_introduction(node: &Node, slot: NodeId, fenced: peer::JoinPeer) {
    let (state, id) = (node.main().state(), NodeId(fenced.node));
    let Ok(centre) = CentreName::parse(&fenced.centre) else {
        return;
    };
    let is_wanted = may_introduce(&state, id, &centre) && removals::unread(&state).next().is_some();
    let is_valid = id.slot() == slot && fenced.address.len() <= ADDRESS_BYTES_MAX;
    let mut all = node.dropped_tails().introductions.current();
    if is_wanted && is_valid && (all.len() < NODES_MAX || all.contains_key(&slot)) {
        let peer = Peer {
            node: id,
            centre,
            address: fenced.address,
        };
        all.insert(slot, (Instant::now(), peer));
    }
}

/// Background task. Once this node is fenced, sends its address to the promoted centre, which knows
/// of it only from a surviving node if the promotion dropped its addition.
pub(crate) async fn introduce(node: &Node) {
    // Every main line lists the cluster's original slots.
    if node.founding().centre_of(node.id().slot()).is_some() {
        return;
    }
    loop {
        tokio::time::sleep(INTRODUCE_EVERY).await;
        let (Some(own), Some(order)) = (own_entry(node).await, node.failover().standing().accepted)
        else {
            continue;
        };
        let request = peer::JoinRequest {
            is_empty: false,
            cluster: node.cluster().0.to_vec().into(),
            place: node.id().slot().0,
            fenced: Some(own),
        };
        let targets = node.peers().of_centre(&order.terms.centre).into_iter();
        let calls = targets
            .filter_map(|id| node.peers().client(id))
            .map(|mut client| {
                let request = request.clone();
                async move { timeout(INTRODUCE_EVERY, client.join(request)).await.is_ok() }
            });
        join_all(calls).await;
    }
}

/// This node's registered address, if it is fenced and its whole log lists it.
async fn own_entry(node: &Node) -> Option<peer::JoinPeer> {
    node.failover().is_fenced().then_some(())?;
    let centres = Box::pin(node.failover().final_centres()).await?;
    let mut members = join::peer_messages(&centres).into_iter();
    members.find(|one| one.node == node.id().0)
}

/// The added nodes that are in this node's directory.
#[must_use]
pub fn known(node: &Node) -> Vec<Peer> {
    let (centres, mut peers) = (node.centres(), node.peers().others());
    peers.retain(|peer| is_unlisted(&centres, peer.node));
    peers
}

/// The added nodes that the old primary's fenced nodes report, or that have introduced themselves.
pub(crate) async fn reported(node: &Node) -> Vec<Peer> {
    let centres = node.centres();
    let introduced = node
        .dropped_tails()
        .introductions
        .current()
        .clone()
        .into_iter();
    let mut added: BTreeMap<NodeId, Peer> = introduced
        .filter(|(slot, _)| is_unlisted(&centres, *slot))
        .map(|(slot, (_, peer))| (slot, peer))
        .collect();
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
            // An unlisted node may be an impostor, and must not redirect calls to another node.
            if !is_unlisted(&centres, source.node) || !added.contains_key(&peer.node.slot()) {
                added.insert(peer.node.slot(), peer);
            }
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
