//! Assesses how many acknowledged writes a promotion loses.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::topology::protection::{self, Mode};

/// The acknowledged writes of the old main line that a promotion loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// No loss.
    None,
    /// At most this many log entries. The new primary cannot know which.
    AtMost(u64),
    /// The loss cannot be bounded.
    Unknown,
}

impl Loss {
    /// Whether this accepted loss is at least as large as the assessed loss, `found`.
    #[must_use]
    pub fn covers(self, found: Self) -> bool {
        match (self, found) {
            (Self::Unknown, _) | (_, Self::None) => true,
            (Self::AtMost(most), Self::AtMost(entries)) => entries <= most,
            (Self::None, Self::AtMost(_)) | (Self::None | Self::AtMost(_), Self::Unknown) => false,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("0"),
            Self::AtMost(entries) => write!(f, "at most {entries} entries"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

/// The facts from which a promotion's data loss is assessed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossEvidence {
    /// The number of nodes at the centre being promoted.
    pub nodes: usize,
    /// The number of that centre's nodes that were frozen for the promotion.
    pub frozen: usize,
    /// The replication mode, according to the state of the most up-to-date node.
    pub mode: Mode,
    /// Whether replication is degraded, according to the state of the most up-to-date node.
    pub degraded: bool,
    /// The report from the old primary. It is present only if a majority of its nodes is fenced.
    pub stopped: Option<FencedPrimaryReport>,
    /// Whether two rival main lines started in the old epoch. If so, the promoted centre lacks the
    /// writes of the other one.
    pub contested: bool,
    /// Whether the witness has granted the promotion, so that the old primary cannot degrade.
    pub claimed: bool,
    /// Whether the witness knows of a protected write that the frozen nodes lack.
    pub behind: bool,
}

/// The report from a fenced majority of the old primary's nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FencedPrimaryReport {
    /// Whether the old primary degraded replication after the last entry that the secondary has.
    pub had_degraded: bool,
    /// The most log entries that the fenced nodes can have and the new line lacks. `None` if the
    /// logs cannot be compared.
    pub extra_entries: Option<u64>,
}

impl LossEvidence {
    /// Returns the provable bound on the loss, with an explanation (replication.md, Promotion 4).
    #[must_use]
    pub fn claim(&self) -> (Loss, &'static str) {
        if self.contested {
            return (
                Loss::Unknown,
                "two main lines started in this epoch, and the other one also acknowledged writes",
            );
        }
        let (loss, why) = self.zero_or_unknown_loss();
        // A majority of the old primary's nodes has every committed entry, so the extra entries on
        // the fenced nodes bound the loss.
        match (loss, self.stopped.and_then(|stopped| stopped.extra_entries)) {
            (Loss::Unknown, Some(entries)) => (Loss::AtMost(entries), why),
            (loss, _) => (loss, why),
        }
    }

    fn zero_or_unknown_loss(&self) -> (Loss, &'static str) {
        // The frozen nodes must overlap every quorum. Otherwise the other nodes may hold an
        // acknowledged write that no frozen node has.
        let enough = self
            .nodes
            .saturating_sub(protection::quorum(self.nodes))
            .saturating_add(1);
        if self.frozen < enough {
            return (
                Loss::Unknown,
                "too few of this centre's nodes are available: the others may hold acknowledged \
                 writes",
            );
        }
        if self.behind {
            return (
                Loss::Unknown,
                "the witness knows of acknowledged writes that this centre lacks",
            );
        }
        if self.degraded {
            return (
                Loss::Unknown,
                "replication was degraded: writes were acknowledged without this centre",
            );
        }
        match (self.mode, self.stopped.map(|stopped| stopped.had_degraded)) {
            (Mode::Async, _) => (
                Loss::Unknown,
                "the replication mode is async: writes are acknowledged without waiting for this \
                 centre",
            ),
            (Mode::Strict, _) => (
                Loss::None,
                "the replication mode is strict: every acknowledged write reached this centre",
            ),
            (Mode::Sync, None) if self.claimed => (
                Loss::None,
                "the witness confirms that replication was synchronous, and keeps the old primary \
                 from degrading",
            ),
            (Mode::Sync, Some(false)) => (
                Loss::None,
                "the old primary is fenced, and replication was synchronous until then",
            ),
            (Mode::Sync, Some(true)) => (
                Loss::Unknown,
                "the old primary had degraded to asynchronous replication and acknowledged writes \
                 without this centre",
            ),
            (Mode::Sync, None) => (
                Loss::Unknown,
                "the old primary is not fenced, and may have degraded to asynchronous replication \
                 since the last contact",
            ),
        }
    }
}
