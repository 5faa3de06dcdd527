//! Session transitions after the close: rollover, must-repeat answers, holds and abandonment.

use std::collections::{BTreeMap, BTreeSet};

use super::agreed::{approved, authorise, operator};
use super::plan::{TransitionResult, is_majority, plan_answer, plan_of, require_phase};
use super::{Act, BranchRecord, Ending, Evidence, Phase, Plan, REASON_BYTES_MAX};
use super::{older_holds, withdrawn};
use crate::access::script::ScriptOperation;
use crate::apply::Context;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::planted::{self, Fault};
use crate::audit::Event;
use crate::auth::{totp, used_steps};
use crate::directory::notice::forgotten::NotificationProgress;
use crate::line;
use crate::machine::grant;
use crate::primitives::id::{NodeId, SessionId};
use crate::primitives::time::UnixMs;
use crate::removal::{MustRepeat, Reply, branch, ledger};
use crate::schedule::calendar::Session;
use crate::state::State;

/// The recorded reason for a branch that a promotion dropped.
pub(crate) const DROPPED: &str = "dropped by a promotion";
const DAY_MS: u64 = 24 * 3_600_000;

pub(super) fn roll_over(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    evidence: &Evidence,
    replies: &BTreeMap<u64, Reply>,
    gap_accepted: Option<&String>,
    events: &mut Vec<Event>,
) -> TransitionResult {
    let answer = end_branch(state, context, id, evidence, replies, gap_accepted, events)?;
    // The final record exists only now. Copy the ledger's answers into it, including earlier ones.
    branch::update_record(state, id);
    Ok(answer)
}

fn end_branch(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    evidence: &Evidence,
    replies: &BTreeMap<u64, Reply>,
    gap_accepted: Option<&String>,
    events: &mut Vec<Event>,
) -> TransitionResult {
    authorise(state, context, id, ScriptOperation::RollOver)?;
    let plan = plan_of(state, id)?.clone();
    let has_evidence = plan
        .final_record
        .as_ref()
        .map(|record| record.evidence.is_some());
    // Evidence is recorded once, so a second rollover changes nothing (I8).
    if plan.phase == Phase::RolledOver || has_evidence == Some(true) {
        return Err(Rejection::AlreadySo);
    }
    // Accept an abandoned session too: its branch's evidence may turn up later.
    require_phase(&plan, &[Phase::Closed, Phase::Abandoned])?;
    check_evidence(state, context, &plan, evidence)?;
    check_answers(&evidence.must_repeat, replies)?;
    if gap_accepted.is_some_and(|gap| gap.is_empty() || gap.len() > REASON_BYTES_MAX) {
        let problem = format!("a gap is accepted in 1 to {REASON_BYTES_MAX} bytes");
        return Err(Rejection::BadValues(vec![problem]));
    }
    let mut items = evidence.must_repeat.as_slice();
    if plan.shadow.is_some() {
        require_phase(&plan, &[Phase::Closed])?;
        // This is a shadow drill: the main line served throughout, so ignore the must-repeat items.
        // A drill must not remove real access.
        items = &[];
    }
    let source = (evidence, plan.opened_at);
    // This is the last step that can reject, so nothing is changed before it (I9). The holds are
    // placed no later than the pause is lifted, so no login can come between the two (I13).
    let held = if state.rules().holds_removals() && plan.shadow.is_none() {
        *events = branch::roll_over(state, context, evidence, replies)?;
        BTreeSet::new()
    } else {
        older_holds::check_replies(state, context, source, items, replies)?
    };
    for item in items.iter().filter(|item| held.contains(&item.sequence)) {
        older_holds::hold(state, id, &item.of, item.sequence);
    }
    crate::sso::logout::carry(state, id, evidence.logouts.as_ref());
    // Keep the reason for the abandonment.
    let before = plan.final_record.as_ref();
    let before = before.and_then(|record| record.gap_accepted.clone());
    // The used codes, logouts and request ids take effect in this entry, and are not kept with it.
    let record = BranchRecord {
        evidence: Some(Evidence {
            used_steps: None,
            logouts: None,
            early_requests: None,
            ..evidence.clone()
        }),
        replies: replies.clone(),
        held,
        at: context.now,
        log: context.at,
        gap_accepted: gap_accepted.cloned().or(before),
        notifications: (evidence.accounts > 0 && plan.shadow.is_none())
            .then(NotificationProgress::default),
        ending: plan.ending(),
    };
    if plan.shadow.is_some() {
        // The main line was never paused, so its tokens, codes and business day stay as they are.
        state.header.shadow = None;
        state.plans.set(Plan {
            phase: Phase::RolledOver,
            final_record: Some(record),
            ..plan
        });
        return plan_answer(id, Phase::RolledOver);
    }
    let closed_at = closing_time(state, context, evidence);
    // The abandonment has already resumed the main line. Late evidence must not log everybody out
    // again, but what the branch used must still be refused here (I6).
    if plan.phase == Phase::Abandoned {
        // A dropped branch may have served a little longer, but never past its closing time.
        let served_until = closed_at.min(plan.session.closes);
        refuse_used_codes(state, context, evidence, served_until);
        refuse_early_requests(state, context, evidence);
        state.plans.set(Plan {
            final_record: Some(record),
            ..plan
        });
        return plan_answer(id, Phase::Abandoned);
    }
    if planted::is(Fault::RolloverLosesInitiations) {
        let accounts: Vec<_> = state.accounts().cloned().collect();
        for mut account in accounts {
            account.otp = None;
            state.put_account(account);
        }
    }
    // No account is copied from the branch (I4). Ending the plan voids tokens and mailed codes.
    // Authenticator codes and request ids come from outside, so each needs a step of its own (I6).
    end_plan(state, context, plan, Phase::RolledOver, record);
    refuse_used_codes(state, context, evidence, closed_at);
    refuse_early_requests(state, context, evidence);
    plan_answer(id, Phase::RolledOver)
}

