//! Cryptography for tidemark: password hashes, one-time passwords, passkeys, X.509, encryption
//! and signatures.
//!
//! This crate only computes: the server writes its results to the Raft log, and `domain` decides
//! whether a login succeeds. Callers pass in the time and the randomness ([`Entropy`]).

pub mod approval;
pub mod backup;
pub mod entropy;
pub mod jose;
pub mod keys;
pub mod otp;
pub mod password;
pub mod pki;
pub mod secret;
pub mod webauthn;
pub mod witness;

mod digest;
mod statement;

pub use entropy::{Entropy, SeededEntropy, SystemEntropy};
pub use pki::timestamp;
