//! Checks that a session that has begun to open finishes opening, once all faults have ended.

use domain::SessionId;

use crate::operator::{OperatorMode, must_open};
use crate::world::World;

const OPENS_WITHIN_MS: u64 = 60_000;

/// The session that is due to open, and the time at which that was first observed.
#[derive(Default)]
pub(super) struct OpeningWatch(Option<(SessionId, u64)>);

impl OpeningWatch {
    /// Fails if the same session has been due to open for too long.
    pub(super) fn check(&mut self, world: &World) -> Result<(), String> {
        let shared = &world.shared;
        let faults_ended = shared.operators().mode == OperatorMode::Ending;
        let due = faults_ended
            .then(|| shared.latest())
            .flatten()
            .and_then(|state| {
                let plan = state.plan(state.active_branch()?)?;
                must_open(shared, &state, plan).then(|| plan.session.id.clone())
            });
        match (&self.0, due) {
            (Some((session, since)), Some(due)) if *session == due => {
                if shared.now_ms() > since + OPENS_WITHIN_MS {
                    return Err(format!(
                        "liveness: {session} does not open within {OPENS_WITHIN_MS} ms"
                    ));
                }
            }
            (_, due) => self.0 = due.map(|session| (session, shared.now_ms())),
        }
        Ok(())
    }
}
