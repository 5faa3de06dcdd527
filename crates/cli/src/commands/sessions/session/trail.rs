//! `session answer-holds --audit`: uploads archives, audit exports or the feed's files, which the
//! node verifies.

use std::path::PathBuf;

use proto::operator::v1::SupplyTrailRequest;
use serde_json::json;

use super::held::{self, HeldItems};
use crate::args::Change;
use crate::commands::trail_files::{FileKinds, TrailFiles};
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, write_response};
use crate::render::Output;

pub(super) async fn supply(
    node: &Operator,
    id: &str,
    paths: &[PathBuf],
    change: &Change,
    output: Output,
) -> Result<(), Failure> {
    let files = TrailFiles::require(paths, FileKinds::ExportsAndFeeds)?;
    let mut warnings = files.warnings.clone();
    let (session, validate_only) = (id.to_owned(), change.dry_run);
    let reason = change.reason.as_deref();
    let (request, local) = files.upload(node, reason, move |part| SupplyTrailRequest {
        session: session.clone(),
        file: part.file,
        chunk: part.chunk,
        last: part.last,
        validate_only,
    });
    let response = node.session().supply_trail(request).await;
    local.check()?;
    let found = write_response(response).map_err(|failure| {
        if failure.exit != Exit::Already {
            return failure;
        }
        let what = format!("every record of {id} has been read already");
        Failure::new(Exit::Already, what)
    })?;
    warnings.extend_from_slice(&found.warnings);
    for warning in &warnings {
        output.note(&format!("warning: {warning}"));
    }
    // This fails if the file has put the caller on hold.
    let held = HeldItems::read(node, id, None).await.ok();
    let document = json!({
        "session": id,
        "dry_run": change.dry_run,
        "records": found.record_count,
        "added": found.item_count,
        "warnings": warnings,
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
