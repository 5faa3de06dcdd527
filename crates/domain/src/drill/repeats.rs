//! Counts the answers to a dropped history's must-repeat items, and checks each repeat's effect (I13).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::access::remains;
use super::statement::LISTED_MAX;
use crate::audit::{Facts, Kind, Row, Verdict};
use crate::line::LogId;
use crate::primitives::id::SessionId;
use crate::removal::ledger::{self, Gap};
use crate::removal::{AccessTarget, MustRepeat, Removal, Reply, named, node};
use crate::schedule::session::Evidence;
use crate::state::State;

/// The state of all of a history's items. Evidence bundles hold it, so its field names are fixed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepeatFindings {
    /// The number of items without an answer.
    pub unanswered: u64,
    /// The number of waived items.
    pub waived: u64,
    /// The number of repeated items. It includes the three counts below.
    pub repeated: u64,
    /// Repeats whose access is back because a later audit record granted it.
    pub granted_again: u64,
    /// Repeats of which the state does not show what they should have removed.
    pub unchecked: u64,
    /// Repeats whose access works, or would work after a resume.
    pub failed: u64,
    /// The access that the first failed repeats left, by item number.
    pub left: BTreeMap<u64, String>,
    /// The period whose removals may be missing.
    pub gap: Option<Gap>,
    /// Whether two operators accepted the gap.
    pub is_gap_accepted: bool,
}

/// A repeated item of whose access the main line still has some.
#[derive(Debug)]
struct SuspectRepeat {
    number: u64,
    left: Vec<Removal>,
    /// The part of `left` that no audit record has granted since the repeat.
    unexplained: Vec<Removal>,
}

/// Compares the repeated items with the main line's state. If access is left, the audit trail must
/// show that it was granted again after the repeat.
#[derive(Debug, Default)]
pub struct RepeatCheck {
    findings: RepeatFindings,
    suspects: BTreeMap<AccessTarget, Vec<SuspectRepeat>>,
    targets: BTreeMap<u64, AccessTarget>,
    history: Option<SessionId>,
    repeat_entry: Option<LogId>,
}

impl RepeatCheck {
    /// Checks the items of a session, a promotion or a restore against the main line's state.
    #[must_use]
    pub fn new(state: &State, id: &SessionId) -> Self {
        let mut check = Self {
            history: Some(id.clone()),
            ..Self::default()
        };
        if let Some(history) = ledger::history(state, id) {
            check.findings.gap = history.gap;
            check.findings.is_gap_accepted = history.is_gap_accepted;
        }
        // A shadow drill's items need no answer.
        let plan = state.plan(id).filter(|plan| plan.shadow.is_none());
        let record = plan.and_then(|plan| plan.final_record.as_ref());
        let evidence = record.and_then(|record| record.evidence.as_ref());
        for item in ledger::items(state, id, 0) {
            check.add_item(state, &item.change, item.reply.as_ref(), evidence);
        }
        // The ledger lacks the items that were answered before rules version 6.
        for item in evidence.iter().flat_map(|all| &all.must_repeat) {
            if ledger::item(state, id, item.sequence).is_none() {
                let reply = record.and_then(|record| record.replies.get(&item.sequence));
                check.add_item(state, item, reply, evidence);
            }
        }
        check
    }

    fn add_item(
        &mut self,
        state: &State,
        item: &MustRepeat,
        reply: Option<&Reply>,
        evidence: Option<&Evidence>,
    ) {
        match reply {
            None | Some(Reply::Held) => self.findings.unanswered += 1,
            Some(Reply::Waived { .. }) => self.findings.waived += 1,
            Some(Reply::Repeated) => self.add_repeat(state, item, evidence),
        }
    }

    fn add_repeat(&mut self, state: &State, item: &MustRepeat, evidence: Option<&Evidence>) {
        self.findings.repeated += 1;
        let mut left = match evidence.filter(|_| item.of == AccessTarget::Cards) {
            Some(all) => Vec::from_iter(all.revocations.iter().map(|list| Removal::Certificates {
                list: Box::new(list.clone()),
                is_truncated: false,
            })),
            None => named(item),
        };
        let is_unknown = left.iter().any(|one| matches!(one, Removal::Unknown(_)));
        left.retain(|one| remains(state, item, one));
        if left.is_empty() {
            self.findings.unchecked += u64::from(is_unknown);
            return;
        }
        self.targets.insert(item.sequence, item.of.clone());
        let suspects = self.suspects.entry(item.of.clone()).or_default();
        suspects.push(SuspectRepeat {
            number: item.sequence,
            unexplained: left.clone(),
            left,
        });
    }

    /// Whether the result depends on the main line's audit records since the history forked.
    #[must_use]
    pub fn needs_trail(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Adds the main line's next audit record.
    pub fn add(&mut self, row: &Row) {
        if row.verdict != Verdict::Done || self.repeat_entry == Some(row.log) {
            return;
        }
        if let Some(Facts::Repeats { history, items }) = row.read_facts()
            && self.history == Some(history)
        {
            self.repeat_entry = Some(row.log);
            // The repeat had to remove whatever was granted before it.
            for number in items {
                let suspects = self
                    .targets
                    .get(&number)
                    .and_then(|of| self.suspects.get_mut(of));
                for suspect in suspects
                    .into_iter()
                    .flatten()
                    .filter(|one| one.number == number)
                {
                    suspect.unexplained.clone_from(&suspect.left);
                }
            }
            return;
        }
        let of = AccessTarget::of(row).unwrap_or(AccessTarget::Service);
        for suspect in self.suspects.get_mut(&of).into_iter().flatten() {
            suspect.unexplained.retain(|one| !grants(row, one));
        }
    }

    /// Returns the findings.
    #[must_use]
    pub fn finish(self) -> RepeatFindings {
        let mut findings = self.findings;
        for (of, suspects) in self.suspects {
            for suspect in suspects {
                let Some(access) = suspect.unexplained.first() else {
                    findings.granted_again += 1;
                    continue;
                };
                findings.failed += 1;
                if findings.left.len() < LISTED_MAX {
                    findings
                        .left
                        .insert(suspect.number, format!("{of} keeps {access}"));
                }
            }
        }
        findings
    }
}

/// Whether this record about the removal's target can grant that access. A resume grants only what
/// a suspension removed, and nothing brings back a secret.
fn grants(row: &Row, removal: &Removal) -> bool {
    match (row.kind, removal) {
        (Kind::RoleGranted, Removal::Role(role)) => row.role() == Some(role),
        (Kind::MethodsSet, Removal::Method(method, _)) => {
            row.method.is_none_or(|one| one == *method)
        }
        (Kind::NodesChanged, Removal::Node(slot)) => {
            let mut removed = BTreeSet::from([*slot]);
            node::track(&mut removed, row);
            !removed.contains(slot)
        }
        (Kind::AccountCreated, _)
        | (Kind::AccountResumed | Kind::ParticipantResumed, Removal::Suspension)
        | (Kind::LeavingDateSet, Removal::Leaving(_))
        | (Kind::CardRegistered, Removal::Card(_))
        | (Kind::GoLiveSet, Removal::GoLive(_))
        | (Kind::PolicySet, Removal::Policy(_))
        | (Kind::CallerRegistered, Removal::Caller(_) | Removal::Portal(_))
        | (
            Kind::ApplicationRegistered,
            Removal::Client(_) | Removal::Application(_) | Removal::Role(_),
        ) => true,
        _ => false,
    }
}
