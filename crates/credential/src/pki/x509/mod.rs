//! X.509 for smartcards and attestations: parsing, signatures and path validation by RFC 5280.
//!
//! TLS does not use this module; rustls validates the certificates of callers and nodes.

pub(crate) mod certificate;
pub(crate) mod der;
pub(crate) mod distribution_point;
pub(crate) mod name_constraints;
pub(crate) mod path;
#[cfg(test)]
mod pkits;
pub(crate) mod signature;
