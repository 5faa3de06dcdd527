//! Checks that clients' reads and writes of a few test values, called registers, are linearizable.
//! Each operation must appear to happen at one instant between its start and its end, so that every
//! read returns the preceding write. The search is Wing and Gong's, with Lowe's memoisation.

use std::collections::{BTreeMap, BTreeSet};

use consensus::cluster::node::FIRST_EPOCH;
use domain::apply::planted::{self, Fault};

use crate::client::registers::{History, KEYS, Operation, RegisterOp};
use crate::operator::Claim;

/// The maximum number of states that one linearizability search may visit.
const SEARCH_STATES_MAX: usize = 2_000_000;
/// Maximum operations printed from a history that is not linearizable.
const SHOWN: usize = 12;
/// The maximum number of linearizability searches in each of the two passes of `shrink`.
const SEARCHES_MAX: usize = 2_000;

/// Checks that the reads and writes of each test value are linearizable, and returns how many were
/// checked. It may be called mid-run. `claims` holds each promotion's reported data loss, by the
/// epoch that it starts. If a promotion lost nothing, the epochs before and after it are checked as
/// one history.
///
/// # Errors
/// A minimised history that is not linearizable.
pub(crate) fn linear(history: &History, claims: &BTreeMap<u64, Claim>) -> Result<usize, String> {
    // Skip epochs whose promotion has not been observed: their starting state is unknown.
    let latest = claims.keys().next_back().copied().unwrap_or(FIRST_EPOCH);
    let mut checked = 0;
    for key in 0..KEYS {
        let mut spans: BTreeMap<usize, Vec<Operation>> = BTreeMap::new();
        let known = history.operations().filter(|one| one.epoch <= latest);
        let mut operations: Vec<Operation> = known.copied().collect();
        operations
            .retain(|operation| operation.key == key && must_be_linearized(operation, claims));
        operations.sort_by_key(|operation| operation.began);
        for operation in operations {
            let mut breaks = claims.range(..=operation.epoch);
            let span = breaks
                .by_ref()
                .filter(|(_, claim)| !claim.is_zero())
                .count();
            spans.entry(span).or_default().push(operation);
        }
        for (span, operations) in spans {
            // The value starts at 0, but is unknown after a promotion that may have lost writes.
            let first = (span == 0).then_some(0);
            checked += operations.len();
            if is_linearizable(&operations, first)? {
                continue;
            }
            let failing_prefix = shrink(failing_prefix(&operations, first)?, first);
            let shown: Vec<String> = failing_prefix
                .iter()
                .rev()
                .take(SHOWN)
                .rev()
                .map(describe)
                .collect();
            return Err(format!(
                "register {key} is not linearizable; {} of its {} operations show it: {}",
                failing_prefix.len(),
                operations.len(),
                shown.join("; ")
            ));
        }
    }
    Ok(checked)
}

/// Whether the linearizability check includes this operation. It leaves out reads that got no
/// response, and reads that an unfenced old primary served after the promotion was decided.
fn must_be_linearized(operation: &Operation, claims: &BTreeMap<u64, Claim>) -> bool {
    let next = claims.get(&(operation.epoch + 1));
    let is_late = |claim: &Claim| operation.ended.is_some_and(|ended| ended > claim.moment);
    // With a broken clock assumption, the run goes on to show that no write is lost.
    let is_fenced = |claim: &Claim| {
        claim.acknowledged || claim.witnessed && !planted::is(Fault::SlowLeaseClock)
    };
    match (operation.kind, operation.ended) {
        (RegisterOp::Read(_), None) => false,
        (RegisterOp::Read(_), Some(_)) => {
            next.is_none_or(|claim| is_fenced(claim) || !is_late(claim))
        }
        (RegisterOp::Wrote(_), _) => true,
    }
}

fn describe(operation: &Operation) -> String {
    let Operation {
        epoch,
        node,
        kind,
        began,
        ended,
        ..
    } = operation;
    let ended = ended.map_or_else(|| "unknown".to_owned(), |ended| ended.to_string());
    format!("{kind:?} at node {node} in epoch {epoch} from {began} to {ended}")
}

/// Returns the shortest prefix of the history that is not linearizable.
fn failing_prefix(operations: &[Operation], first: Option<u64>) -> Result<Vec<Operation>, String> {
    let ends: BTreeSet<u64> = operations.iter().filter_map(|one| one.ended).collect();
    for end in ends {
        let begun = operations.iter().filter(|one| one.began < end).copied();
        let known = begun.filter_map(|one| match (one.ended, one.kind) {
            (Some(ended), _) if ended <= end => Some(one),
            (_, RegisterOp::Read(_)) => None,
            (_, RegisterOp::Wrote(_)) => Some(Operation { ended: None, ..one }),
        });
        let known: Vec<Operation> = known.collect();
        if !is_linearizable(&known, first)? {
            return Ok(known);
        }
    }
    Ok(operations.to_vec())
}

