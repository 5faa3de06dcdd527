//! Finds the outages in which the nodes refuse every front end of a portal, or every back end.
//!
//! The nodes see only the calls that arrive. Such an outage therefore runs from the last call that was
//! let in to the next one, which is an upper bound.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use domain::access::registration::{CallerId, Registration};
use domain::audit::outage::{Outage, OutageReason};
use domain::auth::portal::Portal;
use domain::{State, UnixMs};

use super::Edge;
use super::availability::due;
use super::monitor::callers::refused;
use super::monitor::service::Service;
use super::monitor::views::{self, NodeView};

/// The front ends of a portal, or the back ends for `None`.
type CallerGroup = Option<Portal>;

/// The groups of callers that are cut off now.
#[derive(Debug, Default)]
pub(crate) struct Lockouts(Mutex<BTreeMap<CallerGroup, Lockout>>);

#[derive(Debug, Clone, Copy)]
struct Lockout {
    /// The group's last call that was let in.
    from: UnixMs,
    /// When this node found the group cut off.
    found: UnixMs,
}

impl Lockouts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<CallerGroup, Lockout>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks the callers' latest contacts, and returns the outages that have ended. `started` is the
    /// time from which this node has checked.
    pub(crate) fn update(&self, edge: &Edge, started: UnixMs) -> Vec<Outage> {
        let (main, views) = (edge.node().main().state(), views::nodes(edge));
        let (now, service) = (edge.now(&main), Service::assess(edge, &views));
        let Some(centre) = service.served().map(|session| &session.centre) else {
            return Vec::new();
        };
        let mut cut_off = refused(&main, &views, centre, now);
        cut_off.retain(|one| one.is_cut_off);
        let serving = Vec::from_iter(views.iter().filter(|node| node.centre == *centre));
        let (mut all, mut ended) = (self.lock(), Vec::new());
        for group in [Some(Portal::Ccms), Some(Portal::Dms), None] {
            let members = Vec::from_iter(main.registrations().filter(|it| belongs(it, group)));
            let accepted = last_accepted(&serving, &members, now);
            let active = Vec::from_iter(members.iter().filter(|it| it.retired.is_none()));
            let registered = active.iter().map(|it| it.since).min();
            let is_cut_off =
                |known: &&&Registration| cut_off.iter().any(|it| it.id == known.holder);
            match (all.get(&group).copied(), registered) {
                // A retirement of the last one starts an outage of its own.
                (Some(lockout), _) if registered.is_none() || accepted > Some(lockout.found) => {
                    all.remove(&group);
                    ended.push((group, lockout.from));
                }
                (None, Some(registered)) if active.iter().all(is_cut_off) => {
                    let from = accepted.unwrap_or(started).max(registered);
                    all.insert(group, Lockout { from, found: now });
                }
                _ => {}
            }
        }
        outages(&main, ended, now)
    }

    /// The outages that have not ended.
    pub(crate) fn ongoing(&self, main: &State, now: UnixMs) -> Vec<Outage> {
        let all = self.lock();
        let starts = all.iter().map(|(group, lockout)| (*group, lockout.from));
        outages(main, starts.collect(), now)
    }
}

fn belongs(known: &Registration, group: CallerGroup) -> bool {
    let is_back_end = matches!(known.holder, CallerId::BackEnd(_)) && known.deleted.is_none();
    !known.drill && group.map_or(is_back_end, |portal| known.portals.contains(&portal))
}

/// When one of the nodes last let one of the callers in.
fn last_accepted(nodes: &[&NodeView], callers: &[&Registration], now: UnixMs) -> Option<UnixMs> {
    let names = Vec::from_iter(callers.iter().map(|known| known.holder.to_string()));
    let ages = nodes.iter().flat_map(|node| {
        let facts = node.contacts.callers.iter();
        let own = facts.filter(|fact| names.contains(&fact.caller));
        own.filter_map(|fact| Some(fact.accepted_ms?.saturating_add(node.last_contact_ms?)))
    });
    ages.min().map(|age| now.minus(age))
}

/// Portals that lost their front ends together share one outage.
fn outages(main: &State, starts: Vec<(CallerGroup, UnixMs)>, until: UnixMs) -> Vec<Outage> {
    let mut found: Vec<Outage> = Vec::new();
    for (group, from) in starts {
        let same = found.last_mut().filter(|other| other.from == from);
        if let (Some(OutageReason::FrontEndsRefused(portals)), Some(portal)) =
            (same.map(|other| &mut other.cause), group)
        {
            portals.push(portal);
            continue;
        }
        let closed = due(main, from, until).gaps().between(from, until);
        found.push(Outage {
            from,
            until,
            closed_ms: closed.iter().map(|(from, until)| until.since(from)).sum(),
            is_exact: false,
            cause: group.map_or(OutageReason::BackEndsRefused, |portal| {
                OutageReason::FrontEndsRefused(vec![portal])
            }),
            drill: None,
            retirement: None,
        });
    }
    found.retain(|outage| outage.ms() > 0);
    found
}
