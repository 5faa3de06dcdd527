//! Handles the calls of the script that runs a drill, and lists past drills.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use domain::access::script;
use domain::drill::{self, DrillKind, DrillRecord, DrillResult};
use domain::schedule::calendar::Session;
use domain::schedule::session::{Command, Ending, Phase, Plan};
use domain::{Rejection, SessionId, State, UnixMs};
use evidence::Verdict;
use proto::operator::v1 as operator;

use super::{advice, find_session, read_session, session_message};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{RpcCall, check_display_text};
use crate::edge::{Edge, WriteMode};
use crate::rpc::fields::read_optional_time;
use crate::rpc::paging;

/// Maximum number of listed drills that have no stored result. The limit lets them fit on one page
/// with all the stored results.
const UNRECORDED_MAX: usize = paging::PAGE_MAX - drill::RECORDS_MAX;

pub(super) async fn open_shadow(
    edge: &Edge,
    call: RpcCall<operator::OpenShadowRequest>,
) -> Result<operator::OpenShadowResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let session = read_session(&body.session)?;
    let line = edge.router().line(&call)?;
    let command = domain::Command::Session(Command::OpenShadow {
        session: session.clone(),
        duration_ms: body.duration_ms,
        with_participants: body.with_participants,
    });
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await
        .map_err(|refusal| shadow_not_opened(&line.state(), &session, refusal))?;
    Ok(operator::OpenShadowResponse {
        session: session_message(edge, &session).filter(|_| !body.validate_only),
    })
}

/// Explains why a shadow drill (a drill beside production) was not opened. The default advice suits
/// only scheduled sessions.
fn shadow_not_opened(state: &State, id: &SessionId, refusal: Refusal) -> Refusal {
    let (message, next) = match refusal.rejection() {
        Some(Rejection::AlreadySo) => {
            let session = id.clone();
            return Refusal::AlreadyOpen { session };
        }
        Some(Rejection::NotAllowed) => (
            "only a script can open a shadow drill".to_owned(),
            "use the profile of a script that has a grant from tidemark script grant SCRIPT \
             --shadow"
                .to_owned(),
        ),
        Some(Rejection::EarlierSessionOpen { session }) => (
            format!("session {session} is due at the secondary, and takes precedence"),
            "run the shadow drill after that session".to_owned(),
        ),
        Some(Rejection::RolloverPending { session }) if super::is_shadow(state, session) => (
            format!("shadow drill {session} has not finished"),
            format!(
                "wait for it; if its runner has stopped, start that again with --dir and the \
                 drill's folder, or cancel the drill: tidemark session abandon {session} \
                 --reason 'its runner stopped' --confirm {session}"
            ),
        ),
        Some(_) | None => return refusal,
    };
    refusal.explained(Some(message), next)
}

pub(super) async fn defer_resume(
    edge: &Edge,
    call: RpcCall<operator::DeferResumeRequest>,
) -> Result<operator::DeferResumeResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let session = read_session(&call.body.session)?;
    let line = edge.router().line(&call)?;
    let id = session.clone();
    let command = domain::Command::Session(match call.body.announce {
        true => Command::AnnouncePrimaryOff { session: id },
        false => Command::DeferResume { session: id },
    });
    let request = (Some(key), WriteMode::from_flag(call.body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await
        .map_err(|refusal| advice::for_opening(edge, &session, refusal))?;
    Ok(operator::DeferResumeResponse {})
}

pub(super) async fn record(
    edge: &Edge,
    call: RpcCall<operator::RecordDrillRequest>,
) -> Result<operator::RecordDrillResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let submitted = body.result.clone().unwrap_or_default();
    let kind = DrillKind::from_name(&submitted.kind).ok_or_else(|| {
        let should_be = "planned, primary-off, failover-and-return, shadow or restore";
        Refusal::malformed(Field::Required("kind"), should_be)
    })?;
    check_display_text("detail", &submitted.detail)?;
    let session = (!submitted.session.is_empty()).then(|| read_session(&submitted.session));
    let result = DrillResult {
        kind,
        session: session.transpose()?,
        passed: submitted.passed,
        bundle: convert::read_digest(&submitted.bundle_digest, "bundle_digest")?,
        detail: submitted.detail,
        not_tested: submitted.not_tested,
        ended: read_optional_time(body.end_time.as_ref(), "end_time")?,
    };
    let line = edge.router().line(&call)?;
    let command = domain::Command::Script(script::Command::RecordDrill(result));
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await?;
    Ok(operator::RecordDrillResponse {})
}

