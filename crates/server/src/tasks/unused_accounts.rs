//! The daily pass over all accounts, which warns and suspends the unused ones. It runs on the main
//! line's leader.
//!
//! The pass reads a copy of the state on a thread of its own, so it holds no lock. Its log entries
//! are small, and it proposes one at a time, so that logins come between them.

use std::sync::Arc;
use std::time::Duration;

use consensus::Proposal;
use domain::apply::outcome;
use domain::directory::account::unused::{self, UnusedRule};
use domain::schedule::calendar::Day;
use domain::{Actor, Command, Rejection, State};

use crate::edge::Edge;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A failed pass reads every account again, and may leave an audit record.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const PAUSE_BETWEEN_ENTRIES: Duration = Duration::from_millis(10);

/// The inputs of a pass. A new one is due when any of them changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Occasion {
    day: Day,
    limit: u32,
    warning_generation: u64,
}

impl Occasion {
    /// Returns `None` unless this node leads, and the policy has a limit.
    fn now(edge: &Edge, state: &State) -> Option<Self> {
        let limit = state.policy().suspend_unused_days?;
        edge.node().main().is_leader().then_some(Self {
            day: state.calendar().zone.day_of(edge.now(state))?,
            limit,
            warning_generation: state.header().warning_generation,
        })
    }
}

pub(crate) async fn run(edge: Edge) {
    tokio::select! {
        () = poll(&edge) => {}
        () = edge.stopped() => {}
    }
}

async fn poll(edge: &Edge) {
    let mut finished = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = edge.node().main().state();
        let occasion = Occasion::now(edge, &state);
        finished.take_if(|finished| Some(*finished) != occasion);
        if finished.is_some() || occasion.is_none() || !unused::may_proceed(&state) {
            continue;
        }
        match pass(edge, state, occasion).await {
            Ok(true) => finished = occasion,
            Ok(false) => {}
            Err(cause) => {
                tracing::warn!(cause, "the pass over unused accounts will be repeated");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Proposes everything that is due. Returns false if another pass has become due meanwhile.
async fn pass(edge: &Edge, state: Arc<State>, occasion: Option<Occasion>) -> Result<bool, String> {
    let now = edge.now(&state);
    let scan = move || UnusedRule::in_force(&state, now).map(|rule| rule.due_commands());
    let commands = tokio::task::spawn_blocking(scan).await;
    let commands = commands.map_err(|error| error.to_string())?;
    let commands = commands.unwrap_or_default();
    let entries = commands.len();
    for command in commands {
        if !wait_for_turn(edge, occasion).await {
            return Ok(false);
        }
        let line = edge.node().main();
        let proposed = line.propose(Proposal {
            actor: Actor::Node(edge.node().id()),
            request: None,
            command: Command::Account(command),
            address: None,
        });
        let outcome = proposed.await.map_err(|error| error.to_string())?;
        if let outcome::Result::Rejected(rejection) = outcome.result {
            // `AlreadySo` means that all of the entry's accounts were used meanwhile.
            if rejection != Rejection::AlreadySo || !unused::may_proceed(&line.state()) {
                return Err(rejection.code().to_owned());
            }
        }
    }
    tracing::info!(entries, "the pass over unused accounts is complete");
    Ok(true)
}

/// Waits while the line is paused, or the queue of notices is long. A pass does not start again
/// after that, so each firm still gets one summary. Returns false once another pass is due.
async fn wait_for_turn(edge: &Edge, occasion: Option<Occasion>) -> bool {
    let mut pause = PAUSE_BETWEEN_ENTRIES;
    loop {
        tokio::time::sleep(pause).await;
        let state = edge.node().main().state();
        if Occasion::now(edge, &state) != occasion {
            return false;
        }
        if unused::may_proceed(&state) {
            return true;
        }
        pause = POLL_INTERVAL;
    }
}
