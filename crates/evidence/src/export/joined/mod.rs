//! Joins the parts of an audit trail into one chain: archives, exports and the live trail.
//!
//! Every part has the form of an export. The caller sorts the parts by their first record, and
//! passes each in chunks. [`TrailJoiner`] keeps only the end of the chain, so its memory does not
//! grow with the records. A part is verified on its own until it passes that end with the same hash.
//! That one hash shows that the overlap is identical, and from there on the part extends the chain.
//!
//! [`LinearTrail`] reads the chain record by record, and `dropped::TrailReader` finds its removals.

use std::collections::BTreeMap;
use std::ops::Range;

use credential::keys::checkpoint::{PublicKey, Trail};
use domain::ClusterId;
use domain::audit::{Head, Kind, Row};

pub use self::error::{PartError, TrailError};
pub use self::linear::{Hole, LinearTrail, RowSink, TrailExtent};
pub use self::spool::RowSpool;
use super::reader::PREFIX;
use super::{ExportSummary, ExportVerifier, Fault, Reader, Record, cut_short, is_read, main_epoch};

mod error;
mod linear;
mod spool;

/// The name of the main line.
pub const MAIN: &str = "main";
/// The name of a node's trail of reads.
pub(super) const READS: &str = "reads";
/// The most parts that one reader takes.
pub const PARTS_MAX: usize = 100_000;
/// The most warnings about single parts that one reader keeps.
pub(super) const WARNINGS_MAX: usize = 100;

/// Takes the parts of a trail, one after the other.
pub trait PartReader {
    /// Starts the next part. Errors and warnings use its name.
    fn begin_part(&mut self, name: &str);

    /// Consumes the part's next chunk. Records may span chunks.
    ///
    /// # Errors
    /// The first problem in the part.
    fn take(&mut self, chunk: &[u8]) -> Result<(), PartError>;

    /// Ends the part.
    ///
    /// # Errors
    /// If it does not fit the earlier parts.
    fn end_part(&mut self) -> Result<(), PartError>;
}

/// Whether a file that begins with these bytes claims to be an export, of any version.
#[must_use]
pub fn is_export(beginning: &[u8]) -> bool {
    beginning.starts_with(PREFIX)
}

/// The line of a part that starts with this record. A checkpoint confirms it later.
fn line_of(first: &Row) -> String {
    if first.kind == Kind::BranchStarted {
        first
            .subject_session()
            .map(|id| id.to_string())
            .unwrap_or_default()
    } else if is_read(first) {
        READS.to_owned()
    } else {
        MAIN.to_owned()
    }
}

/// One step of a joined trail.
#[derive(Debug)]
pub(super) enum Step {
    /// No part has these records. The chain starts again after them.
    Hole(Range<u64>),
    /// The chain's next record.
    Next(Record),
    /// A record that repeats the chain, contradicts it, or is of another line.
    Aside(Record),
}

/// How a part fitted the earlier ones.
#[derive(Debug)]
pub(super) struct PartEnd {
    /// The number after its last record.
    pub(super) end: u64,
    /// Whether it extended the chain.
    pub(super) is_joined: bool,
    /// The records that are missing before it.
    pub(super) hole: Option<Range<u64>>,
    /// Set if it contradicts the chain.
    pub(super) fork: Option<TrailError>,
    /// Set if it is truncated. Its whole records count.
    pub(super) cut: Option<Fault>,
}

/// The records since the last hole.
#[derive(Debug, Clone)]
struct Run {
    verifier: ExportVerifier,
    first: u64,
    /// The name of the part that extended it last.
    last_part: String,
    /// The number after each epoch's last signed record.
    epoch_ends: BTreeMap<u64, u64>,
}

impl Run {
    fn end(&self) -> Head {
        self.verifier.head.unwrap_or_default()
    }

    /// Whether a part that never passed the end of this run is on another chain. The hashes before
    /// the end are not kept. But chains fork only at a promotion, which the epochs show.
    fn is_contradicted_by(&self, part: &ExportVerifier) -> bool {
        let (Some(head), end) = (part.head, self.end()) else {
            return false;
        };
        if head.sequence >= end.sequence {
            return head != end;
        }
        let signed = part.ended_at.and(part.epochs.last());
        let Some((epoch, latest)) = signed.zip(self.verifier.epochs.last()) else {
            return false;
        };
        let outlasts_epoch = |epoch_end: &u64| *epoch_end < head.sequence;
        (epoch > latest && self.verifier.ended_at.is_some())
            || (epoch < latest && self.epoch_ends.get(epoch).is_some_and(outlasts_epoch))
    }
}

