//! Ends a drill: writes its evidence, and records its result in the cluster.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use domain::drill::DrillKind;
use domain::primitives::text::is_misleading;
use domain::schedule::session::REASON_BYTES_MAX;
use domain::{Digest, UnixMs};
use proto::operator::v1::{DrillResult, PlanStage, RecordDrillRequest, Session};

use super::journal::Outcome;
use super::operation::change;
use super::probing::{self, Probing};
use super::proofs::boundary_failed;
use super::runner::Runner;
use super::session::window;
use crate::report::{CLAIM_FAILED, Subject, publish};
use evidence::run::{RunCheck, RunRecord};
use evidence::{Assessment, Verdict};
use toolkit::args::Connection;
use toolkit::exit::{Exit, Failure, file_failure};
use toolkit::operator::queries::{entries, fetch_evidence};
use toolkit::operator::{Operator, write_response};
use toolkit::poll::timed_out;
use toolkit::render::output_file::OutputFile;
use toolkit::render::wire;

/// Business that waits for a rollover starts within this time of it.
const RESUME_MS: u64 = 10_000;
/// The limit for recording a refusal. The cluster may have refused because it cannot write.
const REFUSAL_LIMIT: Duration = Duration::from_secs(5);

/// The folder of the bundle and its reports. The work folder itself has `session report`'s files.
pub(super) fn folder(runner: &Runner<'_>) -> PathBuf {
    runner.folder.path().join("evidence")
}

/// Writes and verifies the bundle, and saves the outcome.
pub(super) async fn write(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
) -> Result<Assessment, Failure> {
    probing.stop(runner).await?;
    let closed = unscheduled(runner).await?;
    let measured = probing::measurements(runner, &closed)?;
    let mut record = runner.journal.record.clone();
    record.finished = runner.now();
    record.samples = measured.samples;
    record.writes = measured.writes;
    record.notes.extend(measured.notes);
    let failed_checks = record.checks.iter().filter_map(RunCheck::failed_step);
    record.steps.extend(failed_checks);
    let subject = match runner.kind() {
        DrillKind::Planned | DrillKind::PrimaryOff | DrillKind::Shadow => {
            Subject::Session(runner.session.clone())
        }
        DrillKind::FailoverAndReturn => Subject::Period,
        DrillKind::Restore => Subject::RestoreDrill,
    };
    let (path, mut poller) = (folder(runner), runner.poller(runner.flags.settle));
    let mut last = None;
    while poller.tick().await {
        match Box::pin(publish(&runner.flags.connection, &subject, &record, &path)).await {
            Ok(assessment) => {
                runner.journal.outcome = Some(outcome(&runner.journal.record, &assessment));
                runner.save()?;
                runner.report(&format!(
                    "evidence written and verified: {}",
                    path.display()
                ));
                return Ok(assessment);
            }
            Err(failure) if failure.exit == Exit::PreCheck => last = Some(failure),
            Err(failure) => return Err(failure),
        }
    }
    Err(timed_out("the evidence", last))
}

/// The periods in which no login is meant to succeed: before the session's opening time, and from
/// its close until business is due again.
async fn unscheduled(runner: &Runner<'_>) -> Result<Vec<(UnixMs, UnixMs)>, Failure> {
    let started = runner.journal.record.started;
    let mut periods = Vec::from_iter(runner.journal.service_due.map(|due| (started, due)));
    let pauses = matches!(runner.kind(), DrillKind::Planned | DrillKind::PrimaryOff);
    let is_rolled_over = !boundary_failed(runner) && !runner.was_cut_short();
    if pauses && runner.journal.has_canary && is_rolled_over {
        let node = Operator::connect(&runner.flags.connection).await?;
        let evidence = fetch_evidence(&node, &runner.session).await?;
        let times = [evidence.closed_time, evidence.rolled_over_time];
        let [closed, rolled_over] = times.map(|time| wire::unix_ms(time.as_ref()));
        let (_, closes) = window(&evidence.session.unwrap_or_default());
        let sessions = entries(&node).await?.into_iter();
        let sessions: Vec<Session> = sessions.filter_map(|entry| entry.session).collect();
        let until = idle_until(&sessions, closes, rolled_over);
        periods.extend(until.map(|until| (closed, until)));
    }
    Ok(periods)
}

