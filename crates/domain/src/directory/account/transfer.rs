//! The identity and the credentials that an imported account brings from another system.
//!
//! It needs rules version 6, or 7 where a field states that.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::login_name::{self, LoginName};
use super::{Account, By, Status, leaving};
use crate::auth::authenticator::allow_list::AllowList;
use crate::auth::authenticator::passkey::{self, Passkey};
use crate::auth::authenticator::{
    AUTHENTICATORS_MAX, Authenticator, AuthenticatorId, Inventory, Label,
};
use crate::auth::factor::{Channel, Ciphertext, Otp, Reset};
use crate::primitives::digest::Digest;
use crate::primitives::id::AccountId;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::sso::subject::{self, SubjectId};
use crate::state::State;

/// The part of a transfer that is not secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferDetails {
    /// Whether the account starts suspended.
    pub is_suspended: bool,
    /// The login name.
    pub name: Option<LoginName>,
    /// The id by which applications already know the person.
    pub subject: Option<SubjectId>,
    /// Whether the other system verified the e-mail address.
    pub is_email_confirmed: bool,
    /// Whether the person has a password.
    pub has_password: bool,
    /// The number of authenticator apps.
    pub apps: usize,
    /// The passkeys.
    pub passkeys: Vec<Passkey>,
    /// The second login name. It needs rules version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_name: Option<LoginName>,
    /// The last day with access. It needs rules version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves_on: Option<Day>,
    /// Whether an app uses another hash than SHA-1, or eight digits. The parameters are encrypted
    /// with its secret, and operators approve them with it. It needs rules version 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_app_parameters: bool,
}

impl TransferDetails {
    /// Whether there is a password or an authenticator.
    #[must_use]
    pub fn has_credentials(&self) -> bool {
        self.has_password || self.apps > 0 || !self.passkeys.is_empty()
    }

    /// Hashes the details for the operators' approval, as `import_service.proto` describes.
    pub(super) fn digest(&self) -> Digest {
        let mut values: Vec<Vec<u8>> = vec![
            self.name.as_ref().map_or("", LoginName::as_str).into(),
            self.subject
                .map(|id| id.to_string())
                .unwrap_or_default()
                .into(),
            [
                self.is_suspended,
                self.is_email_confirmed,
                self.has_password,
            ]
            .map(u8::from)
            .into(),
            self.apps.to_string().into(),
        ];
        for key in &self.passkeys {
            values.extend([
                key.credential_id.clone(),
                key.public_key.clone(),
                key.rp_id.clone().into(),
                key.user_handle.clone(),
                key.counter.to_string().into(),
                vec![key.verifies_user.into()],
            ]);
        }
        // A row without either keeps its earlier digest. Two values cannot pass for a passkey's six.
        if self.second_name.is_some() || self.leaves_on.is_some() {
            let name = self.second_name.as_ref().map_or("", LoginName::as_str);
            let day = self.leaves_on.map(|day| day.to_string());
            values.extend([name.into(), day.unwrap_or_default().into()]);
        }
        let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
        Digest::of("tidemark import transfer", &values)
    }
}

/// Everything that one account brings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The part that is not secret.
    pub details: TransferDetails,
    /// The encrypted password hash, if there are credentials. Without a password, nothing matches it.
    pub verifier: Option<Ciphertext>,
    /// The apps' encrypted secrets.
    pub seeds: Vec<Ciphertext>,
}

/// The lasting record of a transfer in its account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferRecord {
    /// The login name, until the account is deleted.
    pub name: Option<LoginName>,
    /// The name's digest, which reserves it for ever.
    pub name_digest: Option<Digest>,
    /// When credentials were imported, which the importers could therefore know.
    pub credentials_at: Option<UnixMs>,
    /// Whether only one factor was imported, and the person has not set up the other.
    pub lacks_factor: bool,
    /// The second login name, until the account is deleted. It needs rules version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_name: Option<LoginName>,
    /// The second name's digest, which reserves it for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_digest: Option<Digest>,
}

/// Iterates over the digests of the account's login names, even if it is deleted.
pub(crate) fn name_digests(account: &Account) -> impl Iterator<Item = Digest> {
    let records = account.transfer.iter();
    records.flat_map(|one| one.name_digest.into_iter().chain(one.second_digest))
}

impl Transfer {
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Ciphertext> {
        self.verifier.iter().chain(&self.seeds)
    }

    /// Completes a new account. A missing factor counts as reset, so the other proves the person.
    pub(super) fn apply_to(&self, state: &mut State, account: &mut Account, now: UnixMs, by: &By) {
        let details = &self.details;
        account.subject = details.subject;
        leaving::set(state, account, details.leaves_on, by);
        if details.is_suspended || leaving::has_left(state, account) {
            account.status = Status::Suspended {
                at: now,
                by: by.clone(),
            };
        }
        if let Some(verifier) = &self.verifier {
            let mut otp = Otp {
                password: account.next_password(verifier.clone(), now),
                channel: Channel::Email,
                failures: 0,
                initiated_at: now,
                changed_at: now,
                reset: (!details.has_password).then_some(Reset::Password),
                spent_steps: None,
                inventory: Inventory::default(),
            };
            otp.edit(|all| *all = self.authenticators(now));
            if !otp.has_authenticator() {
                otp.reset_channel();
            }
            account.otp = Some(Box::new(otp));
        }
        let is_complete = account.set_up().is_none();
        if let Some(email) = &mut account.email {
            email.confirmed = details.is_email_confirmed;
            email.unproved = !is_complete;
        }
        let digest = |name: &LoginName| login_name::digest(name.as_str());
        account.transfer = Some(Box::new(TransferRecord {
            name: details.name.clone(),
            name_digest: details.name.as_ref().map(digest),
            second_name: details.second_name.clone(),
            second_digest: details.second_name.as_ref().map(digest),
            credentials_at: account.otp.is_some().then_some(now),
            lacks_factor: account.otp.is_some() && !is_complete,
        }));
    }

