//! Grants: the authorisations with which two operators let a script run operations, such as opening
//! a session.
//!
//! A grant names the script, a session and the hash of its settings, the operations, a time window
//! and a number of uses. A standing grant names no session. It allows only switchovers, backups,
//! archives, restore drills or shadow drills (in which a branch runs while the primary keeps
//! serving). No grant can cover promotion, policy, keys, real accounts or approvals.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use super::script_operation::ScriptOperation;
use crate::access::registration::{check_line_retires, check_script_known, validate_reason};
use crate::access::{approval, canary};
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::rules::Rules;
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::factor::Ciphertext;
use crate::drill;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, OperatorId, ParticipantId, ScriptId, SessionId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::removal::{Removal, hold};
use crate::schedule::calendar;
use crate::schedule::session::{self, Plan};
use crate::state::State;
use crate::topology::cluster::may_set;

/// Maximum length of a grant's time window: 31 days.
pub const WINDOW_MS_MAX: u64 = 31 * 24 * 3_600_000;
/// A grant's time window may last a year if it allows only backups or archives, or only drills in
/// which nobody but canaries logs in.
pub const SHADOW_WINDOW_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// Maximum number of participants in a grant.
pub const PARTICIPANTS_MAX: usize = 1_000;
/// The placeholder in `Terms::session` for a standing grant, which is tied to no session. Such a
/// grant's `plan` digest is zero.
pub const STANDING: &str = "standing";
/// Maximum number of operations that one grant can allow a script to run.
pub const RUNS_MAX: u32 = 100;
/// Maximum number of stored grants.
pub const GRANTS_MAX: usize = 1_000;
/// How long a grant stays readable after its window ends.
pub const KEPT_MS: u64 = 30 * 24 * 3_600_000;

/// The permissions that two operators give a script, and their limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The script that receives the grant.
    pub script: ScriptId,
    /// The session that the grant covers.
    pub session: SessionId,
    /// The hash of the session's settings. If they change, the grant stops working.
    pub plan: Digest,
    /// The operations that the script may run.
    pub deeds: BTreeSet<ScriptOperation>,
    /// The start of the grant's time window.
    pub from: UnixMs,
    /// The end of the grant's time window (exclusive).
    pub until: UnixMs,
    /// The total number of operations that the script may run.
    pub runs: u32,
    /// The participants whose people may log in during a shadow drill (a drill that leaves the
    /// primary serving).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub participants: BTreeSet<ParticipantId>,
}

