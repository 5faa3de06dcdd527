//! The model's state, which includes each node's log, its copy of the branch, and whether it has
//! stopped for a promotion.

use domain::LogId;

use crate::Budget;

/// A centre. East is the primary of the first epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Centre {
    /// The initial primary.
    East,
    /// The initial secondary.
    West,
}

impl Centre {
    /// Returns the other centre.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::East => Self::West,
            Self::West => Self::East,
        }
    }
}

/// The content of a main-line entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EntryKind {
    /// A client's change, with its id.
    Change(u8),
    /// Sets the replication mode to `async`.
    Async,
    /// Sets the replication mode to `sync`.
    Sync,
    /// Sets the replication mode to `strict`.
    Strict,
    /// Degrades to asynchronous replication.
    Degrade,
    /// Returns to synchronous replication.
    Recover,
    /// Opens a session at the secondary. This entry is the boundary.
    Open,
    /// Closes the session.
    Close,
    /// Rolls the session over. The value is the number of branch changes that the evidence reports.
    RollOver(u8),
    /// Abandons the session.
    Abandon,
    /// Starts a switchover, during which neither centre serves.
    SwitchStart,
    /// Aborts the switchover.
    SwitchAborted,
    /// Completes the switchover.
    SwitchDone,
    /// Changes the set of voters.
    Members(Voters),
    /// The first entry of the second epoch, with the new primary.
    Begin(Centre),
}

/// The voters of the main line of the first epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Voters {
    /// One centre's nodes.
    Of(Centre),
    /// Joint consensus, which needs a majority in each centre.
    Joint,
}

/// A main-line entry. Each term has one leader, so term and position identify the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    /// The leader's term.
    pub term: u8,
    /// The entry's content.
    pub kind: EntryKind,
}

/// The status of the branch on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BranchStatus {
    /// The node has not started the branch.
    None,
    /// The node has promised never to start the branch.
    Refused,
    /// The node runs the branch, and has stored this many entries.
    Runs(u8),
    /// The node has dropped the branch.
    Dropped,
}

/// A node. Every field except `applied` and `leads` survives a crash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    /// The epoch of the node's main line.
    pub epoch: u8,
    /// The number of log entries inherited from the previous epoch.
    pub base: usize,
    /// The current Raft term.
    pub term: u8,
    /// The main line's log.
    pub log: Vec<Entry>,
    /// The number of main-line entries that the node knows to be committed.
    pub applied: usize,
    /// Whether the node believes that it is the leader.
    pub leads: bool,
    /// Whether the node is frozen for a promotion: it takes no further part in the first epoch.
    pub frozen: bool,
    /// The log that the node reported before it was frozen. Only `Fault::ReadBeforeFreeze` sets it.
    pub read_early: Option<Vec<Entry>>,
    /// Whether the promotion makes this node a voter of the new main line.
    pub is_new_voter: bool,
    /// Whether this node of the old primary reported its log when operators signed the promotion.
    pub read: bool,
    /// Whether the node has received and accepted the promotion that operators signed.
    pub accepted: bool,
    /// The status of the branch on this node.
    pub branch: BranchStatus,
    /// Whether the node has stored the closed branch's audit records.
    pub copied: bool,
}

impl Node {
    /// Whether the node has stopped the old main line for a promotion. Mirrors
    /// `EpochStanding::stops`.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.epoch == 1 && (self.accepted || self.frozen)
    }

    /// Whether this node has the first `upto` entries of the other node's log.
    #[must_use]
    pub fn has(&self, other: &Self, upto: usize) -> bool {
        self.epoch == other.epoch
            && self.log.len() >= upto
            // Raft's log matching: equal terms at one position imply equal prefixes.
            && (upto == 0 || self.log[upto - 1].term == other.log[upto - 1].term)
    }
}

/// The id of a log's last entry.
#[must_use]
pub fn last(log: &[Entry]) -> LogId {
    LogId {
        term: log.last().map_or(0, |entry| entry.term.into()),
        node: 0,
        index: log.len() as u64,
    }
}

/// The details of a promotion that operators sign. `Node::is_new_voter` identifies the new voters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Terms {
    /// The centre that becomes the primary.
    pub centre: Centre,
    /// The log that the new main line starts from. It stands for both the log id and the state
    /// digest that operators sign.
    pub genesis: Vec<Entry>,
}

/// The method by which the old primary was fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fence {
    /// A majority of the old primary's nodes accepted the promotion, and so stopped for good.
    Acknowledged,
    /// A fencing command stopped the old primary, or operators correctly declared it stopped.
    Hook,
    /// The old primary still runs: operators accepted a split brain, or wrongly declared it
    /// stopped.
    None,
}

