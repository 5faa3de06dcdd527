//! Runs one fuzz target under libFuzzer, which keeps the inputs that reach new code.
//! `TIDEMARK_FUZZ_TARGET` selects the target. Command-line arguments go to libFuzzer.
#![no_main]
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a fuzzer fails loudly"
)]

use std::sync::LazyLock;

use fuzz::{FuzzRng, TARGETS, Target};
use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("TIDEMARK_FUZZ_TARGET").expect("TIDEMARK_FUZZ_TARGET names a target");
    let found = TARGETS.iter().find(|target| target.name == name);
    found.expect("TIDEMARK_FUZZ_TARGET is none of the targets")
});

fuzz_target!(|bytes: &[u8]| {
    (TARGET.read)(bytes);
});

// Mixes libFuzzer's mutator, which knows the compared values, with our structure-aware mutator.
fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    if seed.is_multiple_of(4) {
        return fuzzer_mutate(data, size, max_size);
    }
    let rng = FuzzRng::new(u64::from(seed));
    let mut mutated = (TARGET.mutate)(&rng, &data[..size]);
    mutated.truncate(max_size);
    data[..mutated.len()].copy_from_slice(&mutated);
    mutated.len()
});
