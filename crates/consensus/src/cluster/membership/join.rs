//! Determines a node's id when it starts, and handles other nodes' join requests.
//!
//! A node's slot is the fixed number in its configuration. Its id comes from the main line, and
//! changes when the node is replaced. A node with an empty disk requests its id from its peers
//! before it takes part. A replaced node wipes everything except its audit trails, and rejoins
//! under the new id.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use domain::access::keys::node::replaced_tls_keys;
use domain::primitives::encoding;
use domain::topology::centre::Centres;
use domain::topology::cluster::Founding;
use domain::topology::promotion::PromotionOrder;
use domain::{CentreName, NodeId};
use futures::future::join_all;
use proto::peer::v1 as peer;
use tonic::{Code, Status};

use crate::cluster::failover::standing::{self, EpochStanding};
use crate::cluster::membership::Membership;
use crate::cluster::membership::rollback::{self, RolledBack};
use crate::cluster::{Error, blocking};
use crate::replication::Peers;
use crate::replication::transport::peers::{Dialer, Peer, Trust};
use crate::replication::transport::versions::Versions;
use crate::storage::{FIRST_EPOCH, files, identity, layout, store};

const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a node without an id repeats its join request.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// A peer's response to a join request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct JoinReply {
    /// The joining node's id. `None` if no node is registered under its configured number.
    node: Option<NodeId>,
    epoch: u64,
    order: Option<PromotionOrder>,
    nodes: Vec<Peer>,
    had_log: bool,
}

/// The cluster's original nodes. A joining node contacts these, and any peers in its configuration.
pub(crate) fn bootstrap_peers(founding: &Founding) -> Vec<Peer> {
    peers_of(&Centres::initial(founding))
}

/// The only node that may bootstrap the cluster: the primary's node with the lowest id.
pub(crate) fn bootstrap_node(founding: &Founding) -> Option<NodeId> {
    founding.primary.nodes.iter().map(|node| node.id).min()
}

/// The nodes of both centres.
fn peers_of(centres: &Centres) -> Vec<Peer> {
    let nodes = centres.all().flat_map(|centre| {
        centre.nodes.iter().map(|node| Peer {
            node: node.id,
            centre: centre.name.clone(),
            address: node.address.clone(),
        })
    });
    nodes.collect()
}

/// The nodes of both centres, as a peer receives them.
pub(crate) fn peer_messages(centres: &Centres) -> Vec<peer::JoinPeer> {
    let nodes = peers_of(centres).into_iter().map(|node| peer::JoinPeer {
        node: node.node.0,
        centre: node.centre.to_string(),
        address: node.address,
    });
    nodes.collect()
}

/// Returns this node's id and its initial peer directory. If the data folder is empty, it waits
/// until a peer reports the id. Only the node that bootstraps a new cluster proceeds without a
/// response.
pub(crate) async fn resolve_id(
    data: &Path,
    slot: NodeId,
    founding: &Founding,
    dialer: &Dialer,
    versions: &Versions,
    others: Vec<Peer>,
) -> Result<(NodeId, Vec<Peer>), Error> {
    let data = data.to_owned();
    let mut directory = bootstrap_peers(founding);
    directory.extend(others);
    let connect = || {
        let peers = directory.clone().into_iter();
        let peers = peers.filter(|peer| peer.node.slot() != slot);
        Peers::new(founding.cluster, slot, dialer.clone(), versions, peers)
    };
    let rolled_back = {
        let data = data.clone();
        blocking(move || {
            finish_wipe(&data)?;
            Ok(RolledBack::read(&data)?)
        })
        .await?
    };
    if let Some(rolled_back) = rolled_back {
        wipe_if_replaced(&data, rolled_back, &connect()?).await?;
    }
    let (owner, former) = {
        let data = data.clone();
        blocking(move || Ok((identity::owner(&data)?, layout::former_node_ids(&data)?))).await?
    };
    // A wiped node has forgotten its votes, so it must neither reuse a former id nor bootstrap.
    let is_first = former.is_empty() && bootstrap_node(founding) == Some(slot);
    if let Some(owner) = owner {
        // A folder that belongs to another cluster or node is rejected later, by `identity::claim`.
        let same_slot = owner.slot() == slot;
        return Ok((if same_slot { owner } else { slot }, directory));
    }
    let peers = connect()?;
    let mut pace = tokio::time::interval(RETRY_EVERY);
    loop {
        pace.tick().await;
        let mut reply = from_members(&collect_replies(&peers, slot, true).await);
        let named = reply.iter().filter_map(|reply| reply.node).max();
        if let Some(node) = named.filter(|node| former.contains(node)) {
            // A promotion may have dropped the log entry that gave this node its new id.
            tracing::warn!(
                "peers still list this node's former id; if this persists, {}",
                lost_disk_message(node)
            );
        }
        // A peer that reports a former id has not seen the replacement yet.
        reply.retain(|reply| reply.node.is_none_or(|node| !former.contains(&node)));
        let lost = reply.iter().find(|reply| reply.had_log);
        if let Some(node) = lost.and_then(|reply| reply.node) {
            // This id's votes were lost with the disk, so rejoining could cause a double vote.
            tracing::error!("{}", lost_disk_message(node));
            continue;
        }
        let reply = most_recent(reply);
        let node = reply.as_ref().and_then(|reply| reply.node);
        match (reply, node) {
            (Some(reply), Some(node)) => {
                if reply.epoch > FIRST_EPOCH || node != slot {
                    store_reply(&data, &reply).await?;
                }
                return Ok((node, reply.nodes));
            }
            // No peer responded. Either the cluster is new, or this node lost its disk. The peer
            // service detects the second case later.
            (None, _) if is_first => return Ok((slot, directory)),
            (None, _) => {
                tracing::warn!(%slot, "waiting for a peer to report this node's id; if the original nodes have moved, list current ones under [[peer]] in node.toml");
            }
            (Some(_), None) => {
                tracing::warn!(%slot, "this node is not a member of any centre: register it with tidemark node add");
            }
        }
    }
}

