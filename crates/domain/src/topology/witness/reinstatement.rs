//! Reinstates an old primary under the standing order.

use super::{Appointment, invalid, unattended_order};
use crate::access::registration::validate_reason;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::line::LineId;
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::centre::nodes::{self, Change};
use crate::topology::cluster::Centre;
use crate::topology::promotion::Loss;

/// A majority of the old nodes must stay reachable and fenced for this long.
pub const STEADY_MS: u64 = 60_000;
/// A site that fails twice within this time needs a person.
const CYCLE_MS: u64 = 24 * 3_600_000;
const LOSS_FOUND: &str = "the old primary holds acknowledged writes that the main line lacks";

/// The reason why an old primary waits for two operators.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The standing order is missing, invalid or from release 0.3.0.
    #[error("no standing order allows it")]
    NoOrder,
    /// The promotion had no grant, or accepted a loss.
    #[error("the promotion may have lost writes")]
    MayHaveLost,
    /// See `Header::reinstatement_paused`.
    #[error("it is paused: {0}")]
    Paused(String),
    /// The next one is allowed at this time.
    #[error("it is allowed once a day, and again from {0}")]
    TooSoon(UnixMs),
}

/// Returns the old primary, from its replacement until it has nodes again.
#[must_use]
pub fn awaited(state: &State) -> Option<&Centre> {
    let secondary = state.centres()?.secondary.as_ref();
    secondary.filter(|centre| centre.nodes.is_empty())
}

/// Returns the standing order under which the leader may reinstate the old primary.
///
/// # Errors
/// The reason why it may not.
pub fn authority(state: &State, now: UnixMs) -> Result<Appointment, Obstacle> {
    let order = unattended_order(state).ok_or(Obstacle::NoOrder)?;
    let promotion = state.promotion_order();
    if !promotion.is_some_and(|one| one.claim.is_some() && one.terms.accepted_loss == Loss::None) {
        return Err(Obstacle::MayHaveLost);
    }
    if let Some(reason) = &state.header.reinstatement_paused {
        return Err(Obstacle::Paused(reason.clone()));
    }
    match state.header.reinstated_at.map(|last| last.plus(CYCLE_MS)) {
        Some(next) if now < next => Err(Obstacle::TooSoon(next)),
        Some(_) | None => Ok(order),
    }
}

pub(super) fn reinstate(
    state: &mut State,
    context: &Context<'_>,
    change: &Change,
) -> Result<Effect, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) || state.header.line != LineId::Main {
        return Err(Rejection::NotAllowed);
    }
    let order = authority(state, context.now).map_err(invalid)?;
    let centre = &awaited(state).ok_or(Rejection::AlreadySo)?.name;
    let retired = &state.centres().ok_or(Rejection::NotFounded)?.retired;
    let are_old_machines = change.add.iter().all(|node| {
        let mut own = retired.iter().filter(|(id, _)| id.slot() == node.id.slot());
        own.next_back()
            .is_some_and(|(_, was)| was.centre == *centre && was.address == node.address)
    });
    let is_archived = change.tail.as_ref().is_some_and(|tail| {
        tail.lost.is_empty() && tail.epoch.saturating_add(1) == state.header.epoch
    });
    if change.centre != *centre || !are_old_machines || !is_archived || change.moved.is_some() {
        return Err(Rejection::EvidenceDiffers);
    }
    nodes::may_change_nodes(state, change)?;
    state.header.reinstated_at = Some(context.now);
    let (act, reason) = (
        order.settings.act().digest(),
        "reinstated under the standing order",
    );
    let event = nodes::execute(
        state,
        context,
        change,
        reason,
        Some(Box::new(order.settings)),
    );
    Ok(Effect::done(
        Answer::Nothing,
        event.approved_by(act, &order.by),
    ))
}

pub(super) fn pause(
    state: &mut State,
    context: &Context<'_>,
    reason: &str,
) -> Result<Effect, Rejection> {
    if !matches!(context.actor, Actor::Operator(_)) {
        return Err(Rejection::NotAllowed);
    }
    validate_reason(reason)?;
    awaited(state).ok_or_else(|| invalid("no centre awaits its reinstatement"))?;
    if state.header.reinstatement_paused.is_some() {
        return Err(Rejection::AlreadySo);
    }
    state.header.reinstatement_paused = Some(format!("{}: {reason}", context.actor));
    Ok(Effect::done(
        Answer::Nothing,
        Event::new(Kind::ReinstatementPaused).because(reason),
    ))
}

/// Whether `Command::LossFound` was applied in this epoch.
#[must_use]
pub fn is_loss_recorded(state: &State) -> bool {
    state.header.reinstatement_paused.as_deref() == Some(LOSS_FOUND)
}

/// Withdraws the promotion's proof of no loss, and leaves the reinstatement to two operators.
pub(super) fn record_loss(state: &mut State, context: &Context<'_>) -> Result<Effect, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) || state.promotion_order().is_none() {
        return Err(Rejection::NotAllowed);
    }
    if is_loss_recorded(state) {
        return Err(Rejection::AlreadySo);
    }
    state.header.reinstatement_paused = Some(LOSS_FOUND.to_owned());
    crate::audit::retention::hold_after_loss(state, "a promotion");
    crate::directory::account::unused::void_warnings(state);
    let epoch = state.header.epoch.saturating_sub(1);
    let event = Event::new(Kind::LossFound).detail(LOSS_FOUND);
    Ok(Effect::done(
        Answer::Nothing,
        event.facts(Facts::Loss { epoch }),
    ))
}
