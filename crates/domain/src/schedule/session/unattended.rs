//! Keeps the primary serving, without an operator, when a drill meets a lost centre (I14).

use super::agreed::{approved_at, authorise};
use super::plan::{TransitionResult, plan_answer};
use super::reschedule::continue_as;
use super::resume::{OPENING_GRACE_MS, end_unopened, never_opened};
use super::{Act, BranchRecord, Ending, Phase, Plan, lease, rollover};
use crate::access::registration::CallerId;
use crate::access::script::{self, ScriptOperation};
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::drill;
use crate::primitives::digest::Digest;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, Removal, hold};
use crate::schedule::calendar::{self, Purpose, Session};
use crate::state::State;
use crate::topology::witness::{self, Operation, WitnessKey};

/// How long before its opening a session is skipped. It is also the time after which a silent
/// secondary counts as lost.
pub(super) const SKIP_LEAD_MS: u64 = 60_000;
/// The lead if business would stop, and the session may yet get its secondary or its approval. It
/// allows for a call to the witness and one retry.
const LAST_MOMENT_MS: u64 = 5_000;
/// A session that nobody opened matters to a promotion for this long.
pub(super) const RECENT_MS: u64 = 24 * 3_600_000;
const ANNOUNCEMENTS_MAX: usize = 16;

/// The reason why the primary serves through a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipCause {
    /// The session's centre has become the primary.
    Displaced,
    /// The session's centre has no nodes.
    NoNodes,
    /// The secondary does not respond.
    SecondaryLost,
    /// The session's window has passed.
    Passed,
    /// No grant or approval lets anybody open the session.
    Unapproved,
}

impl SkipCause {
    /// Whether the secondary could open the session alone, so that the witness must decide.
    #[must_use]
    pub fn needs_grant(self) -> bool {
        matches!(self, Self::SecondaryLost | Self::Passed | Self::Unapproved)
    }

    fn text(self) -> &'static str {
        match self {
            Self::Displaced => "skipped: its centre had become the primary",
            Self::NoNodes => "skipped: its centre had no nodes",
            Self::SecondaryLost => "skipped: the secondary was not responding",
            Self::Passed => "missed: nobody opened it",
            Self::Unapproved => "skipped: it had no valid grant or approval",
        }
    }
}

/// Returns the request with which either centre reserves one revision of the session at the witness.
#[must_use]
pub fn reservation(id: &SessionId, revision: u64) -> Operation {
    let name = match revision {
        0 => id.to_string(),
        _ => format!("{id} {revision}"),
    };
    let digest = Digest::of("reserved session", &[name.as_bytes()]);
    Operation::Reserve(
        digest
            .0
            .first_chunk()
            .copied()
            .map_or(0, u64::from_be_bytes),
    )
}

/// Whether the primary may be off for this session. A withdrawn grant counts too, because a
/// secondary that is cut off would not know of the withdrawal.
#[must_use]
pub fn is_announced(state: &State, session: &Session) -> bool {
    state
        .header
        .primary_off
        .iter()
        .any(|(id, _)| *id == session.id)
        || state.grants().map(|grant| &grant.terms).any(|terms| {
            terms.session == session.id
                && terms.deeds.contains(&ScriptOperation::OpenUnplanned)
                && session.closes.plus(RECENT_MS) < terms.until.plus(script::KEPT_MS)
        })
}

pub(super) fn announce(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
) -> TransitionResult {
    authorise(state, context, id, ScriptOperation::OpenUnplanned)?;
    let session = never_opened(state, id)?;
    let mut all = state.header.primary_off.clone();
    all.retain(|(other, closes)| {
        let moved = never_opened(state, other).map_or(*closes, |now| now.closes.max(*closes));
        other != id && context.now < moved.plus(RECENT_MS)
    });
    if all.len() >= ANNOUNCEMENTS_MAX {
        return Err(Rejection::TooMany);
    }
    all.push((session.id, session.closes));
    state.header.primary_off = all;
    Ok(Answer::Nothing)
}

/// Whether the secondary can open the session alone only with the witness's grant. It must have
/// had the standing order before the previous session ended, when it could first have opened.
#[must_use]
pub fn may_skip(state: &State, session: &Session) -> bool {
    let earliest = || {
        let previous = state
            .calendar
            .previous_session(session.opens, &state.primary()?.name)?;
        let closed = state.plan(&previous.id).and_then(|plan| plan.closed_at);
        Some(previous.closes.min(closed.unwrap_or(UnixMs::NEVER)))
    };
    let known = state
        .witness()
        .and_then(|witness| witness.order_known_since);
    witness::unattended_order(state).is_some()
        && !is_announced(state, session)
        && known.is_none_or(|since| Some(since.plus(state.policy.clock_skew_ms)) < earliest())
}

/// Whether a grant or approvals will let somebody open the session in time, as things stand.
#[must_use]
pub fn is_approved(state: &State, session: &Session) -> bool {
    // Outside business hours, the primary does not give up a session that opens late.
    let deadline = match calendar::interrupts_business(state, session, session.opens) {
        true => session.opens.plus(OPENING_GRACE_MS),
        false => session.closes,
    };
    let is_usable = |grant: &script::Grant| {
        let terms = &grant.terms;
        terms.session == session.id
            && terms.opens_sessions()
            && terms.from < deadline
            && session.opens < terms.until
            && grant.used < terms.runs
            && grant.withdrawn.is_none()
            && (state.registered(&CallerId::Script(terms.script.clone()))).is_some()
            && script::is_planned_as(state, terms)
            && !hold::blocks(state, &AccessTarget::Grant(terms.id()), &Removal::Grant)
    };
    let act = Act::Open(session.id.clone());
    state.grants().any(is_usable) || approved_at(state, session.opens, &act, session).is_ok()
}

