//! Sets a line's clock back after wrong machine clocks have moved it ahead.
//!
//! The line's clock never moves back by itself, so one entry with a future time makes every request
//! id and every authenticator code look too old. This is the only operation that sets it back. It
//! ends all tokens and short-lived codes, and keeps used authenticator codes unusable.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::factor::Channel;
use crate::auth::login::Unknown;
use crate::auth::totp;
use crate::directory::account::Account;
use crate::line::{self, LineId};
use crate::primitives::time::UnixMs;
use crate::schedule::session::Plan;
use crate::state::State;

/// How far a line's clock may be ahead of a node's, beyond the policy's clock skew, before it
/// counts as wrong. Within this tolerance, current authenticator codes still match.
pub const TOLERANCE_MS: u64 = totp::STEP_MS;

/// The command that repairs a line's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRepair {
    /// The correct time, from a node whose peers confirm its clock.
    pub to: UnixMs,
    /// The earliest time after `to` at which an authenticator code may have been accepted.
    pub wrong_from: UnixMs,
    /// The operator's reason, for the audit.
    pub reason: String,
}

impl ClockRepair {
    pub(crate) fn apply(&self, state: &mut State, context: &Context<'_>) -> Effect {
        let event = Event::new(Kind::ClockRepaired);
        if !matches!(context.actor, Actor::Operator(_)) {
            return Effect::rejected(Rejection::NotAllowed, event);
        }
        let Some(ahead_ms) = state.clock_ahead_ms(self.to) else {
            return Effect::rejected(Rejection::AlreadySo, event);
        };
        let header = &mut state.header;
        let from = header.clock;
        header.clock_repaired_from = header.clock_repaired_from.max(Some(from));
        header.clock = self.to;
        // Records of earlier requests may have expired while the clock was wrong.
        header.requests_from = self.to;
        header.line_since = self.to;
        header.totp_floor = 0;
        let horizon = self.to.plus(state.policy.request_life_ms);
        state.requests.drop_beyond(&state.header, horizon);
        line::end_short_lived(state, self.to);
        self.repair_accounts(state, ahead_ms);
        self.repair_unknown_ids(state, ahead_ms);
        if state.header.line == LineId::Main {
            self.repair_plans(state);
        }
        let [from, to] = [from, self.to].map(|at| state.calendar.zone.format(at));
        let detail = format!("from {from} to {to}: {}", self.reason);
        Effect::done(Answer::Nothing, event.detail(detail))
    }

    /// Scans all accounts, and rewrites only those that were used while the clock was wrong.
    fn repair_accounts(&self, state: &mut State, ahead_ms: u64) {
        let floor = state.header.totp_floor;
        let first = state.totp_window(self.wrong_from).first.max(floor + 1);
        let affected = |account: &&Account| {
            let mut attempts = account.attempts.values();
            attempts.any(|attempts| attempts.failed_after(self.to))
                || account.otp.as_ref().is_some_and(|otp| {
                    matches!(otp.channel, Channel::Authenticator { last_step, .. } if last_step > floor)
                })
        };
        let accounts: Vec<Account> = state.accounts().filter(affected).cloned().collect();
        for mut account in accounts {
            for attempts in account.attempts.values_mut() {
                attempts.set_back(self.to, ahead_ms);
            }
            if let Some(otp) = &mut account.otp
                && let Channel::Authenticator { last_step, .. } = &mut otp.channel
                && *last_step > floor
            {
                let spent = first.min(*last_step)..=*last_step;
                otp.spent_steps = Some(merged(spent, otp.spent_steps.take(), floor));
                *last_step = floor;
            }
            state.put_account(account);
        }
    }

    /// Unknown user ids must wait exactly as long as known ones (S23).
    fn repair_unknown_ids(&self, state: &mut State, ahead_ms: u64) {
        let affected = state.unknown.iter();
        let affected = affected.filter(|unknown| unknown.attempts.failed_after(self.to));
        for mut unknown in affected.cloned().collect::<Vec<Unknown>>() {
            unknown.attempts.set_back(self.to, ahead_ms);
            state.unknown.set(unknown);
        }
    }

    /// Undoes the openings and closings at the primary that the wrong time triggered. The leader
    /// then starts the session that is due. A closed branch stays closed.
    fn repair_plans(&self, state: &mut State) {
        let now = self.to;
        for mut plan in state.plans().cloned().collect::<Vec<Plan>>() {
            let id = plan.session.id.clone();
            let timed_out = plan
                .closed_at
                .is_some_and(|closed| closed >= plan.session.closes && plan.session.closes > now);
            if plan.boundary.is_none() && (timed_out || plan.session.opens > now) {
                state.plans.remove(&id);
                state.header.current.take_if(|current| *current == id);
            } else if timed_out && plan.served_on_main_line() {
                plan.closed_at = None;
                state.plans.set(plan);
            }
        }
        let reached = state.plans().filter_map(|plan| match plan.boundary {
            None => Some(plan.session.day),
            Some(_) if plan.branch_is_over() => state.calendar.next_business_day(plan.session.day),
            Some(_) => None,
        });
        state.header.business_day = state.header.business_day.min(reached.max());
    }
}

/// Extends `spent` to include an earlier repair's TOTP steps, if those are still in the future.
fn merged(
    spent: RangeInclusive<u64>,
    earlier: Option<RangeInclusive<u64>>,
    floor: u64,
) -> RangeInclusive<u64> {
    match earlier.filter(|earlier| *earlier.end() > floor) {
        Some(earlier) => *spent.start().min(earlier.start())..=*spent.end().max(earlier.end()),
        None => spent,
    }
}
