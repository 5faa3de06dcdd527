//! Queries that combine several of the state's records, and the code that stores accounts and
//! participants, and erases the accounts of deleted participants.

use super::{DigestInputs, Digests, State};
use crate::access::keys::node::NodeKey;
use crate::access::keys::{Key, Purpose, SecretLocation, Stage, encrypted_values};
use crate::apply::rules::Rules;
use crate::auth::authenticator::passkey;
use crate::auth::factor::Channel;
use crate::auth::{refused_passwords, used_steps};
use crate::directory::access_review;
use crate::directory::account::review::Review;
use crate::directory::account::{Account, By, Class, Status, transfer};
use crate::directory::change_request;
use crate::directory::notice::REMINDERS_ROOM;
use crate::directory::participant::Participant;
use crate::line::LineId;
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::table::Expires as _;
use crate::removal::{AccessTarget, Hold, hold};
use crate::schedule::clock_repair::TOLERANCE_MS;
use crate::schedule::session::Plan;
use crate::topology::centre::Centres;
use crate::topology::cluster::Centre;
use crate::topology::promotion::PromotionOrder;
use crate::{CentreName, NodeId, SessionId, UnixMs};

/// Each log entry erases at most this many accounts that belong to deleted participants.
pub const ERASED_PER_ENTRY: usize = 64;

impl State {
    /// Limits an expiry time to the close of the current session, which ends every token and code.
    #[must_use]
    pub fn expiry_in_session(&self, expiry: UnixMs) -> UnixMs {
        let plan = self.header.current.as_ref().and_then(|id| self.plan(id));
        plan.map_or(expiry, |plan| expiry.min(plan.session.closes))
    }

    /// The digests of the state.
    #[must_use]
    pub fn digests(&self) -> Digests {
        self.digest_inputs(None).digests()
    }

    /// Captures the inputs of the state's digests, without computing them. They share unchanged
    /// parts with `previous`.
    #[must_use]
    pub fn digest_inputs(&self, previous: Option<&DigestInputs>) -> DigestInputs {
        DigestInputs::from_state(self, previous)
    }

    /// Iterates over the metadata of the cluster's cryptographic keys, in id order.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// Returns the metadata of the cryptographic key with this id.
    #[must_use]
    pub fn key(&self, id: u32) -> Option<&Key> {
        self.keys.get(&id)
    }

    /// Iterates over the latest signing keys of all nodes, including replaced ones. They are
    /// ordered by node id, and each node's current key comes last.
    pub fn node_keys(&self) -> impl Iterator<Item = &NodeKey> {
        self.node_keys.iter().flat_map(|history| &history.keys)
    }

    /// Returns the node's current signing key, if it has registered one.
    #[must_use]
    pub fn node_key(&self, node: NodeId) -> Option<&NodeKey> {
        self.node_keys.get(&node)?.keys.last()
    }

    /// Returns the active key for this purpose; `None` if bootstrap recorded no keys.
    #[must_use]
    pub fn key_in_use(&self, purpose: Purpose) -> Option<&Key> {
        self.keys
            .iter()
            .find(|key| key.purpose == purpose && key.stage == Stage::InUse)
    }

    /// Returns the nodes that must show that they hold a new key before it is used: all nodes of
    /// both centres.
    #[must_use]
    pub fn key_holders(&self) -> Vec<NodeId> {
        let centres = self.centres().into_iter();
        centres
            .flat_map(|centres| centres.all())
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
            .collect()
    }

    /// Counts the values in this line's state that are encrypted under the key.
    #[must_use]
    pub fn values_encrypted_by(&self, key: u32) -> u64 {
        encrypted_values(self, |by| by == key)
            .count()
            .try_into()
            .unwrap_or(u64::MAX)
    }

