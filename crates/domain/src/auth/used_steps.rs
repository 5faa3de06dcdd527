//! Keeps a TOTP code single-use across a rollover, without refusing everybody's codes (I6).
//!
//! A branch records the latest TOTP time step that each account has used. Rollover passes the
//! recent steps to the main line, which refuses only those. If that list is missing or too long,
//! the main line refuses every account's code until the next time step, by raising `totp_floor`.

use serde::{Deserialize, Serialize};

use crate::apply::outcome::Rejection;
use crate::apply::planted::{self, Fault};
use crate::auth::factor::{CodeProof, TotpWindow};
use crate::auth::totp;
use crate::directory::account::Account;
use crate::line::LineId;
use crate::primitives::id::AccountId;
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of used TOTP steps that rollover passes to the main line. They must fit into one
/// log entry.
pub const CARRIED_MAX: usize = 2_000;
/// A used step is remembered for this many steps after its code stops being accepted. The margin is
/// twice the largest clock skew that the policy allows.
const MARGIN_STEPS: u64 = 4;

/// The latest TOTP step that an account used on a branch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedStep {
    /// The account.
    pub account: AccountId,
    /// This step and all earlier ones are refused.
    pub step: u64,
}

impl Record for UsedStep {
    type Key = AccountId;
    const TABLE: &'static str = "used step";
    fn key(&self) -> AccountId {
        self.account.clone()
    }
}

impl Expires for UsedStep {
    fn expires(&self) -> UnixMs {
        step_start(
            self.step
                .saturating_add(1 + totp::STEPS_BACK + MARGIN_STEPS),
        )
    }
}

fn step_start(step: u64) -> UnixMs {
    UnixMs(step.saturating_mul(totp::STEP_MS))
}

fn last_step(account: &Account) -> Option<u64> {
    account.otp.as_ref()?.last_step()
}

/// Returns the TOTP step to record, if this change to an account on a branch used a code. The step
/// is stored outside the account, because the account's authenticator can be replaced or revoked
/// before the branch closes.
pub(crate) fn newly_used(state: &State, former: &Account, new: &Account) -> Option<UsedStep> {
    if state.header.line == LineId::Main || !state.rules().carries_used_codes() {
        return None;
    }
    let step = last_step(new)?;
    // Compare with the recorded step too: a new authenticator's step can be lower than the last one
    // that the old authenticator used.
    let recorded = state.used_steps.get(&new.id, UnixMs(0));
    let known = last_step(former)?.max(recorded.map_or(0, |used| used.step));
    (step > known).then(|| UsedStep {
        account: new.id.clone(),
        step,
    })
}

/// Returns the TOTP steps that were used on a closed branch and that the main line could still
/// accept. Returns `None` if the branch's list is incomplete or too long.
#[must_use]
pub fn to_carry(branch: &State) -> Option<Vec<UsedStep>> {
    let header = &branch.header;
    // Allow for clock skew: if the main line's clock is behind the branch's, it accepts older
    // steps.
    let first = window(branch, header.clock.minus(branch.policy.clock_skew_ms)).first;
    // Setting a wrong clock back clears the list of used steps and raises `totp_floor` instead, so
    // the list is incomplete just afterwards.
    let was_just_repaired = header.clock_repaired_from.is_some() && header.totp_floor >= first;
    if !branch.rules().carries_used_codes() || was_just_repaired {
        return None;
    }
    let recent = branch.used_steps.iter().filter(|used| used.step >= first);
    let steps: Vec<UsedStep> = recent.take(CARRIED_MAX + 1).cloned().collect();
    (steps.len() <= CARRIED_MAX).then_some(steps)
}

/// Records on the main line the TOTP steps that a branch used. Each is capped at the latest step
/// possible at `closed_at`, so that wrong evidence cannot lock an account out.
pub(crate) fn carry(state: &mut State, steps: &[UsedStep], closed_at: UnixMs) {
    if planted::is(Fault::NoTotpFloor) || planted::is(Fault::UncarriedSteps) {
        return;
    }
    let latest = state.policy.latest_totp_step(closed_at);
    for used in steps {
        let known = state.used_steps.get(&used.account, UnixMs(0));
        let step = used
            .step
            .min(latest)
            .max(known.map_or(0, |known| known.step));
        let account = used.account.clone();
        state.used_steps.set(UsedStep { account, step });
    }
}

fn window(state: &State, now: UnixMs) -> TotpWindow {
    TotpWindow {
        floor: state.header.totp_floor,
        first: totp::step(now.minus(state.policy.clock_skew_ms)).saturating_sub(totp::STEPS_BACK),
        last: state.policy.latest_totp_step(now),
    }
}

/// Returns the TOTP steps that are accepted from the account's current authenticator at `now`.
#[must_use]
pub fn window_of(state: &State, account: &AccountId, now: UnixMs) -> TotpWindow {
    let mut window = window(state, now);
    if let Some(used) = state.used_steps.get(account, now) {
        window.floor = window.floor.max(used.step);
    }
    window
}

/// Returns the TOTP steps that can confirm a new authenticator. No other line knows its seed, so
/// its codes cannot have been used there. From rules version 5 on, `totp_floor` is therefore
/// ignored.
pub(crate) fn window_of_new_seed(state: &State, now: UnixMs) -> TotpWindow {
    let mut window = window(state, now);
    if state.rules().pauses_codes_under_floor() {
        window.floor = 0;
    }
    window
}

/// The earliest step that any account may use at `now`.
pub(crate) fn first_step(state: &State, now: UnixMs) -> u64 {
    window(state, now).first
}

/// If the current TOTP step is blocked against reuse (`totp_floor`), returns when codes are
/// accepted again.
#[must_use]
pub fn paused_until(state: &State, now: UnixMs) -> Option<UnixMs> {
    let until = step_start(state.header.totp_floor.saturating_add(1));
    (state.rules().pauses_codes_under_floor() && now < until).then_some(until)
}

/// Whether the TOTP code is right, but is from a time step that the line blocks against reuse
/// (`totp_floor`). Such a code is not a guess, so it does not count towards locking the channel.
pub(crate) fn is_under_floor(state: &State, proof: CodeProof) -> bool {
    let floor = state.header.totp_floor;
    state.rules().pauses_codes_under_floor() && proof.step().is_some_and(|step| step <= floor)
}

/// Refuses every code while the current TOTP step is blocked against reuse. Call it before checking
/// the code or the account, so that the refusal does not reveal whether the code was right, whether
/// the account exists, or which channel it uses.
pub(crate) fn check_not_paused(state: &State, now: UnixMs) -> Result<(), Rejection> {
    paused_until(state, now).map_or(Ok(()), |until| Err(Rejection::CodesPaused { until }))
}
