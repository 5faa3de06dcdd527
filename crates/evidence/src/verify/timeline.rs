//! Derives each centre's state over time, and the numbered events, from the audit records.

use crate::bundle::{BundleSubject, ClusterFacts, Extract};
use domain::UnixMs;
use domain::audit::{Kind, Row};
use domain::schedule::session::Plan;

use super::extracts::{AuditSummary, milestone};
use crate::detail::{is_shadow_step, new_primary, served_until};
use crate::run::RunRecord;

/// The state of a centre.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CentreState {
    Primary,
    Standby,
    Paused,
    Branch,
    Closed,
    Unreachable,
}

impl CentreState {
    /// Its CSS class and its label.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Primary => ("primary", "primary"),
            Self::Standby => ("standby", "standby"),
            Self::Paused => ("paused", "paused"),
            Self::Branch => ("branch", "test session"),
            Self::Closed => ("paused", "closed"),
            Self::Unreachable => ("down", "out of contact"),
        }
    }
}

/// One centre's states, each with its start.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) centre: String,
    pub(crate) states: Vec<(UnixMs, CentreState)>,
}

impl Lane {
    /// Enters the state `to`, if the centre is in one of the states `from`.
    fn change(&mut self, at: UnixMs, from: &[CentreState], to: CentreState) {
        if self
            .states
            .last()
            .is_some_and(|(_, now)| from.contains(now))
        {
            self.states.push((at, to));
        }
    }
}

/// An audit event on the timeline.
#[derive(Debug)]
pub(crate) struct Milestone {
    pub(crate) at: UnixMs,
    pub(crate) name: &'static str,
    pub(crate) line: &'static str,
    pub(crate) by: String,
}

/// Both centres over the time that a report covers.
#[derive(Debug)]
pub(crate) struct Timeline {
    pub(crate) start: UnixMs,
    pub(crate) end: UnixMs,
    /// The centre that was the primary at the start comes first.
    pub(crate) lanes: [Lane; 2],
    pub(crate) milestones: Vec<Milestone>,
}

impl Timeline {
    pub(crate) fn new(facts: &ClusterFacts, audit: &AuditSummary, run: &RunRecord) -> Self {
        let mut rows: Vec<&(Extract, Row)> = audit.milestones.iter().collect();
        rows.retain(|(extract, _)| *extract != Extract::Selected);
        rows.sort_by_key(|(_, row)| row.at);
        let mut lanes = lanes(facts, &rows);
        // The lanes are swapped along with the roles, and swapped back at the end.
        let mut swapped = false;
        let plan = facts.plan();
        let is_unplanned = plan.is_some_and(|plan| plan.unplanned.is_some());
        let is_forced = plan.is_some_and(Plan::ended_without_secondary);
        for (extract, row) in &rows {
            use CentreState::{Branch, Closed, Paused, Primary, Standby, Unreachable};
            let on_branch = *extract == Extract::Branch;
            let [primary, secondary] = &mut lanes;
            let is = |kinds: &[Kind]| kinds.contains(&row.kind);
            if is(&[Kind::SessionConfirmed]) {
                // The bundle lacks the branch's own records if the branch was not rolled over.
                if audit.branch.count == 0 {
                    secondary.change(row.at, &[Standby], Branch);
                }
            } else if is_shadow_step(row) && !on_branch {
                if is(&[Kind::RolledOver, Kind::ShadowCancelled]) {
                    secondary.change(row.at, &[Branch, Closed], Standby);
                }
            } else if is(&[Kind::SessionOpened, Kind::SessionAdopted]) {
                primary.states.push((row.at, Paused));
            } else if is(&[Kind::BranchStarted]) {
                secondary.states.push((row.at, Branch));
                primary
                    .states
                    .extend(is_unplanned.then_some((row.at, Unreachable)));
            } else if is(&[Kind::SessionClosed]) && on_branch {
                secondary.change(row.at, &[Branch], Closed);
            } else if is(&[Kind::SessionClosed]) && row.session.is_none() {
                primary.change(row.at, &[Primary], Closed);
            } else if is(&[Kind::SessionStarted]) && !on_branch {
                primary.change(row.at, &[Closed], Primary);
            } else if is(&[Kind::SwitchStarted]) {
                primary.states.push((row.at, Paused));
            } else if is(&[
                Kind::RolledOver,
                Kind::SessionAbandoned,
                Kind::SwitchGivenUp,
            ]) {
                primary.states.push((row.at, Primary));
                let is_lost = is_forced && row.kind == Kind::SessionAbandoned;
                let state = if is_lost { Unreachable } else { Standby };
                secondary.states.push((row.at, state));
            } else if is(&[Kind::SwitchDone, Kind::Promoted])
                && new_primary(row) == secondary.centre
            {
                let last = audit
                    .fork
                    .as_ref()
                    .filter(|last| last.sequence + 1 == row.sequence);
                primary.states.push(match row.kind == Kind::Promoted {
                    true => (
                        served_until(row)
                            .max(last.map(|last| last.at))
                            .unwrap_or(row.at),
                        Unreachable,
                    ),
                    false => (row.at, Standby),
                });
                secondary.states.push((row.at, Primary));
                lanes.reverse();
                swapped = !swapped;
            } else if is(&[Kind::Promoted]) {
                // The source of a switchover has taken over again.
                primary.states.push((row.at, Primary));
                secondary.states.push((row.at, Unreachable));
            }
        }
        if swapped {
            lanes.reverse();
        }
        let changes = lanes
            .iter()
            .flat_map(|lane| &lane.states)
            .map(|(at, _)| *at);
        let times = changes
            .chain(rows.iter().map(|(_, row)| row.at))
            .chain(run.samples.iter().map(|sample| sample.at))
            .filter(|at| at.0 > 0);
        let first = times.clone().min().unwrap_or(facts.at);
        let last = times.max().unwrap_or(facts.at);
        let margin = (last.since(first) / 12).max(500);
        let milestones = rows.iter().map(|(extract, row)| Milestone {
            at: row.at,
            name: milestone(row).unwrap_or_default(),
            line: if *extract == Extract::Branch {
                "branch"
            } else {
                "main"
            },
            by: row.actor.clone(),
        });
        Self {
            start: first.minus(margin),
            end: last.plus(margin),
            lanes,
            milestones: milestones.collect(),
        }
    }
}

/// The primary's and the secondary's lane before the first event.
fn lanes(facts: &ClusterFacts, rows: &[&(Extract, Row)]) -> [Lane; 2] {
    let secondary = facts.secondary.as_ref().map(ToString::to_string);
    let mut names = [facts.primary.to_string(), secondary.unwrap_or_default()];
    let mut moves = rows.iter().map(|(_, row)| row);
    let first_move = moves.find(|row| matches!(row.kind, Kind::SwitchDone | Kind::Promoted));
    let standby = match (first_move, &facts.subject) {
        (Some(row), _) => new_primary(row),
        (None, BundleSubject::Session(plan)) => plan.session.centre.to_string(),
        (
            None,
            BundleSubject::Period | BundleSubject::RoleChange { .. } | BundleSubject::RestoreDrill,
        ) => String::new(),
    };
    if standby == facts.primary.as_str() {
        names.reverse();
    }
    let [primary, secondary] = names;
    [
        (primary, CentreState::Primary),
        (secondary, CentreState::Standby),
    ]
    .map(|(centre, state)| Lane {
        centre,
        states: vec![(UnixMs(0), state)],
    })
}
