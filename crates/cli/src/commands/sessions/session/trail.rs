//! `session answer-holds --audit`: uploads an audit export or a feed's file, which the node verifies.

use std::io::Read as _;
use std::path::Path;

use proto::operator::v1::SupplyTrailRequest;
use serde_json::json;

use super::held::{self, HeldItems};
use crate::args::Change;
use crate::exit::{Exit, Failure, file_failure};
use crate::operator::{Operator, write_response};
use crate::render::Output;

const CHUNK_BYTES: u64 = 256 << 10;

/// Passes the file to `take` in chunks, of which the last is empty.
pub(crate) fn read_chunks(
    path: &Path,
    mut take: impl FnMut(Vec<u8>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let failed = |error| file_failure("read", path, &error);
    let file = input::file::open(path).map_err(failed)?;
    loop {
        let mut chunk = Vec::new();
        let length = (&file)
            .take(CHUNK_BYTES)
            .read_to_end(&mut chunk)
            .map_err(failed)?;
        take(chunk)?;
        if length == 0 {
            return Ok(());
        }
    }
}

pub(super) async fn supply(
    node: &Operator,
    id: &str,
    path: &Path,
    change: &Change,
    output: Output,
) -> Result<(), Failure> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(4);
    let (report, mut reported) = tokio::sync::oneshot::channel();
    let (file, session, validate_only) = (path.to_owned(), id.to_owned(), change.dry_run);
    std::thread::spawn(move || {
        let read = read_chunks(&file, |chunk| {
            let message = SupplyTrailRequest {
                session: session.clone(),
                last: chunk.is_empty(),
                chunk,
                validate_only,
            };
            sender
                .blocking_send(message)
                .map_err(|_| Failure::internal("the upload has ended"))
        });
        // If the node ended the upload, its response has the reason.
        if !sender.is_closed() {
            drop(report.send(read));
        }
    });
    let chunks = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
    let mut request = node.request(chunks, change.reason.as_deref());
    // Allow another second for each chunk.
    let chunks = std::fs::metadata(path).map_or(0, |file| file.len() / CHUNK_BYTES);
    request.set_timeout(node.timeout() + std::time::Duration::from_secs(chunks));
    let response = node.session().supply_trail(request).await;
    reported.try_recv().unwrap_or(Ok(()))?;
    let found =
        write_response(response).map_err(|failure| match failure.exit == Exit::Already {
            true => Failure::new(
                Exit::Already,
                format!("every record of {id} has been read already"),
            ),
            false => Failure {
                what: format!("{}: {}", path.display(), failure.what),
                ..failure
            },
        })?;
    for warning in &found.warnings {
        output.note(&format!("warning: {warning}"));
    }
    // This fails if the file has put the caller on hold.
    let held = HeldItems::read(node, id, None).await.ok();
    let document = json!({
        "session": id,
        "dry_run": change.dry_run,
        "records": found.record_count,
        "added": found.item_count,
        "warnings": found.warnings,
        "history": held.and_then(|held| held.document(id).get("history").cloned()),
    });
    let verb = if change.dry_run {
        "dry run: would add"
    } else {
        "added"
    };
    output.data(&document, || {
        format!(
            "{verb} {} items from {} dropped records",
            found.item_count, found.record_count
        )
    })?;
    held::note_unsettled(node, output).await;
    Ok(())
}
