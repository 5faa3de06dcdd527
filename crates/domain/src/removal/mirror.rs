//! Holds on an open branch what the main line removed, or put on hold, after the boundary.
//!
//! The items have histories of their own, so they are none of the branch's must-repeat items, and
//! never return to the main line.

use super::ledger::{self, Cause, Coverage, Gap, Item};
use super::{
    AccessTarget, MustRepeat, Removal, Reply, application_rule, bind, item_of, record_commands,
};
use crate::apply::Effect;
use crate::apply::outcome::Answer;
use crate::audit::{Event, Kind, RepeatReason, Row};
use crate::line::{LineId, LogId};
use crate::primitives::digest::SetHash;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::schedule::session::shadow;
use crate::state::State;
use crate::topology::protection::Mode;

/// The id of the history in which a branch keeps the main line's removals.
const MAIN_LINE: &str = "main-line";

/// Returns a value that changes whenever the line's items do.
#[must_use]
pub fn fingerprint(state: &State) -> SetHash {
    state.items.hash().clone()
}

/// Returns the commands that give the branch the items that it lacks. Repeated items count too,
/// because a repeat changes only the main line.
#[must_use]
pub fn commands(main: &State, branch: &State) -> Vec<crate::Command> {
    let LineId::Branch { session, .. } = &branch.header.line else {
        return Vec::new();
    };
    // A shadow drill checks each login on the main line too.
    if branch.header.ended || shadow::is_branch(branch) || !branch.rules().holds_removals() {
        return Vec::new();
    }
    let missing = |item: &Item| {
        let mut change = item.change.clone();
        if change.of == AccessTarget::Cards {
            change.removals.clone_from(&item.held);
        }
        let is_waived = matches!(item.reply, Some(Reply::Waived { .. }));
        (!is_waived && !ledger::is_stored(branch, &item.history, &change)).then_some(change)
    };
    let others = ledger::histories(main).filter(|one| one.id != *session);
    let commands = others.flat_map(|one| {
        let items = ledger::items(main, &one.id, 0).filter_map(missing);
        record_commands(&one.id, items.collect(), None)
    });
    commands.collect()
}

/// Finds the main line's removals that one branch lacks.
#[derive(Debug)]
pub struct MainLineFollower {
    history: SessionId,
    session: SessionId,
    boundary: LogId,
    /// The last entry of the genesis that is known to be on the main line.
    committed: LogId,
}

impl MainLineFollower {
    /// Returns `None` if the branch needs no holds from this main line.
    #[must_use]
    pub fn new(main: &State, branch: &State) -> Option<Self> {
        let LineId::Branch { session, .. } = &branch.header.line else {
            return None;
        };
        let plan = branch.plan(session)?;
        let boundary = plan.boundary.filter(|one| one.epoch == main.header.epoch)?;
        let is_needed = !branch.header.ended
            && !shadow::is_branch(branch)
            && branch.rules().follows_main_line_removals();
        let order = plan.unplanned.as_ref().map(|one| &one.order);
        is_needed.then_some(Self {
            history: SessionId::parse(MAIN_LINE).ok()?,
            session: session.clone(),
            boundary: boundary.at,
            committed: order.map_or(boundary.at, |order| order.committed),
        })
    }

    /// Whether the genesis certainly has this main-line record. It may also have entries that the main
    /// line later overwrote, so only those of the boundary's own leader count beyond `committed`.
    #[must_use]
    pub fn is_in_genesis(&self, row: &Row) -> bool {
        let (own, last) = (row.log, self.boundary);
        own.index <= self.committed.index
            || ((own.term, own.node) == (last.term, last.node) && own.index <= last.index)
    }

