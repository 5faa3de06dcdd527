//! Brings a backup's accounts up to date with the audit records that follow it.
//!
//! The trail holds no secret or address. One that was replaced after the backup is therefore lost,
//! and the earlier one must not work again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{RecoveryPlan, Scope, batch, check_no_branch};
use crate::apply::outcome::Rejection;
use crate::apply::rules::Rules;
use crate::audit::help_desk::{self, right};
use crate::audit::{Facts, Head, Kind, Row, Verdict};
use crate::auth::factor::{Channel, ChannelKind, Method, Reset};
use crate::auth::migration::ParticipantTerms;
use crate::auth::refused_passwords;
use crate::directory::account::suspension::{self, Suspension, SuspensionCause, author};
use crate::directory::account::{Account, By, Status};
use crate::primitives::id::{AccountId, CardNumber, OperatorId};
use crate::primitives::time::UnixMs;
use crate::removal::{self, AccessTarget, MustRepeat, Removal, Reply, hold, lasting, ledger};
use crate::state::State;
use crate::topology::backup::BackupId;

/// The accounts of a backup, while the later audit records are applied to them.
#[derive(Debug, Clone)]
pub struct TrailReplay {
    pub(super) backup: Arc<State>,
    pub(super) live: Arc<State>,
    pub(super) scope: Scope,
    pub(super) accounts: BTreeMap<AccountId, Account>,
    pub(super) firm: (Status, ParticipantTerms),
    /// The accounts that have a deletion of their own.
    pub(super) deleted: BTreeSet<AccountId>,
    /// The times at which the participant was deleted, oldest first.
    pub(super) firm_deletions: Vec<UnixMs>,
    /// The first reason why a removal may be unknown.
    pub(super) gap: Option<String>,
    /// Whether any record after the backup was not added.
    has_unread: bool,
    /// Removals from dropped histories. They apply last, because a resume does not lift a hold.
    held: Vec<(MustRepeat, Vec<Removal>)>,
    /// A card may have passed to another account, and been revoked there.
    revoked_cards: BTreeSet<CardNumber>,
    head: Head,
    /// Recorded as the author of a suspension whose record names nobody.
    operator: OperatorId,
}

pub(super) fn refusal(problem: String) -> Rejection {
    Rejection::BadValues(vec![problem])
}

impl TrailReplay {
    /// Starts with the accounts as the backup has them.
    ///
    /// # Errors
    /// If a branch is open, or the backup lacks the participant or account.
    pub fn new(
        backup: Arc<State>,
        live: Arc<State>,
        scope: Scope,
        operator: OperatorId,
    ) -> Result<Self, Rejection> {
        live.rules().require(Rules::recovers_accounts)?;
        check_no_branch(&live)?;
        let accounts = backup
            .accounts()
            .filter(|one| scope.includes(one) && !backup.is_deleted(one));
        let accounts: BTreeMap<_, _> = accounts.map(|one| (one.id.clone(), one.clone())).collect();
        let firm = match &scope {
            Scope::Participant(id) => backup.firm(id),
            Scope::Account(id) => accounts
                .get(id)
                .and_then(|one| backup.firm(&one.participant)),
        };
        let firm = firm.ok_or_else(|| refusal(format!(
            "the backup has no {scope}; use one that was taken after its creation and before its deletion"
        )))?;
        let terms = backup.terms(&firm.id).cloned();
        let targets = accounts.keys().cloned().map(AccessTarget::Account);
        let targets = targets.chain([AccessTarget::Participant(firm.id.clone())]);
        let held = targets.flat_map(|of| hold::on(&backup, &of));
        let mut held: Vec<_> = held
            .map(|(item, one)| (item.change.clone(), vec![one.clone()]))
            .collect();
        // The raise of the rules held nothing for an account that was deleted by then.
        if live.rules().holds_skipped_repeats() {
            let skipped = removal::legacy::skipped_repeats(&backup).map(|(_, item)| item);
            let own = skipped.filter(
                |item| matches!(&item.of, AccessTarget::Account(id) if accounts.contains_key(id)),
            );
            held.extend(own.map(|item| (item.clone(), removal::covered(&backup, item))));
        }
        Ok(Self {
            held,
            firm: (
                firm.status.clone(),
                terms.unwrap_or_else(|| ParticipantTerms::new(firm.id.clone())),
            ),
            deleted: BTreeSet::new(),
            firm_deletions: Vec::new(),
            gap: known_gap(&backup, &live),
            has_unread: false,
            revoked_cards: BTreeSet::new(),
            head: backup.header.audit,
            accounts,
            backup,
            live,
            scope,
            operator,
        })
    }

