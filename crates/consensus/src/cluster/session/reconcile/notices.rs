//! Notifies users of the changes that a rollover discarded, in bounded batches.

use domain::apply::outcome;
use domain::directory::notice::forgotten::{
    BATCH_ACCOUNTS_MAX, BatchCollector, Changes, NoticeBatch,
};
use domain::directory::notice::{self, NOTICES_MAX};
use domain::schedule::session::{Evidence, Plan};
use domain::{Command, State};

use super::evidence;
use crate::cluster::{Error, Node};
use crate::replication::{Line, Proposal};

/// The maximum number of accounts that one pass over the branch's audit records collects.
const GATHERED_MAX: usize = 20_000;
/// More notices are queued only while the outbox holds at most this many, so that none is evicted.
const WAITING_MAX: usize = NOTICES_MAX / 2 - GATHERED_MAX;
/// The number of records that are read at once.
const PAGE: usize = 4_096;
/// Operators can roll over before both centres have the branch's audit records. The node then keeps
/// looking for those records for this long.
const SEARCH_MS_MAX: u64 = 5 * 24 * 3_600_000;

pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    if !main.is_leader() || !main.clock_is_ok() || !is_begun(&main, &state) {
        return Ok(());
    }
    // Add notices only as fast as they are sent.
    if state.outbox().len() > WAITING_MAX {
        return Ok(());
    }
    let mut failed = None;
    for plan in state.plans().filter(|plan| plan.notifications().is_some()) {
        let (changes, is_last_batch) = match gather(node, plan).await {
            Ok(gathered) => gathered,
            Err(error) if !keeps_searching(node, plan) => {
                let session = &plan.session.id;
                tracing::error!(%session, %error, "cannot notify users of discarded changes: no node has the audit records");
                (Changes::new(), true)
            }
            // Missing records of one session must not delay the notices of another.
            Err(error) => {
                failed = Some(error);
                continue;
            }
        };
        return propose_notices(node, &main, plan, changes, is_last_batch).await;
    }
    failed.map_or(Ok(()), Err)
}

/// Whether the epoch's first entry is applied. Until then, the state is still the old line's.
fn is_begun(main: &Line, state: &State) -> bool {
    state.header().epoch == main.reference().epoch
}

fn keeps_searching(node: &Node, plan: &Plan) -> bool {
    let final_record = plan.final_record.as_ref();
    final_record.is_some_and(|record| node.time().since(record.at) < SEARCH_MS_MAX)
}

/// Collects the next batch of accounts that the branch changed, and whether it is the last.
async fn gather(node: &Node, plan: &Plan) -> Result<(Changes, bool), Error> {
    let final_record = plan.final_record.as_ref();
    let evidence: Option<&Evidence> = final_record.and_then(|record| record.evidence.as_ref());
    let (Some(evidence), Some(progress)) = (evidence, plan.notifications()) else {
        return Ok((Changes::new(), true));
    };
    evidence::complete(node, plan).await?;
    let branch = node
        .branches()
        .branch_reference(&evidence.session, evidence.genesis);
    let mut gathering = BatchCollector::new(progress, GATHERED_MAX);
    let mut at = evidence.audit_from;
    while at < evidence.audit.sequence {
        let rows = node.audit().audit_rows(&branch, at, PAGE).await?;
        let Some(last) = rows.last() else { break };
        let next = last.sequence.saturating_add(1);
        let own = rows
            .iter()
            .filter(|row| row.sequence < evidence.audit.sequence);
        own.for_each(|row| gathering.add(row));
        at = next;
    }
    Ok(gathering.finish())
}

async fn propose_notices(
    node: &Node,
    main: &Line,
    plan: &Plan,
    mut changes: Changes,
    is_last_batch: bool,
) -> Result<(), Error> {
    loop {
        let rest = changes.keys().nth(BATCH_ACCOUNTS_MAX).cloned();
        let rest = rest.map_or_else(Changes::new, |first| changes.split_off(&first));
        let is_last = rest.is_empty();
        let part = NoticeBatch {
            session: plan.session.id.clone(),
            changes,
            last: is_last && is_last_batch,
        };
        let proposal = Proposal::by_node(
            node.id(),
            Command::Notice(notice::Command::NotifyDiscarded(part)),
        );
        if let outcome::Result::Rejected(rejection) = main.propose(proposal).await?.result {
            // Another leader has already proposed this batch of notices, or will propose it.
            return Err(Error::StepRejected(format!(
                "cannot notify users of discarded changes: {rejection:?}"
            )));
        }
        if is_last {
            return Ok(());
        }
        changes = rest;
    }
}
