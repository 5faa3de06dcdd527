//! Commands for callers, applications, the policy and the audit.

pub mod application;
pub mod audit;
pub mod caller;
pub mod canary;
pub mod institution;
pub mod log;
pub mod policy;
pub mod script;

/// The text of a STATE cell: the holds if there are any, or else `state`.
fn state_or_holds(state: String, holds: &[String]) -> String {
    match holds.is_empty() {
        true => state,
        false => format!("on hold: {}", holds.join(". Also ")),
    }
}
