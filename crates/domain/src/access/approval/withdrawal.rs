//! Withdraws an operator's own approval of an operation that has not run yet.

use serde::{Deserialize, Serialize};

use super::{Act, Approval, ApprovalMap, ID_DIGITS};
use crate::access::registration::validate_reason;
use crate::apply::descriptor::{Descriptor, Removes, declare};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::line::LineId;
use crate::primitives::id::OperatorId;
use crate::primitives::time::UnixMs;
use crate::schedule::session;
use crate::sso::exception::ClientException;
use crate::state::State;

/// The command that takes an approval back. It grants nothing, so it needs no signature, and a
/// paused main line accepts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The operation's id.
    pub id: String,
    /// The reason, for the audit trail.
    pub reason: String,
}

impl Withdrawal {
    pub(crate) fn descriptor() -> Descriptor<'static> {
        declare(
            "WithdrawApproval",
            Kind::ApprovalWithdrawn,
            Removes::Nothing,
        )
        .plain()
    }

    pub(crate) fn apply(&self, state: &mut State, context: &Context<'_>) -> Effect {
        let event = Event::new(Kind::ApprovalWithdrawn);
        // A firm sees the approval of a change to it, so it sees the withdrawal too.
        let firm = state.pending(context.now).find_map(|one| {
            let Act::Participant(change) = &one.act else {
                return None;
            };
            (one.act.id() == self.id).then(|| change.participant.clone())
        });
        match self.withdraw(state, context) {
            Ok(Approval { statement, .. }) => {
                let detail = format!("{} {}: {}", statement.act, self.id, self.reason);
                let act = statement.arguments;
                let mut event = event
                    .facts(Facts::ApprovalWithdrawal { act })
                    .detail(detail)
                    .reason(&self.reason);
                event.participant = firm;
                Effect::done(Answer::Nothing, event)
            }
            Err(rejection) => Effect::rejected(rejection, event),
        }
    }

    fn withdraw(&self, state: &mut State, context: &Context<'_>) -> Result<Approval, Rejection> {
        let operator = session::operator(context)?;
        validate_reason(&self.reason)?;
        let mut withdrawn = self.withdraw_pending(state, context.now, operator);
        if state.header.line == LineId::Main {
            withdrawn = withdrawn
                .or_else(|| self.withdraw_proposal(state, context.now, operator))
                .or_else(|| self.withdraw_of_session(state, operator));
        }
        // This is not `AlreadySo`, because the operation may have been carried out.
        withdrawn.ok_or_else(|| {
            Rejection::BadValues(vec![format!(
                "no approval by {operator} waits under this id; nothing was withdrawn"
            )])
        })
    }

    /// Returns the operator's approval, if `act` is the operation. An older client printed the id of
    /// what it signed, without the fields that an update keeps.
    fn find(&self, act: &Act, by: &ApprovalMap, operator: &OperatorId) -> Option<Approval> {
        let own = by.get(operator)?;
        let signed = own.statement.arguments.to_string();
        (signed.get(..ID_DIGITS) == Some(&self.id) || act.id() == self.id).then(|| own.clone())
    }

    fn withdraw_pending(
        &self,
        state: &mut State,
        now: UnixMs,
        operator: &OperatorId,
    ) -> Option<Approval> {
        let is_main = state.header.line == LineId::Main;
        let (mut pending, own) = state
            .pending(now)
            // A branch's other approvals are copies. The main line could still complete them.
            .filter(|one| is_main || matches!(one.act, Act::Client(ClientException::Admission(..))))
            .find_map(|one| {
                self.find(&one.act, &one.by, operator)
                    .map(|own| (one.clone(), own))
            })?;
        pending.by.remove(operator);
        if pending.by.is_empty() {
            state.pending.remove(&pending.about);
        } else {
            state.pending.set(pending);
        }
        Some(own)
    }

    fn withdraw_proposal(
        &self,
        state: &mut State,
        now: UnixMs,
        operator: &OperatorId,
    ) -> Option<Approval> {
        let (mut proposal, own) = state.proposals(now).find_map(|one| {
            let own = self.find(&Act::Migration(one.change.clone()), &one.by, operator)?;
            Some((one.clone(), own))
        })?;
        proposal.by.remove(operator);
        if proposal.by.is_empty() {
            state.proposals.remove(&proposal.topic);
        } else {
            state.proposals.set(proposal);
        }
        Some(own)
    }

    fn withdraw_of_session(&self, state: &mut State, operator: &OperatorId) -> Option<Approval> {
        let (act, own) = state.approvals.iter().find_map(|one| {
            let own = self.find(&Act::Session(one.act.clone(), one.plan), &one.by, operator)?;
            Some((one.act.clone(), own))
        })?;
        remove_session_approver(state, &act, operator);
        Some(own)
    }
}

/// Keeps the record even without approvers: a secondary that is cut off may still act on them.
fn remove_session_approver(state: &mut State, act: &session::Act, operator: &OperatorId) {
    let was_complete = (state.approvals(act)).is_some_and(|all| all.were_enough(state));
    state.approvals.change(act, |approvals| {
        approvals.was_complete = was_complete;
        approvals.by.remove(operator);
    });
}
