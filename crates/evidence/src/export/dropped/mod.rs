//! Finds the removals of a dropped history in an audit export or a feed's file.
//!
//! Every record that counts must link to the known chain. Anybody can compute such links, so only
//! a checkpoint's signature shows that the cluster wrote a record.

use std::collections::BTreeSet;

use credential::keys::checkpoint::{Checkpoint, PublicKey};
use credential::keys::keyring::Keyring;
use domain::access::keys::Stage;
use domain::audit::{Head, Kind};
use domain::removal::ledger::{self, Cause};
use domain::schedule::session::MustRepeat;
use domain::{ClusterId, Digest, State, UnixMs};

use self::chain::ChainForest;
use self::feed::FeedParser;
use super::reader::PREFIX as EXPORT_PREFIX;
use super::{ExportVerifier, Fault, Record};

mod chain;
mod feed;
mod settlement;

const MAIN: &str = "main";

/// The end of the history that was kept.
#[derive(Debug, Clone)]
pub struct KnownChain {
    /// The reason why the records were dropped.
    pub cause: Cause,
    /// The cluster that wrote the dropped records.
    pub cluster: ClusterId,
    /// The last record that was kept.
    pub head: Head,
    /// The hashes of the records just before it, from which the old primary may have continued.
    pub earlier: BTreeSet<Digest>,
    /// The backup's time. A later promotion may have continued from before the backup's head.
    pub backup_clock: Option<UnixMs>,
    /// The sessions whose branches count, although they began before the head.
    pub branches: BTreeSet<String>,
}

/// Returns the sessions whose branches may have removals that this state lacks.
#[must_use]
pub fn unsettled_branches(state: &State) -> BTreeSet<String> {
    let gaps =
        ledger::histories(state).filter(|one| one.cause == Cause::Branch && one.gap.is_some());
    let open = state.active_branch().map(|id| id.to_string());
    gaps.map(|one| one.id.to_string()).chain(open).collect()
}

/// The reason why a file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrailError {
    /// The export is damaged or forged.
    #[error(transparent)]
    Export(#[from] Fault),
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
    /// The export is of another cluster or line.
    #[error("the export is not of the main line or a branch of cluster {0}")]
    OtherTrail(ClusterId),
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
    /// The chain has a hole.
    #[error(
        "the record before record {0} is missing or altered: add the feed's other files, or cut the file there"
    )]
    Broken(u64),
    /// A limit was reached.
    #[error("the file has too many {0}")]
    TooMany(&'static str),
}

impl TrailError {
    /// Whether a newer version may be able to use the file.
    #[must_use]
    pub fn may_be_newer(&self) -> bool {
        matches!(self, Self::UnknownRecord(_))
            || matches!(self, Self::Export(fault) if fault.is_newer())
    }
}

/// The verified content of a file.
#[derive(Debug, Default)]
pub struct DroppedRemovals {
    /// The items whose records a checkpoint signs.
    pub signed: Vec<MustRepeat>,
    /// The other items. Whoever supplied the file may have made them up.
    pub unsigned: Vec<MustRepeat>,
    /// The time up to which signed records show every removal; zero if there is none.
    pub covered_until: UnixMs,
    /// The number of dropped records.
    pub records: u64,
    /// Describes what the file lacks.
    pub warnings: Vec<String>,
}

enum FileFormat {
    /// Holds the first bytes.
    Unknown(Vec<u8>),
    Export(Box<ExportVerifier>),
    Feed(FeedParser),
}

/// Reads and verifies a file in chunks.
pub struct TrailReader {
    format: FileFormat,
    cluster: ClusterId,
    keys: Vec<PublicKey>,
    /// An export has old checkpoints by these keys. They prove nothing: the key may have leaked.
    retired_keys: Vec<PublicKey>,
    /// The name of an export's line, which its first record shows.
    line: Option<String>,
    forest: ChainForest,
}

impl TrailReader {
    /// Trusts the checkpoint keys of the state and of the key file.
    #[must_use]
    pub fn new(known: KnownChain, state: &State, keyring: &Keyring) -> Self {
        let mut keys: Vec<_> = keyring.checkpoint_keys().map(|(_, key)| key).collect();
        let mut retired_keys = Vec::new();
        for key in state.keys() {
            let public = key.public.map(|public| PublicKey(public.0));
            keys.extend(public);
            retired_keys.extend(public.filter(|_| key.stage == Stage::Retired));
        }
        Self {
            format: FileFormat::Unknown(Vec::new()),
            cluster: known.cluster,
            keys,
            retired_keys,
            line: None,
            forest: ChainForest::new(known),
        }
    }

    /// Consumes the next chunk.
    ///
    /// # Errors
    /// The first problem in the file.
    pub fn take(&mut self, part: &[u8]) -> Result<(), TrailError> {
        match &mut self.format {
            FileFormat::Unknown(first) => {
                first.extend_from_slice(part);
                if first.len() < EXPORT_PREFIX.len() {
                    return Ok(());
                }
                let first = std::mem::take(first);
                self.format = match first.starts_with(EXPORT_PREFIX) {
                    true => FileFormat::Export(Box::new(ExportVerifier::trusting(&self.keys))),
                    false => FileFormat::Feed(FeedParser::default()),
                };
                self.take(&first)
            }
            FileFormat::Feed(parser) => parser.take(part, &mut self.forest),
            FileFormat::Export(verifier) => {
                for record in verifier.take_records(part)? {
                    match record {
                        Record::Row(row) => {
                            let line = self.line.get_or_insert_with(|| {
                                match row.kind == Kind::BranchStarted {
                                    true => settlement::subject(&row).to_owned(),
                                    false => MAIN.to_owned(),
                                }
                            });
                            self.forest.add_exported(line, &row)?;
                        }
                        Record::Checkpoint(checkpoint) => self.add_checkpoint(&checkpoint)?,
                        Record::UnknownRow(_) => {}
                    }
                }
                Ok(())
            }
        }
    }

    fn add_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), TrailError> {
        let trail = &checkpoint.seen.trail;
        if trail.cluster() != self.cluster || trail.name() != self.line.as_deref().unwrap_or(MAIN) {
            return Err(TrailError::OtherTrail(self.cluster));
        }
        if !self.keys.is_empty()
            && !self
                .retired_keys
                .iter()
                .any(|key| checkpoint.signed_by(key))
        {
            self.forest.mark_signed(checkpoint.seen.head);
        }
        Ok(())
    }

    /// Ends the file. One that was cut short counts up to its last whole record.
    ///
    /// # Errors
    /// If the file has no records, or they do not all link to the known chain.
    pub fn finish(mut self) -> Result<DroppedRemovals, TrailError> {
        let warnings = match self.format {
            FileFormat::Unknown(_) => return Err(TrailError::NoRecords),
            // An unknown row may be a removal, so the rows before it are not enough.
            FileFormat::Export(verifier) => match (verifier.unknown_from, verifier.end()) {
                (_, Err(fault)) if fault.is_newer() => return Err(fault.into()),
                (Some(sequence), _) => {
                    return Err(TrailError::UnknownRecord(format!("record {sequence}")));
                }
                (None, ended) => Vec::from_iter(ended.err().map(|cut| cut.to_string())),
            },
            FileFormat::Feed(parser) => parser.finish(&mut self.forest)?,
        };
        let mut found = self.forest.finish()?;
        found.warnings.extend(warnings);
        Ok(found)
    }
}
