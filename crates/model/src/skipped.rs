//! A model of one scheduled drill while the centres may be cut off from each other. The primary
//! tries to skip it, and the secondary to open it alone. It runs the production `witness-rules` code.
//!
//! The secondary has some prefix of the primary's log. Operators may at any time sign the standing
//! order, replace the witness, approve the drill, or announce that it switches the primary off. An
//! approval may lapse at the primary while the secondary still counts it.

use stateright::{Model, Property};
use witness_rules::{Operation, Request, Tenure, Witness};

/// The primary never serves through a session that the secondary has opened.
pub const NEVER_BOTH: &str = "R18: a session is skipped or opened alone, never both";
/// The primary never serves through a session that it has opened itself.
pub const NEVER_OPENED: &str = "R18: a session is skipped or opened as planned, never both";

/// Deliberate bugs, which the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipFault {
    /// The witness responds without making its grant durable.
    GrantNotStored,
    /// The primary skips under an order that the secondary does not have.
    OrderNotKnown,
    /// The primary skips under an order that the secondary got after it could have opened.
    OrderKnownLate,
    /// The primary skips a session that was announced after the witness's grant.
    AnnouncementIgnored,
    /// The primary skips an unapproved session without the witness, as if nobody could open it.
    UnapprovedWithoutGrant,
    /// The skip does not check for an opening, which uses the approvals up.
    OpeningIgnored,
}

/// The model, with an optional deliberate bug.
#[derive(Debug, Clone, Copy)]
pub struct SkipModel(pub Option<SkipFault>);

/// Whether approvals or a grant let somebody open the drill.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Approval {
    #[default]
    Missing,
    Valid,
}

