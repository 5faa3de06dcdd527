//! The state of a multi-step flow, kept in an encrypted cookie.
//!
//! Each flow has its own cookie and URL, so tabs do not disturb each other. All steps of a flow
//! share the URL, so the back button shows the current step instead of a stale form. The
//! destination after a login can exceed a cookie, so it stays in the URL.

use std::mem::discriminant;

use askama::Template;
use axum::response::Response;
use proto::auth::v1::{AuthenticatorEnrolment, CardChallenge};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::card_detour;
use crate::i18n::UserTexts;
use crate::keys::random_id;
use crate::web::{Area, Failure, Reply, Visit, Width, format, unix_seconds};

const COOKIE_PREFIX: &str = "flow-";
/// The longest login name.
const USER_ID_CHARS_MAX: usize = 128;
/// As long as an activation code is valid by default. The cluster ends most steps sooner.
const LIFETIME_SECONDS: i64 = 30 * 60;
/// Proxies limit the `Cookie` header, by default to 8 KiB in nginx.
const FLOWS_MAX: usize = 4;
const OTHER_FLOWS_BYTES_MAX: usize = 3000;

/// Returns a user id or login name for the pages before a login. They show it in the case in which it
/// was typed, because its stored form would reveal that the account exists (S23).
pub(super) fn as_typed(typed: &str) -> String {
    let name = typed_text::identifier(typed);
    name.chars().take(USER_ID_CHARS_MAX).collect()
}

#[derive(Serialize, Deserialize)]
pub(super) struct Flow {
    pub(super) id: String,
    pub(super) area: Area,
    /// Where the person starts again, without the destination.
    restart: String,
    /// Where a login ends; empty if that is the area's start page.
    #[serde(skip)]
    pub(super) destination: String,
    pub(super) step: FlowStage,
    /// The number of codes and proofs that the cluster has rejected at this stage.
    pub(super) rejections: u8,
    saved: i64,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum FlowStage {
    Login(PendingLogin),
    Activation(PendingActivation),
    Enrol(PendingEnrolment),
    StepUp(PendingStepUp),
    ChooseChannel { step_up_id: String },
    Authorise(PendingChange),
    ShowCodes(NewCodes),
    ProveReset(PendingProof),
    ResetPassword(PendingReset),
}

impl FlowStage {
    /// When the stage expires, if the cluster then rejects a right code like a wrong one.
    pub(super) fn expires_ms(&self) -> Option<u64> {
        match self {
            Self::Login(pending) => Some(pending.expires_ms),
            Self::Activation(pending) => pending.expires_ms,
            Self::ProveReset(pending) => pending.expires_ms,
            Self::Enrol(_)
            | Self::StepUp(_)
            | Self::ChooseChannel { .. }
            | Self::Authorise(_)
            | Self::ShowCodes(_)
            | Self::ResetPassword(_) => None,
        }
    }
}

/// Waits for the second factor.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingLogin {
    pub(super) login_id: String,
    /// When the cluster ends the login, in milliseconds since 1970.
    pub(super) expires_ms: u64,
    pub(super) user_id: String,
    /// Set for a smartcard login.
    pub(super) card_url: Option<String>,
    /// The browser's options, if a passkey is offered.
    pub(super) passkey: Option<Value>,
}

/// Waits for the activation code, the choice of a channel and the second proof, in that order.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingActivation {
    pub(super) user_id: String,
    pub(super) card_url: Option<String>,
    /// When the mailed code expires, in milliseconds since 1970.
    pub(super) expires_ms: Option<u64>,
    /// Set once the cluster has accepted the mailed code.
    pub(super) accepted: Option<AcceptedCode>,
}

/// Waits for the mailed code and the app or card of a person who has forgotten their password.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingProof {
    pub(super) user_id: String,
    pub(super) card_url: Option<String>,
    /// When the mailed code expires, in milliseconds since 1970.
    pub(super) expires_ms: Option<u64>,
    /// Whether the cluster has already refused an app's code as too weak.
    pub(super) refuses_code: bool,
    /// The mailed code as typed, while the browser visits the card listener.
    pub(super) code: String,
}

