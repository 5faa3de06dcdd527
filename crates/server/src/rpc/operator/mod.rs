//! Handlers of the `operator` package.

pub(crate) mod application;
pub(crate) mod backup;
pub(crate) mod calendar;
pub(crate) mod centre;
pub(crate) mod clock;
pub(crate) mod cluster;
pub(crate) mod export;
pub(crate) mod keys;
pub(crate) mod node;
pub(crate) mod policy;
pub(crate) mod registration;
pub(crate) mod revocation_list;
pub(crate) mod script;
pub(crate) mod session;
mod withdrawal;
