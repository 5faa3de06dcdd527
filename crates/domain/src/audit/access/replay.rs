//! Reads the audit trail backwards: undoes the changes after a time, then finds each fact's origin.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{
    AccessChange, AccessFact, AccessRecord, AccessReport, Authority, DroppedPeriod, facts,
    is_reinstatement, is_relevant,
};
use crate::audit::{Kind, Row};
use crate::primitives::id::{AccountId, ParticipantId, SessionId};
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, ledger};
use crate::schedule::session::withdrawn;
use crate::state::State;

/// The audit record with which a fact began to hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Its number.
    pub sequence: u64,
    /// Its time.
    pub at: UnixMs,
    /// Who caused it.
    pub authority: Authority,
}

pub(super) type DatedFact = (AccessFact, Option<Arc<Origin>>);

/// The facts of a past time, stored for the targets that the trail names. All others are unchanged.
#[derive(Debug)]
pub(super) struct PastFacts {
    pub(super) state: Arc<State>,
    named: BTreeMap<AccessTarget, Vec<DatedFact>>,
}

impl PastFacts {
    fn current(state: &State, of: &AccessTarget) -> Vec<DatedFact> {
        facts(state, of)
            .into_iter()
            .map(|fact| (fact, None))
            .collect()
    }

    pub(super) fn get(&self, of: &AccessTarget) -> Cow<'_, [DatedFact]> {
        let named = self.named.get(of);
        named.map_or_else(|| Self::current(&self.state, of).into(), Cow::from)
    }

    pub(super) fn named_accounts(&self) -> impl Iterator<Item = &AccountId> {
        self.named.keys().filter_map(|of| {
            let AccessTarget::Account(id) = of else {
                return None;
            };
            Some(id)
        })
    }

    fn get_mut(&mut self, of: &AccessTarget) -> &mut Vec<DatedFact> {
        let named = self.named.entry(of.clone());
        named.or_insert_with(|| Self::current(&self.state, of))
    }

    fn undo(&mut self, change: &AccessChange) {
        let facts = self.get_mut(&change.of);
        facts.retain(|(fact, _)| !change.added.contains(fact));
        facts.extend(change.ended.iter().map(|fact| (fact.clone(), None)));
        facts.sort_by(|(one, _), (other, _)| one.cmp(other));
    }

    fn attribute(&mut self, row: &Row, change: &AccessChange) {
        let origin = Arc::new(Origin {
            sequence: row.sequence,
            at: row.at,
            authority: change.authority.clone(),
        });
        let unblocks = change.ended.iter().any(|fact| {
            *fact == AccessFact::Held || matches!(fact, AccessFact::Leaves(at) if *at <= row.at)
        });
        for (fact, known) in self.get_mut(&change.of) {
            if known.is_none()
                && (change.added.contains(fact) || (unblocks && *fact == AccessFact::Active))
            {
                *known = Some(Arc::clone(&origin));
            }
        }
    }
}

/// Builds an [`AccessReport`] from the main line's state and its audit records, newest first.
#[derive(Debug)]
pub struct AccessReplay {
    report: AccessReport,
    /// Whether a record from the report's time or earlier has been read.
    is_rewound: bool,
    /// The time to which the last undone clock repair set the clock.
    repaired_to: Option<UnixMs>,
    /// Set while the last undone change bears a time from a wrong clock.
    is_order_unknown: bool,
    /// The reinstatement that followed the next promotion to be read.
    reinstated_at: Option<UnixMs>,
    /// Whether that promotion turned out to have lost writes.
    is_loss_found: bool,
    /// The session that served at the report's time, unless it is already named as a gap. It becomes
    /// one if the main line changed access between its boundary and that time.
    session: Option<DroppedPeriod>,
}

/// The end of every gap that is a session at the secondary.
const MAY_HAVE_WORKED: &str = "access that the main line had removed may have worked there";
/// A session without a record may have been opened without the primary. That is assumed for this
/// long, and until a later session has been opened.
const UNKNOWN_SESSION_MS: u64 = 24 * 3_600_000;

/// Describes the sessions at this time that the main line has no final record of.
fn unfinished_sessions(state: &State, at: UnixMs) -> Vec<String> {
    let open = state.active_branch().and_then(|id| state.plan(id));
    let open = open.filter(|plan| plan.opened_at.min(plan.session.opens) <= at);
    let mut gaps = Vec::from_iter(open.map(|plan| {
        let id = &plan.session.id;
        format!(
            "session {id} is open at the secondary, and its changes are not included; {MAY_HAVE_WORKED}"
        )
    }));
    if let Some(primary) = state.primary().map(|centre| &centre.name)
        && (state.header.clock.since(at) < UNKNOWN_SESSION_MS
            || state.plans().all(|plan| plan.session.opens <= at))
    {
        let opened = at.minus(UNKNOWN_SESSION_MS);
        let due = state.calendar.sessions_between(opened, at.plus(1), primary);
        let due = due
            .iter()
            .filter(|one| one.centre != *primary && one.holds(at));
        gaps.extend(due.filter(|one| state.plan(&one.id).is_none()).map(|one| {
            let id = &one.id;
            format!("session {id} may have been opened without the primary; {MAY_HAVE_WORKED}")
        }));
    }
    let unknown = withdrawn::windows(state).filter(|one| !one.is_settled && one.session.holds(at));
    gaps.extend(unknown.map(|window| withdrawn_gap(&window.session.id)));
    gaps
}

