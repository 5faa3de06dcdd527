//! The main line's record of past drills, and the checks with which nodes verify a drill's outcome.

mod access;
pub mod checks;
pub mod repeats;
pub mod restore;
pub mod statement;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::script::{self, ScriptOperation};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, sentence};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::SessionId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Purpose, Session};
use crate::schedule::session::{PLANS_MAX, Phase, REASON_BYTES_MAX};
use crate::state::State;

/// Maximum number of drill records. The oldest is dropped first.
pub const RECORDS_MAX: usize = 400;
/// A script without a grant can add a refusal only while fewer than this many are recorded, so that
/// it cannot evict the results of real drills.
pub const UNGRANTED_REFUSALS_MAX: usize = 100;
/// The detail of a drill that `never_opened` finds.
pub const NEVER_OPENED: &str = "missed: the main line has no record of its opening";

/// The scenario that a drill rehearses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillKind {
    /// A session at the secondary, opened normally by an entry on the main line.
    Planned,
    /// A session at the secondary, opened while the primary is off.
    PrimaryOff,
    /// A switchover to the secondary and back.
    FailoverAndReturn,
    /// A shadow drill: a branch runs at the secondary while the primary goes on serving.
    Shadow,
    /// A restore of the newest backup into a temporary cluster.
    Restore,
}

impl DrillKind {
    /// Every kind.
    pub const ALL: [Self; 5] = [
        Self::Planned,
        Self::PrimaryOff,
        Self::FailoverAndReturn,
        Self::Shadow,
        Self::Restore,
    ];

    /// The stable name in flags, reports and the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::PrimaryOff => "primary-off",
            Self::FailoverAndReturn => "failover-and-return",
            Self::Shadow => "shadow",
            Self::Restore => "restore",
        }
    }

    /// The kind with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// A drill's result, as reported by the operator or script that ran it. The supporting evidence is
/// stored separately, in the evidence bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillResult {
    /// The scenario that was rehearsed.
    pub kind: DrillKind,
    /// The drill's session. A `FailoverAndReturn` drill needs none, and a `Restore` has none.
    pub session: Option<SessionId>,
    /// Whether every check of the drill passed and every target was met.
    pub passed: bool,
    /// The hash of the evidence bundle, which holds the drill's signed check results.
    pub bundle: Digest,
    /// Why the drill failed, or what a drill that passed did not test.
    pub detail: String,
    /// Whether the drill did not pass only because it tested nothing, if the runner states that. It
    /// needs rules version 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_tested: Option<bool>,
    /// When a restore drill ended, by its runner's word. The cluster has no other record of it. It
    /// needs rules version 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<UnixMs>,
}

impl DrillResult {
    /// Whether the drill neither passed nor failed, because it tested nothing.
    #[must_use]
    pub fn is_untested(&self) -> bool {
        !self.passed
            && self
                .not_tested
                .unwrap_or_else(|| sentence::says_not_tested(&self.detail))
    }

    /// Whether the drill was refused before it began, and so has neither a plan nor a bundle. A
    /// scheduled drill counts as missed instead.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        let is_unscheduled = match self.kind {
            DrillKind::Planned | DrillKind::PrimaryOff | DrillKind::Restore => false,
            DrillKind::FailoverAndReturn => self.session.is_none(),
            DrillKind::Shadow => true,
        };
        is_unscheduled && !self.passed && self.bundle == Digest::ZERO
    }
}

/// A past drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRecord {
    /// The record's sequence number in this cluster, starting at 1.
    pub number: u64,
    /// When the drill ended, not when it was recorded, so an old drill cannot be made to look
    /// recent.
    pub at: UnixMs,
    /// The operator or script that reported the drill.
    pub by: String,
    /// The reported result.
    pub result: DrillResult,
    /// Whether the drill was scheduled but never opened. Such a drill has no evidence bundle.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missed: bool,
    /// When a missed drill should have opened. Recorded from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<UnixMs>,
}

impl Record for DrillRecord {
    type Key = u64;
    const TABLE: &'static str = "drill";
    fn key(&self) -> u64 {
        self.number
    }
}

/// The recorded drills, oldest first.
pub fn records(state: &State) -> impl Iterator<Item = &DrillRecord> {
    state.drills.iter()
}

/// When the latest drill that passed at the secondary ended. A restore drill does not show that the
/// secondary can serve.
#[must_use]
pub fn last_failover_pass(state: &State) -> Option<UnixMs> {
    last_pass(state, |kind| kind != DrillKind::Restore)
}

