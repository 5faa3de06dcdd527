//! Reads a trail's rows, skipping those that the index rules out.

use std::ops::Range;

use domain::audit::Row;
use domain::{AccountId, ParticipantId, UnixMs};

use super::index::Block;
use super::segment::{NextRow, RowReader, Segment};
use super::{Error, Trail};

/// The search conditions that the index supports. A row must meet all that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    /// The row's account.
    pub account: Option<AccountId>,
    /// The row's participant.
    pub participant: Option<ParticipantId>,
    /// The earliest time, inclusive.
    pub from: Option<UnixMs>,
    /// The latest time, exclusive.
    pub until: Option<UnixMs>,
}

/// One page of a search.
#[derive(Debug, Default)]
pub struct Candidates {
    /// Every matching row before `next`, in order. Rows that do not match are mixed in, so the
    /// caller must filter them out.
    pub rows: Vec<Row>,
    /// The sequence number at which the search continues; none once it has reached the end.
    pub next: Option<u64>,
}

impl Trail {
    /// Returns at most `rows_max` stored rows of the range, in order. Blocks.
    ///
    /// # Errors
    /// `Damaged`, naming the file and row.
    pub fn rows(&self, range: Range<u64>, rows_max: usize) -> Result<Vec<Row>, Error> {
        Ok(self.search(range, &Selector::default(), rows_max)?.rows)
    }

    /// Searches the stored rows of the range. It reads at most `limit` rows from at most `limit`
    /// segments. Segments that the index does not cover are scanned. Blocks.
    ///
    /// # Errors
    /// `Damaged`, naming file and row.
    pub fn search(
        &self,
        range: Range<u64>,
        selector: &Selector,
        limit: usize,
    ) -> Result<Candidates, Error> {
        // Rows that are appended during the search are left out.
        let end = range.end.min(self.head().sequence);
        let (mut at, mut rows) = (range.start, Vec::new());
        for _ in 0..limit {
            let segment = self.segment_from(at);
            let Some(segment) = segment.filter(|segment| segment.first.max(at) < end) else {
                return Ok(Candidates { rows, next: None });
            };
            for block in self.blocks(&segment, selector) {
                let wanted = block.rows.start.max(at)..block.rows.end.min(end);
                if wanted.is_empty() {
                    continue;
                }
                let mut file = RowReader::open(&self.0.line, &segment.path, segment.first)?;
                file.seek(block.rows.start, block.offset)?;
                file.skip_to(wanted.start)?;
                for sequence in wanted {
                    match file.next()? {
                        NextRow::Row(row) => rows.push(*row),
                        NextRow::End | NextRow::Torn => return Err(file.cut_short()),
                    }
                    if rows.len() >= limit {
                        let next = Some(sequence + 1);
                        return Ok(Candidates { rows, next });
                    }
                }
            }
            // The range can end inside a segment, as it does where a promotion ended an epoch.
            at = segment.head.sequence.min(end);
        }
        let next = Some(at);
        Ok(Candidates { rows, next })
    }

    /// The parts of a segment that a search must read.
    fn blocks(&self, segment: &Segment, selector: &Selector) -> Vec<Block> {
        if let Some(index) = &self.0.index
            && *selector != Selector::default()
            && self.segment_from(segment.head.sequence).is_some()
            && !self.0.unindexed.contains(segment.first)
        {
            match index.blocks(&self.0.line, segment, selector) {
                Some(blocks) => return blocks,
                None => self.0.unindexed.add(segment.first),
            }
        }
        let rows = segment.first..segment.head.sequence;
        vec![Block { rows, offset: 0 }]
    }

    /// Returns the segment that holds this row, or else the next segment.
    pub(super) fn segment_from(&self, sequence: u64) -> Option<Segment> {
        let inner = self.inner();
        let before = inner.segments.range(..=sequence).next_back();
        let holding = before.filter(|(_, segment)| sequence < segment.head.sequence);
        let mut later = inner.segments.range(sequence..);
        let found = holding.or_else(|| later.find(|(_, segment)| segment.has_rows()));
        found.map(|(_, segment)| segment.clone())
    }
}
