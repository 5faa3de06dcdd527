//! Approvals, keys, secrets and malformed input.

pub(crate) mod approvals;
pub(crate) mod keys;
pub(crate) mod malformed_messages;
pub(crate) mod node_keys;
pub(crate) mod scripts;
pub(crate) mod secret_output;
pub(crate) mod secrets;
pub(crate) mod standards;
