//! Password hashes made by other systems: bcrypt, PBKDF2, salted SHA and Argon2 variants.
//!
//! Imported hashes are only verified, never created, and the first successful login replaces them
//! (S21). Anyone who knows a user id can make a node compute that user's hash, so each scheme has a
//! cost limit.

use std::num::NonZeroU32;

use argon2_rust::Argon2;
use data_encoding::{BASE64_NOPAD, HEXLOWER};
use ring::{digest, pbkdf2};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::digest::copy_prefix;
use crate::password::phc::{Params, TEXT_BYTES_MAX};
use crate::password::portable::{PortableHash, PortableScheme};
use crate::password::{self, Memory};

mod parse;
#[cfg(test)]
mod tests;

/// The maximum bcrypt cost.
pub const BCRYPT_COST_MAX: u32 = 14;
/// The maximum number of PBKDF2 iterations, summed over the blocks of the output.
pub const PBKDF2_ITERATIONS_MAX: u32 = 2_000_000;
/// The maximum Argon2 memory, in KiB.
pub const ARGON2_MEMORY_KIB_MAX: u32 = 256 * 1024;
/// The maximum number of Argon2 passes.
pub const ARGON2_PASSES_MAX: u32 = 16;
/// The maximum number of Argon2 lanes.
pub const ARGON2_LANES_MAX: u32 = 16;
/// The maximum product of Argon2 memory and passes, in KiB.
pub const ARGON2_WORK_KIB_MAX: u32 = 1024 * 1024;

/// The number of password bytes that bcrypt uses. It ignores the rest of a longer password.
const BCRYPT_KEY_BYTES: usize = 72;

/// An error from parsing a password hash. Never quotes the text, which may be a password in clear.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// The text is longer than any supported hash.
    #[error("a password hash has at most {TEXT_BYTES_MAX} characters")]
    TooLong,
    /// The text uses an unknown hashing scheme, or is not a hash at all.
    #[error(
        "not a supported password hash (argon2id, argon2i, argon2d, bcrypt, PBKDF2 or {{SSHA}}); \
         a password in clear is never accepted"
    )]
    UnknownScheme,
    /// The scheme is known, but the hash's fields cannot be parsed.
    #[error("the {0} hash is incomplete or damaged; export it again")]
    Damaged(&'static str),
    /// One of the hash's cost parameters is above its limit.
    #[error("{parameter} is {found}, above the limit of {limit}; issue a new password instead")]
    TooCostly {
        /// The parameter's name.
        parameter: &'static str,
        /// The parameter's value.
        found: u64,
        /// The highest accepted value.
        limit: u32,
    },
}

/// A parsed hash whose parameters are within the cost limits.
pub(crate) struct ForeignHash {
    scheme: Scheme,
    salt: Vec<u8>,
    hash: Zeroizing<Vec<u8>>,
}

enum Scheme {
    Argon2(Argon2),
    Bcrypt {
        cost: u32,
        /// Whether bcrypt's input is the password's SHA-256 in hexadecimal, as in Django's
        /// `bcrypt_sha256`.
        prehashed: bool,
    },
    Pbkdf2(Pbkdf2Function, NonZeroU32),
    SaltedDigest(&'static digest::Algorithm),
}

/// One of the hash functions that PBKDF2 is used with.
#[derive(Clone, Copy)]
struct Pbkdf2Function {
    name: &'static str,
    algorithm: pbkdf2::Algorithm,
    /// The length of one block of output. Each block takes all the iterations again.
    block_bytes: usize,
}

/// Rewrites a PBKDF2 hash that exceeds the cost limit only by the length of its output. Returns `None`
/// for any other text.
///
/// The result keeps the first block, and verifies the same password. It is no weaker, because a
/// guesser needs only that block too.
#[must_use]
pub fn shorten_pbkdf2(text: &str) -> Option<Zeroizing<String>> {
    let mut parsed = ForeignHash::parse(text).ok()?;
    let Scheme::Pbkdf2(function, iterations) = parsed.scheme else {
        return None;
    };
    parsed.shorten().then(|| {
        let salt = BASE64_NOPAD.encode(&parsed.salt);
        let hash = Zeroizing::new(BASE64_NOPAD.encode(&parsed.hash));
        let name = function.name;
        Zeroizing::new(format!("$pbkdf2-{name}$i={iterations}${salt}${}", *hash))
    })
}

impl ForeignHash {
    pub(crate) fn portable(&self) -> Option<PortableHash<'_>> {
        let scheme = match &self.scheme {
            Scheme::Argon2(argon2) => PortableScheme::Argon2 {
                variant: argon2.algorithm().as_str(),
                version: argon2.version().as_u32(),
                memory_kib: argon2.params().memory_kib(),
                passes: argon2.params().passes(),
                lanes: argon2.params().lanes(),
            },
            Scheme::Pbkdf2(function, iterations) => PortableScheme::Pbkdf2 {
                digest: function.name,
                iterations: iterations.get(),
            },
            Scheme::Bcrypt { .. } | Scheme::SaltedDigest(_) => return None,
        };
        Some(PortableHash {
            scheme,
            salt: &self.salt,
            hash: &self.hash,
        })
    }

