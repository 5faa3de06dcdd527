//! The shadow drill: a branch at the secondary, proved and discarded while the primary serves.
//!
//! A timer starts each one under a new id, so nobody resumes one that failed. A failure after the
//! opening therefore cancels the branch, and still ends with evidence and a recorded result.

use std::path::Path;
use std::time::Duration;

use domain::UnixMs;
use domain::schedule::session::shadow::{DURATION_MS, ID_PREFIX};
use evidence::run::CheckStage;
use proto::operator::v1::PlanStage;

use super::args::Start;
use super::evidence::record_refusal;
use super::journal::Folder;
use super::operation::Operation;
use super::probing::{self, Probing};
use super::runner::Runner;
use super::{addresses, checks, doctor, proofs, session};
use crate::canary::DrillPortal;
use crate::millis;
use toolkit::exit::{Exit, Failure};
use toolkit::operator::Operator;
use toolkit::operator::queries::entries;
use toolkit::poll::timed_out;
use toolkit::render::local_time;

/// The number of steps, each within `--settle`, that run before the close.
const STEPS_WHILE_OPEN: u32 = 5;
/// The pause between two checks for a cancellation.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

const OPEN: &str = "Open the shadow branch";

/// Locks the work folder. The id is the given one, else that of the folder's drill, else a new one.
pub(super) async fn folder_and_id(flags: &Start) -> Result<(Folder, String), Failure> {
    if flags.wait_for_off.is_some() {
        return Err(Failure::usage("--wait-for-off needs --kind primary-off"));
    }
    if flags
        .close_after
        .is_some_and(|time| millis(time) > *DURATION_MS.end())
    {
        return Err(Failure::usage("a shadow drill lasts at most 12 hours"));
    }
    if (flags.session.as_ref()).is_some_and(|id| !id.starts_with(ID_PREFIX)) {
        let what = format!("a shadow drill's id starts with \"{ID_PREFIX}\"");
        return Err(Failure::usage(what).next("leave out SESSION, and it makes one"));
    }
    let now = Operator::connect(&flags.connection).await?.now();
    let id = flags
        .session
        .clone()
        .unwrap_or_else(|| new_id(ID_PREFIX, now));
    let folder = Folder::lock(flags.dir.as_deref().unwrap_or(Path::new(&id)))?;
    let earlier = folder.load()?.and_then(|journal| journal.shadow_session);
    let earlier = earlier.filter(|_| flags.session.is_none());
    Ok((folder, earlier.unwrap_or(id)))
}

/// An id with the cluster's local time, such as `shadow-2030-06-08-031500`.
pub(super) fn new_id(prefix: &str, now: UnixMs) -> String {
    let time = local_time::format(now).replace(':', "").replace(' ', "-");
    let time: String = time.chars().take("2030-06-08-031500".len()).collect();
    format!("{prefix}{time}")
}

/// Runs the phases that are left.
pub(super) async fn run(runner: &mut Runner<'_>, probing: &mut Probing) -> Result<(), Failure> {
    if runner.was_cut_short() {
        return Ok(());
    }
    let (flags, id) = (runner.flags, runner.session.clone());
    let portal = flags.via.as_ref();
    let portal = portal.map(|url| DrillPortal::new(url, flags.via_ca.as_deref()));
    let portal = portal.transpose()?;
    probing.resume(runner)?;
    let centre = match centre_if_opened(runner).await? {
        Some(_) if runner.journal.record.steps.is_empty() => {
            let what = format!("{id} was started in another folder; nothing was changed");
            return Err(Failure::pre_check(what).next("resume it with --dir FOLDER"));
        }
        Some(centre) => centre,
        None => match Box::pin(open(runner, probing)).await {
            Ok(centre) => centre,
            Err(failure) => {
                // Without a branch there is nothing to resume, and a later run sets up again.
                if failure.exit != Exit::Unknown && !runner.has_done(OPEN) {
                    Box::pin(record_refusal(runner, &failure)).await;
                    probing::undo_set_up(runner)?;
                }
                return Err(failure);
            }
        },
    };
    let result = tokio::select! {
        result = Box::pin(prove(runner, probing, &centre, portal.as_ref())) => result,
        cancelled = Box::pin(until_cancelled(flags, &id)) => Err(cancelled),
    };
    match result {
        Err(failure) if !matches!(failure.exit, Exit::Mismatch | Exit::Unknown) => {
            Box::pin(give_up(runner, failure)).await
        }
        result => result,
    }
}

/// The centre of the drill's branch, if the drill has been opened.
async fn centre_if_opened(runner: &Runner<'_>) -> Result<Option<String>, Failure> {
    let node = Operator::connect(&runner.flags.connection).await?;
    let sessions = entries(&node).await?.into_iter();
    let mut sessions = sessions.filter_map(|entry| entry.session);
    let own = sessions.find(|session| session.session == runner.session);
    Ok(own.map(|session| session.centre))
}

