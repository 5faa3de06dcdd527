//! Has every node with a wrapped key file unwrap it now. The nodes assess the results.

use std::time::Duration;

use futures::future::join_all;
use proto::operator::v1::{KeyWrapping, NodeStatus, TestKeyUnwrapRequest};
use tonic::{Request, Status};

use super::{Check, NodeProbe};
use crate::exit::Failure;
use crate::operator::read_response;

const NAME: &str = "key wraps";
/// Longer than a node waits for its key source.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a check for each test that did not run. The flag is set if a result differs from the
/// node's status, which is then outdated.
pub(super) async fn check(found: &[NodeProbe<'_>]) -> (Vec<Check>, bool) {
    let (mut checks, mut is_outdated) = (Vec::new(), false);
    let reached = found
        .iter()
        .filter_map(|probe| Some((probe, probe.itself()?)));
    let tests = reached.map(|(probe, node)| async move { (node, test(probe, node).await) });
    for (node, result) in join_all(tests).await {
        match result {
            Ok(key_wrapping) => is_outdated |= key_wrapping != node.key_wrapping,
            Err(mut failure) => {
                failure.what = format!("node {}: {}", node.node_id, failure.what);
                checks.push(Check::not_run(NAME, &failure));
            }
        }
    }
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
