//! Fuzz targets for log entries, snapshot rows, timetables, certificates, JSON Web Tokens and
//! passkeys. Each target asserts invariants on any input, and has a mutator. `corpus/` holds the
//! seed inputs, and `scripts/fuzz` runs the targets.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a fuzzer fails loudly"
)]

mod certificates;
mod dice;
mod history;
mod jose;
mod snapshot;
mod timetable;
mod tree;
mod webauthn;

use std::fs;
use std::path::Path;

pub use certificates::{NOW, challenge};
pub use dice::{FuzzRng, random_seed};

/// A fuzz target.
#[derive(Debug)]
pub struct Target {
    /// The target's name, and the name of its folder in `corpus/`.
    pub name: &'static str,
    /// Processes an input, and returns whether it was accepted. Panics if an invariant is violated.
    pub read: fn(&[u8]) -> bool,
    /// Returns a mutated copy of an input.
    pub mutate: fn(&FuzzRng, &[u8]) -> Vec<u8>,
}

/// All fuzz targets.
pub const TARGETS: [Target; 6] = [
    Target {
        name: "histories",
        read: history::read,
        mutate: tree::mutate,
    },
    Target {
        name: "snapshots",
        read: snapshot::read,
        mutate: tree::mutate,
    },
    Target {
        name: "timetables",
        read: timetable::read,
        mutate: FuzzRng::mutate,
    },
    Target {
        name: "certificates",
        read: certificates::read,
        mutate: FuzzRng::mutate,
    },
    Target {
        name: "jose",
        read: jose::read,
        mutate: FuzzRng::mutate,
    },
    Target {
        name: "webauthn",
        read: webauthn::read,
        mutate: FuzzRng::mutate,
    },
];

impl Target {
    /// Loads the target's checked-in seed inputs.
    ///
    /// # Panics
    /// If there are none.
    #[must_use]
    pub fn corpus(&self) -> Vec<Vec<u8>> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        let files = fs::read_dir(folder.join(self.name)).unwrap();
        let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        paths.sort();
        assert!(!paths.is_empty(), "no inputs for {}", self.name);
        paths.iter().map(|path| fs::read(path).unwrap()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size limit of one target's corpus. Do not check in the inputs that fuzzers generate.
    const CORPUS_BYTES_MAX: usize = 512 << 10;

    #[test]
    fn invariants_hold_for_every_corpus_input_i4_i7() {
        for target in &TARGETS {
            let corpus = target.corpus();
            let bytes: usize = corpus.iter().map(Vec::len).sum();
            assert!(bytes <= CORPUS_BYTES_MAX, "{}: {bytes}", target.name);
            let accepted = corpus.iter().filter(|input| (target.read)(input)).count();
            assert!(accepted > 0, "{} refuses all", target.name);
        }
    }
}
