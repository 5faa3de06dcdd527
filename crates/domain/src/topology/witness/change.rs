//! Two operators add, replace, remove or override the witness.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Appointment, Settings, WitnessMode, Witnessing, end_tenure, invalid, standing_order};
use crate::access::approval::{Act, ApprovalMap, Target};
use crate::access::registration::validate_reason;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::line::LineId;
use crate::schedule::session::{self, Fencing};
use crate::state::State;
use crate::topology::centre::can_be_dialled;
use crate::topology::protection::Mode;
use crate::topology::shape;

/// A change that two operators must approve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a witness, replaces it, or changes its address or mode.
    Set(Settings),
    /// Removes the witness. With grounds for it, also overrides it.
    Remove(Option<Fencing>),
    /// Degrades replication without a grant.
    Override(Fencing),
}

impl Change {
    /// Returns the operation's stable name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Set(_) => "witness.set",
            Self::Remove(_) => "witness.remove",
            Self::Override(_) => "witness.override",
        }
    }

    /// Returns the grounds for continuing without both the witness and the secondary, if any.
    #[must_use]
    pub fn fencing(&self) -> Option<Fencing> {
        match self {
            Self::Set(_) => None,
            Self::Remove(fencing) => *fencing,
            Self::Override(fencing) => Some(*fencing),
        }
    }

    /// Returns the arguments that are displayed to an operator for signing.
    #[must_use]
    pub fn arguments(&self) -> Vec<(&'static str, String)> {
        if let Self::Set(settings) = self {
            let mut arguments = vec![
                ("key", settings.key.to_string()),
                ("address", settings.address.clone()),
                ("mode", settings.mode.name().to_owned()),
            ];
            let powers = "skip or end a drill; take over in a drill or switchover; reinstate";
            arguments.extend(
                settings
                    .unattended
                    .then(|| ("nodes may also", powers.to_owned())),
            );
            let powers = "skip an unapproved drill; end a drill early if its centre is silent";
            arguments.extend(
                settings
                    .protects_drills
                    .then(|| ("the primary may also", powers.to_owned())),
            );
            return arguments;
        }
        let (name, value) = match self.fencing() {
            None => ("override", "no"),
            Some(Fencing::SplitBrainAccepted) => ("split brain", "accepted"),
            Some(Fencing::Hook) => ("secondary", "stopped by the fence hook"),
        };
        vec![(name, value.to_owned())]
    }
}

impl Settings {
    /// Returns the reason why a cluster cannot have this witness, if any.
    #[must_use]
    pub fn problem(&self, has_secondary: bool, protection: Mode) -> Option<String> {
        if !has_secondary {
            Some("a witness needs two centres".to_owned())
        } else if protection == Mode::Async {
            Some("a witness needs the policy's protection to be sync or strict".to_owned())
        } else if self.unattended && self.mode != WitnessMode::Automatic {
            Some("only automatic mode can be unattended".to_owned())
        } else if self.protects_drills && !self.unattended {
            Some("only an unattended order can protect drills".to_owned())
        } else if !can_be_dialled(&self.address) {
            let address = &self.address;
            Some(format!(
                "\"{address}\" is not a host and port that nodes can connect to"
            ))
        } else {
            None
        }
    }
}

/// Checks that the change is possible. A paused main line accepts it too, because a witness can be
/// lost during a drill.
///
/// # Errors
/// The reason why it is not.
pub fn check_change(state: &State, change: &Change) -> Result<(), Rejection> {
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    let (mode, protection) = (state.policy.protection, &state.header.protection);
    match (change.fencing(), &centres.switch) {
        (Some(_), _) if mode == Mode::Strict => {
            return Err(invalid(
                "under strict, the primary never continues without the secondary",
            ));
        }
        (None, Some(switch)) => {
            let to = switch.to.clone();
            return Err(Rejection::CentreSwitching { to });
        }
        (Some(_), _) | (None, None) => {}
    }
    let current = state.witness().map(Witnessing::settings);
    match change {
        Change::Set(settings) => {
            let needs_order =
                settings.mode == WitnessMode::Automatic && standing_order(state).is_none();
            if current == Some(settings) && !needs_order {
                return Err(Rejection::AlreadySo);
            }
            let problem = settings.problem(centres.secondary.is_some(), mode);
            problem.map_or(Ok(()), |problem| Err(invalid(problem)))
        }
        // Operators decide that a restored cluster does without the old one's witness.
        Change::Remove(None) if shape::awaited(state).witness.is_some() => Ok(()),
        Change::Remove(_) if current.is_none() => Err(Rejection::AlreadySo),
        // A removal that the secondary has not confirmed holds the primary up like a witness.
        Change::Override(_) if current.is_none() && protection.witnessed_until == 0 => {
            Err(invalid("the cluster has no witness"))
        }
        Change::Override(_)
            if protection.degraded_since.is_some() && protection.witnessed_until == 0 =>
        {
            Err(Rejection::AlreadySo)
        }
        Change::Remove(_) | Change::Override(_) => Ok(()),
    }
}

