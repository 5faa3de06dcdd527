//! Helpers that act as users and delegated administrators, through a front end.

pub mod administration;
pub mod giving;
pub mod lock;
pub mod login;
pub mod mail;
pub mod review;
mod roles;
pub mod setup;
pub mod token;