/// The branch closes by itself after this time, should the runner die.
fn duration_ms(flags: &Start) -> u64 {
    let wanted = flags.close_after.unwrap_or_default();
    let steps = flags.settle.saturating_mul(STEPS_WHILE_OPEN);
    let check = flags.check.as_ref().map(|_| flags.check_timeout);
    // People's ID tokens last until this time and cannot be revoked, so the proofs get no reserve.
    let duration = match flags.with_participants {
        true => wanted,
        false => wanted.max(steps.saturating_add(check.unwrap_or_default())),
    };
    millis(duration).clamp(*DURATION_MS.start(), *DURATION_MS.end())
}

/// Returns the centre of the branch.
async fn open(runner: &mut Runner<'_>, probing: &mut Probing) -> Result<String, Failure> {
    let flags = runner.flags;
    let open = Operation::OpenShadow {
        duration_ms: duration_ms(flags),
        with_participants: flags.with_participants,
    };
    // Before the canaries are reset, because another drill may be using them.
    open.validate(runner).await?;
    doctor::check(runner).await?;
    Box::pin(addresses::check(runner)).await?;
    probing.set_up(runner).await?;
    Box::pin(checks::run_at_primary(runner, CheckStage::Before)).await;
    probing.before_shadow(runner).await?;
    let step = runner.begin(OPEN);
    open.perform(runner).await?;
    let detail = format!("{} runs beside the main line", runner.session);
    runner.end(step, true, &detail)?;
    let (mut poller, mut last) = (runner.poller(flags.settle), None);
    while poller.tick().await {
        match centre_if_opened(runner).await {
            Ok(Some(centre)) => return Ok(centre),
            result => last = result.err(),
        }
    }
    Err(timed_out(&format!("{} to open", runner.session), last))
}

/// Runs the proofs. Returns early, with the branch open, if it does not start at the boundary.
async fn prove(
    runner: &mut Runner<'_>,
    probing: &mut Probing,
    centre: &str,
    portal: Option<&DrillPortal>,
) -> Result<(), Failure> {
    if !proofs::boundary(runner, centre).await? {
        return Ok(());
    }
    // The readiness proof is the last step that needs the branch.
    if !runner.has_done(proofs::READINESS) {
        if until_serving(runner, centre).await? {
            Box::pin(probing.exercise_shadow(runner, centre, portal)).await?;
            proofs::readiness(runner, centre).await?;
        } else {
            let step = runner.begin("Run the checks that need the branch");
            runner.end(step, false, "the branch closed before they had run")?;
        }
    }
    Box::pin(session::close_and_roll_over(runner, probing, centre)).await?;
    probing.after_shadow(runner).await?;
    Box::pin(proofs::main_line(runner)).await?;
    proofs::branch_files(runner).await?;
    Box::pin(checks::run_at_primary(runner, CheckStage::After)).await;
    Ok(())
}

/// Waits until the branch serves. Returns false if it has closed instead.
async fn until_serving(runner: &mut Runner<'_>, centre: &str) -> Result<bool, Failure> {
    let mut poller = runner.poller(runner.flags.settle);
    while poller.tick().await {
        let Some(found) = session::poll(runner, centre).await? else {
            continue;
        };
        if matches!(found.stage(), PlanStage::Closed | PlanStage::RolledOver) {
            return Ok(false);
        }
        if found.serving {
            let now = runner.now();
            runner.journal.serving_since.get_or_insert(now);
            return Ok(true);
        }
    }
    Err(timed_out(&format!("{centre} to serve the branch"), None))
}

/// Returns once the drill is cancelled, so that no step waits for a branch that is gone.
async fn until_cancelled(flags: &Start, id: &str) -> Failure {
    loop {
        match session::read_by_id(&flags.connection, id, None).await {
            Err(failure) if failure.exit == Exit::Refused => return failure,
            Ok(_) | Err(_) => tokio::time::sleep(WATCH_INTERVAL).await,
        }
    }
}

/// Records why the drill cannot go on, and frees the secondary for the next one.
async fn give_up(runner: &mut Runner<'_>, failure: Failure) -> Result<(), Failure> {
    let cause = match session::read(runner, None).await {
        // The step that failed may only have seen an effect of the cancellation.
        Err(cancelled) if cancelled.exit == Exit::Refused => cancelled,
        // Without the cluster there is no evidence either, so the drill stays resumable.
        Err(_) => return Err(failure),
        Ok(found) if found.stage() == PlanStage::RolledOver => failure,
        Ok(_) => {
            let reason = "the drill failed, and its runner cancelled it";
            let cancel = Operation::CancelShadow { reason };
            if let Err(refusal) = cancel.perform(runner).await {
                runner.note(format!(
                    "the branch stays until it closes by itself: {}",
                    refusal.what
                ));
            }
            failure
        }
    };
    runner.cut_short(&cause.what)?;
    probing::clean_up(runner)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        flags: Start,
    }

    #[test]
    fn a_drill_with_participants_is_planned_to_close_at_close_after() {
        let planned = |flags: &str| {
            let line = format!("start --profile p --kind shadow {flags}");
            let parsed = CommandLine::try_parse_from(line.split(' '));
            duration_ms(&parsed.unwrap().flags)
        };
        assert_eq!(planned("--close-after 90s --with-participants"), 90_000);
        assert_eq!(planned("--close-after 90s"), 600_000);
    }
}
