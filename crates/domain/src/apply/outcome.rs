//! The results of applying a log entry: responses and rejections.

use serde::{Deserialize, Serialize};

use crate::auth::factor::{ChannelKind, Method};
use crate::auth::portal::Portal;
use crate::directory::account::Class;
use crate::line::{Carry, LogId};
use crate::primitives::id::{AccountId, CentreName, NodeId, ParticipantId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::schedule::session::Phase;

/// A command's result, with its position in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The id of the log entry.
    pub at: LogId,
    /// The line's clock after the entry.
    pub clock: UnixMs,
    /// The command's result.
    pub result: Result,
}

/// The three classes of outcome (docs/develop/architecture.md).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Result {
    /// The command succeeded.
    Done(Answer),
    /// An authentication attempt failed. Failure counters may change, and so may the login or other
    /// operation in progress.
    FailedAttempt(Answer),
    /// The command was rejected. No account, factor, token or policy changed.
    Rejected(Rejection),
}

/// The response to a command. It never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// No response data.
    Nothing,
    /// A login started, whether or not the password was right. `send_code` is never revealed to the
    /// caller.
    LoginOpened {
        /// When the login expires.
        ends_at: UnixMs,
        /// Whether the server should mail the code that it generated.
        send_code: bool,
    },
    /// The password, code or smartcard was wrong.
    CredentialsRejected,
    /// The credentials were right, but the login is not allowed. The one-time code is used up.
    Refused(Box<Rejection>),
    /// A token was issued.
    TokenIssued(Box<IssuedToken>),
    /// A request for an activation code was recorded.
    ActivationNoted {
        /// Whether the server should mail the activation code. Never revealed to the caller.
        send_code: bool,
        /// When the activation code expires. It is set even if no code is sent, so it reveals
        /// nothing about the account.
        #[serde(default)]
        ends_at: UnixMs,
    },
    /// A 2FA set-up, step-up or channel replacement started or advanced. If it has an e-mail code,
    /// the server should send it.
    ProcedureOpened {
        /// When the procedure expires.
        ends_at: UnixMs,
    },
    /// An account changed.
    Changed {
        /// Whether the change survives rollover.
        carry: Carry,
    },
    /// An administrator issued one half of an activation code. The other half goes by e-mail.
    HalfIssued {
        /// When the administrator's half of the code expires.
        ends_at: UnixMs,
        /// Whether the change survives rollover.
        carry: Carry,
    },
    /// Accounts were imported.
    Imported {
        /// The number of new participants.
        participants: u32,
        /// The number of new accounts.
        accounts: u32,
        /// The accounts that lack access of their rows, because it had been removed.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        withheld: Vec<(crate::AccountId, Vec<crate::removal::Removal>)>,
    },
    /// People will be reminded to set up 2FA.
    Reminded {
        /// The number of reminders queued.
        count: u32,
        /// The last account in the command's list, whether or not it got a reminder; `None` if the
        /// list was empty.
        through: Option<AccountId>,
    },
    /// Tokens were ended.
    TokensEnded {
        /// The number of tokens ended.
        count: u32,
    },
    /// A session moved to another phase, such as open or closed.
    Plan {
        /// The session's id.
        session: SessionId,
        /// The session's current phase.
        phase: Phase,
    },
    /// An approval was recorded.
    Approved {
        /// How many operators have approved.
        have: u32,
        /// How many approvals are required.
        need: u32,
    },
    /// The clock was moved.
    ClockAdvanced,
    /// Values were re-encrypted.
    #[serde(rename = "Resealed")]
    Reencrypted {
        /// The number of values replaced. A value is skipped if it changed after the leader read
        /// it.
        count: u32,
    },
}

/// The details of a successful login, without the token itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedToken {
    /// The account that logged in.
    pub account: AccountId,
    /// The account's participant.
    pub participant: ParticipantId,
    /// Whether the account is a user or a delegated administrator.
    pub class: Class,
    /// The portal used.
    pub portal: Portal,
    /// The login method used.
    pub method: Method,
    /// The channel of the one-time password, if one was used (S40).
    pub channel: Option<ChannelKind>,
    /// Whether the business functions behind the portal are open (R27).
    pub functions: BusinessFunctions,
    /// Whether changes made with this token survive rollover.
    pub carry: Carry,
    /// Whether the account has yet to initiate 2FA.
    pub initiation_required: bool,
    /// When the token expires, even if it stays active.
    pub ends_at: UnixMs,
    /// The session in which the token was issued.
    pub session: SessionId,
}

