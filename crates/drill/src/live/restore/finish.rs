//! Ends a restore drill: submits its record, prints its result and chooses the exit code.

use evidence::{Claim, Verdict, restore};
use toolkit::exit::{Exit, Failure};

use super::{RestoreRun, SEE_RUNBOOK, submit};
use crate::live::args::Start;
use crate::live::evidence::write_junit;
use crate::report::{self, CLAIM_FAILED};

/// The reason for scripts when a drill did not fail, but production has not recorded it yet.
const NOT_RECORDED: &str = "DRILL_NOT_RECORDED";

/// Writes `--junit`, if it was given, for a drill that could not begin. Returns the failure.
#[must_use]
pub fn write_junit_without_run(flags: &Start, failure: Failure) -> Failure {
    if let Some(path) = &flags.junit {
        let _failure_matters_more = write_junit(path, None, Some(&failure));
    }
    failure
}

impl RestoreRun<'_> {
    /// Has production sign and record the run, and prints the result.
    ///
    /// # Errors
    /// If a claim failed, or else if the record has to wait for the next run.
    pub async fn finish(self) -> Result<(), Failure> {
        let (mut journal, flags) = (self.journal(), self.flags);
        let evidence = self.folder.path().join("evidence");
        let submitted = match self.folder.save(&journal) {
            Ok(()) => {
                Box::pin(submit::submit(
                    &flags.connection,
                    &self.folder,
                    &mut journal,
                ))
                .await
            }
            Err(failure) => Err(failure),
        };
        if matches!(&submitted, Ok(Some(signed)) if signed.result != Verdict::Pass) {
            self.report(&format!(
                "report: {}",
                evidence.join("report.html").display()
            ));
        }
        if submitted.is_ok() && self.outage.is_some() {
            Box::pin(self.submit_earlier()).await;
        }
        let claims = restore::claims(&journal.record);
        let result = match submitted {
            Ok(Some(signed)) if flags.verbose => report::finish(&signed, self.output),
            Ok(Some(signed)) => report::finish_briefly(&signed, &evidence, self.output),
            Ok(None) => Ok(()),
            Err(failure) => self.print_unrecorded(&claims, &failure),
        };
        let result = self.claim_failure(&claims).map_or(result, Err);
        let evidence = journal.outcome.is_some().then_some(evidence.as_path());
        let junit = flags.junit.as_deref();
        let junit = junit.map_or(Ok(()), |path| {
            write_junit(path, evidence, result.as_ref().err())
        });
        result.and(junit)
    }

    /// The failure of the most serious claim that does not hold. It names the stage that failed.
    fn claim_failure(&self, claims: &[Claim]) -> Option<Failure> {
        let failed = claims.iter().filter(|claim| !claim.holds());
        let worst = failed.max_by_key(|claim| claim.severity)?;
        let stage = self
            .record
            .steps
            .iter()
            .find(|it| it.result == Verdict::Fail);
        let mut failure = self.cause.clone().unwrap_or_else(|| {
            let what = match stage {
                Some(it) => format!("the stage \"{}\" failed: {}", it.title, it.detail),
                None => format!("the claim {} does not hold: {}", worst.id, worst.detail),
            };
            let failure = Failure::internal(what).next(SEE_RUNBOOK);
            failure.with_detail("stage", stage.map(|it| it.title.as_str()).into())
        });
        // A scheduler must not try a rejected PIN again.
        if failure.exit == Exit::PinRejected {
            return Some(failure);
        }
        failure.exit = worst.severity.into();
        Some(failure.with_reason(CLAIM_FAILED))
    }

    fn print_unrecorded(&self, claims: &[Claim], cause: &Failure) -> Result<(), Failure> {
        let login = claims
            .iter()
            .find(|claim| claim.id == restore::RestoreClaim::Login.id());
        let result = match login.filter(|_| claims.iter().all(Claim::holds)) {
            Some(login) => login.result,
            None => Verdict::Fail,
        };
        let folder = self.folder.path();
        let document = serde_json::json!({
            "result": result, "recorded": false, "folder": folder, "claims": claims,
        });
        let text = || format!("{}  Restore drill: not recorded yet", result.word());
        self.output.data(&document, text)?;
        let what = format!(
            "production has not recorded the drill in {}: {}",
            folder.display(),
            cause.what
        );
        if result == Verdict::Fail {
            self.report(&what);
        }
        Err(Failure::new(Exit::Loss, what)
            .with_reason(NOT_RECORDED)
            .next("correct the cause; the next run with the same --dir submits the record"))
    }
}
