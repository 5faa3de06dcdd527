//! Keeps the state at each boundary: when the main line applies the entry that opens a session,
//! this node takes an O(1) clone and writes it to a genesis file in the background. Until the
//! file is durable, the store keeps what rebuilding that state needs (replication.md, Opening).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use domain::apply::outcome;
use domain::schedule::session::{self, Phase};
use domain::state::State;
use domain::{Command, LogId, SessionId};
use tokio::sync::mpsc;

use crate::cluster::{Error, Node, blocking};
use crate::replication::Shared;
use crate::replication::machine::Hook;

/// How often the plan is checked while a genesis waits to be written.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The time allowed for a branch's first election.
const FIRST_ELECTION_TIME: Duration = Duration::from_millis(500);
/// The longest delay before a genesis is written, so that an absent node cannot block the write.
const WRITE_AFTER_MAX: Duration = Duration::from_secs(5);

/// The state right after a boundary entry was applied.
pub(crate) struct AppliedBoundary {
    session: SessionId,
    at: LogId,
    state: State,
}

/// Sends applied boundaries from the main line's state machine to the genesis writer.
pub(crate) type Sender = mpsc::UnboundedSender<AppliedBoundary>;

/// Creates the channel to the genesis writer. It is unbounded because the state machine must not
/// wait, and it gets only one message per opened session.
pub(crate) fn channel() -> (Sender, mpsc::UnboundedReceiver<AppliedBoundary>) {
    mpsc::unbounded_channel()
}

/// Returns an apply hook that keeps the digests at session entries, and captures each boundary.
pub(crate) fn hook(boundaries: Sender, line: Arc<OnceLock<Arc<Shared>>>) -> Hook {
    Arc::new(move |at, envelope, outcome, state| {
        let (Command::Session(command), Some(line)) = (&envelope.command, line.get()) else {
            return;
        };
        if !matches!(outcome.result, outcome::Result::Done(_)) {
            return;
        }
        line.keep_digests(at);
        let session::Command::Open { session } = command else {
            return;
        };
        let is_boundary = state
            .plan(session)
            .and_then(|plan| plan.boundary)
            .is_some_and(|boundary| boundary.at == at);
        if is_boundary {
            // Pin before a snapshot or a purge can remove the boundary. Both wait until the pin is
            // durable.
            drop(line.pin(at));
            // Fails only while the node stops. The next start rebuilds the state from the log.
            let _gone = boundaries.send(AppliedBoundary {
                session: session.clone(),
                at,
                state: state.clone(),
            });
        }
    })
}

/// Background task that writes the genesis files.
pub(crate) async fn run_genesis_writer(
    node: Node,
    mut passed: mpsc::UnboundedReceiver<AppliedBoundary>,
) {
    node.branches().find_geneses().await;
    if let Err(error) = recover_pinned(&node).await {
        tracing::error!(%error, "cannot rebuild a genesis locally; it will be fetched from a peer");
    }
    while let Some(boundary) = passed.recv().await {
        if needs_genesis(&node, &boundary.session) {
            node.branches().cache_boundary_state(
                &boundary.session,
                boundary.at,
                boundary.state.clone(),
            );
            // Write the file after the session has opened. Until then, the branch starts from the
            // state in memory, and the pin keeps that state recoverable.
            wait_for_the_branch(&node, &boundary.session).await;
        }
        if let Err(error) = write(&node, &boundary).await {
            // The pin stays, so the next start retries.
            tracing::error!(session = %boundary.session, %error, "cannot write a genesis");
        }
    }
}

/// Waits until the branch is open, for at most `WRITE_AFTER_MAX`.
async fn wait_for_the_branch(node: &Node, session: &SessionId) {
    let opening = || {
        let state = node.main().state();
        state.plan(session).map(|plan| plan.phase) == Some(Phase::Opening)
    };
    let begun = async {
        while opening() {
            tokio::time::sleep(POLL_EVERY).await;
        }
        // Leave time for the branch's first entries, which follow its confirmation.
        tokio::time::sleep(FIRST_ELECTION_TIME).await;
    };
    let _late = tokio::time::timeout(WRITE_AFTER_MAX, begun).await;
}

async fn write(node: &Node, boundary: &AppliedBoundary) -> Result<(), Error> {
    if needs_genesis(node, &boundary.session) {
        node.branches()
            .fork(&boundary.session, boundary.at, &boundary.state)
            .await?;
    }
    release(node, boundary.at).await
}

/// Crash recovery: writes the genesis of each pinned boundary that has no file yet.
async fn recover_pinned(node: &Node) -> Result<(), Error> {
    let shared = Arc::clone(&node.main().inner.shared);
    for pin in shared.log().pins() {
        let state = shared.state();
        let plan = state
            .plans()
            .find(|plan| plan.boundary.is_some_and(|b| b.at == pin.boundary));
        // Without a plan, the entry has not been reapplied yet. The hook will see it then.
        let Some(session) = plan.map(|plan| plan.session.id.clone()) else {
            continue;
        };
        if needs_genesis(node, &session) && !node.branches().has_written(&session, pin.boundary) {
            let rebuilding = Arc::clone(&shared);
            let at = pin.boundary;
            rebuilding.log().barrier().await?;
            let state = blocking(move || Ok(rebuilding.rebuild(at)?)).await?;
            node.branches().fork(&session, at, &state).await?;
        }
        release(node, pin.boundary).await?;
    }
    Ok(())
}

async fn release(node: &Node, at: LogId) -> Result<(), Error> {
    Ok(node.main().inner.shared.release(at).await?)
}

/// Whether this boundary's genesis is still needed. It is not for a session that has ended (a
/// restart reapplies old entries), unless its evidence is outstanding. An unplanned session has its
/// own boundary.
fn needs_genesis(node: &Node, session: &SessionId) -> bool {
    if node.order_store().order(session).is_some() {
        return false;
    }
    let state = node.main().state();
    let plan = state.plan(session);
    if plan.is_some_and(|plan| plan.awaits_evidence(&state)) {
        return true;
    }
    match plan.map(|plan| plan.phase) {
        Some(Phase::RolledOver | Phase::Abandoned) => false,
        Some(Phase::Opening | Phase::Open | Phase::Closed) | None => true,
    }
}
