//! Runs a drill step by step, and builds its report.

use std::path::Path;
use std::time::{Duration, Instant};

use super::context::{DrillContext, Setting};
use super::file::action::Action;
use super::file::{Drill, Step};
use super::journal::Journal;
use super::operators::Operators;
use super::people::People;
use super::proofs::{Prover, introspect};
use super::records::{self, ClusterRecords};
use super::step::{self, StepError, StepResult, millis};
use evidence::Verdict;
use evidence::summary::{Report, SCHEMA, StepRow};
use toolkit::exit::{Exit, Failure};
use toolkit::render::Output;

/// How long a step is retried while the cluster catches up with its clock and timetable.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
const SETTLE_PAUSE: Duration = Duration::from_millis(50);

/// Passes each step to the component that performs it, and verifies the result.
struct DrillRunner<'a> {
    context: &'a DrillContext,
    journal: Journal,
    people: People<'a>,
    operators: Operators<'a>,
    prover: Prover<'a>,
    /// Set when a step timed out waiting for the cluster. Later steps then fail at once, until one
    /// sets the time.
    stalled: bool,
}

impl<'a> DrillRunner<'a> {
    fn new(context: &'a DrillContext) -> Result<Self, Failure> {
        Ok(Self {
            context,
            journal: Journal::new(context.centre_of(&context.drill.first_session)?),
            people: People::new(context)?,
            operators: Operators::new(context),
            prover: Prover::new(context),
            stalled: false,
        })
    }

    /// Runs every step. A failed step does not stop the drill: later results are evidence too.
    async fn run(mut self, output: Output) -> Result<Report, Failure> {
        let began = Instant::now();
        let mut rows = Vec::new();
        for (number, part) in (1..).zip(&self.context.drill.part) {
            output.progress(&format!("\n{}", part.title));
            for step in &part.step {
                let row = self.run_step(number, step).await?;
                let detail = match row.result {
                    Verdict::Pass => String::new(),
                    Verdict::Fail => format!("\n        {}", row.told),
                };
                let verdict = row.result.word();
                output.progress(&format!(
                    "  {verdict}  {:>6} ms  {}{detail}",
                    row.took_ms, row.title
                ));
                rows.push(row);
            }
        }
        self.journal.record_time("whole drill", began);
        Ok(self.report(rows).await)
    }

    async fn run_step(&mut self, part: usize, step: &Step) -> Result<StepRow, Failure> {
        let zone = self.context.timetable.zone.clone().unwrap_or_default();
        if let Some(at) = step.at {
            self.context.clock.until(at.in_zone(&zone)).await?;
            self.stalled = false;
        }
        let at = self.context.clock.now().await?;
        let began = Instant::now();
        let (result, told) = loop {
            let result = Box::pin(self.perform(step)).await;
            let settling = result.as_ref().is_err_and(StepError::is_settling);
            match step::verify(step, &result) {
                Ok(text) => break (Verdict::Pass, text),
                Err(_) if settling && !self.stalled && began.elapsed() < SETTLE_TIMEOUT => {
                    tokio::time::sleep(SETTLE_PAUSE).await;
                }
                Err(text) => {
                    self.stalled |= settling;
                    break (Verdict::Fail, text);
                }
            }
        };
        Ok(StepRow {
            part,
            title: step.title.clone(),
            at: zone.format(at),
            result,
            took_ms: millis(began.elapsed()),
            told,
            shows: step.shows.clone(),
        })
    }

