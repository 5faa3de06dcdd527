//! Registered applications. Two operators register or change one, and one can retire its client.
//!
//! If the id is that of an institution's application, the rules apply to its scopes. Any other
//! application must have a client.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::client::{Authentication, Client};
use super::exception::{ClientException, OldSecret};
use super::role::DECLARED_MAX;
use super::{access, client_login, subject};
use crate::access::approval::{self, Act};
use crate::access::registration::{Retired, check_line_retires, validate_reason};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::auth::factor::Method;
use crate::auth::portal::Portal;
use crate::directory::account::{Account, By, TITLE_BYTES_MAX, review};
use crate::primitives::digest::Digest;
use crate::primitives::id::{ApplicationId, OperatorId, ParticipantId, RoleName};
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::removal::ledger::Baseline;
use crate::removal::{AccessTarget, ApplicationRule, Removal};
use crate::schedule::session;
use crate::state::State;
use crate::topology::cluster::may_set;

/// Maximum number of registered applications.
pub const APPLICATIONS_MAX: usize = 256;
/// Maximum number of participants that one application names.
pub const PARTICIPANTS_MAX: usize = 2_000;
/// The lowest limit on a login's age, in seconds. A person could not work with less.
pub const LOGIN_AGE_S_MIN: u32 = 60;

/// The settings that operators approve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The application's id, which is also its client's `client_id`.
    pub id: ApplicationId,
    /// The name that people see.
    pub label: String,
    /// Whether the application is for users or for delegated administrators. It never changes.
    pub portal: Portal,
    /// The roles that the application declares.
    pub roles: BTreeSet<RoleName>,
    /// Whether it admits only people who hold one of its roles.
    pub require_role: bool,
    /// The participants that may use it. If empty, all may.
    pub participants: BTreeSet<ParticipantId>,
    /// Whether every login at the portal gets the scopes of this institution's application.
    pub single_sign_on: bool,
    /// The only login method that it accepts, if any.
    pub method: Option<Method>,
    /// Whether it accepts only logins with a passkey or a card.
    #[serde(default)]
    pub phishing_resistant: bool,
    /// The greatest age of a login that it accepts, in seconds.
    pub max_login_age_s: Option<u32>,
    /// Its OpenID Connect client, if any.
    pub client: Option<Client>,
}

/// A registered application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    /// The approved settings.
    pub settings: Settings,
    /// The hash of the client's secret, if it has one.
    pub secret: Option<Digest>,
    /// When the settings took effect.
    pub since: UnixMs,
    /// The operators who approved them.
    pub approvers: Vec<OperatorId>,
    /// Set if the client is retired.
    pub retired: Option<Retired>,
    /// Whether a must-repeat item holds the client or its secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The secret that was replaced with an overlap, even if that is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_secret: Option<OldSecret>,
    /// Whether operators have admitted the client to this branch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_admitted: bool,
}

impl Record for Application {
    type Key = ApplicationId;
    const TABLE: &'static str = "application";
    fn key(&self) -> ApplicationId {
        self.settings.id.clone()
    }
}

impl Application {
    /// Returns the client, unless there is none, or it is retired or on hold.
    #[must_use]
    pub fn client(&self) -> Option<&Client> {
        let client = self.settings.client.as_ref();
        client.filter(|_| self.retired.is_none() && !self.is_held)
    }

    /// Whether a local program could pose as its client unnoticed, now or once a hold has ended.
    #[must_use]
    pub fn lacks_confirmation(&self) -> bool {
        let client = self.settings.client.as_ref();
        self.retired.is_none() && client.is_some_and(Client::lacks_confirmation)
    }

    /// Returns the replaced secret, until its overlap is over.
    #[must_use]
    pub fn overlap(&self, now: UnixMs) -> Option<OldSecret> {
        self.old_secret.filter(|old| now < old.ends_at)
    }

    /// Whether this is the hash of the client's secret, or of a replaced one that still works.
    #[must_use]
    pub fn accepts_secret(&self, hash: Digest, now: UnixMs) -> bool {
        self.secret == Some(hash)
            || self
                .overlap(now)
                .is_some_and(|old| old.hash == hash && !old.is_held)
    }
}

pub(super) fn joined(items: &BTreeSet<impl ToString>) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    items.join(" ")
}

impl Settings {
    /// Returns the operation that registers these settings.
    #[must_use]
    pub fn act(&self, new_secret: bool, overlap_s: Option<u32>) -> Act {
        let settings = Box::new(self.clone());
        match overlap_s.filter(|_| new_secret) {
            Some(seconds) => Act::Client(ClientException::Overlap(settings, seconds)),
            None => Act::Application(settings, new_secret),
        }
    }

