//! Reads from the state whether a removed credential or right is still there.
//!
//! This deliberately does not call the code that decides that an item is repeated, so that a mistake
//! in either one fails the check. A suspension hides nothing here, because a resume lifts it.

use crate::access::keys::Stage;
use crate::access::policy::Policy;
use crate::audit::RepeatReason;
use crate::auth::authenticator::passkey::PasskeySettings;
use crate::auth::factor::{ChannelKind, Method};
use crate::auth::migration::Switch;
use crate::auth::revocation::{List, issuer_lists};
use crate::directory::account::{Account, By};
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::ParticipantId;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::removal::{AccessTarget, ApplicationRule, MustRepeat, PolicyLimit, PolicyRule, Removal};
use crate::sso::application::Settings;
use crate::sso::client::Authentication;
use crate::state::State;

/// Whether the access works on this line, or would after a resume.
pub(super) fn remains(state: &State, item: &MustRepeat, removal: &Removal) -> bool {
    lookup(state, item, removal) == Some(true)
}

/// Returns `None` if the owner of the access is gone.
fn lookup(state: &State, item: &MustRepeat, removal: &Removal) -> Option<bool> {
    let now = state.header.clock;
    let (mut account, mut firm, mut caller) = (None, None, None);
    let (mut grant, mut application) = (None, None);
    match &item.of {
        AccessTarget::Account(_) if item.has_namesake(state) => return None,
        AccessTarget::Account(id) => {
            account = Some(state.account(id).filter(|one| !state.is_deleted(one))?);
        }
        AccessTarget::Participant(id) => firm = Some(state.firm(id)?),
        AccessTarget::Caller(id) => {
            caller = state
                .registrations
                .get(id)
                .filter(|one| one.retired.is_none());
        }
        AccessTarget::Grant(id) => grant = state.grants.get(id, now),
        AccessTarget::Application(id) => application = state.sso.application(id),
        AccessTarget::Cards | AccessTarget::Service => {}
    }
    let otp = account.and_then(|one| one.otp.as_deref());
    let client = application.filter(|one| one.retired.is_none() && one.settings.client.is_some());
    let is_old = |own: UnixMs, named: Option<UnixMs>| own <= item.at || Some(own) == named;
    // What one operator cannot remove stays blocked. Logins make this same call.
    let is_accepted = |account: &Account, used| hold::refusal(state, account, used).is_none();
    Some(match removal {
        Removal::Suspension => account
            .map(Account::active)
            .or(firm.map(|one| one.active()))?,
        Removal::Leaving(date) => account?
            .leaving
            .as_ref()
            .is_none_or(|own| own.ends_at > date.ends_at),
        Removal::Deletion => !hold::blocks_all(state, &item.of),
        Removal::TwoFactor(named) => is_old(otp?.initiated_at, *named),
        Removal::Password(method, named) => {
            is_old(account?.password(*method)?.set_at, *named)
                && is_accepted(account?, Credential::Password(*method))
        }
        Removal::Authenticator(id, kind) => otp?.authenticators().any(|(label, channel)| {
            let is_same_mailbox = *kind == ChannelKind::Email && channel.kind() == *kind;
            label.id == *id || (is_same_mailbox && is_old(label.created_at, None))
        }),
        Removal::PasskeyAlone(id) => otp?
            .passkeys()
            .any(|(own, passkey)| own == *id && passkey.verifies_user),
        Removal::AuthenticatorsExcept(kept) => otp?
            .authenticators()
            .any(|(label, _)| is_old(label.created_at, None) && !kept.contains(&label.id)),
        Removal::RecoveryCodes(named) => {
            let codes = otp?.inventory.recovery.as_ref()?;
            !codes.is_void(state) && is_old(codes.created_at, Some(*named))
        }
        Removal::Card(named) => {
            let card = account?.card.as_ref()?;
            named.as_ref().is_none_or(|one| *one == card.number)
                || is_old(card.password.set_at, None)
        }
        Removal::MachineKey(named) => account?
            .machine_keys()
            .iter()
            .any(|key| named.map_or(is_old(key.added_at, None), |id| id == key.id)),
        Removal::Address(named) => {
            is_old(account?.email.as_ref()?.since, *named)
                && is_accepted(account?, Credential::Address)
        }
        Removal::WaitingRequests(until) => {
            let Account {
                id, participant, ..
            } = account?;
            state
                .change_requests
                .of_participant(participant, now)
                .any(|one| {
                    let is_own =
                        one.account == *id || matches!(&one.maker, By::Account(by) if by == id);
                    is_own && one.made_at <= *until && one.open(now)
                })
        }
        Removal::Role(role) => match account {
            Some(account) => account.roles.contains(role),
            None => application?.settings.roles.contains(&role.name),
        },
        Removal::Method(method, removed) => {
            let own = match (account, firm) {
                (Some(account), _) => account.methods.get(*method),
                (None, Some(firm)) => state
                    .terms(&firm.id)
                    .map_or(Switch::On, |terms| terms.methods.get(*method)),
                (None, None) => state.migration.otp,
            };
            is_ever_on_instead(own, *removed, *method, now)
        }
        Removal::GoLive(removed) => {
            let zone = &state.calendar.zone;
            let from = zone.start_of(removed.date)?.max(now);
            state.migration.off(Method::Smartcard, from, zone).is_none()
        }
        Removal::Certificates { list, .. } => !is_in_force(state, list),
        Removal::Caller(named) => {
            let is_retirement = item.kind == RepeatReason::CallerRetirement;
            Some(caller?.key) == *named || (is_retirement && is_old(caller?.since, None))
        }
        Removal::CallerExcept(kept) => caller?.key != *kept && is_old(caller?.since, None),
        Removal::Portal(portal) => caller?.portals.contains(portal),
        Removal::Client(_) => is_old(client?.since, None),
        Removal::ClientSecret(named) => {
            let secret = client?.secret;
            let own = Digest::of("tidemark removed client", &[&encoding::encode(&secret)]);
            secret.is_some() && (Some(own) == *named || is_old(client?.since, None))
        }
        Removal::SecretOverlap(named) => {
            let secret = Some(client?.overlap(now)?.hash);
            Digest::of("tidemark removed client", &[&encoding::encode(&secret)]) == *named
        }
        Removal::Grant => grant?.withdrawn.is_none(),
        Removal::Policy(rule) => breaks_policy_rule(state.policy(), rule)?,
        Removal::Application(rule) => breaks_application_rule(&application?.settings, rule)?,
        Removal::Node(slot) => state.centres()?.node_in_slot(*slot).is_some(),
        Removal::Key(id) => match state.key(*id)?.stage {
            Stage::InUse => true,
            Stage::Announced | Stage::Old => !hold::blocks(state, &item.of, removal),
            Stage::Retired => false,
        },
        Removal::Unknown(_) => false,
    })
}

