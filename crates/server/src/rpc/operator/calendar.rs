//! `CalendarService`: reads, validates and sets the timetable and holidays.

use domain::schedule::calendar::{
    self, Calendar, Day, Purpose, SessionChange, SessionsToMove, Severity, Timetable, Zone,
};
use domain::schedule::session::{Phase, resume};
use domain::{State, UnixMs};
use holidays::Holidays;
use proto::ErrorReason;
use proto::operator::v1 as operator;

use super::centre::read_centre;
use super::{session, withdrawal};
use crate::convert::status::Refusal;
use crate::convert::{plan, text_or_empty};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::service;

/// Sessions are listed up to this far in the future, in milliseconds.
const LIST_AHEAD_MS: u64 = 35 * 24 * 3_600_000;
/// Sessions are listed up to this far in the past, in milliseconds.
const LIST_BACK_MS: u64 = 7 * 24 * 3_600_000;

service! {
    unary: [get, set, lint],
}

fn sessions(
    edge: &Edge,
    calendar: &Calendar,
    state: &State,
    now: UnixMs,
) -> Vec<operator::Session> {
    let Some(primary) = state.primary() else {
        return Vec::new();
    };
    let main = edge.node().main();
    calendar
        .sessions_between(
            now.minus(LIST_BACK_MS),
            now.plus(LIST_AHEAD_MS),
            &primary.name,
        )
        .iter()
        .map(|found| {
            let branch = session::shown_branch_state(edge, &found.id);
            plan::session(found, &main, state, branch.as_deref(), now)
        })
        .collect()
}

/// The sessions that `calendar` adds, moves and removes, compared with the current calendar.
fn changes(
    edge: &Edge,
    calendar: &Calendar,
    state: &State,
    now: UnixMs,
) -> Vec<operator::SessionChange> {
    let Some(primary) = state.primary() else {
        return Vec::new();
    };
    let main = edge.node().main();
    let message = |session| plan::session(session, &main, state, None, now);
    let changes = state.calendar().changes_to(calendar, now, &primary.name);
    let mut messages = Vec::new();
    for change in &changes {
        let (before, after) = match change {
            SessionChange::Added(session) => (None, Some(session)),
            SessionChange::Moved { from, to } => (Some(&**from), Some(&**to)),
            SessionChange::Removed(session) => (Some(session), None),
        };
        messages.push(operator::SessionChange {
            session: change.session().id.to_string(),
            before: before.map(message),
            after: after.map(message),
        });
    }
    messages
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetCalendarRequest>,
) -> Result<operator::GetCalendarResponse, Refusal> {
    let state = edge.router().view_main(&call).await.state;
    let now = edge.now(&state);
    let calendar = state.calendar();
    let day = calendar.business_day(state.header().business_day, now);
    Ok(operator::GetCalendarResponse {
        zone: calendar.zone.name().to_owned(),
        always_open: calendar.always_open,
        holidays: calendar.holidays.iter().map(ToString::to_string).collect(),
        timetable_toml: calendar.timetable_file(),
        sessions: sessions(edge, calendar, &state, now),
        business_day: text_or_empty(day),
        next_business_day: text_or_empty(day.and_then(|day| calendar.next_business_day(day))),
    })
}

/// Refuses the blank file that a failed export leaves, which would otherwise remove everything.
fn not_blank(text: &str) -> Result<&str, Vec<calendar::Problem>> {
    if decode::text::lossy(text.as_bytes()).trim().is_empty() {
        return Err(vec![calendar::Problem {
            at: "the file".to_owned(),
            what: "it is empty; to remove everything, send a file with only a comment".to_owned(),
        }]);
    }
    Ok(text)
}

/// Parses a timetable, and combines it with the current holidays.
fn read(state: &State, text: &str) -> Result<Calendar, Vec<calendar::Problem>> {
    let timetable = Timetable::parse(not_blank(text)?)?;
    // Require the `zone` key if the cluster is not in the default time zone. Otherwise omitting the
    // key would silently change the zone.
    let zone = state.calendar().zone.name();
    if timetable.zone.is_none() && zone != Zone::default().name() {
        return Err(vec![calendar::Problem {
            at: "the file".to_owned(),
            what: format!("zone: is missing; add zone = \"{zone}\" as the first line"),
        }]);
    }
    let calendar = Calendar::new(timetable, state.calendar().holidays.clone());
    Ok(match state.centres() {
        Some(all) => calendar.with_centres(
            &all.primary.name,
            all.secondary.as_ref().map(|one| &one.name),
        ),
        None => calendar,
    })
}

