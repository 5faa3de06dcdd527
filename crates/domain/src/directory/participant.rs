//! Participants (member firms): creation, suspension, resumption and deletion.
//!
//! Suspending a participant is O(1): its accounts are not modified, because logins and tokens are
//! checked against the participant's record. When a participant is deleted, its accounts stop
//! working at once. Each later main-line entry then erases a few of them.
//!
//! Canaries belong to a reserved participant. Resuming it enables them, and suspending it disables
//! them.

use serde::{Deserialize, Serialize};

use crate::access::registration::validate_reason;
use crate::access::{approval, canary};
use crate::apply::descriptor::{Descriptor, Removes, declare};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind, RepeatReason};
use crate::directory::account::{Account, By, Status, review};
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::ParticipantId;
use crate::primitives::table::Record;
use crate::removal::{AccessTarget, hold};
use crate::schedule::session;
use crate::state::State;
use crate::topology::cluster;

/// A member firm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Participant {
    /// The participant's id.
    pub id: ParticipantId,
    /// The participant's name.
    pub title: String,
    /// Whether the participant's accounts may log in.
    #[serde(default, skip_serializing_if = "is_active")]
    pub status: Status,
    /// The number of times that all of the participant's tokens were ended together.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub endings: u64,
}

fn is_active(status: &Status) -> bool {
    *status == Status::Active
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde hands a field out by reference"
)]
fn is_zero(endings: &u64) -> bool {
    *endings == 0
}

impl Participant {
    /// Creates an active participant.
    #[must_use]
    pub fn new(id: ParticipantId, title: String) -> Self {
        Self {
            id,
            title,
            status: Status::Active,
            endings: 0,
        }
    }

    /// Returns a version tag for optimistic concurrency. It changes when any field does.
    #[must_use]
    pub fn etag(&self) -> Digest {
        Digest::of("etag", &[&encoding::encode(self)])
    }

    /// Whether the participant is neither suspended nor deleted.
    #[must_use]
    pub fn active(&self) -> bool {
        match self.status {
            Status::Active => true,
            Status::Suspended { .. } | Status::Deleted { .. } => false,
        }
    }

    /// Whether the participant is permanently deleted.
    #[must_use]
    pub fn deleted(&self) -> bool {
        match self.status {
            Status::Deleted { .. } => true,
            Status::Active | Status::Suspended { .. } => false,
        }
    }
}

impl Record for Participant {
    type Key = ParticipantId;
    const TABLE: &'static str = "participant";
    fn key(&self) -> ParticipantId {
        self.id.clone()
    }
}

/// A change to a participant that needs two operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParticipantChange {
    /// Lets a suspended participant's accounts log in again.
    Resume,
    /// Permanently deletes the participant and its accounts. Its id is never reused.
    Delete,
}

/// An operation on a participant. Two operators must approve it, with the same value in every field
/// (S34).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Act {
    /// The target participant.
    pub participant: ParticipantId,
    /// The requested change.
    pub wanted: ParticipantChange,
    /// The participant's expected etag, if the operator sent one.
    pub seen: Option<Digest>,
}

impl Act {
    pub(crate) fn name(&self) -> &'static str {
        match self.wanted {
            ParticipantChange::Resume if self.participant.is_canary() => "canary.enable",
            ParticipantChange::Resume => "participant.resume",
            ParticipantChange::Delete => "participant.delete",
        }
    }

    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        let seen = self.seen.map(|seen| seen.to_string());
        vec![
            ("participant", self.participant.to_string()),
            ("as seen", seen.unwrap_or_default()),
        ]
    }

    fn kind(&self) -> Kind {
        match self.wanted {
            ParticipantChange::Resume => Kind::ParticipantResumed,
            ParticipantChange::Delete => Kind::ParticipantDeleted,
        }
    }
}

/// An operator's command about a whole participant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Blocks all of the participant's accounts at once and ends their tokens.
    Suspend {
        /// The target participant.
        participant: ParticipantId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Records an operator's approval. The operation is applied once enough operators approve it.
    Say {
        /// The operation.
        act: Act,
        /// The reason, for the audit trail.
        reason: String,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Suspend { .. } => declare(
                "SuspendParticipant",
                Kind::ParticipantSuspended,
                Removes::Participant,
            )
            .plain(),
            Self::Say { act, .. } => {
                let method = match act.wanted {
                    ParticipantChange::Resume => "ResumeParticipant",
                    ParticipantChange::Delete => "DeleteParticipant",
                };
                declare(method, Kind::ActApproved, Removes::Participant).plain()
            }
        }
    }
}