fn refuse_early_requests(state: &mut State, context: &Context<'_>, evidence: &Evidence) {
    if let Some(early) = &evidence.early_requests {
        let branch = line::LineId::Branch {
            session: evidence.session.clone(),
            genesis: evidence.genesis,
        };
        early.carry(state, context, &branch);
    }
}

/// Makes the main line refuse the authenticator codes that the branch accepted. If those are
/// unknown, or the branch's clock was wrong, it refuses all codes valid up to `served_until`.
fn refuse_used_codes(
    state: &mut State,
    context: &Context<'_>,
    evidence: &Evidence,
    served_until: UnixMs,
) {
    let closed_at = closing_time(state, context, evidence);
    // The evidence lists only recently used codes. If the branch's clock ran ahead, the list omits
    // codes that are still valid on this line.
    let is_ahead = closed_at > context.now.plus(state.policy.clock_skew_ms);
    let is_usable =
        state.rules().carries_used_codes() && closed_at == evidence.closed_at && !is_ahead;
    // The evidence lists no assertions.
    grant::raise_floor(state, served_until);
    let steps = evidence.used_steps.as_ref();
    match steps.filter(|steps| is_usable && steps.len() <= used_steps::CARRIED_MAX) {
        Some(steps) => used_steps::carry(state, steps, closed_at),
        None => line::raise_totp_floor(state, served_until),
    }
}

/// Whether a branch may recently have served logins without the main line having its evidence. A
/// session can open without the primary, so every recent session at the secondary counts unless its
/// outcome is known. Shadow drills do not count.
pub(crate) fn branch_may_have_served(state: &State, now: UnixMs) -> bool {
    // Look back one day: an older branch's codes have expired, as have tokens issued before it.
    may_have_served_within(state, now, DAY_MS)
}

/// Refuses all current authenticator codes if a branch whose evidence is missing may have accepted
/// one. Call it before a line starts serving, because a session opened without the primary does not
/// always pause the main line.
pub(super) fn refuse_unrecorded_codes(state: &mut State, now: UnixMs) {
    let valid_ms = (totp::STEPS_BACK + 1) * totp::STEP_MS + state.policy.totp_early_ms;
    let recent_ms = valid_ms + 2 * state.policy.clock_skew_ms;
    if state.rules().carries_used_codes() && may_have_served_within(state, now, recent_ms) {
        line::raise_totp_floor(state, now);
    }
    // A machine's assertion lives longer than a code.
    let recent_ms = grant::ASSERTION_LIFE_MS + grant::AHEAD_MS_MAX + 2 * state.policy.clock_skew_ms;
    if may_have_served_within(state, now, recent_ms) {
        grant::raise_floor(state, now);
    }
}

