//! Grants, with which two operators let a script run a session's operations.
//!
//! A grant names the script, the plan digest, the operations, a time window and a number of runs.
//! It can never cover promotion, policy, keys, real accounts or approvals.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::access::registration::{CallerId, validate_reason};
use crate::access::{approval, canary};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::factor::Sealed;
use crate::drill;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, OperatorId, ScriptId, SessionId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::schedule::session::{self, Plan};
use crate::state::State;
use crate::topology::cluster::may_set;

/// Maximum length of a grant's time window: 31 days.
pub const WINDOW_MS_MAX: u64 = 31 * 24 * 3_600_000;
/// Maximum number of runs in a grant.
pub const RUNS_MAX: u32 = 100;
/// Maximum number of stored grants.
pub const GRANTS_MAX: usize = 1_000;
/// How long a grant stays readable after its window ends.
pub const KEPT_MS: u64 = 30 * 24 * 3_600_000;

/// An operation that a grant can allow a script to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScriptOperation {
    /// Opening the session.
    Open,
    /// Closing the session.
    Close,
    /// Rolling the session over, if its must-repeat list is empty.
    RollOver,
    /// Opening the session while the primary is unreachable.
    OpenUnplanned,
    /// A switchover between the centres, in either direction.
    SwitchOver,
    /// Acting as a canary account. It uses no runs.
    Canary,
}

impl ScriptOperation {
    /// Returns the operation's stable name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Close => "close",
            Self::RollOver => "rollover",
            Self::OpenUnplanned => "open-unplanned",
            Self::SwitchOver => "switchover",
            Self::Canary => "canary",
        }
    }
}

/// The terms of a grant, which two operators approve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The script that receives the grant.
    pub script: ScriptId,
    /// The session that the grant covers.
    pub session: SessionId,
    /// The digest of the session's plan.
    pub plan: Digest,
    /// The operations that the script may run.
    pub deeds: BTreeSet<ScriptOperation>,
    /// The start of the grant's time window.
    pub from: UnixMs,
    /// The end of the grant's time window (exclusive).
    pub until: UnixMs,
    /// The total number of operations that the script may run.
    pub runs: u32,
}

impl Terms {
    /// Returns the arguments that operators see and sign.
    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        let deeds: Vec<&str> = self.deeds.iter().map(|deed| deed.name()).collect();
        vec![
            ("script", self.script.to_string()),
            ("session", self.session.to_string()),
            ("plan", self.plan.to_string()),
            ("acts", deeds.join(",")),
            ("from", self.from.0.to_string()),
            ("until", self.until.0.to_string()),
            ("runs", self.runs.to_string()),
        ]
    }

    /// Returns the grant's id, which is the digest that operators sign.
    #[must_use]
    pub fn id(&self) -> Digest {
        approval::Act::Grant(Box::new(self.clone())).digest()
    }

    fn problems(&self, now: UnixMs) -> Vec<String> {
        let mut problems = Vec::new();
        if self.deeds.is_empty() {
            problems.push("a grant names one act or more".to_owned());
        }
        if self.from >= self.until || self.until <= now {
            problems.push("the window ends after it begins, and after now".to_owned());
        }
        if self.until.since(self.from) > WINDOW_MS_MAX || self.until.since(now) > WINDOW_MS_MAX {
            problems.push("the window is at most 31 days long, and ends within 31 days".to_owned());
        }
        if !(1..=RUNS_MAX).contains(&self.runs) {
            problems.push(format!("a grant has 1 to {RUNS_MAX} runs"));
        }
        problems
    }
}

/// An approved permission for a script to run operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The approved terms.
    pub terms: Terms,
    /// The operators' signed approvals.
    pub approvals: approval::ApprovalMap,
    /// When the grant was approved.
    pub granted_at: UnixMs,
    /// The number of runs used so far.
    pub used: u32,
    /// The operator who withdrew the grant, and when; `None` unless it is withdrawn.
    pub withdrawn: Option<(OperatorId, UnixMs)>,
}

impl Record for Grant {
    type Key = Digest;
    const TABLE: &'static str = "script grant";
    fn key(&self) -> Digest {
        self.terms.id()
    }
}

impl Expires for Grant {
    fn expires(&self) -> UnixMs {
        self.terms.until.plus(KEPT_MS)
    }
}

