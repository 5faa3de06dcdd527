//! The terms of a registration, which two operators sign.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{CallerId, Registration};
use crate::auth::portal::Portal;
use crate::topology::cluster::KeyPin;

/// A limit on a caller's access, which its next registration keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Restriction {
    /// The front end or back end reaches only shadow drills.
    Drill,
    /// The script may call only what its grants need.
    Limited,
    /// The front end serves only one portal.
    Portals,
}

impl Restriction {
    /// Returns the name of the field that holds it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Drill => "drill",
            Self::Limited => "limited",
            Self::Portals => "portals",
        }
    }
}

/// The arguments for registering a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationTerms {
    /// The caller to register.
    pub holder: CallerId,
    /// The fingerprint of the key in the caller's certificate.
    pub key: KeyPin,
    /// The portals (for users, for administrators) that a front end serves; empty for other roles.
    pub portals: Vec<Portal>,
    /// Whether the front end or back end is limited to shadow drills, in which a branch runs while
    /// the primary keeps serving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// Whether the script may call only what its grants need. It needs rules version 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub limited: bool,
    /// The restrictions of the stored registration that these terms end. It needs rules version 8.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lifts: BTreeSet<Restriction>,
}

impl RegistrationTerms {
    /// Copies each restriction of `stored` that these terms neither repeat nor lift, and returns those.
    pub(crate) fn keep_restrictions(&mut self, stored: &Registration) -> Vec<Restriction> {
        // Clients send both portals by default. With the same key, that is the change itself.
        let adds_portal = self.key != stored.key
            && !stored.portals.is_empty()
            && self.portals.len() > stored.portals.len();
        let dropped = [
            (Restriction::Drill, stored.drill && !self.drill),
            (Restriction::Limited, stored.limited && !self.limited),
            (Restriction::Portals, adds_portal),
        ];
        let kept: Vec<_> = dropped
            .into_iter()
            .filter(|(restriction, is_dropped)| *is_dropped && !self.lifts.contains(restriction))
            .map(|(restriction, _)| restriction)
            .collect();
        for restriction in &kept {
            match restriction {
                Restriction::Drill => self.drill = true,
                Restriction::Limited => self.limited = true,
                Restriction::Portals => self.portals.clone_from(&stored.portals),
            }
        }
        kept
    }

    /// Names the lifted restrictions, if there are any.
    pub(super) fn lifted(&self) -> Option<String> {
        let names = Vec::from_iter(self.lifts.iter().map(|one| one.name()));
        (!names.is_empty()).then(|| names.join(","))
    }

    /// Returns the arguments that operators sign.
    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        let portals = self.portals.iter().map(|portal| match portal {
            Portal::Ccms => "ccms",
            Portal::Dms => "dms",
        });
        let mut arguments = vec![
            ("caller", self.holder.to_string()),
            ("key", self.key.to_string()),
            ("portals", portals.collect::<Vec<_>>().join(",")),
        ];
        arguments.extend(
            self.drill
                .then(|| ("reaches", "shadow drills only".to_owned())),
        );
        arguments.extend(
            self.limited
                .then(|| ("reads", "only what its grants need".to_owned())),
        );
        arguments.extend(self.lifted().map(|names| ("lifts", names)));
        arguments
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.drill && matches!(self.holder, CallerId::Operator(_) | CallerId::Script(_)) {
            problems.push("only a front end or back end can be registered for drills".to_owned());
        }
        if self.limited && !matches!(self.holder, CallerId::Script(_)) {
            problems.push("only a script can be limited to its grants".to_owned());
        }
        if (self.drill && self.lifts.contains(&Restriction::Drill))
            || (self.limited && self.lifts.contains(&Restriction::Limited))
        {
            problems.push("a restriction cannot be both set and lifted".to_owned());
        }
        let ordered = self.portals.is_sorted_by(|one, next| one < next);
        match &self.holder {
            CallerId::FrontEnd(_) if self.portals.is_empty() || !ordered => {
                problems.push("a front end has one portal or more, each once, in order".to_owned());
            }
            CallerId::Operator(_) | CallerId::BackEnd(_) | CallerId::Script(_)
                if !self.portals.is_empty() =>
            {
                problems.push("only a front end has portals".to_owned());
            }
            CallerId::FrontEnd(_)
            | CallerId::Operator(_)
            | CallerId::BackEnd(_)
            | CallerId::Script(_) => {}
        }
        problems
    }
}
