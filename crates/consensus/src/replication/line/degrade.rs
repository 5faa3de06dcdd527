//! Degrades the main line to asynchronous replication while the secondary is silent, and restores
//! synchronous replication once it has caught up.

use std::collections::VecDeque;
use std::time::Duration;

use domain::Command;
use domain::apply::planted::{self, Fault};
use domain::topology::protection::{self, Mode};
use tokio::time::{Instant, MissedTickBehavior};

use super::proposal::{Attempt, Proposal};
use super::protection::{CHECK_EVERY, secondary_silence};
use crate::replication::line::{DEFAULT_TIMEOUT, Line};

/// How many consecutive checks must find the secondary caught up before synchronous replication
/// resumes. This keeps a flapping link from degrading the line repeatedly.
const STEADY_CHECKS: u32 = 10;
/// The secondary counts as caught up if it has every entry that the leader had this many checks
/// ago. Under load it never has the very latest, because it trails by one round trip.
const LAG_CHECKS: usize = 5;

/// Background task of the leader. Degrades to asynchronous replication when the secondary
/// acknowledges nothing for too long, and recovers once it has caught up. With a witness, it only
/// publishes which of the two is due, because both involve the witness's grant.
pub(crate) async fn guard(line: Line) {
    let mut clock = tokio::time::interval(CHECK_EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut progress = SecondaryProgress::now(&line);
    loop {
        if !line.is_leader() {
            // A verdict is valid only for the leader that measured it. Start afresh on the next
            // election.
            line.inner.due.send_replace(None);
            line.until_leader().await;
            progress = SecondaryProgress::now(&line);
        }
        clock.tick().await;
        progress.update(&line);
        let due = progress.due(&line);
        let needs_witness = line.state().witness().is_some()
            && match due {
                Some(protection::Command::Confirm(_)) => false,
                Some(protection::Command::Degrade) => !planted::is(Fault::DegradeWithoutGrant),
                Some(protection::Command::Recover) | None => true,
            };
        line.inner.due.send_replace(due.filter(|_| needs_witness));
        let Some(command) = due.filter(|_| !needs_witness) else {
            continue;
        };
        // The change takes effect only as a log entry. A promotion can then tell from the log
        // whether an unprotected response was possible.
        let deadline = Instant::now() + DEFAULT_TIMEOUT;
        let proposal = Proposal::by_node(line.inner.peers.me(), Command::Protection(command));
        let committed = matches!(
            line.write(proposal.into(), deadline).await,
            Attempt::Done(..)
        );
        match command {
            protection::Command::Degrade => tracing::warn!(
                committed,
                "the secondary is not acknowledging writes; degrading to asynchronous replication"
            ),
            protection::Command::Confirm(_) => {}
            protection::Command::Recover => {
                tracing::info!(
                    committed,
                    "the secondary has caught up; resuming synchronous replication"
                );
            }
        }
        progress = SecondaryProgress::now(&line);
    }
}

/// The leader's view of the secondary's recent progress.
struct SecondaryProgress {
    term: u64,
    persisted: u64,
    /// The leader's last log index at each recent check, oldest first.
    last_logs: VecDeque<u64>,
    /// The last time that the secondary made progress, or had nothing left to acknowledge.
    silent_since: Instant,
    caught_up: u32,
    is_degraded: bool,
}

impl SecondaryProgress {
    fn now(line: &Line) -> Self {
        Self {
            term: line.term(),
            persisted: line.persisted_by_secondary().unwrap_or(0),
            last_logs: vec![line.last_log_index().unwrap_or(0); LAG_CHECKS].into(),
            silent_since: Instant::now(),
            caught_up: 0,
            is_degraded: line.state().header().protection.degraded_since.is_some(),
        }
    }

    fn update(&mut self, line: &Line) {
        let state = line.state();
        let is_same = self.is_degraded == state.header().protection.degraded_since.is_some();
        let Some(persisted) = line.persisted_by_secondary().filter(|_| is_same) else {
            *self = Self::now(line);
            return;
        };
        let last_log = line.last_log_index().unwrap_or(0);
        let term = line.term();
        let moved = persisted > self.persisted || term != self.term;
        if moved || (persisted >= last_log && state.witness().is_none()) {
            self.silent_since = Instant::now();
        } else if persisted >= last_log {
            // With a witness, reads need the secondary too, so even an idle line must degrade.
            let heard = Instant::now().checked_sub(secondary_silence(line));
            self.silent_since = self.silent_since.max(heard.unwrap_or(self.silent_since));
        }
        self.last_logs.push_back(last_log);
        self.caught_up = if Some(persisted) >= self.last_logs.pop_front() {
            self.caught_up.saturating_add(1)
        } else {
            0
        };
        (self.term, self.persisted) = (term, persisted);
    }

    fn due(&self, line: &Line) -> Option<protection::Command> {
        line.persisted_by_secondary()?;
        let state = line.state();
        state.founding()?;
        let mode = state.policy().protection;
        let promise = state.header().protection;
        if (1..=self.persisted).contains(&promise.promised_until()) {
            return Some(protection::Command::Confirm(self.persisted));
        }
        if promise.degraded_since.is_some() {
            // Right after a promotion there is no secondary, so replication must stay degraded.
            state.secondary_nodes().next()?;
            return (self.caught_up >= STEADY_CHECKS).then_some(protection::Command::Recover);
        }
        let limit = Duration::from_millis(state.policy().degrade_after_ms);
        let held_up = match mode {
            Mode::Sync => true,
            // In `async` mode, only entries that were written earlier in `sync` mode wait for the
            // secondary.
            Mode::Async => self.persisted < promise.sync_until,
            Mode::Strict => false,
        };
        // Silence is not enough. The secondary must know that this mode allows a degrade, or its
        // promotion could wrongly report no loss.
        let due = held_up
            && self.silent_since.elapsed() >= limit
            && promise.may_degrade(mode, self.persisted);
        due.then_some(protection::Command::Degrade)
    }
}
