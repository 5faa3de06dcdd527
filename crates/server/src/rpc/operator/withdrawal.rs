//! Tells an operator who changes the timetable which old windows the primary must stay out of.

use std::time::Duration;

use consensus::Line;
use domain::State;
use domain::schedule::calendar::{Calendar, Session};
use domain::schedule::session::withdrawn;

use crate::edge::Edge;

/// How long a response waits for a reachable secondary to give a window up.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

/// Returns the sessions that `new` withdraws, and that the secondary is not there to give up.
pub(super) async fn exposed(edge: &Edge, state: &State, new: &Calendar) -> Vec<Session> {
    let (node, now) = (edge.node(), edge.now(state));
    let mut exposed = withdrawn::exposed_by(state, new, now);
    if !exposed.is_empty() {
        let mut responded = node.monitor().poll_peers().await;
        responded.insert(node.id());
        exposed.retain(|old| {
            let nodes = || state.nodes_of(&old.centre);
            nodes().filter(|id| responded.contains(id)).count() <= nodes().count() / 2
                || node.unplanned().is_ordered(&old.id)
        });
    }
    exposed
}

/// Returns the windows that are still kept, after a short wait for the leader to release them.
pub(super) async fn still_kept(edge: &Edge, main: &Line) -> Vec<Session> {
    let kept = || -> Vec<Session> {
        let state = main.state();
        withdrawn::kept(&state)
            .map(|window| window.session.clone())
            .collect()
    };
    let mut applied = main.applied();
    let released = async { while !kept().is_empty() && applied.changed().await.is_ok() {} };
    let limit = RELEASE_WAIT + edge.node().monitor().longest_round_trip() * 2;
    let _still_kept = tokio::time::timeout(limit, released).await;
    kept()
}
