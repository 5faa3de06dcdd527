//! Finds gaps: ranges of audit events that this node cannot return. Responses list the gaps, so
//! that a partial result does not look complete.

use std::ops::Range;

use consensus::cluster::audit::{FinalisedTrail, StoredTrail, TrailCatalog};
use consensus::storage::audit::MainHistory;
use consensus::storage::layout;
use domain::UnixMs;
use domain::audit::Kind;
use domain::audit::retention::{self, Retention};
use proto::audit::v1::{self as wire, AuditGap, AuditGapKind};

use super::{Source, operators_only, unavailable};
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;

const MAIN: &str = "main";

/// Builds a gap whose end is known.
pub(super) fn gap(line: &str, kind: AuditGapKind, rows: Range<u64>, cause: &str) -> AuditGap {
    let last = rows.end.saturating_sub(1);
    AuditGap {
        line: line.to_owned(),
        kind: kind.into(),
        first_sequence: rows.start,
        end_sequence: Some(rows.end),
        description: format!("records {} to {last} of {line} {cause}", rows.start),
    }
}

pub(super) fn archived_gap(rows: Range<u64>) -> AuditGap {
    gap(MAIN, AuditGapKind::Archived, rows, "are archived")
}

/// The number of the main line's first record after the archives.
pub(super) fn floor(edge: &Edge) -> u64 {
    retention::floor_sequence(&edge.node().main().state())
}

/// Fails if the floor has risen above `sequence`, because a read may then have skipped records.
pub(super) fn check_not_archived(edge: &Edge, sequence: u64) -> Result<(), Refusal> {
    match floor(edge) > sequence {
        true => Err(unavailable(
            "records were archived during this call; repeat it",
        )),
        false => Ok(()),
    }
}

/// Removes the archived records from the gaps of a search that starts after them.
pub(super) fn omit_older_archives(edge: &Edge, gaps: &mut Vec<AuditGap>, from: Option<UnixMs>) {
    if from > Retention::from_state(&edge.node().main().state()).archived_until {
        gaps.retain(|gap| gap.kind() != AuditGapKind::Archived);
    }
}

fn open_gap(line: &str, kind: AuditGapKind, first: u64, cause: &str) -> AuditGap {
    AuditGap {
        line: line.to_owned(),
        kind: kind.into(),
        first_sequence: first,
        end_sequence: None,
        description: format!("any records of {line} from {first} on {cause}"),
    }
}

fn cause(edge: &Edge, damage: Option<&str>) -> String {
    let node = edge.node().id();
    match damage {
        Some(damage) => format!("cannot be read at node {node}: {damage}"),
        None => format!("are missing at node {node}"),
    }
}

fn missing(
    edge: &Edge,
    line: &str,
    ranges: Vec<Range<u64>>,
    damage: Option<&str>,
) -> Vec<AuditGap> {
    let cause = cause(edge, damage);
    let to_gap = |rows| gap(line, AuditGapKind::Missing, rows, &cause);
    ranges.into_iter().map(to_gap).collect()
}

/// Returns the ranges of the main line's audit events that this node cannot return, in order.
pub(super) fn main_gaps(edge: &Edge, history: &MainHistory) -> Vec<AuditGap> {
    let node = edge.node();
    let (mut gaps, mut origin) = (Vec::new(), 0);
    if let Some(restored) = &node.founding().restored {
        let cause = format!(
            "are in cluster {}, whose backup this cluster was restored from",
            restored.backup.cluster
        );
        origin = restored.backup.audit.sequence;
        gaps.push(gap(MAIN, AuditGapKind::BeforeRestore, 0..origin, &cause));
    }
    if origin < history.origin.sequence {
        gaps.push(archived_gap(origin..history.origin.sequence));
    }
    let prefix = history.missing_prefix().into_iter().collect();
    gaps.extend(missing(edge, MAIN, prefix, history.damage.as_deref()));
    gaps.extend(missing(edge, MAIN, history.missing_in_current(), None));
    gaps.extend(fencing_gap(edge));
    gaps
}

/// If this node is fenced, returns the range of audit events that it will never receive.
pub(super) fn fencing_gap(edge: &Edge) -> Option<AuditGap> {
    let node = edge.node();
    let order = node
        .failover()
        .standing()
        .accepted
        .filter(|_| node.failover().is_fenced())?;
    Some(AuditGap {
        line: MAIN.to_owned(),
        kind: AuditGapKind::AfterFencing.into(),
        first_sequence: node.main().state().header().audit.sequence,
        end_sequence: None,
        description: format!(
            "node {} was fenced when {} was promoted, and has no records of epoch {} or later",
            node.id(),
            order.terms.centre,
            order.terms.epoch
        ),
    })
}