/// When the latest restore drill that passed ended.
#[must_use]
pub fn last_restore_pass(state: &State) -> Option<UnixMs> {
    last_pass(state, |kind| kind == DrillKind::Restore)
}

fn last_pass(state: &State, counts: fn(DrillKind) -> bool) -> Option<UnixMs> {
    let passed = records(state).filter(|one| one.result.passed && counts(one.result.kind));
    passed.map(|one| one.at).max()
}

/// Returns the scheduled drills that the main line never opened. Each comes with the time at which
/// it was missed or abandoned, or else its closing time. Sessions are left out if they predate the
/// cluster, or are so old that their records may have been evicted.
pub fn never_opened(state: &State, now: UnixMs) -> impl Iterator<Item = (&Session, UnixMs)> {
    let known_from = match state.plans.len() < PLANS_MAX {
        true => state.registrations().map(|caller| caller.since).min(),
        false => state.plans().map(|plan| plan.opened_at).min(),
    };
    let primary = state.primary().map(|primary| &primary.name);
    let drills = (state.calendar.timetable.iter()).filter(move |session| match session.purpose {
        Purpose::Drill => true,
        Purpose::ConnectivityTest => Some(&session.centre) != primary,
        Purpose::Business => false,
    });
    drills.filter_map(move |session| {
        let at = match state.plan(&session.id) {
            Some(plan) => plan.closed_at.filter(|_| plan.was_never_opened())?,
            None if known_from? <= session.opens && session.closes <= now => session.closes,
            None => return None,
        };
        Some((session, at))
    })
}

