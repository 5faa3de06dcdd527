//! `drill start`: runs a drill on a cluster in service, proves the result and writes the evidence.
//!
//! A run can be killed at any point. The next one reads the cluster's state and the work folder's
//! journal, and continues from there.

mod args;
mod evidence;
mod failover;
mod journal;
mod operation;
mod probing;
mod proofs;
mod runner;
mod session;

use std::collections::BTreeSet;
use std::path::PathBuf;

use domain::drill::DrillKind;
use proto::operator::v1::{GrantState, PlanStage, ScriptAct};

pub use self::args::Start;
use self::journal::Folder;
use self::probing::Probing;
use self::runner::Runner;
use crate::report;
use toolkit::args::accept_if_done;
use toolkit::exit::{Exit, Failure};
use toolkit::operator::Operator;
use toolkit::operator::queries::{entry, fetch_evidence, grants};
use toolkit::render::session_report;
use toolkit::render::{Output, wire};

/// Runs a drill, or resumes it.
///
/// # Errors
/// If the drill cannot go on, or a claim of its evidence fails.
pub async fn run(flags: &Start, output: Output) -> Result<(), Failure> {
    let (result, evidence) = match Box::pin(prepare(flags, output)).await {
        Ok(mut runner) => {
            let result = Box::pin(drive(&mut runner)).await;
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
    let name = match &flags.session {
        Some(session) => session.clone(),
        None if !is_failover => granted_session(flags).await?,
        None if flags.dir.is_some() => String::new(),
        None => {
            return Err(Failure::usage(
                "give a SESSION or --dir, to name the work folder",
            ));
        }
    };
    if !is_failover {
        // Before a folder is created for a mistyped id.
        entry(&Operator::connect(&flags.connection).await?, &name).await?;
    }
    let folder = Folder::lock(&flags.dir.clone().unwrap_or_else(|| PathBuf::from(&name)))?;
    let session = if is_failover { String::new() } else { name };
    Runner::new(flags, folder, session, output).await
}

/// The one session whose opening is granted for the present time.
async fn granted_session(flags: &Start) -> Result<String, Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let mut sessions = BTreeSet::new();
    for grant in grants(&node, None).await? {
        let holds = matches!(grant.state(), GrantState::Open | GrantState::Used);
        let terms = grant.terms.unwrap_or_default();
        let opens =
            (terms.acts()).any(|act| matches!(act, ScriptAct::Open | ScriptAct::OpenUnplanned));
        if holds && opens && node.now() < wire::unix_ms(terms.end_time.as_ref()) {
            sessions.insert(terms.session);
        }
    }
    let count = sessions.len();
    sessions.pop_first().filter(|_| count == 1).ok_or_else(|| {
        let what = format!("{count} sessions have a grant for now, and exactly one must");
        Failure::pre_check(what).next("name the SESSION; tidemark script list shows the grants")
    })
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
        None => {
            let any = session::read(runner, None).await?;
            let first = session::read(runner, Some(&any.centre)).await?;
            if earlier.is_none() {
                Box::pin(session::run(runner, &mut probing, &first)).await?;
            }
            first.stage() == PlanStage::RolledOver
        }
    };
    let mut assessment = None;
    if !runner.can_attest {
        runner.report("no proofs and no bundle: the cluster's upgrade is not complete");
    } else if earlier.is_none() {
        assessment = Some(Box::pin(evidence::write(runner, &mut probing)).await?);
    }
    let outcome = runner.journal.outcome.clone();
    let mut recorded = Ok(());
    if let Some(outcome) = outcome.as_ref().filter(|outcome| !outcome.finished) {
        recorded = Box::pin(evidence::record(runner, outcome)).await;
    }
    let reported = match flags.to {
        Some(_) => Ok(()),
        None => Box::pin(write_session_report(runner)).await,
    };
    let verdict = match (assessment, outcome) {
        (Some(assessment), _) => report::finish(&assessment, runner.output),
        (None, Some(outcome)) => evidence::repeat_result(runner, &outcome),
        (None, None) => Ok(()),
    };
    let as_script = was_done && flags.already_if_done;
    let verdict = verdict.or_else(
        |failure| match as_script && failure.exit != Exit::Mismatch {
            true => Ok(()),
            false => Err(failure),
        },
    );
    verdict.and(reported).and(recorded)?;
    let nothing_left = earlier.map_or(!runner.can_attest, |outcome| outcome.finished);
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

/// Writes the files of `session report`, which readers of the first release's folders expect.
async fn write_session_report(runner: &Runner<'_>) -> Result<(), Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let evidence = fetch_evidence(&node, &runner.session).await?;
    session_report::write_files(runner.folder.path(), &runner.session, &evidence)?;
    session_report::require_complete(&runner.session, &evidence)
}
