//! Collects operators' approvals of changes to login methods and to go-live (the date on which
//! smartcard logins end), and applies the changes.

use super::{
    Change, Command, ENROLMENTS_MAX, Enrolment, GoLive, Migration, ParticipantTerms,
    REFERENCE_BYTES_MAX, Subject, Switch,
};
use crate::access::approval;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::auth::factor::Method;
use crate::primitives::id::{ParticipantId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Day, Session, Zone};
use crate::schedule::session::REASON_BYTES_MAX;
use crate::state::{Digested, State};
use crate::topology::cluster;

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::Say { change, reason } => approve(state, context, change, reason),
        Command::Enrol {
            participant,
            session,
            wanted,
        } => enrol(state, context, participant, session, *wanted),
    }
}

fn describe(change: &Change, reason: &str, zone: &Zone) -> String {
    let what = match change {
        Change::Schedule { date } => format!("go-live on {date}"),
        Change::Approve { date, reference } => format!("go-live on {date} approved: {reference}"),
        Change::Postpone { date } => format!("go-live postponed to {date}"),
        Change::Withdraw => "go-live withdrawn".to_owned(),
        Change::Switch { of, method, switch } => {
            let whose = match of {
                Subject::Service => "the service".to_owned(),
                Subject::Participant(id) => format!("participant {id}"),
            };
            let how = match switch {
                Switch::On => "on".to_owned(),
                Switch::Off => "off".to_owned(),
                Switch::OffFrom(at) => format!("off from {}", zone.format(*at)),
                Switch::OnFrom(at) => format!("on from {}", zone.format(*at)),
            };
            format!("{method:?} of {whose} {how}")
        }
    };
    format!("{what}: {reason}")
}

/// Records an operator's approval, and applies the change once there are enough.
fn approve(state: &mut State, context: &Context<'_>, change: &Change, reason: &str) -> Effect {
    let mut event = Event::new(Kind::MigrationProposed)
        .detail(describe(change, reason, &state.calendar.zone))
        .reason(reason);
    match change {
        Change::Switch {
            of: Subject::Participant(id),
            ..
        } => event.participant = Some(id.clone()),
        Change::Switch {
            of: Subject::Service,
            ..
        }
        | Change::Schedule { .. }
        | Change::Approve { .. }
        | Change::Postpone { .. }
        | Change::Withdraw => {}
    }
    let now = context.now;
    let validated = cluster::may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| validate_change(state, now, change));
    if let Err(rejection) = validated {
        return Effect::rejected(rejection, event);
    }
    let counted = match approval::Target::Migration(change).record(state, context) {
        Ok(counted) => counted,
        // Omit the detail text here. Earlier releases omitted it, and old log entries must replay
        // to the same audit records.
        Err(Rejection::TooMany) => {
            return Effect::rejected(Rejection::TooMany, Event::new(Kind::MigrationProposed));
        }
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let (have, need) = (counted.have, counted.need);
    let mut effect = Effect::done(Answer::Approved { have, need }, event);
    if have < need {
        return effect;
    }
    apply_change(state, now, change);
    let mut done = Event::new(change.kind())
        .detail(describe(change, reason, &state.calendar.zone))
        .reason(reason)
        .approved(counted.act);
    if let Some(approval_event) = effect.events.first() {
        done.participant.clone_from(&approval_event.participant);
    }
    effect.events.push(done);
    effect
}

fn invalid(problem: impl Into<String>) -> Rejection {
    Rejection::BadValues(vec![problem.into()])
}

fn validate_reason(reason: &str) -> Result<(), Rejection> {
    if (1..=REASON_BYTES_MAX).contains(&reason.len()) {
        return Ok(());
    }
    Err(invalid(format!(
        "a reason has 1 to {REASON_BYTES_MAX} bytes"
    )))
}

/// Checks that the change is valid in the current state.
fn validate_change(state: &State, now: UnixMs, change: &Change) -> Result<(), Rejection> {
    let (planned, zone) = (state.migration.go_live.as_ref(), &state.calendar.zone);
    match (change, planned) {
        (Change::Schedule { date }, None) => require_future_date(*date, now, zone),
        (Change::Schedule { .. }, Some(planned)) => {
            Err(Rejection::GoLiveScheduled { date: planned.date })
        }
        (Change::Approve { .. } | Change::Postpone { .. } | Change::Withdraw, None) => {
            Err(Rejection::NoGoLive)
        }
        (Change::Approve { date, reference }, Some(planned)) => {
            validate_regulator_approval(planned, *date, reference, now, zone)
        }
        (Change::Postpone { date }, Some(planned)) if planned.date == *date => {
            Err(Rejection::AlreadySo)
        }
        (Change::Postpone { date }, Some(_)) => require_future_date(*date, now, zone),
        (Change::Withdraw, Some(_)) => Ok(()),
        (Change::Switch { of, method, switch }, _) => {
            let current_switch = current_switch(state, of, *method)?;
            if current_switch.already_equals(*switch, now) {
                return Err(Rejection::AlreadySo);
            }
            Ok(())
        }
    }
}

/// Rejects a date that has already begun, because smartcard logins end at 00:00 on that date.
fn require_future_date(date: Day, now: UnixMs, zone: &Zone) -> Result<(), Rejection> {
    if zone.start_of(date).is_some_and(|start| now < start) {
        return Ok(());
    }
    Err(invalid(format!(
        "go-live begins at 00:00 of its day, and {} has begun: choose a later one",
        date.long()
    )))
}

