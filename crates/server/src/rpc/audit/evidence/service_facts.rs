//! Collects facts about service availability for an evidence bundle. The bundle's verifier uses
//! them to compute how a drill or failover affected people.

use consensus::storage::audit::Selector;
use domain::schedule::session::withdrawn;
use domain::schedule::session::{Phase, Plan};
use domain::{State, UnixMs};
use evidence::Periods;
use evidence::bundle::ServiceFacts;

use super::ROWS_PER_READ;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::availability::{closed_at, due};
use crate::edge::read_log;
use crate::rpc::operator::session::missed_drills;
use crate::tasks::refused_attempts;

/// How far back from a session's opening to search for the start of an outage.
const LOOK_BACK_MS: u64 = 7 * 24 * 3_600_000;
/// An upper bound on the time for which one-time codes are refused after a change of line. That
/// pause can continue past the bundle's last record.
const PAUSE_MS_MAX: u64 = 3 * 60_000;
/// Maximum number of missed drills that an evidence bundle lists. The latest ones are kept.
const MISSED_MAX: usize = 100;
/// Maximum number of read-log pages to scan for refused calls. Stopping early is acceptable,
/// because the count is only a lower bound.
const READS_MAX: usize = 64;

/// Collects the facts about service availability between `since` and `until`.
pub(super) async fn collect(
    edge: &Edge,
    state: &State,
    (since, until): (UnixMs, UnixMs),
) -> Result<ServiceFacts, Refusal> {
    let end = until.plus(PAUSE_MS_MAX);
    let due = due(state, since.minus(refused_attempts::RECORDED_EVERY_MS), end);
    let mut missed = missed_drills(edge, state, until);
    let pauses = withdrawn::windows(state).filter_map(|window| window.pause(until));
    Ok(ServiceFacts {
        paused: pauses.filter(|(_, ends)| since < *ends).collect(),
        since,
        until,
        refused_calls: refused_calls(edge, &due, (since, until)).await?,
        due: due.between(since, end),
        missed_drills: missed.split_off(missed.len().saturating_sub(MISSED_MAX)),
    })
}

/// Returns the earliest time at which people may have been waiting for this session. That is the
/// end of the previous session, if logins should have been possible throughout the gap.
pub(super) fn waiting_since(state: &State, plan: &Plan) -> UnixMs {
    if plan.shadow.is_some() {
        return plan.opened_at;
    }
    let begins = plan.opened_at.min(plan.session.opens);
    let earlier = state
        .plans()
        .filter(|other| other.shadow.is_none() && other.opened_at < plan.opened_at);
    let stopped = earlier.map(end_of).max().unwrap_or(begins);
    let due = due(state, begins.minus(LOOK_BACK_MS), begins.plus(1));
    let due_since = due.around(begins).map_or(begins, |(from, _)| from);
    due_since.max(stopped).min(plan.opened_at)
}

fn end_of(plan: &Plan) -> UnixMs {
    let rollover = plan
        .final_record
        .as_ref()
        .filter(|_| plan.phase == Phase::RolledOver);
    rollover.map_or_else(|| closed_at(plan), |record| record.at)
}

/// Counts the calls that this node refused while a session should have been open. Each read-log
/// record sums up one minute, and is counted only if that whole minute was in such a period.
async fn refused_calls(
    edge: &Edge,
    due: &Periods,
    (since, until): (UnixMs, UnixMs),
) -> Result<u64, Refusal> {
    const MINUTE_MS: u64 = refused_attempts::RECORDED_EVERY_MS;
    refused_attempts::record_outside_session(edge);
    let end = until.plus(MINUTE_MS);
    let selector = Selector {
        from: Some(since),
        until: Some(end),
        ..Selector::default()
    };
    let was_due = |at: UnixMs| {
        due.around(at)
            .is_some_and(|(from, _)| from <= at.minus(MINUTE_MS))
    };
    let (mut count, mut next) = (0_u64, 0);
    for _ in 0..READS_MAX {
        let found = edge
            .reads()
            .search(next, selector.clone(), ROWS_PER_READ)
            .await?;
        let rows = found.rows.iter();
        let rows = rows.filter(|row| (since..end).contains(&row.at) && was_due(row.at));
        count = rows
            .map(read_log::refused_count)
            .fold(count, u64::saturating_add);
        match found.next {
            Some(sequence) => next = sequence,
            None => break,
        }
    }
    Ok(count)
}
