//! Lists the cluster's takeovers, drills and other events, from the main line's audit trail.
//!
//! The index finds their records, so the cost depends on the number of events and not on the
//! length of the trail.

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::{Selector, is_cluster_event};
use domain::audit::Row;
use domain::audit::retention::Retention;
use domain::{SessionId, State, UnixMs};
use evidence::history::{
    EventEnd, EventKind, EventLoss, EventOutage, HistoryBuilder, HistoryEvent, NearbyRows,
};
use proto::audit::v1::{self as wire, AuditGapKind, HistoryKind, HistoryLoss, HistoryOutage};

use super::{ROWS_PER_READ, Source, coverage, operators_only};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::fields::read_optional_time;

const LIMIT_DEFAULT: usize = 50;
const LIMIT_MAX: usize = 1_000;
/// Maximum number of row batches that one call reads. Segments without an index are read whole.
const SCANS_MAX: usize = 256;
/// A call stops once it holds this many records of events.
const KEPT_ROWS_MAX: usize = 20_000;
/// The number of records that are read on each side of an event, to find its outage.
const NEARBY_ROWS: u32 = 256;

/// The newest events of the trail.
struct HistoryScan {
    /// Newest first.
    events: Vec<HistoryEvent>,
    /// The records before this number were not read.
    unread_until: u64,
}

/// Handles `GetHistory`. The response names no person, so the read is not recorded.
pub(super) async fn get(
    edge: &Edge,
    call: RpcCall<wire::GetHistoryRequest>,
) -> Result<wire::GetHistoryResponse, Refusal> {
    operators_only(&call)?;
    let from = read_optional_time(call.body.from_time.as_ref(), "from_time")?;
    let until = read_optional_time(call.body.until_time.as_ref(), "until_time")?;
    let until = until.unwrap_or(UnixMs::NEVER);
    let limit = match call.body.limit as usize {
        0 => LIMIT_DEFAULT,
        limit => limit.min(LIMIT_MAX),
    };
    let state = edge.router().view_main(&call).await.state;
    let main = Source::Line(edge.node().main().reference());
    // Find the gaps first, as `list` does: missing rows may arrive during the scan.
    let floor = coverage::floor(edge);
    let mut gaps = coverage::gaps(edge, &main, "main").await?;
    let HistoryScan {
        mut events,
        unread_until,
    } = Box::pin(scan(edge, &main, &state, until, limit)).await?;
    let has_enough = events.len() > limit;
    events.retain(|event| Some(event.first.at) >= from);
    let truncated = events.len() > limit;
    events.truncate(limit);
    for event in &mut events {
        if event.needs_nearby_rows() {
            let nearby = Box::pin(nearby_rows(edge, &main, event)).await?;
            event.measure(&nearby);
        }
    }
    coverage::check_not_archived(edge, floor.max(unread_until))?;

    coverage::omit_older_archives(edge, &mut gaps, from);
    if has_enough {
        // Older records cannot add to this list.
        gaps.retain(|gap| gap.end_sequence.is_none_or(|end| end > unread_until));
    } else if unread_until > floor {
        let cause = "were not searched: the index is being rebuilt, or too many events follow them";
        let rows = floor..unread_until;
        gaps.push(coverage::gap("main", AuditGapKind::Missing, rows, cause));
    }
    let is_archived = gaps.iter().any(|gap| gap.kind() == AuditGapKind::Archived);
    let archived_until = Retention::from_state(&state).archived_until;
    let restored = edge.node().founding().restored.as_ref();
    let backup_time = restored.map(|restored| restored.backup.clock);
    let events = events.iter().map(|event| message(event, backup_time));
    Ok(wire::GetHistoryResponse {
        events: events.collect(),
        truncated,
        coverage: Some(wire::AuditCoverage { gaps }),
        archived_time: archived_until.filter(|_| is_archived).map(convert::time),
    })
}

/// Reads backwards until more than `limit` events began before `until`. It starts at the newest
/// record, because the end or the loss of an event may be recorded long after it began.
async fn scan(
    edge: &Edge,
    main: &Source,
    state: &State,
    until: UnixMs,
    limit: usize,
) -> Result<HistoryScan, Refusal> {
    let selector = Selector {
        cluster_events_only: true,
        newest_first: true,
        ..Selector::default()
    };
    let is_degraded = state.header().protection.degraded_since.is_some();
    let (mut rows, mut events): (Vec<Row>, Vec<HistoryEvent>) = (Vec::new(), Vec::new());
    let mut unread_until = state.header().audit.sequence;
    for _ in 0..SCANS_MAX {
        let found = main.search(edge, unread_until, selector.clone(), ROWS_PER_READ);
        let found = found.await?;
        unread_until = found.next.unwrap_or(0);
        let known = rows.len();
        rows.extend(found.rows.into_iter().filter(is_cluster_event));
        if rows.len() > known {
            let mut builder = HistoryBuilder::default();
            for row in rows.iter().rev() {
                builder.add(row);
            }
            events = builder.finish(is_degraded);
            events.retain(|event| event.first.at < until);
        }
        if unread_until == 0 || events.len() > limit || rows.len() >= KEPT_ROWS_MAX {
            break;
        }
    }
    Ok(HistoryScan {
        events,
        unread_until,
    })
}

