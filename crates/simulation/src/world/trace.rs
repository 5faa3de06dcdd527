//! The ordered log of a run's events, and its hash. Runs with the same seed have the same hash.

use std::hash::{DefaultHasher, Hasher as _};

pub(crate) struct Trace {
    hash: DefaultHasher,
    shown: bool,
    lines: u64,
}

impl Trace {
    pub(crate) fn new(shown: bool) -> Self {
        Self {
            // `DefaultHasher::new` uses fixed keys, so the hash is the same in every process.
            hash: DefaultHasher::new(),
            shown,
            lines: 0,
        }
    }

    pub(crate) fn note(&mut self, at_ms: u64, what: &str) {
        let line = format!("{at_ms:>7} {what}\n");
        if self.shown {
            print!("{line}");
        }
        self.hash.write(line.as_bytes());
        self.lines += 1;
    }

    /// Returns the hash of the trace so far, and its number of text lines.
    pub(crate) fn end(&self) -> (String, u64) {
        (format!("{:016x}", self.hash.finish()), self.lines)
    }
}
