//! Finds the safeguards that an operator's command weakens, for the `tidemark-lowers` header.

use std::sync::Arc;

use domain::access::approval::Act;
use domain::access::registration::CallerId;
use domain::apply::outcome;
use domain::topology::safeguards::{self, Safeguards};
use domain::{Command, OperatorId, Outcome, Rejection, State};

use super::{callers, views};
use crate::edge::Edge;
use crate::edge::request::CallHead;
use crate::identity::Caller;

/// The safeguards before an operator's command.
pub(crate) struct Comparison<'a> {
    call: &'a CallHead,
    operator: &'a OperatorId,
    before: Safeguards,
    /// The command, if it takes approvals.
    approved: Option<Box<Command>>,
}

impl<'a> Comparison<'a> {
    /// Assesses the state before `command`. Returns `None`, and reads no state, unless the caller
    /// is an operator.
    pub(crate) fn begin(
        edge: &Edge,
        call: &'a CallHead,
        state: impl FnOnce() -> Arc<State>,
        command: &Command,
    ) -> Option<Self> {
        let Caller::Operator(operator) = &call.caller else {
            return None;
        };
        let state = state();
        Some(Self {
            call,
            operator,
            before: Safeguards::with_refused(
                &state,
                state.header().clock,
                cut_off_callers(edge, command),
            ),
            approved: Act::from_command(&state, command).map(|_| Box::new(command.clone())),
        })
    }

    /// Records the weakened safeguards in the call. While approvals are missing, `after` does not
    /// show the change yet, so its effect is forecast.
    pub(crate) fn report(self, after: &State, outcome: &Outcome) {
        let is_waiting = match &outcome.result {
            outcome::Result::Done(answer) => safeguards::awaits_approvals(answer),
            // A dry run carries no signature.
            outcome::Result::Rejected(why) if *why == Rejection::ApprovalUnsigned => true,
            outcome::Result::Rejected(_) | outcome::Result::FailedAttempt(_) => return,
        };
        let lowered = match self.approved.filter(|_| is_waiting) {
            Some(command) => safeguards::lowered_once_approved(after, self.operator, &command),
            None => self.before.lowered_in(after),
        };
        if !lowered.is_empty() {
            self.call.lowered.get_or_init(|| lowered);
        }
    }
}

/// The callers that cannot stand in for one that `command` retires, because the nodes refuse them.
fn cut_off_callers(edge: &Edge, command: &Command) -> Vec<CallerId> {
    let state = edge.router().serving_line().state();
    let (Command::Registration(_), Some(centre)) = (command, state.serving_centre()) else {
        return Vec::new();
    };
    let refused = callers::refused(&state, &views::nodes(edge), centre, edge.now(&state));
    refused
        .into_iter()
        .filter(|one| one.is_cut_off)
        .map(|one| one.id)
        .collect()
}
