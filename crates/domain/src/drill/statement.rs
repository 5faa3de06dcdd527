//! Statements that nodes sign for a drill's proofs: digests, counts and user ids, but no secrets.
//!
//! Evidence bundles store statements as JSON, so their field names must not change.

use serde::{Deserialize, Serialize};

use crate::line::LogId;
use crate::primitives::time::UnixMs;

/// Maximum number of accounts in one list of a statement.
pub const LISTED_MAX: usize = 100;

/// One node's finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The cluster's uuid.
    pub cluster: String,
    /// The node's id.
    pub node: u64,
    /// The node's centre.
    pub centre: String,
    /// The drill's session; empty for a drill without one.
    pub session: String,
    /// When the statement was made, by the node's clock.
    pub at: UnixMs,
    /// The result of the node's check.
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
        /// The digest of this node's main line after that entry, if the node still has it.
        main: Option<String>,
        /// The digest of the branch's first state. Only nodes of the session's centre have it.
        branch: Option<String>,
    },
    /// The main line's digests after an entry.
    Digests {
        /// The entry after which the digests were taken.
        entry: LogId,
        /// The account digest.
        account: String,
        /// The full digest.
        full: String,
        /// Every registered node, so that a missing statement can be detected.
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
    /// The number of initiations in the audit trail.
    pub audited: u64,
    /// How many of them are in the state.
    pub found: u64,
    /// The first accounts whose initiation is missing from the state.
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
    /// The number of accounts that differ.
    pub changed: u64,
    /// How many of them the discard list names.
    pub listed: u64,
    /// The first changed accounts that the discard list omits.
    pub unlisted: Vec<String>,
}
