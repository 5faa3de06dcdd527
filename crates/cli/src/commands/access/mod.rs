//! Commands for callers, applications, the policy and the audit.

pub mod application;
pub mod audit;
pub mod caller;
pub mod canary;
pub mod institution;
pub mod log;
pub mod policy;
pub mod script;
