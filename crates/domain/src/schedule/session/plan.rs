//! The steps of a session from opening to closing. The `rollover` module has the later steps.

use std::collections::BTreeSet;

use super::agreed::{approve, approved, authorise, operator, operator_or_node};
use super::record::{detail, with_approvals, with_reason};
use super::rollover::{abandon, answer_holds, refuse_unrecorded_codes, roll_over};
use super::{Act, Boundary, Command, PLANS_MAX, Phase, Plan};
use super::{lease, resume, shadow, unattended, unplanned, withdrawn};
use crate::access::script::{self, ScriptOperation};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::{Context, Effect};
use crate::audit::Event;
use crate::line::{self, LineId};
use crate::primitives::digest::Digest;
use crate::primitives::id::{CentreName, NodeId, SessionId};
use crate::primitives::time::UnixMs;
use crate::removal::branch;
use crate::schedule::calendar;
use crate::state::State;

pub(crate) fn apply(
    state: &mut State,
    line: &LineId,
    context: &Context<'_>,
    command: &Command,
) -> Effect {
    let event = Event::new(command.descriptor().kind);
    let window = withdrawn::to_abandon(state, command.session()).map(|one| one.session.clone());
    let mut further = Vec::new();
    let result = check_line(line, command).and_then(|()| match command {
        Command::Approve { act, plan } => approve(state, context, act, *plan),
        Command::Open { session } => open(state, context, session),
        Command::ConfirmOpen {
            session,
            digest,
            verified,
        } => confirm_open(state, context, session, *digest, verified),
        Command::BranchStart { session, genesis } => {
            branch_start(state, line, context, session, *genesis)
        }
        Command::BeginUnplanned { order } => unplanned::begin(state, line, context, order),
        Command::Adopt { order, found } => unplanned::adopt(state, context, order, *found),
        Command::Start { session } => start(state, context, session),
        Command::Close { session } => close(state, context, session),
        Command::RollOver {
            session,
            evidence,
            replies,
            gap_accepted,
        } => roll_over(
            state,
            context,
            session,
            evidence,
            replies,
            gap_accepted.as_ref(),
            &mut further,
        ),
        Command::Abandon {
            session,
            refused,
            reason,
        } => abandon(state, context, session, refused, reason),
        Command::AnswerHolds { session, replies } => {
            answer_holds(state, context, session, replies, &mut further)
        }
        Command::OpenShadow {
            session,
            duration_ms,
            with_participants,
        } => shadow::open(state, context, session, (*duration_ms, *with_participants)),
        Command::CancelShadow { session, reason } => {
            shadow::cancel(state, context, session, reason)
        }
        Command::DeferResume { session } => resume::defer(state, context, session),
        Command::Miss { session, refused } => resume::miss(state, context, session, refused),
        Command::AnnouncePrimaryOff { session } => unattended::announce(state, context, session),
        Command::Skip {
            session,
            granted_by,
        } => unattended::skip(state, context, session, *granted_by),
        Command::AbandonLost {
            session,
            has_wrong_clocks,
        } => unattended::abandon_lost(state, context, session, *has_wrong_clocks),
        Command::EndLease {
            session,
            granted_by,
        } => lease::end(state, context, session, *granted_by),
        Command::ReleaseWindow {
            session,
            revision,
            grounds,
        } => withdrawn::release(state, context, (session, *revision), grounds),
        Command::Resume {
            session,
            fencing,
            reason,
        } => resume::force(state, context, session, (*fencing, reason)),
    });
    let event = with_reason(
        command,
        event.facts(command.facts(state)).detail(detail(command)),
    );
    if result.is_ok()
        && let Some(operation) = script_operation(command)
    {
        script::use_run(
            state,
            context.actor,
            context.now,
            Some(command.session()),
            operation,
        );
    }
    match result {
        Ok(answer) => {
            let mut effect = Effect::done(answer, with_approvals(state, command, window, event));
            effect.events.extend(further);
            branch::add_waivers_for_review(state, context, &mut effect);
            effect
        }
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

/// Returns the script permission that covers this command, if there is one.
fn script_operation(command: &Command) -> Option<ScriptOperation> {
    match command {
        Command::Open { .. } => Some(ScriptOperation::Open),
        Command::Close { .. } => Some(ScriptOperation::Close),
        Command::RollOver { .. } => Some(ScriptOperation::RollOver),
        Command::Approve { .. }
        | Command::ConfirmOpen { .. }
        | Command::BranchStart { .. }
        | Command::BeginUnplanned { .. }
        | Command::Adopt { .. }
        | Command::Start { .. }
        | Command::Abandon { .. }
        | Command::OpenShadow { .. }
        | Command::CancelShadow { .. }
        | Command::DeferResume { .. }
        | Command::Miss { .. }
        | Command::AnnouncePrimaryOff { .. }
        | Command::Skip { .. }
        | Command::AbandonLost { .. }
        | Command::EndLease { .. }
        | Command::ReleaseWindow { .. }
        | Command::Resume { .. }
        | Command::AnswerHolds { .. } => None,
    }
}

pub(super) type TransitionResult = Result<Answer, Rejection>;

/// Checks that the command is allowed on this line. A branch accepts only the command that begins
/// it, `Start` and `Close`.
fn check_line(line: &LineId, command: &Command) -> Result<(), Rejection> {
    match (line, command) {
        (_, Command::Start { .. } | Command::Close { .. })
        | (LineId::Branch { .. }, Command::BranchStart { .. } | Command::BeginUnplanned { .. }) => {
            Ok(())
        }
        (LineId::Main, Command::BranchStart { .. } | Command::BeginUnplanned { .. }) => {
            Err(Rejection::BranchOnly)
        }
        (LineId::Main, _) => Ok(()),
        (LineId::Branch { .. }, _) => Err(Rejection::MainLineOnly),
    }
}

pub(super) fn primary(state: &State) -> Result<&CentreName, Rejection> {
    state
        .primary()
        .map(|primary| &primary.name)
        .ok_or(Rejection::NotFounded)
}

pub(crate) fn planned(state: &State, session: &SessionId) -> Result<calendar::Session, Rejection> {
    state
        .calendar
        .session(session, primary(state)?)
        .ok_or(Rejection::NoSuchSession)
}

pub(super) fn plan_of<'a>(state: &'a State, session: &SessionId) -> Result<&'a Plan, Rejection> {
    state.plan(session).ok_or(Rejection::NoSuchSession)
}

