//! The model's properties: invariants that must always hold, and outcomes that must be reachable.

use stateright::Property;

use crate::line::Phase;
use crate::promotion::changes;
use crate::session::{ON_BRANCH, boundary};
use crate::state::{BranchStatus, Centre, Entry, EntryKind, Fence, Loss, State};
use crate::{Fault, Protocol};

/// The names of the properties that must hold in every state.
pub const SAFE: [&str; 8] = [
    "I1: the branch begins with the state at the boundary",
    "I2: only the branch's evidence reaches the main line",
    "I9: a rollover is atomic, and the branch stays intact until it commits",
    "I9: a promotion is atomic, and starts from the signed log",
    "I11: no more acknowledged changes are lost than the promotion reports",
    "I12: only one main line commits changes, unless the old primary was not fenced",
    "I12: reinstatement lists every acknowledged change that the new line lacks",
    "R18: one centre serves",
];

/// The outcomes that the search must reach, where its bounds allow. Otherwise the properties in
/// `SAFE` could hold merely because nothing happens.
pub const NOT_VACUOUS: [&str; 5] = [
    "a promotion loses nothing",
    "a promotion loses an acknowledged change, and reports the loss",
    "a drill is rolled over with its evidence",
    "a promotion drops a drill, and its evidence is finalised later",
    "after a switchover, the new primary acknowledges a change",
];

type Condition = fn(&Protocol, &State) -> bool;

pub(crate) fn all() -> Vec<Property<Protocol>> {
    let safe: [Condition; 8] = [
        begins_at_boundary,
        branch_is_isolated,
        rollover_is_atomic,
        promotion_is_atomic,
        loss_within_report,
        no_split_brain,
        losses_are_listed,
        one_centre_serves,
    ];
    let sometimes: [Condition; 5] = [
        promoted_without_loss,
        promoted_with_loss,
        rolled_over,
        finalised_after_promotion,
        switched,
    ];
    let safe = SAFE.into_iter().zip(safe);
    let sometimes = NOT_VACUOUS.into_iter().zip(sometimes);
    safe.map(|(name, holds)| Property::always(name, holds))
        .chain(sometimes.map(|(name, holds)| Property::sometimes(name, holds)))
        .collect()
}

fn begins_at_boundary(_: &Protocol, state: &State) -> bool {
    let Some(branch) = &state.branch else {
        return true;
    };
    boundary(&branch.genesis) == Some(branch.genesis.as_slice())
}

fn branch_is_isolated(_: &Protocol, state: &State) -> bool {
    let mut logs = state.nodes.iter().map(|node| changes(&node.log));
    logs.all(|changes| changes.iter().all(|change| *change < ON_BRANCH))
}

/// Finds a committed rollover in the newest epoch, and returns how many branch changes it reports.
fn committed_rollover(protocol: &Protocol, state: &State) -> Option<u8> {
    let newest = state.nodes.iter().map(|node| node.epoch).max();
    let is_newest = |one: &usize| Some(state.nodes[*one].epoch) == newest;
    let rollover_changes = |entry: &Entry| {
        if let EntryKind::RollOver(changes) = entry.kind {
            Some(changes)
        } else {
            None
        }
    };
    (0..state.nodes.len()).filter(is_newest).find_map(|one| {
        let node = &state.nodes[one];
        let position = node
            .log
            .iter()
            .position(|entry| rollover_changes(entry).is_some())?;
        let holds = |other: usize| state.nodes[other].has(node, position + 1);
        let is_committed = position < node.base || protocol.has_quorum(state, one, holds);
        rollover_changes(&node.log[position]).filter(|_| is_committed)
    })
}

fn rollover_is_atomic(protocol: &Protocol, state: &State) -> bool {
    let Some(branch) = &state.branch else {
        return true;
    };
    if let Some(changes) = committed_rollover(protocol, state) {
        return branch.is_closed() && changes == branch.changes();
    }
    // A promotion that froze too few nodes may lose the branch, but must not then report zero loss.
    let may_be_lost = match &state.order {
        Some(_) => fence_and_loss(state).map(|(_, loss)| loss) != Some(Loss::None),
        None => false,
    };
    may_be_lost || branch.acknowledged == 0 || state.majority_has(branch.acknowledged)
}

fn promotion_is_atomic(_: &Protocol, state: &State) -> bool {
    let mut begun = state.nodes.iter().filter(|node| node.epoch > 1).peekable();
    if begun.peek().is_none() {
        return true;
    }
    let Some(order) = &state.order else {
        return false;
    };
    // A voter of the new line never takes part in the old line again.
    let mut new_voters = state.nodes.iter().filter(|node| node.is_new_voter);
    new_voters.all(|node| node.epoch > 1 || node.is_stopped())
        && begun.all(|node| node.log.starts_with(&order.terms.genesis))
}

/// Counts the changes that the old line acknowledged and the new line lacks.
fn lost(state: &State) -> u64 {
    let Some(order) = &state.order else {
        return 0;
    };
    let kept = changes(&order.terms.genesis);
    let acknowledged = state.acknowledged.iter().filter(|one| one.epoch == 1);
    acknowledged
        .filter(|one| !kept.contains(&one.change))
        .count() as u64
}

