//! Generates the old main line's logs, with the real state after each entry.

use std::fmt;
use std::rc::Rc;

use domain::access::approval::{Act, Signed};
use domain::audit::Row;
use domain::topology::centre::nodes::Change;
use domain::topology::centre::{self, Centres};
use domain::topology::cluster;
use domain::topology::protection;
use domain::{Actor, Command, Digest, NodeId, State};
use failover_rules::membership::{Voters, keeps_quorum_during};

use super::{Bounds, Nodes};
use crate::fixtures::founding;
pub(super) use crate::fixtures::{NOW, approvals, name, node, submit};
use crate::state::Centre;

const TIMETABLE: &str = r#"
[[weekly]]
id = "day"
weekdays = ["Mon"]
opens = "08:00"
closes = "20:00"
"#;

/// A log entry. Each also stands for the writes that are committed together with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    Bootstrap,
    Degrade,
    /// Operators change a centre's members. A replacement adds and removes.
    Change {
        centre: Centre,
        add: Option<NodeId>,
        remove: Option<NodeId>,
    },
    /// Raft's joint consensus between the voters and the east's members.
    Joint,
    /// The end of joint consensus.
    Uniform,
    /// The west's former members need not protect writes any more.
    Settled,
    /// A client's write. It ends every log.
    Write,
}

/// The line after one entry.
pub(super) struct Position {
    pub(super) entry: Entry,
    pub(super) state: State,
    pub(super) digest: Digest,
    pub(super) voters: Voters,
    /// The entry's audit records.
    pub(super) rows: Vec<Row>,
}

impl Position {
    pub(super) fn centres(&self) -> &Centres {
        self.state.centres().expect("the cluster is bootstrapped")
    }

    pub(super) fn members(&self, centre: Centre) -> Nodes {
        self.state.nodes_of(&name(centre)).collect()
    }

    pub(super) fn is_degraded(&self) -> bool {
        self.state.header().protection.degraded_since.is_some()
    }

    /// Returns the position after `entry`, unless the nodes or the state machine refuse it.
    fn next(&self, entry: Entry) -> Option<Self> {
        let (mut state, mut voters) = (self.state.clone(), self.voters.0.clone());
        let (leader, mut rows) = (Actor::Node(NodeId(1)), Vec::new());
        match entry {
            Entry::Bootstrap | Entry::Write => {}
            Entry::Degrade => {
                let degrade = Command::Protection(protection::Command::Degrade);
                rows = submit(&mut state, leader, degrade)?;
            }
            Entry::Change {
                centre,
                add,
                remove,
            } => {
                let change = Change {
                    centre: name(centre),
                    add: add.into_iter().map(node).collect(),
                    remove: remove.into_iter().collect(),
                    tail: None,
                    moved: None,
                };
                let all = voters.iter().flatten().copied().collect();
                keeps_quorum_during(self.centres(), &all, &change, |_| true).then_some(())?;
                let change = Box::new(change);
                for (operator, approval) in approvals(&state, &Act::Nodes(change.clone())) {
                    let (change, reason) = (change.clone(), "model".to_owned());
                    let command = Command::Centre(centre::Command::ChangeNodes { change, reason });
                    let signed = Command::Signed(Box::new(Signed { approval, command }));
                    rows.extend(submit(&mut state, Actor::Operator(operator), signed)?);
                }
            }
            Entry::Joint => {
                let members = self.members(Centre::East);
                (voters.len() == 1 && voters[0] != members).then(|| voters.push(members))?;
            }
            Entry::Uniform => drop((voters.len() == 2).then(|| voters.remove(0))?),
            Entry::Settled => {
                let until = self.centres().former.as_ref()?.until;
                let settled = Command::Centre(centre::Command::NodesSettled { until });
                rows = submit(&mut state, leader, settled)?;
            }
        }
        Some(Self {
            entry,
            digest: state.digests().full,
            state,
            voters: Voters(voters),
            rows,
        })
    }
}

/// A log, indexed by position.
#[derive(Clone)]
pub(super) struct History(pub(super) Vec<Rc<Position>>);