    /// Whether its client has a setting that needs rules version 6 or later.
    #[must_use]
    pub fn has_options(&self) -> bool {
        self.client
            .iter()
            .any(|client| !client.options.is_default())
    }

    /// Whether people confirm its client's logins, which needs rules version 7.
    #[must_use]
    pub fn confirms_logins(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.options.confirms_logins)
    }

    /// Whether machines get tokens for it, which needs rules version 8.
    #[must_use]
    pub fn accepts_machines(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.options.accepts_machines)
    }

    /// Returns the arguments that operators sign, without `new_secret`.
    #[must_use]
    pub fn arguments(&self) -> Vec<(&'static str, String)> {
        let audience = match self.portal {
            Portal::Ccms => "users",
            Portal::Dms => "administrators",
        };
        let method = self.method.map_or("any", |method| match method {
            Method::Otp => "otp",
            Method::Smartcard => "smartcard",
        });
        let age = self.max_login_age_s.map(|age| format!("{age} s"));
        let mut arguments = vec![
            ("application", self.id.to_string()),
            ("label", self.label.clone()),
            ("for", audience.to_owned()),
            ("roles", joined(&self.roles)),
            ("require role", self.require_role.to_string()),
            ("only participants", joined(&self.participants)),
            ("single sign-on", self.single_sign_on.to_string()),
            ("method", method.to_owned()),
            ("max login age", age.unwrap_or_default()),
        ];
        arguments.extend(
            self.phishing_resistant
                .then(|| ("phishing resistant", "true".to_owned())),
        );
        arguments.extend(self.client.iter().flat_map(Client::arguments));
        arguments
    }

    /// Whether registering these settings stores a new secret, which the caller must then be given.
    #[must_use]
    pub fn takes_secret(&self, state: &State, new_secret: bool) -> bool {
        let known = state.sso.application(&self.id);
        self.has_secret() && (new_secret || known.is_none_or(|known| known.secret.is_none()))
    }

    /// Whether its client authenticates with a secret.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        let client = self.client.as_ref();
        client.is_some_and(|client| client.authentication == Authentication::Secret)
    }

    /// Describes each invalid setting. Empty if the settings may be registered.
    #[must_use]
    pub fn problems(&self, state: &State) -> Vec<String> {
        let id = &self.id;
        let mut problems: Vec<_> = self.client.iter().flat_map(Client::problems).collect();
        problems.extend(
            self.client
                .iter()
                .flat_map(|client| client.options.problems(state, self)),
        );
        let mut refuse = |is_wrong: bool, problem: String| {
            problems.extend(is_wrong.then_some(problem));
        };
        refuse(
            !(1..=TITLE_BYTES_MAX).contains(&self.label.len())
                || self.label.chars().any(char::is_control),
            format!("a label has 1 to {TITLE_BYTES_MAX} bytes, on one line"),
        );
        refuse(
            id.as_str() == crate::audit::help_desk::APPLICATION
                && state.rules().has_help_desk()
                && state.sso.application(id).is_none(),
            format!("the id {id} is reserved for the service's own roles"),
        );
        refuse(
            self.roles.len() > DECLARED_MAX,
            format!("an application has at most {DECLARED_MAX} roles"),
        );
        refuse(
            self.require_role && self.roles.is_empty(),
            "an application that requires a role must declare one".to_owned(),
        );
        refuse(
            self.max_login_age_s
                .is_some_and(|age| age < LOGIN_AGE_S_MIN),
            format!("the maximum age of a login is at least {LOGIN_AGE_S_MIN} seconds"),
        );
        refuse(
            self.participants.len() > PARTICIPANTS_MAX,
            format!("an application names at most {PARTICIPANTS_MAX} participants"),
        );
        let is_unknown = |firm: &&ParticipantId| state.participant(firm).is_none();
        for firm in self.participants.iter().filter(is_unknown).take(10) {
            refuse(true, format!("there is no participant {firm}"));
        }
        let mut listed = state.policy.institution().applications.iter();
        match listed.find(|listed| listed.id == id.as_str()) {
            // The administrators' RPCs accept every login at their portal.
            Some(listed) if listed.portal() == Portal::Dms => refuse(
                true,
                format!("{id} is the administrators' console, which takes no settings"),
            ),
            Some(_) => refuse(self.portal != Portal::Ccms, format!("{id} is for users")),
            None => {
                // Deduplication records store this text, so earlier rules keep theirs.
                let or_api = if state.rules().has_api_applications() {
                    " or --api"
                } else {
                    ""
                };
                refuse(
                    self.client.is_none(),
                    format!(
                        "the institution has no application {id}, so it needs a redirect URI{or_api}"
                    ),
                );
                refuse(
                    self.single_sign_on && self.client.is_some(),
                    format!("{id} has no scopes to share: a client always has single sign-on"),
                );
            }
        }
        if let Some(known) = state.sso.application(id) {
            refuse(
                known.settings.portal != self.portal,
                format!("{id} cannot move between users and administrators; use another id"),
            );
            refuse(
                known.settings.client.is_some() && self.client.is_none(),
                format!("{id} has a client, which can be retired but not removed"),
            );
        }
        problems
    }
}