/// Waits for that person's new password.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingReset {
    pub(super) user_id: String,
    pub(super) token: String,
}

/// A right activation code, and what the cluster says that its account needs.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AcceptedCode {
    pub(super) code: String,
    pub(super) proof: ProofKind,
    /// The channel that the person chose, or that the account keeps.
    pub(super) channel: Option<i32>,
    /// Whether a password is not enough to set up a passkey.
    pub(super) passkey_required: bool,
}

/// The proof that a person needs besides the mailed code.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ProofKind {
    Card,
    SecondHalf,
    CurrentPassword,
}

/// The factors being set up.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SetupGoal {
    Both,
    Password,
    Channel,
}

/// Waits for the new password, if one is needed, and then for the proof of the authenticator.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingEnrolment {
    pub(super) id: String,
    pub(super) kind: EnrolmentKind,
    pub(super) user_id: String,
    pub(super) authenticator: Option<AuthenticatorKey>,
    pub(super) by_mail: bool,
    /// When the cluster ends a set-up, in seconds since 1970.
    pub(super) deadline: Option<i64>,
    /// The cluster sets the password and the channel in one call, and an app's code is too
    /// short-lived to be asked for first. So the password waits here, encrypted like the app's key.
    pub(super) password: Option<String>,
    /// The browser's options for the new passkey or, if only the password is set, for an existing one.
    pub(super) passkey: Option<Value>,
    /// In a recovery, or a compromised password's reset, the authenticators that may be kept.
    pub(super) existing: Vec<ExistingAuthenticator>,
    /// Whether it replaces an authenticator that the person has reported as lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaces_lost: bool,
}

/// An authenticator that is removed unless it is kept. Short keys let ten fit in the cookie.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ExistingAuthenticator {
    #[serde(rename = "i")]
    pub(super) id: String,
    #[serde(rename = "c")]
    pub(super) channel: i32,
    #[serde(rename = "n")]
    pub(super) name: String,
    /// In seconds since 1970.
    #[serde(rename = "a")]
    pub(super) added: i64,
    #[serde(rename = "k", default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_kept: bool,
}

impl PendingEnrolment {
    /// Whether the current step shows `existing`. A reset does so beside the new password, because
    /// its last step has two forms.
    pub(super) fn asks_to_keep(&self) -> bool {
        let is_recovery = matches!(self.kind, EnrolmentKind::Recovery { .. });
        !self.existing.is_empty() && (is_recovery || self.needs_password())
    }

    pub(super) fn creates_passkey(&self) -> bool {
        self.passkey.is_some() && self.kind != EnrolmentKind::Setup(SetupGoal::Password)
    }

    pub(super) fn needs_password(&self) -> bool {
        let sets_password = matches!(
            self.kind,
            EnrolmentKind::Setup(SetupGoal::Both | SetupGoal::Password)
        );
        sets_password && self.password.is_none()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum EnrolmentKind {
    Setup(SetupGoal),
    Replacement,
    Addition,
    Recovery { codes_left: u32 },
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AuthenticatorKey {
    pub(super) uri: String,
    pub(super) base32: String,
}

impl From<AuthenticatorEnrolment> for AuthenticatorKey {
    fn from(enrolment: AuthenticatorEnrolment) -> Self {
        Self {
            uri: enrolment.otpauth_uri,
            base32: enrolment.secret_base32,
        }
    }
}

/// Waits for a card, a code or a passkey.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingStepUp {
    pub(super) step_up_id: String,
    pub(super) card_url: Option<String>,
    /// The browser's options, if a passkey is offered.
    pub(super) passkey: Option<Value>,
    pub(super) refuses_code: bool,
    pub(super) operation: Operation,
}

/// Waits for the password after a step-up.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingChange {
    pub(super) change: AuthenticatorChange,
    /// Whether an administrator's half of an activation code is needed too.
    pub(super) needs_half: bool,
}

/// A change to one's own authenticators that needs a step-up.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum AuthenticatorChange {
    Add {
        channel: i32,
        /// Whether a step-up with a code also needs an administrator's half.
        is_guarded: bool,
    },
    Remove {
        id: String,
    },
    CreateRecoveryCodes,
}

