//! Completes the audit record of a session command.

use super::unplanned::BoundaryOutcome;
use super::{Act, Command, Fencing, Plan};
use crate::access::approval;
use crate::audit::Event;
use crate::schedule::calendar;
use crate::state::State;

/// Links the audit event to the approvals that authorised the command. `window` is the withdrawn
/// window that a forced resume has ended, if any.
pub(super) fn with_approvals(
    state: &State,
    command: &Command,
    window: Option<calendar::Session>,
    event: Event,
) -> Event {
    let plan = state.plan(command.session());
    if let (Command::Resume { fencing, .. }, Some(window)) = (command, window) {
        let act = fencing.act(window.id.clone());
        return event.approved(approval::Act::Session(act, Plan::digest_of(&window)).digest());
    }
    match command {
        // If a script opened the session, these are the approvals that authorised the script.
        Command::Open { .. } | Command::OpenShadow { .. } => {
            let by = plan.and_then(|plan| plan.approved_by.values().next());
            match by {
                Some(approval) => event.approved(approval.statement.arguments),
                None => event,
            }
        }
        Command::BeginUnplanned { order } | Command::Adopt { order, .. } => {
            match order.approved_by.values().next() {
                Some(first) => event.approved_by(first.statement.arguments, &order.approved_by),
                None => event,
            }
        }
        Command::Abandon { session, .. } | Command::Resume { session, .. } => match plan {
            Some(plan) => {
                let act = match plan.ending() {
                    Some(super::Ending::Forced(fencing)) => fencing.act(session.clone()),
                    Some(_) | None => Act::Abandon(session.clone()),
                };
                let signed = approval::Act::Session(act, Plan::digest_of(&plan.session));
                event.approved(signed.digest())
            }
            None => event,
        },
        Command::Approve { .. }
        | Command::ConfirmOpen { .. }
        | Command::BranchStart { .. }
        | Command::Start { .. }
        | Command::Close { .. }
        | Command::RollOver { .. }
        | Command::CancelShadow { .. }
        | Command::DeferResume { .. }
        | Command::Miss { .. }
        | Command::AnnouncePrimaryOff { .. }
        | Command::Skip { .. }
        | Command::AbandonLost { .. }
        | Command::EndLease { .. }
        | Command::ReleaseWindow { .. }
        | Command::AnswerHolds { .. } => event,
    }
}

/// Adds the command's reason, and the caller of an order that a node passes on.
pub(super) fn with_reason(command: &Command, mut event: Event) -> Event {
    if let Command::BeginUnplanned { order } | Command::Adopt { order, .. } = command {
        event.ordered_by = vec![order.by.to_string()];
        event.reason(&order.reason)
    } else if let Command::Abandon { reason, .. }
    | Command::CancelShadow { reason, .. }
    | Command::Resume { reason, .. } = command
    {
        event.reason(reason)
    } else {
        event
    }
}

/// Builds the audit event's detail text. For a rollover, it includes the evidence's digests, so
/// that they survive after the session's record is evicted.
pub(super) fn detail(command: &Command) -> String {
    let session = command.session();
    match command {
        Command::RollOver { evidence, .. } => format!(
            "{session}: branch from {} closed at {}; audit {} records, head {}; digests account {}, \
             full {}",
            evidence.genesis,
            evidence.closed,
            evidence.audit.sequence,
            evidence.audit.hash,
            evidence.account,
            evidence.full,
        ),
        Command::Abandon { reason, .. } | Command::CancelShadow { reason, .. } => {
            format!("{session}: {reason}")
        }
        Command::Resume {
            fencing, reason, ..
        } => match fencing {
            Fencing::Hook => format!("{session}: the secondary was fenced: {reason}"),
            Fencing::SplitBrainAccepted => format!("{session}: split brain accepted: {reason}"),
        },
        Command::BeginUnplanned { order } => order.to_string(),
        Command::Adopt { order, found } => match found {
            BoundaryOutcome::OnMainLine => format!("{order}; boundary on the main line"),
            BoundaryOutcome::NotOnMainLine { from } => {
                format!("{order}; boundary not on the main line, from entry {from} on")
            }
        },
        Command::Approve { .. }
        | Command::Open { .. }
        | Command::ConfirmOpen { .. }
        | Command::BranchStart { .. }
        | Command::Start { .. }
        | Command::Close { .. }
        | Command::OpenShadow { .. }
        | Command::DeferResume { .. }
        | Command::Miss { .. }
        | Command::AnnouncePrimaryOff { .. }
        | Command::Skip { .. }
        | Command::AbandonLost { .. }
        | Command::EndLease { .. }
        | Command::ReleaseWindow { .. }
        | Command::AnswerHolds { .. } => session.to_string(),
    }
}
