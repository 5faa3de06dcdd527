//! Operators open, close, roll over and abandon sessions at the secondary.

use consensus::Node;
use consensus::cluster::session::reconcile::rollover_due;
use consensus::simulated::dice;
use domain::schedule::calendar::Session;
use domain::schedule::session::{Act, Command, Phase, Plan};
use domain::{NodeId, SessionId, State};
use proto::operator::v1 as operator;
use server::edge::Edge;

use super::{
    ActionResult, OperatorMode, failed, leavers, propose_as, propose_as_both, request, request_id,
};
use crate::world::Shared;

/// The odds (one in N) that an operator jumps the clocks past the primary's open session. The jump
/// is rare, so that people have time to log in.
const SKIP_SESSION_ONCE_IN: u64 = 8;
/// The odds (one in N) that the primary is taken down for a drill, so the secondary opens it alone.
const UNPLANNED_ONCE_IN: u64 = 2;
/// The odds (one in N) that operators also open a drill at the primary while it is being taken
/// down.
const RACES_ONCE_IN: u64 = 4;
/// Every node treats a session as over this long after its closing time, despite clock errors.
const OVER_MS: u64 = 40_000;

fn session_command(command: Command) -> domain::Command {
    domain::Command::Session(command)
}

/// Returns the secondary's next unopened session, and the time at which all nodes treat the session
/// before it as over.
pub(super) fn next(shared: &Shared, state: &State) -> Option<(Session, domain::UnixMs)> {
    let primary = &state.primary()?.name;
    let mut after = shared.time();
    loop {
        let session = state.calendar().next_session(after, primary)?;
        after = session.opens;
        if session.centre != *primary && state.plan(&session.id).is_none() {
            let before = state.calendar().previous_session(session.opens, primary)?;
            return Some((session, before.closes.plus(OVER_MS)));
        }
    }
}

/// Opens the next session of the secondary.
pub(super) async fn begin(node: &Node, shared: &Shared, state: &State) -> ActionResult {
    let Some((session, free)) = next(shared, state) else {
        return Ok(None);
    };
    if shared.time() < free {
        if state.open_session(shared.time()).is_ok() && !dice::once_in(SKIP_SESSION_ONCE_IN) {
            return Ok(None);
        }
        shared.skip_until(free);
        return Ok(Some("waited for the session before"));
    }
    let approve = session_command(Command::Approve {
        act: Act::Open(session.id.clone()),
        plan: Plan::digest_of(&session),
    });
    propose_as_both(node, &approve).await?;
    if dice::once_in(UNPLANNED_ONCE_IN) {
        shared.operators().wants_primary_outage = true;
        if !dice::once_in(RACES_ONCE_IN) {
            return Ok(Some("approved a drill without the primary"));
        }
    }
    let session = session.id;
    propose_as(node, "op1", session_command(Command::Open { session })).await?;
    Ok(Some("opened"))
}

/// Skips ahead to shortly after the next session's opening time, at either centre.
pub(super) fn pass(shared: &Shared, state: &State) -> Option<&'static str> {
    let primary = &state.primary()?.name;
    let session = state.calendar().next_session(shared.time(), primary)?;
    shared.skip_until(session.opens.plus(dice::below(60_000)));
    Some("waited for a session")
}

/// Takes the next step for a session that has been opened.
pub(super) async fn advance(
    edge: &Edge,
    shared: &Shared,
    state: &State,
    session: &SessionId,
    mode: OperatorMode,
) -> ActionResult {
    let Some(plan) = state.plan(session) else {
        return Ok(None);
    };
    let (node, now) = (edge.node(), shared.time());
    let end = plan.session.closes.plus(OVER_MS);
    match plan.phase {
        Phase::Closed if mode == OperatorMode::Busy && dice::once_in(8) => {
            abandon(node, shared, plan, now >= end).await
        }
        Phase::Closed if mode == OperatorMode::Busy && dice::once_in(8) => {
            let Some(due) = rollover_due(plan, state) else {
                return Ok(None);
            };
            shared.skip_until(due);
            Ok(Some("waited for the rollover that nobody orders"))
        }
        Phase::Closed => {
            let rolled = roll_over(edge, shared, session).await;
            // A branch never starts if nodes have promised not to start it, or if the session ended
            // before a majority of the secondary confirmed that it has the genesis.
            let confirmed = plan.boundary.and_then(|boundary| boundary.digest);
            let never_begins = confirmed.is_none() || shared.operators().refused.contains(session);
            if rolled.is_err() && (never_begins || is_lost(node, shared, plan)) {
                if now < end {
                    shared.skip_until(end);
                }
                return abandon(node, shared, plan, true).await;
            }
            rolled
        }
        Phase::Opening | Phase::Open if now >= end => Ok(None),
        Phase::Opening if mode == OperatorMode::Ending && must_open(shared, state, plan) => {
            Ok(None)
        }
        Phase::Opening | Phase::Open if mode == OperatorMode::Ending => {
            shared.skip_until(end);
            Ok(Some("waited for the end"))
        }
        Phase::Opening if dice::once_in(6) => abandon(node, shared, plan, false).await,
        Phase::Opening | Phase::Open if now < plan.session.opens => {
            if !dice::once_in(3) {
                return Ok(None);
            }
            shared.skip_until(plan.session.opens.plus(dice::below(10_000)));
            Ok(Some("waited for the opening"))
        }
        Phase::Opening | Phase::Open => match dice::below(12) {
            0 => {
                let close = session_command(Command::Close {
                    session: session.clone(),
                });
                propose_as(node, "op2", close).await?;
                // Sometimes roll over at once, before the branch has learnt that the session is
                // closed.
                if dice::once_in(2) && roll_over(edge, shared, session).await.is_ok() {
                    return Ok(Some("closed early and rolled over at once"));
                }
                Ok(Some("closed early"))
            }
            1 | 2 => {
                shared.skip_until(plan.session.closes.plus(dice::below(OVER_MS)));
                Ok(Some("waited for the end"))
            }
            _ => Ok(None),
        },
        Phase::RolledOver | Phase::Abandoned => Ok(None),
    }
}

