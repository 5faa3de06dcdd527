//! Digests of bytes.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use set_hash::SetHash;

/// A BLAKE3 hash of 32 bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(#[serde(with = "serde_bytes")] pub [u8; 32]);

impl Digest {
    /// The all-zero digest, which precedes the first record of a hash chain.
    pub const ZERO: Self = Self([0; 32]);

    /// Hashes `domain` and `parts`. Each is length-prefixed, so different lists cannot collide.
    #[must_use]
    pub fn of(domain: &str, parts: &[&[u8]]) -> Self {
        let mut hasher = blake3::Hasher::new();
        absorb(&mut hasher, domain.as_bytes());
        for part in parts {
            absorb(&mut hasher, part);
        }
        Self(*hasher.finalize().as_bytes())
    }

    /// Returns an abbreviated form for display: `9f3c…88`.
    #[must_use]
    pub fn short(&self) -> String {
        let [first, second, .., last] = self.0;
        format!("{first:02x}{second:02x}…{last:02x}")
    }
}

/// An incremental BLAKE3 hasher. The result does not depend on how the input is split.
#[derive(Debug, Clone, Default)]
pub struct Hasher(blake3::Hasher);

impl Hasher {
    /// Appends `part` to the input.
    pub fn add(&mut self, part: &[u8]) {
        self.0.update(part);
    }

    /// The hash of everything so far.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest(*self.0.finalize().as_bytes())
    }
}

fn absorb(hasher: &mut blake3::Hasher, part: &[u8]) {
    hasher.update(&(part.len() as u64).to_le_bytes());
    hasher.update(part);
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::str::FromStr for Digest {
    type Err = NotADigest;

    fn from_str(text: &str) -> Result<Self, NotADigest> {
        let mut bytes = [0_u8; 32];
        if text.len() != 64 || !text.is_ascii() {
            return Err(NotADigest);
        }
        for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
            let pair = std::str::from_utf8(pair).map_err(|_| NotADigest)?;
            *byte = u8::from_str_radix(pair, 16).map_err(|_| NotADigest)?;
        }
        Ok(Self(bytes))
    }
}

/// The text is not 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a digest is 64 hexadecimal digits")]
pub struct NotADigest;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn digest_differs_when_the_same_bytes_are_split_into_different_parts() {
        assert_ne!(
            Digest::of("t", &[b"ab", b"c"]),
            Digest::of("t", &[b"a", b"bc"])
        );
        let digest = Digest::of("t", &[b"x"]);
        assert_eq!(digest.to_string().parse::<Digest>().unwrap(), digest);
    }
}
