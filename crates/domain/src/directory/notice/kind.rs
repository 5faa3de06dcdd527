//! The kinds of notices, and the rate limit of each.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{HOUR_MS, PER_HOUR_MAX, forgotten, next_step, remind};
use crate::audit;
use crate::auth::factor::{ChannelKind, Method};
use crate::directory::access_review;
use crate::directory::account::{By, unused};
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Day, Zone};
use crate::sso::role::Role;

pub(super) const ACCESS_REVIEW_DUE: &str = "access-review-due";

/// The subject of a notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Password and OTP channel were set up.
    Initiated,
    /// The password of this login method was changed.
    PasswordChanged(Method),
    /// The OTP channel was replaced.
    ChannelReplaced,
    /// The registered address was changed. Sent to both the old and the new address.
    EmailChanged,
    /// A reset of the password for two-factor logins was started.
    PasswordReset,
    /// A reset of the OTP channel was started.
    ChannelReset,
    /// The password and the OTP channel for two-factor logins were revoked.
    OtpRevoked,
    /// The account was suspended.
    Suspended,
    /// The account may log in again.
    Resumed,
    /// The account was deleted.
    Deleted,
    /// A card was registered.
    CardRegistered,
    /// The card was revoked.
    CardRevoked,
    /// A locked password was unlocked.
    Unlocked(Method),
    /// A login method of the account was switched on or off.
    MethodsChanged,
    /// The account was given this role.
    RoleGranted(Role),
    /// This role was removed from the account.
    RoleRemoved(Role),
    /// Another administrator of the firm has made change requests that need a checker.
    RequestsWaiting,
    /// The firm's access review is due on this day, which may be over. Needs rules version 8.
    AccessReviewDue(Day, bool),
    /// Logins failed repeatedly.
    SuspiciousAttempts,
    /// Repeated failures locked a password or a channel.
    Locked,
    /// This person's look-up showed that a login had the right password. Needs rules version 6.
    PasswordConfirmed(By),
    /// Changes made in a session at the secondary were discarded at rollover.
    NotCarriedForward {
        /// The session.
        session: SessionId,
        /// The kinds of change, with the last time of each.
        changes: BTreeMap<audit::Kind, UnixMs>,
        /// How the account still differs from before the session, if it does: for example, it is on
        /// hold.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restriction: Option<forgotten::Restriction>,
    },
    /// The account has yet to be set up for 2FA.
    Reminder,
    /// The account was created by a change request, or moved in without credentials. Needs rules
    /// version 5.
    Welcome,
    /// The account was imported with credentials. Needs rules version 6.
    CredentialsImported,
    /// An authenticator of this kind was added. No notice has its name, which an intruder may choose.
    AuthenticatorAdded(ChannelKind),
    /// An authenticator of this kind was removed.
    AuthenticatorRemoved(ChannelKind),
    /// An authenticator of this kind was renamed.
    AuthenticatorRenamed(ChannelKind),
    /// New recovery codes replaced any earlier ones.
    RecoveryCodesCreated,
    /// A recovery code was used, and this many are left.
    RecoveryCodeUsed(usize),
    /// To the firm's administrators: this account used a recovery code.
    ColleagueRecovered(AccountId),
    /// The person reset their own forgotten password. Needs rules version 6.
    OwnPasswordReset,
    /// To the firm's administrators: this account did so. Needs rules version 6.
    ColleagueResetPassword(AccountId),
    /// The account was reported stolen. Needs rules version 6.
    ReportedStolen,
    /// The deleted account was recovered from a backup. Needs rules version 6.
    Recovered,
    /// A requested activation code was not mailed. Needs rules version 7.
    NextStep(next_step::NextStep),
    /// A login had the right password, but no code was mailed. Needs rules version 7.
    LoginNextStep(next_step::NextStep),
    /// Like `OtpRevoked`, to repeat the report of a loss in this history. Needs rules version 7.
    LossRepeated(SessionId),
    /// The account will be suspended unless it is used by this day. Needs rules version 8.
    Unused(Day),
    /// To the firm's administrators: these accounts got that warning. Needs rules version 8.
    UnusedSummary(Box<unused::Summary>),
    /// The account was suspended, because it was unused. Needs rules version 8.
    SuspendedAsUnused,
    /// To the firm's administrators: a notice about this machine. It and the rest need rules version 8.
    Machine(AccountId, Box<Kind>),
    /// The machine got this key, which works until this day.
    KeyAdded(Digest, Day),
    /// This key of the machine was removed.
    KeyRemoved(Digest),
    /// This key of the machine works only until this day.
    KeyExpiring(Digest, Day),
}

