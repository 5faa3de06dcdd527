//! The state that all phases of a live drill share: the journal, the clock and the progress output.

use std::time::{Duration, Instant};

use domain::UnixMs;
use domain::drill::DrillKind;
use proto::operator::v1::{CentreRole, GetStatusResponse};

use super::args::Start;
use super::checks::Checks;
use super::journal::{Folder, Journal};
use crate::millis;
use evidence::run::{RunStep, Targets};
use evidence::{Proof, Verdict};
use toolkit::exit::{ESCALATE, Exit, Failure};
use toolkit::operator::{Operator, queries};
use toolkit::poll::Poller;
use toolkit::render::{Output, local_time, wire};

/// The failed step that ends a drill which cannot go on.
const FINISH: &str = "Finish the drill";

/// One run of `drill start`.
pub(super) struct Runner<'a> {
    pub(super) flags: &'a Start,
    pub(super) output: Output,
    pub(super) folder: Folder,
    pub(super) journal: Journal,
    /// The session; empty for a failover-and-return.
    pub(super) session: String,
    /// The institution's own test, if `--check` names one.
    pub(super) checks: Option<Checks>,
    /// The primary centre at the last status.
    pub(super) primary: String,
    /// The cluster's time at the last status.
    clock: (UnixMs, Instant),
}

/// A step that has begun.
pub(super) struct Step {
    title: String,
    at: UnixMs,
    began: Instant,
}

impl<'a> Runner<'a> {
    /// Loads the folder's journal, or starts a new one. Nothing is written yet.
    pub(super) async fn new(
        flags: &'a Start,
        folder: Folder,
        session: String,
        output: Output,
    ) -> Result<Self, Failure> {
        let checks = Checks::from_flags(flags)?;
        let node = Operator::connect(&flags.connection).await?;
        let status = node.status().await?;
        let now = wire::unix_ms(status.clock_time.as_ref());
        let drill = match &flags.to {
            Some(to) => format!("the failover to {to}"),
            None => session.clone(),
        };
        let subject = format!("{drill} of cluster {}", status.cluster);
        let journal = match folder.load()? {
            Some(journal) if journal.subject != subject && !journal.record.steps.is_empty() => {
                let (path, other) = (folder.path().display(), journal.subject);
                let what = format!("{path} belongs to {other}; nothing was changed");
                return Err(Failure::pre_check(what).next("use a new folder for each drill"));
            }
            Some(mut journal) if journal.subject == subject => {
                let note = format!(
                    "the runner was started again at {}",
                    local_time::format(now)
                );
                journal.record.notes.push(note);
                journal
            }
            Some(_) | None => {
                let mut journal = Journal {
                    subject,
                    ..Journal::default()
                };
                journal.record.kind = flags.kind.name().to_owned();
                journal.record.started = now;
                journal.shadow_session = (flags.kind == DrillKind::Shadow).then(|| session.clone());
                journal
            }
        };
        let mut runner = Self {
            flags,
            output,
            folder,
            journal,
            session,
            checks,
            primary: primary_centre(&status).unwrap_or_default(),
            clock: (now, Instant::now()),
        };
        if let Some(checks) = &runner.checks
            && runner.journal.record.checks.is_empty()
        {
            runner.journal.record.checks = checks.not_started();
        }
        let mut records = runner.journal.record.checks.iter();
        if runner.checks.is_none()
            && runner.journal.outcome.is_none()
            && records.any(|check| check.at.is_none())
        {
            runner.report("warning: without --check, this drill's remaining checks stay untested");
        }
        let policy = queries::drills(&node).await?;
        // A flag can only tighten what two operators approved, or what an earlier run set.
        let earlier = runner.journal.record.targets;
        let strictest = |policy, earlier, flag: Option<Duration>| {
            let all: [Option<u64>; 3] = [policy, earlier, flag.map(millis)];
            all.into_iter().flatten().min()
        };
        runner.journal.record.targets = Targets {
            rto_ms: strictest(policy.rto_ms, earlier.rto_ms, flags.rto),
            rpo_ms: strictest(policy.rpo_ms, earlier.rpo_ms, flags.rpo),
        };
        Ok(runner)
    }

    pub(super) fn kind(&self) -> DrillKind {
        DrillKind::from_name(&self.journal.record.kind).unwrap_or(self.flags.kind)
    }

    pub(super) fn save(&self) -> Result<(), Failure> {
        self.folder.save(&self.journal)
    }

