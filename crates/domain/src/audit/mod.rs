//! Audit records, which form one hash chain per line. The state holds only the chain's length and
//! last hash. Records hold no secrets.

pub(crate) mod disruption;
mod facts;

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use disruption::Disruption;
pub use facts::Facts;

use crate::access::approval::{self, Approval};
use crate::apply::planted::{self, Fault};
use crate::auth::factor::Method;
use crate::auth::portal::Portal;
use crate::directory::account::Class;
use crate::line::LogId;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, ParticipantId, SessionId};
use crate::primitives::time::UnixMs;

/// The position and hash of the end of an audit chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of records, which is also the next record's sequence number.
    pub sequence: u64,
    /// The hash of the last record.
    pub hash: Digest,
}

impl Default for Head {
    fn default() -> Self {
        Self {
            sequence: 0,
            hash: Digest::ZERO,
        }
    }
}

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
    /// A switchover began. Neither centre serves logins until it ends.
    SwitchStarted,
    /// A switchover completed: the other centre is the primary.
    SwitchDone,
    /// A switchover was aborted, and the primary is unchanged.
    SwitchGivenUp,
    /// A promotion started a new main line.
    Promoted,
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
    /// An account was suspended.
    AccountSuspended,
    /// An account's password and OTP channel were revoked.
    OtpRevoked,
    /// An account was created.
    AccountCreated,
    /// A suspended account was resumed.
    AccountResumed,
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
    /// A login was started.
    LoginBegun,
    /// A code was sent again.
    CodeResent,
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
            | Self::OtpRevoked
            | Self::AccountCreated
            | Self::AccountResumed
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
            | Self::ChangeRequested
            | Self::ChangeRejected
            | Self::ChangeWithdrawn
            | Self::MethodsSet
            | Self::EnrolmentSet
            | Self::Initiated
            | Self::PasswordChanged
            | Self::ChannelReplaced => true,
            Self::Founded
            | Self::ClockAdvanced
            | Self::ClockRepaired
            | Self::RulesRaised
            | Self::CalendarSet
            | Self::PolicySet
            | Self::ProtectionDegraded
            | Self::ProtectionRecovered
            | Self::Promoted
            | Self::NodesChanged
            | Self::NodesSettled
            | Self::SwitchStarted
            | Self::SwitchDone
            | Self::SwitchGivenUp
            | Self::ActApproved
            | Self::SessionOpened
            | Self::SessionConfirmed
            | Self::BranchStarted
            | Self::SessionStarted
            | Self::SessionClosed
            | Self::RolledOver
            | Self::SessionAbandoned
            | Self::SessionAdopted
            | Self::HoldsAnswered
            | Self::ChangeApproved
            | Self::MigrationProposed
            | Self::GoLiveSet
            | Self::RevocationListSet
            | Self::ActivationIssued
            | Self::TokensEnded
            | Self::ActReviewed
            | Self::ActUnreviewed
            | Self::LoginBegun
            | Self::CodeResent
            | Self::LoginVerified
            | Self::AttemptsUnheard
            | Self::ConnectivityCompleted
            | Self::LoggedOut
            | Self::TokenTouched
            | Self::ActivationRequested
            | Self::InitiationBegun
            | Self::PasswordRehashed
            | Self::StepUpBegun
            | Self::StepUpVerified
            | Self::ReplacementBegun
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
            | Self::KeyAnnounced
            | Self::KeyProved
            | Self::KeyUsed
            | Self::ValuesResealed
            | Self::KeyRetired
            | Self::BackupTaken
            | Self::Restored
            | Self::Read
            | Self::WatchBegun
            | Self::WatchEnded => false,
        }
    }
}

/// The result of an audited command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The command succeeded.
    Done,
    /// An authentication attempt failed.
    Failed,
    /// The command was rejected. Holds the rejection's code.
    Rejected(String),
}

/// The reason why a change on a branch must be repeated on the main line, or waived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RepeatReason {
    /// The account was suspended.
    Suspension,
    /// The participant was suspended.
    ParticipantSuspension,
    /// The password for OTP logins and the OTP channel were revoked.
    OtpRevocation,
    /// The card was revoked.
    CardRevocation,
    /// A login method was disabled for the account.
    MethodDisabled,
    /// A lost or compromised password was changed.
    PasswordCompromised,
    /// A lost or compromised OTP channel was replaced.
    ChannelCompromised,
    /// The account was deleted.
    Deletion,
    /// A lost or compromised password was reset.
    PasswordReset,
    /// A lost or compromised OTP channel was reset.
    ChannelReset,
    /// A lost or compromised e-mail address was changed.
    EmailCompromised,
    /// A revocation list was set, which blocks the cards on it.
    RevocationList,
}

