//! Fuzzes `apply` with sequences of log entries on the main line and on branches. It must never
//! panic, because such an entry would crash every node at every start. A node restored from a
//! snapshot must have the same outcomes and state (I4). The clock must not go back, and the audit
//! chain must have no gap (I7).

use std::collections::BTreeMap;

use domain::primitives::encoding;
use domain::state::{Damaged, RULES_VERSION, State};
use domain::{Envelope, LineId, LogId, Row, apply, line};

use crate::tree;

/// The number of entries applied per input, limited to keep each run short.
const ENTRIES_MAX: usize = 300;
/// The number of entries after which the second state is restored from a snapshot again.
const SNAPSHOT_EVERY: u64 = 16;

pub(crate) fn read(bytes: &[u8]) -> bool {
    let mut lines: BTreeMap<LineId, LineReplicas> = BTreeMap::new();
    let mut accepted = false;
    let entries = tree::values(bytes).take(ENTRIES_MAX);
    for entry in entries.filter_map(|(entry, _)| encoding::decode::<Envelope>(entry).ok()) {
        let line = if let Some(line) = lines.get_mut(&entry.line) {
            line
        } else {
            let main = lines.get(&LineId::Main).map(|main| line::fork(&main.state));
            let initial = LineReplicas::new(main.unwrap_or_else(State::unfounded));
            lines.entry(entry.line.clone()).or_insert(initial)
        };
        accepted |= line.apply(&entry);
    }
    for line in lines.values() {
        line.assert_consistent();
    }
    accepted
}

/// Two replicas of a line: `state` applies every entry, and `other` restarts from snapshots.
struct LineReplicas {
    state: State,
    other: State,
    index: u64,
}

impl LineReplicas {
    fn new(state: State) -> Self {
        Self {
            other: state.clone(),
            state,
            index: 0,
        }
    }

    /// Returns whether the command succeeded. Like a node, applies nothing under unknown rules.
    fn apply(&mut self, entry: &Envelope) -> bool {
        if self.state.header().rules_version > RULES_VERSION {
            return false;
        }
        self.index += 1;
        let at = LogId {
            term: 1,
            node: 1,
            index: self.index,
        };
        let before = self.state.header().clone();
        let applied = apply(&mut self.state, &entry.line, at, entry);
        let other = apply(&mut self.other, &entry.line, at, entry);
        assert_eq!(applied, other, "who began with a snapshot says otherwise");
        let after = self.state.header();
        assert!(after.clock >= before.clock, "the clock runs backwards");
        let end = applied.audit.iter().fold(before.audit, |end, row| {
            let begins = (row.sequence, row.previous);
            assert_eq!(begins, (end.sequence, end.hash), "the trail has a hole");
            row.head()
        });
        assert_eq!(after.audit, end, "the trail ends elsewhere");
        if self.index.is_multiple_of(SNAPSHOT_EVERY) {
            self.assert_consistent();
            self.other = restarted(&self.state);
        }
        matches!(
            applied.outcome.result,
            domain::apply::outcome::Result::Done(_)
        )
    }

    fn assert_consistent(&self) {
        let digests = self.state.digests();
        let restarted = restarted(&self.state);
        for (other, what) in [(&self.other, "later entries"), (&restarted, "a snapshot")] {
            if other.digests() != digests {
                let (here, there) = differing(&self.state, other);
                panic!("after {what}: {here:?} is there as {there:?}");
            }
        }
    }
}

/// Returns the rows that are only in the first state, and those only in the second.
fn differing(one: &State, other: &State) -> (Vec<Row>, Vec<Row>) {
    let (one, other): (Vec<Row>, Vec<Row>) = (one.rows().collect(), other.rows().collect());
    let only = |rows: &[Row], not: &[Row]| {
        rows.iter()
            .filter(|row| !not.contains(row))
            .cloned()
            .collect()
    };
    (only(&one, &other), only(&other, &one))
}

/// Returns the state that a node has after restarting from a snapshot.
fn restarted(state: &State) -> State {
    match State::from_rows(state.rows()) {
        Ok(restarted) => restarted,
        Err(Damaged::NewerRules { .. }) => state.clone(),
        Err(why @ Damaged::NoHeader) => panic!("{why}"),
    }
}