pub(super) fn require_phase(plan: &Plan, phases: &[Phase]) -> Result<(), Rejection> {
    if phases.contains(&plan.phase) {
        Ok(())
    } else {
        Err(Rejection::WrongPhase { phase: plan.phase })
    }
}

pub(super) fn plan_answer(session: &SessionId, phase: Phase) -> TransitionResult {
    Ok(Answer::Plan {
        session: session.clone(),
        phase,
    })
}

/// Returns the session's calendar entry, if the session can be opened or approved.
pub(super) fn may_open(
    state: &State,
    context: &Context<'_>,
    id: &SessionId,
) -> Result<calendar::Session, Rejection> {
    if let Some(plan) = state.plan(id) {
        return Err(match plan.phase {
            Phase::Opening | Phase::Open => Rejection::AlreadySo,
            Phase::Closed | Phase::RolledOver | Phase::Abandoned => {
                Rejection::WrongPhase { phase: plan.phase }
            }
        });
    }
    let session = planned(state, id)?;
    if session.centre == *primary(state)? {
        return Err(Rejection::NotAtSecondary);
    }
    if session.closes <= context.now {
        return Err(Rejection::OutsideSession {
            opens: session.opens,
            closes: session.closes,
        });
    }
    // The centre must have nodes. Otherwise opening would end every token, and nobody could log in
    // until the session ended.
    if state.nodes_of(&session.centre).next().is_none() {
        return Err(Rejection::CentreWithoutNodes {
            centre: session.centre,
        });
    }
    Ok(session)
}

