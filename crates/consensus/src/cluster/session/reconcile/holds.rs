//! Holds the main line's removals, and copies its holds, on the branch that this node leads (I13).

use domain::apply::{outcome, rules};
use domain::removal::mirror::{self, MainLineFollower};
use domain::{Command, LineId};

use super::{PAUSE, POLL_EVERY};
use crate::cluster::{Error, Node};
use crate::replication::line::propose::outcome_name;
use crate::replication::{Line, Proposal};

/// The number of audit records that are read at once.
pub(super) const PAGE: usize = 1_024;

/// Background task. It compares the lines only after the main line has changed.
pub(super) async fn follow(node: &Node) {
    let (mut copied, mut lines, mut next) = (None, None, None);
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let can_serve = |branch: &Line| {
            let state = branch.state();
            state.header().line != LineId::Main && !rules::is_below_floor(&state)
        };
        let Some(branch) = node
            .branch()
            .filter(|one| one.is_leader() && can_serve(one))
        else {
            continue;
        };
        let main = node.main();
        let (state, pair) = (main.state(), Some((main.reference(), branch.reference())));
        // The progress belongs to one pair of lines. Starting again is safe, because stored items
        // are skipped.
        if lines != pair {
            (copied, lines, next) = (None, pair, None);
        }
        // One failure must not delay the other kind of hold.
        let mut result = Box::pin(hold_removals(node, &main, &branch, &mut next)).await;
        let current = Some(mirror::fingerprint(&state));
        if copied != current {
            let commands = mirror::commands(&state, &branch.state());
            match Box::pin(propose(node, &branch, commands)).await {
                // Only a success counts as progress, so that a failed copy is retried.
                Ok(()) => copied = current,
                Err(error) => result = Err(error),
            }
        }
        if let Err(error) = result {
            tracing::warn!(%error, "cannot hold the main line's removals on the branch yet; retrying");
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Reads the main line's audit records from `next` on. It advances `next` only if none is missing,
/// as after a snapshot, but holds the removals behind a missing record too.
async fn hold_removals(
    node: &Node,
    main: &Line,
    branch: &Line,
    next: &mut Option<u64>,
) -> Result<(), Error> {
    let state = main.state();
    // Read only up to this state's audit head: `follower.item` compares each record with this
    // state.
    let end = state.header().audit.sequence;
    let follower = MainLineFollower::new(&state, &branch.state());
    let Some(follower) = follower.filter(|_| *next != Some(end)) else {
        return Ok(());
    };
    let mut from = match *next {
        Some(next) => next,
        None => first_record(node, main, branch, &follower).await?,
    };
    let mut missing = None;
    while from < end {
        let line = main.reference();
        let rows = node.audit().audit_rows(&line, from, PAGE).await?;
        let (first, own, mut items) = (from, branch.state(), Vec::new());
        for row in rows.iter().take_while(|row| row.sequence < end) {
            missing = missing.or((row.sequence != from).then_some(from));
            from = row.sequence.saturating_add(1);
            items.extend(follower.item(&state, &own, row));
        }
        if from == first {
            missing = missing.or(Some(from));
            break;
        }
        propose(node, branch, follower.commands(&state, &own, items, false)).await?;
    }
    if let Some(missing) = missing {
        return Err(Error::RecordsMissing(format!(
            "audit record {missing} of the main line is missing here, and will be fetched"
        )));
    }
    // Close the branch's gap only now, when every record up to `end` has been read and held (I13).
    let closing = follower.commands(&state, &branch.state(), Vec::new(), true);
    propose(node, branch, closing).await?;
    *next = Some(end);
    Ok(())
}

/// Returns a position in the main line's trail before which the genesis has every record.
async fn first_record(
    node: &Node,
    main: &Line,
    branch: &Line,
    follower: &MainLineFollower,
) -> Result<u64, Error> {
    let (line, start) = (main.reference(), main.initial_audit_head().sequence);
    let own = main.state().header().audit.sequence;
    // An unplanned genesis may end in entries that the main line overwrote, so equal sequence
    // numbers need not be equal records. Walk back to one that the genesis certainly has.
    let mut from = branch.initial_audit_head().sequence.min(own);
    while from > start {
        let before = node.audit().audit_rows(&line, from - 1, 1).await?;
        let before = before.first().filter(|row| row.sequence < from);
        if before.is_some_and(|row| follower.is_in_genesis(row)) {
            break;
        }
        from -= 1;
        // The caller reports the missing record, and starts again once it has been fetched.
        if before.is_none() {
            break;
        }
    }
    Ok(from)
}

pub(super) async fn propose(node: &Node, line: &Line, commands: Vec<Command>) -> Result<(), Error> {
    for command in commands {
        let outcome = line.propose(Proposal::by_node(node.id(), command)).await?;
        if !matches!(outcome.result, outcome::Result::Done(_)) {
            let why = outcome_name(&outcome);
            return Err(Error::StepRejected(format!(
                "the line did not store the items: {why}"
            )));
        }
    }
    Ok(())
}