    /// Returns a copy that goes on to a later live state. The records so far must have had no gap.
    ///
    /// # Errors
    /// If a branch is open.
    pub fn resume(&self, live: Arc<State>) -> Result<Self, Rejection> {
        check_no_branch(&live)?;
        Ok(Self {
            gap: known_gap(&self.backup, &live),
            live,
            ..self.clone()
        })
    }

    /// The number of the next record to add, until the live state is reached.
    #[must_use]
    pub fn next_sequence(&self) -> Option<u64> {
        Some(self.head.sequence).filter(|next| *next < self.live.header.audit.sequence)
    }

    /// Adds the next record that the node has.
    ///
    /// # Errors
    /// If it belongs to another chain.
    pub fn add(&mut self, row: &Row) -> Result<(), Rejection> {
        if row.sequence >= self.live.header.audit.sequence {
            return self.advance(self.live.header.audit);
        }
        self.advance(Head {
            sequence: row.sequence,
            hash: row.previous,
        })?;
        self.head = row.head();
        if row.verdict != Verdict::Done {
            return Ok(());
        }
        if let Some(item) = removal::item_of(row) {
            self.add_removal(row.kind, item);
        }
        if let Some(account) = row
            .account
            .as_ref()
            .and_then(|id| self.accounts.get_mut(id))
        {
            change_account(account, row);
            if let Some(why) = suspension_in(row, &self.operator) {
                suspension::record(&self.live, account, why);
            }
            if row.kind == Kind::AccountRecovered {
                self.deleted.remove(&account.id);
            }
        } else if row.participant.as_ref() == Some(&self.firm.1.participant) {
            self.change_firm(row);
        }
        Ok(())
    }

    fn advance(&mut self, to: Head) -> Result<(), Rejection> {
        if to.sequence > self.head.sequence {
            let (first, last) = (self.head.sequence, to.sequence - 1);
            self.has_unread = true;
            self.gap.get_or_insert(format!(
                "this node cannot read the audit records {first} to {last}"
            ));
        } else if to != self.head {
            return Err(refusal(format!(
                "the audit trail does not continue the backup at record {}; if a promotion dropped the backup's last changes, use an earlier one",
                to.sequence
            )));
        }
        self.head = to;
        Ok(())
    }

    fn add_removal(&mut self, kind: Kind, item: MustRepeat) {
        let named = removal::named(&item);
        let is_own =
            matches!(&item.of, AccessTarget::Account(id) if self.accounts.contains_key(id));
        if item.has_namesake(&self.live) {
            return;
        }
        if kind != Kind::RemovalListed {
            self.remove(&item, &named);
        } else if is_own || matches!(item.of, AccessTarget::Participant(_)) {
            // A dropped removal can be older than the backup, so it may not cover every credential.
            let mut covered = removal::covered(&self.backup, &item);
            covered.extend(
                named
                    .into_iter()
                    .filter(|one| matches!(one, Removal::Role(_))),
            );
            self.held.push((item, covered));
        }
    }

