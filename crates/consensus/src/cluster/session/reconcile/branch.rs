//! Runs the branch on a secondary node: starts it from a verified genesis, starts and closes its
//! session, and drops it after the rollover.

use std::collections::{BTreeMap, BTreeSet};

use domain::apply::planted::{self, Fault};
use domain::schedule::session::{Command, Phase, Plan};
use domain::{Digest, LineId, LineRef, NodeId, SessionId, State};

use super::{evidence, main_line, step};
use crate::cluster::session::branches::is_of;
use crate::cluster::session::unplanned;
use crate::cluster::{Error, Node};
use crate::replication::{Line, line, wire};
use crate::storage::FIRST_EPOCH;

pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let state = node.main().state();
    // Sealed for a promotion, say: a branch that runs goes on by the timetable, and none begins.
    let begins = node.main().running().is_ok();
    if begins {
        unplanned::learn(node).await?;
    }
    let plan = attended(node, &state);
    let plan = plan.filter(|plan| main_line::voters(node, plan).contains(&node.id()));
    let Some(plan) = &plan else { return Ok(()) };
    if let Some(LineId::Branch { session, .. }) = node.branch().map(|one| one.reference().line)
        && session != plan.session.id
        && (has_ended(&state, &session) || plan.is_unplanned_and_stands())
    {
        // It makes room. Whether it can be dropped yet is another question.
        node.branches().stop_branch(&session).await;
    }
    let branch = match node.branch() {
        Some(branch) if is_another(node, &branch, plan) => {
            tracing::warn!(session = %plan.session.id, "the main line chose a different branch for this session; dropping the local one");
            return node.branches().drop_branch(&plan.session.id).await;
        }
        Some(branch) => branch,
        None if !begins => return Ok(()),
        // One that was given up goes on where it had begun; it does not begin now.
        None if plan.phase == Phase::Abandoned && !was_started(node, plan) => return Ok(()),
        None => match start(node, plan).await? {
            Some(branch) => branch,
            None => return Ok(()),
        },
    };
    lead(node, &branch, plan).await
}

/// The plan whose branch is looked after: one that was opened here without the primary and that the
/// main line has yet to take over, else the one that stands, else the last one if it was given up and
/// its evidence may still be found and attached (replication.md, Abandon).
pub(super) fn attended(node: &Node, state: &State) -> Option<Plan> {
    let epoch = node.main().reference().epoch;
    let ordered = node.order_store().orders().into_iter().find(|order| {
        let plan = state.plan(&order.session.id);
        order.epoch == epoch
            && plan.is_none_or(|plan| plan.gives_way() && plan.phase != Phase::Abandoned)
    });
    if let Some(order) = ordered {
        return Some(order.plan());
    }
    if let Some(session) = state.standing_branch() {
        return state.plan(session).cloned();
    }
    let plans = state.plans().filter(|plan| plan.boundary.is_some());
    let last = plans.max_by_key(|plan| plan.opened_at)?;
    // Of two that one promotion dropped the earlier has served, and the last has waited for it.
    let end = |plan: &Plan| plan.sealed.as_ref().map(|sealed| (sealed.log, sealed.at));
    let ended = state
        .plans()
        .filter(|plan| end(plan) == end(last) && plan.awaits_evidence(state));
    ended.min_by_key(|plan| plan.opened_at).cloned()
}

/// Whether the branch is of the plan's session, and the one of the two was opened without the
/// primary and not the other.
fn is_another(node: &Node, branch: &Line, plan: &Plan) -> bool {
    if plan.unplanned.is_none() && node.order_store().order(&plan.session.id).is_none() {
        return false;
    }
    let expected = plan.boundary.and_then(|boundary| boundary.digest);
    match branch.reference().line {
        LineId::Main => false,
        LineId::Branch { session, genesis } => {
            session == plan.session.id && expected.is_some_and(|expected| expected != genesis)
        }
    }
}

fn was_started(node: &Node, plan: &Plan) -> bool {
    logged(node).contains_key(&plan.session.id)
}

