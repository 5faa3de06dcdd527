//! Commands for accounts, participants, applications and callers.

mod access_changes;
pub(crate) mod access_commands;
pub(crate) mod account_commands;
pub(crate) mod application_commands;
pub(crate) mod approvals;
pub(crate) mod emergency;
pub(crate) mod import;
pub(crate) mod migration;
pub(crate) mod participant;
pub(crate) mod people;
