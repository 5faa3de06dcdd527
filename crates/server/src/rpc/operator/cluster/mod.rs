//! `ClusterService`: the cluster's status and digests, and the test of unwrapping.

use std::time::Duration;

use consensus::Line;
use domain::{LineId, LogId};
use proto::operator::v1 as operator;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::service;

mod assessment;
pub(in crate::rpc) mod checks;
mod outlook;
mod status;
mod waiting;
mod witness;

pub(crate) use assessment::assess;

service! {
    unary: [status::status, digests, test_unwrap],
    download: [super::export::log],
}

/// Finds a line that runs on this node by name: `main`, or a session id for its branch.
pub(super) fn running_line(edge: &Edge, name: &str) -> Result<Line, Refusal> {
    if name == "main" {
        return Ok(edge.node().main());
    }
    let branch = edge
        .node()
        .branch()
        .filter(|branch| match &branch.reference().line {
            LineId::Branch { session, .. } => session.as_str() == name,
            LineId::Main => false,
        });
    branch.ok_or_else(|| Refusal::NotFound {
        what: format!("line {name:?} at this node: use main or a session id"),
    })
}

async fn test_unwrap(
    edge: &Edge,
    _call: RpcCall<operator::TestKeyUnwrapRequest>,
) -> Result<operator::TestKeyUnwrapResponse, Refusal> {
    let key_wrapping = edge.keys().test_unwrap().await;
    Ok(operator::TestKeyUnwrapResponse { key_wrapping })
}

/// The longest time that `GetDigests` with `wait` waits for the entry to be applied on this node.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

async fn digests(
    edge: &Edge,
    call: RpcCall<operator::GetDigestsRequest>,
) -> Result<operator::GetDigestsResponse, Refusal> {
    let line = running_line(edge, &call.body.line)?;
    let mut applied = line.applied();
    let latest: Option<LogId> = *applied.borrow();
    let at = match &call.body.log_id {
        Some(requested) => convert::read_log_id(*requested),
        None => latest.ok_or(Refusal::NotFound {
            what: "entry on this line yet".to_owned(),
        })?,
    };
    if call.body.wait {
        let reached =
            applied.wait_for(|applied| applied.is_some_and(|applied| applied.index >= at.index));
        // On timeout, continue: the lookup below reports the entry as not found.
        if let Ok(Err(_)) = tokio::time::timeout(APPLIED_WITHIN, reached).await {
            return Err(Refusal::Line(consensus::replication::line::Error::Stopped));
        }
    }
    let digests = line.digests_at(at).ok_or_else(|| Refusal::NotFound {
        what: format!(
            "digest of entry {at} at this node: the entry is not applied yet, or is too old"
        ),
    })?;
    Ok(operator::GetDigestsResponse {
        line: Some(convert::line_reference(&line.reference())),
        log_id: Some(convert::log_id(at)),
        digests: Some(convert::digests(&digests)),
    })
}
