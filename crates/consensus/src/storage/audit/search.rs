//! Reads a trail's rows, skipping those that the index rules out.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

use domain::audit::{Kind, Row, Verdict};
use domain::{AccountId, ParticipantId, UnixMs};

use super::index::Block;
use super::segment::{NextRow, RowReader, Segment};
use super::{Error, Trail};
use crate::runtime::locks::lock;

const BOOKMARKS_MAX: usize = 64;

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
    /// Only the rows that the access report reads. `participant` then also matches those that name
    /// no participant.
    pub access_only: bool,
    /// Only the rows for which [`is_cluster_event`] holds.
    pub cluster_events_only: bool,
    /// Searches backwards from the end of the range.
    pub newest_first: bool,
}

impl Selector {
    /// The rows that a search has yet to read at this position. Going backwards, the position is
    /// one past the next row, and starts at `u64::MAX`.
    #[must_use]
    pub fn remaining(&self, position: u64) -> Range<u64> {
        match self.newest_first {
            true => 0..position,
            false => position..u64::MAX,
        }
    }
}

/// Whether the row starts, ends or qualifies an event of the cluster's history, such as a takeover.
/// The index marks these rows, so raise its `FORMAT` when you add a released kind. Daily events, such
/// as the start of a session, are left out to keep the search short.
#[must_use]
pub fn is_cluster_event(row: &Row) -> bool {
    row.verdict == Verdict::Done
        && matches!(
            row.kind,
            Kind::Promoted
                | Kind::LossFound
                | Kind::SwitchStarted
                | Kind::SwitchDone
                | Kind::SwitchGivenUp
                | Kind::ProtectionDegraded
                | Kind::ProtectionRecovered
                | Kind::PolicySet
                | Kind::NodesChanged
                | Kind::Restored
                | Kind::SessionOpened
                | Kind::SessionAdopted
                | Kind::RolledOver
                | Kind::SessionAbandoned
                | Kind::SessionMissed
                | Kind::SessionWithdrawn
                | Kind::ShadowCancelled
                | Kind::DrillRecorded
                | Kind::OutageRecorded
        )
}

/// The file offsets of rows at which backward searches began to read. The open segment has no
/// index, so without them every read of its newest rows would skip through the whole file.
#[derive(Debug, Default)]
pub(super) struct Bookmarks(Mutex<BTreeMap<u64, u64>>);

impl Bookmarks {
    /// Returns the last known sequence number and offset from the block's start up to `sequence`.
    fn nearest(&self, block: &Block, sequence: u64) -> (u64, u64) {
        let known = lock(&self.0);
        let found = known.range(block.rows.start..=sequence).next_back();
        found.map_or((block.rows.start, block.offset), |(at, offset)| {
            (*at, *offset)
        })
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    fn insert(&self, sequence: u64, offset: u64) {
        let mut known = lock(&self.0);
        known.insert(sequence, offset);
        if known.len() > BOOKMARKS_MAX {
            known.pop_first();
        }
    }
}

/// One page of a search.
#[derive(Debug, Default)]
pub struct Candidates {
    /// Every matching row up to `next`, in the search's order. Rows that do not match are mixed in, so the
    /// caller must filter them out.
    pub rows: Vec<Row>,
    /// The position at which the search continues (see [`Selector::remaining`]); none once it has
    /// reached the end.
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
        if selector.newest_first {
            return self.search_backwards(range.start..end, selector, limit);
        }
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

    fn search_backwards(
        &self,
        range: Range<u64>,
        selector: &Selector,
        limit: usize,
    ) -> Result<Candidates, Error> {
        let (mut end, mut rows) = (range.end, Vec::new());
        for _ in 0..limit {
            let segment = self.segment_before(end);
            let is_in_range = |segment: &Segment| range.start < segment.head.sequence.min(end);
            let Some(segment) = segment.filter(is_in_range) else {
                return Ok(Candidates { rows, next: None });
            };
            for block in self.blocks(&segment, selector).into_iter().rev() {
                let block_end = block.rows.end.min(end);
                let room = u64::try_from(limit - rows.len()).unwrap_or(u64::MAX);
                let first = block.rows.start.max(range.start);
                let first = first.max(block_end.saturating_sub(room));
                if first >= block_end {
                    continue;
                }
                let read = self.read_block(&segment, &block, first..block_end)?;
                rows.extend(read.into_iter().rev());
                if rows.len() >= limit {
                    let next = Some(first);
                    return Ok(Candidates { rows, next });
                }
            }
            end = segment.first.max(range.start);
        }
        let next = Some(end);
        Ok(Candidates { rows, next })
    }

    fn read_block(
        &self,
        segment: &Segment,
        block: &Block,
        wanted: Range<u64>,
    ) -> Result<Vec<Row>, Error> {
        let mut file = RowReader::open(&self.0.line, &segment.path, segment.first)?;
        let (sequence, offset) = self.0.bookmarks.nearest(block, wanted.start);
        file.seek(sequence, offset)?;
        file.skip_to(wanted.start)?;
        self.0.bookmarks.insert(wanted.start, file.offset());
        let read = wanted.map(|_| match file.next()? {
            NextRow::Row(row) => Ok(*row),
            NextRow::End | NextRow::Torn => Err(file.cut_short()),
        });
        read.collect()
    }

    /// Returns the last segment that holds a row before this sequence number.
    fn segment_before(&self, sequence: u64) -> Option<Segment> {
        let inner = self.inner();
        let mut earlier = inner.segments.range(..sequence);
        let found = earlier.rfind(|(_, segment)| segment.has_rows());
        found.map(|(_, segment)| segment.clone())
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
