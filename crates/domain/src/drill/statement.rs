//! What a node signs for a drill's proofs: digests, counts and user ids, but no secret.
//!
//! Statements are stored in evidence bundles as JSON, so their field names are released.

use serde::{Deserialize, Serialize};

use crate::line::LogId;
use crate::primitives::time::UnixMs;

/// The most accounts that one list in a statement names.
pub const LISTED_MAX: usize = 100;

/// One node's finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The cluster's uuid.
    pub cluster: String,
    /// The node.
    pub node: u64,
    /// The node's centre.
    pub centre: String,
    /// The drill's session; empty for a drill without one.
    pub session: String,
    /// When, by the node's clock.
    pub at: UnixMs,
    /// What the node found.
    pub finding: Finding,
}

/// The result of one check. Digests are in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// The full digests that must be equal at a session's boundary.
    Boundary {
        /// The boundary entry.
        entry: LogId,
        /// The digest in the session's plan, once it is confirmed.
        recorded: Option<String>,
        /// This node's main line after that entry, if the node still knows it.
        main: Option<String>,
        /// The state from which the branch started, on a node of the session's centre.
        branch: Option<String>,
    },
    /// The main line's digests after an entry.
    Digests {
        /// The entry.
        entry: LogId,
        /// The account digest.
        account: String,
        /// The full digest.
        full: String,
        /// Every registered node, so that a missing statement shows.
        nodes: Vec<u64>,
    },
    /// The result of replaying the main line from the node's disk.
    Replay {
        /// The last entry replayed.
        entry: LogId,
        /// The snapshot from which the replay started; none for the line's first entry.
        snapshot: Option<LogId>,
        /// The account digest of the replayed state.
        account: String,
    },
    /// The audited initiations, compared with the state.
    Initiations(Initiations),
    /// The discard list, compared with the branch.
    Discards(Discards),
}

/// The initiations in the main line's audit trail that nobody has revoked since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initiations {
    /// The time of the first audit record that was read.
    pub since: UnixMs,
    /// How many the audit trail has.
    pub audited: u64,
    /// How many of them are in the state.
    pub found: u64,
    /// The first accounts that lack theirs.
    pub lost: Vec<String>,
}

/// A closed branch's changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discards {
    /// The number of changes in the discard list.
    pub listed: u64,
    /// The number of changes in the branch's audit trail.
    pub audited: u64,
    /// The comparison of the branch's first and last state; none once the branch is deleted.
    pub accounts: Option<ChangedAccounts>,
}

/// The accounts that differ between a branch's genesis and its close.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedAccounts {
    /// How many differ.
    pub changed: u64,
    /// How many of them the discard list names.
    pub listed: u64,
    /// The first of those that it does not name.
    pub unlisted: Vec<String>,
}
