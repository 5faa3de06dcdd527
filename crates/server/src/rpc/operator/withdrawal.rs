//! Tells an operator who changes the timetable which old windows the primary must stay out of.

use std::time::Duration;

use consensus::Line;
use domain::State;
use domain::apply::rules::Rules;
use domain::schedule::calendar::{Calendar, Session};
use domain::schedule::session::withdrawn;

use crate::convert::status::Refusal;
use crate::edge::Edge;

/// How long a response waits for a reachable secondary to give a window up.
const RELEASE_WAIT: Duration = Duration::from_secs(2);

/// Returns the sessions that `new` withdraws, and that the secondary is not there to give up.
///
/// Older rules cannot keep a window, so they allow no such change.
pub(super) async fn check(
    edge: &Edge,
    state: &State,
    new: &Calendar,
) -> Result<Vec<Session>, Refusal> {
    let (node, now) = (edge.node(), edge.now(state));
    let mut exposed = withdrawn::exposed_by(state, new, now);
    if !exposed.is_empty() {
        let mut responded = node.monitor().poll_peers().await;
        responded.insert(node.id());
        exposed.retain(|old| {
            let nodes = || state.nodes_of(&old.centre);
            nodes().filter(|id| responded.contains(id)).count() <= nodes().count() / 2
                || node.unplanned().is_ordered(&old.id)
                || (!state.rules().keeps_withdrawn_windows()
                    && state.header().protection.degraded_since.is_some())
        });
    }
    if let Some(Session { id, centre, .. }) = exposed.first()
        && let Err(rejection) = state.rules().require(Rules::keeps_withdrawn_windows)
    {
        let message = format!(
            "{centre} could still open {id} at its old time, and would not learn of this change; \
             nothing was changed"
        );
        let next = format!(
            "restore contact with {centre}, and run the command again; once the session is due, \
             tidemark session abandon {id} can end it"
        );
        return Err(Refusal::rejected(rejection, now).explained(Some(message), next));
    }
    Ok(exposed)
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
