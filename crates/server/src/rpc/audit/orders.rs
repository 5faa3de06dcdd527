//! Finds who ordered an event of the history, and why.

use consensus::storage::audit::Selector;
use domain::UnixMs;
use domain::access::approval::TTL_MS_MAX;
use domain::audit::outage::{OUTAGE_MS_MIN, Outage, OutageReason};
use domain::audit::{Kind, Row, Verdict};
use evidence::history::{EventKind, HistoryEvent};

use super::{ROWS_PER_READ, Source};
use crate::convert::status::Refusal;
use crate::edge::Edge;

/// The most batches of rows that are read to find one record.
const READS_MAX: usize = 8;

/// The callers that ordered an operation, and their reason. Both are empty if the nodes acted alone.
#[derive(Debug, Default)]
pub(super) struct Order {
    pub(super) by: Vec<String>,
    pub(super) reason: String,
}

impl Order {
    pub(super) async fn of_event(
        edge: &Edge,
        main: &Source,
        event: &HistoryEvent,
    ) -> Result<Self, Refusal> {
        let mut order = Self::default();
        for row in event.orders() {
            // The record before it, of the same entry, has an override's approvals and reason.
            let change = if event.kind == EventKind::Degraded {
                let is_change = |other: &Row| other.kind == Kind::WitnessChanged;
                latest(edge, main, row.sequence, (row.at, row.at), is_change).await?
            } else {
                None
            };
            let row = change.as_ref().unwrap_or(row);
            // Those who signed a script's grant did not order each of its runs.
            let is_by_operator = !row.by.starts_with("script/");
            let mut requested = None;
            if let Some(approved) = row
                .approved
                .as_ref()
                .filter(|it| it.by.is_empty() && is_by_operator)
            {
                let is_approval = |other: &Row| {
                    let signed = other.approval.as_ref();
                    other.by != row.by
                        && signed.is_some_and(|it| it.statement.arguments == approved.act)
                };
                let period = (row.at.minus(TTL_MS_MAX), row.at);
                let approval = latest(edge, main, row.sequence, period, is_approval).await?;
                if let Some(approval) = approval {
                    order.add_callers([approval.by]);
                    requested = approval.reason;
                }
            }
            order.add_callers(row.read_callers());
            if let Some(reason) = row.read_reason().filter(|_| !order.by.is_empty()) {
                // `approval sign` only quotes the reason of the request.
                order.reason = match requested {
                    Some(requested) => requested,
                    None if row.rules.is_some() => reason.to_owned(),
                    None => typed_reason(reason, &event.summary).to_owned(),
                };
            }
        }
        Ok(order)
    }

    pub(super) async fn of_outage(
        edge: &Edge,
        main: &Source,
        outage: &Outage,
    ) -> Result<Self, Refusal> {
        let mut order = Self::default();
        if let Some(retired) = &outage.retirement {
            order.by.push(format!("operator/{}", retired.by));
            order.reason.clone_from(&retired.reason);
        } else if outage.cause == OutageReason::Closed {
            let period = (outage.from, outage.from.plus(2 * OUTAGE_MS_MIN));
            let is_close = |row: &Row| row.kind == Kind::SessionClosed;
            let close = latest(edge, main, u64::MAX, period, is_close).await?;
            order.add_callers(close.map(|close| close.by));
        }
        Ok(order)
    }

    fn add_callers(&mut self, callers: impl IntoIterator<Item = String>) {
        for caller in callers {
            if !caller.starts_with("node/") && !self.by.contains(&caller) {
                self.by.push(caller);
            }
        }
    }
}

/// Cuts the first operator's reason out of the second one's, in a record from before rules version 9.
/// `approval sign` quoted the request, which repeats the event before that reason.
fn typed_reason<'a>(recorded: &'a str, summary: &str) -> &'a str {
    let signed = recorded.strip_prefix("approval ");
    let Some((_id, asked)) = signed.and_then(|rest| rest.split_once(", asked for: ")) else {
        return recorded;
    };
    let typed = asked.strip_prefix(summary);
    typed
        .and_then(|rest| rest.strip_prefix(": "))
        .unwrap_or(asked)
}

/// Returns the latest wanted record of a successful command, in this period and before `end`.
async fn latest(
    edge: &Edge,
    main: &Source,
    mut end: u64,
    (from, until): (UnixMs, UnixMs),
    is_wanted: impl Fn(&Row) -> bool,
) -> Result<Option<Row>, Refusal> {
    let (from, until) = (from.minus(OUTAGE_MS_MIN), until.plus(1));
    let selector = Selector {
        from: Some(from),
        until: Some(until),
        newest_first: true,
        ..Selector::default()
    };
    for _ in 0..READS_MAX {
        let found = main.search(edge, end, selector.clone(), ROWS_PER_READ);
        let found = found.await?;
        let mut rows = found.rows.into_iter();
        let wanted = rows.find(|row| {
            row.verdict == Verdict::Done && (from..until).contains(&row.at) && is_wanted(row)
        });
        match found.next {
            Some(next) if wanted.is_none() => end = next,
            Some(_) | None => return Ok(wanted),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_is_what_an_operator_typed() {
        for (recorded, typed) in [
            ("disk: lost", "disk: lost"),
            ("approval 58a1", "approval 58a1"),
            ("approval 58a1, asked for: a test", "a test"),
            (
                "approval 58a1, asked for: west: remove 5: disk lost",
                "disk lost",
            ),
        ] {
            assert_eq!(typed_reason(recorded, "west: remove 5"), typed);
        }
    }
}