/// Whether the account's participant allows logins: it is active and has no hold.
#[must_use]
pub fn allows_login(state: &State, account: &Account) -> bool {
    let hold_key = AccessTarget::Participant(account.participant.clone());
    let firm = state.participants.get(&account.participant);
    firm.is_none_or(Participant::active) && !hold::blocks_all(state, &hold_key)
}

/// Returns a rejection if the account's participant is blocked from logging in. Report it only
/// after a password or other factor is verified, so that strangers learn nothing from it.
pub(crate) fn refusal(state: &State, account: &Account) -> Option<Rejection> {
    (!allows_login(state, account)).then_some(Rejection::ParticipantSuspended)
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let mut event = Event::new(command.descriptor().kind);
    match command {
        Command::Suspend {
            participant,
            reason,
        } => {
            event.participant = Some(participant.clone());
            suspend(state, context, participant, reason, event.because(reason))
        }
        Command::Say { act, reason } => {
            event.participant = Some(act.participant.clone());
            let event = event
                .detail(format!("{}: {reason}", act.name()))
                .reason(reason);
            approve(state, context, act, reason, event)
        }
    }
}

/// Returns the participant, unless it is unknown or deleted.
fn find_participant<'a>(
    state: &'a State,
    id: &ParticipantId,
) -> Result<&'a Participant, Rejection> {
    state.firm(id).ok_or(Rejection::OtherParticipant)
}

/// Suspends the participant at once, even on a paused main line.
fn suspend(
    state: &mut State,
    context: &Context<'_>,
    id: &ParticipantId,
    reason: &str,
    event: Event,
) -> Effect {
    let checked = session::operator(context).and_then(|operator| {
        validate_reason(reason)?;
        if id.is_canary() && state.participant(id).is_none() {
            return Err(Rejection::AlreadySo);
        }
        let firm = find_participant(state, id)?;
        match firm.active() {
            true => Ok((operator.clone(), firm.clone())),
            false => Err(Rejection::AlreadySo),
        }
    });
    let (operator, mut firm) = match checked {
        Ok(checked) => checked,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let by = By::Operator(operator);
    firm.status = Status::Suspended {
        at: context.now,
        by: by.clone(),
    };
    firm.endings = firm.endings.saturating_add(1);
    state.put_participant(firm);
    let carry = state.header.line.carry();
    let effect = Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::ParticipantSuspension),
    );
    if id.is_canary() {
        // Only canaries lost access, so no second person needs to review the suspension.
        return effect;
    }
    review::add_for_review(state, context, &by, effect)
}

/// Checks that the operation is possible in the current state, and returns its participant.
fn validate(state: &State, act: &Act) -> Result<Participant, Rejection> {
    if *act == canary::enabling() && state.participant(&act.participant).is_none() {
        let title = "Canary accounts".to_owned();
        return Ok(Participant::new(act.participant.clone(), title));
    }
    let firm = find_participant(state, &act.participant)?;
    if act.seen.is_some_and(|seen| seen != firm.etag()) {
        return Err(Rejection::ChangedSince);
    }
    match act.wanted {
        ParticipantChange::Resume if firm.active() => Err(Rejection::AlreadySo),
        ParticipantChange::Resume | ParticipantChange::Delete => Ok(firm.clone()),
    }
}

/// Records an operator's approval, and applies the operation once there are enough.
fn approve(
    state: &mut State,
    context: &Context<'_>,
    act: &Act,
    reason: &str,
    event: Event,
) -> Effect {
    let checked = cluster::may_set(state, context)
        .and_then(|()| validate_reason(reason))
        .and_then(|()| validate(state, act))
        .and_then(|firm| Ok((firm, session::operator(context)?.clone())));
    let (mut firm, operator) = match checked {
        Ok(checked) => checked,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let about = format!("participant {}", act.participant);
    let target = approval::Target::Named(about, approval::Act::Participant(act.clone()));
    let noted = target.record(state, context);
    let counted = match noted {
        Ok(counted) => counted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let (have, need) = (counted.have, counted.need);
    let mut effect = Effect::done(Answer::Approved { have, need }, event);
    if have < need {
        return effect;
    }
    match act.wanted {
        ParticipantChange::Resume => firm.status = Status::Active,
        ParticipantChange::Delete => {
            firm.status = Status::Deleted {
                at: context.now,
                by: By::Operator(operator),
            };
            firm.endings = firm.endings.saturating_add(1);
            state.terms.remove(&firm.id);
        }
    }
    state.put_participant(firm);
    let mut done = Event::new(act.kind()).because(reason).approved(counted.act);
    done.participant = Some(act.participant.clone());
    effect.events.push(done);
    effect
}