/// The main line's state at one centre.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct MainLine {
    /// The witness that the standing order names, if that order allows skipping.
    witness: Option<usize>,
    is_announced: bool,
    approval: Approval,
    /// Whether the planned opening is in the log.
    is_opened: bool,
    is_skipped: bool,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct SkipState {
    witnesses: [Witness<bool>; 2],
    primary: MainLine,
    secondary: MainLine,
    /// Whether the log shows that the secondary had the order before the previous session ended.
    is_order_known: bool,
    has_previous_ended: bool,
    /// The witness whose grant is on its way into the log.
    skip_granted_by: Option<usize>,
    /// Whether the secondary's nodes have promised. The opening may complete at any later time.
    may_open: bool,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipAction {
    /// Operators sign a standing order for this witness.
    Appoint(usize),
    /// Operators announce that the primary will be off.
    Announce,
    /// Operators approve the drill.
    Approve,
    /// Their approval expires, or they withdraw it.
    Lapse,
    /// The secondary receives the log.
    Replicate,
    /// The leader logs that the secondary has the order.
    Confirm,
    /// The session before the drill ends.
    EndPrevious,
    /// The leader calls the witness.
    Reserve,
    /// Its entry is applied, because the secondary is lost.
    Skip,
    /// Its entry is applied, because the drill is not approved.
    SkipUnapproved,
    /// The primary opens the session.
    OpenPlanned,
    /// The secondary begins to open the session alone.
    Open,
}

impl SkipModel {
    fn has(self, fault: SkipFault) -> bool {
        self.0 == Some(fault)
    }

    fn reserve(self, witness: &mut Witness<bool>, is_primary: bool) -> Option<()> {
        let tenure = Tenure {
            epoch: 1,
            generation: 0,
            primary: true,
        };
        let request = Request {
            tenure,
            seen: 0,
            operation: Operation::Reserve(1),
        };
        witness.handle(&is_primary, &request, 0).ok()?;
        if self.has(SkipFault::GrantNotStored) {
            *witness = Witness::default();
        }
        Some(())
    }

    /// Applies the leader's entry.
    fn skip(self, state: &mut SkipState, needs_grant: bool) -> Option<()> {
        let primary = state.primary;
        let witness = primary.witness?;
        state.primary.is_skipped |= (state.skip_granted_by == Some(witness) || !needs_grant)
            && state.is_order_known
            && (!primary.is_announced || self.has(SkipFault::AnnouncementIgnored))
            && (!primary.is_opened || self.has(SkipFault::OpeningIgnored));
        Some(())
    }
}

impl Model for SkipModel {
    type State = SkipState;
    type Action = SkipAction;

    fn init_states(&self) -> Vec<SkipState> {
        vec![SkipState::default()]
    }

    fn actions(&self, _: &SkipState, actions: &mut Vec<SkipAction>) {
        use SkipAction::{Announce, Appoint, Confirm, EndPrevious, Open, Replicate, Reserve, Skip};
        actions.extend([Appoint(0), Appoint(1), Announce, Replicate, Confirm]);
        actions.extend([EndPrevious, Reserve, Skip, Open]);
        actions.extend([SkipAction::Approve, SkipAction::Lapse]);
        actions.extend([SkipAction::SkipUnapproved, SkipAction::OpenPlanned]);
    }

    fn next_state(&self, last: &SkipState, action: SkipAction) -> Option<SkipState> {
        let (mut state, primary, secondary) = (last.clone(), last.primary, last.secondary);
        match action {
            SkipAction::Appoint(witness) => {
                (state.primary.witness, state.is_order_known) = (Some(witness), false);
            }
            SkipAction::Announce => state.primary.is_announced = true,
            SkipAction::Approve => state.primary.approval = Approval::Valid,
            SkipAction::Lapse => state.primary.approval = Approval::Missing,
            SkipAction::Replicate => state.secondary = primary,
            SkipAction::Confirm => {
                state.is_order_known |= (secondary == primary
                    || self.has(SkipFault::OrderNotKnown))
                    && (!state.has_previous_ended || self.has(SkipFault::OrderKnownLate));
            }
            SkipAction::EndPrevious => state.has_previous_ended = true,
            SkipAction::Reserve => {
                let witness = primary.witness.filter(|_| !primary.is_announced)?;
                self.reserve(&mut state.witnesses[witness], true)?;
                state.skip_granted_by = Some(witness);
            }
            SkipAction::Skip => self.skip(&mut state, true)?,
            SkipAction::SkipUnapproved => {
                (primary.approval == Approval::Missing).then_some(())?;
                self.skip(&mut state, !self.has(SkipFault::UnapprovedWithoutGrant))?;
            }
            SkipAction::OpenPlanned => {
                let is_approved = primary.approval == Approval::Valid;
                (state.has_previous_ended && is_approved && !primary.is_skipped).then_some(())?;
                (state.primary.is_opened, state.primary.approval) = (true, Approval::Missing);
            }
            SkipAction::Open => {
                let has_plan = secondary.is_skipped || secondary.is_opened;
                let is_approved = secondary.approval == Approval::Valid;
                (state.has_previous_ended && is_approved && !has_plan).then_some(())?;
                if let Some(witness) = secondary.witness.filter(|_| !secondary.is_announced) {
                    self.reserve(&mut state.witnesses[witness], false)?;
                }
                state.may_open = true;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NEVER_BOTH, |_, state: &SkipState| {
                !(state.primary.is_skipped && state.may_open)
            }),
            Property::always(NEVER_OPENED, |_, state: &SkipState| {
                !(state.primary.is_skipped && state.primary.is_opened)
            }),
            Property::sometimes(
                "a reserved session opens as planned",
                |_, state: &SkipState| state.skip_granted_by.is_some() && state.primary.is_opened,
            ),
            Property::sometimes("the primary skips", |_, state: &SkipState| {
                state.primary.is_skipped
            }),
            Property::sometimes(
                "the secondary opens under a grant",
                |_, state: &SkipState| {
                    state.may_open && state.is_order_known && !state.primary.is_announced
                },
            ),
        ]
    }
}
