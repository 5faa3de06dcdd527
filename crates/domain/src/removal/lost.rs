//! Keeps the changes to accounts that a supplied audit trail shows, for the help desk.
//!
//! After a restore, no node has the dropped records. They come from an operator's files, and are
//! kept in the state so that every node has them. They only explain failures, and decide nothing.

use serde::{Deserialize, Serialize};

use super::BATCH_MAX;
use crate::audit::Row;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, SessionId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of stored changes.
pub const CHANGES_MAX: usize = 100_000;
/// A change is kept for this long after it was made, which is as far as the help desk reads.
pub const KEPT_MS: u64 = 100 * 24 * 3_600_000;
/// A genuine record is far smaller. With this limit, a batch fits a log entry.
const ROW_BYTES_MAX: usize = 8 * 1024;
const BATCH_BYTES: usize = 256 * 1024;

/// One dropped change to an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostChange {
    account: AccountId,
    history: SessionId,
    row: Row,
}

impl Record for LostChange {
    /// A trail may fork, so a record's number alone is not unique.
    type Key = (AccountId, SessionId, u64, UnixMs);
    const TABLE: &'static str = "lost change";
    fn key(&self) -> Self::Key {
        let (account, history) = (self.account.clone(), self.history.clone());
        (account, history, self.row.sequence, self.row.at)
    }
}

impl Expires for LostChange {
    fn expires(&self) -> UnixMs {
        self.row.at.plus(KEPT_MS)
    }
}

impl LostChange {
    fn new(history: &SessionId, row: &Row) -> Option<Self> {
        Some(Self {
            account: row.account.clone()?,
            history: history.clone(),
            row: row.clone(),
        })
    }
}

/// The changes in some audit files, or a batch of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostChanges {
    /// Their records, each from [`essentials`].
    pub rows: Vec<Row>,
    /// Whether the files have no further change.
    pub is_complete: bool,
}

impl LostChanges {
    /// Splits the changes that `state` lacks into commands that each fit a log entry.
    #[must_use]
    pub fn commands(mut self, state: &State, history: &SessionId) -> Vec<crate::Command> {
        if !state.rules().keeps_lost_changes() {
            return Vec::new();
        }
        let now = state.header.clock;
        self.rows.retain(|row| {
            LostChange::new(history, row).is_some_and(|change| {
                now < change.expires() && state.lost.get(&change.key(), now).is_none()
            })
        });
        let (mut batches, mut batch, mut bytes) = (Vec::new(), Self::default(), 0);
        for row in self.rows {
            if batch.rows.len() == BATCH_MAX || bytes >= BATCH_BYTES {
                batches.push(std::mem::take(&mut batch));
                bytes = 0;
            }
            bytes += encoding::encode(&row).len();
            batch.rows.push(row);
        }
        batch.is_complete = self.is_complete;
        if !batch.rows.is_empty() || (batch.is_complete && !is_complete(state, history)) {
            batches.push(batch);
        }
        let command = |batch| {
            crate::Command::Removal(super::Command::Record {
                history: history.clone(),
                items: Vec::new(),
                coverage: None,
                changes: Some(Box::new(batch)),
            })
        };
        batches.into_iter().map(command).collect()
    }

    /// Stores them, up to the limit.
    pub(super) fn store(&self, state: &mut State, history: &SessionId) {
        for change in self
            .rows
            .iter()
            .filter_map(|row| LostChange::new(history, row))
        {
            if state.lost.len() >= CHANGES_MAX && state.lost.get(&change.key(), UnixMs(0)).is_none()
            {
                state.dropped.change(history, |one| one.has_changes = false);
                return;
            }
            state.lost.set(change);
        }
        if self.is_complete {
            state.dropped.change(history, |one| one.has_changes = true);
        }
    }
}

/// Returns the part of a record that is kept, if it is a change to an account.
#[must_use]
pub fn essentials(row: &Row) -> Option<Row> {
    let kept = (row.is_change() && row.account.is_some()).then(|| Row {
        approval: None,
        approved: None,
        address: None,
        ..row.clone()
    });
    kept.filter(|row| encoding::encode(row).len() <= ROW_BYTES_MAX)
}

/// Whether the state has every change of the files that were supplied for this history.
#[must_use]
pub fn is_complete(state: &State, history: &SessionId) -> bool {
    let found = state.dropped.get(history);
    found.is_some_and(|one| one.has_changes)
}

/// Iterates over a history's changes, to one account or to all.
pub fn changes<'a>(
    state: &'a State,
    history: &'a SessionId,
    account: Option<&'a AccountId>,
) -> impl Iterator<Item = &'a Row> {
    let first = account.map(|id| (id.clone(), history.clone(), 0, UnixMs(0)));
    let own = first.map(|key| state.lost.iter_from(&key));
    let own = own.into_iter().flatten();
    let all = account.is_none().then(|| state.lost.iter());
    own.take_while(move |one| Some(&one.account) == account)
        .chain(all.into_iter().flatten())
        .filter(move |one| one.history == *history)
        .map(|one| &one.row)
}
