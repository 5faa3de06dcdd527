//! X.509: certificate authorities, caller certificates, smartcards and revocation lists.

pub mod authority;
pub mod bundle;
pub mod card;
pub mod certificate;
pub mod key;
#[cfg(test)]
mod key_tests;
pub mod revocation;
pub mod software_card;
pub mod subject;
pub mod timestamp;
pub mod witness;
pub(crate) mod x509;