/// Whether business functions are available after a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BusinessFunctions {
    /// Business functions are available.
    Open,
    /// The session only tests access: the person sees "Function not available", which completes the
    /// test (R27).
    NotAvailable,
    /// The session only tests access, and the login completes the test without a message. Used for
    /// DMS (R28).
    Completed,
}

/// The reason why a command was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The cluster has not been bootstrapped yet.
    NotFounded,
    /// The cluster has already been bootstrapped.
    AlreadyFounded,
    /// The entry was meant for another line, or the request id was created before logins last moved
    /// between lines.
    LineChanged,
    /// The line is a branch that has closed.
    LineEnded,
    /// The request id is not a UUIDv7.
    RequestIdMalformed,
    /// The request id is too old: its deduplication record may have been dropped.
    RequestTooOld,
    /// The timestamp in the request id is in the future.
    RequestFromTheFuture,
    /// The request id was already used with a different body.
    RequestBodyDiffers,
    /// The request already succeeded, but its response held a secret and cannot be repeated.
    AlreadyDone,
    /// The log entry's timestamp is too far ahead of the line's clock.
    ClockJump,
    /// The command needs a simulated clock, but this cluster uses real time.
    ClockNotSimulated,
    /// No session is open, so nobody can log in.
    SessionClosed {
        /// The next planned session and its opening time, if any.
        next: Option<(SessionId, UnixMs)>,
    },
    /// Another centre is serving logins.
    CentreNotServing {
        /// The serving centre.
        serving: CentreName,
    },
    /// A switchover is in progress, so neither centre serves logins.
    CentreSwitching {
        /// The centre that is becoming the primary.
        to: CentreName,
    },
    /// There is no such centre, or it has no nodes.
    NoSuchCentre,
    /// The session's centre has no nodes: nobody could log in there.
    CentreWithoutNodes {
        /// The session's centre.
        centre: CentreName,
    },
    /// Replication has degraded to asynchronous, so the secondary may lack acknowledged writes.
    Degraded {
        /// When replication degraded.
        since: UnixMs,
    },
    /// A branch is open. Operators' changes must wait until after its rollover.
    BranchOpen {
        /// The branch's session.
        session: SessionId,
    },
    /// The operation is allowed only on the main line.
    MainLineOnly,
    /// The operation is allowed only on a branch.
    BranchOnly,
    /// A limit on stored records, or on a caller's requests, has been reached.
    TooMany,
    /// Too many attempts. The caller must wait.
    RateLimited {
        /// When the caller may try again.
        until: UnixMs,
    },
    /// 2FA cannot be initiated in this session (R42).
    InitiationDenied,
    /// The credentials were valid, but a user tried the administrators' portal, or the reverse
    /// (R50).
    WrongPortal,
    /// The credentials were valid, but the session admits only participants that signed up for it,
    /// and this one did not (R5).
    NotEnrolled {
        /// The message to show, if the timetable defines one.
        text: Option<String>,
        /// The message in Traditional Chinese.
        text_zh_hant: Option<String>,
    },
    /// The login method is disabled, for the service or for the authenticated account (R2).
    MethodOff {
        /// The disabled method.
        method: Method,
        /// When the method was disabled, if known.
        from: Option<UnixMs>,
        /// When the method will be enabled, if that is scheduled.
        until: Option<UnixMs>,
    },
    /// The smartcard is rejected because its certificate authority's revocation list is missing or
    /// overdue (S36).
    RevocationsOverdue {
        /// When the list's next update was due; `None` if there is no list.
        since: Option<UnixMs>,
    },
    /// The line already has a revocation list from this certificate authority that is at least as
    /// new.
    RevocationListOlder {
        /// The CRL number of the stored list.
        number: u64,
    },
    /// No go-live (the date on which smartcard logins end) is planned.
    NoGoLive,
    /// Go-live (the end of smartcard logins) already has a date, and the command conflicts with it.
    GoLiveScheduled {
        /// The scheduled date.
        date: Day,
    },
    /// The deadline for signing a participant up for the session has passed (R6).
    EnrolmentClosed {
        /// The session's id.
        session: SessionId,
        /// The last day for enrolment (inclusive), in the cluster's time zone.
        last: Day,
    },
    /// The front end is not registered for the requested portal.
    PortalNotRegistered,
    /// The token is unknown or has ended.
    TokenEnded,
    /// The login, 2FA set-up, step-up or channel replacement is unknown or has ended.
    ProcedureEnded,
    /// The operation needs a verified step-up.
    StepUpRequired,
    /// The account has not set up 2FA yet.
    InitiationRequired,
    /// The account has already set up 2FA.
    AlreadyInitiated,
    /// The account has no e-mail address. Returned only to administrators.
    NoEmail,
    /// The credentials were valid, but the account's participant is suspended.
    ParticipantSuspended,
    /// The participant id belonged to a deleted participant and cannot be reused.
    ParticipantIdUsed,
    /// The account or participant does not exist, or belongs to a firm other than the caller's.
    OtherParticipant,
    /// An operator tried to manage a user. Users are managed by their participant's delegated
    /// administrators, and operators manage only those administrators (R9).
    LookedAfterByAdmins,
    /// The change request does not exist, or the caller may not see it.
    NoSuchChangeRequest,
    /// The change request has already been decided.
    ChangeRequestDecided,
    /// The change request can no longer be approved.
    ChangeRequestExpired,
    /// The maker of a change request cannot also be its checker (S34).
    MakerIsChecker,
    /// The maker of the change request is no longer authorised.
    MakerNotActive,
    /// The change request is out of date: after it was made, its target changed or the account lost
    /// access.
    ChangeRequestOutdated,
    /// A request for the same change is already waiting for a checker.
    DuplicateRequest,
    /// The account already exists.
    AccountExists,
    /// The user id belonged to a deleted account and cannot be reused.
    IdUsedBefore,
    /// The card belongs to another account.
    CardInUse,
    /// The e-mail address changed recently. For now, no codes are sent to it, and nobody who took
    /// part in the change may reset the account.
    EmailJustChanged {
        /// When these restrictions end.
        until: UnixMs,
    },
    /// The caller chose this uninitiated account's e-mail address, which receives one half of the
    /// activation code. Issuing the other half could give one person the whole code.
    IssuerChoseEmail,
    /// The account does not exist. Returned only to operators.
    NoSuchAccount,
    /// The caller may not do this.
    NotAllowed,
    /// The command would change nothing.
    AlreadySo,
    /// The imported rows conflict with existing data. Lists the first few conflicts.
    ImportConflicts(Vec<String>),
    /// The command has invalid values. Lists the problems.
    BadValues(Vec<String>),
    /// The account cannot hold a role. The text names the role and the cause.
    RoleRefused(String),
    /// The target has changed since the caller read it.
    ChangedSince,
    /// No such session in the calendar.
    NoSuchSession,
    /// The session is held at the primary, so it has no branch to open.
    NotAtSecondary,
    /// An earlier session has not closed.
    EarlierSessionOpen {
        /// The earlier session.
        session: SessionId,
    },
    /// An earlier secondary session has not been rolled over.
    RolloverPending {
        /// The earlier session.
        session: SessionId,
    },
    /// The current time is outside the session.
    OutsideSession {
        /// When the session opens.
        opens: UnixMs,
        /// When the session closes.
        closes: UnixMs,
    },
    /// Too few operators have approved.
    NotApproved {
        /// How many operators have approved.
        have: u32,
        /// How many approvals are required.
        need: u32,
    },
    /// The operation needs a signed approval.
    ApprovalUnsigned,
    /// The approval has expired.
    ApprovalExpired,
    /// The approval's lifetime exceeds the maximum.
    ApprovalTooLong,
    /// The approval was not signed with the operator's registered key.
    ApprovalOtherKey,
    /// The approval is for another operation or other arguments, or names a log index that does not
    /// exist yet.
    ApprovalDiffers,
    /// The caller has been retired.
    CallerRetired,
    /// No such caller is registered.
    NoSuchCaller,
    /// The caller was deleted, and its id cannot be reused.
    CallerIdUsed,
    /// A retired operator can be registered again only with the same key.
    RetiredWithAnotherKey,
    /// A caller must be retired before it can be deleted.
    CallerNotRetired,
    /// The key is registered to another caller.
    KeyPinned {
        /// The caller that has the key.
        holder: String,
    },
    /// Too few operators would be left.
    LastOperators {
        /// The minimum number of operators.
        need: u32,
    },
    /// Scripts are not allowed to send this command.
    ScriptMayNot,
    /// Operators have not authorised the script to run this operation.
    NotGranted,
    /// The current time is outside the period for which the script is authorised.
    OutsideWindow {
        /// When the window begins.
        from: UnixMs,
        /// When the window ends.
        until: UnixMs,
    },
    /// The script has already run as many operations as the operators allowed.
    RunsUsed {
        /// The number of operations that were allowed.
        runs: u32,
    },
    /// The session's settings differ from those that the operators approved.
    PlanDiffers,
    /// The session is in the wrong phase for this command.
    WrongPhase {
        /// The current phase.
        phase: Phase,
    },
    /// The command's evidence or starting digest does not match the session or state that it is
    /// applied to.
    EvidenceDiffers,
    /// Some must-repeat items are neither repeated nor waived. Lists their sequence numbers in the
    /// branch's audit trail.
    Unanswered(Vec<u64>),
    /// An operator reported a must-repeat item as repeated, but the main line does not show the
    /// change.
    NotRepeated {
        /// The item's sequence number in the branch's audit trail.
        item: u64,
    },
    /// No such key was announced.
    NoSuchKey {
        /// The key's id.
        key: u32,
    },
    /// The key id is already taken. Key ids are never reused.
    KeyIdUsed {
        /// The key's id.
        key: u32,
    },
    /// Some nodes have not proved that they hold the key.
    KeyNotProved {
        /// The key's id.
        key: u32,
        /// The nodes that have not yet shown that they have the key.
        nodes: Vec<NodeId>,
    },
    /// The key is still in use.
    KeyInUse {
        /// The key's id.
        key: u32,
        /// The number of values still encrypted under the key.
        values: u64,
        /// When the key can be retired, if it only has to wait for records to expire.
        until: Option<UnixMs>,
    },
    /// The key was retired.
    KeyRetired {
        /// The key's id.
        key: u32,
    },
    /// The operation to be reviewed does not exist, or the caller may not see it.
    NoSuchReview,
    /// The command is too new for the line: its rules version (see `apply::rules`) must be raised
    /// first.
    UpgradeIncomplete {
        /// The required rules version.
        needed: u32,
    },
    /// One-time passwords are briefly refused, because the current code may already have been used
    /// on another line. The attempt does not count as a failure.
    CodesPaused {
        /// When authenticator apps start to show a code that can be accepted.
        until: UnixMs,
    },
    /// No such application is registered, or its client is retired.
    NoSuchApplication,
    /// The login is valid, but the application does not admit it.
    ApplicationDenied,
    /// An OpenID Connect code, token or client assertion is unknown, used or expired.
    InvalidGrant,
    /// The policy has no `[passkeys]` table.
    PasskeysOff,
    /// A passkey cannot be enrolled on a branch: the device would keep it after the rollover.
    PasskeyOnBranch,
    /// The passkey's hardware is not on the policy's allow-list, or did not prove it.
    PasskeyNotAllowed,
    /// Adding a passkey needs an existing passkey, a card or a right half from an administrator.
    PasskeyNeedsSecondHalf,
    /// The credentials were valid, but the policy or the application requires a passkey or a card.
    PhishingResistantRequired,
    /// The factor was valid, but does not take the place of the password.
    PasswordRequired,
    /// The passkey is already registered, or the account already receives codes by e-mail.
    AuthenticatorExists,
    /// The account has as many authenticators as it may.
    AuthenticatorLimit,
    /// The person could not log in without this authenticator.
    LastAuthenticator,
    /// The account has no authenticator with this id.
    NoSuchAuthenticator,
    /// The policy has turned recovery codes off.
    RecoveryCodesOff,
    /// Recovery codes cannot be created or used on a branch.
    RecoveryOnBranch,
    /// The person cannot reset their own password now.
    PasswordResetRefused,
    /// A must-repeat item of this kind blocks the account, or the credential that was used.
    OnHold(crate::audit::RepeatReason),
    /// The new password is one of the account's refused ones.
    PasswordRefused,
}

impl Rejection {
    /// Whether the caller should send the same request again, later or to the other centre.
    /// Such a rejection changes nothing, and does not prevent the request from running afterwards.
    #[must_use]
    pub fn invites_retry(&self) -> bool {
        matches!(
            self,
            Self::NotFounded
                | Self::CentreNotServing { .. }
                | Self::CentreSwitching { .. }
                | Self::TooMany
                | Self::RateLimited { .. }
                | Self::CodesPaused { .. }
        )
    }

    /// Returns the variant's name, for the audit trail.
    #[must_use]
    pub fn code(&self) -> String {
        let whole = format!("{self:?}");
        whole
            .split(|c: char| !c.is_ascii_alphanumeric())
            .next()
            .unwrap_or_default()
            .to_owned()
    }
}
