//! A team's own applications, callers and settings. A reset registers them again.

use std::collections::BTreeSet;

use domain::access::approval::Act;
use domain::access::policy::Policy;
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::primitives::digest::Digest;
use domain::sso::application::Application;
use domain::{Command, State};

use super::approvers::{Approvers, REASON};
use crate::exit::{Exit, Failure};

/// The institution, the passkeys' origins, the applications, the front ends and the back ends.
#[derive(Default)]
pub(super) struct Registered {
    /// `None` before the first reset.
    policy: Option<Policy>,
    applications: Vec<Application>,
    callers: Vec<RegistrationTerms>,
}

impl Registered {
    pub(super) fn from_state(state: &State) -> Self {
        let applications = state.sso().applications();
        let callers = state.registrations().filter(|caller| {
            let is_kept = matches!(caller.holder, CallerId::FrontEnd(_) | CallerId::BackEnd(_));
            is_kept && caller.retired.is_none()
        });
        let callers = callers.map(|caller| RegistrationTerms {
            holder: caller.holder.clone(),
            key: caller.key,
            portals: caller.portals.clone(),
            drill: caller.drill,
            limited: caller.limited,
            lifts: BTreeSet::new(),
        });
        Self {
            policy: Some(state.policy().clone()),
            applications: (applications.filter(|it| it.retired.is_none()).cloned()).collect(),
            callers: callers.collect(),
        }
    }

    /// The firms that the applications name. They must exist first.
    pub(super) fn firms(&self) -> BTreeSet<String> {
        let applications = self.applications.iter();
        let firms = applications.flat_map(|it| &it.settings.participants);
        firms.map(ToString::to_string).collect()
    }

    /// Registers whatever the new cluster lacks, so the samples keep their first settings. Returns
    /// a warning for each item that is refused, because a reset must always lead to a service.
    pub(super) async fn restore(&self, approvers: Approvers<'_>) -> Result<Vec<String>, Failure> {
        let first = approvers.main.state();
        let mut warnings = Vec::new();
        let mut check = |item: &str, result: Result<(), Failure>| match result {
            Err(refused) if refused.exit == Exit::PreCheck => {
                warnings.push(format!("{item} was not kept: {}", refused.what));
                Ok(false)
            }
            result => result.map(|()| true),
        };

        let policy = self.policy.as_ref().map(|kept| Policy {
            institution: kept.institution.clone(),
            passkeys: kept.passkeys.clone(),
            ..first.policy().clone()
        });
        if let Some(policy) = policy.filter(|policy| policy != first.policy()) {
            let act = Act::Policy(Box::new(policy.clone()), None);
            let command = Command::SetPolicy { policy, seen: None };
            let result = Box::pin(approvers.approve(&act, &command)).await;
            check("the institution with [passkeys]", result)?;
        }

        for terms in &self.callers {
            if first.registered(&terms.holder).is_none() {
                let command = Command::Registration(registration::Command::Register {
                    registering: terms.clone(),
                    reason: REASON.to_owned(),
                });
                let act = Act::Register(terms.clone());
                let result = Box::pin(approvers.approve(&act, &command)).await;
                check(&terms.holder.to_string(), result)?;
            }
        }

        // Clients may name each other as audiences, so those follow in a second round.
        let mut with_audiences = Vec::new();
        for application in &self.applications {
            let mut settings = application.settings.clone();
            if first.sso().application(&settings.id).is_some() {
                continue;
            }
            if let Some(client) = &mut settings.client {
                client.options.audiences.clear();
            }
            let has_audiences = settings != application.settings;
            let item = format!("the application {}", settings.id);
            let secret = application.secret.unwrap_or(Digest::ZERO);
            if check(&item, approvers.register(settings, secret).await)? && has_audiences {
                with_audiences.push((application.settings.clone(), secret));
            }
        }
        for (settings, secret) in with_audiences {
            let item = format!("the list of audiences of {}", settings.id);
            check(&item, approvers.register(settings, secret).await)?;
        }
        Ok(warnings)
    }
}
