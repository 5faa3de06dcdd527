//! Queries on the state that combine several records, and the upkeep of participants.

use super::{Digests, State, Undigested};
use crate::access::keys::{Key, Place, Purpose, Stage, values_by};
use crate::directory::account::review::Review;
use crate::directory::account::{Account, By, Status};
use crate::directory::notice::REMINDERS_ROOM;
use crate::directory::participant::Participant;
use crate::line::LineId;
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::table::Expires as _;
use crate::schedule::clock_repair::TOLERANCE_MS;
use crate::schedule::session::Plan;
use crate::schedule::session::Whose;
use crate::topology::centre::Centres;
use crate::topology::cluster::Centre;
use crate::topology::promotion::Certificate;
use crate::{CentreName, NodeId, Rejection, SessionId, UnixMs};

/// Most accounts of deleted firms that one entry erases.
pub const ERASED_AN_ENTRY: usize = 64;

impl State {
    /// The digests of the state.
    #[must_use]
    pub fn digests(&self) -> Digests {
        self.undigested().digests()
    }

    /// What its digests are counted from.
    #[must_use]
    pub fn undigested(&self) -> Undigested {
        Undigested::from_state(self)
    }

    /// The keys, by id.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// The key with this id.
    #[must_use]
    pub fn key(&self, id: u32) -> Option<&Key> {
        self.keys.get(&id)
    }

    /// The key of this purpose that is in use; none in a cluster founded without a record of keys.
    #[must_use]
    pub fn key_in_use(&self, purpose: Purpose) -> Option<&Key> {
        self.keys
            .iter()
            .find(|key| key.purpose == purpose && key.stage == Stage::InUse)
    }

    /// Every node that must prove an announced key: all of both centres.
    #[must_use]
    pub fn key_holders(&self) -> Vec<NodeId> {
        let centres = self.centres().into_iter();
        centres
            .flat_map(|centres| centres.all())
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
            .collect()
    }

    /// How many sealed values of this line's state the key made.
    #[must_use]
    pub fn values_sealed_by(&self, key: u32) -> u64 {
        values_by(self, |by| by == key)
            .count()
            .try_into()
            .unwrap_or(u64::MAX)
    }

