//! The canary's checks and the prober, on clusters that allow them. Elsewhere a drill runs without.

use std::time::Duration;

use domain::UnixMs;

use super::proofs::boundary_failed;
use super::runner::{Runner, Step};
use crate::canary::{Canary, CanaryCheck};
use crate::prober::{Measurements, Prober};
use evidence::Proof;
use toolkit::exit::{Exit, Failure};

/// After a change of line, no authenticator code is accepted until the next 30-second step.
const TOTP_PAUSE: Duration = Duration::from_secs(40);

const SET_UP: &str = "Set up the canary's 2FA";
const ON_BRANCH: &str = "Log in on the branch and change the canary's password";
const AFTER_ROLLOVER: &str = "Try the canary's passwords and token after the rollover";

/// The canary and the prober of one drill.
pub(super) struct Probing {
    canary: Canary,
    prober: Option<Prober>,
}

impl Probing {
    pub(super) fn new(runner: &Runner<'_>) -> Result<Self, Failure> {
        Ok(Self {
            canary: Canary::open(&runner.flags.connection, runner.folder.path())?,
            prober: None,
        })
    }

    /// Before the failover: sets the canary up, and returns once the prober logs in.
    pub(super) async fn set_up(&mut self, runner: &mut Runner<'_>) -> Result<(), Failure> {
        if !runner.journal.has_canary {
            if !runner.can_attest {
                return self.skip_set_up(runner, "the cluster's upgrade is not complete");
            }
            if let Err(failure) = Box::pin(self.canary.pre_check()).await {
                return self.skip_set_up(runner, &failure.what);
            }
            let step = runner.begin(SET_UP);
            let check = Box::pin(self.canary.set_up()).await?;
            runner.journal.has_canary = true;
            end_with_checks(runner, step, &[check])?;
        }
        self.resume(runner)?;
        if self.logs_in(runner).await {
            return Ok(());
        }
        let failure = Failure::pre_check("the canary cannot log in, so the drill was not started");
        Err(failure.next("tidemark doctor"))
    }

    /// Goes on without a canary, unless an earlier run set one up or the flags require one.
    pub(super) fn skip_set_up(&self, runner: &mut Runner<'_>, why: &str) -> Result<(), Failure> {
        if runner.journal.has_canary {
            return Ok(());
        }
        if runner.flags.require_canary {
            let what = format!("the drill has no canary: {why}; nothing was changed");
            return Err(Failure::pre_check(what).next("see tidemark canary status"));
        }
        runner.note(format!("no canary, so no logins are tried or timed: {why}"));
        Ok(())
    }

    /// Starts the prober, if the drill has a canary.
    pub(super) fn resume(&mut self, runner: &Runner<'_>) -> Result<(), Failure> {
        if runner.journal.has_canary && self.prober.is_none() {
            self.prober = Some(Prober::start(&self.canary, Prober::INTERVAL)?);
        }
        Ok(())
    }

    async fn logs_in(&self, runner: &Runner<'_>) -> bool {
        match &self.prober {
            Some(prober) => {
                let limit = runner.flags.settle.saturating_add(TOTP_PAUSE);
                prober.wait_for_login(limit).await
            }
            None => true,
        }
    }

    /// Waits until the prober logs in at the centre that has just become the primary.
    pub(super) async fn await_login(
        &self,
        runner: &mut Runner<'_>,
        centre: &str,
    ) -> Result<(), Failure> {
        let title = format!("Log in at {centre}");
        if self.prober.is_none() || runner.has_done(&title) {
            return Ok(());
        }
        let step = runner.begin(title);
        let passed = self.logs_in(runner).await;
        let claim = format!("the canary logs in while {centre} is the primary");
        let proof = Proof::from_check(&format!("canary-login-{centre}"), &claim, passed);
        runner.journal.record.proofs.push(proof);
        runner.end(step, passed, &claim)
    }