/// Commands for scripts and their grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Approves a grant. It takes effect once enough operators have approved the same terms.
    Grant {
        /// The terms of the grant.
        terms: Terms,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Withdraws a grant immediately.
    Withdraw {
        /// The grant's id.
        grant: Digest,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Uses one run of a grant on the main line, for an operation that executes on a branch.
    Run {
        /// The session that the operation applies to.
        session: SessionId,
        /// The operation being run.
        deed: ScriptOperation,
    },
    /// Creates or resets a canary account, ready for an initiation.
    ResetCanary {
        /// The canary account.
        account: AccountId,
        /// The encrypted half of the activation code that a person would get by mail.
        mailed: Sealed,
        /// The encrypted half that an administrator would issue.
        issued: Sealed,
    },
    /// Records a drill's result. It uses no runs.
    RecordDrill(drill::DrillResult),
}

impl Command {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Grant { .. } => Kind::ScriptGrantApproved,
            Self::Withdraw { .. } => Kind::ScriptGrantWithdrawn,
            Self::Run { .. } => Kind::ScriptRun,
            Self::RecordDrill(_) => Kind::DrillRecorded,
            Self::ResetCanary { .. } => Kind::OtpRevoked,
        }
    }

    pub(crate) fn method(&self) -> &'static str {
        match self {
            Self::Grant { .. } => "GrantScript",
            Self::Withdraw { .. } => "WithdrawScriptGrant",
            Self::Run { .. } => "ScriptRun",
            Self::RecordDrill(_) => "RecordDrill",
            Self::ResetCanary { .. } => "ResetCanary",
        }
    }

    /// Whether a script may send this command in its own name, not as a canary.
    pub(crate) fn is_run(&self) -> bool {
        match self {
            Self::Run { .. } | Self::RecordDrill(_) => true,
            Self::Grant { .. } | Self::Withdraw { .. } | Self::ResetCanary { .. } => false,
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::Grant { terms, reason } => grant(state, context, terms, reason),
        Command::Withdraw { grant, reason } => withdraw(state, context, grant, reason),
        Command::RecordDrill(result) => drill::record(state, context, result),
        Command::Run { session, deed } => run(state, context, session, *deed),
        Command::ResetCanary {
            account,
            mailed,
            issued,
        } => canary::reset(state, context, account, (mailed, issued)),
    }
}

fn grant(state: &mut State, context: &Context<'_>, terms: &Terms, reason: &str) -> Effect {
    let id = terms.id();
    let detail = format!(
        "{} for {}, grant {id}: {reason}",
        terms.script, terms.session
    );
    let event = Event::new(Kind::ScriptGrantApproved).detail(detail.clone());
    let validated = may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| validate_terms(state, context.now, terms));
    if let Err(rejection) = validated {
        return Effect::rejected(rejection, event);
    }
    let act = approval::Act::Grant(Box::new(terms.clone()));
    let target = approval::Target::Named(format!("grant {id}"), act);
    let counted = match target.record(state, context) {
        Ok(counted) => counted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let approved = Answer::Approved {
        have: counted.have,
        need: counted.need,
    };
    let mut effect = Effect::done(approved, event);
    if counted.have >= counted.need {
        state.grants.set(Grant {
            terms: terms.clone(),
            approvals: counted.by,
            granted_at: context.now,
            used: 0,
            withdrawn: None,
        });
        let done = Event::new(Kind::ScriptGranted)
            .detail(detail)
            .approved(counted.act);
        effect.events.push(done);
    }
    effect
}

fn validate_terms(state: &State, now: UnixMs, terms: &Terms) -> Result<(), Rejection> {
    let problems = terms.problems(now);
    if !problems.is_empty() {
        return Err(Rejection::BadValues(problems));
    }
    state
        .registered(&CallerId::Script(terms.script.clone()))
        .ok_or(Rejection::NoSuchCaller)?;
    let session = planned(state, &terms.session)?;
    if Plan::digest_of(&session) != terms.plan {
        return Err(Rejection::PlanDiffers);
    }
    // Even a withdrawn grant cannot be granted again under its id: that would reset its used runs.
    if state.grants.get(&terms.id(), now).is_some() {
        return Err(Rejection::AlreadySo);
    }
    if state.grants.len() >= GRANTS_MAX {
        return Err(Rejection::TooMany);
    }
    Ok(())
}

/// Returns the session from its plan if it has been opened, or else from the calendar.
pub(crate) fn planned(state: &State, session: &SessionId) -> Result<calendar::Session, Rejection> {
    match state.plan(session) {
        Some(plan) => Ok(plan.session.clone()),
        None => session::planned(state, session),
    }
}

/// Whether the session's plan still matches the grant. If not, the script is rejected.
#[must_use]
pub fn is_planned_as(state: &State, terms: &Terms) -> bool {
    planned(state, &terms.session).is_ok_and(|session| Plan::digest_of(&session) == terms.plan)
}

