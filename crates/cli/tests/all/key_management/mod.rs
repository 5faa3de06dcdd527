//! Keys and certificates.

pub(crate) mod certificates;
pub(crate) mod custody;
pub(crate) mod keys;
pub(crate) mod unwrapping;
