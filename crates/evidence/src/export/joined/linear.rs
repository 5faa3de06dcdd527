//! Reads a joined trail as one sequence of records, each once and in order.

use std::ops::Range;

use domain::UnixMs;
use domain::audit::Row;

use super::{PartError, PartReader, Step, TrailError, TrailJoiner, WARNINGS_MAX};
use crate::export::{ExportSummary, Record};

/// Consumes the records of a trail. It must not act on them until the last part has ended, because
/// a later hash or signature can show that they were altered.
pub trait RowSink {
    /// Takes the next record.
    ///
    /// # Errors
    /// The reason why it cannot go on.
    fn add(&mut self, row: &Row) -> Result<(), String>;

    /// Notes that the next record comes after these, which no part has.
    fn skip(&mut self, _missing: Range<u64>) {}
}

/// For a caller that only verifies.
impl RowSink for () {
    fn add(&mut self, _: &Row) -> Result<(), String> {
        Ok(())
    }
}

/// Records that no part has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hole {
    /// Their numbers.
    pub records: Range<u64>,
    /// The time of the record before them, if there is one.
    pub after: Option<UnixMs>,
    /// The time of the record after them.
    pub before: Option<UnixMs>,
    /// The part that follows them.
    pub next_part: String,
}

impl Hole {
    /// The error of a caller that needs these records.
    #[must_use]
    pub fn error(&self) -> PartError {
        PartError {
            part: self.next_part.clone(),
            cause: TrailError::Missing {
                first: self.records.start,
                last: self.records.end.saturating_sub(1),
            },
        }
    }
}

/// The records that the parts so far cover.
#[derive(Debug, Clone, Default)]
pub struct TrailExtent {
    /// The missing records, in order.
    pub holes: Vec<Hole>,
    /// The number of the first record.
    pub first: Option<u64>,
    /// The number after the last record.
    pub end: u64,
    /// The number after the latest part's last record. If it is `end`, that part's last hash covers
    /// the whole chain since the last hole.
    pub part_end: u64,
    /// The time of the last record.
    pub last_at: Option<UnixMs>,
    /// The truncated parts. Their whole records were read.
    pub truncated: Vec<PartError>,
    /// Set if the last record is from a truncated part, so that later ones are lost.
    pub cut_end: Option<PartError>,
    /// The parts of other lines.
    pub skipped: Vec<PartError>,
}

impl TrailExtent {
    /// Whether a checkpoint follows every record. A truncated part may have none, so anybody could
    /// have written it, unless a whole part continues its chain.
    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.truncated.is_empty() || (self.holes.is_empty() && self.cut_end.is_none())
    }

    /// Names each part that was truncated or skipped.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let truncated = self.truncated.iter().map(ToString::to_string);
        let skipped = self.skipped.iter().map(|part| format!("ignored {part}"));
        truncated.chain(skipped).collect()
    }
}

/// Passes each record of the parts to a sink. Parts that contradict each other are an error.
#[derive(Debug, Clone)]
pub struct LinearTrail<S> {
    joiner: TrailJoiner,
    sink: S,
    extent: TrailExtent,
}

impl<S: RowSink> LinearTrail<S> {
    /// Starts a trail without parts.
    #[must_use]
    pub fn new(joiner: TrailJoiner, sink: S) -> Self {
        Self {
            joiner,
            sink,
            extent: TrailExtent::default(),
        }
    }

    /// The sink.
    #[must_use]
    pub fn sink(&self) -> &S {
        &self.sink
    }

    /// The records that the parts so far cover.
    #[must_use]
    pub fn extent(&self) -> &TrailExtent {
        &self.extent
    }

    /// Describes the records since the last hole; `None` if there are none.
    #[must_use]
    pub fn summary(&self) -> Option<ExportSummary> {
        self.joiner.summary()
    }

    /// Returns the sink, and what it has seen.
    #[must_use]
    pub fn finish(self) -> (S, TrailExtent) {
        (self.sink, self.extent)
    }

    fn add(&mut self, row: &Row) -> Result<(), PartError> {
        if let Some(hole) = self.extent.holes.last_mut() {
            hole.before.get_or_insert(row.at);
        }
        self.extent.first.get_or_insert(row.sequence);
        self.extent.end = row.sequence.saturating_add(1);
        self.extent.last_at = Some(row.at);
        let added = self.sink.add(row);
        added.map_err(|why| self.joiner.error(TrailError::Unusable(why)))
    }
}

impl<S: RowSink> PartReader for LinearTrail<S> {
    fn begin_part(&mut self, name: &str) {
        self.joiner.begin_part(name);
    }

    fn take(&mut self, chunk: &[u8]) -> Result<(), PartError> {
        for step in self.joiner.take(chunk)? {
            match step {
                Step::Hole(records) => {
                    self.sink.skip(records.clone());
                    self.extent.holes.push(Hole {
                        records,
                        after: self.extent.last_at,
                        before: None,
                        next_part: self.joiner.part_name().to_owned(),
                    });
                }
                Step::Next(Record::Row(row)) => self.add(&row)?,
                Step::Next(Record::Checkpoint(_) | Record::UnknownRow(_)) | Step::Aside(_) => {}
            }
        }
        Ok(())
    }

    fn end_part(&mut self) -> Result<(), PartError> {
        let part = self.joiner.end_part()?;
        if let Some(fork) = part.fork {
            return Err(self.joiner.error(fork));
        }
        if self.joiner.is_other_line() {
            let line = TrailError::OtherLine(self.joiner.part_line().to_owned());
            self.extent.skipped.push(self.joiner.error(line));
            self.extent.skipped.truncate(WARNINGS_MAX);
            return Ok(());
        }
        self.extent.part_end = part.end;
        let cut = part.cut.map(|fault| self.joiner.error(fault));
        // A whole part may end exactly where a truncated one did.
        if part.is_joined || (cut.is_none() && part.end == self.extent.end) {
            self.extent.cut_end.clone_from(&cut);
        }
        self.extent.truncated.extend(cut);
        self.extent.truncated.truncate(WARNINGS_MAX);
        Ok(())
    }
}