/// The branches that have a log here, whether they run or not: session, and digest of the genesis.
fn logged(node: &Node) -> BTreeMap<SessionId, Digest> {
    let branch = |line: LineRef| match line.line {
        LineId::Main => None,
        LineId::Branch { session, genesis } => Some((session, genesis)),
    };
    node.disk.lines().into_iter().filter_map(branch).collect()
}

/// Whether the main line has sealed the session's branch, or given it up.
pub(crate) fn has_ended(state: &State, session: &SessionId) -> bool {
    state.plan(session).is_some_and(Plan::branch_is_over)
}

/// Drops what is left of branches that the main line has sealed, or given up for good. That this node
/// has applied it does not do: were it the only one here that has, a promotion could go on without
/// it, and would want the branch. So the main line is read first, which waits until it is protected.
/// What has mail left stays, and another session does not wait for it.
pub(super) async fn drop_ended(node: &Node) -> Result<(), Error> {
    if planted::is(Fault::SkipDiscard) || planted::is(Fault::ClosedBranchServes) {
        return Ok(());
    }
    let main = node.main();
    let state = &main.state();
    let attended = attended(node, state).map(|plan| plan.session.id);
    let mut unmailed = BTreeSet::new();
    let mut failed = None;
    for session in kept(node) {
        if !has_ended(state, &session) || attended.as_ref() == Some(&session) {
            continue;
        }
        if let Some(plan) = state.plan(&session)
            && !mail_has_left(node, plan).await?
        {
            unmailed.insert(session);
            continue;
        }
        main.read_index().await.map_err(unsafe_yet)?;
        if node.main().reference() != main.reference() {
            return Ok(());
        }
        // A branch that still applies what it missed writes to the trail that is completed.
        node.branches().stop_branch(&session).await;
        if let Some(plan) = state.plan(&session)
            && let Err(error) = evidence::complete(node, plan).await
        {
            tracing::warn!(%session, %error, "keeping the branch: its audit trail is incomplete on this node");
            failed = Some(error);
            continue;
        }
        node.branches().drop_branch(&session).await?;
        tracing::info!(%session, "dropped the branch");
    }
    if attended.is_none() {
        run_for_mail(node, state, &unmailed).await?;
    }
    failed.map_or(Ok(()), Err)
}

/// Drops what is left of branches that a promotion left behind: the new main line goes on from before
/// their boundary. Most nodes of the centre were sealed by then and never had it, so that nothing was
/// acknowledged there; one that was away may have heard the former primary open the session.
pub(super) async fn drop_left_behind(node: &Node) -> Result<(), Error> {
    let main = node.main();
    if main.reference().epoch == FIRST_EPOCH {
        return Ok(());
    }
    let is_left_behind = |session: &SessionId| {
        let state = main.state();
        let plan = state.plan(session);
        plan.is_none_or(|plan| plan.boundary.is_none())
            && !node.order_store().may_be_ordered(session)
    };
    let mut sessions = kept(node);
    sessions.retain(is_left_behind);
    if sessions.is_empty() {
        return Ok(());
    }
    // The entry that opened one of them here may have yet to show in the state.
    main.read_index().await.map_err(unsafe_yet)?;
    for session in sessions {
        let still = || node.main().reference() == main.reference() && is_left_behind(&session);
        if node.branches().drop_branch_if(&session, still).await? {
            tracing::warn!(%session, "dropped a branch whose opening was lost in a promotion");
        }
    }
    Ok(())
}

/// The sessions of whose branches something is here, the one that runs first: it may have nothing
/// to mail, and is not to make room for another before that is seen.
fn kept(node: &Node) -> Vec<SessionId> {
    let mut here: BTreeSet<SessionId> = node.branches().verified().into_keys().collect();
    // One that runs has a log, and one whose genesis went with a power cut may have.
    here.extend(logged(node).into_keys());
    here.extend(
        node.order_store()
            .orders()
            .into_iter()
            .map(|order| order.session.id),
    );
    let mut here: Vec<SessionId> = here.into_iter().collect();
    let running = node.branch();
    here.sort_by_key(|session| {
        !running
            .as_ref()
            .is_some_and(|branch| is_of(&branch.reference(), session))
    });
    here
}