/// Selects the response with the latest epoch, and then the highest node id. A lagging peer may
/// still report a replaced node's old id, unaware that this id has been used.
fn most_recent(responses: Vec<JoinReply>) -> Option<JoinReply> {
    let responses = responses.into_iter();
    responses.max_by_key(|response| (response.epoch, response.node))
}

/// Asks the peers for the promotion order of the latest main line that has begun.
pub(crate) async fn latest_order(peers: &Peers) -> Option<PromotionOrder> {
    let mut replies = collect_replies(peers, peers.me().slot(), false).await;
    replies.retain(|(sender, _)| peers.is_trusted(*sender));
    most_recent(replies.into_iter().map(|(_, reply)| reply).collect())?.order
}

/// Whether this data folder has no node id yet. If so, `Node::open` may wait for the peers. Blocks.
#[must_use]
pub fn needs_id(data: &Path) -> bool {
    let wiping = identity::read_record::<NodeId>(&data.join(WIPING), WIPING_CONTEXT);
    matches!(identity::owner(data), Ok(None)) || matches!(wiping, Ok(Some(_)))
}

/// Wipes a data folder that is an older copy, if operators have replaced its node. Otherwise fails.
async fn wipe_if_replaced(data: &Path, found: RolledBack, peers: &Peers) -> Result<(), Error> {
    let responses = from_members(&collect_replies(peers, found.node.slot(), false).await);
    if !responses
        .iter()
        .any(|response| response.node > Some(found.node))
    {
        return Err(found.into());
    }
    let data = data.to_owned();
    blocking(move || {
        identity::write_record(&data.join(WIPING), WIPING_CONTEXT, &found.node)?;
        finish_wipe(&data)
    })
    .await
}

/// The message for the operator when a node has lost its disk.
pub(crate) fn lost_disk_message(node: NodeId) -> String {
    format!(
        "node {node} has an empty data folder, so it cannot rejoin under this id; correct `data` in \
         its node.toml, or if its disk is lost, run tidemark node replace {node}"
    )
}

/// Stores the epoch and the promotion order from a join response.
async fn store_reply(data: &Path, reply: &JoinReply) -> Result<(), Error> {
    let standing = EpochStanding {
        accepted: reply.order.clone(),
        joined: reply.epoch,
        ..EpochStanding::default()
    };
    let data = data.to_owned();
    blocking(move || {
        layout::create_folder(&data)?;
        Ok(standing::write(&data, &standing)?)
    })
    .await
}