    /// Returns the item that the branch needs for this main-line record, unless it has it.
    #[must_use]
    pub fn item(&self, main: &State, branch: &State, row: &Row) -> Option<MustRepeat> {
        // `commands` copies the listed ones, unless they are waived.
        if self.is_in_genesis(row) || row.kind == Kind::RemovalListed {
            return None;
        }
        let mut item = item_of(row)?;
        // A branch reads the main line's revocation lists, and no hold blocks a node.
        if matches!(
            item.kind,
            RepeatReason::RevocationList | RepeatReason::NodeRemoval | RepeatReason::KeyRetirement
        ) {
            return None;
        }
        // Nobody can lift a hold on a branch, so skip what two people have granted again since.
        item.removals
            .retain(|one| !is_granted_again(main, &item.of, one));
        let is_new = !ledger::is_stored(branch, &self.history, &item);
        (is_new && !item.removals.is_empty()).then_some(item)
    }

    /// Returns the commands that hold these items. `is_read` is whether they are the last of `main`.
    /// If that state also knows of the session, the commands close the branch's gap.
    #[must_use]
    pub fn commands(
        &self,
        main: &State,
        branch: &State,
        items: Vec<MustRepeat>,
        is_read: bool,
    ) -> Vec<crate::Command> {
        let plan = main.plan(&self.session);
        let is_adopted = plan.is_some_and(|plan| plan.unplanned.is_some());
        let closes = is_read && is_adopted && gap(branch).is_some();
        record_commands(&self.history, items, closes.then_some(Coverage::Complete))
    }
}

/// Whether the main line has this right or setting again. A person's credential never comes back.
fn is_granted_again(main: &State, of: &AccessTarget, removal: &Removal) -> bool {
    // Servers check keys and secrets on the main line, so a hold would block only their successors.
    if let (Removal::Caller(_), AccessTarget::Caller(id)) = (removal, of) {
        return main.registered(id).is_some_and(|known| !known.drill);
    }
    if let (Removal::Client(_) | Removal::ClientSecret(_), AccessTarget::Application(id)) =
        (removal, of)
    {
        return main
            .sso
            .application(id)
            .is_some_and(|known| known.client().is_some());
    }
    if let Removal::Policy(rule) = removal {
        return rule.would_change(&main.policy);
    }
    if let (Removal::Application(rule), AccessTarget::Application(id)) = (removal, of) {
        return application_rule::settings(main, id).is_some_and(|own| rule.would_change(&own));
    }
    // Declaring a role again gives it back to none of its holders.
    if matches!(of, AccessTarget::Application(_)) {
        return false;
    }
    let is_right = matches!(
        removal,
        Removal::Suspension | Removal::Leaving(_) | Removal::Role(_) | Removal::Method(..)
    );
    is_right && bind::is_present(main, of, removal)
}

/// Returns the period whose main-line removals this branch has yet to read.
#[must_use]
pub fn gap(branch: &State) -> Option<Gap> {
    let mut all = ledger::histories(branch);
    all.find(|one| one.cause == Cause::MainLine)?.gap
}

/// Opens that gap, for a branch that starts from a copy which may be out of date.
pub(crate) fn open_gap(state: &mut State, from: UnixMs) {
    // In this mode, the main line acknowledges nothing that the secondary lacks.
    if state.policy.protection != Mode::Strict {
        open_history(state, Some(Gap { from, until: None }));
    }
}

fn open_history(state: &mut State, gap: Option<Gap>) {
    if let Ok(id) = SessionId::parse(MAIN_LINE)
        && state.rules().follows_main_line_removals()
        && state.dropped.get(&id).is_none()
    {
        let history = ledger::new_history(state, id, Cause::MainLine, gap);
        state.dropped.set(history);
    }
}

/// Places the holds on a branch. Its trail does not list them, or the rollover would hold them again.
pub(super) fn record(
    state: &mut State,
    id: &SessionId,
    items: &[MustRepeat],
    coverage: Option<Coverage>,
) -> Effect {
    if id.as_str() == MAIN_LINE {
        open_history(state, None);
    }
    ledger::open_branch(state, id, None);
    ledger::record(state, id, items);
    let mut detail = format!("{id}: {} items from the main line", items.len());
    if coverage == Some(Coverage::Complete) && gap(state).is_some() {
        ledger::close_gap(state, id);
        detail.push_str("; no gap remains");
    }
    Effect::done(
        Answer::Nothing,
        Event::new(Kind::DroppedRecordsRead).detail(detail),
    )
}