    /// The values that another key than this one sealed.
    pub fn to_reseal(
        &self,
        key: u32,
    ) -> impl Iterator<Item = (Place, &crate::auth::factor::Sealed)> + '_ {
        values_by(self, move |by| by != key)
    }

    /// The session whose branch stands: one that was opened without the primary and is not rolled
    /// over yet, else the one that fences this line. A centre runs one branch at a time: what the
    /// primary opened before it heard of an order waits for that.
    #[must_use]
    pub fn standing_branch(&self) -> Option<&SessionId> {
        let unplanned = self.unplanned().next().map(|plan| &plan.session.id);
        unplanned.or(self.header.fence.as_ref())
    }

    /// The plans that were opened without the primary and are not rolled over yet.
    pub fn unplanned(&self) -> impl Iterator<Item = &Plan> {
        self.plans().filter(|plan| plan.is_unplanned_and_stands())
    }

    /// The centres; none before the cluster is founded.
    #[must_use]
    pub fn centres(&self) -> Option<&Centres> {
        self.centres.as_deref()
    }

    /// The primary centre; none before the cluster is founded.
    #[must_use]
    pub fn primary(&self) -> Option<&Centre> {
        self.centres().map(|centres| &centres.primary)
    }

    /// The nodes of the centre of this name; none where there is no such centre.
    pub fn nodes_of(&self, centre: &CentreName) -> impl Iterator<Item = NodeId> + '_ {
        let centre = self.centres().and_then(|centres| centres.named(centre));
        centre
            .into_iter()
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
    }

    /// The registered nodes of the secondary centre, which protect what the primary answers; none
    /// in a cluster of one centre.
    pub fn secondary_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let secondary = self
            .centres()
            .and_then(|centres| centres.secondary.as_ref());
        secondary
            .into_iter()
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
    }

    /// The centre that serves by this line's state: the primary, or the one whose session fences
    /// it, or on a branch the one that holds it (R18).
    #[must_use]
    pub fn serving_centre(&self) -> Option<&CentreName> {
        let session = match &self.header.line {
            LineId::Main => self.header.fence.as_ref(),
            LineId::Branch { session, .. } => Some(session),
        };
        match session {
            Some(session) => self.plan(session).map(|plan| &plan.session.centre),
            None => self.primary().map(|primary| &primary.name),
        }
    }

    /// The certificate that this main line began with; none in the first epoch.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.certificate.as_deref()
    }

    /// Whether this line applies entries by `version` or a later one.
    #[must_use]
    pub fn has_rules(&self, version: u32) -> bool {
        self.header.rules_version >= version
    }

    /// Checks that this line applies entries by `version` or a later one.
    ///
    /// # Errors
    /// `UpgradeIncomplete` if it does not.
    pub fn require_rules(&self, version: u32) -> Result<(), Rejection> {
        self.has_rules(version)
            .then_some(())
            .ok_or(Rejection::UpgradeIncomplete { needed: version })
    }

    /// Acts that took access away and wait for a review, or were reviewed lately, the oldest first.
    pub fn reviews(&self, now: UnixMs) -> impl Iterator<Item = &Review> {
        let all = self.reviews.iter();
        all.filter(move |review| now < review.expires())
    }

    /// How far the line's clock is ahead of a node's time, if that is enough to stop logins.
    #[must_use]
    pub fn clock_ahead_ms(&self, now: UnixMs) -> Option<u64> {
        let ahead_ms = self.header.clock.since(now);
        (ahead_ms > TOLERANCE_MS + self.policy.clock_skew_ms).then_some(ahead_ms)
    }

    /// The firm, unless it was deleted.
    #[must_use]
    pub fn firm(&self, id: &ParticipantId) -> Option<&Participant> {
        self.participants.get(id).filter(|firm| !firm.deleted())
    }

    /// Whether the account is gone for good, by itself or with its firm.
    #[must_use]
    pub fn gone(&self, account: &Account) -> bool {
        let firm = self.participants.get(&account.participant);
        account.deleted() || firm.is_some_and(Participant::deleted)
    }

    /// Puts a new or changed firm; where its people's tokens were ended, they end.
    pub(crate) fn put_participant(&mut self, firm: Participant) {
        let (id, endings) = (firm.id.clone(), firm.endings);
        if firm.deleted() && self.has_accounts(&id) {
            self.erasing.insert(id.clone());
        }
        let former = self.participants.set(firm);
        if former.map_or(0, |former| former.endings) != endings {
            self.short.tokens.end_participant(&id, endings);
        }
    }

    /// Whether the firm has a delegated administrator who may act, beside these people.
    pub(crate) fn has_admin(&self, firm: &ParticipantId, beside: &[By]) -> bool {
        self.admins
            .range((firm.clone(), AccountId::first())..)
            .take_while(|(owner, _)| owner == firm)
            .filter(|(_, id)| !beside.contains(&By::Account(id.clone())))
            .any(|(_, id)| self.accounts.get(id).is_some_and(Account::active))
    }

    fn has_accounts(&self, firm: &ParticipantId) -> bool {
        self.accounts_of(firm, &AccountId::first()).next().is_some()
    }

    /// Finds the deleted firms of which accounts are left: after a snapshot's rows, as it was when
    /// the snapshot was taken.
    pub(super) fn find_erasing(&mut self) {
        let deleted = self.participants.iter().filter(|firm| firm.deleted());
        let left = deleted.filter(|firm| self.has_accounts(&firm.id));
        self.erasing = left.map(|firm| firm.id.clone()).collect();
    }

    /// Puts a firm of a snapshot, whose tokens' endings stand in rows of their own.
    pub(super) fn restore_participant(&mut self, firm: Participant) {
        self.short.tokens.set_endings_of(&firm.id, firm.endings);
        self.participants.set(firm);
    }

    /// Erases some accounts of firms that were deleted: a bounded number, and not faster than
    /// their holders can be told. Only on the main line: what a branch leaves is discarded whole.
    pub(crate) fn erase_some(&mut self) {
        if self.header.line != LineId::Main || self.outbox.len() > REMINDERS_ROOM {
            return;
        }
        let Some(id) = self.erasing.get_min().cloned() else {
            return;
        };
        let status = self.participants.get(&id).map(|firm| firm.status.clone());
        let Some(Status::Deleted { at, by }) = status else {
            return;
        };
        let first = AccountId::first();
        let left = self.accounts_of(&id, &first).take(ERASED_AN_ENTRY);
        let left: Vec<Account> = left.cloned().collect();
        for mut account in left {
            account.delete(at, by.clone());
            self.short.activations.remove(&account.id);
            self.holds.remove(&Whose::Account(account.id.clone()));
            self.put_account(account);
        }
        if !self.has_accounts(&id) {
            self.erasing.remove(&id);
        }
    }
}
