//! `--check`: runs the institution's own test before, during and after a drill.
//!
//! The program runs in a task of its own, and the runner stops it when its stage ends. No function
//! of a running drill returns an error from here, so a check cannot prevent an operation.
//!
//! Every stage starts as "not tested" in the journal, and only a result replaces that. A stage is
//! started at most once, so a restart neither claims a missed check nor retries a failed one.

mod program;
mod single;

use std::ffi::OsString;

use evidence::Verdict;
use evidence::run::{CheckStage, RunCheck};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use toolkit::exit::Failure;
use toolkit::profile::{Node, Profile};

use self::program::{CheckProgram, ProgramResult};
use super::args::Start;
use super::runner::Runner;
use crate::millis;

/// The institution's program, and its current run.
pub(super) struct Checks {
    program: CheckProgram,
    profile: Profile,
    running: Option<RunningCheck>,
}

struct RunningCheck {
    stage: CheckStage,
    stop: Option<oneshot::Sender<&'static str>>,
    task: JoinHandle<ProgramResult>,
}

impl Checks {
    /// Returns `None` without `--check`. Refuses a program that cannot be run.
    pub(super) fn from_flags(flags: &Start) -> Result<Option<Self>, Failure> {
        let Some(path) = &flags.check else {
            return Ok(None);
        };
        Ok(Some(Self {
            program: CheckProgram::find(path)?,
            profile: Profile::read(&flags.connection.profile)?,
            running: None,
        }))
    }

    /// The records with which a drill begins.
    pub(super) fn not_started(&self) -> Vec<RunCheck> {
        let record = |stage| RunCheck::not_started(stage, self.program.name());
        CheckStage::ALL.map(record).into()
    }

    /// Where to connect. These are public: the program gets no path of a key or of the profile.
    fn addresses(&self, centre: &str) -> Vec<(&'static str, OsString)> {
        let list = |address: fn(&Node) -> &str| {
            let nodes = self.profile.nodes().iter();
            let nodes = nodes.filter(|node| node.centre.as_str() == centre);
            OsString::from(nodes.map(address).collect::<Vec<_>>().join(" "))
        };
        let file = self.profile.file();
        let ca = self.profile.path(&file.ca);
        let ca = std::path::absolute(&ca).unwrap_or(ca);
        vec![
            ("TIDEMARK_DRILL_CENTRE", OsString::from(centre)),
            ("TIDEMARK_DRILL_FRONT", list(|node| node.front.as_str())),
            ("TIDEMARK_DRILL_BACK", list(|node| node.back.as_str())),
            (
                "TIDEMARK_DRILL_SERVER_NAME",
                OsString::from(&file.server_name),
            ),
            ("TIDEMARK_DRILL_CA", ca.into_os_string()),
        ]
    }
}

/// Starts a stage's check against `centre`, unless this run or an earlier one has.
pub(super) fn start(runner: &mut Runner<'_>, stage: CheckStage, centre: &str) {
    let (now, kind, flags) = (runner.now(), runner.kind(), runner.flags);
    let Some(checks) = runner.checks.as_mut().filter(|it| it.running.is_none()) else {
        return;
    };
    let mut records = runner.journal.record.checks.iter_mut();
    let Some(record) = records.find(|it| it.stage == stage && it.at.is_none()) else {
        return;
    };
    record.at = Some(now);
    record.name = checks.program.name();
    "the runner ended before it had the result".clone_into(&mut record.detail);

    let mut variables = checks.addresses(centre);
    variables.extend([
        ("TIDEMARK_DRILL_STAGE", OsString::from(stage.name())),
        ("TIDEMARK_DRILL_KIND", OsString::from(kind.name())),
        ("TIDEMARK_DRILL_SESSION", OsString::from(&runner.session)),
    ]);
    let via = flags.via.as_ref().filter(|_| stage == CheckStage::During);
    variables.extend(via.map(|url| ("TIDEMARK_DRILL_VIA", OsString::from(url.as_str()))));
    let (stop, stopped) = oneshot::channel();
    let program = checks.program.clone();
    let run = program.run(variables, flags.check_timeout, stopped);
    checks.running = Some(RunningCheck {
        stage,
        stop: Some(stop),
        task: tokio::spawn(Box::pin(run)),
    });
    save(runner);
    runner.report(&format!("{} has started", stage.title()));
}

/// Runs a check against the primary to its end. Only for a stage at which nothing is due.
pub(super) async fn run_at_primary(runner: &mut Runner<'_>, stage: CheckStage) {
    if runner.checks.is_some() {
        // The role may have moved. A cluster that has diverged fails the drill's own proofs.
        let _latest_known = runner.status().await;
        let primary = runner.primary.clone();
        start(runner, stage, &primary);
        wait(runner).await;
    }
}

fn running<'r>(runner: &'r mut Runner<'_>) -> Option<&'r mut RunningCheck> {
    runner.checks.as_mut()?.running.as_mut()
}

/// Records the result of a check that has ended. Returns whether one is still running.
pub(super) async fn poll(runner: &mut Runner<'_>) -> bool {
    if running(runner).is_some_and(|check| check.task.is_finished()) {
        wait(runner).await;
    }
    running(runner).is_some()
}

/// Ends the stage. A check that is still running is killed, and fails.
pub(super) async fn stop(runner: &mut Runner<'_>, why: &'static str) {
    if let Some(sender) = running(runner).and_then(|check| check.stop.take()) {
        let _has_ended = sender.send(why);
    }
    wait(runner).await;
}

/// Ends this run's checks. One that is still running is killed, and stays "not tested": the
/// runner's own error is no fault of the program.
pub(super) async fn abandon(runner: &mut Runner<'_>) {
    poll(runner).await;
    if let Some(check) = runner.checks.as_mut().and_then(|it| it.running.take()) {
        check.task.abort();
    }
}

/// Waits for the running check, which its time limit bounds, and records the result. If this future
/// is dropped, the check runs on.
pub(super) async fn wait(runner: &mut Runner<'_>) {
    let Some(check) = running(runner) else { return };
    let stage = check.stage;
    let ended = (&mut check.task).await;
    if let Some(checks) = &mut runner.checks {
        checks.running = None;
    }
    let mut records = runner.journal.record.checks.iter_mut();
    let (Ok(ended), Some(record)) = (ended, records.find(|it| it.stage == stage)) else {
        return;
    };
    record.result = ended.result;
    record.detail = ended.detail;
    record.took_ms = millis(ended.took);
    record.sha256 = ended.sha256;
    record.output = ended.output;
    let (word, title) = (record.result.word(), stage.title());
    let mut text = format!("{word}  {title} ({} ms): {}", record.took_ms, record.detail);
    if record.result != Verdict::Pass && !record.output.is_empty() {
        text.push_str("; the report has its output");
    }
    save(runner);
    runner.report(&text);
}

/// The record stays in memory after an error, and the runner's next step saves it or fails.
fn save(runner: &Runner<'_>) {
    if let Err(failure) = runner.save() {
        runner.report(&failure.what);
    }
}
