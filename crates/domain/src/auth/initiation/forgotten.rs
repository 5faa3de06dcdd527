//! Lets a person reset their own forgotten password for OTP logins.
//!
//! The proof is a passkey that verifies the user, or a mailed code with an app or the card. The
//! mailbox never counts twice (S24). Until the proof is right, every user id gets the same
//! responses (S23).

use serde::{Deserialize, Serialize};

use super::{HOUR_MS, SetUpTarget, activation};
use crate::access::canary;
use crate::apply::descriptor::{Descriptor, Removes, declare};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::help_desk::{Cause, diagnose, set_up};
use crate::audit::{Event, Kind};
use crate::auth::authenticator::passkey::{self, Assertion, UsedChallenge};
use crate::auth::authenticator::{AuthenticatorId, allow_list, with_facts};
use crate::auth::card::{self, CardRejection};
use crate::auth::change::{self, PROCEDURES_MAX, Procedure};
use crate::auth::factor::{CardProof, ChannelKind, Ciphertext, CodeProof, Method, Otp};
use crate::auth::login::{self, Subject};
use crate::auth::{migration, used_steps};
use crate::directory::account::{Account, By};
use crate::directory::notice;
use crate::line::LineId;
use crate::primitives::id::{AccountId, FrontEndId, ProcedureId};
use crate::removal::hold;
use crate::state::State;

/// No reset follows a change of address sooner than this, whatever `email_hold_ms` is.
pub const ADDRESS_WAIT_MS: u64 = 24 * HOUR_MS;
/// After this many wrong app codes, no app resets the current password. The owner's logins clear the
/// count towards the lock, so that alone would let a reader of the mailbox guess for ever.
pub const WRONG_CODES_MAX: u32 = 20;

/// The steps of a reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Requests a code by e-mail. A passkey needs none.
    Request {
        /// The claimed user id.
        subject: Subject,
        /// The encrypted code to send.
        code: Option<Ciphertext>,
        /// The challenge for a card.
        #[serde(with = "serde_bytes")]
        nonce: [u8; 16],
    },
    /// Presents the proof.
    Begin {
        /// The id to give the reset.
        procedure: ProcedureId,
        /// The result of the server's checks.
        proof: ResetProof,
    },
    /// Sets the new password, and ends the account's logins.
    Confirm {
        /// The id of the reset.
        procedure: ProcedureId,
        /// The encrypted hash; `None` if the server found no such reset.
        password: Option<Ciphertext>,
        /// Whether the server found the new password among the account's refused ones. It needs rules
        /// version 8.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_refused: bool,
    },
}

/// The credentials that stand in for the forgotten password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResetProof {
    /// A passkey alone.
    Passkey {
        /// The challenge that was signed.
        challenge: UsedChallenge,
        /// `Header::generation` when the server checked the challenge.
        generation: u64,
        /// The owner and the signature; `None` if the passkey is unknown or it is invalid.
        signed: Option<(AccountId, Assertion)>,
    },
    /// The mailed code and a device.
    Mailed {
        /// The claimed user id.
        subject: Subject,
        /// `Activation::serial` when the server checked the code.
        serial: u32,
        /// Whether the mailed code is right.
        matched: bool,
        /// The proof of the app or the card.
        device: DeviceProof,
    },
}

/// The proof that accompanies the mailed code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceProof {
    /// An authenticator app's code.
    App(CodeProof),
    /// The card's signature; `None` if it is invalid.
    Card(Option<CardProof>),
    /// A card that the server rejected.
    RejectedCard(CardRejection),
}

