//! Operators' approvals, scripts' grants, keys and the policy.

mod access_change;
pub(crate) mod approval;
pub(crate) mod grant;
pub(crate) mod keys;
pub(crate) mod limited_script;
pub(crate) mod node_keys;
pub(crate) mod policy;
mod restrictions;
pub(crate) mod retention;
pub(crate) mod script;
pub(crate) mod standing_grant;
mod withdrawal;
