//! Smartcards and their revocation lists.

pub(crate) mod card_rejection;
pub(crate) mod revocation;
pub(crate) mod revocation_keys;
pub(crate) mod revocation_partitions;
