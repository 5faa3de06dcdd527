//! The result of comparing this node's clock with its peers', and detection of later clock jumps.

use std::fmt;
use std::sync::{Arc, RwLock};

use domain::UnixMs;
use tokio::time::Instant;

use crate::runtime::clock::Clock;
use crate::runtime::locks::{read_lock, write_lock};

/// The largest allowed difference between a clock and its peers'.
pub const AHEAD_MS_MAX: u64 = 2_000;

/// The result of comparing this node's clock with its peers'.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClockVerdict {
    /// Too few peers have responded since this node started.
    #[default]
    Unknown,
    /// This clock agrees with the peers'.
    Good {
        /// How far this clock is ahead of the peers', in milliseconds.
        ahead_ms: i64,
    },
    /// This clock differs too much from the peers', or has jumped.
    Off {
        /// How far this clock is ahead of the others, in milliseconds.
        ahead_ms: i64,
    },
}

impl ClockVerdict {
    /// Whether a node with this clock may lead, propose and serve.
    #[must_use]
    pub fn is_good(self) -> bool {
        match self {
            Self::Good { .. } => true,
            Self::Unknown | Self::Off { .. } => false,
        }
    }

    pub(crate) fn from_offset(ahead_ms: i64) -> Self {
        if ahead_ms.unsigned_abs() > AHEAD_MS_MAX {
            Self::Off { ahead_ms }
        } else {
            Self::Good { ahead_ms }
        }
    }
}

/// The latest reading of this node's clock that agreed with its peers'. With it, a later clock jump
/// is detected at once, before any entry gets a wrong timestamp.
#[derive(Clone)]
pub struct LastGoodReading {
    pub(crate) base: Arc<dyn Clock>,
    reading: Arc<RwLock<Option<Reading>>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    at: Instant,
    shown: UnixMs,
}

impl fmt::Debug for LastGoodReading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LastGood").field(&self.reading).finish()
    }
}

impl LastGoodReading {
    /// Tracks `base`, with no good reading yet.
    #[must_use]
    pub fn none_yet(base: Arc<dyn Clock>) -> Self {
        Self {
            base,
            reading: Arc::default(),
        }
    }

    /// Whether the clock is within `AHEAD_MS_MAX` of the expected time: its last good reading, plus
    /// the monotonic time that has elapsed. False if there is no good reading yet.
    #[must_use]
    pub fn is_steady(&self) -> bool {
        self.ahead_ms()
            .is_some_and(|ahead_ms| ClockVerdict::from_offset(ahead_ms).is_good())
    }

    /// How far the clock has jumped forwards since its last good reading. Negative for a backward
    /// jump.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        let last = *read_lock(&self.reading);
        let last = last?;
        let elapsed_ms = u64::try_from(last.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let expected = last.shown.plus(elapsed_ms);
        Some(signed(self.base.now().0).saturating_sub(signed(expected.0)))
    }

    pub(crate) fn read(&self) -> Reading {
        Reading {
            at: Instant::now(),
            shown: self.base.now(),
        }
    }

    pub(crate) fn record(&self, reading: Reading) {
        *write_lock(&self.reading) = Some(reading);
    }
}

pub(crate) fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}
