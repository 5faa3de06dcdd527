//! Combines the facts of an account, its participant and the service into the report's lines.

use std::sync::Arc;

use super::replay::{DatedFact, PastFacts};
use super::{AccessFact, Entitlement, Origin};
use crate::auth::factor::{ChannelKind, Method};
use crate::directory::access_review::LastReview;
use crate::directory::account::{Account, Class};
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::removal::AccessTarget;

/// The access that the main line granted at one time.
#[derive(Debug)]
pub struct AccessReport {
    pub(super) facts: PastFacts,
    pub(super) participant: Option<ParticipantId>,
    /// The time that it shows. It is later than the requested one if that is no longer known.
    pub at: UnixMs,
    /// The reasons why access at the requested time may have differed. Empty if it is complete.
    pub gaps: Vec<String>,
    /// The older records that could not be read. They hold the origins that the lines lack.
    pub unread: Option<String>,
}

/// One account in the report.
#[derive(Debug)]
pub struct AccountAccess<'a> {
    /// The account as it is today.
    pub account: &'a Account,
    /// `active`, `suspended`, `left`, `participant-suspended` or `on-hold`.
    pub status: &'static str,
    /// The account itself, its status, its login methods and its roles.
    pub lines: Vec<AccessLine>,
    /// The end of its leaving date at that time, with the date's origin.
    pub leaves: Option<(UnixMs, Option<Arc<Origin>>)>,
    /// Its last access review at that time.
    pub review: Option<LastReview>,
}

/// One thing that an account had.
#[derive(Debug)]
pub struct AccessLine {
    /// `account`, `status`, `method` or `role`.
    pub kind: &'static str,
    /// The account's class, its status, the kind of credential, or the role.
    pub value: String,
    /// Why the method or role could not be used, apart from the account's status.
    pub blocked: Option<&'static str>,
    /// `None` if it is older than the records that were read.
    pub origin: Option<Arc<Origin>>,
    /// Whether the last review covers it: the account, and each role that it has kept since.
    pub is_reviewed: bool,
}

fn find<'a>(facts: &'a [DatedFact], wanted: &AccessFact) -> Option<&'a Option<Arc<Origin>>> {
    facts
        .iter()
        .find_map(|(fact, origin)| (fact == wanted).then_some(origin))
}

