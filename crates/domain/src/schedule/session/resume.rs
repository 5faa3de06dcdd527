//! Lets the primary serve again when a session at the secondary fails: nobody opened the session,
//! or the secondary was lost.

use super::agreed::{approved, authorise, operator};
use super::plan::{TransitionResult, evict_finished_plans, is_majority, plan_answer, planned};
use super::plan::{primary, require_phase};
use super::{Act, BranchRecord, Ending, Fencing, Phase, Plan, rollover, withdrawn};
use crate::access::registration::validate_reason;
use crate::access::script::ScriptOperation;
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::planted::{self, Fault};
use crate::primitives::id::{NodeId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{self, Session};
use crate::state::State;
use crate::{drill, line};

/// How long the primary, having stopped serving, waits for a scheduled session at the secondary to
/// open. This leaves time to get the secondary's promise not to open it, and still resume within a
/// minute.
pub const OPENING_GRACE_MS: u64 = 40_000;
/// How long one `DeferResume` command keeps the primary from serving again. The program that runs
/// the drill repeats the command while it waits, so the primary resumes soon if that program dies.
pub const DEFERRAL_MS: u64 = 45_000;
const MISSED: &str = "missed: nobody opened it";

/// The session at the secondary that is due now, but that nobody has opened.
#[must_use]
pub fn unopened(state: &State, now: UnixMs) -> Option<Session> {
    let due = calendar::due_session(state, now)?;
    let is_at_secondary = due.centre != state.primary()?.name;
    (is_at_secondary && state.plan(&due.id).is_none()).then_some(due)
}

/// Whether a drill has asked for more time to open `session`, because it is waiting for the primary
/// to be switched off.
#[must_use]
pub fn is_deferred(state: &State, session: &SessionId, now: UnixMs) -> bool {
    let deferred = state.header.resume_deferred.as_ref();
    deferred.is_some_and(|(id, until)| id == session && now < *until)
}

/// Returns the session at the secondary that is so late to open that the primary should stop
/// waiting and serve again. Always `None` outside business hours, when a late opening harms nobody.
#[must_use]
pub fn overdue(state: &State, now: UnixMs) -> Option<Session> {
    let header = &state.header;
    if !state.rules().resumes_after_unopened_sessions()
        || header.current.is_some()
        || header.paused_for.is_some()
    {
        return None;
    }
    let due = unopened(state, now)?;
    // The time allowed for the opening starts when the primary stopped serving. That is later than
    // `due.opens` if the primary was down then.
    let at_primary = state.plans().filter(|plan| plan.boundary.is_none());
    let stopped = at_primary.filter_map(|plan| plan.closed_at).max();
    let since = due.opens.max(stopped.unwrap_or_default());
    (now.since(since) >= OPENING_GRACE_MS
        && !is_deferred(state, &due.id, now)
        && calendar::interrupts_business(state, &due, now))
    .then_some(due)
}

/// Refuses to open or postpone a session that is past its deadline for opening. The secondary may
/// already have promised not to run it, and the primary would then pause for a branch that cannot
/// start.
pub(super) fn check_not_overdue(
    state: &State,
    now: UnixMs,
    id: &SessionId,
) -> Result<(), Rejection> {
    match overdue(state, now).filter(|due| due.id == *id) {
        Some(due) => Err(Rejection::OutsideSession {
            opens: due.opens,
            closes: due.opens.plus(OPENING_GRACE_MS),
        }),
        None => Ok(()),
    }
}

pub(super) fn defer(state: &mut State, context: &Context<'_>, id: &SessionId) -> TransitionResult {
    authorise(state, context, id, ScriptOperation::OpenUnplanned)?;
    never_opened(state, id)?;
    check_not_overdue(state, context.now, id)?;
    state.header.resume_deferred = Some((id.clone(), context.now.plus(DEFERRAL_MS)));
    Ok(Answer::Nothing)
}

/// Returns the scheduled session, if it is at the secondary and the main line has no record of it.
pub(super) fn never_opened(state: &State, id: &SessionId) -> Result<Session, Rejection> {
    if let Some(plan) = state.plan(id) {
        return Err(Rejection::WrongPhase { phase: plan.phase });
    }
    let session = planned(state, id)?;
    if session.centre == *primary(state)? {
        return Err(Rejection::NotAtSecondary);
    }
    Ok(session)
}

/// Records that nobody opened the session in time. A majority of the secondary's nodes promised not
/// to run its branch, so no authenticator code was used there, and none needs to be refused.
pub(super) fn miss(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    refused: &[NodeId],
) -> TransitionResult {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    let session = overdue(state, context.now).filter(|due| due.id == *id);
    let session = session.ok_or(Rejection::ChangedSince)?;
    if !has_promises(state, &session, refused) {
        return Err(Rejection::EvidenceDiffers);
    }
    drill::record_missed(state, context, &session, (context.now, MISSED));
    end_unopened(state, context, session, MISSED, Ending::Missed);
    plan_answer(id, Phase::Abandoned)
}

/// Whether the session's branch can never serve, given that the nodes in `refused` have promised
/// not to run it.
#[must_use]
pub fn has_promises(state: &State, session: &Session, refused: &[NodeId]) -> bool {
    is_majority(state, &session.centre, refused)
        || state.nodes_of(&session.centre).next().is_none()
        || planted::is(Fault::MissedWithoutPromises)
}

pub(super) fn end_unopened(
    state: &mut State,
    context: &Context<'_>,
    session: Session,
    why: &str,
    ending: Ending,
) {
    super::remove_approvals(state, &session.id);
    evict_finished_plans(state);
    state.plans.set(Plan {
        phase: Phase::Abandoned,
        closed_at: Some(context.now),
        final_record: Some(BranchRecord::without_evidence(context, why, Some(ending))),
        ..Plan::opening(session, context.now)
    });
}

/// Abandons a session although the secondary has not promised to stop it. The branch may have
/// served logins, so all authenticator codes valid until now are refused. If the secondary returns,
/// the branch's evidence is recorded then.
pub(super) fn force(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    (fencing, reason): (Fencing, &str),
) -> TransitionResult {
    operator(context)?;
    validate_reason(reason)?;
    let (act, ending) = (fencing.act(id.clone()), Ending::Forced(fencing));
    if let Some(window) = withdrawn::to_abandon(state, id).cloned() {
        let Session { opens, closes, .. } = window.session;
        // A centre that is fenced now could be running again by then.
        if fencing == Fencing::Hook && context.now < opens {
            return Err(Rejection::OutsideSession { opens, closes });
        }
        approved(state, context, &act, &window.session)?;
        state.approvals.remove(&act);
        withdrawn::force(state, &window, context.now, fencing);
        // The session's new window may overlap the old one, and pause the primary too.
        if let Some(due) = unopened(state, context.now).filter(|due| due.id == *id) {
            end_due_session(state, context, due, reason, ending);
        }
        return plan_answer(id, Phase::Abandoned);
    }
    match state.plan(id).cloned() {
        Some(plan) if plan.phase == Phase::Abandoned => return Err(Rejection::AlreadySo),
        Some(plan) if plan.boundary.is_none() => return Err(Rejection::NotAtSecondary),
        Some(plan) if plan.shadow.is_some() => return Err(Rejection::NotAllowed),
        Some(mut plan) => {
            require_phase(&plan, &[Phase::Opening, Phase::Open, Phase::Closed])?;
            approved(state, context, &act, &plan.session)?;
            plan.closed_at = plan.closed_at.or(Some(context.now));
            let record = BranchRecord::without_evidence(context, reason, Some(ending));
            rollover::end_abandoned(state, context, plan, record);
        }
        None => {
            let session = never_opened(state, id)?;
            if !session.holds(context.now) {
                let (opens, closes) = (session.opens, session.closes);
                return Err(Rejection::OutsideSession { opens, closes });
            }
            approved(state, context, &act, &session)?;
            end_due_session(state, context, session, reason, ending);
        }
    }
    plan_answer(id, Phase::Abandoned)
}

/// Ends a session that the main line never opened, although the secondary may have.
fn end_due_session(
    state: &mut State,
    context: &Context<'_>,
    session: Session,
    why: &str,
    ending: Ending,
) {
    rollover::open_gap(state, &session, session.closes);
    end_unopened(state, context, session, why, ending);
    line::raise_totp_floor(state, context.now);
}

impl Fencing {
    /// The operation that two operators must have approved.
    #[must_use]
    pub fn act(self, session: SessionId) -> Act {
        match self {
            Self::Hook => Act::Abandon(session),
            Self::SplitBrainAccepted => Act::Resume(session),
        }
    }
}
