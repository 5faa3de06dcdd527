//! Injectable randomness: the operating system's in production, a seeded generator in simulations.
//!
//! The only exception is `pki::authority`, which always generates keys from the operating system's
//! randomness.

use std::sync::atomic::{AtomicU64, Ordering};

use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};

use crate::digest::copy_prefix;

/// A source of random bytes.
pub trait Entropy: Send + Sync {
    /// Fills the whole buffer with random bytes.
    fn fill(&self, buffer: &mut [u8]);
}

/// The operating system's random number generator (S7, S24, S30).
#[derive(Debug, Clone, Default)]
pub struct SystemEntropy(());

impl SystemEntropy {
    /// Creates a handle to the generator. This is cheap.
    #[must_use]
    pub fn new() -> Self {
        Self(())
    }
}

impl Entropy for SystemEntropy {
    #[allow(
        clippy::panic,
        reason = "a process without randomness must not go on issuing secrets"
    )]
    fn fill(&self, buffer: &mut [u8]) {
        if SystemRandom::new().fill(buffer).is_err() {
            panic!("the operating system's random number generator failed");
        }
    }
}

/// A deterministic generator, so that tests and simulations can replay a run from its seed.
///
/// Never use it in production: anyone who knows the seed knows every secret.
#[derive(Debug)]
pub struct SeededEntropy {
    key: hmac::Key,
    counter: AtomicU64,
}

impl SeededEntropy {
    /// A generator that starts at the beginning of the seed's stream.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, &seed.to_be_bytes()),
            counter: AtomicU64::new(0),
        }
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, buffer: &mut [u8]) {
        for chunk in buffer.chunks_mut(32) {
            let block = self.counter.fetch_add(1, Ordering::Relaxed);
            let tag = hmac::sign(&self.key, &block.to_be_bytes());
            copy_prefix(chunk, tag.as_ref());
        }
    }
}

/// Returns a uniformly random number below `bound`, or zero if `bound` is zero.
pub(crate) fn below(bound: u32, entropy: &dyn Entropy) -> u32 {
    if bound == 0 {
        return 0;
    }
    // Rejection sampling: values from `fair` upwards would cause modulo bias.
    let fair = u32::MAX - u32::MAX % bound;
    loop {
        let mut bytes = [0; 4];
        entropy.fill(&mut bytes);
        let drawn = u32::from_be_bytes(bytes);
        if drawn < fair {
            return drawn % bound;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_seed_gives_same_bytes() {
        let (one, two, other) = (
            SeededEntropy::new(7),
            SeededEntropy::new(7),
            SeededEntropy::new(8),
        );
        let mut bytes = [[0_u8; 100]; 3];
        one.fill(&mut bytes[0]);
        two.fill(&mut bytes[1]);
        other.fill(&mut bytes[2]);
        assert_eq!(bytes[0], bytes[1]);
        assert_ne!(bytes[0], bytes[2]);
    }

    #[test]
    fn seeded_generator_does_not_repeat_bytes() {
        let source = SeededEntropy::new(7);
        let mut bytes = [[0_u8; 32]; 2];
        source.fill(&mut bytes[0]);
        source.fill(&mut bytes[1]);
        assert_ne!(bytes[0], bytes[1]);
    }

    #[test]
    fn system_generator_gives_different_bytes_each_time() {
        let source = SystemEntropy::new();
        let mut bytes = [[0_u8; 32]; 2];
        source.fill(&mut bytes[0]);
        source.fill(&mut bytes[1]);
        assert_ne!(bytes[0], bytes[1]);
    }

    #[test]
    fn numbers_below_a_bound_are_uniformly_distributed() {
        let source = SeededEntropy::new(7);
        let mut seen = [0_u32; 10];
        for _ in 0..10_000 {
            seen[usize::try_from(below(10, &source)).unwrap()] += 1;
        }
        assert!(seen.iter().all(|n| (850..1150).contains(n)), "{seen:?}");
        assert_eq!(below(0, &source), 0);
    }
}
