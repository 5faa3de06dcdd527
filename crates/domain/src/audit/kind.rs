//! The types of audit events.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::apply::planted::{self, Fault};

/// The type of event that an audit record describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// The cluster was bootstrapped.
    Founded,
    /// The clock was moved.
    ClockAdvanced,
    /// The line's rules version, which selects how commands are applied, was raised.
    RulesRaised,
    /// The calendar was set.
    CalendarSet,
    /// The policy was set.
    PolicySet,
    /// Replication degraded to asynchronous: responses no longer wait for the secondary.
    ProtectionDegraded,
    /// Replication is synchronous again.
    ProtectionRecovered,
    /// The secondary knows that `strict` mode has ended, or that a witness was dismissed.
    ProtectionConfirmed,
    /// A switchover began. Neither centre serves logins until it ends.
    SwitchStarted,
    /// A switchover completed: the other centre is the primary.
    SwitchDone,
    /// A switchover was aborted, and the primary is unchanged.
    SwitchGivenUp,
    /// A promotion started a new main line.
    Promoted,
    /// Operators added, replaced, removed or overrode the witness, or changed its mode.
    WitnessChanged,
    /// The main line stored a signed record of the witness.
    WitnessRecorded,
    /// In observe mode, the secondary would have promoted itself.
    PromotionObserved,
    /// The old primary has acknowledged writes that a witnessed promotion lost.
    LossFound,
    /// The old primary will not be reinstated automatically.
    ReinstatementPaused,
    /// An operator announced that the primary will be off for a session.
    PrimaryOffAnnounced,
    /// A centre's set of nodes was changed.
    NodesChanged,
    /// A change of nodes completed: only the secondary's new nodes now count towards protection.
    NodesSettled,
    /// An operator approved an operation.
    ActApproved,
    /// A session at the secondary was opened. This entry is the boundary.
    SessionOpened,
    /// The main line recorded that a session's branch has started.
    SessionConfirmed,
    /// A branch began.
    BranchStarted,
    /// A session began to serve logins.
    SessionStarted,
    /// A session closed.
    SessionClosed,
    /// A branch was discarded.
    RolledOver,
    /// A session was abandoned.
    SessionAbandoned,
    /// The main line recorded a session that the secondary had opened without the primary.
    SessionAdopted,
    /// Must-repeat items that were still unanswered after a rollover were repeated or waived.
    HoldsAnswered,
    /// Participants and accounts were imported.
    AccountsImported,
    /// One account of an import, with its methods and roles.
    AccountImported,
    /// Access changed through an operation that has no record of its own for this target.
    AccessChanged,
    /// An upgraded cluster began to record changes of access.
    AccessBaseline,
    /// An account was suspended.
    AccountSuspended,
    /// An account was reported stolen, which suspended it and revoked all its credentials.
    AccountReportedStolen,
    /// An account's password and OTP channel were revoked.
    OtpRevoked,
    /// An account was created.
    AccountCreated,
    /// A suspended account was resumed.
    AccountResumed,
    /// An account's leaving date was set or cleared.
    LeavingDateSet,
    /// An account's failure counters were cleared.
    AccountUnlocked,
    /// An account's display name was changed.
    AccountRenamed,
    /// An account was deleted.
    AccountDeleted,
    /// An e-mail address was registered or changed.
    EmailSet,
    /// A card was registered.
    CardRegistered,
    /// A card was revoked.
    CardRevoked,
    /// A password was reset, and must be set again.
    PasswordReset,
    /// An OTP channel was reset, and must be set up again.
    ChannelReset,
    /// A participant was created or renamed.
    ParticipantSet,
    /// A participant was suspended, which blocks all its accounts.
    ParticipantSuspended,
    /// A suspended participant was resumed.
    ParticipantResumed,
    /// A participant was deleted, with all its accounts.
    ParticipantDeleted,
    /// A change request was made.
    ChangeRequested,
    /// A change request was approved and applied.
    ChangeApproved,
    /// A change request was rejected.
    ChangeRejected,
    /// A change request was withdrawn.
    ChangeWithdrawn,
    /// An operator approved a change to a login method, or to the date on which smartcard logins
    /// end.
    MigrationProposed,
    /// Go-live (the end of smartcard logins) was scheduled, approved, postponed or cancelled.
    GoLiveSet,
    /// A login method was enabled or disabled.
    MethodsSet,
    /// A participant was signed up for a session, or its sign-up was withdrawn.
    EnrolmentSet,
    /// A newer revocation list was set.
    RevocationListSet,
    /// An administrator issued one half of an activation code. The other half goes by e-mail.
    ActivationIssued,
    /// An administrator ended tokens.
    TokensEnded,
    /// A second person reviewed an operation that removed access.
    ActReviewed,
    /// An operation that removed access was dropped from the review queue before a second person
    /// reviewed it.
    ActUnreviewed,
    /// Two people confirmed an account's roles and status in an access review.
    AccessConfirmed,
    /// An administrator was reminded of the firm's access review.
    AccessReviewDue,
    /// A login was started.
    LoginBegun,
    /// A code was sent again.
    CodeResent,
    /// The delivery of a login's or an activation's code succeeded or was given up.
    CodeMailed,
    /// The card listener rejected a browser's smartcard.
    CardRejected,
    /// Somebody looked up why a person cannot log in.
    LoginLookedUp,
    /// A login's second factor was checked.
    LoginVerified,
    /// A count of login attempts that were rejected without being checked. Outside a session, no
    /// line accepts this record, so it goes to the node's local audit trail of reads.
    AttemptsUnheard,
    /// A person logged in during a test session, which completes their connectivity test (R27, R28,
    /// R51).
    ConnectivityCompleted,
    /// A person logged out, or ended their own tokens.
    LoggedOut,
    /// A token's idle timeout was extended.
    TokenTouched,
    /// An activation code was requested.
    ActivationRequested,
    /// An initiation was started.
    InitiationBegun,
    /// 2FA was initiated (R30, R31).
    Initiated,
    /// A password was changed.
    PasswordChanged,
    /// An unchanged password was rehashed with the current cost parameters.
    PasswordRehashed,
    /// A step-up was requested.
    StepUpBegun,
    /// A step-up was verified.
    StepUpVerified,
    /// An OTP channel replacement was started.
    ReplacementBegun,
    /// An OTP channel was replaced.
    ChannelReplaced,
    /// A retried request was deduplicated.
    Repeated,
    /// An operator sent reminders to set up 2FA.
    RemindersSent,
    /// People were notified of changes that a rollover discarded.
    ForgottenTold,
    /// A notice was mailed.
    NoticeSent,
    /// A notice could not be mailed, and will not be retried.
    NoticeGivenUp,
    /// A new key was announced.
    KeyAnnounced,
    /// A node proved that it holds an announced key.
    KeyProved,
    /// A key was activated.
    KeyUsed,
    /// Values encrypted under older keys were re-encrypted.
    ValuesResealed,
    /// A key was retired.
    KeyRetired,
    /// An operator approved a caller's registration or deletion.
    RegistrationApproved,
    /// A caller was registered, or its key was replaced.
    CallerRegistered,
    /// A caller was retired, which removes its access.
    CallerRetired,
    /// A retired caller was permanently deleted.
    CallerDeleted,
    /// An operator approved a script's grant: its authorisation to run certain operations.
    ScriptGrantApproved,
    /// A script's authorisation took effect, because enough operators approved it.
    ScriptGranted,
    /// A script's authorisation was withdrawn.
    ScriptGrantWithdrawn,
    /// A script's operation on a branch was counted against the number that it is allowed.
    ScriptRun,
    /// A backup of the main line was taken.
    BackupTaken,
    /// The cluster was bootstrapped from another cluster's backup.
    Restored,
    /// Audit records or accounts were read. Recorded only in the serving node's local audit trail
    /// of reads.
    Read,
    /// A caller opened a stream of events. Recorded only in the node's local audit trail of reads.
    WatchBegun,
    /// A caller's stream of events ended. Recorded only in the node's local audit trail of reads.
    WatchEnded,
    /// The line's clock was ahead, and an operator set it back to the nodes' time.
    ClockRepaired,
    /// A drill's result was recorded.
    DrillRecorded,
    /// A shadow drill (a drill that leaves the primary serving) was cancelled.
    ShadowCancelled,
    /// Nobody opened a scheduled session at the secondary, so the primary resumed.
    SessionMissed,
    /// A drill script stopped the primary from resuming, while it waited for that centre to be
    /// switched off.
    ResumeDeferred,
    /// An application's settings took effect, because enough operators approved them.
    ApplicationRegistered,
    /// An application's OpenID Connect client was retired.
    ClientRetired,
    /// A client's replaced secret was stopped before its overlap was over.
    SecretOverlapEnded,
    /// Operators admitted a client to a business session at the secondary.
    ClientAdmitted,
    /// Keys for signing ID tokens were published.
    SigningKeyAdded,
    /// A client was given a code for a person's login.
    ClientAuthorized,
    /// A client redeemed a code or a refresh token.
    ClientTokenIssued,
    /// A client revoked a token, or used a code or a refresh token twice.
    ClientTokenRevoked,
    /// A client authenticated with a signed assertion.
    ClientAuthenticated,
    /// A person logged in again, and the new login replaced the old one.
    LoginContinued,
    /// Logins that expired, or that the main line refuses, were removed, so that their clients are notified.
    LoginsExpired,
    /// Back-channel logouts were confirmed or given up.
    LogoutsReported,
    /// An account was given a role.
    RoleGranted,
    /// A role was removed from an account.
    RoleRemoved,
    /// A person entered a code that was mailed to their address, to confirm that address.
    EmailConfirmed,
    /// A person started to add an authenticator.
    AdditionBegun,
    /// A person added an authenticator.
    AuthenticatorAdded,
    /// A person renamed an authenticator.
    AuthenticatorRenamed,
    /// An authenticator was removed by its owner, an administrator or an operator.
    AuthenticatorRemoved,
    /// A person created new recovery codes.
    RecoveryCodesCreated,
    /// A person presented a recovery code, to replace a lost authenticator.
    RecoveryCodeUsed,
    /// A person presented the proofs to reset their own forgotten password.
    PasswordResetBegun,
    /// A node registered its own signing key, or renewed the key's endorsement.
    NodeKeyRegistered,
    /// Must-repeat items were taken from records that a rollover, a promotion or a restore dropped.
    DroppedRecordsRead,
    /// A dropped removal became a must-repeat item, and is on hold. `by` made the removal.
    RemovalListed,
    /// An operator repeated a removal that has no kind of its own for one operator.
    RemovalRepeated,
    /// Two operators waived must-repeat items, or accepted a gap.
    RemovalsWaived,
    /// A node decrypted and checked a stored backup.
    BackupVerified,
    /// Enough operators approved a recovery from a backup.
    BackupRecoveryBegun,
    /// A deleted participant was recovered from a backup.
    ParticipantRecovered,
    /// A deleted account was recovered from a backup.
    AccountRecovered,
    /// Operators set the retention period of audit records.
    RetentionSet,
    /// An operator placed a legal hold, which stops the deletion of audit records.
    LegalHoldPlaced,
    /// Operators lifted the legal hold.
    LegalHoldLifted,
    /// A node verified an archive, whose records all nodes may now delete.
    AuditArchived,
    /// The primary ended the lease of a silent branch, in order to resume.
    LeaseEnded,
    /// The old window of a changed session at the secondary was kept, released or settled.
    SessionWithdrawn,
    /// The leader showed that the secondary cannot serve in such a window any more.
    WindowReleased,
    /// An operator took back their approval of an operation.
    ApprovalWithdrawn,
    /// A period in which people could not log in has ended.
    OutageRecorded,
    /// An unused account was warned that it will be suspended.
    UnusedWarned,
    /// A key was added to a machine.
    MachineKeyAdded,
    /// A machine's key was removed.
    MachineKeyRemoved,
    /// A firm was warned that a machine's key expires soon.
    MachineKeyExpiring,
    /// A machine got an access token.
    MachineTokenIssued,
    /// The raise to rules version 9 made people confirm their logins to a native client.
    ConfirmationTurnedOn,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl Kind {
    /// Whether this kind of event changes an account. On a branch, rollover discards the change.
    #[must_use]
    pub fn changes_account(self) -> bool {
        if self == Self::PasswordChanged && planted::is(Fault::UnlistedPasswordChange) {
            return false;
        }
        match self {
            Self::AccountsImported
            | Self::AccountSuspended
            | Self::AccountReportedStolen
            | Self::OtpRevoked
            | Self::AccountCreated
            | Self::AccountResumed
            | Self::LeavingDateSet
            | Self::AccountUnlocked
            | Self::AccountRenamed
            | Self::AccountDeleted
            | Self::EmailSet
            | Self::CardRegistered
            | Self::CardRevoked
            | Self::PasswordReset
            | Self::ChannelReset
            | Self::ParticipantSet
            | Self::ParticipantSuspended
            | Self::ParticipantResumed
            | Self::ParticipantDeleted
            | Self::ParticipantRecovered
            | Self::AccountRecovered
            | Self::ChangeRequested
            | Self::ChangeRejected
            | Self::ChangeWithdrawn
            | Self::AccessConfirmed
            | Self::MethodsSet
            | Self::EnrolmentSet
            | Self::Initiated
            | Self::PasswordChanged
            | Self::RoleGranted
            | Self::MachineKeyAdded
            | Self::MachineKeyRemoved
            | Self::RoleRemoved
            | Self::EmailConfirmed
            | Self::AuthenticatorAdded
            | Self::AuthenticatorRenamed
            | Self::AuthenticatorRemoved
            | Self::RecoveryCodesCreated
            | Self::RecoveryCodeUsed
            | Self::ChannelReplaced => true,
            Self::Founded
            | Self::ClockAdvanced
            | Self::ClockRepaired
            | Self::RulesRaised
            | Self::AccessBaseline
            | Self::AccessChanged
            | Self::AccountImported
            | Self::CalendarSet
            | Self::PolicySet
            | Self::ProtectionDegraded
            | Self::ProtectionRecovered
            | Self::ProtectionConfirmed
            | Self::OutageRecorded
            | Self::Promoted
            | Self::WitnessChanged
            | Self::WitnessRecorded
            | Self::PromotionObserved
            | Self::LossFound
            | Self::ReinstatementPaused
            | Self::PrimaryOffAnnounced
            | Self::NodesChanged
            | Self::NodesSettled
            | Self::SwitchStarted
            | Self::SwitchDone
            | Self::SwitchGivenUp
            | Self::ActApproved
            | Self::ApprovalWithdrawn
            | Self::SessionOpened
            | Self::SessionConfirmed
            | Self::BranchStarted
            | Self::SessionStarted
            | Self::SessionClosed
            | Self::RolledOver
            | Self::SessionAbandoned
            | Self::SessionAdopted
            | Self::HoldsAnswered
            | Self::DroppedRecordsRead
            | Self::RemovalListed
            | Self::RemovalRepeated
            | Self::RemovalsWaived
            | Self::ChangeApproved
            | Self::MigrationProposed
            | Self::GoLiveSet
            | Self::RevocationListSet
            | Self::ActivationIssued
            | Self::TokensEnded
            | Self::ActReviewed
            | Self::ActUnreviewed
            | Self::AccessReviewDue
            | Self::LoginBegun
            | Self::CodeResent
            | Self::CodeMailed
            | Self::CardRejected
            | Self::LoginLookedUp
            | Self::LoginVerified
            | Self::AttemptsUnheard
            | Self::ConnectivityCompleted
            | Self::LoggedOut
            | Self::TokenTouched
            | Self::ActivationRequested
            | Self::InitiationBegun
            | Self::PasswordResetBegun
            | Self::PasswordRehashed
            | Self::StepUpBegun
            | Self::StepUpVerified
            | Self::ReplacementBegun
            | Self::AdditionBegun
            | Self::Repeated
            | Self::RemindersSent
            | Self::ForgottenTold
            | Self::NoticeSent
            | Self::NoticeGivenUp
            | Self::RegistrationApproved
            | Self::CallerRegistered
            | Self::CallerRetired
            | Self::CallerDeleted
            | Self::ScriptGrantApproved
            | Self::ScriptGranted
            | Self::ScriptGrantWithdrawn
            | Self::ScriptRun
            | Self::DrillRecorded
            | Self::ShadowCancelled
            | Self::SessionMissed
            | Self::ResumeDeferred
            | Self::LeaseEnded
            | Self::SessionWithdrawn
            | Self::WindowReleased
            | Self::KeyAnnounced
            | Self::KeyProved
            | Self::KeyUsed
            | Self::ValuesResealed
            | Self::KeyRetired
            | Self::NodeKeyRegistered
            | Self::BackupTaken
            | Self::BackupVerified
            | Self::BackupRecoveryBegun
            | Self::Restored
            | Self::RetentionSet
            | Self::LegalHoldPlaced
            | Self::LegalHoldLifted
            | Self::AuditArchived
            | Self::ApplicationRegistered
            | Self::ClientRetired
            | Self::SecretOverlapEnded
            | Self::ConfirmationTurnedOn
            | Self::ClientAdmitted
            | Self::SigningKeyAdded
            | Self::ClientAuthorized
            | Self::ClientTokenIssued
            | Self::UnusedWarned
            | Self::MachineKeyExpiring
            | Self::MachineTokenIssued
            | Self::ClientTokenRevoked
            | Self::ClientAuthenticated
            | Self::LoginContinued
            | Self::LoginsExpired
            | Self::LogoutsReported
            | Self::Read
            | Self::WatchBegun
            | Self::WatchEnded => false,
        }
    }
}
