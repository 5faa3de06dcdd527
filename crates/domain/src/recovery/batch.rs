//! Checks and applies one log entry of an approved recovery.

use serde::{Deserialize, Serialize};

use super::{LastCounters, Scope, Terms, check_no_branch};
use crate::access::keys::account_secrets;
use crate::access::registration::Retired;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind, RepeatReason};
use crate::auth::authenticator::passkey;
use crate::auth::factor::Ciphertext;
use crate::auth::migration::ParticipantTerms;
use crate::directory::account::transfer::name_digests;
use crate::directory::account::unused::Usage;
use crate::directory::account::{Account, By, Status};
use crate::directory::notice;
use crate::directory::participant::Participant;
use crate::line::LineId;
use crate::machine;
use crate::primitives::id::{AccountId, SessionId};
use crate::removal::{self, AccessTarget, MustRepeat, Removal, ledger};
use crate::state::State;

/// Few enough that other callers' entries hardly wait.
pub(super) const ACCOUNTS_MAX: usize = 32;

/// One log entry of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The approved terms.
    pub terms: Terms,
    /// The participant's status and settings, in the entry that recovers it.
    pub participant: Option<(Status, ParticipantTerms)>,
    /// The accounts, without the access that they have lost since the backup.
    pub accounts: Vec<Account>,
    /// The number of must-repeat items that the plan knew. A new one may concern these accounts.
    pub known_items: usize,
    /// The history that gets the holds, if the terms ask for them.
    pub history: SessionId,
    /// Whether this entry ends the recovery.
    pub is_last: bool,
}

impl Batch {
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Ciphertext> {
        let all = self
            .accounts
            .iter()
            .flat_map(|one| account_secrets(one, |_| true));
        all.map(|(_, ciphertext)| ciphertext)
    }

    pub(crate) fn apply(&self, state: &mut State, context: &Context<'_>) -> Effect {
        let approval = match self.validate(state, context) {
            Ok(approval) => approval,
            Err(rejection) => {
                return Effect::rejected(rejection, Event::new(Kind::AccountRecovered));
            }
        };
        if let Scope::Participant(id) = &self.terms.scope {
            state.erase_some_of(id.clone());
        }
        let mut events = Vec::from_iter(self.put_participant(state));
        events.extend(
            self.accounts
                .iter()
                .map(|one| put_account(state, one.clone(), &approval)),
        );
        for event in &mut events {
            event.by = Some(By::Operator(approval.by.clone()).to_string());
            event.detail = Some(approval.reason.clone());
            event.reason = Some(approval.reason.clone());
        }
        if self.terms.is_held {
            let numbered = self.accounts.iter().zip(state.header.audit.sequence..);
            let items: Vec<_> = numbered
                .map(|(one, number)| hold(state, &one.id, number))
                .collect();
            if ledger::history(state, &self.history).is_none() {
                state.dropped.set(ledger::new_history(
                    state,
                    self.history.clone(),
                    ledger::Cause::Restore,
                    None,
                ));
            }
            events.extend(ledger::record(state, &self.history, &items));
        }
        if self.is_last {
            state.pending.remove(&self.terms.scope.pending_key());
        }
        Effect {
            events,
            ..Effect::done(Answer::Nothing, Event::new(Kind::AccountRecovered))
        }
    }

    /// Returns the time, an approving operator and the reason, for the records.
    fn validate(&self, state: &State, context: &Context<'_>) -> Result<Retired, Rejection> {
        if !matches!(context.actor, Actor::Node(_)) || state.header.line != LineId::Main {
            return Err(Rejection::NotAllowed);
        }
        check_no_branch(state)?;
        let by = self.terms.approvals(state, context.now)?.into_keys().next();
        if self.accounts.len() > ACCOUNTS_MAX {
            return Err(Rejection::TooMany);
        }
        let is_firm_as_planned = self.participant.iter().all(|(_, terms)| {
            let status = state.participant(&terms.participant).map(|firm| &firm.status);
            self.terms.scope == Scope::Participant(terms.participant.clone())
                && !state.erasing.contains(&terms.participant)
                && matches!(status, Some(Status::Deleted { at, .. }) if *at == self.terms.deleted_at)
        });
        let is_as_planned = is_firm_as_planned
            && self.known_items == state.items.len()
            && self.accounts.iter().all(|one| self.may_replace(state, one));
        is_as_planned.then_some(()).ok_or(Rejection::ChangedSince)?;
        Ok(Retired {
            at: context.now,
            by: by.ok_or(Rejection::NotAllowed)?,
            reason: format!("recovered from backup {}", self.terms.backup),
        })
    }