fn unsafe_yet(error: line::Error) -> Error {
    Error::Branch(format!(
        "keeping the branch: its end may not be replicated to the secondary yet: {error}"
    ))
}

/// Whether the branch's notices have left, or are not to be waited for.
async fn mail_has_left(node: &Node, plan: &Plan) -> Result<bool, Error> {
    let session = &plan.session.id;
    let running = node
        .branch()
        .filter(|branch| is_of(&branch.reference(), session));
    let is_closed = plan
        .sealed
        .as_ref()
        .is_some_and(|sealed| sealed.evidence.is_some());
    if let Some(state) = running.as_ref().map(Line::state)
        && state.outbox().is_empty()
        // One that lags behind, or has just started, has yet to apply what there is to mail.
        && (state.header().ended || !is_closed)
    {
        if state.header().ended {
            node.branch_mail().note_mailed(session);
        }
        return Ok(true);
    }
    if node
        .branch_mail()
        .needs_no_mail(plan, &main_line::voters(node, plan))
    {
        return Ok(true);
    }
    Ok(running.is_none() && !was_started(node, plan))
}

/// Has one of the branches run that have mail left, the first by name, which is the same at every
/// node. It has ended, and serves nobody.
async fn run_for_mail(
    node: &Node,
    state: &State,
    unmailed: &BTreeSet<SessionId>,
) -> Result<(), Error> {
    for plan in unmailed.iter().filter_map(|session| state.plan(session)) {
        let is_here = node.branches().verified().contains_key(&plan.session.id);
        match node.branch() {
            Some(branch) if is_of(&branch.reference(), &plan.session.id) => return Ok(()),
            Some(branch) => match branch.reference().line {
                // It makes no room for one whose genesis may not be had.
                LineId::Branch { session, .. } if has_ended(state, &session) && !is_here => {
                    continue;
                }
                LineId::Branch { session, .. } if has_ended(state, &session) => {
                    node.branches().stop_branch(&session).await;
                }
                // A session has begun since this was asked.
                LineId::Branch { .. } | LineId::Main => return Ok(()),
            },
            None => {}
        }
        if start(node, plan).await?.is_some() {
            return Ok(());
        }
    }
    Ok(())
}

/// Starts the branch, once its genesis is here and is the one of the boundary.
async fn start(node: &Node, plan: &Plan) -> Result<Option<Line>, Error> {
    let session = &plan.session.id;
    let (Some(boundary), false) = (plan.boundary, node.branches().has_refused(session)) else {
        return Ok(None);
    };
    if planted::is(Fault::SkipBoundaryWait) {
        let voters = main_line::voters(node, plan);
        let early = State::clone(&node.main().state());
        return node
            .branches()
            .start_branch(session, early, &voters)
            .await
            .map(Some);
    }
    let main = node.main();
    let is_of_main = boundary.epoch == main.reference().epoch;
    let own = is_of_main.then(|| main.digests_at(boundary.at)).flatten();
    // Where nobody has confirmed it, the name of its log says what this node once verified.
    let begun = logged(node).remove(session);
    let expected = boundary
        .digest
        .or(own.map(|digests| digests.full))
        .or(begun);
    let found = match node.branches().genesis(session).await {
        Ok(Some((state, at, digest))) if at == boundary.at => Some((state, digest)),
        Ok(Some(_) | None) => None,
        Err(error) => {
            tracing::error!(%session, %error, "the local genesis file is unusable");
            None
        }
    };
    let mut genesis = match found {
        Some((state, digest)) if expected.is_none_or(|expected| expected == digest) => state,
        Some(_) | None => match expected.or_else(|| verified_by_primary(node, plan)) {
            Some(expected) => match fetch(node, plan, expected).await? {
                Some(state) => state,
                None => return Ok(None),
            },
            None => return Ok(None),
        },
    };
    planted::alter_genesis(&mut genesis);
    let voters = formed_by(node, plan, &genesis);
    // On the heap: it holds a state across awaits.
    Box::pin(node.branches().start_branch(session, genesis, &voters))
        .await
        .map(Some)
}

