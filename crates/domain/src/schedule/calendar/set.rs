//! The command that replaces the calendar.

use super::Calendar;
use crate::UnixMs;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::schedule::session;
use crate::state::{Digested, State};
use crate::topology::centre::Centres;
use crate::topology::cluster;

/// Returns the reasons why `calendar` cannot replace the current one: a message for each session
/// that has already opened and cannot be changed in that way.
#[must_use]
pub fn calendar_refusals(state: &State, calendar: &Calendar, now: UnixMs) -> Vec<String> {
    let tried = session::reschedule(&mut state.clone(), calendar, now);
    tried.err().unwrap_or_default()
}

pub(crate) fn set(state: &mut State, context: &Context<'_>, calendar: &Calendar) -> Effect {
    let event = Event::new(Kind::CalendarSet);
    if let Err(rejection) = cluster::may_set(state, context) {
        return Effect::rejected(rejection, event);
    }
    let problems = state
        .founding()
        .map(|founding| founding.problems_of(calendar))
        .unwrap_or_default();
    if !problems.is_empty() {
        return Effect::rejected(Rejection::BadValues(problems), event);
    }
    if state.rules().reschedules_open_sessions()
        && let Err(problems) = session::reschedule(state, calendar, context.now)
    {
        return Effect::rejected(Rejection::BadValues(problems), event);
    }
    state.calendar = Digested::new(Calendar {
        reopen: false,
        roles_undecided: false,
        ..calendar.clone()
    });
    // If the primary has moved, setting the timetable confirms each session's centre. Clear the
    // field that triggers the warning about that move.
    if let Some(centres) = state.centres()
        && centres.timetable_of.is_some()
        && !calendar.roles_undecided
    {
        let centres = Centres {
            timetable_of: None,
            ..centres.clone()
        };
        state.centres = Some(Digested::new(centres));
    }
    Effect::done(Answer::Nothing, event)
}