fn fence_and_loss(state: &State) -> Option<(Fence, Loss)> {
    state.order.as_ref().and_then(|one| one.fenced)
}

fn loss_within_report(_: &Protocol, state: &State) -> bool {
    match fence_and_loss(state) {
        Some((_, Loss::None)) => lost(state) == 0,
        Some((_, Loss::AtMost(entries))) => lost(state) <= entries,
        Some((_, Loss::Unknown)) | None => true,
    }
}

fn no_split_brain(protocol: &Protocol, state: &State) -> bool {
    let mut split_brain = state.acknowledged.iter().filter(|one| one.split_brain);
    let Some((fence, _)) = fence_and_loss(state) else {
        return split_brain.next().is_none();
    };
    // In `strict` mode, the old primary needs a quorum of the promoted centre for every write. That
    // prevents a split brain only if the nodes left unfrozen there are too few for a quorum.
    let order = state.order.as_ref();
    let nodes = order.map_or(0, |one| state.nodes_of(one.terms.centre).len());
    let frozen = order.map_or(0, |one| one.found.frozen);
    let enough = frozen + domain::topology::protection::quorum(nodes) > nodes
        || protocol.fault == Some(Fault::TooFewFrozenInStrict);
    split_brain.all(|one| fence == Fence::None && !(one.strict && enough))
}

fn losses_are_listed(protocol: &Protocol, state: &State) -> bool {
    let (Some(listed), Some(order)) = (protocol.find_tail(state), &state.order) else {
        return true;
    };
    let kept = changes(&order.terms.genesis);
    let acknowledged = state.acknowledged.iter().filter(|one| one.epoch == 1);
    let mut lost = acknowledged.filter(|one| !kept.contains(&one.change));
    lost.all(|one| listed.contains(&one.change))
}

/// Whether the node is a main-line leader that could acknowledge a change now.
fn serving(protocol: &Protocol, state: &State, number: usize) -> bool {
    let node = &state.nodes[number];
    let follows = |other: usize| {
        let voter = &state.nodes[other];
        voter.epoch == node.epoch && voter.term == node.term && state.runs(other)
    };
    node.leads
        && state.runs(number)
        && protocol.has_quorum(state, number, follows)
        && protocol.serves(state, number)
}

fn one_centre_serves(protocol: &Protocol, state: &State) -> bool {
    let serving = (0..state.nodes.len()).filter(|one| serving(protocol, state, *one));
    let serving: Vec<usize> = serving.collect();
    let one_per_epoch = serving
        .iter()
        .all(|one| state.nodes[*one].epoch != state.nodes[serving[0]].epoch || *one == serving[0]);
    // After a promotion, the abandoned branch may still serve briefly. It runs at the same centre
    // as the new main line, so only one centre serves.
    let branch = state.branch.as_ref().filter(|_| state.order.is_none());
    let on_branch = branch.is_some_and(|branch| !branch.is_closed() && state.majority_has(0));
    one_per_epoch && (!on_branch || serving.is_empty())
}

fn promoted_without_loss(protocol: &Protocol, state: &State) -> bool {
    let kept = state.acknowledged.iter().any(|one| one.epoch == 1);
    let claimed = fence_and_loss(state).is_some_and(|(_, loss)| loss == Loss::None);
    kept && claimed && protocol.has_begun(state)
}

fn promoted_with_loss(protocol: &Protocol, state: &State) -> bool {
    protocol.has_begun(state) && lost(state) > 0
}

fn rolled_over(protocol: &Protocol, state: &State) -> bool {
    let dropped = |part: BranchStatus| part == BranchStatus::Dropped;
    let all = state
        .nodes_of(Centre::West)
        .iter()
        .all(|node| dropped(node.branch));
    let acknowledged = state
        .branch
        .as_ref()
        .is_some_and(|branch| branch.acknowledged > 0);
    let east = state.nodes_of(Centre::East);
    let phase = |node: &crate::state::Node| protocol.line_state(&node.log[..node.applied]).phase;
    all && acknowledged && east.iter().any(|node| phase(node) == Phase::RolledOver)
}

fn finalised_after_promotion(protocol: &Protocol, state: &State) -> bool {
    let mut leaders = (0..state.nodes.len()).filter(|one| state.nodes[*one].leads);
    let finalised = Phase::Abandoned { finalised: true };
    leaders.any(|one| {
        let node = &state.nodes[one];
        let committed = protocol.committed(state, one);
        node.epoch > 1 && protocol.line_state(&node.log[..committed]).phase == finalised
    })
}

fn switched(protocol: &Protocol, state: &State) -> bool {
    let mut west = state.numbers(Centre::West);
    let leads = |one: usize| {
        let node = &state.nodes[one];
        let last = node.log[..node.applied].last().map(|entry| entry.kind);
        node.epoch == 1
            && protocol.line_state(&node.log[..node.applied]).primary == Centre::West
            && matches!(last, Some(EntryKind::Change(change))
                if state.acknowledged.iter().any(|one| one.change == change))
    };
    west.any(leads)
}
