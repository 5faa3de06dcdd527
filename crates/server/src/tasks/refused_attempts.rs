//! Writes the counts of refused login attempts to the audit trail once a minute.
//!
//! The counts go to the line that serves logins. Outside a session no line accepts them, so they go
//! to this node's own audit trail of reads. A killed node loses at most one minute of counts.

use std::time::Duration;

use consensus::Proposal;
use domain::Actor;
use domain::apply::outcome;
use domain::auth::login::Command;
use tokio::time::MissedTickBehavior;

use crate::edge::Edge;

pub(crate) const RECORDED_EVERY_MS: u64 = 60_000;

/// Records the counts every minute until the node stops. Shutdown records the final counts.
pub(crate) async fn run(edge: Edge) {
    let mut every = tokio::time::interval(Duration::from_millis(RECORDED_EVERY_MS));
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = every.tick() => {}
            () = edge.stopped() => return,
        }
        record_outside_session(&edge);
        record(&edge).await;
    }
}

/// Writes the counts of attempts that were refused outside a session to this node's audit trail of
/// reads, as one record. Clients' failed authentications go there too.
pub(crate) fn record_outside_session(edge: &Edge) {
    edge.reads().flush_client_failures();
    let counts = edge.router().outside_session.take();
    if counts.is_empty() {
        return;
    }
    if let Err(error) = edge.reads().record_refused(&counts) {
        tracing::error!(%error, "cannot record refused attempts in the read log; will retry");
        edge.router().outside_session.put_back(counts);
    }
}

/// Writes the counts of refused attempts to the line that serves logins, as one log entry.
pub(crate) async fn record(edge: &Edge) {
    let counts = edge.throttle().refused.take();
    if counts.is_empty() {
        return;
    }
    let proposal = Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command: domain::Command::Login(Command::Unheard {
            counts: counts.clone(),
        }),
        address: None,
    };
    let outcome = edge.router().serving_line().propose(proposal).await;
    match outcome.map(|outcome| outcome.result) {
        Ok(outcome::Result::Done(_)) => {}
        Ok(outcome::Result::FailedAttempt(_) | outcome::Result::Rejected(_)) | Err(_) => {
            // Retry together with the next minute's counts.
            edge.throttle().refused.put_back(counts);
        }
    }
}
