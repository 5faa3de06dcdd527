//! Chooses the node whose status is shown, and joins the other nodes' views with it.

use std::time::Duration;

use futures::future::join_all;
use proto::health::views::{joined_request, staleness};
use proto::operator::v1::{GetStatusRequest, GetStatusResponse, Verdict};
use tokio::time::timeout;

use crate::exit::Failure;
use crate::operator::{Operator, read_response};

/// How long the comparison waits for a silent node.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

/// The request for a status that a person will read.
pub(crate) fn report_request() -> GetStatusRequest {
    GetStatusRequest {
        name_accounts: true,
        ..GetStatusRequest::default()
    }
}

async fn report(node: &Operator) -> Result<GetStatusResponse, Failure> {
    let request = node.request(report_request(), None);
    read_response(node.cluster().get_status(request).await)
}

/// Returns the most current status of these nodes. Unless the first that responds finds all well,
/// the others are called too.
pub(super) async fn current_status(nodes: Vec<Operator>) -> Result<GetStatusResponse, Failure> {
    let mut first = Operator::first(nodes.clone()).await?;
    let mut response = report(&first).await;
    if response.is_err() {
        // That node may just have stopped.
        first = Operator::first(nodes.clone()).await?;
        response = report(&first).await;
    }
    let status = response?;
    if status.verdict() == Verdict::Ok {
        return Ok(status);
    }
    let others = nodes.iter().filter(|node| node.node() != first.node());
    let calls = others.map(|node| async move {
        let response = timeout(COMPARISON_TIMEOUT, report(node)).await;
        Some((node, response.ok()?.ok()?))
    });
    let responses = Vec::from_iter(join_all(calls).await.into_iter().flatten());
    let others = responses.iter().map(|(node, status)| (*node, status));
    let all = Vec::from_iter([(&first, &status)].into_iter().chain(others));
    let best = all
        .iter()
        .copied()
        .min_by_key(|(_, status)| staleness(status));
    let (node, chosen) = best.unwrap_or((&first, &status));
    let statuses = Vec::from_iter(all.iter().map(|(_, status)| *status));
    Ok(joined(node, chosen, &statuses).await)
}

/// Returns the node's status with the views in `all`, or its own view if it needs or takes no other.
pub(crate) async fn joined(
    node: &Operator,
    own: &GetStatusResponse,
    all: &[&GetStatusResponse],
) -> GetStatusResponse {
    let Some(message) = joined_request(own, all.iter().copied()) else {
        return own.clone();
    };
    let mut client = node.cluster();
    let response = timeout(
        COMPARISON_TIMEOUT,
        client.get_status(node.request(message, None)),
    )
    .await;
    let status = response
        .ok()
        .and_then(|response| read_response(response).ok());
    status.unwrap_or_else(|| own.clone())
}
