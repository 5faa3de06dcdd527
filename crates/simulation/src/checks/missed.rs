//! Checks a scheduled session at the secondary that nobody opens. The primary must resume service
//! once it can reach the secondary, but never while the session's branch serves.

use std::collections::BTreeSet;

use domain::SessionId;
use domain::schedule::session::{Ending, resume};

use crate::operator::{OperatorMode, served_session};
use crate::world::{Scenario, World};

const RESUMES_WITHIN_MS: u64 = 60_000;

/// Tracks the scheduled drills for which the primary stops serving.
#[derive(Default)]
pub(super) struct MissedWatch {
    /// The sessions whose branch has served on some node.
    served: BTreeSet<SessionId>,
    /// The time at which a session was first seen to be due but not opened, after all faults ended.
    unopened_since_ms: Option<u64>,
}

impl MissedWatch {
    /// # Errors
    /// The violated invariant.
    pub(super) fn check(&mut self, world: &World) -> Result<(), String> {
        let shared = &world.shared;
        let applies = shared
            .scenario()
            .is_some_and(Scenario::has_scheduled_drills);
        let Some(state) = applies.then(|| shared.latest()).flatten() else {
            return Ok(());
        };
        let nodes = shared.nodes();
        self.served
            .extend(nodes.values().filter_map(served_session));
        for session in &self.served {
            let ending = state.plan(session).and_then(|plan| plan.ending());
            if ending == Some(Ending::Missed) {
                return Err(format!(
                    "R18: both centres serve: {session} is recorded as missed, but its branch served"
                ));
            }
        }
        let faults_ended = shared.operators().mode == OperatorMode::Ending;
        let unopened = faults_ended.then(|| resume::unopened(&state, shared.time()));
        let Some(session) = unopened.flatten() else {
            self.unopened_since_ms = None;
            return Ok(());
        };
        let since_ms = *self.unopened_since_ms.get_or_insert(shared.now_ms());
        if shared.now_ms() > since_ms + RESUMES_WITHIN_MS {
            return Err(format!(
                "liveness: nobody opened {}, and the primary does not resume within {RESUMES_WITHIN_MS} ms",
                session.id
            ));
        }
        Ok(())
    }
}
