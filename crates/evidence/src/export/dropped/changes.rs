//! Collects the newest changes to accounts, within the number that the state keeps.

use std::collections::BTreeMap;

use domain::UnixMs;
use domain::audit::Row;
use domain::removal::lost::{self, CHANGES_MAX, LostChanges};

/// Records by their time, their number and their source, such as a segment.
#[derive(Debug, Default)]
pub(super) struct NewestChanges {
    rows: BTreeMap<(UnixMs, u64, usize), Row>,
    is_truncated: bool,
}

impl NewestChanges {
    pub(super) fn add(&mut self, row: &Row, source: usize) {
        let Some(row) = lost::essentials(row) else {
            return;
        };
        self.rows.insert((row.at, row.sequence, source), row);
        if self.rows.len() > CHANGES_MAX {
            self.rows.pop_first();
            self.is_truncated = true;
        }
    }

    /// Adds another part's changes. Those that both have count once.
    pub(super) fn merge(&mut self, other: &LostChanges) {
        other.rows.iter().for_each(|row| self.add(row, 0));
        self.is_truncated |= !other.is_complete;
    }

    /// Returns the changes of the wanted sources, newest first.
    pub(super) fn finish(self, is_wanted: impl Fn(usize) -> bool) -> LostChanges {
        let wanted = self.rows.into_iter().filter(|(key, _)| is_wanted(key.2));
        LostChanges {
            rows: wanted.rev().map(|(_, row)| row).collect(),
            is_complete: !self.is_truncated,
        }
    }
}
