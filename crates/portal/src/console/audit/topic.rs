//! The groups of events that the audit page can filter by.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Topic {
    Logins,
    Credentials,
    Accounts,
    Requests,
    Mail,
}

impl Topic {
    pub(super) fn kinds(self) -> &'static [&'static str] {
        match self {
            Self::Logins => &[
                "LoginBegun",
                "LoginVerified",
                "CodeResent",
                "ConnectivityCompleted",
                "LoggedOut",
                "LoginContinued",
                "ClientAuthorized",
                "ClientTokenRevoked",
                "TokensEnded",
                "StepUpBegun",
                "StepUpVerified",
            ],
            Self::Credentials => &[
                "EmailConfirmed",
                "ActivationRequested",
                "ActivationIssued",
                "InitiationBegun",
                "Initiated",
                "PasswordChanged",
                "PasswordRehashed",
                "PasswordReset",
                "ReplacementBegun",
                "ChannelReplaced",
                "ChannelReset",
                "OtpRevoked",
                "AdditionBegun",
                "AuthenticatorAdded",
                "AuthenticatorRenamed",
                "AuthenticatorRemoved",
                "RecoveryCodesCreated",
                "RecoveryCodeUsed",
                "CardRegistered",
                "CardRevoked",
            ],
            Self::Accounts => &[
                "AccountCreated",
                "AccountReportedStolen",
                "RemovalListed",
                "RemovalRepeated",
                "AccountSuspended",
                "AccountResumed",
                "AccountUnlocked",
                "AccountRenamed",
                "AccountDeleted",
                "EmailSet",
                "RoleGranted",
                "RoleRemoved",
                "MethodsSet",
                "ParticipantSet",
                "ParticipantSuspended",
                "ParticipantResumed",
                "ParticipantDeleted",
                "EnrolmentSet",
            ],
            Self::Requests => &[
                "ChangeRequested",
                "ChangeApproved",
                "ChangeRejected",
                "ChangeWithdrawn",
                "ActReviewed",
                "ActUnreviewed",
                "ActApproved",
                "MigrationProposed",
            ],
            Self::Mail => &["RemindersSent", "NoticeSent", "NoticeGivenUp"],
        }
    }
}
