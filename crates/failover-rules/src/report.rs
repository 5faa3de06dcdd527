//! A frozen node's report of its log, and the comparison of such reports.

use std::collections::BTreeSet;

use domain::apply::planted::{self, Fault};
use domain::schedule::session::unplanned::UncommittedChange;
use domain::topology::protection::Mode;
use domain::topology::witness::{Appointment, Settings, Tenure};
use domain::{Digest, LogId, NodeId, UnixMs};
use serde::{Deserialize, Serialize};

use crate::standing::Freeze;

/// A frozen node's report of its main-line log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreezeReport {
    /// The reporting node.
    pub node: NodeId,
    /// The epoch and the id under which the node is frozen.
    pub seal: Freeze,
    /// The last entry in the node's log.
    pub last: LogId,
    /// The last entry that the node knows to be committed.
    pub applied: LogId,
    /// The members of the node's centre, once every entry up to `last` is applied.
    pub nodes: BTreeSet<NodeId>,
    /// The digest of the whole state, once every entry up to `last` is applied.
    pub digest: Digest,
    /// The line's clock (its latest entry timestamp), once every entry up to `last` is applied.
    pub clock: UnixMs,
    /// The weakest replication mode between `applied` and `last`. The primary may have overwritten
    /// the entries after `applied`, so a stronger mode there cannot be trusted.
    pub mode: Mode,
    /// Whether replication is degraded, once every entry up to `last` is applied.
    pub degraded: bool,
    /// How many times replication has degraded in total.
    #[serde(default)]
    pub degraded_count: u64,
    /// Whether a switchover is in progress, once every entry up to `last` is applied.
    #[serde(default)]
    pub switching: bool,
    /// Summaries of the changes that are not known to be committed, oldest first and at most
    /// `UNCOMMITTED_LISTED_MAX`. They contain no secrets.
    #[serde(default)]
    pub uncommitted: Vec<UncommittedChange>,
    /// The total number of changes that are not known to be committed, listed or not.
    #[serde(default)]
    pub uncommitted_count: u64,
    /// Set if a grant of this witness proves that the primary has acknowledged no more than this
    /// log holds, given that it is the best of a majority.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Box<WitnessReport>>,
    /// Whether the node may have been fenced for an override, and has not caught up since.
    #[serde(default)]
    pub may_miss_override: bool,
}

/// The witness according to a frozen node's whole log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessReport {
    /// Its settings.
    pub settings: Settings,
    /// The old primary's tenure.
    pub tenure: Tenure,
    /// The standing order, if it is valid and nothing in the log suspends it.
    pub standing_order: Option<Appointment>,
}

/// Returns the report whose log the new main line should continue; `None` if there are no reports.
/// It picks the greatest last log id, comparing term and leader before index, because a longer log
/// may end in a deposed leader's entries.
#[must_use]
pub fn best<'a>(reports: impl IntoIterator<Item = &'a FreezeReport>) -> Option<&'a FreezeReport> {
    let longest = planted::is(Fault::LongestLog);
    let length = |report: &FreezeReport| report.last.index * u64::from(longest);
    reports
        .into_iter()
        .max_by_key(|report| (length(report), report.last))
}
