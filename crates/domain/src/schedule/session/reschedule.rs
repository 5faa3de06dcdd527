//! Applies a new timetable to sessions that have already opened, or rejects it.
//!
//! An opened session's record (its plan) holds a copy of the calendar entry, which this module
//! updates. Under rules version 1 (release 0.1.0), that copy never changes, so a new closing time
//! is accepted but has no effect.

use super::{Phase, Plan};
use crate::primitives::id::{CentreName, NAME_BYTES_MAX, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Calendar, Purpose, Session, due_when_always_open};
use crate::state::State;

/// Updates the records of opened sessions to match `calendar`, which is about to take effect.
///
/// # Errors
/// A message for each change that cannot be applied. The state is then unchanged.
pub(crate) fn reschedule(
    state: &mut State,
    calendar: &Calendar,
    now: UnixMs,
) -> Result<(), Vec<String>> {
    let Some(primary) = state.primary().map(|primary| primary.name.clone()) else {
        return Ok(());
    };
    let change = TimetableChange {
        state,
        calendar,
        primary,
        now,
    };
    let mut updates = Vec::new();
    let mut problems = Vec::new();
    for plan in state.plans() {
        let is_open = state.header.current.as_ref() == Some(&plan.session.id);
        let update = if is_open {
            change.for_open(plan)
        } else {
            change.for_finished(plan)
        };
        match update {
            Ok(update) => updates.extend(update.map(|update| (plan.clone(), update))),
            Err(problem) => problems.push(format!("session {}: {problem}", plan.session.id)),
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    // Apply the removals first, because the open session may take over a removed session's id.
    updates.sort_by_key(|(_, update)| matches!(update, PlanUpdate::Continue(_)));
    for (plan, update) in updates {
        update.apply(state, plan, now);
    }
    Ok(())
}

/// Continues the open session under another calendar entry, and logs nobody out.
pub(super) fn continue_as(state: &mut State, open: Plan, session: Session, now: UnixMs) {
    PlanUpdate::Continue(Box::new(session)).apply(state, open, now);
}

enum PlanUpdate {
    /// The open session continues with this calendar entry, possibly under another id.
    Continue(Box<Session>),
    /// The closed session's record gives up its id, so that the timetable starts the session again.
    Reopen,
}

impl PlanUpdate {
    fn apply(self, state: &mut State, mut plan: Plan, now: UnixMs) {
        match self {
            Self::Reopen => free_id(state, &plan.session.id),
            Self::Continue(session) if session.id == plan.session.id => {
                plan.session = *session;
                state.plans.set(plan);
            }
            // Switch to the new id without a normal close, which would end every token.
            Self::Continue(session) => {
                free_id(state, &session.id);
                state.header.current = Some(session.id.clone());
                state.plans.set(Plan {
                    session: *session,
                    opened_at: now,
                    started_at: Some(now),
                    ..plan.clone()
                });
                plan.phase = Phase::Closed;
                plan.closed_at = Some(now);
                plan.session.closes = plan.session.closes.min(now);
                state.plans.set(plan);
            }
        }
    }
}

/// Moves the record of a closed session, if there is one, to an id such as `was-1686355200-day`.
/// Lists and reports take a past session's hours from its record.
fn free_id(state: &mut State, id: &SessionId) {
    let Some(mut plan) = state.plan(id).cloned() else {
        return;
    };
    state.plans.remove(id);
    let name = format!("was-{}-{id}", plan.opened_at.0 / 1_000);
    let name: String = name.chars().take(NAME_BYTES_MAX).collect();
    if state.rules().keeps_reopened_sessions()
        && let Ok(former) = SessionId::from_stored(&name)
    {
        plan.session.id = former;
        state.plans.set(plan);
    }
}

struct TimetableChange<'a> {
    state: &'a State,
    calendar: &'a Calendar,
    primary: CentreName,
    now: UnixMs,
}

impl TimetableChange<'_> {
    /// Returns the session's calendar entry in the old timetable and in the new one.
    fn versions(&self, plan: &Plan) -> [Option<Session>; 2] {
        [&*self.state.calendar, self.calendar]
            .map(|calendar| calendar.session(&plan.session.id, &self.primary))
    }

    fn for_open(&self, plan: &Plan) -> Result<Option<PlanUpdate>, String> {
        if let Some(new) = self.continuous(plan) {
            return Ok((new != plan.session).then(|| PlanUpdate::Continue(Box::new(new))));
        }
        let [old, new] = self.versions(plan);
        let mut new = match new {
            Some(new) => new,
            None => match self.successor(plan) {
                Some(successor) => successor,
                // The session is about to close anyway, or an older tidemark version removed it.
                None if plan.session.closes <= self.now || old.is_none() => return Ok(None),
                None => {
                    return Err("it is open, and the new timetable removes it; give it an \
                                earlier closing time, or run `tidemark session close` first"
                        .to_owned());
                }
            },
        };
        // A business session can open before its planned time if a drill ended early. Keep that
        // earlier time, unless the new timetable changes the planned one.
        let keeps_opening = old.as_ref().is_some_and(|old| old.opens == new.opens);
        if keeps_opening && self.state.rules().resumes_business_early() {
            new.opens = new.opens.min(plan.session.opens);
        }
        if new.centre != self.primary && old.is_none_or(|old| old.centre != new.centre) {
            return Err(format!(
                "it is open at {}, and cannot move to {}; run `tidemark session close` first",
                self.primary, new.centre
            ));
        }
        if new.opens > self.now {
            return Err(format!(
                "it is already open, so it cannot open at {}; keep today's opening time with a \
                 [[day]] entry, or set the timetable after that time",
                self.calendar.zone.format(new.opens)
            ));
        }
        Ok((new != plan.session).then(|| PlanUpdate::Continue(Box::new(new))))
    }

    /// Returns the calendar entry with which an open business session continues under an
    /// always-open timetable. The id of such a session depends on the gap that it fills. Adding or
    /// removing other sessions can therefore change the id, which must log nobody out.
    fn continuous(&self, plan: &Plan) -> Option<Session> {
        let (open, calendar, now) = (&plan.session, self.calendar, self.now);
        let is_business = plan.boundary.is_none() && open.purpose == Purpose::Business;
        if !calendar.always_open || !is_business || open.closes <= now {
            return None;
        }
        let was_continuous = self.state.calendar.is_continuous(&open.id);
        // After a drill that finished early, this session is open before its planned time.
        let same = calendar.session(&open.id, &self.primary);
        if let Some(same) = same.filter(|same| was_continuous && same.closes > now) {
            return calendar.started_at(same, open.opens);
        }
        let current = calendar.session_at(now, &self.primary)?;
        if calendar.is_continuous(&current.id) {
            return calendar.started_at(current, now);
        }
        // The listed session has finished early, and the primary serves the rest of its time.
        if was_continuous && self.state.rules().resumes_business_early() {
            let due = due_when_always_open(self.state, calendar, now);
            match due.filter(|due| calendar.is_continuous(&due.id)) {
                Some(due) if due.id == open.id => return calendar.started_at(due, open.opens),
                Some(due) => return Some(due),
                None => {}
            }
        }
        // The new timetable lists a session that has already begun, so the open one closes now.
        was_continuous.then(|| Session {
            closes: now,
            ..open.clone()
        })
    }

    /// Returns the session that replaces an open one under another id, as when a `[[day]]` entry
    /// overrides a weekly rule.
    fn successor(&self, plan: &Plan) -> Option<Session> {
        plan.boundary.is_none().then_some(())?;
        let mut sessions = self.calendar.sessions_on(plan.session.day, &self.primary);
        // Also look for an overnight session.
        if self.state.calendar.may_span_days() || self.calendar.may_span_days() {
            sessions.extend(self.calendar.session_at(self.now, &self.primary));
        }
        sessions.into_iter().rfind(|session| {
            session.centre == self.primary
                && session.opens <= self.now
                && session.overlaps(&plan.session)
                && self.state.plan(&session.id).is_none_or(|earlier| {
                    earlier.boundary.is_none() && earlier.closed_at >= Some(earlier.session.closes)
                })
        })
    }

    fn for_finished(&self, plan: &Plan) -> Result<Option<PlanUpdate>, String> {
        let [old, Some(new)] = self.versions(plan) else {
            return Ok(None);
        };
        let same_times = |other: &Session| (other.opens, other.closes) == (new.opens, new.closes);
        let ran_to_its_end = plan.closed_at >= Some(plan.session.closes);
        if self.calendar.is_continuous(&new.id) && plan.boundary.is_none() {
            let reopens = new.closes > self.now && (ran_to_its_end || self.calendar.reopen);
            Ok(reopens.then_some(PlanUpdate::Reopen))
        } else if new.closes <= self.now || old.as_ref().is_some_and(same_times) {
            Ok(None)
        } else if plan.boundary.is_none() && ran_to_its_end {
            Ok(Some(PlanUpdate::Reopen))
        } else if same_times(&plan.session)
            || (plan.boundary.is_none() && new.closes <= plan.session.closes)
        {
            // The new times do not extend the closed session, so there is nothing to reopen.
            Ok(None)
        } else if plan.was_never_opened() {
            Err("it was missed or abandoned; give the new session another id".to_owned())
        } else if plan.boundary.is_some() {
            Err(
                "it has been opened at the secondary, so its times are fixed; give the new \
                 session another id"
                    .to_owned(),
            )
        } else {
            Err(
                "an operator closed it, so it does not open again; add a session with another \
                 id"
                .to_owned(),
            )
        }
    }
}
