//! Finds the business session that resumes at the primary when a session at the secondary ends
//! early.

use super::{Calendar, Purpose, Session};
use crate::primitives::id::{CentreName, SessionId};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Whether the primary would serve business at `now`, if the timetable did not list `session`.
#[must_use]
pub fn interrupts_business(state: &State, session: &Session, now: UnixMs) -> bool {
    let calendar = state.calendar();
    let resumed = |primary| resumed_business(calendar, primary, session, now);
    calendar.always_open || state.primary().and_then(|at| resumed(&at.name)).is_some()
}

/// The business session that the primary serves from `now`, once `session` has ended early.
pub(super) fn resumed_business(
    calendar: &Calendar,
    primary: &CentreName,
    session: &Session,
    now: UnixMs,
) -> Option<Session> {
    let rule = weekly_at(calendar, primary, now);
    let previous = calendar.session_at(session.opens.minus(1), primary);
    let follows_business = previous.is_some_and(|previous| {
        previous.centre == *primary && previous.purpose == Purpose::Business
    });
    let next = calendar.business_after(session, primary);
    match next.filter(|next| next.opens == session.closes) {
        Some(next) if rule.is_some() || follows_business => Some(Session { opens: now, ..next }),
        Some(_) => None,
        None => {
            let rule = rule?;
            Some(Session {
                id: SessionId::parse(&format!("{}.resumed", session.id)).ok()?,
                opens: now,
                closes: rule.closes.min(session.closes),
                ..rule
            })
        }
    }
}

/// Returns the session that a weekly rule gives the primary at `now`. It has the rule's full hours,
/// including any that explicitly listed sessions take away.
fn weekly_at(calendar: &Calendar, primary: &CentreName, now: UnixMs) -> Option<Session> {
    let today = calendar.zone.day_of(now)?;
    let days = today.yesterday().into_iter().chain([today]);
    days.filter(|day| !calendar.days_named.contains(day) && calendar.is_business_day(*day))
        .flat_map(|day| {
            let rules = calendar.weekly.iter();
            rules
                .filter(move |rule| rule.weekdays.contains(&day.weekday()))
                .filter_map(move |rule| rule.session_on(day, &calendar.zone, primary))
        })
        .find(|session| session.centre == *primary && session.holds(now))
}