/// The data loss that a promotion reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Loss {
    /// Nothing is lost.
    None,
    /// At most this many entries are lost.
    AtMost(u64),
    /// The loss is unknown.
    Unknown,
}

/// The combined report of the old primary's nodes that were frozen for the promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OldPrimaryReport {
    /// Whether the old primary may have degraded to asynchronous replication.
    pub was_degraded: bool,
    /// An upper bound, if known, on the number of the old primary's entries that the new line
    /// lacks.
    pub extra_entries: Option<u64>,
}

/// The facts that the nodes reported when operators signed the promotion. They decide its data
/// loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SigningFacts {
    /// The number of frozen nodes in the promoted centre.
    pub frozen: usize,
    /// The name of the replication mode, according to the frozen node with the greatest last log
    /// id.
    pub mode: &'static str,
    /// Whether replication was degraded, according to the frozen node with the greatest last log
    /// id.
    pub degraded: bool,
    /// The old primary's report, if a majority of its nodes was frozen.
    pub stopped: Option<OldPrimaryReport>,
}

/// A promotion that operators have signed, with the facts that decide its data loss.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PromotionOrder {
    /// The new primary, and the log that it starts from.
    pub terms: Terms,
    /// The facts that the nodes reported when operators signed the promotion.
    pub found: SigningFacts,
    /// The fencing method and the reported loss, once the fencing step has run.
    pub fenced: Option<(Fence, Loss)>,
}

/// An entry in the branch's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BranchEntry {
    /// A client's change, with its id.
    Change(u8),
    /// The closing entry, which is always last.
    Close,
}

/// The branch's Raft group. The model assumes that Raft is correct, so it keeps a single log, of
/// which each node has a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Branch {
    /// The main-line log from which the first node started the branch.
    pub genesis: Vec<Entry>,
    /// The branch's log.
    pub log: Vec<BranchEntry>,
    /// The number of entries acknowledged to clients.
    pub acknowledged: usize,
}

/// A change that was acknowledged to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AcknowledgedChange {
    /// The change's id.
    pub change: u8,
    /// The epoch of the line that acknowledged the change.
    pub epoch: u8,
    /// Whether the old line committed the change after a later epoch had begun.
    pub split_brain: bool,
    /// Whether the replication mode was `strict` when the change was acknowledged.
    pub strict: bool,
}

/// The state of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    /// All nodes, with the east centre's first. The order within a centre has no meaning.
    pub nodes: Vec<Node>,
    /// The number of nodes in the east.
    pub east: usize,
    /// The acknowledged changes, sorted by id.
    pub acknowledged: Vec<AcknowledgedChange>,
    /// The promotion that has been assessed and is waiting for operators to sign it.
    pub waiting: Option<Terms>,
    /// The promotion that operators have signed, if any.
    pub order: Option<PromotionOrder>,
    /// Whether the old primary is shut down, so that its nodes take no more steps.
    pub gone: bool,
    /// The branch, once a node has started it.
    pub branch: Option<Branch>,
    /// The ids of the changes that the old main line had committed when the new one began. This
    /// includes changes that were never acknowledged.
    pub decided: Option<Vec<u8>>,
    /// The number of times that each kind of event may still happen.
    pub budget: Budget,
}

impl State {
    /// Returns the node's centre.
    #[must_use]
    pub fn centre(&self, node: usize) -> Centre {
        if node < self.east {
            Centre::East
        } else {
            Centre::West
        }
    }

    /// Returns the range of node numbers in a centre.
    #[must_use]
    pub fn numbers(&self, centre: Centre) -> std::ops::Range<usize> {
        match centre {
            Centre::East => 0..self.east,
            Centre::West => self.east..self.nodes.len(),
        }
    }

    /// Returns a centre's nodes.
    #[must_use]
    pub fn nodes_of(&self, centre: Centre) -> &[Node] {
        &self.nodes[self.numbers(centre)]
    }

    /// Whether the node can take steps. Slow nodes need no special case, since any step may be
    /// delayed.
    #[must_use]
    pub fn runs(&self, node: usize) -> bool {
        let is_old = self
            .order
            .as_ref()
            .is_some_and(|one| one.terms.centre != self.centre(node));
        let is_gone = self.gone && is_old;
        !is_gone && !self.nodes[node].is_stopped()
    }

    /// Sorts each centre's nodes, so that states that differ only in node order are equal.
    pub fn sort(&mut self) {
        let east = self.east;
        self.nodes[..east].sort_unstable();
        self.nodes[east..].sort_unstable();
        self.acknowledged.sort_unstable();
    }
}
