//! The directory: participants, their accounts, change requests and notices.

pub mod account;
pub mod change_request;
pub mod notice;
pub mod participant;
