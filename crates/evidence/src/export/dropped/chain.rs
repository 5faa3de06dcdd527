//! Links a file's records to the known chain, and collects the items of the dropped ones.
//!
//! A feed repeats records, forks at each branch and promotion, and does not order its lines. So
//! records are first joined into segments, and the segments are linked at the end.

use std::collections::{BTreeSet, HashMap};

use domain::audit::{Head, Kind, RepeatReason, Row, Verdict};
use domain::primitives::encoding;
use domain::removal::ItemCollector;
use domain::removal::ledger::Cause;
use domain::{Digest, UnixMs};

use super::changes::NewestChanges;
use super::settlement::SettlementTracker;
use super::{DroppedRemovals, KnownChain, MAIN, TrailError};

/// Maximum number of a feed's records after the known head. An export has no such limit.
const RECORDS_MAX: usize = 20_000_000;
const SEGMENTS_MAX: usize = 100_000;
/// Maximum size of the records that become items.
const ITEM_BYTES_MAX: usize = 512 << 20;

/// Consecutive records of one line and epoch.
struct Segment {
    line: String,
    start: Head,
    end: Head,
    /// Whether it starts the line that replaced the dropped one.
    is_successor: bool,
    /// Whether it starts with a promotion that dropped the backup's own head.
    is_early_fork: bool,
    /// Whether it belongs to a branch whose removals the known chain cannot have.
    is_unsettled: bool,
    items: ItemCollector,
}

pub(super) struct ChainForest {
    known: KnownChain,
    has_head: bool,
    /// The end of the exports that continue the known head. A feed may start anywhere before it.
    exported: Option<Head>,
    /// Whether a record ends or follows those exports.
    meets_exports: bool,
    has_successor: bool,
    segments: Vec<Segment>,
    /// Each record's segment, by `short` hash.
    seen: HashMap<u64, usize>,
    item_bytes: usize,
    /// By the index of their segment.
    changes: NewestChanges,
    settlement: SettlementTracker,
    /// The number of the first record that no checkpoint signs.
    signed_end: u64,
    covered_until: UnixMs,
}

/// Saves memory. A forged collision gains nothing, because a feed is not signed anyway.
fn short(hash: Digest) -> u64 {
    u64::from_le_bytes(hash.0.first_chunk().copied().unwrap_or_default())
}

impl ChainForest {
    pub(super) fn new(mut known: KnownChain) -> Self {
        known.earlier.insert(known.head.hash);
        Self {
            known,
            has_head: false,
            exported: None,
            meets_exports: false,
            has_successor: false,
            segments: Vec::new(),
            seen: HashMap::new(),
            item_bytes: 0,
            changes: NewestChanges::default(),
            settlement: SettlementTracker::default(),
            signed_end: 0,
            covered_until: UnixMs(0),
        }
    }

    /// For a feed whose older files are gone. The exports that end at `exported` replace them.
    pub(super) fn after_exports(known: KnownChain, exported: Option<Head>) -> Self {
        Self {
            exported: exported.filter(|end| end.sequence > known.head.sequence),
            ..Self::new(known)
        }
    }

    /// Whether none of the records so far can have been dropped.
    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Whether only one branch's records count.
    pub(super) fn is_for_branch(&self) -> bool {
        self.known.cause == Cause::Branch
    }