impl Kind {
    /// Returns the kind's stable name.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Initiated => "initiated",
            Self::PasswordChanged(Method::Otp) => "password-changed",
            Self::PasswordChanged(Method::Smartcard) => "card-password-changed",
            Self::ChannelReplaced => "channel-replaced",
            Self::EmailChanged => "email-changed",
            Self::PasswordReset => "password-reset",
            Self::ChannelReset => "channel-reset",
            Self::OtpRevoked | Self::LossRepeated(_) => "otp-revoked",
            Self::Suspended => "suspended",
            Self::Resumed => "resumed",
            Self::Deleted => "deleted",
            Self::CardRegistered => "card-registered",
            Self::CardRevoked => "card-revoked",
            Self::Unlocked(Method::Otp) => "unlocked",
            Self::Unlocked(Method::Smartcard) => "card-unlocked",
            Self::MethodsChanged => "methods-changed",
            Self::RoleGranted(_) => "role-granted",
            Self::RoleRemoved(_) => "role-removed",
            Self::RequestsWaiting => "requests-waiting",
            Self::AccessReviewDue(..) => ACCESS_REVIEW_DUE,
            Self::SuspiciousAttempts => "suspicious-attempts",
            Self::Locked => "locked",
            Self::PasswordConfirmed(_) => "password-confirmed",
            Self::NotCarriedForward { .. } => "not-carried-forward",
            Self::Reminder => "reminder",
            Self::Welcome => "welcome",
            Self::CredentialsImported => "credentials-imported",
            Self::AuthenticatorAdded(_) => "authenticator-added",
            Self::AuthenticatorRemoved(_) => "authenticator-removed",
            Self::AuthenticatorRenamed(_) => "authenticator-renamed",
            Self::RecoveryCodesCreated => "recovery-codes-created",
            Self::RecoveryCodeUsed(_) => "recovery-code-used",
            Self::ColleagueRecovered(_) => "colleague-recovered",
            Self::OwnPasswordReset => "own-password-reset",
            Self::ColleagueResetPassword(_) => "colleague-reset-password",
            Self::ReportedStolen => "reported-stolen",
            Self::Recovered => "recovered",
            Self::NextStep(_) => "next-step",
            Self::LoginNextStep(_) => "login-next-step",
            Self::Unused(_) => "unused",
            Self::UnusedSummary(_) => "unused-summary",
            Self::SuspendedAsUnused => "suspended-as-unused",
            Self::Machine(..) => "machine",
            Self::KeyAdded(..) => "key-added",
            Self::KeyRemoved(_) => "key-removed",
            Self::KeyExpiring(..) => "key-expiring",
        }
    }

    /// Whether it is a routine mail, of which there can be tens of thousands. It is sent after the
    /// notices about an account's security.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        if let Self::Machine(_, about) = self {
            return about.is_routine();
        }
        self.is_reminder()
            || matches!(
                self,
                Self::Unused(_) | Self::UnusedSummary(_) | Self::SuspendedAsUnused
            )
    }

    /// Whether it only reminds somebody of work that they were told of before.
    fn is_reminder(&self) -> bool {
        matches!(self, Self::Reminder | Self::AccessReviewDue(..))
    }

    /// The name of the account's rate limit counter for this notice.
    pub(super) fn counter_name(&self) -> String {
        let name = self.name();
        // Other people's resets must not hide this one from the administrators.
        if let Self::ColleagueResetPassword(person) = self {
            format!("{name} {person}")
        } else if let Self::Machine(machine, kind) = self {
            format!("{name} {machine} {}", kind.name())
        } else if let Self::NextStep(step) | Self::LoginNextStep(step) = self {
            format!("{name} {}", *step as u8)
        } else {
            name.to_owned()
        }
    }

    /// The maximum notices of this kind per account in one rate-limit window, which ends at
    /// [`Kind::counted_until`]. Notices that an attacker can trigger are sent only once per window,
    /// so that password guessing cannot flood a mailbox.
    pub(super) fn count_max(&self) -> u32 {
        let is_once = matches!(
            self,
            Self::SuspiciousAttempts | Self::Locked | Self::PasswordConfirmed(_)
        ) || self.is_reminder();
        if is_once { 1 } else { PER_HOUR_MAX }
    }

    /// The end of the rate limit window: after an hour, or when the next reminder may be sent.
    pub(super) fn counted_until(&self, at: UnixMs, zone: &Zone) -> UnixMs {
        if matches!(self, Self::AccessReviewDue(..)) {
            return at.plus(access_review::remind::REPEAT_MS);
        }
        match *self == Self::Reminder {
            true => remind::day_ends(at, zone),
            false => at.plus(HOUR_MS),
        }
    }
}
