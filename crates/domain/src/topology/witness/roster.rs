//! The node certificates that may change the witness's record. Nodes report them with every call.
//!
//! Keys are listed only to refuse them. A node can renew its key while the witness is down, so a
//! list of admitted keys could lock the whole cluster out.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::access::keys::node::NodeKey;
use crate::primitives::id::NodeId;
use crate::state::State;
use crate::topology::cluster::KeyPin;

/// Maximum number of retired keys. With them, a request still fits the witness's limit of 4 KiB.
const RETIRED_KEYS_MAX: usize = 64;

/// Returns the fingerprint of the key in a node's DER certificate.
pub type KeyReader = fn(&[u8]) -> Option<KeyPin>;

/// The verified certificate of a node that calls the witness.
#[derive(Debug, Clone, Copy)]
pub struct NodeCertificate {
    /// The slot that it names.
    pub slot: NodeId,
    /// Its key.
    pub key: KeyPin,
}

/// The cluster's members, as of one committed state of the main line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// That state's epoch and audit sequence number, which order rosters.
    pub version: (u64, u64),
    /// The slots of the current nodes.
    pub slots: BTreeSet<NodeId>,
    /// The TLS keys of earlier nodes in those slots, except those that the current node has taken
    /// over.
    pub retired_keys: BTreeSet<KeyPin>,
}

impl Roster {
    /// Returns the roster, or `None` until the cluster is initialised.
    #[must_use]
    pub fn from_state(state: &State, read_key: KeyReader) -> Option<Self> {
        let centres = state.centres()?;
        let tls_key = |key: &NodeKey| read_key(key.endorsement.as_ref()?.chain.first()?);
        let retired = state.node_keys().filter_map(|old| {
            let successor = centres
                .node_in_slot(old.node)
                .filter(|node| node.id != old.node)?;
            let key = tls_key(old)?;
            // A successor that could not endorse its signing key may have any TLS key.
            let registered = state.node_key(successor.id).map(tls_key);
            let is_in_use = registered.is_some_and(|own| own.is_none_or(|own| own == key));
            (!is_in_use).then_some((Reverse(old.registered_at), key))
        });
        let latest = BTreeSet::from_iter(retired)
            .into_iter()
            .take(RETIRED_KEYS_MAX);
        let nodes = centres.all().flat_map(|centre| &centre.nodes);
        Some(Self {
            version: (state.header.epoch, state.header.audit.sequence),
            slots: nodes.map(|node| node.id.slot()).collect(),
            retired_keys: latest.map(|(_, key)| key).collect(),
        })
    }

    /// Whether the certificate belongs to a current node.
    #[must_use]
    pub fn admits(&self, certificate: &NodeCertificate) -> bool {
        self.slots.contains(&certificate.slot) && !self.retired_keys.contains(&certificate.key)
    }
}
