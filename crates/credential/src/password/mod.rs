//! Hashes and verifies passwords with Argon2id (S20, S21). A stored hash is called a verifier.
//!
//! One hash takes 19 MiB and tens of milliseconds, so callers use a bounded thread pool and reuse
//! one [`Memory`] per thread. Verifiers are encrypted before they are stored (S22).

pub mod breached;
pub mod foreign;
pub mod phc;
pub mod rules;

use argon2::{Algorithm, Argon2, Block, Version};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::entropy::Entropy;
use crate::password::foreign::{ForeignHash, HashError};
use crate::password::phc::{HASH_BYTES, Params, Parts, SALT_BYTES};
use crate::secret::Password;

/// A fault while hashing. A wrong password is no fault but [`Verdict::Wrong`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The memory for the parameters could not be had.
    #[error("cannot allocate {memory_kib} KiB for Argon2")]
    OutOfMemory {
        /// What was asked for.
        memory_kib: u32,
    },
    /// The library refused parameters that are within our limits.
    #[error("argon2 refused the parameters: {0}")]
    Argon2(argon2::Error),
}

/// Whether a password fits a verifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It does.
    Right,
    /// It does, but only as typed: another system hashed it without normalising it.
    RightAsTyped,
    /// It does not.
    Wrong,
}

/// A password hash with its parameters. It cannot be printed, and is stored only encrypted.
pub struct Verifier {
    text: Zeroizing<String>,
    hash: ParsedHash,
}

enum ParsedHash {
    Native(Parts),
    Foreign(ForeignHash),
}

impl Verifier {
    /// Parses a hash that was decrypted or is being imported.
    ///
    /// # Errors
    /// [`HashError`] if its form is not supported, or it exceeds the limits in [`crate::password::foreign`].
    pub fn parse(text: &str) -> Result<Self, HashError> {
        let hash = match Parts::parse(text) {
            Some(parts) => ParsedHash::Native(parts),
            None => ParsedHash::Foreign(ForeignHash::parse(text)?),
        };
        Ok(Self {
            hash,
            text: Zeroizing::new(text.to_owned()),
        })
    }

    /// Reads a verifier that was sealed with [`Verifier::as_bytes`].
    ///
    /// # Errors
    /// As [`Verifier::parse`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HashError> {
        Self::parse(std::str::from_utf8(bytes).map_err(|_| HashError::UnknownScheme)?)
    }

    /// A verifier that no password fits, of the same cost as any other: what the login of an
    /// unknown user id is checked against, so that its time tells nothing (S23).
    ///
    /// # Errors
    /// [`Error`] as [`hash`].
    pub fn dummy(
        params: Params,
        entropy: &dyn Entropy,
        memory: &mut Memory,
    ) -> Result<Self, Error> {
        hash(&Password::nobodys(entropy), params, entropy, memory)
    }

    /// The text, for sealing.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Whether the hash is in a form that release 0.1.0 cannot verify.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        matches!(self.hash, ParsedHash::Foreign(_))
    }

    /// The Argon2 work of one guess: memory times passes, in KiB.
    #[must_use]
    pub fn work_kib(&self) -> u64 {
        match &self.hash {
            ParsedHash::Native(parts) => parts.params.work_kib(),
            ParsedHash::Foreign(hash) => hash.argon2_work_kib(),
        }
    }

    /// Whether the next login with the right password should replace it (S21): it is foreign, or
    /// has less memory, passes, salt or hash than a new one.
    #[must_use]
    pub fn needs_rehash(&self, wanted: &Params) -> bool {
        match &self.hash {
            ParsedHash::Native(parts) => {
                parts.params.weaker_than(wanted)
                    || parts.salt.len() < SALT_BYTES
                    || parts.hash.len() < HASH_BYTES
            }
            ParsedHash::Foreign(_) => true,
        }
    }

    fn matches(&self, password: &[u8], memory: &mut Memory) -> Result<bool, Error> {
        match &self.hash {
            ParsedHash::Native(parts) => {
                Ok(derive(password, parts, memory)?.ct_eq(&parts.hash).into())
            }
            ParsedHash::Foreign(hash) => hash.matches(password, memory),
        }
    }
}

/// The blocks that Argon2 works in: one for each hashing thread, used again for every password.
#[derive(Default)]
pub struct Memory {
    blocks: Vec<Block>,
    worked_kib: u64,
}

impl Memory {
    /// Memory enough for `params`. It grows if a verifier needs more, and keeps what it has.
    ///
    /// # Errors
    /// [`Error::OutOfMemory`].
    pub fn new(params: Params) -> Result<Self, Error> {
        let mut memory = Self::default();
        memory.reserve(params.memory_kib())?;
        Ok(memory)
    }

