//! Finds the ways in which a policy became stricter, and applies each to another policy.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::dropped;
use crate::access::policy::Policy;
use crate::auth::authenticator::passkey::PasskeySettings;

/// An AAGUID that no device has. An empty list of models would allow all of them.
const NO_MODEL: &str = "ffffffff-ffff-ffff-ffff-ffffffffffff";

/// A duration in the policy that is stricter when it is shorter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant is named after its policy key")]
pub enum PolicyLimit {
    TokenLife,
    TokenIdle,
    LoginLife,
    CodeLife,
    ActivationLife,
    StepUpLife,
    ChangeRequestLife,
    RevocationGrace,
    TotpEarly,
}

impl PolicyLimit {
    fn field(self, policy: &mut Policy) -> (&'static str, &mut u64) {
        match self {
            Self::TokenLife => ("token_life_ms", &mut policy.token_life_ms),
            Self::TokenIdle => ("token_idle_ms", &mut policy.token_idle_ms),
            Self::LoginLife => ("login_life_ms", &mut policy.login_life_ms),
            Self::CodeLife => ("code_life_ms", &mut policy.code_life_ms),
            Self::ActivationLife => ("activation_life_ms", &mut policy.activation_life_ms),
            Self::StepUpLife => ("step_up_life_ms", &mut policy.step_up_life_ms),
            Self::ChangeRequestLife => {
                ("change_request_life_ms", &mut policy.change_request_life_ms)
            }
            Self::RevocationGrace => ("revocation_grace_ms", &mut policy.revocation_grace_ms),
            Self::TotpEarly => ("totp_early_ms", &mut policy.totp_early_ms),
        }
    }
}

/// One restriction that a new policy added. Applying it never allows anything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyRule {
    /// The duration is at most this.
    AtMost(PolicyLimit, u64),
    /// `activations_an_hour` is at most this.
    Activations(u32),
    /// `email_hold_ms` is at least this.
    EmailHold(u64),
    /// `approvals` is at least this.
    Approvals(u32),
    /// `revocation_list_required` is on.
    RevocationListRequired,
    /// `recovery_codes` is off.
    NoRecoveryCodes,
    /// `self_service_reset` is off.
    NoSelfServiceReset,
    /// `credential_import_closed` is on.
    NoCredentialImport,
    /// `phishing_resistant_administrators` is on.
    PhishingResistantAdministrators,
    /// This login option no longer grants this scope.
    NoScope(String, String),
    /// Passkeys no longer work at this origin.
    NoOrigin(String),
    /// Passkeys of this relying party no longer work.
    NoRelyingParty(String),
    /// Passkeys must be attested under one of these anchors.
    OnlyAnchors(Vec<String>),
    /// Passkeys must be of one of these models.
    OnlyModels(Vec<String>),
    /// The anchors and models apply to enrolled passkeys too.
    EnforceAllowList,
    /// `two_operator_waivers` is on.
    TwoOperatorWaivers,
    /// `password_min_length` is at least this.
    PasswordLength(u32),
    /// `password_history` is at least this.
    PasswordHistory(u32),
    /// `password_first_wait_ms` is at least this.
    FirstWait(u64),
    /// `suspend_unused_days` is set, and at most this.
    UnusedDays(u32),
    /// `access_review_days` is set, and at most this.
    ReviewDays(u32),
}

