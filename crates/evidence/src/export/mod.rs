//! The audit export format and its offline verification.
//!
//! With the public key, anyone can check that no record was changed, removed, reordered or added. A
//! file starts with [`BEGINNING`]. Each record is a type letter, a four-byte big-endian length and
//! the content in the stored encoding.
//!
//! A file that spans promotions starts with [`BEGINNING_WITH_EPOCHS`]. Its rows are still one
//! chain. Each earlier epoch ends with a checkpoint, after which log ids restart.
//!
//! A row from a newer version is still hashed as it is stored. If the chain and the checkpoints hold
//! to the end of the file, the result is [`Fault::NewerRow`]. An altered row breaks the chain.

use domain::audit::{Head, Kind, Link, Row, Verdict};
use domain::primitives::encoding;
use domain::{LineId, LogId, UnixMs};

pub mod access_report;
mod acts;
mod approvals;
pub mod dropped;
pub mod joined;
pub(crate) mod json;
mod reader;
mod witness;

pub use self::reader::{Reader, Record};
pub use self::witness::WitnessSummary;
use self::witness::WitnessVerifier;
use approvals::ApprovalVerifier;

use credential::keys::checkpoint::{Checkpoint, Claim, PublicKey, Trail};

/// The first bytes of an export. The number is the format's version.
pub const BEGINNING: &[u8] = b"tidemark audit 1\n";
/// The beginning of a file with several epochs of the main line. It is as long as [`BEGINNING`].
pub const BEGINNING_WITH_EPOCHS: &[u8] = b"tidemark audit 2\n";
/// The maximum size of a record's content.
pub const RECORD_BYTES_MAX: usize = 1024 * 1024;

const ROW: u8 = b'r';
const CHECKPOINT: u8 = b'c';
const LENGTH_BYTES: usize = 4;

/// An error from verifying an audit export.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The file does not start like an export.
    #[error("the file is not an audit export")]
    NotAnExport,
    /// The first line names a later format.
    #[error("the file declares a format that is newer than this tidemark version")]
    NewerFormat,
    /// The chain is intact, but this version cannot verify the content of all its rows.
    #[error(
        "record {sequence} is newer than this tidemark version: the chain is intact, but the \
         records from there on are not verified"
    )]
    NewerRow {
        /// The first row that cannot be decoded.
        sequence: u64,
        /// The whole chain. Its approvals and witness records are only those before that row.
        chain: Box<ExportSummary>,
    },
    /// A record cannot be decoded.
    #[error("record {number} cannot be read: {why}")]
    Unreadable {
        /// The record's position, from 1. Checkpoints count too.
        number: u64,
        /// The decoding error.
        why: String,
    },
    /// A row breaks the chain or fails verification.
    #[error("row {sequence}: {why}")]
    Row {
        /// The row's sequence number.
        sequence: u64,
        /// The check that failed.
        why: &'static str,
    },
    /// A checkpoint does not match the rows, or is not signed by a trusted key.
    #[error("the checkpoint after row {sequence}: {why}")]
    Checkpoint {
        /// The sequence number of the preceding row.
        sequence: u64,
        /// The check that failed.
        why: &'static str,
    },
    /// The file is truncated.
    #[error("the trail is truncated after {rows} rows: {why}")]
    CutShort {
        /// The number of complete rows that were read.
        rows: u64,
        /// The evidence of truncation.
        why: &'static str,
    },
}

impl Fault {
    /// Whether the file needs a newer verifier, and shows no damage.
    #[must_use]
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::NewerFormat | Self::NewerRow { .. })
    }
}

/// Encodes a row as an export record.
#[must_use]
pub fn row(row: &Row) -> Vec<u8> {
    record(ROW, &encoding::encode(row))
}

/// Encodes a checkpoint as an export record. It must follow the last row that it signs.
#[must_use]
pub fn checkpoint(checkpoint: &Checkpoint) -> Vec<u8> {
    record(CHECKPOINT, &encoding::encode(checkpoint))
}

fn record(kind: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    let mut bytes = Vec::with_capacity(1 + LENGTH_BYTES + content.len());
    bytes.push(kind);
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(content);
    bytes
}

/// Verifies an export incrementally: the hash chain, operators' approvals, the witness's records and
/// checkpoints.
#[derive(Debug, Clone, Default)]
pub struct ExportVerifier {
    reader: Reader,
    keys: Vec<PublicKey>,
    trail: Option<Trail>,
    first: Option<u64>,
    /// The first row of the file that is being read.
    first_in_file: Option<u64>,
    /// Whether the rows come from several files, which together may span epochs.
    is_joined: bool,
    /// Whether only the links and the checkpoints are verified.
    skips_rules: bool,
    restored: bool,
    /// The epochs that checkpoints have named, in order.
    epochs: Vec<u64>,
    /// Whether log ids have restarted. If so, the next checkpoint must name a later epoch.
    log_restarted: bool,
    /// The end of the chain so far.
    head: Option<Head>,
    last: Option<LastRow>,
    /// The first row that this version cannot decode. It may change what later rows must satisfy,
    /// so from there on only links and checkpoints are verified.
    unknown_from: Option<u64>,
    rows: u64,
    checkpoints: u64,
    ended_at: Option<UnixMs>,
    approvals: ApprovalVerifier,
    witness: WitnessVerifier,
}

