//! Counts each firm's accounts by their review marks, so that a due date needs no scan.

use imbl::OrdMap;

use super::{ReviewGroup, last_review};
use crate::directory::account::Account;
use crate::primitives::id::ParticipantId;
use crate::primitives::time::UnixMs;

/// An account's place among the others of its group. The default is that of one without a mark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IndexPosition {
    pub(super) at: UnixMs,
    pub(super) is_confirmed: bool,
}

impl IndexPosition {
    /// Returns `None` for an account that nobody reviews.
    fn from_account(account: &Account) -> Option<Self> {
        (!account.deleted() && !account.participant.is_canary()).then(|| Self {
            at: account.review.as_ref().map_or(UnixMs(0), |mark| mark.at()),
            is_confirmed: last_review(account).is_some(),
        })
    }
}

/// The number of accounts at each position. It is derived from the accounts, and stays small, because
/// those of one batch share a position.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReviewIndex(OrdMap<(ParticipantId, ReviewGroup, IndexPosition), u32>);

impl ReviewIndex {
    /// Follows a change of an account's record.
    pub(crate) fn update(&mut self, former: Option<&Account>, now: &Account) {
        let had = former.and_then(IndexPosition::from_account);
        let has = IndexPosition::from_account(now);
        if had == has {
            return;
        }
        let key = |one: &Account, position| {
            let group = ReviewGroup::from_class(one.class);
            (one.participant.clone(), group, position)
        };
        if let Some((former, position)) = former.zip(had) {
            let key = key(former, position);
            match self.0.get(&key).copied() {
                Some(count) if count > 1 => self.0.insert(key, count - 1),
                Some(_) | None => self.0.remove(&key),
            };
        }
        if let Some(position) = has {
            let key = key(now, position);
            let count = self.0.get(&key).copied().unwrap_or(0);
            self.0.insert(key, count.saturating_add(1));
        }
    }

    /// Iterates over the group's positions, oldest first, each with its number of accounts.
    pub(super) fn entries<'a>(
        &'a self,
        firm: &'a ParticipantId,
        group: ReviewGroup,
    ) -> impl Iterator<Item = (IndexPosition, u32)> + use<'a> {
        self.0
            .range((firm.clone(), group, IndexPosition::default())..)
            .take_while(move |((owner, of, _), _)| owner == firm && *of == group)
            .map(|((_, _, position), count)| (*position, *count))
    }
}
