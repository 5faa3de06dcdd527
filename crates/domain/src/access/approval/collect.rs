//! Collects operators' approvals of an operation. The kind of operation decides which table stores
//! them.

use super::{
    Act, ApprovalMap, PENDING_MAX, PendingApproval, TTL_MS_MAX, current_approval, still_valid,
};
use crate::apply::Context;
use crate::apply::outcome::Rejection;
use crate::auth::migration::{Change, PROPOSALS_MAX, Proposal, Switch};
use crate::primitives::digest::Digest;
use crate::primitives::time::UnixMs;
use crate::schedule::session;
use crate::state::State;

/// An operation, and the map key under which its approvals are stored. Approving a different
/// operation under the same map key discards the earlier approvals.
pub(crate) enum Target<'a> {
    /// An operation on a session, with the hash of the session's settings. Stored in
    /// `State::approvals`.
    Session(&'a session::Act, Digest),
    /// A change in the move from smartcards to 2FA. Stored in `State::proposals` under the setting
    /// that it changes.
    Migration(&'a Change),
    /// Any other operation. Stored in `State::pending` under the given name.
    Named(String, Act),
}

/// An operation's approval count after an approval was added.
pub(crate) struct ApprovalProgress {
    /// All valid approvals, including the new one.
    pub(crate) by: ApprovalMap,
    /// The number of valid approvals.
    pub(crate) have: u32,
    /// The number of approvals that the policy requires.
    pub(crate) need: u32,
    /// The digest of the operation.
    pub(crate) act: Digest,
}

impl Target<'_> {
    /// Returns the stored approvals of exactly this operation that are valid at `now`.
    pub(crate) fn approvals(&self, state: &State, now: UnixMs) -> ApprovalMap {
        let by = match self {
            Self::Session(act, plan) => {
                let stored = state.approvals.get(act);
                stored.and_then(|stored| (stored.plan == *plan).then_some(&stored.by))
            }
            Self::Migration(change) => {
                let stored = state.proposals.get(&change.topic(), now);
                stored.and_then(|stored| (stored.change == **change).then_some(&stored.by))
            }
            Self::Named(about, act) => {
                let stored = state.pending.get(about, now);
                stored.and_then(|stored| (stored.act == *act).then_some(&stored.by))
            }
        };
        by.map(|by| still_valid(state, now, by)).unwrap_or_default()
    }

    /// Adds the calling operator's approval. Once there are enough, the stored approvals are
    /// removed, and the calling code must execute the operation. Approvals of sessions, imports and
    /// recoveries stay stored, because later commands need them.
    pub(crate) fn record(
        self,
        state: &mut State,
        context: &Context<'_>,
    ) -> Result<ApprovalProgress, Rejection> {
        let act = match &self {
            Self::Session(act, plan) => &Act::Session((*act).clone(), *plan),
            Self::Migration(change) => &Act::Migration((*change).clone()),
            Self::Named(_, act) => act,
        };
        let signed = context.signed.unwrap_or(act);
        let (operator, approval) = current_approval(state, context, signed)?;
        let act = approval.statement.arguments;
        // The stored approvals are for the same result. They must also have signed the same fields,
        // because a verifier counts the signatures of one digest.
        let mut by = self.approvals(state, context.now);
        if state.rules().keeps_unknown_fields() {
            by.retain(|_, other| other.statement.arguments == act);
        }
        by.insert(operator, approval);
        let (have, need) = count(state, &by);
        self.store(state, context.now, by.clone(), have >= need)?;
        Ok(ApprovalProgress {
            by,
            have,
            need,
            act,
        })
    }

    /// Whether the operation can remove access, so that a full table must not refuse it. Each is
    /// stored under the name of something that exists, which bounds their number.
    fn may_remove_access(&self, state: &State) -> bool {
        match self {
            Self::Migration(Change::Switch { switch, .. }) => *switch != Switch::On,
            Self::Migration(_) => true,
            Self::Named(_, Act::Register(terms)) => state.registered(&terms.holder).is_some(),
            Self::Named(_, Act::Application(new, _)) => state.sso.application(&new.id).is_some(),
            Self::Named(_, act) => matches!(
                act,
                Act::Participant(_)
                    | Act::Policy(..)
                    | Act::Client(_)
                    | Act::DeleteCaller(_)
                    | Act::Nodes(_)
                    | Act::Witness(_)
            ),
            Self::Session(..) => false,
        }
    }

    fn store(
        self,
        state: &mut State,
        now: UnixMs,
        by: ApprovalMap,
        is_enough: bool,
    ) -> Result<(), Rejection> {
        let is_limited =
            !(state.rules().exempts_removals_from_limits() && self.may_remove_access(state));
        let ends_at = now.plus(TTL_MS_MAX);
        match self {
            Self::Session(act, plan) => {
                let earlier = state.approvals.get(act).filter(|old| old.plan == plan);
                let was_complete = state.rules().keeps_withdrawn_windows()
                    && (is_enough || earlier.is_some_and(|old| old.were_enough(state)));
                state.approvals.set(session::Approvals {
                    act: act.clone(),
                    plan,
                    by,
                    was_complete,
                });
            }
            Self::Migration(change) if is_enough => {
                state.proposals.remove(&change.topic());
            }
            Self::Migration(change) => {
                let (topic, change) = (change.topic(), change.clone());
                let is_new = state.proposals.get(&topic, now).is_none();
                if is_limited && is_new && state.proposals.len() >= PROPOSALS_MAX {
                    return Err(Rejection::TooMany);
                }
                state.proposals.set(Proposal {
                    topic,
                    change,
                    by,
                    ends_at,
                });
            }
            Self::Named(about, act) => {
                let is_new = state.pending.get(&about, now).is_none();
                if is_limited && is_new && state.pending.len() >= PENDING_MAX {
                    return Err(Rejection::TooMany);
                }
                if is_enough && !matches!(act, Act::Import(_) | Act::Recovery(_)) {
                    state.pending.remove(&about);
                } else {
                    state.pending.set(PendingApproval {
                        about,
                        act,
                        by,
                        ends_at,
                    });
                }
            }
        }
        Ok(())
    }
}

/// Returns the number of approvals, and the number that the policy requires.
fn count(state: &State, by: &ApprovalMap) -> (u32, u32) {
    let have = u32::try_from(by.len()).unwrap_or(u32::MAX);
    (have, state.policy.approvals)
}

/// Returns `NotApproved` if there are fewer approvals than the policy requires.
pub(crate) fn require_enough(state: &State, by: &ApprovalMap) -> Result<(), Rejection> {
    let (have, need) = count(state, by);
    if have < need {
        return Err(Rejection::NotApproved { have, need });
    }
    Ok(())
}
