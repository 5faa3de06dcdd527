//! The terms of a registration, which two operators sign.

use serde::{Deserialize, Serialize};

use super::CallerId;
use crate::auth::portal::Portal;
use crate::topology::cluster::KeyPin;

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
}

impl RegistrationTerms {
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
