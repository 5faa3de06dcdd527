//! Runs the branch on a secondary node: starts it from a verified genesis, starts and closes its
//! session, and drops it after the rollover.

use std::collections::{BTreeMap, BTreeSet};

use domain::apply::planted::{self, Fault};
use domain::apply::rules;
use domain::schedule::session::{Command, Phase, Plan, rival};
use domain::{Digest, LineId, LineRef, NodeId, SessionId, State};

use super::evidence;
use super::plans::{self, current_plan, has_ended, verified_by};
use super::step::step;
use crate::cluster::session::branches::is_branch_of;
use crate::cluster::session::unplanned;
use crate::cluster::{Error, Node};
use crate::replication::{Line, line};
use crate::storage::FIRST_EPOCH;

pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let state = node.main().state();
    // While the main line is stopped, as during a promotion, a running branch continues but none
    // starts.
    let may_start = node.main().running().is_ok();
    if may_start {
        unplanned::learn(node).await?;
    }
    let plan = current_plan(node, &state);
    let plan = plan.filter(|plan| plans::voters(node, plan).contains(&node.id()));
    let Some(plan) = &plan else { return Ok(()) };
    if let Some(LineId::Branch { session, .. }) = node.branch().map(|line| line.reference().line)
        && session != plan.session.id
        && (has_ended(&state, &session) || plan.is_unplanned_and_unfinished())
    {
        // A node runs one branch at a time, so stop the previous session's branch. `drop_ended`
        // decides when it can be deleted.
        node.branches().stop_branch(&session).await;
    }
    let branch = match node.branch() {
        Some(branch) if has_other_genesis(node, &branch, plan) => {
            tracing::warn!(session = %plan.session.id, "the main line chose a different branch for this session; dropping the local one");
            return node.branches().drop_branch(&plan.session.id).await;
        }
        Some(branch) => branch,
        None if !may_start => return Ok(()),
        // Restart an abandoned session's branch only on a node that had already started it.
        None if plan.phase == Phase::Abandoned && !was_started(node, plan) => return Ok(()),
        None => match start(node, plan).await? {
            Some(branch) => branch,
            None => return Ok(()),
        },
    };
    lead(node, &branch, plan).await
}