#[derive(Debug, Clone)]
struct LastRow {
    log: LogId,
    at: UnixMs,
    repairs_clock: bool,
    /// Whether a checkpoint follows this row.
    signed: bool,
}

fn repairs_clock(row: &Row) -> bool {
    row.kind == Kind::ClockRepaired && row.verdict == Verdict::Done
}

/// Whether the row is in a node's read trail, where time may step back without a repair record.
fn is_read(row: &Row) -> bool {
    let kinds = [
        Kind::Read,
        Kind::WatchBegun,
        Kind::WatchEnded,
        Kind::AttemptsUnheard,
    ];
    row.log == LogId::default() && kinds.contains(&row.kind)
}

/// The fault of a file that has been read to its end, if it is truncated.
fn cut_short(reader: &Reader, has_final_checkpoint: bool, rows: u64) -> Option<Fault> {
    let why = if reader.torn() {
        "the file ends within a record"
    } else if has_final_checkpoint {
        return None;
    } else {
        "the final checkpoint is missing"
    };
    Some(Fault::CutShort { rows, why })
}

/// The epoch, if the trail is a main line's.
fn main_epoch(trail: &Trail) -> Option<u64> {
    match trail {
        Trail::Line(line) => (line.line == LineId::Main).then_some(line.epoch),
        Trail::Reads { .. } => None,
    }
}

/// The summary of a verified export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportSummary {
    /// The trail that the checkpoints name, if any.
    pub trail: Option<Trail>,
    /// The number of rows.
    pub rows: u64,
    /// The sequence number of the first row.
    pub first: u64,
    /// Whether the first row records a restore. If so, earlier rows belong to the old cluster.
    pub restored: bool,
    /// The main-line epochs that the export covers; empty for other trails.
    pub epochs: Vec<u64>,
    /// The head of the chain; `None` if there are no rows.
    pub head: Option<Head>,
    /// The number of checkpoints with verified signatures; `None` if no key was given.
    pub checkpoints: Option<u64>,
    /// The number of verified operator approvals.
    pub approvals: u64,
    /// The verified grants and automatic promotions.
    pub witness: WitnessSummary,
    /// The time of the final checkpoint.
    pub ended_at: Option<UnixMs>,
}

impl ExportSummary {
    /// Whether this is a main-line export that lacks the rows before `first`.
    #[must_use]
    pub fn starts_late(&self) -> bool {
        self.first > 0 && !self.epochs.is_empty()
    }
}

impl ExportVerifier {
    /// Creates a verifier that trusts checkpoints signed by any of `keys`. With no keys, it checks
    /// the rows but not the checkpoints' signatures.
    #[must_use]
    pub fn trusting(keys: &[PublicKey]) -> Self {
        Self {
            keys: keys.to_vec(),
            ..Self::default()
        }
    }

    /// Goes on in a file that starts at row `first`. `overlap` has verified its rows up to here.
    fn continue_with(&mut self, overlap: &Self, first: u64) {
        (self.first_in_file, self.ended_at) = (Some(first), None);
        if let Some((own, other)) = self.last.as_mut().zip(overlap.last.as_ref()) {
            own.signed |= other.signed;
        }
    }

    fn spans_epochs(&self) -> bool {
        self.is_joined || self.reader.spans_epochs
    }

    /// Verifies the next chunk of the file. Records may span chunks.
    ///
    /// # Errors
    /// [`Fault`], naming the first invalid record.
    pub fn take(&mut self, part: &[u8]) -> Result<(), Fault> {
        self.take_records(part).map(drop)
    }

    /// Like `take`, and returns the verified records. There are none from the first unknown row on.
    ///
    /// # Errors
    /// As `take`.
    pub fn take_records(&mut self, part: &[u8]) -> Result<Vec<Record>, Fault> {
        let mut verified = Vec::new();
        for record in self.reader.take(part)? {
            self.verify_record(&record)?;
            verified.extend(self.unknown_from.is_none().then_some(record));
        }
        Ok(verified)
    }

    fn verify_record(&mut self, record: &Record) -> Result<(), Fault> {
        match record {
            Record::Row(row) => {
                self.restored |= self.head.is_none() && row.kind == Kind::Restored;
                self.verify_link(row.link())?;
                if self.unknown_from.is_none() && !self.skips_rules {
                    self.verify_row(row)?;
                }
            }
            Record::UnknownRow(link) => {
                self.verify_link(*link)?;
                self.unknown_from.get_or_insert(link.before.sequence);
            }
            Record::Checkpoint(checkpoint) => self.verify_checkpoint(checkpoint)?,
        }
        let checkpointed = self.trail.as_ref().map(Trail::cluster);
        if let Some(cluster) = checkpointed.or(self.approvals.cluster()) {
            let why = "the witness's signature is invalid for this cluster";
            let signatures = self.witness.verify_signatures(cluster);
            signatures.map_err(|sequence| Fault::Row { sequence, why })?;
        }
        Ok(())
    }

