//! Reads the status, the operators and the sessions from the most up-to-date node that responds.

use std::time::Duration;

use client::{Endpoint, Error, Pool, Timeouts, rpc};
use proto::health::views::{joined_request, staleness};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::registration_service_client::RegistrationServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    GetStatusRequest, GetStatusResponse, ListRegistrationsRequest, ListSessionsRequest, Session,
};
use tokio::task::JoinSet;
use tonic::Status;

/// Every page waits this long while a node is silent.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// A node waits up to a second for its leader before it returns local state.
const TIMEOUTS: Timeouts = Timeouts {
    call: Duration::from_secs(5),
    attempt: Duration::from_secs(3),
    pause: Duration::from_millis(200),
};
const PAGE_SIZE: i32 = 500;
const PAGES_MAX: usize = 10;

/// One node's view of the cluster.
pub(super) struct Snapshot {
    /// The visitor, as `operator/alice`.
    pub(super) operator: String,
    pub(super) status: GetStatusResponse,
    pub(super) sessions: Vec<Session>,
    /// The number of nodes that did not respond. Their peers take a few seconds to notice.
    pub(super) silent_nodes: usize,
}

impl Snapshot {
    /// The cluster's time zone.
    pub(super) fn zone(&self) -> jiff::tz::TimeZone {
        crate::web::format::zone(&self.status.time_zone)
    }

    /// Returns `None` unless `key` is the registered key of an active operator.
    pub(super) async fn fetch(nodes: &[Endpoint], key: &str) -> Result<Option<Self>, Error> {
        let ((endpoint, status), responses) = newest_status(nodes).await?;
        let node = Pool::new([endpoint]).with_timeouts(TIMEOUTS);
        let Some(operator) = find_operator(&node, key).await? else {
            return Ok(None);
        };
        Ok(Some(Self {
            operator,
            status,
            sessions: sessions(&node).await?,
            silent_nodes: nodes.len() - responses,
        }))
    }
}

/// Calls all nodes, because the first to respond may be cut off or belong to a fenced primary.
/// Returns the node with the newest records, the status that `tidemark status` would show, and the
/// number of responses.
pub(super) async fn newest_status(
    nodes: &[Endpoint],
) -> Result<((Endpoint, GetStatusResponse), usize), Error> {
    let mut calls = JoinSet::new();
    for endpoint in nodes.iter().cloned() {
        calls.spawn(tokio::time::timeout(STATUS_TIMEOUT, async move {
            let mut client = ClusterServiceClient::new(endpoint.channel.clone());
            let response = client.get_status(GetStatusRequest::default()).await;
            response.map(|status| (endpoint, status.into_inner()))
        }));
    }
    let mut responses = Vec::new();
    let mut error = Status::unavailable("no node responded");
    while let Some(call) = calls.join_next().await {
        match call {
            Ok(Ok(Ok(response))) => responses.push(response),
            Ok(Ok(Err(status))) => error = status,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    let count = responses.len();
    let newest = responses.iter().max_by_key(|(_, status)| freshness(status));
    let current = responses.iter().min_by_key(|(_, status)| staleness(status));
    let ((newest, _), (endpoint, own)) = newest.zip(current).ok_or(error)?;
    let mut status = own.clone();
    if let Some(request) = joined_request(own, responses.iter().map(|(_, status)| status)) {
        let mut client = ClusterServiceClient::new(endpoint.channel.clone());
        if let Ok(Ok(joined)) =
            tokio::time::timeout(STATUS_TIMEOUT, client.get_status(request)).await
        {
            status = joined.into_inner();
        }
    }
    Ok(((newest.clone(), status), count))
}

/// Orders responses by the main line's epoch and position. On a tie, the node that reaches more
/// nodes wins.
fn freshness(status: &GetStatusResponse) -> impl Ord + use<> {
    let main = status.lines.first();
    (
        status.promoted_centre.is_empty(),
        main.and_then(|main| Some(main.line.as_ref()?.epoch)),
        main.and_then(|main| Some(main.applied_log_id?.index)),
        status.nodes.iter().filter(|node| node.reachable).count(),
    )
}

async fn find_operator(node: &Pool, key: &str) -> Result<Option<String>, Error> {
    let mut message = ListRegistrationsRequest {
        page_size: PAGE_SIZE,
        page_token: String::new(),
        role: "operator".to_owned(),
        omit_retired: true,
    };
    for _ in 0..PAGES_MAX {
        let call = node.send(
            message.clone(),
            rpc!(RegistrationServiceClient::list_registrations),
        );
        let page = call.await?;
        let found = page
            .registrations
            .into_iter()
            .find(|operator| operator.key == key);
        if found.is_some() || page.next_page_token.is_empty() {
            return Ok(found.map(|operator| operator.caller));
        }
        message.page_token = page.next_page_token;
    }
    Ok(None)
}

async fn sessions(node: &Pool) -> Result<Vec<Session>, Error> {
    let mut message = ListSessionsRequest {
        page_size: PAGE_SIZE,
        page_token: String::new(),
    };
    let mut sessions = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = node
            .send(message.clone(), rpc!(SessionServiceClient::list_sessions))
            .await?;
        sessions.extend(page.sessions.into_iter().filter_map(|entry| entry.session));
        if page.next_page_token.is_empty() {
            break;
        }
        message.page_token = page.next_page_token;
    }
    Ok(sessions)
}

#[cfg(test)]
mod tests {
    use proto::line::v1::{LineReference, LogId};
    use proto::operator::v1::LineStatus;

    use super::*;

    #[test]
    fn a_later_epoch_wins_over_a_longer_log() {
        let at = |epoch, index| {
            let line = LineStatus {
                line: Some(LineReference {
                    epoch,
                    ..Default::default()
                }),
                applied_log_id: Some(LogId {
                    index,
                    ..Default::default()
                }),
                ..Default::default()
            };
            freshness(&GetStatusResponse {
                lines: vec![line],
                ..Default::default()
            })
        };
        assert!(at(2, 5) > at(1, 900));
        assert!(at(1, 6) > at(1, 5));
    }
}