/// New recovery codes, until the person confirms that they are saved.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NewCodes {
    pub(super) codes: Vec<String>,
    pub(super) user_id: String,
    pub(super) after_setup: bool,
    /// The text for the page that follows.
    pub(super) notice: String,
}

/// What a step-up is for. Names are resource names.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Operation {
    ReplaceChannel,
    ConfirmEmail,
    Authenticators(AuthenticatorChange),
    Approve { request: String, account: String },
    ApproveBatch(crate::batch::Shown),
    IssueCode { account: String },
    IssueCodes { user_ids: Vec<String> },
}

#[derive(Template)]
#[template(path = "user/card.html")]
struct CardPage<'a> {
    t: &'a UserTexts,
    purpose: &'a str,
    url: String,
    restart: &'a str,
    /// Set at a login's second step.
    setup: Option<String>,
}

impl Flow {
    /// Starts a flow and redirects to it. The oldest flows make room.
    pub(super) fn start(v: &Visit, restart: String, step: FlowStage) -> Reply {
        let mut others: Vec<_> = cookie_names(v)
            .map(|name| (v.load::<Self>(name).map(|flow| flow.saved), name))
            .collect();
        others.sort_unstable();
        let mut bytes = 0;
        for (count, (_, name)) in (1..).zip(others.into_iter().rev()) {
            bytes += v.jar().get(name).map_or(0, str::len);
            if count >= FLOWS_MAX || bytes > OTHER_FLOWS_BYTES_MAX {
                v.jar().remove(name);
            }
        }
        let flow = Self {
            id: random_id().ok_or(Failure::Internal("the random source failed"))?,
            area: v.area(),
            restart,
            destination: v.destination(),
            step,
            rejections: 0,
            saved: unix_seconds(),
        };
        flow.save(v)
    }

    pub(super) fn load(v: &Visit, id: &str) -> Option<Self> {
        let mut flow: Self = v.load(&format!("{COOKIE_PREFIX}{id}"))?;
        flow.destination = v.destination();
        (unix_seconds().saturating_sub(flow.saved) <= LIFETIME_SECONDS).then_some(flow)
    }

