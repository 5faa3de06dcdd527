//! Lists the writes that only the old primary holds, before its nodes are wiped. The list is
//! checked against the audit head that the operators sign.

use std::io::{BufWriter, Write as _};
use std::path::Path;

use proto::audit::v1::{AuditEvent, ListAuditEventsRequest};
use proto::operator::v1::{AssessReinstatementResponse, DroppedTail};

use crate::commands::access::audit::list::{cells, document};
use crate::exit::{Failure, file_failure};
use crate::operator::{Operator, read_response};
use crate::render::output_file::OutputFile;
use crate::render::refusal::malformed;
use crate::render::{Output, Table};

const HEADINGS: [&str; 7] = [
    "ROW",
    "TIME",
    "EVENT",
    "BY",
    "SUBJECT",
    "DETAIL",
    "COMMITTED",
];
/// Records per page.
const PAGE: i32 = 1_000;

fn table(records: &[AuditEvent], uncommitted_from: u64) -> String {
    let mut table = Table::new(&HEADINGS);
    for record in records {
        let [row, time, what, by, about, detail] = cells(record);
        let committed = if record.sequence < uncommitted_from {
            "yes"
        } else {
            "unknown"
        };
        table.row([row, time, what, by, about, detail, committed.to_owned()]);
    }
    table.text()
}

/// The `--out` file: one JSON document, written page by page.
struct RecordFile {
    file: BufWriter<OutputFile>,
    first: bool,
}

impl RecordFile {
    fn begin(path: &Path, found: &AssessReinstatementResponse) -> Result<Self, Failure> {
        let file = OutputFile::create(path)?;
        let mut written = Self {
            file: BufWriter::new(file),
            first: true,
        };
        let tail = tail(found)?;
        let head = [
            ("epoch", serde_json::json!(tail.epoch)),
            ("node", serde_json::json!(tail.node_id)),
            ("read", serde_json::json!(tail.read_node_ids)),
            ("head", serde_json::json!(tail.head_hash)),
            ("line", serde_json::json!(found.line)),
            ("record_count", serde_json::json!(found.record_count)),
            (
                "uncommitted_from",
                serde_json::json!(found.uncommitted_from),
            ),
            ("kept_by", serde_json::json!(found.kept_node_ids)),
        ];
        let head = head.map(|(name, value)| format!("  \"{name}\": {value},\n"));
        written.text(path, &format!("{{\n{}  \"records\": [", head.concat()))?;
        Ok(written)
    }

    fn text(&mut self, path: &Path, text: &str) -> Result<(), Failure> {
        let done = self.file.write_all(text.as_bytes());
        done.map_err(|error| file_failure("write", path, &error))
    }

    fn page(&mut self, path: &Path, records: &[AuditEvent]) -> Result<(), Failure> {
        for record in records {
            let comma = if self.first { "" } else { "," };
            self.first = false;
            self.text(path, &format!("{comma}\n    {}", document(record)))?;
        }
        Ok(())
    }

    fn end(mut self, path: &Path) -> Result<(), Failure> {
        self.text(path, "\n  ]\n}\n")?;
        let file = self.file.into_inner();
        let file = file.map_err(|error| file_failure("write", path, error.error()))?;
        file.finish(path)
    }
}

fn tail(found: &AssessReinstatementResponse) -> Result<&DroppedTail, Failure> {
    let change = found.change.as_ref();
    let tail = change.and_then(|change| change.tail.as_ref());
    tail.ok_or_else(|| malformed("list of dropped records"))
}

/// Shows every record that is dropped, or writes them all to the file and shows the first page.
///
/// # Errors
/// If the node does not respond, the file cannot be written, or the records do not match the
/// assessed count and head.
pub(super) async fn report(
    operator: &Operator,
    found: &AssessReinstatementResponse,
    out: Option<&Path>,
    output: Output,
) -> Result<(), Failure> {
    let mut written = match out {
        Some(path) => Some((path, RecordFile::begin(path, found)?)),
        None => None,
    };
    let (mut count, mut last) = (0_u64, None);
    let mut records = found.records.clone();
    let mut page_token = found.next_page_token.clone();
    loop {
        if !records.is_empty() && (count == 0 || written.is_none()) {
            output.note(&table(&records, found.uncommitted_from));
        }
        if let Some((path, written)) = &mut written {
            written.page(path, &records)?;
        }
        count = count.saturating_add(u64::try_from(records.len()).unwrap_or(u64::MAX));
        last = records.pop().map(|record| record.hash).or(last);
        if page_token.is_empty() {
            break;
        }
        let message = ListAuditEventsRequest {
            line: found.line.clone(),
            page_size: PAGE,
            page_token,
            filter: None,
            newest_first: false,
        };
        let request = operator.request(message, None);
        let answer = read_response(operator.audit().list_audit_events(request).await)?;
        (records, page_token) = (answer.events, answer.next_page_token);
    }
    let described = &tail(found)?.head_hash;
    if count != found.record_count || last.is_some_and(|last| last != *described) {
        return Err(Failure::mismatch(format!(
            "the list of dropped records failed verification: received {count}, expected {}",
            found.record_count
        ))
        .next("run the command again with --node set to another node of the primary"));
    }
    if let Some((path, written)) = written {
        written.end(path)?;
        output.note(&format!(
            "all {count} records were written to {}",
            path.display()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_shows_its_account_or_participant_or_a_dash() {
        let record = |account: &str, participant: &str| AuditEvent {
            kind: "SessionOpened".to_owned(),
            verdict: "Done".to_owned(),
            by: "node/1".to_owned(),
            account: account.to_owned(),
            participant: participant.to_owned(),
            ..AuditEvent::default()
        };
        let records = [
            record("C00001U1", "C00001"),
            record("", "C00002"),
            record("", ""),
        ];
        let text = table(&records, 9);
        let about = text.lines().skip(1).map(|row| {
            let mut words = row.split_whitespace();
            words.find(|word| *word == "node/1").and(words.next())
        });
        let about: Vec<Option<&str>> = about.collect();
        assert_eq!(about, [Some("C00001U1"), Some("C00002"), Some("-")]);
    }
}
