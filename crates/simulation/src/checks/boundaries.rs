//! Checks that a branch's genesis is never lost: a node can always fetch or rebuild it (I9).

use domain::SessionId;
use domain::schedule::session::Phase;

use crate::world::{World, all};

/// The time within which some node must have the genesis, once all nodes are running.
const GENESIS_MISSING_MS_MAX: u64 = 10_000;

/// The session whose genesis no node has, and the time at which that was first observed.
#[derive(Default)]
pub(super) struct GenesisWatch(Option<(SessionId, u64)>);

impl GenesisWatch {
    /// Checks that some node has the genesis, if all six are running.
    ///
    /// # Errors
    /// If the genesis has been missing for too long.
    pub(super) fn check(&mut self, world: &World) -> Result<(), String> {
        let now = world.shared.now_ms();
        let Some(session) = session_without_genesis(world) else {
            self.0 = None;
            return Ok(());
        };
        match &self.0 {
            Some((known, since)) if *known == session => {
                if now > since + GENESIS_MISSING_MS_MAX {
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

fn session_without_genesis(world: &World) -> Option<SessionId> {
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
        || world.shared.operators().refused.contains(session)
        || nodes.values().any(|node| {
            node.branch().is_some() || node.branches().verified().contains_key(session)
        });
    (!is_known).then(|| session.clone())
}
