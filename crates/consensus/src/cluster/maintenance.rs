//! Background upkeep of a node: bootstraps the cluster, adds learners, fills gaps in audit trails,
//! and tells the lines whether this node's clock agrees with its peers'.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::topology::cluster;
use domain::{Command, NodeId};
use tokio::sync::watch;

use crate::cluster::Node;
use crate::cluster::failover::dropped::{added, removals};
use crate::cluster::failover::promotion;
use crate::cluster::membership::{self, join, rollback, switchover, upgrade};
use crate::replication::line::{Error, propose};
use crate::replication::{Line, Proposal};
use crate::runtime::clock::ClockVerdict;
use crate::storage::FIRST_EPOCH;

/// How often the tasks check for work when no event wakes them.
const POLL_EVERY: Duration = Duration::from_millis(500);

/// Tells the running lines whether this node's clock agrees with its peers', after each comparison.
pub(crate) async fn follow_clock(node: Node, mut verdict: watch::Receiver<ClockVerdict>) {
    while verdict.changed().await.is_ok() {
        let ok = verdict.borrow_and_update().is_good();
        // A good clock enables elections, so first make sure that the peers' reports do not show
        // this data folder to be an older copy.
        let ok = ok && rollback::detect(&node).is_none();
        for line in node.running_lines() {
            // Report a bad clock every time, so that a leader that failed to hand over tries again.
            if !ok || !line.clock_was_ok() {
                line.set_clock_ok(ok);
            }
        }
    }
}

/// Background task that updates the peer directory, records which nodes have held log entries, and
/// measures replication lag. If operators have replaced this node, it marks the data folder for
/// wiping and ends.
pub(crate) async fn maintain_membership(node: Node) {
    let mut status_changes = node.monitor().statuses().watch();
    loop {
        node.membership()
            .follow_centres(added::reported(&node).await);
        node.monitor().update_lags();
        if let Err(error) = node.membership().record_seen().await {
            tracing::warn!(%error, "cannot save the list of nodes that have held log entries");
        }
        if let Some(new_id) = node.membership().reported_replacement() {
            tracing::warn!(own = %node.id(), %new_id, "this node was replaced; wiping its data to rejoin under the new id");
            match node.membership().begin_wipe().await {
                Ok(()) => {
                    node.membership().replacement_id.send_replace(Some(new_id));
                    return;
                }
                Err(error) => tracing::error!(%error, "cannot mark the data folder for wiping"),
            }
        }
        let _elapsed = tokio::time::timeout(POLL_EVERY, status_changes.changed()).await;
    }
}

/// Background task that runs the upkeep steps of the main line. Dropped records are read
/// beside them, because that can take long.
pub(crate) async fn maintain_main_line(node: Node) {
    let rounds = Box::pin(run_rounds(node.clone()));
    let missed = Box::pin(added::fetch_missed_order(&node));
    let introduction = Box::pin(added::introduce(&node));
    futures::future::join4(rounds, removals::follow(&node), missed, introduction).await;
}

async fn run_rounds(node: Node) {
    loop {
        let main = node.main();
        if let Err(error) = main.running() {
            tracing::warn!(%error, "the main line has stopped on this node");
            tokio::select! {
                biased;
                () = node.wait_for_new_main(&main) => {}
                () = complete_trail(&node, &main) => node.wait_for_new_main(&main).await,
            }
            continue;
        }
        if let Err(error) = round(&node, &main).await {
            tracing::debug!(%error, "background step failed; retrying");
        }
        let _elapsed = tokio::time::timeout(POLL_EVERY, main.changed()).await;
    }
}

/// Fills the gaps of a line that stopped soon after it installed a snapshot. A reinstatement may
/// read the dropped records from this node.
async fn complete_trail(node: &Node, stopped: &Line) {
    while let Err(error) = node.audit().fill_audit(stopped).await {
        tracing::debug!(%error, "audit records of the stopped main line are missing on this node");
        tokio::time::sleep(POLL_EVERY).await;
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
        && let Some(voters) = initial_voters(node, main)
    {
        main.group().initialize(&voters).await?;
    }
    if !main.is_leader() {
        return Ok(());
    }
    if main.state().founding().is_none() {
        // The bootstrap entry is acknowledged only once the secondary has it, so add learners
        // first.
        add_learners(node, main).await?;
        bootstrap(node, main).await?;
    }
    promotion::propose_first_entry(node, main).await?;
    // Below the floor the line serves nobody, so no step that waits for another node comes before
    // this one. Nor must its failure hold those steps up.
    let raised = upgrade::raise(node, main).await;
    promotion::send_order_to_late_nodes(node, main).await;
    add_learners(node, main).await?;
    switchover::drive(node, main).await?;
    membership::complete_change(node, main).await?;
    raised
}

/// Adds every registered node that is not in the Raft group as a learner.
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

/// The initial voters, if this node may initialise the Raft group. In the first epoch, only the
/// primary's first node may. After a promotion, any new voter may, as all use the same set.
fn initial_voters(node: &Node, main: &Line) -> Option<BTreeSet<NodeId>> {
    if main.reference().epoch > FIRST_EPOCH {
        return promotion::initial_voters(node, main);
    }
    if join::bootstrap_node(node.founding()) != Some(node.id()) {
        return None;
    }
    if peer_has_log(node) {
        tracing::error!("{}", join::lost_disk_message(node.id()));
        return None;
    }
    Some(node.founding().primary.nodes.iter().map(|n| n.id).collect())
}

/// Whether another node already has a log. If so, this node has lost its data folder, and must not
/// initialise a second Raft group for the same line.
fn peer_has_log(node: &Node) -> bool {
    let reports = node.monitor().reports().into_iter();
    reports
        .flat_map(|status| status.lines)
        .any(|line| line.term > 0 || line.applied.is_some())
}

/// Proposes the cluster's bootstrap entry. The line's first leader does this.
async fn bootstrap(node: &Node, main: &Line) -> Result<(), Error> {
    if main.state().founding().is_some() {
        return Ok(());
    }
    // Apply the committed log first, because it may already contain the bootstrap entry.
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