/// Builds the calendar that the request describes. Parts that it omits keep their current values.
/// Also returns the notes on the holidays file.
fn requested_calendar(
    state: &State,
    request: &operator::SetTimetableRequest,
    now: UnixMs,
) -> Result<(Calendar, Vec<String>), Vec<calendar::Problem>> {
    let mut notes = Vec::new();
    let keeps_timetable =
        request.holidays.is_some() || request.centre_move.is_some() || request.reopen;
    let mut calendar = match request.timetable_toml.as_str() {
        "" if keeps_timetable => Ok(state.calendar().clone()),
        text => read(state, text),
    };
    if let Some(text) = &request.holidays {
        let zone = &calendar.as_ref().unwrap_or(state.calendar()).zone;
        let year = zone.day_of(now).map_or(0, Day::year);
        let holidays = not_blank(text).and_then(|text| Holidays::parse(text, zone, year));
        match holidays {
            Ok(holidays) => {
                if let Ok(calendar) = &mut calendar {
                    calendar.holidays = holidays.days();
                }
                notes = holidays.notes;
            }
            Err(problems) => {
                // Report the timetable's and the holidays' problems together.
                let mut all = calendar.err().unwrap_or_default();
                all.extend(problems.into_iter().map(|problem| calendar::Problem {
                    at: format!("holidays, {}", problem.at),
                    ..problem
                }));
                return Err(all);
            }
        }
    }
    Ok((calendar?, notes))
}

/// Applies the request's move of sessions to another centre, if there is one.
fn moved(
    state: &State,
    calendar: Calendar,
    centre_move: Option<&operator::CentreMove>,
    now: UnixMs,
) -> Result<Calendar, Refusal> {
    let Some(centre_move) = centre_move else {
        return Ok(calendar);
    };
    let named = |text: &str| {
        let name = read_centre(text)?;
        let is_known = state
            .centres()
            .is_some_and(|centres| centres.named(&name).is_some());
        is_known
            .then_some(name)
            .ok_or(Refusal::rejected(domain::Rejection::NoSuchCentre, now))
    };
    let (from, to) = (named(&centre_move.from)?, named(&centre_move.to)?);
    // After a switchover or promotion, business sessions already follow the new primary. So a move
    // away from that centre takes only the drills and tests.
    let is_from_new_primary = state
        .centres()
        .is_some_and(|centres| centres.timetable_of.is_some() && centres.primary.name == from);
    let which = match is_from_new_primary {
        true => SessionsToMove::Tests,
        false => SessionsToMove::All,
    };
    let (mut moved, _) = calendar.moved(&from, &to, now, which);
    // A session that is open at the primary stays there until it closes, and one that has ended
    // early stays where it ran.
    let (open, primary) = (state.header().current.as_ref(), state.primary());
    let is_from_primary = primary.is_some_and(|primary| primary.name == from);
    for (session, before) in moved.timetable.iter_mut().zip(&calendar.timetable) {
        let phase = state.plan(&session.id).map(|plan| plan.phase);
        let has_ended = matches!(phase, Some(Phase::RolledOver | Phase::Abandoned));
        if has_ended || (Some(&session.id) == open && is_from_primary) {
            session.centre = before.centre.clone();
        }
        if session.centre != before.centre {
            session.role = None;
            moved.displaced.remove(&session.id);
        }
    }
    Ok(moved)
}