/// The key under which the approvals of an application's settings wait.
#[must_use]
pub fn pending_key(id: &ApplicationId) -> String {
    format!("register application {id}")
}

pub(super) fn register(
    state: &mut State,
    context: &Context<'_>,
    (settings, new_secret, overlap_s): (&Settings, bool, Option<u32>),
    secret: Digest,
    reason: &str,
) -> Result<Effect, Rejection> {
    may_set(state, context)?;
    validate_reason(reason)?;
    let mut problems = settings.problems(state);
    if new_secret && !settings.has_secret() {
        problems.push(format!("{} has no secret to replace", settings.id));
    }
    if overlap_s.is_some() && !new_secret {
        problems.push("an overlap needs a new secret".to_owned());
    }
    if !problems.is_empty() {
        return Err(Rejection::BadValues(problems));
    }
    let known = state.sso.application(&settings.id).cloned();
    match &known {
        Some(known) if known.settings == *settings && known.retired.is_none() && !new_secret => {
            return Err(Rejection::AlreadySo);
        }
        None if state.sso.applications.len() >= APPLICATIONS_MAX => return Err(Rejection::TooMany),
        Some(_) | None => {}
    }
    let old_secret = match overlap_s {
        Some(seconds) => Some(OldSecret::keep(known.as_ref(), seconds, context.now)?),
        None if new_secret || !settings.has_secret() => None,
        None => known.as_ref().and_then(|known| known.overlap(context.now)),
    };
    let act = settings.act(new_secret, overlap_s);
    let counted = approval::Target::Named(pending_key(&settings.id), act).record(state, context)?;
    let detail = format!("application {}: {reason}", settings.id);
    let approved = Answer::Approved {
        have: counted.have,
        need: counted.need,
    };
    let mut effect = Effect::done(
        approved,
        Event::new(Kind::ActApproved).detail(detail).reason(reason),
    );
    if counted.have < counted.need {
        return Ok(effect);
    }
    let secret = match settings.takes_secret(state, new_secret) {
        true => {
            effect = effect.with_secret();
            Some(secret)
        }
        false => known.and_then(|known| known.secret),
    };
    state.sso.applications.set(Application {
        settings: settings.clone(),
        secret: secret.filter(|_| settings.has_secret()),
        since: context.now,
        approvers: counted.by.keys().cloned().collect(),
        retired: None,
        is_held: false,
        old_secret,
        is_admitted: false,
    });
    enforce(state, settings);
    let arguments = settings.arguments().into_iter();
    let arguments = arguments.filter(|(_, value)| !value.is_empty() && value != "false");
    let mut detail: Vec<_> = arguments
        .map(|(name, value)| format!("{name} {value:.200}"))
        .collect();
    detail.extend(effect.holds_secret.then(|| "new secret".to_owned()));
    detail.extend(overlap_s.map(|seconds| format!("overlap {seconds} s")));
    let event = Event::new(Kind::ApplicationRegistered)
        .detail(detail.join("; "))
        .reason(reason);
    effect.events.push(event.approved(counted.act));
    Ok(effect)
}

/// Ends the roles and the logins that newly stored settings no longer allow.
fn enforce(state: &mut State, settings: &Settings) {
    subject::pin_first_cluster(state);
    client_login::limit_idle_time(state, &settings.id);
    let changed = remove_undeclared_roles(state, settings);
    let issuer = settings.client.as_ref().map(|client| &client.issuer);
    client_login::end_where(state, |state, login| {
        let is_lost = changed.contains(&login.account)
            || Some(&login.issuer) != issuer
            || !access::still_admits(state, login);
        login.client == settings.id && is_lost
    });
}

