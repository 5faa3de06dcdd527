//! The command that replaces the calendar.

use super::Calendar;
use crate::UnixMs;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::removal::{AccessTarget, Removal, hold};
use crate::schedule::session;
use crate::state::{Digested, State};
use crate::topology::centre::Centres;
use crate::topology::cluster;

/// Returns the reasons why `calendar` cannot replace the current one, by trying it on a copy.
#[must_use]
pub fn calendar_refusals(state: &State, calendar: &Calendar, now: UnixMs) -> Vec<String> {
    match replace(&mut state.clone(), calendar, now) {
        Ok(()) => Vec::new(),
        Err(Rejection::BadValues(problems)) => problems,
        Err(rejection) => vec![format!("the cluster would refuse it: {}", rejection.code())],
    }
}

/// Go-live begins at local midnight, so a zone further west would let cards work for longer. One
/// operator sets the calendar, but postponing go-live takes two (I15).
fn go_live_refusal(state: &State, calendar: &Calendar, now: UnixMs) -> Option<String> {
    if !state.rules().judges_switches_by_effect() {
        return None;
    }
    let held = hold::on(state, &AccessTarget::Service).filter_map(|(_, held)| {
        let Removal::GoLive(go_live) = held else {
            return None;
        };
        Some(go_live)
    });
    let all = held.chain(&state.migration.go_live);
    let approved = all.filter(|go_live| go_live.approval.is_some());
    let date = approved.map(|go_live| go_live.date).min()?;
    let (old, new) = (
        state.calendar.zone.start_of(date)?,
        calendar.zone.start_of(date)?,
    );
    (new > old.max(now)).then(|| {
        format!(
            "this time zone would delay the approved go-live of {date}, which takes two operators; \
             keep the zone until {}, or first run tidemark method go-live withdraw",
            state.calendar.zone.format(new)
        )
    })
}

pub(crate) fn set(state: &mut State, context: &Context<'_>, calendar: &Calendar) -> Effect {
    let event = Event::new(Kind::CalendarSet);
    match cluster::may_set(state, context).and_then(|()| replace(state, calendar, context.now)) {
        Ok(()) => Effect::done(Answer::Nothing, event),
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

fn replace(state: &mut State, calendar: &Calendar, now: UnixMs) -> Result<(), Rejection> {
    let problems = state
        .founding()
        .map(|founding| founding.problems_of(calendar))
        .unwrap_or_default();
    if !problems.is_empty() {
        return Err(Rejection::BadValues(problems));
    }
    if let Some(problem) = go_live_refusal(state, calendar, now) {
        return Err(Rejection::BadValues(vec![problem]));
    }
    let withdrawn = session::withdrawn::after_change(state, calendar, now)?;
    if state.rules().reschedules_open_sessions() {
        session::reschedule(state, calendar, now).map_err(Rejection::BadValues)?;
    }
    state.header.withdrawn = withdrawn;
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
    Ok(())
}
