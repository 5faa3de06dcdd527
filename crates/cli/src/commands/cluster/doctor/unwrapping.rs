//! Has every node with a wrapped key file unwrap it now, and checks how the file is wrapped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use proto::operator::v1::{KeyWrapping, NodeStatus, TestKeyUnwrapRequest};
use tonic::{Request, Status};

use super::{Check, Level, NodeProbe};
use crate::commands::cluster::format::listed;
use crate::exit::Failure;
use crate::operator::read_response;

const NAME: &str = "key wraps";
/// Longer than a node waits for its key source.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns no checks if every key file is plain. The flag is set if a result differs from the
/// node's status, which is then outdated.
pub(super) async fn check(found: &[NodeProbe<'_>]) -> (Vec<Check>, bool) {
    let (mut checks, mut nodes, mut is_outdated) = (Vec::new(), Vec::new(), false);
    let reached = found
        .iter()
        .filter_map(|probe| Some((probe, probe.itself()?)));
    let tests = reached.map(|(probe, node)| async move { (node, test(probe, node).await) });
    for (node, result) in join_all(tests).await {
        match result {
            Ok(key_wrapping) => {
                is_outdated |= key_wrapping != node.key_wrapping;
                nodes.push(NodeStatus {
                    key_wrapping,
                    ..node.clone()
                });
            }
            Err(mut failure) => {
                failure.what = format!("node {}: {}", node.node_id, failure.what);
                checks.push(Check::not_run(NAME, &failure));
            }
        }
    }
    checks.extend(assess(&nodes));
    (checks, is_outdated)
}

async fn test(probe: &NodeProbe<'_>, node: &NodeStatus) -> Result<Option<KeyWrapping>, Failure> {
    if node.key_wrapping.is_none() {
        return Ok(None);
    }
    let mut client = probe.client.cluster();
    let call = client.test_key_unwrap(Request::new(TestKeyUnwrapRequest {}));
    let response = tokio::time::timeout(TEST_TIMEOUT, call).await;
    let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out")));
    Ok(read_response(response)?.key_wrapping)
}

/// Checks the arrangement of the wraps. The nodes report a failed unwrap themselves.
fn assess(nodes: &[NodeStatus]) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut working: BTreeMap<(&str, &str), Vec<u64>> = BTreeMap::new();
    let (mut plain, mut without_recovery) = (Vec::new(), Vec::new());
    for node in nodes {
        match &node.key_wrapping {
            None => plain.push(node.node_id),
            Some(found) if found.problem.is_empty() => {
                let group = (node.centre.as_str(), found.wrap.as_str());
                working.entry(group).or_default().push(node.node_id);
                without_recovery.extend((!found.has_recovery_wrap).then_some(node.node_id));
            }
            Some(_) => {}
        }
    }
    for ((centre, wrap), ids) in &working {
        let found = format!("{centre}: wrap {wrap} opens at node {}", listed(ids));
        checks.push(Check::ok(NAME, found));
    }
    let mut warn = |found: String, next: &str| {
        checks.push(Check::problem(Level::Warning, NAME, found, next));
    };
    if !plain.is_empty() && plain.len() < nodes.len() {
        let found = format!("node {}: the key file is not wrapped", listed(plain));
        warn(found, "copy the wrapped key file from another node");
    }
    if !without_recovery.is_empty() {
        let ids = listed(without_recovery);
        let found = format!("node {ids}: the key file has no wrap for offline recovery");
        let next =
            "add one with tidemark key wrap --with file:PATH, and copy the file to every node";
        warn(found, next);
    }
    let (centres, wraps): (BTreeSet<&str>, BTreeSet<&str>) = working.into_keys().unzip();
    if centres.len() > 1 && wraps.len() == 1 {
        let found = format!("both centres depend on wrap {}", listed(wraps));
        let next = "add a wrap for each centre with tidemark key wrap, under the centre's name";
        warn(found, next);
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 is in the east. An empty `wrap` means a plain file.
    fn node(node_id: u64, wrap: &str, change: fn(&mut KeyWrapping)) -> NodeStatus {
        let mut wrapping = KeyWrapping {
            wrap: wrap.to_owned(),
            has_recovery_wrap: true,
            ..KeyWrapping::default()
        };
        change(&mut wrapping);
        NodeStatus {
            node_id,
            centre: if node_id == 1 { "east" } else { "west" }.to_owned(),
            reachable: true,
            key_wrapping: (!wrap.is_empty()).then_some(wrapping),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn plain_files_add_no_check_and_wrapped_ones_are_reported_by_centre() {
        assert_eq!(assess(&[node(1, "", |_| ()), node(2, "", |_| ())]), []);
        let expected = [
            Check::ok(NAME, "east: wrap a opens at node 1"),
            Check::ok(NAME, "west: wrap b opens at node 2, 3"),
        ];
        let nodes = [(1, "a"), (2, "b"), (3, "b")].map(|(id, wrap)| node(id, wrap, |_| ()));
        assert_eq!(assess(&nodes), expected);
    }

    #[test]
    fn each_weak_arrangement_of_wraps_is_one_finding() {
        let unrecoverable = node(2, "b", |it| it.has_recovery_wrap = false);
        for (west, level, words) in [
            (
                unrecoverable,
                Level::Warning,
                "no wrap for offline recovery",
            ),
            (node(2, "", |_| ()), Level::Warning, "is not wrapped"),
            (node(2, "a", |_| ()), Level::Warning, "depend on wrap a"),
        ] {
            let mut checks = assess(&[node(1, "a", |_| ()), west]);
            checks.retain(|check| check.level != Level::Ok);
            assert_eq!(checks.len(), 1, "{checks:?}");
            assert_eq!(checks[0].level, level, "{checks:?}");
            assert!(checks[0].found.contains(words), "{checks:?}");
        }
    }
}
