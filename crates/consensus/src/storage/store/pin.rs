//! A pin keeps a range of log entries on disk until a genesis is durable, even if openraft purges
//! them.
//!
//! A branch's genesis is the state at the boundary (replication.md, "Opening"). Until its
//! file is durable, a pin keeps a snapshot at or before the boundary, and the log from there to the
//! boundary. Otherwise, a power cut after a purge could leave no node with the genesis.

use domain::LogId;
use serde::{Deserialize, Serialize};

/// A range of a line's log that is protected from purges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The last entry that is kept. The kept range can rebuild the state at this entry.
    pub boundary: LogId,
    /// The snapshot to rebuild from. `None` means the line's initial state.
    pub from: Option<LogId>,
}

impl Pin {
    /// The first entry that is kept.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.from.map_or(0, |from| from.index + 1)
    }
}

/// The inclusive index ranges that must not be purged, because a genesis may have to be rebuilt.
#[derive(Debug, Clone, Default)]
pub(super) struct PinnedRanges(Vec<(u64, u64)>);

impl PinnedRanges {
    pub(super) fn from_pins<'a>(pins: impl IntoIterator<Item = &'a Pin>) -> Self {
        let range = |pin: &Pin| (pin.first_index(), pin.boundary.index);
        Self(pins.into_iter().map(range).collect())
    }

    pub(super) fn contains(&self, index: u64) -> bool {
        let mut ranges = self.0.iter();
        ranges.any(|(first, last)| (*first..=*last).contains(&index))
    }
}