/// A drill's position in the list, which also serves as the page token. A drill without a
/// stored record is placed among the records by its time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ListPosition {
    /// The number of the drill's record. A drill without one takes the preceding record's number.
    record: u64,
    /// The drill's time if it has no record, and otherwise zero.
    unrecorded_at: u64,
}

impl fmt::Display for ListPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unrecorded_at {
            0 => write!(f, "{}", self.record),
            at => write!(f, "{}-{at}", self.record),
        }
    }
}

impl FromStr for ListPosition {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (record, at) = text.split_once('-').unwrap_or((text, "0"));
        Ok(Self {
            record: record.parse()?,
            unrecorded_at: at.parse()?,
        })
    }
}

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListDrillsRequest>,
) -> Result<operator::ListDrillsResponse, Refusal> {
    let size = paging::read_size(call.body.page_size)?;
    let after: ListPosition = paging::read_token(&call.body.page_token)?.unwrap_or_default();
    let state = edge.router().view_main(&call).await.state;
    let mut drills = unrecorded(edge, &state);
    drills.extend(drill::records(&state).map(|record| {
        let position = ListPosition {
            record: record.number,
            unrecorded_at: 0,
        };
        (position, message(record))
    }));
    drills.sort_by_key(|(position, _)| *position);
    let later = drills.into_iter().filter(|(position, _)| *position > after);
    let (page, next_page_token) = paging::take(later, size, |(last, _)| last.to_string());
    let policy = state.policy();
    Ok(operator::ListDrillsResponse {
        drills: page.into_iter().map(|(_, drill)| drill).collect(),
        next_page_token,
        interval_ms: policy.drill_interval_ms,
        rto_ms: policy.drill_rto_ms,
        rpo_ms: policy.drill_rpo_ms,
    })
}

/// Returns the drills that were missed up to the time `until`, with their opening times, oldest
/// first.
pub(in crate::rpc) fn missed_drills(
    edge: &Edge,
    state: &State,
    until: UnixMs,
) -> Vec<(SessionId, UnixMs)> {
    let records = drill::records(state).filter(|record| record.missed && record.at <= until);
    let recorded = records.filter_map(|record| {
        let id = record.result.session.clone()?;
        let opens = find_session(state, &id).map_or(record.at, |session| session.opens);
        Some((id, record.due.unwrap_or(opens)))
    });
    let others = missed_without_record(edge, state, until).into_iter();
    let others = others.map(|(session, _)| {
        // A later timetable may give the drill another time.
        let stored = state.plan(&session.id).map(|plan| &plan.session);
        (session.id.clone(), stored.unwrap_or(session).opens)
    });
    let mut missed: Vec<(SessionId, UnixMs)> = recorded.chain(others).collect();
    missed.sort_by_key(|(_, opens)| *opens);
    missed
}

/// Returns the scheduled drills that never ran and have no record, which can happen outside
/// business hours. Each comes with the time at which it counted as missed. The oldest is first.
fn missed_without_record<'a>(
    edge: &Edge,
    state: &'a State,
    until: UnixMs,
) -> Vec<(&'a Session, UnixMs)> {
    let is_known = |session: &Session| {
        // The secondary may have opened the drill's session without the primary.
        edge.node().order_store().order(&session.id).is_some() || drill::has_record(state, session)
    };
    let mut missed: Vec<(&Session, UnixMs)> = drill::never_opened(state, until)
        .filter(|(session, at)| *at <= until && !is_known(session))
        .collect();
    missed.sort_by_key(|(_, at)| *at);
    missed
}