    /// Iterates over the values that are encrypted under any key other than `key`.
    pub fn to_reencrypt(
        &self,
        key: u32,
    ) -> impl Iterator<Item = (SecretLocation, &crate::auth::factor::Ciphertext)> + '_ {
        encrypted_values(self, move |by| by != key)
    }

    /// Returns the session whose branch the secondary should run, which is never more than one. A
    /// session opened without the primary has priority until its rollover. Otherwise the result is
    /// the session for which this line is paused.
    #[must_use]
    pub fn active_branch(&self) -> Option<&SessionId> {
        let unplanned = self.unplanned().next().map(|plan| &plan.session.id);
        unplanned.or(self.header.paused_for.as_ref())
    }

    /// Iterates over the sessions that were opened without the primary and have not ended yet in a
    /// rollover or abandonment.
    pub fn unplanned(&self) -> impl Iterator<Item = &Plan> {
        self.plans()
            .filter(|plan| plan.is_unplanned_and_unfinished())
    }

    /// Returns the centres, or `None` before bootstrap.
    #[must_use]
    pub fn centres(&self) -> Option<&Centres> {
        self.centres.as_deref()
    }

    /// Returns the primary centre, or `None` before bootstrap.
    #[must_use]
    pub fn primary(&self) -> Option<&Centre> {
        self.centres().map(|centres| &centres.primary)
    }

    /// Iterates over the centre's nodes. Empty if there is no such centre.
    pub fn nodes_of(&self, centre: &CentreName) -> impl Iterator<Item = NodeId> + '_ {
        let centre = self.centres().and_then(|centres| centres.named(centre));
        centre
            .into_iter()
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
    }

    /// Iterates over the secondary centre's registered nodes. Empty in a cluster with one centre.
    pub fn secondary_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let secondary = self
            .centres()
            .and_then(|centres| centres.secondary.as_ref());
        secondary
            .into_iter()
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
    }

    /// Returns the centre that serves logins according to this state (R18): the session's centre on
    /// a branch or a paused main line, and otherwise the primary.
    #[must_use]
    pub fn serving_centre(&self) -> Option<&CentreName> {
        let session = match &self.header.line {
            LineId::Main => self.header.paused_for.as_ref(),
            LineId::Branch { session, .. } => Some(session),
        };
        match session {
            Some(session) => self.plan(session).map(|plan| &plan.session.centre),
            None => self.primary().map(|primary| &primary.name),
        }
    }

    /// Returns the signed order of the promotion that started this main line; `None` in the first
    /// epoch.
    #[must_use]
    pub fn promotion_order(&self) -> Option<&PromotionOrder> {
        self.promotion_order.as_deref()
    }

    /// Returns the cluster's witness, if it has one.
    #[must_use]
    pub fn witness(&self) -> Option<&crate::topology::witness::Witnessing> {
        self.header.witness.as_deref()
    }

    /// The behaviours of this line's rules version.
    #[must_use]
    pub fn rules(&self) -> Rules {
        Rules::from_version(self.header.rules_version)
    }

    /// Iterates over access removals that await review or were recently reviewed, oldest first.
    pub fn reviews(&self, now: UnixMs) -> impl Iterator<Item = &Review> {
        let all = self.reviews.iter();
        all.filter(move |review| now < review.expires())
    }

    /// Returns how far the line's clock is ahead of `now`, a node's time. Returns `None` if the
    /// difference is too small to make logins fail.
    #[must_use]
    pub fn clock_ahead_ms(&self, now: UnixMs) -> Option<u64> {
        let ahead_ms = self.header.clock.since(now);
        (ahead_ms > TOLERANCE_MS + self.policy.clock_skew_ms).then_some(ahead_ms)
    }

    /// Returns the participant, unless it is deleted.
    #[must_use]
    pub fn firm(&self, id: &ParticipantId) -> Option<&Participant> {
        self.participants.get(id).filter(|firm| !firm.deleted())
    }

    /// Whether the account or its participant is deleted.
    #[must_use]
    pub fn is_deleted(&self, account: &Account) -> bool {
        let firm = self.participants.get(&account.participant);
        account.deleted() || firm.is_some_and(Participant::deleted)
    }

    /// Whether a hold on the account, or on its participant, blocks its logins.
    #[must_use]
    pub fn is_held(&self, account: &Account) -> bool {
        let own = AccessTarget::Account(account.id.clone());
        let firm = AccessTarget::Participant(account.participant.clone());
        hold::blocks_all(self, &own) || hold::blocks_all(self, &firm)
    }

    /// Returns the target's hold, even if it blocks nothing at the moment.
    #[must_use]
    pub fn hold(&self, of: &AccessTarget) -> Option<&Hold> {
        self.holds.get(of)
    }

    /// Stores a new or changed participant. A change to its `endings` counter, as in a suspension,
    /// ends all its tokens.
    pub(crate) fn put_participant(&mut self, firm: Participant) {
        let (id, endings) = (firm.id.clone(), firm.endings);
        if firm.deleted() {
            change_request::erase_personal_data(self, &id, None);
        }
        if firm.deleted() && self.has_accounts(&id) {
            self.erasing.insert(id.clone());
        }
        let former = self.participants.set(firm);
        if former.map_or(0, |former| former.endings) != endings {
            self.short_lived.tokens.end_participant(&id, endings);
        }
    }

    /// Whether the participant has an active delegated administrator who is not in `excluded`.
    pub(crate) fn has_admin(&self, firm: &ParticipantId, excluded: &[By]) -> bool {
        self.active_admins(firm, excluded).next().is_some()
    }

    /// Iterates over the active participants that have accounts, but no active administrator. Canaries
    /// and holders of a staff role do not count, because only operators manage them.
    pub fn firms_without_admin(&self) -> impl Iterator<Item = &ParticipantId> {
        let needs_admin = |firm: &ParticipantId| {
            let mut accounts = self.accounts_of(firm, &AccountId::first());
            accounts.any(|one| crate::audit::help_desk::role_of(self, one).is_none())
        };
        let firms = self.participants.iter().filter(|firm| firm.active());
        firms
            .map(|firm| &firm.id)
            .filter(move |id| !id.is_canary() && !self.has_admin(id, &[]) && needs_admin(id))
    }

    /// Returns the participant's active delegated administrators, except those in `excluded`.
    pub(crate) fn active_admins<'a>(
        &'a self,
        firm: &'a ParticipantId,
        excluded: &'a [By],
    ) -> impl Iterator<Item = &'a Account> {
        self.admins
            .range((firm.clone(), AccountId::first())..)
            .take_while(move |(owner, _)| owner == firm)
            .filter(|(_, id)| !excluded.contains(&By::Account(id.clone())))
            .filter_map(|(_, id)| self.accounts.get(id))
            .filter(|account| {
                account.active() && crate::audit::help_desk::right::may_administer(self, account)
            })
    }

    fn has_accounts(&self, firm: &ParticipantId) -> bool {
        self.accounts_of(firm, &AccountId::first()).next().is_some()
    }

    /// Rebuilds the set of deleted participants that still have accounts, after loading a snapshot.
    pub(super) fn rebuild_erasing(&mut self) {
        let deleted = self.participants.iter().filter(|firm| firm.deleted());
        let left = deleted.filter(|firm| self.has_accounts(&firm.id));
        self.erasing = left.map(|firm| firm.id.clone()).collect();
    }

    /// Loads a participant from a snapshot. Unlike `put_participant`, this does not record that its
    /// tokens ended, because the snapshot has a separate row for that.
    pub(super) fn restore_participant(&mut self, firm: Participant) {
        self.short_lived
            .tokens
            .set_endings_of(&firm.id, firm.endings);
        self.participants.set(firm);
    }

    /// Erases up to `ERASED_PER_ENTRY` accounts of a deleted participant. Erasing queues notices,
    /// so it waits while the notice queue is long. It runs only on the main line, because a branch
    /// is discarded anyway.
    pub(crate) fn erase_some(&mut self) {
        if self.header.line != LineId::Main || self.outbox.len() > REMINDERS_ROOM {
            return;
        }
        if let Some(id) = self.erasing.get_min().cloned() {
            self.erase_some_of(id);
        }
    }

    /// Erases up to `ERASED_PER_ENTRY` accounts of this participant, if it is deleted.
    pub(crate) fn erase_some_of(&mut self, id: ParticipantId) {
        let status = self.participants.get(&id).map(|firm| firm.status.clone());
        let Some(Status::Deleted { at, by }) = status else {
            return;
        };
        let first = AccountId::first();
        let left = self.accounts_of(&id, &first).take(ERASED_PER_ENTRY);
        let left: Vec<Account> = left.cloned().collect();
        for mut account in left {
            account.delete(self, at, by.clone());
            self.short_lived.activations.remove(&account.id);
            // From rules version 6 on, a recovery can bring the account back, and its holds with it.
            if !self.rules().recovers_accounts() {
                self.holds
                    .remove(&AccessTarget::Account(account.id.clone()));
            }
            self.put_account(account);
        }
        if !self.has_accounts(&id) {
            self.erasing.remove(&id);
        }
    }

    /// Stores a new or changed account, updates its indexes, and queues
    /// notices for its owner (S28).
    pub(crate) fn put_account(&mut self, mut account: Account) {
        refused_passwords::update_history(self, &mut account);
        access_review::follow_account(self, &mut account);
        let id = account.id.clone();
        let former = self.accounts.set(account);
        if let Some(written) = &mut self.written_accounts {
            written.push((id.clone(), former.clone()));
        }
        let Some(stored) = self.accounts.get(&id) else {
            return;
        };
        // An account's names and subject id never change.
        if former.is_none() {
            let names = transfer::name_digests(stored);
            self.by_name.extend(names.map(|name| (name, id.clone())));
            self.subjects.add(stored);
        }
        self.review_index.update(former.as_deref(), stored);
        if stored.class == Class::Machine {
            self.machines.update(former.as_deref(), stored);
        }
        // Write the indexes only if they change, which is rare, to keep entries fast.
        let is_indexed = !stored.deleted();
        if former.as_ref().is_some_and(|former| !former.deleted()) != is_indexed {
            let index_key = (stored.participant.clone(), id.clone());
            let admins = (stored.class == Class::DelegatedAdmin).then_some(&mut self.admins);
            for index in admins.into_iter().chain([&mut self.by_participant]) {
                match is_indexed {
                    true => index.insert(index_key.clone()),
                    false => index.remove(&index_key),
                };
            }
        }
        let passkeys = |account: &Account| -> Vec<_> {
            let channels = account.otp.iter().flat_map(|otp| otp.channels());
            let all = channels.filter_map(Channel::passkey);
            all.map(|one| passkey::index_key(&one.credential_id))
                .collect()
        };
        let (had, has) = (
            former.as_deref().map_or_else(Vec::new, passkeys),
            passkeys(stored),
        );
        if had != has {
            let count = |one| transfer::passkeys(one).count();
            self.imported_passkeys = (self.imported_passkeys + count(stored))
                .saturating_sub(former.as_deref().map_or(0, count));
            for key in &had {
                self.by_passkey.remove(key);
            }
            self.by_passkey
                .extend(has.into_iter().map(|key| (key, id.clone())));
        }
        let leaves = |one: &Account| Some(one.leaving.as_ref().filter(|_| one.active())?.ends_at);
        let (had, has) = (former.as_deref().and_then(leaves), leaves(stored));
        if had != has {
            if let Some(at) = had {
                self.leavers.remove(&(at, id.clone()));
            }
            self.leavers.extend(has.map(|at| (at, id.clone())));
        }
        let card = |account: &Account| account.card.as_ref().map(|card| card.number.clone());
        let (had, has) = (former.as_deref().and_then(card), card(stored));
        if had != has {
            if let Some(had) = had {
                self.by_card.remove(&had);
            }
            if let Some(has) = has {
                self.by_card.insert(has, id);
            }
        }
        if let Some(former) = &former {
            let used = used_steps::newly_used(self, former, stored);
            self.outbox.note_change(former, stored);
            if let Some(used) = used {
                self.used_steps.set(used);
            }
        }
    }
}
