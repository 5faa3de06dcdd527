//! One firm's accounts in every sort order, and the search over them.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use domain::auth::factor::Method;
use domain::auth::migration::Switch;
use domain::directory::account::{Account, Class, unused};
use domain::directory::notice::needs_reminder;
use domain::sso::role::Role;
use domain::{AccountId, ParticipantId, State, UnixMs};
use proto::account::v1::{AccountStatus, Stage};
use proto::admin::v1::AccountOrder;
use typed_text::search_key;

use crate::convert;

/// The facts about an account that lists filter and count by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AccountSummary {
    pub(crate) class: Class,
    pub(crate) status: AccountStatus,
    pub(crate) stage: Stage,
    /// The time from which a reminder may be sent; `None` if the account needs none.
    pub(crate) remindable_from: Option<UnixMs>,
    pub(crate) has_passkey: bool,
    /// The account's own setting for smartcard logins; `None` if it has no card.
    pub(crate) card: Option<Switch>,
    /// The generation of its unused recovery codes, if it has any. Voiding the codes changes no
    /// account, so the reader must compare this with the state's.
    pub(crate) recovery_generation: Option<u64>,
}

impl AccountSummary {
    pub(crate) fn new(state: &State, account: &Account) -> Self {
        let codes_from = account.email.as_ref().map(|email| email.codes_from);
        let next_reminder = || {
            let next = state.outbox().next_reminder_at(&account.id);
            next.max(codes_from.unwrap_or_default())
        };
        let otp = account.otp.as_ref();
        let codes = otp.and_then(|otp| otp.inventory.recovery.as_ref());
        let unused = codes.filter(|codes| !codes.hashes.is_empty());
        let card_switch = account.methods.get(Method::Smartcard);
        Self {
            class: account.class,
            status: convert::account_status(state, account),
            stage: convert::account_stage(account),
            remindable_from: needs_reminder(account).then(next_reminder),
            has_passkey: convert::has_passkey(account),
            card: account.card.is_some().then_some(card_switch),
            recovery_generation: unused.map(|codes| codes.generation),
        }
    }
}

/// A Bloom filter of the pairs of adjacent bytes in a text. It rules out most accounts without
/// reading their text.
fn byte_pairs(text: &str) -> u128 {
    let pairs = text.bytes().zip(text.bytes().skip(1));
    pairs.fold(0, |bits, (first, second)| {
        let pair = u32::from(first) << 8 | u32::from(second);
        bits | 1 << (pair.wrapping_mul(0x9e37_79b1) >> 25)
    })
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    id: AccountId,
    summary: AccountSummary,
    last_login: Option<UnixMs>,
    /// `None` if the account counts from the upgrade.
    last_use: Option<UnixMs>,
    /// Whether it has a warning, which may be void.
    was_warned: bool,
    roles: Box<[Role]>,
    /// The search keys of the name, the address, the id and the login names, separated by line breaks.
    text: String,
    title: Range<usize>,
    email: Range<usize>,
    byte_pairs: u128,
}

impl Entry {
    fn new(state: &State, account: &Account) -> Self {
        let title = search_key(&account.title);
        let email = search_key(account.email.as_ref().map_or("", |email| &email.address));
        let mut text = format!("{title}\n{email}\n{}", search_key(account.id.as_str()));
        for name in account
            .login_name()
            .into_iter()
            .chain(account.second_login_name())
        {
            text.push('\n');
            text.push_str(&search_key(name));
        }
        Self {
            id: account.id.clone(),
            summary: AccountSummary::new(state, account),
            last_login: account.last_login,
            last_use: unused::stored_use(account),
            was_warned: account.usage.warning.is_some(),
            roles: account.roles.iter().cloned().collect(),
            title: 0..title.len(),
            email: title.len() + 1..title.len() + 1 + email.len(),
            byte_pairs: byte_pairs(&text),
            text,
        }
    }

    fn part(&self, bytes: &Range<usize>) -> &str {
        self.text.get(bytes.clone()).unwrap_or_default()
    }

    fn compare(&self, other: &Self, order: AccountOrder) -> Ordering {
        let by_field = match order {
            AccountOrder::Unspecified => Ordering::Equal,
            AccountOrder::Title => self.part(&self.title).cmp(other.part(&other.title)),
            AccountOrder::Email => self.part(&self.email).cmp(other.part(&other.email)),
            AccountOrder::LastLogin => self.last_login.cmp(&other.last_login),
        };
        by_field.then_with(|| self.id.cmp(&other.id))
    }
}

/// The conditions, order and page of a search.
#[derive(Debug)]
pub(crate) struct Search {
    /// Words that must all occur, as typed.
    pub(crate) query: String,
    /// Matches only accounts of this class.
    pub(crate) class: Option<Class>,
    /// Matches only accounts that were not created, resumed or used at this time or later.
    pub(crate) unused_since: Option<UnixMs>,
    /// Matches only accounts with a standing warning that they are unused.
    pub(crate) only_warned: bool,
    /// `Unspecified` matches all accounts that are not deleted.
    pub(crate) status: AccountStatus,
    /// Empty matches every stage.
    pub(crate) stages: Vec<Stage>,
    /// Matches only the holders of this role.
    pub(crate) role: Option<Role>,
    /// Matches only accounts with a passkey, or only those without.
    pub(crate) has_passkey: Option<bool>,
    pub(crate) order: AccountOrder,
    pub(crate) descending: bool,
    /// The positions of the wanted accounts among all that match.
    pub(crate) page: Range<usize>,
}

