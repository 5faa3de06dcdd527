//! Passkeys (WebAuthn credentials), their settings, and the rules for enrolling one.
//!
//! The server verifies the signatures. `apply` checks everything that depends on the state.

use serde::{Deserialize, Serialize};

use super::AuthenticatorId;
use super::allow_list::AllowList;
use crate::access::policy::Policy;
use crate::apply::outcome::Rejection;
use crate::auth::factor::Factor;
use crate::directory::account::{Account, Class};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of origins, anchors, models or former RP IDs in the settings.
const LIST_MAX: usize = 64;
const ANCHOR_BYTES_MAX: usize = 4096;

/// A stored passkey. None of it is secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passkey {
    /// The id that the device chose.
    #[serde(with = "serde_bytes")]
    pub credential_id: Vec<u8>,
    /// The public key, as a COSE key.
    #[serde(with = "serde_bytes")]
    pub public_key: Vec<u8>,
    /// The relying party id for which it was created.
    pub rp_id: String,
    /// Its own user handle. A shared one would let a new passkey overwrite an older one on a device.
    /// An imported passkey keeps the handle that it had.
    #[serde(with = "serde_bytes")]
    pub user_handle: Vec<u8>,
    /// The last signature counter.
    pub counter: u32,
    /// Whether it may be used without the password, when the device verifies the user.
    pub verifies_user: bool,
    /// Whether the device reported at enrolment that the key can be copied to other devices.
    pub is_syncable: bool,
    /// The model's AAGUID. It can be trusted only if `is_attested`.
    #[serde(with = "serde_bytes")]
    pub model: [u8; 16],
    /// Whether its attestation chained to one of the policy's anchors.
    pub is_attested: bool,
    /// The ids of those anchors. Empty below rules version 6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attested_by: Vec<Digest>,
}

/// Returns the key of the index of passkeys.
pub(crate) fn index_key(credential_id: &[u8]) -> Digest {
    Digest::of("tidemark passkey", &[credential_id])
}

/// A passkey's valid signature over a challenge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assertion {
    /// The passkey that signed.
    pub authenticator: AuthenticatorId,
    /// Its signature counter.
    pub counter: u32,
    /// Whether the device verified the user, for example by PIN or fingerprint.
    pub user_verified: bool,
}

impl Assertion {
    /// Whether this signature of `passkey` also takes the place of the password.
    pub(crate) fn suffices(self, passkey: &Passkey) -> bool {
        self.user_verified && passkey.verifies_user
    }
}

/// A challenge that has been used for a login without a password. Unused ones are not stored: every
/// login page needs one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedChallenge {
    /// The challenge's random part.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 16],
    /// When the challenge expires.
    pub ends_at: UnixMs,
}

impl Record for UsedChallenge {
    type Key = [u8; 16];
    const TABLE: &'static str = "used challenge";
    fn key(&self) -> [u8; 16] {
        self.nonce
    }
}

impl Expires for UsedChallenge {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// The policy's `[passkeys]` table. Without it, there are no passkeys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PasskeySettings {
    /// The domain for which passkeys are created. Every portal must be at or below it.
    pub rp_id: String,
    /// The exact origins of the portals, including those for shadow drills.
    pub origins: Vec<String>,
    /// Earlier RP IDs, whose passkeys keep working at origins below them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_rp_ids: Vec<String>,
    /// Certificates in PEM. If there are any, a new passkey needs `packed` attestation under one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attestation_anchors: Vec<String>,
    /// The AAGUIDs of the permitted models. If empty, every model under the anchors is permitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<String>,
    /// Whether enrolled passkeys are refused too, unless the anchors and models permit them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforce_allow_list: bool,
}

/// Whether the text is a DNS name in lower case. Browsers accept no IP address as an RP ID.
fn is_domain(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_plain);
    let last = text.rsplit('.').next().unwrap_or_default();
    text.len() <= 253
        && text.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
        && (text.contains('.') || text == "localhost")
}

