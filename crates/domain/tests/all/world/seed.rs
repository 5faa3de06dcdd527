//! Seeds the property tests.
#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the seed comes from the environment, and is printed"
)]

use domain::Digest;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

/// Creates a runner that is seeded with the number in `TIDEMARK_SEED` (default 0), and prints the
/// seed. The same seed generates the same cases.
pub fn runner(config: Config) -> TestRunner {
    let seed = std::env::var("TIDEMARK_SEED").unwrap_or_else(|_| "0".to_owned());
    println!("TIDEMARK_SEED={seed}");
    let seed: u64 = seed.parse().unwrap();
    let drawn = Digest::of("seed", &[&seed.to_le_bytes()]);
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &drawn.0))
}
