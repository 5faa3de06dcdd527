//! The reasons why a part of a trail cannot be used.

use domain::ClusterId;

use crate::export::Fault;

/// A problem, and the name of the part that has it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{part}: {cause}")]
pub struct PartError {
    /// The part's name, which is usually its path.
    pub part: String,
    /// The problem.
    pub cause: TrailError,
}

/// The reason why a file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrailError {
    /// The export is damaged or forged.
    #[error(transparent)]
    Export(#[from] Fault),
    /// No part has the records before this one.
    #[error("an archive is missing: no file has records {first} to {last}")]
    Missing {
        /// The first missing record.
        first: u64,
        /// The last missing record.
        last: u64,
    },
    /// Two parts have different records under the same numbers.
    #[error(
        "its records differ from those of {0}: one of the two is altered, or has records that a promotion dropped"
    )]
    Fork(String),
    /// The caller did not sort the parts.
    #[error("it starts before {0}, and must be read first")]
    OutOfOrder(String),
    /// The export is of another cluster.
    #[error("it is of cluster {found}, but {other} is of cluster {expected}")]
    OtherCluster {
        /// The part's cluster.
        found: ClusterId,
        /// The cluster whose trail is being read.
        expected: ClusterId,
        /// Where that cluster's id came from.
        other: String,
    },
    /// The export is of a line that the reader has no use for.
    #[error("it is of the line {0}")]
    OtherLine(String),
    /// The file has another format.
    #[error("the file is neither an audit export nor the audit feed's JSON lines in UTF-8")]
    NoRecords,
    /// The feed has only other lines, or a log shipper replaced the key that names them.
    #[error("no event in the file has \"line\": \"main\"")]
    NoMainLine,
    /// A line of the feed is invalid.
    #[error("line {0}: {1}")]
    Line(u64, &'static str),
    /// A record cannot be decoded whole, and the file has no signature that could show why.
    #[error("{0} has a form that this tidemark version does not know: it is newer, or was altered")]
    UnknownRecord(String),
    /// The export is of the history that was kept.
    #[error("the export is of the new main line, which does not have the dropped records")]
    NotDropped,
    /// The file lacks the branch.
    #[error(
        "the file has no records of this history's branch: use the feed, or an export made with --line SESSION"
    )]
    NoBranch,
    /// Nothing links to the known head.
    #[error(
        "the file does not continue the known trail at record {0}: it ends earlier, starts later, or is another cluster's"
    )]
    Unlinked(u64),
    /// A feed's chain has a hole.
    #[error(
        "the record before record {0} is missing or altered: add the feed's other files, or cut the file there"
    )]
    Broken(u64),
    /// A limit was reached.
    #[error("the file has too many {0}")]
    TooMany(&'static str),
    /// The records are intact, but their consumer failed.
    #[error("{0}")]
    Unusable(String),
}

impl TrailError {
    /// Whether a newer version may be able to use the file.
    #[must_use]
    pub fn may_be_newer(&self) -> bool {
        matches!(self, Self::UnknownRecord(_))
            || matches!(self, Self::Export(fault) if fault.is_newer())
    }
}
