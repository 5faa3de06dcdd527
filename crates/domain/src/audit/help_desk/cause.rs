//! The causes of a refused login, and who can remedy each.

use serde::{Deserialize, Serialize};

use crate::directory::account::Class;

/// Who can apply a remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Helper {
    /// No remedy is needed.
    Nobody,
    /// The account's owner.
    Person,
    /// The owner, or else the firm's administrators.
    PersonOrAdministrators,
    /// The owner, or else the operators.
    PersonOrOperators,
    /// The firm's administrators.
    Administrators,
    /// The operators.
    Operators,
}

macro_rules! causes {
    ($($name:ident => $helper:ident,)*) => {
        /// The outcome of an attempt or its mail, or an obstacle. Audit records store the names.
        /// Those after `Other` need rules version 7, under which `later_causes` stores them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "the catalogues explain each, as `why-NAME` and `fix-NAME`")]
        pub enum Cause {
            $($name,)*
        }

        impl Cause {
            /// Every cause.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            fn properties(self) -> (&'static str, Helper) {
                match self {
                    $(Self::$name => (stringify!($name), Helper::$helper),)*
                }
            }
        }
    };
}

causes! {
    LoggedIn => Nobody,
    UnknownUser => Person,
    WrongPassword => PersonOrAdministrators,
    Waiting => PersonOrAdministrators,
    PasswordLocked => Administrators,
    CodesLocked => Administrators,
    Withheld => Nobody,
    PasswordChanged => Person,
    PasswordReset => Person,
    AuthenticatorsReset => Person,
    NoAuthenticator => PersonOrAdministrators,
    NotSetUp => PersonOrAdministrators,
    NoEmail => Administrators,
    NoSecondFactor => Person,
    WrongAppCode => PersonOrAdministrators,
    SlowClock => Person,
    CodeReused => Person,
    WrongMailedCode => Person,
    MailedCodeExpired => Person,
    PasskeyOnly => Person,
    Expired => Person,
    MailQueued => Person,
    MailAccepted => PersonOrAdministrators,
    MailRefused => Administrators,
    MailFailed => Operators,
    MailLimit => Person,
    EmailJustChanged => Person,
    PasskeyUnknown => PersonOrAdministrators,
    PasskeyCounter => PersonOrAdministrators,
    PasskeyNotAllowed => PersonOrAdministrators,
    PasswordRequired => Person,
    PasskeyRequired => PersonOrAdministrators,
    NoCard => PersonOrOperators,
    CardMissing => Person,
    WrongCardPassword => PersonOrOperators,
    CardExpired => Operators,
    CardRevoked => Operators,
    OtherCard => PersonOrOperators,
    CardInvalid => PersonOrOperators,
    RevocationsOverdue => Operators,
    Suspended => Administrators,
    Stolen => Administrators,
    Left => Administrators,
    Deleted => Administrators,
    FirmDeleted => Operators,
    OnHold => Operators,
    FirmSuspended => Operators,
    NotEnrolled => Operators,
    MethodOffForAccount => Administrators,
    MethodOffForFirm => PersonOrOperators,
    MethodOff => Person,
    WrongPortal => Person,
    NoRole => Administrators,
    ApplicationClosed => Operators,
    ApplicationNeedsCard => Person,
    ApplicationNeedsOtp => Person,
    TooManyAttempts => Person,
    SessionClosed => Person,
    CodesPaused => Person,
    Unavailable => PersonOrOperators,
    ProofRejected => Person,
    ResetRefused => Administrators,
    ResetTooSoon => Person,
    Other => Person,
    MailInFolder => Operators,
    NoMailedCodes => PersonOrAdministrators,
    Interrupted => Person,
    ApplicationNotInSession => PersonOrOperators,
    AlreadySetUp => PersonOrAdministrators,
    SetUpClosed => Person,
    SetUpOutdated => Person,
    ActivationLimit => Person,
    NoActivationCode => Person,
    WrongActivationCode => Person,
    ActivationCodeReplaced => Person,
    ActivationCodeExpired => Person,
    ActivationCodeUsed => Person,
    ActivationCodeEnded => Person,
    ActivationTriesUsed => Person,
    NoSpokenCode => Administrators,
    WrongSpokenCode => PersonOrAdministrators,
    SpokenCodeExpired => Administrators,
    SpokenCodeUsed => Administrators,
    SpokenCodeEnded => Administrators,
    CodesSwapped => Person,
    WrongKindOfProof => Person,
    WrongCurrentPassword => PersonOrAdministrators,
    WrongSetUpCardPassword => PersonOrOperators,
    WrongNewAppCode => Person,
    WrongConfirmingMail => Person,
    WrongProofCode => PersonOrAdministrators,
    ProofCodeReused => Person,
    PasskeyNeedsSpokenCode => Administrators,
    PasskeyNotInSession => Person,
    ResetNotOffered => Administrators,
    ResetNeedsDevice => PersonOrAdministrators,
    ResetNeedsPasskey => PersonOrAdministrators,
    ResetAppBlocked => PersonOrAdministrators,
    WrongRecoveryCode => PersonOrAdministrators,
    RecoveryCodeUsed => PersonOrAdministrators,
    NoRecoveryCodes => Administrators,
    RecoveryCodesVoid => Administrators,
    WrongRecoveryPassword => PersonOrAdministrators,
    RecoveryNotOffered => Administrators,
    WeakPassword => Person,
    InvalidInput => Person,
    DiscardedPassword => PersonOrAdministrators,
    DiscardedNewPassword => PersonOrAdministrators,
    DiscardedPasswordHeld => Operators,
    DiscardedCardPassword => PersonOrOperators,
    DiscardedCardBlocked => Operators,
    DiscardedCard => Operators,
    DiscardedApp => PersonOrAdministrators,
    DiscardedAuthenticator => PersonOrAdministrators,
    DiscardedNewAuthenticator => Person,
    DiscardedOnlyAuthenticator => PersonOrAdministrators,
    DiscardedAuthenticatorHeld => Operators,
    DiscardedRemoval => Person,
    RemovalStays => PersonOrAdministrators,
    DiscardedRecoveryCodes => PersonOrAdministrators,
    DiscardedSetUp => PersonOrAdministrators,
    DiscardedCredentials => PersonOrAdministrators,
    DiscardedReset => Administrators,
    DiscardedEmail => Administrators,
    DiscardedUnlock => Administrators,
    DiscardedResume => Administrators,
    DiscardedRole => Administrators,
    DiscardedMethod => Administrators,
    DiscardedLeavingDate => Administrators,
    DiscardedAccount => Administrators,
    ChangesLost => PersonOrAdministrators,
    LastChangesLost => PersonOrAdministrators,
    NewerPassword => Person,
    NewerAuthenticator => Person,
    NewerSetUp => Person,
    NewerAccount => Person,
    NewerChange => PersonOrAdministrators,
    ShadowCopyOutdated => Person,
    LossRepeated => PersonOrAdministrators,
    SuspensionRepeated => Administrators,
    DiscardedRequest => Administrators,
    RequestWaiting => Administrators,
    SetUpAbandoned => PersonOrAdministrators,
    AddressIsNoLoginName => Person,
    NoKey => Administrators,
    KeyUnknown => Administrators,
    KeyExpired => Administrators,
    AssertionMalformed => Administrators,
    AssertionClock => Administrators,
    AssertionAudience => Administrators,
    AssertionReused => Administrators,
    AssertionBeforeFloor => Administrators,
    ApiRefusesMachines => Operators,
    TokenRateLimit => Administrators,
    ApiNotInSession => Operators,
}

