//! Explains failures by a person's changes that the serving line does not have.
//!
//! Somebody who changed their password in a drill types the new one the next morning. The main line
//! records a wrong password, because it knows nothing else. The branch's audit records show the
//! change, and the serving state shows which credentials work now. No discarded credential is read.

use std::cmp::Reverse;

use super::history::AttemptSummary;
use super::{Cause, obstacles, remedy};
use crate::audit::{Facts, Kind, Row};
use crate::auth::factor::{ChannelKind, Method};
use crate::directory::account::suspension::{self, SuspensionCause};
use crate::directory::account::{Account, SetUp, leaving};
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::removal::ledger;
use crate::state::State;

pub(super) const PASSWORD_FAILURES: [Cause; 3] = [
    Cause::WrongPassword,
    Cause::WrongCurrentPassword,
    Cause::WrongRecoveryPassword,
];
pub(super) const AUTHENTICATOR_FAILURES: [Cause; 7] = [
    Cause::NoSecondFactor,
    Cause::NoMailedCodes,
    Cause::WrongAppCode,
    Cause::WrongMailedCode,
    Cause::WrongProofCode,
    Cause::PasskeyOnly,
    Cause::PasskeyUnknown,
];
const MISSING_CREDENTIALS: [Cause; 4] = [
    Cause::NotSetUp,
    Cause::SetUpAbandoned,
    Cause::PasswordReset,
    Cause::AuthenticatorsReset,
];
pub(super) const CARD_FAILURES: [Cause; 6] = [
    Cause::WrongCardPassword,
    Cause::WrongSetUpCardPassword,
    Cause::NoCard,
    Cause::OtherCard,
    Cause::CardExpired,
    Cause::CardRevoked,
];
/// The effects that leave the person with the credentials that they had before.
const EARLIER_WORKS: [Cause; 6] = [
    Cause::DiscardedPassword,
    Cause::DiscardedCardPassword,
    Cause::DiscardedApp,
    Cause::DiscardedAuthenticator,
    Cause::DiscardedCredentials,
    Cause::DiscardedReset,
];
const RESETS: [Kind; 3] = [Kind::PasswordReset, Kind::ChannelReset, Kind::OtpRevoked];

/// A change to an account that the serving line does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingChange {
    /// Its audit record.
    pub row: Row,
    /// The session, promotion or restore.
    pub history: SessionId,
    /// The reason why it is missing.
    pub cause: ledger::Cause,
    /// The time from which logins have lacked it.
    pub since: UnixMs,
}

/// A missing change that still matters.
#[derive(Debug, Clone, Copy)]
pub struct Discard<'a> {
    /// The change.
    pub change: &'a MissingChange,
    /// Its effect on the account as it is now.
    effect: Cause,
}

/// Lists the missing changes that still matter, the likeliest cause first. `kept` has the account's
/// changes on the serving line. Without an account, only its creation matters.
#[must_use]
pub fn list<'a>(
    state: &State,
    account: Option<&Account>,
    missing: &'a [MissingChange],
    kept: &[Row],
) -> Vec<Discard<'a>> {
    let found = missing.iter().filter_map(|change| {
        let effect = match account {
            _ if change.row.kind == Kind::ChangeRequested => {
                is_wanted_request(state, account, change, missing, kept)
                    .then_some(Cause::DiscardedRequest)
            }
            None => (change.row.kind == Kind::AccountCreated).then_some(Cause::DiscardedAccount),
            Some(account) if state.is_deleted(account) => None,
            Some(account) if is_repeated_suspension(state, account, &change.row) => {
                Some(Cause::SuspensionRepeated)
            }
            Some(_) if is_superseded(change, missing, kept) => None,
            Some(account) if account.otp.is_none() && is_repeated_loss(&change.row, kept) => {
                Some(Cause::LossRepeated)
            }
            Some(account) => effect(state, account, &change.row),
        };
        effect.map(|effect| Discard { change, effect })
    });
    let mut found: Vec<_> = found.collect();
    // With a new phone, people add its app and then remove the old one. The new one fails.
    found.sort_by_key(|one| {
        let row = &one.change.row;
        let is_removal = row.kind == Kind::AuthenticatorRemoved;
        let is_request = row.kind == Kind::ChangeRequested;
        (is_request, is_removal, Reverse((row.at, row.sequence)))
    });
    let mut seen = Vec::new();
    found.retain(|one| {
        let key = (
            one.effect,
            one.change.row.role(),
            remedy::requested_change(&one.change.row),
        );
        let is_new = !seen.contains(&key);
        seen.push(key);
        is_new
    });
    found
}