/// Validates the regulator's approval to end smartcard logins. It must name the planned date and be
/// recorded before that day begins, so that cards are never disabled in the middle of a day.
fn validate_regulator_approval(
    planned: &GoLive,
    date: Day,
    reference: &str,
    now: UnixMs,
    zone: &Zone,
) -> Result<(), Rejection> {
    if planned.date != date {
        return Err(Rejection::GoLiveScheduled { date: planned.date });
    }
    if !(1..=REFERENCE_BYTES_MAX).contains(&reference.len()) {
        let problem = format!("the approval's reference has 1 to {REFERENCE_BYTES_MAX} bytes");
        return Err(invalid(problem));
    }
    if planned.approval.as_deref() == Some(reference) {
        return Err(Rejection::AlreadySo);
    }
    require_future_date(date, now, zone)
}

/// Returns the method's current setting.
fn current_switch(state: &State, of: &Subject, method: Method) -> Result<Switch, Rejection> {
    match (of, method) {
        (Subject::Service, Method::Otp) => Ok(state.migration.otp),
        (Subject::Service, Method::Smartcard) => Err(invalid(
            "the smartcard goes off for everybody by an approved go-live, and by nothing else",
        )),
        (Subject::Participant(id), method) => {
            state.firm(id).ok_or(Rejection::OtherParticipant)?;
            let terms = state.terms(id);
            Ok(terms.map_or(Switch::On, |terms| terms.methods.get(method)))
        }
    }
}

fn apply_change(state: &mut State, now: UnixMs, change: &Change) {
    let mut migration = Migration::clone(&state.migration);
    match change {
        // A new date needs a new approval from the regulator.
        Change::Schedule { date } | Change::Postpone { date } => {
            migration.go_live = Some(GoLive {
                date: *date,
                approval: None,
            });
        }
        Change::Approve { date, reference } => {
            migration.go_live = Some(GoLive {
                date: *date,
                approval: Some(reference.clone()),
            });
        }
        Change::Withdraw => migration.go_live = None,
        Change::Switch { of, method, switch } => {
            let switch = switch.to_stored(now);
            if state.rules().ends_logins_of_disabled_methods() && switch.off(*method, now).is_some()
            {
                end_logins(state, of, *method);
            }
            match of {
                Subject::Service => migration.otp = switch,
                Subject::Participant(id) => {
                    let mut terms = terms(state, id);
                    terms.methods.set(*method, switch);
                    state.terms.set(terms);
                }
            }
        }
    }
    state.migration = Digested::new(migration);
}

/// Ends the logins of a method that has just been disabled.
fn end_logins(state: &mut State, of: &Subject, method: Method) {
    state.short_lived.tokens.end_where(|token| {
        token.method() == method
            && match of {
                // The service's setting does not apply to canaries.
                Subject::Service => !token.account.is_canary(),
                Subject::Participant(id) => token.participant == *id,
            }
    });
}

fn terms(state: &State, participant: &ParticipantId) -> ParticipantTerms {
    let terms = state.terms(participant).cloned();
    terms.unwrap_or_else(|| ParticipantTerms::new(participant.clone()))
}

fn enrol(
    state: &mut State,
    context: &Context<'_>,
    participant: &ParticipantId,
    session: &SessionId,
    wanted: Enrolment,
) -> Effect {
    let what = match wanted {
        Enrolment::Enrolled => "enrolled",
        Enrolment::Withdrawn => "withdrawn",
    };
    let mut event = Event::new(Kind::EnrolmentSet)
        .facts(Facts::Enrolment {
            session: session.clone(),
            is_enrolled: matches!(wanted, Enrolment::Enrolled),
        })
        .detail(format!("{session}: {what}"));
    event.participant = Some(participant.clone());
    if let Err(rejection) = may_enrol(state, context, participant, session, wanted) {
        return Effect::rejected(rejection, event);
    }
    let mut terms = terms(state, participant);
    match wanted {
        Enrolment::Enrolled => {
            // At the limit, drop enrolments for sessions that are no longer in the timetable.
            let named = |id: &SessionId| planned(state, id).is_some();
            if terms.enrolled.len() >= ENROLMENTS_MAX {
                terms.enrolled.retain(named);
            }
            if terms.enrolled.len() >= ENROLMENTS_MAX {
                return Effect::rejected(Rejection::TooMany, event);
            }
            terms.enrolled.insert(session.clone());
        }
        Enrolment::Withdrawn => {
            terms.enrolled.remove(session);
        }
    }
    state.terms.set(terms);
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, event)
}

fn planned(state: &State, session: &SessionId) -> Option<Session> {
    let primary = &state.primary()?.name;
    state.calendar.session(session, primary)
}

fn may_enrol(
    state: &State,
    context: &Context<'_>,
    participant: &ParticipantId,
    session: &SessionId,
    wanted: Enrolment,
) -> Result<(), Rejection> {
    cluster::may_set(state, context)?;
    state.firm(participant).ok_or(Rejection::OtherParticipant)?;
    let enrolled = state
        .terms(participant)
        .is_some_and(|terms| terms.enrolled.contains(session));
    match wanted {
        Enrolment::Withdrawn if enrolled => Ok(()),
        Enrolment::Withdrawn => Err(Rejection::AlreadySo),
        Enrolment::Enrolled if enrolled => Err(Rejection::AlreadySo),
        Enrolment::Enrolled => {
            let planned = planned(state, session).ok_or(Rejection::NoSuchSession)?;
            let last = planned.last_day_to_enrol();
            let over = last
                .tomorrow()
                .and_then(|day| state.calendar.zone.start_of(day));
            if over.is_some_and(|over| context.now < over) {
                return Ok(());
            }
            Err(Rejection::EnrolmentClosed {
                session: session.clone(),
                last,
            })
        }
    }
}
