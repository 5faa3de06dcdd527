//! `centre reinstate`: adds a former primary back as the secondary. Its lost writes are listed and
//! archived before anything is wiped.

use std::time::{Duration, Instant};

use proto::operator::v1::{
    AssessReinstatementRequest, CentreRole, CentreStatus, ChangeWitnessRequest, NodeStatus,
    WitnessAction,
};

use super::args::Reinstate;
use crate::commands::cluster::format::listed;
use crate::commands::cluster::node;
use crate::commands::sessions::session::held;
use crate::commands::{already, confirmed, would};
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, protection, read_response};
use crate::poll::Poller;
use crate::render::Output;
use crate::render::refusal::malformed;

/// How long the nodes may take to catch up.
const BACK_MAX: Duration = Duration::from_secs(120);
/// A node that lags by at most this many entries has caught up.
const LAG_MAX: u64 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reinstates the centre, and waits for its nodes.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Reinstate, output: Output) -> Result<(), Failure> {
    let operator = Operator::connect(&flags.connection).await?;
    let status = operator.status().await?;
    output.note(&super::topology(&status));
    if flags.pause {
        let is_named =
            |one: &CentreStatus| one.centre == flags.centre && one.role() != CentreRole::Primary;
        if !status.centres.iter().any(is_named) {
            let what = format!(
                "{} is not the former primary; nothing was changed",
                flags.centre
            );
            return Err(Failure::pre_check(what).next("tidemark status"));
        }
        return already(&flags.change, pause(&operator, flags, output).await, output);
    }
    let message = AssessReinstatementRequest {
        centre: flags.centre.clone(),
        dead_node_ids: flags.name_dead.clone(),
    };
    let found = read_response(
        operator
            .nodes()
            .assess_reinstatement(operator.request(message, flags.change.reason.as_deref()))
            .await,
    )?;
    for (node, why) in &found.problems {
        output.note(&format!("node {node} could not be read: {why}"));
    }
    let kept = listed(&found.kept_node_ids);
    super::dropped::report(&operator, &found, flags.out.as_deref(), output).await?;
    if found.record_count == 0 {
        output.note("no writes were lost: the main line has everything that the old primary had");
    } else {
        output.note(&format!(
            "{} audit records are not on the main line; nodes {kept} archive them as {}",
            found.record_count, found.line
        ));
    }
    let change = found.change.ok_or_else(|| malformed("membership change"))?;
    let lost = change.tail.as_ref().map(|tail| tail.lost_node_ids.clone());
    let lost = lost.unwrap_or_default();
    if !lost.is_empty() {
        output.note(&format!(
            "the list may be incomplete: writes held only by node {} cannot be listed",
            listed(&lost)
        ));
    }
    match found.acknowledged.filter(|_| found.record_count > 0) {
        Some(true) => {
            output.note("the old primary had acknowledged writes in this list; they are lost")
        }
        Some(false) => {
            output.note("no acknowledged write was lost: no caller was told that these succeeded")
        }
        None => {}
    }
    for node in &found.removed_node_ids {
        output.note(&format!(
            "the promotion dropped the removal of node {node}, so it is still trusted: unless operators waived that, run tidemark node remove {node}"
        ));
    }
    let rejoining: Vec<u64> = change.add.iter().map(|node| node.node_id).collect();
    if !flags.change.dry_run {
        let question = format!(
            "All data on the nodes of {} will be wiped, except their audit trails.",
            flags.centre
        );
        confirmed(&flags.confirm, &flags.centre, &question, output)?;
    }
    let began = Instant::now();
    let is_approved = node::change::submit(&operator, change, &flags.change, output).await?;
    held::note_unsettled(&operator, output).await;
    if is_approved {
        wait_for_catch_up(&operator, &rejoining, began, output).await?;
        output.note(&format!(
            "done: {} is reinstated as the secondary",
            flags.centre
        ));
        protection::wait_for_recovery(&operator).await;
        output.note(&super::topology(&operator.status().await?));
        output.note(super::report::HINT);
        if !lost.is_empty() {
            let what = format!(
                "done: reinstated, but any writes held only by node {} are lost, and are not in this list",
                listed(&lost)
            );
            return Err(Failure::new(Exit::Loss, what).next(
                "ask participants to check their recent changes; see docs/runbooks/rebuild.md",
            ));
        }
    }
    Ok(())
}