impl Terms {
    /// Returns the arguments that operators see and sign.
    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        let deeds: Vec<&str> = self.deeds.iter().map(|deed| deed.name()).collect();
        let runs = match self.is_unlimited() {
            true => "unlimited".to_owned(),
            false => self.runs.to_string(),
        };
        let mut arguments = vec![
            ("script", self.script.to_string()),
            ("session", self.session.to_string()),
            ("plan", self.plan.to_string()),
            ("acts", deeds.join(",")),
            ("from", self.from.0.to_string()),
            ("until", self.until.0.to_string()),
            ("runs", runs),
        ];
        if !self.participants.is_empty() {
            let ids: Vec<&str> = self
                .participants
                .iter()
                .map(ParticipantId::as_str)
                .collect();
            arguments.push(("participants", ids.join(",")));
        }
        arguments
    }

    /// Whether this is a standing grant: one that is not tied to a particular session.
    #[must_use]
    pub fn is_standing(&self) -> bool {
        self.plan == Digest::ZERO && self.session.as_str() == STANDING
    }

    /// Whether the grant allows shadow drills, in which a branch runs while the primary keeps
    /// serving.
    #[must_use]
    pub fn is_shadow(&self) -> bool {
        self.deeds.contains(&ScriptOperation::Shadow)
    }

    /// Whether the grant allows canaries at any time, and nothing else. A restore drill needs no more.
    #[must_use]
    pub fn is_for_restore_drills(&self) -> bool {
        self.is_standing() && self.deeds.iter().eq([&ScriptOperation::Canary])
    }

    /// Whether the grant allows its session to be opened, with or without the primary.
    #[must_use]
    pub fn opens_sessions(&self) -> bool {
        self.deeds.contains(&ScriptOperation::Open)
            || self.deeds.contains(&ScriptOperation::OpenUnplanned)
    }

    fn is_housekeeping(&self) -> bool {
        self.deeds.contains(&ScriptOperation::Backup)
            || self.deeds.contains(&ScriptOperation::Archive)
    }

    fn is_unlimited(&self) -> bool {
        self.is_shadow() || self.is_housekeeping()
    }

    fn scope_problem(&self) -> Option<&'static str> {
        let only = |main| {
            let mut deeds = self.deeds.iter();
            deeds.all(|deed| [main, ScriptOperation::Canary].contains(deed))
        };
        if self.is_housekeeping() && !(self.is_standing() && self.deeds.len() == 1) {
            Some("a grant for backups or archives names no session, and no other act")
        } else if self.is_shadow() && !(self.is_standing() && only(ScriptOperation::Shadow)) {
            Some("a grant for shadow drills names no session, and no other act than canary")
        } else if self.is_standing() && !self.is_unlimited() && !only(ScriptOperation::SwitchOver) {
            Some("a grant to open, close or roll over must name its session")
        } else if !self.participants.is_empty() && !self.is_shadow() {
            Some("only a grant for shadow drills names participants")
        } else if self.participants.len() > PARTICIPANTS_MAX {
            Some("a grant names at most 1,000 participants")
        } else {
            None
        }
    }

    /// Returns the grant's id, which is the digest that operators sign.
    #[must_use]
    pub fn id(&self) -> Digest {
        approval::Act::Grant(Box::new(self.clone())).digest()
    }

    fn problems(&self, rules: Rules, now: UnixMs) -> Vec<String> {
        let mut problems = Vec::new();
        if self.deeds.is_empty() {
            problems.push("a grant names one act or more".to_owned());
        }
        if self.from >= self.until || self.until <= now {
            problems.push("the window ends after it begins, and after now".to_owned());
        }
        let is_for_job = (self.is_unlimited() && self.participants.is_empty())
            || (self.is_for_restore_drills() && rules.has_restore_drills());
        let window_ms = if is_for_job {
            SHADOW_WINDOW_MS_MAX
        } else {
            WINDOW_MS_MAX
        };
        if self.until.since(self.from) > window_ms || self.until.since(now) > window_ms {
            let days = window_ms / (24 * 3_600_000);
            problems.push(format!(
                "the window is at most {days} days long, and ends within {days} days"
            ));
        }
        problems.extend(self.scope_problem().map(str::to_owned));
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
    /// The number of operations that the script has run so far, out of `terms.runs`.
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
    /// Counts one operation against a grant's `runs` limit. The main line keeps that count, so this
    /// command is sent there when the operation itself runs on a branch.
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
        /// The activation code has two halves. This is the one that a person would get by mail,
        /// encrypted.
        mailed: Ciphertext,
        /// The half of the activation code that an administrator would hand over, encrypted.
        issued: Ciphertext,
    },
    /// Records a drill's result. This does not count towards the grant's `runs` limit.
    RecordDrill(drill::DrillResult),
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Grant { .. } => {
                declare("GrantScript", Kind::ScriptGrantApproved, Nothing).plain()
            }
            Self::Withdraw { grant, .. } => declare(
                "WithdrawScriptGrant",
                Kind::ScriptGrantWithdrawn,
                Removes::Grant(*grant),
            )
            .plain(),
            Self::Run { .. } => declare("ScriptRun", Kind::ScriptRun, Nothing).plain(),
            // A canary has no access.
            Self::ResetCanary { mailed, issued, .. } => {
                declare("ResetCanary", Kind::OtpRevoked, Nothing).encrypted([mailed, issued])
            }
            Self::RecordDrill(_) => declare("RecordDrill", Kind::DrillRecorded, Nothing).plain(),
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
    let event = Event::new(Kind::ScriptGrantApproved)
        .detail(detail.clone())
        .reason(reason);
    let validated = may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| validate_terms(state, context, terms));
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
        if terms.deeds.contains(&ScriptOperation::Archive) {
            crate::topology::shape::update(state, |shape| shape.archive_job = false);
        }
        let done = Event::new(Kind::ScriptGranted)
            .detail(detail)
            .reason(reason)
            .approved(counted.act);
        effect.events.push(done);
    }
    effect
}

