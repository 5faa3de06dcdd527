//! The replicated queue of notices to mail to account holders (S28).
//!
//! The log entry that changes an account also queues its notice. The notice stays queued until the
//! leader reports that it was sent. A branch starts with an empty queue. The `server` crate writes
//! and delivers the mails.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{self, Event};
use crate::auth::token::TokenId;
use crate::directory::account::{Account, Class};
use crate::line::LogId;
use crate::primitives::digest::SetHash;
use crate::primitives::id::AccountId;
use crate::primitives::table::{Expires, Expiring, Record, Table};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Zone;
use crate::state::State;

mod differences;
pub mod forgotten;
mod kind;
pub mod next_step;
mod remind;

pub use kind::Kind;
pub use remind::{REMINDED_MAX, REMINDERS_ROOM, needs_reminder};

/// Maximum queued notices. Beyond this, the oldest is dropped and counted.
pub const NOTICES_MAX: usize = 100_000;
/// Maximum notices that one log entry marks as sent or abandoned.
pub const SETTLED_MAX: usize = 256;
/// The window of the per-account rate limit on notices.
pub const HOUR_MS: u64 = 3_600_000;
/// Maximum notices of one kind per account and hour.
pub const PER_HOUR_MAX: u32 = 10;

/// Identifies a notice on its line. Recipients see the id, so that a support desk can find the
/// entry in the audit trail (R11).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NoticeId {
    /// The log entry that queued the notice.
    pub entry: LogId,
    /// The notice's position among those that the log entry queued, from 0.
    pub part: u32,
}

impl fmt::Display for NoticeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.entry, self.part)
    }
}

/// A notice that is waiting to be mailed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The notice's id on this line.
    pub id: NoticeId,
    /// The account concerned.
    pub account: AccountId,
    /// The recipient's address, as registered when the notice was queued.
    pub address: String,
    /// The event that the notice reports.
    pub kind: Kind,
    /// The time of queueing, by the line's clock.
    pub at: UnixMs,
}

impl Record for Notice {
    type Key = NoticeId;
    const TABLE: &'static str = "notice";
    fn key(&self) -> NoticeId {
        self.id
    }
}

/// The rate limit counter for one account and one kind of notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoticeHistory {
    /// The account.
    pub account: AccountId,
    /// The kind's name.
    pub kind: String,
    /// The end of the rate-limit window.
    pub until: UnixMs,
    /// The number of notices queued in the current rate-limit window.
    pub count: u32,
}

impl Record for NoticeHistory {
    type Key = (AccountId, String);
    const TABLE: &'static str = "told";
    fn key(&self) -> (AccountId, String) {
        (self.account.clone(), self.kind.clone())
    }
}

impl Expires for NoticeHistory {
    fn expires(&self) -> UnixMs {
        self.until
    }
}

/// Counters of notices that were discarded unsent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Notices evicted from a full queue.
    pub dropped: u64,
    /// Notices suppressed by the rate limit.
    pub withheld: u64,
}

/// A notice produced by the entry being applied, which has no id yet.
#[derive(Debug, Clone)]
struct StagedNotice {
    account: AccountId,
    /// `None` for a machine, until `take_for_machines` has run.
    address: Option<String>,
    kind: Kind,
}

/// A line's queue of notices to mail.
#[derive(Debug, Clone, Default)]
pub struct Outbox {
    notices: Table<Notice>,
    history: Expiring<NoticeHistory>,
    counts: Counts,
    /// The notices produced by the log entry being applied. They move to the queue when the entry
    /// is finished, so this is empty between entries.
    due: Vec<StagedNotice>,
}