    /// Checks that a row continues the chain.
    fn verify_link(&mut self, link: Link) -> Result<(), Fault> {
        let sequence = link.before.sequence;
        let wrong = |why| Err(Fault::Row { sequence, why });
        if self.ended_at.is_some() {
            return wrong("it was added after the final checkpoint");
        }
        self.first_in_file.get_or_insert(sequence);
        match self.head {
            Some(head) if link.before != head => {
                return wrong("its hash does not link to the previous row: the chain is broken");
            }
            Some(_) => {}
            // The main line's first row has no predecessor.
            None if sequence == 0 && link.before != Head::default() => {
                return wrong("it is the first row, but refers to a previous one");
            }
            // A branch's trail starts at its boundary, so the first sequence number can be above 0.
            None => self.first = Some(sequence),
        }
        self.head = Some(link.after);
        self.rows += 1;
        Ok(())
    }

    fn verify_row(&mut self, row: &Row) -> Result<(), Fault> {
        let sequence = row.sequence;
        let wrong = |why| Err(Fault::Row { sequence, why });
        match &self.last {
            Some(last) if row.log < last.log && !(self.spans_epochs() && last.signed) => {
                return wrong("its log entry is older than the previous row's");
            }
            Some(last)
                if row.at < last.at
                    && !(last.repairs_clock || repairs_clock(row) || is_read(row)) =>
            {
                return wrong("its time is earlier than the previous row's");
            }
            Some(last) => self.log_restarted |= row.log < last.log,
            None => {}
        }
        let approved = self.approvals.verify_row(row);
        if let Err(why) = approved.and_then(|()| self.witness.verify_row(row)) {
            return wrong(why);
        }
        self.last = Some(LastRow {
            log: row.log,
            at: row.at,
            repairs_clock: repairs_clock(row),
            signed: false,
        });
        Ok(())
    }

    fn verify_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), Fault> {
        let head = self.head.unwrap_or_default();
        let wrong = |why| {
            Err(Fault::Checkpoint {
                sequence: head.sequence,
                why,
            })
        };
        let seen = &checkpoint.seen;
        if self.ended_at.is_some() {
            return wrong("it was added after the final checkpoint");
        }
        if !self.keys.is_empty() && !self.keys.iter().any(|key| checkpoint.signed_by(key)) {
            return wrong("it is not signed by a trusted key");
        }
        if seen.head != head {
            return wrong("it signs different rows from those in the file");
        }
        if !self.approvals.match_cluster(seen.trail.cluster()) {
            return wrong("earlier approvals are for a different cluster");
        }
        match &self.trail {
            Some(before) if self.is_later_epoch(before, &seen.trail) => self.log_restarted = false,
            Some(before) if *before != seen.trail => {
                return wrong("it belongs to a different trail");
            }
            Some(_) if self.log_restarted => {
                return wrong("log ids restart before it without a new epoch");
            }
            Some(_) | None => {}
        }
        match seen.claim {
            Claim::End => {}
            Claim::Export { first } if first == self.first_in_file.unwrap_or_default() => {
                self.ended_at = Some(seen.at);
            }
            Claim::Export { .. } => {
                return wrong("it signs a trail that starts at a different row");
            }
        }
        if self.trail.as_ref() != Some(&seen.trail) {
            self.epochs.extend(main_epoch(&seen.trail));
        }
        if let Some(last) = &mut self.last {
            last.signed = true;
        }
        self.trail = Some(seen.trail.clone());
        self.checkpoints += 1;
        Ok(())
    }

    fn is_later_epoch(&self, before: &Trail, now: &Trail) -> bool {
        let epochs = main_epoch(before).zip(main_epoch(now));
        self.spans_epochs()
            && before.cluster() == now.cluster()
            && epochs.is_some_and(|(before, now)| before < now)
    }

    /// Finishes verification and returns the summary.
    ///
    /// # Errors
    /// `CutShort` if the file is truncated, or else `NewerRow`.
    pub fn end(self) -> Result<ExportSummary, Fault> {
        match cut_short(&self.reader, self.ended_at.is_some(), self.rows) {
            Some(fault) => Err(fault),
            None => self.into_summary(),
        }
    }

    fn into_summary(self) -> Result<ExportSummary, Fault> {
        let summary = ExportSummary {
            trail: self.trail,
            rows: self.rows,
            first: self.first.unwrap_or_default(),
            restored: self.restored,
            epochs: self.epochs,
            head: self.head,
            approvals: self.approvals.count(),
            witness: self.witness.into_summary(),
            checkpoints: (!self.keys.is_empty()).then_some(self.checkpoints),
            ended_at: self.ended_at,
        };
        match self.unknown_from {
            Some(sequence) => Err(Fault::NewerRow {
                sequence,
                chain: Box::new(summary),
            }),
            None => Ok(summary),
        }
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests;