/// The list's entries for the latest drills that have no record.
fn unrecorded(edge: &Edge, state: &State) -> Vec<(ListPosition, operator::Drill)> {
    let missed = missed_without_record(edge, state, edge.now(state)).into_iter();
    let mut drills: Vec<(UnixMs, operator::Drill)> = missed
        .map(|(session, at)| {
            let detail = drill::NEVER_OPENED.to_owned();
            let drill = operator::Drill {
                missed: true,
                ..without_bundle(DrillKind::Planned, &session.id, at, detail)
            };
            (at, drill)
        })
        .collect();
    // A drill from before the oldest record may have had one that was evicted.
    let last_number = drill::records(state).last().map_or(0, |last| last.number);
    let oldest = drill::records(state).next().map(|first| first.at);
    let known_from = oldest.filter(|_| last_number > drill::RECORDS_MAX as u64);
    let ended = state
        .plans()
        .filter_map(|plan| ended_without_record(state, plan));
    drills.extend(ended.filter(|(at, _)| Some(*at) >= known_from));
    drills.sort_by_key(|(at, _)| *at);
    let entry = |(at, drill): (UnixMs, operator::Drill)| {
        let before = drill::records(state).take_while(|record| record.at <= at);
        let position = ListPosition {
            record: before.last().map_or(0, |record| record.number),
            unrecorded_at: at.0,
        };
        (position, drill)
    };
    let latest = drills.into_iter().rev().take(UNRECORDED_MAX);
    latest.map(entry).collect()
}

/// Describes a drill whose branch has ended, if no runner has recorded its result. Operators ran it
/// by hand, or its runner died or was refused.
fn ended_without_record(state: &State, plan: &Plan) -> Option<(UnixMs, operator::Drill)> {
    let final_record = plan.final_record.as_ref()?;
    if plan.boundary.is_none() || drill::has_record(state, &plan.session) {
        return None;
    }
    let kind = if plan.shadow.is_some() {
        DrillKind::Shadow
    } else if plan.unplanned.is_some() {
        DrillKind::PrimaryOff
    } else {
        DrillKind::Planned
    };
    let reason = final_record
        .gap_accepted
        .as_deref()
        .unwrap_or("no reason given");
    let is_untested = plan.phase == Phase::RolledOver;
    let mut detail = if is_untested {
        // Before release 0.6.0, `drill list` takes its verdict from this start.
        let untested = Verdict::NotTested.word();
        format!("{untested}: rolled over without a runner's result")
    } else if final_record.ending == Some(Ending::Cancelled) {
        format!("cancelled: {reason}")
    } else {
        format!("abandoned: {reason}")
    };
    let approvers: Vec<String> = plan.approved_by.keys().map(ToString::to_string).collect();
    if !approvers.is_empty() {
        detail = format!("{detail}; opening approved by {}", approvers.join(", "));
    }
    let mut drill = without_bundle(kind, &plan.session.id, final_record.at, detail);
    if let Some(result) = &mut drill.result {
        result.not_tested = Some(is_untested);
    }
    Some((final_record.at, drill))
}

/// A drill without evidence, which therefore has not passed.
fn without_bundle(
    kind: DrillKind,
    session: &SessionId,
    at: UnixMs,
    detail: String,
) -> operator::Drill {
    operator::Drill {
        result: Some(operator::DrillResult {
            kind: kind.name().to_owned(),
            session: session.to_string(),
            passed: false,
            bundle_digest: String::new(),
            detail,
            not_tested: Some(false),
        }),
        end_time: Some(convert::time(at)),
        actor: String::new(),
        missed: false,
    }
}

fn message(record: &DrillRecord) -> operator::Drill {
    let result = &record.result;
    let has_bundle = !record.missed && !result.is_refusal();
    operator::Drill {
        result: Some(operator::DrillResult {
            kind: result.kind.name().to_owned(),
            session: convert::text_or_empty(result.session.as_ref()),
            passed: result.passed,
            bundle_digest: convert::text_or_empty(has_bundle.then_some(result.bundle)),
            detail: result.detail.clone(),
            not_tested: Some(result.is_untested()),
        }),
        end_time: Some(convert::time(record.at)),
        actor: record.by.clone(),
        missed: record.missed,
    }
}
