//! `ClockService`: reads the clock, advances a simulated one, and repairs one that ran ahead.

use consensus::Line;
use domain::schedule::clock_repair::ClockRepair;
use domain::topology::cluster::Command;
use domain::{LineId, UnixMs};
use proto::operator::v1 as operator;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{REASON_BYTES_MAX, RpcCall, check_display_text};
use crate::edge::{Edge, WriteMode};
use crate::rpc::service;

/// The page size and page limit for searching the audit trail for the first record dated in the
/// future.
const PAGE_ROWS: usize = 1_000;
const PAGES_MAX: usize = 200;

service! {
    unary: [clock, advance, repair],
}

async fn clock(
    edge: &Edge,
    _call: RpcCall<operator::GetClockRequest>,
) -> Result<operator::GetClockResponse, Refusal> {
    Ok(operator::GetClockResponse {
        clock_time: Some(convert::time(edge.node().time())),
        simulated: edge.node().founding().simulated_clock,
    })
}

/// Advances the simulated clock on the main line, from which all nodes take their clock offset.
/// Also advances the branch on this node, which would otherwise reject the jump in time.
async fn advance(
    edge: &Edge,
    call: RpcCall<operator::AdvanceClockRequest>,
) -> Result<operator::AdvanceClockResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let malformed = || Refusal::malformed(Field::Required("clock_time"), "a time in the future");
    let to = call
        .body
        .clock_time
        .as_ref()
        .and_then(convert::read_time)
        .ok_or_else(malformed)?;
    let line = edge.router().line(&call)?;
    let base = edge.node().base_time();
    let ahead = i64::try_from(to.since(base)).map_err(|_| malformed())?;
    let behind = i64::try_from(base.since(to)).map_err(|_| malformed())?;
    let command = || {
        domain::Command::Cluster(Command::AdvanceClock {
            to,
            offset_ms: Some(ahead.saturating_sub(behind)),
        })
    };
    if to < edge.node().time() {
        return Err(malformed());
    }
    if let Some(branch) = edge.router().pausing_branch()
        && !branch.state().header().ended
    {
        edge.propose(&call, &branch, None, command()).await?;
    }
    edge.propose(&call, &line, Some(key), command()).await?;
    Ok(operator::AdvanceClockResponse {
        clock_time: Some(convert::time(edge.node().time())),
    })
}

async fn repair(
    edge: &Edge,
    call: RpcCall<operator::RepairClockRequest>,
) -> Result<operator::RepairClockResponse, Refusal> {
    check_display_text("reason", &call.body.reason)?;
    if call.body.reason.len() > REASON_BYTES_MAX {
        let should_be = format!("at most {REASON_BYTES_MAX} bytes");
        return Err(Refusal::malformed(Field::Other("reason"), &should_be));
    }
    // Repair the branch first: it serves the logins, and the primary centre may be switched off.
    // Skip a shadow drill's branch, because repairing the main line cancels that drill.
    let branch = edge.router().pausing_branch();
    let lines = branch.into_iter().chain([edge.node().main()]);
    let mut repairs = Vec::new();
    for line in lines {
        repairs.extend(repair_line(edge, &call, &line).await?);
    }
    Ok(operator::RepairClockResponse { repairs })
}

async fn repair_line(
    edge: &Edge,
    call: &RpcCall<operator::RepairClockRequest>,
    line: &Line,
) -> Result<Option<operator::ClockRepair>, Refusal> {
    // Refuse if this node's own clock is wrong. A slow clock would set the line's clock too far
    // back.
    if !line.clock_is_ok() {
        return Err(Refusal::Line(consensus::replication::line::Error::ClockOff));
    }
    let state = line.state();
    let now = edge.node().time();
    if state.header().ended || state.clock_ahead_ms(now).is_none() {
        return Ok(None);
    }
    let wrong_from = first_time_after(edge, line, now).await.unwrap_or(now);
    let to = edge.node().time();
    let command = domain::Command::Cluster(Command::RepairClock(ClockRepair {
        to,
        wrong_from,
        reason: call.body.reason.clone(),
    }));
    let write_mode = WriteMode::from_flag(call.body.dry_run);
    edge.propose_or_validate(call, line, (None, write_mode), command)
        .await?;
    Ok(Some(operator::ClockRepair {
        line: match line.reference().line {
            LineId::Main => "main".to_owned(),
            LineId::Branch { session, .. } => session.to_string(),
        },
        wrong_time: Some(convert::time(state.header().clock)),
        clock_time: Some(convert::time(to)),
    }))
}

/// The time of the line's first audit record after `now`. `None` if the search does not find it.
async fn first_time_after(edge: &Edge, line: &Line, now: UnixMs) -> Option<UnixMs> {
    let state = line.state();
    let (mut end, mut first) = (state.header().audit.sequence, state.header().clock);
    for _ in 0..PAGES_MAX {
        let start = end.saturating_sub(PAGE_ROWS as u64);
        let start = start.max(line.initial_audit_head().sequence);
        let start = start.max(domain::audit::retention::floor_sequence(&state));
        let wanted = usize::try_from(end.checked_sub(start)?).ok()?;
        let rows = edge
            .node()
            .audit()
            .audit_rows(&line.reference(), start, wanted)
            .await;
        let rows = rows
            .ok()
            .filter(|rows| wanted > 0 && rows.len() == wanted)?;
        for row in rows.iter().rev() {
            if row.at <= now {
                return Some(first);
            }
            first = row.at;
        }
        end = start;
    }
    None
}
