//! Lists the cluster's outages, takeovers, drills and other events, from the main line's audit trail.
//!
//! The index finds their records, so the cost depends on the number of events and not on the
//! length of the trail.

use std::cmp::Reverse;

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::{Selector, is_cluster_event};
use domain::audit::Row;
use domain::audit::outage::{self, Outage, OutageReason};
use domain::audit::retention::Retention;
use domain::{SessionId, State, UnixMs};
use evidence::Periods;
use evidence::history::{
    EventEnd, EventKind, EventLoss, EventOutage, HistoryBuilder, HistoryEvent, NearbyRows,
    attribute,
};
use proto::audit::v1::{self as wire, AuditGapKind, HistoryKind, HistoryLoss, HistoryOutage};

use super::orders::Order;
use super::{ROWS_PER_READ, Source, coverage, operators_only};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::availability::closed_at;
use crate::edge::monitor::service::Service;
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
    /// The outages that are not part of those events.
    outages: Vec<ListedOutage>,
    /// The records before this number were not read.
    unread_until: u64,
}

/// An outage that has a line of its own.
#[derive(Clone)]
struct ListedOutage {
    outage: Outage,
    /// The sequence number of its record, or 0 if it has none yet.
    sequence: u64,
    is_ongoing: bool,
}

/// Handles `GetHistory`. The response has no data of participants' accounts, so the read is not recorded.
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
        mut outages,
        unread_until,
    } = Box::pin(scan(edge, &main, &state, until, limit)).await?;
    let has_enough = events.len() + outages.len() > limit;
    events.retain(|event| Some(event.began()) >= from);
    outages.retain(|listed| Some(listed.outage.from) >= from);
    let truncated = events.len() + outages.len() > limit;
    let restored = edge.node().founding().restored.as_ref();
    let backup_time = restored.map(|restored| restored.backup.clock);
    let mut lines = Vec::new();
    for event in events.iter_mut().take(limit) {
        if event.needs_nearby_rows() {
            let nearby = NearbyRows {
                sessions: opened_sessions(&state),
                backup_time,
                ..Box::pin(nearby_rows(edge, &main, event)).await?
            };
            event.measure(&nearby);
        }
        let order = Box::pin(Order::of_event(edge, &main, event)).await?;
        lines.push((event.first.at, message(event, order, backup_time)));
    }
    outages.sort_by_key(|listed| Reverse(listed.outage.from));
    for listed in outages.iter().take(limit) {
        let order = Box::pin(Order::of_outage(edge, &main, &listed.outage)).await?;
        lines.push((listed.outage.from, outage_message(listed, order)));
    }
    lines.sort_by_key(|(start, _)| Reverse(*start));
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
    Ok(wire::GetHistoryResponse {
        events: lines
            .into_iter()
            .take(limit)
            .map(|(_, line)| line)
            .collect(),
        truncated,
        has_unrecorded_past: outage::has_unrecorded_past(&state),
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
    let unrecorded = unrecorded_outages(edge, state);
    let mut rows: Vec<Row> = Vec::new();
    let (mut events, mut outages) = (Vec::new(), unrecorded.clone());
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
            outages = rows.iter().filter_map(recorded_outage).collect();
            outages.extend(unrecorded.iter().cloned());
            outages.retain(|listed| !attribute(&mut events, &listed.outage));
            events.retain(|event| event.began() < until);
        }
        outages.retain(|listed| listed.outage.from < until);
        let count = events.len() + outages.len();
        if unread_until == 0 || count > limit || rows.len() >= KEPT_ROWS_MAX {
            break;
        }
    }
    Ok(HistoryScan {
        events,
        outages,
        unread_until,
    })
}

fn recorded_outage(row: &Row) -> Option<ListedOutage> {
    Some(ListedOutage {
        outage: row.outage()?.clone(),
        sequence: row.sequence,
        is_ongoing: false,
    })
}

/// The outages that this node knows of, and that have no record yet.
fn unrecorded_outages(edge: &Edge, state: &State) -> Vec<ListedOutage> {
    let mut faults = edge.availability().unrecorded(edge, state);
    // A node that cannot call the leader may still hear that it serves.
    faults.retain(|fault| {
        let is_unexplained = fault.is_ongoing && fault.outage.cause == OutageReason::Unconfirmed;
        !is_unexplained || Service::current(edge).served().is_none()
    });
    let faults = faults.into_iter().map(|it| (it.outage, it.is_ongoing));
    let now = edge.now(state);
    let refused = edge.availability().lockouts.ongoing(state, now);
    let callers = outage::missing_callers(state, now)
        .into_iter()
        .chain(refused);
    let callers = callers.filter(|it| it.ms() > 0).map(|it| (it, true));
    let listed = |(outage, is_ongoing)| ListedOutage {
        outage,
        sequence: 0,
        is_ongoing,
    };
    faults.chain(callers).map(listed).collect()
}

fn opened_sessions(state: &State) -> Periods {
    let plans = state.plans();
    let opened = plans.filter(|plan| plan.shadow.is_none() && !plan.was_never_opened());
    opened
        .map(|plan| (plan.session.opens, closed_at(plan)))
        .collect()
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
        ..NearbyRows::default()
    };
    if let Some(session) = event.session() {
        // Without the branch's trail, only the recorded outages give a figure.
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

fn outage_message(listed: &ListedOutage, order: Order) -> wire::HistoryEvent {
    let outage = &listed.outage;
    let exactness = if outage.is_exact {
        HistoryOutage::Measured
    } else {
        HistoryOutage::AtMost
    };
    wire::HistoryEvent {
        kind: HistoryKind::Outage.into(),
        sequence: listed.sequence,
        start_time: Some(convert::time(outage.from)),
        end_time: (!listed.is_ongoing).then(|| convert::time(outage.until)),
        ongoing: listed.is_ongoing,
        summary: outage.cause.to_string(),
        session: convert::text_or_empty(outage.drill.as_ref()),
        outage: exactness.into(),
        outage_ms: outage.ms(),
        by: order.by.join(", "),
        reason: order.reason,
        ..wire::HistoryEvent::default()
    }
}

fn message(event: &HistoryEvent, order: Order, backup_time: Option<UnixMs>) -> wire::HistoryEvent {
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
        by: order.by.join(", "),
        reason: order.reason,
    }
}
