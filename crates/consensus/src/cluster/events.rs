//! Logs session, switchover and promotion events at INFO as a line applies them.

use std::sync::Arc;

use domain::apply::outcome;
use domain::schedule::session;
use domain::topology::centre;
use domain::{CentreName, Command, SessionId};

use crate::replication::machine::Hook;
use crate::storage::store::Log;

/// Returns a hook that logs an event when its entry is applied. It skips the entries that are
/// already in `log`, so that replaying them at start-up does not log them twice.
pub(super) fn hook(log: &Log) -> Hook {
    let (_, replayed) = log.bounds();
    Arc::new(move |at, envelope, outcome, state| {
        if Some(at) <= replayed || !matches!(outcome.result, outcome::Result::Done(_)) {
            return;
        }
        let (line, index, epoch) = (&envelope.line, at.index, state.header().epoch);
        if let Command::Session(command) = &envelope.command
            && let Some((session, event)) = session_event(command)
        {
            tracing::info!(%session, %line, index, "{event}");
        } else if let Command::Centre(command) = &envelope.command
            && let Some((to, event)) = switchover_event(command)
        {
            tracing::info!(%to, epoch, index, "{event}");
        } else if let Command::Promote(begin) = &envelope.command {
            let primary = &begin.certificate.terms.centre;
            tracing::info!(%primary, epoch, index, "promotion completed");
        }
    })
}

/// The session that a command changes, and the name of the event.
pub(super) fn session_event(command: &session::Command) -> Option<(&SessionId, &'static str)> {
    use session::Command as C;
    Some(match command {
        C::Open { session } => (session, "session opening: boundary set"),
        C::ConfirmOpen { session, .. } => (session, "session open: genesis confirmed"),
        C::BranchStart { session, .. } => (session, "branch created"),
        C::BeginUnplanned { order } => (&order.session.id, "branch created without the primary"),
        C::Adopt { order, .. } => (&order.session.id, "unplanned session adopted"),
        C::Start { session } => (session, "session started"),
        C::Close { session } => (session, "session closed"),
        C::RollOver { session, .. } => (session, "rollover completed"),
        C::Abandon { session, .. } => (session, "session abandoned"),
        C::OpenShadow { session, .. } => (session, "shadow drill opening: boundary set"),
        C::CancelShadow { session, .. } => (session, "shadow drill cancelled"),
        C::Miss { session, .. } => (session, "session missed: the primary resumes"),
        C::Skip { session, .. } => (session, "session skipped"),
        C::AnnouncePrimaryOff { session } => (session, "the primary will be off for a session"),
        C::EndLease { session, .. } => (session, "the branch's lease was ended"),
        C::ReleaseWindow { session, .. } => (session, "a withdrawn window was released"),
        C::Resume { session, .. } | C::AbandonLost { session, .. } => {
            (session, "session abandoned without the secondary")
        }
        C::Approve { .. } | C::AnswerHolds { .. } | C::DeferResume { .. } => return None,
    })
}

fn switchover_event(command: &centre::Command) -> Option<(&CentreName, &'static str)> {
    use centre::Command as C;
    match command {
        C::SwitchStart { to, .. } => Some((to, "switchover started")),
        C::SwitchDone { to } => Some((to, "switchover completed")),
        C::SwitchGivenUp { to } => Some((to, "switchover cancelled")),
        C::ChangeNodes { .. } | C::NodesSettled { .. } => None,
    }
}
