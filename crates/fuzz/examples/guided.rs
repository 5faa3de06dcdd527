//! One of the targets under libFuzzer, which keeps the inputs that reach code that no other one did.
//! `TIDEMARK_FUZZ_TARGET` names it; the arguments are libFuzzer's.
#![no_main]
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a fuzzer fails loudly"
)]

use std::sync::LazyLock;

use fuzz::{Dice, TARGETS, Target};
use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("TIDEMARK_FUZZ_TARGET").expect("TIDEMARK_FUZZ_TARGET names a target");
    let found = TARGETS.iter().find(|target| target.name == name);
    found.expect("TIDEMARK_FUZZ_TARGET is none of the targets")
});

fuzz_target!(|bytes: &[u8]| {
    (TARGET.read)(bytes);
});

// libFuzzer knows which numbers and texts were compared with; we know what an input is made of.
fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    if seed.is_multiple_of(4) {
        return fuzzer_mutate(data, size, max_size);
    }
    let dice = Dice::new(u64::from(seed));
    let mut altered = (TARGET.alter)(&dice, &data[..size]);
    altered.truncate(max_size);
    data[..altered.len()].copy_from_slice(&altered);
    altered.len()
});
