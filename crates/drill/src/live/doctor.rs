//! Runs `doctor` before a drill, and decides which of its errors stop the drill.

use std::process::Stdio;

use domain::drill::DrillKind;
use serde::Deserialize;

use super::runner::Runner;
use toolkit::exit::{Exit, Failure, file_failure};
use toolkit::render::Table;

/// The maximum number of errors that the evidence quotes.
const NOTES_MAX: usize = 10;

/// The output of `doctor --output json`.
#[derive(Default, Deserialize)]
struct Findings {
    verdict: String,
    summary: String,
    checks: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    verdict: String,
    check: String,
    found: String,
    next: Option<String>,
}

impl Findings {
    fn text(&self) -> String {
        let mut table = Table::new(&["VERDICT", "CHECK", "FOUND"]);
        for row in &self.checks {
            let next = row.next.as_ref().map(|next| format!("; next: {next}"));
            let found = format!("{}{}", row.found, next.unwrap_or_default());
            table.row([row.verdict.clone(), row.check.clone(), found]);
        }
        format!("{}  {}\n\n{}\n", self.verdict, self.summary, table.text())
    }
}

/// Runs `doctor` in a process of its own, and writes its table to `doctor.txt`.
///
/// Errors stop a drill that pauses the primary. A shadow drill risks nothing, so it puts them into
/// its evidence and lets its proofs decide. Diverged replicas stop every drill.
pub(super) async fn check(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let step = runner.begin("Check the cluster");
    let status = runner.status().await?.unwrap_or_default();
    if let Some(backup) = status.backup.filter(|_| runner.kind() == DrillKind::Shadow) {
        let age = backup
            .verified_time
            .zip(status.clock_time)
            .and_then(|(taken, now)| u64::try_from(now.seconds - taken.seconds).ok())
            .map(|seconds| printed_text::duration(seconds.saturating_mul(1_000)));
        runner.note(match age {
            Some(age) => format!("the newest verified backup is {age} old"),
            None => "no node has verified a backup".to_owned(),
        });
    }
    let blocker = status
        .witness
        .map(|witness| witness.automatic_blocker)
        .unwrap_or_default();
    if !blocker.is_empty() && runner.kind() == DrillKind::Shadow {
        runner.note(format!("automatic promotion is off: {blocker}"));
    }
    let connection = &runner.flags.connection;
    let binary = std::env::current_exe().map_err(|error| {
        Failure::internal(format!("cannot locate the tidemark binary: {error}"))
    })?;
    let mut command = tokio::process::Command::new(&binary);
    command.args(["doctor", "--output", "json", "--profile"]);
    command.arg(&connection.profile).stdin(Stdio::null());
    command.args(connection.operator.iter().flat_map(|name| ["--as", name]));
    let result = command.kill_on_drop(true).output().await;
    let result = result.map_err(|error| file_failure("run", &binary, &error))?;
    let findings: Findings = serde_json::from_slice(&result.stdout).unwrap_or_default();
    runner
        .folder
        .write("doctor.txt", findings.text().as_bytes())?;
    let mut errors = findings.checks;
    errors.retain(|row| row.verdict == "ERROR");
    let exit = match result.status.code() {
        Some(0) => return runner.end(step, true, "doctor found nothing"),
        Some(6) => return runner.end(step, true, "doctor has warnings, in doctor.txt"),
        Some(3) if !errors.is_empty() && runner.kind() == DrillKind::Shadow => {
            for error in errors.iter().take(NOTES_MAX) {
                runner.note(format!("doctor reports an error: {}", error.found));
            }
            let detail = "doctor has errors that do not stop this drill, in doctor.txt";
            return runner.end(step, true, detail);
        }
        Some(7) => Exit::Mismatch,
        Some(_) | None => Exit::PreCheck,
    };
    // Without findings, doctor itself failed, and only its stderr has the cause.
    let cause = if errors.is_empty() {
        String::from_utf8_lossy(&result.stderr).into_owned()
    } else {
        let first = errors.iter().take(NOTES_MAX);
        Vec::from_iter(first.map(|error| error.found.as_str())).join("\n")
    };
    let what = format!("doctor found errors; nothing was changed\n{cause}");
    let failure = Failure::new(exit, what.trim_end());
    Err(failure.next(match errors.is_empty() {
        true => "tidemark doctor".to_owned(),
        false => format!("see {}", runner.folder.path().join("doctor.txt").display()),
    }))
}