    /// Adds an export's record. An export is one chain, so only its segments' ends are remembered.
    pub(super) fn add_exported(&mut self, line: &str, row: &Row) -> Result<(), TrailError> {
        let segments = self.segments.len();
        self.add(line, row, row.head())?;
        if self.segments.len() == segments {
            self.seen.remove(&short(row.previous));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, line: &str, row: &Row, head: Head) -> Result<(), TrailError> {
        let (known, is_main) = (&self.known, line == MAIN);
        let is_restore = known.cause == Cause::Restore;
        self.has_head |= head == known.head;
        let meets = |end: Head| end == head || row.follows(&end);
        self.meets_exports |= self.exported.is_some_and(meets);
        if is_main {
            self.settlement.note_rules(row);
        }
        let is_done = |kind| row.kind == kind && row.verdict == Verdict::Done;
        let parent = self.seen.get(&short(row.previous)).copied();
        let is_early = row.sequence < known.head.sequence
            && parent.is_none()
            && !known.earlier.contains(&row.previous);
        let is_early_fork =
            is_early && is_done(Kind::Promoted) && known.backup_clock.is_some_and(|at| at < row.at);
        let is_known =
            known.earlier.contains(&head.hash) || self.seen.contains_key(&short(head.hash));
        let is_unsettled = !is_main
            && (known.branches.contains(line) || known.backup_clock.is_some_and(|at| at < row.at));
        // A branch that a promotion ends has its own dropped history.
        let is_other = self.is_for_branch() || !(is_main || is_restore);
        if is_known || (!is_unsettled && (is_other || (is_early && !is_early_fork))) {
            return Ok(());
        }
        let is_successor = is_done(Kind::Restored) || (!is_restore && is_done(Kind::Promoted));
        self.has_successor |= is_successor;
        let continued = parent.filter(|index| {
            let segment = self.segments.get(*index);
            !is_successor && segment.is_some_and(|one| one.line == line && row.follows(&one.end))
        });
        let index = continued.unwrap_or(self.segments.len());
        if continued.is_none() {
            self.segments.push(Segment {
                line: line.to_owned(),
                start: Head {
                    sequence: row.sequence,
                    hash: row.previous,
                },
                end: head,
                is_successor,
                is_early_fork,
                is_unsettled,
                items: ItemCollector::default(),
            });
            self.item_bytes += line.len();
        }
        if let Some(segment) = self.segments.get_mut(index) {
            let before = (segment.items.count(), self.settlement.count());
            segment.end = head;
            // A branch's records have always marked their removals.
            if is_main || row.repeat.is_some() {
                segment.items.add(row);
            }
            if (is_main || self.known.cause == Cause::Branch) && !self.has_successor {
                self.settlement.add(row);
            }
            if before != (segment.items.count(), self.settlement.count()) {
                self.item_bytes += encoding::encode(row).len();
            }
        }
        self.changes.add(row, index);
        self.seen.insert(short(head.hash), index);
        self.check_limits()
    }

    fn check_limits(&self) -> Result<(), TrailError> {
        let limits = [
            (self.seen.len() > RECORDS_MAX, "records"),
            (self.segments.len() > SEGMENTS_MAX, "records out of order"),
            (self.item_bytes > ITEM_BYTES_MAX, "removals"),
        ];
        let exceeded = limits.into_iter().find(|(is_over, _)| *is_over);
        exceeded.map_or(Ok(()), |(_, what)| Err(TrailError::TooMany(what)))
    }

    /// Notes a valid signature over all the records so far.
    pub(super) fn mark_signed(&mut self, head: Head) {
        self.signed_end = head.sequence;
        self.covered_until = self.settlement.covered_until();
    }

    pub(super) fn finish(self) -> Result<DroppedRemovals, TrailError> {
        let mut found = DroppedRemovals {
            covered_until: self.covered_until,
            warnings: Vec::from_iter(self.settlement.warning()),
            ..DroppedRemovals::default()
        };
        if self.is_for_branch() && self.segments.is_empty() {
            return Err(TrailError::NoBranch);
        }
        let is_linked = |one: &Segment| self.known.earlier.contains(&one.start.hash);
        let is_own_file = self.has_head
            || self.meets_exports
            || self.signed_end > 0
            || self.segments.iter().any(is_linked);
        let exported = self.exported.filter(|_| is_own_file);
        let mut segments: Vec<_> = self.segments.into_iter().enumerate().collect();
        segments.sort_by_key(|(_, segment)| segment.start.sequence);
        // For each linked segment, whether it was dropped.
        let (mut linked, mut branches) = (HashMap::new(), BTreeSet::new());
        let mut counted = BTreeSet::new();
        let unlinked = TrailError::Unlinked(self.known.head.sequence);
        for (index, segment) in segments {
            let Head { sequence, hash } = segment.start;
            let is_root = self.known.earlier.contains(&hash)
                || (segment.is_early_fork && (self.has_head || sequence < self.signed_end));
            let parent = self
                .seen
                .get(&short(hash))
                .and_then(|parent| linked.get(parent).copied());
            let starts_late = segment.line == MAIN && sequence > self.known.head.sequence;
            let is_dropped = match is_root.then_some(true).or(parent) {
                Some(is_dropped) => is_dropped && !segment.is_successor,
                None if starts_late && exported.is_some_and(|end| sequence <= end.sequence) => {
                    !segment.is_successor
                }
                // The other parts are from the other side of a promotion. A restore drops both sides,
                // so the signature is enough. It does not show that nothing is missing in between.
                None if starts_late
                    && self.known.cause == Cause::Restore
                    && sequence < self.signed_end =>
                {
                    found.covered_until = UnixMs(0);
                    !segment.is_successor
                }
                None if segment.is_unsettled
                    && is_own_file
                    && !branches.contains(&segment.line) =>
                {
                    true
                }
                // This branch was rolled over before the backup.
                None if segment.line != MAIN && !branches.contains(&segment.line) => continue,
                None if linked.is_empty() && !self.has_head => return Err(unlinked),
                None => return Err(TrailError::Broken(sequence)),
            };
            linked.insert(index, is_dropped);
            if !is_dropped || self.settlement.is_settled(&segment.line) {
                continue;
            }
            branches.insert(segment.line);
            counted.insert(index);
            found.records += segment.end.sequence - sequence;
            for item in segment.items.finish() {
                // A restored cluster trusts none of the old nodes.
                if self.known.cause == Cause::Restore && item.kind == RepeatReason::NodeRemoval {
                    continue;
                }
                match item.sequence < self.signed_end {
                    true => found.signed.push(item),
                    false => found.unsigned.push(item),
                }
            }
        }
        if linked.is_empty() && !self.has_head {
            return Err(unlinked);
        }
        if self.has_successor && self.signed_end > 0 {
            return Err(TrailError::NotDropped);
        }
        found.changes = self.changes.finish(|index| counted.contains(&index));
        Ok(found)
    }
}
