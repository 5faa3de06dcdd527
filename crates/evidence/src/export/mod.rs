//! The audit export format and its offline verification.
//!
//! With the public key, anyone can check that no record was changed, removed, reordered or added. A
//! file starts with [`BEGINNING`]. Each record is a type letter, a four-byte big-endian length and
//! the content in the stored encoding.
//!
//! A file that spans promotions starts with [`BEGINNING_WITH_EPOCHS`]. Its rows are still one
//! chain. Each earlier epoch ends with a checkpoint, after which log ids restart.

use domain::audit::{Head, Kind, Row, Verdict};
use domain::primitives::encoding;
use domain::{LineId, LogId, UnixMs};

pub mod access_report;
mod acts;
mod approvals;
pub mod dropped;
mod witness;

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
    #[error("the file is not an audit export, or is from a newer version")]
    NotAnExport,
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
    /// The files of a joined trail leave out these rows.
    #[error("an archive is missing: no file has records {first} to {last}")]
    Missing {
        /// The first missing row.
        first: u64,
        /// The last missing row.
        last: u64,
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

/// A decoded record of an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A row.
    Row(Box<Row>),
    /// A checkpoint.
    Checkpoint(Box<Checkpoint>),
}

/// An incremental parser that splits an export into records.
#[derive(Debug, Clone, Default)]
pub struct Reader {
    pending: Vec<u8>,
    begun: bool,
    spans_epochs: bool,
    records: u64,
    bytes: u64,
}

impl Reader {
    /// Consumes the next chunk of the file, and returns the records that it completes.
    ///
    /// # Errors
    /// `NotAnExport` or `Unreadable`.
    pub fn take(&mut self, part: &[u8]) -> Result<Vec<Record>, Fault> {
        self.pending.extend_from_slice(part);
        let mut used = 0;
        if !self.begun {
            let known = self.pending.len().min(BEGINNING.len());
            let begins = |with: &[u8]| self.pending.get(..known) == with.get(..known);
            self.spans_epochs = !begins(BEGINNING);
            if self.spans_epochs && !begins(BEGINNING_WITH_EPOCHS) {
                return Err(Fault::NotAnExport);
            }
            if known < BEGINNING.len() {
                return Ok(Vec::new());
            }
            self.begun = true;
            used = known;
        }
        let mut found = Vec::new();
        while let Some((record, length)) = self.next(used)? {
            found.push(record);
            used += length;
            self.records += 1;
        }
        self.pending.drain(..used);
        self.bytes += u64::try_from(used).unwrap_or(u64::MAX);
        Ok(found)
    }

    fn next(&self, from: usize) -> Result<Option<(Record, usize)>, Fault> {
        let unreadable = |why: &dyn std::fmt::Display| Fault::Unreadable {
            number: self.records + 1,
            why: why.to_string(),
        };
        let Some((kind, rest)) = self.pending.get(from..).and_then(<[u8]>::split_first) else {
            return Ok(None);
        };
        let Some((length, rest)) = rest.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if length > RECORD_BYTES_MAX {
            return Err(unreadable(&format_args!("it has {length} bytes")));
        }
        let Some(content) = rest.get(..length) else {
            return Ok(None);
        };
        let (record, canonical) = match *kind {
            ROW => {
                let row: Row = encoding::decode(content).map_err(|error| unreadable(&error))?;
                let canonical = encoding::encode(&row);
                (Record::Row(Box::new(row)), canonical)
            }
            CHECKPOINT => {
                let checkpoint: Checkpoint =
                    encoding::decode(content).map_err(|error| unreadable(&error))?;
                let canonical = encoding::encode(&checkpoint);
                (Record::Checkpoint(Box::new(checkpoint)), canonical)
            }
            other => return Err(unreadable(&format_args!("its kind is {other}"))),
        };
        // Hashes and signatures cover the decoded content, so only its canonical encoding is valid.
        if canonical != content {
            return Err(unreadable(&"its encoding is not canonical"));
        }
        Ok(Some((record, 1 + LENGTH_BYTES + length)))
    }

    /// The file offset at which the last complete record ends.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the input so far ends inside a record or inside the file's header.
    #[must_use]
    pub fn torn(&self) -> bool {
        !self.begun || !self.pending.is_empty()
    }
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
    /// Whether the files must add up to the cluster's whole trail.
    is_joined: bool,
    restored: bool,
    /// The epochs that checkpoints have named, in order.
    epochs: Vec<u64>,
    /// Whether log ids have restarted. If so, the next checkpoint must name a later epoch.
    log_restarted: bool,
    last: Option<LastRow>,
    rows: u64,
    checkpoints: u64,
    ended_at: Option<UnixMs>,
    approvals: ApprovalVerifier,
    witness: WitnessVerifier,
}