impl Command {
    /// The claimed user id, if this step has one.
    pub(super) fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Request { subject, .. }
            | Self::Begin {
                proof: ResetProof::Mailed { subject, .. },
                ..
            } => Some(subject),
            Self::Begin { .. } | Self::Confirm { .. } => None,
        }
    }

    pub(super) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Request { code, .. } => declare(
                "RequestPasswordReset",
                Kind::ActivationRequested,
                Removes::Nothing,
            )
            .encrypted(code),
            Self::Begin { .. } => declare(
                "BeginPasswordReset",
                Kind::PasswordResetBegun,
                Removes::Nothing,
            )
            .plain(),
            Self::Confirm { password, .. } => declare(
                "ConfirmPasswordReset",
                Kind::PasswordChanged,
                Removes::Accounts,
            )
            .encrypted(password),
        }
    }
}

/// Checks that this line offers resets. A branch does not: the rollover would bring the forgotten
/// password back.
///
/// # Errors
/// `PasswordResetRefused`.
pub fn check_available(state: &State) -> Result<(), Rejection> {
    let is_offered = state.policy.self_service_reset && state.header.line == LineId::Main;
    is_offered
        .then_some(())
        .ok_or(Rejection::PasswordResetRefused)
}

fn has_new_address(state: &State, account: &Account) -> bool {
    account
        .email
        .as_ref()
        .zip(account.otp.as_ref())
        .is_some_and(|(email, otp)| {
            let was_changed = email.codes_from > email.since || email.since > otp.initiated_at;
            was_changed
                && state.header.clock < email.codes_from.max(email.since.plus(ADDRESS_WAIT_MS))
        })
}

fn refusal_cause(state: &State, account: &Account) -> Cause {
    let is_too_soon = has_new_address(state, account);
    if !state.rules().diagnoses_set_ups() {
        return if is_too_soon {
            Cause::ResetTooSoon
        } else {
            Cause::ResetRefused
        };
    }
    let is_held = hold::on_account(state, account).next().is_some()
        || hold::login_refusal(state, account, Method::Otp).is_some();
    let missing = diagnose::missing_credential(account, Method::Otp);
    set_up::blocked(state, account)
        .or(missing.filter(|_| account.set_up().is_some()))
        .or(is_held.then_some(Cause::OnHold))
        .or(is_too_soon.then_some(Cause::ResetTooSoon))
        .or(is_eligible(state, account).then_some(Cause::ResetNeedsDevice))
        .unwrap_or(Cause::ResetRefused)
}

/// The cause of a refusal that follows a right proof.
fn proved_cause(state: &State, account: &Account, why: &Rejection) -> Cause {
    if *why == Rejection::PasswordResetRefused || !state.rules().diagnoses_set_ups() {
        refusal_cause(state, account)
    } else if matches!(
        why,
        Rejection::PasswordRequired | Rejection::PhishingResistantRequired
    ) {
        Cause::ResetNeedsPasskey
    } else {
        diagnose::account_refusal(state, account, why, state.header.clock)
    }
}

/// The cause to record if the proof is wrong. Call it before the proof is used or counted.
fn proof_cause(state: &State, proof: &ResetProof) -> Cause {
    match proof {
        ResetProof::Passkey { signed, .. } => signed
            .as_ref()
            .and_then(|(id, used)| diagnose::passkey(state, state.account(id)?, Some(*used)))
            .unwrap_or(Cause::PasskeyUnknown),
        ResetProof::Mailed {
            subject,
            serial,
            matched,
            device,
        } => {
            let Some(account) = subject.account().and_then(|id| state.account(id)) else {
                return Cause::UnknownUser;
            };
            check_use(state, account)
                .or_else(|| set_up::address(state, account, state.header.clock))
                .or_else(|| set_up::mailed_code(state, account, *serial, *matched))
                .unwrap_or_else(|| device_cause(state, account, device))
        }
    }
}

fn device_cause(state: &State, account: &Account, device: &DeviceProof) -> Cause {
    match (device, account.otp.as_deref()) {
        (DeviceProof::RejectedCard(why), _) => diagnose::card(*why),
        (DeviceProof::Card(shown), _) => {
            let checked = card::check(state, account, shown.as_ref(), state.header.clock);
            checked.err().map_or(Cause::WrongPortal, diagnose::card)
        }
        (DeviceProof::App(_), Some(otp)) if wrong_codes(otp) >= WRONG_CODES_MAX => {
            Cause::ResetAppBlocked
        }
        (DeviceProof::App(code), Some(otp)) if otp.has(ChannelKind::Authenticator) => {
            set_up::own_code(account, *code)
        }
        (DeviceProof::App(_), _) => Cause::ResetNeedsDevice,
    }
}