    /// Iterates over the flows that hold unconfirmed recovery codes of the person with an accepted name.
    pub(super) fn with_codes_of(
        v: &Visit,
        is_own: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = Self> {
        cookie_names(v)
            .filter_map(|name| Self::load(v, name.strip_prefix(COOKIE_PREFIX)?))
            .filter(
                move |flow| matches!(&flow.step, FlowStage::ShowCodes(new) if is_own(&new.user_id)),
            )
    }

    /// Loads a flow for a browser that returns from the card listener.
    pub(super) fn load_after_card(v: &Visit, id: &str) -> Option<Self> {
        let mut flow = Self::load(v, id)?;
        flow.destination = card_detour::load(v, id);
        Some(flow)
    }

    /// Moves to another step and redirects to it.
    pub(super) fn advance(&self, v: &Visit, step: FlowStage) -> Reply {
        if let FlowStage::ShowCodes(new) = &step {
            // The new codes have voided any earlier ones.
            let login = v.login_cookie().filter(|own| own.has_name(&new.user_id));
            let is_own = |name: &str| {
                name.to_uppercase() == new.user_id.to_uppercase()
                    || login.is_some_and(|own| own.has_name(name))
            };
            Self::with_codes_of(v, is_own).for_each(|earlier| earlier.finish(v));
        }
        let is_same_stage = discriminant(&step) == discriminant(&self.step);
        self.save_step(v, step, if is_same_stage { self.rejections } else { 0 })
    }

    /// Like `advance`, with this number of rejections.
    pub(super) fn save_step(&self, v: &Visit, step: FlowStage, rejections: u8) -> Reply {
        let flow = Self {
            id: self.id.clone(),
            area: self.area,
            restart: self.restart.clone(),
            destination: self.destination.clone(),
            step,
            rejections,
            saved: unix_seconds(),
        };
        flow.save(v)
    }

    fn save(&self, v: &Visit) -> Reply {
        v.store(&self.cookie(), self, Some(LIFETIME_SECONDS))?;
        Ok(v.redirect(&self.url()))
    }

    pub(super) fn finish(&self, v: &Visit) {
        v.jar().remove(&self.cookie());
        card_detour::remove(v, &self.id);
    }

    /// Ends the flow, and explains why on the page where it began.
    pub(super) fn abort(&self, v: &Visit, failure: &Failure, text: Option<&str>) -> Response {
        self.finish(v);
        v.failed(&self.restart_url(), failure, text)
    }

    /// Forgets all flows, so that the next person at this browser sees no authenticator key.
    pub(super) fn finish_all(v: &Visit) {
        cookie_names(v).for_each(|name| v.jar().remove(name));
        card_detour::remove_all(v);
    }

    pub(super) fn url(&self) -> String {
        let path = format!("{}/continue/{}", self.area.base(), self.id);
        format::url(&path, &[("next", &self.destination)])
    }

    pub(super) fn restart_url(&self) -> String {
        format::url(&self.restart, &[("next", &self.destination)])
    }

    /// Returns the URL of another entry page for a login, with its option, user id and destination.
    pub(super) fn sibling_url(&self, page: &str, login: &PendingLogin) -> String {
        let query = self.restart.split_once('?').unwrap_or_default().1;
        let mut pairs = url::form_urlencoded::parse(query.as_bytes());
        let option = pairs.find(|(key, _)| key == "option").unwrap_or_default().1;
        let parameters = [
            ("option", &*option),
            ("user", &login.user_id),
            ("next", &self.destination),
        ];
        format::url(&format!("{}/{page}", self.area.base()), &parameters)
    }

    fn cookie(&self) -> String {
        format!("{COOKIE_PREFIX}{}", self.id)
    }

    /// Shows the link to the node's card listener.
    pub(super) async fn show_card(&self, v: &Visit, card_url: &str, purpose: &str) -> Reply {
        let t = UserTexts::get(v.language());
        card_detour::save(v, &self.id, &self.destination, LIFETIME_SECONDS)?;
        let setup = if let FlowStage::Login(login) = &self.step {
            (!v.is_for_drills()).then(|| self.sibling_url("setup", login))
        } else {
            None
        };
        let page = CardPage {
            setup,
            t,
            purpose,
            url: format!("{card_url}&problems=return&state={}", self.id),
            restart: &self.restart_url(),
        };
        v.page(t.card_title, Width::Narrow, &page).await
    }
}

fn cookie_names(v: &Visit) -> impl Iterator<Item = &str> {
    v.jar()
        .names()
        .filter(|name| name.starts_with(COOKIE_PREFIX))
}

/// Returns the card listener's URL, if the node offers one.
pub(super) fn card_url(challenge: Option<CardChallenge>) -> Option<String> {
    Some(challenge?.browser_url).filter(|url| url.starts_with("https://"))
}

/// Returns the card listener's URL for a person who has no other way to continue.
pub(super) fn required_card_url(
    v: &Visit,
    challenge: Option<CardChallenge>,
) -> Result<String, Failure> {
    card_url(challenge).ok_or(Failure::Invalid(
        UserTexts::get(v.language()).card_not_offered,
    ))
}
