//! A run's metrics, which `scripts/sim-long` aggregates.

use std::collections::BTreeMap;
use std::fmt;

/// A run's metrics, by name. Names that start with `longest` hold a maximum duration, and the
/// others are counters.
#[derive(Default)]
pub(crate) struct Summary(BTreeMap<String, u64>);

impl Summary {
    /// Adds `more` to a counter.
    pub(crate) fn count(&mut self, name: &str, more: impl TryInto<u64>) {
        let name = name.replace(", ", "-").replace(' ', "-");
        *self.0.entry(name).or_default() += more.try_into().unwrap_or(0);
    }

    /// Records a duration, keeping the maximum.
    pub(crate) fn took(&mut self, name: &str, ms: u64) {
        let longest = self.0.entry(format!("longest-ms:{name}")).or_default();
        *longest = ms.max(*longest);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut metrics = self.0.iter();
        metrics.try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}