    /// For PBKDF2, the iterations of one check, summed over the blocks of the output.
    pub(crate) fn pbkdf2_cost(&self) -> Option<u64> {
        let Scheme::Pbkdf2(function, iterations) = self.scheme else {
            return None;
        };
        let blocks = self.hash.len().div_ceil(function.block_bytes);
        Some(u64::from(iterations.get()).saturating_mul(u64::try_from(blocks).ok()?))
    }

    /// Checks the limit that `parse` leaves out, because stored hashes may exceed it.
    pub(crate) fn check_pbkdf2_cost(&self) -> Result<(), HashError> {
        let parameter = "the number of PBKDF2 iterations times blocks of output";
        let cost = self.pbkdf2_cost().unwrap_or_default();
        parse::at_most(parameter, cost, PBKDF2_ITERATIONS_MAX).map(drop)
    }

    /// Cuts a PBKDF2 hash above the cost limit to its first block. Returns whether it did.
    pub(crate) fn shorten(&mut self) -> bool {
        let is_too_costly = self.check_pbkdf2_cost().is_err();
        if is_too_costly && let Scheme::Pbkdf2(function, _) = self.scheme {
            self.hash.truncate(function.block_bytes);
        }
        is_too_costly
    }

    /// The cost of one check: Argon2's memory in KiB times its passes. Other schemes count as zero,
    /// because their speed relative to Argon2 depends on the processor.
    pub(crate) fn argon2_work_kib(&self) -> u64 {
        match &self.scheme {
            Scheme::Argon2(argon2) => password::memory::work_kib(argon2),
            Scheme::Bcrypt { .. } | Scheme::Pbkdf2(..) | Scheme::SaltedDigest(_) => 0,
        }
    }

    /// Whether a check takes noticeable time that `argon2_work_kib` leaves out.
    pub(crate) fn has_uncounted_work(&self) -> bool {
        matches!(self.scheme, Scheme::Bcrypt { .. } | Scheme::Pbkdf2(..))
    }

    /// Whether `password` matches this hash, compared in constant time.
    pub(crate) fn matches(
        &self,
        password: &[u8],
        memory: &mut Memory,
    ) -> Result<bool, password::Error> {
        let mut derived = Zeroizing::new(vec![0; self.hash.len()]);
        match &self.scheme {
            Scheme::Argon2(argon2) => {
                // The thread's reusable buffer never shrinks, so a large hash gets a temporary
                // buffer instead.
                let mut temporary = Memory::default();
                let is_large = argon2.params().memory_kib() > Params::STANDARD.memory_kib();
                let memory = if is_large { &mut temporary } else { memory };
                memory.run(argon2, password, &self.salt, &mut derived)?;
            }
            Scheme::Bcrypt { cost, prehashed } => {
                let key = bcrypt_key(password, *prehashed);
                let mut salt = [0; 16];
                copy_prefix(&mut salt, &self.salt);
                copy_prefix(&mut derived, &bcrypt::bcrypt(*cost, salt, &key));
            }
            Scheme::Pbkdf2(Pbkdf2Function { algorithm, .. }, iterations) => {
                pbkdf2::derive(*algorithm, *iterations, &self.salt, password, &mut derived);
            }
            Scheme::SaltedDigest(algorithm) => {
                let mut context = digest::Context::new(algorithm);
                context.update(password);
                context.update(&self.salt);
                copy_prefix(&mut derived, context.finish().as_ref());
            }
        }
        Ok(derived.ct_eq(&self.hash).into())
    }
}

/// Builds bcrypt's input: the password and a terminating NUL, cut to 72 bytes.
fn bcrypt_key(password: &[u8], prehashed: bool) -> Zeroizing<Vec<u8>> {
    let hex = prehashed.then(|| {
        let hash = digest::digest(&digest::SHA256, password);
        Zeroizing::new(HEXLOWER.encode(hash.as_ref()))
    });
    let password = hex.as_ref().map_or(password, |hex| hex.as_bytes());
    let mut key = Zeroizing::new(Vec::with_capacity(BCRYPT_KEY_BYTES));
    key.extend(password.iter().copied().chain([0]).take(BCRYPT_KEY_BYTES));
    key
}