/// Stores the settings that result from an application's holds.
pub(crate) fn put_settings(state: &mut State, settings: Settings) {
    let known = state.sso.application(&settings.id).cloned();
    let known = known.unwrap_or_else(|| Application {
        settings: settings.clone(),
        secret: None,
        since: state.header.clock,
        approvers: Vec::new(),
        retired: None,
        is_held: false,
        old_secret: None,
        is_admitted: false,
    });
    state.sso.applications.set(Application {
        settings: settings.clone(),
        ..known
    });
    enforce(state, &settings);
}

/// Turns the confirmation on for every native client, when a line reaches rules version 9. The state
/// does not show whether a client is older than the setting, or operators turned it off.
pub(crate) fn confirm_native_clients(state: &mut State) -> Vec<Event> {
    let rule = Removal::Application(ApplicationRule::RequireConfirmation);
    let live = state.sso.applications().filter(|one| one.retired.is_none());
    let mut events = Vec::new();
    for mut known in live.cloned().collect::<Vec<_>>() {
        let id = known.settings.id.clone();
        // A waiver returns to the settings from before a hold, which may be the only native ones.
        let of = AccessTarget::Application(id.clone());
        let baseline = state.hold(&of).and_then(|hold| hold.baseline.as_ref());
        let was_unconfirmed = matches!(baseline, Some(Baseline::Application(settings))
            if settings.client.iter().any(Client::lacks_confirmation));
        if !known.lacks_confirmation() && !was_unconfirmed {
            continue;
        }
        state.holds.change(&of, |hold| {
            hold.baseline.iter_mut().for_each(|all| all.tighten(&rule));
        });
        if let Some(client) = &mut known.settings.client {
            client.options.confirms_logins = true;
        }
        state.sso.applications.set(known);
        let event = Event::new(Kind::ConfirmationTurnedOn).detail(id.as_str());
        events.push(event.facts(Facts::Client { id }));
    }
    events
}

/// Changes the application, and ends its logins if the client no longer works. Returns their number.
pub(crate) fn restrict(
    state: &mut State,
    id: &ApplicationId,
    change: impl FnOnce(&mut Application),
) -> u32 {
    let Some(mut known) = state.sso.application(id).cloned() else {
        return 0;
    };
    change(&mut known);
    known.old_secret = known.secret.and(known.old_secret);
    let is_stopped = known.client().is_none();
    // Before the change, because only a working client is notified of logouts.
    let count = client_login::end_where(state, |_, login| is_stopped && login.client == *id);
    state.sso.applications.set(known);
    count
}

/// Retires the client, and returns the number of logins that this ended.
pub(crate) fn put_retired(state: &mut State, id: &ApplicationId, retired: Retired) -> u32 {
    // An approval from before the retirement must not help to undo it.
    state.pending.remove(&pending_key(id));
    restrict(state, id, |known| {
        (known.secret, known.retired) = (None, Some(retired))
    })
}

/// Removes the roles that the application no longer declares, so that declaring one again gives
/// nobody access. Returns the accounts that held one.
fn remove_undeclared_roles(
    state: &mut State,
    settings: &Settings,
) -> BTreeSet<crate::primitives::id::AccountId> {
    let is_kept = |role: &super::role::Role| {
        role.application != settings.id || settings.roles.contains(&role.name)
    };
    let holders = state
        .accounts()
        .filter(|one| !one.roles.iter().all(is_kept));
    let holders: Vec<Account> = holders.cloned().collect();
    let ids = holders.iter().map(|account| account.id.clone()).collect();
    for mut account in holders {
        account.roles.retain(is_kept);
        state.put_account(account);
    }
    ids
}

/// Retires a client, and destroys its secret. A paused main line and a branch accept this too.
pub(super) fn retire(
    state: &mut State,
    context: &Context<'_>,
    id: &ApplicationId,
    reason: &str,
) -> Result<Effect, Rejection> {
    let by = session::operator(context)?.clone();
    check_line_retires(state)?;
    validate_reason(reason)?;
    let known = state.sso.application(id);
    let known = known.filter(|known| known.settings.client.is_some());
    if known.ok_or(Rejection::NoSuchApplication)?.retired.is_some() {
        return Err(Rejection::AlreadySo);
    }
    let retired = Retired {
        at: context.now,
        by: by.clone(),
        reason: reason.to_owned(),
    };
    let count = put_retired(state, id, retired);
    let event = Event::new(Kind::ClientRetired)
        .detail(format!("{id}: {reason}"))
        .reason(reason);
    let effect = Effect::done(Answer::TokensEnded { count }, event);
    Ok(review::add_for_review(
        state,
        context,
        &By::Operator(by),
        effect,
    ))
}
