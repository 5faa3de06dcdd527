//! Background upkeep of a node: bootstraps the cluster, adds learners, fills gaps in audit trails,
//! and applies the result of the clock check.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::topology::cluster;
use domain::{Command, NodeId};
use tokio::sync::watch;

use crate::cluster::Node;
use crate::cluster::failover::promotion;
use crate::cluster::membership::{self, join, rollback, switchover, upgrade};
use crate::replication::line::{Error, propose};
use crate::replication::{Line, Proposal};
use crate::runtime::clock::ClockVerdict;
use crate::storage::FIRST_EPOCH;

/// How often a node looks whether something is left to do, when nothing told it.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Tells the lines what became of the clock, for as long as it is watched.
pub(crate) async fn follow_clock(node: Node, mut verdict: watch::Receiver<ClockVerdict>) {
    while verdict.changed().await.is_ok() {
        let ok = verdict.borrow_and_update().is_good();
        // The first good verdict allows elections. The same poll shows a rollback, which must win.
        let ok = ok && rollback::detect(&node).is_none();
        for line in node.running_lines() {
            // Repeated with every comparison: a leader that found nobody tries again.
            if !ok || !line.clock_was_ok() {
                line.set_clock_ok(ok);
            }
        }
    }
}

/// Keeps the directory of nodes and the list of those that were seen true, sends canaries, and
/// gives this node's disk up when its place has got another id; for as long as the node runs.
pub(crate) async fn see_to_place(node: Node) {
    let mut heard = node.monitor().heard().watch();
    loop {
        node.membership().follow_centres();
        node.monitor().look_for_canaries();
        if let Err(error) = node.membership().note_seen().await {
            tracing::warn!(%error, "cannot save the list of nodes that have held log entries");
        }
        if let Some(life) = node.membership().another_life_heard() {
            tracing::warn!(own = %node.id(), new_id = %life, "this node was replaced; wiping its data to rejoin under the new id");
            match node.membership().begin_wipe().await {
                Ok(()) => {
                    node.membership().another_life.send_replace(Some(life));
                    return;
                }
                Err(error) => tracing::error!(%error, "cannot mark the data folder for wiping"),
            }
        }
        let _elapsed = tokio::time::timeout(LOOK_EVERY, heard.changed()).await;
    }
}

/// Sees to the main line, for as long as the node runs.
pub(crate) async fn see_to_main(node: Node) {
    loop {
        let main = node.main();
        if let Err(error) = main.running() {
            tracing::warn!(%error, "the main line has stopped on this node");
            node.another_main(&main).await;
            continue;
        }
        if let Err(error) = round(&node, &main).await {
            tracing::debug!(%error, "background step failed; retrying");
        }
        let _elapsed = tokio::time::timeout(LOOK_EVERY, main.changed()).await;
    }
}

async fn round(node: &Node, main: &Line) -> Result<(), Error> {
    for line in std::iter::once(main).chain(&node.branch()) {
        if let Err(error) = node.audit().fill_audit(line).await {
            tracing::debug!(line = %line.reference().line, %error, "audit records are missing on this node");
        }
    }
    if main.clock_is_ok()
        && !main.is_initialized().await?
        && let Some(voters) = founders(node, main)
    {
        main.group().initialize(&voters).await?;
    }
    if !main.is_leader() {
        return Ok(());
    }
    if main.state().founding().is_none() {
        // The founding is answered once the secondary has it.
        add_learners(node, main).await?;
        found(node, main).await?;
    }
    promotion::begin(node, main).await?;
    promotion::inform(node, main).await;
    add_learners(node, main).await?;
    switchover::drive(node, main).await?;
    membership::settle(node, main).await?;
    upgrade::raise(node, main).await
}

/// Lets every node of the centres receive the log.
async fn add_learners(node: &Node, main: &Line) -> Result<(), Error> {
    let members = main.group().membership();
    if members.joint {
        return Ok(());
    }
    for id in node.centres().all().flat_map(|centre| &centre.nodes) {
        if !members.voters.contains(&id.id) && !members.learners.contains(&id.id) {
            main.group().add_learner(id.id).await?;
            tracing::info!(node = %id.id, "added a learner");
        }
    }
    Ok(())
}

/// The nodes that form the line's group, if this node may form it. In the first epoch exactly one
/// does, the primary centre's first; later any that the certificate names, all with the same set.
fn founders(node: &Node, main: &Line) -> Option<BTreeSet<NodeId>> {
    if main.reference().epoch > FIRST_EPOCH {
        return promotion::founders(node, main);
    }
    if join::first(node.founding()) != Some(node.id()) {
        return None;
    }
    if heard_of_a_group(node) {
        tracing::error!("{}", join::lost_disk(node.id()));
        return None;
    }
    Some(node.founding().primary.nodes.iter().map(|n| n.id).collect())
}

/// Whether another node already has a log: then this node lost its folder, and must not form a
/// second group under the same name.
fn heard_of_a_group(node: &Node) -> bool {
    let others = node.peers().others().into_iter();
    others
        .filter_map(|other| node.monitor().heard().from(other.node))
        .flat_map(|(_, status)| status.lines)
        .any(|line| line.term > 0 || line.applied.is_some())
}

/// The first entry of all, by whichever node leads first.
async fn found(node: &Node, main: &Line) -> Result<(), Error> {
    if main.state().founding().is_some() {
        return Ok(());
    }
    // A state that lags behind the log may only look unfounded.
    main.read_index().await?;
    if main.state().founding().is_some() {
        return Ok(());
    }
    let outcome = main
        .propose(Proposal::by_node(
            node.id(),
            Command::Cluster(cluster::Command::Found(Box::new(node.founding().clone()))),
        ))
        .await?;
    tracing::info!(result = %propose::outcome_name(&outcome), "proposed the cluster's bootstrap record");
    Ok(())
}
