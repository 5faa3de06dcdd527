//! Writes, reads and prints the reports that the `evidence` crate derives.

mod publish;
mod verify;

use std::fs;
use std::path::{Path, PathBuf};

use evidence::restore::RestoreReport;
use evidence::summary::{Report, SCHEMA};
use evidence::{Assessment, TimestampStatus, Verdict};
use input::file::InputFile;
use serde_json::Value;
use toolkit::exit::{Failure, file_failure};
use toolkit::render::sessions::logouts_text;
use toolkit::render::{Output, Table};

pub use publish::{BUNDLE_FILE, Subject, publish};
pub use verify::{Verify, verify};

/// The reason for scripts when evidence is valid, but has a claim that does not hold.
pub(crate) const CLAIM_FAILED: &str = "CLAIM_FAILED";
const EARLIER_RUNS_MAX: u32 = 10_000;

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
    let [.., actions] = &assessment.summary;
    Err(Failure::new(severity.into(), what)
        .next(actions)
        .with_reason(CLAIM_FAILED))
}

/// Like [`finish`], but prints only the summary of a drill that passed. `folder` has the reports.
///
/// # Errors
/// As [`finish`].
pub fn finish_briefly(
    assessment: &Assessment,
    folder: &Path,
    output: Output,
) -> Result<(), Failure> {
    if assessment.result != Verdict::Pass {
        return finish(assessment, output);
    }
    // A missing timestamp fails nothing, and the five sentences do not mention it.
    let mut timestamps = assessment.timestamp.iter();
    if timestamps.any(|it| it.status != TimestampStatus::Unverified)
        && let Some((label, value)) = assessment.provenance().last()
    {
        output.note(&format!("{}: {value}", label.to_lowercase()));
    }
    output.data(assessment, || {
        let (summary, report) = (assessment.summary.join("\n"), folder.join("report.html"));
        let headline = headline(assessment);
        format!("{headline}\n\n{summary}\n\nreport: {}", report.display())
    })
}

fn headline(assessment: &Assessment) -> String {
    let verdict = assessment.verdict().1.to_lowercase();
    let (result, title) = (assessment.result.word(), &assessment.title);
    format!("{result}  {title}: {verdict}")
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
    let effects = assessment.impact.iter().flat_map(|impact| impact.lines());
    let witness = assessment.witness.iter().flat_map(|one| one.lines());
    let line = |(label, value): (&str, String)| label.to_lowercase() + ": " + &value + "\n";
    let effects: String = witness.chain(effects).map(line).collect();
    let provenance: String = assessment.provenance().into_iter().map(line).collect();
    let summary = assessment.summary.join("\n");
    let mut details = logouts_text(&assessment.contents.logouts);
    details.extend(assessment.restore.as_ref().map(restore_text));
    let owner = match assessment.institution.as_str() {
        "" => String::new(),
        name => format!(" of {name}"),
    };
    let cluster = format!(
        "{} ({}){owner}",
        assessment.cluster, assessment.cluster_title
    );
    format!(
        "{}\ncluster: {cluster}\n\n{summary}\n{failures}\n{}{details}\n\n\
         RTO: {rto}\nRPO: {rpo}\n{effects}\
         signature: valid, key {}\n{provenance}submitted by {}, signed {}",
        headline(assessment),
        table.text(),
        assessment.key,
        assessment.submitted_by,
        assessment.signed_at,
    )
}

