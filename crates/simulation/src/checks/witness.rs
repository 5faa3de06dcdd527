//! Checks witness seeds: two primaries never serve at once (I12), and the secondary promotes itself
//! only when it may, and in time when it must.

use std::collections::BTreeMap;

use consensus::Node;
use consensus::cluster::node::FIRST_EPOCH;
use domain::topology::promotion::PromotionOrder;
use domain::topology::witness::{self, Grant, SignedRecord, WitnessMode};
use domain::{State, UnixMs};

use crate::client::registers::{History, RegisterOp};
use crate::operator::{Claim, Expectation, WitnessState};
use crate::world::{Shared, World};

/// The time from the loss of the primary to the first write that the new one acknowledges.
pub(crate) const SERVES_WITHIN_MS: u64 = 10_000;

/// Follows the witness's records and the promotions.
#[derive(Default)]
pub(super) struct WitnessWatch {
    last: Option<SignedRecord>,
    would_have_promoted: Option<UnixMs>,
    reinstated_at: Option<UnixMs>,
}

impl WitnessWatch {
    /// # Errors
    /// The violated invariant.
    pub(super) fn check(&mut self, world: &World) -> Result<(), String> {
        let shared = &world.shared;
        if shared.witness_plan().is_none() {
            return Ok(());
        }
        for node in shared.nodes().values() {
            let state = node.main().state();
            if let Some(Ok(signed)) = node.witness().contact() {
                self.count_record(shared, signed);
            }
            let observed = state.witness().and_then(|one| one.would_have_promoted);
            if observed > self.would_have_promoted {
                self.would_have_promoted = observed;
                shared.count("witness:would have promoted");
            }
            if state.header().reinstated_at > self.reinstated_at {
                self.reinstated_at = state.header().reinstated_at;
                shared
                    .operators()
                    .witness
                    .reinstated
                    .insert(state.header().epoch);
                shared.count("witness:automatic reinstatements");
            }
            if let Some(order) = state.promotion_order() {
                check_new_epoch(shared, &state, order)?;
            }
        }
        check_service(shared)
    }

    fn count_record(&mut self, shared: &Shared, signed: SignedRecord) {
        let (record, last) = (&signed.record, self.last.as_ref().map(|last| &last.record));
        // A new witness starts its sequence again, in a later tenure.
        if last
            .is_some_and(|last| (&last.tenure, last.sequence) >= (&record.tenure, record.sequence))
        {
            return;
        }
        shared.note(&format!("the witness has {record:?}"));
        if last
            .is_some_and(|last| last.grant == Some(Grant::Promote) && last.tenure == record.tenure)
        {
            shared.count("witness:claims given back");
        }
        match record.grant {
            Some(Grant::Degrade) => shared.count("witness:grants to degrade"),
            Some(Grant::Promote) => shared.count("witness:grants to promote"),
            None => {}
        }
        self.last = Some(signed);
    }
}

/// Checks and records a promotion, when its main line is first seen to have begun.
fn check_new_epoch(shared: &Shared, state: &State, order: &PromotionOrder) -> Result<(), String> {
    let (terms, mut operators) = (&order.terms, shared.operators());
    if operators.witness.begun.contains_key(&terms.epoch) {
        return Ok(());
    }
    let (epoch, is_automatic) = (terms.epoch, order.standing_order().is_some());
    if let Some(why) = objection(&operators.witness, epoch - 1).filter(|_| is_automatic) {
        return Err(format!(
            "I12: the secondary promoted itself to epoch {epoch}, although {why}"
        ));
    }
    shared.begin_epoch(epoch);
    operators.witness.begun.insert(epoch, terms.clone());
    let mode = state.witness().map(|witness| witness.settings().mode);
    if mode != Some(WitnessMode::Automatic) {
        operators.witness.without_standing_order.insert(epoch);
    }
    let claim = operators.promotions.claims.get(&terms.line());
    if claim.is_some_and(Claim::is_zero) {
        operators.promotions.stopped_epochs.insert(epoch - 1);
    }
    shared.count(match (is_automatic, order.claim.is_some()) {
        (true, _) => "witness:promotions:automatic",
        (false, true) => "witness:promotions:by operators with a grant",
        (false, false) => "witness:promotions:by operators without a grant",
    });
    Ok(())
}

/// Returns the reason why no automatic promotion may end the epoch `old`, if there is one.
fn objection(known: &WitnessState, old: u64) -> Option<&'static str> {
    if known.without_standing_order.contains(&old) && !known.overridden.contains(&old) {
        Some("the mode was not automatic")
    } else if old > FIRST_EPOCH && !known.reinstated.contains(&old) {
        Some("nobody had reinstated it")
    } else if known.expectation == Expectation::NoPromotion {
        Some("only the link between the centres or only the witness was faulty")
    } else {
        None
    }
}

fn check_service(shared: &Shared) -> Result<(), String> {
    let Expectation::Service { epoch, since_ms } = shared.operators().witness.expectation else {
        return Ok(());
    };
    let ms = shared.now_ms() - since_ms;
    if ms > SERVES_WITHIN_MS {
        return Err(format!(
            "liveness: the primary was lost in sync at {since_ms} ms, and the secondary does not serve within {SERVES_WITHIN_MS} ms"
        ));
    }
    if shared.record().has_served(epoch) {
        shared.operators().witness.expectation = Expectation::Any;
        shared.count("witness:promotions:automatic and timed");
        shared.summary().took("automatic-promotion", ms);
    }
    Ok(())
}

/// Checks that a node of an idle cluster reaches the witness, and that no grant or override remains.
///
/// # Errors
/// The first thing that remains.
pub(super) fn is_settled(node: &Node, state: &State) -> Result<(), String> {
    let (Some(witnessing), Some(contact)) = (state.witness(), node.witness().contact()) else {
        return Ok(());
    };
    let signed = contact.map_err(|why| format!("cannot use the witness: {why}"))?;
    let record = &signed.record;
    if record.grant.is_some() || record.tenure != witness::tenure(state) {
        return Err(format!("waits for the witness, which has {record:?}"));
    }
    if witnessing.is_overridden || state.header().protection.degraded_since.is_some() {
        return Err("is still degraded, or the witness is still overridden".to_owned());
    }
    Ok(())
}

/// Checks that the old line completed no read or write that began after a witnessed promotion was
/// decided. The new line serves only after that.
///
/// # Errors
/// The first such write, or else the first such read.
pub(crate) fn one_primary(history: &History, claims: &BTreeMap<u64, Claim>) -> Result<(), String> {
    let late = history.operations().filter(|one| {
        let next = claims.get(&(one.epoch + 1));
        one.ended.is_some() && next.is_some_and(|claim| claim.witnessed && claim.moment < one.began)
    });
    let Some(first) = late.min_by_key(|one| matches!(one.kind, RegisterOp::Read(_))) else {
        return Ok(());
    };
    let kind = match first.kind {
        RegisterOp::Wrote(_) => "acknowledged a late write",
        RegisterOp::Read(_) => "confirmed a stale read",
    };
    Err(format!(
        "I12: two primaries: after a witnessed promotion, the old one {kind}: {first:?}"
    ))
}
