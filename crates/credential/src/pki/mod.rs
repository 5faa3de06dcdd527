//! X.509: certificate authorities, caller certificates, smartcards and revocation lists.

pub mod authority;
pub mod card;
pub mod certificate;
pub mod revocation;
pub mod software_card;
pub(crate) mod x509;
