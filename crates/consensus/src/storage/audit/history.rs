//! The main line's audit history across epochs.
//!
//! Each epoch has its own trail. Its first row holds the hash of the last row that the promotion
//! kept from the previous epoch, so following the hashes backwards gives the history. Any later
//! rows of the previous epoch were dropped by the promotion, and are not part of the history.

use std::ops::Range;

use domain::LineRef;
use domain::audit::{Head, Row};

use super::{Candidates, Error, Selector, Trail, Trails};
use crate::storage::FIRST_EPOCH;

/// The rows that an earlier epoch contributes to the history.
#[derive(Debug, Clone)]
pub struct EpochSpan {
    /// The main line of that epoch.
    pub line: LineRef,
    /// The position in the hash chain just before the first row that this node stores of the epoch.
    pub start: Head,
    /// The position in the hash chain just after the last row that the next promotion kept.
    pub end: Head,
    trail: Trail,
}

/// The part of the main line's history that this node stores.
#[derive(Debug, Clone)]
pub struct MainHistory {
    /// The position in the hash chain just before the first row that nodes must store. It is past
    /// row 0 after a restore from a backup, and once rows are archived.
    pub origin: Head,
    /// Earlier epochs, oldest first. They form one chain that ends at `current_start`.
    pub earlier: Vec<EpochSpan>,
    /// The main line of the current epoch.
    pub current: LineRef,
    /// The position in the hash chain just before the current epoch's first row.
    pub current_start: Head,
    /// Why an earlier epoch's trail cannot be read, if that cuts the history short.
    pub damage: Option<String>,
    trail: Trail,
}

impl MainHistory {
    /// Follows the chain back from the current epoch as far as the stored rows reach. Blocks.
    pub(crate) fn trace(
        trails: &Trails,
        origin: Head,
        current: LineRef,
        current_start: Head,
    ) -> Result<Self, Error> {
        let mut history = Self {
            origin,
            earlier: Vec::new(),
            trail: trails.for_line(&current)?,
            current,
            current_start,
            damage: None,
        };
        for line in history.lines_before(history.current.epoch) {
            if history.missing_prefix().is_none() {
                break;
            }
            if let Err(error) = history.extend(trails, line) {
                history.damage = Some(error.to_string());
                break;
            }
        }
        Ok(history)
    }

    fn extend(&mut self, trails: &Trails, line: LineRef) -> Result<(), Error> {
        if !trails.has(&line) {
            return Ok(());
        }
        let (trail, end) = (trails.for_line(&line)?, self.start());
        if let Some(start) = trail.run_leading_to(&end)? {
            let span = EpochSpan {
                line,
                start: self.not_before_origin(start),
                end,
                trail,
            };
            self.earlier.insert(0, span);
        }
        Ok(())
    }

    /// The main lines of the epochs below `epoch`, newest first.
    fn lines_before(&self, epoch: u64) -> Vec<LineRef> {
        let line = |epoch| LineRef {
            epoch,
            ..self.current.clone()
        };
        (FIRST_EPOCH..epoch).rev().map(line).collect()
    }

    /// The main lines whose trails may hold the row just before the oldest stored row, newest
    /// first.
    pub(crate) fn candidates_for_prefix(&self) -> Vec<LineRef> {
        let oldest = self.earlier.first();
        self.lines_before(oldest.map_or(self.current.epoch, |span| span.line.epoch + 1))
    }

    /// The position in the hash chain just before the oldest row of the stored history.
    #[must_use]
    pub fn start(&self) -> Head {
        let oldest = self.earlier.first();
        self.not_before_origin(oldest.map_or(self.current_start, |span| span.start))
    }

    /// Hides archived rows that are still stored, so that all nodes return the same history.
    fn not_before_origin(&self, start: Head) -> Head {
        std::cmp::max_by_key(self.origin, start, |head| head.sequence)
    }

    /// The rows of earlier epochs that this node lacks.
    #[must_use]
    pub fn missing_prefix(&self) -> Option<Range<u64>> {
        Some(self.origin.sequence..self.start().sequence).filter(|rows| !rows.is_empty())
    }

    /// The rows of the current epoch that this node lacks, because it installed a snapshot.
    #[must_use]
    pub fn missing_in_current(&self) -> Vec<Range<u64>> {
        self.trail.missing()
    }

    /// The number of rows that this node stores.
    #[must_use]
    pub fn stored_count(&self) -> u64 {
        let earlier = self.earlier.iter().map(|span| (span.start, span.end));
        let runs = earlier.chain(self.trail.runs());
        runs.map(|(start, end)| {
            end.sequence
                .saturating_sub(self.not_before_origin(start).sequence)
        })
        .sum()
    }

    /// The sequence number at which `epoch` ends in the history. If this node does not store that
    /// epoch, returns the start of the oldest stored epoch.
    #[must_use]
    pub fn end_of_epoch(&self, epoch: u64) -> u64 {
        let next = self.earlier.iter().find(|span| span.line.epoch > epoch);
        next.map_or(self.current_start, |span| span.start).sequence
    }

    /// Returns at most `rows_max` stored rows, in order, starting at `from`. Blocks.
    pub(crate) fn rows(&self, from: u64, rows_max: usize) -> Result<Vec<Row>, Error> {
        Ok(self.search(from, &Selector::default(), rows_max)?.rows)
    }

