//! Finds the real cause of a refusal, for its audit record.
//!
//! Every cause that holds whatever the password is checked before the password.

use super::{Attempt, Cause};
use crate::apply::outcome::{self, Answer, Rejection};
use crate::auth::authenticator::allow_list;
use crate::auth::authenticator::passkey::Assertion;
use crate::auth::card::{self, CardRejection};
use crate::auth::factor::{Channel, ChannelKind, CodeProof, Factor, Method, Reset};
use crate::auth::login::{Login, Proof};
use crate::directory::account::Account;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::sso::access::Denial;
use crate::sso::application::Settings;
use crate::state::State;

/// Why the account cannot log in at all.
pub(crate) fn status(state: &State, account: &Account) -> Option<Cause> {
    if state.is_deleted(account) {
        let firm = state.firm(&account.participant);
        return Some(firm.map_or(Cause::FirmDeleted, |_| Cause::Deleted));
    }
    if crate::directory::account::leaving::has_left(state, account) {
        return Some(Cause::Left);
    }
    (!account.active()).then_some(Cause::Suspended)
}

/// Why the account has no credentials for this method.
pub(crate) fn missing_credential(account: &Account, method: Method) -> Option<Cause> {
    match (method, &account.otp) {
        (Method::Smartcard, _) => account.card.is_none().then_some(Cause::NoCard),
        (Method::Otp, None) if account.email.is_none() => Some(Cause::NoEmail),
        (Method::Otp, None) => Some(Cause::NotSetUp),
        (Method::Otp, Some(otp)) => match otp.reset {
            Some(Reset::Password) => Some(Cause::PasswordReset),
            Some(Reset::Channel) => Some(Cause::AuthenticatorsReset),
            None => (!otp.has_authenticator()).then_some(Cause::NoAuthenticator),
        },
    }
}

pub(crate) fn has_locked_codes(account: &Account, method: Method) -> bool {
    let otp = account.otp.as_ref().filter(|_| method == Method::Otp);
    otp.is_some_and(|otp| otp.has_authenticator() && otp.locked())
}

/// Returns the login's account, unless no password and no second factor could succeed.
fn usable_account<'a>(state: &'a State, login: &Login) -> Result<&'a Account, Cause> {
    let account = login.subject.account().and_then(|id| state.account(id));
    let (account, method) = (account.ok_or(Cause::UnknownUser)?, login.option.method());
    status(state, account)
        .or_else(|| missing_credential(account, method))
        .or_else(|| account.locked(method).then_some(Cause::PasswordLocked))
        .map_or(Ok(account), Err)
}

/// Why a login that has just begun will fail. A card's password is diagnosed only with the card.
pub(crate) fn first_step(state: &State, login: &Login) -> Option<Cause> {
    match (usable_account(state, login), login.option.method()) {
        (Err(cause), _) => Some(cause),
        (Ok(_), Method::Smartcard) => None,
        (Ok(account), method) if has_locked_codes(account, method) => Some(Cause::CodesLocked),
        (Ok(_), Method::Otp) => login
            .password_right
            .is_none()
            .then_some(Cause::WrongPassword),
    }
}

/// The delivery status of the code that the person expects by mail, if they expect one.
pub(crate) fn mail(state: &State, login: &Login, is_sent: bool, now: UnixMs) -> Option<Cause> {
    if is_sent {
        return Some(Cause::MailQueued);
    }
    let account = usable_account(state, login).ok()?;
    let otp = account.otp.as_ref()?;
    let is_expected =
        otp.channel == Channel::Email || (login.codes > 1 && otp.has(ChannelKind::Email));
    if login.option.method() != Method::Otp || first_step(state, login).is_some() {
        None
    } else if !is_expected {
        let was_requested = login.codes > 1 && state.rules().mails_next_steps();
        was_requested.then_some(Cause::NoMailedCodes)
    } else if !account.email.as_ref()?.gets_codes(now) {
        Some(Cause::EmailJustChanged)
    } else if hold::refusal(state, account, Credential::Address).is_some() {
        Some(Cause::OnHold)
    } else {
        Some(Cause::MailLimit)
    }
}

/// Why a login's credentials were rejected.
pub(crate) fn second_step(state: &State, login: &Login, proof: &Proof, now: UnixMs) -> Cause {
    let (account, method) = match usable_account(state, login) {
        Ok(account) => (account, login.option.method()),
        Err(cause) => return cause,
    };
    let device = match (method, proof) {
        (Method::Smartcard, Proof::RejectedCard(why)) => Some(card(*why)),
        (Method::Smartcard, Proof::Card(shown)) => {
            card::check_holder(state, account, shown.as_ref())
                .err()
                .map(card)
        }
        (Method::Smartcard, _) => Some(Cause::CardMissing),
        (Method::Otp, Proof::Passkey(assertion)) => passkey(state, account, *assertion),
        (Method::Otp, _) => has_locked_codes(account, method).then_some(Cause::CodesLocked),
    };
    let current = account.password(method).map(|password| password.version);
    device.unwrap_or_else(|| match (login.password_right, method) {
        (None, Method::Otp) => Cause::WrongPassword,
        (None, Method::Smartcard) => Cause::WrongCardPassword,
        (entered, _) if entered != current => Cause::PasswordChanged,
        (Some(_), _) => code(account, login, proof, now),
    })
}

