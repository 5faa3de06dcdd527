//! Selects the nodes for `audit verify --all-nodes`: the members that are up to date.
//!
//! A stale node's trail is a valid chain that ends early, so verifying it proves too little.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use proto::operator::v1::GetStatusResponse;
use tokio::time::{Instant, sleep, timeout};

use crate::exit::Failure;
use crate::operator::{Operator, slot};
use crate::render::Output;

/// How long a node may take to apply what another node had applied when the command began. It is
/// also the wait for a node that may have been removed.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The epoch and the index of the last applied entry, for each line that is compared.
type Positions = BTreeMap<String, (u64, u64)>;

/// Returns the node's position on the main line, and on the branch of the session `line`.
fn positions(status: &GetStatusResponse, line: &str) -> Positions {
    let lines = status.lines.iter().filter_map(|one| {
        let reference = one.line.as_ref()?;
        let name = reference.line.split('/').nth(1).unwrap_or(&reference.line);
        let index = one.applied_log_id.map_or(0, |applied| applied.index);
        (name == "main" || name == line).then(|| (name.to_owned(), (reference.epoch, index)))
    });
    lines.collect()
}

/// Returns the nodes to verify, and the failure of each member that is stale or does not respond.
pub(super) async fn select(
    mut nodes: Vec<Operator>,
    line: &str,
    output: Output,
) -> (Vec<Operator>, Vec<(u64, Failure)>) {
    let calls = nodes
        .iter()
        .map(|node| timeout(CATCH_UP_MAX, node.status()));
    let statuses: Vec<_> = join_all(calls)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect();
    keep_members(&mut nodes, &statuses, output);
    let mut wanted = Positions::new();
    // Each node has its own record of reads, which cannot lag.
    let compared = statuses.iter().filter(|_| line != "reads");
    for (name, position) in compared.flat_map(|status| positions(status, line)) {
        let highest = wanted.entry(name).or_default();
        *highest = position.max(*highest);
    }
    let results = join_all(nodes.iter().map(|node| catch_up(node, line, &wanted))).await;
    let (mut current, mut unread) = (Vec::new(), Vec::new());
    for (node, result) in nodes.into_iter().zip(results) {
        match result {
            Ok(()) => current.push(node),
            Err(failure) => unread.push((node.node(), failure)),
        }
    }
    (current, unread)
}

/// Whether the status shows that the node is no member: it is not listed, or is the fenced sender.
fn excludes(status: &GetStatusResponse, node: u64) -> bool {
    let is_fenced = slot(status.node_id) == slot(node) && !status.promoted_centre.is_empty();
    let mut listed = status.nodes.iter();
    is_fenced || listed.all(|one| slot(one.node_id) != slot(node))
}

/// Whether the most up-to-date node excludes the node. A second one must agree, if there is one, so
/// that a tampered node cannot have the others skipped.
fn has_left(node: u64, latest: &GetStatusResponse, statuses: &[GetStatusResponse]) -> bool {
    let agreeing = statuses.iter().filter(|status| excludes(status, node));
    excludes(latest, node) && agreeing.count() >= statuses.len().min(2)
}

/// Drops the profile's nodes that are no members, and notes every difference.
fn keep_members(nodes: &mut Vec<Operator>, statuses: &[GetStatusResponse], output: Output) {
    let latest = statuses.iter().max_by_key(|one| positions(one, "main"));
    let Some(latest) = latest else {
        return;
    };
    let is_gone = |node: &Operator| has_left(node.node(), latest, statuses);
    // A removed node that is selected with `--node` is still verified.
    if nodes.iter().all(is_gone) {
        return;
    }
    for node in nodes.extract_if(.., |node| is_gone(node)) {
        output.note(&format!("skipped node {}: it is not a member", node.node()));
    }
    for member in latest.nodes.iter().map(|one| slot(one.node_id)) {
        if nodes.iter().all(|node| slot(node.node()) != member) {
            output.note(&format!(
                "warning: node {member} is not verified, because the profile or --node leaves it out"
            ));
        }
    }
}

/// Waits until the node has applied the `wanted` entries on the lines that it runs.
async fn catch_up(node: &Operator, line: &str, wanted: &Positions) -> Result<(), Failure> {
    let deadline = Instant::now() + CATCH_UP_MAX;
    loop {
        let status = timeout(node.timeout(), node.status()).await;
        let status = status.map_err(|_| Failure::pre_check("no response in time"))??;
        let behind = positions(&status, line)
            .into_iter()
            .find_map(|(name, own)| {
                let ahead = *wanted.get(&name).filter(|ahead| own < **ahead)?;
                Some((name, own, ahead))
            });
        let Some((name, own, ahead)) = behind else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            let what = format!(
                "stale: it has {name} up to entry {} of epoch {}, and another node up to entry {} \
                 of epoch {}",
                own.1, own.0, ahead.1, ahead.0
            );
            return Err(Failure::pre_check(what).next(format!(
                "find the cause with tidemark status; to verify the records that it has, run \
                 tidemark audit verify --node {}",
                node.node()
            )));
        }
        sleep(POLL_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::NodeStatus;

    use super::*;

    fn status(node_id: u64, members: &[u64]) -> GetStatusResponse {
        let member = |node_id: &u64| NodeStatus {
            node_id: *node_id,
            ..NodeStatus::default()
        };
        GetStatusResponse {
            node_id,
            nodes: members.iter().map(member).collect(),
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn one_node_alone_cannot_have_another_skipped() {
        let mut all = [status(1, &[1]), status(2, &[1, 2, 3])];
        assert!(!has_left(2, &all[0], &all));
        assert!(!has_left(3, &all[0], &all));
        assert!(has_left(4, &all[0], &all));
        all[1].promoted_centre = "west".to_owned();
        assert!(has_left(2, &all[0], &all));
    }
}
