//! The leader's steps at the witness: it gets a grant before it degrades, and gives the grant back
//! once the secondary has everything again.

use std::time::Duration;

use domain::topology::protection::Command::{Degrade, Recover};
use domain::topology::witness::{self, Command, RecordUse, Replication, Step};
use tokio::time::Instant;

use super::{POLL_EVERY, has_quorum};
use crate::cluster::Node;
use crate::replication::{Line, Proposal};

const STEP_EVERY: Duration = Duration::from_millis(100);
/// A proposal that takes longer may still commit. The next step starts from the state again.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Background task of every node. It acts only while the node leads a witnessed main line.
pub(crate) async fn run(node: Node) {
    loop {
        let main = node.main();
        let is_active = main.is_leader() && main.state().witness().is_some();
        if is_active && let Some(command) = next_command(&node, &main).await {
            let proposal = Proposal::by_node(node.id(), command);
            let attempt = main.write(proposal.into(), Instant::now() + PROPOSAL_TIMEOUT);
            if let Err(error) = attempt.await.into_result() {
                tracing::debug!(%error, "background step failed; retrying");
            }
        }
        drop(main);
        tokio::time::sleep(if is_active { STEP_EVERY } else { POLL_EVERY }).await;
    }
}

/// Returns the entry to propose. If the next step is a request to the witness, sends that instead.
async fn next_command(node: &Node, main: &Line) -> Option<domain::Command> {
    // One state supplies both the ledger and the replication status, as `next_step` requires.
    let state = main.state();
    let (witnessing, tenure) = (state.witness()?, witness::tenure(&state)?);
    let persisted = main.persisted_by_secondary()?;
    // Until a new epoch's first entry is applied, the state still names the old primary's tenure.
    if tenure.epoch != main.reference().epoch {
        return None;
    }
    if (1..=persisted).contains(&witnessing.order_pending_at) {
        return Some(domain::Command::Witness(Box::new(Command::OrderKnown(
            witnessing.order_pending_at,
        ))));
    }
    let is_degraded = state.header().protection.degraded_since.is_some();
    // In a switchover the secondary votes, so the line could not commit a degrade without it. The
    // unused grant would then stop this centre from taking over. A quorum does not rule that out:
    // nodes whose disks hang acknowledge heartbeats for some seconds.
    let is_needed = !main.group().has_no_voter_among(state.secondary_nodes());
    let due = *main.inner.due.borrow();
    let due = due.filter(|due| !(is_needed && *due == Degrade));
    // `Settled` lets the grant go back, so it needs the `Settle` entry on the secondary's disks.
    // Every write that was acknowledged while degraded precedes that entry.
    let secondary = match (is_degraded, due) {
        (true, Some(Recover)) => Replication::Following,
        (true, _) | (false, Some(Degrade)) => Replication::Unreachable,
        (false, _) if persisted >= witnessing.settled_at => Replication::Settled,
        (false, _) => Replication::Following,
    };
    let current = node.witness().contact()?.ok();
    let is_reachable = current.is_some();
    if !is_reachable && is_degraded {
        // Keep the grant: the secondary may be lost again before the witness returns.
        return (secondary == Replication::Following)
            .then_some(domain::Command::Protection(Recover));
    }
    // Within a tenure, a logged grant stays in force until it is spent and cleared. So the primary
    // can degrade under it again while the witness is unreachable.
    let signed = current.or_else(|| witnessing.last.clone())?;
    // The witness learns of an override through a new grant.
    let needs_grant = is_degraded || (witnessing.is_overridden && signed.record.grant.is_none());
    let ledger = &witnessing.ledger;
    let step = ledger.next_step((&tenure, needs_grant), &signed.record, secondary);
    let usage = match step.ok()?? {
        Step::Propose(entry) => RecordUse::from(&entry),
        Step::Send(request) if is_reachable => {
            // Without a quorum, a grant would be useless here, and would prevent a promotion.
            if !has_quorum(main).await {
                return None;
            }
            let message = (&tenure.primary, &request);
            let sent = node.witness().call(witnessing.settings(), message, false);
            let refusal = sent.await.ok()?.1?;
            tracing::warn!(%refusal, "the witness refused the primary's request");
            return None;
        }
        Step::Send(_) => return None,
    };
    match usage {
        RecordUse::Degrade => tracing::warn!(
            "the secondary is not responding; degrading to asynchronous replication under the \
             witness's grant"
        ),
        RecordUse::Note | RecordUse::Settle if !is_reachable => return None,
        RecordUse::Settle if is_degraded => {
            tracing::info!("the secondary has caught up; resuming synchronous replication");
        }
        RecordUse::Note | RecordUse::Settle => {}
    }
    // A grant takes effect only through the log. `apply` checks it again there, and later leaders
    // inherit it.
    let command = Command::Record(usage, signed);
    Some(domain::Command::Witness(Box::new(command)))
}
