//! Suspends accounts whose leaving date is over, warns of machines' keys that expire soon, and reminds
//! firms of their access reviews. It runs on the main line's leader.

use std::time::Duration;

use consensus::Proposal;
use domain::apply::outcome;
use domain::directory::access_review::remind;
use domain::directory::account::{self, leaving};
use domain::machine::expiry;
use domain::{Actor, Command, State, UnixMs};

use crate::edge::Edge;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A rejected entry leaves an audit record, so it is not repeated at once.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Finding a due access review reads every participant, so it is tried less often.
const REVIEW_SCAN_MS: u64 = 60_000;

/// The line's time of the last scan that found nobody to remind of an access review.
#[derive(Default)]
struct ReviewScan(UnixMs);

impl ReviewScan {
    fn finds_any(&mut self, state: &State, now: UnixMs) -> bool {
        if (self.0..self.0.plus(REVIEW_SCAN_MS)).contains(&now) {
            return false;
        }
        let is_due = remind::due(state, now).next().is_some();
        if !is_due {
            self.0 = now;
        }
        is_due
    }
}

pub(crate) async fn run(edge: Edge) {
    let poll = async {
        let mut reviews = ReviewScan::default();
        loop {
            tokio::time::sleep(propose_due(&edge, &mut reviews).await).await;
        }
    };
    tokio::select! {
        () = poll => {}
        () = edge.stopped() => {}
    }
}

/// Proposes one entry if anybody is due. Returns the time to wait afterwards.
async fn propose_due(edge: &Edge, reviews: &mut ReviewScan) -> Duration {
    let line = edge.node().main();
    let state = line.state();
    let now = edge.now(&state);
    let command = if !line.is_leader() {
        return POLL_INTERVAL;
    } else if leaving::due(&state, now).next().is_some() {
        account::Command::SuspendLeavers
    } else if expiry::due(&state, now).next().is_some() {
        account::Command::WarnOfKeyExpiry
    } else if reviews.finds_any(&state, now) {
        account::Command::RemindOfAccessReviews
    } else {
        return POLL_INTERVAL;
    };
    let proposed = line.propose(Proposal {
        actor: Actor::Node(edge.node().id()),
        request: None,
        command: Command::Account(command),
        address: None,
    });
    match proposed.await.map(|outcome| outcome.result) {
        Ok(outcome::Result::Rejected(rejection)) => {
            tracing::warn!(
                reason = rejection.code(),
                "a due suspension or warning was rejected"
            );
            RETRY_INTERVAL
        }
        Ok(_) => POLL_INTERVAL,
        Err(error) => {
            tracing::debug!(%error, "a due suspension or warning must wait");
            POLL_INTERVAL
        }
    }
}
