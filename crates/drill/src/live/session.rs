//! The drill of a session at the secondary: open, probe, close, roll over and prove.

use std::time::{Duration, Instant};

use domain::UnixMs;
use domain::drill::DrillKind;
use evidence::run::CheckStage;
use proto::ErrorReason;
use proto::operator::v1::{
    Answer, BoundaryFinding, ListHoldsRequest, MustRepeat, PlanStage, PreviewRolloverRequest,
    Session,
};

use super::operation::Operation;
use super::probing::{self, Probing};
use super::runner::Runner;
use super::{checks, opening, proofs};
use crate::millis;
use toolkit::args::Connection;
use toolkit::exit::{Exit, Failure};
use toolkit::operator::queries::{entry, fetch_evidence};
use toolkit::operator::{Operator, read_response};
use toolkit::poll::timed_out;
use toolkit::render::sessions::{must_repeat_table, unanswered_failure};
use toolkit::render::wire;

/// A session is overdue this long after its closing time.
const CLOSE_GRACE_MS: u64 = 60_000;
/// An automatic rollover that is due this soon leaves no time for a person to run one.
const ROLLOVER_SOON_MS: u64 = 10_000;

/// Runs or resumes the drill. Returns whether its session was rolled over before this run.
pub(super) async fn run(runner: &mut Runner<'_>, probing: &mut Probing) -> Result<bool, Failure> {
    if runner.was_cut_short() {
        return Ok(false);
    }
    let attempt = async {
        let any = read(runner, None).await?;
        let first = read(runner, Some(&any.centre)).await?;
        if runner.journal.outcome.is_none() {
            Box::pin(run_phases(runner, probing, &first)).await?;
        }
        Ok::<bool, Failure>(first.stage() == PlanStage::RolledOver)
    };
    let result = Box::pin(attempt).await;
    match result {
        Err(failure) if failure.exit != Exit::Mismatch => {
            Box::pin(end_if_abandoned(runner, failure)).await?;
            Ok(false)
        }
        result => result,
    }
}

/// Cuts the drill short if its session was abandoned: the step that failed may only have seen an
/// effect of that. Otherwise returns `failure`, and the drill stays resumable.
async fn end_if_abandoned(runner: &mut Runner<'_>, failure: Failure) -> Result<(), Failure> {
    let Ok(node) = Operator::connect(&runner.flags.connection).await else {
        return Err(failure);
    };
    let found = entry(&node, &runner.session).await.ok();
    let found = found.and_then(|listed| listed.session);
    let Some(session) = found.filter(|it| it.stage() == PlanStage::Abandoned) else {
        return Err(failure);
    };
    probing::clean_up(runner)?;
    let cause = abandoned(&session);
    // The cluster lists a missed drill by itself, and a folder without steps ran no drill.
    let has_run = session.ending != "missed" && !runner.journal.record.steps.is_empty();
    if !has_run || runner.journal.outcome.is_some() {
        return Err(cause);
    }
    runner.cut_short(&cause.what)
}

