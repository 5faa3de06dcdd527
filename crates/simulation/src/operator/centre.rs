//! Operators switch over, replace nodes and change the replication policy.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::Node;
use consensus::simulated::dice;
use domain::access::policy::Policy;
use domain::topology::centre::nodes::Change;
use domain::topology::centre::{Centres, Command};
use domain::topology::cluster;
use domain::topology::protection::Mode;
use domain::{NodeId, State};
use proto::operator::v1::SwitchoverRequest;
use server::edge::Edge;
use server::failover::membership;

use super::{ActionResult, failed, propose_as_both, refused, request, request_id};
use crate::founding::request_life_ms;

/// Operators stop waiting for a switchover early, so that other operations can overlap with it.
const SWITCHOVER_WAIT: Duration = Duration::from_secs(1);

/// Requests a switchover to the secondary.
pub(super) async fn switch(edge: &Edge, state: &State) -> ActionResult {
    let secondary = state
        .centres()
        .and_then(|centres| centres.secondary.as_ref());
    let Some(to) = secondary.map(|secondary| secondary.name.clone()) else {
        return Ok(None);
    };
    let body = SwitchoverRequest {
        request_id: request_id(edge),
        centre: to.to_string(),
        reason: "chance".to_owned(),
    };
    let call = request(edge, body)?;
    match tokio::time::timeout(SWITCHOVER_WAIT, call).await {
        Ok(response) => response.map(|_| Some("switched over")).map_err(failed),
        Err(_) => Ok(Some("stopped waiting for a switchover")),
    }
}

/// Picks at random the replication mode, the timeout after which replication degrades, and the time
/// for which request ids are remembered.
pub(super) async fn set_policy(node: &Node, state: &State) -> ActionResult {
    let protection = match dice::below(4) {
        0 => Mode::Async,
        1 | 2 => Mode::Sync,
        _ => Mode::Strict,
    };
    let policy = Policy {
        protection,
        degrade_after_ms: 1_000 * dice::between(2, 4),
        request_life_ms: request_life_ms(),
        ..state.policy().clone()
    };
    if policy == *state.policy() {
        return Ok(None);
    }
    let command = domain::Command::SetPolicy { policy, seen: None };
    propose_as_both(node, &command).await?;
    Ok(Some(match protection {
        Mode::Async => "asked for async",
        Mode::Sync => "asked for sync",
        Mode::Strict => "asked for strict",
    }))
}

/// Replaces a random node of either centre. If it is running, it wipes its data and rejoins.
pub(super) async fn replace_any(node: &Node, state: &State) -> ActionResult {
    let centres = state.centres().into_iter().flat_map(Centres::all);
    let nodes = centres.flat_map(|centre| &centre.nodes);
    let nodes: Vec<NodeId> = nodes.map(|node| node.id).collect();
    let drawn = usize::try_from(dice::below(nodes.len() as u64)).unwrap_or(0);
    match nodes.get(drawn) {
        Some(old_id) => replace(node, *old_id).await,
        None => Ok(None),
    }
}

/// Replaces a node with a new one at the same address, under a new id, while service continues.
pub(super) async fn replace(node: &Node, old_id: NodeId) -> ActionResult {
    let main = node.main();
    let state = main.read_state().await.map_err(|error| error.to_string())?;
    let Some(centres) = state.centres() else {
        return Ok(None);
    };
    let (Some(centre), Some(old_node)) = (centres.of_node(old_id), centres.node_in_slot(old_id))
    else {
        return Ok(None);
    };
    let new_node = cluster::Node {
        id: centres.next_id_in_slot(old_id),
        address: old_node.address.clone(),
    };
    let change = Change {
        centre: centre.name.clone(),
        add: vec![new_node],
        remove: BTreeSet::from([old_id]),
        tail: None,
        moved: None,
    };
    membership::check_quorum(node, &state, &change).map_err(refused)?;
    Box::pin(membership::hold_removals(node, &state, &change))
        .await
        .map_err(refused)?;
    let (change, reason) = (Box::new(change), "chance".to_owned());
    let command = domain::Command::Centre(Command::ChangeNodes { change, reason });
    propose_as_both(node, &command).await?;
    Ok(Some("replaced a node"))
}
