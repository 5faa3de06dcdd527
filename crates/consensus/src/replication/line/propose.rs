//! Proposes a command from any node: sends it to the leader and returns the outcome.
//!
//! The leader adds the timestamp. An attempt that executed nothing is retried until the deadline.
//! After a lost response, a retry is safe only with a request id, which lets the state detect the
//! duplicate. Without a request id, a lost response is `OutcomeUnknown`.

use std::time::Duration;

use domain::apply::outcome;
use domain::apply::rules;
use domain::primitives::encoding;
use domain::topology::cluster;
use domain::{Actor, Command, Envelope, LineId, Outcome};
use openraft::async_runtime::watch::WatchReceiver as _;
use proto::peer::v1 as peer;
use tokio::time::Instant;

use super::proposal::{Attempt, Proposal};
use super::protection;
use crate::replication::line::submit::submit;
use crate::replication::line::{DEFAULT_TIMEOUT, ENVELOPE_BYTES_MAX, Error, Line};
use crate::replication::transport::wire;
use crate::storage::raft::Proposed;

/// The longest wait for a leader change before the next attempt.
const RETRY_AFTER: Duration = Duration::from_millis(50);

impl Line {
    /// Executes a command through the leader, and waits until this node has applied it too, so that
    /// `state` shows it.
    ///
    /// # Errors
    /// `OutcomeUnknown` when the command may have been executed. Any other error means that it was
    /// not.
    #[crate::boxed]
    pub async fn propose(&self, proposal: Proposal) -> Result<Outcome, Error> {
        self.propose_patiently(proposal, Duration::ZERO).await
    }

    /// As `propose`, but goes on for `extra` longer to learn an outcome that is unknown.
    ///
    /// # Errors
    /// As `propose`.
    #[crate::boxed]
    pub async fn propose_patiently(
        &self,
        proposal: Proposal,
        extra: Duration,
    ) -> Result<Outcome, Error> {
        let mut deadline = Instant::now() + DEFAULT_TIMEOUT;
        let extended = deadline + extra;
        if !self.clock_was_ok() {
            return Err(Error::ClockOff);
        }
        // Check before forwarding, because a leader of another release would not.
        let state = self.state();
        if let Err(rejection) = rules::admit(&state, &proposal.command) {
            return Ok(Outcome {
                at: state.header().applied,
                clock: state.header().clock,
                result: outcome::Result::Rejected(rejection),
            });
        }
        let was_closed = state.header().ended;
        drop(state);
        let _permit = tokio::time::timeout_at(deadline, self.inner.proposals.acquire())
            .await
            .map_err(|_| Error::NoLeader)?
            .map_err(|_| Error::Stopped)?;
        // Without a lease, a branch must still be able to close and to give its evidence.
        let needs_lease = !matches!(proposal.actor, Actor::Node(_))
            && !matches!(proposal.command, Command::Session(_));
        if needs_lease && !self.lease().wait(was_closed, deadline).await {
            return Err(Error::NoLeader);
        }
        let mut unclear = false;
        while Instant::now() < deadline {
            match self.attempt(&proposal, deadline).await {
                Attempt::Done(_, outcome) if unclear && leaves_earlier_attempt_open(&outcome) => {
                    return Err(Error::OutcomeUnknown);
                }
                Attempt::Done(log_id, outcome) => {
                    deadline = extended;
                    if !self.inner.shared.has_applied(log_id.index)
                        && !self.wait_applied(log_id.index, deadline).await
                    {
                        tracing::warn!(%log_id, "this node has not applied a committed entry in time");
                        // Only the applied state shows whether replication degraded meanwhile.
                        // Without it, an unprotected write would be acknowledged as protected.
                        if self.inner.reference.line == LineId::Main {
                            return Err(Error::OutcomeUnknown);
                        }
                    }
                    if needs_lease && !self.lease().wait(was_closed, deadline).await {
                        return Err(Error::OutcomeUnknown);
                    }
                    return Ok(outcome);
                }
                Attempt::Retry => {}
                Attempt::Unclear if proposal.request.is_some() => {
                    (unclear, deadline) = (true, extended)
                }
                Attempt::Unclear => return Err(Error::OutcomeUnknown),
                Attempt::Refused(_) if unclear => return Err(Error::OutcomeUnknown),
                Attempt::Refused(error) => return Err(error),
            }
            // Wait briefly: right after an election, the leader is not known yet or has no lease.
            let _elapsed = tokio::time::timeout(RETRY_AFTER, self.changed()).await;
        }
        Err(if unclear {
            Error::OutcomeUnknown
        } else {
            Error::NoLeader
        })
    }

    async fn attempt(&self, proposal: &Proposal, deadline: Instant) -> Attempt {
        if self.is_leader() {
            return self.write(Box::new(proposal.clone()), deadline).await;
        }
        // A stopped engine still names its last leader.
        if let Err(error) = self.running() {
            return Attempt::Refused(error);
        }
        match self.leader() {
            Some(leader) if leader != self.inner.peers.me() => {
                let message = peer::Proposal {
                    actor: encoding::encode_compact(&proposal.actor).into(),
                    request: proposal
                        .request
                        .as_ref()
                        .map(|key| encoding::encode_compact(key).into()),
                    command: encoding::encode_compact(&proposal.command).into(),
                    address: proposal
                        .address
                        .map(|address| encoding::encode_compact(&address).into()),
                    deadline_ms: wire::millis_until(deadline),
                };
                self.inner
                    .forwarder
                    .forward(self, leader, message, deadline)
                    .await
            }
            Some(_) | None => Attempt::Retry,
        }
    }