/// The end of the idle time after a drill whose window ends at `closes`. There is none if business
/// was waiting for the rollover all along.
fn idle_until(sessions: &[Session], closes: UnixMs, rolled_over: UnixMs) -> Option<UnixMs> {
    let served = |session: &&Session| {
        session.boundary.is_none() && matches!(session.stage(), PlanStage::Open | PlanStage::Closed)
    };
    let latest_start = closes.max(rolled_over.plus(RESUME_MS));
    let mut windows = sessions.iter().filter(served).map(window);
    match windows.find(|(opens, ends)| *opens <= latest_start && rolled_over < *ends) {
        None => Some(rolled_over),
        Some((opens, _)) => (closes < opens && opens < rolled_over).then_some(opens),
    }
}

pub(super) fn outcome(record: &RunRecord, assessment: &Assessment) -> Outcome {
    let exit = assessment.severity().map_or(Exit::Done, Exit::from);
    let mut steps = record.steps.iter();
    let failed = steps.find(|step| step.result == Verdict::Fail);
    let is_untested = assessment.result == Verdict::NotTested;
    let mut checks = record.checks.iter();
    let lacks_check = checks.any(|check| check.result == Verdict::NotTested);
    let detail = match (failed, assessment.failed().next()) {
        (_, None) if is_untested => format!("{}: nobody logged in", Verdict::NotTested.word()),
        (_, None) if lacks_check => "a check of the institution was not tested".to_owned(),
        (_, None) => String::new(),
        (Some(step), _) => format!("failed: {}: {}", step.title, step.detail),
        (None, Some(claim)) => format!("failed: {}: {}", claim.id, claim.detail),
    };
    Outcome {
        bundle_digest: assessment.bundle_digest.clone(),
        passed: assessment.passed(),
        is_untested,
        exit,
        detail: storable(&detail),
        finished: false,
    }
}

/// Makes the text one line of a length that the cluster stores.
fn storable(detail: &str) -> String {
    let mut detail = detail.replace(is_misleading, " ");
    detail.truncate(detail.floor_char_boundary(REASON_BYTES_MAX));
    detail
}

/// Records a shadow drill or a switchover that did not begin. It has no session from which
/// `drill list` could learn of it. An error here only adds a line to the progress output.
pub(super) async fn record_refusal(runner: &Runner<'_>, failure: &Failure) {
    let is_refusal = matches!(
        failure.exit,
        Exit::PreCheck | Exit::Refused | Exit::Mismatch
    );
    // An operation with an unknown outcome may have begun the drill.
    if !is_refusal || !runner.journal.requests.is_empty() {
        return;
    }
    let result = DrillResult {
        kind: runner.kind().name().to_owned(),
        session: runner.session.clone(),
        passed: false,
        bundle_digest: Digest::ZERO.to_string(),
        detail: storable(&format!("refused: {}", failure.what)),
        not_tested: Some(false),
    };
    let sent = Box::pin(send(&runner.flags.connection, result, None));
    match tokio::time::timeout(REFUSAL_LIMIT, sent).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => runner.report(&format!("the refusal is not recorded: {}", error.what)),
        Err(_elapsed) => runner.report("the cluster did not confirm the record of the refusal"),
    }
}

/// Records the outcome for `drill list`, and deletes the canary's credentials.
pub(super) async fn record(runner: &mut Runner<'_>, outcome: &Outcome) -> Result<(), Failure> {
    probing::clean_up(runner)?;
    let result = outcome.to_result(runner.kind(), &runner.session);
    // After a failed proof with the primary off, there is no main line to wait for.
    let limit = match outcome.passed {
        true => runner.flags.settle,
        false => runner.flags.settle.min(runner.flags.connection.timeout),
    };
    let (mut poller, mut last) = (runner.poller(limit), None);
    while poller.tick().await {
        match send(&runner.flags.connection, result.clone(), None).await {
            Ok(()) => {}
            Err(failure) if failure.exit == Exit::Already => {}
            // The evidence is valid without the record, so this does not change the exit code.
            Err(failure) if failure.exit == Exit::Refused => {
                runner.report(&format!("the result is not recorded: {}", failure.what));
            }
            Err(failure) => {
                last = Some(failure);
                continue;
            }
        }
        runner.journal.outcome = Some(Outcome {
            finished: true,
            ..outcome.clone()
        });
        return runner.save();
    }
    Err(timed_out("the main line to record the result", last))
}