/// The nodes that form the branch's group, if this is one of them: those that the branch's own state
/// has. A primary that has not heard of an order may replace one, and the next life has nothing of what
/// was answered. Nobody forms the group of a branch which has ended: one that was formed before says
/// what was done there, a new one would only say that nothing was.
fn formed_by(node: &Node, plan: &Plan, branch: &State) -> BTreeSet<NodeId> {
    let voters: BTreeSet<NodeId> = branch.nodes_of(&plan.session.centre).collect();
    if plan.branch_is_over() || !voters.contains(&node.id()) {
        return BTreeSet::new();
    }
    voters
}

/// The genesis with this digest from a peer that says to have it.
async fn fetch(node: &Node, plan: &Plan, expected: Digest) -> Result<Option<State>, Error> {
    let session = &plan.session.id;
    let Some(boundary) = plan.boundary else {
        return Ok(None);
    };
    let mut failed = None;
    for peer in node.peers().others() {
        if verified_by(node, plan, peer.node) == Some(expected) {
            match node
                .branches()
                .fetch_genesis(session, boundary.at, expected, peer.node)
                .await
            {
                Ok(genesis) => return Ok(Some(genesis)),
                Err(error) => failed = Some(error),
            }
        }
    }
    failed.map_or(Ok(None), Err)
}

/// The digest of the state at the plan's boundary, if a node says to have verified that.
pub(super) fn verified_by(node: &Node, plan: &Plan, by: NodeId) -> Option<Digest> {
    let (session, boundary) = (&plan.session.id, plan.boundary?.at);
    if by == node.id() {
        return node.branches().verified_at(session, boundary);
    }
    let (_, status) = node.monitor().heard().from(by)?;
    let genesis = status.geneses.into_iter().find(|genesis| {
        // An earlier program names none (decision 18).
        let named = genesis.boundary.map(wire::read_log_id);
        genesis.session == session.as_str() && named.is_none_or(|named| named == boundary)
    })?;
    genesis.digest.as_ref().try_into().ok().map(Digest)
}

/// The digest of a genesis that is not confirmed yet, as the primary has it. A node that passed the
/// boundary by a snapshot has no other, and the confirmation may wait for that node.
fn verified_by_primary(node: &Node, plan: &Plan) -> Option<Digest> {
    if plan.phase != Phase::Opening {
        return None;
    }
    let primary = node.centres().primary;
    let mut nodes = primary.nodes.iter();
    nodes.find_map(|by| verified_by(node, plan, by.id))
}

/// What the branch's leader proposes.
async fn lead(node: &Node, branch: &Line, plan: &Plan) -> Result<(), Error> {
    let state = branch.state();
    let now = node.time().max(state.header().clock);
    // Asked after the clock was read: the time of one that has stepped decides nothing.
    if !branch.clock_is_ok() {
        return Ok(());
    }
    let voters = formed_by(node, plan, &state);
    if branch.group().membership().voters.is_empty() && !voters.is_empty() {
        branch.group().initialize(&voters).await?;
    }
    if branch.leader().is_none()
        && voters.first() == Some(&node.id())
        && state.header().line == LineId::Main
    {
        // The first vote may have come before the others had started: no need to wait for another.
        branch.stand().await?;
    }
    if !branch.is_leader() {
        return Ok(());
    }
    let LineId::Branch { session, genesis } = branch.reference().line else {
        return Ok(());
    };
    if state.header().ended {
        return Ok(());
    }
    if state.header().line == LineId::Main {
        let first = match &plan.unplanned {
            Some(unplanned) => Command::BeginUnplanned {
                order: Box::new(unplanned.order.clone()),
            },
            None => Command::BranchStart { session, genesis },
        };
        return step(node, branch, first).await;
    }
    let skew_ms = state.policy().clock_skew_ms;
    // The main line says close, or the timetable does: the branch asks nobody (replication.md, Close).
    let is_over = match plan.phase {
        Phase::Closed | Phase::Abandoned | Phase::RolledOver => true,
        Phase::Opening | Phase::Open => false,
    };
    if is_over || plan.session.closes.plus(skew_ms) <= now {
        return step(node, branch, Command::Close { session }).await;
    }
    if state.header().current.is_none() && plan.session.holds(now) {
        return step(node, branch, Command::Start { session }).await;
    }
    Ok(())
}
