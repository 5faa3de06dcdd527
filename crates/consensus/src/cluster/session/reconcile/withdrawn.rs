//! The leader releases the old windows of changed sessions (replication.md, "A withdrawn session").

use domain::schedule::session::Command;
use domain::schedule::session::withdrawn::{self, ReleaseGrounds, WithdrawnWindow};
use domain::{NodeId, State, UnixMs};
use futures::StreamExt;

use super::main_line::{HOLDS_WAIT_MS, leading_at};
use super::step::step;
use crate::cluster::{Error, Node};
use crate::replication::Line;

/// Releases each window that is over. This needs nobody else, so it has a loop of its own.
pub(super) async fn release_passed(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    let Some(now) = leading_at(node, &main, &state) else {
        return Ok(());
    };
    let passed = withdrawn::windows(&state).find(|window| has_passed(&state, window, now));
    match passed {
        Some(window) => release(node, &main, window, ReleaseGrounds::Passed).await,
        None => Ok(()),
    }
}

fn has_passed(state: &State, window: &WithdrawnWindow, now: UnixMs) -> bool {
    // The rollover of a known branch releases the window too, and holds the branch's removals first.
    let is_known = state.active_branch() == Some(&window.session.id);
    let wait_ms = if is_known { HOLDS_WAIT_MS } else { 0 };
    window.release.is_none() && window.session.closes.plus(wait_ms) <= now
}

/// Gets the secondary's promises, or the witness's grant, for each window whose outcome is unknown.
pub(super) async fn settle(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    if leading_at(node, &main, &state).is_none() {
        return Ok(());
    }
    let mut result = Ok(());
    for window in withdrawn::windows(&state).filter(|window| !window.is_settled) {
        result = result.and(match grounds(node, &state, window).await {
            Some(grounds) => release(node, &main, window, grounds).await,
            None => Err(Error::TooFewNodes(format!(
                "too few nodes of {} have promised not to open {} at its old time",
                window.session.centre, window.session.id
            ))),
        });
    }
    result
}

async fn grounds(node: &Node, state: &State, window: &WithdrawnWindow) -> Option<ReleaseGrounds> {
    let (id, revision) = (&window.session.id, window.revision);
    let voters = state.nodes_of(&window.session.centre);
    let reachable = voters.filter(|voter| node.monitor().is_reachable(*voter));
    let reachable: Vec<NodeId> = reachable.collect();
    if window.is_settled_by(state, &reachable) {
        let (mut promises, mut promised) = (
            node.evidence().refusals(id, revision, reachable),
            Vec::new(),
        );
        while !window.is_settled_by(state, &promised)
            && let Some(voter) = promises.next().await
        {
            promised.push(voter);
        }
        if window.is_settled_by(state, &promised) {
            return Some(ReleaseGrounds::Promised(promised));
        }
    }
    window.arbiter(state)?;
    let reserved = node.witness().reserve_window(state, id, revision).await;
    reserved.ok().map(ReleaseGrounds::Reserved)
}

async fn release(
    node: &Node,
    main: &Line,
    window: &WithdrawnWindow,
    grounds: ReleaseGrounds,
) -> Result<(), Error> {
    let command = Command::ReleaseWindow {
        session: window.session.id.clone(),
        revision: window.revision,
        grounds,
    };
    step(node, main, command).await
}