fn may_have_served_within(state: &State, now: UnixMs, recent_ms: u64) -> bool {
    let Some(primary) = state.primary().map(|primary| &primary.name) else {
        return true;
    };
    let (from, until) = (
        now.minus(recent_ms + DAY_MS),
        now.plus(state.policy.clock_skew_ms + 1),
    );
    let is_recent = |session: &Session| now.since(session.closes) < recent_ms;
    let is_unrecorded = |session: &Session| {
        session.centre != *primary && is_recent(session) && state.plan(&session.id).is_none()
    };
    let is_unsettled = |plan: &Plan| {
        let is_forced = plan.was_never_opened() && plan.ending() != Some(Ending::Missed);
        is_recent(&plan.session) && (is_forced || plan.awaits_evidence(state))
    };
    let is_unknown = |window: &withdrawn::WithdrawnWindow| {
        !window.is_settled && window.session.opens < until && is_recent(&window.session)
    };
    state.active_branch().is_some()
        || withdrawn::windows(state).any(is_unknown)
        || state.plans().any(is_unsettled)
        || state
            .calendar
            .sessions_between(from, until, primary)
            .iter()
            .any(is_unrecorded)
}

/// Returns the branch's closing time. If it came from a wrong clock that has since been repaired,
/// it is capped at the current time. Otherwise authenticator codes would be refused until that
/// wrong time.
fn closing_time(state: &State, context: &Context<'_>, evidence: &Evidence) -> UnixMs {
    let wrong_until = state.header.clock_repaired_from;
    let wrong_until = wrong_until.map(|from| from.plus(state.policy.clock_jump_ms));
    if Some(evidence.closed_at) <= wrong_until {
        evidence.closed_at.min(context.now)
    } else {
        evidence.closed_at
    }
}

/// Checks that the evidence comes from this session's branch.
fn check_evidence(
    state: &State,
    context: &Context<'_>,
    plan: &Plan,
    evidence: &Evidence,
) -> Result<(), Rejection> {
    // A session id alone does not identify a branch: an unplanned opening can start another under
    // the same id. The boundary and the genesis digest do.
    let fits = plan.boundary.as_ref().is_some_and(|boundary| {
        boundary.at == evidence.boundary && boundary.digest == Some(evidence.genesis)
    });
    // Authenticator codes up to the closing time may be refused, so a time far in the future would
    // lock everybody out.
    let latest = context.now.plus(state.policy.clock_jump_ms);
    let closed_at = closing_time(state, context, evidence);
    if !fits || evidence.session != plan.session.id || closed_at > latest {
        return Err(Rejection::EvidenceDiffers);
    }
    Ok(())
}

/// Checks that each answer refers to a must-repeat item, and that each waiver has a reason of valid
/// length. This runs before `check_replies`, so an operator learns of a malformed answer before
/// repeating any change.
pub(super) fn check_answers(
    items: &[MustRepeat],
    replies: &BTreeMap<u64, Reply>,
) -> Result<(), Rejection> {
    let known: BTreeSet<u64> = items.iter().map(|item| item.sequence).collect();
    for (item, reply) in replies {
        if !known.contains(item) {
            let problem = format!("there is no item {item} to answer");
            return Err(Rejection::BadValues(vec![problem]));
        }
        check_reason((item, reply))?;
    }
    Ok(())
}

fn check_reason((item, reply): (&u64, &Reply)) -> Result<(), Rejection> {
    match reply {
        Reply::Waived { reason } if reason.is_empty() || reason.len() > REASON_BYTES_MAX => {
            let problem =
                format!("item {item} is waived for a reason of 1 to {REASON_BYTES_MAX} bytes");
            Err(Rejection::BadValues(vec![problem]))
        }
        Reply::Waived { .. } | Reply::Repeated | Reply::Held => Ok(()),
    }
}

/// Ends a session at the secondary, resumes the main line and sets the next business day.
fn end_plan(
    state: &mut State,
    context: &Context<'_>,
    mut plan: Plan,
    phase: Phase,
    record: BranchRecord,
) {
    let primary = state
        .primary()
        .filter(|_| state.rules().rolls_over_into_next_business_session());
    let follows =
        primary.and_then(|primary| state.calendar.business_after(&plan.session, &primary.name));
    let day = match follows {
        Some(follows) => Some(follows.day.min(plan.session.day)),
        None => state.calendar.next_business_day(plan.session.day),
    };
    let id = plan.session.id.clone();
    super::remove_approvals(state, &id);
    withdrawn::note_ending(state, &plan, context.now);
    plan.phase = phase;
    plan.final_record = Some(record);
    state.plans.set(plan);
    // A session opened without the primary may not have paused the main line. In that case, the
    // main line's own session continues.
    if state.header.paused_for.as_ref() == Some(&id) {
        state.header.paused_for = None;
        state.header.current = None;
    }
    // A late rollover must not move the business day back.
    state.header.business_day = state.header.business_day.max(day);
    state.header.line_since = context.now;
    // A token from before this entry may have been ended on the branch, which is discarded (I6).
    line::end_short_lived(state);
}

