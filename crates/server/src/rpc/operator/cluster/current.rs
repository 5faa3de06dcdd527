//! The current or next session, and the one-sentence summary of the status.

use domain::schedule::calendar::Session;
use domain::schedule::session::Phase;
use domain::{CentreName, SessionId, State};
use proto::operator::v1::Verdict;

use super::reasons::branch_has_leader;
use crate::edge::Edge;
use crate::edge::monitor::views::{NodeView, current_branch_plan};

/// Whether a session is open, and whether its line has a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionState {
    /// Open, and its line has a reachable leader.
    Served,
    /// Open according to the plan, but no reachable node serves it.
    Unserved,
    /// Not open: it is the next session, or it awaits its rollover.
    NotOpen,
}

pub(super) struct CurrentSession {
    pub(super) id: SessionId,
    /// The centre that serves the session, or will serve it.
    pub(super) centre: String,
    role: &'static str,
    pub(super) open: SessionState,
}

impl CurrentSession {
    /// Finds the session that is open, pauses the main line, or comes next.
    pub(super) fn find(edge: &Edge, state: &State, views: &[NodeView]) -> Option<Self> {
        let now = edge.now(state);
        let line = edge.router().serving_line();
        let serving = line.state();
        let open = serving.open_session(now).ok().map(|plan| &plan.session);
        let primary = state.primary().map(|primary| &primary.name);
        // Use the line's serving centre: a switchover may have moved an open session.
        let here = open.and(serving.serving_centre());
        let current = |session: &Session, open| {
            let centre = here.unwrap_or(&session.centre);
            Self {
                id: session.id.clone(),
                centre: centre.to_string(),
                role: if Some(centre) == primary {
                    "primary"
                } else {
                    "secondary"
                },
                open,
            }
        };
        let open_state = |is_served: bool| match is_served {
            true => SessionState::Served,
            false => SessionState::Unserved,
        };
        if let Some(session) = open {
            let is_served = edge.router().has_leader(&line) && edge.router().superseded().is_none();
            return Some(current(session, open_state(is_served)));
        }
        if let Some(plan) = current_branch_plan(state) {
            let session = &plan.session;
            let is_open = plan.phase == Phase::Open && session.holds(now);
            let open = match is_open {
                true => open_state(branch_has_leader(views, &session.id)),
                false => SessionState::NotOpen,
            };
            return Some(current(session, open));
        }
        let primary = primary?;
        let next = state.calendar().next_session(now, primary)?;
        Some(current(&next, SessionState::NotOpen))
    }
}

/// Summarises the status in one sentence.
pub(super) fn summary(
    state: &State,
    current: Option<&CurrentSession>,
    superseded: Option<&CentreName>,
    verdict: Verdict,
) -> String {
    if let Some(promoted) = superseded {
        return format!(
            "{promoted} was promoted, and this node has stopped: use a node of {promoted}"
        );
    }
    let plan = match verdict {
        Verdict::Ok => ", on plan",
        Verdict::Warning | Verdict::Error | Verdict::Unspecified => "",
    };
    let waits = current_branch_plan(state).filter(|plan| plan.phase == Phase::Closed);
    match (current, waits) {
        (Some(session), _) if session.open == SessionState::Served => {
            format!("{} session {} is open{plan}", session.role, session.id)
        }
        (Some(session), _) if session.open == SessionState::Unserved => format!(
            "{} session {} should be open, but no reachable node serves it",
            session.role, session.id
        ),
        (_, Some(waits)) => format!("closed{plan}; session {} awaits rollover", waits.session.id),
        (Some(session), None) => format!("closed{plan}; next is session {}", session.id),
        (None, None) => format!("closed{plan}; no session is planned"),
    }
}