    /// The work done here so far, in KiB: what shows that all checks cost the same (S23).
    #[must_use]
    pub fn worked_kib(&self) -> u64 {
        self.worked_kib
    }

    /// Runs Argon2 in this memory.
    pub(crate) fn run(
        &mut self,
        argon2: &Argon2<'_>,
        password: &[u8],
        salt: &[u8],
        output: &mut [u8],
    ) -> Result<(), Error> {
        let params = argon2.params();
        let work = u64::from(params.m_cost()) * u64::from(params.t_cost());
        self.worked_kib = self.worked_kib.saturating_add(work);
        let blocks = self.reserve(params.m_cost())?;
        argon2
            .hash_password_into_with_memory(password, salt, output, blocks)
            .map_err(Error::Argon2)
    }

    fn reserve(&mut self, memory_kib: u32) -> Result<&mut [Block], Error> {
        let out_of_memory = Error::OutOfMemory { memory_kib };
        // One block is one KiB.
        let wanted = usize::try_from(memory_kib).map_err(|_| out_of_memory.clone())?;
        let missing = wanted.saturating_sub(self.blocks.len());
        self.blocks
            .try_reserve_exact(missing)
            .map_err(|_| out_of_memory)?;
        if missing > 0 {
            self.blocks.resize(wanted, Block::new());
        }
        Ok(&mut self.blocks)
    }
}

/// A new verifier, with a salt of 128 random bits (S20, S21).
///
/// # Errors
/// [`Error`] if the memory cannot be had.
pub fn hash(
    password: &Password,
    params: Params,
    entropy: &dyn Entropy,
    memory: &mut Memory,
) -> Result<Verifier, Error> {
    let mut salt = vec![0; SALT_BYTES];
    entropy.fill(&mut salt);
    let mut parts = Parts {
        params,
        salt,
        hash: Zeroizing::new(vec![0; HASH_BYTES]),
    };
    parts.hash = derive(password.text().as_bytes(), &parts, memory)?;
    Ok(Verifier {
        text: parts.text(),
        hash: ParsedHash::Native(parts),
    })
}

/// Whether the password fits, in its normalised form or as typed.
///
/// An imported Argon2id hash cannot be told from one of ours, so both forms are always tried. The
/// time then depends on the input alone, not on the account or the verdict (S23).
///
/// # Errors
/// [`Error`] if the memory cannot be had; the password was not judged then.
pub fn verify(
    password: &Password,
    verifier: &Verifier,
    memory: &mut Memory,
) -> Result<Verdict, Error> {
    let mut verdict = Verdict::Wrong;
    for (form, if_matched) in password
        .forms()
        .zip([Verdict::Right, Verdict::RightAsTyped])
    {
        if verifier.matches(form, memory)? {
            verdict = if_matched;
        }
    }
    Ok(verdict)
}

/// Does the work of a hash and gives nothing: what a check costs less than others, it makes up by
/// this (S23).
///
/// # Errors
/// [`Error`] if the memory cannot be had.
pub fn spend(password: &Password, params: Params, memory: &mut Memory) -> Result<(), Error> {
    let parts = Parts {
        params,
        salt: vec![0; SALT_BYTES],
        hash: Zeroizing::new(vec![0; HASH_BYTES]),
    };
    // Nobody reads it, and it must be worked out all the same.
    for form in password.forms() {
        std::hint::black_box(derive(form, &parts, memory)?);
    }
    Ok(())
}