/// The number of wrong app codes that were entered to reset the current password.
fn wrong_codes(otp: &Otp) -> u32 {
    let counted = otp.inventory.reset_failures;
    let counted = counted.filter(|(version, _)| *version == otp.password.version);
    counted.map_or(0, |(_, count)| count)
}

/// Whether nothing about the account itself calls for an administrator.
fn is_eligible(state: &State, account: &Account) -> bool {
    let Some(otp) = &account.otp else {
        return false;
    };
    login::may_set_up(state, account)
        && otp.reset.is_none()
        && !otp.inventory.needs_confirmation
        && !has_new_address(state, account)
        && hold::on_account(state, account).next().is_none()
        && hold::login_refusal(state, account, Method::Otp).is_none()
}

fn can_use_mailed_code(state: &State, account: &Account) -> bool {
    let has_app = account
        .otp
        .as_ref()
        .is_some_and(|otp| otp.has(ChannelKind::Authenticator));
    is_eligible(state, account) && (has_app || account.card.is_some())
}

/// Returns why no code is mailed to the account. The person's response is the same either way.
fn check_use(state: &State, account: &Account) -> Option<Cause> {
    (!can_use_mailed_code(state, account)).then(|| refusal_cause(state, account))
}

/// The only cause that rules version 6 records for a request or a mailed proof.
fn older_cause(state: &State, subject: &Subject) -> Option<Cause> {
    let account = state.account(subject.account()?)?;
    check_use(state, account).filter(|_| !state.rules().diagnoses_set_ups())
}

pub(super) fn apply(
    state: &mut State,
    context: &Context<'_>,
    front_end: &FrontEndId,
    command: &Command,
) -> Effect {
    let admitted =
        check_available(state).and_then(|()| canary::admit_method(state, context, Method::Otp));
    let applied = admitted.and_then(|()| match command {
        Command::Request {
            subject,
            code,
            nonce,
        } => {
            let mut effect = activation::request(
                state,
                context,
                front_end,
                subject,
                (code.as_ref(), *nonce),
                check_use,
            );
            for event in &mut effect.events {
                event.attempt.cause = event.attempt.cause.or(older_cause(state, subject));
            }
            Ok(effect)
        }
        Command::Begin { procedure, proof } => {
            begin(state, context, (front_end, *procedure), proof)
        }
        Command::Confirm {
            procedure,
            password,
            is_refused,
        } => confirm(
            state,
            context,
            (front_end, procedure),
            password.as_ref(),
            *is_refused,
        ),
    });
    applied.unwrap_or_else(|why| {
        let event = set_up::event(state, command.descriptor().kind, command.subject());
        Effect::rejected(why, event)
    })
}

/// A person whose proof was right, and is now used up.
struct ProvedPerson {
    account: Account,
    /// `None` for the card.
    authenticator: Option<AuthenticatorId>,
    /// Whether a passkey did not verify the user.
    lacks_verification: bool,
}

