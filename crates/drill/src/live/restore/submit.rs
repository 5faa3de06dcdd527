//! Has production sign and record a restore drill, now or in a later run.

use std::path::Path;

use domain::drill::DrillKind;
use evidence::Assessment;
use toolkit::args::Connection;
use toolkit::exit::{Exit, Failure};
use toolkit::operator::Operator;
use toolkit::render::Output;

use super::RUN_PREFIX;
use crate::live::evidence::{outcome, send};
use crate::live::journal::{Folder, Journal, Outcome};
use crate::report::{Subject, publish};

/// One run submits at most this many earlier records.
const EARLIER_MAX: usize = 100;

/// Writes the run's evidence, unless it exists, and records the result. Returns new evidence.
pub(super) async fn submit(
    connection: &Connection,
    folder: &Folder,
    journal: &mut Journal,
) -> Result<Option<Assessment>, Failure> {
    Operator::connect(connection).await?;
    let (result, assessment) = match journal.outcome.clone() {
        Some(earlier) => (earlier, None),
        None => {
            let (record, path) = (&journal.record, folder.path().join("evidence"));
            let signed =
                Box::pin(publish(connection, &Subject::RestoreDrill, record, &path)).await?;
            (outcome(record, &signed), Some(signed))
        }
    };
    // From here on a retry sends the same bundle's digest, which the cluster records only once.
    journal.outcome = Some(result.clone());
    folder.save(journal)?;
    let message = result.to_result(DrillKind::Restore, "");
    match send(connection, message, Some(journal.record.finished)).await {
        Err(failure) if failure.exit != Exit::Already => return Err(failure),
        Ok(()) | Err(_) => {}
    }
    journal.outcome = Some(Outcome {
        finished: true,
        ..result
    });
    folder.save(journal)?;
    Ok(assessment)
}

/// Submits the runs that production has not recorded, because it was down or they were killed.
/// An error here only adds a line to the progress output.
pub(super) async fn submit_earlier(
    connection: &Connection,
    home: &Path,
    cluster: &str,
    output: Output,
) {
    let entries = std::fs::read_dir(home).into_iter().flatten().flatten();
    let runs = entries.filter(|it| it.file_name().to_string_lossy().starts_with(RUN_PREFIX));
    let mut paths = Vec::from_iter(runs.map(|entry| entry.path()));
    paths.retain(|path| path.join("journal.json").is_file());
    paths.sort();
    let mut submitted = 0;
    for path in paths {
        // The current run holds its own folder's lock.
        let Ok(folder) = Folder::lock(&path) else {
            continue;
        };
        let result = match folder.load() {
            // After a real restore, the new cluster must not sign for the old one.
            Ok(Some(mut journal)) if journal.subject == cluster && !is_recorded(&journal) => {
                Box::pin(submit(connection, &folder, &mut journal)).await
            }
            Ok(_) => continue,
            Err(failure) => Err(failure),
        };
        let name = path.display();
        output.note(&match result {
            Ok(_) => format!("the earlier drill in {name} is now signed and recorded"),
            Err(failure) => format!("warning: {name} is still not recorded: {}", failure.what),
        });
        submitted += 1;
        if submitted == EARLIER_MAX {
            return;
        }
    }
}

fn is_recorded(journal: &Journal) -> bool {
    journal.outcome.as_ref().is_some_and(|it| it.finished)
}
