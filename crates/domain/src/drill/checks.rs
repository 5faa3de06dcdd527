//! Compares an audit trail with a state. The two are written by different code, so a fault in one
//! shows as a difference. Audit records are added one at a time, to keep memory use low.

use std::collections::BTreeSet;

use super::statement::{ChangedAccounts, Discards, Initiations, LISTED_MAX, Tally};
use crate::access::keys::{SecretLocation, encrypted_values};
use crate::audit::{Kind, Row, Verdict};
use crate::auth::factor::{Card, Ciphertext, Otp, Password};
use crate::directory::account::{Account, Email};
use crate::primitives::id::AccountId;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Checks that every initiation in the main line's audit trail is in its state (I3).
#[derive(Debug, Default)]
pub struct InitiationCheck {
    since: Option<UnixMs>,
    initiated: BTreeSet<AccountId>,
}

impl InitiationCheck {
    /// Adds the next audit record.
    pub fn add(&mut self, row: &Row) {
        self.since.get_or_insert(row.at);
        let (Some(account), Verdict::Done) = (&row.account, &row.verdict) else {
            return;
        };
        // A reset of the password or the channel can undo an initiation too, if the other one is
        // already reset.
        let may_revoke = matches!(
            row.kind,
            Kind::OtpRevoked
                | Kind::AccountReportedStolen
                | Kind::AccountDeleted
                | Kind::AccountRecovered
                | Kind::PasswordReset
                | Kind::ChannelReset
        );
        if row.kind == Kind::Initiated {
            self.initiated.insert(account.clone());
        } else if may_revoke {
            self.initiated.remove(account);
        }
    }

    /// Compares the audited initiations with `state`, which must be the state right after the last
    /// audit record that was added.
    #[must_use]
    pub fn finish(self, state: &State) -> Initiations {
        let mut result = Initiations {
            since: self.since.unwrap_or_default(),
            ..Initiations::default()
        };
        for id in self.initiated {
            let account = state.account(&id);
            // Skip deleted accounts: deleting a participant writes no audit record per account.
            if account.is_some_and(|account| state.is_deleted(account)) {
                continue;
            }
            let found = account.is_some_and(|account| account.otp.is_some());
            result.audited += 1;
            result.found += u64::from(found);
            if !found && result.lost.len() < LISTED_MAX {
                result.lost.push(id.to_string());
            }
        }
        result
    }
}

/// Checks that every encrypted value in the state can be decrypted.
pub fn check_secrets(
    state: &State,
    decrypt: impl Fn(&SecretLocation, &Ciphertext) -> Result<(), String>,
) -> Tally {
    let mut tally = Tally::default();
    for (place, ciphertext) in encrypted_values(state, |_| true) {
        tally.add(decrypt(&place, ciphertext).map_err(|why| format!("{}: {why}", owner(&place))));
    }
    tally
}

fn owner(place: &SecretLocation) -> &AccountId {
    match place {
        SecretLocation::Verifier { account, .. }
        | SecretLocation::Seed { account }
        | SecretLocation::MailedHalf { account }
        | SecretLocation::IssuedHalf { account }
        | SecretLocation::AskedFor { account, .. }
        | SecretLocation::ProcedureSeed { account, .. }
        | SecretLocation::ProcedureCode { account, .. }
        | SecretLocation::LoginCode { account, .. } => account,
    }
}

