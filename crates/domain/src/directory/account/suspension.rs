//! Records why an account is suspended, for the people who decide whether to resume it.
//!
//! A theft is kept beside the suspension's own cause, because it can be reported before or after
//! that suspension, and the checker of a resume must learn of it in both cases.

use serde::{Deserialize, Serialize};

use super::leaving::{self, LeavingDate};
use super::{Account, By, Status};
use crate::audit::{Kind, RepeatReason};
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, MustRepeat, Reply, ledger};
use crate::state::State;

/// The operation that suspended an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SuspensionCause {
    /// The account was reported stolen.
    Theft,
    /// One person suspended it.
    Decision,
    /// Its leaving date passed.
    LeavingDate,
    /// It was unused for longer than the policy allows. It needs rules version 8.
    Unused,
    /// It was imported as suspended.
    Import,
    /// An operator repeated a removal that had been dropped.
    Repeat,
    /// It was suspended under older rules, and no record shows why. This is never stored.
    Unknown,
}

/// One reason why an account is suspended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The operation.
    pub cause: SuspensionCause,
    /// Its time.
    pub at: UnixMs,
    /// The person who made it, or who approved the leaving date.
    pub by: By,
    /// The text that this person typed. Empty if there is none, or if it was dropped.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

impl Suspension {
    pub(crate) fn new(cause: SuspensionCause, at: UnixMs, by: &By, reason: &str) -> Self {
        Self {
            cause,
            at,
            by: by.clone(),
            reason: reason.to_owned(),
        }
    }

    /// Returns the report of a theft that a must-repeat item stands for. `unnamed` is its author if
    /// the item names nobody.
    pub(crate) fn from_theft(item: &MustRepeat, unnamed: &By) -> Option<Self> {
        (item.kind == RepeatReason::Theft).then(|| {
            let by = author(&item.by).unwrap_or_else(|| unnamed.clone());
            Self::new(SuspensionCause::Theft, item.at, &by, "")
        })
    }

    fn from_leaving_date(date: &LeavingDate, at: UnixMs) -> Self {
        Self::new(SuspensionCause::LeavingDate, at, &date.by, "")
    }

    fn is_theft(&self) -> bool {
        self.cause == SuspensionCause::Theft
    }
}

/// Parses the person whom an audit record names.
pub(crate) fn author(text: &str) -> Option<By> {
    match text.split_once([' ', '/']) {
        Some(("operator", id)) => id.parse().ok().map(By::Operator),
        _ => text.parse().ok().map(By::Account),
    }
}

/// Adds a reason to the account. The caller stores the account.
pub(crate) fn record(state: &State, account: &mut Account, new: Suspension) {
    if state.rules().keeps_suspension_reasons() {
        add(&mut account.suspensions, new, account.otp.is_some());
    }
}

/// Records the cause if a new account was imported as suspended.
pub(super) fn record_import(state: &State, account: &mut Account) {
    if let Status::Suspended { at, by } = &account.status {
        let why = Suspension::new(SuspensionCause::Import, *at, by, "");
        record(state, account, why);
    }
}

/// Keeps the latest theft first, and at most one other reason after it.
fn add(all: &mut Vec<Suspension>, new: Suspension, is_set_up: bool) {
    if !new.is_theft() {
        // A theft stays relevant until the owner has set the account up again.
        all.retain(|one| one.is_theft() && !is_set_up);
        all.push(new);
    } else if !all.iter().any(|one| one.is_theft() && one.at >= new.at) {
        all.retain(|one| !one.is_theft());
        all.insert(0, new);
    }
}

/// Makes the account active. It keeps a theft, in case it is suspended again before its set-up.
pub(crate) fn resume(account: &mut Account) {
    account.status = Status::Active;
    account.suspensions.retain(Suspension::is_theft);
}

