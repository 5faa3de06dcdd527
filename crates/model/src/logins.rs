//! A model of one account's token and one-time codes across a drill and a promotion. The drill
//! pauses the main line.
//!
//! The secondary has a copy of the main line, which may lack acknowledged writes. The promotion's
//! loss comes from the real code in `domain`. The old primary stops at the promotion: a split
//! brain is not modelled.

use std::collections::BTreeSet;

use domain::topology::promotion::{FencedPrimaryReport, Loss, LossEvidence};
use domain::topology::protection::Mode;
use stateright::{Model, Property};

/// No one-time code logs the person in twice, even on different lines.
pub const CODE_IS_SINGLE_USE: &str = "I6: a code is accepted once";
/// A token stays inactive after a logout, and after a drill's branch has replaced the main line.
pub const ENDED_TOKEN_STAYS_ENDED: &str = "I6: an ended token stays ended";
/// A promotion keeps the token and accepts unused codes, provided that it loses no data and every
/// drill has been rolled over.
pub const LOSSLESS_PROMOTION_IS_UNNOTICED: &str =
    "a promotion without loss keeps the token and refuses no fresh code";

/// The last TOTP time step in the model. Codes do not expire here: those of past steps stay valid.
const STEP_MAX: u8 = 2;

/// Deliberate bugs, which the checker must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFault {
    /// A promotion leaves tokens and one-time codes valid although writes may have been lost.
    LossIgnored,
    /// A promotion leaves tokens and one-time codes valid although a branch may have served logins.
    BranchIgnored,
    /// Even a lossless promotion ends the tokens and refuses all TOTP codes up to the current one.
    AlwaysEnded,
    /// The rollover does not tell the main line which TOTP codes the branch accepted.
    UncarriedSteps,
    /// A branch that opens without the primary accepts TOTP codes that the primary may have
    /// accepted.
    UnplannedWithoutFloor,
}

/// The model's replication mode, and an optional fault.
#[derive(Debug, Clone)]
pub struct LoginModel {
    /// The main line's replication mode.
    pub mode: Mode,
    /// A fault that the checker must find.
    pub fault: Option<LoginFault>,
}

/// One copy of a line's state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct LineState {
    has_token: bool,
    /// The line refuses the codes of this TOTP time step and of all earlier ones. It is the last
    /// step that was used, or that may have been used on another line.
    refused_until: u8,
    is_degraded: bool,
    has_rollover: bool,
}

/// The state of the person's one main-line token, as the person knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Token {
    #[default]
    Unissued,
    Live,
    /// The primary has stopped for the drill, so the token may have ended.
    Doubtful,
    Ended,
}

/// A state of the model.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LoginState {
    step: u8,
    /// The main line at the centre that is the primary now.
    main: LineState,
    secondary: LineState,
    branch: Option<LineState>,
    /// Whether the drill's start time has passed. Both centres know that from the timetable alone.
    drill_has_begun: bool,
    /// `None` before the promotion. Then, whether it lost no data and every drill had been rolled
    /// over.
    promoted_with_history: Option<bool>,
    token: Token,
    accepted: BTreeSet<u8>,
    is_code_reused: bool,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginAction {
    /// The next TOTP time step begins.
    Tick,
    /// The person logs in on the serving line, with the code of this TOTP time step.
    LogIn(u8),
    /// The person logs out on the main line.
    LogOut,
    /// The secondary catches up with the main line.
    Replicate,
    /// The primary degrades to asynchronous replication, and the secondary does not learn of it.
    Degrade,
    /// The drill's start time arrives, and the primary stops serving logins.
    BeginDrill,
    /// The drill opens at a boundary on the main line.
    Open,
    /// The drill opens without the primary, and its branch starts from the secondary's copy of the
    /// main line.
    OpenUnplanned,
    /// The branch closes, and is rolled over.
    RollOver,
    /// The secondary is promoted.
    Promote {
        /// Whether the old primary confirms that it has stopped, and reports how far its log goes.
        is_fenced: bool,
    },
}

impl LoginState {
    fn is_paused(&self) -> bool {
        self.drill_has_begun && !self.main.has_rollover && self.promoted_with_history.is_none()
    }

    fn serving_line(&mut self) -> Option<&mut LineState> {
        match self.is_paused() {
            true => self.branch.as_mut(),
            false => Some(&mut self.main),
        }
    }

    fn start_branch(&mut self, genesis: LineState) {
        self.branch = Some(genesis);
        if self.token != Token::Unissued {
            self.token = Token::Ended;
        }
    }
}

impl LoginModel {
    fn has(&self, fault: LoginFault) -> bool {
        self.fault == Some(fault)
    }

    /// Acknowledges a main-line write, after replicating it if the mode requires that.
    fn acknowledge(&self, state: &mut LoginState) {
        if self.mode != Mode::Async && !state.main.is_degraded {
            state.secondary = state.main;
        }
    }

    fn log_in(&self, state: &mut LoginState, step: u8) -> Option<()> {
        let line = state
            .serving_line()
            .filter(|line| line.refused_until < step)?;
        line.refused_until = step;
        state.is_code_reused |= !state.accepted.insert(step);
        if !state.is_paused() {
            if state.token == Token::Unissued {
                (state.token, state.main.has_token) = (Token::Live, true);
            }
            self.acknowledge(state);
        }
        Some(())
    }