/// The kinds of audit record that describe nothing for a rollover to discard. Every other kind
/// counts as a change.
///
/// The list of a branch's discarded changes is built from `Kind::changes_account`. `NOT_CHANGES` is
/// deliberately independent of that function, so that a mistake in either one fails the check.
const NOT_CHANGES: &[Kind] = &[
    Kind::Founded,
    Kind::ClockAdvanced,
    Kind::ClockRepaired,
    Kind::RulesRaised,
    Kind::AccessBaseline,
    Kind::AccessChanged,
    Kind::AccountImported,
    Kind::CalendarSet,
    Kind::PolicySet,
    Kind::ProtectionDegraded,
    Kind::ProtectionRecovered,
    Kind::ProtectionConfirmed,
    Kind::OutageRecorded,
    Kind::Promoted,
    Kind::WitnessChanged,
    Kind::WitnessRecorded,
    Kind::PromotionObserved,
    Kind::LossFound,
    Kind::ReinstatementPaused,
    Kind::PrimaryOffAnnounced,
    Kind::NodesChanged,
    Kind::NodesSettled,
    Kind::SwitchStarted,
    Kind::SwitchDone,
    Kind::SwitchGivenUp,
    Kind::ActApproved,
    Kind::ApprovalWithdrawn,
    Kind::SessionOpened,
    Kind::SessionConfirmed,
    Kind::BranchStarted,
    Kind::SessionStarted,
    Kind::SessionClosed,
    Kind::RolledOver,
    Kind::SessionAbandoned,
    Kind::SessionAdopted,
    Kind::HoldsAnswered,
    Kind::DroppedRecordsRead,
    Kind::RemovalListed,
    Kind::RemovalRepeated,
    Kind::RemovalsWaived,
    Kind::ChangeApproved,
    Kind::MigrationProposed,
    Kind::GoLiveSet,
    Kind::RevocationListSet,
    Kind::ActivationIssued,
    Kind::TokensEnded,
    Kind::ActReviewed,
    Kind::ActUnreviewed,
    Kind::LoginBegun,
    Kind::CodeResent,
    Kind::CodeMailed,
    Kind::CardRejected,
    Kind::LoginLookedUp,
    Kind::LoginVerified,
    Kind::AttemptsUnheard,
    Kind::ConnectivityCompleted,
    Kind::LoggedOut,
    Kind::TokenTouched,
    Kind::ActivationRequested,
    Kind::InitiationBegun,
    Kind::PasswordResetBegun,
    Kind::PasswordRehashed,
    Kind::StepUpBegun,
    Kind::StepUpVerified,
    Kind::ReplacementBegun,
    Kind::AdditionBegun,
    Kind::Repeated,
    Kind::RemindersSent,
    Kind::UnusedWarned,
    Kind::AccessReviewDue,
    Kind::ForgottenTold,
    Kind::NoticeSent,
    Kind::NoticeGivenUp,
    Kind::RegistrationApproved,
    Kind::CallerRegistered,
    Kind::CallerRetired,
    Kind::CallerDeleted,
    Kind::ScriptGrantApproved,
    Kind::ScriptGranted,
    Kind::ScriptGrantWithdrawn,
    Kind::ScriptRun,
    Kind::DrillRecorded,
    Kind::ShadowCancelled,
    Kind::SessionMissed,
    Kind::ResumeDeferred,
    Kind::LeaseEnded,
    Kind::SessionWithdrawn,
    Kind::WindowReleased,
    Kind::KeyAnnounced,
    Kind::KeyProved,
    Kind::KeyUsed,
    Kind::ValuesResealed,
    Kind::KeyRetired,
    Kind::NodeKeyRegistered,
    Kind::BackupTaken,
    Kind::BackupVerified,
    Kind::BackupRecoveryBegun,
    Kind::Restored,
    Kind::RetentionSet,
    Kind::LegalHoldPlaced,
    Kind::LegalHoldLifted,
    Kind::AuditArchived,
    Kind::ApplicationRegistered,
    Kind::ClientRetired,
    Kind::SecretOverlapEnded,
    Kind::ConfirmationTurnedOn,
    Kind::ClientAdmitted,
    Kind::SigningKeyAdded,
    Kind::ClientAuthorized,
    Kind::ClientTokenIssued,
    Kind::MachineKeyExpiring,
    Kind::MachineTokenIssued,
    Kind::ClientTokenRevoked,
    Kind::ClientAuthenticated,
    Kind::LoginContinued,
    Kind::LoginsExpired,
    Kind::LogoutsReported,
    Kind::Read,
    Kind::WatchBegun,
    Kind::WatchEnded,
];

/// Checks that every change on a branch is on the list of changes that the rollover discards (I5).
#[derive(Debug, Default)]
pub struct DiscardCheck {
    audited: u64,
    listed_accounts: BTreeSet<AccountId>,
    /// Whether the branch had an import, whose audit record does not name the accounts it created.
    lists_import: bool,
}

