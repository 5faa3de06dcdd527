//! Checks the responses that the simulated people received. Single-use values must work only once,
//! only current credentials may log in, and nobody may lose an acknowledged second factor.

use std::collections::BTreeMap;

use domain::{NodeId, SessionId, UnixMs};

use crate::operator::Claim;
use crate::people::{ALL, AcceptedValue, Event, SUSPENDED, Secrets, ServingLine};
use crate::world::World;

type Claims = BTreeMap<u64, Claim>;
type ForcedResumes = BTreeMap<SessionId, UnixMs>;

/// Whether any promotion between the two epochs fails the test `holds`. A promotion also fails if
/// no report of its data loss (`Claim`) was recorded.
fn any_promotion_fails(
    claims: &Claims,
    (from, to): (u64, u64),
    holds: impl Fn(&Claim) -> bool,
) -> bool {
    let mut epochs = from + 1..=to;
    epochs.any(|epoch| !claims.get(&epoch).is_some_and(&holds))
}

/// Whether writes acknowledged in epoch `from` may be missing in epoch `to`.
pub(crate) fn may_be_lost(claims: &Claims, from: u64, to: u64) -> bool {
    any_promotion_fails(claims, (from, to), Claim::is_zero)
}

/// Whether the older of two main lines may have kept serving alongside the newer one.
fn may_have_overlapped(claims: &Claims, one: &ServingLine, other: &ServingLine) -> bool {
    let epochs = (one.epoch.min(other.epoch), one.epoch.max(other.epoch));
    let old_line_stopped = |claim: &Claim| claim.acknowledged || claim.is_zero();
    one.is_main() && other.is_main() && any_promotion_fails(claims, epochs, old_line_stopped)
}

/// Whether an accepted split brain explains why a single-use value worked twice. Exactly one use
/// must be on a branch that operators had abandoned by force before the first use. Both centres may
/// then serve, and neither knows which codes the other has accepted.
fn is_split_brain(forced: &ForcedResumes, first: &AcceptedValue, second: &AcceptedValue) -> bool {
    forced.iter().any(|(session, since)| {
        let is_on_branch = |one: &AcceptedValue| one.on.is_branch_of(session.as_str());
        *since <= first.at && is_on_branch(first) != is_on_branch(second)
    })
}

/// Describes a single-use value that two different requests used successfully, if there is one.
fn find_reuse(
    accepted: &[AcceptedValue],
    claims: &Claims,
    forced: &ForcedResumes,
) -> Option<String> {
    let mut first = BTreeMap::<&str, &AcceptedValue>::new();
    for one in accepted {
        let before = *first.entry(&one.what).or_insert(one);
        if before.request != one.request
            && !may_have_overlapped(claims, &before.on, &one.on)
            && !is_split_brain(forced, before, one)
        {
            let (what, on, before) = (&one.what, &one.on, &before.on);
            return Some(format!("{what} on {before:?}, and again on {on:?}"));
        }
    }
    None
}

/// Whether these credentials may log in, given the person's earlier events. Credentials set on a
/// branch work only there. Replaced ones must fail, unless a promotion may have lost the change.
fn may_log_in(before: &[Event], on: &ServingLine, with: &Secrets, claims: &Claims) -> bool {
    for event in before.iter().rev() {
        let Event::Set {
            on: set_on,
            secrets,
            is_known,
            ..
        } = event
        else {
            continue;
        };
        let is_inherited = set_on.is_main() && set_on.epoch <= on.epoch;
        if set_on != on && !is_inherited {
            continue;
        }
        if secrets == with {
            return true;
        }
        let has_survived = !set_on.is_main() || !may_be_lost(claims, set_on.epoch, on.epoch);
        if *is_known && has_survived {
            return false;
        }
    }
    false
}

/// Checks that no single-use value was accepted twice on any node or line (I6), and that nobody
/// logged in with a wrong, replaced or branch-only password (I2, I5).
///
/// # Errors
/// The violated invariant.
pub(crate) fn people(world: &World, claims: &Claims) -> Result<(), String> {
    let forced = world.shared.operators().scenario.forced.clone();
    let people = world.shared.people();
    if let Some(what) = find_reuse(&people.accepted, claims, &forced) {
        return Err(format!("I6: accepted twice: {what}"));
    }
    for (who, events) in &people.events {
        for (at, event) in events.iter().enumerate() {
            let Event::LoggedIn { on, secrets, at_ms } = event else {
                continue;
            };
            let before = events.get(..at).unwrap_or_default();
            if !may_log_in(before, on, secrets, claims) {
                return Err(format!(
                    "I5: {who} logged in on {on:?} at {at_ms} ms with secrets that are not valid there"
                ));
            }
        }
    }
    Ok(())
}

/// Checks that every node of the primary has served a login after `since_ms`. Each person must also
/// have logged in after that time, if the main line acknowledged their second factor before it and
/// no promotion may have lost that factor (I3, I11).
///
/// # Errors
/// The node or person without a login.
pub(crate) fn people_since(world: &World, since_ms: u64, claims: &Claims) -> Result<(), String> {
    let state = world.shared.latest().ok_or("no node is running")?;
    let people = world.shared.people();
    let is_served = |id: &NodeId| {
        let at = people.served_at.get(&id.slot().0);
        at.is_some_and(|at| *at > since_ms)
    };
    let primary = state.primary().into_iter().flat_map(|centre| &centre.nodes);
    let waiting = primary.map(|node| node.id).filter(|id| !is_served(id));
    let waiting: Vec<NodeId> = waiting.collect();
    if !waiting.is_empty() {
        return Err(format!("nobody has logged in at {waiting:?}"));
    }
    let epoch = state.header().epoch;
    let is_kept = |event: &Event| match event {
        Event::Set {
            on,
            is_known,
            at_ms,
            ..
        } => {
            let was_kept = on.is_main() && !may_be_lost(claims, on.epoch, epoch);
            *is_known && was_kept && *at_ms <= since_ms
        }
        Event::LoggedIn { .. } => false,
    };
    let is_recent_login = |event: &Event| match event {
        Event::LoggedIn { on, at_ms, .. } => on.is_main() && *at_ms > since_ms,
        Event::Set { .. } => false,
    };
    let everybody = ALL.iter().map(|who| who.id).filter(|id| *id != SUSPENDED);
    let mut missing = everybody.filter(|id| {
        let events = people.events.get(id);
        events
            .is_some_and(|events| events.iter().any(is_kept) && !events.iter().any(is_recent_login))
    });
    match missing.next() {
        Some(who) => Err(format!(
            "I3: {who} cannot log in with the secrets that the main line acknowledged"
        )),
        None => Ok(()),
    }
}