/// Records an operator's approval, and applies the change once there are enough.
pub(super) fn approve(
    state: &mut State,
    context: &Context<'_>,
    change: &Change,
    reason: &str,
    is_fenced: bool,
) -> Result<Effect, Rejection> {
    let operator = session::operator(context)?;
    validate_reason(reason)?;
    check_change(state, change)?;
    let target = Target::Named("witness".to_owned(), Act::Witness(change.clone()));
    // With a fence hook, the secondary must be stopped before the last approval degrades the line.
    // Check that before the approval is recorded, so that a rejection changes nothing.
    let mut others = target.approvals(state, context.now);
    others.retain(|other, _| *other != *operator);
    let is_last = u32::try_from(others.len() + 1).is_ok_and(|have| have >= state.policy.approvals);
    if is_last && change.fencing() == Some(Fencing::Hook) && !is_fenced {
        return Err(invalid(
            "the secondary has not been fenced; repeat the command",
        ));
    }
    let counted = target.record(state, context)?;
    let arguments = change.arguments().into_iter();
    let arguments: Vec<String> = arguments
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    let detail = format!("{}: {}: {reason}", change.name(), arguments.join(", "));
    let (have, need) = (counted.have, counted.need);
    let approved = Event::new(Kind::ActApproved)
        .detail(detail.clone())
        .reason(reason);
    let mut effect = Effect::done(Answer::Approved { have, need }, approved);
    if have < need {
        return Ok(effect);
    }
    let changed = Event::new(Kind::WitnessChanged)
        .detail(detail)
        .reason(reason);
    let facts = Facts::WitnessChange(change.clone());
    effect
        .events
        .push(changed.facts(facts).approved(counted.act));
    match change {
        Change::Set(settings) => {
            appoint(state, context, settings, counted.by);
            shape::note_witness(state);
        }
        Change::Remove(_) => {
            dismiss(state, context);
            shape::update(state, |shape| shape.witness = None);
        }
        Change::Override(_) => {}
    }
    if change.fencing().is_some() {
        effect.events.extend(override_grant(state, context));
    }
    Ok(effect)
}

fn appoint(state: &mut State, context: &Context<'_>, settings: &Settings, mut by: ApprovalMap) {
    if settings.mode != WitnessMode::Automatic {
        by.clear();
    }
    // The new order gives no right to end a lease, so a running branch needs none from now on.
    if !settings.protects_drills {
        session::lease::release(state);
    }
    let settings = settings.clone();
    let order_pending_at = if settings.unattended {
        context.at.index
    } else {
        0
    };
    // The same key is the same witness, whose record and grants stay valid.
    let is_kept = |witness: &&mut Arc<Witnessing>| witness.settings().key == settings.key;
    if let Some(witness) = state.header.witness.as_mut().filter(is_kept) {
        let witness = Arc::make_mut(witness);
        if witness.settings().unattended != settings.unattended {
            witness.order_pending_at = order_pending_at;
        }
        witness.appointment = Appointment { settings, by };
        return;
    }
    // Another witness knows nothing of the old one's grants, so it starts with a new tenure.
    dismiss(state, context);
    state.header.witness = Some(Arc::new(Witnessing {
        order_pending_at,
        ..Witnessing::new(Appointment { settings, by })
    }));
    end_tenure(state);
}

/// Until the secondary has this entry, it could still claim the old witness. It cannot if
/// replication is degraded, because that witness then keeps its grant to degrade.
fn dismiss(state: &mut State, context: &Context<'_>) {
    session::lease::release(state);
    let protection = &mut state.header.protection;
    if state.header.witness.take().is_some() && protection.degraded_since.is_none() {
        protection.witnessed_until = context.at.index;
    }
}

fn override_grant(state: &mut State, context: &Context<'_>) -> Option<Event> {
    if let Some(witness) = state.header.witness.as_mut().map(Arc::make_mut) {
        witness.is_overridden = true;
    }
    let protection = &mut state.header.protection;
    // The operators' order also lifts the wait for a dismissed witness's removal to be confirmed.
    protection.witnessed_until = 0;
    let event = Event::new(Kind::ProtectionDegraded)
        .facts(Facts::WitnessOverride {})
        .detail("operators overrode the witness");
    protection.degrade(context.now).then_some(event)
}