/// Sends the result. With a bundle, a retry is safe: the cluster records each bundle once.
pub(super) async fn send(
    connection: &Connection,
    result: DrillResult,
    ended: Option<UnixMs>,
) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let message = RecordDrillRequest {
        request_id: node.request_id(&change(false, None)).to_string(),
        result: Some(result),
        validate_only: false,
        end_time: ended.map(wire::timestamp),
    };
    let request = node.request(message, None);
    write_response(node.session().record_drill(request).await).map(drop)
}

/// Prints the result of a drill whose evidence an earlier run wrote.
pub(super) fn repeat_result(runner: &Runner<'_>, outcome: &Outcome) -> Result<(), Failure> {
    let path = folder(runner);
    let text = runner.folder.read("evidence/report.json")?;
    let document = text.and_then(|text| serde_json::from_str(&text).ok());
    let document: serde_json::Value = document.unwrap_or_default();
    let verdict = match outcome.is_untested {
        true => Verdict::NotTested.word(),
        false => Verdict::of(outcome.passed).word(),
    };
    let summary = || format!("{verdict}  the evidence is in {}", path.display());
    runner.output.data(&document, summary)?;
    match outcome.passed {
        true => Ok(()),
        false => Err(Failure::new(outcome.exit, outcome.detail.clone()).with_reason(CLAIM_FAILED)),
    }
}

/// Writes `--junit`: the evidence's own file, or one test case for a run without evidence.
pub(super) fn write_junit(
    path: &Path,
    evidence: Option<&Path>,
    failure: Option<&Failure>,
) -> Result<(), Failure> {
    let xml = match evidence.map(|folder| folder.join("junit.xml")) {
        Some(from) => std::fs::read(&from).map_err(|error| file_failure("read", &from, &error))?,
        None => junit_without_evidence(failure).into_bytes(),
    };
    let mut file = OutputFile::create(path)?;
    file.write_all(&xml)
        .map_err(|error| file_failure("write", path, &error))?;
    file.finish(path)
}

fn junit_without_evidence(failure: Option<&Failure>) -> String {
    let escape = |letter: char| match letter {
        '&' | '<' | '>' | '"' | '\n' => format!("&#{};", u32::from(letter)),
        _ if letter.is_control() => " ".to_owned(),
        _ => letter.to_string(),
    };
    let error = failure.map_or_else(String::new, |failure| {
        let message: String = failure.to_string().chars().map(escape).collect();
        format!("<error message=\"{message}\"/>")
    });
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <testsuites><testsuite name=\"tidemark drill\" tests=\"1\" failures=\"0\" errors=\"{}\">\
         <testcase classname=\"drill\" name=\"run\">{error}</testcase></testsuite></testsuites>\n",
        u8::from(failure.is_some())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000;

    /// The idle time's end in minutes, after a drill that is scheduled until minute 60.
    fn idle_minutes(business_opens: u64, stage: PlanStage, rolled_over: u64) -> Option<u64> {
        let business = Session {
            open_time: Some(wire::timestamp(UnixMs(business_opens * MINUTE))),
            close_time: Some(wire::timestamp(UnixMs(1_000 * MINUTE))),
            stage: stage.into(),
            ..Session::default()
        };
        let (closes, rolled_over) = (UnixMs(60 * MINUTE), UnixMs(rolled_over * MINUTE));
        idle_until(&[business], closes, rolled_over).map(|until| until.0 / MINUTE)
    }

    #[test]
    fn the_time_until_the_rollover_is_an_outage_only_while_business_waits() {
        assert_eq!(idle_minutes(500, PlanStage::Unspecified, 61), Some(61));
        // The evidence is written on the next business day.
        assert_eq!(idle_minutes(500, PlanStage::Open, 61), Some(61));
        // An always-open service resumes at the rollover, whenever that is.
        assert_eq!(idle_minutes(61, PlanStage::Open, 61), None);
        assert_eq!(idle_minutes(10, PlanStage::Open, 10), None);
        // The session that follows the drill has started early.
        assert_eq!(idle_minutes(60, PlanStage::Open, 10), None);
        // The rollover came ten minutes into business.
        assert_eq!(idle_minutes(90, PlanStage::Open, 100), Some(90));
    }
}
