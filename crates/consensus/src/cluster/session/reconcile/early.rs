//! Sends a pausing branch's must-repeat items to the main line while the branch is open (I13).

use std::sync::Mutex;
use std::time::Duration;

use domain::apply::outcome::{self, Outcome};
use domain::apply::planted::{self, Fault};
use domain::audit::Kind;
use domain::removal::{self, early};
use domain::{LineRef, Rejection, UnixMs};

use super::holds::{PAGE, propose};
use crate::cluster::{Error, Node};
use crate::replication::Line;
use crate::runtime::locks::lock;

/// The node that responds to a removal sends its item. The leader does so after this time.
const LEADER_DELAY_MS: u64 = 1_000;

/// The position in a branch's trail before which the main line has every item.
#[derive(Debug, Default)]
pub(crate) struct SentItems(Mutex<Option<(LineRef, u64)>>);

impl SentItems {
    fn next(&self, branch: &Line) -> u64 {
        match &*lock(&self.0) {
            Some((line, next)) if *line == branch.reference() => *next,
            Some(_) | None => branch.initial_audit_head().sequence,
        }
    }

    fn advance(&self, branch: &Line, next: u64) {
        let next = next.max(self.next(branch));
        *lock(&self.0) = Some((branch.reference(), next));
    }
}

/// The reason why only the secondary has a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecondaryOnly {
    /// The primary is away, or did not record the item in time.
    PrimaryLost,
    /// The session was opened without the primary.
    Unplanned,
}

/// Waits until the main line has recorded the removal that a branch has just applied. The entry's audit
/// records start at `from` or later. Returns `None` if it has, or if the entry removed nothing.
#[crate::boxed]
pub async fn confirm_removal(
    node: &Node,
    branch: &Line,
    from: u64,
    outcome: &Outcome,
) -> Option<SecondaryOnly> {
    let state = branch.state();
    let plan = early::session(&state).filter(|_| !planted::is(Fault::RemovalStaysOnBranch))?;
    let confirmed = async {
        // Only the applied entry has its records in this node's trail.
        let deadline =
            tokio::time::Instant::now() + Duration::from_millis(state.policy().degrade_after_ms);
        if !branch.wait_applied(outcome.at.index, deadline).await {
            return Ok(false);
        }
        match is_removal(node, branch, from, outcome).await? {
            true => send(node, branch, UnixMs::NEVER).await,
            false => Ok(true),
        }
    };
    // The removal is in force on the branch whatever happens here. A failure or a timeout therefore
    // only flags the response, and `round` sends the item later.
    let limit = Duration::from_millis(state.policy().degrade_after_ms);
    match tokio::time::timeout(limit, Box::pin(confirmed)).await {
        Ok(Ok(true)) => None,
        Ok(Ok(false) | Err(_)) | Err(_) if plan.unplanned.is_some() => {
            Some(SecondaryOnly::Unplanned)
        }
        Ok(Ok(false) | Err(_)) | Err(_) => Some(SecondaryOnly::PrimaryLost),
    }
}

/// Whether the entry removed access, or told its caller that an earlier entry had.
async fn is_removal(
    node: &Node,
    branch: &Line,
    mut from: u64,
    outcome: &Outcome,
) -> Result<bool, Error> {
    match &outcome.result {
        outcome::Result::Done(_) => {}
        outcome::Result::Rejected(why) => {
            return Ok(matches!(why, Rejection::AlreadySo | Rejection::AlreadyDone));
        }
        outcome::Result::FailedAttempt(_) => return Ok(false),
    }
    loop {
        let rows = node
            .audit()
            .audit_rows(&branch.reference(), from, PAGE)
            .await?;
        let mut own = rows.iter().filter(|row| row.log == outcome.at);
        if own.any(|row| row.kind == Kind::Repeated || removal::item_of(row).is_some()) {
            return Ok(true);
        }
        match rows
            .last()
            .filter(|last| last.log.index <= outcome.at.index)
        {
            Some(last) => from = last.sequence.saturating_add(1),
            None => return Ok(false),
        }
    }
}

/// Keeps this node's position up to date. The leader also sends what no response has waited for: a
/// removal from while the primary was away, or one that a node made.
pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let Some(branch) = node
        .branch()
        .filter(|branch| !branch.state().header().ended || closed_beside_primary(node, branch))
    else {
        return Ok(());
    };
    let made_before = match branch.is_leader() && !planted::is(Fault::RemovalStaysOnBranch) {
        true => node
            .time()
            .max(branch.state().header().clock)
            .minus(LEADER_DELAY_MS),
        false => UnixMs(0),
    };
    send(node, &branch, made_before).await?;
    // The loop would otherwise read the trail after every entry.
    tokio::time::sleep(Duration::from_millis(LEADER_DELAY_MS / 2)).await;
    Ok(())
}

/// Whether the primary may serve before this branch's rollover.
fn closed_beside_primary(node: &Node, branch: &Line) -> bool {
    let (own, main) = (branch.state(), node.main().state());
    let plan = early::session(&own).and_then(|plan| main.plan(&plan.session.id));
    plan.is_some_and(|plan| domain::schedule::session::rival::is_changed(&main, plan))
}

/// Records the branch's items on the main line, in order, up to the first one from `made_before` on.
/// Returns whether the main line then has them all. It does not wait for a primary that is away.
async fn send(node: &Node, branch: &Line, made_before: UnixMs) -> Result<bool, Error> {
    let (own, sent) = (branch.state(), node.evidence().sent_items());
    let Some(plan) = early::session(&own) else {
        return Ok(true);
    };
    let (id, end) = (&plan.session.id, own.header().audit.sequence);
    let mut from = sent.next(branch);
    while from < end {
        let rows = node
            .audit()
            .audit_rows(&branch.reference(), from, PAGE)
            .await?;
        // Never step over a missing record: it could be a removal.
        if rows.is_empty()
            || rows
                .iter()
                .zip(from..)
                .any(|(row, next)| row.sequence != next)
        {
            return Err(Error::RecordsMissing(format!(
                "audit records of the branch from {from} on are missing here, and will be fetched"
            )));
        }
        let main = node.main();
        let state = main.state();
        let items: Vec<_> = (rows.iter())
            .filter_map(|row| early::missing_item(&state, id, row))
            .collect();
        if let Some(first) = items.first() {
            // The main line has every item before this one. The position passes it only after the
            // commit below, so that a failure is retried from here (I13).
            sent.advance(branch, first.sequence);
            let can_record =
                early::is_known(&state, plan) && node.monitor().reachable_primary_nodes().1;
            if !can_record || first.at >= made_before {
                return Ok(false);
            }
            propose(node, &main, removal::record_commands(id, items, None)).await?;
        }
        from = from.saturating_add(rows.len() as u64);
        sent.advance(branch, from);
    }
    Ok(true)
}