impl Outbox {
    /// Returns the queued notices, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Notice> {
        self.notices.iter()
    }

    /// Returns the number of queued notices.
    #[must_use]
    pub fn len(&self) -> usize {
        self.notices.len()
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.notices.is_empty()
    }

    /// Whether the notice is queued.
    #[must_use]
    pub fn holds(&self, id: &NoticeId) -> bool {
        self.notices.get(id).is_some()
    }

    /// Whether the account's owner has been reminded today to set up 2FA.
    #[must_use]
    pub fn was_reminded(&self, account: &AccountId, now: UnixMs) -> bool {
        self.next_reminder_at(account) > now
    }

    /// Returns the time from which the account's owner may be reminded again.
    #[must_use]
    pub fn next_reminder_at(&self, account: &AccountId) -> UnixMs {
        let key = (account.clone(), Kind::Reminder.name().to_owned());
        let last = self.history.get(&key, UnixMs(0));
        last.map_or(UnixMs(0), |last| last.until)
    }

    /// Whether the administrator's last reminder of an access review is too recent for another.
    pub(crate) fn was_reminded_of_review(&self, account: &AccountId, now: UnixMs) -> bool {
        let key = (account.clone(), kind::ACCESS_REVIEW_DUE.to_owned());
        self.history.get(&key, now).is_some()
    }

    /// Lets every administrator be reminded of an access review again.
    pub(crate) fn forget_review_reminders(&mut self) {
        let all = self.history.iter();
        let reminded = all.filter(|one| one.kind == kind::ACCESS_REVIEW_DUE);
        for key in reminded.map(Record::key).collect::<Vec<_>>() {
            self.history.remove(&key);
        }
    }

    pub(crate) fn history_table(&self) -> &Table<NoticeHistory> {
        self.history.table()
    }

    /// Returns the counters of discarded notices.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.counts
    }

    pub(crate) fn history(&self) -> impl Iterator<Item = &NoticeHistory> {
        self.history.iter()
    }

    pub(crate) fn hashes(&self) -> [&SetHash; 2] {
        let Self {
            notices,
            history,
            counts: _, // The full digest encodes it directly.
            due: _,    // Empty between entries.
        } = self;
        [notices.hash(), history.hash()]
    }

    /// Inserts a notice loaded from a snapshot, without applying any limit.
    pub(crate) fn restore(&mut self, notice: Notice) {
        self.notices.set(notice);
    }

    pub(crate) fn restore_history(&mut self, history: NoticeHistory) {
        self.history.set(history);
    }

    pub(crate) fn set_counts(&mut self, counts: Counts) {
        self.counts = counts;
    }

    /// Renumbers all queued notices as if `entry` had queued them. When a line's log restarts at
    /// index 0, their old ids could collide with new ones.
    pub(crate) fn rename(&mut self, entry: LogId) {
        let waiting: Vec<Notice> = self.notices.iter().cloned().collect();
        self.notices = (0..)
            .zip(waiting)
            .map(|(part, notice)| Notice {
                id: NoticeId { entry, part },
                ..notice
            })
            .collect();
    }

    /// Collects the notices for a change to an account. `enqueue_staged` queues them later.
    pub(crate) fn note_change(&mut self, former: &Account, now: &Account) {
        if now.class == Class::Machine {
            for kind in differences::for_machine(former, now) {
                self.note(now, kind);
            }
            return;
        }
        let differences = differences::notices(former, now);
        self.due
            .extend(differences.into_iter().map(|(kind, address)| StagedNotice {
                account: now.id.clone(),
                address: Some(address.to_owned()),
                kind,
            }));
    }

    /// Collects a notice for a machine, or for a person who has an e-mail address. `enqueue_staged`
    /// queues it later.
    pub(crate) fn note(&mut self, account: &Account, kind: Kind) {
        if account.email.is_some() || account.class == Class::Machine {
            self.due.push(StagedNotice {
                account: account.id.clone(),
                address: account.email.as_ref().map(|email| email.address.clone()),
                kind,
            });
        }
    }

    /// Removes and returns the collected notices about machines.
    pub(crate) fn take_for_machines(&mut self) -> Vec<(AccountId, Kind)> {
        let taken = self.due.extract_if(.., |one| one.address.is_none());
        taken.map(|one| (one.account, one.kind)).collect()
    }

    /// Like `note`, but replaces the account's other notices from this log entry.
    pub(crate) fn note_only(&mut self, account: &Account, kind: Kind) {
        self.due.retain(|staged| staged.account != account.id);
        self.note(account, kind);
    }

    /// Queues the notices that the log entry `entry` produced, subject to the rate limit and the
    /// queue's size limit.
    pub(crate) fn enqueue_staged(&mut self, entry: LogId, at: UnixMs, zone: &Zone) {
        for (part, due) in (0..).zip(std::mem::take(&mut self.due)) {
            if !self.check_rate_limit(&due, at, zone) {
                self.counts.withheld = self.counts.withheld.saturating_add(1);
                continue;
            }
            if self.notices.len() >= NOTICES_MAX {
                let oldest = self.notices.iter().next().map(Record::key);
                oldest.and_then(|oldest| self.notices.remove(&oldest));
                self.counts.dropped = self.counts.dropped.saturating_add(1);
            }
            self.notices.set(Notice {
                id: NoticeId { entry, part },
                account: due.account,
                address: due.address.unwrap_or_default(),
                kind: due.kind,
                at,
            });
        }
    }

    /// Whether the rate limit allows this notice. If so, counts it.
    fn check_rate_limit(&mut self, due: &StagedNotice, at: UnixMs, zone: &Zone) -> bool {
        let key = (due.account.clone(), due.kind.counter_name());
        let mut history = self
            .history
            .get(&key, at)
            .cloned()
            .unwrap_or(NoticeHistory {
                account: key.0,
                kind: key.1,
                until: due.kind.counted_until(at, zone),
                count: 0,
            });
        history.count = history.count.saturating_add(1);
        let allowed = history.count <= due.kind.count_max();
        if allowed {
            self.history.set(history);
        }
        allowed
    }

    pub(crate) fn remove_ended(&mut self, now: UnixMs, limit: usize) {
        self.history.remove_ended(now, limit);
    }
}

