//! The catalogue of error reasons: each with its meaning, its wire name and its gRPC code.
//!
//! A reason's doc comment is also its text in `docs/api/errors.md`.

use tonic::Code;

use super::RequestField;

macro_rules! catalogue {
    ($($(#[doc = $doc:literal])+ $reason:ident = $name:literal, $code:ident;)*) => {
        /// Why a node refused a call. It is sent as the `reason` of a `google.rpc.ErrorInfo`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum ErrorReason {
            $($(#[doc = $doc])+ $reason,)*
            /// A field is missing or invalid. Each field has its own name on the wire.
            Malformed(RequestField),
        }

        impl ErrorReason {
            /// Every reason of the API reference, in which one entry stands for all fields.
            pub const ALL: &[Self] = &[$(Self::$reason,)* Self::Malformed(RequestField::Other)];

            /// Its stable name, such as `SESSION_CLOSED`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$reason => $name,)*
                    Self::Malformed(field) => field.reason_name(),
                }
            }

            /// The gRPC code that it is sent with.
            #[must_use]
            pub fn code(self) -> Code {
                match self {
                    $(Self::$reason => Code::$code,)*
                    Self::Malformed(_) => Code::InvalidArgument,
                }
            }

            /// Its text in the API reference.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self {
                    $(Self::$reason => concat!($($doc),+).trim_start(),)*
                    Self::Malformed(_) => {
                        "The named field is missing or invalid, as in `MALFORMED_USER_ID`."
                    }
                }
            }
        }
    };
}

