//! Builds a firm's realm without its users, and reports the rules that Keycloak will not enforce.

use std::collections::BTreeMap;

use credential::password::rules::Strength;
use domain::auth::attempts::{self, FREE_FAILURES, WAIT_MS_MAX};
use domain::directory::account::Account;
use domain::directory::participant::Participant;
use domain::removal::hold::{self, Credential};
use domain::sso::application::Application;
use domain::sso::client::Client;
use domain::{ApplicationId, State};
use import_files::KEYCLOAK_CLIENTS;
use serde_json::{Value, json};

use super::report::{Kind, Report};

/// The users' attributes, which only Keycloak's administrators see.
pub(super) const USER_ID: &str = "user_id";
pub(super) const CLASS: &str = "class";
pub(super) const LEAVING_DATE: &str = "leaving_date";

const BROWSER_FLOW: &str = "password and app";

/// One firm's realm.
pub(super) struct Realm<'a> {
    state: &'a State,
    firm: &'a Participant,
    /// Whether two people have one address.
    shares_addresses: bool,
    /// Whether an address works as a username, which is Keycloak's only kind of second login name.
    pub(super) allows_address_login: bool,
}

impl<'a> Realm<'a> {
    pub(super) fn new(
        state: &'a State,
        firm: &'a Participant,
        people: impl Iterator<Item = &'a Account>,
    ) -> Self {
        let (mut addresses, mut names) = (BTreeMap::new(), BTreeMap::new());
        let (mut shares_addresses, mut has_second_names) = (false, false);
        for account in people {
            names.insert(account.known_name().to_lowercase(), &account.id);
            has_second_names |= account.second_login_name().is_some();
            if let Some(address) = address(state, account) {
                let earlier = addresses.insert(address.to_lowercase(), &account.id);
                shares_addresses |= earlier.is_some();
            }
        }
        // Keycloak looks for an address first, so it would hide another person's username.
        let hides_name = (addresses.iter())
            .any(|(address, owner)| names.get(address).is_some_and(|named| named != owner));
        Self {
            state,
            firm,
            shares_addresses,
            allows_address_login: has_second_names && !shares_addresses && !hides_name,
        }
    }

    /// Returns a JSON object with everything but the users.
    pub(super) fn settings(&self) -> Value {
        let policy = self.state.policy();
        let is_open = |known: &&Application| {
            let firms = &known.settings.participants;
            firms.is_empty() || firms.contains(&self.firm.id)
        };
        let applications = || self.state.sso().applications().filter(is_open);
        let roles = applications().map(|known| {
            let names = known.settings.roles.iter();
            let names = names.map(|name| json!({ "name": name.as_str() }));
            (client_id(&known.settings.id), Value::from_iter(names))
        });
        // This client of Keycloak's would exchange a password for tokens, without a browser.
        let password_grant = json!({ "clientId": "admin-cli", "enabled": false });
        let length = Strength::WithSecondFactor.length_min(policy.password_min_length);
        let first_wait_ms = attempts::first_wait_ms(policy);
        json!({
            "realm": self.firm.id.as_str(),
            "displayName": self.firm.title,
            // A suspended firm's people are disabled one by one, so that its file can be imported.
            "enabled": true,
            "registrationAllowed": false,
            // Keycloak's reset needs only the mailbox, and offers to replace the app too.
            "resetPasswordAllowed": false,
            "editUsernameAllowed": false,
            "loginWithEmailAllowed": self.allows_address_login,
            "duplicateEmailsAllowed": self.shares_addresses,
            "bruteForceProtected": true,
            "failureFactor": FREE_FAILURES,
            "waitIncrementSeconds": first_wait_ms / 1_000,
            "maxFailureWaitSeconds": first_wait_ms.max(WAIT_MS_MAX) / 1_000,
            "passwordPolicy": format!("length({length})"),
            "ssoSessionIdleTimeout": policy.token_idle_ms / 1_000,
            "ssoSessionMaxLifespan": policy.token_life_ms / 1_000,
            "authenticationFlows": browser_flow(),
            "browserFlow": BROWSER_FLOW,
            "components": user_profile(),
            "clients": Value::from_iter(applications().map(client).chain([password_grant])),
            "roles": { "client": BTreeMap::from_iter(roles) },
        })
    }
}

/// Returns the account's address, unless it is on hold.
pub(super) fn address<'a>(state: &State, account: &'a Account) -> Option<&'a str> {
    let email = account.email.as_ref()?;
    let is_held = hold::refusal(state, account, Credential::Address).is_some();
    (!is_held).then_some(email.address.as_str())
}

/// Returns the application's id in Keycloak. Under the id of one of Keycloak's own clients, a role
/// could make its holder an administrator there. No application's id has a colon.
pub(super) fn client_id(id: &ApplicationId) -> String {
    let mut reserved = KEYCLOAK_CLIENTS.iter();
    if reserved.any(|own| own.eq_ignore_ascii_case(id.as_str())) {
        format!("tidemark:{id}")
    } else {
        id.to_string()
    }
}

