//! Sets of time, such as the times in which a session was due.

use domain::UnixMs;
use serde::{Deserialize, Serialize};

/// Periods in time order that do not touch each other. Each includes its start, but not its end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Periods(Vec<(UnixMs, UnixMs)>);

impl FromIterator<(UnixMs, UnixMs)> for Periods {
    /// Joins the periods that touch, and drops the empty ones.
    fn from_iter<I: IntoIterator<Item = (UnixMs, UnixMs)>>(periods: I) -> Self {
        let periods = periods.into_iter();
        let mut sorted: Vec<_> = periods.filter(|(from, until)| from < until).collect();
        sorted.sort_unstable();
        let mut joined: Vec<(UnixMs, UnixMs)> = Vec::new();
        for (from, until) in sorted {
            match joined.last_mut() {
                Some((_, end)) if from <= *end => *end = until.max(*end),
                Some(_) | None => joined.push((from, until)),
            }
        }
        Self(joined)
    }
}

impl Periods {
    /// Each period's start and end.
    pub fn iter(&self) -> impl Iterator<Item = (UnixMs, UnixMs)> + '_ {
        self.0.iter().copied()
    }

    /// The period that contains `at`, or ends then.
    #[must_use]
    pub fn around(&self, at: UnixMs) -> Option<(UnixMs, UnixMs)> {
        self.iter()
            .find(|(from, until)| (*from..=*until).contains(&at))
    }

    /// The parts between two times.
    #[must_use]
    pub fn between(&self, start: UnixMs, end: UnixMs) -> Self {
        let part = |(from, until): (UnixMs, UnixMs)| (from.max(start), until.min(end));
        self.iter().map(part).collect()
    }

    /// The times that are also in `other`.
    pub(crate) fn within(&self, other: &Self) -> Self {
        let parts = other.iter().map(|(from, until)| self.between(from, until));
        parts.flat_map(|part| part.0).collect()
    }

    /// All other times.
    #[must_use]
    pub fn gaps(&self) -> Self {
        let starts = [UnixMs(0)]
            .into_iter()
            .chain(self.iter().map(|(_, until)| until));
        let ends = self.iter().map(|(from, _)| from).chain([UnixMs::NEVER]);
        starts.zip(ends).collect()
    }

    pub(crate) fn total_ms(&self) -> u64 {
        self.iter().map(|(from, until)| until.since(from)).sum()
    }
}