fn validate_terms(state: &State, context: &Context<'_>, terms: &Terms) -> Result<(), Rejection> {
    let now = context.now;
    let problems = terms.problems(state.rules(), now);
    if !problems.is_empty() {
        return Err(Rejection::BadValues(problems));
    }
    check_script_known(state, context, &terms.script)?;
    check_plan(state, terms)?;
    if let Some(id) = terms
        .participants
        .iter()
        .find(|id| state.firm(id).is_none())
    {
        return Err(Rejection::BadValues(vec![format!(
            "there is no participant {id}"
        )]));
    }
    // Reject terms that were already granted, even if withdrawn. They would get the same id, and
    // storing them again would reset the count of operations used.
    if state.grants.get(&terms.id(), now).is_some() {
        return Err(Rejection::AlreadySo);
    }
    if state.grants.len() >= GRANTS_MAX {
        return Err(Rejection::TooMany);
    }
    Ok(())
}

/// Returns the session's settings: as stored when it opened, or from the calendar if it has not
/// opened yet.
pub(crate) fn planned(state: &State, session: &SessionId) -> Result<calendar::Session, Rejection> {
    match state.plan(session) {
        Some(plan) => Ok(plan.session.clone()),
        None => session::planned(state, session),
    }
}

/// Whether the session's settings are still those that the operators approved. If not, the script's
/// commands are rejected.
#[must_use]
pub fn is_planned_as(state: &State, terms: &Terms) -> bool {
    check_plan(state, terms).is_ok()
}

fn check_plan(state: &State, terms: &Terms) -> Result<(), Rejection> {
    let matches =
        terms.is_standing() || Plan::digest_of(&planned(state, &terms.session)?) == terms.plan;
    matches.then_some(()).ok_or(Rejection::PlanDiffers)
}

/// Withdraws a grant. A paused main line and a branch accept this too: it only removes access.
fn withdraw(state: &mut State, context: &Context<'_>, id: &Digest, reason: &str) -> Effect {
    let event = Event::new(Kind::ScriptGrantWithdrawn)
        .detail(format!("grant {id}: {reason}"))
        .reason(reason);
    let validated = session::operator(context).and_then(|operator| {
        check_line_retires(state)?;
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

/// Of the valid grants for this operation, returns the one that expires first. A switchover belongs
/// to no session, so `session` is `None` and any grant that lists the operation qualifies.
///
/// # Errors
/// The reason why no grant is valid. If several grants cover the operation, the error is that of
/// the last one checked.
pub(crate) fn granted<'a>(
    state: &'a State,
    now: UnixMs,
    script: &ScriptId,
    session: Option<&SessionId>,
    deed: ScriptOperation,
) -> Result<&'a Grant, Rejection> {
    let plan = session.and_then(|id| state.plan(id));
    if plan.is_some_and(|plan| plan.shadow.is_some()) {
        return shadow_grant(state, now, script, false);
    }
    let covers = |terms: &Terms| session.is_none_or(|session| terms.session == *session);
    find_grant(state, now, script, deed, covers)
}

/// Returns a valid grant for shadow drills (drills that leave the primary serving). If real people
/// take part, the grant must name participants.
pub(crate) fn shadow_grant<'a>(
    state: &'a State,
    now: UnixMs,
    script: &ScriptId,
    with_participants: bool,
) -> Result<&'a Grant, Rejection> {
    let covers = |terms: &Terms| !with_participants || !terms.participants.is_empty();
    find_grant(state, now, script, ScriptOperation::Shadow, covers)
}

fn find_grant<'a>(
    state: &'a State,
    now: UnixMs,
    script: &ScriptId,
    deed: ScriptOperation,
    covers: impl Fn(&Terms) -> bool,
) -> Result<&'a Grant, Rejection> {
    let mut refused = Rejection::NotGranted;
    let mut found: Option<&Grant> = None;
    let own = state.grants.iter().filter(|grant| {
        grant.terms.script == *script
            && covers(&grant.terms)
            && grant.terms.deeds.contains(&deed)
            && grant.withdrawn.is_none()
            && !hold::blocks(
                state,
                &crate::removal::AccessTarget::Grant(grant.key()),
                &Removal::Grant,
            )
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
    check_plan(state, terms)?;
    // Allow canary operations even at the `runs` limit. Rollover reaches that limit, and the
    // drill's final canary checks come after it.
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

/// If the sender is a script, counts one operation against its grant's `runs` limit.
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
    let counted = found.ok().filter(|grant| !grant.terms.is_shadow());
    if let Some(id) = counted.map(Record::key) {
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