/// Withdraws a grant. A paused main line accepts this too, because it only removes access.
fn withdraw(state: &mut State, context: &Context<'_>, id: &Digest, reason: &str) -> Effect {
    let event = Event::new(Kind::ScriptGrantWithdrawn).detail(format!("grant {id}: {reason}"));
    let validated = session::operator(context).and_then(|operator| {
        if state.header.line != LineId::Main {
            return Err(Rejection::MainLineOnly);
        }
        validate_reason(reason)?;
        let about = format!("grant {id}");
        let waiting = state.pending.get(&about, context.now).is_some();
        match state.grants.get(id, context.now) {
            Some(grant) if grant.withdrawn.is_some() => Err(Rejection::AlreadySo),
            Some(_) => Ok((operator.clone(), about)),
            None if waiting => Ok((operator.clone(), about)),
            None => Err(Rejection::NotGranted),
        }
    });
    let (operator, about) = match validated {
        Ok(found) => found,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    state.pending.remove(&about);
    let now = context.now;
    state
        .grants
        .change(id, |grant| grant.withdrawn = Some((operator, now)));
    Effect::done(Answer::Nothing, event)
}

/// Returns the valid grant for this operation that expires first. A switchover belongs to no
/// session, so `session` is `None` and any grant that lists the operation qualifies.
///
/// # Errors
/// The reason why no grant is valid. If several match, the reason is that of the last one.
pub(crate) fn granted<'a>(
    state: &'a State,
    now: UnixMs,
    script: &ScriptId,
    session: Option<&SessionId>,
    deed: ScriptOperation,
) -> Result<&'a Grant, Rejection> {
    let mut refused = Rejection::NotGranted;
    let mut found: Option<&Grant> = None;
    let own = state.grants.iter().filter(|grant| {
        grant.terms.script == *script
            && session.is_none_or(|session| grant.terms.session == *session)
            && grant.terms.deeds.contains(&deed)
            && grant.withdrawn.is_none()
    });
    for grant in own {
        match check_grant_valid(state, now, grant, deed) {
            Ok(()) if found.is_none_or(|other| grant.terms.until < other.terms.until) => {
                found = Some(grant);
            }
            Ok(()) => {}
            Err(rejection) => refused = rejection,
        }
    }
    found.ok_or(refused)
}

fn check_grant_valid(
    state: &State,
    now: UnixMs,
    grant: &Grant,
    deed: ScriptOperation,
) -> Result<(), Rejection> {
    let terms = &grant.terms;
    if now < terms.from || terms.until <= now {
        return Err(Rejection::OutsideWindow {
            from: terms.from,
            until: terms.until,
        });
    }
    if Plan::digest_of(&planned(state, &terms.session)?) != terms.plan {
        return Err(Rejection::PlanDiffers);
    }
    // Canary operations are allowed with no runs left, because the final canary checks follow the
    // rollover, which uses the last run.
    if grant.used >= terms.runs && deed != ScriptOperation::Canary {
        return Err(Rejection::RunsUsed { runs: terms.runs });
    }
    Ok(())
}

/// If the actor is a script, checks that it has a valid grant for the operation.
pub(crate) fn check_granted(
    state: &State,
    context: &Context<'_>,
    session: Option<&SessionId>,
    deed: ScriptOperation,
) -> Result<(), Rejection> {
    match context.actor {
        Actor::Script(script) => granted(state, context.now, script, session, deed).map(|_| ()),
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => Ok(()),
    }
}

/// If the actor is a script, uses up one run of its grant.
pub(crate) fn use_run(
    state: &mut State,
    actor: &Actor,
    at: UnixMs,
    session: Option<&SessionId>,
    deed: ScriptOperation,
) {
    let Actor::Script(script) = actor else {
        return;
    };
    let found = granted(state, at, script, session, deed);
    if let Ok(id) = found.map(Record::key) {
        state.grants.change(&id, |grant| {
            grant.used = grant.used.saturating_add(1);
        });
    }
}

fn run(
    state: &mut State,
    context: &Context<'_>,
    session: &SessionId,
    deed: ScriptOperation,
) -> Effect {
    let event = Event::new(Kind::ScriptRun).detail(format!("{session}: {}", deed.name()));
    let validated = match context.actor {
        Actor::Script(_) if state.header.line == LineId::Main => {
            check_granted(state, context, Some(session), deed)
        }
        Actor::Script(_) => Err(Rejection::MainLineOnly),
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            Err(Rejection::NotAllowed)
        }
    };
    if let Err(rejection) = validated {
        return Effect::rejected(rejection, event);
    }
    use_run(state, context.actor, context.now, Some(session), deed);
    Effect::done(Answer::Nothing, event)
}