    /// The cluster's time.
    pub(super) fn now(&self) -> UnixMs {
        self.clock.0.plus(millis(self.clock.1.elapsed()))
    }

    /// Prints a line of progress to stderr.
    pub(super) fn report(&self, text: &str) {
        let now = local_time::format(self.now());
        self.output.note(&format!("{now}  {text}"));
    }

    /// Reports an unusual event, and keeps it for the evidence.
    pub(super) fn note(&mut self, text: String) {
        if !self.journal.record.notes.contains(&text) {
            self.report(&format!("note: {text}"));
            self.journal.record.notes.push(text);
        }
    }

    pub(super) fn begin(&self, title: impl Into<String>) -> Step {
        Step {
            title: title.into(),
            at: self.now(),
            began: Instant::now(),
        }
    }

    /// Whether this run or an earlier one has completed a step with this title.
    pub(super) fn has_done(&self, title: &str) -> bool {
        let mut steps = self.journal.record.steps.iter();
        steps.any(|step| step.title == title)
    }

    /// Records a completed step, saves the journal, and then reports the step.
    pub(super) fn end(&mut self, step: Step, passed: bool, detail: &str) -> Result<(), Failure> {
        self.end_as(step, Verdict::of(passed), detail)
    }

    /// Ends a step that made these proofs. It is not tested if none of them was.
    pub(super) fn end_with_proofs(
        &mut self,
        step: Step,
        proofs: &[Proof],
        detail: &str,
    ) -> Result<(), Failure> {
        let result = match proofs.iter().all(|it| it.result == Verdict::NotTested) {
            true => Verdict::NotTested,
            false => Verdict::of(proofs.iter().all(Proof::holds)),
        };
        self.end_as(step, result, detail)
    }

    pub(super) fn end_as(
        &mut self,
        step: Step,
        result: Verdict,
        detail: &str,
    ) -> Result<(), Failure> {
        let took_ms = millis(step.began.elapsed());
        let text = format!("{}  {} ({took_ms} ms): {detail}", result.word(), step.title);
        let steps = &mut self.journal.record.steps;
        steps.retain(|earlier| earlier.title != step.title);
        steps.push(RunStep {
            title: step.title,
            at: step.at,
            took_ms,
            result,
            detail: detail.to_owned(),
        });
        self.save()?;
        self.report(&text);
        Ok(())
    }

    /// Records why the drill cannot go on. Only its evidence and its result are left to write.
    pub(super) fn cut_short(&mut self, why: &str) -> Result<(), Failure> {
        let step = self.begin(FINISH);
        self.end(step, false, why)
    }

    /// Whether the drill was abandoned, cancelled or given up.
    pub(super) fn was_cut_short(&self) -> bool {
        self.has_done(FINISH)
    }

    /// Replaces a failed drill's message with the reason for which it was cut short, if it was.
    pub(super) fn with_cause(&self, mut failure: Failure) -> Failure {
        let mut steps = self.journal.record.steps.iter();
        let finish = steps.find(|step| step.title == FINISH);
        // A failed proof matters more.
        let Some(step) = finish.filter(|_| failure.exit != Exit::Mismatch) else {
            return failure;
        };
        failure.what.clone_from(&step.detail);
        // An abandoned session has one exit code, with or without evidence.
        if self.kind() != DrillKind::Shadow {
            failure.exit = Exit::Refused;
        }
        failure.next("check tidemark status, then start a new drill")
    }

    pub(super) fn poller(&self, limit: Duration) -> Poller {
        Poller::new(limit, self.flags.poll)
    }

    /// Reads any node's status and the cluster's time; `None` if no node responds.
    ///
    /// # Errors
    /// Exit code 7 if replicas have diverged.
    pub(super) async fn status(&mut self) -> Result<Option<GetStatusResponse>, Failure> {
        let connection = &self.flags.connection;
        let read = async { Operator::connect(connection).await?.status().await };
        let Ok(status) = read.await else {
            return Ok(None);
        };
        self.clock = (wire::unix_ms(status.clock_time.as_ref()), Instant::now());
        if let Some(primary) = primary_centre(&status) {
            self.primary = primary;
        }
        if status.digests_differ {
            return Err(Failure::mismatch("replicas have diverged").next(ESCALATE));
        }
        Ok(Some(status))
    }
}

fn primary_centre(status: &GetStatusResponse) -> Option<String> {
    let mut centres = status.centres.iter();
    let primary = centres.find(|centre| centre.role() == CentreRole::Primary)?;
    Some(primary.centre.clone())
}