/// A restore drill's stages, its backup, and whatever it did not test.
fn restore_text(report: &RestoreReport) -> String {
    let mut stages = Table::new(&["RESULT", "TIME", "STAGE"]);
    for row in report.stage_rows() {
        stages.row(row);
    }
    let mut text = format!("\n\n{}\n", stages.text());
    for (label, value) in &report.inputs {
        text.push_str(&format!("\n{}: {value}", label.to_lowercase()));
    }
    text + "\nnot tested:\n  " + &report.not_tested.join("\n  ")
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

/// Prepares for a bundle in `folder`, so that a run fails before it starts if it cannot write there.
/// An earlier run's folder is renamed, because its bundle must not be lost or mistaken for the new
/// run's. Returns the renamed folder's path.
///
/// # Errors
/// If the parent folder cannot be written to, or the earlier folder cannot be renamed.
pub fn make_room(folder: &Path) -> Result<Option<PathBuf>, Failure> {
    let parent = folder.parent().unwrap_or(folder);
    fs::create_dir_all(parent)
        .and_then(|()| tempfile::tempfile_in(parent))
        .map_err(|error| file_failure("write to", parent, &error).next("choose another folder"))?;
    if !folder.exists() {
        return Ok(None);
    }
    let mut names = (1..=EARLIER_RUNS_MAX).map(|number| folder.with_extension(number.to_string()));
    let kept = names.find(|name| !name.exists()).ok_or_else(|| {
        let what = format!("{} holds {EARLIER_RUNS_MAX} earlier runs", parent.display());
        Failure::pre_check(what).next("choose another folder")
    })?;
    fs::rename(folder, &kept).map_err(|error| file_failure("rename", folder, &error))?;
    Ok(Some(kept))
}

/// Parses a summary. The stdout of a failed `drill run` also has the key `error`, which is the
/// command's and not the report's.
fn parse_summary(text: &str) -> serde_json::Result<Report> {
    if let Ok(Value::Object(mut fields)) = serde_json::from_str::<Value>(text)
        && fields.remove("error").is_some()
    {
        return serde_json::from_value(Value::Object(fields));
    }
    // From the text, so that an error names its line.
    serde_json::from_str(text)
}

/// Reads a drill file's `report.json`, or the output of `drill run --output json`.
///
/// # Errors
/// If the file cannot be read or has an unknown schema.
pub fn read_summary(path: &Path) -> Result<Report, Failure> {
    let text = InputFile::DrillReport
        .read_text(path)
        .map_err(|error| file_failure("read", path, &error))?;
    let report = parse_summary(&text).map_err(|error| {
        let name = path.display();
        // The summary is unsigned, so nothing shows which of the two it is.
        if text.contains("tidemark.drill-report/") && error.to_string().starts_with("unknown ") {
            let what = format!("{name} is newer than this tidemark version, or was altered");
            return Failure::newer(format!("{what}: {error}"));
        }
        Failure::pre_check(format!("{name} is not a drill report: {error}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_bundles_are_kept_under_other_names() {
        let report = tempfile::tempdir().unwrap();
        let folder = report.path().join("evidence");
        assert_eq!(make_room(&folder), Ok(None));
        for run in ["1", "2"] {
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join(BUNDLE_FILE), run).unwrap();
            let kept = make_room(&folder).unwrap().unwrap();
            assert_eq!(kept, folder.with_extension(run));
            assert_eq!(fs::read_to_string(kept.join(BUNDLE_FILE)).unwrap(), run);
            assert!(!folder.exists());
        }
    }

    #[test]
    fn folder_that_cannot_be_created_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let failure = make_room(&file.path().join("report/evidence")).unwrap_err();
        assert!(failure.what.starts_with("cannot write to"), "{failure}");
    }

    fn empty_summary() -> Value {
        serde_json::json!({
            "schema": SCHEMA, "drill": "d", "title": "t", "source": "s", "cluster": "c",
            "result": "PASS", "timetable": [], "approved_by": ["alice"], "boundary": null,
            "steps": [], "measured_ms": {}, "carried": [], "forgotten": [], "must_repeat": [],
            "proofs": [], "matrix": [], "anomalies": [],
        })
    }

    #[test]
    fn output_of_a_failed_run_is_read_but_no_other_key_is_ignored() {
        let expected: Report = serde_json::from_value(empty_summary()).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut fields = empty_summary().as_object().unwrap().clone();
        let mut read_with = |key: &str| {
            fields.insert(key.to_owned(), serde_json::json!({ "exit_code": 7 }));
            fs::write(file.path(), serde_json::to_string(&fields).unwrap()).unwrap();
            read_summary(file.path())
        };
        assert_eq!(read_with("error"), Ok(expected));
        let failure = read_with("later").unwrap_err();
        assert!(failure.what.contains("is newer"), "{failure}");
    }

    #[test]
    fn summary_is_read_back_unless_its_schema_is_unknown() {
        let mut report: Report = serde_json::from_value(empty_summary()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out/report.json");
        write_summary(&report, &folder.path().join("out")).unwrap();
        assert_eq!(read_summary(&path).as_ref(), Ok(&report));
        assert!(path.with_extension("md").exists());
        report.schema = "tidemark.drill-report/2".to_owned();
        write_summary(&report, &folder.path().join("out")).unwrap();
        assert!(read_summary(&path).unwrap_err().what.contains("schema"));
    }
}
