//! The sessions of an always-open service, which serves logins around the clock.
//!
//! The primary serves every gap between the timetable's sessions, as one *continuous session* per
//! gap. The gaps depend only on the timetable. The primary therefore stops on time even if it is
//! cut off, and the secondary can open a drill without contacting it (R18).

use super::{Calendar, Session};
use crate::UnixMs;
use crate::primitives::id::{CentreName, SessionId};
use crate::state::State;

/// The id of the first continuous session (one that fills a gap in the timetable). Later ones
/// append their opening time in UTC.
const FIRST_ID: &str = "open";

/// Whether the id is reserved for continuous sessions, which fill the gaps in the timetable.
pub(super) fn is_reserved(id: &SessionId) -> bool {
    let rest = id.as_str().strip_prefix(FIRST_ID);
    rest.is_some_and(|rest| rest.is_empty() || (rest.starts_with('-') && rest.ends_with('Z')))
}

/// Returns the timetable's sessions, and a continuous session for each gap, by opening time.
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

fn utc_minute(at: UnixMs) -> Option<String> {
    let utc = jiff::Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
    Some(utc.strftime("%Y-%m-%d-%H%MZ").to_string())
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
    let id = match opens {
        UnixMs(0) => FIRST_ID.to_owned(),
        UnixMs(_) => format!("{FIRST_ID}-{}", utc_minute(opens)?),
    };
    let (id, day) = (SessionId::parse(&id).ok()?, calendar.zone.day_of(opens)?);
    Some(Session::business(id, primary.clone(), day, opens..closes))
}

/// Returns the session that should be open at `now`, according to the timetable.
///
/// If a session has finished early, the business session after it is due at once, and is returned
/// with `now` as its opening time. A continuous session (one that fills a gap in the timetable)
/// always has `now` as its opening time.
#[must_use]
pub fn due_session(state: &State, now: UnixMs) -> Option<Session> {
    let (calendar, primary) = (state.calendar(), &state.primary()?.name);
    if !calendar.always_open {
        let due = calendar.session_at(now, primary)?;
        let plan = state
            .plan(&due.id)
            .filter(|_| state.rules().resumes_business_early());
        if plan.is_some_and(|plan| plan.closed_at.is_some() && plan.branch_is_over()) {
            return super::interrupted::resumed_business(calendar, primary, &due, now)
                .or(Some(due));
        }
        return Some(due);
    }
    due_when_always_open(state, calendar, now)
}

/// Like [`due_session`], for an always-open `calendar` that may not be the stored one yet.
pub(crate) fn due_when_always_open(
    state: &State,
    calendar: &Calendar,
    now: UnixMs,
) -> Option<Session> {
    let primary = &state.primary()?.name;
    let has_finished = |session: &Session| {
        state.plan(&session.id).is_some_and(|plan| {
            plan.closed_at.is_some() && (plan.boundary.is_none() || plan.branch_is_over())
        })
    };
    let mut left = sessions(calendar, primary);
    left.retain(|session| session.closes > now);
    let next = left.iter().find(|session| !has_finished(session))?.clone();
    if calendar.is_continuous(&next.id) {
        return calendar.started_at(next, now);
    }
    if next.holds(now) {
        return Some(next);
    }
    // Listed sessions can follow each other without a gap. If the first finishes early, the primary
    // serves until the next one opens, unless an operator has closed the service.
    let mut finished = left.iter().take_while(|session| session.id != next.id);
    if !state.rules().resumes_business_early()
        || finished.any(|one| calendar.is_continuous(&one.id))
    {
        return None;
    }
    let id = format!("{FIRST_ID}-until-{}", utc_minute(next.opens)?);
    let (id, day) = (SessionId::parse(&id).ok()?, calendar.zone.day_of(now)?);
    let until_next = Session::business(id, primary.clone(), day, now..next.opens);
    (!has_finished(&until_next)).then_some(until_next)
}

/// Returns the id of the always-open service's current session, if an operator has closed it and no
/// other session is serving.
pub(super) fn closed_by_operator(state: &State, now: UnixMs) -> Option<&SessionId> {
    let header = state.header();
    if header.current.is_some() || header.paused_for.is_some() {
        return None;
    }
    let mut sessions = state.plans().map(|plan| &plan.session);
    let calendar = state.calendar();
    let closed = sessions.find(|one| calendar.is_continuous(&one.id) && one.holds(now))?;
    due_session(state, now).is_none().then_some(&closed.id)
}

/// Returns the session at the secondary that is due but that nobody has opened. Until it opens,
/// even an always-open service refuses logins.
pub(super) fn awaiting_opening(state: &State, now: UnixMs) -> Option<SessionId> {
    let primary = &state
        .primary()
        .filter(|_| state.calendar().always_open)?
        .name;
    let due = due_session(state, now)?;
    (due.centre != *primary && state.plan(&due.id).is_none()).then_some(due.id)
}
