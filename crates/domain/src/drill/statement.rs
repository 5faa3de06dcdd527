//! Statements that nodes sign as evidence of a drill. They hold digests, counts and user ids, but
//! no secrets.
//!
//! A drill's saved evidence holds statements as JSON, so their field names must not change.

use serde::{Deserialize, Serialize};

use crate::line::LogId;
use crate::primitives::time::UnixMs;

/// Maximum number of accounts that any list in a statement names.
pub const LISTED_MAX: usize = 100;

/// One node's report of a check that it ran for a drill.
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
    /// The digests of the whole state at a session's boundary, from three sources. They must be
    /// equal.
    Boundary {
        /// The boundary entry.
        entry: LogId,
        /// The digest that the main line recorded for the session, once the secondary confirmed it.
        recorded: Option<String>,
        /// The digest of this node's main line at the boundary, if the node still has it.
        main: Option<String>,
        /// The digest of the branch's first state. Only nodes of the session's centre have it.
        branch: Option<String>,
    },
    /// The main line's digests after an entry.
    Digests {
        /// The entry after which the digests were taken.
        entry: LogId,
        /// The digest of the account data only: participants, accounts and change requests.
        account: String,
        /// The digest of the whole state.
        full: String,
        /// Every registered node, so that a missing statement can be detected.
        nodes: Vec<u64>,
    },
    /// The result of replaying the main line from the node's disk.
    Replay {
        /// The last entry replayed.
        entry: LogId,
        /// The snapshot from which the replay started; `None` if it started at the line's first
        /// entry.
        snapshot: Option<LogId>,
        /// The digest of the account data in the replayed state.
        account: String,
    },
    /// The result of checking that every initiation in the audit trail is also in the state.
    Initiations(Initiations),
    /// The result of checking that every change on the branch is listed as discarded.
    Discards(Discards),
    /// Whether a node of the secondary could serve a real failover.
    Readiness(Box<Readiness>),
    /// The files of a finished branch that are still on the node's disk.
    BranchFiles(BranchFiles),
}

/// The checks of everything that a node needs in order to serve logins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readiness {
    /// Every node of the centre, so that a missing statement can be detected.
    pub nodes: Vec<u64>,
    /// Every account's encrypted secrets, which must decrypt with this node's keys.
    pub secrets: Tally,
    /// The node's certificates and the cluster's root certificates, which must be valid now.
    pub certificates: Tally,
    /// The root certificates and revocation lists of the smartcard issuers, which must be valid
    /// now.
    pub cards: Tally,
    /// The mail relay, which must accept a connection made in the same way as for real mail.
    pub mail: Tally,
    /// The witness, which must respond with its key. Omitted if the cluster has none.
    #[serde(default, skip_serializing_if = "Tally::is_empty")]
    pub witness: Tally,
}

/// The results of running one check on several items. If `checked` is 0, nothing was tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The number of items that were checked.
    pub checked: u64,
    /// The number of checked items that failed.
    pub failed: u64,
    /// The first failures, as text.
    pub problems: Vec<String>,
}

impl Tally {
    /// Maximum number of failures that are described.
    pub const PROBLEMS_MAX: usize = 5;

    /// Whether nothing was checked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.checked == 0
    }

    /// Counts one item.
    pub fn add(&mut self, result: Result<(), String>) {
        self.checked += 1;
        if let Err(problem) = result {
            self.failed += 1;
            if self.problems.len() < Self::PROBLEMS_MAX {
                self.problems.push(problem);
            }
        }
    }
}

/// The files that a node still has from a branch that was rolled over or cancelled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchFiles {
    /// Every registered node, so that a missing statement can be detected.
    pub nodes: Vec<u64>,
    /// The branch's log, snapshots and genesis that are still on the node's disk.
    pub left: Vec<String>,
    /// Whether the node has the branch's audit trail; none if it did not run the branch.
    pub has_audit_trail: Option<bool>,
    /// The node's key file, which must unwrap now. Omitted if it is plain. It is here and not in
    /// [`Readiness`], because the nodes of both centres make this statement.
    #[serde(default, skip_serializing_if = "Tally::is_empty")]
    pub unwrap: Tally,
}

/// Compares the initiations in the main line's audit trail with its state. Initiations that were
/// later revoked do not count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initiations {
    /// The time of the first audit record that was read.
    pub since: UnixMs,
    /// The number of initiations in the audit trail.
    pub audited: u64,
    /// The number of audited initiations that are also in the state.
    pub found: u64,
    /// The first accounts whose initiation is missing from the state.
    pub lost: Vec<String>,
}

/// Compares the changes listed as discarded with the changes that a closed branch really made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discards {
    /// The number of changes that are listed as discarded.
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
    /// The number of differing accounts that the list of discarded changes names.
    pub listed: u64,
    /// The first few differing accounts that the list of discarded changes omits.
    pub unlisted: Vec<String>,
}