/// Whether nobody decided this request before it was dropped. `missing` has the account's changes.
#[must_use]
pub fn is_undecided(request: &MissingChange, missing: &[MissingChange]) -> bool {
    let wanted = remedy::requested_change(&request.row);
    // An approval is no change itself, but the requested change follows it.
    let ends = |other: &MissingChange| {
        other.history == request.history
            && other.row.sequence > request.row.sequence
            && (Some(other.row.kind) == wanted
                || request_id(&other.row) == request_id(&request.row))
    };
    wanted.is_some() && !missing.iter().any(ends)
}

fn request_id(row: &Row) -> Option<String> {
    let Facts::ChangeRequest { id, .. } = row.read_facts()? else {
        return None;
    };
    Some(id)
}

/// Whether a dropped request would still be waiting, and nobody has made it again.
fn is_wanted_request(
    state: &State,
    account: Option<&Account>,
    request: &MissingChange,
    missing: &[MissingChange],
    kept: &[Row],
) -> bool {
    let wanted = remedy::requested_change(&request.row);
    let mut later = kept.iter().filter(|row| row.at >= request.since);
    request.cause != ledger::Cause::MainLine
        && account.is_none() == (wanted == Some(Kind::AccountCreated))
        && account.is_none_or(|one| !state.is_deleted(one))
        && state.header.clock < request.since.plus(state.policy.change_request_life_ms)
        && is_undecided(request, missing)
        && !later.any(|row| Some(row.kind) == wanted || remedy::requested_change(row) == wanted)
}

/// Whether the account is suspended because an operator repeated this record's suspension.
fn is_repeated_suspension(state: &State, account: &Account, row: &Row) -> bool {
    row.kind == Kind::AccountSuspended && {
        let all = suspension::explain(state, account);
        all.iter().any(|one| one.cause == SuspensionCause::Repeat)
            && all.iter().any(|one| one.at == row.at)
    }
}

/// Whether this is a change of credentials after which a repeat revoked all of them.
fn is_repeated_loss(row: &Row, kept: &[Row]) -> bool {
    let is_credential = RESETS.contains(&row.kind)
        || (matches!(row.kind, Kind::PasswordChanged | Kind::ChannelReplaced)
            && !is_about_card(row));
    is_credential
        && kept.iter().any(|later| {
            later.at >= row.at && later.read_facts() == Some(Facts::Revocation { is_repeat: true })
        })
}

/// Whether the serving line has a later change to the same part of the account.
fn is_superseded(change: &MissingChange, missing: &[MissingChange], kept: &[Row]) -> bool {
    let lost = &change.row;
    let mut same_history = missing.iter().filter(|one| one.history == change.history);
    // An operator who repeats a removal does not replace what the person set up in its place.
    let had_removal = same_history.clone().any(|one| one.row.repeat.is_some());
    let was_temporary = lost.kind == Kind::AuthenticatorRemoved
        && same_history.any(|one| {
            one.row.kind == Kind::AuthenticatorAdded
                && one.row.authenticator() == lost.authenticator()
        });
    let mut later = kept.iter().filter(|row| row.at >= change.since);
    was_temporary
        || later.any(|row| replaces(row, lost) && !(had_removal && RESETS.contains(&row.kind)))
}