/// Returns why the account is suspended, a theft first. Empty if it is not suspended.
///
/// It may read every review and must-repeat item, so do not call it for a list of accounts.
#[must_use]
pub fn explain(state: &State, account: &Account) -> Vec<Suspension> {
    let mut all = account.suspensions.clone();
    let by = match (&account.status, &account.leaving) {
        (Status::Suspended { at, by }, _) => {
            if all.is_empty() {
                all = from_older_records(state, account, *at, by);
            }
            by
        }
        // Access ends by the clock, before the leader suspends the account.
        (Status::Active, Some(date)) if leaving::has_left(state, account) => {
            let left = Suspension::from_leaving_date(date, date.ends_at);
            add(&mut all, left, account.otp.is_some());
            &date.by
        }
        (Status::Active | Status::Deleted { .. }, _) => return Vec::new(),
    };
    // The account lacks a theft that was dropped, until an operator repeats it. Under older rules it
    // lacks it even then.
    let own = AccessTarget::Account(account.id.clone());
    let items = state.items.iter().filter(|item| item.change.of == own);
    for item in items.filter(|item| !item.change.has_namesake(state)) {
        let is_current = match item.reply {
            None | Some(Reply::Held) => true,
            Some(Reply::Repeated) => account.otp.is_none(),
            Some(Reply::Waived { .. }) => false,
        };
        if let Some(theft) = Suspension::from_theft(&item.change, by).filter(|_| is_current) {
            add(&mut all, theft, false);
        }
    }
    add_original(state, account, &mut all);
    all
}

/// Puts the dropped suspension before its repeat, for as long as its must-repeat item is kept.
fn add_original(state: &State, account: &Account, all: &mut Vec<Suspension>) {
    let Some(repeat) = all.pop_if(|one| one.cause == SuspensionCause::Repeat) else {
        return;
    };
    let own = AccessTarget::Account(account.id.clone());
    let items = state.items.iter().filter(|item| {
        item.change.of == own
            && item.reply == Some(Reply::Repeated)
            && item.change.at <= repeat.at
            && !item.change.has_namesake(state)
    });
    // The repeat of a deletion, or of a compromised address, suspends too.
    let suspending = items.filter(|item| {
        matches!(
            item.change.kind,
            RepeatReason::Suspension | RepeatReason::Deletion | RepeatReason::EmailCompromised
        )
    });
    let original = suspending
        .max_by_key(|item| item.change.at)
        .and_then(|item| {
            let (change, by) = (&item.change, author(&item.change.by)?);
            let history = ledger::history(state, &item.history);
            let is_session = history.is_none_or(|one| one.cause == ledger::Cause::Branch);
            let place = if is_session { "in session" } else { "before" };
            let reason = format!("{} {place} {}", change.describe(), item.history);
            Some(Suspension::new(
                SuspensionCause::Decision,
                change.at,
                &by,
                &reason,
            ))
        });
    all.extend(original);
    all.push(repeat);
}

/// Finds the reasons for a suspension from before rules version 7. A review lasts until 30 days
/// after somebody has reviewed it.
fn from_older_records(state: &State, account: &Account, at: UnixMs, by: &By) -> Vec<Suspension> {
    let (mut thefts, mut decision) = (Vec::new(), None);
    let reviews = state.reviews(state.header.clock);
    for review in reviews.filter(|one| one.account.as_ref() == Some(&account.id)) {
        let found = |cause| Suspension::new(cause, review.at, &review.by, &review.reason);
        if review.kind == Kind::AccountReportedStolen && account.otp.is_none() {
            add(&mut thefts, found(SuspensionCause::Theft), false);
        } else if review.kind == Kind::AccountSuspended && review.at == at {
            decision = Some(found(SuspensionCause::Decision));
        }
    }
    if decision.is_none() && thefts.iter().any(|theft| theft.at == at) {
        return thefts;
    }
    let date = account.leaving.iter().find(|date| date.ends_at <= at);
    // Every other suspension sets `taken_at`.
    let cause = if account.transfer.is_some() && account.taken_at.is_none() {
        SuspensionCause::Import
    } else {
        SuspensionCause::Unknown
    };
    thefts.push(
        decision
            .or(date.map(|date| Suspension::from_leaving_date(date, at)))
            .unwrap_or_else(|| Suspension::new(cause, at, by, "")),
    );
    thefts
}
