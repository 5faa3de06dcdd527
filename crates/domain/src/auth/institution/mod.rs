//! The institution's name, languages and applications, which are part of the policy.
//!
//! A token stores only the login option that the person chose, and its scopes are looked up here.
//! That is safe because `end_changed_logins` ends a token as soon as its option is removed or
//! grants different access.

mod validate;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::access::policy::Policy;
use crate::apply::outcome::Rejection;
use crate::audit::Event;
use crate::auth::factor::Method;
use crate::auth::portal::{LandingOption, OptionId, Portal, SINGLE_SIGN_ON_OPTIONS};
use crate::primitives::id::LoginId;
use crate::sso::access::LOGIN_SCOPE;
use crate::state::State;

/// The settings that adapt a cluster to one institution (docs/login/applications.md).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Institution {
    /// The institution's name in mails, pages and authenticator apps. If empty, no name is shown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The name in Traditional Chinese. If empty, the English name is used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name_zh_hant: String,
    /// The BCP 47 tags of the languages of mails and pages, English first.
    pub languages: Vec<String>,
    /// The applications, in the order in which the login pages list them.
    #[serde(rename = "application")]
    pub applications: Vec<Application>,
}

/// A system that people log in to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Application {
    /// The stable id.
    pub id: String,
    /// Whether the application is for users or for delegated administrators.
    #[serde(rename = "for")]
    pub audience: Audience,
    /// The permissions that the application's back ends check. Applications cannot share a
    /// permission.
    #[serde(rename = "scope")]
    pub scopes: Vec<Scope>,
    /// The ways to log in to the application.
    #[serde(rename = "option")]
    pub options: Vec<OptionDefinition>,
}

/// The class of accounts that logs in to an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Audience {
    /// The participants' users.
    Users,
    /// The participants' delegated administrators.
    Administrators,
}

/// A permission that a token can carry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    /// The stable id.
    pub id: String,
    /// The permission's name on account pages.
    pub label: String,
    /// The label in Traditional Chinese. If empty, the English label is used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub label_zh_hant: String,
}

/// A choice on the login page: a login method and the scopes that it grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OptionDefinition {
    /// The stable id.
    pub id: OptionId,
    /// The login method.
    #[serde(with = "LowercaseMethod")]
    pub method: Method,
    /// The ids of the scopes that the option grants.
    pub scopes: Vec<String>,
    /// The option's text on the login page.
    pub label: String,
    /// The label in Traditional Chinese. If empty, the English label is used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub label_zh_hant: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Method", rename_all = "lowercase")]
enum LowercaseMethod {
    Smartcard,
    Otp,
}

impl Application {
    /// Returns the portal that serves the application: the users' or the administrators'.
    #[must_use]
    pub fn portal(&self) -> Portal {
        match self.audience {
            Audience::Users => Portal::Ccms,
            Audience::Administrators => Portal::Dms,
        }
    }
}

/// A choice on the login page, together with its application.
#[derive(Debug, Clone, Copy)]
pub struct Offer<'a> {
    /// The application that the option logs in to.
    pub application: &'a Application,
    /// The option's settings.
    pub definition: &'a OptionDefinition,
}

impl Offer<'_> {
    /// Returns the option in the form that logins and tokens store.
    #[must_use]
    pub fn option(self) -> LandingOption {
        let OptionDefinition { id, method, .. } = *self.definition;
        LandingOption::new(id, self.application.portal(), method)
    }

    /// Whether the two options give the same access. Labels and the order of scopes are ignored.
    fn grants_same_as(self, other: Offer<'_>) -> bool {
        let scopes: BTreeSet<&String> = self.definition.scopes.iter().collect();
        self.option() == other.option()
            && self.application.id == other.application.id
            && scopes == other.definition.scopes.iter().collect::<BTreeSet<_>>()
    }
}

impl Institution {
    /// The languages that are not built in. They need rules version 6, and a catalogue.
    pub fn added_languages(&self) -> impl Iterator<Item = &str> {
        self.languages
            .iter()
            .map(String::as_str)
            .filter(|tag| !matches!(*tag, "en" | "zh-Hant"))
    }