/// Whether `own` is on, now or later, at a time when `removed` is off.
fn is_ever_on_instead(own: Switch, removed: Switch, method: Method, now: UnixMs) -> bool {
    let flips_at = |switch| match switch {
        Switch::OffFrom(at) | Switch::OnFrom(at) => now.max(at),
        Switch::On | Switch::Off => now,
    };
    [now, flips_at(own), flips_at(removed)]
        .into_iter()
        .any(|at| own.off(method, at).is_none() && removed.off(method, at).is_some())
}

/// Whether every certificate on the list is refused, or its authority has issued a later list.
fn is_in_force(state: &State, list: &List) -> bool {
    let held = hold::lists(state).map(|(held, _)| held);
    let held = held.filter(|held| held.issuer.id == list.issuer.id);
    let lists: Vec<&List> = issuer_lists(state, list.issuer.id).chain(held).collect();
    lists
        .iter()
        .any(|own| own.partition == list.partition && own.is_newer_than(list))
        || list.serials.iter().all(|serial| {
            lists
                .iter()
                .any(|own| own.serials.binary_search(serial).is_ok())
        })
}

fn breaks_policy_rule(policy: &Policy, rule: &PolicyRule) -> Option<bool> {
    let passkeys = policy.passkeys.as_deref();
    // Two allow-lists without a common entry leave only a model that no device has.
    let allows_more = |settings: &PasskeySettings, own: &[String], allowed: &[String]| {
        settings.models != ["ffffffff-ffff-ffff-ffff-ffffffffffff"]
            && (own.is_empty() || own.iter().any(|one| !allowed.contains(one)))
    };
    Some(match rule {
        PolicyRule::AtMost(limit, most) => {
            let own = match limit {
                PolicyLimit::TokenLife => policy.token_life_ms,
                PolicyLimit::TokenIdle => policy.token_idle_ms,
                PolicyLimit::LoginLife => policy.login_life_ms,
                PolicyLimit::CodeLife => policy.code_life_ms,
                PolicyLimit::ActivationLife => policy.activation_life_ms,
                PolicyLimit::StepUpLife => policy.step_up_life_ms,
                PolicyLimit::ChangeRequestLife => policy.change_request_life_ms,
                PolicyLimit::RevocationGrace => policy.revocation_grace_ms,
                PolicyLimit::TotpEarly => policy.totp_early_ms,
            };
            own > *most
        }
        PolicyRule::Activations(most) => policy.activations_an_hour > *most,
        PolicyRule::EmailHold(least) => policy.email_hold_ms < *least,
        PolicyRule::Approvals(least) => policy.approvals < *least,
        PolicyRule::RevocationListRequired => !policy.revocation_list_required,
        PolicyRule::NoSelfServiceReset => policy.self_service_reset,
        PolicyRule::NoCredentialImport => !policy.credential_import_closed,
        PolicyRule::TwoOperatorWaivers => !policy.two_operator_waivers,
        PolicyRule::PasswordLength(least) => policy.password_min_length < Some(*least),
        PolicyRule::PasswordHistory(least) => policy.password_history < *least,
        PolicyRule::FirstWait(least) => policy.password_first_wait_ms < Some(*least),
        PolicyRule::UnusedDays(most) => policy.suspend_unused_days.is_none_or(|own| own > *most),
        PolicyRule::ReviewDays(most) => policy.access_review_days.is_none_or(|own| own > *most),
        PolicyRule::NoRecoveryCodes => policy.recovery_codes,
        PolicyRule::PhishingResistantAdministrators => !policy.phishing_resistant_administrators,
        PolicyRule::NoScope(option, scope) => policy.institution().offers().any(|offer| {
            offer.definition.id.as_str() == option && offer.definition.scopes.contains(scope)
        }),
        PolicyRule::NoOrigin(origin) => passkeys?.origins.contains(origin),
        PolicyRule::NoRelyingParty(id) => {
            !passkeys?.origins.is_empty() && passkeys?.rp_ids().any(|one| one == id)
        }
        PolicyRule::OnlyAnchors(all) => allows_more(passkeys?, &passkeys?.attestation_anchors, all),
        PolicyRule::OnlyModels(all) => allows_more(passkeys?, &passkeys?.models, all),
        PolicyRule::EnforceAllowList => !passkeys?.enforce_allow_list,
    })
}

