//! The main line's record of past drills, and the checks that nodes run for a drill's proofs.

pub mod checks;
pub mod statement;

use serde::{Deserialize, Serialize};

use crate::access::script::{self, ScriptOperation};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::SessionId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::schedule::session::{Phase, REASON_BYTES_MAX};
use crate::state::State;

/// Maximum number of drill records. The oldest is dropped first.
pub const RECORDS_MAX: usize = 400;

/// The scenario that a drill rehearses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillKind {
    /// A session at the secondary, opened through the primary.
    Planned,
    /// A session at the secondary, opened while the primary is off.
    PrimaryOff,
    /// A switchover to the secondary and back.
    FailoverAndReturn,
}

impl DrillKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Planned, Self::PrimaryOff, Self::FailoverAndReturn];

    /// The stable name in flags, reports and the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::PrimaryOff => "primary-off",
            Self::FailoverAndReturn => "failover-and-return",
        }
    }

    /// The kind with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// A drill's result, as its runner reports it. The evidence bundle is the proof.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillResult {
    /// The scenario that was rehearsed.
    pub kind: DrillKind,
    /// The session. A failover-and-return needs none.
    pub session: Option<SessionId>,
    /// Whether every proof passed and every target was met.
    pub passed: bool,
    /// The digest of the evidence bundle.
    pub bundle: Digest,
    /// Why the drill failed; empty if it passed.
    pub detail: String,
}

/// A past drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRecord {
    /// The record's sequence number in this cluster, starting at 1.
    pub number: u64,
    /// When the drill ended. Recording an old drill again does not make it recent.
    pub at: UnixMs,
    /// The operator or script that reported the drill.
    pub by: String,
    /// The reported result.
    pub result: DrillResult,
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

/// Applies [`script::Command::RecordDrill`].
pub(crate) fn record(state: &mut State, context: &Context<'_>, result: &DrillResult) -> Effect {
    let event = Event::new(Kind::DrillRecorded).detail(format!(
        "{} {}: {}, bundle {}",
        result.kind.name(),
        result.session.as_ref().map_or("-", SessionId::as_str),
        if result.passed { "PASS" } else { "FAIL" },
        result.bundle,
    ));
    let at = match validate(state, context, result) {
        Ok(at) => at,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let last = records(state).last().map_or(0, |last| last.number);
    let number = last.saturating_add(1);
    state.drills.set(DrillRecord {
        number,
        at,
        by: context.actor.to_string(),
        result: result.clone(),
    });
    state
        .drills
        .remove(&number.saturating_sub(RECORDS_MAX as u64));
    Effect::done(Answer::Nothing, event)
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
    let latest = authorised_until(state, context, result)?;
    if records(state).any(|known| known.result.bundle == result.bundle) {
        return Err(Rejection::AlreadySo);
    }
    if result.kind == DrillKind::FailoverAndReturn {
        return Ok(latest);
    }
    let plan = result.session.as_ref().and_then(|id| state.plan(id));
    let plan = plan.ok_or(Rejection::NoSuchSession)?;
    match &plan.sealed {
        Some(sealed) if plan.phase == Phase::RolledOver => Ok(sealed.at),
        Some(_) | None if result.passed => Err(Rejection::WrongPhase { phase: plan.phase }),
        Some(_) | None => Ok(context.now),
    }
}

/// The latest time at which the actor can have run this drill. A script may report after its
/// grant's window, because a must-repeat item can delay the end of a drill until the next day.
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
