//! The drill of a session at the secondary: open, probe, close, roll over and prove.

use std::process::Stdio;
use std::time::Instant;

use domain::drill::DrillKind;
use proto::operator::v1::{BoundaryFinding, PlanStage, PreviewRolloverRequest, Session};

use super::operation::Operation;
use super::probing::Probing;
use super::proofs;
use super::runner::{Runner, Step};
use crate::millis;
use toolkit::exit::{Exit, Failure, file_failure};
use toolkit::operator::queries::entry;
use toolkit::operator::{Operator, read_response};
use toolkit::poll::timed_out;
use toolkit::render::sessions::must_repeat_table;
use toolkit::render::wire;

/// A session is overdue this long after its closing time.
const CLOSE_GRACE_MS: u64 = 60_000;

/// Runs the phases that are left. Returns early, with the session open, if its branch is wrong.
pub(super) async fn run(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    first: &Session,
) -> Result<(), Failure> {
    let centre = first.centre.as_str();
    probing.resume(runner)?;
    if first.stage() == PlanStage::Unspecified {
        if runner.flags.kind == DrillKind::PrimaryOff {
            Box::pin(open_unplanned(runner, probing, first)).await?;
        } else {
            Box::pin(open_planned(runner, probing, first)).await?;
        }
    }
    let opened = until_opened(runner, centre).await?;
    let kind = match opened.unplanned {
        Some(_) => DrillKind::PrimaryOff,
        None => DrillKind::Planned,
    };
    kind.name().clone_into(&mut runner.journal.record.kind);
    if !proofs::boundary(runner, centre).await? {
        return Ok(());
    }
    let closed = Box::pin(until_closed(runner, probing, centre)).await?;
    proofs::discards(runner, centre).await?;
    if closed.stage() != PlanStage::RolledOver {
        until_adopted(runner, centre).await?;
        Box::pin(roll_over(runner, centre)).await?;
    }
    Box::pin(proofs::main_line(runner)).await?;
    Box::pin(probing.verify_after_rollover(runner)).await
}

/// Reads the session. Its own centre is the first to know of an unplanned opening or a close.
pub(super) async fn read(runner: &Runner<'_>, centre: Option<&str>) -> Result<Session, Failure> {
    let connection = &runner.flags.connection;
    let there = match centre {
        Some(centre) => Operator::connect_at(connection, centre).await.ok(),
        None => None,
    };
    let node = match there {
        Some(node) => node,
        None => Operator::connect(connection).await?,
    };
    let session = entry(&node, &runner.session).await?.session;
    let session = session.unwrap_or_default();
    if session.stage() == PlanStage::Abandoned {
        let what = format!("{} was abandoned by operators", runner.session);
        return Err(Failure::new(Exit::Refused, what));
    }
    Ok(session)
}

/// Like `read`, but returns `None` if the cluster is unreachable.
async fn poll(runner: &Runner<'_>, centre: &str) -> Result<Option<Session>, Failure> {
    match read(runner, Some(centre)).await {
        Ok(session) => Ok(Some(session)),
        Err(failure) if failure.exit == Exit::Refused => Err(failure),
        Err(_) => Ok(None),
    }
}

/// Runs `doctor` in a process of its own, with its table in `doctor.txt`.
async fn doctor(runner: &mut Runner<'_>) -> Result<(), Failure> {
    let step = runner.begin("Check the cluster");
    let connection = &runner.flags.connection;
    let binary = std::env::current_exe().map_err(|error| {
        Failure::internal(format!("cannot locate the tidemark binary: {error}"))
    })?;
    let mut command = tokio::process::Command::new(&binary);
    command.args(["doctor", "--output", "table", "--profile"]);
    command.arg(&connection.profile).stdin(Stdio::null());
    command.args(connection.operator.iter().flat_map(|name| ["--as", name]));
    let result = command.kill_on_drop(true).output().await;
    let result = result.map_err(|error| file_failure("run", &binary, &error))?;
    runner.folder.write("doctor.txt", &result.stdout)?;
    let path = runner.folder.path().join("doctor.txt");
    let exit = match result.status.code() {
        Some(0) => return runner.end(step, true, "doctor found nothing"),
        Some(6) => return runner.end(step, true, "doctor has warnings, in doctor.txt"),
        Some(7) => Exit::Mismatch,
        Some(_) | None => Exit::PreCheck,
    };
    let failure = Failure::new(exit, "doctor found errors; nothing was changed");
    Err(failure.next(format!("see {}", path.display())))
}