impl Search {
    fn accepts(&self, summary: &AccountSummary) -> bool {
        let has_status = match self.status {
            AccountStatus::Unspecified => summary.status != AccountStatus::Deleted,
            AccountStatus::Active
            | AccountStatus::Suspended
            | AccountStatus::Locked
            | AccountStatus::Deleted
            | AccountStatus::Held => summary.status == self.status,
        };
        has_status
            && self
                .has_passkey
                .is_none_or(|has| has == summary.has_passkey)
            && self.class.map_or(summary.class != Class::Machine, |class| {
                class == summary.class
            })
            && (self.stages.is_empty() || self.stages.contains(&summary.stage))
    }
}

/// A firm's accounts, including deleted ones.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Roster {
    by_id: Vec<Arc<Entry>>,
    /// The same entries in each other order.
    sorted: [(AccountOrder, Vec<Arc<Entry>>); 3],
}

impl Roster {
    pub(super) fn build(state: &State, firm: &ParticipantId) -> Self {
        // The state's index by participant omits deleted accounts.
        let accounts = state.accounts().filter(|one| one.participant == *firm);
        let by_id: Vec<_> = accounts
            .map(|account| Arc::new(Entry::new(state, account)))
            .collect();
        let orders = [
            AccountOrder::Title,
            AccountOrder::Email,
            AccountOrder::LastLogin,
        ];
        let sorted = orders.map(|order| {
            let mut entries = by_id.clone();
            entries.sort_by(|one, other| one.compare(other, order));
            (order, entries)
        });
        Self { by_id, sorted }
    }

    fn lists(&mut self) -> impl Iterator<Item = (AccountOrder, &mut Vec<Arc<Entry>>)> {
        let sorted = self.sorted.iter_mut().map(|(order, list)| (*order, list));
        sorted.chain([(AccountOrder::Unspecified, &mut self.by_id)])
    }

    pub(super) fn remove(&mut self, id: &AccountId) {
        let position = self.by_id.binary_search_by(|entry| entry.id.cmp(id)).ok();
        let Some(entry) = position.and_then(|at| self.by_id.get(at)).cloned() else {
            return;
        };
        for (order, list) in self.lists() {
            if let Ok(at) = list.binary_search_by(|other| other.compare(&entry, order)) {
                list.remove(at);
            }
        }
    }

    /// Adds an account that is not in the roster.
    pub(super) fn insert(&mut self, state: &State, account: &Account) {
        let entry = Arc::new(Entry::new(state, account));
        for (order, list) in self.lists() {
            let at = list.partition_point(|other| other.compare(&entry, order).is_lt());
            list.insert(at, Arc::clone(&entry));
        }
    }

    pub(crate) fn summaries(&self) -> impl Iterator<Item = &AccountSummary> {
        self.by_id.iter().map(|entry| &entry.summary)
    }

    /// The accounts that have this e-mail address and are not deleted.
    pub(crate) fn holders(&self, address: &str) -> impl Iterator<Item = &AccountId> {
        let key = search_key(address);
        let mut lists = self.sorted.iter();
        let by_email = lists.find(|(order, _)| *order == AccountOrder::Email);
        let entries = by_email.map_or(&[][..], |(_, list)| list);
        let first = entries.partition_point(|entry| entry.part(&entry.email) < key.as_str());
        let later = entries.get(first..).unwrap_or_default().iter();
        later
            .take_while(move |entry| entry.part(&entry.email) == key)
            .filter(|entry| entry.summary.status != AccountStatus::Deleted)
            .map(|entry| &entry.id)
    }

    /// Returns the ids on the requested page, and the number of all matches.
    pub(crate) fn search(
        &self,
        state: &State,
        now: UnixMs,
        search: &Search,
    ) -> (Vec<AccountId>, usize) {
        let upgrade = state.header().usage_stored_from;
        let is_warned = |entry: &Entry| {
            let account = entry.was_warned.then(|| state.account(&entry.id)).flatten();
            account.is_some_and(|one| unused::standing_warning(state, one, now).is_some())
        };
        // `Smith, John` must find John Smith.
        let query = search_key(&search.query).replace(',', " ");
        let words: Vec<&str> = query.split_whitespace().collect();
        let pairs = words.iter().fold(0, |bits, word| bits | byte_pairs(word));
        let (mut page, mut total) = (Vec::new(), 0);
        let visit = |entry: &Arc<Entry>| {
            let entry = &**entry;
            if entry.byte_pairs & pairs == pairs
                && search.accepts(&entry.summary)
                && (search.unused_since.is_none()
                    || entry.last_use.or(upgrade) < search.unused_since)
                && (!search.only_warned || is_warned(entry))
                && (search.role.as_ref()).is_none_or(|role| entry.roles.contains(role))
                && (words.is_empty() || words.iter().all(|word| entry.text.contains(word)))
            {
                if search.page.start <= total && total < search.page.end {
                    page.push(entry.id.clone());
                }
                total += 1;
            }
        };
        let sorted = self.sorted.iter().find(|(order, _)| *order == search.order);
        let entries = sorted.map_or(&self.by_id, |(_, list)| list).iter();
        match search.descending {
            true => entries.rev().for_each(visit),
            false => entries.for_each(visit),
        }
        (page, total)
    }
}
