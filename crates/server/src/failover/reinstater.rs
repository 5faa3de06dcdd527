//! The leader reinstates the old primary under the standing order, once its nodes are back.

use std::collections::BTreeSet;

use consensus::{Node, Proposal};
use domain::topology::centre::nodes::Change;
use domain::topology::witness::{Command, reinstatement};
use domain::{CentreName, State, UnixMs};
use tokio::time::{Duration, sleep};

use super::membership::assess_reinstatement;
use crate::convert::status::Refusal;

const CHECK_EVERY: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// Runs for as long as the node does.
pub(super) async fn run(node: &Node) {
    let (mut back_since, mut last_refusal) = (None::<UnixMs>, String::new());
    loop {
        sleep(CHECK_EVERY).await;
        let (state, now) = (node.main().state(), node.time());
        let Some(centre) = returned(node, &state).await else {
            back_since = None;
            continue;
        };
        if now.since(*back_since.get_or_insert(now)) < reinstatement::STEADY_MS
            || reinstatement::authority(&state, now).is_err()
        {
            continue;
        }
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

/// Returns the old primary, if this node leads and a majority of the old nodes reports as fenced.
async fn returned(node: &Node, state: &State) -> Option<CentreName> {
    let centre = &reinstatement::awaited(state)
        .filter(|_| node.main().is_leader())?
        .name;
    let (mut members, mut fenced) = (0, 0);
    for (id, was) in &state.centres()?.retired {
        if was.centre == *centre
            && !node
                .dropped_tails()
                .was_removed_before(*id, state.header().epoch)
                .await
        {
            members += 1;
            fenced += usize::from(
                node.monitor()
                    .recent_report(*id)
                    .is_some_and(|one| one.fenced),
            );
        }
    }
    (fenced > members / 2).then(|| centre.clone())
}

async fn reinstate(node: &Node, state: &State, centre: CentreName) -> Result<(), Refusal> {
    let mut plan = assess_reinstatement(node, state, &centre, &BTreeSet::new(), 1).await?;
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