fn code(account: &Account, login: &Login, proof: &Proof, now: UnixMs) -> Cause {
    let otp = account.otp.as_deref();
    let has = |kind| otp.is_some_and(|otp| otp.has(kind));
    match proof {
        Proof::ExpiredCode { step } if otp.and_then(|otp| otp.last_step()) == Some(*step) => {
            Cause::CodeReused
        }
        Proof::ExpiredCode { .. } => Cause::SlowClock,
        Proof::Code(code) if code.step().is_some() => Cause::CodeReused,
        Proof::Code(CodeProof::Mailed { matched: true }) if now >= login.code_ends => {
            Cause::MailedCodeExpired
        }
        Proof::Code(_) if login.code.is_none() && has(ChannelKind::Authenticator) => {
            Cause::WrongAppCode
        }
        Proof::Code(_) if has(ChannelKind::Email) => Cause::WrongMailedCode,
        Proof::Code(_) => Cause::PasskeyOnly,
        Proof::Card(_) | Proof::RejectedCard(_) | Proof::Passkey(_) | Proof::None => {
            Cause::NoSecondFactor
        }
    }
}

/// Why the passkey is not accepted.
pub(crate) fn passkey(state: &State, account: &Account, used: Option<Assertion>) -> Option<Cause> {
    let found = account.otp.as_deref().zip(used);
    let found = found.filter(|(otp, used)| otp.authenticator(used.authenticator).is_some());
    match found.map(|(otp, used)| otp.check_passkey(used)) {
        None => Some(Cause::PasskeyUnknown),
        Some(None) => Some(Cause::PasskeyCounter),
        Some(Some(key)) => {
            allow_list::refuses(&state.policy, key).then_some(Cause::PasskeyNotAllowed)
        }
    }
}

#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the other faults of a chain share one remedy"
)]
pub(crate) fn card(why: CardRejection) -> Cause {
    match why {
        CardRejection::NoProof => Cause::CardMissing,
        CardRejection::ChallengeExpired => Cause::Expired,
        CardRejection::Expired | CardRejection::NotYetValid => Cause::CardExpired,
        CardRejection::Revoked | CardRejection::AuthorityRevoked => Cause::CardRevoked,
        CardRejection::RevocationListOverdue => Cause::RevocationsOverdue,
        CardRejection::OtherAccount | CardRejection::NotRegistered => Cause::OtherCard,
        CardRejection::OnHold => Cause::OnHold,
        _ => Cause::CardInvalid,
    }
}

/// Why the application refuses this person with this factor.
pub(crate) fn application(
    state: &State,
    settings: &Settings,
    account: &Account,
    factor: Factor,
) -> Option<Cause> {
    let has_role = || {
        account
            .roles
            .iter()
            .any(|role| role.application == settings.id)
    };
    Some(match settings.admit(state, account, factor).err()? {
        Denial::Participant => Cause::ApplicationClosed,
        Denial::NoRole if has_role() => Cause::OnHold,
        Denial::NoRole => Cause::NoRole,
        Denial::Method if factor == Factor::Card => Cause::ApplicationNeedsOtp,
        Denial::Method => Cause::ApplicationNeedsCard,
        Denial::Phishable => Cause::PasskeyRequired,
        Denial::LoginTooOld => Cause::Expired,
    })
}

/// The cause of a refusal that depends on the account or its firm.
pub(crate) fn account_refusal(
    state: &State,
    account: &Account,
    why: &Rejection,
    now: UnixMs,
) -> Cause {
    if let Rejection::MethodOff { method, .. } = *why {
        return match account.methods.get(method).off(method, now) {
            Some(_) => Cause::MethodOffForAccount,
            None => Cause::MethodOffForFirm,
        };
    }
    let is_firm_active = state
        .firm(&account.participant)
        .is_some_and(|firm| firm.active());
    match *why == Rejection::ParticipantSuspended && is_firm_active {
        true => Cause::OnHold,
        false => rejection(why),
    }
}

#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "most rejections are not about a login"
)]
pub(super) fn rejection(why: &Rejection) -> Cause {
    match why {
        Rejection::SessionClosed { .. } => Cause::SessionClosed,
        Rejection::CentreNotServing { .. }
        | Rejection::CentreSwitching { .. }
        | Rejection::BranchOpen { .. }
        | Rejection::LineChanged => Cause::Unavailable,
        Rejection::RateLimited { .. } => Cause::TooManyAttempts,
        Rejection::CodesPaused { .. } => Cause::CodesPaused,
        Rejection::ProcedureEnded => Cause::Expired,
        Rejection::PasswordResetRefused => Cause::ResetRefused,
        Rejection::PasswordRefused => Cause::WeakPassword,
        Rejection::WrongPortal => Cause::WrongPortal,
        Rejection::NotEnrolled { .. } => Cause::NotEnrolled,
        Rejection::MethodOff { .. } => Cause::MethodOff,
        Rejection::RevocationsOverdue { .. } => Cause::RevocationsOverdue,
        Rejection::ParticipantSuspended => Cause::FirmSuspended,
        Rejection::OnHold(_) => Cause::OnHold,
        Rejection::PasskeyNotAllowed => Cause::PasskeyNotAllowed,
        Rejection::PasswordRequired => Cause::PasswordRequired,
        Rejection::PhishingResistantRequired => Cause::PasskeyRequired,
        _ => Cause::Other,
    }
}

/// Gives a refused attempt the cause that its result implies, unless the handler found a better one.
pub(crate) fn complete(attempt: &mut Attempt, result: &outcome::Result) {
    attempt.cause = attempt.cause.or(match result {
        outcome::Result::Rejected(why) => Some(rejection(why)),
        outcome::Result::FailedAttempt(Answer::Refused(why)) => Some(rejection(why)),
        outcome::Result::FailedAttempt(Answer::CredentialsRejected) => Some(Cause::ProofRejected),
        outcome::Result::FailedAttempt(_) | outcome::Result::Done(_) => None,
    });
}