/// Begins the step that opens the session. Failed logins before its opening time are not an outage.
fn begin_opening(runner: &mut Runner<'_>, session: &Session, title: &str) -> Step {
    let opens = wire::unix_ms(session.open_time.as_ref());
    runner.journal.service_due = (runner.now() < opens).then_some(opens);
    runner.begin(title)
}

async fn open_planned(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<(), Failure> {
    doctor(runner).await?;
    Operation::Open.validate(runner).await?;
    probing.set_up(runner).await?;
    let step = begin_opening(runner, session, "Open the session");
    Operation::Open.perform(runner).await?;
    runner.end(step, true, "the main line is paused")?;
    Operation::Open.require_protected()
}

/// The canary is set up on the main line, so it takes part only if the primary is still on.
async fn open_unplanned(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<(), Failure> {
    let centre = session.centre.as_str();
    let open = Operation::OpenUnplanned { centre };
    let is_on = |failure: &Failure| failure.reason.as_deref() == Some("PRIMARY_ANSWERS");
    match (open.validate(runner).await, runner.flags.wait_for_off) {
        (Ok(()), _) => probing.skip_set_up(runner, "the primary was already off")?,
        (Err(failure), Some(limit)) if is_on(&failure) => {
            doctor(runner).await?;
            probing.set_up(runner).await?;
            runner.report("switch the primary off now");
            let mut poller = runner.poller(limit);
            loop {
                match open.validate(runner).await {
                    Ok(()) => break,
                    Err(failure) if failure.exit == Exit::Refused => return Err(failure),
                    Err(failure) if !poller.tick().await => {
                        return Err(timed_out("the primary to be off", Some(failure)));
                    }
                    Err(_) => {}
                }
            }
        }
        (Err(failure), None) if is_on(&failure) => {
            return Err(failure.next("switch the primary off first, or add --wait-for-off TIME"));
        }
        (Err(failure), _) => return Err(failure),
    }
    let step = begin_opening(runner, session, "Open the session without the primary");
    let mut poller = runner.poller(runner.flags.settle);
    while let Err(failure) = open.perform(runner).await {
        // The centre's nodes notice that the primary is off at slightly different times.
        let is_early = is_on(&failure) || failure.reason.as_deref() == Some("NOT_OPENED");
        if !(is_early && runner.flags.wait_for_off.is_some() && poller.tick().await) {
            return Err(failure);
        }
    }
    runner.end(step, true, &format!("{centre} starts the branch"))
}

async fn until_opened(runner: &Runner<'_>, centre: &str) -> Result<Session, Failure> {
    let mut poller = runner.poller(runner.flags.settle);
    while poller.tick().await {
        let session = poll(runner, centre).await?;
        if let Some(session) = session.filter(|found| found.stage() != PlanStage::Unspecified) {
            return Ok(session);
        }
    }
    Err(timed_out(&format!("{} to open", runner.session), None))
}

/// Probes the session until the timetable closes it, or until `--close-after`.
async fn until_closed(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    centre: &str,
) -> Result<Session, Failure> {
    let (id, settle) = (runner.session.clone(), runner.flags.settle);
    let (mut reported, mut stuck_since) = (None, None);
    loop {
        runner.status().await?;
        let session = poll(runner, centre).await?;
        let stage = session.as_ref().map(Session::stage);
        if reported.replace(stage) != Some(stage) {
            runner.report(&match stage {
                Some(stage) => format!("{id} is {}", wire::stage(stage.into())),
                None => format!("cannot read {id}; retrying"),
            });
        }
        // A node that has just restarted may not know of the opening yet.
        let known = session.filter(|session| session.stage() != PlanStage::Unspecified);
        let (is_stuck, limit) = match known {
            Some(session)
                if matches!(session.stage(), PlanStage::Closed | PlanStage::RolledOver) =>
            {
                return Ok(session);
            }
            Some(session) => {
                if session.serving && serve(runner, probing, &session).await? {
                    continue;
                }
                let closes = wire::unix_ms(session.close_time.as_ref());
                (runner.now() >= closes.plus(CLOSE_GRACE_MS), settle)
            }
            None => (true, runner.flags.away),
        };
        stuck_since = is_stuck.then(|| stuck_since.unwrap_or_else(Instant::now));
        if stuck_since.is_some_and(|since| since.elapsed() >= limit) {
            let failure = Failure::pre_check(format!("{id} did not close on time"));
            return Err(failure.next(format!("tidemark status; tidemark session close {id}")));
        }
        tokio::time::sleep(runner.flags.poll).await;
    }
}

/// Runs the canary's check on the branch, then the early close if it is due. Returns whether it
/// closed the session.
async fn serve(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<bool, Failure> {
    const CLOSE: &str = "Close the session";
    let now = runner.now();
    let since = *runner.journal.serving_since.get_or_insert(now);
    let is_probed = Box::pin(probing.exercise_branch(runner)).await?;
    let is_due = (runner.flags.close_after).is_some_and(|time| now >= since.plus(millis(time)));
    if !is_probed || !is_due || runner.has_done(CLOSE) {
        return Ok(false);
    }
    // A script's close is counted against its grant, on the main line.
    if !is_adopted(session) {
        runner.note("the early close waits for the primary: switch it on".to_owned());
        return Ok(false);
    }
    let (step, centre) = (runner.begin(CLOSE), session.centre.as_str());
    Operation::Close { centre }.perform(runner).await?;
    runner.end(step, true, "before the timetable's closing time")?;
    Ok(true)
}

fn is_adopted(session: &Session) -> bool {
    let opening = session.unplanned.as_ref();
    opening.is_none_or(|opening| opening.finding() != BoundaryFinding::Unspecified)
}

/// Waits until the main line knows of a session that was opened without it.
async fn until_adopted(runner: &Runner<'_>, centre: &str) -> Result<(), Failure> {
    let (mut poller, mut reported) = (runner.poller(runner.flags.away), false);
    while poller.tick().await {
        if poll(runner, centre).await?.as_ref().is_some_and(is_adopted) {
            return Ok(());
        }
        if !std::mem::replace(&mut reported, true) {
            runner.report("the primary is still down: switch it on");
        }
    }
    Err(timed_out("the primary to record the session", None))
}

/// Returns the must-repeat list as a table, or `None` once the rollover would be accepted.
async fn must_repeat(runner: &Runner<'_>) -> Result<Option<String>, Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let message = PreviewRolloverRequest {
        session: runner.session.clone(),
        page_size: 1,
        page_token: String::new(),
    };
    let request = node.request(message, None);
    let items = read_response(node.session().preview_rollover(request).await)?.must_repeat;
    if !items.is_empty() {
        return Ok(Some(must_repeat_table(&items)));
    }
    Operation::RollOver.validate(runner).await.map(|()| None)
}

async fn roll_over(runner: &mut Runner<'_>, centre: &str) -> Result<(), Failure> {
    let (id, step) = (runner.session.clone(), runner.begin("Roll over"));
    let mut poller = runner.poller(runner.flags.settle);
    let mut last = None;
    while poller.tick().await {
        let failure = match Box::pin(must_repeat(runner)).await {
            Ok(None) => {
                Operation::RollOver.perform(runner).await?;
                return runner.end(step, true, "the branch is discarded");
            }
            Ok(Some(items)) => {
                runner.output.note(&items);
                let what = format!("{id} removed access, and a person must decide each item above");
                return Err(Failure::pre_check(what).next(format!(
                    "an operator runs tidemark session rollover {id} with --repeat ITEM or \
                     --waive ITEM; then run this command again"
                )));
            }
            Err(failure) => failure,
        };
        let stage = poll(runner, centre).await?.map(|session| session.stage());
        if stage == Some(PlanStage::RolledOver) {
            return runner.end(step, true, "it was already done");
        }
        // The main line records the close a moment after the branch.
        let is_early = failure.reason.as_deref() == Some("SESSION_NOT_CLOSED")
            || failure.reason.as_deref() == Some("WRONG_PHASE");
        if failure.exit == Exit::Refused && !is_early {
            return Err(failure);
        }
        last = Some(failure);
    }
    Err(timed_out("the main line to record the close", last))
}