    fn authenticators(&self, now: UnixMs) -> Vec<Authenticator> {
        let apps = self
            .seeds
            .iter()
            .cloned()
            .map(|seed| Channel::Authenticator { seed, last_step: 0 });
        let passkeys = self
            .details
            .passkeys
            .iter()
            .cloned()
            .map(Box::new)
            .map(Channel::Passkey);
        // Later authenticators take their ids from the time, so these are never used again.
        let numbered = apps.chain(passkeys).zip(1..);
        let labelled = numbered.map(|(channel, id)| Authenticator {
            label: Label {
                id: AuthenticatorId(id),
                name: String::new(),
                created_at: now,
                last_used: None,
            },
            channel,
        });
        labelled.collect()
    }
}

/// Iterates over the account's imported passkeys. Only they have such low ids.
pub fn passkeys(account: &Account) -> impl Iterator<Item = &Passkey> {
    let otp = account.otp.iter().filter(|_| account.transfer.is_some());
    otp.flat_map(|otp| otp.passkeys())
        .filter_map(|(id, key)| (id.0 <= AUTHENTICATORS_MAX as u64).then_some(key))
}

/// Whether any account still has an imported passkey.
#[must_use]
pub fn has_passkeys(state: &State) -> bool {
    state.imported_passkeys > 0
}

/// Checks the rows of one log entry against the state and each other.
#[derive(Default)]
pub struct TransferCheck {
    ids: BTreeSet<Digest>,
    names: BTreeSet<Digest>,
    subjects: BTreeSet<SubjectId>,
    passkeys: BTreeSet<Digest>,
}

impl TransferCheck {
    /// Reserves a login name. Returns false if it is, or ever was, a name or a user id.
    fn reserve(&mut self, state: &State, name: &LoginName) -> bool {
        let key = login_name::digest(name.as_str());
        login_name::find(state, name.as_str()).is_none()
            && !self.ids.contains(&key)
            && self.names.insert(key)
    }

    /// Returns the next row's conflicts, each with its column. Call it for rows without details too.
    pub fn conflicts(
        &mut self,
        state: &State,
        (id, has_card): (&AccountId, bool),
        details: Option<&TransferDetails>,
    ) -> Vec<(&'static str, String)> {
        let mut found = Vec::new();
        let mut add = |column, text: &str| found.push((column, format!("{id}: {text}")));
        let own = login_name::digest(id.as_str());
        self.ids.insert(own);
        if state.by_name.get(&own).is_some_and(|owner| owner != id) || self.names.contains(&own) {
            add("user_id", "the id is or was another account's login name");
        }
        if state.policy.credential_import_closed
            && (has_card || details.is_some_and(TransferDetails::has_credentials))
        {
            add(
                "credentials",
                "the import of credentials is closed for good; import the account without them",
            );
        }
        let Some(details) = details else {
            return found;
        };
        if let Some(name) = &details.name
            && login_name::digest(name.as_str()) != own
            && !self.reserve(state, name)
        {
            add("login_name", "the login name is or was in use");
        }
        if let Some(name) = &details.second_name
            && !self.reserve(state, name)
        {
            let text = "the second login name is or was in use";
            add("second_login_name", text);
        }
        if let Some(day) = details.leaves_on
            && leaving::end_of(state, day).is_none()
        {
            add("leaving_date", "the leaving date is out of range");
        }
        if details
            .subject
            .is_some_and(|sub| subject::is_taken(state, sub) || !self.subjects.insert(sub))
        {
            add("sub", "the sub is or was in use");
        }
        if details.apps.saturating_add(details.passkeys.len()) > AUTHENTICATORS_MAX {
            add(
                "credentials",
                &format!("an account has at most {AUTHENTICATORS_MAX} authenticators"),
            );
        }
        for key in &details.passkeys {
            let index = passkey::index_key(&key.credential_id);
            if state.by_passkey.contains_key(&index) || !self.passkeys.insert(index) {
                add("passkeys", "a passkey is registered already");
            }
            let mut rp_ids = state.policy.passkeys.iter().flat_map(|all| all.rp_ids());
            if !rp_ids.any(|known| known == key.rp_id) {
                add(
                    "passkeys",
                    &format!(
                        "the policy's [passkeys] table needs {} in rp_id or former_rp_ids",
                        key.rp_id
                    ),
                );
            } else if key.is_attested || AllowList::from_policy(&state.policy).is_some() {
                add(
                    "passkeys",
                    "an imported passkey has no attestation, which the policy requires",
                );
            }
        }
        found
    }
}
