//! Changes the main line's Raft voters to those that its state lists, after operators start a
//! switchover or a change of nodes.
//!
//! The current leader does this, and every step is idempotent. All checks run before the voters
//! change, so afterwards only a lost link can delay completion.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::NodeId;
use domain::topology::centre::{Centres, Command};
use tokio::time::Instant;

use crate::cluster::Node;
use crate::replication::line::{Error, propose};
use crate::replication::{DEFAULT_TIMEOUT, Line, Proposal};

/// How long the target centre has to catch up before the switchover is cancelled. Neither centre
/// serves during that time.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// A new node this many entries behind still counts as caught up. Raft's joint consensus then waits for
/// the remaining entries.
const LAG_MAX: u64 = 64;
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Changes the Raft voters to match the state, then completes any switchover.
pub(crate) async fn drive(node: &Node, main: &Line) -> Result<(), Error> {
    let members = main.group().membership();
    let state = main.state();
    let Some(centres) = state.centres() else {
        return Ok(());
    };
    let wanted: BTreeSet<NodeId> = centres.voting().nodes.iter().map(|node| node.id).collect();
    let voters_match = !members.joint && members.voters == wanted;
    if voters_match && centres.switch.is_none() {
        // If this leader is no longer a voter, hand over, or it would keep leading from the other
        // centre.
        if !members.voters.contains(&node.id()) {
            main.group().hand_over().await;
        }
        return Ok(());
    }
    // The applied state may be stale, so confirm leadership and catch up before changing the
    // voters.
    main.lead_and_apply(Instant::now() + DEFAULT_TIMEOUT)
        .await?;
    if main.state().centres() != Some(centres) {
        return Ok(());
    }
    if !voters_match {
        if !members.joint {
            match &centres.switch {
                Some(switch) if !caught_up(main, centres, &wanted).await => {
                    let to = switch.to.clone();
                    return propose(node, main, Command::SwitchGivenUp { to }).await;
                }
                // A new node becomes a voter only after it has caught up.
                None if !all_caught_up(main, wanted.difference(&members.voters)) => return Ok(()),
                Some(_) | None => {}
            }
        }
        tracing::info!(to = %centres.voting().name, "changing the voters of the main line");
        // The change would wait for ever for a majority of both the old and the new voters. After a
        // timeout, the next call retries it.
        let changed =
            tokio::time::timeout(DEFAULT_TIMEOUT, main.group().change_voters(&wanted)).await;
        changed.map_err(|_| Error::OutcomeUnknown)??;
    }
    match &centres.switch {
        Some(switch) => {
            let to = switch.to.clone();
            propose(node, main, Command::SwitchDone { to }).await
        }
        None => Ok(()),
    }
}

/// Waits until a majority of the new voters has caught up. Returns false on timeout, or if this
/// node stops leading.
async fn caught_up(main: &Line, centres: &Centres, wanted: &BTreeSet<NodeId>) -> bool {
    let deadline = Instant::now() + CATCH_UP_MAX;
    let needed = wanted.len() / 2 + 1;
    // No lag is allowed: a centre that died just before the start is only one entry behind, and joint
    // consensus would wait for it for ever.
    let last = main.last_log_index().unwrap_or(0);
    loop {
        let replication = main.group().replication();
        let up_to_date = wanted.iter().filter(|node| {
            let reached = replication.get(node).copied().flatten();
            reached.is_some_and(|reached| reached.index >= last)
        });
        if up_to_date.count() >= needed {
            return true;
        }
        if Instant::now() >= deadline || !main.is_leader() {
            tracing::warn!(to = %centres.voting().name, last, "the target centre has not caught up; cancelling the switchover");
            return false;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Whether each of the nodes is within `LAG_MAX` entries of the end of the log.
fn all_caught_up<'a>(main: &Line, nodes: impl Iterator<Item = &'a NodeId>) -> bool {
    let last = main.last_log_index().unwrap_or(0);
    let replication = main.group().replication();
    let mut reached = nodes.map(|node| replication.get(node).copied().flatten());
    reached.all(|reached| reached.is_some_and(|at| at.index.saturating_add(LAG_MAX) >= last))
}

/// Proposes a membership command on this node only. It is never forwarded, so that a deposed
/// leader's outdated command cannot reach the new leader.
pub(crate) async fn propose(node: &Node, main: &Line, command: Command) -> Result<(), Error> {
    let proposal = Proposal::by_node(node.id(), domain::Command::Centre(command.clone()));
    let attempt = main
        .write(proposal.into(), Instant::now() + DEFAULT_TIMEOUT)
        .await;
    let (at, outcome) = attempt.into_result()?;
    tracing::debug!(%at, command = command.method(), result = %propose::outcome_name(&outcome), "proposed a membership step");
    Ok(())
}
