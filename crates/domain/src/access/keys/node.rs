//! The public keys with which single nodes sign their statements. All other keys are shared by the
//! whole cluster, so they cannot show which node signed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{CheckpointKey, require_main_line};
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::Rejection;
use crate::primitives::id::NodeId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::cluster::KeyPin;

/// How many keys are kept for each node id. Older ones verify statements that were signed before
/// the node lost its key.
pub const KEYS_PER_NODE: usize = 4;
/// Maximum number of certificates in an endorsement.
pub const CHAIN_LENGTH_MAX: usize = 8;
/// Maximum size of an endorsement's certificates and signature together.
pub const ENDORSEMENT_BYTES_MAX: usize = 16 * 1024;

/// A node's registered signing key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKey {
    /// The node that holds the private key.
    pub node: NodeId,
    /// The Ed25519 public key.
    pub public: CheckpointKey,
    /// When the key was first registered, by the line's clock.
    pub registered_at: UnixMs,
    /// `None` if the node could not endorse the key, for example because its chain is too large.
    pub endorsement: Option<Endorsement>,
}

/// A signature by a node's TLS key over its signing key. No other node can forge it, not even the
/// leader. The state only stores it; an auditor verifies it with the peer CA's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endorsement {
    /// When it was signed, by the machine's clock, which certificates follow.
    pub at: UnixMs,
    /// The node's DER certificate, followed by its intermediates.
    pub chain: Vec<ByteBuf>,
    /// The signature.
    pub signature: ByteBuf,
}

impl Endorsement {
    /// Whether it is small enough to be registered.
    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        let parts = self.chain.iter().chain([&self.signature]);
        self.chain.len() <= CHAIN_LENGTH_MAX
            && parts.map(|part| part.len()).sum::<usize>() <= ENDORSEMENT_BYTES_MAX
    }
}

/// The latest keys of one node id, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKeyHistory {
    pub(crate) node: NodeId,
    pub(crate) keys: Vec<NodeKey>,
}

impl Record for NodeKeyHistory {
    type Key = NodeId;
    const TABLE: &'static str = "node keys";
    fn key(&self) -> NodeId {
        self.node
    }
}

/// Checks that `node` can register this key. A node calls it before it proposes, to keep rejected
/// attempts out of the audit trail.
///
/// # Errors
/// `MainLineOnly` on a branch, and `NotAllowed` unless the node is a member. `BadValues` if another
/// node has the key, or the endorsement is too large. `AlreadySo` if nothing would change.
pub fn may_register(
    state: &State,
    node: NodeId,
    public: CheckpointKey,
    endorsement: Option<&Endorsement>,
) -> Result<(), Rejection> {
    require_main_line(state)?;
    if !state.key_holders().contains(&node) {
        return Err(Rejection::NotAllowed);
    }
    let bad = |problem: String| Err(Rejection::BadValues(vec![problem]));
    if endorsement.is_some_and(|it| !it.is_within_limits()) {
        return bad("the endorsement is too large".to_owned());
    }
    let is_taken = |key: &&NodeKey| key.public == public && key.node != node;
    if let Some(other) = state.node_keys().find(is_taken) {
        return bad(format!("node {} has registered this key", other.node));
    }
    match state.node_key(node) {
        Some(key) if key.public == public && key.endorsement.as_ref() == endorsement => {
            Err(Rejection::AlreadySo)
        }
        Some(_) | None => Ok(()),
    }
}

/// Makes `public` the sender's current key. A known key keeps its time of registration.
pub(super) fn register(
    state: &mut State,
    context: &Context<'_>,
    public: CheckpointKey,
    endorsement: Option<&Endorsement>,
) -> Result<(), Rejection> {
    let Actor::Node(node) = *context.actor else {
        return Err(Rejection::NotAllowed);
    };
    may_register(state, node, public, endorsement)?;
    let own = state.node_keys().filter(|key| key.node == node).cloned();
    let (same, mut keys): (Vec<NodeKey>, Vec<NodeKey>) = own.partition(|key| key.public == public);
    keys.push(NodeKey {
        node,
        public,
        registered_at: same.first().map_or(context.now, |key| key.registered_at),
        endorsement: endorsement.cloned(),
    });
    if keys.len() > KEYS_PER_NODE {
        keys.remove(0);
    }
    state.node_keys.set(NodeKeyHistory { node, keys });
    Ok(())
}

/// Returns the TLS keys of replaced nodes whose successors have joined with another key. `read_key`
/// takes a DER certificate.
#[must_use]
pub fn replaced_tls_keys(
    state: &State,
    read_key: &dyn Fn(&[u8]) -> Option<KeyPin>,
) -> BTreeSet<KeyPin> {
    let key_of = |id| read_key(state.node_key(id)?.endorsement.as_ref()?.chain.first()?);
    let retired = state
        .centres()
        .into_iter()
        .flat_map(|all| all.retired.keys());
    let replaced = retired.filter_map(|old| {
        let successor = key_of(state.centres()?.node_in_slot(*old)?.id)?;
        key_of(*old).filter(|key| *key != successor)
    });
    replaced.collect()
}