#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the other changes are replaced only by their own kind"
)]
fn replaces(later: &Row, lost: &Row) -> bool {
    let is_both = matches!(later.kind, Kind::Initiated | Kind::OtpRevoked);
    let is_password = later.kind == Kind::PasswordReset
        || (later.kind == Kind::PasswordChanged && !is_about_card(later));
    let is_channel = matches!(later.kind, Kind::ChannelReplaced | Kind::ChannelReset);
    let channel = |row: &Row| row.authenticator().map(|(_, kind)| kind);
    let is_added = |kind| later.kind == Kind::AuthenticatorAdded && channel(later) == kind;
    match lost.kind {
        Kind::PasswordChanged | Kind::CardRegistered if is_about_card(lost) => is_about_card(later),
        Kind::PasswordChanged | Kind::PasswordReset => is_both || is_password,
        Kind::ChannelReplaced | Kind::ChannelReset => {
            is_both || is_channel || is_added(Some(ChannelKind::Authenticator))
        }
        Kind::AuthenticatorAdded | Kind::AuthenticatorRemoved => {
            is_both || is_channel || is_added(channel(lost))
        }
        Kind::Initiated | Kind::OtpRevoked => is_both || is_password || is_channel,
        Kind::AccountUnlocked => is_both || is_password || later.kind == lost.kind,
        Kind::AccountResumed | Kind::LeavingDateSet => {
            later.kind == Kind::AccountResumed || later.kind == lost.kind
        }
        Kind::RoleGranted => later.role() == lost.role(),
        _ => later.kind == lost.kind,
    }
}

fn is_about_card(row: &Row) -> bool {
    row.kind == Kind::CardRegistered
        || (row.kind == Kind::PasswordChanged && row.method == Some(Method::Smartcard))
}

/// Names the missing change by what works without it. `None` if it makes no difference to a login.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the other changes cannot make a login fail"
)]
fn effect(state: &State, account: &Account, row: &Row) -> Option<Cause> {
    let now = state.header.clock;
    let mut methods = [Method::Otp, Method::Smartcard].into_iter();
    match row.kind {
        // An earlier address that is on hold gets no codes. Its hold is listed as an obstacle.
        Kind::EmailSet => hold::refusal(state, account, Credential::Address)
            .is_none()
            .then_some(Cause::DiscardedEmail),
        Kind::CardRegistered => Some(Cause::DiscardedCard),
        Kind::RecoveryCodesCreated => Some(Cause::DiscardedRecoveryCodes),
        Kind::AccountUnlocked => methods
            .any(|one| account.locked(one) || obstacles::wait_end(account, one, now).is_some())
            .then_some(Cause::DiscardedUnlock),
        Kind::AccountResumed => (!account.active() && !was_suspended_after(state, account, row.at))
            .then_some(Cause::DiscardedResume),
        Kind::LeavingDateSet => {
            leaving::has_left(state, account).then_some(Cause::DiscardedLeavingDate)
        }
        Kind::RoleGranted => (!account.roles.contains(row.role()?)).then_some(Cause::DiscardedRole),
        Kind::MethodsSet if row.repeat.is_none() => methods
            .any(|one| account.methods.get(one).off(one, now).is_some())
            .then_some(Cause::DiscardedMethod),
        _ => effect_on_credentials(state, account, row),
    }
}

/// Whether somebody suspended the account, or reported it stolen, after this time.
fn was_suspended_after(state: &State, account: &Account, at: UnixMs) -> bool {
    suspension::explain(state, account).iter().any(|one| {
        at < one.at && [SuspensionCause::Theft, SuspensionCause::Decision].contains(&one.cause)
    })
}

