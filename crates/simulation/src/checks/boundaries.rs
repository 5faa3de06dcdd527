//! That what a session began with is never lost: whoever forgot it can have it from somebody, or
//! rebuilds it (I9).

use domain::SessionId;
use domain::schedule::session::Phase;

use crate::world::{World, all};

/// How long after everybody runs somebody has the state at the boundary at the latest.
const FOUND_MS_MAX: u64 = 10_000;

/// The session whose state at the boundary nobody has, and since when.
#[derive(Default)]
pub(super) struct Boundaries(Option<(SessionId, u64)>);

impl Boundaries {
    /// Looks whether somebody has it, once all six run.
    ///
    /// # Errors
    /// What is lost.
    pub(super) fn look(&mut self, world: &World) -> Result<(), String> {
        let now = world.shared.now_ms();
        let Some(session) = without_beginning(world) else {
            self.0 = None;
            return Ok(());
        };
        match &self.0 {
            Some((known, since)) if *known == session => {
                if now > since + FOUND_MS_MAX {
                    return Err(format!(
                        "I9: {session} is open, and nobody has the state at its boundary"
                    ));
                }
            }
            Some(_) | None => self.0 = Some((session, now)),
        }
        Ok(())
    }
}

fn without_beginning(world: &World) -> Option<SessionId> {
    let nodes = world.shared.nodes();
    let state = world
        .shared
        .latest()
        .filter(|state| state.founding().is_some())?;
    let plan = state.plans().find(|plan| {
        let boundary = plan.boundary.filter(|boundary| boundary.digest.is_some());
        matches!(plan.phase, Phase::Open | Phase::Closed)
            && boundary.is_some_and(|boundary| boundary.epoch == state.header().epoch)
    })?;
    let session = &plan.session.id;
    let is_known = nodes.len() < all().count()
        || world.shared.desk().refused.contains(session)
        || nodes.values().any(|node| {
            node.branch().is_some() || node.branches().verified().contains_key(session)
        });
    (!is_known).then(|| session.clone())
}
