//! `audit watch`: prints events as they happen, one per line.

use proto::audit::v1::watch_audit_events_response::What;
use proto::audit::v1::{AuditCoverage, WatchAuditEventsRequest};

use super::coverage::Coverage;
use super::list;
use crate::commands::access::audit::args::Watch;
use crate::exit::Failure;
use crate::operator::{Operator, UNCONFIRMED_WARNING, read_response};
use crate::render::Output;
use crate::render::refusal::read_failure;

pub(super) async fn run(flags: &Watch, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = WatchAuditEventsRequest {
        line: flags.line.clone().unwrap_or_default(),
        position: flags.position.clone().unwrap_or_default(),
        from_start: flags.from_start,
        filter: Some(list::filter(&flags.filter)),
    };
    // Without the deadline of other calls: a watch does not end by itself.
    let request = tonic::Request::new(message);
    let mut events = read_response(node.audit().watch_audit_events(request).await)?;
    let mut left = flags.count.unwrap_or(usize::MAX);
    let mut position = String::new();
    let mut unconfirmed = false;
    let mut coverage = Coverage::default();
    while left > 0 {
        let next = events.message().await.map_err(read_failure)?;
        let Some(answer) = next else { break };
        position = answer.position;
        let line = &answer.line;
        match answer.what {
            Some(What::Event(event)) => {
                left = left.saturating_sub(1);
                if answer.unconfirmed && !unconfirmed {
                    output.note(UNCONFIRMED_WARNING);
                }
                unconfirmed = answer.unconfirmed;
                let mut document = list::document(&event);
                if let Some(fields) = document.as_object_mut() {
                    fields.insert("line".to_owned(), line.clone().into());
                    fields.insert("position".to_owned(), position.clone().into());
                }
                let cells = list::cells(&event);
                output.event(&document, || format!("{line}  {}", cells.join("  ")))?;
            }
            Some(What::LineBegan(_)) => output.note(&format!("{line} began")),
            Some(What::LineEnded(_)) => output.note(&format!("{line} has ended")),
            Some(What::Gap(gap)) => {
                let found = Coverage::from(AuditCoverage { gaps: vec![gap] });
                found.notes().for_each(|note| output.note(&note));
                coverage.merge(found);
            }
            None => {}
        }
    }
    if !position.is_empty() {
        output.note(&format!("resume with --position {position}"));
    }
    coverage.verdict()
}
