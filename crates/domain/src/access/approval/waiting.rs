//! Lists the operations that have some approvals, and names them for the second operator.

use super::{Act, ApprovalMap, TTL_MS_MAX, still_valid};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The number of hexadecimal digits in an operation's id. The first operator chooses the arguments.
/// With a shorter id, they could find two operations that share it, show one and have the other signed.
pub const ID_DIGITS: usize = 32;

impl Act {
    /// Returns the id under which the operation waits: the start of its digest.
    #[must_use]
    pub fn id(&self) -> String {
        self.digest().to_string().chars().take(ID_DIGITS).collect()
    }
}

/// An operation that has at least one valid approval.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApprovedAct {
    /// The thing that the operation changes.
    pub about: String,
    /// The operation.
    pub act: Act,
    /// Its valid approvals.
    pub by: ApprovalMap,
    /// When the last approval was recorded. Approvals of sessions do not store that.
    pub approved_at: Option<UnixMs>,
}

/// Returns the operations in all three tables of approvals. Sessions, imports and recoveries stay
/// there once they have enough.
pub fn approved_acts(state: &State, now: UnixMs) -> impl Iterator<Item = ApprovedAct> {
    let named = state.pending(now).map(move |pending| ApprovedAct {
        about: pending.about.clone(),
        act: pending.act.clone(),
        by: still_valid(state, now, &pending.by),
        approved_at: Some(pending.ends_at.minus(TTL_MS_MAX)),
    });
    let proposals = state.proposals(now).map(move |proposal| ApprovedAct {
        about: "login methods and go-live".to_owned(),
        act: Act::Migration(proposal.change.clone()),
        by: still_valid(state, now, &proposal.by),
        approved_at: Some(proposal.ends_at.minus(TTL_MS_MAX)),
    });
    let sessions = state.approvals.iter().map(move |stored| ApprovedAct {
        about: "a session".to_owned(),
        act: Act::Session(stored.act.clone(), stored.plan),
        by: still_valid(state, now, &stored.by),
        approved_at: None,
    });
    let all = named.chain(proposals).chain(sessions);
    all.filter(|found| !found.by.is_empty())
}

/// Describes a count of approvals. Every output uses these words.
#[must_use]
pub fn tally(have: u32, need: u32) -> String {
    format!("{have} of {need} operators have approved")
}