impl AccessReport {
    /// Iterates over the accounts that existed, by user id.
    pub fn accounts(&self) -> impl Iterator<Item = AccountAccess<'_>> {
        let state = &self.facts.state;
        let accounts: Vec<&Account> = match &self.participant {
            None => state.accounts().collect(),
            Some(firm) => {
                // The index by participant omits the accounts that have been deleted since.
                let named = self
                    .facts
                    .named_accounts()
                    .filter_map(|id| state.account(id));
                let deleted = named.filter(|one| one.deleted() && one.participant == *firm);
                let mut all: Vec<_> = state
                    .accounts_of(firm, &AccountId::first())
                    .chain(deleted)
                    .collect();
                all.sort_by_key(|one| &one.id);
                all
            }
        };
        accounts.into_iter().filter_map(|one| self.describe(one))
    }

    fn describe<'a>(&self, account: &'a Account) -> Option<AccountAccess<'a>> {
        let own = self.facts.get(&AccessTarget::Account(account.id.clone()));
        let firm = self
            .facts
            .get(&AccessTarget::Participant(account.participant.clone()));
        let created = find(&firm, &AccessFact::Exists).and(find(&own, &AccessFact::Exists))?;
        let statuses = [
            (&own, AccessFact::Suspended, "suspended"),
            (&firm, AccessFact::Suspended, "participant-suspended"),
            (&own, AccessFact::Held, "on-hold"),
            (&firm, AccessFact::Held, "on-hold"),
            (&own, AccessFact::Active, "active"),
        ];
        let mut statuses = statuses.iter();
        let (status, since) =
            statuses.find_map(|(of, fact, word)| Some((*word, find(of, fact)?)))?;
        let of_firm = find(&firm, &AccessFact::Active).filter(|_| status == "active");
        let since = since
            .iter()
            .chain(of_firm.into_iter().flatten())
            .max_by_key(|one| one.sequence)
            .cloned();
        // Access ends by the clock, before the leader suspends the account.
        let left = own.iter().find_map(|(fact, origin)| {
            let AccessFact::Leaves(at) = *fact else {
                return None;
            };
            let dated = |set: &Origin| {
                Arc::new(Origin {
                    at: at.max(set.at),
                    ..set.clone()
                })
            };
            (at <= self.at).then(|| ("left", origin.as_deref().map(dated)))
        });
        let (status, since) = left.unwrap_or((status, since));
        let class = match account.class {
            Class::User => "user",
            Class::DelegatedAdmin => "administrator",
            Class::Machine => "machine",
        };
        let line = |kind, value: &str, blocked, origin: &Option<_>| AccessLine {
            kind,
            value: value.to_owned(),
            blocked,
            origin: origin.clone(),
            is_reviewed: kind == "account",
        };
        let review = own.iter().find_map(|(fact, _)| {
            let AccessFact::Reviewed(review) = fact else {
                return None;
            };
            Some(&**review)
        });
        let mut lines = vec![
            line("account", class, None, created),
            line("status", status, None, &since),
        ];
        for (fact, origin) in own.iter() {
            let AccessFact::Has(one) = fact else { continue };
            let (kind, value) = match one {
                Entitlement::Card(_) => ("method", "smartcard"),
                Entitlement::MachineKey(..) => ("method", "key"),
                Entitlement::Authenticator(_, ChannelKind::Authenticator, _) => ("method", "app"),
                Entitlement::Authenticator(_, ChannelKind::Email, _) => ("method", "email"),
                Entitlement::Authenticator(_, ChannelKind::Passkey, _) => ("method", "passkey"),
                Entitlement::Role(role) => ("role", &*role.to_string()),
            };
            let is_reviewed = review.is_some_and(
                |review| matches!(one, Entitlement::Role(role) if review.roles.contains(role)),
            );
            lines.push(AccessLine {
                is_reviewed,
                ..line(kind, value, self.blocked(one, [&own, &firm]), origin)
            });
        }
        let dates = own.iter().filter_map(|(fact, origin)| {
            let AccessFact::Leaves(at) = *fact else {
                return None;
            };
            Some((at, origin.clone()))
        });
        Some(AccountAccess {
            account,
            status,
            lines,
            leaves: dates.min_by_key(|(at, _)| *at),
            review: review.cloned(),
        })
    }

    fn blocked(&self, one: &Entitlement, [own, firm]: [&[DatedFact]; 2]) -> Option<&'static str> {
        let (method, shared) = match one {
            Entitlement::Card(_) => (Some(Method::Smartcard), AccessTarget::Service),
            Entitlement::MachineKey(_, expires_at) if *expires_at <= self.at => {
                return Some("expired");
            }
            Entitlement::MachineKey(..) => (None, AccessTarget::Service),
            Entitlement::Authenticator(..) => (Some(Method::Otp), AccessTarget::Service),
            Entitlement::Role(role) => (None, AccessTarget::Application(role.application.clone())),
        };
        let shared = self.facts.get(&shared);
        let mut all = own.iter().chain(firm).chain(shared.iter());
        all.find_map(|(fact, _)| match (fact, method) {
            (AccessFact::OnHold(held), _) if held == one => Some("on-hold"),
            (AccessFact::PasswordReset, Some(Method::Otp)) => Some("password-reset"),
            (AccessFact::SwitchedOff(off, from, until), Some(method)) if *off == method => {
                let period = *from..until.unwrap_or(UnixMs::NEVER);
                period.contains(&self.at).then_some("switched-off")
            }
            _ => None,
        })
    }
}
