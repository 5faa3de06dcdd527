//! Hashes and verifies passwords with Argon2id (S20, S21). A stored hash is called a verifier.
//!
//! One hash takes 19 MiB and tens of milliseconds, so callers use a bounded thread pool and reuse
//! one [`Memory`] per thread. Password hashes are encrypted before they are stored (S22).

pub mod breached;
pub mod foreign;
mod memory;
pub mod phc;
pub mod portable;
pub mod rules;

use argon2_rust::{Algorithm, Version};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::entropy::Entropy;
use crate::password::foreign::{ForeignHash, HashError};
pub use crate::password::memory::Memory;
use crate::password::phc::{HASH_BYTES, NativeHash, Params, SALT_BYTES};
use crate::password::portable::{PortableHash, PortableScheme};
use crate::secret::Password;

/// An error while hashing. A wrong password is not an error; it gives [`Verdict::Wrong`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The Argon2 memory could not be allocated.
    #[error("cannot allocate {memory_kib} KiB for Argon2")]
    OutOfMemory {
        /// The requested size.
        memory_kib: u32,
    },
    /// The library rejected parameters that are within our limits.
    #[error("argon2 refused the parameters: {0}")]
    Argon2(argon2_rust::Error),
}

/// The result of checking a password against a stored hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The normalised password matches.
    Right,
    /// The password matches only without Unicode normalisation, because the system that made the
    /// hash did not normalise.
    RightAsTyped,
    /// The password does not match.
    Wrong,
}

/// A password hash with its parameters. It cannot be printed, and is stored only encrypted.
pub struct Verifier {
    text: Zeroizing<String>,
    hash: ParsedHash,
}

enum ParsedHash {
    Native(NativeHash),
    Foreign(ForeignHash),
}

impl Verifier {
    /// Parses a hash that is being imported.
    ///
    /// # Errors
    /// [`HashError`] if its form is not supported, or it exceeds the limits in [`crate::password::foreign`].
    pub fn parse(text: &str) -> Result<Self, HashError> {
        let verifier = Self::from_text(text)?;
        if let ParsedHash::Foreign(hash) = &verifier.hash {
            hash.check_pbkdf2_cost()?;
        }
        Ok(verifier)
    }

    fn from_text(text: &str) -> Result<Self, HashError> {
        let hash = match NativeHash::parse(text) {
            Some(parts) => ParsedHash::Native(parts),
            None => ParsedHash::Foreign(ForeignHash::parse(text)?),
        };
        Ok(Self {
            hash,
            text: Zeroizing::new(text.to_owned()),
        })
    }

    /// Parses the output of [`Verifier::as_bytes`], after decryption. Earlier releases imported
    /// longer PBKDF2 hashes than the limit allows. They verify by their first block.
    ///
    /// # Errors
    /// Otherwise as [`Verifier::parse`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, HashError> {
        let text = std::str::from_utf8(bytes).map_err(|_| HashError::UnknownScheme)?;
        let mut verifier = Self::from_text(text)?;
        if let ParsedHash::Foreign(hash) = &mut verifier.hash {
            hash.shorten();
        }
        Ok(verifier)
    }

    /// Creates a hash that matches no password. Logins with unknown user ids are checked against
    /// it, so that response time does not reveal whether an account exists (S23).
    ///
    /// # Errors
    /// [`Error`], as for [`hash`].
    pub fn dummy(
        params: Params,
        entropy: &dyn Entropy,
        memory: &mut Memory,
    ) -> Result<Self, Error> {
        hash(&Password::random(entropy), params, entropy, memory)
    }

    /// The hash's text form, for encryption.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Returns the hash's fields, for an export. `None` for bcrypt and salted SHA.
    #[must_use]
    pub fn portable(&self) -> Option<PortableHash<'_>> {
        match &self.hash {
            ParsedHash::Native(parts) => Some(PortableHash {
                scheme: PortableScheme::Argon2 {
                    variant: Algorithm::Argon2id.as_str(),
                    version: Version::V0x13.as_u32(),
                    memory_kib: parts.params.memory_kib(),
                    passes: parts.params.passes(),
                    lanes: parts.params.lanes(),
                },
                salt: &parts.salt,
                hash: &parts.hash,
            }),
            ParsedHash::Foreign(hash) => hash.portable(),
        }
    }

    /// The cost of checking one password against this hash: Argon2's memory in KiB times its
    /// passes.
    #[must_use]
    pub fn work_kib(&self) -> u64 {
        match &self.hash {
            ParsedHash::Native(parts) => parts.params.work_kib(),
            ParsedHash::Foreign(hash) => hash.argon2_work_kib(),
        }
    }

    /// For PBKDF2, the cost of checking one password: the iterations times the blocks of the output.
    #[must_use]
    pub fn pbkdf2_cost(&self) -> Option<u64> {
        match &self.hash {
            ParsedHash::Native(_) => None,
            ParsedHash::Foreign(hash) => hash.pbkdf2_cost(),
        }
    }

    /// Whether a check takes longer than for an unknown user id, and so reveals the account (S23).
    #[must_use]
    pub fn is_costly(&self) -> bool {
        self.work_kib() > Params::STANDARD.work_kib()
            || matches!(&self.hash, ParsedHash::Foreign(hash) if hash.has_uncounted_work())
    }

    /// Whether the next successful login should replace this hash (S21). That is so if it is in
    /// another system's format, or has less memory, fewer passes, or a shorter salt or output than
    /// a new hash.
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

