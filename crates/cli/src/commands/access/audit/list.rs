//! `audit list`: events by filter, oldest first.

use proto::audit::v1::{AuditEvent, AuditFilter, ListAuditEventsRequest};

use super::coverage::Coverage;
use super::joined;
use crate::commands::access::audit::args::{Filter, List};
use crate::exit::Failure;
use crate::operator::read_response;
use crate::render::{LongList, Output, Table, or_dash, subject_cell, wire};

pub(super) const PAGE: usize = 1_000;

/// Converts the filter flags for the API.
pub(super) fn filter(flags: &Filter) -> AuditFilter {
    let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
    AuditFilter {
        account: or_empty(&flags.account),
        participant: or_empty(&flags.participant),
        kinds: flags.kinds.clone(),
        session: or_empty(&flags.session),
        ..AuditFilter::default()
    }
}

/// An event as JSON: its record, with its hash.
pub(crate) fn document(event: &AuditEvent) -> serde_json::Value {
    let record: serde_json::Value = serde_json::from_str(&event.detail_json).unwrap_or_default();
    serde_json::json!({
        "sequence": event.sequence,
        "time": wire::local(event.time.as_ref()),
        "kind": event.kind,
        "verdict": event.verdict,
        "by": event.by,
        "account": event.account,
        "participant": event.participant,
        "hash": event.hash,
        "record": record,
    })
}

/// An event's cells for people.
pub(crate) fn cells(event: &AuditEvent) -> [String; 6] {
    let record: serde_json::Value = serde_json::from_str(&event.detail_json).unwrap_or_default();
    let detail = record.get("detail").and_then(serde_json::Value::as_str);
    [
        event.sequence.to_string(),
        wire::local(event.time.as_ref()),
        match event.verdict.as_str() {
            "Done" => event.kind.clone(),
            verdict => format!("{} ({verdict})", event.kind),
        },
        or_dash(&event.by).to_owned(),
        subject_cell(&event.account, &event.participant).to_owned(),
        or_dash(detail.unwrap_or_default()).to_owned(),
    ]
}

/// The headings of `cells`.
pub(super) const HEADINGS: [&str; 6] = ["ROW", "TIME", "WHAT", "BY", "ABOUT", "DETAIL"];

pub(super) fn table(events: &[AuditEvent]) -> Table {
    let mut table = Table::new(&HEADINGS);
    for event in events {
        table.row(cells(event));
    }
    table
}

pub(super) async fn run(flags: &List, output: Output) -> Result<(), Failure> {
    let node = match joined::connect(&flags.connection, &flags.parts, output).await? {
        Some(node) if flags.parts.archives.is_empty() => node,
        node => return Box::pin(joined::list::run(flags, node.as_ref(), output)).await,
    };
    let filter = AuditFilter {
        from_time: flags.from.map(|at| at.resolve()),
        until_time: flags.until.map(|at| at.resolve()),
        ..filter(&flags.filter)
    };
    let mut events = LongList::new(output, &table(&[]))?;
    let mut page_token = String::new();
    let mut coverage = Coverage::default();
    while events.len() < flags.limit {
        let left = flags.limit.saturating_sub(events.len()).min(PAGE);
        let message = ListAuditEventsRequest {
            line: flags.line.clone(),
            page_size: i32::try_from(left).unwrap_or(i32::MAX),
            page_token,
            filter: Some(filter.clone()),
            newest_first: false,
        };
        let request = node.request(message, None);
        let answer = read_response(node.audit().list_audit_events(request).await)?;
        events.extend(answer.events.iter().map(document), || table(&answer.events))?;
        coverage.merge(answer.coverage.unwrap_or_default().into());
        page_token = answer.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    if !page_token.is_empty() {
        coverage.truncate();
    }
    let document = serde_json::json!({ "line": flags.line });
    print(events, document, &coverage, output)
}

/// Prints the events, and what they lack.
pub(super) fn print(
    events: LongList,
    mut document: serde_json::Value,
    coverage: &Coverage,
    output: Output,
) -> Result<(), Failure> {
    if coverage.is_truncated() {
        output.note("partial: more events match; raise --limit, or narrow the filter");
    }
    coverage.add_to(&mut document);
    events.print("events", document)?;
    coverage.report(output)
}