/// Opens a session at the secondary: this entry is the boundary.
fn open(state: &mut State, context: &Context<'_>, id: &SessionId) -> TransitionResult {
    match context.actor {
        Actor::Script(_) => script::check_granted(state, context, Some(id), ScriptOperation::Open)?,
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            operator(context).map(|_| ())?;
        }
    }
    let session = may_open(state, context, id)?;
    resume::check_not_overdue(state, context.now, id)?;
    let primary = primary(state)?.clone();
    if let Some(pending) = state.active_branch() {
        return Err(Rejection::RolloverPending {
            session: pending.clone(),
        });
    }
    if let Some(switch) = state.centres().and_then(|centres| centres.switch.as_ref()) {
        return Err(Rejection::CentreSwitching {
            to: switch.to.clone(),
        });
    }
    if let Some(open) = &state.header.current {
        return Err(Rejection::EarlierSessionOpen {
            session: open.clone(),
        });
    }
    // The previous session in the timetable must have closed.
    let earlier = state.calendar.previous_session(session.opens, &primary);
    if let Some(earlier) = earlier.filter(|earlier| !has_closed(state, earlier, context.now)) {
        return Err(Rejection::EarlierSessionOpen {
            session: earlier.id,
        });
    }
    let act = Act::Open(id.clone());
    let approved_by = match context.actor {
        // The operators who authorised the script thereby approved this exact session.
        Actor::Script(script) => {
            let grant =
                script::granted(state, context.now, script, Some(id), ScriptOperation::Open)?;
            grant.approvals.clone()
        }
        Actor::Operator(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            approved(state, context, &act, &session)?
        }
    };
    state.approvals.remove(&act);
    let lease = lease::for_opening(state, &session);
    evict_finished_plans(state);
    state.plans.set(Plan {
        approved_by,
        lease,
        boundary: Some(Boundary {
            at: context.at,
            epoch: state.header.epoch,
            digest: None,
        }),
        ..Plan::opening(session, context.now)
    });
    refuse_unrecorded_codes(state, context.now);
    state.header.paused_for = Some(id.clone());
    state.header.line_since = context.now;
    line::end_service(state, context.now);
    plan_answer(id, Phase::Opening)
}

fn has_closed(state: &State, session: &calendar::Session, now: UnixMs) -> bool {
    match state.plan(&session.id).map(|plan| plan.phase) {
        Some(Phase::Closed | Phase::RolledOver | Phase::Abandoned) => true,
        Some(Phase::Opening | Phase::Open) => false,
        None => session.closes <= now,
    }
}

/// Evicts the records of the oldest finished sessions until there is room for a new one.
pub(super) fn evict_finished_plans(state: &mut State) {
    while state.plans.len() >= PLANS_MAX {
        let oldest = state
            .plans
            .iter()
            .filter(|plan| match plan.phase {
                Phase::Closed => plan.boundary.is_none(),
                Phase::RolledOver | Phase::Abandoned => true,
                Phase::Opening | Phase::Open => false,
            })
            .min_by_key(|plan| plan.opened_at)
            .map(|plan| plan.session.id.clone());
        let Some(oldest) = oldest else { return };
        state.plans.remove(&oldest);
    }
}

fn confirm_open(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    digest: Digest,
    verified: &[NodeId],
) -> TransitionResult {
    operator_or_node(context)?;
    let mut plan = plan_of(state, id)?.clone();
    let known = plan.boundary.and_then(|boundary| boundary.digest);
    if known.is_some() {
        return Err(Rejection::AlreadySo);
    }
    // The secondary's confirmation may arrive after the session has closed or been abandoned.
    if !plan.awaits_evidence(state) {
        require_phase(&plan, &[Phase::Opening, Phase::Closed])?;
    }
    if !is_majority(state, &plan.session.centre, verified) || planted::is(Fault::StuckOpening) {
        return Err(Rejection::EvidenceDiffers);
    }
    if plan.phase == Phase::Opening {
        plan.phase = Phase::Open;
    }
    if let Some(boundary) = &mut plan.boundary {
        boundary.digest = Some(digest);
    }
    let phase = plan.phase;
    state.plans.set(plan);
    plan_answer(id, phase)
}

/// Whether `nodes` includes a majority of the centre's nodes.
pub(super) fn is_majority(state: &State, centre: &CentreName, nodes: &[NodeId]) -> bool {
    let with_approvals: BTreeSet<NodeId> = nodes.iter().copied().collect();
    let registered: Vec<NodeId> = state.nodes_of(centre).collect();
    let known = registered
        .iter()
        .filter(|node| with_approvals.contains(node));
    known.count() > registered.len() / 2
}

