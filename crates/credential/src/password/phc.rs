//! Password hashes in the PHC string format: `$argon2id$v=19$m=19456,t=2,p=1$salt$hash` (S21).
//!
//! This is tidemark's own (native) format: Argon2id that costs no more than `Params::STANDARD`.
//! Extra work follows the check of a cheaper hash, so that all checks take the same time (S23).
//! `foreign` parses every other format.

use std::fmt::Write as _;

use data_encoding::BASE64_NOPAD;
use phc::PasswordHash;
use zeroize::Zeroizing;

/// The maximum length of a PHC string.
pub const TEXT_BYTES_MAX: usize = 256;
/// The maximum number of Argon2 passes. Many passes over little memory would run in the processor's
/// cache, and so finish faster than their nominal cost suggests.
pub const PASSES_MAX: u32 = 5;
/// The maximum number of Argon2 lanes (parallelism).
pub const LANES_MAX: u32 = 8;
/// The maximum cost of a hash (memory in KiB times passes). It equals the cost of
/// `Params::STANDARD`.
pub const WORK_KIB_MAX: u64 = Params::STANDARD.work_kib();
/// The length of a new salt: 128 bits (S21).
pub const SALT_BYTES: usize = 16;
/// The length of a new hash.
pub const HASH_BYTES: usize = 32;
/// The minimum length of an imported hash.
pub const HASH_BYTES_MIN: usize = 16;
/// The maximum length of a hash.
pub const HASH_BYTES_MAX: usize = 64;

