//! Hashes the rows of an account import. Operators sign these hashes, and the server verifies them.

use std::collections::BTreeSet;

use domain::directory::account::Class;
use domain::directory::account::import::{Row, Terms, part_digest, verifiers_digest};
use domain::sso::role::Role;
use domain::{AccountId, CardNumber, Digest, ParticipantId};
use proto::account::v1::AccountClass;
use proto::admin::v1::{AccountRow, ParticipantRow};

/// Returns one hash over the smartcard password hashes of these accounts.
#[must_use]
pub fn verifiers(accounts: &[AccountRow]) -> Digest {
    verifiers_digest(accounts.iter().map(|row| row.card_verifier.as_bytes()))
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
    let rows = accounts.iter().zip(&people).zip(&roles);
    let rows = rows.map(|((row, normalised), roles)| {
        let [id, participant, card] = normalised;
        Row {
            id,
            participant,
            class: match row.account_class() {
                AccountClass::DelegatedAdmin => Class::DelegatedAdmin,
                AccountClass::User | AccountClass::Unspecified => Class::User,
            },
            title: row.title.trim(),
            email: row.email.trim(),
            card,
            roles,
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