    /// As [`Trail::search`], across all epochs. Blocks.
    pub(crate) fn search(
        &self,
        from: u64,
        selector: &Selector,
        limit: usize,
    ) -> Result<Candidates, Error> {
        let mut found = Candidates::default();
        let earlier = self.earlier.iter();
        let earlier = earlier.map(|span| (&span.trail, span.start.sequence..span.end.sequence));
        let current = (
            &self.trail,
            self.not_before_origin(self.current_start).sequence..u64::MAX,
        );
        let mut epochs: Vec<_> = earlier.chain([current]).collect();
        if selector.newest_first {
            epochs.reverse();
        }
        let remaining = selector.remaining(from);
        for (trail, range) in epochs {
            let wanted = remaining.start.max(range.start)..remaining.end.min(range.end);
            if !wanted.is_empty() && found.next.is_none() {
                let more = trail.search(wanted, selector, limit - found.rows.len())?;
                found.rows.extend(more.rows);
                found.next = more.next;
            }
        }
        Ok(found)
    }
}

/// Stores rows of an earlier epoch. The caller has verified that their hashes lead to the stored
/// history. Blocks.
///
/// A node that missed a promotion can hold different rows with the same sequence numbers. Its trail
/// is then moved aside, and the rows go into a new trail.
pub(crate) fn store_earlier(trails: &Trails, line: &LineRef, rows: &[Row]) -> Result<(), Error> {
    let Some(last) = rows.last() else {
        return Ok(());
    };
    let fill = || {
        let trail = trails.for_line(line)?;
        trail.skip_to(last.head());
        let mut gaps = trail.missing().into_iter();
        let gap = gaps.find(|gap| gap.contains(&last.sequence));
        let stored =
            rows.partition_point(|row| gap.as_ref().is_some_and(|gap| row.sequence < gap.start));
        trail.fill(rows.split_at(stored).1)
    };
    match fill() {
        Err(error @ Error::ChainMismatch { .. }) => {
            let kept = trails.set_aside(line)?;
            tracing::warn!(%error, kept = %kept.display(), "set aside a diverged audit trail");
            fill()
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::audit::tests::rows;
    use crate::storage::sample;

    fn line(epoch: u64) -> LineRef {
        LineRef {
            epoch,
            ..sample::main_line()
        }
    }

    fn write(trails: &Trails, epoch: u64, rows: &[Row]) {
        let trail = trails.for_line(&line(epoch)).unwrap();
        let start = Head {
            sequence: rows[0].sequence,
            hash: rows[0].previous,
        };
        trail.begin_at(start).unwrap();
        trail.append(rows).unwrap();
    }

    /// Returns a copy of `rows` whose hash chain diverges from index `at`.
    fn diverged(rows: &[Row], at: usize) -> Vec<Row> {
        let mut rows = rows.to_vec();
        for index in at..rows.len() {
            rows[index].by = "dropped".to_owned();
            rows[index].previous = rows[index - 1].hash();
        }
        rows
    }

    fn trace(trails: &Trails, epoch: u64, after: &Row) -> MainHistory {
        MainHistory::trace(trails, Head::default(), line(epoch), after.head()).unwrap()
    }

    #[test]
    fn audit_history_spans_epochs_and_omits_rows_that_a_promotion_discarded() {
        let folder = tempfile::tempdir().unwrap();
        let (trails, all) = (Trails::new(folder.path()), rows(12));
        write(&trails, 1, &diverged(&all, 4)[..7]);
        // Epoch 2 wrote no row.
        write(&trails, 3, &all[4..9]);
        write(&trails, 4, &all[9..]);
        let history = trace(&trails, 4, &all[8]);
        assert_eq!(history.missing_prefix(), None);
        assert_eq!(history.rows(0, 100).unwrap(), all);
        assert_eq!(history.rows(3, 7).unwrap(), all[3..10]);
        assert_eq!(history.stored_count(), 12);
        assert_eq!([1, 2, 3].map(|at| history.end_of_epoch(at)), [4, 4, 9]);
    }

    #[test]
    fn audit_rows_of_an_earlier_epoch_are_reported_missing_until_they_are_copied() {
        let folder = tempfile::tempdir().unwrap();
        let (trails, all) = (Trails::new(folder.path()), rows(10));
        write(&trails, 1, &all[..2]);
        write(&trails, 2, &all[8..]);
        let history = trace(&trails, 2, &all[7]);
        assert_eq!(history.missing_prefix(), Some(0..8));
        assert_eq!(history.rows(0, 100).unwrap(), all[8..]);
        store_earlier(&trails, &line(1), &all[5..8]).unwrap();
        assert_eq!(trace(&trails, 2, &all[7]).missing_prefix(), Some(0..5));
        // The node restarts in the middle of the copy.
        let trails = Trails::new(folder.path());
        store_earlier(&trails, &line(1), &all[..5]).unwrap();
        assert_eq!(trace(&trails, 2, &all[7]).rows(0, 100).unwrap(), all);
    }

    #[test]
    fn local_audit_trail_that_diverged_from_the_cluster_is_archived_and_replaced() {
        for local_rows in [5, 6, 9] {
            let folder = tempfile::tempdir().unwrap();
            let (trails, all) = (Trails::new(folder.path()), rows(10));
            write(&trails, 1, &diverged(&all, 3)[..local_rows]);
            write(&trails, 2, &all[6..]);
            assert_eq!(trace(&trails, 2, &all[5]).missing_prefix(), Some(0..6));
            store_earlier(&trails, &line(1), &all[..6]).unwrap();
            assert_eq!(trace(&trails, 2, &all[5]).rows(0, 100).unwrap(), all);
            let folders = std::fs::read_dir(folder.path().join("audit")).unwrap();
            assert_eq!(folders.count(), 3, "the diverged rows are kept");
        }
    }
}