/// Shrinks a failing history to a small subset that is still not linearizable.
fn shrink(operations: Vec<Operation>, first: Option<u64>) -> Vec<Operation> {
    // Remove a write together with its reads: a read without its write would fail trivially.
    let by_value = |one: &Operation| match one.kind {
        RegisterOp::Wrote(value) | RegisterOp::Read(value) => Some(value),
    };
    let by_read = |one: &Operation| match one.kind {
        RegisterOp::Wrote(_) => None,
        RegisterOp::Read(_) => Some(one.began),
    };
    let fewer = remove_irrelevant(operations, first, by_value);
    remove_irrelevant(fewer, first, by_read)
}

/// Removes groups of operations for as long as the rest is still not linearizable. It tries many
/// groups at once first, and then halves that number.
fn remove_irrelevant(
    operations: Vec<Operation>,
    first: Option<u64>,
    group_of: impl Fn(&Operation) -> Option<u64>,
) -> Vec<Operation> {
    let parts: BTreeSet<u64> = operations.iter().filter_map(&group_of).collect();
    let parts: Vec<u64> = parts.into_iter().collect();
    let mut left = operations;
    let mut searches = 0;
    let mut size = parts.len();
    while size > 0 {
        for some in parts.chunks(size) {
            if searches >= SEARCHES_MAX {
                return left;
            }
            searches += 1;
            let is_kept = |one: &&Operation| {
                let part = group_of(one);
                part.is_none_or(|part| some.binary_search(&part).is_err())
            };
            let fewer: Vec<Operation> = left.iter().filter(is_kept).copied().collect();
            if fewer.len() < left.len() && is_linearizable(&fewer, first) == Ok(false) {
                left = fewer;
            }
        }
        size /= 2;
    }
    left
}

/// A state of the search: a bitset of the operations ordered so far, and the value after them, if
/// known.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SearchState {
    done: Vec<u64>,
    value: Option<u64>,
}

impl SearchState {
    fn has(&self, at: usize) -> bool {
        let word = self.done.get(at / 64);
        word.is_some_and(|word| word & (1 << (at % 64)) != 0)
    }

    fn with(&self, at: usize, value: u64) -> Self {
        let mut next = self.clone();
        if let Some(word) = next.done.get_mut(at / 64) {
            *word |= 1 << (at % 64);
        }
        next.value = Some(value);
        next
    }

    /// Returns the operations that may be ordered next. Such an operation is not yet ordered, and
    /// no other unordered operation ended before it began.
    fn next(&self, operations: &[Operation]) -> Vec<usize> {
        let mut first_end = u64::MAX;
        let mut next = Vec::new();
        let all_done = self.done.iter().take_while(|word| **word == u64::MAX);
        let done = 64 * all_done.count();
        for (at, operation) in operations.iter().enumerate().skip(done) {
            if operation.began > first_end {
                break;
            }
            if !self.has(at) {
                first_end = first_end.min(operation.ended.unwrap_or(u64::MAX));
                next.push(at);
            }
        }
        next
    }
}

/// Whether the operations, sorted by start time, are linearizable.
fn is_linearizable(operations: &[Operation], first: Option<u64>) -> Result<bool, String> {
    let read: BTreeSet<u64> = operations
        .iter()
        .filter_map(|one| match one.kind {
            RegisterOp::Read(value) => Some(value),
            RegisterOp::Wrote(_) => None,
        })
        .collect();
    // A write that was neither acknowledged nor read can be treated as never executed.
    let is_observable = |one: &&Operation| match one.kind {
        RegisterOp::Wrote(value) => one.ended.is_some() || read.contains(&value),
        RegisterOp::Read(_) => true,
    };
    let operations: Vec<Operation> = operations.iter().filter(is_observable).copied().collect();
    let start = SearchState {
        done: vec![0; operations.len().div_ceil(64)],
        value: first,
    };
    let mut tried = BTreeSet::new();
    let mut left = vec![start];
    while let Some(reached) = left.pop() {
        let mut is_complete = true;
        let mut candidates = reached.next(&operations);
        // A read of the current value changes nothing, so no order gains by delaying it. Trying
        // every order of many overlapping reads would take exponential time.
        let reads_current = |at: &&usize| {
            let read = operations.get(**at).filter(|one| one.ended.is_some());
            read.is_some_and(|one| reached.value.map(RegisterOp::Read) == Some(one.kind))
        };
        if let Some(at) = candidates.iter().find(reads_current).copied() {
            candidates = vec![at];
        }
        for at in candidates {
            let Some(operation) = operations.get(at) else {
                continue;
            };
            is_complete &= operation.ended.is_none();
            let after = match operation.kind {
                RegisterOp::Wrote(value) => Some(value),
                RegisterOp::Read(value) => {
                    reached.value.is_none_or(|at| at == value).then_some(value)
                }
            };
            let Some(next) = after.map(|value| reached.with(at, value)) else {
                continue;
            };
            if tried.insert(next.clone()) {
                left.push(next);
            }
        }
        if is_complete {
            return Ok(true);
        }
        if tried.len() > SEARCH_STATES_MAX {
            return Err(format!(
                "linearizability: more than {SEARCH_STATES_MAX} search states for {} operations",
                operations.len()
            ));
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests;
