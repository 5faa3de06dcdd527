//! The current or next session, and the one-sentence summary of the status.

use domain::schedule::calendar::Session;
use domain::schedule::session::Phase;
use domain::{CentreName, SessionId, State};
use proto::operator::v1::Verdict;

use super::reasons::branch_is_led;
use super::status::waiting;
use crate::edge::Edge;
use crate::edge::monitor::heard::Known;

/// Whether a session is open, and whether its line has a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Open {
    /// Open, and its line has a reachable leader.
    Served,
    /// Open according to the plan, but no reachable node serves it.
    Unheard,
    /// Not open: it is the next session, or it awaits its rollover.
    Not,
}

pub(super) struct Current {
    pub(super) id: SessionId,
    /// The centre that serves the session, or will serve it.
    pub(super) centre: String,
    role: &'static str,
    pub(super) open: Open,
}

impl Current {
    /// Finds the session that is open, pauses the main line, or comes next.
    pub(super) fn of(edge: &Edge, state: &State, known: &[Known]) -> Option<Self> {
        let now = edge.now(state);
        let line = edge.router().serving_line();
        let serving = line.state();
        let open = serving.open_session(now).ok().map(|plan| &plan.session);
        let fence = state.header().fence.as_ref().and_then(|id| state.plan(id));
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
        let when = |heard: bool| match heard {
            true => Open::Served,
            false => Open::Unheard,
        };
        if let Some(session) = open {
            let heard = edge.router().has_leader(&line) && edge.router().superseded().is_none();
            return Some(current(session, when(heard)));
        }
        if let Some(plan) = fence {
            let session = &plan.session;
            let is_open = plan.phase == Phase::Open && session.holds(now);
            let open = match is_open {
                true => when(branch_is_led(known, &session.id)),
                false => Open::Not,
            };
            return Some(current(session, open));
        }
        let primary = primary?;
        let next = state.calendar().next_session(now, primary)?;
        Some(current(&next, Open::Not))
    }
}

/// Summarises the status in one sentence.
pub(super) fn summary(
    state: &State,
    current: Option<&Current>,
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
    let waits = waiting(state).filter(|plan| plan.phase == Phase::Closed);
    match (current, waits) {
        (Some(session), _) if session.open == Open::Served => {
            format!("{} session {} is open{plan}", session.role, session.id)
        }
        (Some(session), _) if session.open == Open::Unheard => format!(
            "{} session {} should be open, but no reachable node serves it",
            session.role, session.id
        ),
        (_, Some(waits)) => format!("closed{plan}; session {} awaits rollover", waits.session.id),
        (Some(session), None) => format!("closed{plan}; next is session {}", session.id),
        (None, None) => format!("closed{plan}; no session is planned"),
    }
}
