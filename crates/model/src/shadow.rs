//! A model of a shadow drill, in which a branch serves test logins while the main line keeps
//! serving production. One account can log in and hold tokens on both lines.
//!
//! Each line's entries are atomic. A drill login takes two steps: the main line verifies the code,
//! and then the branch issues the token. Anything can happen between the two. The secondary's copy
//! of the main line can lag for ever.

use std::collections::BTreeSet;

use stateright::{Model, Property};

/// The drill never makes the main line end a token or refuse an unused one-time code.
pub const PRODUCTION_IS_UNDISTURBED: &str = "a drill ends no token and refuses no fresh code";
/// No one-time code logs the person in twice, even on different lines.
pub const CODE_IS_SINGLE_USE: &str = "I6: a code is accepted once";
/// A production token is active only in production, and a drill's token only in the drill.
pub const TOKENS_STAY_APART: &str = "I2: a token is active only on its own line";
/// No token is active once the main line has suspended its account.
pub const MAIN_LINE_DECIDES: &str = "a suspension on the main line ends every token";

/// The TOTP time steps whose codes are valid. A token's id is the time step of its login's code.
const STEPS: [u8; 2] = [1, 2];

/// Deliberate bugs, which the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShadowFault {
    /// Opening the drill ends the main line's tokens.
    BoundaryEndsTokens,
    /// The rollover makes the main line refuse TOTP codes that nobody has used.
    RolloverRaisesFloor,
    /// The main line verifies the code of a drill login, but does not record the code as used.
    CodeSpentOnBranchOnly,
    /// The branch keeps the tokens that it copied from the main line.
    CopiedTokensKept,
    /// A production back end accepts tokens that the branch issued.
    ProductionReachesBranch,
    /// A token check on the branch does not consult the main line.
    MainLineIgnored,
    /// A token check on the branch reads the secondary's copy of the main line, which may be stale.
    StaleMainLine,
}

/// The model of a drill that runs while production keeps serving, with an optional deliberate bug.
#[derive(Debug, Clone)]
pub struct ShadowDrillModel {
    /// A fault that the checker must find.
    pub fault: Option<ShadowFault>,
}

/// The account on one line.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Account {
    is_suspended: bool,
    /// The line refuses the codes of this TOTP time step and of all earlier ones.
    last_step: u8,
    tokens: BTreeSet<u8>,
}

impl Account {
    fn accepts(&self, step: u8) -> bool {
        !self.is_suspended && self.last_step < step
    }