fn derive(
    password: &[u8],
    parts: &Parts,
    memory: &mut Memory,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let Parts { params, salt, hash } = parts;
    let cost = argon2::Params::new(
        params.memory_kib(),
        params.passes(),
        params.lanes(),
        Some(hash.len()),
    )
    .map_err(Error::Argon2)?;
    let mut derived = Zeroizing::new(vec![0; hash.len()]);
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, cost);
    memory.run(&argon2, password, salt, &mut derived)?;
    Ok(derived)
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;

    fn cheap() -> Params {
        Params::new(64, 1, 1).unwrap()
    }

    fn password(wire: &str) -> Password {
        Password::parse(wire).ok().unwrap()
    }

    fn verifier(text: &str) -> Verifier {
        Verifier::parse(text).ok().unwrap()
    }

    #[test]
    fn s20_a_verifier_is_argon2id_with_19_mib_and_two_passes() {
        let mut memory = Memory::new(Params::STANDARD).ok().unwrap();
        let made = hash(
            &password("correct horse"),
            Params::STANDARD,
            &SeededEntropy::new(1),
            &mut memory,
        )
        .ok()
        .unwrap();
        assert!(made.text.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
        assert!(!made.needs_rehash(&Params::STANDARD));
        let back = Verifier::from_bytes(made.as_bytes()).ok().unwrap();
        let check = |wire: &str, memory: &mut Memory| verify(&password(wire), &back, memory);
        assert_eq!(check("correct horse", &mut memory), Ok(Verdict::Right));
        assert_eq!(check("correct horsf", &mut memory), Ok(Verdict::Wrong));
    }

    #[test]
    fn s21_each_verifier_has_128_bits_of_salt_of_its_own() {
        let entropy = SeededEntropy::new(1);
        let mut memory = Memory::new(cheap()).ok().unwrap();
        let mut made = || {
            hash(&password("correct horse"), cheap(), &entropy, &mut memory)
                .ok()
                .unwrap()
        };
        let (one, two) = (made(), made());
        let [one, two] = [one, two].map(|made| Parts::parse(&made.text).unwrap());
        assert_eq!(one.salt.len() * 8, 128);
        assert_ne!(one.salt, two.salt);
        assert_ne!(one.hash, two.hash);
    }

    #[test]
    fn verifiers_of_the_reference_implementation_are_understood() {
        // From the reference implementation's own tests (phc-winner-argon2, src/test.c).
        let known = [
            "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4",
            "$argon2id$v=19$m=256,t=2,p=2$c29tZXNhbHQ$bQk8UB/VmZZF4Oo79iDXuL5/0ttZwg2f/5U52iv1cDc",
        ];
        let mut memory = Memory::new(cheap()).ok().unwrap();
        for text in known {
            let known = verifier(text);
            let right = verify(&password("password"), &known, &mut memory);
            assert_eq!(right, Ok(Verdict::Right), "{text}");
            let wrong = verify(&password("Password"), &known, &mut memory);
            assert_eq!(wrong, Ok(Verdict::Wrong), "{text}");
        }
    }

    #[test]
    fn s21_a_weaker_verifier_is_to_be_rehashed() {
        let salt = "c29tZXNhbHRzb21lc2FsdA";
        let hash = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
        let stale = |start: &str| {
            verifier(&format!("{start}${salt}${hash}")).needs_rehash(&Params::STANDARD)
        };
        assert!(!stale("$argon2id$v=19$m=19456,t=2,p=1"));
        assert!(!stale("$argon2id$v=19$m=19456,t=2,p=4"));
        assert!(stale("$argon2id$v=19$m=19456,t=1,p=1"));
        assert!(stale("$argon2id$v=19$m=8192,t=4,p=1"));
        let start = "$argon2id$v=19$m=19456,t=2,p=1";
        let short_salt = verifier(&format!("{start}$c29tZXNhbHQ${hash}"));
        assert!(short_salt.needs_rehash(&Params::STANDARD));
    }

    #[test]
    fn memory_used_again_gives_the_same_verdicts() {
        let entropy = SeededEntropy::new(1);
        let mut memory = Memory::new(cheap()).ok().unwrap();
        let small = hash(&password("one"), cheap(), &entropy, &mut memory)
            .ok()
            .unwrap();
        let larger = Params::new(256, 2, 2).unwrap();
        let large = hash(&password("two"), larger, &entropy, &mut memory)
            .ok()
            .unwrap();
        for _ in 0..3 {
            assert_eq!(
                verify(&password("one"), &small, &mut memory),
                Ok(Verdict::Right)
            );
            assert_eq!(
                verify(&password("two"), &large, &mut memory),
                Ok(Verdict::Right)
            );
            assert_eq!(
                verify(&password("one"), &large, &mut memory),
                Ok(Verdict::Wrong)
            );
        }
    }

    #[test]
    fn s16_both_spellings_of_a_password_fit_its_verifier() {
        let mut memory = Memory::new(cheap()).ok().unwrap();
        let made = hash(
            &password("caf\u{e9}"),
            cheap(),
            &SeededEntropy::new(1),
            &mut memory,
        );
        let verdict = verify(&password("cafe\u{301}"), &made.ok().unwrap(), &mut memory);
        assert_eq!(verdict, Ok(Verdict::Right));
    }

    #[test]
    fn s23_the_dummy_costs_what_any_verifier_costs_and_fits_nothing() {
        let mut memory = Memory::new(cheap()).ok().unwrap();
        let dummy = Verifier::dummy(cheap(), &SeededEntropy::new(1), &mut memory)
            .ok()
            .unwrap();
        assert_eq!(dummy.work_kib(), cheap().work_kib());
        assert!(!dummy.needs_rehash(&cheap()));
        let verdict = verify(&password("password"), &dummy, &mut memory);
        assert_eq!(verdict, Ok(Verdict::Wrong));
    }
}
