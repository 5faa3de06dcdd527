//! `AuditService`: reads the audit trails of all lines, and this node's read log.

use std::pin::Pin;

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::{Candidates, Selector};
use consensus::storage::layout;
use domain::audit::{Row, Verdict};
use domain::primitives::id::SessionId;
use domain::{LineId, LineRef, Rejection, State};
use futures::Stream;
use proto::audit::v1 as wired;
use proto::audit::v1::audit_service_server::AuditService;
use tonic::Status;

use super::service;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;

mod coverage;
mod evidence;
mod export;
mod filter;
mod list;
mod matrix;
mod watch;

/// Rows that are read at once.
const ROWS_AT_ONCE: u32 = 4_096;

type Parts<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

service! {
    impl AuditService;
    type ExportAuditStream = Parts<wired::ExportAuditResponse>;
    type ExportEvidenceStream = Parts<wired::ExportEvidenceResponse>;
    type WatchAuditEventsStream = Parts<wired::WatchAuditEventsResponse>;
    fn list_audit_events(wired::ListAuditEventsRequest)
        -> wired::ListAuditEventsResponse = list::list;
    fn watch_audit_events(wired::WatchAuditEventsRequest)
        -> Self::WatchAuditEventsStream = watch::watch;
    fn get_checkpoint(wired::GetCheckpointRequest)
        -> wired::GetCheckpointResponse = export::checkpoint;
    fn export_audit(wired::ExportAuditRequest) -> Self::ExportAuditStream = export::export;
    fn export_evidence(wired::ExportEvidenceRequest)
        -> Self::ExportEvidenceStream = evidence::export;
    fn list_audit_trails(wired::ListAuditTrailsRequest)
        -> wired::ListAuditTrailsResponse = coverage::list_trails;
    fn get_completion_matrix(wired::GetCompletionMatrixRequest)
        -> wired::GetCompletionMatrixResponse = matrix::matrix;
}

/// A trail that is read.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// A line's. The main line's includes its earlier epochs.
    Line(LineRef),
    /// Dropped records, or a branch whose plan has left the state, by the name of its folder.
    Folder(String),
    /// What was read at this node.
    Reads,
}

impl Source {
    /// The trail by its name on the wire: `main`, the session whose branch is meant, or `reads`.
    fn named(edge: &Edge, name: &str) -> Result<Self, Refusal> {
        match name {
            layout::READS => Ok(Self::Reads),
            name => named(edge, name).map(Self::Line),
        }
    }

    /// Whether it is the main line's, which the other centre may lack the end of.
    fn is_main(&self) -> bool {
        match self {
            Self::Line(line) => line.line == LineId::Main,
            Self::Folder(_) | Self::Reads => false,
        }
    }

    /// At most `rows_max` stored rows from a sequence number on. Missing rows are skipped.
    async fn page(&self, edge: &Edge, from: u64, rows_max: u32) -> Result<Vec<Row>, Refusal> {
        let all = self.search(edge, from, Selector::default(), rows_max);
        Ok(all.await?.rows)
    }

    /// As `page`, but skips rows that the index rules out.
    async fn search(
        &self,
        edge: &Edge,
        from: u64,
        selector: Selector,
        rows_max: u32,
    ) -> Result<Candidates, Refusal> {
        let (audit, limit) = (edge.node().audit(), rows_max as usize);
        let catalog = TrailCatalog::new(audit);
        let found = match self {
            Self::Line(line) if self.is_main() && !is_in_current_epoch(edge, line, from) => {
                catalog.search_main(from, selector, limit).await
            }
            Self::Line(line) => audit.search(line, from, selector, limit).await,
            Self::Folder(name) => catalog.search_stored(name, from, selector, limit).await,
            Self::Reads => return edge.reads().search(from, selector, rows_max).await,
        };
        found.map_err(unavailable)
    }
}

fn is_in_current_epoch(edge: &Edge, line: &LineRef, sequence: u64) -> bool {
    let main = edge.node().main();
    main.reference() == *line && sequence >= main.began_with().sequence
}

fn unavailable(why: impl std::fmt::Display) -> Refusal {
    Refusal::AuditUnavailable {
        why: why.to_string(),
    }
}

/// Only operators may: whoever else reaches the service reads what is about one participant.
fn operators_only<B>(ask: &RpcCall<B>) -> Result<(), Refusal> {
    ask.require_operator("only operators can read whole audit trails")
}

/// At most `rows_max` rows of one line and epoch from a sequence number on, as this node has them.
///
/// # Errors
/// `NO_EVIDENCE` when the trail is not here.
async fn page(edge: &Edge, line: &LineRef, from: u64, rows_max: u32) -> Result<Vec<Row>, Refusal> {
    let node = edge.node();
    let rows_max = usize::try_from(rows_max).unwrap_or(usize::MAX);
    node.audit()
        .audit_rows(line, from, rows_max)
        .await
        .map_err(unavailable)
}

/// The line by its name on the wire: `main`, or the session whose branch is meant.
pub(super) fn named(edge: &Edge, name: &str) -> Result<LineRef, Refusal> {
    let main = edge.node().main();
    if name == "main" {
        return Ok(main.reference());
    }
    let absent = || Refusal::NotFound {
        what: format!("line {name:?}: use main, or the id of a session at the secondary"),
    };
    let session = SessionId::parse(name)
        .map_err(|_| Refusal::malformed(Field::Other("line"), "main, or a session's id"))?;
    branch(edge, &main.state(), &session).ok_or_else(absent)
}

/// The branch of a session: the one that runs here, or the one that the plan knows.
pub(super) fn branch(edge: &Edge, state: &State, session: &SessionId) -> Option<LineRef> {
    let Some(plan) = state.plan(session) else {
        // Opened without the main line, which has yet to hear of it.
        let order = edge.node().order_store().order(session)?;
        return Some(
            edge.node()
                .branches()
                .branch_reference(session, order.genesis),
        );
    };
    let boundary = plan.boundary?;
    let sealed = plan
        .sealed
        .as_ref()
        .and_then(|sealed| sealed.evidence.as_ref());
    let genesis = sealed
        .map(|evidence| evidence.genesis)
        .or(boundary.digest)
        .or_else(|| edge.node().branches().verified_at(session, boundary.at))?;
    Some(edge.node().branches().branch_reference(session, genesis))
}

pub(super) fn event(row: &Row) -> wired::AuditEvent {
    wired::AuditEvent {
        sequence: row.sequence,
        time: Some(convert::time(row.at)),
        log_id: Some(convert::log_id(row.log)),
        actor: row.actor.clone(),
        by: row.by.clone(),
        kind: row.kind.to_string(),
        account: row
            .account
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        participant: row
            .participant
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        verdict: match &row.verdict {
            Verdict::Done => "Done".to_owned(),
            Verdict::Failed => "Failed".to_owned(),
            Verdict::Rejected(reason) => reason.clone(),
        },
        detail_json: serde_json::to_string(row).unwrap_or_default(),
        hash: row.hash().to_string(),
        approval: row
            .approval
            .as_deref()
            .map(crate::edge::approvals::statement),
    }
}

/// What a caller without a right to it is told.
fn not_allowed(edge: &Edge, state: &State) -> Refusal {
    Refusal::Rejected {
        rejection: Rejection::NotAllowed,
        clock: edge.now(state),
    }
}