fn begin(
    state: &mut State,
    context: &Context<'_>,
    (front_end, id): (&FrontEndId, ProcedureId),
    proof: &ResetProof,
) -> Result<Effect, Rejection> {
    if state.short_lived.procedures.len() >= PROCEDURES_MAX {
        return Err(Rejection::TooMany);
    }
    let mut event = Event::new(Kind::PasswordResetBegun);
    let cause = proof_cause(state, proof);
    let person = match proof {
        ResetProof::Passkey {
            challenge,
            generation,
            signed,
        } => {
            login::check_challenge(state, context, *challenge, *generation)?;
            signed.as_ref().and_then(|(owner, assertion)| {
                event = login::event_about(state, event.kind, &Subject::Known(owner.clone()));
                state.short_lived.challenges.set(*challenge);
                use_passkey(state, owner, *assertion)
            })
        }
        ResetProof::Mailed {
            subject,
            serial,
            matched,
            device,
        } => {
            if matches!(device, DeviceProof::App(_)) {
                used_steps::check_not_paused(state, context.now)?;
            }
            event =
                login::event_about(state, event.kind, subject).cause(older_cause(state, subject));
            if let DeviceProof::RejectedCard(reason) = device {
                event = card::with_reason(state, event, Some(*reason));
            }
            subject
                .account()
                .and_then(|id| use_mailed_code(state, id, (*serial, *matched), device))
        }
    };
    let Some(person) =
        person.filter(|one| login::serves_class(state, front_end, one.account.class))
    else {
        let event = set_up::with_cause(state, event, cause);
        return Ok(Effect::failed(Answer::CredentialsRejected, event));
    };
    let (account, proved) = (&person.account, person.authenticator);
    if let Some((label, channel)) = proved.and_then(|id| account.otp.as_ref()?.authenticator(id)) {
        event = with_facts(event, label.id, channel.kind());
    }
    let refusal = person
        .lacks_verification
        .then_some(Rejection::PasswordRequired);
    if let Some(refusal) = check_person(state, context, account, proved)
        .err()
        .or(refusal)
    {
        let event = event
            .refused(refusal.code())
            .cause(proved_cause(state, account, &refusal));
        return Ok(Effect::failed(Answer::Refused(Box::new(refusal)), event));
    }
    let ends_at = context.now.plus(state.policy.code_life_ms);
    state.short_lived.procedures.set(Procedure {
        id,
        account: account.id.clone(),
        front_end: front_end.clone(),
        tries: 0,
        ends_at,
        kind: change::Kind::SetUp {
            setting: SetUpTarget::ForgottenPassword(proved),
            passwords_set: account.passwords_set,
        },
    });
    Ok(Effect::done(Answer::ProcedureOpened { ends_at }, event).with_secret())
}

fn use_passkey(state: &mut State, owner: &AccountId, assertion: Assertion) -> Option<ProvedPerson> {
    let mut account = state.account(owner)?.clone();
    let otp = account.otp.as_mut()?;
    let lacks_verification = !assertion.suffices(otp.check_passkey(assertion)?);
    otp.use_passkey(assertion, false, state.header.clock);
    state.put_account(account.clone());
    Some(ProvedPerson {
        account,
        authenticator: Some(assertion.authenticator),
        lacks_verification,
    })
}

/// The device is checked only after a right mailed code, so that a stranger cannot lock the app.
fn use_mailed_code(
    state: &mut State,
    id: &AccountId,
    (serial, matched): (u32, bool),
    device: &DeviceProof,
) -> Option<ProvedPerson> {
    let now = state.header.clock;
    let mut activation = state
        .activation(id, now)
        .filter(|one| one.serial == serial && one.mailed(now).is_some())?
        .clone();
    let mut account = state.account(id)?.clone();
    let proved = match device {
        DeviceProof::App(code) if matched => {
            let app = use_app_code(state, &mut account, *code);
            state.put_account(account.clone());
            app.map(Some)
        }
        DeviceProof::Card(shown) if matched => card::check(state, &account, shown.as_ref(), now)
            .is_ok()
            .then_some(None),
        DeviceProof::App(_) | DeviceProof::Card(_) | DeviceProof::RejectedCard(_) => None,
    };
    match proved {
        Some(_) => activation.mailed = None,
        None => activation.tries = activation.tries.saturating_add(1),
    }
    state.short_lived.activations.set(activation);
    Some(ProvedPerson {
        account,
        authenticator: proved?,
        lacks_verification: false,
    })
}

