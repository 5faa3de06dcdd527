//! A seeded random generator for reproducible mutations.

use credential::{Entropy, SeededEntropy, SystemEntropy};

/// Returns a random seed from the operating system.
#[must_use]
pub fn random_seed() -> u64 {
    number(&SystemEntropy::default())
}

fn number(entropy: &dyn Entropy) -> u64 {
    let mut bytes = [0; 8];
    entropy.fill(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// Generates numbers and bytes deterministically from a seed.
#[derive(Debug)]
pub struct FuzzRng(SeededEntropy);

impl FuzzRng {
    /// Creates a generator from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(SeededEntropy::new(seed))
    }

    /// Returns a number in `0..end`.
    ///
    /// # Panics
    /// If `end` is 0.
    #[must_use]
    pub fn below(&self, end: usize) -> usize {
        let end = u64::try_from(end).unwrap();
        usize::try_from(number(&self.0) % end).unwrap()
    }

    /// Returns a random `u64`.
    #[must_use]
    pub fn number(&self) -> u64 {
        number(&self.0)
    }

    /// Returns a random element of `items`.
    ///
    /// # Panics
    /// If `items` is empty.
    #[must_use]
    pub fn choose<'a, T>(&self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// Returns at most `most` random bytes.
    #[must_use]
    pub fn bytes(&self, most: usize) -> Vec<u8> {
        let mut bytes = vec![0; self.below(most + 1)];
        self.0.fill(&mut bytes);
        bytes
    }

    /// Returns a copy in which bytes are flipped, truncated, duplicated, removed or inserted.
    #[must_use]
    pub fn mutate(&self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(3) {
            if bytes.is_empty() {
                return self.bytes(16);
            }
            let at = self.below(bytes.len());
            match self.below(6) {
                0 => bytes[at] ^= 1 << self.below(8),
                1 => bytes[at] = *self.choose(&[0, 0x7f, 0x80, 0xff]),
                2 => bytes.truncate(at),
                3 => drop(bytes.drain(at..(at + self.below(16)).min(bytes.len()))),
                4 => {
                    let part = bytes[at..(at + self.below(64)).min(bytes.len())].to_vec();
                    bytes.splice(at..at, part);
                }
                _ => drop(bytes.splice(at..at, self.bytes(16))),
            }
        }
        bytes
    }
}
