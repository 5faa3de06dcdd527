//! Notices for people who wait for a code that is never mailed.
//!
//! A response must not reveal why no code went out (S23), but the account's own mailbox may learn
//! it. The notice holds no code, and each is queued at most hourly.

use serde::{Deserialize, Serialize};

use super::{Kind, REMINDERS_ROOM};
use crate::audit::help_desk::{Cause, diagnose, set_up};
use crate::auth::factor::{Channel, ChannelKind, Method};
use crate::auth::login::Login;
use crate::directory::account::Account;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// The advice that a person gets in place of a code. The rate limit stores the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NextStep {
    /// Nothing is set up yet.
    SetUp = 0,
    /// The password was reset, and a set-up replaces it.
    SetPassword = 1,
    /// The account has only a password, and a set-up adds an authenticator.
    SetUpAuthenticator = 2,
    /// There is nothing to set up: log in, or replace a lost authenticator.
    LogIn = 3,
    /// The account has no codes by e-mail: use an app or a passkey, or replace it.
    UseDevice = 4,
    /// No code can work: use a recovery code, or have the authenticators reset.
    Recover = 5,
    /// Only an administrator can reset this password.
    AskForReset = 6,
    /// The account has had its codes for the hour.
    WaitForLimit = 7,
    /// The address is too new for codes.
    WaitForAddress = 8,
    /// The account belongs to the other login page.
    UseOtherPage = 9,
    /// The account may not log in.
    AskForAccess = 10,
}

impl NextStep {
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "no other cause keeps a code from an account that has an address"
    )]
    fn from_cause(cause: Cause) -> Option<Self> {
        Some(match cause {
            Cause::NotSetUp => Self::SetUp,
            Cause::PasswordReset => Self::SetPassword,
            Cause::AuthenticatorsReset => Self::SetUpAuthenticator,
            Cause::AlreadySetUp => Self::LogIn,
            Cause::NoMailedCodes => Self::UseDevice,
            Cause::NoAuthenticator | Cause::CodesLocked => Self::Recover,
            Cause::ResetRefused | Cause::ResetNeedsDevice => Self::AskForReset,
            Cause::ActivationLimit | Cause::MailLimit => Self::WaitForLimit,
            Cause::EmailJustChanged | Cause::ResetTooSoon => Self::WaitForAddress,
            Cause::WrongPortal => Self::UseOtherPage,
            Cause::Suspended | Cause::Left | Cause::FirmSuspended | Cause::OnHold => {
                Self::AskForAccess
            }
            _ => return None,
        })
    }
}

/// Advises the owner of an account whose requested activation code was not mailed.
pub(crate) fn after_request(state: &mut State, account: &Account, cause: Cause) {
    if let Some(step) = NextStep::from_cause(cause) {
        note(state, account, Kind::NextStep(step));
    }
}

/// Advises a person whose password was right, if they wait for a code that was not mailed.
pub(crate) fn after_password(state: &mut State, login: &Login, now: UnixMs) {
    let is_proved = login.password_right.is_some() && login.option.method() == Method::Otp;
    let account = login.subject.account().and_then(|id| state.account(id));
    let Some(account) = account.filter(|_| is_proved) else {
        return;
    };
    let Some(otp) = &account.otp else { return };
    let is_waiting = login.codes > 1 || otp.channel == Channel::Email || !otp.has_authenticator();
    // This notice confirms a password, so it goes only where a code could. Otherwise whoever has
    // just changed the address could test passwords.
    if !is_waiting || set_up::address(state, account, now).is_some() {
        return;
    }
    let cause = diagnose::first_step(state, login).unwrap_or(if otp.has(ChannelKind::Email) {
        Cause::MailLimit
    } else {
        Cause::NoMailedCodes
    });
    if let Some(step) = NextStep::from_cause(cause) {
        let account = account.clone();
        note(state, &account, Kind::LoginNextStep(step));
    }
}

/// Welcomes a person who moved in from another system without any credential. The holders of
/// smartcards can log in as before, and a suspended person has nothing to do.
pub(crate) fn after_import(state: &mut State, account: &Account) {
    let has_credential = account.otp.is_some() || account.card.is_some();
    if account.transfer.is_some() && account.active() && !has_credential {
        note(state, account, Kind::Welcome);
    }
}

/// Anybody can cause most of these notices, so they never evict a warning, and a repeated one does
/// not count as withheld.
fn note(state: &mut State, account: &Account, kind: Kind) {
    if !state.rules().mails_next_steps() {
        return;
    }
    let counter = (account.id.clone(), kind.counter_name());
    let is_repeated = state
        .outbox
        .history
        .get(&counter, state.header.clock)
        .is_some();
    let is_held = hold::refusal(state, account, Credential::Address).is_some();
    if !is_repeated && !is_held && state.outbox.len() < REMINDERS_ROOM {
        state.outbox.note(account, kind);
    }
}