    fn log_in(&mut self, step: u8) {
        self.last_step = step;
        self.tokens.insert(step);
    }
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ShadowState {
    main: Account,
    /// Whether the secondary's copy of the main line has the suspension.
    secondary_has_suspension: bool,
    branch: Option<Account>,
    drills: u8,
    /// The TOTP time step of a drill login that the main line has verified, until the branch
    /// handles it.
    passed: Option<u8>,
    /// The latest TOTP time step whose code the main line has verified.
    latest_verified: u8,
    /// The tokens issued to the production front end. `drill_tokens` holds the drill front end's.
    production_tokens: BTreeSet<u8>,
    drill_tokens: BTreeSet<u8>,
    is_code_reused: bool,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShadowAction {
    /// The drill opens: its branch starts from a copy of the main line, without the tokens.
    Open,
    /// The drill is rolled over or cancelled, and its branch is discarded.
    End,
    /// The person logs in to production with the code of this TOTP time step.
    LogIn(u8),
    /// The first half of a drill login: the main line verifies the code of this TOTP time step.
    VerifyOnMainLine(u8),
    /// The second half of a drill login: the branch issues a token for the verified code.
    IssueOnBranch,
    /// The main line suspends the account.
    Suspend,
    /// The secondary catches up with the main line.
    Replicate,
}

impl ShadowState {
    fn note_accepted(&mut self, step: u8) {
        self.is_code_reused |=
            self.production_tokens.contains(&step) || self.drill_tokens.contains(&step);
    }
}

impl ShadowDrillModel {
    /// The model runs two drills, so that the second can start after people logged in during the
    /// first.
    const DRILLS_MAX: u8 = 2;

    fn has(&self, fault: ShadowFault) -> bool {
        self.fault == Some(fault)
    }

    /// The tokens that a production back end finds active.
    fn active_in_production(&self, state: &ShadowState) -> BTreeSet<u8> {
        let mut active = state.main.tokens.clone();
        if self.has(ShadowFault::ProductionReachesBranch) {
            active.extend(self.active_in_drill(state));
        }
        active
    }

    /// The tokens that the drill's back end finds active, assuming that the main line is reachable.
    fn active_in_drill(&self, state: &ShadowState) -> BTreeSet<u8> {
        let is_vetoed = match self.has(ShadowFault::StaleMainLine) {
            true => state.secondary_has_suspension,
            false => state.main.is_suspended && !self.has(ShadowFault::MainLineIgnored),
        };
        let branch = state.branch.as_ref().filter(|_| !is_vetoed);
        branch.map_or_else(BTreeSet::new, |branch| branch.tokens.clone())
    }
}

impl Model for ShadowDrillModel {
    type State = ShadowState;
    type Action = ShadowAction;

    fn init_states(&self) -> Vec<ShadowState> {
        vec![ShadowState::default()]
    }

    fn actions(&self, state: &ShadowState, actions: &mut Vec<ShadowAction>) {
        actions.extend([ShadowAction::Suspend, ShadowAction::Replicate]);
        let accepted = STEPS.into_iter().filter(|step| state.main.accepts(*step));
        actions.extend(accepted.clone().map(ShadowAction::LogIn));
        if state.branch.is_some() {
            actions.extend([ShadowAction::End, ShadowAction::IssueOnBranch]);
            actions.extend(accepted.map(ShadowAction::VerifyOnMainLine));
        } else if state.drills < Self::DRILLS_MAX {
            actions.push(ShadowAction::Open);
        }
    }

    fn next_state(&self, state: &ShadowState, action: ShadowAction) -> Option<ShadowState> {
        let mut next = state.clone();
        match action {
            ShadowAction::Open => {
                if self.has(ShadowFault::BoundaryEndsTokens) {
                    next.main.tokens.clear();
                }
                let mut branch = next.main.clone();
                if !self.has(ShadowFault::CopiedTokensKept) {
                    branch.tokens.clear();
                }
                next.secondary_has_suspension = branch.is_suspended;
                next.branch = Some(branch);
                next.drills += 1;
            }
            ShadowAction::End => {
                (next.branch, next.passed) = (None, None);
                if self.has(ShadowFault::RolloverRaisesFloor) {
                    next.main.last_step = u8::MAX;
                }
            }
            ShadowAction::LogIn(step) => {
                next.main.log_in(step);
                next.latest_verified = step.max(state.latest_verified);
                next.note_accepted(step);
                next.production_tokens.insert(step);
            }
            ShadowAction::VerifyOnMainLine(step) => {
                if !self.has(ShadowFault::CodeSpentOnBranchOnly) {
                    next.main.last_step = step;
                }
                next.latest_verified = step.max(state.latest_verified);
                next.passed = Some(step);
            }
            ShadowAction::IssueOnBranch => {
                let step = next.passed.take()?;
                let branch = next.branch.as_mut().filter(|branch| branch.accepts(step))?;
                branch.log_in(step);
                next.note_accepted(step);
                next.drill_tokens.insert(step);
            }
            ShadowAction::Suspend => {
                next.main.is_suspended = true;
                next.main.tokens.clear();
            }
            ShadowAction::Replicate => next.secondary_has_suspension = state.main.is_suspended,
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                PRODUCTION_IS_UNDISTURBED,
                |model: &Self, state: &ShadowState| {
                    let active = model.active_in_production(state);
                    let mut fresh = STEPS.iter().filter(|step| **step > state.latest_verified);
                    state.main.is_suspended
                        || (state.production_tokens.is_subset(&active)
                            && fresh.all(|step| state.main.accepts(*step)))
                },
            ),
            Property::always(CODE_IS_SINGLE_USE, |_, state: &ShadowState| {
                !state.is_code_reused
            }),
            Property::always(TOKENS_STAY_APART, |model: &Self, state: &ShadowState| {
                let (production, drill) = (
                    model.active_in_production(state),
                    model.active_in_drill(state),
                );
                production.is_subset(&state.production_tokens)
                    && drill.is_subset(&state.drill_tokens)
            }),
            Property::always(MAIN_LINE_DECIDES, |model: &Self, state: &ShadowState| {
                !state.main.is_suspended || model.active_in_drill(state).is_empty()
            }),
            Property::sometimes(
                "tokens are active on both lines",
                |model: &Self, state: &ShadowState| {
                    !model.active_in_production(state).is_empty()
                        && !model.active_in_drill(state).is_empty()
                },
            ),
        ]
    }
}