/// Closes and abandons a session at the secondary whose branch is permanently unavailable.
pub(crate) fn close_and_abandon(
    state: &mut State,
    context: &Context<'_>,
    mut plan: Plan,
    why: &str,
) {
    plan.closed_at = plan.closed_at.or(Some(context.now));
    end_without_evidence(state, context, plan, why);
}

/// Marks a branch as abandoned, without closing its session. The branch's evidence can still be
/// recorded later.
pub(crate) fn end_without_evidence(
    state: &mut State,
    context: &Context<'_>,
    plan: Plan,
    why: &str,
) {
    let record = BranchRecord::without_evidence(context, why, None);
    end_abandoned(state, context, plan, record);
}

/// Abandons a session and refuses all current authenticator codes, because its branch may have
/// accepted some that this line does not know of.
pub(super) fn end_abandoned(
    state: &mut State,
    context: &Context<'_>,
    plan: Plan,
    record: BranchRecord,
) {
    let final_record = Some(record.clone());
    let plan = Plan {
        final_record,
        ..plan
    };
    // The branch may have removed access that it never reported, so record that period (I13).
    let until = plan.may_have_served_until(context.now);
    open_gap(state, &plan.session, until);
    end_plan(state, context, plan, Phase::Abandoned, record);
    line::raise_totp_floor(state, context.now);
}

pub(super) fn abandon(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    refused: &[NodeId],
    reason: &str,
) -> TransitionResult {
    operator(context)?;
    let plan = plan_of(state, id)?.clone();
    if plan.phase == Phase::Abandoned {
        return Err(Rejection::AlreadySo);
    }
    if plan.boundary.is_none() {
        return Err(Rejection::NotAtSecondary);
    }
    if plan.shadow.is_some() {
        return Err(Rejection::NotAllowed);
    }
    require_phase(&plan, &[Phase::Opening, Phase::Open, Phase::Closed])?;
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        let problem = format!("a reason of 1 to {REASON_BYTES_MAX} bytes is needed");
        return Err(Rejection::BadValues(vec![problem]));
    }
    // A silent branch may be cut off and still serving. The main line resumes only once that branch
    // must have closed, or if a majority of its centre has promised not to start it.
    let ended = plan.session.closes.plus(state.policy.clock_skew_ms);
    if context.now < ended && !is_majority(state, &plan.session.centre, refused) {
        return Err(Rejection::OutsideSession {
            opens: ended,
            closes: ended,
        });
    }
    let act = Act::Abandon(id.clone());
    approved(state, context, &act, &plan.session)?;
    close_and_abandon(state, context, plan, reason);
    if state
        .plan(id)
        .is_some_and(|plan| !plan.awaits_evidence(state))
    {
        // A majority refused to start the branch, so it removed nothing, and the new gap is void.
        ledger::close_gap(state, id);
    }
    plan_answer(id, Phase::Abandoned)
}

/// Records that the session's removals are unknown until its branch's evidence arrives.
pub(super) fn open_gap(state: &mut State, session: &Session, until: UnixMs) {
    let opened = state
        .plan(&session.id)
        .map_or(session.opens, |plan| plan.opened_at);
    let gap = ledger::Gap {
        from: opened.min(session.opens),
        until: Some(until),
    };
    ledger::open_branch(state, &session.id, Some(gap));
}

pub(super) fn answer_holds(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    replies: &BTreeMap<u64, Reply>,
    events: &mut Vec<Event>,
) -> TransitionResult {
    operator(context)?;
    // Holds from before rules version 6 are in the session's record, and not in the ledger.
    if ledger::history(state, id).is_none() {
        return older_holds::answer_holds(state, context, id, replies);
    }
    replies.iter().try_for_each(check_reason)?;
    *events = branch::answer_holds(state, id, replies)?;
    Ok(Answer::Nothing)
}