/// Returns the origin's host, if the origin is written exactly as a browser reports it.
fn host_of(origin: &str) -> Option<&str> {
    let (scheme, authority) = origin.split_once("://")?;
    let (host, port) = match authority.split_once(':') {
        Some((host, port)) => (host, Some(port)),
        None => (authority, None),
    };
    let default_port = match scheme {
        "https" => 443,
        "http" if is_within(host, "localhost") => 80,
        _ => return None,
    };
    let is_port = |text: &str| {
        let number = text.parse::<u16>();
        number.is_ok_and(|number| number != default_port && number.to_string() == text)
    };
    (is_domain(host) && port.is_none_or(is_port)).then_some(host)
}

fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Parses an AAGUID, written as a UUID.
pub(super) fn parse_model(text: &str) -> Option<[u8; 16]> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.contains('+');
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok();
    number.filter(|_| is_uuid).map(u128::to_be_bytes)
}

impl PasskeySettings {
    /// Iterates over the current RP ID, then the former ones.
    pub fn rp_ids(&self) -> impl Iterator<Item = &str> {
        let former = self.former_rp_ids.iter().map(String::as_str);
        std::iter::once(self.rp_id.as_str()).chain(former)
    }

    /// Whether a page at this origin may use passkeys of this RP ID.
    #[must_use]
    pub fn allows(&self, origin: &str, rp_id: &str) -> bool {
        self.origins.iter().any(|known| known == origin)
            && self.rp_ids().any(|known| known == rp_id)
            && host_of(origin).is_some_and(|host| is_within(host, rp_id))
    }

    /// Describes each invalid setting. The server also checks that the anchors are certificates.
    #[must_use]
    pub fn problems(&self) -> Vec<&'static str> {
        let hosts = || self.origins.iter().map(|origin| host_of(origin));
        let is_covered = |host: &str| self.rp_ids().any(|rp_id| is_within(host, rp_id));
        let anchors = &self.attestation_anchors;
        let lists = [&self.origins, &self.former_rp_ids, anchors, &self.models];
        let checks = [
            (
                self.rp_ids().all(is_domain),
                "passkeys.rp_id and former_rp_ids must be domains in lower case, such as \
                 example.com: no scheme, port or IP address",
            ),
            (
                hosts().all(|host| host.is_some()),
                "passkeys.origins must be like https://login.example.com: in lower case, without \
                 a path, a final slash or port 443; http works only for localhost",
            ),
            (
                hosts().flatten().all(is_covered),
                "the host of each of passkeys.origins must be rp_id, or below it",
            ),
            (
                hosts().any(|host| host.is_none_or(|host| is_within(host, &self.rp_id))),
                "passkeys.origins must list the portal's origin, at or below rp_id",
            ),
            (
                lists.iter().all(|list| list.len() <= LIST_MAX)
                    && anchors.iter().all(|pem| pem.len() <= ANCHOR_BYTES_MAX),
                "each list in [passkeys] has at most 64 entries, and an anchor 4096 bytes",
            ),
            (
                self.models.iter().all(|one| parse_model(one).is_some()),
                "passkeys.models must be AAGUIDs, such as 01020304-0506-0708-0102-030405060708",
            ),
            (
                self.models.is_empty() || !anchors.is_empty(),
                "passkeys.models needs attestation_anchors: any device can claim any model",
            ),
            (
                !self.enforce_allow_list || !anchors.is_empty(),
                "passkeys.enforce_allow_list needs attestation_anchors",
            ),
        ];
        let failed = checks.into_iter().filter(|(holds, _)| !holds);
        failed.map(|(_, problem)| problem).collect()
    }
}

/// Refuses a policy under which the current passkeys would stop working by accident.
pub(crate) fn check_rp_id_kept(state: &State, next: &Policy) -> Result<(), Rejection> {
    let Some(current) = &state.policy.passkeys else {
        return Ok(());
    };
    let is_kept = |next: &PasskeySettings| next.rp_ids().any(|rp_id| rp_id == current.rp_id);
    if state.by_passkey.is_empty() || next.passkeys.as_deref().is_some_and(is_kept) {
        return Ok(());
    }
    let problem = format!(
        "people have passkeys for {}; keep the [passkeys] table, with that domain in rp_id or in \
         former_rp_ids",
        current.rp_id
    );
    Err(Rejection::BadValues(vec![problem]))
}

