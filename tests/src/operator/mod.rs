//! Helpers that call the operator API.

pub mod backup;
pub mod import;
pub mod keys;
pub mod migration;
pub mod participant;
pub mod policy;
pub mod session;
pub mod shadow;
