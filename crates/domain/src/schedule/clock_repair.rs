//! Sets a line's clock back after wrong machine clocks have moved it ahead.
//!
//! A line's clock is the latest timestamp of any applied entry. One entry with a future time
//! therefore makes every request id and every authenticator code look too old. This is the only
//! operation that sets the clock back. It ends all tokens and single-use codes, and keeps used
//! authenticator codes unusable.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::retention::Retention;
use crate::audit::{Event, Kind};
use crate::auth::factor::Channel;
use crate::auth::login::Unknown;
use crate::auth::migration::{Methods, Migration, ParticipantTerms, Switch};
use crate::auth::totp;
use crate::directory::access_review;
use crate::directory::account::{Account, unused};
use crate::line::{self, LineId};
use crate::primitives::time::UnixMs;
use crate::removal::ledger;
use crate::schedule::session::Plan;
use crate::state::{Digested, State};

/// A line's clock counts as wrong if it is ahead of a node's clock by more than this plus the
/// policy's clock skew. Within that margin, current authenticator codes still match.
pub const TOLERANCE_MS: u64 = totp::STEP_MS;

/// The command that repairs a line's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRepair {
    /// The correct time, taken from a node whose clock agrees with its peers' clocks.
    pub to: UnixMs,
    /// The start of the wrong times: the earliest time after `to` that the line's clock can have
    /// shown when it accepted an authenticator code.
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
        // Refuse older request ids: the records that detect their retries may have expired while
        // the clock was wrong.
        header.requests_from = self.to;
        header.line_since = self.to;
        header.totp_floor = 0;
        header.assertion_floor = None;
        header.resume_deferred = None;
        let horizon = self.to.plus(state.policy.request_life_ms);
        state.requests.drop_beyond(&state.header, horizon);
        state.used_steps = crate::primitives::table::Expiring::default();
        // These would limit a rate until the wrong time.
        state.sso.token_counts = crate::primitives::table::Expiring::default();
        line::end_with_floor(state, self.to);
        Retention::update(state, |retention| retention.repair_clock(self.to));
        self.repair_accounts(state, ahead_ms);
        unused::repair_clock(state, self.to);
        self.repair_unknown_ids(state, ahead_ms);
        access_review::repair_clock(state, self.to);
        if state.rules().judges_switches_by_effect() {
            self.repair_switches(state, from);
        }
        if state.header.line == LineId::Main {
            self.repair_plans(state);
        }
        let [from, to] = [from, self.to].map(|at| state.calendar.zone.format(at));
        let detail = format!("from {from} to {to}: {}", self.reason);
        Effect::done(Answer::Nothing, event.detail(detail).reason(&self.reason))
    }

    /// Scans all accounts, and rewrites only those that were used while the clock was wrong.
    fn repair_accounts(&self, state: &mut State, ahead_ms: u64) {
        let floor = state.header.totp_floor;
        let first = crate::auth::used_steps::first_step(state, self.wrong_from).max(floor + 1);
        let affected = |account: &&Account| {
            let mut attempts = account.attempts.values();
            attempts.any(|attempts| attempts.failed_after(self.to))
                || account.otp.as_ref().and_then(|otp| otp.last_step()) > Some(floor)
        };
        let accounts: Vec<Account> = state.accounts().filter(affected).cloned().collect();
        for mut account in accounts {
            for attempts in account.attempts.values_mut() {
                attempts.set_back(self.to, ahead_ms);
            }
            if let Some(otp) = &mut account.otp
                && let Some(last) = otp.last_step().filter(|last| *last > floor)
            {
                let spent = first.min(last)..=last;
                otp.spent_steps = Some(merged(spent, otp.spent_steps.take(), floor));
                for channel in otp.channels_mut() {
                    if let Channel::Authenticator { last_step, .. } = channel {
                        *last_step = floor.min(*last_step);
                    }
                }
            }
            state.put_account(account);
        }
    }

    /// Keeps a method off that was switched off while the clock was wrong. Its switch has that wrong
    /// time, so one operator's repair would otherwise turn the method on until then (I15).
    fn repair_switches(&self, state: &mut State, wrong_until: UnixMs) {
        let wrong = self.wrong_from..=wrong_until;
        let switch = |switch: Switch| match switch {
            Switch::OffFrom(at) if wrong.contains(&at) => Switch::OffFrom(at.min(self.to)),
            Switch::On | Switch::Off | Switch::OffFrom(_) | Switch::OnFrom(_) => switch,
        };
        let repaired = |old: Methods| {
            let (smartcard, otp) = (switch(old.smartcard), switch(old.otp));
            Some(Methods { smartcard, otp }).filter(|new| *new != old)
        };
        let accounts = state.accounts().filter_map(|account| {
            repaired(account.methods).map(|methods| Account {
                methods,
                ..account.clone()
            })
        });
        for account in accounts.collect::<Vec<_>>() {
            state.put_account(account);
        }
        let all_terms = state.terms.iter().filter_map(|terms| {
            repaired(terms.methods).map(|methods| ParticipantTerms {
                methods,
                ..terms.clone()
            })
        });
        for terms in all_terms.collect::<Vec<_>>() {
            state.terms.set(terms);
        }
        let mut migration = Migration::clone(&state.migration);
        migration.otp = switch(migration.otp);
        state.migration = Digested::new(migration);
        ledger::change_held_switches(state, switch);
    }

    /// Sets back the login delays of user ids that do not exist. They must match the delays of real
    /// accounts, or they would reveal which ids exist (S23).
    fn repair_unknown_ids(&self, state: &mut State, ahead_ms: u64) {
        let affected = state.unknown.iter();
        let affected = affected.filter(|unknown| unknown.attempts.failed_after(self.to));
        for mut unknown in affected.cloned().collect::<Vec<Unknown>>() {
            unknown.attempts.set_back(self.to, ahead_ms);
            state.unknown.set(unknown);
        }
    }

    /// Undoes the session openings and closings that the wrong time triggered at the primary. The
    /// leader then starts the session that is really due. A closed branch stays closed.
    fn repair_plans(&self, state: &mut State) {
        let now = self.to;
        for mut plan in state.plans().cloned().collect::<Vec<Plan>>() {
            let id = plan.session.id.clone();
            let timed_out = plan
                .closed_at
                .is_some_and(|closed| closed >= plan.session.closes && plan.session.closes > now);
            // A session recorded as missed (never opened) is not undone, because the secondary's
            // nodes have promised permanently not to open it.
            let is_at_primary = plan.boundary.is_none() && !plan.was_never_opened();
            if is_at_primary && (timed_out || plan.session.opens > now) {
                state.plans.remove(&id);
                state.header.current.take_if(|current| *current == id);
            } else if timed_out && plan.served_on_main_line() {
                plan.closed_at = None;
                state.plans.set(plan);
            }
        }
        let reached = state.plans().filter_map(|plan| match plan.boundary {
            Some(_) if plan.shadow.is_some() => None,
            None if plan.was_never_opened() => None,
            None => Some(plan.session.day),
            Some(_) if plan.branch_is_over() => state.calendar.next_business_day(plan.session.day),
            Some(_) => None,
        });
        state.header.business_day = state.header.business_day.min(reached.max());
    }
}

/// Merges `spent`, a range of used authenticator (TOTP) time steps, with the range that an earlier
/// clock repair stored. The earlier range is dropped if `floor` already rejects all its steps.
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
