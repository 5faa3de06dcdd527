//! The leader reinstates the old primary under the standing order, once its nodes are back.

use std::collections::BTreeSet;

use consensus::{Node, Proposal};
use domain::topology::centre::nodes::Change;
use domain::topology::witness::{Command, reinstatement};
use domain::{CentreName, NodeId, State};
use tokio::time::{Duration, sleep};

use super::membership::assess_reinstatement;
use crate::convert::status::Refusal;

const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// Runs for as long as the node does. Every node times the old primary's return, so that each can
/// report it.
pub(super) async fn run(node: &Node) {
    let (mut last_fenced, mut last_refusal) = (BTreeSet::new(), String::new());
    loop {
        sleep(CHECK_EVERY).await;
        let (state, is_leader) = (node.main().state(), node.main().is_leader());
        let fenced = fenced_nodes(node, &state);
        // Counting the members reads the disk, so a follower does that only after a change.
        if is_leader || fenced != last_fenced {
            let is_back = !fenced.is_empty() && is_majority(node, &state, &fenced).await;
            node.monitor().note_old_primary(is_back);
            last_fenced = fenced;
        }
        let (back, now) = (node.monitor().old_primary_back_since(), node.time());
        let is_due = is_leader
            && back.is_some_and(|back| now.since(back) >= reinstatement::STEADY_MS)
            && reinstatement::authority(&state, now).is_ok();
        let Some(centre) = reinstatement::awaited(&state).filter(|_| is_due) else {
            continue;
        };
        let centre = centre.name.clone();
        if let Err(refusal) = Box::pin(reinstate(node, &state, centre)).await
            && let reason = refusal.message()
            && reason != last_refusal
        {
            last_refusal = reason;
            tracing::warn!(reason = last_refusal, "no automatic reinstatement");
        }
        sleep(RETRY_AFTER).await;
    }
}

/// The retired nodes of a primary that awaits its reinstatement.
fn retired_nodes(state: &State) -> Vec<NodeId> {
    let (Some(old), Some(centres)) = (reinstatement::awaited(state), state.centres()) else {
        return Vec::new();
    };
    let retired = centres.retired.iter();
    let own = retired.filter(|(_, was)| was.centre == old.name);
    own.map(|(id, _)| *id).collect()
}

fn fenced_nodes(node: &Node, state: &State) -> BTreeSet<NodeId> {
    let is_fenced = |id: &NodeId| {
        let report = node.monitor().recent_report(*id);
        report.is_some_and(|one| one.fenced)
    };
    retired_nodes(state).into_iter().filter(is_fenced).collect()
}

/// Whether `fenced` has most of the nodes that the old primary had at the promotion.
async fn is_majority(node: &Node, state: &State, fenced: &BTreeSet<NodeId>) -> bool {
    let (mut members, mut back) = (0, 0);
    for id in retired_nodes(state) {
        if !node
            .dropped_tails()
            .was_removed_before(id, state.header().epoch)
            .await
        {
            members += 1;
            back += usize::from(fenced.contains(&id));
        }
    }
    back > members / 2
}

async fn reinstate(node: &Node, state: &State, centre: CentreName) -> Result<(), Refusal> {
    let mut plan = assess_reinstatement(node, state, &centre, &BTreeSet::new(), 1).await?;
    // Reinstatement wipes the old nodes. Leave it to operators unless it is proved that the dropped
    // entries hold no acknowledged write.
    if plan.acknowledged != Some(false) {
        return Ok(());
    }
    // The standing order covers only machines that the main line knows.
    let retired = node.centres().retired;
    plan.add
        .retain(|new| retired.keys().any(|old| old.slot() == new.id.slot()));
    tracing::warn!(%centre, "reinstating the old primary under the standing order");
    let command = Command::Reinstate(Box::new(Change {
        centre,
        add: plan.add,
        remove: BTreeSet::new(),
        tail: Some(Box::new(plan.found.tail)),
        moved: None,
    }));
    let proposal = Proposal::by_node(node.id(), domain::Command::Witness(Box::new(command)));
    node.main().propose(proposal).await?;
    Ok(())
}
