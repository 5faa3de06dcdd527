//! Finds the grants from which a limited script's right to read follows.
//!
//! A drill reads before its grant's window begins, and may write its evidence days after the end.
//! A grant therefore counts from its approval until it is withdrawn, held or no longer stored.
//! Commands still check the window.

use std::ops::RangeInclusive;

use super::registration::CallerId;
use super::script::{Grant, ScriptOperation, Terms};
use crate::apply::envelope::Actor;
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, Removal, hold};
use crate::schedule::session::Plan;
use crate::state::State;

/// How much of the audit trail before and after its drill a limited script gets as evidence.
pub const EVIDENCE_MARGIN_MS: u64 = 15 * 60_000;

/// The grants of a script whose registration limits it to them.
#[derive(Debug)]
pub struct ScriptLimit<'a> {
    grants: Vec<&'a Terms>,
}

impl<'a> ScriptLimit<'a> {
    /// Returns `None` unless the actor is a limited script. A grant that this node's branch has
    /// withdrawn does not count either.
    #[must_use]
    pub fn for_actor(main: &'a State, branch: Option<&State>, actor: &Actor) -> Option<Self> {
        let Actor::Script(script) = actor else {
            return None;
        };
        let known = main.registrations.get(&CallerId::Script(script.clone()))?;
        if !known.limited {
            return None;
        }
        let counts = |grant: &&Grant| {
            grant.terms.script == *script
                && main.header.clock < grant.expires()
                && !is_removed(main, grant)
                && !branch.is_some_and(|branch| is_removed(branch, grant))
        };
        let grants = main.grants().filter(counts).map(|grant| &grant.terms);
        Some(Self {
            grants: grants.collect(),
        })
    }

    /// Whether some grant has one of these operations.
    #[must_use]
    pub fn has_any(&self, operations: &[ScriptOperation]) -> bool {
        let mut granted = self.grants.iter().flat_map(|terms| &terms.deeds);
        granted.any(|operation| operations.contains(operation))
    }

    /// Whether some grant is for restore drills.
    #[must_use]
    pub fn runs_restore_drills(&self) -> bool {
        self.grants
            .iter()
            .any(|terms| terms.is_for_restore_drills())
    }

    /// Returns the period that the script's evidence of a session may cover, or `None` if no grant
    /// is for that session.
    #[must_use]
    pub fn session_period(&self, plan: &Plan) -> Option<RangeInclusive<UnixMs>> {
        let is_granted = self.grants.iter().any(|terms| {
            if plan.shadow.is_some() {
                let mut approvals = plan.approved_by.values();
                terms.is_shadow() && approvals.any(|one| one.statement.arguments == terms.id())
            } else {
                terms.session == plan.session.id
            }
        });
        let end = plan
            .final_record
            .as_ref()
            .map_or(UnixMs::NEVER, |end| end.at);
        is_granted.then(|| with_margin(plan.opened_at, end))
    }

    /// Returns the period that the script's evidence of switchovers may cover, or `None` if no grant
    /// allows one. The way there and the way back can have a grant each.
    #[must_use]
    pub fn switchover_period(&self) -> Option<RangeInclusive<UnixMs>> {
        let all = self.grants.iter();
        let switching = all.filter(|terms| terms.deeds.contains(&ScriptOperation::SwitchOver));
        let from = switching.clone().map(|terms| terms.from).min()?;
        let until = switching.map(|terms| terms.until).max()?;
        Some(with_margin(from, until))
    }
}

fn is_removed(line: &State, grant: &Grant) -> bool {
    let id = grant.key();
    let stored = line.grants.get(&id, line.header.clock);
    stored.is_some_and(|stored| stored.withdrawn.is_some())
        || hold::blocks(line, &AccessTarget::Grant(id), &Removal::Grant)
}

fn with_margin(from: UnixMs, until: UnixMs) -> RangeInclusive<UnixMs> {
    from.minus(EVIDENCE_MARGIN_MS)..=until.plus(EVIDENCE_MARGIN_MS)
}
