//! Records how a log entry disrupted users (tokens ended, logins paused), for use in reports.

use serde::{Deserialize, Serialize};

use super::{DisruptionFacts, Event, Facts};
use crate::apply::envelope::Command;
use crate::auth::token::Tokens;
use crate::auth::used_steps;
use crate::primitives::time::UnixMs;
use crate::schedule::session::shadow;
use crate::state::State;

/// The effect of a log entry that ended all tokens, paused the line, or briefly blocked TOTP codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disruption {
    /// When the disruption began: the entry's time, or the session's closing time if that is
    /// earlier.
    pub since: UnixMs,
    /// The number of live tokens that the entry ended, not counting those of canaries.
    pub tokens_ended: u64,
    /// When one-time passwords are accepted again, if the entry blocked them.
    pub codes_paused_until: Option<UnixMs>,
}

/// Values copied from the state before an entry is applied, to detect whether the entry disrupts
/// users.
pub(crate) struct ServiceBefore {
    generation: u64,
    totp_floor: u64,
    is_paused: bool,
    closes: UnixMs,
    tokens: Tokens,
}

impl ServiceBefore {
    /// Copies the values to compare later. Returns `None` for commands that cannot cause a
    /// disruption, which include all the frequent ones.
    pub(crate) fn capture(state: &State, command: &Command) -> Option<Self> {
        let may_disrupt = matches!(
            command,
            Command::Session(_) | Command::Promote(_) | Command::Cluster(_)
        );
        may_disrupt.then(|| Self {
            generation: state.header.generation,
            totp_floor: state.header.totp_floor,
            is_paused: state.header.paused_for.is_some(),
            closes: closing_time(state),
            tokens: state.tokens().clone(),
        })
    }

    /// Compares the state with the copied values, and adds any disruption to the entry's first
    /// audit event.
    pub(crate) fn compare(self, state: &State, events: &mut [Event]) {
        let (Some(found), Some(event)) = (self.disruption(state), events.first_mut()) else {
            return;
        };
        match &mut event.facts {
            Some(
                Facts::Promotion { disruption, .. } | Facts::RestoredWitness { disruption, .. },
            ) => *disruption = Some(found),
            // The record's other released facts take precedence.
            Some(own) if own.clone().before_v8().is_some() => {}
            facts => {
                let mut entry = DisruptionFacts::from(found);
                entry.session = facts.take().and_then(Facts::into_session_step);
                *facts = Some(Facts::Disruption(entry));
            }
        }
    }

    fn disruption(&self, state: &State) -> Option<Disruption> {
        let header = &state.header;
        let ends_tokens = header.generation != self.generation;
        let pauses_codes = header.totp_floor != self.totp_floor;
        let pauses_line = header.paused_for.is_some() && !self.is_paused;
        // A shadow drill's branch disrupts nobody: it drops only copies of tokens, and the main
        // line keeps serving the originals.
        if shadow::is_branch(state) || !(ends_tokens || pauses_codes || pauses_line) {
            return None;
        }
        let since = header.clock.min(self.closes);
        let paused_until = used_steps::paused_until(state, header.clock);
        Some(Disruption {
            since,
            tokens_ended: match ends_tokens {
                true => self.live_tokens(since.minus(1)),
                false => 0,
            },
            codes_paused_until: paused_until.filter(|_| pauses_codes),
        })
    }

    fn live_tokens(&self, at: UnixMs) -> u64 {
        let stored = self.tokens.live().iter();
        let live = stored.filter_map(|token| self.tokens.get(&token.id, at));
        live.filter(|token| !token.account.is_canary()).count() as u64
    }
}

fn closing_time(state: &State) -> UnixMs {
    let current = state.header.current.as_ref();
    let plan = current.and_then(|id| state.plan(id));
    plan.map_or(UnixMs::NEVER, |plan| plan.session.closes)
}

/// Returns the time up to which expired tokens may be removed. Tokens that expire at the session's
/// end are kept, so that the entry that closes the session can count them.
pub(crate) fn tokens_removable_until(state: &State, now: UnixMs) -> UnixMs {
    match state.rules().counts_disrupted_tokens() {
        true => now.min(closing_time(state).minus(1)),
        false => now,
    }
}