catalogue! {
    /// The session was already abandoned.
    Abandoned = "ABANDONED", FailedPrecondition;
    /// The credentials are right, but a must-repeat item holds the account or the authenticator.
    AccessOnHold = "ACCESS_ON_HOLD", FailedPrecondition;
    /// The user id is taken.
    AccountExists = "ACCOUNT_EXISTS", AlreadyExists;
    /// The request succeeded earlier, but its response held a secret and cannot be repeated.
    AlreadyDone = "ALREADY_DONE", Aborted;
    /// The cluster is already initialised.
    AlreadyFounded = "ALREADY_FOUNDED", FailedPrecondition;
    /// The account has already set up 2FA.
    AlreadyInitiated = "ALREADY_INITIATED", FailedPrecondition;
    /// The session was already opened.
    AlreadyOpen = "ALREADY_OPEN", FailedPrecondition;
    /// The resource is already in the requested state.
    AlreadySo = "ALREADY_SO", FailedPrecondition;
    /// The name is the login name of the account `owner`, and the e-mail address of the account
    /// `addressee`. Use a user id.
    AmbiguousName = "AMBIGUOUS_NAME", FailedPrecondition;
    /// The credentials are right, but the application requires a role, another participant or
    /// another login method.
    ApplicationDenied = "APPLICATION_DENIED", FailedPrecondition;
    /// The approval was signed for a different operation, arguments or state.
    ApprovalDiffers = "APPROVAL_DIFFERS", FailedPrecondition;
    /// The approval has expired.
    ApprovalExpired = "APPROVAL_EXPIRED", FailedPrecondition;
    /// The approval was not signed with the operator's registered key.
    ApprovalOtherKey = "APPROVAL_OTHER_KEY", PermissionDenied;
    /// The approval expires more than 30 minutes from now.
    ApprovalTooLong = "APPROVAL_TOO_LONG", InvalidArgument;
    /// The operation needs a signed approval.
    ApprovalUnsigned = "APPROVAL_UNSIGNED", PermissionDenied;
    /// The passkey is already registered, or the account already receives codes by e-mail.
    AuthenticatorExists = "AUTHENTICATOR_EXISTS", AlreadyExists;
    /// The account already has ten authenticators.
    AuthenticatorLimit = "AUTHENTICATOR_LIMIT", FailedPrecondition;
    /// The uploaded backup is damaged, is another cluster's, or needs a key that the node lacks.
    BackupUnusable = "BACKUP_UNUSABLE", DataLoss;
    /// The policy is invalid. `BadRequest` lists the problems.
    BadPolicy = "BAD_POLICY", InvalidArgument;
    /// The revocation list is malformed, unsupported or not signed by a trusted issuer.
    BadRevocationList = "BAD_REVOCATION_LIST", InvalidArgument;
    /// Rows of an import are invalid. `BadRequest` lists the first 20.
    BadRows = "BAD_ROWS", InvalidArgument;
    /// The timetable or the holidays are invalid. `BadRequest` lists the problems.
    BadTimetable = "BAD_TIMETABLE", InvalidArgument;
    /// A value is out of range or conflicts with the current state.
    BadValues = "BAD_VALUES", InvalidArgument;
    /// The operation is available only on a branch.
    BranchOnly = "BRANCH_ONLY", FailedPrecondition;
    /// A session's branch exists. Try again after the rollover.
    BranchOpen = "BRANCH_OPEN", FailedPrecondition;
    /// The session cannot be abandoned while its branch is running.
    BranchRuns = "BRANCH_RUNS", FailedPrecondition;
    /// The id belonged to a deleted caller.
    CallerIdUsed = "CALLER_ID_USED", AlreadyExists;
    /// The caller is unregistered or retired, or used the wrong key or listener.
    CallerNotRegistered = "CALLER_NOT_REGISTERED", PermissionDenied;
    /// A caller must be retired before it is deleted.
    CallerNotRetired = "CALLER_NOT_RETIRED", FailedPrecondition;
    /// The client certificate is missing, invalid or from another cluster.
    CallerUnknown = "CALLER_UNKNOWN", Unauthenticated;
    /// The card belongs to another account.
    CardInUse = "CARD_IN_USE", AlreadyExists;
    /// Logins are moving between the centres, the serving centre does not respond, or the line has
    /// stopped at this node.
    CentreChanging = "CENTRE_CHANGING", Unavailable;
    /// The other centre is serving. The metadata key `centre` names it.
    CentreNotServing = "CENTRE_NOT_SERVING", FailedPrecondition;
    /// The session's centre has no nodes.
    CentreWithoutNodes = "CENTRE_WITHOUT_NODES", FailedPrecondition;
    /// The change request was already approved, rejected or withdrawn.
    ChangeRequestDecided = "CHANGE_REQUEST_DECIDED", FailedPrecondition;
    /// The change request was not approved in time.
    ChangeRequestExpired = "CHANGE_REQUEST_EXPIRED", FailedPrecondition;
    /// The account changed after the request was made.
    ChangeRequestOutdated = "CHANGE_REQUEST_OUTDATED", FailedPrecondition;
    /// A pre-check failed. The metadata key `check` names it.
    CheckFailed = "CHECK_FAILED", FailedPrecondition;
    /// The node's clock jumped further ahead than the policy allows.
    ClockJump = "CLOCK_JUMP", FailedPrecondition;
    /// Only a simulated clock can be advanced.
    ClockNotSimulated = "CLOCK_NOT_SIMULATED", FailedPrecondition;
    /// This node's clock differs from its peers'. Use another node.
    ClockOff = "CLOCK_OFF", Unavailable;
    /// No one-time password is checked until the metadata's `until`, in `wait_seconds`. The code is
    /// not counted; the login stays open.
    CodesPaused = "CODES_PAUSED", FailedPrecondition;
    /// A login or proof failed. The cause is deliberately not disclosed.
    CredentialsRejected = "CREDENTIALS_REJECTED", Unauthenticated;
    /// Replication is degraded, so the secondary lacks recent writes.
    Degraded = "DEGRADED", FailedPrecondition;
    /// State digests or a branch's evidence do not match.
    DigestMismatch = "DIGEST_MISMATCH", DataLoss;
    /// The caller is registered for drills, so it can only log people in and out, and check tokens.
    DrillLoginOnly = "DRILL_LOGIN_ONLY", PermissionDenied;
    /// A request for the same change is already waiting.
    DuplicateRequest = "DUPLICATE_REQUEST", AlreadyExists;
    /// An earlier session is still open.
    EarlierSessionOpen = "EARLIER_SESSION_OPEN", FailedPrecondition;
    /// The e-mail address was changed recently and is on hold until `until`.
    EmailJustChanged = "EMAIL_JUST_CHANGED", FailedPrecondition;
    /// The session's enrolment deadline has passed.
    EnrolmentClosed = "ENROLMENT_CLOSED", FailedPrecondition;
    /// The resource changed since it was read.
    EtagMismatch = "ETAG_MISMATCH", Aborted;
    /// Go-live is already scheduled.
    GoLiveScheduled = "GO_LIVE_SCHEDULED", FailedPrecondition;
    /// Too many password checks are waiting at this node.
    HashingQueueFull = "HASHING_QUEUE_FULL", ResourceExhausted;
    /// The user id belonged to a deleted account.
    IdUsedBefore = "ID_USED_BEFORE", AlreadyExists;
    /// Rows of an import conflict with existing data.
    ImportConflicts = "IMPORT_CONFLICTS", InvalidArgument;
    /// This session does not allow 2FA set-up.
    InitiationDenied = "INITIATION_DENIED", FailedPrecondition;
    /// The account must set up 2FA first.
    InitiationRequired = "INITIATION_REQUIRED", FailedPrecondition;
    /// An internal error. Search the node's log for the `reference`.
    Internal = "INTERNAL", Internal;
    /// An OpenID Connect code or token is unknown, used or expired.
    InvalidGrant = "INVALID_GRANT", FailedPrecondition;
    /// The person who entered or approved the first e-mail address cannot issue the activation
    /// code.
    IssuerChoseEmail = "ISSUER_CHOSE_EMAIL", PermissionDenied;
    /// The cluster has a different key with this id.
    KeyIdUsed = "KEY_ID_USED", FailedPrecondition;
    /// The key is active, or stored data still depends on it.
    KeyInUse = "KEY_IN_USE", FailedPrecondition;
    /// Some nodes have not proved that they hold the key.
    KeyNotProved = "KEY_NOT_PROVED", FailedPrecondition;
    /// The certificate's key is registered to another caller.
    KeyPinned = "KEY_PINNED", AlreadyExists;
    /// The key is retired.
    KeyRetired = "KEY_RETIRED", FailedPrecondition;
    /// The person could not log in without this authenticator.
    LastAuthenticator = "LAST_AUTHENTICATOR", FailedPrecondition;
    /// Too few operators would remain to approve changes.
    LastOperators = "LAST_OPERATORS", FailedPrecondition;
    /// The serving line changed during the request. An earlier attempt may have been executed on
    /// the former line. Start again.
    LineChanged = "LINE_CHANGED", Aborted;
    /// The node's log or audit trail is damaged.
    LogDamaged = "LOG_DAMAGED", DataLoss;
    /// The participant's delegated administrators must do this, not an operator.
    LookedAfterByAdmins = "LOOKED_AFTER_BY_ADMINS", PermissionDenied;
    /// The operation is available only on the main line.
    MainLineOnly = "MAIN_LINE_ONLY", FailedPrecondition;
    /// Nobody can approve or review their own change.
    MakerIsChecker = "MAKER_IS_CHECKER", PermissionDenied;
    /// The request's maker has lost access or was registered again.
    MakerNotActive = "MAKER_NOT_ACTIVE", FailedPrecondition;
    /// The message cannot be decoded as this RPC's request.
    MalformedMessage = "MALFORMED_MESSAGE", InvalidArgument;
    /// `request_id` is not a UUIDv7.
    MalformedRequestId = "MALFORMED_REQUEST_ID", InvalidArgument;
    /// The message exceeds `bytes_max`.
    MessageTooLarge = "MESSAGE_TOO_LARGE", InvalidArgument;
    /// The login method is disabled.
    MethodOff = "METHOD_OFF", FailedPrecondition;
    /// Each must-repeat item must be repeated or waived before the rollover.
    MustRepeatUnanswered = "MUST_REPEAT_UNANSWERED", FailedPrecondition;
    /// The node is shutting down, or its disk is full. Use another node.
    NodeStopping = "NODE_STOPPING", Unavailable;
    /// The caller is not permitted to do this.
    NotAllowed = "NOT_ALLOWED", PermissionDenied;
    /// Too few operators have approved.
    NotApproved = "NOT_APPROVED", FailedPrecondition;
    /// The session is at the primary and opens by the timetable.
    NotAtSecondary = "NOT_AT_SECONDARY", FailedPrecondition;
    /// The participant is not enrolled for this session.
    NotEnrolled = "NOT_ENROLLED", FailedPrecondition;
    /// The other centre could not be fenced, so nothing was promoted or resumed.
    NotFenced = "NOT_FENCED", FailedPrecondition;
    /// The resource does not exist.
    NotFound = "NOT_FOUND", NotFound;
    /// The cluster is still initialising.
    NotFounded = "NOT_FOUNDED", Unavailable;
    /// No active grant covers the script's operation.
    NotGranted = "NOT_GRANTED", PermissionDenied;
    /// The session could not be opened, or cannot be closed because it is only planned. The message
    /// says why.
    NotOpened = "NOT_OPENED", FailedPrecondition;
    /// The promotion was refused. The message says why.
    NotPromoted = "NOT_PROMOTED", FailedPrecondition;
    /// The reinstatement was refused. The message says why.
    NotReinstated = "NOT_REINSTATED", FailedPrecondition;
    /// An item is marked as repeated, but the main line lacks the change.
    NotRepeated = "NOT_REPEATED", FailedPrecondition;
    /// The account has no e-mail address.
    NoEmail = "NO_EMAIL", FailedPrecondition;
    /// A branch's evidence or audit records are not available yet.
    NoEvidence = "NO_EVIDENCE", FailedPrecondition;
    /// No go-live is scheduled.
    NoGoLive = "NO_GO_LIVE", FailedPrecondition;
    /// The line has no leader at the moment.
    NoLeader = "NO_LEADER", Unavailable;
    /// The account does not exist.
    NoSuchAccount = "NO_SUCH_ACCOUNT", NotFound;
    /// The review does not exist or belongs to another participant.
    NoSuchActReview = "NO_SUCH_ACT_REVIEW", NotFound;
    /// The application is not registered, or has no client.
    NoSuchApplication = "NO_SUCH_APPLICATION", NotFound;
    /// The account has no authenticator with this id.
    NoSuchAuthenticator = "NO_SUCH_AUTHENTICATOR", NotFound;
    /// The caller is not registered.
    NoSuchCaller = "NO_SUCH_CALLER", NotFound;
    /// The centre does not exist or has no nodes.
    NoSuchCentre = "NO_SUCH_CENTRE", NotFound;
    /// The change request does not exist or belongs to another participant.
    NoSuchChangeRequest = "NO_SUCH_CHANGE_REQUEST", NotFound;
    /// The key has not been announced.
    NoSuchKey = "NO_SUCH_KEY", NotFound;
    /// The calendar has no such session.
    NoSuchSession = "NO_SUCH_SESSION", NotFound;
    /// The resource does not exist or is outside the caller's participant.
    OtherParticipant = "OTHER_PARTICIPANT", PermissionDenied;
    /// The request may have been executed. Repeat it with the same `request_id`.
    OutcomeUnknown = "OUTCOME_UNKNOWN", DeadlineExceeded;
    /// The session's times do not allow the operation now.
    OutsideSession = "OUTSIDE_SESSION", FailedPrecondition;
    /// The script's grant is not valid at this time.
    OutsideWindow = "OUTSIDE_WINDOW", FailedPrecondition;
    /// The id belonged to a deleted participant.
    ParticipantIdUsed = "PARTICIPANT_ID_USED", AlreadyExists;
    /// The account's participant is suspended.
    ParticipantSuspended = "PARTICIPANT_SUSPENDED", FailedPrecondition;
    /// The policy has no `[passkeys]` table.
    PasskeysOff = "PASSKEYS_OFF", FailedPrecondition;
    /// The new passkey failed verification. The message gives the cause.
    PasskeyInvalid = "PASSKEY_INVALID", InvalidArgument;
    /// Adding a passkey needs an existing passkey, a card or an administrator's half. The half is
    /// missing or wrong.
    PasskeyNeedsSecondHalf = "PASSKEY_NEEDS_SECOND_HALF", FailedPrecondition;
    /// The passkey's hardware is not on the allow-list, or did not prove its model.
    PasskeyNotAllowed = "PASSKEY_NOT_ALLOWED", FailedPrecondition;
    /// A passkey cannot be enrolled on a branch. Try again after the rollover.
    PasskeyOnBranch = "PASSKEY_ON_BRANCH", FailedPrecondition;
    /// The policy does not allow passkeys at the page's origin. The metadata key `origin` names it.
    PasskeyOriginRefused = "PASSKEY_ORIGIN_REFUSED", FailedPrecondition;
    /// The new password is too common, or contains the user id, participant id or e-mail address.
    /// Or it is one of the account's recent passwords, or was reported as lost or stolen.
    PasswordBlocked = "PASSWORD_BLOCKED", InvalidArgument;
    /// The new password has appeared in a data breach.
    PasswordBreached = "PASSWORD_BREACHED", InvalidArgument;
    /// The factor was valid, but does not replace the password.
    PasswordRequired = "PASSWORD_REQUIRED", FailedPrecondition;
    /// The policy, a branch or the account's state rules out a reset of one's own password.
    /// Administrators can reset it.
    PasswordResetRefused = "PASSWORD_RESET_REFUSED", FailedPrecondition;
    /// The new password is too long.
    PasswordTooLong = "PASSWORD_TOO_LONG", InvalidArgument;
    /// The new password is too short.
    PasswordTooShort = "PASSWORD_TOO_SHORT", InvalidArgument;
    /// The policy or the application requires a passkey or a card.
    PhishingResistantRequired = "PHISHING_RESISTANT_REQUIRED", FailedPrecondition;
    /// The session's plan changed after it was approved.
    PlanDiffers = "PLAN_DIFFERS", FailedPrecondition;
    /// The front end is not registered for this portal.
    PortalNotRegistered = "PORTAL_NOT_REGISTERED", PermissionDenied;
    /// The primary is reachable, so the session must be opened normally.
    PrimaryAnswers = "PRIMARY_ANSWERS", FailedPrecondition;
    /// The set-up, step-up or replacement has expired or was never started.
    ProcedureEnded = "PROCEDURE_ENDED", FailedPrecondition;
    /// Too many attempts. `RetryInfo` gives the wait.
    RateLimited = "RATE_LIMITED", ResourceExhausted;
    /// The policy has turned recovery codes off.
    RecoveryCodesOff = "RECOVERY_CODES_OFF", FailedPrecondition;
    /// Recovery codes cannot be created or used on a branch. Try again after the rollover.
    RecoveryOnBranch = "RECOVERY_ON_BRANCH", FailedPrecondition;
    /// The `request_id` was used for a different request.
    RequestBodyDiffers = "REQUEST_BODY_DIFFERS", InvalidArgument;
    /// The timestamp in `request_id` is in the future.
    RequestFromTheFuture = "REQUEST_FROM_THE_FUTURE", InvalidArgument;
    /// The `request_id` is too old to tell whether it was executed.
    RequestTooOld = "REQUEST_TOO_OLD", Aborted;
    /// A retired operator can return only with the same key.
    RetiredWithAnotherKey = "RETIRED_WITH_ANOTHER_KEY", FailedPrecondition;
    /// A list with the same or a greater number is installed.
    RevocationListOlder = "REVOCATION_LIST_OLDER", FailedPrecondition;
    /// The card issuer's revocation list is missing or overdue.
    RevocationListOverdue = "REVOCATION_LIST_OVERDUE", FailedPrecondition;
    /// The account cannot hold the role. The message says why.
    RoleRefused = "ROLE_REFUSED", FailedPrecondition;
    /// The session was already rolled over.
    RolledOver = "ROLLED_OVER", FailedPrecondition;
    /// An earlier session must be rolled over first.
    RolloverPending = "ROLLOVER_PENDING", FailedPrecondition;
    /// The grant's runs are used up.
    RunsUsed = "RUNS_USED", FailedPrecondition;
    /// Scripts can never run this operation, or no grant opens it to a limited script.
    ScriptMayNot = "SCRIPT_MAY_NOT", PermissionDenied;
    /// The secondary does not acknowledge writes, and the replication mode requires it.
    SecondaryUnreachable = "SECONDARY_UNREACHABLE", Unavailable;
    /// No session is open. The metadata key `opens` gives the next opening, if any.
    SessionClosed = "SESSION_CLOSED", FailedPrecondition;
    /// The session must be closed first.
    SessionNotClosed = "SESSION_NOT_CLOSED", FailedPrecondition;
    /// The session is still opening.
    SessionOpening = "SESSION_OPENING", FailedPrecondition;
    /// The person must verify their current factor first.
    StepUpRequired = "STEP_UP_REQUIRED", PermissionDenied;
    /// The switchover was cancelled because the target did not catch up.
    SwitchoverGivenUp = "SWITCHOVER_GIVEN_UP", FailedPrecondition;
    /// The access token is missing, expired or revoked.
    TokenExpired = "TOKEN_EXPIRED", Unauthenticated;
    /// The request does not fit in one log entry.
    TooLarge = "TOO_LARGE", InvalidArgument;
    /// Too many operations of this kind are pending.
    TooMany = "TOO_MANY", ResourceExhausted;
    /// This listener has no such RPC.
    UnknownRpc = "UNKNOWN_RPC", Unimplemented;
    /// Use gzip or no compression.
    UnsupportedCompression = "UNSUPPORTED_COMPRESSION", Unimplemented;
    /// The operation needs every node to run the newer version.
    UpgradeIncomplete = "UPGRADE_INCOMPLETE", FailedPrecondition;
    /// The account belongs to the other portal.
    WrongPortal = "WRONG_PORTAL", FailedPrecondition;
}