impl PolicyRule {
    /// Returns the restrictions that `after` adds to `before`.
    pub(super) fn between(before: &Policy, after: &Policy) -> Vec<Self> {
        // No `..` in this pattern: a new key must have a rule, or be ignored with a reason.
        let Policy {
            token_life_ms,
            token_idle_ms,
            login_life_ms,
            code_life_ms,
            activation_life_ms,
            step_up_life_ms,
            activations_an_hour,
            email_hold_ms,
            change_request_life_ms,
            approvals,
            revocation_grace_ms,
            revocation_list_required,
            totp_early_ms,
            recovery_codes,
            self_service_reset,
            credential_import_closed,
            phishing_resistant_administrators,
            two_operator_waivers,
            password_min_length,
            password_history,
            password_first_wait_ms,
            suspend_unused_days,
            access_review_days,
            passkeys,
            institution: _, // Read below, with its default.
            // These decide nobody's access.
            clock_jump_ms: _,
            clock_skew_ms: _,
            request_life_ms: _,
            rollover_lead_ms: _,
            protection: _,
            degrade_after_ms: _,
            support_contact: _,
            support_contact_zh_hant: _,
            drill_interval_ms: _,
            restore_drill_interval_ms: _,
            drill_rto_ms: _,
            drill_rpo_ms: _,
        } = after;
        let mut rules = vec![
            Self::AtMost(PolicyLimit::TokenLife, *token_life_ms),
            Self::AtMost(PolicyLimit::TokenIdle, *token_idle_ms),
            Self::AtMost(PolicyLimit::LoginLife, *login_life_ms),
            Self::AtMost(PolicyLimit::CodeLife, *code_life_ms),
            Self::AtMost(PolicyLimit::ActivationLife, *activation_life_ms),
            Self::AtMost(PolicyLimit::StepUpLife, *step_up_life_ms),
            Self::AtMost(PolicyLimit::ChangeRequestLife, *change_request_life_ms),
            Self::AtMost(PolicyLimit::RevocationGrace, *revocation_grace_ms),
            Self::AtMost(PolicyLimit::TotpEarly, *totp_early_ms),
            Self::Activations(*activations_an_hour),
            Self::EmailHold(*email_hold_ms),
            Self::Approvals(*approvals),
            Self::PasswordHistory(*password_history),
        ];
        rules.extend(revocation_list_required.then_some(Self::RevocationListRequired));
        rules.extend((!recovery_codes).then_some(Self::NoRecoveryCodes));
        rules.extend((!self_service_reset).then_some(Self::NoSelfServiceReset));
        rules.extend(credential_import_closed.then_some(Self::NoCredentialImport));
        rules.extend(
            phishing_resistant_administrators.then_some(Self::PhishingResistantAdministrators),
        );
        rules.extend(two_operator_waivers.then_some(Self::TwoOperatorWaivers));
        rules.extend(password_min_length.map(Self::PasswordLength));
        rules.extend(password_first_wait_ms.map(Self::FirstWait));
        rules.extend(suspend_unused_days.map(Self::UnusedDays));
        rules.extend(access_review_days.map(Self::ReviewDays));
        for offer in before.institution().offers() {
            let (old, kept) = (offer.definition, after.institution().scopes(offer.option()));
            let lost = dropped(&old.scopes, kept);
            rules.extend(lost.map(|scope| Self::NoScope(old.id.as_str().to_owned(), scope)));
        }
        if let Some(old) = &before.passkeys {
            rules.extend(Self::for_passkeys(old, passkeys.as_deref()));
        }
        rules.retain(|rule| rule.would_change(before));
        rules
    }

    fn for_passkeys(old: &PasskeySettings, new: Option<&PasskeySettings>) -> Vec<Self> {
        let Some(new) = new else {
            return old.origins.iter().cloned().map(Self::NoOrigin).collect();
        };
        let PasskeySettings {
            rp_id: _,         // Read through `rp_ids`.
            former_rp_ids: _, // Read through `rp_ids`.
            origins,
            attestation_anchors: anchors,
            models,
            enforce_allow_list,
        } = new;
        let mut rules: Vec<_> = dropped(&old.origins, origins).map(Self::NoOrigin).collect();
        let lost = old
            .rp_ids()
            .filter(|id| new.rp_ids().all(|kept| kept != *id));
        rules.extend(lost.map(|id| Self::NoRelyingParty(id.to_owned())));
        rules.extend((!anchors.is_empty()).then(|| Self::OnlyAnchors(anchors.clone())));
        rules.extend((!models.is_empty()).then(|| Self::OnlyModels(models.clone())));
        rules.extend(enforce_allow_list.then_some(Self::EnforceAllowList));
        rules
    }

    pub(super) fn would_change(&self, policy: &Policy) -> bool {
        let mut tightened = policy.clone();
        self.apply(&mut tightened);
        tightened != *policy
    }