fn use_app_code(state: &State, account: &mut Account, code: CodeProof) -> Option<AuthenticatorId> {
    let (otp, now) = (account.otp.as_mut()?, state.header.clock);
    let wrong = wrong_codes(otp);
    let steps = used_steps::window_of(state, &account.id, now);
    let app = otp
        .check_code(code, steps, false)
        .filter(|_| wrong < WRONG_CODES_MAX);
    if let Some(app) = app {
        otp.use_code(state, app, (code, now));
    } else if !used_steps::is_under_floor(state, code) {
        otp.failures = otp.failures.saturating_add(1);
        otp.inventory.reset_failures = Some((otp.password.version, wrong.saturating_add(1)));
    }
    app
}

/// Checks that the account may be reset with this authenticator, or else with its card.
fn check_person(
    state: &State,
    context: &Context<'_>,
    account: &Account,
    proved: Option<AuthenticatorId>,
) -> Result<(), Rejection> {
    let otp = account.otp.as_ref().filter(|_| is_eligible(state, account));
    let otp = otp.ok_or(Rejection::PasswordResetRefused)?;
    let session = canary::admitting_session(state, context)?;
    let method_off = |method| migration::refusal(state, account, method, &session, context.now);
    let refusal =
        method_off(Method::Otp).or_else(|| match proved.map(|id| otp.authenticator(id)) {
            None => method_off(Method::Smartcard),
            Some(None) => Some(Rejection::ProcedureEnded),
            Some(Some((_, channel))) => match channel.passkey() {
                Some(key) => {
                    allow_list::refuses(&state.policy, key).then_some(Rejection::PasskeyNotAllowed)
                }
                None => passkey::is_required(state, account)
                    .then_some(Rejection::PhishingResistantRequired),
            },
        });
    refusal.map_or(Ok(()), Err)
}

/// Returns the account of a reset that waits for its password, and the authenticator that proved it.
#[must_use]
pub fn pending<'a>(
    state: &'a State,
    procedure: &Procedure,
) -> Option<(&'a Account, Option<AuthenticatorId>)> {
    let change::Kind::SetUp {
        setting: SetUpTarget::ForgottenPassword(proved),
        passwords_set,
    } = procedure.kind
    else {
        return None;
    };
    let account = state.account(&procedure.account)?;
    (account.passwords_set == passwords_set).then_some((account, proved))
}

fn confirm(
    state: &mut State,
    context: &Context<'_>,
    (front_end, id): (&FrontEndId, &ProcedureId),
    password: Option<&Ciphertext>,
    is_refused: bool,
) -> Result<Effect, Rejection> {
    let found =
        change::own_procedure(state, context, front_end, id).and_then(|one| pending(state, one));
    let ((account, proved), password) = found.zip(password).ok_or(Rejection::ProcedureEnded)?;
    let event = Event::for_account(Kind::PasswordChanged, account)
        .by(&account.id)
        .detail("forgotten password");
    if let Err(rejection) = check_person(state, context, account, proved) {
        let event = set_up::with_cause(state, event, proved_cause(state, account, &rejection));
        return Ok(Effect::rejected(rejection, event));
    }
    if is_refused {
        return Ok(Effect::rejected(Rejection::PasswordRefused, event));
    }
    let mut account = account.clone();
    let password = account.next_password(password.clone(), context.now);
    if let Some(otp) = &mut account.otp {
        (otp.password, otp.changed_at) = (password, context.now);
    }
    account.attempts.remove(&Method::Otp);
    state.short_lived.procedures.remove(id);
    state.short_lived.tokens.end_for_account(&account.id);
    state.put_account(account.clone());
    state
        .outbox
        .note_only(&account, notice::Kind::OwnPasswordReset);
    let person = [By::Account(account.id.clone())];
    let admins = state.active_admins(&account.participant, &person);
    for admin in admins.cloned().collect::<Vec<_>>() {
        state.outbox.note(
            &admin,
            notice::Kind::ColleagueResetPassword(account.id.clone()),
        );
    }
    let carry = state.header.line.carry();
    Ok(Effect::done(Answer::Changed { carry }, event))
}