/// An Argon2 parameter is above our limit, or below the minimum that Argon2 needs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the Argon2 parameter `{0}` is out of range: the limits are {WORK_KIB_MAX} KiB of memory times \
     passes, {PASSES_MAX} passes and {LANES_MAX} lanes"
)]
pub struct CostError(&'static str);

/// The Argon2 cost parameters (S20).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Params {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

impl Params {
    /// The parameters for new hashes: OWASP's minimum of 19 MiB, two passes and one lane (S20).
    pub const STANDARD: Self = Self {
        memory_kib: 19_456,
        passes: 2,
        lanes: 1,
    };

    /// Validates the parameters against the limits.
    ///
    /// # Errors
    /// [`CostError`] if any is out of bounds.
    pub fn new(memory_kib: u32, passes: u32, lanes: u32) -> Result<Self, CostError> {
        if lanes == 0 || lanes > LANES_MAX {
            return Err(CostError("lanes"));
        }
        if passes == 0 || passes > PASSES_MAX {
            return Err(CostError("passes"));
        }
        let params = Self {
            memory_kib,
            passes,
            lanes,
        };
        if memory_kib < 8 * lanes || params.work_kib() > WORK_KIB_MAX {
            return Err(CostError("memory"));
        }
        Ok(params)
    }

    /// The work of one hash: memory times passes, in KiB. Hashing time is proportional to it.
    #[must_use]
    pub const fn work_kib(&self) -> u64 {
        // `u64::from` is not `const`. Both casts are lossless.
        self.memory_kib as u64 * self.passes as u64
    }

    /// Returns the parameters of a dummy hash that brings a cheaper check, which cost `done_kib`,
    /// up to the cost of `self`. Returns `None` if the difference is below Argon2's minimum.
    #[must_use]
    pub fn padding_after(&self, done_kib: u64) -> Option<Self> {
        let missing = self.work_kib().saturating_sub(done_kib);
        let memory_kib = u32::try_from(missing / u64::from(self.passes)).ok()?;
        Self::new(memory_kib, self.passes, 1).ok()
    }

    /// Whether these parameters have less memory or fewer passes than `wanted`.
    #[must_use]
    pub fn weaker_than(&self, wanted: &Self) -> bool {
        self.memory_kib < wanted.memory_kib || self.passes < wanted.passes
    }

    /// Memory in KiB.
    #[must_use]
    pub fn memory_kib(&self) -> u32 {
        self.memory_kib
    }

    /// The number of passes that Argon2 makes over its memory.
    #[must_use]
    pub fn passes(&self) -> u32 {
        self.passes
    }

    /// The number of lanes (parallelism).
    #[must_use]
    pub fn lanes(&self) -> u32 {
        self.lanes
    }
}

/// The fields of an Argon2id hash in tidemark's own format.
pub(crate) struct NativeHash {
    pub(crate) params: Params,
    pub(crate) salt: Vec<u8>,
    pub(crate) hash: Zeroizing<Vec<u8>>,
}

impl NativeHash {
    /// Parses a hash in tidemark's own format, or returns `None`. The PHC parser accepts salts of 8
    /// to 48 bytes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parsed = PasswordHash::new(text).ok()?;
        let param = |name| parsed.params.get_decimal(name);
        let parts = Self {
            params: Params::new(param("m")?, param("t")?, param("p")?).ok()?,
            salt: parsed.salt?.to_vec(),
            hash: Zeroizing::new(parsed.hash?.as_bytes().to_vec()),
        };
        // Accept the text only if re-encoding reproduces it. That checks the algorithm, the version
        // and the parameter order at once.
        let is_native = parts.hash.len() >= HASH_BYTES_MIN && *parts.text() == text;
        is_native.then_some(parts)
    }

    pub(crate) fn text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::with_capacity(TEXT_BYTES_MAX));
        let Params {
            memory_kib,
            passes,
            lanes,
        } = self.params;
        // Writing to a string cannot fail.
        let _infallible = write!(
            text,
            "$argon2id$v=19$m={memory_kib},t={passes},p={lanes}${}$",
            BASE64_NOPAD.encode(&self.salt),
        );
        let hash = Zeroizing::new(BASE64_NOPAD.encode(&self.hash));
        text.push_str(&hash);
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: &str = "c29tZXNhbHRzb21lc2FsdA";
    const HASH: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

    fn with(params: &str) -> String {
        format!("$argon2id$v=19${params}${SALT}${HASH}")
    }

    #[track_caller]
    fn assert_refused(text: &str) {
        assert!(NativeHash::parse(text).is_none(), "{text}");
    }

    #[test]
    fn s21_password_hash_round_trips_through_a_phc_string() {
        let text = format!("$argon2id$v=19$m=19456,t=2,p=1${SALT}${HASH}");
        let parts = NativeHash::parse(&text).unwrap();
        assert_eq!(parts.params, Params::STANDARD);
        assert_eq!(*parts.text(), text);
    }

    #[test]
    fn argon2_parameters_outside_the_cost_limits_are_rejected() {
        for (memory, passes, lanes, what) in [
            (4_194_304, 1, 1, "memory"),
            (7, 2, 1, "memory"),
            (64, 1_000, 1, "passes"),
            (64, 0, 1, "passes"),
            (19_456, 2, 64, "lanes"),
        ] {
            assert_eq!(Params::new(memory, passes, lanes), Err(CostError(what)));
            assert_refused(&with(&format!("m={memory},t={passes},p={lanes}")));
        }
        assert_refused(&with("m=99999999999,t=1,p=1"));
    }

    #[test]
    fn cheaper_argon2_parameters_are_padded_with_extra_work_up_to_the_standard_cost_s23() {
        // These are common library defaults. They cost more than `Params::STANDARD`.
        for costlier in ["m=19457,t=2,p=1", "m=65536,t=3,p=4", "m=47104,t=1,p=1"] {
            assert_refused(&with(costlier));
        }
        // OWASP's alternative settings, and weaker ones.
        for cheaper in [
            "m=19456,t=2,p=1",
            "m=38912,t=1,p=1",
            "m=12288,t=3,p=1",
            "m=9216,t=4,p=1",
            "m=7168,t=5,p=1",
            "m=4096,t=3,p=1",
            "m=64,t=1,p=8",
            "m=8,t=1,p=1",
        ] {
            let own = NativeHash::parse(&with(cheaper)).unwrap().params;
            let missing = Params::STANDARD.padding_after(own.work_kib());
            let spent = own.work_kib() + missing.map_or(0, |missing| missing.work_kib());
            let short = Params::STANDARD.work_kib() - spent;
            assert!(short < 16, "{cheaper} is {short} KiB short");
        }
    }

    #[test]
    fn non_canonical_phc_string_is_rejected_by_the_strict_argon2id_parser() {
        for text in [
            "",
            "hunter2",
            "$argon2id",
            "$argon2id$v=19",
            "$2b$12$abcdefgh",
        ] {
            assert_refused(text);
        }
        assert_refused(&"$".repeat(257));
        let good = with("m=8,t=1,p=1");
        for (from, to) in [
            ("$argon2id", "x$argon2id"),
            ("argon2id", "argon2"),
            ("argon2id", "argon2d"),
            ("argon2id", "argon2i"),
            ("v=19", "v=16"),
            ("v=19", "v=20"),
            ("v=19$", ""),
            ("m=8,t=1,p=1", ""),
            ("m=8,t=1", "t=1,m=8"),
            ("m=8", "m=+8"),
            ("m=8", "m=08"),
            ("m=8", "m="),
            ("p=1", "p=1,x=1"),
            ("p=1", "p=1,p=1"),
            ("FsdA$", "FsdB$"),
        ] {
            assert_refused(&good.replace(from, to));
        }
        assert_refused(&format!("{good}="));
        assert_refused(&format!("{good}$"));
    }

    #[test]
    fn phc_string_needs_a_salt_of_8_to_48_bytes_and_a_hash_of_16_to_64() {
        let zeros = |length| BASE64_NOPAD.encode(&vec![0; length]);
        for (salt, hash) in (0..70).flat_map(|length| [(length, 32), (16, length)]) {
            let text = format!("$argon2id$v=19$m=8,t=1,p=1${}${}", zeros(salt), zeros(hash));
            let is_valid = (8..=48).contains(&salt) && (16..=64).contains(&hash);
            assert_eq!(NativeHash::parse(&text).is_some(), is_valid, "{text}");
        }
    }
}