fn branch_start(
    state: &mut State,
    line: &LineId,
    context: &Context<'_>,
    id: &SessionId,
    genesis: Digest,
) -> TransitionResult {
    operator_or_node(context)?;
    let is_shadow = state.header.shadow.as_ref() == Some(id);
    let is_opening = is_shadow || state.header.paused_for.as_ref() == Some(id);
    if state.header.line != LineId::Main || !is_opening {
        return Err(Rejection::AlreadySo);
    }
    // I1: the branch's id must name this session and the digest of the state it really started
    // from.
    let own = LineId::Branch {
        session: id.clone(),
        genesis,
    };
    if *line != own || context.genesis != Some(genesis) {
        return Err(Rejection::EvidenceDiffers);
    }
    line::start_branch(state, id.clone(), genesis);
    if is_shadow {
        shadow::clear_copied_service(state);
    }
    state.header.line_since = context.now;
    plan_answer(id, Phase::Opening)
}

/// Starts serving the session on this line.
fn start(state: &mut State, context: &Context<'_>, id: &SessionId) -> TransitionResult {
    operator_or_node(context)?;
    let now = context.now;
    if let Some(current) = &state.header.current {
        return Err(if current == id {
            Rejection::AlreadySo
        } else {
            Rejection::EarlierSessionOpen {
                session: current.clone(),
            }
        });
    }
    if let Some(pending) = &state.header.paused_for {
        return Err(Rejection::RolloverPending {
            session: pending.clone(),
        });
    }
    let on_branch = matches!(state.header.line, LineId::Branch { .. });
    let known = state.plan(id).cloned();
    let mut plan = match (known, on_branch) {
        (Some(plan), true) => plan,
        (Some(plan), false)
            if plan.continues_without_branch() && plan.session.centre == *primary(state)? =>
        {
            plan
        }
        (Some(plan), false) => return Err(Rejection::WrongPhase { phase: plan.phase }),
        (None, true) => return Err(Rejection::NoSuchSession),
        (None, false) => new_primary_plan(state, context, id)?,
    };
    require_phase(&plan, &[Phase::Opening, Phase::Open, Phase::Abandoned])?;
    if !plan.session.holds(now) {
        return Err(Rejection::OutsideSession {
            opens: plan.session.opens,
            closes: plan.session.closes,
        });
    }
    // Leave an `Abandoned` phase unchanged: it records that a promotion dropped the branch.
    if plan.phase != Phase::Abandoned {
        plan.phase = Phase::Open;
    }
    let phase = plan.phase;
    plan.started_at = Some(now);
    if !on_branch {
        refuse_unrecorded_codes(state, now);
        state.header.business_day = state.header.business_day.max(Some(plan.session.day));
        evict_finished_plans(state);
    }
    state.plans.set(plan);
    state.header.current = Some(id.clone());
    plan_answer(id, phase)
}

fn new_primary_plan(
    state: &State,
    context: &Context<'_>,
    id: &SessionId,
) -> Result<Plan, Rejection> {
    let due = calendar::due_session(state, context.now).filter(|due| due.id == *id);
    let session = match due {
        Some(due) if state.calendar.is_continuous(id) || state.rules().resumes_business_early() => {
            due
        }
        Some(_) | None => planned(state, id)?,
    };
    if session.centre != *primary(state)? {
        return Err(Rejection::CentreNotServing {
            serving: session.centre,
        });
    }
    if state.calendar.displaced.contains(id) {
        return Err(Rejection::NotAllowed);
    }
    Ok(Plan::opening(session, context.now))
}

fn close(state: &mut State, context: &Context<'_>, id: &SessionId) -> TransitionResult {
    authorise(state, context, id, ScriptOperation::Close)?;
    let mut plan = plan_of(state, id)?.clone();
    if plan.phase == Phase::Closed {
        return Err(Rejection::AlreadySo);
    }
    let is_current = state.header.current.as_ref() == Some(id);
    if !(is_current && plan.continues_without_branch()) {
        require_phase(&plan, &[Phase::Opening, Phase::Open])?;
        plan.phase = Phase::Closed;
    }
    let is_beside_main_line = plan.shadow.is_some() && state.header.line == LineId::Main;
    let phase = plan.phase;
    plan.closed_at = Some(context.now);
    state.plans.set(plan);
    if is_current {
        state.header.current = None;
    }
    if !is_beside_main_line && !planted::is(Fault::ClosedBranchServes) {
        line::end_service(state, context.now);
    }
    // The close is a branch's last entry. The evidence is taken from this state.
    state.header.ended = matches!(state.header.line, LineId::Branch { .. });
    plan_answer(id, phase)
}