/// The part that is being read.
#[derive(Debug, Clone, Default)]
struct Part {
    name: String,
    reader: Reader,
    /// Verifies its records until it joins the run.
    alone: ExportVerifier,
    line: Option<String>,
    first: Option<u64>,
    rows: u64,
    is_joined: bool,
    hole: Option<Range<u64>>,
}

/// Verifies the parts of one line's trail, and tells new records from repeated ones.
#[derive(Debug, Clone)]
pub struct TrailJoiner {
    line: String,
    /// Every part and every run starts with a copy of this verifier.
    unused: ExportVerifier,
    /// The trail's cluster, and where its id came from.
    cluster: Option<(ClusterId, String)>,
    run: Option<Run>,
    part: Part,
    parts: usize,
}

impl TrailJoiner {
    /// Verifies the hash chain, and the checkpoints' signatures unless `keys` is empty. A record
    /// that breaks the two-person rule is still read, because it is the one that an investigation
    /// looks for.
    #[must_use]
    pub fn new(line: &str, keys: &[PublicKey]) -> Self {
        Self {
            line: line.to_owned(),
            unused: ExportVerifier {
                is_joined: true,
                skips_rules: true,
                ..ExportVerifier::trusting(keys)
            },
            cluster: None,
            run: None,
            part: Part::default(),
            parts: 0,
        }
    }

    /// Also verifies everything that [`ExportVerifier`] does. The operators' keys, the witness and
    /// the grants carry over from part to part. This remembers every approval and change request.
    #[must_use]
    pub fn checking_rules(mut self) -> Self {
        self.unused.skips_rules = false;
        self
    }