/// Whether the primary serves through the session, if nobody has approved it by the last moment.
#[must_use]
pub fn skips_unapproved(state: &State, session: &Session) -> bool {
    witness::protects_drills(state)
        && may_skip(state, session)
        && calendar::interrupts_business(state, session, session.opens)
}

fn skip_cause(state: &State, session: &Session, now: UnixMs) -> Option<SkipCause> {
    let is_near = session.opens <= now.plus(SKIP_LEAD_MS) && now < session.closes.plus(RECENT_MS);
    if !is_near || state.plan(&session.id).is_some() {
        return None;
    }
    if session.centre == state.primary()?.name {
        return state
            .calendar
            .displaced
            .contains(&session.id)
            .then_some(SkipCause::Displaced);
    }
    if state.nodes_of(&session.centre).next().is_none() {
        let applies = session.role.is_some() || witness::is_unattended(state);
        return (applies && now < session.closes).then_some(SkipCause::NoNodes);
    }
    if !may_skip(state, session) {
        return None;
    }
    if session.closes <= now {
        let mut missed = drill::never_opened(state, now);
        return missed
            .any(|(one, _)| one.id == session.id)
            .then_some(SkipCause::Passed);
    }
    let is_last_moment = session.opens <= now.plus(LAST_MOMENT_MS);
    let Some(degraded_since) = state.header.protection.degraded_since else {
        // Once the primary has stopped, everybody is logged out, and operators get the usual grace.
        let is_unapproved = is_last_moment
            && now < session.opens
            && skips_unapproved(state, session)
            && !is_approved(state, session);
        return is_unapproved.then_some(SkipCause::Unapproved);
    };
    let is_lost = now.since(degraded_since) >= SKIP_LEAD_MS;
    let is_urgent =
        is_last_moment && calendar::interrupts_business(state, session, now.max(session.opens));
    (is_lost || is_urgent).then_some(SkipCause::SecondaryLost)
}

/// Returns the sessions that the leader should skip now.
#[must_use]
pub fn to_skip(state: &State, now: UnixMs) -> Vec<(SessionId, SkipCause)> {
    let listed = state.calendar.timetable.iter();
    listed
        .filter_map(|one| Some((one.id.clone(), skip_cause(state, one, now)?)))
        .collect()
}

pub(super) fn skip(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    granted_by: Option<WitnessKey>,
) -> TransitionResult {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    let session = super::planned(state, id)?;
    let cause = skip_cause(state, &session, context.now).ok_or(Rejection::ChangedSince)?;
    if cause.needs_grant() && granted_by != state.witness().map(|one| one.settings().key) {
        return Err(Rejection::EvidenceDiffers);
    }
    let opens = session.opens;
    drill::record_missed(state, context, &session, (context.now, cause.text()));
    end_unopened(state, context, session, cause.text(), Ending::Missed);
    serve_through(state, context.now, opens);
    plan_answer(id, Phase::Abandoned)
}

/// Continues the business session that would have closed at `opens`, and its tokens.
fn serve_through(state: &mut State, now: UnixMs, opens: UnixMs) -> Option<()> {
    let current = state.plan(state.header.current.as_ref()?)?.clone();
    let next = calendar::due_session(state, opens)?;
    let are_business = [&current.session, &next]
        .iter()
        .all(|one| one.purpose == Purpose::Business);
    let follows = current.session.closes == opens && now < opens && state.plan(&next.id).is_none();
    (are_business && follows).then(|| {
        let life_ms = state.policy.token_life_ms;
        state.short_lived.tokens.extend(opens, next.closes, life_ms);
        crate::directory::account::leaving::limit_all_tokens(state);
        continue_as(state, current, Session { opens: now, ..next }, now);
    })
}

/// Returns the session for which the main line is paused, if its branch has certainly closed and
/// the secondary is lost. One that `has_wrong_clocks` counts as lost too: it serves nobody and cannot
/// close its branch, but it stores the session's end before the primary responds to anybody.
#[must_use]
pub fn lost_branch(state: &State, now: UnixMs, has_wrong_clocks: bool) -> Option<&Plan> {
    let plan = state.plan(state.header.paused_for.as_ref()?)?;
    let is_lost = (has_wrong_clocks || state.header.protection.degraded_since.is_some())
        && plan.session.closes.plus(state.policy.clock_skew_ms) <= now
        && witness::unattended_order(state).is_some();
    is_lost.then_some(plan)
}

/// Abandons the session of `lost_branch`, or one whose lease the leader has ended and outlasted. Its
/// removals are a gap until the evidence arrives (I13).
pub(super) fn abandon_lost(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    has_wrong_clocks: bool,
) -> TransitionResult {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    let ended = lease::leased(state).and_then(|(plan, lease)| lease.is_ended.then_some(plan));
    let plan = ended.or_else(|| lost_branch(state, context.now, has_wrong_clocks));
    let plan = plan.filter(|plan| plan.session.id == *id);
    let mut plan = plan.ok_or(Rejection::ChangedSince)?.clone();
    plan.closed_at = plan.closed_at.or(Some(context.now));
    let record =
        BranchRecord::without_evidence(context, "the secondary was lost", Some(Ending::Lost));
    rollover::end_abandoned(state, context, plan, record);
    plan_answer(id, Phase::Abandoned)
}
