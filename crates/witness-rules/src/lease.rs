//! The witness's part in the lease of a branch.
//!
//! A node serves a leased branch only for [`BRANCH_LEASE_MS`] after it has sent a request that the
//! witness or the primary's leader granted. To resume, the primary ends the witness's renewals, then
//! logs the end of its own, and then waits [`BRANCH_WAIT_MS`]. Only the end is stored: the wait
//! covers every renewal before it, so a restart may forget them.

use serde::{Deserialize, Serialize};

/// The length of a lease, from the time at which its holder sent the request.
pub const BRANCH_LEASE_MS: u64 = 3_000;
/// The primary's wait for the last lease. It allows for a holder whose clocks run at 86%.
pub const BRANCH_WAIT_MS: u64 = 3_500;
/// A branch counts as lost after this long without a renewal. It outlasts an election on the branch.
pub const BRANCH_SILENCE_MS: u64 = 4_000;

/// The main-line entry that opened a branch. Later branches have greater values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Opening {
    /// The main line's epoch.
    pub epoch: u64,
    /// The entry's index.
    pub index: u64,
}

/// The witness's memory of leases.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Leases {
    /// Neither this branch nor an earlier one is renewed again.
    ended: Option<Opening>,
    /// The last renewal. A restart counts as one.
    #[serde(skip)]
    renewed_ms: u64,
}

impl Leases {
    pub(crate) fn has_nothing_to_store(&self) -> bool {
        self.ended.is_none()
    }

    /// Returns false if the branch's lease has ended.
    pub(crate) fn renew(&mut self, branch: Opening, uptime_ms: u64) -> bool {
        let is_renewable = Some(branch) > self.ended;
        // A refused renewal is no sign of life: an ended branch must not keep a later one leased.
        if is_renewable {
            self.renewed_ms = uptime_ms;
        }
        is_renewable
    }

    /// Returns false if the branch has renewed its lease lately.
    pub(crate) fn end(&mut self, branch: Opening, uptime_ms: u64) -> bool {
        let is_silent = uptime_ms.saturating_sub(self.renewed_ms) >= BRANCH_SILENCE_MS;
        if is_silent {
            self.ended = self.ended.max(Some(branch));
        }
        // A repeated request succeeds, even if a later branch is renewing by now.
        Some(branch) <= self.ended
    }
}