/// Whether a session has begun to open, and only a fault can delay it. The session must not have
/// ended, and operators must not have asked nodes to refuse it. Its centre must have a majority of
/// nodes running, and no earlier session in progress.
pub(crate) fn must_open(shared: &Shared, state: &State, plan: &Plan) -> bool {
    let (session, nodes) = (&plan.session, shared.nodes());
    let voters: Vec<NodeId> = state.nodes_of(&session.centre).collect();
    let running = nodes
        .values()
        .filter(|node| voters.contains(&node.id()) && node.main().running().is_ok());
    plan.phase == Phase::Opening
        && shared.time() < session.closes
        && !shared.operators().refused.contains(&session.id)
        && state
            .unplanned()
            .all(|other| other.session.id == session.id)
        && running.count() > voters.len() / 2
}

/// Whether the branch on this node can never close, because most of its voters lost their disks.
fn is_lost(node: &Node, shared: &Shared, plan: &Plan) -> bool {
    node.branch().is_some_and(|branch| {
        let (state, operators) = (branch.state(), shared.operators());
        let voters = || state.nodes_of(&plan.session.centre);
        voters()
            .filter(|id| operators.wiped.contains_key(id))
            .count()
            > voters().count() / 2
    })
}

async fn abandon(node: &Node, shared: &Shared, plan: &Plan, is_over: bool) -> ActionResult {
    let session = plan.session.id.clone();
    let approve = session_command(Command::Approve {
        act: Act::Abandon(session.clone()),
        plan: Plan::digest_of(&plan.session),
    });
    propose_as_both(node, &approve).await?;
    let refused: Vec<NodeId> = match is_over {
        true => Vec::new(),
        false => {
            shared.operators().refused.insert(session.clone());
            node.evidence().collect_refusals(&session).await
        }
    };
    let reason = "chance".to_owned();
    let command = Command::Abandon {
        session,
        refused,
        reason,
    };
    propose_as(node, "op1", session_command(command)).await?;
    Ok(Some("gave up"))
}

/// Fetches the must-repeat list, answers every item on it, and rolls the session over.
pub(super) async fn roll_over(edge: &Edge, shared: &Shared, session: &SessionId) -> ActionResult {
    let body = operator::PreviewRolloverRequest {
        session: session.to_string(),
        ..Default::default()
    };
    let preview = request(edge, body)?;
    let items = preview.await.map_err(failed)?.must_repeat;
    let answers = items.into_iter().map(|item| {
        let target = item.change.unwrap_or_default().account;
        let answer = leavers::answer(&target);
        if answer == operator::Answer::Waive {
            shared.operators().leavers.waived.insert(target);
        }
        operator::MustRepeatAnswer {
            item: item.item,
            answer: answer.into(),
            reason: "a drill".to_owned(),
        }
    });
    let body = operator::RollOverRequest {
        request_id: request_id(edge),
        session: session.to_string(),
        answers: answers.collect(),
        ..Default::default()
    };
    let call = request(edge, body)?;
    call.await.map_err(failed)?;
    // Check that the main line rejects a second rollover. The gRPC handler never proposes one, so
    // propose it directly.
    let state = edge.node().main().state();
    if let Some(final_record) = state
        .plan(session)
        .and_then(|plan| plan.final_record.as_ref())
        && let Some(evidence) = &final_record.evidence
    {
        let again = Command::RollOver {
            session: session.clone(),
            replies: final_record.replies.clone(),
            evidence: Box::new(evidence.clone()),
            gap_accepted: None,
        };
        if propose_as(edge.node(), "op1", session_command(again))
            .await
            .is_ok()
        {
            shared.report_violation(format!("I8: {session} was rolled over twice"));
        }
    }
    Ok(Some("rolled over"))
}

/// Records the evidence about the latest branch on the main line, if operators abandoned its
/// session and no evidence has been recorded yet.
pub(super) async fn attach(edge: &Edge, shared: &Shared, state: &State) -> ActionResult {
    let plans = state.plans().filter(|plan| plan.boundary.is_some());
    let last = plans.max_by_key(|plan| plan.opened_at);
    let open = last.filter(|plan| {
        let final_record = plan.final_record.as_ref();
        plan.phase == Phase::Abandoned
            && final_record.is_some_and(|record| record.evidence.is_none())
    });
    match open {
        Some(plan) => {
            roll_over(edge, shared, &plan.session.id).await?;
            Ok(Some("attached"))
        }
        None => Ok(None),
    }
}
