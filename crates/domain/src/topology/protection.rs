//! The replication mode: whether acknowledging a write waits for the secondary.
//!
//! A write is protected once a quorum of the secondary's nodes has persisted it. The state holds
//! the mode, whether replication is degraded, and the log entries at which the mode was last
//! relaxed.

use serde::{Deserialize, Serialize};

use crate::access::policy::Policy;
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::line::LineId;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The replication mode, which decides what a response waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Waits only for the primary's quorum.
    Async,
    /// Waits for both centres, but degrades to asynchronous if the secondary is unreachable.
    #[default]
    Sync,
    /// Waits for both centres. If the secondary is unreachable, the line stops responding.
    Strict,
}

impl Mode {
    /// Returns the mode's name as written in the policy.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Async => "async",
            Self::Sync => "sync",
            Self::Strict => "strict",
        }
    }
}

/// The main line's replication status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    /// The time at which replication degraded, or `None` if it is not degraded.
    pub degraded_since: Option<UnixMs>,
    /// The number of times that replication has degraded.
    pub degraded_count: u64,
    /// The total length of the degraded periods that have ended.
    pub degraded_ms: u64,
    /// The index of the log entry that left `strict` mode, or 0. Until the secondary has this
    /// entry, it assumes that it has every acknowledged write, so responses wait until it does.
    pub strict_until: u64,
    /// The index of the log entry that switched to `async` mode, or 0. Responses wait until the
    /// secondary has this entry, unless replication is degraded.
    pub sync_until: u64,
    /// The index of the log entry that removed or replaced a witness, or 0. Until the secondary has
    /// this entry, it could claim that witness, so responses wait until it does.
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub witnessed_until: u64,
}

impl Protection {
    /// A response depends on the log entry at `index`. Returns the index that a quorum of the
    /// secondary must have persisted before that response is sent. 0 means no wait.
    #[must_use]
    pub fn needed(&self, mode: Mode, index: u64) -> u64 {
        match (mode, self.degraded_since) {
            (Mode::Strict, _) | (Mode::Sync, None) => index,
            (Mode::Sync | Mode::Async, Some(_)) => self.promised_until(),
            (Mode::Async, None) => self.promised_until().max(self.sync_until),
        }
    }

    /// The index up to which the secondary needs the log to know that the primary may degrade.
    #[must_use]
    pub fn promised_until(&self) -> u64 {
        self.strict_until.max(self.witnessed_until)
    }

    /// Whether replication may degrade, given that the secondary has the log up to index
    /// `persisted`. It may not in `strict` mode, nor until the secondary has the entry that left
    /// that mode or dismissed a witness. A witnessed line also needs a grant.
    #[must_use]
    pub fn may_degrade(&self, mode: Mode, persisted: u64) -> bool {
        mode != Mode::Strict && self.degraded_since.is_none() && persisted >= self.promised_until()
    }

    /// Returns the total degraded time, including the current period.
    #[must_use]
    pub fn degraded_ms_at(&self, now: UnixMs) -> u64 {
        let period_ms = self.degraded_since.map_or(0, |since| now.since(since));
        self.degraded_ms.saturating_add(period_ms)
    }

    /// Starts a degraded period, and returns whether there was none.
    pub(crate) fn degrade(&mut self, now: UnixMs) -> bool {
        let is_new = self.degraded_since.is_none();
        self.degraded_since.get_or_insert(now);
        self.degraded_count = self.degraded_count.saturating_add(u64::from(is_new));
        is_new
    }

    /// Ends the degraded period, if there is one, and returns the audit event.
    pub(crate) fn recover(&mut self, now: UnixMs) -> Option<Event> {
        let period_ms = now.since(self.degraded_since.take()?);
        self.degraded_ms = self.degraded_ms.saturating_add(period_ms);
        let degraded_s = period_ms / 1_000;
        let event =
            Event::new(Kind::ProtectionRecovered).facts(Facts::ProtectionRecovery { degraded_s });
        Some(event.detail(format!("after {degraded_s} s without the secondary")))
    }

    /// Records that the entry at `index` changes the replication mode.
    pub(crate) fn note_mode(&mut self, from: Mode, to: Mode, index: u64) {
        if from == Mode::Strict && to < from {
            self.strict_until = index;
        }
        if from > Mode::Async && to == Mode::Async {
            self.sync_until = index;
        }
    }
}

/// Returns how many of the secondary's nodes must have a write to protect it: a majority, or 0 if
/// the secondary has no nodes.
#[must_use]
pub fn quorum(nodes: usize) -> usize {
    if nodes == 0 { 0 } else { nodes / 2 + 1 }
}

