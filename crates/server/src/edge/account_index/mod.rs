//! Keeps sorted, searchable lists of the accounts of the firms that administrators are looking at.
//!
//! The index is a cache on this node, so it costs `apply` nothing. Each read first applies the
//! differences between the state that the index last saw and the reader's state. The result is
//! therefore exact, also after a change of line.

mod roster;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use domain::state::AccountsSnapshot;
use domain::{ParticipantId, State};
use tokio::sync::Mutex;

pub(crate) use roster::{AccountSummary, Roster, Search};

use crate::convert::status::Refusal;

const FIRMS_MAX: usize = 64;
/// With more changed accounts than this, building a list again is cheaper than updating it.
const CHANGES_MAX: usize = 4_096;
/// An index that is not read for this long is dropped, because its snapshot keeps replaced
/// accounts in memory.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// The account lists of one node.
#[derive(Default)]
pub(crate) struct AccountIndex(Arc<Mutex<Rosters>>);

impl AccountIndex {
    /// Calls `read` with the firm's accounts as they are in `state`.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        state: &Arc<State>,
        firm: &ParticipantId,
        read: impl FnOnce(&Roster) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let mut rosters = Arc::clone(&self.0).lock_owned().await;
        if rosters.snapshot.is_none() {
            tokio::spawn(clear_when_idle(Arc::downgrade(&self.0)));
        }
        let (state, firm) = (Arc::clone(state), firm.clone());
        // Building a large firm's list would hold up the other calls on this thread.
        let task = tokio::task::spawn_blocking(move || rosters.read(&state, &firm, read));
        task.await.map_err(Refusal::internal)
    }
}

async fn clear_when_idle(rosters: Weak<Mutex<Rosters>>) {
    loop {
        tokio::time::sleep(IDLE_MAX).await;
        let Some(rosters) = rosters.upgrade() else {
            return;
        };
        let mut rosters = rosters.lock().await;
        if !std::mem::take(&mut rosters.was_read) {
            *rosters = Rosters::default();
            return;
        }
    }
}

#[derive(Default)]
struct Rosters {
    /// The accounts that `firms` reflects.
    snapshot: Option<AccountsSnapshot>,
    /// The most recently read firm comes first.
    firms: VecDeque<(ParticipantId, Roster)>,
    was_read: bool,
}

impl Rosters {
    fn read<T>(
        &mut self,
        state: &State,
        firm: &ParticipantId,
        read: impl FnOnce(&Roster) -> T,
    ) -> T {
        self.follow(state);
        let known = self.firms.iter().position(|(id, _)| id == firm);
        let known = known.and_then(|position| self.firms.remove(position));
        let entry = known.unwrap_or_else(|| (firm.clone(), Roster::build(state, firm)));
        let result = read(&entry.1);
        self.firms.push_front(entry);
        self.firms.truncate(FIRMS_MAX);
        self.was_read = true;
        result
    }

    fn follow(&mut self, state: &State) {
        let former = self.snapshot.replace(AccountsSnapshot::new(state));
        let Some(changed) = former.and_then(|former| former.changed_in(state, CHANGES_MAX)) else {
            return self.firms.clear();
        };
        for id in &changed {
            // On another line, the id may be unknown or belong to another firm.
            let account = state.account(id);
            for (firm, roster) in &mut self.firms {
                roster.remove(id);
                if let Some(account) = account.filter(|account| account.participant == *firm) {
                    roster.insert(state, account);
                }
            }
        }
    }
}
