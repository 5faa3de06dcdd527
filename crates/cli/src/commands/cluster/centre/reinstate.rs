//! `centre reinstate`: an old primary comes back as the secondary. What it had and the main line
//! does not is shown, kept and told by name before anything is wiped.

use std::time::{Duration, Instant};

use proto::operator::v1::{AssessReinstatementRequest, NodeStatus};

use super::promote::listed;
use crate::commands::cluster::centre::args::Reinstate;
use crate::commands::cluster::node;
use crate::commands::confirmed;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, told};
use crate::render::Output;

/// How long the nodes may take to be back.
const BACK_MAX: Duration = Duration::from_secs(120);
/// Entries that a node may lack and count as back.
const LAG_MAX: u64 = 100;
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Brings the nodes back.
///
/// # Errors
/// What went wrong, with its exit code.
pub(super) async fn run(flags: &Reinstate, output: Output) -> Result<(), Failure> {
    let operator = Operator::connect(&flags.connection).await?;
    output.talk(&super::topology(&operator.status().await?));
    let message = AssessReinstatementRequest {
        centre: flags.centre.clone(),
        dead_node_ids: flags.name_dead.clone(),
    };
    let found = told(
        operator
            .nodes()
            .assess_reinstatement(operator.request(message, flags.change.reason.as_deref()))
            .await,
    )?;
    for (node, why) in &found.problems {
        output.talk(&format!("node {node} was not asked: {why}"));
    }
    let kept = found.kept_node_ids.iter().map(u64::to_string);
    let kept = kept.collect::<Vec<_>>().join(", ");
    super::dropped::tell(&operator, &found, flags.out.as_deref(), output).await?;
    if found.record_count == 0 {
        output.talk("the old primary has nothing that the main line does not have");
    } else {
        output.talk(&format!(
            "{} audit records are dropped, and kept apart by nodes {kept} as {}",
            found.record_count, found.line
        ));
    }
    let change = found
        .change
        .ok_or_else(|| Failure::internal("the node answers without a change"))?;
    let lost = change.tail.as_ref().map(|tail| tail.lost_node_ids.clone());
    let lost = lost.unwrap_or_default();
    if !lost.is_empty() {
        output.talk(&format!(
            "the list is not whole: what only node {} had answered is on none",
            listed(&lost)
        ));
    }
    let back: Vec<u64> = change.add.iter().map(|node| node.node_id).collect();
    if !flags.change.dry_run {
        let question = format!(
            "All that the nodes of {} have is wiped, all but their audit.",
            flags.centre
        );
        confirmed(&flags.confirm, &flags.centre, &question, output)?;
    }
    let began = Instant::now();
    if node::change::say_it(&operator, change, &flags.change, output).await? {
        await_back(&operator, &back, began, output).await?;
        output.talk(&super::topology(&operator.status().await?));
        if !lost.is_empty() {
            let what = format!(
                "done, without what only node {} had answered",
                listed(&lost)
            );
            return Err(Failure::new(Exit::Loss, what)
                .next("ask the people of the firms; docs/runbooks/rebuild.md says the rest"));
        }
    }
    Ok(())
}

/// How far a node has applied its main line: the epoch, and the index.
fn applied(node: &NodeStatus) -> Option<(u64, u64)> {
    node.lines.iter().find_map(|line| {
        let main = line.line.as_ref().filter(|of| of.line == "main")?;
        Some((main.epoch, line.applied_log_id?.index))
    })
}

/// How many of these nodes answer and have what the latest main line has. A machine that is not wiped
/// yet answers too, with the entries of its own line.
fn following(nodes: &[NodeStatus], back: &[u64]) -> usize {
    let last = nodes.iter().filter_map(applied).max().unwrap_or_default();
    let asked = nodes
        .iter()
        .filter(|node| node.reachable && back.contains(&node.node_id));
    asked
        .filter_map(applied)
        .filter(|(epoch, index)| (*epoch, index.saturating_add(LAG_MAX)) >= last)
        .count()
}

/// Waits until all of these nodes answer and have what the main line has.
async fn await_back(
    operator: &Operator,
    back: &[u64],
    began: Instant,
    output: Output,
) -> Result<(), Failure> {
    let mut told_of = 0;
    while began.elapsed() < BACK_MAX {
        // A node that asks may be asked away for a moment itself.
        if let Ok(status) = operator.status().await {
            let count = following(&status.nodes, back);
            if count == back.len() {
                output.talk(&format!(
                    "{count} of {count} nodes are back, {:.1} s after the approval",
                    began.elapsed().as_secs_f64()
                ));
                return Ok(());
            }
            if count > told_of {
                output.talk(&format!("{count} of {} nodes are back", back.len()));
                told_of = count;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(Failure::new(
        Exit::Unknown,
        "approved, and not all nodes are back yet: start those that have ended",
    )
    .next("tidemark status"))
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
    fn a_machine_that_still_has_the_old_line_is_not_back_however_long_that_is() {
        let nodes = [
            node(4, 2, 500),
            node(1_001, 1, 9_000),
            node(1_002, 2, 490),
            node(1_003, 2, 7),
        ];
        let back = [1_001, 1_002, 1_003].map(|id| following(&nodes, &[id]));
        assert_eq!(back, [0, 1, 0]);
    }
}
