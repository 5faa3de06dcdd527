//! The sessions of an always-open service.
//!
//! The primary serves every gap between the listed sessions, as one *continuous session* per gap.
//! The gaps come from the timetable alone. So the primary stops on time even if it is cut off, and
//! the secondary can open a drill without it (R18).

use super::{Calendar, Session};
use crate::UnixMs;
use crate::primitives::id::{CentreName, SessionId};
use crate::state::State;

/// The id of the first continuous session. Later ones add their opening time in UTC.
const FIRST_ID: &str = "open";

/// Whether the id has the form that continuous sessions use.
pub(super) fn is_reserved(id: &SessionId) -> bool {
    let rest = id.as_str().strip_prefix(FIRST_ID);
    rest.is_some_and(|rest| rest.is_empty() || (rest.starts_with('-') && rest.ends_with('Z')))
}

/// The listed sessions and the continuous ones between them, by opening time.
pub(super) fn sessions(calendar: &Calendar, primary: &CentreName) -> Vec<Session> {
    let mut sessions = Vec::new();
    let mut from = UnixMs(0);
    for listed in &calendar.timetable {
        sessions.extend(continuous(calendar, primary, from, listed.opens));
        sessions.push(listed.clone());
        from = listed.closes;
    }
    sessions.extend(continuous(calendar, primary, from, UnixMs::NEVER));
    sessions
}

fn continuous(
    calendar: &Calendar,
    primary: &CentreName,
    opens: UnixMs,
    closes: UnixMs,
) -> Option<Session> {
    if closes <= opens {
        return None;
    }
    let id = match i64::try_from(opens.0).ok()? {
        0 => FIRST_ID.to_owned(),
        ms => {
            let utc = jiff::Timestamp::from_millisecond(ms).ok()?;
            format!("{FIRST_ID}-{}", utc.strftime("%Y-%m-%d-%H%MZ"))
        }
    };
    let (id, day) = (SessionId::parse(&id).ok()?, calendar.zone.day_of(opens)?);
    Some(Session::business(id, primary.clone(), day, opens..closes))
}

/// Returns the session that should be open at `now`, according to the timetable.
///
/// An always-open service does not wait for the planned end of a session that has finished early. A
/// continuous session is returned with `now` as its opening time.
#[must_use]
pub fn due_session(state: &State, now: UnixMs) -> Option<Session> {
    let (calendar, primary) = (state.calendar(), &state.primary()?.name);
    if !calendar.always_open {
        return calendar.session_at(now, primary);
    }
    let has_finished = |session: &Session| {
        state.plan(&session.id).is_some_and(|plan| {
            plan.closed_at.is_some() && (plan.boundary.is_none() || plan.branch_is_over())
        })
    };
    let mut all = sessions(calendar, primary).into_iter();
    let next = all.find(|session| session.closes > now && !has_finished(session))?;
    if calendar.is_continuous(&next.id) {
        calendar.started_at(next, now)
    } else {
        next.holds(now).then_some(next)
    }
}

/// Returns the continuous session that an operator has closed, if no other session is serving.
pub(super) fn closed_by_operator(state: &State, now: UnixMs) -> Option<&SessionId> {
    let header = state.header();
    if header.current.is_some() || header.fence.is_some() {
        return None;
    }
    let mut sessions = state.plans().map(|plan| &plan.session);
    let calendar = state.calendar();
    let closed = sessions.find(|one| calendar.is_continuous(&one.id) && one.holds(now))?;
    due_session(state, now).is_none().then_some(&closed.id)
}

/// Returns the session at the secondary that is due but that nobody has opened. The service stays
/// closed meanwhile.
pub(super) fn awaiting_opening(state: &State, now: UnixMs) -> Option<SessionId> {
    let primary = &state
        .primary()
        .filter(|_| state.calendar().always_open)?
        .name;
    let due = due_session(state, now)?;
    (due.centre != *primary && state.plan(&due.id).is_none()).then_some(due.id)
}
