//! Writes the counts of refused attempts to the audit trail once a minute.
//!
//! Counts go to the serving line. Outside a session no line accepts them, so they go to this node's
//! read log. A killed node loses at most one minute of counts.

use std::time::Duration;

use consensus::Proposal;
use domain::Actor;
use domain::apply::outcome;
use domain::auth::login::Command;
use tokio::time::MissedTickBehavior;

use crate::edge::Edge;

const RECORDED_EVERY: Duration = Duration::from_secs(60);

/// Records the counts every minute until the node stops. Shutdown records the final counts.
pub(crate) async fn run(edge: Edge) {
    let mut every = tokio::time::interval(RECORDED_EVERY);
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

/// Writes the attempts refused outside a session to this node's read log, as one record.
pub(crate) fn record_outside_session(edge: &Edge) {
    let counts = edge.router().outside_session.take();
    if counts.is_empty() {
        return;
    }
    if let Err(error) = edge.reads().record_refused(&counts) {
        tracing::error!(%error, "cannot record refused attempts in the read log; will retry");
        edge.router().outside_session.put_back(counts);
    }
}

/// Proposes the aggregated counts on the serving line.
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
