//! A model of a secondary that returns from a disk snapshot, and claims the production witness.
//!
//! Leaders append entries, a new leader may replace the uncommitted ones, and heartbeats arrive late.

use std::collections::BTreeSet;

use stateright::{Model, Property};
use witness_rules::{Operation, Position, Request, Tenure, Witness};

/// The safety property.
pub const HAS_REPORTED: &str =
    "I12: a claim is granted exactly if its log has every reported entry";

const LENGTH_MAX: usize = 3;
const TERM_MAX: u64 = 3;

/// The model. With `ignores_terms`, a deliberate bug, positions have only their index.
#[derive(Debug, Clone, Copy)]
pub struct ProtectedModel {
    /// Whether the bug is planted.
    pub ignores_terms: bool,
}

/// The term of each entry.
type Log = Vec<u64>;

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ProtectedState {
    witness: Witness<bool>,
    term: u64,
    log: Log,
    /// The log's length at each commit. A heartbeat with any of them may still arrive.
    committed: BTreeSet<usize>,
    reported: usize,
    snapshot: Log,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtectedAction {
    /// The secondary receives an entry.
    Append,
    /// The whole log is committed.
    Commit,
    /// A new leader replaces the uncommitted entries.
    Elect,
    /// The witness receives a heartbeat with this length.
    Report(usize),
    /// Somebody copies the secondary's disk.
    Snapshot,
}

impl ProtectedModel {
    fn send(self, witness: &mut Witness<bool>, operation: Operation, log: &[u64]) -> bool {
        let position = Position {
            epoch: 1,
            leader: (
                log.last()
                    .filter(|_| !self.ignores_terms)
                    .map_or(0, |term| *term),
                1,
            ),
            index: log.len() as u64,
        };
        let request = Request {
            tenure: Tenure {
                epoch: 1,
                generation: 0,
                primary: true,
            },
            seen: witness.record().map_or(0, |record| record.sequence),
            operation,
        };
        let is_primary = !matches!(operation, Operation::Claim { .. });
        witness
            .handle_at(&is_primary, &request, Some(position), 0)
            .is_ok()
    }
}

impl Model for ProtectedModel {
    type State = ProtectedState;
    type Action = ProtectedAction;

    fn init_states(&self) -> Vec<ProtectedState> {
        let mut state = ProtectedState::default();
        for operation in [Operation::Degrade, Operation::Clear] {
            self.send(&mut state.witness, operation, &[]);
        }
        vec![state]
    }

    fn actions(&self, state: &ProtectedState, actions: &mut Vec<ProtectedAction>) {
        use ProtectedAction::{Append, Commit, Elect, Report, Snapshot};
        actions.extend([Append, Commit, Elect, Snapshot]);
        actions.extend(state.committed.iter().copied().map(Report));
    }

    fn next_state(&self, last: &ProtectedState, action: ProtectedAction) -> Option<ProtectedState> {
        let mut state = last.clone();
        match action {
            ProtectedAction::Append => state.log.push(state.term),
            ProtectedAction::Commit => state.committed.extend([state.log.len()]),
            ProtectedAction::Elect => {
                state.term += 1;
                state
                    .log
                    .truncate(state.committed.last().map_or(0, |length| *length));
            }
            ProtectedAction::Report(length) => {
                self.send(
                    &mut state.witness,
                    Operation::Heartbeat,
                    &state.log[..length],
                );
                state.reported = state.reported.max(length);
            }
            ProtectedAction::Snapshot => state.snapshot.clone_from(&state.log),
        }
        (state.log.len() <= LENGTH_MAX && state.term <= TERM_MAX).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(
            HAS_REPORTED,
            |model: &Self, state: &ProtectedState| {
                let claim = Operation::Claim { automatic: false };
                model.send(&mut state.witness.clone(), claim, &state.snapshot)
                    == state.snapshot.starts_with(&state.log[..state.reported])
            },
        )]
    }
}
