//! Commands for participants, accounts and their logins.

pub mod account;
pub mod method;
pub mod participant;
pub mod request;
pub mod revocation;
pub mod token;
