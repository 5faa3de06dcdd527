//! `drill start`: runs a drill on a cluster in service, proves the result and writes the evidence.
//!
//! A run can be killed at any point. The next one reads the cluster's state and the work folder's
//! journal, and continues from there.

mod addresses;
mod args;
mod checks;
mod doctor;
mod evidence;
mod failover;
mod grants;
mod journal;
mod opening;
mod operation;
mod probing;
mod proofs;
pub mod restore;
mod runner;
mod session;
mod shadow;

use std::path::PathBuf;

use domain::drill::DrillKind;

pub use self::args::Start;
use self::journal::Folder;
use self::probing::Probing;
use self::runner::Runner;
use crate::report;
use toolkit::args::accept_if_done;
use toolkit::exit::{Exit, Failure};
use toolkit::operator::Operator;
use toolkit::operator::queries::{entry, fetch_evidence};
use toolkit::render::{Output, session_report};

/// Runs a drill, or resumes it. A restore drill starts at [`restore::RestoreRun`] instead.
///
/// # Errors
/// If the drill cannot go on, or a claim of its evidence fails.
pub async fn run(flags: &Start, output: Output) -> Result<(), Failure> {
    let (result, evidence) = match Box::pin(prepare(flags, output)).await {
        Ok(mut runner) => {
            let result = Box::pin(drive(&mut runner)).await;
            checks::abandon(&mut runner).await;
            let has_evidence = runner.journal.outcome.is_some();
            (result, has_evidence.then(|| evidence::folder(&runner)))
        }
        Err(failure) => (Err(failure), None),
    };
    let failure = result.as_ref().err();
    let failure = failure.filter(|failure| failure.exit != Exit::Already);
    let junit = flags.junit.as_deref().map_or(Ok(()), |path| {
        evidence::write_junit(path, evidence.as_deref(), failure)
    });
    accept_if_done(flags.ok_if_done, result, output).and(junit)
}

async fn prepare(flags: &Start, output: Output) -> Result<Runner<'_>, Failure> {
    let is_failover = flags.kind == DrillKind::FailoverAndReturn;
    if flags.to.is_some() && !is_failover {
        return Err(Failure::usage("--to needs --kind failover-and-return"));
    }
    if flags.restore.keys.is_some() || !flags.restore.audit.is_empty() {
        return Err(Failure::usage("--keys and --audit need --kind restore"));
    }
    // Before a node is called, or a folder is created.
    checks::Checks::from_flags(flags)?;
    if flags.kind == DrillKind::Shadow {
        let (folder, session) = shadow::folder_and_id(flags).await?;
        return Runner::new(flags, folder, session, output).await;
    }
    if flags.via.is_some() || flags.with_participants {
        return Err(Failure::usage(
            "--via and --with-participants need --kind shadow",
        ));
    }
    let name = match &flags.session {
        Some(session) => session.clone(),
        None if !is_failover => grants::default_session(&flags.connection).await?,
        None if flags.dir.is_some() => String::new(),
        None => {
            return Err(Failure::usage(
                "give a SESSION or --dir, to name the work folder",
            ));
        }
    };
    if !is_failover {
        // Before a folder is created for a mistyped id.
        let found = entry(&Operator::connect(&flags.connection).await?, &name).await?;
        if found.session.is_some_and(|session| session.shadow) {
            return Err(Failure::usage(format!(
                "{name} is a shadow drill; add --kind shadow"
            )));
        }
    }
    let folder = Folder::lock(&flags.dir.clone().unwrap_or_else(|| PathBuf::from(&name)))?;
    let session = if is_failover { String::new() } else { name };
    Runner::new(flags, folder, session, output).await
}

async fn drive(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let flags = runner.flags;
    let earlier = runner.journal.outcome.clone();
    let mut probing = Probing::new(runner)?;
    let was_done = match flags.to.as_deref() {
        Some(to) => {
            let was_done = failover::is_back(runner)?;
            // The first release's script left no journal from which to write evidence.
            if was_done && runner.journal.record.steps.is_empty() {
                return Err(already_done(runner));
            }
            if earlier.is_none() {
                Box::pin(failover::run(runner, &mut probing, to)).await?;
            }
            was_done
        }
        None if flags.kind == DrillKind::Shadow => {
            if earlier.is_none() {
                Box::pin(shadow::run(runner, &mut probing)).await?;
            }
            earlier.is_some()
        }
        None => Box::pin(session::run(runner, &mut probing)).await?,
    };
    checks::abandon(runner).await;
    let mut assessment = None;
    if earlier.is_none() {
        assessment = Some(Box::pin(evidence::write(runner, &mut probing)).await?);
    }
    let outcome = runner.journal.outcome.clone();
    let mut recorded = Ok(());
    if let Some(outcome) = outcome.as_ref().filter(|outcome| !outcome.finished) {
        recorded = Box::pin(evidence::record(runner, outcome)).await;
    }
    let reported = match flags.to {
        Some(_) => Ok(()),
        None if runner.was_cut_short() => Ok(()),
        None => Box::pin(write_session_report(runner)).await,
    };
    let verdict = match (assessment, outcome) {
        (Some(assessment), _) if flags.verbose => report::finish(&assessment, runner.output),
        (Some(assessment), _) => {
            report::finish_briefly(&assessment, &evidence::folder(runner), runner.output)
        }
        (None, Some(outcome)) => evidence::repeat_result(runner, &outcome),
        (None, None) => Ok(()),
    };
    // Report why a drill ended early, not the proofs that it then lacks.
    let verdict = verdict.map_err(|failure| runner.with_cause(failure));
    let as_script = was_done && flags.already_if_done && !runner.was_cut_short();
    let verdict = verdict.or_else(
        |failure| match as_script && failure.exit != Exit::Mismatch {
            true => Ok(()),
            false => Err(failure),
        },
    );
    verdict.and(reported).and(recorded)?;
    let nothing_left = earlier.is_some_and(|outcome| outcome.finished);
    if as_script || (was_done && nothing_left) {
        return Err(already_done(runner));
    }
    Ok(())
}

fn already_done(runner: &Runner<'_>) -> Failure {
    let what = match runner.flags.to {
        Some(_) => "both switchovers are already done".to_owned(),
        None => format!("{} is rolled over already", runner.session),
    };
    Failure::new(Exit::Already, format!("{what}; nothing was changed"))
}

/// Writes the files of `session report` into the drill's folder.
async fn write_session_report(runner: &Runner<'_>) -> Result<(), Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let evidence = fetch_evidence(&node, &runner.session).await?;
    session_report::write_files(runner.folder.path(), &runner.session, &evidence)?;
    session_report::require_complete(&runner.session, &evidence)
}
