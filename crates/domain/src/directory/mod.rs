//! The directory: participants, their accounts, change requests, access reviews and notices.

pub mod access_review;
pub mod account;
pub mod change_request;
pub mod notice;
pub mod participant;
