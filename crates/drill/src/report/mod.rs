//! Writes, reads and prints the reports that the `evidence` crate derives.

mod publish;
mod verify;

use std::fs;
use std::path::Path;

use evidence::Assessment;
use evidence::summary::{Report, SCHEMA};
use server::config::input_file::InputFile;
use toolkit::exit::{Failure, file_failure};
use toolkit::render::{Output, Table};

pub use publish::{BUNDLE_FILE, Subject, publish};
pub use verify::{Verify, verify};

/// Prints a bundle's claims.
///
/// # Errors
/// If a claim failed, with the exit code of the most serious one.
pub fn finish(assessment: &Assessment, output: Output) -> Result<(), Failure> {
    output.data(assessment, || text(assessment))?;
    let Some(severity) = assessment.severity() else {
        return Ok(());
    };
    let failed: Vec<&str> = assessment.failed().map(|claim| claim.id.as_str()).collect();
    let what = format!("these claims do not hold: {}", failed.join("; "));
    Err(Failure::new(severity.into(), what))
}

fn text(assessment: &Assessment) -> String {
    let mut table = Table::new(&["RESULT", "BASIS", "CLAIM"]);
    let mut failures = String::new();
    for claim in &assessment.claims {
        table.row([claim.result.word(), claim.basis.word(), &claim.what]);
        if !claim.holds() {
            failures.push_str(&format!("{}: {}\n", claim.id, claim.detail));
        }
    }
    let [rto, rpo] = [&assessment.rto, &assessment.rpo].map(|objective| {
        let (measured, target) = (objective.measured_text(), objective.target_text());
        format!("{measured}, target {target} ({})", objective.method)
    });
    format!(
        "{}  {}: {}\n{failures}\n{}\n\nRTO: {rto}\nRPO: {rpo}\nsignature: valid, key {}\nsubmitted by {}, signed {}",
        assessment.result.word(),
        assessment.title,
        assessment.verdict().1.to_lowercase(),
        table.text(),
        assessment.key,
        assessment.submitted_by,
        assessment.signed_at,
    )
}

/// Writes a drill file's `report.json` and `report.md` into a folder, creating it if necessary.
///
/// # Errors
/// If a file cannot be written.
pub fn write_summary(report: &Report, folder: &Path) -> Result<(), Failure> {
    fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
    let json = serde_json::to_string_pretty(report)
        .map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
    for (name, text) in [("report.json", json), ("report.md", report.markdown())] {
        let path = folder.join(name);
        fs::write(&path, text).map_err(|error| file_failure("write", &path, &error))?;
    }
    Ok(())
}

/// Reads a drill file's `report.json`.
///
/// # Errors
/// If the file cannot be read or has an unknown schema.
pub fn read_summary(path: &Path) -> Result<Report, Failure> {
    let text = InputFile::DrillReport
        .read_text(path)
        .map_err(|error| file_failure("read", path, &error))?;
    let report: Report = serde_json::from_str(&text).map_err(|error| {
        Failure::pre_check(format!("{} is not a drill report: {error}", path.display()))
    })?;
    if report.schema != SCHEMA {
        return Err(Failure::pre_check(format!(
            "{} has schema {}, this binary reads {SCHEMA}",
            path.display(),
            report.schema
        )));
    }
    Ok(report)
}
