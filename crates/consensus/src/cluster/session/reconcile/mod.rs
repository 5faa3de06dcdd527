//! Background loops that take each session from its opening to its rollover, following the
//! timetable.
//!
//! Each step reads the replicated state and is idempotent, so a node resumes after a crash at any
//! point. Decisions that need an operator wait for one, or for the automatic rollover.

use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::cluster::{Node, node};

mod branch;
mod early;
pub(crate) mod evidence;
mod holds;
mod lease;
mod main_line;
pub(crate) mod notices;
mod plans;
mod step;
mod unattended;
mod withdrawn;

pub use early::{SecondaryOnly, confirm_removal};
pub use evidence::{EvidenceCollector, EvidenceGoal, GatheredEvidence};
pub use main_line::rollover_due;
pub(crate) use plans::has_ended;
pub(crate) use step::step;

/// How often the timetable is checked when no event wakes the task.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The delay before a failed step is retried.
const PAUSE: Duration = Duration::from_secs(1);

/// One of the independent loops that move sessions from opening to rollover.
#[derive(Debug, Clone, Copy)]
enum ReconcileLoop {
    MainLine,
    Branch,
    Ended,
    Evidence,
    Notices,
    /// Runs drills during which the primary keeps serving, and records late evidence. Both may wait
    /// for the secondary, so they must not share a loop with the timetable.
    BesideService,
    /// Skips and ends sessions. It may wait for the witness.
    Unattended,
    /// Renews this node's lease on the branch.
    RenewLease(lease::Grantor),
    /// Ends a silent branch's lease, and waits for it to run out.
    EndLease,
    /// Releases withdrawn windows that are over.
    PassedWindows,
    /// Gets promises for withdrawn windows. It waits for the secondary and the witness.
    WithdrawnWindows,
    /// Sends the open branch's must-repeat items to the main line.
    EarlyItems,
}

impl ReconcileLoop {
    /// Runs this loop until the node stops, even if a branch fails. While the main line is stopped,
    /// all loops pause except the branch's, which must still serve, and close on time (replication.md,
    /// Close).
    async fn follow(self, node: &Node, start: Instant) {
        // All loops share one schedule, so that an idle node wakes once for all of them.
        let mut clock = tokio::time::interval_at(start + POLL_EVERY, POLL_EVERY);
        clock.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let main = node.main();
            if main.running().is_err() && self.needs_main() {
                tracing::warn!(
                    task = self.name(),
                    "the main line has stopped; pausing a session task on this node"
                );
                node.wait_for_new_main(&main).await;
            }
            if let Err(error) = self.round(node).await {
                tracing::debug!(task = self.name(), %error, "background step failed; retrying");
                tokio::time::sleep(PAUSE).await;
            }
            changed(node, &mut clock).await;
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::MainLine => "main line",
            Self::Branch => "branch",
            Self::Ended => "clean-up",
            Self::Evidence => "evidence",
            Self::Notices => "notices",
            Self::Unattended => "lost sessions",
            Self::RenewLease(_) => "lease renewal",
            Self::EndLease => "silent branch",
            Self::PassedWindows => "passed windows",
            Self::EarlyItems => "early items",
            Self::WithdrawnWindows => "withdrawn windows",
            Self::BesideService => "shadow drills and late evidence",
        }
    }

    fn needs_main(self) -> bool {
        match self {
            Self::Branch | Self::RenewLease(_) => false,
            Self::MainLine
            | Self::Ended
            | Self::Evidence
            | Self::Notices
            | Self::BesideService
            | Self::Unattended
            | Self::EndLease
            | Self::EarlyItems
            | Self::PassedWindows
            | Self::WithdrawnWindows => true,
        }
    }

    async fn round(self, node: &Node) -> Result<(), node::Error> {
        match self {
            Self::MainLine => main_line::round(node).await,
            Self::Branch => branch::round(node).await,
            Self::Ended => {
                branch::drop_left_behind(node).await?;
                branch::drop_ended(node).await
            }
            Self::Evidence => evidence::round(node).await,
            Self::Notices => notices::round(node).await,
            Self::Unattended => Box::pin(unattended::round(node)).await,
            Self::RenewLease(grantor) => Box::pin(lease::renew(node, grantor)).await,
            Self::EndLease => Box::pin(lease::end(node)).await,
            Self::EarlyItems => Box::pin(early::round(node)).await,
            Self::PassedWindows => Box::pin(withdrawn::release_passed(node)).await,
            Self::WithdrawnWindows => Box::pin(withdrawn::settle(node)).await,
            Self::BesideService => main_line::round_beside_service(node).await,
        }
    }
}

/// Background task that runs all the loops concurrently.
pub(crate) async fn follow(node: Node) {
    let loops = [
        ReconcileLoop::MainLine,
        ReconcileLoop::Branch,
        ReconcileLoop::Ended,
        ReconcileLoop::Evidence,
        ReconcileLoop::Notices,
        ReconcileLoop::BesideService,
        ReconcileLoop::Unattended,
        ReconcileLoop::RenewLease(lease::Grantor::Witness),
        ReconcileLoop::RenewLease(lease::Grantor::Primary),
        ReconcileLoop::EndLease,
        ReconcileLoop::PassedWindows,
        ReconcileLoop::WithdrawnWindows,
        ReconcileLoop::EarlyItems,
    ];
    let start = Instant::now();
    let loops = join_all(loops.map(|task| task.follow(&node, start)));
    join(loops, holds::follow(&node)).await;
}

/// Resolves when a line changes or the poll interval elapses.
async fn changed(node: &Node, clock: &mut Interval) {
    let (main, branch) = (node.main(), node.branch());
    let branch_changed = async {
        match &branch {
            Some(branch) => branch.changed().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = main.changed() => {}
        () = branch_changed => {}
        _ = clock.tick() => {}
    }
}