    /// Returns the default settings: CCMS and DMS, in English and Traditional Chinese.
    #[must_use]
    pub fn preset() -> &'static Self {
        // A test checks that `preset.toml` parses, so the empty fallback is never used.
        static PRESET: LazyLock<Institution> =
            LazyLock::new(|| toml::from_str(include_str!("preset.toml")).unwrap_or_default());
        &PRESET
    }

    /// Describes each invalid setting. Empty if the settings may be applied.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        validate::problems(self)
    }

    /// Returns every application's login options, in the order in which they are configured.
    pub fn offers(&self) -> impl Iterator<Item = Offer<'_>> {
        self.applications.iter().flat_map(|application| {
            application.options.iter().map(move |definition| Offer {
                application,
                definition,
            })
        })
    }

    /// Returns the login option with this id.
    #[must_use]
    pub fn offer(&self, id: &str) -> Option<Offer<'_>> {
        self.offers()
            .find(|offer| offer.definition.id.as_str() == id)
    }

    /// Returns the scopes that the login option grants. Empty if the institution does not offer it.
    #[must_use]
    pub fn scopes(&self, option: LandingOption) -> &[String] {
        static LOGIN_ONLY: LazyLock<[String; 1]> = LazyLock::new(|| [LOGIN_SCOPE.to_owned()]);
        if let LandingOption::SingleSignOn { method } = option {
            let mut options = self.offers().map(Offer::option);
            let is_offered =
                options.any(|one| (one.portal(), one.method()) == (Portal::Ccms, method));
            return if is_offered { &*LOGIN_ONLY } else { &[] };
        }
        match self.offer(option.id()) {
            Some(offer) if offer.option() == option => &offer.definition.scopes,
            Some(_) | None => &[],
        }
    }

    /// Whether any application has a scope with this id.
    #[must_use]
    pub fn has_scope(&self, id: &str) -> bool {
        let mut scopes = self.applications.iter().flat_map(|known| &known.scopes);
        scopes.any(|scope| scope.id == id)
    }

    /// Returns the login options that `next` removes, or that grant different access in `next`.
    #[must_use]
    pub fn options_changed_by(&self, next: &Self) -> Vec<LandingOption> {
        let changed = self.offers().filter(|old| {
            let new = next.offer(old.definition.id.as_str());
            !new.is_some_and(|new| new.grants_same_as(*old))
        });
        changed.map(Offer::option).collect()
    }
}

/// Refuses a login if its option was removed from the policy after the server had accepted the
/// request.
pub(crate) fn check_offered(state: &State, option: LandingOption) -> Result<(), Rejection> {
    if state.policy.institution().scopes(option).is_empty() {
        let problem = format!("the login option {} no longer exists", option.id());
        return Err(Rejection::BadValues(vec![problem]));
    }
    Ok(())
}

/// Adds the chosen login option to an audit event. Built-in options are omitted, so that their
/// audit records stay the same as in earlier releases.
pub(crate) fn with_option(event: Event, option: LandingOption) -> Event {
    if matches!(
        option,
        LandingOption::Configured { .. } | LandingOption::SingleSignOn { .. }
    ) {
        return event.detail(format!("option {}", option.id()));
    }
    event
}

/// Refuses a policy that omits the cluster's institution settings. Otherwise applying an older
/// policy file would restore the built-in applications and lock everybody out.
pub(crate) fn check_not_dropped(state: &State, next: &Policy) -> Result<(), Rejection> {
    if state.policy.institution.is_some() && next.institution.is_none() {
        let problem = "the policy omits this cluster's [institution] table; start from the output \
                       of `tidemark policy show`";
        return Err(Rejection::BadValues(vec![problem.to_owned()]));
    }
    Ok(())
}

/// Ends the tokens and the unfinished logins of every option that `next` removes or changes.
pub(crate) fn end_changed_logins(state: &mut State, next: &Policy) {
    let current = state.policy.institution();
    let mut changed = current.options_changed_by(next.institution());
    // A login for a client ends with the last users' option that has its method.
    let is_gone = |option: &LandingOption| next.institution().scopes(*option).is_empty();
    changed.extend(SINGLE_SIGN_ON_OPTIONS.into_iter().filter(is_gone));
    if changed.is_empty() {
        return;
    }
    let short = &mut state.short_lived;
    short
        .tokens
        .end_where(|token| changed.contains(&token.option));
    let logins = short.logins.iter();
    let logins = logins.filter(|login| changed.contains(&login.option));
    for id in logins.map(|login| login.id).collect::<Vec<LoginId>>() {
        short.logins.remove(&id);
    }
}
