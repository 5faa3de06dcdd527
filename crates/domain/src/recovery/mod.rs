//! Recovers a deleted participant or account from a backup, as new entries of the main line.
//!
//! 1. A node reads the backup. `replay` applies the later audit records to its accounts, so that only
//!    the deletion is undone (I13).
//! 2. `plan` describes the result, and two operators sign that description.
//! 3. The node proposes the accounts in batches, which `batch` checks and applies.

mod batch;
mod counters;
pub mod difference;
mod plan;
mod replay;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use batch::Batch;
pub use counters::LastCounters;
pub use plan::RecoveryPlan;
pub use replay::TrailReplay;

use self::difference::Difference;
use crate::access::approval::{self, Act, ApprovalMap};
use crate::access::registration::validate_reason;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::directory::account::Account;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::backup::BackupId;
use crate::topology::cluster;

/// The part of a backup to compare or recover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// A participant with its accounts.
    Participant(ParticipantId),
    /// One account.
    Account(AccountId),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Participant(id) => write!(f, "participant {id}"),
            Self::Account(id) => write!(f, "account {id}"),
        }
    }
}

impl Scope {
    fn includes(&self, account: &Account) -> bool {
        match self {
            Self::Participant(id) => account.participant == *id,
            Self::Account(id) => account.id == *id,
        }
    }

    fn pending<'a>(&self, state: &'a State) -> Option<(&'a Terms, &'a ApprovalMap)> {
        let pending = state.pending.get(&self.pending_key(), state.header.clock)?;
        let Act::Recovery(terms) = &pending.act else {
            return None;
        };
        Some((terms, &pending.by))
    }

    fn pending_key(&self) -> String {
        format!("recover {self}")
    }
}

/// The terms of a recovery, which two operators sign.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The backup.
    pub backup: BackupId,
    /// The participant or account to recover.
    pub scope: Scope,
    /// The time of the deletion that is undone.
    pub deleted_at: UnixMs,
    /// Whether the accounts start on hold, because later removals may be unknown.
    pub is_held: bool,
    /// The digest of the lines that the operators were shown.
    pub difference: Digest,
}

impl Terms {
    /// Computes the field `difference`.
    #[must_use]
    pub fn digest_of(lines: &[Difference]) -> Digest {
        Digest::of("tidemark recovery", &[&encoding::encode(&lines)])
    }

    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        vec![
            ("backup", self.backup.to_string()),
            ("recover", self.scope.to_string()),
            ("deleted", self.deleted_at.0.to_string()),
            ("on hold", self.is_held.to_string()),
            ("difference", self.difference.to_string()),
        ]
    }

    /// Returns the approvals of a recovery that has begun. After an interruption fewer accounts are
    /// left, so the difference is not compared.
    pub(crate) fn approvals(&self, state: &State, now: UnixMs) -> Result<ApprovalMap, Rejection> {
        let pending = self
            .scope
            .pending(state)
            .filter(|(signed, _)| **signed == self.with_difference(signed.difference));
        let by = pending
            .map(|(_, by)| approval::still_valid(state, now, by))
            .unwrap_or_default();
        approval::require_enough(state, &by).map(|()| by)
    }

    fn with_difference(&self, difference: Digest) -> Self {
        Self {
            difference,
            ..self.clone()
        }
    }
}

/// A branch may hold removals that the main line has not seen.
fn check_no_branch(state: &State) -> Result<(), Rejection> {
    match state.active_branch().or(state.header.shadow.as_ref()) {
        Some(session) => Err(Rejection::BranchOpen {
            session: session.clone(),
        }),
        None => Ok(()),
    }
}

pub(crate) fn approve(
    state: &mut State,
    context: &Context<'_>,
    terms: &Terms,
    reason: &str,
) -> Effect {
    let detail = format!("{} from backup {}: {reason}", terms.scope, terms.backup);
    let event = Event::new(Kind::ActApproved)
        .detail(format!("backup.recover: {detail}"))
        .reason(reason);
    let counted = cluster::may_set(state, context)
        .and_then(|()| check_no_branch(state))
        .and_then(|()| validate_reason(reason))
        .and_then(|()| count(state, context, terms));
    match counted {
        Ok((answer, begun)) => {
            let mut effect = Effect::done(answer, event);
            effect.events.extend(begun.map(|act| {
                Event::new(Kind::BackupRecoveryBegun)
                    .detail(detail)
                    .reason(reason)
                    .approved(act)
            }));
            effect
        }
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

/// Counts the approval. Also returns the operation's digest, if the recovery begins with it.
fn count(
    state: &mut State,
    context: &Context<'_>,
    terms: &Terms,
) -> Result<(Answer, Option<Digest>), Rejection> {
    let (act, need) = (
        Act::Recovery(Box::new(terms.clone())),
        state.policy.approvals,
    );
    if terms.approvals(state, context.now).is_ok() {
        approval::current_approval(state, context, &act)?;
        return Ok((Answer::Approved { have: need, need }, None));
    }
    let counted = approval::Target::Named(terms.scope.pending_key(), act).record(state, context)?;
    let have = counted.have;
    Ok((
        Answer::Approved { have, need },
        (have >= need).then_some(counted.act),
    ))
}
