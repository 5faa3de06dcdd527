//! Keeps an import from bringing back access that was removed from the same person.
//!
//! The file may be the one of an import that a restore or a promotion dropped. Nothing shows which of
//! its credentials the removal was about, so the person loses them all, whichever comes first: the
//! import leaves them out, or the item holds them.

use std::collections::BTreeSet;

use super::{CredentialKind, named_cards, of_person, removes_credential};
use crate::audit::help_desk::{self, right};
use crate::auth::factor::Method;
use crate::auth::refused_passwords;
use crate::directory::account::suspension::{self, Suspension, SuspensionCause};
use crate::directory::account::transfer::TransferDetails;
use crate::directory::account::{Account, By, Imported};
use crate::primitives::id::AccountId;
use crate::removal::{MustRepeat, Removal, bind, ledger, legacy, remove_from};
use crate::state::State;

/// Returns the access that an import of this row leaves out or holds. The last argument describes the
/// row's credentials, because a dry run has not encrypted them.
#[must_use]
pub fn withheld(
    state: &State,
    row: &Imported,
    (has_card, details): (bool, Option<&TransferDetails>),
) -> Vec<Removal> {
    let records = || of_person(state, &row.id, &row.participant);
    let kinds: BTreeSet<_> = records().flat_map(|one| one.credentials.keys()).collect();
    let has_two_factor = details.is_some_and(TransferDetails::has_credentials);
    let has_address = row.email.is_some() && kinds.contains(&CredentialKind::Address);
    let mut found: Vec<_> = [
        (has_two_factor, CredentialKind::TwoFactor),
        (has_card, CredentialKind::Card),
        (has_address, CredentialKind::Address),
    ]
    .into_iter()
    .filter(|(is_brought, _)| *is_brought && !kinds.is_empty())
    .map(|(_, kind)| kind.removal())
    .collect();
    for one in records().flat_map(|one| &one.rights) {
        let is_absent = matches!(one, Removal::Role(role)
            if !row.roles.contains(role) && !right::is_right(state, role));
        if !is_absent && !found.contains(one) {
            found.push(one.clone());
        }
    }
    found
}

/// Returns the row without these credentials.
pub(crate) fn without(row: &Imported, withheld: &[Removal]) -> Imported {
    let mut row = row.clone();
    let is_withheld = |kind: CredentialKind| withheld.contains(&kind.removal());
    row.card.take_if(|_| is_withheld(CredentialKind::Card));
    row.email.take_if(|_| is_withheld(CredentialKind::Address));
    let transfer = row.transfer.as_mut();
    if let Some(transfer) = transfer.filter(|_| is_withheld(CredentialKind::TwoFactor)) {
        (transfer.verifier, transfer.seeds) = (None, Vec::new());
    }
    row
}

/// Takes the rights of repeated items from a new account, and refuses the reported passwords of its
/// `row`. `by` is one of the importing operators.
pub(crate) fn restrict(state: &State, account: &mut Account, row: &Imported, by: &By) {
    let (now, records) = (
        state.header.clock,
        of_person(state, &row.id, &row.participant),
    );
    let mut known = BTreeSet::new();
    for record in records {
        known.extend(record.passwords.keys().copied());
        if record.open_item(state).is_some() {
            continue;
        }
        for removal in &record.rights {
            if let Removal::Role(role) = removal {
                if right::is_right(state, role) {
                    right::withdraw(state, account, role);
                    continue;
                }
                // Taking this role away would make its holder an administrator.
                if help_desk::is_role(state, role) {
                    continue;
                }
            }
            let suspends = *removal == Removal::Suspension;
            if suspends && !account.active() {
                continue;
            }
            if remove_from(account, removal, now, by.clone()).is_some() && suspends {
                let why = Suspension::new(SuspensionCause::Repeat, now, by, "");
                suspension::record(state, account, why);
            }
        }
        if let Some((at, author)) = &record.theft {
            let author = suspension::author(author).unwrap_or_else(|| by.clone());
            let why = Suspension::new(SuspensionCause::Theft, *at, &author, "");
            suspension::record(state, account, why);
        }
    }
    let transfer = row.transfer.as_ref().filter(|one| one.details.has_password);
    for (method, verifier) in [
        (Method::Smartcard, row.card.as_ref().map(|(_, hash)| hash)),
        (Method::Otp, transfer.and_then(|one| one.verifier.as_ref())),
    ] {
        if let Some(verifier) = verifier.filter(|_| known.contains(&method)) {
            let password = account.next_password(verifier.clone(), now);
            refused_passwords::keep(account, method, password);
        }
    }
}

/// Extends the holds of unanswered items to the account that was just imported. A waiver then gives
/// those rights back. The items' audit records already name their removals.
pub(crate) fn hold_rights(state: &mut State, id: &AccountId) {
    let Some(account) = state.account(id) else {
        return;
    };
    let records = of_person(state, id, &account.participant);
    let open = records.filter_map(|one| one.open_item(state));
    for item in open.cloned().collect::<Vec<_>>() {
        let bound = bind::bind(state, &item.change);
        ledger::extend_hold(state, &item, bound);
    }
}

/// Returns the credentials that were imported after this change removed one of the same person.
pub(crate) fn brought_back(state: &State, change: &MustRepeat) -> Vec<Removal> {
    let account = bind::account(state, &change.of);
    let account = account.filter(|_| removes_credential(change) && !change.has_namesake(state));
    let Some(account) = account else {
        return Vec::new();
    };
    let removals = legacy::removals(change);
    // Before rules version 8, only an import of 2FA credentials left its time.
    let imported_at = (account.import.map(|mark| mark.at))
        .or_else(|| account.transfer.as_ref()?.credentials_at)
        .filter(|at| *at > change.at);
    let otp = account.otp.as_ref().map(|otp| otp.initiated_at);
    let card = account.card.as_ref().filter(|card| {
        let is_first = card.password.version == 1 && card.password.set_at > change.at;
        Some(card.password.set_at) == imported_at
            || (is_first && named_cards(&removals).any(|number| *number == card.number))
    });
    let is_address = |one: &Removal| matches!(one, Removal::Address(_));
    let address = account.email.as_ref().map(|email| email.since);
    let address = address.filter(|_| removals.iter().any(is_address));
    let imported = |at: Option<_>| at.filter(|_| at == imported_at);
    [
        imported(otp).map(|at| Removal::TwoFactor(Some(at))),
        card.map(|card| Removal::Card(Some(card.number.clone()))),
        imported(address).map(|at| Removal::Address(Some(at))),
    ]
    .into_iter()
    .flatten()
    .collect()
}
