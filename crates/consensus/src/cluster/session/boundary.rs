//! Saves the state at each boundary. When the main line applies the entry that opens a session,
//! this node takes an O(1) clone and writes it to a genesis file in the background. Until the file
//! is durable, a pin keeps the snapshot and log entries that can rebuild it (replication.md,
//! Opening).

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

/// How often the node checks whether the session has opened, so that it can write the genesis file.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The time allowed for a branch's first election.
const FIRST_ELECTION_TIME: Duration = Duration::from_millis(500);
/// The longest wait for the session to open before the genesis file is written anyway. An absent
/// node could otherwise delay the write for ever.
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

/// Returns a hook that runs after each applied entry. It keeps the digests after every session
/// command, and sends the state at each boundary to the genesis writer.
pub(crate) fn hook(boundaries: Sender, line: Arc<OnceLock<Arc<Shared>>>) -> Hook {
    Arc::new(move |at, envelope, outcome, state| {
        let (Command::Session(command), Some(line)) = (&envelope.command, line.get()) else {
            return;
        };
        if !matches!(outcome.result, outcome::Result::Done(_)) {
            return;
        }
        line.keep_digests(at);
        let (session::Command::Open { session } | session::Command::OpenShadow { session, .. }) =
            command
        else {
            return;
        };
        let is_boundary = state
            .plan(session)
            .and_then(|plan| plan.boundary)
            .is_some_and(|boundary| boundary.at == at);
        if is_boundary {
            // Keep (pin) the snapshot and entries that rebuild this state. New snapshots and log
            // purges wait until the pin is durable.
            drop(line.pin(at));
            // Sending fails only while the node is stopping. The next start rebuilds the state from
            // the log.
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
            // state in memory, and the retained log can rebuild that state after a crash.
            wait_for_the_branch(&node, &boundary.session).await;
        }
        if let Err(error) = write(&node, &boundary).await {
            // The log entries that rebuild this genesis are still kept, so the next start retries.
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
        // The branch still has to elect a leader and write its first entries, so leave time for
        // that.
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

/// Crash recovery: rebuilds and writes each genesis whose log entries were kept (pinned), but whose
/// file is missing.
async fn recover_pinned(node: &Node) -> Result<(), Error> {
    let shared = Arc::clone(&node.main().inner.shared);
    for pin in shared.log().pins() {
        let state = shared.state();
        let plan = state
            .plans()
            .find(|plan| plan.boundary.is_some_and(|b| b.at == pin.boundary));
        // If no session has this boundary, its entry has not been reapplied since the restart.
        // `hook` will handle it then.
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

/// Whether the genesis at this boundary is still needed. A restart reapplies old boundaries, and an
/// ended session needs no genesis unless its evidence is outstanding. A session that was opened
/// without the primary has a different genesis.
fn needs_genesis(node: &Node, session: &SessionId) -> bool {
    if node.order_store().order(session).is_some() {
        return false;
    }
    let state = node.main().state();
    let plan = state.plan(session);
    // During a shadow drill the primary goes on serving logins, so it must not spend time on a
    // genesis.
    if plan.is_some_and(|plan| plan.shadow.is_some() && !node.is_at(&plan.session.centre)) {
        return false;
    }
    if plan.is_some_and(|plan| plan.awaits_evidence(&state)) {
        return true;
    }
    match plan.map(|plan| plan.phase) {
        Some(Phase::RolledOver | Phase::Abandoned) => false,
        Some(Phase::Opening | Phase::Open | Phase::Closed) | None => true,
    }
}
