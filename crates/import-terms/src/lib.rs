//! Hashes the rows of an account import. Operators sign these hashes, and the server verifies them.

use std::collections::BTreeSet;

use credential::otp::app::App;
use credential::password::Verifier;
use credential::webauthn;
use domain::auth::authenticator::passkey::Passkey;
use domain::directory::account::Class;
use domain::directory::account::import::{Row, Terms, part_digest, verifiers_digest};
use domain::directory::account::login_name::LoginName;
use domain::directory::account::transfer::TransferDetails;
use domain::schedule::calendar::Day;
use domain::sso::role::Role;
use domain::sso::subject::SubjectId;
use domain::{AccountId, CardNumber, Digest, ParticipantId};
use proto::account::v1::AccountClass;
use proto::admin::v1::{AccountRow, ImportedPasskey, ParticipantRow};

/// Marks the problem of a row whose id another firm holds. The CLI has its own advice for it.
pub const IN_ANOTHER_FIRM: &str = "in another firm";

/// Returns one hash over the password hashes and app secrets of these accounts.
#[must_use]
pub fn verifiers(accounts: &[AccountRow]) -> Digest {
    verifiers_digest(accounts.iter().flat_map(|row| {
        let others = [&row.password_hash, &row.totp_secret]
            .into_iter()
            .filter(|text| !text.is_empty());
        std::iter::once(&row.card_verifier)
            .chain(others)
            .map(String::as_bytes)
    }))
}

/// Returns the hash of one part (batch of rows) of an import.
#[must_use]
pub fn part(participants: &[ParticipantRow], accounts: &[AccountRow]) -> Digest {
    let firms: Vec<(String, &str)> = participants
        .iter()
        .map(|row| {
            (
                normalise_participant_id(&row.participant_id),
                row.title.trim(),
            )
        })
        .collect();
    let people: Vec<[String; 3]> = accounts
        .iter()
        .map(|row| {
            let id = AccountId::parse(&row.user_id);
            let card = CardNumber::parse(row.card_number.trim());
            [
                id.map_or_else(|_| row.user_id.clone(), |id| id.to_string()),
                normalise_participant_id(&row.participant_id),
                card.map_or_else(|_| row.card_number.clone(), |card| card.to_string()),
            ]
        })
        .collect();
    // A malformed role is left out; the import rejects it.
    let roles_of = |row: &AccountRow| -> BTreeSet<Role> {
        let texts = row.roles.iter();
        texts.filter_map(|text| text.trim().parse().ok()).collect()
    };
    let roles: Vec<_> = accounts.iter().map(roles_of).collect();
    let transfers: Vec<_> = accounts
        .iter()
        .map(|row| ParsedTransfer::read(row).ok().flatten())
        .collect();
    let rows = accounts.iter().zip(&people).zip(&roles).zip(&transfers);
    let rows = rows.map(|(((row, normalised), roles), transfer)| {
        let [id, participant, card] = normalised;
        Row {
            id,
            participant,
            class: match row.account_class() {
                AccountClass::DelegatedAdmin => Class::DelegatedAdmin,
                AccountClass::Machine => Class::Machine,
                AccountClass::User | AccountClass::Unspecified => Class::User,
            },
            title: row.title.trim(),
            email: row.email.trim(),
            card,
            roles,
            transfer: transfer.as_ref().map(|one| &one.details),
        }
    });
    let firms = firms.iter().map(|(id, title)| (id.as_str(), *title));
    part_digest(firms, rows, &verifiers(accounts))
}

/// Normalises a participant id. A malformed id is returned unchanged; the import rejects it.
fn normalise_participant_id(id: &str) -> String {
    ParticipantId::parse(id).map_or_else(|_| id.to_owned(), |id| id.to_string())
}

/// Builds the summary of an import that operators approve: the row counts, and the hash of each
/// batch of rows.
#[must_use]
pub fn terms<'a>(
    participants: usize,
    parts: impl IntoIterator<Item = (&'a [ParticipantRow], &'a [AccountRow])>,
) -> Terms {
    let count = |rows: usize| u32::try_from(rows).unwrap_or(u32::MAX);
    let mut accounts = 0;
    let parts = parts
        .into_iter()
        .map(|(firms, people)| {
            accounts += people.len();
            part(firms, people)
        })
        .collect();
    Terms {
        participants: count(participants),
        accounts: count(accounts),
        parts,
    }
}

/// The data that a row brings from another system, before its secrets are encrypted.
pub struct ParsedTransfer {
    /// The values that are not secret.
    pub details: TransferDetails,
    /// The password's hash.
    pub verifier: Option<Verifier>,
    /// The authenticator apps, with their secrets.
    pub apps: Vec<App>,
}

impl ParsedTransfer {
    /// Returns `None` if the row has no such data. An error has its column, and quotes no value.
    pub fn read(row: &AccountRow) -> Result<Option<Self>, (&'static str, String)> {
        fn given(text: &str) -> Option<&str> {
            (!text.is_empty()).then_some(text)
        }
        let name = |column, text| {
            let name = given(text).map(|text| LoginName::parse(&typed_text::identifier(text)));
            name.transpose()
                .map_err(|error| (column, error.to_string()))
        };
        let leaves_on = given(&row.leaving_date).map(str::parse::<Day>).transpose();
        let leaves_on = leaves_on.map_err(|_| {
            (
                "leaving_date",
                "must be a date such as 2027-06-30".to_owned(),
            )
        })?;
        let subject = given(&row.sub)
            .map(|text| SubjectId::parse(text).ok_or("must be a UUID in lower case"));
        let verifier = given(&row.password_hash).map(Verifier::parse).transpose();
        let verifier = verifier.map_err(|error| ("password_hash", error.to_string()))?;
        let apps = row.totp_secret.split_terminator(';').map(App::parse);
        let apps: Result<Vec<_>, _> = apps.collect();
        let apps = apps.map_err(|error| ("totp_secret", error.to_string()))?;
        let passkeys: Option<Vec<_>> = row.passkeys.iter().map(read_passkey).collect();
        let details = TransferDetails {
            is_suspended: row.suspended,
            name: name("login_name", &row.login_name)?,
            second_name: name("second_login_name", &row.second_login_name)?,
            leaves_on,
            subject: subject
                .transpose()
                .map_err(|error| ("sub", error.to_owned()))?,
            is_email_confirmed: row.email_verified,
            has_password: verifier.is_some(),
            apps: apps.len(),
            has_app_parameters: !apps.iter().all(App::is_standard),
            passkeys: passkeys
                .ok_or_else(|| ("passkeys", "a key or an id is not usable".to_owned()))?,
        };
        Ok((details != TransferDetails::default()).then_some(Self {
            details,
            verifier,
            apps,
        }))
    }
}

fn read_passkey(key: &ImportedPasskey) -> Option<Passkey> {
    let is_usable = webauthn::is_importable(&key.credential_id, &key.public_key, &key.user_handle)
        && key.rp_id.len() <= 253
        && key.rp_id.bytes().all(|byte| byte.is_ascii_graphic());
    is_usable.then(|| Passkey {
        credential_id: key.credential_id.clone(),
        public_key: key.public_key.clone(),
        rp_id: key.rp_id.clone(),
        user_handle: key.user_handle.clone(),
        counter: key.counter,
        verifies_user: key.verifies_user,
        is_syncable: false,
        model: [0; 16],
        is_attested: false,
        attested_by: Vec::new(),
    })
}