    /// Refuses the parts of any other cluster. Otherwise the first checkpoint names the cluster.
    #[must_use]
    pub fn for_cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some((cluster, "the known trail".to_owned()));
        self
    }

    /// The end of the chain so far.
    pub(super) fn head(&self) -> Option<Head> {
        self.run.as_ref().map(Run::end)
    }

    pub(super) fn part_name(&self) -> &str {
        &self.part.name
    }

    /// The line of the current part, as far as it is known.
    pub(super) fn part_line(&self) -> &str {
        self.part.line.as_deref().unwrap_or(&self.line)
    }

    pub(super) fn is_other_line(&self) -> bool {
        self.part_line() != self.line
    }

    /// Blames the current part.
    pub(super) fn error(&self, cause: impl Into<TrailError>) -> PartError {
        PartError {
            part: self.part.name.clone(),
            cause: cause.into(),
        }
    }

    pub(super) fn begin_part(&mut self, name: &str) {
        self.parts += 1;
        self.part = Part {
            name: name.to_owned(),
            alone: self.unused.clone(),
            ..Part::default()
        };
    }

    /// Returns the steps that the chunk completes. There are none from the first unknown row on.
    pub(super) fn take(&mut self, chunk: &[u8]) -> Result<Vec<Step>, PartError> {
        if self.parts > PARTS_MAX {
            let why = format!("at most {PARTS_MAX} files can be joined");
            return Err(self.error(TrailError::Unusable(why)));
        }
        let records = self.part.reader.take(chunk);
        let mut steps = Vec::new();
        for record in records.map_err(|fault| self.error(fault))? {
            let added = self.add(record, &mut steps);
            added.map_err(|cause| self.error(cause))?;
        }
        Ok(steps)
    }

    fn add(&mut self, record: Record, steps: &mut Vec<Step>) -> Result<(), TrailError> {
        match &record {
            Record::Row(row) => {
                if self.part.first.is_none() && self.part.line.is_none() {
                    self.part.line = Some(line_of(row));
                }
                let before = Head {
                    sequence: row.sequence,
                    hash: row.previous,
                };
                self.place(before, Some(row.kind), steps)?;
            }
            Record::UnknownRow(link) => self.place(link.before, None, steps)?,
            Record::Checkpoint(checkpoint) => self.check_trail(&checkpoint.seen.trail)?,
        }
        let Some(run) = self.run.as_mut().filter(|_| self.part.is_joined) else {
            self.part.alone.verify_record(&record)?;
            let is_known = self.part.alone.unknown_from.is_none();
            steps.extend(is_known.then_some(Step::Aside(record)));
            return Ok(());
        };
        run.verifier.verify_record(&record)?;
        if let Record::Checkpoint(checkpoint) = &record
            && let Some(epoch) = main_epoch(&checkpoint.seen.trail)
        {
            run.epoch_ends.insert(epoch, checkpoint.seen.head.sequence);
        }
        let is_known = run.verifier.unknown_from.is_none();
        steps.extend(is_known.then_some(Step::Next(record)));
        Ok(())
    }

    /// Decides whether the part joins the chain with the row that follows `before`. The kind of a
    /// newer row is not known.
    fn place(
        &mut self,
        before: Head,
        kind: Option<Kind>,
        steps: &mut Vec<Step>,
    ) -> Result<(), TrailError> {
        let is_first = self.part.first.is_none();
        let first = *self.part.first.get_or_insert(before.sequence);
        self.part.rows += 1;
        if self.part.is_joined || self.is_other_line() {
            return Ok(());
        }
        let Some(run) = &mut self.run else {
            // A restore and a branch start their trails at any number.
            let is_origin = matches!(kind, None | Some(Kind::Restored | Kind::BranchStarted));
            let origin = if is_origin { first } else { 0 };
            self.start_run(origin..first, steps);
            return Ok(());
        };
        let (end, alone) = (run.end(), &self.part.alone);
        // A restored cluster continues its backup's hashes, but is another cluster.
        if kind == Some(Kind::Restored) {
            return Ok(());
        }
        if is_first && first > end.sequence {
            self.start_run(end.sequence..first, steps);
        } else if is_first && first < run.first {
            return Err(TrailError::OutOfOrder(run.last_part.clone()));
        } else if before == end
            && alone.head.is_none_or(|head| head == end)
            && alone.ended_at.is_none()
        {
            run.verifier.continue_with(alone, first);
            run.last_part.clone_from(&self.part.name);
            self.part.is_joined = true;
        }
        Ok(())
    }

    /// Starts the chain with the current part, after the records that are `missing`.
    fn start_run(&mut self, missing: Range<u64>, steps: &mut Vec<Step>) {
        self.run = Some(Run {
            verifier: self.unused.clone(),
            first: missing.end,
            last_part: self.part.name.clone(),
            epoch_ends: BTreeMap::new(),
        });
        self.part.is_joined = true;
        self.part.hole = Some(missing).filter(|records| !records.is_empty());
        steps.extend(self.part.hole.clone().map(Step::Hole));
    }

    /// Comes before the check of the signature, whose message would not name the cause.
    fn check_trail(&mut self, trail: &Trail) -> Result<(), TrailError> {
        let (found, name) = (trail.cluster(), &self.part.name);
        let (expected, other) = self.cluster.get_or_insert_with(|| (found, name.clone()));
        if found != *expected {
            return Err(TrailError::OtherCluster {
                found,
                expected: *expected,
                other: other.clone(),
            });
        }
        let signed = trail.name();
        let line = self.part.line.get_or_insert_with(|| signed.to_owned());
        if line.as_str() != signed {
            return Err(TrailError::OtherLine(signed.to_owned()));
        }
        Ok(())
    }

    pub(super) fn end_part(&self) -> Result<PartEnd, PartError> {
        let part = &self.part;
        let joined = self.run.as_ref().filter(|_| part.is_joined);
        let verifier = joined.map_or(&part.alone, |run| &run.verifier);
        let cut = cut_short(&part.reader, verifier.ended_at.is_some(), part.rows);
        // An unknown row may be the one that matters, so the rows before it are not enough.
        if let (Some(sequence), Some(_)) = (verifier.unknown_from, &cut) {
            return Err(self.error(TrailError::UnknownRecord(format!("record {sequence}"))));
        }
        if verifier.unknown_from.is_some() {
            let summary = verifier.clone().into_summary();
            summary.map_err(|fault| self.error(fault))?;
        }
        let passed_by = self
            .run
            .as_ref()
            .filter(|_| !part.is_joined && !self.is_other_line());
        let contradicted = passed_by.filter(|run| run.is_contradicted_by(&part.alone));
        Ok(PartEnd {
            end: verifier.head.unwrap_or_default().sequence,
            is_joined: part.is_joined,
            hole: part.hole.clone(),
            fork: contradicted.map(|run| TrailError::Fork(run.last_part.clone())),
            cut,
        })
    }

    /// Describes the records since the last hole.
    fn summary(&self) -> Option<ExportSummary> {
        self.run.as_ref()?.verifier.clone().into_summary().ok()
    }
}
