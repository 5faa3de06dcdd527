//! The errors of the store.

use std::io;
use std::path::{Path, PathBuf};

use domain::LineRef;

use crate::storage::frame::{NewerVersion, Unreadable};
use crate::storage::identity::{self, REPLACE_NODE};

/// Why the store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process, or another node in this process, holds the folder's lock.
    #[error("data folder {folder} is in use by another node: stop it, or choose another folder")]
    InUse {
        /// The folder.
        folder: PathBuf,
    },
    /// A record differs from what was written, or is missing.
    #[error(
        "the log of {line} is damaged{} in {file}: {why}; {REPLACE_NODE}",
        index.map_or_else(String::new, |index| format!(" at index {index}"))
    )]
    Damaged {
        /// The line's name in the store.
        line: String,
        /// The first entry that cannot be read, if it is known.
        index: Option<u64>,
        /// The file.
        file: PathBuf,
        /// The defect.
        why: String,
    },
    /// A newer version wrote the record.
    #[error(
        "the log of {line}{} in {file}: {source}",
        index.map_or_else(String::new, |index| format!(" at index {index}"))
    )]
    NewerVersion {
        /// The line's name in the store.
        line: String,
        /// The first entry that cannot be read, if it is known.
        index: Option<u64>,
        /// The file.
        file: PathBuf,
        /// The part that this version does not know.
        source: NewerVersion,
    },
    /// The end of the log lacks records that this node has acknowledged.
    #[error(
        "the log in {file} is damaged: {acknowledged} batches of records were acknowledged, and \
         {there} are there; {REPLACE_NODE}"
    )]
    Lost {
        /// The log's folder.
        file: PathBuf,
        /// The number of write batches that this node has acknowledged.
        acknowledged: u64,
        /// The number of write batches that the log holds.
        there: u64,
    },
    /// The stored log with the requested name belongs to a different line, usually of another
    /// cluster.
    #[error("the folder holds {found:?}, not {requested:?}")]
    OtherLine {
        /// The requested line.
        requested: Box<LineRef>,
        /// The stored line.
        found: Box<LineRef>,
    },
    /// The store of an earlier release cannot be read, so it cannot be migrated.
    #[error("the store in {folder} is damaged and was not migrated: {why}; {REPLACE_NODE}")]
    OldStore {
        /// The folder.
        folder: PathBuf,
        /// The defect.
        why: String,
    },
    /// Both an earlier release's store and the current log exist.
    #[error(
        "both {old} and {new} exist, and only one can be this node's log; move away the one that \
         was copied here, or {REPLACE_NODE}"
    )]
    TwoLogs {
        /// The earlier release's store.
        old: PathBuf,
        /// The current log.
        new: PathBuf,
    },
    /// The `manifest` file, which lists the lines, or the `identity` file cannot be used.
    #[error(transparent)]
    Record(#[from] identity::Error),
    /// The file system failed.
    #[error("{path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    pub(super) fn file(path: &Path, source: io::Error) -> Self {
        Self::File {
            path: path.to_owned(),
            source,
        }
    }

    pub(super) fn unreadable(line: &str, index: Option<u64>, file: &Path, why: Unreadable) -> Self {
        let (line, file) = (line.to_owned(), file.to_owned());
        match why {
            Unreadable::Damaged(why) => Self::Damaged {
                line,
                index,
                file,
                why,
            },
            Unreadable::NewerVersion(source) => Self::NewerVersion {
                line,
                index,
                file,
                source,
            },
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        if let Error::File { source, .. } = &error {
            return Self::new(source.kind(), error);
        }
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Adds the path to a file system error.
pub(super) fn at<T>(path: &Path, result: io::Result<T>) -> Result<T, Error> {
    result.map_err(|source| Error::file(path, source))
}