    /// While the branch serves. Returns false if it has to be tried again.
    pub(super) async fn exercise_branch(&self, runner: &mut Runner<'_>) -> Result<bool, Failure> {
        if !runner.journal.has_canary || runner.has_done(ON_BRANCH) {
            return Ok(true);
        }
        let step = runner.begin(ON_BRANCH);
        match self.canary.exercise_branch().await {
            Ok(check) => {
                // The outage ends with the prober's first login, which an early close must await.
                if let Some(prober) = &self.prober {
                    prober.wait_for_login(TOTP_PAUSE).await;
                }
                end_with_checks(runner, step, &[check]).map(|()| true)
            }
            Err(failure) => {
                runner.note(format!("the canary failed on the branch: {}", failure.what));
                runner.journal.canary_failed = true;
                runner.save().map(|()| false)
            }
        }
    }

    /// After the rollover: the old password must work, and the branch's password and token fail.
    pub(super) async fn verify_after_rollover(
        &self,
        runner: &mut Runner<'_>,
    ) -> Result<(), Failure> {
        if runner.has_done(AFTER_ROLLOVER) {
            return Ok(());
        }
        let step = runner.begin(AFTER_ROLLOVER);
        let mut is_failure = runner.flags.require_canary;
        let why = if runner.has_done(ON_BRANCH) {
            match self.canary.verify_after_rollover().await {
                Ok(checks) => return end_with_checks(runner, step, &checks),
                // For example, the grant ended while a must-repeat item waited for a person.
                Err(failure) if failure.exit == Exit::Refused => failure.what,
                Err(failure) => return Err(failure),
            }
        } else {
            is_failure |= runner.journal.canary_failed;
            "no canary logged in on the branch".to_owned()
        };
        if is_failure {
            return runner.end(step, false, &why);
        }
        if runner.journal.has_canary {
            runner.note(format!("the canary's rollover was not checked: {why}"));
        }
        Ok(())
    }

    /// Stops the prober, and puts its samples into the record. Failures during `closed`, when the
    /// timetable has no service, are no outage and are left out.
    pub(super) async fn finish(
        &mut self,
        runner: &mut Runner<'_>,
        closed: &[(UnixMs, UnixMs)],
    ) -> Result<Measurements, Failure> {
        if let Some(prober) = self.prober.take() {
            // An outage is measured only once it has ended.
            if !boundary_failed(runner) {
                prober.wait_for_login(TOTP_PAUSE).await;
            }
            prober.stop().await?;
        }
        let mut measured = Measurements::read(runner.folder.path())?;
        for &(from, until) in closed {
            let before = measured.samples.len();
            let samples = &mut measured.samples;
            samples.retain(|sample| {
                let ended = sample.at.plus(sample.latency_us / 1_000);
                sample.error.is_none() || ended < from || until <= sample.at
            });
            let dropped = before - samples.len();
            if dropped > 0 {
                measured.notes.push(format!(
                    "no session was scheduled from {from} to {until}; its {dropped} refused probes \
                     do not count as an outage"
                ));
            }
        }
        Ok(measured)
    }
}

/// Ends a step with the canary's checks as proofs.
fn end_with_checks(
    runner: &mut Runner<'_>,
    step: Step,
    checks: &[CanaryCheck],
) -> Result<(), Failure> {
    let proofs = checks.iter();
    let proofs = proofs.map(|check| Proof::from_check(&check.name, &check.detail, check.passed));
    runner.journal.record.proofs.extend(proofs);
    let details: Vec<&str> = checks.iter().map(|check| check.detail.as_str()).collect();
    let passed = checks.iter().all(|check| check.passed);
    runner.end(step, passed, &details.join("; "))
}

/// Deletes the canary's credentials.
pub(super) fn clean_up(runner: &Runner<'_>) -> Result<(), Failure> {
    Canary::open(&runner.flags.connection, runner.folder.path())?.remove_secrets()
}