/// Whether a drill or test is still scheduled at the primary after a partial change to the
/// calendar. If so, the warning that the centres have changed roles is kept. Submitting a whole
/// timetable always clears that warning.
fn leaves_roles_undecided(
    state: &State,
    request: &operator::SetTimetableRequest,
    new: &Calendar,
    now: UnixMs,
) -> bool {
    let has_test_at_primary = |calendar: &Calendar| {
        calendar.timetable.iter().any(|session| {
            session.purpose != Purpose::Business
                && session.closes > now
                && state.plan(&session.id).is_none()
                && state.primary().is_some_and(|at| at.name == session.centre)
        })
    };
    request.timetable_toml.is_empty()
        && has_test_at_primary(state.calendar())
        && has_test_at_primary(new)
}

async fn set(
    edge: &Edge,
    call: RpcCall<operator::SetTimetableRequest>,
) -> Result<operator::SetTimetableResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let (calendar, holiday_notes) =
        requested_calendar(&state, &call.body, now).map_err(|problems| Refusal::Problems {
            reason: ErrorReason::BadTimetable,
            problems: problems
                .into_iter()
                .map(|problem| (problem.at, problem.what))
                .collect(),
        })?;
    let calendar = moved(&state, calendar, call.body.centre_move.as_ref(), now)?;
    let command = domain::Command::SetCalendar(Box::new(Calendar {
        reopen: call.body.reopen,
        roles_undecided: leaves_roles_undecided(&state, &call.body, &calendar, now),
        ..calendar.clone()
    }));
    let write_mode = WriteMode::from_flag(call.body.dry_run);
    let exposed = Box::pin(withdrawal::exposed(edge, &state, &calendar)).await;
    edge.propose_or_validate(&call, &line, (Some(key), write_mode), command)
        .await?;
    let kept = match write_mode {
        WriteMode::Commit => Box::pin(withdrawal::still_kept(edge, &line)).await,
        WriteMode::ValidateOnly => exposed,
    };
    Ok(operator::SetTimetableResponse {
        kept_windows: kept
            .iter()
            .map(|old| plan::withdrawn(old, &line, now))
            .collect(),
        zone: calendar.zone.name().to_owned(),
        changes: changes(edge, &calendar, &state, now),
        sessions: sessions(edge, &calendar, &line.state(), now),
        holidays: calendar.holidays.iter().map(ToString::to_string).collect(),
        holiday_notes,
    })
}

async fn lint(
    edge: &Edge,
    call: RpcCall<operator::LintCalendarRequest>,
) -> Result<operator::LintCalendarResponse, Refusal> {
    let state = edge.router().view_main(&call).await.state;
    let now = edge.now(&state);
    let calendar = match call.body.timetable_toml.as_str() {
        "" => Ok(state.calendar().clone()),
        text => read(&state, text),
    };
    let (mut changes_found, mut refusals) = (Vec::new(), Vec::new());
    if let Ok(calendar) = &calendar
        && !call.body.timetable_toml.is_empty()
    {
        changes_found = changes(edge, calendar, &state, now);
        refusals = domain::schedule::calendar::calendar_refusals(&state, calendar, now);
    }
    // The secondary may have opened the session without the primary. The main line learns that only
    // later, so ask this node too.
    let is_opened = resume::unopened(&state, now)
        .is_some_and(|due| edge.node().unplanned().is_ordered(&due.id));
    let mut findings: Vec<operator::Finding> = match calendar {
        Err(problems) => problems.iter().map(error_finding).collect(),
        Ok(calendar) => domain::schedule::calendar::lint_for_cluster(&state, &calendar, now)
            .into_iter()
            .filter(|finding| !(is_opened && finding.code == "SESSION_NOT_OPENED"))
            .map(|finding| operator::Finding {
                verdict: match finding.severity {
                    Severity::Warning => operator::Verdict::Warning,
                    Severity::Error => operator::Verdict::Error,
                }
                .into(),
                text: finding.what,
            })
            .collect(),
    };
    findings.extend(refusals.into_iter().map(|text| operator::Finding {
        verdict: operator::Verdict::Error.into(),
        text,
    }));
    findings.sort_by_key(|finding: &operator::Finding| std::cmp::Reverse(finding.verdict));
    Ok(operator::LintCalendarResponse {
        findings,
        changes: changes_found,
    })
}

fn error_finding(problem: &calendar::Problem) -> operator::Finding {
    operator::Finding {
        verdict: operator::Verdict::Error.into(),
        text: problem.to_string(),
    }
}