/// Converts an application. It is disabled, because Keycloak would admit everybody in the realm.
fn client(application: &Application) -> Value {
    let (id, own) = (client_id(&application.settings.id), application.client());
    let uris = own.map_or(&[][..], |own| &own.redirect_uris);
    let needs_pkce = own.is_none_or(|own| !own.waive_pkce);
    json!({
        "clientId": id,
        "name": application.settings.label,
        "enabled": false,
        "protocol": "openid-connect",
        "publicClient": own.is_some_and(Client::is_public),
        "redirectUris": uris,
        "standardFlowEnabled": !uris.is_empty(),
        "directAccessGrantsEnabled": false,
        "fullScopeAllowed": false,
        "attributes": { "pkce.code.challenge.method": if needs_pkce { "S256" } else { "" } },
        "protocolMappers": [{
            "name": "roles",
            "protocol": "openid-connect",
            "protocolMapper": "oidc-usermodel-client-role-mapper",
            "config": {
                "usermodel.clientRoleMapping.clientId": id,
                "claim.name": "roles",
                "jsonType.label": "String",
                "multivalued": "true",
                "id.token.claim": "true",
                "access.token.claim": "true",
                "userinfo.token.claim": "true",
                "introspection.token.claim": "true",
            },
        }],
    })
}

/// Requires an app. Keycloak's own flow accepts the password alone from whoever deletes their last one.
fn browser_flow() -> Value {
    let flow = |alias: &str, steps: [Value; 2]| {
        json!({
            "alias": alias,
            "providerId": "basic-flow",
            "topLevel": alias == BROWSER_FLOW,
            "authenticationExecutions": steps,
        })
    };
    let step = |authenticator: &str, requirement: &str, priority: u8| json!({ "authenticator": authenticator, "requirement": requirement, "priority": priority });
    let forms = "password and app forms";
    let show_forms = json!({
        "authenticatorFlow": true,
        "flowAlias": forms,
        "requirement": "ALTERNATIVE",
        "priority": 20,
    });
    let password = step("auth-username-password-form", "REQUIRED", 10);
    json!([
        flow(
            BROWSER_FLOW,
            [step("auth-cookie", "ALTERNATIVE", 10), show_forms]
        ),
        flow(forms, [password, step("auth-otp-form", "REQUIRED", 20)]),
    ])
}

/// Declares the users' fields. By default, Keycloak would demand a last name and an address at the
/// first login, and let people change both.
fn user_profile() -> Value {
    let field = |name: &str, viewers: &[&str]| json!({ "name": name, "permissions": { "view": viewers, "edit": ["admin"] } });
    let shown = ["username", "email", "firstName", "lastName"];
    let shown = shown.map(|name| field(name, &["admin", "user"]));
    let hidden = [USER_ID, CLASS, LEAVING_DATE].map(|name| field(name, &["admin"]));
    let profile = json!({ "attributes": Value::from_iter(shown.into_iter().chain(hidden)) });
    json!({
        "org.keycloak.userprofile.UserProfileProvider": [{
            "providerId": "declarative-user-profile",
            "config": { "kc.user.profile.config": [profile.to_string()] },
        }],
    })
}

/// Reports the applications' and the service's rules that no realm has.
pub(super) fn report_differences(state: &State, report: &mut Report) {
    for application in state.sso().applications() {
        report_application(application, report);
    }
    let (policy, calendar) = (state.policy(), state.calendar());
    let rules = [
        (!calendar.always_open, "the timetable's hours"),
        (
            policy.phishing_resistant_administrators,
            "a passkey or a card for administrators",
        ),
        (policy.password_history > 0, "the history of passwords"),
        (
            policy.suspend_unused_days.is_some(),
            "the suspension of unused accounts",
        ),
        (policy.access_review_days.is_some(), "access reviews"),
        (true, "a second person's approval of changes"),
        (true, "the lasting lock after many failures"),
    ];
    for (_, text) in rules.into_iter().filter(|(applies, _)| *applies) {
        report.add_general(Kind::NotEnforced, text);
    }
    let text =
        "Unicode normalisation: a password with full-width characters, for example, may fail";
    report.add_general(Kind::LeftOut, text);
}

fn report_application(application: &Application, report: &mut Report) {
    let (settings, own) = (&application.settings, application.client());
    let id = &settings.id;
    let class = format!("only {}", settings.portal.people());
    let rules = [
        (true, class.as_str()),
        (settings.require_role, "a role"),
        (settings.phishing_resistant, "a passkey or a card"),
        (settings.method.is_some(), "one login method"),
        (settings.max_login_age_s.is_some(), "a recent login"),
        (settings.confirms_logins(), "the person's confirmation"),
    ];
    for (_, rule) in rules.into_iter().filter(|(applies, _)| *applies) {
        report.add(Kind::NotEnforced, format!("a client's rule: {rule}"), id);
    }
    let text = if own.is_some() {
        "clients, until you enable them; their secrets and keys stay behind"
    } else {
        "applications without a working client, which only hold their roles"
    };
    report.add(Kind::Disabled, text, id);
    if client_id(id) != id.as_str() {
        let text = "the ids of Keycloak's own clients; these get the prefix tidemark:";
        report.add(Kind::LeftOut, text, id);
    }
}