/// A change of replication status, proposed by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Degrades to asynchronous replication: responses stop waiting for the secondary.
    Degrade,
    /// The secondary has caught up: responses wait for it again.
    Recover,
    /// The secondary has the log up to this index. A new leader does not know the secondary's
    /// progress, so without this entry it could not degrade after a weaker mode had taken effect.
    Confirm(u64),
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Degrade => declare("Degrade", Kind::ProtectionDegraded, Nothing).plain(),
            Self::Recover => declare("Recover", Kind::ProtectionRecovered, Nothing).plain(),
            Self::Confirm(..) => {
                declare("ConfirmProtection", Kind::ProtectionConfirmed, Nothing).plain()
            }
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: Command) -> Effect {
    let event = Event::new(command.descriptor().kind);
    if !matches!(context.actor, Actor::Node(_)) {
        return Effect::rejected(Rejection::NotAllowed, event);
    }
    if state.header.line != LineId::Main {
        return Effect::rejected(Rejection::MainLineOnly, event);
    }
    let needs_grant = state.witness().is_some() && !planted::is(Fault::DegradeWithoutGrant);
    let protection = &mut state.header.protection;
    let done = match command {
        Command::Degrade if state.policy.protection == Mode::Strict || needs_grant => {
            return Effect::rejected(Rejection::NotAllowed, event);
        }
        Command::Degrade => protection.degrade(context.now).then(|| event.clone()),
        Command::Recover => protection.recover(context.now),
        Command::Confirm(index) if (1..=index).contains(&protection.promised_until()) => {
            (protection.strict_until, protection.witnessed_until) = (0, 0);
            Some(event.clone())
        }
        Command::Confirm(_) => None,
    };
    match done {
        Some(event) => Effect::done(Answer::Nothing, event),
        None => Effect::rejected(Rejection::AlreadySo, event),
    }
}

/// Applies the replication mode of a new policy. The old mode's guarantee holds until the secondary
/// has the change. Switching to `strict` ends a degraded period at once.
pub(crate) fn policy_changes(state: &mut State, context: &Context<'_>, to: &Policy) {
    let from = state.policy.protection;
    // After a promotion, even `strict` is degraded until the secondary has caught up.
    let has_no_secondary = state.secondary_nodes().next().is_none();
    let stays_degraded =
        state.rules().keeps_strict_degraded() && (from == Mode::Strict || has_no_secondary);
    let protection = &mut state.header.protection;
    protection.note_mode(from, to.protection, context.at.index);
    if to.protection == Mode::Strict && !stays_degraded {
        protection.degraded_ms = protection.degraded_ms_at(context.now);
        protection.degraded_since = None;
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn change_is_protected_once_a_majority_of_the_secondary_nodes_has_it() {
        let needed: Vec<usize> = (0..=6).map(quorum).collect();
        assert_eq!(needed, [0, 1, 2, 2, 3, 3, 4]);
    }

    #[test]
    fn change_to_a_weaker_replication_mode_applies_only_once_the_secondary_has_stored_it() {
        let mut protection = Protection::default();
        protection.note_mode(Mode::Strict, Mode::Async, 40);
        assert_eq!(protection.needed(Mode::Async, 90), 40);
        assert!(
            !protection.may_degrade(Mode::Async, 39),
            "the secondary still assumes strict mode"
        );
        assert!(protection.may_degrade(Mode::Async, 40));
        protection.degraded_since = Some(UnixMs(1));
        assert_eq!(
            protection.needed(Mode::Async, 90),
            40,
            "applies even while degraded"
        );

        let mut protection = Protection::default();
        protection.note_mode(Mode::Sync, Mode::Async, 50);
        assert_eq!(protection.needed(Mode::Async, 90), 50);
        protection.degraded_since = Some(UnixMs(1));
        assert_eq!(protection.needed(Mode::Async, 90), 0);
    }

    #[test]
    fn response_waits_for_the_secondary_only_in_strict_mode_or_undegraded_sync_mode() {
        let mut protection = Protection::default();
        assert_eq!(protection.needed(Mode::Sync, 90), 90);
        assert_eq!(protection.needed(Mode::Strict, 90), 90);
        assert_eq!(protection.needed(Mode::Async, 90), 0);
        protection.degraded_since = Some(UnixMs(1));
        assert_eq!(protection.needed(Mode::Sync, 90), 0);
        assert_eq!(protection.needed(Mode::Strict, 90), 90);
    }
}
