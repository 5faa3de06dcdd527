//! `AuditService`: reads the audit trails of all lines, and this node's read log.

use std::collections::BTreeSet;
use std::ops::Range;

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::{Candidates, Selector};
use consensus::storage::layout;
use domain::audit::{Row, Verdict};
use domain::primitives::id::SessionId;
use domain::{LineId, LineRef, Rejection, State, UnixMs};
use proto::audit::v1 as wire;

use super::{ResponseStream, service};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::CallHead;

mod archive;
mod coverage;
mod detail;
mod dropped;
mod evidence;
mod explain;
mod export;
mod filter;
mod history;
mod list;
mod matrix;
mod orders;
pub(super) mod retention;
mod sessions;
mod watch;

/// The number of audit rows in one read.
const ROWS_PER_READ: u32 = 4_096;

service! {
    unary: [
        list::list,
        explain::explain,
        export::checkpoint,
        coverage::list_trails,
        matrix::matrix,
        sessions::list,
        dropped::list,
        history::get,
    ],
    download: [watch::watch, export::export, evidence::export, export::access::export],
}

/// An audit trail to read from.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// The trail of a line. The main line's trail includes its earlier epochs.
    Line(LineRef),
    /// A trail that exists only as a folder on disk: the records that a promotion dropped, or a
    /// branch that the state no longer lists.
    Folder(String),
    /// This node's read log.
    Reads,
}

impl Source {
    /// Resolves a trail name from a request: `main`, `reads`, or a session id for its branch.
    fn resolve_name(edge: &Edge, name: &str) -> Result<Self, Refusal> {
        match name {
            layout::READS => Ok(Self::Reads),
            name => resolve_name(edge, name).map(Self::Line),
        }
    }

    /// Whether this is the main line's trail, whose latest rows the other centre may lack.
    fn is_main(&self) -> bool {
        match self {
            Self::Line(line) => line.line == LineId::Main,
            Self::Folder(_) | Self::Reads => false,
        }
    }

    /// Returns up to `rows_max` stored rows from sequence number `from`. Skips missing rows.
    async fn page(&self, edge: &Edge, from: u64, rows_max: u32) -> Result<Vec<Row>, Refusal> {
        let all = self.search(edge, from, Selector::default(), rows_max);
        Ok(all.await?.rows)
    }

    /// The number of the first row in `rows` at or after a time, by binary search.
    async fn first_at(&self, edge: &Edge, rows: Range<u64>, time: UnixMs) -> Result<u64, Refusal> {
        let (mut low, mut high) = (rows.start, rows.end);
        while low < high {
            let middle = low.midpoint(high);
            match self
                .page(edge, middle, 1)
                .await?
                .pop()
                .filter(|row| row.at < time)
            {
                Some(row) => low = row.sequence.saturating_add(1).min(high),
                None => high = middle,
            }
        }
        Ok(low)
    }

    /// As `page`, but uses the trail's index to skip rows that cannot match `selector`.
    async fn search(
        &self,
        edge: &Edge,
        from: u64,
        selector: Selector,
        rows_max: u32,
    ) -> Result<Candidates, Refusal> {
        let (audit, limit) = (edge.node().audit(), rows_max as usize);
        let catalog = TrailCatalog::new(audit);
        let first = selector.remaining(from).start;
        let found = match self {
            Self::Line(line) if self.is_main() && !is_in_current_epoch(edge, line, first) => {
                catalog.search_main(from, selector, limit).await
            }
            Self::Line(line) => audit.search(line, from, selector, limit).await,
            Self::Folder(name) => catalog.search_stored(name, from, selector, limit).await,
            Self::Reads => return edge.reads().search(from, selector, rows_max).await,
        };
        found.map_err(unavailable)
    }
}

/// Whether the row is in the current epoch, and is not archived.
fn is_in_current_epoch(edge: &Edge, line: &LineRef, sequence: u64) -> bool {
    let main = edge.node().main();
    main.reference() == *line
        && sequence
            >= main
                .initial_audit_head()
                .sequence
                .max(coverage::floor(edge))
}

fn unavailable(why: impl std::fmt::Display) -> Refusal {
    Refusal::AuditUnavailable {
        why: why.to_string(),
    }
}

/// The callers that are registered for drills, as audit records name them.
fn drill_callers(state: &State) -> BTreeSet<String> {
    let callers = state.registrations().filter(|caller| caller.drill);
    callers.map(|caller| caller.holder.to_string()).collect()
}

/// Admits only operators and scripts. Other callers may read only one participant's events.
fn operators_only(call: &CallHead) -> Result<(), Refusal> {
    call.require_operator("only operators can read whole audit trails")
}

/// Returns up to `rows_max` local rows of one line and epoch, from sequence number `from`.
///
/// # Errors
/// `NO_EVIDENCE` if this node does not have the trail.
async fn page(edge: &Edge, line: &LineRef, from: u64, rows_max: u32) -> Result<Vec<Row>, Refusal> {
    let node = edge.node();
    let rows_max = usize::try_from(rows_max).unwrap_or(usize::MAX);
    node.audit()
        .audit_rows(line, from, rows_max)
        .await
        .map_err(unavailable)
}

/// Resolves a line name from a request: `main`, or a session id for its branch.
pub(super) fn resolve_name(edge: &Edge, name: &str) -> Result<LineRef, Refusal> {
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

/// Identifies a session's branch. Uses the main line's record of the session, or else this node's
/// record of opening it without the primary.
pub(super) fn branch(edge: &Edge, state: &State, session: &SessionId) -> Option<LineRef> {
    let Some(plan) = state.plan(session) else {
        // The secondary may have opened the session without the primary, unknown to the main line.
        let order = edge.node().order_store().order(session)?;
        return Some(
            edge.node()
                .branches()
                .branch_reference(session, order.genesis),
        );
    };
    let boundary = plan.boundary?;
    let recorded = plan
        .final_record
        .as_ref()
        .and_then(|record| record.evidence.as_ref());
    let genesis = recorded
        .map(|evidence| evidence.genesis)
        .or(boundary.digest)
        .or_else(|| edge.node().branches().verified_at(session, boundary.at))?;
    Some(edge.node().branches().branch_reference(session, genesis))
}

pub(super) fn event(row: &Row) -> wire::AuditEvent {
    wire::AuditEvent {
        sequence: row.sequence,
        time: Some(convert::time(row.at)),
        log_id: Some(convert::log_id(row.log)),
        actor: row.actor.clone(),
        by: row.by.clone(),
        kind: row.kind.to_string(),
        account: convert::text_or_empty(row.account.as_ref()),
        participant: convert::text_or_empty(row.participant.as_ref()),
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
        client_address: convert::text_or_empty(row.address.as_ref()),
        reason: convert::text_or_empty(row.participant.as_ref().and(row.read_reason())),
        related_kind: detail::related_kind(row).unwrap_or_default(),
        method: row.method.map(convert::method).unwrap_or_default().into(),
        refusal: detail::refusal(row).unwrap_or_default(),
        reference: convert::text_or_empty(
            row.attempt.as_ref().and_then(|it| it.reference.as_ref()),
        ),
        role: detail::role(row).unwrap_or_default(),
        application: detail::application(row).unwrap_or_default(),
        channel: convert::channel(row.authenticator().map(|(_, kind)| kind)).into(),
    }
}

/// The refusal for a caller who may not read the trail.
fn not_allowed(edge: &Edge, state: &State) -> Refusal {
    Refusal::rejected(Rejection::NotAllowed, edge.now(state))
}