impl DiscardCheck {
    /// Adds the next audit record of the branch.
    pub fn add(&mut self, row: &Row) {
        let changes = !NOT_CHANGES.contains(&row.kind) || row.repeat.is_some();
        self.audited += u64::from(changes && row.verdict == Verdict::Done);
        if row.is_change() {
            self.listed_accounts.extend(row.account.clone());
            self.lists_import |= row.kind == Kind::AccountsImported;
        }
    }

    /// Compares the number of audited changes with `listed`, the number reported as discarded. If
    /// `states` (the branch's first and last state) is given, also checks that every changed
    /// account was reported.
    #[must_use]
    pub fn finish(self, listed: u64, states: Option<(&State, &State)>) -> Discards {
        Discards {
            listed,
            audited: self.audited,
            accounts: states.map(|(genesis, closed)| self.compare(genesis, closed)),
        }
    }

    fn compare(&self, genesis: &State, closed: &State) -> ChangedAccounts {
        let mut result = ChangedAccounts::default();
        for account in closed.accounts() {
            let before = genesis.account(&account.id);
            if before.is_some_and(|before| is_unchanged(before, account)) {
                continue;
            }
            result.changed += 1;
            let is_imported = before.is_none() && self.lists_import;
            if is_imported || self.listed_accounts.contains(&account.id) {
                result.listed += 1;
            } else if result.unlisted.len() < LISTED_MAX {
                result.unlisted.push(account.id.to_string());
            }
        }
        result
    }
}

/// Whether two versions of an account differ only in what a login can change.
pub(crate) fn is_unchanged(before: &Account, after: &Account) -> bool {
    stable_fields(before) == stable_fields(after)
}

/// Returns the fields of an account that only an audited change may alter. A mere login can alter
/// the others: failure counters, the last code used, and the password hash (by rehashing).
fn stable_fields(account: &Account) -> impl PartialEq + '_ {
    let Account {
        id: _, // Both accounts were looked up by it.
        participant,
        class,
        title,
        email,
        status,
        card,
        otp,
        attempts: _,      // A login changes it.
        passwords_set: _, // Reflected in the passwords' versions.
        last_login: _,    // A login changes it.
        usage: _,         // The times of other changes, and a warning.
        taken_at: _,      // Only the time of another change.
        transfer: _,      // Changes only with an initiation or a deletion.
        last_counters: _, // Set only by a deletion.
        lost: _,          // Only the reason for another change.
        suspensions: _,   // Only the reasons for the status.
        import: _,        // Never changes.
        review,
        refused_passwords: _, // Changes only with a password.
        subject,
        roles,
        methods,
        leaving,
        keys,
    } = account;
    let email = email.as_ref().map(|email| {
        let Email {
            address,
            since: _,      // Changes with the address.
            codes_from: _, // Changes with the address.
            changed_by: _, // Changes with the address.
            unproved: _,   // Changes with an initiation.
            confirmed: _,  // A login with a mailed code changes it.
        } = email;
        address
    });
    let card = card
        .as_deref()
        .map(|Card { number, password }| (number, password_version(password)));
    let otp = otp.as_deref().map(|otp| {
        let Otp {
            password,
            channel: _,  // A login changes its last step; a replacement sets `changed_at`.
            failures: _, // A login changes it.
            initiated_at: _, // Set with `changed_at`.
            changed_at,
            reset,
            spent_steps: _, // Only guards against the reuse of codes.
            inventory,
        } = otp;
        // A login changes an authenticator's counter and its date of last use.
        let names: Vec<_> = otp
            .authenticators()
            .map(|(label, _)| (label.id, label.name))
            .collect();
        let recovery = &inventory.recovery;
        (
            password_version(password),
            changed_at,
            reset,
            names,
            recovery,
        )
    });
    // A warning changes a key's record.
    let keys = keys.iter().flatten().map(|key| (key.id, key.expires_at));
    let sso = (subject, roles, Vec::from_iter(keys));
    (
        participant,
        class,
        title,
        (status, leaving, review),
        methods,
        email,
        card,
        otp,
        sso,
    )
}

fn password_version(password: &Password) -> u64 {
    let Password {
        verifier: _, // A login can rehash it.
        version,
        set_at: _, // Changes with the version.
    } = password;
    *version
}