    fn remove(&mut self, item: &MustRepeat, removals: &[Removal]) {
        let (at, by) = (
            item.at,
            author(&item.by).unwrap_or_else(|| By::Operator(self.operator.clone())),
        );
        let (status, terms) = &mut self.firm;
        let is_firm = matches!(&item.of, AccessTarget::Participant(id) if *id == terms.participant);
        for one in removals {
            if let Removal::Card(number) = one {
                self.revoked_cards.extend(number.clone());
            }
            match (&item.of, one) {
                (AccessTarget::Account(id), Removal::Deletion) => {
                    self.deleted.insert(id.clone());
                }
                // Neither a forged record nor an older backup may make staff administrators.
                (_, Removal::Role(role)) if help_desk::is_role(&self.live, role) => {}
                (AccessTarget::Account(id), Removal::Role(role))
                    if right::is_right(&self.live, role) =>
                {
                    if let Some(account) = self.accounts.get_mut(id) {
                        right::withdraw(&self.live, account, role);
                    }
                }
                (AccessTarget::Account(id), _) => {
                    if let Some(account) = self.accounts.get_mut(id) {
                        strip(account, one, at, &by);
                    }
                }
                (AccessTarget::Application(_), Removal::Role(_)) => {
                    self.accounts
                        .values_mut()
                        .for_each(|account| strip(account, one, at, &by));
                }
                (_, Removal::Suspension) if is_firm => {
                    *status = Status::Suspended { at, by: by.clone() }
                }
                (_, Removal::Method(method, switch)) if is_firm => {
                    terms.methods.set(
                        *method,
                        removal::stricter(terms.methods.get(*method), *switch, at),
                    );
                }
                _ => {}
            }
        }
    }

    /// Records why a removal from a dropped history suspends its account.
    fn record_held_suspension(&mut self, item: &MustRepeat, removals: &[Removal]) {
        let AccessTarget::Account(id) = &item.of else {
            return;
        };
        let Some(account) = self.accounts.get_mut(id) else {
            return;
        };
        let by = By::Operator(self.operator.clone());
        let suspends = account.active() && removals.contains(&Removal::Suspension);
        let repeated = || Suspension::new(SuspensionCause::Repeat, self.live.header.clock, &by, "");
        if let Some(why) = Suspension::from_theft(item, &by).or_else(|| suspends.then(repeated)) {
            suspension::record(&self.live, account, why);
        }
    }

    fn change_firm(&mut self, row: &Row) {
        let (status, terms) = &mut self.firm;
        match (row.kind, row.read_facts()) {
            (Kind::ParticipantDeleted, _) => self.firm_deletions.push(row.at),
            (Kind::ParticipantResumed, _) => *status = Status::Active,
            (
                _,
                Some(Facts::Enrolment {
                    session,
                    is_enrolled,
                }),
            ) => {
                if is_enrolled {
                    terms.enrolled.extend([session]);
                } else {
                    terms.enrolled.retain(|id| *id != session);
                }
            }
            _ => {}
        }
    }

    /// Plans the recovery. Records that were not added count as a gap.
    ///
    /// # Errors
    /// If the trail does not lead to the live state, or nothing can be recovered.
    pub fn finish(mut self, backup: BackupId) -> Result<RecoveryPlan, Rejection> {
        self.advance(self.live.header.audit)?;
        // Items of one target and time cannot be told apart here, so all of them must be waived.
        let mut waived = BTreeMap::new();
        let live = Arc::clone(&self.live);
        for item in live.items.iter() {
            let key = (&item.change.of, item.change.kind, item.change.at);
            *waived.entry(key).or_insert(true) &= matches!(item.reply, Some(Reply::Waived { .. }));
            // A backup under earlier rules has no hold on what an import had brought back.
            if live.rules().keeps_lasting_removals() {
                let imported = lasting::import::brought_back(&self.backup, &item.change);
                if !imported.is_empty() {
                    self.held.push((item.change.clone(), imported));
                }
            }
        }
        for (item, removals) in std::mem::take(&mut self.held) {
            if waived.get(&(&item.of, item.kind, item.at)) != Some(&true) {
                self.record_held_suspension(&item, &removals);
                self.remove(&item, &removals);
            }
        }
        let by = By::Operator(self.operator.clone());
        for account in self.accounts.values_mut() {
            account
                .card
                .take_if(|card| self.revoked_cards.contains(&card.number));
            for one in batch::conflicts(&live, account) {
                strip(account, &one, live.header.clock, &by);
            }
            // Without the records, only the kind of credential that was removed is known.
            if self.has_unread {
                let since = self.backup.header.audit.sequence;
                for one in lasting::removed_since(&live, account, since) {
                    strip(account, &one, live.header.clock, &by);
                }
            }
            if let Some(saved) = self.backup.account(&account.id) {
                let reported = lasting::reported_passwords(&live, saved);
                refused_passwords::keep_ended(saved, account, &reported);
            }
        }
        RecoveryPlan::new(self, backup)
    }
}