    async fn perform(&mut self, step: &Step) -> StepResult {
        let Self {
            context,
            journal,
            people,
            operators,
            prover,
            ..
        } = self;
        match &step.action {
            Action::Login(args) => people.login(args, step.refused.is_some(), journal).await,
            Action::Logout(args) => people.logout(args).await,
            Action::AskActivation(args) => people.ask_activation(args, journal).await,
            Action::IssueHalf(args) => people.issue_half(args).await,
            Action::Initiate(args) => people.initiate(args, journal).await,
            Action::ChangePassword(args) => people.change_password(args, journal).await,
            Action::ReplaceChannel(args) => people.replace_channel(args, journal).await,
            Action::Suspend(args) => people.suspend(args, journal).await,

            Action::Import(args) => operators.import(args).await,
            Action::SetTimetable(args) => operators.set_timetable(args).await,
            Action::Unready(args) => operators.find_unready(args).await,
            Action::EmergencySuspend(args) => operators.suspend(args, journal).await,
            Action::Approve(args) => operators.approve(args).await,
            Action::Open(args) => operators.open(args, journal).await,
            Action::Close(args) => operators.close(args, journal).await,
            Action::Rollover(args) => operators.roll_over(args, journal).await,

            Action::Introspect(args) => {
                introspect(context, args, &people.token(&args.token)?).await
            }
            Action::BranchIsBoundary(args) => prover.branch_is_boundary(args, journal).await,
            Action::ForgottenIsDone(args) => prover.forgotten_is_done(args, journal).await,
            Action::BranchTokensLive(_) => prover.branch_tokens_live(people.tokens()).await,
            Action::BranchSecretsDead(args) => {
                prover
                    .branch_secrets_dead(args, people.tokens(), journal)
                    .await
            }
            Action::NodesAgree(_) => prover.nodes_agree().await,
            Action::ReplayAgrees(_) => prover.replay_agrees().await,
            Action::MatrixAgrees(_) => prover.matrix_agrees(journal).await,
        }
    }

    async fn report(self, steps: Vec<StepRow>) -> Report {
        let Self {
            context,
            mut journal,
            prover,
            ..
        } = self;
        let records = ClusterRecords::fetch(context, journal.rolled_over).await;
        let complete = records.is_ok();
        let records = records.unwrap_or_else(|error| {
            let failure = Failure::from(error);
            journal
                .anomalies
                .push(format!("the report is incomplete: {failure}"));
            ClusterRecords::default()
        });
        let proofs = prover.finish(&journal);
        let passed = complete
            && steps.iter().all(|step| step.result == Verdict::Pass)
            && proofs.iter().all(|proof| proof.result == Verdict::Pass);
        Report {
            schema: SCHEMA.to_owned(),
            drill: context.drill.id.clone(),
            title: context.drill.title.clone(),
            source: context.drill.source.clone(),
            cluster: context.setting.profile.cluster().to_string(),
            result: Verdict::of(passed),
            timetable: records.timetable,
            approved_by: records.approved_by,
            boundary: journal.boundary.as_ref().map(records::boundary),
            steps,
            measured_ms: journal.measured_ms,
            carried: journal.carried,
            forgotten: records.forgotten,
            must_repeat: records.must_repeat,
            proofs,
            matrix: records.matrix,
            anomalies: journal.anomalies,
        }
    }
}

/// Runs a drill file.
///
/// # Errors
/// If the drill cannot be run at all. Failed steps are in the report.
pub async fn play(file: &Path, setting: Setting, output: Output) -> Result<Report, Failure> {
    let drill = Drill::read(file)?;
    output.note(&format!("{} ({})", drill.title, drill.source));
    let context = DrillContext::new(drill, setting)?;
    let runner = DrillRunner::new(&context)?;
    if !context.clock.is_simulated().await? {
        return Err(Failure::pre_check(
            "this cluster runs on the real clock, and a drill file signs as both operators and \
             imports test accounts; nothing was changed",
        )
        .next(
            "use a test cluster from tidemark init --simulated-clock; to drill this cluster, \
             follow docs/runbooks/drill.md",
        ));
    }
    let report = runner.run(output).await?;
    output.progress(&format!(
        "\n{}  {} steps, {} proofs",
        report.result.word(),
        report.steps.len(),
        report.proofs.len()
    ));
    Ok(report)
}

/// Returns the error that a command exits with, if the drill failed.
#[must_use]
pub fn failure(report: &Report) -> Option<Failure> {
    let exit = Exit::from(report.severity()?);
    let text = if exit == Exit::Mismatch {
        let failed = report
            .proofs
            .iter()
            .filter(|proof| proof.result == Verdict::Fail);
        let ids: Vec<&str> = failed.map(|proof| proof.id.as_str()).collect();
        format!("{} of the proofs failed: {}", ids.len(), ids.join(", "))
    } else {
        let failed = report
            .steps
            .iter()
            .filter(|step| step.result == Verdict::Fail);
        format!("{} steps failed", failed.count())
    };
    Some(Failure::new(exit, text))
}
