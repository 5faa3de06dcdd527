//! The witness, and the nodes' side of its protocol (docs/rules/witness.md).

mod client;
pub(crate) mod primary;
pub(crate) mod protected;
mod responses;
pub mod secondary;
pub mod service;
mod unfit;

use std::sync::atomic::Ordering;
use std::time::Duration;

use domain::topology::witness::{self, Operation, Position};
use tokio::time::{Instant, MissedTickBehavior};

pub use self::client::{OTHER_KEY, RecordVerifier, WitnessClient};
use crate::cluster::Node;
use crate::replication::Line;

/// How often each node calls the witness.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// A claim that no order has used for this long is given back, because its coordinator has failed.
const CLAIM_IDLE_MAX: Duration = Duration::from_secs(15);
/// It is given back sooner if no node has reported it as its own for this long: two status polls.
const CLAIMANT_SILENCE: Duration = Duration::from_secs(2);

/// Background task of every node. It reads the witness's record, and gives an abandoned claim back.
pub(crate) async fn poll(node: Node) {
    let mut clock = tokio::time::interval(POLL_EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stored = None;
    let mut idle: Option<(u64, Instant)> = None;
    loop {
        clock.tick().await;
        let steps_aside = unfit::should_step_aside(&node);
        if !node
            .main()
            .inner
            .steps_aside
            .swap(steps_aside, Ordering::SeqCst)
            && steps_aside
        {
            tracing::error!(
                "every node of the primary has a wrong clock or an expired certificate; letting the secondary take over"
            );
        }
        contact(&node, &mut stored).await;
        remember_fence_hook(&node).await;
        let Some(claim) = secondary::unused_claim(&node) else {
            continue;
        };
        // An unused claim keeps the primary from degrading. The timers only decide when to try: a
        // node that has accepted an order refuses to spend the claim, so an early attempt is safe.
        match idle {
            Some((sequence, since)) if sequence == claim.record.sequence => {
                let is_orphan =
                    since.elapsed() >= CLAIMANT_SILENCE && !has_claimant(&node, sequence);
                if is_orphan || since.elapsed() >= CLAIM_IDLE_MAX {
                    secondary::give_back(&node, &claim).await;
                    idle = None;
                }
            }
            Some(_) | None => idle = Some((claim.record.sequence, Instant::now())),
        }
    }
}

async fn remember_fence_hook(node: &Node) {
    if node.main().state().witness().is_none() || node.failover().standing().can_be_fenced {
        return;
    }
    let mut reports = node.monitor().reports().into_iter();
    if reports.any(|report| report.facts.is_some_and(|facts| facts.fence_hook))
        && let Err(error) = node.failover().note_fence_hook().await
    {
        tracing::warn!(%error, "cannot store that a peer has a fence hook");
    }
}

/// Whether this node leads, and a quorum confirms that now.
async fn has_quorum(main: &Line) -> bool {
    main.is_leader() && !main.inner.shared.log().is_hung() && {
        let confirmed = main.lead_and_apply(Instant::now() + POLL_EVERY);
        matches!(tokio::time::timeout(POLL_EVERY, confirmed).await, Ok(Ok(_)))
    }
}

/// Calls the witness once. The call of a leader with a quorum also defers automatic claims.
async fn contact(node: &Node, stored: &mut Option<Position>) -> Option<()> {
    let main = node.main();
    let state = main.state();
    let (settings, tenure) = (state.witness()?.settings(), witness::tenure(&state)?);
    // A leader without a quorum serves nobody, so it must not hold off a takeover (I14).
    let operation = match has_quorum(&main).await && tenure.epoch == main.reference().epoch {
        true => Operation::Heartbeat,
        false => Operation::Read,
    };
    if operation == Operation::Heartbeat {
        node.had_leader.store(true, Ordering::SeqCst);
    }
    let request = node.witness().request(settings, &tenure, operation);
    let at = protected::latest(&main).filter(|_| operation == Operation::Heartbeat);
    let position = at.map(|at| witness::position(tenure.epoch, at));
    let reply = node
        .witness()
        .call_at(settings, (&tenure.primary, &request), position, false);
    // The witness may not have this position. Keep it on disk, so that a reinstatement can still
    // tell whether a promotion lost a protected write.
    if !matches!(reply.await, Ok((_, None))) && position > *stored {
        protected::store(node.data(), tenure.epoch, at?)
            .await
            .ok()?;
        *stored = position;
    }
    Some(())
}

/// Whether the process that made the claim may still be running.
fn has_claimant(node: &Node, sequence: u64) -> bool {
    let members = node.centre().into_iter().flat_map(|centre| centre.nodes);
    let reports = members.filter_map(|one| node.monitor().statuses().latest(one.id));
    let mut contacts =
        reports.filter_map(|(ago, report)| report.witness.filter(|_| ago < CLAIMANT_SILENCE));
    node.witness().claimed.load(Ordering::SeqCst) == sequence
        || contacts.any(|contact| contact.claimed_sequence == Some(sequence))
}