/// Whether the policy refuses this proof from the account, because it can be phished.
pub(crate) fn is_too_weak(policy: &Policy, class: Class, factor: Factor) -> bool {
    policy.phishing_resistant_administrators
        && class == Class::DelegatedAdmin
        && !factor.resists_phishing()
}

/// Refuses an app or the mailbox as the authenticator of a set-up or a recovery, if the person could
/// not log in afterwards.
pub(crate) fn check_codes_usable(state: &State, account: &Account) -> Result<(), Rejection> {
    match account.card.is_none() && is_too_weak(&state.policy, account.class, Factor::Code) {
        true => Err(Rejection::PhishingResistantRequired),
        false => Ok(()),
    }
}

/// Whether the policy, or an application that is open to the account, requires a passkey or a card.
/// A code is then not enough to add a passkey.
#[must_use]
pub fn is_required(state: &State, account: &Account) -> bool {
    let mut all = state.sso.applications().map(|known| &known.settings);
    is_too_weak(&state.policy, account.class, Factor::Code)
        || all.any(|settings| settings.phishing_resistant && settings.is_open_to(account))
}

/// Checks that passkeys can be enrolled on this line, and returns their settings.
///
/// # Errors
/// `PasskeysOff`, or `PasskeyOnBranch`: the device would keep a key that rollover discards.
pub fn check_enrolment(state: &State) -> Result<&PasskeySettings, Rejection> {
    let settings = state.policy.passkeys.as_deref();
    let settings = settings.ok_or(Rejection::PasskeysOff)?;
    match state.header.line {
        LineId::Main => Ok(settings),
        LineId::Branch { .. } => Err(Rejection::PasskeyOnBranch),
    }
}

/// Checks that the account may start to enrol a passkey. `is_endorsed` is whether the person has
/// presented a passkey, a card or an administrator's half of an activation code.
pub(crate) fn check_may_enrol(
    state: &State,
    account: &Account,
    is_endorsed: bool,
) -> Result<(), Rejection> {
    check_enrolment(state)?;
    match is_endorsed || !is_required(state, account) {
        true => Ok(()),
        false => Err(Rejection::PasskeyNeedsSecondHalf),
    }
}

/// Checks a new passkey against the settings and the existing passkeys.
pub(super) fn check_new(state: &State, passkey: &Passkey) -> Result<(), Rejection> {
    let settings = check_enrolment(state)?;
    if passkey.rp_id != settings.rp_id {
        return Err(Rejection::ProcedureEnded);
    }
    if state.account_of_passkey(&passkey.credential_id).is_some() {
        return Err(Rejection::AuthenticatorExists);
    }
    match AllowList::from_policy(&state.policy).is_none_or(|list| list.admits(passkey)) {
        true => Ok(()),
        false => Err(Rejection::PasskeyNotAllowed),
    }
}

/// The result of the server's check of an administrator's half of an activation code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondHalf {
    /// The value of `Activation::serial` when the server checked it.
    pub serial: u32,
    /// Whether the entered value matches.
    pub matched: bool,
}

impl SecondHalf {
    /// Whether the half is right. A right one is used up, and a wrong one counts as a failed try.
    pub(crate) fn spend(self, state: &mut State, account: &Account, now: UnixMs) -> bool {
        let Some(mut activation) = state.activation(&account.id, now).cloned() else {
            return false;
        };
        let is_right =
            self.matched && self.serial == activation.serial && activation.issued(now).is_some();
        if is_right {
            activation.issued = None;
        } else {
            activation.tries = activation.tries.saturating_add(1);
        }
        state.short_lived.activations.set(activation);
        is_right
    }
}
