//! Suspends accounts whose leaving date is over. It runs on the main line's leader.

use std::time::Duration;

use consensus::Proposal;
use domain::apply::outcome;
use domain::directory::account::{self, leaving};
use domain::{Actor, Command};

use crate::edge::Edge;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A rejected entry leaves an audit record, so it is not repeated at once.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn run(edge: Edge) {
    let poll = async {
        loop {
            tokio::time::sleep(suspend_due(&edge).await).await;
        }
    };
    tokio::select! {
        () = poll => {}
        () = edge.stopped() => {}
    }
}

/// Proposes one entry if anybody is due. Returns the time to wait afterwards.
async fn suspend_due(edge: &Edge) -> Duration {
    let line = edge.node().main();
    let state = line.state();
    if !line.is_leader() || leaving::due(&state, edge.now(&state)).next().is_none() {
        return POLL_INTERVAL;
    }
    let proposed = line.propose(Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command: Command::Account(account::Command::SuspendLeavers),
        address: None,
    });
    match proposed.await.map(|outcome| outcome.result) {
        Ok(outcome::Result::Rejected(rejection)) => {
            tracing::warn!(reason = rejection.code(), "leavers are not suspended yet");
            RETRY_INTERVAL
        }
        Ok(_) => POLL_INTERVAL,
        Err(error) => {
            tracing::debug!(%error, "leavers are not suspended yet");
            POLL_INTERVAL
        }
    }
}
