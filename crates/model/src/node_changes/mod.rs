//! Enumerates additions, removals and replacements of nodes around a promotion of the west.
//!
//! A case has three parts: the old main line's log (`history`), the part of it that each machine
//! holds (`machines`), and the machines that respond. The real `domain::apply` builds every state.
//! The real `failover_rules` then promote, fence and reinstate, and their claims are compared with
//! what the old line committed and can still commit.
//!
//! The old line has one leader throughout; the main model covers elections and diverging logs.
#![allow(
    clippy::expect_used,
    reason = "the model builds its own inputs, so a refused one is a bug and must panic"
)]

use std::collections::{BTreeMap, BTreeSet};

use domain::NodeId;
use failover_rules::fence::LastMembers;

use crate::state::Centre;
use history::History;
use machines::{Log, Machines};
use promotion::Promotion;

mod fence;
mod history;
mod machines;
mod promotion;
mod reinstatement;

type Nodes = BTreeSet<NodeId>;

/// A deliberate bug in the facts that the rules get, or in the order of their calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Nodes report their centre's members, but not its Raft voters.
    VotersUnknown,
    /// A fenced majority of the members that the west knows always counts as a fence.
    NoLastMembers,
    /// A reading of the old primary settles its members, although the nodes resumed afterwards.
    ResumedReading,
    /// The coordinator freezes the nodes that it knows, whatever their logs list.
    OneFreezeRound,
    /// A wiped machine's report counts for the node that it replaced.
    WipedReportCounts,
    /// A write is protected without the secondary's former members.
    NoFormerMembers,
    /// The new line starts with any majority of the order's voters.
    NoOverlap,
    /// A half-copied replacement counts towards the list of lost writes.
    WipedLogCounts,
    /// A reinstatement ignores the changes of nodes in the dropped entries.
    DroppedChangesIgnored,
    /// A reinstatement ignores the removals from before the promotion.
    EarlierRemovalsIgnored,
    /// Added nodes do not send their addresses.
    NoIntroductions,
}

/// A property that every case must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// I9: the state from which the new line continues accepts the signed terms.
    NewLineBegins,
    /// I12: after an acknowledged fence, the old line can commit nothing.
    FenceStopsOldLine,
    /// I11: a promotion loses no more acknowledged entries than it reports.
    LossIsBounded,
    /// I12: once a promotion without loss starts, the old line can protect nothing.
    OrderStopsProtection,
    /// I12: a list of lost writes that counts as complete has every committed entry.
    ListIsComplete,
    /// I13: the dropped removals count as read only if every committed entry was read.
    RemovalsAreRead,
    /// I13: a surviving member that holds dropped entries is fenced and read.
    SurvivorIsRead,
    /// I13: a removed node does not return.
    RemovedStaysOut,
    /// I7: the main line accepts the ids of the returning nodes, and their machines never had them.
    IdsAreNew,
}

/// The bounds of an enumeration.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// The initial number of nodes in the east and in the west.
    pub nodes: [u64; 2],
    /// The most changes of nodes in the east and in the west. They may overlap.
    pub changes: [u8; 2],
    /// The most different log lengths among a centre's responding machines.
    pub lengths: usize,
    /// The deliberate bug that the enumeration must find, if any.
    pub fault: Option<Fault>,
}

/// The result of an enumeration.
#[derive(Debug, Default)]
pub struct Findings {
    /// The number of cases.
    pub cases: u64,
    /// For each invariant, the number of claims that were compared with the facts.
    pub checked: BTreeMap<Invariant, u64>,
    /// The first case that violates each invariant.
    pub violations: BTreeMap<Invariant, String>,
}

impl Findings {
    fn check(&mut self, invariant: Invariant, holds: bool, describe: impl FnOnce() -> String) {
        *self.checked.entry(invariant).or_default() += 1;
        if !holds {
            self.violations.entry(invariant).or_insert_with(describe);
        }
    }
}

/// One promotion, with one state of the old primary's machines.
struct Case<'a> {
    history: &'a History,
    promotion: &'a Promotion<'a>,
    east: &'a Machines,
    fault: Option<Fault>,
}

impl Case<'_> {
    /// The report of a fenced node of the east on the end of its log.
    fn last_members(&self, node: NodeId, log: Log) -> LastMembers {
        let report = promotion::report(self.history, log, self.fault);
        LastMembers {
            node,
            end: (1, report.last),
            members: self.history.0[log.end].members(Centre::East),
            voters: report.voters,
        }
    }

    fn describe(&self) -> String {
        format!("{}\neast: {}", self.promotion.describe(), self.east)
    }
}

impl Bounds {
    /// Checks every case, or stops after the first history that violates `until`.
    #[must_use]
    pub fn enumerate(&self, until: Option<Invariant>) -> Findings {
        let mut findings = Findings::default();
        for history in History::all(self) {
            self.check_history(&history, &mut findings);
            if until.is_some_and(|until| findings.violations.contains_key(&until)) {
                break;
            }
        }
        findings
    }

    fn check_history(&self, history: &History, findings: &mut Findings) {
        let easts = Machines::all(history, Centre::East, self);
        for west in &Machines::all(history, Centre::West, self) {
            for promotion in &Promotion::all(history, west, self.fault, findings) {
                promotion.check_without_fence(findings);
                // A machine learns its id only from a committed entry.
                for east in easts
                    .iter()
                    .filter(|east| east.committed >= west.registered)
                {
                    let case = Case {
                        history,
                        promotion,
                        east,
                        fault: self.fault,
                    };
                    findings.cases += 1;
                    fence::check(&case, findings);
                    reinstatement::check(&case, findings);
                }
            }
        }
    }
}