async fn pause(operator: &Operator, flags: &Reinstate, output: Output) -> Result<(), Failure> {
    let message = ChangeWitnessRequest {
        action: WitnessAction::PauseReinstatement.into(),
        reason: flags.change.required_reason()?,
        ..Default::default()
    };
    operator.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        return would(output, "pause the automatic reinstatement");
    }
    let document = serde_json::json!({"centre": flags.centre, "paused": true});
    output.data(&document, || {
        format!(
            "{} keeps its data until two operators reinstate it",
            flags.centre
        )
    })
}

/// How far a node has applied its main line: the epoch, and the index.
fn applied(node: &NodeStatus) -> Option<(u64, u64)> {
    node.lines.iter().find_map(|line| {
        let main = line
            .line
            .as_ref()
            .filter(|reference| reference.line == "main")?;
        Some((main.epoch, line.applied_log_id?.index))
    })
}

/// Counts the given nodes that are reachable and have caught up with the newest main line. A node
/// that is not wiped yet is reachable too, but reports its old epoch.
fn following(nodes: &[NodeStatus], rejoining: &[u64]) -> usize {
    let last = nodes.iter().filter_map(applied).max().unwrap_or_default();
    let reachable = nodes
        .iter()
        .filter(|node| node.reachable && rejoining.contains(&node.node_id));
    reachable
        .filter_map(applied)
        .filter(|(epoch, index)| (*epoch, index.saturating_add(LAG_MAX)) >= last)
        .count()
}

/// Waits until all the given nodes have caught up with the main line.
async fn wait_for_catch_up(
    operator: &Operator,
    rejoining: &[u64],
    began: Instant,
    output: Output,
) -> Result<(), Failure> {
    let bar = crate::render::progress::items("nodes that have caught up", 0);
    bar.set_length(rejoining.len() as u64);
    let mut poller = Poller::new(BACK_MAX, POLL_INTERVAL);
    while poller.tick().await {
        // The connected node may be briefly unavailable during the membership change.
        if let Ok(status) = operator.status().await {
            let count = following(&status.nodes, rejoining);
            bar.set_position(count as u64);
            if count == rejoining.len() {
                bar.finish_and_clear();
                output.note(&format!(
                    "{count} of {count} nodes are back, {:.1} s after the approval",
                    began.elapsed().as_secs_f64()
                ));
                return Ok(());
            }
        }
    }
    Err(Failure::new(
        Exit::Unknown,
        "the reinstatement is approved, but some nodes have not caught up yet",
    )
    .next("start any stopped nodes, then run tidemark status --watch"))
}

#[cfg(test)]
mod tests {
    use proto::line::v1::{LineReference, LogId};
    use proto::operator::v1::LineStatus;

    use super::*;

    fn node(node_id: u64, epoch: u64, index: u64) -> NodeStatus {
        let main = LineStatus {
            line: Some(LineReference {
                line: "main".to_owned(),
                epoch,
                ..LineReference::default()
            }),
            applied_log_id: Some(LogId {
                index,
                ..LogId::default()
            }),
            ..LineStatus::default()
        };
        NodeStatus {
            node_id,
            reachable: true,
            lines: vec![main],
            ..NodeStatus::default()
        }
    }

    #[test]
    fn a_node_on_the_old_epoch_has_not_caught_up_even_with_a_longer_log() {
        let nodes = [
            node(4, 2, 500),
            node(1_001, 1, 9_000),
            node(1_002, 2, 490),
            node(1_003, 2, 7),
        ];
        let rejoining = [1_001, 1_002, 1_003].map(|id| following(&nodes, &[id]));
        assert_eq!(rejoining, [0, 1, 0]);
    }
}