/// The earlier credential works again, unless it was reported lost. It is then on hold, or gone.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the other changes are not about credentials"
)]
fn effect_on_credentials(state: &State, account: &Account, row: &Row) -> Option<Cause> {
    let is_held = |credential| hold::refusal(state, account, credential).is_some();
    let otp = account.otp.as_deref();
    let all = || otp.into_iter().flat_map(|otp| otp.authenticators());
    let usable = || all().filter(|(label, _)| !is_held(Credential::Authenticator(label.id)));
    let is_password_held = is_held(Credential::Password(Method::Otp));
    let are_all_held = all().next().is_some() && usable().next().is_none();
    let needs_set_up = account.set_up().is_some();
    Some(match row.kind {
        Kind::PasswordChanged if is_about_card(row) => {
            if account.card.is_none() || is_held(Credential::Password(Method::Smartcard)) {
                Cause::DiscardedCardBlocked
            } else {
                Cause::DiscardedCardPassword
            }
        }
        Kind::PasswordChanged | Kind::PasswordReset | Kind::Initiated | Kind::OtpRevoked
            if is_password_held =>
        {
            Cause::DiscardedPasswordHeld
        }
        Kind::ChannelReplaced | Kind::ChannelReset | Kind::AuthenticatorAdded | Kind::Initiated
            if are_all_held =>
        {
            Cause::DiscardedAuthenticatorHeld
        }
        // Somebody who moved in with one factor still has it, and needs it for the next set-up.
        Kind::Initiated => match account.set_up() {
            Some(SetUp::Both) => Cause::DiscardedSetUp,
            Some(SetUp::Password) => Cause::DiscardedNewPassword,
            Some(SetUp::Channel) => Cause::DiscardedNewAuthenticator,
            None => Cause::DiscardedCredentials,
        },
        Kind::PasswordChanged if account.password(Method::Otp).is_none() => {
            Cause::DiscardedNewPassword
        }
        Kind::PasswordChanged => Cause::DiscardedPassword,
        Kind::ChannelReplaced | Kind::AuthenticatorAdded => {
            let added = row.authenticator().map(|(_, kind)| kind);
            let has_app = usable().any(|(_, one)| one.kind() == ChannelKind::Authenticator);
            match (all().next(), added) {
                (None, _) if needs_set_up => Cause::DiscardedNewAuthenticator,
                (None, _) => Cause::DiscardedOnlyAuthenticator,
                (_, None | Some(ChannelKind::Authenticator)) if has_app => Cause::DiscardedApp,
                (Some(_), _) => Cause::DiscardedAuthenticator,
            }
        }
        Kind::AuthenticatorRemoved => {
            let (id, _) = row.authenticator()?;
            if usable().any(|(label, _)| label.id == id) {
                Cause::DiscardedRemoval
            } else {
                Cause::RemovalStays
            }
        }
        kind if RESETS.contains(&kind) && !needs_set_up => Cause::DiscardedReset,
        _ => return None,
    })
}

