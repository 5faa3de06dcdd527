//! Opens a pausing session, with or without the primary.
//!
//! Nobody is served from the primary's stop until the branch opens. So a runner that starts early
//! prepares while the primary still serves, and has only the opening left when the window begins.

use std::convert::Infallible;
use std::time::Duration;

use domain::UnixMs;
use domain::drill::DrillKind;
use evidence::run::CheckStage;
use proto::ErrorReason;
use proto::operator::v1::{DeferResumeRequest, Session};

use super::grants::{self, WAIT_MS_MAX};
use super::operation::{Operation, change};
use super::probing::Probing;
use super::runner::Runner;
use super::session::{PRIMARY_LIMIT, poll, read, window};
use super::{checks, doctor};
use toolkit::args::Connection;
use toolkit::exit::{Exit, Failure};
use toolkit::operator::queries::WITHDRAWN;
use toolkit::operator::{Operator, write_response};
use toolkit::poll::{Poller, timed_out};
use toolkit::render::{Output, local_time};

/// The canaries are set up, and the prober starts, this long before the opening.
const PREPARE_MS: u64 = 120_000;
/// The pause between two attempts to open, during which people wait.
const OPEN_RETRY: Duration = Duration::from_millis(100);
/// The pause between two deferrals. One lasts 45 seconds.
const DEFER_INTERVAL: Duration = Duration::from_secs(15);
/// The pause before the session is due, and after a deferral that failed.
const DEFER_RETRY: Duration = Duration::from_secs(3);
/// The limit for one deferral. A primary that is switched off never responds.
const DEFER_LIMIT: Duration = Duration::from_secs(10);

/// When a runner prepares and opens.
#[derive(Debug, Clone, Copy)]
struct Schedule {
    prepare_at: UnixMs,
    open_at: UnixMs,
}

impl Schedule {
    /// For a session that the cluster would open now. No session is serving, so nobody loses
    /// anything by an opening ahead of its time.
    fn at_once(runner: &mut Runner<'_>, session: &Session) -> Self {
        let ((opens, _), now) = (window(session), runner.now());
        runner.journal.service_due = (now < opens).then_some(opens);
        Self {
            prepare_at: now,
            open_at: now,
        }
    }

    /// For a session whose opening was refused. Returns the refusal unless waiting will end it.
    async fn after_refusal(
        runner: &Runner<'_>,
        session: &Session,
        refusal: Failure,
    ) -> Result<Self, Failure> {
        let (id, (opens, closes)) = (&runner.session, window(session));
        let granted = if refusal.is(ErrorReason::EarlierSessionOpen) {
            Some(UnixMs(0))
        } else if refusal.is(ErrorReason::OutsideWindow) {
            grants::next_start(&runner.flags.connection, id).await?
        } else {
            None
        };
        let granted = granted.filter(|from| *from < closes).ok_or(refusal)?;
        let open_at = opens.max(granted);
        let time = local_time::format(open_at);
        if open_at.since(runner.now()) > WAIT_MS_MAX {
            let what = format!("{id} starts at {time}, in more than a day; nothing was changed");
            return Err(Failure::pre_check(what).next("run this command a few minutes before then"));
        }
        if runner.now() < open_at {
            runner.report(&format!(
                "{id} starts at {time}; waiting, and pausing nothing until then"
            ));
        }
        if opens <= granted {
            runner.report(
                "the grant begins too late to prepare ahead, which makes the outage longer",
            );
        }
        Ok(Self {
            prepare_at: granted.max(open_at.minus(PREPARE_MS)),
            open_at,
        })
    }
}

fn is_primary_on(failure: &Failure) -> bool {
    failure.is(ErrorReason::PrimaryAnswers)
}

