//! `drill`: runs live drills and drill files, lists past drills, and verifies their evidence.

pub mod args;
pub(crate) mod list;

use std::path::Path;

use self::args::{Check, Drill as Flags, Run};
use crate::commands::cluster::backup;
use crate::exit::Failure;
use crate::profile::Profile;
use crate::render::Output;
use drill::scenario::{self, Drill, Setting};
use drill::{live, report};
use evidence::summary::Report;

/// Runs a `drill` command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Flags, output: Output) -> Result<(), Failure> {
    match flags {
        Flags::Start(start) if flags.is_restore() => {
            Box::pin(backup::drill::run(start, output)).await
        }
        Flags::Start(flags) => Box::pin(live::run(flags, output)).await,
        Flags::List(flags) => list::run(flags, output).await,
        Flags::Run(flags) => play(flags, output).await,
        Flags::Check(flags) => check(flags, output),
        Flags::Verify(flags) => report::verify(flags, output),
    }
}

async fn play(flags: &Run, output: Output) -> Result<(), Failure> {
    let setting = setting(
        Profile::read(&flags.profile)?,
        &flags.file,
        flags.report.as_deref(),
    )?;
    let report = scenario::play(&flags.file, setting, output).await?;
    finish(&report, flags.report.as_deref(), output)
}

/// Collects a drill's inputs besides its file: the profile, the folders and this binary's path.
pub(crate) fn setting(
    profile: Profile,
    file: &Path,
    report: Option<&Path>,
) -> Result<Setting, Failure> {
    Ok(Setting {
        profile,
        evidence: report.map(|folder| folder.join("evidence")),
        folder: file.parent().unwrap_or_else(|| Path::new("")).to_path_buf(),
        replayer: std::env::current_exe().map_err(|error| {
            Failure::internal(format!("cannot locate the tidemark binary: {error}"))
        })?,
    })
}

/// Writes the report, and fails if the drill failed.
pub(crate) fn finish(
    report: &Report,
    folder: Option<&Path>,
    output: Output,
) -> Result<(), Failure> {
    if let Some(folder) = folder {
        report::write_summary(report, folder)?;
        output.note(&format!("report: {}", folder.join("report.md").display()));
    }
    if output.json() {
        output.data(report, String::new)?;
    }
    scenario::failure(report).map_or(Ok(()), Err)
}

fn check(flags: &Check, output: Output) -> Result<(), Failure> {
    let drill = Drill::read(&flags.file)?;
    let steps = drill.steps().count();
    let document = serde_json::json!({
        "drill": drill.id, "parts": drill.part.len(), "steps": steps, "people": drill.person.len(),
    });
    output.data(&document, || {
        format!(
            "OK  {}: {} parts, {steps} steps, {} people",
            drill.id,
            drill.part.len(),
            drill.person.len()
        )
    })
}
