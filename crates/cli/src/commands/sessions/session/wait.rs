//! `session show --wait-for`: polls a session until it reaches a stage, or no longer can.

use std::time::Duration;

use proto::operator::v1::{PlanStage, Session, SessionEntry};

use super::args::{AwaitedStage, Show};
use super::show::read;
use crate::exit::{Exit, Failure};
use crate::poll::timed_out;
use crate::render::sessions::stage_text;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Where a session stands, relative to the awaited stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitProgress {
    Pending,
    Reached,
    Ended,
}

fn progress(awaited: AwaitedStage, session: &Session) -> WaitProgress {
    let stage = session.stage();
    let is_final = matches!(stage, PlanStage::RolledOver | PlanStage::Abandoned);
    let is_over = is_final || stage == PlanStage::Closed;
    let (is_reached, has_ended) = match awaited {
        AwaitedStage::Open => (stage == PlanStage::Open, is_over),
        AwaitedStage::Serving => (session.serving && !is_over, is_over),
        // An automatic rollover can follow the close between two polls.
        AwaitedStage::Closed => (is_over && stage != PlanStage::Abandoned, is_final),
        AwaitedStage::RolledOver => (stage == PlanStage::RolledOver, is_final),
        AwaitedStage::Abandoned => (stage == PlanStage::Abandoned, is_final),
    };
    if is_reached {
        WaitProgress::Reached
    } else if has_ended {
        WaitProgress::Ended
    } else {
        WaitProgress::Pending
    }
}

/// Waits for at most `--within`. Returns the last state that it read, and the result of the wait.
pub(super) async fn until(
    flags: &Show,
    awaited: AwaitedStage,
) -> (Option<SessionEntry>, Result<(), Failure>) {
    let (id, word) = (&flags.session, awaited.word());
    let mut latest: Option<SessionEntry> = None;
    let mut last_error: Option<Failure> = None;
    let polling = async {
        loop {
            match Box::pin(read(flags)).await {
                Ok(entry) => {
                    let session = entry.session.clone().unwrap_or_default();
                    latest = Some(entry);
                    last_error = None;
                    match progress(awaited, &session) {
                        WaitProgress::Pending => {}
                        WaitProgress::Reached => return Ok(()),
                        WaitProgress::Ended => return Err(ended(&session, word)),
                    }
                }
                // Nodes restart and fail over during a drill. A wrong id or profile stays wrong.
                Err(failure)
                    if latest.is_some()
                        || failure.reason.as_deref() == Some(toolkit::exit::UNREACHABLE) =>
                {
                    last_error = Some(failure);
                }
                Err(failure) => return Err(failure),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // The limit also cuts off a call to a node that hangs.
    let waited = tokio::time::timeout(flags.within, Box::pin(polling)).await;
    let result = match waited {
        Ok(result) => result,
        Err(_elapsed) => Err(timed_out(&format!("{id} to be {word}"), last_error)),
    };
    (latest, result)
}

fn ended(session: &Session, awaited: &str) -> Failure {
    let (id, stage) = (&session.session, stage_text(session));
    let what = format!("{id} is {stage}, so it will not be {awaited}");
    Failure::new(Exit::Refused, what)
        .with_reason("SESSION_ENDED")
        .next("tidemark session list")
}

#[cfg(test)]
mod tests {
    use super::AwaitedStage as Awaited;
    use super::WaitProgress::{Ended, Pending, Reached};
    use super::*;

    #[test]
    fn a_wait_ends_when_the_stage_is_reached_or_out_of_reach() {
        for (awaited, stage, serving, expected) in [
            (Awaited::Open, PlanStage::Opening, false, Pending),
            (Awaited::Open, PlanStage::Open, false, Reached),
            (Awaited::Serving, PlanStage::Open, false, Pending),
            (Awaited::Serving, PlanStage::Open, true, Reached),
            (Awaited::Serving, PlanStage::Closed, true, Ended),
            (Awaited::Closed, PlanStage::RolledOver, false, Reached),
            (Awaited::Closed, PlanStage::Abandoned, false, Ended),
            (Awaited::RolledOver, PlanStage::Closed, false, Pending),
            (Awaited::Abandoned, PlanStage::RolledOver, false, Ended),
        ] {
            let session = Session {
                stage: stage.into(),
                serving,
                ..Session::default()
            };
            let found = progress(awaited, &session);
            assert_eq!(found, expected, "{awaited:?} at {stage:?}");
        }
    }
}