/// Hashes a password with a random 128-bit salt (S20, S21).
///
/// # Errors
/// [`Error`] if the memory cannot be allocated.
pub fn hash(
    password: &Password,
    params: Params,
    entropy: &dyn Entropy,
    memory: &mut Memory,
) -> Result<Verifier, Error> {
    let mut salt = vec![0; SALT_BYTES];
    entropy.fill(&mut salt);
    let mut parts = NativeHash {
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

/// Checks a password against a stored hash, both with and without Unicode normalisation.
///
/// Another system may have hashed the password without normalising it, and its Argon2id hashes look
/// like ours. So both forms are always tried, and the time depends only on the input, not on the
/// account or the result (S23).
///
/// # Errors
/// [`Error`] if the memory cannot be allocated. The password was then not checked.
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

/// Computes a hash and discards it. Call it after checking a cheap hash, so that every password
/// check takes the same time (S23).
///
/// # Errors
/// [`Error`] if the memory cannot be allocated.
pub fn hash_for_padding(
    password: &Password,
    params: Params,
    memory: &mut Memory,
) -> Result<(), Error> {
    let parts = NativeHash {
        params,
        salt: vec![0; SALT_BYTES],
        hash: Zeroizing::new(vec![0; HASH_BYTES]),
    };
    // `black_box` stops the compiler from optimising the unused hash away.
    for form in password.forms() {
        std::hint::black_box(derive(form, &parts, memory)?);
    }
    Ok(())
}

fn derive(
    password: &[u8],
    parts: &NativeHash,
    memory: &mut Memory,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let NativeHash { params, salt, hash } = parts;
    let argon2 = memory::argon2id(*params, hash.len())?;
    let mut derived = Zeroizing::new(vec![0; hash.len()]);
    memory.run(&argon2, password, salt, &mut derived)?;
    Ok(derived)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;

    fn cheap() -> Params {
        Params::new(64, 1, 1).unwrap()
    }

    fn password(wire: &str) -> Password {
        Password::parse(wire).unwrap()
    }

    fn verifier(text: &str) -> Verifier {
        Verifier::parse(text).unwrap()
    }

    #[test]
    fn s20_password_hash_is_argon2id_with_19_mib_and_two_passes() {
        let mut memory = Memory::new(Params::STANDARD).unwrap();
        let made = hash(
            &password("correct horse"),
            Params::STANDARD,
            &SeededEntropy::new(1),
            &mut memory,
        )
        .unwrap();
        assert!(made.text.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
        assert!(!made.needs_rehash(&Params::STANDARD));
        let back = Verifier::from_bytes(made.as_bytes()).unwrap();
        let check = |wire: &str, memory: &mut Memory| verify(&password(wire), &back, memory);
        assert_eq!(check("correct horse", &mut memory), Ok(Verdict::Right));
        assert_eq!(check("correct horsf", &mut memory), Ok(Verdict::Wrong));
    }

    #[test]
    fn s21_each_password_hash_has_a_unique_128_bit_salt() {
        let entropy = SeededEntropy::new(1);
        let mut memory = Memory::new(cheap()).unwrap();
        let mut made = || hash(&password("correct horse"), cheap(), &entropy, &mut memory).unwrap();
        let (one, two) = (made(), made());
        let [one, two] = [one, two].map(|made| NativeHash::parse(&made.text).unwrap());
        assert_eq!(one.salt.len() * 8, 128);
        assert_ne!(one.salt, two.salt);
        assert_ne!(one.hash, two.hash);
    }

    #[test]
    fn hashes_from_the_argon2_reference_implementation_verify() {
        // From the reference implementation's own tests (phc-winner-argon2, src/test.c).
        let known = [
            "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4",
            "$argon2id$v=19$m=256,t=2,p=2$c29tZXNhbHQ$bQk8UB/VmZZF4Oo79iDXuL5/0ttZwg2f/5U52iv1cDc",
        ];
        let mut memory = Memory::new(cheap()).unwrap();
        for text in known {
            let known = verifier(text);
            let right = verify(&password("password"), &known, &mut memory);
            assert_eq!(right, Ok(Verdict::Right), "{text}");
            let wrong = verify(&password("Password"), &known, &mut memory);
            assert_eq!(wrong, Ok(Verdict::Wrong), "{text}");
        }
    }

    #[test]
    fn s21_password_hash_with_weaker_parameters_needs_a_rehash() {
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
    fn reusing_one_argon2_buffer_across_hashes_of_different_sizes_verifies_correctly() {
        let entropy = SeededEntropy::new(1);
        let mut memory = Memory::new(cheap()).unwrap();
        let small = hash(&password("one"), cheap(), &entropy, &mut memory).unwrap();
        let larger = Params::new(256, 2, 2).unwrap();
        let large = hash(&password("two"), larger, &entropy, &mut memory).unwrap();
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
    fn s16_composed_and_decomposed_unicode_forms_of_a_password_match_the_same_hash() {
        let mut memory = Memory::new(cheap()).unwrap();
        let made = hash(
            &password("caf\u{e9}"),
            cheap(),
            &SeededEntropy::new(1),
            &mut memory,
        );
        let verdict = verify(&password("cafe\u{301}"), &made.unwrap(), &mut memory);
        assert_eq!(verdict, Ok(Verdict::Right));
    }

    #[test]
    fn s23_dummy_password_hash_has_the_normal_cost_and_matches_no_password() {
        let mut memory = Memory::new(cheap()).unwrap();
        let dummy = Verifier::dummy(cheap(), &SeededEntropy::new(1), &mut memory).unwrap();
        assert_eq!(dummy.work_kib(), cheap().work_kib());
        assert!(!dummy.needs_rehash(&cheap()));
        let verdict = verify(&password("password"), &dummy, &mut memory);
        assert_eq!(verdict, Ok(Verdict::Wrong));
    }
}
