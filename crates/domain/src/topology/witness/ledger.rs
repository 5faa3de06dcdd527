//! The entries that nodes propose about the witness.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Entry, Grant, SignedRecord, Witnessing, invalid, tenure};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, WitnessRecordFacts};
use crate::line::LineId;
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::protection::Mode;

/// The use that a log entry makes of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordUse {
    /// Remembers it.
    Note,
    /// Degrades replication under its grant.
    Degrade,
    /// Makes replication synchronous, and its grant unusable.
    Settle,
}

impl From<&Entry> for RecordUse {
    fn from(entry: &Entry) -> Self {
        match entry {
            Entry::Note(_) => Self::Note,
            Entry::Degrade(_) => Self::Degrade,
            Entry::Settle(_) => Self::Settle,
        }
    }
}

/// Returns a copy of the witness's state, if the sender may change it.
fn witness_for_node(state: &State, context: &Context<'_>) -> Result<Witnessing, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    state.witness().cloned().ok_or(Rejection::NotAllowed)
}

pub(super) fn record(
    state: &mut State,
    context: &Context<'_>,
    usage: RecordUse,
    signed: &SignedRecord,
) -> Result<Effect, Rejection> {
    let mut witness = witness_for_node(state, context)?;
    let tenure = tenure(state).ok_or(Rejection::NotFounded)?;
    // The witness may have been replaced since the leader got this record.
    if signed.witness != witness.settings().key {
        return Err(invalid("another witness signed the record"));
    }
    let record = signed.record.clone();
    let (sequence, grant) = (record.sequence, record.grant);
    let entry = match usage {
        RecordUse::Note => Entry::Note(record),
        RecordUse::Degrade if state.policy.protection == Mode::Strict => {
            return Err(Rejection::NotAllowed);
        }
        RecordUse::Degrade if state.header.protection.degraded_since.is_some() => {
            return Err(Rejection::AlreadySo);
        }
        RecordUse::Degrade => Entry::Degrade(record),
        RecordUse::Settle => Entry::Settle(record),
    };
    // The ledger rejects an outdated record and a missing or spent grant. The replication status
    // changes only after that, so this entry never degrades the line without a grant (I12).
    witness.ledger.apply(&tenure, &entry).map_err(invalid)?;
    witness.last = Some(signed.clone());
    let protection = &mut state.header.protection;
    let noted =
        |text: &str| Event::new(Kind::WitnessRecorded).detail(format!("record {sequence}: {text}"));
    let event = match usage {
        RecordUse::Note => noted(match grant {
            None => "the secondary is in sync",
            Some(Grant::Degrade) => "the primary may degrade",
            Some(Grant::Promote) => "the secondary may promote",
        }),
        RecordUse::Degrade => {
            protection.degrade(context.now);
            Event::new(Kind::ProtectionDegraded).detail(format!("under grant {sequence}"))
        }
        RecordUse::Settle => {
            // The leader gives the grant back only once the secondary has stored this index.
            witness.settled_at = context.at.index;
            witness.is_overridden = false;
            let recovered = protection.recover(context.now);
            recovered
                .unwrap_or_else(|| noted("the primary may degrade, but will not use this grant"))
        }
    };
    state.header.witness = Some(Arc::new(witness));
    let mut used = WitnessRecordFacts::from(signed.clone());
    used.degraded_s = event.facts.as_ref().and_then(Facts::degraded_seconds);
    let facts = Facts::WitnessRecord(used);
    Ok(Effect::done(Answer::Nothing, event.facts(facts)))
}

pub(super) fn observe(
    state: &mut State,
    context: &Context<'_>,
    at: UnixMs,
) -> Result<Effect, Rejection> {
    let mut witness = witness_for_node(state, context)?;
    if witness.would_have_promoted >= Some(at) {
        return Err(Rejection::AlreadySo);
    }
    witness.would_have_promoted = Some(at);
    state.header.witness = Some(Arc::new(witness));
    let at = state.calendar.zone.format(at);
    let detail = format!("in automatic mode, the secondary would have been promoted at {at}");
    let event = Event::new(Kind::PromotionObserved).detail(detail);
    Ok(Effect::done(Answer::Nothing, event))
}

pub(super) fn confirm_order(
    state: &mut State,
    context: &Context<'_>,
    index: u64,
) -> Result<Effect, Rejection> {
    let mut witness = witness_for_node(state, context)?;
    // Zero means that no order is pending. A greater index is a newer order than was confirmed.
    if !(1..=index).contains(&witness.order_pending_at) {
        return Err(Rejection::AlreadySo);
    }
    (witness.order_pending_at, witness.order_known_since) = (0, Some(context.now));
    state.header.witness = Some(Arc::new(witness));
    let event =
        Event::new(Kind::ProtectionConfirmed).detail("the secondary has the standing order");
    Ok(Effect::done(Answer::Nothing, event))
}