impl Discard<'_> {
    /// The cause to show. A change on the main line is not lost, so it has other remedies.
    #[must_use]
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "the other changes share one remedy"
    )]
    pub fn cause(&self) -> Cause {
        match self.change.row.kind {
            _ if self.change.cause != ledger::Cause::MainLine => self.effect,
            Kind::PasswordChanged => Cause::NewerPassword,
            Kind::ChannelReplaced | Kind::AuthenticatorAdded => Cause::NewerAuthenticator,
            Kind::Initiated => Cause::NewerSetUp,
            Kind::AccountCreated => Cause::NewerAccount,
            _ => Cause::NewerChange,
        }
    }

    /// Whether the attempt would probably have succeeded with this change.
    #[must_use]
    pub fn explains(&self, attempt: &AttemptSummary<'_>, account: Option<&Account>) -> bool {
        let (since, at) = (self.change.since, attempt.row.at);
        let last_login = account.and_then(|account| account.last_login);
        let has_logged_in = last_login.is_some_and(|login| since < login && login < at);
        let is_outdated = has_logged_in && self.ends_with_login(attempt.cause);
        since <= at && !is_outdated && self.matches(attempt)
    }

    /// Whether a login with the earlier credentials makes this change an unlikely reason for the
    /// failure. A discarded entry stays in the app, so people still pick it by mistake.
    fn ends_with_login(&self, failure: Cause) -> bool {
        let is_stale_entry = self.effect == Cause::DiscardedApp && failure == Cause::WrongAppCode;
        let was_unneeded = EARLIER_WORKS.contains(&self.effect)
            || remedy::requested_change(&self.change.row)
                .is_some_and(|kind| RESETS.contains(&kind));
        was_unneeded && !is_stale_entry && failure != Cause::AlreadySetUp
    }

    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "the other effects make no attempt fail"
    )]
    fn matches(&self, attempt: &AttemptSummary<'_>) -> bool {
        let (cause, row) = (attempt.cause, &self.change.row);
        let is_password = PASSWORD_FAILURES.contains(&cause);
        let is_authenticator = AUTHENTICATOR_FAILURES.contains(&cause);
        let lacks_credential = MISSING_CREDENTIALS.contains(&cause);
        let wants_set_up = cause == Cause::AlreadySetUp;
        match self.effect {
            Cause::DiscardedPassword => is_password,
            Cause::DiscardedPasswordHeld => is_password || wants_set_up,
            Cause::DiscardedAuthenticatorHeld => is_authenticator || wants_set_up,
            Cause::DiscardedApp | Cause::DiscardedAuthenticator => is_authenticator,
            Cause::DiscardedCredentials => is_password || is_authenticator,
            Cause::DiscardedRequest => {
                remedy::requested_change(row).is_some_and(|kind| remedy::helps(kind, cause))
            }
            Cause::SuspensionRepeated => cause == Cause::Suspended,
            Cause::DiscardedSetUp
            | Cause::LossRepeated
            | Cause::DiscardedNewPassword
            | Cause::DiscardedNewAuthenticator => lacks_credential,
            Cause::DiscardedOnlyAuthenticator => cause == Cause::NoAuthenticator,
            Cause::RemovalStays => matches!(
                (row.authenticator().map(|(_, kind)| kind), cause),
                (_, Cause::NoAuthenticator | Cause::PasskeyOnly)
                    | (Some(ChannelKind::Authenticator), Cause::WrongAppCode)
                    | (Some(ChannelKind::Passkey), Cause::PasskeyUnknown)
                    | (Some(ChannelKind::Email), Cause::NoMailedCodes)
            ),
            Cause::DiscardedReset => {
                let was_password = is_password || cause == Cause::PasswordLocked;
                let was_channel = is_authenticator
                    || matches!(cause, Cause::NoAuthenticator | Cause::CodesLocked);
                wants_set_up
                    || (was_password && row.kind != Kind::ChannelReset)
                    || (was_channel && row.kind != Kind::PasswordReset)
            }
            Cause::DiscardedCard | Cause::DiscardedCardPassword | Cause::DiscardedCardBlocked => {
                CARD_FAILURES.contains(&cause)
            }
            Cause::DiscardedEmail => {
                let awaits_mail = matches!(cause, Cause::NoSecondFactor | Cause::WrongMailedCode);
                cause.is_mailed()
                    || matches!(
                        cause,
                        Cause::NoEmail | Cause::MailRefused | Cause::WrongActivationCode
                    )
                    || (awaits_mail && attempt.mail.is_some())
            }
            Cause::DiscardedRecoveryCodes => matches!(
                cause,
                Cause::WrongRecoveryCode | Cause::NoRecoveryCodes | Cause::RecoveryCodesVoid
            ),
            Cause::DiscardedRole => {
                let application = row.role().map(|role| &role.application);
                cause == Cause::NoRole && attempt.facts.application.as_ref() == application
            }
            Cause::DiscardedUnlock => cause == Cause::PasswordLocked,
            Cause::DiscardedResume => matches!(cause, Cause::Suspended | Cause::Left),
            Cause::DiscardedLeavingDate => cause == Cause::Left,
            Cause::DiscardedMethod => cause == Cause::MethodOffForAccount,
            Cause::DiscardedAccount => cause == Cause::UnknownUser,
            _ => false,
        }
    }
}
