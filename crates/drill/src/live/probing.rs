//! The canary's checks and the prober, on clusters that allow them. Elsewhere a drill runs without.

use std::time::Duration;

use domain::UnixMs;
use domain::drill::DrillKind;

use super::operation::cancel_other_shadow;
use super::proofs::boundary_failed;
use super::runner::{Runner, Step};
use crate::canary::{Canary, CanaryCheck, DrillPortal};
use crate::prober::{Measurements, Prober};
use evidence::Proof;
use toolkit::exit::{Exit, Failure};
use toolkit::render::local_time;

/// After an unplanned change of line, no authenticator code is accepted until the next step.
const TOTP_PAUSE: Duration = Duration::from_secs(40);
/// A shadow drill's runner looks for a cancellation every second, and then stops its prober.
const SHADOW_RUNNER_STOP: Duration = Duration::from_secs(3);

const SET_UP: &str = "Set up the canary's 2FA";
const ON_BRANCH: &str = "Log in on the branch and change the canary's password";
const BOTH_LINES: &str = "Try each line's token on the main line";
const VIA_PORTAL: &str = "Log in through the drill's portal";
const STILL_LOGGED_IN: &str = "Try the main line's token after the rollover";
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
            if let Err(failure) = Box::pin(self.canary.pre_check()).await {
                return self.skip_set_up(runner, &failure.what);
            }
            if runner.kind() != DrillKind::Shadow && Box::pin(cancel_other_shadow(runner)).await? {
                tokio::time::sleep(SHADOW_RUNNER_STOP).await;
            }
            Box::pin(self.canary.require_unused()).await?;
            let step = runner.begin(SET_UP);
            let check = Box::pin(self.canary.set_up()).await?;
            runner.journal.has_canary = true;
            end_with_checks(runner, step, &[check])?;
        }
        self.resume(runner)?;
        let Some(prober) = &self.prober else {
            return Ok(());
        };
        // If the session is due already, people are refused until it opens.
        if prober.wait_for_canary(login_limit(runner)).await {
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
        if runner.flags.require_canary || runner.flags.via.is_some() {
            let what = format!("the drill has no canary: {why}; nothing was changed");
            return Err(Failure::pre_check(what).next("see tidemark canary status"));
        }
        runner.note(format!("no canary, so no logins are tried or timed: {why}"));
        Ok(())
    }

    /// Starts the prober, if the drill has a canary.
    pub(super) fn resume(&mut self, runner: &Runner<'_>) -> Result<(), Failure> {
        if runner.journal.has_canary && !runner.journal.is_measured && self.prober.is_none() {
            self.prober = Some(Prober::start(&self.canary, Prober::INTERVAL)?);
        }
        Ok(())
    }

    /// Waits until the prober logs in at the centre that has just become the primary.
    pub(super) async fn await_login(
        &self,
        runner: &mut Runner<'_>,
        centre: &str,
    ) -> Result<(), Failure> {
        let title = format!("Log in at {centre}");
        let Some(prober) = self.prober.as_ref().filter(|_| !runner.has_done(&title)) else {
            return Ok(());
        };
        let step = runner.begin(title);
        let passed = prober.wait_for_login(login_limit(runner)).await;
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

    /// Just before a shadow drill opens: logs a canary in on the main line.
    pub(super) async fn before_shadow(&self, runner: &mut Runner<'_>) -> Result<(), Failure> {
        // After an attempt with an unknown outcome, the boundary may be in the past.
        if runner.journal.has_canary && runner.journal.before_boundary.is_none() {
            self.canary.hold_main_token().await?;
            runner.journal.before_boundary = Some(self.canary.client.now());
        }
        Ok(())
    }

    /// While a shadow branch serves: uses it, and checks that the main line is unaffected.
    pub(super) async fn exercise_shadow(
        &self,
        runner: &mut Runner<'_>,
        centre: &str,
        portal: Option<&DrillPortal>,
    ) -> Result<(), Failure> {
        if !runner.journal.has_canary {
            return Ok(());
        }
        let branch = self.canary.on_shadow_branch(centre);
        if !runner.has_done(ON_BRANCH) {
            let step = runner.begin(ON_BRANCH);
            runner.journal.branch_steps = branch.used_steps().await?;
            let check = branch.exercise_branch().await?;
            end_with_checks(runner, step, &[check])?;
        }
        if !runner.has_done(BOTH_LINES) {
            let step = runner.begin(BOTH_LINES);
            let of_main = self.canary.check_main_token("boundary").await?;
            let of_branch = self.canary.check_live_token(&branch).await?;
            end_with_checks(runner, step, &[of_main, of_branch])?;
        }
        let Some(portal) = portal.filter(|_| !runner.has_done(VIA_PORTAL)) else {
            return Ok(());
        };
        let step = runner.begin(VIA_PORTAL);
        match Box::pin(branch.log_in_via(portal)).await {
            Ok(check) => end_with_checks(runner, step, &[check]),
            // An unusable portal fails the drill, but is no mismatch and stops no other proof.
            Err(failure) => runner.end(step, false, &failure.what),
        }
    }

    /// After a shadow drill's rollover: the token from before it must still be active.
    pub(super) async fn after_shadow(&self, runner: &mut Runner<'_>) -> Result<(), Failure> {
        if !runner.journal.has_canary || runner.has_done(STILL_LOGGED_IN) {
            return Ok(());
        }
        let step = runner.begin(STILL_LOGGED_IN);
        let check = self.canary.check_main_token("rollover").await?;
        end_with_checks(runner, step, &[check])
    }

    /// At the close: saves the prober's last token from the branch, which is seconds old.
    pub(super) fn keep_branch_token(&self) -> Result<(), Failure> {
        let token = self.prober.as_ref().and_then(Prober::branch_token);
        token.map_or(Ok(()), |token| self.canary.keep_branch_token(token))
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

    /// Stops the prober for good, once people can log in again.
    pub(super) async fn stop(&mut self, runner: &mut Runner<'_>) -> Result<(), Failure> {
        let Some(prober) = self.prober.take() else {
            return Ok(());
        };
        // An outage is measured only once it has ended.
        if !boundary_failed(runner) {
            prober.wait_for_login(TOTP_PAUSE).await;
        }
        prober.stop().await?;
        runner.journal.is_measured = true;
        runner.save()
    }
}

fn login_limit(runner: &Runner<'_>) -> Duration {
    runner.flags.settle.saturating_add(TOTP_PAUSE)
}

/// Reads the prober's samples. Failures during `closed`, when the timetable has no service, are no
/// outage and are left out.
pub(super) fn measurements(
    runner: &Runner<'_>,
    closed: &[(UnixMs, UnixMs)],
) -> Result<Measurements, Failure> {
    let mut measured = Measurements::read(runner.folder.path())?;
    let journal = &runner.journal;
    if let Some(opening) = journal.before_boundary
        && !journal.branch_steps.is_empty()
    {
        measured.check_on_branch(opening, &journal.branch_steps);
    }
    for &(from, until) in closed {
        let before = measured.samples.len();
        let samples = &mut measured.samples;
        samples.retain(|sample| {
            let ended = sample.at.plus(sample.latency_us / 1_000);
            sample.error.is_none() || ended < from || until <= sample.at
        });
        let dropped = before - samples.len();
        if dropped > 0 {
            let [from, until] = [from, until].map(local_time::format);
            measured.notes.push(format!(
                "no session was scheduled from {from} to {until}; its {dropped} refused probes \
                 do not count as an outage"
            ));
        }
    }
    Ok(measured)
}

/// Ends a step with the canary's checks as proofs.
fn end_with_checks(
    runner: &mut Runner<'_>,
    step: Step,
    checks: &[CanaryCheck],
) -> Result<(), Failure> {
    let proofs: Vec<Proof> = checks.iter().map(CanaryCheck::to_proof).collect();
    runner.journal.record.proofs.extend_from_slice(&proofs);
    let details: Vec<&str> = proofs.iter().map(|proof| proof.what.as_str()).collect();
    runner.end_with_proofs(step, &proofs, &details.join("; "))
}

/// Deletes the canary's credentials before the opening, so that a later run sets it up again.
pub(super) fn undo_set_up(runner: &mut Runner<'_>) -> Result<(), Failure> {
    if std::mem::take(&mut runner.journal.has_canary) {
        runner.journal.before_boundary = None;
        runner.save()?;
    }
    clean_up(runner)
}

/// Deletes the canary's credentials.
pub(super) fn clean_up(runner: &Runner<'_>) -> Result<(), Failure> {
    Canary::open(&runner.flags.connection, runner.folder.path())?.remove_secrets()
}