/// Describes a withdrawn window that the secondary has not given up.
pub(super) fn withdrawn_gap(id: &SessionId) -> String {
    format!("session {id} was withdrawn, but the secondary may have opened it; {MAY_HAVE_WORKED}")
}

impl AccessReplay {
    /// Starts a report of one participant, or of all. It includes the changes made exactly at `at`.
    #[must_use]
    pub fn new(state: Arc<State>, participant: Option<ParticipantId>, at: UnixMs) -> Self {
        let gaps = unfinished_sessions(&state, at);
        let named = BTreeMap::new();
        Self {
            report: AccessReport {
                facts: PastFacts { state, named },
                participant,
                at,
                gaps,
                unread: None,
            },
            is_rewound: false,
            repaired_to: None,
            is_order_unknown: false,
            reinstated_at: None,
            is_loss_found: false,
            session: None,
        }
    }

    /// Like `new`, from the facts of every target. `state` only stands in for the accounts, so `gaps`
    /// has whatever a real state would show.
    pub(super) fn from_facts(
        state: State,
        facts: BTreeMap<AccessTarget, Vec<DatedFact>>,
        gaps: Vec<String>,
        at: UnixMs,
    ) -> Self {
        let mut replay = Self::new(Arc::new(state), None, at);
        replay.report.facts.named = facts;
        replay.report.gaps.extend(gaps);
        replay
    }

    /// Whether older records are of no use.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.report.unread.is_some()
    }

    /// Adds the next older record. The caller may skip those that fail [`is_relevant`], and those of
    /// other participants.
    pub fn add(&mut self, row: &Row) {
        let firms = self
            .report
            .participant
            .as_ref()
            .zip(row.participant.as_ref());
        if self.is_finished() || !is_relevant(row) || firms.is_some_and(|(own, other)| own != other)
        {
            return;
        }
        self.is_rewound |= row.at <= self.report.at;
        match (row.access.as_deref(), row.kind) {
            (Some(AccessRecord::Changed(change)), _) if self.is_rewound => {
                self.report.facts.attribute(row, change);
                if let Some(period) = self.session.take().filter(|one| one.from <= row.at) {
                    let id = period.history;
                    let gap = format!("access changed during session {id}; {MAY_HAVE_WORKED}");
                    self.report.gaps.push(gap);
                }
            }
            (Some(AccessRecord::Changed(change)), _) => {
                self.report.facts.undo(change);
                self.is_order_unknown = self.repaired_to.is_some_and(|to| to < row.at);
            }
            (Some(AccessRecord::Dropped(period)), _) => self.add_dropped(row, period),
            (None, Kind::AccessBaseline) => {
                let last = row.sequence.saturating_sub(1);
                self.stop(
                    row.at,
                    &format!("records 0 to {last} of main precede the upgrade's baseline"),
                );
            }
            (None, Kind::ClockRepaired) if !self.is_rewound => self.repaired_to = Some(row.at),
            (None, Kind::LossFound) => self.is_loss_found = true,
            (None, _) if is_reinstatement(row) => self.reinstated_at = Some(row.at),
            (None, _) => {}
        }
    }

    fn add_dropped(&mut self, row: &Row, period: &DroppedPeriod) {
        let (state, id) = (&self.report.facts.state, &period.history);
        let mut until = period.until;
        if row.kind == Kind::Promoted {
            let is_loss_found = std::mem::take(&mut self.is_loss_found);
            let is_open = ledger::history(state, id).is_some_and(|it| it.open_gap().is_some());
            let settled = (!is_open && !is_loss_found).then_some(row.at);
            until = until.or(self.reinstated_at.take()).or(settled);
            if period.is_lossless && !is_loss_found {
                return;
            }
        }
        if (period.from..until.unwrap_or(UnixMs::NEVER)).contains(&self.report.at) {
            // A promotion's record may also carry the period of the branch that it dropped.
            let is_branch = !id.as_str().starts_with("promotion-");
            if is_branch && period.is_lossless {
                self.session = Some(period.clone());
                return;
            }
            let when = ledger::Gap {
                from: period.from,
                until,
            }
            .describe(&state.calendar.zone);
            let mut gap =
                format!("any changes {when} were dropped with {id}, and are not included");
            if is_branch {
                gap.push_str(&format!("; {MAY_HAVE_WORKED}"));
            }
            self.report.gaps.push(gap);
        }
    }

    /// Notes that the records up to `known_from` cannot be read. `range` names them. A report of an
    /// earlier time then shows the access at `known_from`.
    pub fn stop(&mut self, known_from: UnixMs, range: &str) {
        if self.is_finished() {
            return;
        }
        let report = &mut self.report;
        if !self.is_rewound && report.at < known_from {
            let from = report.facts.state.calendar.zone.format(known_from);
            report.gaps.push(format!(
                "{range}; this shows the earliest known access, at {from}"
            ));
            report.at = known_from;
        }
        report.unread = Some(range.to_owned());
    }

    /// Returns the report.
    #[must_use]
    pub fn finish(mut self) -> AccessReport {
        if let Some(to) = self.repaired_to.filter(|_| self.is_order_unknown) {
            let to = self.report.facts.state.calendar.zone.format(to);
            self.report.gaps.push(format!(
                "the clock was wrong before its repair at {to}; changes made meanwhile are not included"
            ));
        }
        self.report
    }
}
