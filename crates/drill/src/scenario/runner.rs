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
use super::step::{self, StepError, StepResult};
use crate::millis;
use crate::report::{BUNDLE_FILE, Subject, make_room, publish};
use domain::drill::DrillKind;
use evidence::rows::ClientLogouts;
use evidence::run::{RunRecord, RunStep};
use evidence::summary::{Report, SCHEMA, StepRow};
use evidence::{Assessment, Proof, Severity, Verdict, counted};
use toolkit::exit::{Exit, Failure};
use toolkit::render::Output;
use toolkit::render::sessions::logouts_text;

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
    /// The steps so far, for the bundle.
    steps: Vec<RunStep>,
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
            prover: Prover::new(context)?,
            steps: Vec::new(),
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
                    Verdict::Pass | Verdict::NotTested => String::new(),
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
        Ok(Box::pin(self.report(rows, output)).await)
    }

    async fn run_step(&mut self, part: usize, step: &Step) -> Result<StepRow, Failure> {
        let zone = self.context.timetable.zone.clone().unwrap_or_default();
        if let Some(at) = step.at {
            self.context.clock.until(at.in_zone(&zone)).await?;
            self.stalled = false;
        }
        let at = self.context.clock.now().await?;
        let began = Instant::now();
        let (result, detail) = loop {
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
        let took_ms = millis(began.elapsed());
        self.steps.push(RunStep {
            title: step.title.clone(),
            at,
            took_ms,
            result,
            detail: detail.clone(),
        });
        Ok(StepRow {
            part,
            title: step.title.clone(),
            at: zone.format(at),
            result,
            took_ms,
            told: detail,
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
            Action::ReportStolen(args) => operators.report_stolen(args, journal).await,
            Action::Resume(args) => operators.resume(args).await,
            Action::Approve(args) => operators.approve(args).await,
            Action::Open(args) => operators.open(args, journal).await,
            Action::Close(args) => {
                let closed = operators.close(args, journal).await?;
                if args.session == context.drill.second_session
                    && let Err(failure) = prover.attest_discards().await
                {
                    let text = format!("the closed branch's states were not compared: {failure}");
                    journal.anomalies.push(text);
                }
                Ok(closed)
            }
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

    async fn report(self, steps: Vec<StepRow>, output: Output) -> Report {
        let Self {
            context,
            mut journal,
            prover,
            steps: run_steps,
            ..
        } = self;
        let records = ClusterRecords::fetch(context, journal.rolled_over).await;
        let mut complete = records.is_ok();
        let records = records.unwrap_or_else(|error| {
            let failure = Failure::from(error);
            journal
                .anomalies
                .push(format!("the report is incomplete: {failure}"));
            ClusterRecords::default()
        });
        let (mut proofs, record) = prover.finish(&journal).await;
        let mut logouts = Vec::new();
        if let Some(record) = record {
            let record = record.map(|record| RunRecord {
                kind: DrillKind::Planned.name().to_owned(),
                started: run_steps.first().map(|step| step.at).unwrap_or_default(),
                finished: context.clock.estimate(),
                steps: run_steps,
                notes: journal.anomalies.clone(),
                ..record
            });
            match Box::pin(write_evidence(context, record, output)).await {
                Ok(assessment) => {
                    add_failed_claim(&assessment, &mut proofs);
                    let unchecked = assessment.not_tested().filter(|claim| claim.id == "I13");
                    journal
                        .anomalies
                        .extend(unchecked.map(|claim| format!("I13: {}", claim.detail)));
                    logouts = assessment.contents.logouts;
                    journal.anomalies.extend(ClientLogouts::warning(&logouts));
                }
                Err(failure) => {
                    complete = false;
                    let text = format!("there is no signed bundle: {failure}");
                    output.note(&text);
                    journal.anomalies.push(text);
                }
            }
        } else {
            let text = "the drill did not reach the rollover, which I3 and the signed bundle need";
            output.note(text);
            journal.anomalies.push(text.to_owned());
        }
        let passed = complete
            && steps.iter().all(|step| step.result == Verdict::Pass)
            && proofs.iter().all(Proof::holds);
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
            logouts,
            anomalies: journal.anomalies,
        }
    }
}

/// Fetches and verifies the bundle, even if no folder was given to keep it in.
async fn write_evidence(
    context: &DrillContext,
    record: Result<RunRecord, Failure>,
    output: Output,
) -> Result<Assessment, Failure> {
    let scratch = tempfile::tempdir()
        .map_err(|error| Failure::internal(format!("cannot create a temporary folder: {error}")))?;
    let kept = context.setting.evidence.as_deref();
    let subject = Subject::Session(context.drill.second_session.to_string());
    let folder = kept.unwrap_or(scratch.path());
    let assessment = publish(&context.connection(), &subject, &record?, folder).await?;
    if kept.is_some() {
        output.note(&format!(
            "\nsigned evidence: {}\n  report  {}\n  verify  tidemark drill verify {} --key {}",
            assessment.verdict().1.to_lowercase(),
            folder.join("report.html").display(),
            folder.join(BUNDLE_FILE).display(),
            assessment.key
        ));
    }
    Ok(assessment)
}

/// Keeps the summary from passing if the bundle shows a mismatch that no proof step found, or
/// items on hold.
fn add_failed_claim(assessment: &Assessment, proofs: &mut Vec<Proof>) {
    let mut failed = assessment.failed();
    if proofs.iter().all(Proof::holds)
        && let Some(claim) =
            failed.find(|claim| claim.severity == Severity::Mismatch || claim.id == "must-repeat")
    {
        let what = format!("{}: {}", claim.what, claim.detail);
        proofs.push(Proof::from_check(&claim.id, &what, false));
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
    if let Some(folder) = &context.setting.evidence
        && let Some(kept) = make_room(folder)?
    {
        output.note(&format!(
            "an earlier run's evidence is now in {}",
            kept.display()
        ));
    }
    let mut report = runner.run(output).await?;
    if let Some(note) = report.declare_skipped_proofs() {
        output.note(&format!("note: {note}"));
    }
    output.progress(&format!(
        "{}\n{}  {}, {}",
        logouts_text(&report.logouts),
        report.result.word(),
        counted(report.steps.len(), "step"),
        counted(report.proofs.len(), "proof")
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
        format!("{} failed", counted(report.failed_steps().count(), "step"))
    };
    Some(Failure::new(exit, text))
}
