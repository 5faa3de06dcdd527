//! Finds the accounts that differ between two states, so that a cache can follow the state.

use super::State;
use crate::directory::account::Account;
use crate::directory::notice::NoticeHistory;
use crate::primitives::digest::SetHash;
use crate::primitives::id::AccountId;
use crate::primitives::table::Table;

/// A state's accounts, with their holds and recent notices. Taking one is O(1), but it keeps the
/// records in memory that the state replaces later.
#[derive(Debug, Clone)]
pub struct AccountsSnapshot {
    accounts: Table<Account>,
    notices: Table<NoticeHistory>,
    holds: SetHash,
}

impl AccountsSnapshot {
    /// Takes a snapshot of the state.
    #[must_use]
    pub fn new(state: &State) -> Self {
        Self {
            accounts: state.accounts.clone(),
            notices: state.outbox.history_table().clone(),
            holds: state.holds.hash().clone(),
        }
    }

    /// Returns the accounts whose record or recent notices differ in `state`, which may be older or
    /// of another line. An id may appear twice. Returns `None` if there are more than `limit`, or
    /// if the holds differ, because one hold can affect a whole firm.
    #[must_use]
    pub fn changed_in(&self, state: &State, limit: usize) -> Option<Vec<AccountId>> {
        if self.holds != *state.holds.hash() {
            return None;
        }
        let notified = self.notices.changed_keys(state.outbox.history_table());
        let changed = self.accounts.changed_keys(&state.accounts);
        let ids = changed.chain(notified.map(|(account, _)| account));
        let ids: Vec<AccountId> = ids.take(limit.saturating_add(1)).cloned().collect();
        (ids.len() <= limit).then_some(ids)
    }
}
