//! Lists audit events page by page.

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::Selector;
use consensus::storage::layout;
use domain::SessionId;
use proto::audit::v1 as wire;

use super::filter::Filter;
use super::{ROWS_PER_READ, Source, coverage, event, operators_only, unavailable};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::paging;

const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1_000;
/// Maximum number of row batches that one call scans. It then returns the events found so far.
const SCANS_MAX: usize = 16;

/// Returns a page of matching events. The page may be short if few rows match.
pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<wire::ListAuditEventsRequest>,
) -> Result<wire::ListAuditEventsResponse, Refusal> {
    let body = &call.body;
    let size = convert::page_size(body.page_size, PAGE_DEFAULT, PAGE_MAX)?;
    let token: Option<u64> = paging::read_token(&body.page_token)?;
    let source = source(edge, &call).await?;
    let records = match source.is_main() {
        true => edge.router().view_main(&call).await.records(),
        false => u64::MAX,
    };
    let state = edge.router().serving_line().state();
    let filter = Filter::read(edge, &call, &state, &source, body.filter.as_ref())?;
    let selector = Selector {
        newest_first: body.newest_first,
        ..filter.selector()
    };
    let mut from = match body.newest_first {
        true => token.unwrap_or(records).min(records),
        false => token.unwrap_or(0),
    };
    // Find the missing ranges before scanning. Otherwise the scan could skip missing rows that
    // arrive just afterwards, and the response would report no gap for them.
    let floor = coverage::floor(edge);
    let mut gaps = coverage::gaps(edge, &source, &body.line).await?;
    coverage::omit_older_archives(edge, &mut gaps, selector.from);
    let remaining = selector.remaining(from);
    gaps.retain(|gap| {
        gap.first_sequence <= remaining.end
            && gap.end_sequence.is_none_or(|end| end > remaining.start)
    });
    let mut events = Vec::new();
    let mut next = None;
    // The newest rows often fill a page, so start with a small batch.
    let mut batch = match body.newest_first {
        true => u32::try_from(2 * size).unwrap_or(ROWS_PER_READ),
        false => ROWS_PER_READ,
    };
    'scan: for _ in 0..SCANS_MAX {
        let found = source.search(edge, from, selector.clone(), batch).await?;
        batch = ROWS_PER_READ.min(4 * batch);
        next = None;
        for row in &found.rows {
            if row.sequence >= records {
                break 'scan;
            }
            if let Some(row) = filter.select(row) {
                if events.len() >= size {
                    next = Some(row.sequence + u64::from(body.newest_first));
                    break 'scan;
                }
                events.push(event(&row));
            }
        }
        next = found.next.filter(|next| *next < records);
        let Some(next) = next else {
            break;
        };
        from = next;
    }
    if source.is_main() {
        coverage::check_not_archived(edge, floor.max(remaining.start))?;
    }
    let about = format!("line={} {filter}", body.line);
    edge.reads()
        .record_for_account(&call, &state, &about, events.len(), filter.account())?;
    Ok(wire::ListAuditEventsResponse {
        events,
        next_page_token: next.map(|at| at.to_string()).unwrap_or_default(),
        coverage: Some(wire::AuditCoverage { gaps }),
    })
}

/// Finds the audit trail that the request names. It may be one that exists only on disk: an old
/// branch's, or the rows that a promotion dropped.
async fn source(
    edge: &Edge,
    call: &RpcCall<wire::ListAuditEventsRequest>,
) -> Result<Source, Refusal> {
    let name = &call.body.line;
    if layout::is_dropped(name) {
        operators_only(call)?;
        return Ok(Source::Folder(name.clone()));
    }
    match (Source::resolve_name(edge, name), SessionId::parse(name)) {
        (Err(refusal), Ok(session)) => {
            let folder = TrailCatalog::new(edge.node().audit())
                .branch_folder(&session)
                .await;
            let folder = folder.map_err(unavailable)?;
            folder.map(Source::Folder).ok_or(refusal)
        }
        (source, _) => source,
    }
}