/// An audit event that has not been appended to the hash chain yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    pub(crate) account: Option<AccountId>,
    pub(crate) participant: Option<ParticipantId>,
    pub(crate) class: Option<Class>,
    pub(crate) portal: Option<Portal>,
    pub(crate) method: Option<Method>,
    pub(crate) by: Option<String>,
    pub(crate) repeat: Option<RepeatReason>,
    pub(crate) detail: Option<String>,
    pub(crate) approved: Option<Approved>,
    pub(crate) facts: Option<Facts>,
}

impl Event {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            account: None,
            participant: None,
            class: None,
            portal: None,
            method: None,
            by: None,
            repeat: None,
            detail: None,
            approved: None,
            facts: None,
        }
    }

    pub(crate) fn for_account(kind: Kind, account: &crate::directory::account::Account) -> Self {
        Self {
            account: Some(account.id.clone()),
            participant: Some(account.participant.clone()),
            class: Some(account.class),
            ..Self::new(kind)
        }
    }

    pub(crate) fn at(mut self, portal: Portal, method: Method) -> Self {
        self.portal = Some(portal);
        self.method = Some(method);
        self
    }

    pub(crate) fn by(mut self, by: impl ToString) -> Self {
        self.by = Some(by.to_string());
        self
    }

    pub(crate) fn repeat(mut self, repeat: Option<RepeatReason>) -> Self {
        self.repeat = repeat;
        self
    }

    /// Attaches the digest of the approved operation.
    pub(crate) fn approved(mut self, act: Digest) -> Self {
        let by = Vec::new();
        self.approved = Some(Approved { act, by });
        self
    }

    /// Attaches the digest of the approved operation, and also the approvals, which have no audit
    /// records of their own.
    pub(crate) fn approved_by(mut self, act: Digest, by: &approval::ApprovalMap) -> Self {
        let by = by.values().cloned().collect();
        self.approved = Some(Approved { act, by });
        self
    }

    pub(crate) fn facts(mut self, facts: Facts) -> Self {
        self.facts = Some(facts);
        self
    }

    pub(crate) fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }
}

/// Identifies the approved operation that an audit record reports as executed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approved {
    /// The digest of the operation and its arguments, which each approver signed.
    pub act: Digest,
    /// The approvals submitted with the operation. Any others are in earlier audit records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by: Vec<Approval>,
}

/// An audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The record's position in the chain.
    pub sequence: u64,
    /// The hash of the previous record.
    pub previous: Digest,
    /// The log entry that produced the record.
    pub log: LogId,
    /// The time of the event, by the line's clock.
    pub at: UnixMs,
    /// The session that was open at the time, if any.
    pub session: Option<SessionId>,
    /// The type of event.
    pub kind: Kind,
    /// The command's result.
    pub verdict: Verdict,
    /// The sender of the command, such as a front end, an operator or a node.
    pub actor: String,
    /// The person or operator who acted.
    pub by: String,
    /// The affected account.
    pub account: Option<AccountId>,
    /// The affected participant.
    pub participant: Option<ParticipantId>,
    /// Whether the affected account is a user or a delegated administrator.
    pub class: Option<Class>,
    /// The portal used.
    pub portal: Option<Portal>,
    /// The login method used.
    pub method: Option<Method>,
    /// Set if the change is on the must-repeat list, with the reason.
    pub repeat: Option<RepeatReason>,
    /// Further details, as human-readable text.
    pub detail: Option<String>,
    /// The operator's signed approval, if the command had one and succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<Box<Approval>>,
    /// The approved operation, if this record describes its execution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved: Option<Box<Approved>>,
    /// Structured data for verification tools. Written from rules version 5 on (see
    /// `apply::rules`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<Box<Facts>>,
    /// The person's IP address, as a front end reported it. Written from rules version 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
}

impl Row {
    /// Returns the record's hash, which the next record stores in `previous`.
    #[must_use]
    pub fn hash(&self) -> Digest {
        self.head().hash
    }

    /// Whether the record is a successful change to an account, or another removal of access.
    #[must_use]
    pub fn is_change(&self) -> bool {
        let takes_away = self.repeat.is_some();
        self.verdict == Verdict::Done && (self.kind.changes_account() || takes_away)
    }

    /// Returns how the record's log entry disrupted users, if it did.
    #[must_use]
    pub fn disruption(&self) -> Option<Disruption> {
        self.facts.as_ref()?.disruption()
    }

    /// Returns the length and last hash of a chain that ends with this record.
    #[must_use]
    pub fn head(&self) -> Head {
        self.head_from_encoding(&encoding::encode(self))
    }

    /// Like `head`, but takes the record's encoded bytes, to avoid encoding it again.
    #[must_use]
    pub fn head_from_encoding(&self, encoded: &[u8]) -> Head {
        Head {
            sequence: self.sequence + 1,
            hash: Digest::of("tidemark audit", &[encoded]),
        }
    }

    /// Whether this record directly follows `head` in the chain.
    #[must_use]
    pub fn follows(&self, head: &Head) -> bool {
        self.sequence == head.sequence && self.previous == head.hash
    }
}