/// The part of a remedy that depends on the account. A finding's detail has the variant's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the catalogues have each, as `fix-NAME`")]
pub enum Advice {
    AlsoCard,
    AlsoPassword,
    AlsoSpokenCode,
    AlsoOtherIssuer,
    AlsoOperatorIssues,
    AlsoRecover,
    AlsoReset,
    AlsoNewPassword,
    AlsoNewApp,
    AlsoRequestedReset,
    AlsoRequestedUnlock,
    AlsoRequestedResume,
    AlsoRequestedAddress,
    AlsoRequestedRole,
    AlsoRequestedAccount,
    AlsoRequestedMethod,
    AlsoRequestedCard,
    AlsoRequestedLeavingDate,
}

impl Cause {
    /// The stable name.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.properties().0
    }

    /// Who can remedy it for an account of this class. Operators manage administrators (R9).
    #[must_use]
    pub fn helper(self, class: Class) -> Helper {
        match (self.properties().1, class) {
            (Helper::Administrators, Class::DelegatedAdmin) => Helper::Operators,
            (Helper::PersonOrAdministrators, Class::DelegatedAdmin) => Helper::PersonOrOperators,
            (Helper::Person | Helper::PersonOrAdministrators, Class::Machine) => {
                Helper::Administrators
            }
            (helper, _) => helper,
        }
    }

    pub(crate) fn is_lock(self) -> bool {
        matches!(self, Self::PasswordLocked | Self::CodesLocked)
    }

    /// Whether a mail with a code went out, or is about to.
    pub(super) fn is_mailed(self) -> bool {
        matches!(
            self,
            Self::MailQueued | Self::MailAccepted | Self::MailInFolder
        )
    }

    /// Whether it implies a right password, although no second factor was proved.
    pub(super) fn follows_right_password(self) -> bool {
        matches!(
            self,
            Self::PasswordChanged
                | Self::NoSecondFactor
                | Self::WrongAppCode
                | Self::SlowClock
                | Self::CodeReused
                | Self::WrongMailedCode
                | Self::MailedCodeExpired
                | Self::PasskeyOnly
        )
    }
}