/// Whether the running branch belongs to this session, but has a different genesis. This happens
/// when the primary opened the session, and the secondary also opened it on its own.
fn has_other_genesis(node: &Node, branch: &Line, plan: &Plan) -> bool {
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

/// The session and genesis digest of each branch that has a log on this node, running or not.
fn logged(node: &Node) -> BTreeMap<SessionId, Digest> {
    let branch = |line: LineRef| match line.line {
        LineId::Main => None,
        LineId::Branch { session, genesis } => Some((session, genesis)),
    };
    node.disk.lines().into_iter().filter_map(branch).collect()
}

/// Deletes the branches that the main line has rolled over, or has abandoned for good.
///
/// It first waits, through a read on the main line, until the entry that ended the branch is
/// protected. Otherwise a promotion could lose that entry, and the branch would be needed again. A
/// branch with unsent e-mails is kept, but does not block another session.
pub(super) async fn drop_ended(node: &Node) -> Result<(), Error> {
    if planted::is(Fault::SkipDiscard) || planted::is(Fault::ClosedBranchServes) {
        return Ok(());
    }
    let main = node.main();
    let state = &main.state();
    let current_session = current_plan(node, state).map(|plan| plan.session.id);
    // Keep an abandoned branch until its evidence is recorded, even if a later drill is already
    // running.
    let awaited = plans::awaiting_evidence(state).map(|plan| plan.session.id);
    let mut unmailed = BTreeSet::new();
    let mut failed = None;
    for session in stored_sessions(node) {
        let is_needed = [&current_session, &awaited].contains(&&Some(session.clone()));
        // This session was opened without the primary. The main line has yet to record that, and
        // will then need the branch's evidence.
        let is_unadopted = state.plan(&session).is_some_and(Plan::was_never_opened)
            && node.order_store().order(&session).is_some();
        if !has_ended(state, &session) || is_needed || is_unadopted {
            continue;
        }
        if let Some(plan) = state.plan(&session)
            && !is_mail_done(node, plan).await?
        {
            unmailed.insert(session);
            continue;
        }
        main.read_index().await.map_err(end_not_protected)?;
        if node.main().reference() != main.reference() {
            return Ok(());
        }
        // Stop the branch first, so that it cannot write to its audit trail while missing rows are
        // copied in.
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
    if current_session.is_none() {
        run_for_mail(node, state, &unmailed).await?;
    }
    failed.map_or(Ok(()), Err)
}

/// Deletes branches whose boundary entry was lost in a promotion. A node that was not frozen may
/// have received that entry from the old primary, and started the branch. The majority was frozen
/// and never received it, so the branch acknowledged nothing.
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
    let mut sessions = stored_sessions(node);
    sessions.retain(is_left_behind);
    if sessions.is_empty() {
        return Ok(());
    }
    // Catch up first: the entry that opened one of these sessions may not be applied yet.
    main.read_index().await.map_err(end_not_protected)?;
    for session in sessions {
        let is_unwanted =
            || node.main().reference() == main.reference() && is_left_behind(&session);
        if node
            .branches()
            .drop_branch_if(&session, is_unwanted)
            .await?
        {
            tracing::warn!(%session, "dropped a branch whose opening was lost in a promotion");
        }
    }
    Ok(())
}

/// The sessions that have branch data on this node. The running branch comes first, so that it is
/// checked for unsent mail before another branch is started in its place.
fn stored_sessions(node: &Node) -> Vec<SessionId> {
    let mut sessions: BTreeSet<SessionId> = node.branches().verified().into_keys().collect();
    // Include the logs, because a power cut may have lost a branch's genesis.
    sessions.extend(logged(node).into_keys());
    let orders = node.order_store().orders();
    sessions.extend(orders.into_iter().map(|order| order.session.id));
    let mut sessions: Vec<SessionId> = sessions.into_iter().collect();
    let running = node.branch();
    sessions.sort_by_key(|session| {
        !running
            .as_ref()
            .is_some_and(|branch| is_branch_of(&branch.reference(), session))
    });
    sessions
}

fn end_not_protected(error: line::Error) -> Error {
    Error::TooFewNodes(format!(
        "keeping the branch: its end may not be replicated to the secondary yet: {error}"
    ))
}

/// Whether the branch has sent its e-mails to users, or there is no need to wait for them.
async fn is_mail_done(node: &Node, plan: &Plan) -> Result<bool, Error> {
    if plan.shadow.is_some() {
        return Ok(true);
    }
    let session = &plan.session.id;
    let running = node.branch_of(session);
    let is_closed = plan
        .final_record
        .as_ref()
        .is_some_and(|record| record.evidence.is_some());
    if let Some(state) = running.as_ref().map(Line::state)
        && state.outbox().is_empty()
        // An empty outbox is not enough: a lagging or restarted branch may not have applied the
        // entries that queue its e-mails.
        && (state.header().ended || !is_closed)
    {
        if state.header().ended {
            node.branch_mail().mark_mailed(session);
        }
        return Ok(true);
    }
    let voters = plans::voters(node, plan);
    if node.branch_mail().needs_no_mail(plan, &voters) {
        return Ok(true);
    }
    Ok(running.is_none() && !was_started(node, plan))
}

/// Runs one ended branch so that it can send its remaining e-mails. It serves no requests. To agree
/// on the branch, all nodes pick the first session in name order.
async fn run_for_mail(
    node: &Node,
    state: &State,
    unmailed: &BTreeSet<SessionId>,
) -> Result<(), Error> {
    for plan in unmailed.iter().filter_map(|session| state.plan(session)) {
        let has_genesis = node.branches().verified().contains_key(&plan.session.id);
        match node.branch() {
            Some(branch) if is_branch_of(&branch.reference(), &plan.session.id) => return Ok(()),
            Some(branch) => match branch.reference().line {
                // This node lacks the next branch's genesis and may not get it, so leave the
                // current one running.
                LineId::Branch { session, .. } if has_ended(state, &session) && !has_genesis => {
                    continue;
                }
                LineId::Branch { session, .. } if has_ended(state, &session) => {
                    node.branches().stop_branch(&session).await;
                }
                // A session has started since the caller checked.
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

/// Starts the branch, once this node has the genesis that belongs to the session's boundary.
async fn start(node: &Node, plan: &Plan) -> Result<Option<Line>, Error> {
    let session = &plan.session.id;
    let (Some(boundary), false) = (plan.boundary, node.branches().has_refused(session)) else {
        return Ok(None);
    };
    if planted::is(Fault::SkipBoundaryWait) {
        let voters = plans::voters(node, plan);
        let early = State::clone(&node.main().state());
        let started = node.branches().start_branch(session, early, &voters);
        return started.await.map(Some);
    }
    let main = node.main();
    let is_of_main = boundary.epoch == main.reference().epoch;
    let own = is_of_main.then(|| main.digests_at(boundary.at)).flatten();
    // If the main line has no digest for the genesis, use the one with which this node started the
    // branch before.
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
    let voters = initial_voters(node, plan, &genesis);
    // Boxed, because the future holds a state across awaits.
    Box::pin(node.branches().start_branch(session, genesis, &voters))
        .await
        .map(Some)
}

/// The initial voters of the branch, or none if this node must not initialise its Raft group.
///
/// The voters come from the branch's own state, not the main line's. A primary that does not know
/// of this session may have replaced a node, and the new node lacks the branch's acknowledged
/// writes. An ended branch is never initialised: a new, empty group would suggest that nothing
/// happened on it.
fn initial_voters(node: &Node, plan: &Plan, branch: &State) -> BTreeSet<NodeId> {
    let voters: BTreeSet<NodeId> = branch.nodes_of(&plan.session.centre).collect();
    if plan.branch_is_over() || !voters.contains(&node.id()) {
        return BTreeSet::new();
    }
    voters
}

/// Fetches the genesis from a peer that reports this digest.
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

/// The genesis digest that the primary's nodes report, while the main line has yet to record it. A
/// node that skipped the boundary by installing a snapshot cannot compute the digest itself, yet
/// the session may need that node for a majority.
fn verified_by_primary(node: &Node, plan: &Plan) -> Option<Digest> {
    if plan.phase != Phase::Opening {
        return None;
    }
    let primary = node.centres().primary;
    let mut nodes = primary.nodes.iter();
    nodes.find_map(|by| verified_by(node, plan, by.id))
}

/// Initialises the branch's Raft group if needed. The leader also proposes the next command that is
/// due: to begin the branch, start its session, or close it.
async fn lead(node: &Node, branch: &Line, plan: &Plan) -> Result<(), Error> {
    let state = branch.state();
    let now = node.time().max(state.header().clock);
    // Check the clock after reading it, so that a clock jump cannot start or close the session.
    if !branch.clock_is_ok() {
        return Ok(());
    }
    let voters = initial_voters(node, plan, &state);
    if branch.group().membership().voters.is_empty() && !voters.is_empty() {
        branch.group().initialize(&voters).await?;
    }
    if branch.leader().is_none()
        && voters.first() == Some(&node.id())
        && state.header().line == LineId::Main
    {
        // The first election may have run before the other nodes started, so hold another one at
        // once.
        branch.trigger_election().await?;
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
    // While a leased branch is open, its renewals keep the primary paused.
    let skew_ms = plan.lease.map_or(state.policy().clock_skew_ms, |_| 0);
    // The branch also closes by the timetable, without the main line (replication.md, Close).
    let is_over = match plan.phase {
        Phase::Closed | Phase::Abandoned | Phase::RolledOver => true,
        // The main line's leader closes such a branch too, but may have been lost since.
        Phase::Open => rival::must_close(&node.main().state(), plan),
        Phase::Opening => false,
    };
    // A branch keeps the rules of its genesis, so one below the floor can never serve.
    if is_over || rules::is_below_floor(&state) || plan.session.closes.plus(skew_ms) <= now {
        return step(node, branch, Command::Close { session }).await;
    }
    if state.header().current.is_none() && plan.session.holds(now) {
        return step(node, branch, Command::Start { session }).await;
    }
    Ok(())
}