fn known_gap(backup: &State, live: &State) -> Option<String> {
    if !backup.rules().holds_removals() {
        return Some(
            "the backup is from before release 0.4.0, whose records do not name every removal"
                .to_owned(),
        );
    }
    let mut later = ledger::histories(live).filter(|one| one.at >= backup.header.clock);
    let open = later.find(|one| one.open_gap().is_some())?;
    Some(format!("some records of {} have not been read", open.id))
}

/// Returns the reason that a record gives for a suspension, if it is one.
fn suspension_in(row: &Row, unnamed: &OperatorId) -> Option<Suspension> {
    let given = row.read_reason().unwrap_or_default();
    let (cause, reason) = match (row.kind, row.facts.as_deref()) {
        (Kind::AccountReportedStolen, _) => (SuspensionCause::Theft, given),
        (Kind::AccountSuspended, Some(Facts::LeavingDate(Some(date)))) => {
            let cause = SuspensionCause::LeavingDate;
            return Some(Suspension::new(cause, row.at, &date.by, ""));
        }
        (Kind::AccountSuspended, Some(Facts::Unused { .. })) => {
            let cause = SuspensionCause::Unused;
            return Some(Suspension::new(cause, row.at, &By::Policy, ""));
        }
        (Kind::AccountSuspended, _) => (SuspensionCause::Decision, given),
        _ => return None,
    };
    let by = author(&row.by).unwrap_or_else(|| By::Operator(unnamed.clone()));
    Some(Suspension::new(cause, row.at, &by, reason))
}

/// Applies a record's replacements and grants.
fn change_account(account: &mut Account, row: &Row) {
    match (row.kind, row.method) {
        (Kind::PasswordChanged, Some(Method::Smartcard)) | (Kind::CardRegistered, _) => {
            account.card = None
        }
        (Kind::PasswordChanged | Kind::PasswordReset, _) => reset(account, Reset::Password),
        (Kind::ChannelReplaced | Kind::ChannelReset, _) => reset(account, Reset::Channel),
        (Kind::Initiated, _) => account.revoke_otp(),
        (Kind::EmailSet, _) => drop_address(account),
        (Kind::AccountResumed, _) => suspension::resume(account),
        (Kind::LeavingDateSet, _) => {
            if let Some(Facts::LeavingDate(date)) = row.facts.as_deref() {
                account.leaving.clone_from(date);
            }
        }
        (Kind::RoleGranted, _) => account.roles.extend(row.role().cloned()),
        _ => {}
    }
}

fn strip(account: &mut Account, removal: &Removal, at: UnixMs, by: &By) {
    match (removal, &account.otp) {
        // As in a repeat: whoever had the password may have added an authenticator.
        (Removal::Password(Method::Otp, _), _) => account.revoke_otp(),
        (Removal::Password(Method::Smartcard, _), _) => account.card = None,
        (Removal::Address(_), _) => drop_address(account),
        (Removal::AuthenticatorsExcept(_), _) => reset(account, Reset::Channel),
        (Removal::Authenticator(..) | Removal::PasskeyAlone(_), Some(otp))
            if !otp.has_authenticator() => {}
        _ => {
            removal::remove_from(account, removal, at, by.clone());
        }
    }
}

fn reset(account: &mut Account, factor: Reset) {
    if account
        .otp
        .as_ref()
        .is_some_and(|otp| otp.reset != Some(factor))
    {
        account.reset(factor);
    }
}

/// Mailed codes end too, or the next address would get them without the usual wait.
fn drop_address(account: &mut Account) {
    account.email = None;
    if let Some(otp) = account
        .otp
        .as_mut()
        .filter(|otp| otp.has(ChannelKind::Email))
    {
        otp.edit(|all| all.retain(|one| one.channel != Channel::Email));
    }
}