#[derive(Debug, Clone)]
struct LastRow {
    head: Head,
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

    /// Like `trusting`, for a main line's archives followed by an export. Together they must hold
    /// every row since the cluster began. Call `next_file` after each archive.
    #[must_use]
    pub fn joining(keys: &[PublicKey]) -> Self {
        Self {
            is_joined: true,
            ..Self::trusting(keys)
        }
    }

    /// Ends one file. The operators' keys, the witness and the grants carry over to the next.
    ///
    /// # Errors
    /// `CutShort` if the file is truncated.
    pub fn next_file(&mut self) -> Result<(), Fault> {
        self.check_complete()?;
        (self.reader, self.first_in_file, self.ended_at) = (Reader::default(), None, None);
        Ok(())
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

    /// Like `take`, and returns the verified records.
    ///
    /// # Errors
    /// As `take`.
    pub fn take_records(&mut self, part: &[u8]) -> Result<Vec<Record>, Fault> {
        let records = self.reader.take(part)?;
        for record in &records {
            match record {
                Record::Row(row) => self.verify_row(row)?,
                Record::Checkpoint(checkpoint) => self.verify_checkpoint(checkpoint)?,
            }
            let checkpointed = self.trail.as_ref().map(Trail::cluster);
            if let Some(cluster) = checkpointed.or(self.approvals.cluster()) {
                let why = "the witness's signature is invalid for this cluster";
                let verified = self.witness.verify_signatures(cluster);
                verified.map_err(|sequence| Fault::Row { sequence, why })?;
            }
        }
        Ok(records)
    }

    fn verify_row(&mut self, row: &Row) -> Result<(), Fault> {
        let wrong = |why| {
            Err(Fault::Row {
                sequence: row.sequence,
                why,
            })
        };
        if self.ended_at.is_some() {
            return wrong("it was added after the final checkpoint");
        }
        if self.first_in_file.is_none() {
            self.first_in_file = Some(row.sequence);
            let first = self.last.as_ref().map_or(0, |last| last.head.sequence);
            let is_origin = self.last.is_none() && row.kind == Kind::Restored;
            if self.is_joined && first < row.sequence && !is_origin {
                return Err(Fault::Missing {
                    first,
                    last: row.sequence - 1,
                });
            }
        }
        match &self.last {
            Some(last) if !row.follows(&last.head) => {
                return wrong("its hash does not link to the previous row: the chain is broken");
            }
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
            // The main line's first row has no predecessor.
            None if row.sequence == 0 && !row.follows(&Head::default()) => {
                return wrong("it is the first row, but refers to a previous one");
            }
            // A branch's trail starts at its boundary, so the first sequence number can be above 0.
            None => {
                self.first = Some(row.sequence);
                self.restored = row.kind == Kind::Restored;
            }
        }
        let approved = self.approvals.verify_row(row);
        if let Err(why) = approved.and_then(|()| self.witness.verify_row(row)) {
            return wrong(why);
        }
        self.last = Some(LastRow {
            head: row.head(),
            log: row.log,
            at: row.at,
            repairs_clock: repairs_clock(row),
            signed: false,
        });
        self.rows += 1;
        Ok(())
    }

    fn verify_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), Fault> {
        let head = self.last.as_ref().map(|last| last.head).unwrap_or_default();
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

    fn check_complete(&self) -> Result<(), Fault> {
        let cut = |why| {
            Err(Fault::CutShort {
                rows: self.rows,
                why,
            })
        };
        if self.reader.torn() {
            return cut("the file ends within a record");
        }
        if self.ended_at.is_none() {
            return cut("the final checkpoint is missing");
        }
        Ok(())
    }

    /// Finishes verification and returns the summary.
    ///
    /// # Errors
    /// `CutShort` if the file is truncated.
    pub fn end(self) -> Result<ExportSummary, Fault> {
        self.check_complete()?;
        Ok(ExportSummary {
            trail: self.trail,
            rows: self.rows,
            first: self.first.unwrap_or_default(),
            restored: self.restored,
            epochs: self.epochs,
            head: self.last.map(|last| last.head),
            approvals: self.approvals.count(),
            witness: self.witness.into_summary(),
            checkpoints: (!self.keys.is_empty()).then_some(self.checkpoints),
            ended_at: self.ended_at,
        })
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests;