/// Runs the phases that are left. Returns early, with the session open, if its branch is wrong.
async fn run_phases(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    first: &Session,
) -> Result<(), Failure> {
    let centre = first.centre.as_str();
    probing.resume(runner)?;
    if first.stage() == PlanStage::Unspecified {
        Box::pin(opening::open(runner, probing, first)).await?;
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
    Box::pin(close_and_roll_over(runner, probing, centre)).await?;
    Box::pin(proofs::main_line(runner)).await?;
    // A person may take hours over the holds, and that time is no part of the measurement.
    probing.stop(runner).await?;
    Box::pin(checks::run_at_primary(runner, CheckStage::After)).await;
    require_no_holds(runner).await
}

/// Sees an open session through to its rollover, and checks that its changes were discarded.
pub(super) async fn close_and_roll_over(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    centre: &str,
) -> Result<(), Failure> {
    let closed = Box::pin(until_closed(runner, probing, centre)).await?;
    checks::stop(runner, "the session closed").await;
    probing.keep_branch_token()?;
    proofs::discards(runner, centre).await?;
    if closed.stage() != PlanStage::RolledOver {
        until_adopted(runner, centre).await?;
        Box::pin(roll_over(runner, centre)).await?;
    }
    // Before any slow proof, or the branch's token could expire by itself.
    Box::pin(probing.verify_after_rollover(runner)).await
}

/// The limit for a second opinion from the primary, which may be switched off.
pub(super) const PRIMARY_LIMIT: Duration = Duration::from_secs(1);

/// The session's opening and closing times.
pub(super) fn window(session: &Session) -> (UnixMs, UnixMs) {
    let opens = wire::unix_ms(session.open_time.as_ref());
    (opens, wire::unix_ms(session.close_time.as_ref()))
}

/// Reads the session. Its own centre is the first to know of an unplanned opening or a close.
pub(super) async fn read(runner: &Runner<'_>, centre: Option<&str>) -> Result<Session, Failure> {
    read_by_id(&runner.flags.connection, &runner.session, centre).await
}

/// Like `read`, without the runner. An abandoned session is an error with the exit code `Refused`.
pub(super) async fn read_by_id(
    connection: &Connection,
    id: &str,
    centre: Option<&str>,
) -> Result<Session, Failure> {
    let there = match centre {
        Some(centre) => Operator::connect_at(connection, centre).await.ok(),
        None => None,
    };
    let node = match there {
        Some(node) => node,
        None => Operator::connect(connection).await?,
    };
    let session = entry(&node, id).await?.session.unwrap_or_default();
    match session.stage() == PlanStage::Abandoned {
        true => Err(abandoned(&session)),
        false => Ok(session),
    }
}

/// The failure for an abandoned session, with the reason that the cluster recorded.
fn abandoned(session: &Session) -> Failure {
    let (id, why) = (&session.session, session.ending_reason.as_str());
    let what = match session.ending.as_str() {
        "missed" => format!("{id} was missed, and never opened ({why})"),
        "cancelled" => format!("{id} was cancelled: {why}"),
        _ if why.is_empty() => format!("{id} was abandoned"),
        _ => format!("{id} was abandoned: {why}"),
    };
    Failure::new(Exit::Refused, what).next("this drill cannot be resumed; start a new one")
}

/// Like `read`, but returns `None` if the cluster is unreachable.
pub(super) async fn poll(runner: &Runner<'_>, centre: &str) -> Result<Option<Session>, Failure> {
    match read(runner, Some(centre)).await {
        // A secondary that is cut off does not learn that the primary has resumed without it.
        Ok(session) if session.stage() == PlanStage::Open && !session.serving => {
            let at_primary = read(runner, Some(&runner.primary));
            match tokio::time::timeout(PRIMARY_LIMIT, Box::pin(at_primary)).await {
                Ok(Err(failure)) if failure.exit == Exit::Refused => Err(failure),
                Ok(_) | Err(_) => Ok(Some(session)),
            }
        }
        Ok(session) => Ok(Some(session)),
        Err(failure) if failure.exit == Exit::Refused => Err(failure),
        Err(_) => Ok(None),
    }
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
        checks::poll(runner).await;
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
                let (_, closes) = window(&session);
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

/// Starts the institution's check and runs the canary's, then the early close if it is due. Returns
/// whether it closed the session.
async fn serve(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<bool, Failure> {
    const CLOSE: &str = "Close the session";
    let now = runner.now();
    let since = *runner.journal.serving_since.get_or_insert(now);
    let at_once = (runner.kind() == DrillKind::Shadow).then_some(Duration::ZERO);
    let close_after = runner.flags.close_after.or(at_once);
    let is_due = close_after.is_some_and(|time| now >= since.plus(millis(time)));
    // A shadow drill without `--close-after` has no closing time: it lasts as long as its tests.
    let is_timed = runner.flags.close_after.is_some();
    let is_closing = is_timed && is_due && is_adopted(session);
    if !is_closing {
        checks::start(runner, CheckStage::During, &session.centre);
    }
    let is_probed = Box::pin(probing.exercise_branch(runner)).await?;
    let awaits_check = !is_timed && checks::poll(runner).await;
    if !is_probed || !is_due || awaits_check || runner.has_done(CLOSE) {
        return Ok(false);
    }
    // A script's close is counted against its grant, on the main line.
    if !is_adopted(session) {
        runner.note("the early close waits for the primary: switch it on".to_owned());
        return Ok(false);
    }
    checks::stop(runner, "the close was due").await;
    probing.keep_branch_token()?;
    let (step, centre) = (runner.begin(CLOSE), session.centre.as_str());
    Operation::Close { centre }.perform(runner).await?;
    runner.end(step, true, "ahead of its closing time")?;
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

/// Returns the must-repeat items, or `None` once the rollover would be accepted.
async fn must_repeat(runner: &Runner<'_>) -> Result<Option<Vec<MustRepeat>>, Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let message = PreviewRolloverRequest {
        session: runner.session.clone(),
        page_size: 1,
        page_token: String::new(),
    };
    let request = node.request(message, None);
    let items = read_response(node.session().preview_rollover(request).await)?.must_repeat;
    if !items.is_empty() {
        return Ok(Some(items));
    }
    Operation::RollOver.validate(runner).await.map(|()| None)
}

/// Whether a person can still roll over before the leader does. On an always-open service, the
/// leader does so right after the close.
async fn has_time_to_decide(runner: &mut Runner<'_>) -> Result<bool, Failure> {
    let pending = runner.status().await?.and_then(|status| status.rollover);
    let soon = runner.now().plus(ROLLOVER_SOON_MS);
    Ok(pending.is_some_and(|it| {
        it.due_time
            .is_none_or(|due| wire::unix_ms(Some(&due)) > soon)
    }))
}

/// Stops the drill while must-repeat items are unanswered: its result depends on them.
async fn require_no_holds(runner: &Runner<'_>) -> Result<(), Failure> {
    let (id, node) = (
        &runner.session,
        Operator::connect(&runner.flags.connection).await?,
    );
    let evidence = fetch_evidence(&node, id).await?;
    let items = evidence.answered.into_iter();
    let held = items.filter(|item| item.answer() == Answer::Unspecified);
    let held: Vec<MustRepeat> = held.filter_map(|item| item.item).collect();
    if held.is_empty() {
        return match evidence.unlisted_count {
            0 => Ok(()),
            _ => require_unlisted_answered(&node, id).await,
        };
    }
    runner.output.note(&must_repeat_table(&held));
    let what = format!(
        "{id} removed access and was rolled over; the items above are on hold, and \
         a person must decide each item"
    );
    Err(unanswered_failure(what, &held).next(format!(
        "an operator runs tidemark session answer-holds {id} with --repeat ITEM, or --waive ITEM \
         --reason TEXT; then run this command again"
    )))
}

/// Covers the items beyond those that a session's evidence lists.
async fn require_unlisted_answered(node: &Operator, id: &str) -> Result<(), Failure> {
    let request = node.request(ListHoldsRequest::default(), None);
    let histories = read_response(node.session().list_holds(request).await)?.histories;
    let Some(history) = histories
        .iter()
        .find(|one| one.session == id && one.unanswered_count > 0)
    else {
        return Ok(());
    };
    let items = evidence::counted(history.unanswered_count, "must-repeat item");
    // One page is enough: the message has the full count.
    let message = ListHoldsRequest {
        session: id.to_owned(),
        ..ListHoldsRequest::default()
    };
    let page = read_response(node.session().list_holds(node.request(message, None)).await)?.items;
    let held = page.iter().filter(|one| !one.repeated);
    let held = held.filter_map(|one| one.item.as_ref());
    let what = format!("{id} has {items} on hold");
    Err(unanswered_failure(what, held).next(format!(
        "an operator runs tidemark session answer-holds {id} --list, and answers them; then run \
         this command again"
    )))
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
            Ok(Some(items)) if has_time_to_decide(runner).await? => {
                runner.output.note(&must_repeat_table(&items));
                let what = format!("{id} removed access, and a person must decide each item above");
                return Err(unanswered_failure(what, &items).next(format!(
                    "an operator runs tidemark session rollover {id} with --repeat ITEM or \
                     --waive ITEM, or after the automatic rollover tidemark session answer-holds \
                     {id}; then run this command again"
                )));
            }
            Ok(Some(_)) => Failure::pre_check("the automatic rollover is due, but has not run"),
            Err(failure) => failure,
        };
        let stage = poll(runner, centre).await?.map(|session| session.stage());
        if stage == Some(PlanStage::RolledOver) {
            return runner.end(step, true, "it was already done");
        }
        if failure.exit == Exit::Refused && !is_before_close(&failure) {
            return Err(failure);
        }
        last = Some(failure);
    }
    Err(timed_out("the rollover", last))
}

/// Whether the main line has yet to record the close, which it does a moment after the branch. It
/// may not even have the secondary's confirmation of the boundary, and then reports an opening.
fn is_before_close(failure: &Failure) -> bool {
    failure.is(ErrorReason::SessionNotClosed) || failure.is(ErrorReason::SessionOpening)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollover_waits_while_the_main_line_shows_the_session_as_opening_or_open() {
        for (reason, waits) in [
            ("SESSION_OPENING", true),
            ("SESSION_NOT_CLOSED", true),
            ("ABANDONED", false),
            ("NOT_GRANTED", false),
        ] {
            let failure = Failure::new(Exit::Refused, "no").with_reason(reason);
            assert_eq!(is_before_close(&failure), waits, "{reason}");
        }
    }
}
