//! Compares an audit trail with a state. The two are written by different code, so a fault in one
//! shows as a difference. Audit records are added one at a time, to keep memory use low.

use std::collections::BTreeSet;

use super::statement::{ChangedAccounts, Discards, Initiations, LISTED_MAX};
use crate::audit::{Kind, Row, Verdict};
use crate::auth::factor::{Card, Otp, Password};
use crate::directory::account::{Account, Email};
use crate::primitives::id::AccountId;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Checks that every initiation in the main line's audit trail is in its state (I3).
#[derive(Debug, Default)]
pub struct InitiationCheck {
    since: Option<UnixMs>,
    initiated: BTreeSet<AccountId>,
}

impl InitiationCheck {
    /// Adds the next audit record.
    pub fn add(&mut self, row: &Row) {
        self.since.get_or_insert(row.at);
        let (Some(account), Verdict::Done) = (&row.account, &row.verdict) else {
            return;
        };
        // Resetting one factor revokes both if the other is already reset.
        let may_revoke = matches!(
            row.kind,
            Kind::OtpRevoked | Kind::AccountDeleted | Kind::PasswordReset | Kind::ChannelReset
        );
        if row.kind == Kind::Initiated {
            self.initiated.insert(account.clone());
        } else if may_revoke {
            self.initiated.remove(account);
        }
    }

    /// Compares with the state that follows the last record added.
    #[must_use]
    pub fn finish(self, state: &State) -> Initiations {
        let mut result = Initiations {
            since: self.since.unwrap_or_default(),
            ..Initiations::default()
        };
        for id in self.initiated {
            let account = state.account(&id);
            // Deleting a participant leaves no record for each of its accounts.
            if account.is_some_and(|account| state.is_deleted(account)) {
                continue;
            }
            let found = account.is_some_and(|account| account.otp.is_some());
            result.audited += 1;
            result.found += u64::from(found);
            if !found && result.lost.len() < LISTED_MAX {
                result.lost.push(id.to_string());
            }
        }
        result
    }
}

/// Checks that a branch's discard list names every change on the branch (I5).
#[derive(Debug, Default)]
pub struct DiscardCheck {
    audited: u64,
    listed_accounts: BTreeSet<AccountId>,
    /// An import's record does not name the accounts that it creates.
    lists_import: bool,
}

impl DiscardCheck {
    /// Adds the next audit record of the branch.
    pub fn add(&mut self, row: &Row) {
        // Do not use `Row::is_change` here: it builds the list that this check verifies.
        let changes = row.kind.changes_account() || row.repeat.is_some();
        self.audited += u64::from(changes && row.verdict == Verdict::Done);
        if row.is_change() {
            self.listed_accounts.extend(row.account.clone());
            self.lists_import |= row.kind == Kind::AccountsImported;
        }
    }

    /// Compares the trail with the discard list's length, and with the branch's states if given.
    #[must_use]
    pub fn finish(self, listed: u64, states: Option<(&State, &State)>) -> Discards {
        Discards {
            listed,
            audited: self.audited,
            accounts: states.map(|(genesis, closed)| self.compare(genesis, closed)),
        }
    }

    fn compare(&self, genesis: &State, closed: &State) -> ChangedAccounts {
        let mut result = ChangedAccounts::default();
        for account in closed.accounts() {
            let before = genesis.account(&account.id);
            if before.is_some_and(|before| stable_fields(before) == stable_fields(account)) {
                continue;
            }
            result.changed += 1;
            let is_imported = before.is_none() && self.lists_import;
            if is_imported || self.listed_accounts.contains(&account.id) {
                result.listed += 1;
            } else if result.unlisted.len() < LISTED_MAX {
                result.unlisted.push(account.id.to_string());
            }
        }
        result
    }
}

/// Returns the parts of an account that only a listed change may alter. A login can alter the
/// others: failure counters, the last code used, and a rehashed verifier.
fn stable_fields(account: &Account) -> impl PartialEq + '_ {
    let Account {
        id: _, // Both accounts were looked up by it.
        participant,
        class,
        title,
        email,
        status,
        card,
        otp,
        attempts: _,      // A login changes it.
        passwords_set: _, // Reflected in the passwords' versions.
        last_login: _,    // A login changes it.
        taken_at: _,      // Only the time of another change.
        methods,
    } = account;
    let email = email.as_ref().map(|email| {
        let Email {
            address,
            since: _,      // Changes with the address.
            codes_from: _, // Changes with the address.
            changed_by: _, // Changes with the address.
            unproved: _,   // Changes with an initiation.
        } = email;
        address
    });
    let card = card
        .as_deref()
        .map(|Card { number, password }| (number, password_version(password)));
    let otp = otp.as_deref().map(|otp| {
        let Otp {
            password,
            channel: _,  // A login changes its last step; a replacement sets `changed_at`.
            failures: _, // A login changes it.
            initiated_at: _, // Set with `changed_at`.
            changed_at,
            reset,
            spent_steps: _, // Only guards against the reuse of codes.
        } = otp;
        (password_version(password), changed_at, reset)
    });
    (participant, class, title, status, methods, email, card, otp)
}

fn password_version(password: &Password) -> u64 {
    let Password {
        verifier: _, // A login can rehash it.
        version,
        set_at: _, // Changes with the version.
    } = password;
    *version
}