    fn promote(&self, state: &mut LoginState, is_fenced: bool) {
        let evidence = LossEvidence {
            nodes: 3,
            frozen: 3,
            mode: self.mode,
            degraded: state.secondary.is_degraded,
            stopped: is_fenced.then_some(FencedPrimaryReport {
                had_degraded: state.main.is_degraded,
                extra_entries: None,
            }),
            contested: false,
            claimed: false,
            behind: false,
        };
        let is_lossless = evidence.claim().0 == Loss::None;
        let branch_may_have_served = state.drill_has_begun && !state.secondary.has_rollover;
        let keeps_logins = (is_lossless || self.has(LoginFault::LossIgnored))
            && (!branch_may_have_served || self.has(LoginFault::BranchIgnored))
            && !self.has(LoginFault::AlwaysEnded);
        (state.main, state.branch) = (state.secondary, None);
        if !keeps_logins {
            state.main.has_token = false;
            state.main.refused_until = state.step;
        }
        state.promoted_with_history = Some(is_lossless && !branch_may_have_served);
    }
}

impl Model for LoginModel {
    type State = LoginState;
    type Action = LoginAction;

    fn init_states(&self) -> Vec<LoginState> {
        vec![LoginState::default()]
    }

    fn actions(&self, state: &LoginState, actions: &mut Vec<LoginAction>) {
        actions.extend((1..=state.step).map(LoginAction::LogIn));
        if state.step < STEP_MAX {
            actions.push(LoginAction::Tick);
        }
        if state.main.has_token && !state.is_paused() {
            actions.push(LoginAction::LogOut);
        }
        if state.promoted_with_history.is_some() {
            return;
        }
        actions.push(LoginAction::Replicate);
        actions.extend([true, false].map(|is_fenced| LoginAction::Promote { is_fenced }));
        if self.mode == Mode::Sync {
            actions.push(LoginAction::Degrade);
        }
        if !state.drill_has_begun {
            actions.push(LoginAction::BeginDrill);
        } else if state.branch.is_some() {
            actions.push(LoginAction::RollOver);
        } else if state.is_paused() {
            actions.extend([LoginAction::Open, LoginAction::OpenUnplanned]);
        }
    }

    fn next_state(&self, state: &LoginState, action: LoginAction) -> Option<LoginState> {
        let mut next = state.clone();
        match action {
            LoginAction::Tick => next.step += 1,
            LoginAction::LogIn(step) => self.log_in(&mut next, step)?,
            LoginAction::LogOut => {
                (next.token, next.main.has_token) = (Token::Ended, false);
                self.acknowledge(&mut next);
            }
            LoginAction::Replicate => next.secondary = state.main,
            LoginAction::Degrade => next.main.is_degraded = true,
            LoginAction::BeginDrill => {
                (next.drill_has_begun, next.main.has_token) = (true, false);
                if state.token == Token::Live {
                    next.token = Token::Doubtful;
                }
            }
            LoginAction::Open => {
                next.secondary = state.main;
                next.start_branch(state.main);
            }
            LoginAction::OpenUnplanned => {
                let mut genesis = state.secondary;
                if !self.has(LoginFault::UnplannedWithoutFloor) {
                    genesis.refused_until = state.step;
                }
                next.start_branch(genesis);
            }
            LoginAction::RollOver => {
                let branch = next.branch.take()?;
                if !self.has(LoginFault::UncarriedSteps) {
                    // The main line learns only which TOTP codes were used. Codes that the branch
                    // refused as a precaution stay valid on the main line.
                    let used = state.accepted.range(..=branch.refused_until).next_back();
                    let carried = used.copied().unwrap_or_default();
                    next.main.refused_until = carried.max(state.main.refused_until);
                }
                next.main.has_rollover = true;
                self.acknowledge(&mut next);
            }
            LoginAction::Promote { is_fenced } => self.promote(&mut next, is_fenced),
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(CODE_IS_SINGLE_USE, |_, state: &LoginState| {
                !state.is_code_reused
            }),
            Property::always(ENDED_TOKEN_STAYS_ENDED, |_, state: &LoginState| {
                state.token != Token::Ended || !state.main.has_token
            }),
            Property::always(LOSSLESS_PROMOTION_IS_UNNOTICED, |_, state: &LoginState| {
                let last_used = state.accepted.last().copied().unwrap_or_default();
                let has_token = state.token != Token::Live || state.main.has_token;
                state.promoted_with_history != Some(true)
                    || (has_token && state.main.refused_until <= last_used)
            }),
            Property::sometimes(
                "a promotion ends the token, if the mode allows a loss",
                |model: &Self, state: &LoginState| {
                    model.mode == Mode::Strict
                        || (state.token == Token::Live && !state.main.has_token)
                },
            ),
            Property::sometimes(
                "the token survives a promotion, if the mode allows one without loss",
                |model: &Self, state: &LoginState| {
                    model.mode == Mode::Async
                        || (state.promoted_with_history == Some(true) && state.main.has_token)
                },
            ),
        ]
    }
}