    /// Fails if the Raft engine has stopped on this node, on purpose or after a fault.
    ///
    /// # Errors
    /// `Stopped` and `Storage`.
    pub fn running(&self) -> Result<(), Error> {
        let metrics = self.inner.raft.metrics();
        let state = metrics.borrow_watched().running_state.clone();
        Ok(state?)
    }

    /// Executes a command on this node, which should be the leader. Never forwards it.
    ///
    /// The proposal is boxed, because each enclosing future would otherwise hold copies of it.
    pub(crate) async fn write(&self, proposal: Box<Proposal>, deadline: Instant) -> Attempt {
        if !self.clock_was_ok() {
            return Attempt::Refused(Error::ClockOff);
        }
        if let Err(error) = self.running() {
            return Attempt::Refused(error);
        }
        if self.steps_aside() {
            return Attempt::Refused(Error::NoLeader);
        }
        if !self.has_begun() && !matches!(proposal.command, Command::Promote(_)) {
            return Attempt::Retry;
        }
        // A new leader below the floor raises the rules at once, and that entry must come first.
        if rules::admit(&self.state(), &proposal.command).is_err() {
            return Attempt::Retry;
        }
        let Some(_in_flight) = self.group().begin_write() else {
            return Attempt::Retry;
        };
        let entry = match self.stamp(*proposal) {
            Ok(entry) => entry,
            Err(attempt) => return attempt,
        };
        if let Some(advance) = self.advance(&entry.0) {
            // Without an `AdvanceClock` entry first, the command would be rejected as a clock jump.
            let Attempt::Done(..) = submit(self, advance, deadline).await else {
                return Attempt::Retry;
            };
        }
        let waits = entry.0.command.waits_for_secondary();
        match submit(self, entry, deadline).await {
            // A rejection also reveals state, so it waits for the secondary like a change.
            Attempt::Done(at, outcome) if waits => {
                match protection::protect(self, at, at.term, deadline).await {
                    Ok(known_at) => Attempt::Done(known_at, outcome),
                    Err(_) => Attempt::Unclear,
                }
            }
            other @ (Attempt::Done(..)
            | Attempt::Retry
            | Attempt::Unclear
            | Attempt::Refused(_)) => other,
        }
    }

    /// Adds the timestamp, and checks the entry's size.
    fn stamp(&self, proposal: Proposal) -> Result<Proposed, Attempt> {
        let now = self.inner.clock.now();
        // Check the clock after reading it, so that no entry is timestamped after a clock jump. The
        // next comparison shows whether the peers' clocks jumped too, or this node must stop
        // leading.
        if !self.clock_is_ok() {
            return Err(Attempt::Retry);
        }
        // Timestamps never go back, even across leaders, unless the line's clock is far ahead of
        // real time. An operator then sets it back, and a queued entry with the old time would undo
        // that repair.
        let at = {
            let state = self.state();
            let is_ahead = state.clock_ahead_ms(now).is_some();
            if is_ahead {
                now
            } else {
                now.max(state.header().clock)
            }
        };
        let envelope = Envelope {
            at,
            actor: proposal.actor,
            line: self.inner.reference.line.clone(),
            request: proposal.request,
            command: proposal.command,
            address: proposal.address,
        };
        let bytes = encoding::with_encoded(&envelope, <[u8]>::len);
        if bytes > ENVELOPE_BYTES_MAX + domain::auth::revocation::bytes_in(&envelope.command) {
            return Err(Attempt::Refused(Error::TooLarge { bytes }));
        }
        Ok(envelope.into())
    }

    /// Whether the first entry of the line's epoch is applied. A promoted main line starts from the
    /// state that two operators signed, so no entry may precede `Promote`, not even `AdvanceClock`.
    fn has_begun(&self) -> bool {
        let reference = &self.inner.reference;
        reference.line != LineId::Main || reference.epoch == self.state().header().epoch
    }

    /// The `AdvanceClock` entry that must precede `next` after a long idle period, so that the gap
    /// is not taken for a clock jump (replication.md, Time). The caller has checked this node's
    /// clock against its peers'.
    fn advance(&self, next: &Envelope) -> Option<Proposed> {
        if matches!(
            next.command,
            Command::Cluster(cluster::Command::AdvanceClock { .. })
        ) {
            return None;
        }
        let state = self.state();
        let header = state.header();
        let begun = state.founding().is_some()
            && self.has_begun()
            && header.line == next.line
            && !header.ended;
        let idle_ms = next.at.since(header.clock);
        (begun && idle_ms > state.policy().clock_jump_ms / 2).then(|| {
            Proposed::from(Envelope {
                at: next.at,
                actor: Actor::Node(self.inner.peers.me()),
                line: next.line.clone(),
                request: None,
                command: Command::Cluster(cluster::Command::AdvanceClock {
                    to: next.at,
                    offset_ms: None,
                }),
                address: None,
            })
        })
    }
}

/// Whether an earlier attempt may have been executed despite this outcome, or may still be. The
/// state has forgotten a request that is too old, and does not remember a refusal that invites a
/// retry.
fn leaves_earlier_attempt_open(outcome: &Outcome) -> bool {
    let outcome::Result::Rejected(why) = &outcome.result else {
        return false;
    };
    *why == outcome::Rejection::RequestTooOld || why.invites_retry()
}

/// Names an outcome for a log message: `done`, `failed`, or the rejection's code.
pub(crate) fn outcome_name(outcome: &Outcome) -> String {
    match &outcome.result {
        outcome::Result::Done(_) => "done".to_owned(),
        outcome::Result::FailedAttempt(_) => "failed".to_owned(),
        outcome::Result::Rejected(rejection) => rejection.code(),
    }
}