/// Returns the last rows before this sequence number, oldest first.
async fn rows_before(edge: &Edge, source: &Source, end: u64) -> Result<Vec<Row>, Refusal> {
    let backwards = Selector {
        newest_first: true,
        ..Selector::default()
    };
    let mut rows = source.search(edge, end, backwards, NEARBY_ROWS).await?.rows;
    rows.reverse();
    Ok(rows)
}

async fn nearby_rows(
    edge: &Edge,
    main: &Source,
    event: &HistoryEvent,
) -> Result<NearbyRows, Refusal> {
    let next = event.last_sequence().saturating_add(1);
    let mut nearby = NearbyRows {
        before: rows_before(edge, main, event.first.sequence).await?,
        after: main.page(edge, next, NEARBY_ROWS).await?,
        branch: Vec::new(),
    };
    if let Some(session) = event.session() {
        // Without the branch's trail, the outage stays unknown.
        nearby.branch = branch_ends(edge, &session).await.unwrap_or_default();
    }
    Ok(nearby)
}

/// The first and the last rows of a session's branch. They overlap if the trail is short.
async fn branch_ends(edge: &Edge, session: &SessionId) -> Option<Vec<Row>> {
    let catalog = TrailCatalog::new(edge.node().audit());
    let branch = Source::Folder(catalog.branch_folder(session).await.ok()??);
    let mut rows = branch.page(edge, 0, NEARBY_ROWS).await.ok()?;
    let last = rows_before(edge, &branch, u64::MAX).await.ok()?;
    rows.extend(last);
    Some(rows)
}

fn message(event: &HistoryEvent, backup_time: Option<UnixMs>) -> wire::HistoryEvent {
    let kind = match event.kind {
        EventKind::Takeover => HistoryKind::Takeover,
        EventKind::Switchover => HistoryKind::Switchover,
        EventKind::Drill => HistoryKind::Drill,
        EventKind::Degraded => HistoryKind::Degraded,
        EventKind::BothServed => HistoryKind::BothServed,
        EventKind::Restore => HistoryKind::Restore,
        EventKind::NodeChange => HistoryKind::NodeChange,
    };
    let (outage, outage_ms) = match event.outage {
        EventOutage::NotApplicable => (HistoryOutage::Unspecified, 0),
        EventOutage::Unknown => (HistoryOutage::Unknown, 0),
        EventOutage::Exactly(ms) => (HistoryOutage::Measured, ms),
        EventOutage::AtMost(ms) => (HistoryOutage::AtMost, ms),
        EventOutage::Handovers(ms) => (HistoryOutage::Handovers, ms),
    };
    let (loss, loss_count) = match event.loss {
        EventLoss::NotApplicable => (HistoryLoss::Unspecified, 0),
        EventLoss::Unknown => (HistoryLoss::Unknown, 0),
        EventLoss::Nothing => (HistoryLoss::Nothing, 0),
        EventLoss::Discarded => (HistoryLoss::Discarded, 0),
        EventLoss::Entries(count) => (HistoryLoss::Entries, count),
        EventLoss::Records(count) => (HistoryLoss::Records, count),
        EventLoss::AfterBackup => (HistoryLoss::AfterBackup, 0),
    };
    let end = match event.end {
        EventEnd::At(at) => Some(at),
        EventEnd::Ongoing | EventEnd::Unrecorded => None,
    };
    let backup_time = backup_time.filter(|_| event.kind == EventKind::Restore);
    wire::HistoryEvent {
        kind: kind.into(),
        sequence: event.first.sequence,
        start_time: Some(convert::time(event.first.at)),
        end_time: end.map(convert::time),
        ongoing: event.end == EventEnd::Ongoing,
        summary: event.summary.clone(),
        session: convert::text_or_empty(event.session().as_ref()),
        outage: outage.into(),
        outage_ms,
        loss: loss.into(),
        loss_count,
        backup_time: backup_time.map(convert::time),
    }
}