    /// Tightens the policy by this rule.
    pub fn apply(&self, policy: &mut Policy) {
        let mut passkeys = |change: &dyn Fn(&mut PasskeySettings)| {
            policy
                .passkeys
                .iter_mut()
                .for_each(|settings| change(settings));
        };
        match self {
            Self::NoOrigin(origin) => passkeys(&|all| all.origins.retain(|one| one != origin)),
            Self::NoRelyingParty(id) => passkeys(&|all| {
                all.former_rp_ids.retain(|one| one != id);
                // Its successor is not copied, so passkeys stop until operators set the policy.
                if all.rp_id == *id {
                    all.origins.clear();
                }
            }),
            Self::EnforceAllowList => passkeys(&|all| all.enforce_allow_list = true),
            Self::OnlyAnchors(anchors) => passkeys(&|all| {
                if !narrow(&mut all.attestation_anchors, anchors) {
                    all.models = vec![NO_MODEL.to_owned()];
                }
            }),
            Self::OnlyModels(models) => passkeys(&|all| {
                if !narrow(&mut all.models, models) {
                    all.models = vec![NO_MODEL.to_owned()];
                }
            }),
            Self::AtMost(limit, most) => {
                let (_, value) = limit.field(policy);
                *value = (*value).min(*most);
            }
            Self::Activations(most) => {
                policy.activations_an_hour = policy.activations_an_hour.min(*most);
            }
            Self::EmailHold(least) => policy.email_hold_ms = policy.email_hold_ms.max(*least),
            Self::Approvals(least) => policy.approvals = policy.approvals.max(*least),
            Self::RevocationListRequired => policy.revocation_list_required = true,
            Self::NoRecoveryCodes => policy.recovery_codes = false,
            Self::NoSelfServiceReset => policy.self_service_reset = false,
            Self::NoCredentialImport => policy.credential_import_closed = true,
            Self::PhishingResistantAdministrators => {
                policy.phishing_resistant_administrators = true
            }
            Self::TwoOperatorWaivers => policy.two_operator_waivers = true,
            Self::PasswordLength(least) => {
                policy.password_min_length = policy.password_min_length.max(Some(*least));
            }
            Self::PasswordHistory(least) => {
                policy.password_history = policy.password_history.max(*least);
            }
            Self::FirstWait(least) => {
                policy.password_first_wait_ms = policy.password_first_wait_ms.max(Some(*least));
            }
            Self::UnusedDays(most) => shorten(&mut policy.suspend_unused_days, *most),
            Self::ReviewDays(most) => shorten(&mut policy.access_review_days, *most),
            Self::NoScope(option, scope) => {
                let mut institution = policy.institution().clone();
                for application in &mut institution.applications {
                    application.options.retain_mut(|known| {
                        let is_named = known.id.as_str() == option;
                        known.scopes.retain(|one| !is_named || one != scope);
                        !known.scopes.is_empty()
                    });
                }
                if institution != *policy.institution() {
                    policy.institution = Some(Box::new(institution));
                }
            }
        }
    }
}

/// Limits a period, which is endless while it is not set.
fn shorten(days: &mut Option<u32>, most: u32) {
    *days = Some(days.map_or(most, |own| own.min(most)));
}

/// Limits an allow-list, which allows everything while it is empty. Returns false, and changes
/// nothing, if no entry would remain.
fn narrow(list: &mut Vec<String>, allowed: &[String]) -> bool {
    if list.is_empty() {
        list.extend_from_slice(allowed);
    }
    let overlaps = list.iter().any(|one| allowed.contains(one));
    list.retain(|one| !overlaps || allowed.contains(one));
    overlaps
}

impl fmt::Display for PolicyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(limit, most) => {
                write!(f, "{} above {most}", limit.field(&mut Policy::default()).0)
            }
            Self::Activations(most) => write!(f, "activations_an_hour above {most}"),
            Self::EmailHold(least) => write!(f, "email_hold_ms below {least}"),
            Self::Approvals(least) => write!(f, "approvals below {least}"),
            Self::RevocationListRequired => f.write_str("cards without a revocation list"),
            Self::NoRecoveryCodes => f.write_str("recovery codes"),
            Self::NoSelfServiceReset => f.write_str("resets of one's own password"),
            Self::NoCredentialImport => f.write_str("imports of credentials"),
            Self::PhishingResistantAdministrators => f.write_str("administrators' logins by code"),
            Self::NoScope(option, scope) => write!(f, "the scope {scope} of the option {option}"),
            Self::NoOrigin(origin) => write!(f, "passkeys at {origin}"),
            Self::NoRelyingParty(id) => write!(f, "passkeys for {id}"),
            Self::EnforceAllowList => f.write_str("enrolled passkeys outside the allow-list"),
            Self::TwoOperatorWaivers => f.write_str("one operator's waivers of thefts and keys"),
            Self::PasswordLength(least) => write!(f, "password_min_length below {least}"),
            Self::PasswordHistory(least) => write!(f, "password_history below {least}"),
            Self::FirstWait(least) => write!(f, "password_first_wait_ms below {least}"),
            Self::UnusedDays(most) => write!(f, "suspend_unused_days unset or above {most}"),
            Self::ReviewDays(most) => write!(f, "access_review_days unset or above {most}"),
            Self::OnlyAnchors(_) => f.write_str("passkeys under unlisted anchors"),
            Self::OnlyModels(_) => f.write_str("passkeys of unlisted models"),
        }
    }
}