/// Prepares the drill, waits for its time, and opens the session.
pub(super) async fn open(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<(), Failure> {
    if runner.flags.kind == DrillKind::PrimaryOff {
        return Box::pin(open_unplanned(runner, probing, session)).await;
    }
    let schedule = match Operation::Open.validate(runner).await {
        Ok(()) => Schedule::at_once(runner, session),
        Err(refusal) => Schedule::after_refusal(runner, session, refusal).await?,
    };
    Box::pin(prepare(runner, probing, schedule)).await?;
    let step = runner.begin("Open the session");
    until_accepted(runner, Operation::Open).await?;
    Operation::Open.perform(runner).await?;
    runner.end(step, true, "the main line is paused")?;
    Operation::Open.require_protected()
}

/// Checks the cluster and sets the canaries up. Returns when it is time to open.
async fn prepare(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    schedule: Schedule,
) -> Result<(), Failure> {
    // At once, so that an early start leaves time to fix what it finds.
    doctor::check(runner).await?;
    wait_until(runner, schedule.prepare_at).await?;
    probing.set_up(runner).await?;
    // A session that could open ahead of its time leaves the check the time until then.
    let due = runner.journal.service_due.unwrap_or_default();
    let due = due.max(schedule.open_at);
    if runner.now() < due {
        let primary = runner.primary.clone();
        checks::start(runner, CheckStage::Before, &primary);
    }
    if runner.now() < schedule.open_at {
        let time = local_time::format(schedule.open_at);
        runner.report(&format!("prepared; waiting until {time}"));
    }
    while checks::poll(runner).await && runner.now() < due {
        sleep_towards(runner, due).await?;
    }
    checks::stop(runner, "the opening was due").await;
    wait_until(runner, schedule.open_at).await
}

/// Waits for a time on the cluster's clock.
async fn wait_until(runner: &mut Runner<'_>, time: UnixMs) -> Result<(), Failure> {
    while runner.now() < time {
        sleep_towards(runner, time).await?;
    }
    Ok(())
}

/// Sleeps for one `--poll` and reads the cluster's clock, but returns by `time`.
async fn sleep_towards(runner: &mut Runner<'_>, time: UnixMs) -> Result<(), Failure> {
    let left = Duration::from_millis(time.since(runner.now()));
    tokio::time::sleep(left.min(runner.flags.poll)).await;
    // Near the end, a slow node must not delay the opening.
    let left = Duration::from_millis(time.since(runner.now()));
    if let Ok(status) = tokio::time::timeout(left, runner.status()).await {
        status?;
    }
    Ok(())
}

/// Waits out the moment between the end of the primary's session and the entry that closes it.
async fn until_accepted(runner: &Runner<'_>, open: Operation<'_>) -> Result<(), Failure> {
    let (mut poller, mut last) = (Poller::new(runner.flags.settle, OPEN_RETRY), None);
    while poller.tick().await {
        match open.validate(runner).await {
            Err(failure) if failure.is(ErrorReason::EarlierSessionOpen) => last = Some(failure),
            // An election at this moment must not cost the whole drill.
            Err(failure) if failure.exit == Exit::Unknown || failure.is(ErrorReason::NoLeader) => {
                last = Some(failure);
            }
            result => return result,
        }
    }
    Err(timed_out("the earlier session to end", last))
}

async fn open_unplanned(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<(), Failure> {
    let (flags, output, centre) = (runner.flags, runner.output, session.centre.as_str());
    let deferrals = Box::pin(defer_resume(&flags.connection, session, output));
    tokio::select! {
        result = Box::pin(until_primary_off(runner, probing, session)) => result?,
        never = deferrals, if flags.wait_for_off.is_some() => match never {},
    }
    let step = runner.begin("Open the session without the primary");
    let mut poller = runner.poller(flags.settle);
    while let Err(failure) = (Operation::OpenUnplanned { centre }).perform(runner).await {
        // The centre's nodes notice that the primary is off at slightly different times.
        let is_early = is_primary_on(&failure) || failure.is(ErrorReason::NotOpened);
        if !(is_early && flags.wait_for_off.is_some() && poller.tick().await) {
            return Err(failure);
        }
    }
    // A missed session has a plan too, which the cluster may report as already open.
    poll(runner, centre).await?;
    runner.end(step, true, &format!("{centre} starts the branch"))
}

/// The canary is set up on the main line, so it takes part only if the primary is still on.
async fn until_primary_off(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    session: &Session,
) -> Result<(), Failure> {
    let centre = session.centre.as_str();
    let open = Operation::OpenUnplanned { centre };
    let (schedule, is_off) = match open.validate(runner).await {
        Ok(()) => (Schedule::at_once(runner, session), true),
        Err(refusal) if is_primary_on(&refusal) => (Schedule::at_once(runner, session), false),
        Err(refusal) => (
            Schedule::after_refusal(runner, session, refusal).await?,
            false,
        ),
    };
    let Some(limit) = runner.flags.wait_for_off.filter(|_| !is_off) else {
        wait_until(runner, schedule.open_at).await?;
        return match until_accepted(runner, open).await {
            Ok(()) => probing.skip_set_up(runner, "the primary was already off"),
            Err(failure) if is_primary_on(&failure) => {
                Err(failure.next("switch the primary off first, or add --wait-for-off TIME"))
            }
            Err(failure) => Err(failure),
        };
    };
    let node = Operator::connect(&runner.flags.connection).await?;
    let settings = node
        .status()
        .await?
        .witness
        .and_then(|witness| witness.settings);
    if settings.is_some_and(|settings| settings.unattended) {
        let message = DeferResumeRequest {
            session: session.session.clone(),
            announce: true,
            ..Default::default()
        };
        node.submit(message, &change(false, None)).await?;
    }
    Box::pin(prepare(runner, probing, schedule)).await?;
    require_unchanged(runner, session).await?;
    if let Err(failure) = open.validate(runner).await
        && failure.exit == Exit::Refused
    {
        return Err(failure);
    }
    runner.report("switch the primary off now");
    // Side by side, so that asking a primary that is off delays no opening.
    tokio::select! {
        result = Box::pin(until_openable(runner, open, limit)) => result,
        failure = Box::pin(until_changed(runner, session)) => Err(failure),
    }
}

async fn until_openable(
    runner: &Runner<'_>,
    open: Operation<'_>,
    limit: Duration,
) -> Result<(), Failure> {
    let (mut poller, mut last) = (runner.poller(limit), None);
    while poller.tick().await {
        match until_accepted(runner, open).await {
            Err(failure) if failure.exit != Exit::Refused => last = Some(failure),
            result => return result,
        }
    }
    Err(timed_out("the primary to be off", last))
}

async fn until_changed(runner: &Runner<'_>, session: &Session) -> Failure {
    loop {
        tokio::time::sleep(DEFER_RETRY).await;
        if let Err(failure) = require_unchanged(runner, session).await {
            return failure;
        }
    }
}

/// Fails if the primary's timetable has changed the session. Switching it off would be a real outage.
async fn require_unchanged(runner: &Runner<'_>, session: &Session) -> Result<(), Failure> {
    let listed = Box::pin(read(runner, Some(&runner.primary)));
    let is_changed = match tokio::time::timeout(PRIMARY_LIMIT, listed).await {
        Ok(Ok(listed)) => {
            listed.ending == WITHDRAWN
                || (window(&listed), &listed.centre) != (window(session), &session.centre)
        }
        Ok(Err(failure)) => failure.is(ErrorReason::NoSuchSession),
        Err(_) => false,
    };
    if !is_changed {
        return Ok(());
    }
    let id = &runner.session;
    let what = format!("{id} was changed or deleted in the timetable; leave the primary on");
    Err(Failure::new(Exit::Refused, what).next("see tidemark session list, and grant it again"))
}

/// Keeps the stopped primary from resuming while the session is due. Runs until it is dropped.
async fn defer_resume(connection: &Connection, session: &Session, output: Output) -> Infallible {
    let mut has_warned = false;
    loop {
        let sent = tokio::time::timeout(DEFER_LIMIT, defer_if_due(connection, session)).await;
        let pause = match sent {
            Ok(Ok(true)) => DEFER_INTERVAL,
            Ok(Err(failure)) if failure.exit == Exit::Refused && !has_warned => {
                has_warned = true;
                let why = failure.what;
                output.note(&format!(
                    "the primary may resume before it is switched off: {why}"
                ));
                DEFER_RETRY
            }
            Ok(_) | Err(_) => DEFER_RETRY,
        };
        tokio::time::sleep(pause).await;
    }
}

/// Returns whether the session is due, and so was deferred.
async fn defer_if_due(connection: &Connection, session: &Session) -> Result<bool, Failure> {
    let node = Operator::connect(connection).await?;
    let (opens, _) = window(session);
    if node.now() < opens {
        return Ok(false);
    }
    let message = DeferResumeRequest {
        request_id: node.request_id(&change(false, None)).to_string(),
        session: session.session.clone(),
        validate_only: false,
        announce: false,
    };
    let request = node.request(message, None);
    write_response(node.session().defer_resume(request).await).map(|_| true)
}
