//! Handlers of the `admin` package: accounts, participants and change requests.

pub(crate) mod account;
pub(crate) mod change_request;
pub(crate) mod import;
pub(crate) mod migration;
pub(crate) mod participant;
pub(crate) mod readiness;
pub(crate) mod remind;
