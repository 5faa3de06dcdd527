//! Reads that both commands and drills need, with all their pages.

use std::time::Duration;

use proto::ErrorReason;
use proto::operator::v1::{
    ClientLogouts, Evidence, GetEvidenceRequest, Grant, ListDrillsRequest, ListDrillsResponse,
    ListGrantsRequest, ListSessionsRequest, SessionEntry,
};

use super::{Operator, read_response};
use crate::exit::Failure;
use crate::poll::Poller;

/// Reads a session's evidence, with all pages of its discarded changes.
pub async fn fetch_evidence(node: &Operator, session: &str) -> Result<Evidence, Failure> {
    let mut message = GetEvidenceRequest {
        session: session.to_owned(),
        ..GetEvidenceRequest::default()
    };
    let mut forgotten = Vec::new();
    loop {
        let request = node.request(message.clone(), None);
        let answer = read_response(node.session().get_evidence(request).await)?;
        let mut evidence = answer
            .evidence
            .ok_or_else(|| Failure::pre_check(format!("{session} has no evidence yet; check its stage with tidemark session show {session}")))?;
        forgotten.append(&mut evidence.forgotten);
        message.page_token = std::mem::take(&mut evidence.next_page_token);
        if message.page_token.is_empty() {
            evidence.forgotten = forgotten;
            return Ok(evidence);
        }
    }
}

/// Every session that the node lists.
pub async fn entries(node: &Operator) -> Result<Vec<SessionEntry>, Failure> {
    let mut entries = Vec::new();
    let mut page_token = String::new();
    loop {
        let message = ListSessionsRequest {
            page_size: 500,
            page_token,
        };
        let request = node.request(message, None);
        let answer = read_response(node.session().list_sessions(request).await)?;
        entries.extend(answer.sessions);
        if answer.next_page_token.is_empty() {
            return Ok(entries);
        }
        page_token = answer.next_page_token;
    }
}

/// The `ending` of a changed session's old window, which is listed under the session's id.
pub const WITHDRAWN: &str = "withdrawn";

pub async fn entry(node: &Operator, session: &str) -> Result<SessionEntry, Failure> {
    find_entry(node, session, false).await
}

/// Like `entry`, but prefers the session's old window, because an abandonment ends that.
pub async fn entry_to_abandon(node: &Operator, session: &str) -> Result<SessionEntry, Failure> {
    find_entry(node, session, true).await
}

async fn find_entry(
    node: &Operator,
    session: &str,
    prefers_window: bool,
) -> Result<SessionEntry, Failure> {
    let mut own = entries(node).await?;
    own.retain(|entry| (entry.session.as_ref()).is_some_and(|listed| listed.session == session));
    let found = own.into_iter().min_by_key(|entry| {
        let is_window = (entry.session.as_ref()).is_some_and(|listed| listed.ending == WITHDRAWN);
        is_window != prefers_window
    });
    found.ok_or_else(|| {
        Failure::pre_check(format!("the calendar has no session {session}"))
            .with_reason(ErrorReason::NoSuchSession.as_str())
            .next("tidemark session list")
    })
}

/// Reads a rolled-over session's back-channel logouts, and waits up to `limit` while any is pending.
/// Returns `None` if they cannot be read.
pub async fn settled_logouts(
    node: &Operator,
    session: &str,
    limit: Duration,
) -> Option<Vec<ClientLogouts>> {
    let mut poller = Poller::new(limit, Duration::from_millis(200));
    poller.tick().await;
    loop {
        let logouts = entry(node, session).await.ok()?.logouts;
        let is_settled = logouts.iter().all(|client| client.pending_count == 0);
        if is_settled || !poller.tick().await {
            return Some(logouts);
        }
    }
}

/// Lists the grants of one script, or of all.
pub async fn grants(node: &Operator, script: Option<&str>) -> Result<Vec<Grant>, Failure> {
    let mut grants = Vec::new();
    let mut page_token = String::new();
    loop {
        let message = ListGrantsRequest {
            script: script.unwrap_or_default().to_owned(),
            page_size: 500,
            page_token,
        };
        let request = node.request(message, None);
        let answer = read_response(node.script().list_grants(request).await)?;
        grants.extend(answer.grants);
        if answer.next_page_token.is_empty() {
            return Ok(grants);
        }
        page_token = answer.next_page_token;
    }
}

/// Reads every recorded drill, and the policy's targets. One page holds all that are kept.
pub async fn drills(node: &Operator) -> Result<ListDrillsResponse, Failure> {
    let message = ListDrillsRequest {
        page_size: 500,
        page_token: String::new(),
    };
    let request = node.request(message, None);
    read_response(node.session().list_drills(request).await)
}