/// Sends a join request to every peer. `is_empty` is whether this node has no data.
async fn collect_replies(peers: &Peers, slot: NodeId, is_empty: bool) -> Vec<(NodeId, JoinReply)> {
    let requests = peers.others().into_iter().map(|peer| async move {
        let mut client = peers.client(peer.node)?;
        let request = peer::JoinRequest {
            cluster: peers.cluster().0.to_vec().into(),
            place: slot.0,
            fenced: None,
            is_empty,
        };
        let response = tokio::time::timeout(JOIN_TIMEOUT, client.join(request)).await;
        let response = match response.ok()? {
            // This peer does not know the joining node. A response with a later epoch overrides
            // this one.
            Err(status) if status.code() == Code::PermissionDenied => {
                return Some((peer.node, JoinReply::default()));
            }
            Err(status) => {
                // A node without data has no status yet, so only its log can name the cause.
                if is_empty && let Some(name) = peers.unresolved_name(&peer, &status) {
                    tracing::warn!(node = %peer.node, %name, "a peer's name does not resolve");
                }
                return None;
            }
            Ok(response) => response,
        };
        match read(response.into_inner()) {
            Ok(reply) => Some((peer.node, reply)),
            Err(error) => {
                tracing::warn!(node = %peer.node, %error, "cannot decode a peer's join response");
                None
            }
        }
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// Drops the response of a node that most of the others do not list. A removed node may still
/// respond at its old address.
fn from_members(replies: &[(NodeId, JoinReply)]) -> Vec<JoinReply> {
    let is_member = |sender: NodeId| {
        let others = replies
            .iter()
            .filter(|(other, reply)| *other != sender && !reply.nodes.is_empty());
        let lists = |reply: &JoinReply| {
            reply
                .nodes
                .iter()
                .any(|peer| peer.node.slot() == sender.slot())
        };
        2 * others.clone().filter(|(_, reply)| lists(reply)).count() >= others.count()
    };
    // A report of a lost disk only makes the node wait, and may come from the one peer that knows.
    let kept = replies
        .iter()
        .filter(|(sender, reply)| reply.had_log || is_member(*sender));
    kept.map(|(_, reply)| reply.clone()).collect()
}

fn read(response: peer::JoinResponse) -> Result<JoinReply, Status> {
    let malformed = |error: &dyn std::fmt::Display| Status::data_loss(error.to_string());
    let order = match response.certificate.as_ref() {
        [] => None,
        bytes => Some(encoding::decode(bytes).map_err(|error| malformed(&error))?),
    };
    let nodes = response.nodes.into_iter().map(|node| {
        Ok(Peer {
            node: NodeId(node.node),
            centre: CentreName::parse(&node.centre).map_err(|error| malformed(&error))?,
            address: node.address,
        })
    });
    Ok(JoinReply {
        node: (response.node != 0).then_some(NodeId(response.node)),
        epoch: response.epoch,
        order,
        nodes: nodes.collect::<Result<_, Status>>()?,
        had_log: response.had_log,
    })
}

impl Membership {
    /// Builds the response to a join request. `slot` is the joining node's configured number.
    pub(crate) fn join_response(&self, slot: NodeId) -> Result<peer::JoinResponse, Status> {
        let main = self.local.main();
        let state = main.state();
        let epoch = main.reference().epoch;
        let centres = match state.centres() {
            Some(centres) => (state.header().epoch == epoch).then(|| centres.clone()),
            // Before bootstrap, take the centres from the cluster's initial configuration.
            None => (epoch == FIRST_EPOCH).then(|| Centres::initial(self.local.founding())),
        };
        let (Some(centres), false) = (centres, self.failover.is_stopped_for_promotion()) else {
            return Err(Status::unavailable("this node has no running main line"));
        };
        let order = self.failover.standing().accepted;
        let order = order.filter(|order| order.terms.epoch == epoch);
        if order.is_none() && epoch > FIRST_EPOCH {
            return Err(Status::unavailable(
                "this node has no promotion order for its epoch",
            ));
        }
        let node = centres.node_in_slot(slot).map(|node| node.id);
        Ok(peer::JoinResponse {
            node: node.map_or(0, |node| node.0),
            had_log: node.is_some_and(|node| self.has_seen(node)),
            // Report 0 before bootstrap, so that the response of a bootstrapped peer wins.
            epoch: state.centres().map_or(0, |_| epoch),
            certificate: order
                .map(|order| encoding::encode(&order).into())
                .unwrap_or_default(),
            nodes: peer_messages(&centres),
        })
    }

    /// Updates the peer directory from the main line's state. The nodes whose addition a promotion
    /// dropped (`added`) are listed like removed ones.
    pub(crate) fn follow_centres(&self, added: Vec<Peer>) {
        let state = self.local.main().state();
        let Some(centres) = state.centres() else {
            return;
        };
        // Skip a retired id if a current node has the same configured number (slot): its machine
        // now runs as that node.
        let gone = centres.retired.iter().filter_map(|(node, was)| {
            let left = centres.node_in_slot(*node).is_none();
            left.then(|| Peer {
                node: *node,
                centre: was.centre.clone(),
                address: was.address.clone(),
            })
        });
        // Of several retired ids with the same configured number (slot), keep only the latest.
        let gone: BTreeMap<NodeId, Peer> = gone.map(|peer| (peer.node.slot(), peer)).collect();
        let trust = |slot| match self.may_still_belong(slot) {
            true => Trust::Unlisted,
            false => Trust::Removed,
        };
        let gone = gone.into_iter().map(|(slot, peer)| (peer, trust(slot)));
        let members = peers_of(centres)
            .into_iter()
            .map(|peer| (peer, Trust::Member));
        let peers = self.local.peers();
        let added = added.into_iter().map(|peer| (peer, Trust::Removed));
        peers.replace_all(added.chain(gone).chain(members).collect());
        let keys = replaced_tls_keys(&state, &self.key_reader);
        if let Err(error) = peers.refuse_keys(keys, self.key_reader) {
            tracing::error!(%error, "cannot refuse the keys of replaced nodes");
        }
    }

    /// This node's new id, if a peer reports that the node was replaced. Only peers that run a main
    /// line of this node's epoch, or of a later one, are believed.
    pub(crate) fn reported_replacement(&self) -> Option<NodeId> {
        let promised = self.failover.standing().epoch();
        let epoch = promised.max(self.local.main().reference().epoch);
        let ids = self.monitor.reported_slot_ids(epoch).into_iter();
        ids.filter(|node| *node > self.local.id()).max()
    }

    /// Marks the data folder for wiping. The next process that opens the folder wipes it, and
    /// rejoins under the new id.
    pub(crate) async fn begin_wipe(&self) -> Result<(), Error> {
        let (marker, own) = (self.local.data().join(WIPING), self.local.id());
        blocking(move || Ok(identity::write_record(&marker, WIPING_CONTEXT, &own)?)).await
    }
}

const WIPING: &str = "wiping";
const WIPING_CONTEXT: &[u8] = b"wiping";

/// Wipes the folder if `begin_wipe` marked it. Keeps the audit trails under the former id. Blocks.
fn finish_wipe(data: &Path) -> Result<(), Error> {
    let marker = data.join(WIPING);
    let Some(former) = identity::read_record::<NodeId>(&marker, WIPING_CONTEXT)? else {
        return Ok(());
    };
    // Another process may still have the folder open.
    let _lock = store::take_lock(data)?;
    layout::remove_folder(&layout::audit_index(data))?;
    let audit = data.join("audit");
    let kept = layout::former_audit(data, former);
    if files::is_dir(&audit) {
        layout::rename(&audit, &kept)?;
    } else {
        // Create the folder even without audit trails, because its name records the former id.
        layout::create_folder(&kept)?;
    }
    for folder in ["store", "migration", "wal", "snapshots", "genesis"] {
        layout::remove_folder(&data.join(folder))?;
    }
    for file in ["acknowledged", "standing", "identity", rollback::MARKER] {
        layout::remove_file(&data.join(file))?;
    }
    layout::sync_folder(data)?;
    layout::remove_file(&marker)?;
    layout::sync_folder(data)?;
    tracing::warn!(%former, "wiped this node's data except its audit trails; requesting a new id");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
    fn joining_node_ignores_a_responder_that_the_others_do_not_list() {
        let peer = |id: &u64| Peer {
            node: NodeId(*id),
            centre: "east".parse().unwrap(),
            address: String::new(),
        };
        let reply = |sender, epoch, nodes: &[u64]| {
            let nodes = nodes.iter().map(peer).collect();
            (
                NodeId(sender),
                JoinReply {
                    epoch,
                    nodes,
                    ..JoinReply::default()
                },
            )
        };
        let replies = [
            reply(1, 1, &[1, 1_002]),
            reply(2, 1, &[1, 1_002]),
            reply(3, 9, &[3]),
        ];
        let epochs: Vec<u64> = from_members(&replies).iter().map(|one| one.epoch).collect();
        assert_eq!(epochs, [1, 1]);
    }

    #[test]
    fn joining_node_takes_its_id_from_the_most_up_to_date_peer_response() {
        let response = |epoch, id| JoinReply {
            node: Some(NodeId(id)),
            epoch,
            ..JoinReply::default()
        };
        let (current, lagging) = (response(1, 1_002), response(1, 2));
        for responses in [[&current, &lagging], [&lagging, &current]] {
            let selected = most_recent(responses.map(Clone::clone).into());
            assert_eq!(selected.as_ref(), Some(&current));
        }
        // A promotion can undo a node's replacement, so the epoch is compared before the id.
        let promoted = response(2, 2);
        assert_eq!(most_recent(vec![promoted.clone(), current]), Some(promoted));
    }
}