fn breaks_application_rule(settings: &Settings, rule: &ApplicationRule) -> Option<bool> {
    let (client, firms) = (settings.client.as_ref(), &settings.participants);
    let admits_anybody = firms.is_empty() || !firms.iter().all(ParticipantId::is_canary);
    Some(match rule {
        ApplicationRule::RequireRole => !settings.require_role,
        ApplicationRule::OnlyParticipants(allowed) => {
            admits_anybody && (firms.is_empty() || !firms.is_subset(allowed))
        }
        ApplicationRule::NoSingleSignOn => settings.single_sign_on,
        ApplicationRule::OnlyMethod(method) => admits_anybody && settings.method != Some(*method),
        ApplicationRule::PhishingResistant => !settings.phishing_resistant,
        ApplicationRule::LoginAge(most) => settings.max_login_age_s.is_none_or(|own| own > *most),
        ApplicationRule::NoRedirect(uri) => client?.redirect_uris.contains(uri),
        ApplicationRule::NoLogoutRedirect(uri) => client?.post_logout_uris.contains(uri),
        ApplicationRule::NoKey(key) => {
            matches!(&client?.authentication, Authentication::Keys(keys) if keys.contains(key))
        }
        ApplicationRule::RequireAuthentication => client?.is_public(),
        ApplicationRule::RequirePkce => client?.waive_pkce,
        ApplicationRule::NoDrills => client?.allow_drills,
        ApplicationRule::NoRealDays => client?.options.real_days,
        ApplicationRule::NoAudience(api) => client?.options.audiences.contains(api),
        ApplicationRule::IdleTimeout(most) => client?.options.idle_timeout_s > *most,
        ApplicationRule::NoKeepAlive => !client?.options.is_passive,
        ApplicationRule::NoMachines => client?.options.accepts_machines,
        ApplicationRule::RequireConfirmation => client?.lacks_confirmation(),
    })
}
