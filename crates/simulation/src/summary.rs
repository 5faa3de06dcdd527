//! What came of a run, in figures that `scripts/sim-long` sums up.

use std::collections::BTreeMap;
use std::fmt;

/// Figures by name: counts, and what begins with `longest`.
#[derive(Default)]
pub(crate) struct Summary(BTreeMap<String, u64>);

impl Summary {
    /// There were so many more of these.
    pub(crate) fn count(&mut self, name: &str, more: impl TryInto<u64>) {
        let name = name.replace(", ", "-").replace(' ', "-");
        *self.0.entry(name).or_default() += more.try_into().unwrap_or(0);
    }

    /// This took so long once.
    pub(crate) fn took(&mut self, name: &str, ms: u64) {
        let longest = self.0.entry(format!("longest-ms:{name}")).or_default();
        *longest = ms.max(*longest);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut figures = self.0.iter();
        figures.try_for_each(|(name, figure)| write!(f, " {name}={figure}"))
    }
}