impl History {
    /// Returns every log within the bounds, shortest first. Replication degrades before all changes,
    /// after them, or never.
    pub(super) fn all(bounds: &Bounds) -> Vec<Self> {
        let start = Self(vec![Rc::new(bootstrap(bounds))]);
        let mut open = vec![start.clone()];
        open.extend(start.then(Entry::Degrade));
        let mut all = Vec::new();
        while let Some(history) = open.pop() {
            let steps = [Entry::Joint, Entry::Uniform, Entry::Settled].into_iter();
            let steps = steps.chain(history.changes(bounds));
            open.extend(steps.filter_map(|entry| history.then(entry)));
            let degraded = history.then(Entry::Degrade).filter(|_| history.end() > 0);
            let ends = degraded.into_iter().chain([history]);
            all.extend(ends.filter_map(|history| history.then(Entry::Write)));
        }
        all.sort_by_key(Self::end);
        all
    }

    fn then(&self, entry: Entry) -> Option<Self> {
        let mut longer = self.clone();
        longer.0.push(Rc::new(self.0[self.end()].next(entry)?));
        Some(longer)
    }

    /// Returns the changes of nodes that may come next.
    fn changes(&self, bounds: &Bounds) -> Vec<Entry> {
        let mut entries = Vec::new();
        let last = &self.0[self.end()];
        for (centre, most) in [Centre::East, Centre::West].into_iter().zip(bounds.changes) {
            let made = self
                .0
                .iter()
                .filter(|one| one.entry.changes(centre))
                .count();
            if made >= usize::from(most) {
                continue;
            }
            let change = |add, remove| Entry::Change {
                centre,
                add,
                remove,
            };
            let highest = self.slots(centre).last().map_or(0, |slot| slot.0);
            entries.push(change(Some(NodeId(highest + 1)), None));
            // The nodes that no change has named are interchangeable, so one stands for all.
            let (named, others): (Vec<_>, Vec<_>) = last
                .members(centre)
                .into_iter()
                .partition(|id| self.names(id.slot()));
            for id in named.into_iter().chain(others.first().copied()) {
                entries.push(change(None, Some(id)));
                entries.push(change(Some(id.next_incarnation()), Some(id)));
            }
        }
        entries
    }

    /// The position of the last entry.
    pub(super) fn end(&self) -> usize {
        self.0.len() - 1
    }

    /// Every id that has been a member of the centre.
    pub(super) fn ids(&self, centre: Centre) -> Nodes {
        self.0.iter().flat_map(|one| one.members(centre)).collect()
    }

    pub(super) fn slots(&self, centre: Centre) -> Nodes {
        self.ids(centre).into_iter().map(NodeId::slot).collect()
    }

    /// Whether a change adds, removes or replaces a node in this slot.
    pub(super) fn names(&self, slot: NodeId) -> bool {
        self.0.iter().any(|one| {
            matches!(one.entry, Entry::Change { add, remove, .. }
                if add.or(remove).is_some_and(|id| id.slot() == slot))
        })
    }

    /// Whether an entry up to `end` has emptied this slot.
    pub(super) fn has_removed(&self, slot: NodeId, end: usize) -> bool {
        self.0[..=end].iter().any(|one| {
            matches!(one.entry, Entry::Change { add: None, remove: Some(id), .. } if id.slot() == slot)
        })
    }

    /// The position of the entry that gave a node its id.
    pub(super) fn registered_at(&self, id: NodeId) -> usize {
        let lists = |one: &Rc<Position>| one.centres().of_node(id).is_some();
        self.0.iter().position(lists).unwrap_or_default()
    }
}

impl Entry {
    /// Whether the entry changes this centre's members.
    pub(super) fn changes(self, changed: Centre) -> bool {
        matches!(self, Self::Change { centre, .. } if centre == changed)
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut positions = self.0.iter().enumerate();
        positions.try_for_each(|(index, one)| writeln!(f, "{index}: {:?}", one.entry))
    }
}

/// The east's nodes are numbered from 1, and the west's from 11.
fn bootstrap(bounds: &Bounds) -> Position {
    let founding = founding(bounds.nodes, TIMETABLE);
    let voters = founding.primary.nodes.iter().map(|node| node.id).collect();
    let mut state = State::unfounded();
    let found = Command::Cluster(cluster::Command::Found(Box::new(founding)));
    let rows = submit(&mut state, Actor::Node(NodeId(1)), found);
    Position {
        entry: Entry::Bootstrap,
        digest: state.digests().full,
        state,
        voters: Voters(vec![voters]),
        rows: rows.expect("the bootstrap record is valid"),
    }
}