    fn may_replace(&self, state: &State, account: &Account) -> bool {
        // Each deletion raises `passwords_set`, so a plan cannot undo a later one.
        let is_deleted = |known: &Account| {
            known.deleted()
                && is_same_person(known, account)
                && known.passwords_set == account.passwords_set
        };
        self.terms.scope.includes(account)
            && state.firm(&account.participant).is_some()
            && state.account(&account.id).is_some_and(is_deleted)
            && conflicts(state, account).is_empty()
    }

    fn put_participant(&self, state: &mut State) -> Option<Event> {
        let (status, terms) = self.participant.clone()?;
        let firm = state.participant(&terms.participant)?.clone();
        let mut event = Event::new(Kind::ParticipantRecovered);
        event.participant = Some(firm.id.clone());
        if terms != ParticipantTerms::new(firm.id.clone()) {
            state.terms.set(terms);
        }
        state.put_participant(Participant { status, ..firm });
        Some(event)
    }
}

/// An id from a history that a promotion dropped can belong to somebody else now.
pub(super) fn is_same_person(one: &Account, other: &Account) -> bool {
    (one.subject, &one.participant, one.class) == (other.subject, &other.participant, other.class)
        && name_digests(one).eq(name_digests(other))
}

/// Returns the account's roles that no longer exist, and its credentials that somebody else has now.
pub(super) fn conflicts(state: &State, account: &Account) -> Vec<Removal> {
    let is_other = |owner: Option<&AccountId>| owner.is_some_and(|id| *id != account.id);
    let card = account
        .card
        .iter()
        .filter(|card| is_other(state.by_card.get(&card.number)));
    let mut found: Vec<_> = card.map(|_| Removal::Card(None)).collect();
    for (label, channel) in account.otp.iter().flat_map(|otp| otp.authenticators()) {
        let key = channel
            .passkey()
            .map(|one| passkey::index_key(&one.credential_id));
        if is_other(key.and_then(|key| state.by_passkey.get(&key))) {
            found.push(Removal::Authenticator(label.id, channel.kind()));
        }
    }
    // The trail may lack the removal of a key, but the bar outlasts it.
    let keys = account.machine_keys().iter();
    let taken = keys.filter(|key| machine::key::is_taken(state, &account.participant, key.id));
    found.extend(taken.map(|key| Removal::MachineKey(Some(key.id))));
    let undeclared = account.roles.iter().filter(|role| {
        let application = state.sso.application(&role.application);
        application.is_none_or(|one| !one.settings.roles.contains(&role.name))
            && !crate::audit::help_desk::is_role(state, role)
    });
    found.extend(undeclared.cloned().map(Removal::Role));
    found
}

fn put_account(state: &mut State, mut account: Account, approval: &Retired) -> Event {
    let kept = state
        .account(&account.id)
        .and_then(|one| one.last_counters.as_deref());
    let counters = kept.cloned().unwrap_or_else(|| {
        let mut counters = LastCounters::from_account(&account);
        counters.last_step = state.policy.latest_totp_step(approval.at);
        counters
    });
    counters.restore(&mut account);
    if let Some(otp) = &mut account.otp {
        otp.inventory.recovery = None;
    }
    account.taken_at = Some(approval.at);
    account.usage = Usage::created_now(state);
    // The backup's confirmation may be of other roles, or from a history that was dropped since.
    account.review = crate::directory::access_review::ReviewMark::for_new_account(state);
    state.short_lived.tokens.end_for_account(&account.id);
    state.put_account(account.clone());
    state.outbox.note_only(&account, notice::Kind::Recovered);
    removal::reject_waiting(
        state,
        &AccessTarget::Account(account.id.clone()),
        approval.at,
        approval,
    );
    Event::for_account(Kind::AccountRecovered, &account)
}

fn hold(state: &State, id: &AccountId, sequence: u64) -> MustRepeat {
    MustRepeat {
        sequence,
        of: AccessTarget::Account(id.clone()),
        kind: RepeatReason::Unclassified,
        method: None,
        role: None,
        authenticator: None,
        at: state.header.clock,
        by: "recovery".to_owned(),
        stands_for: None,
        removals: vec![Removal::Suspension],
        firm: None,
    }
}