/// Applies [`script::Command::RecordDrill`].
pub(crate) fn record(state: &mut State, context: &Context<'_>, result: &DrillResult) -> Effect {
    let (validated, passed) = (validate(state, context, result), result.passed);
    let facts = if result.kind == DrillKind::Restore {
        let ended = validated.as_ref().map_or(context.now, |at| *at);
        Facts::RestoreDrill { ended, passed }
    } else {
        let session = result.session.clone();
        Facts::Drill { session, passed }
    };
    let event = Event::new(Kind::DrillRecorded).facts(facts).detail(format!(
        "{} {}: {}, bundle {}",
        result.kind.name(),
        result.session.as_ref().map_or("-", SessionId::as_str),
        if result.passed { "PASS" } else { "FAIL" },
        result.bundle,
    ));
    let at = match validated {
        Ok(at) => at,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    append(state, context, at, result.clone(), None);
    Effect::done(Answer::Nothing, event)
}

/// Records that nobody opened the scheduled session.
pub(crate) fn record_missed(
    state: &mut State,
    context: &Context<'_>,
    session: &Session,
    (at, why): (UnixMs, &str),
) {
    let result = DrillResult {
        kind: DrillKind::Planned,
        session: Some(session.id.clone()),
        passed: false,
        bundle: Digest::ZERO,
        detail: why.to_owned(),
        not_tested: None,
        ended: None,
    };
    append(state, context, at, result, Some(session.opens));
}

/// Runs a change of the timetable or of the roles, and records each missed drill that
/// `never_opened` no longer finds afterwards.
pub(crate) fn keeping_missed<T>(
    state: &mut State,
    context: &Context<'_>,
    change: impl FnOnce(&mut State) -> T,
) -> T {
    let missed = |state: &State| -> BTreeMap<(UnixMs, SessionId), Session> {
        let all = never_opened(state, context.now).filter(|_| state.rules().keeps_missed_drills());
        all.map(|(one, at)| ((at, one.id.clone()), one.clone()))
            .collect()
    };
    let before = missed(state);
    let result = change(state);
    let after = missed(state);
    for (key, session) in before {
        if !after.contains_key(&key) && !has_record(state, &session) {
            record_missed(state, context, &session, (key.0, NEVER_OPENED));
        }
    }
    result
}

/// Whether the drill has a record. A missed drill's id can be scheduled again for another time.
#[must_use]
pub fn has_record(state: &State, session: &Session) -> bool {
    let mut same = records(state).filter(|one| one.result.session.as_ref() == Some(&session.id));
    same.any(|one| !one.result.is_refusal() && one.due.is_none_or(|due| due == session.opens))
}

/// Corrects the record of a drill that turns out to have run without the primary.
pub(crate) fn forget_missed(state: &mut State, session: &Session) {
    let is_its = |one: &&DrillRecord| {
        one.due == Some(session.opens) && one.result.session.as_ref() == Some(&session.id)
    };
    let number = records(state).find(is_its).map(|one| one.number);
    if let Some(number) = number {
        state.drills.remove(&number);
    }
}

fn append(
    state: &mut State,
    context: &Context<'_>,
    at: UnixMs,
    result: DrillResult,
    due: Option<UnixMs>,
) {
    let last = records(state).last().map_or(0, |last| last.number);
    let number = last.saturating_add(1);
    state.drills.set(DrillRecord {
        number,
        at,
        by: context.actor.to_string(),
        result,
        missed: due.is_some(),
        due: due.filter(|_| state.rules().keeps_missed_drills()),
    });
    state
        .drills
        .remove(&number.saturating_sub(RECORDS_MAX as u64));
}

/// Checks the result against the state, and returns when the drill ended.
fn validate(
    state: &State,
    context: &Context<'_>,
    result: &DrillResult,
) -> Result<UnixMs, Rejection> {
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    if result.detail.len() > REASON_BYTES_MAX {
        let problem = format!("the detail has at most {REASON_BYTES_MAX} bytes");
        return Err(Rejection::BadValues(vec![problem]));
    }
    let is_restore = result.kind == DrillKind::Restore;
    // With a session, a restore drill could stand in for a scheduled drill that was missed.
    if is_restore != result.ended.is_some() || (is_restore && result.session.is_some()) {
        let problem = "a restore drill has an end time and no session; no other has an end time";
        return Err(Rejection::BadValues(vec![problem.to_owned()]));
    }
    if result.is_refusal() && state.rules().records_refused_drills() {
        let refusals = records(state).filter(|one| one.result.is_refusal()).count();
        return match authorised_until(state, context, result) {
            Ok(_) => Ok(context.now),
            Err(Rejection::NotGranted) if refusals < UNGRANTED_REFUSALS_MAX => Ok(context.now),
            Err(rejection) => Err(rejection),
        };
    }
    let latest = authorised_until(state, context, result)?;
    if records(state).any(|known| known.result.bundle == result.bundle) {
        return Err(Rejection::AlreadySo);
    }
    if let Some(ended) = result.ended {
        return Ok(ended.min(latest));
    }
    if result.kind == DrillKind::FailoverAndReturn {
        return Ok(latest);
    }
    let plan = result.session.as_ref().and_then(|id| state.plan(id));
    // The kind must match the session: a shadow drill does not pause the main line, so it cannot
    // count as a drill that does, nor the reverse.
    let plan = plan.filter(|plan| plan.shadow.is_some() == (result.kind == DrillKind::Shadow));
    let plan = plan.ok_or(Rejection::NoSuchSession)?;
    match &plan.final_record {
        Some(final_record) if plan.phase == Phase::RolledOver => Ok(final_record.at),
        Some(_) | None if result.passed => Err(Rejection::WrongPhase { phase: plan.phase }),
        Some(_) | None => Ok(context.now),
    }
}

/// Returns the latest time at which the actor was authorised to run this drill. A script may still
/// report after its permission (grant) has expired, because a must-repeat item can delay the end of
/// a drill until the next day.
fn authorised_until(
    state: &State,
    context: &Context<'_>,
    result: &DrillResult,
) -> Result<UnixMs, Rejection> {
    let script = match context.actor {
        Actor::Operator(_) => return Ok(context.now),
        Actor::Script(script) => script,
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            return Err(Rejection::NotAllowed);
        }
    };
    let covers = |grant: &&script::Grant| match result.kind {
        DrillKind::Planned | DrillKind::PrimaryOff => {
            result.session.as_ref() == Some(&grant.terms.session)
        }
        DrillKind::Shadow => grant.terms.is_shadow(),
        DrillKind::Restore => grant.terms.is_for_restore_drills(),
        DrillKind::FailoverAndReturn => {
            grant.terms.deeds.contains(&ScriptOperation::SwitchOver) && grant.used > 0
        }
    };
    let own = state
        .grants()
        .filter(|grant| grant.terms.script == *script && grant.withdrawn.is_none());
    let until = own.filter(covers).map(|grant| grant.terms.until).max();
    Ok(until.ok_or(Rejection::NotGranted)?.min(context.now))
}
