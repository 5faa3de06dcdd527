//! Tightens the policy and the applications by their holds, and reverts that after a waiver.

use serde::{Deserialize, Serialize};

use crate::access::policy::Policy;
use crate::removal::{AccessTarget, Hold, Removal, application_rule, hold};
use crate::sso::application::{self, Settings};
use crate::state::State;
use crate::topology::cluster;

/// A policy or an application's settings as they would be without their holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Baseline {
    /// The policy.
    Policy(Box<Policy>),
    /// An application's settings.
    Application(Box<Settings>),
}

impl Baseline {
    pub(crate) fn tighten(&mut self, removal: &Removal) {
        match (self, removal) {
            (Self::Policy(policy), Removal::Policy(rule)) => rule.apply(policy),
            (Self::Application(settings), Removal::Application(rule)) => rule.apply(settings),
            _ => {}
        }
    }
}

pub(super) fn current_settings(state: &State, of: &AccessTarget) -> Option<Baseline> {
    let AccessTarget::Application(id) = of else {
        return Some(Baseline::Policy(Box::new(state.policy().clone())));
    };
    Some(Baseline::Application(Box::new(application_rule::settings(
        state, id,
    )?)))
}

/// Brings the policy or an application in line with its holds.
pub(super) fn refresh_settings(state: &mut State, of: &AccessTarget) {
    let mut settings = state.holds.get(of).and_then(|hold| hold.baseline.clone());
    let signed = if let Some(Baseline::Policy(policy)) = &settings {
        policy.approvals
    } else {
        0
    };
    if let Some(settings) = &mut settings {
        hold::on(state, of).for_each(|(_, held)| settings.tighten(held));
    }
    if let AccessTarget::Application(id) = of {
        application_rule::hold_credentials(state, id);
    }
    match settings {
        Some(Baseline::Policy(mut policy)) => {
            // Operators must stay able to answer, so never require more of them than there are.
            let operators = u32::try_from(state.operators().count()).unwrap_or(u32::MAX);
            policy.approvals = policy.approvals.min(operators.max(signed));
            cluster::put_policy(state, &policy);
        }
        Some(Baseline::Application(settings)) => application::put_settings(state, *settings),
        None => {}
    }
}

/// Ends the holds on a policy's or an application's rules, because two operators have just signed
/// all of its settings.
pub(crate) fn replace_settings(state: &mut State, of: &AccessTarget) {
    let Some(hold) = state.holds.get(of).cloned() else {
        return;
    };
    for key in &hold.items {
        state
            .items
            .change(key, |item| item.held.retain(|one| !one.is_rule()));
    }
    state.holds.set(Hold {
        baseline: None,
        ..hold
    });
    refresh_settings(state, of);
}
