//! Access control for operators and programs: registrations, approvals, grants, policy and keys.

pub mod approval;
pub mod canary;
pub mod keys;
pub mod policy;
pub mod registration;
pub mod script;
pub mod script_limit;
mod script_operation;
pub mod update;
