//! Completes a registration with the caller's current restrictions, so that operators sign them.

use domain::access::registration::{RegistrationTerms, Restriction};
use domain::auth::portal::Portal;
use proto::account::v1 as account;
use proto::operator::v1::{CallerRestriction, Registration};

use super::args::Lifted;

/// Converts a value of `--lift`.
pub(super) fn from_flag(lifted: Lifted) -> Restriction {
    match lifted {
        Lifted::Drill => Restriction::Drill,
        Lifted::Limited => Restriction::Limited,
        Lifted::Portals => Restriction::Portals,
    }
}

/// Returns the request's `lifts`.
pub(super) fn to_message(terms: &RegistrationTerms) -> Vec<i32> {
    let convert = |one: &Restriction| match one {
        Restriction::Drill => CallerRestriction::Drill.into(),
        Restriction::Limited => CallerRestriction::Limited.into(),
        Restriction::Portals => CallerRestriction::Portals.into(),
    };
    terms.lifts.iter().map(convert).collect()
}

/// Adds each restriction of `known` that the terms do not lift.
pub(super) fn keep(terms: &mut RegistrationTerms, known: &Registration, names_portals: bool) {
    terms.drill |= known.drill && !terms.lifts.contains(&Restriction::Drill);
    terms.limited |= known.limited && !terms.lifts.contains(&Restriction::Limited);
    if known.portals.is_empty() || terms.portals.len() <= known.portals.len() {
        return;
    }
    if !names_portals && !terms.lifts.contains(&Restriction::Portals) {
        terms.portals.retain(|portal| {
            known
                .portals()
                .any(|own| (own == account::Portal::Ccms) == (*portal == Portal::Ccms))
        });
    } else if known.key != terms.key.to_string() {
        // A new key keeps the old key's portals, unless the signed terms lift them.
        terms.lifts.insert(Restriction::Portals);
    }
}