/// Returns the ranges that this node lacks of an audit trail, in order. `line` is the trail's name
/// in the request.
pub(super) async fn gaps(
    edge: &Edge,
    source: &Source,
    line: &str,
) -> Result<Vec<AuditGap>, Refusal> {
    let catalog = TrailCatalog::new(edge.node().audit());
    let name = match source {
        Source::Reads => return Ok(Vec::new()),
        Source::Line(_) if source.is_main() => {
            let history = catalog.main_history().await.map_err(unavailable)?;
            return Ok(main_gaps(edge, &history));
        }
        Source::Line(branch) => layout::line_name(branch),
        Source::Folder(name) => name.clone(),
    };
    // Read the branch's state before its audit files. A branch writes rows before it publishes the
    // state that counts them, so this order cannot report a false gap.
    let running = edge.node().branch();
    let running = running.filter(|branch| layout::line_name(&branch.reference()) == name);
    let applied =
        running.map(|at| at.initial_audit_head().sequence..at.state().header().audit.sequence);
    let finalised = catalog.finalised();
    let finalised = finalised
        .iter()
        .find(|trail| layout::line_name(&trail.line) == name);
    let expected = finalised.map(FinalisedTrail::rows).or(applied);
    let stored = catalog.stored(&name).await.map_err(unavailable)?;
    Ok(stored_gaps(edge, &stored, expected, line).await)
}

async fn stored_gaps(
    edge: &Edge,
    stored: &StoredTrail,
    expected: Option<Range<u64>>,
    line: &str,
) -> Vec<AuditGap> {
    let damage = stored.damage.as_deref();
    if let Some(expected) = expected {
        return missing(edge, line, stored.missing(expected), damage);
    }
    let first = stored.ranges.first().map_or(0, |rows| rows.start);
    let end = stored.head.map_or(0, |head| head.sequence);
    let mut gaps = missing(edge, line, stored.missing(first..end), damage);
    if !ends_properly(edge, stored).await {
        let cause = cause(edge, damage);
        gaps.push(open_gap(line, AuditGapKind::Missing, end, &cause));
    }
    gaps
}

/// Whether an audit trail's last rows are present, when the state does not record its length. A
/// branch's trail must end with a `SessionClosed` row. A trail of rows that a promotion dropped
/// must end with the hash whose prefix is in its name.
async fn ends_properly(edge: &Edge, stored: &StoredTrail) -> bool {
    let is_dropped = layout::is_dropped(&stored.name);
    let Some(head) = stored.head else {
        // If a promotion dropped no rows, its trail of dropped rows is rightly empty.
        return is_dropped && stored.damage.is_none();
    };
    if is_dropped {
        let hash = head.hash.to_string();
        let hash_prefix = stored.name.rsplit('.').next();
        return hash_prefix.is_some_and(|hash_prefix| hash.starts_with(hash_prefix));
    }
    let catalog = TrailCatalog::new(edge.node().audit());
    let last = catalog.stored_rows(&stored.name, head.sequence.saturating_sub(1), 1);
    let last = last.await.unwrap_or_default();
    last.first()
        .is_some_and(|row| row.kind == Kind::SessionClosed)
}

/// Handles `ListAuditTrails`. The response names no person, so the read is not recorded.
pub(super) async fn list_trails(
    edge: &Edge,
    call: RpcCall<wire::ListAuditTrailsRequest>,
) -> Result<wire::ListAuditTrailsResponse, Refusal> {
    operators_only(&call)?;
    let catalog = TrailCatalog::new(edge.node().audit());
    let history = catalog.main_history().await.map_err(unavailable)?;
    let mut trails = vec![wire::AuditTrail {
        name: MAIN.to_owned(),
        line: MAIN.to_owned(),
        event_count: history.stored_count(),
        gaps: main_gaps(edge, &history),
        gap_accepted: false,
    }];
    let finalised = catalog.finalised();
    let mut stored = catalog.finished().await.map_err(unavailable)?;
    for name in finalised
        .iter()
        .map(|finalised| layout::line_name(&finalised.line))
    {
        if stored.iter().all(|stored| stored.name != name) {
            stored.push(catalog.stored(&name).await.map_err(unavailable)?);
        }
    }
    for stored in stored {
        let session = layout::branch_session(&stored.name);
        let line = session.map_or_else(|| stored.name.clone(), |id| id.to_string());
        let mut finalised = finalised.iter();
        let finalised = finalised.find(|trail| layout::line_name(&trail.line) == stored.name);
        // A branch that was lost while running has no closing row on any node, so report no gap for
        // it. Callers compare the nodes' counts instead.
        let gaps = match finalised.is_some() || stored.damage.is_some() {
            true => stored_gaps(edge, &stored, finalised.map(FinalisedTrail::rows), &line).await,
            false => Vec::new(),
        };
        trails.push(wire::AuditTrail {
            event_count: stored.count(),
            gap_accepted: finalised.is_some_and(|finalised| finalised.gap_accepted),
            name: stored.name,
            line,
            gaps,
        });
    }
    Ok(wire::ListAuditTrailsResponse { trails })
}
