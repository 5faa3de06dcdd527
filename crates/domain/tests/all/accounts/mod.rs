//! Accounts and participants, and the requests that change them.

pub(crate) mod access_history;
mod access_review;
pub(crate) mod account_life;
pub(crate) mod batch_requests;
pub(crate) mod change_request;
pub(crate) mod erasure;
pub(crate) mod granting_access;
pub(crate) mod import;
pub(crate) mod notice;
pub(crate) mod outdated_requests;
pub(crate) mod participant;
pub(crate) mod reminder;
pub(crate) mod review;
pub(crate) mod roles;
pub(crate) mod unused;
