//! Helpers for what users and delegated administrators do through a front end.

pub mod administration;
pub mod giving;
pub mod lock;
pub mod login;
pub mod mail;
pub mod review;
pub mod setup;
pub mod token;