/// Whether the account holder is notified when a rollover discards this kind of change. A change
/// request that was never applied concerns only administrators, so it causes no notice.
#[must_use]
pub fn notifies_when_discarded(kind: audit::Kind) -> bool {
    use audit::Kind as Audited;
    kind.changes_account()
        && !matches!(
            kind,
            Audited::ChangeRequested
                | Audited::ChangeRejected
                | Audited::ChangeWithdrawn
                | Audited::AccessConfirmed
                | Audited::LeavingDateSet
                | Audited::AccountsImported
                | Audited::ParticipantSet
                | Audited::ParticipantSuspended
                | Audited::ParticipantResumed
                | Audited::ParticipantDeleted
                | Audited::ParticipantRecovered
                | Audited::AccountRecovered
        )
}

/// A command that adds notices to the queue, or removes finished ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reminds people to set up 2FA, skipping those who need no reminder or had one today. Sent by
    /// an operator, or by a delegated administrator for the firm's users. Main line only.
    Remind {
        /// The accounts to remind.
        accounts: Vec<AccountId>,
        /// The reason, for the audit trail. An administrator may leave it empty.
        reason: String,
        /// The administrator's token, or `None` for an operator.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<TokenId>,
    },
    /// The main line's leader queues notices about changes that a rollover discarded.
    #[serde(rename = "TellForgotten")]
    NotifyDiscarded(forgotten::NoticeBatch),
    /// The line's leader removes finished notices from the queue.
    Sent {
        /// Notices that the mail server or the mail folder has accepted.
        sent: Vec<NoticeId>,
        /// Notices abandoned because their addresses refused mail for too long.
        given_up: Vec<NoticeId>,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Remind { .. } => declare("Remind", audit::Kind::RemindersSent, Nothing).plain(),
            Self::NotifyDiscarded(..) => {
                declare("TellForgotten", audit::Kind::ForgottenTold, Nothing).plain()
            }
            Self::Sent { .. } => declare("NoticeSent", audit::Kind::NoticeSent, Nothing).plain(),
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let event = Event::new(command.descriptor().kind);
    match command {
        Command::Remind {
            accounts,
            reason,
            token,
        } => remind::apply(state, context, event, accounts, reason, token.as_ref()),
        Command::NotifyDiscarded(part) => forgotten::apply(state, context, event, part),
        Command::Sent { sent, given_up } => settle(state, context, event, sent, given_up),
    }
}

fn settle(
    state: &mut State,
    context: &Context<'_>,
    event: Event,
    sent: &[NoticeId],
    given_up: &[NoticeId],
) -> Effect {
    match context.actor {
        Actor::Node(_) => {}
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Operator(_) | Actor::Script(_) => {
            return Effect::rejected(Rejection::NotAllowed, event);
        }
    }
    if sent.len() + given_up.len() > SETTLED_MAX {
        return Effect::rejected(Rejection::TooMany, event);
    }
    let outcomes = sent.iter().map(|id| (id, audit::Kind::NoticeSent));
    let outcomes = outcomes.chain(given_up.iter().map(|id| (id, audit::Kind::NoticeGivenUp)));
    let mut events = Vec::new();
    for (id, kind) in outcomes {
        // Another leader may already have reported this notice.
        if let Some(notice) = state.outbox.notices.remove(id) {
            let subject = notice.kind.name().to_owned();
            let event = match state.account(&notice.account) {
                Some(account) => Event::for_account(kind, account),
                None => Event::new(kind),
            };
            let detail = format!("{subject} ({id})");
            events.push(event.facts(audit::Facts::Notice { subject }).detail(detail));
        }
    }
    if events.is_empty() {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    Effect {
        events,
        ..Effect::done(Answer::Nothing, event)
    }
}
