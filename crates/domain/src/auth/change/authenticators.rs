//! Lets people add, rename and remove their own authenticators, and create recovery codes.

use serde::{Deserialize, Serialize};

use super::carry_out::{self, Person};
use super::{Act, Kind, PROCEDURES_MAX, Reason, count_failure, own_procedure};
use crate::access::keys::ciphertext::in_channel;
use crate::apply::descriptor::{Descriptor, Removes, declare};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{self, Event};
use crate::auth::authenticator::passkey::{self, SecondHalf};
use crate::auth::authenticator::{self, AuthenticatorId, FactorProof, recovery};
use crate::auth::factor::{Factor, Method, NewChannel, Otp, Verdict};
use crate::directory::account::Account;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::ProcedureId;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// An operation on one's own authenticators.
///
/// Those with a `verdict` use up the token's step-up for `Act::ManageAuthenticators`. The verdict is
/// the result of checking the password for OTP logins, or `None` if no password was entered. None is
/// needed after a step-up with a passkey that verified the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Starts adding an authenticator.
    BeginAddition {
        /// The id to give the addition.
        procedure: ProcedureId,
        /// The result of the password check.
        verdict: Option<Verdict>,
        /// The authenticator to set up.
        channel: NewChannel,
        /// The administrator's half of an activation code, if the person entered one.
        second_half: Option<SecondHalf>,
    },
    /// Confirms and stores the new authenticator.
    ConfirmAddition {
        /// The id of the addition.
        procedure: ProcedureId,
        /// The new authenticator's code, or the new passkey.
        proof: FactorProof,
        /// Its name.
        name: String,
    },
    /// Renames an authenticator.
    Rename {
        /// The authenticator.
        id: AuthenticatorId,
        /// Its new name.
        name: String,
    },
    /// Removes an authenticator other than the last, and ends the person's other logins.
    Remove {
        /// The authenticator.
        id: AuthenticatorId,
        /// The result of the password check.
        verdict: Option<Verdict>,
    },
    /// Replaces the recovery codes.
    SetRecoveryCodes {
        /// The hashes of the new codes.
        hashes: Vec<Digest>,
        /// The result of the password check.
        verdict: Option<Verdict>,
    },
}

impl Operation {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::BeginAddition { channel, .. } => declare(
                "BeginAddAuthenticator",
                audit::Kind::AdditionBegun,
                Removes::Authenticators,
            )
            .encrypted(in_channel(channel).map(|(_, value)| value)),
            Self::ConfirmAddition { .. } => declare(
                "ConfirmAddAuthenticator",
                audit::Kind::AuthenticatorAdded,
                Removes::Authenticators,
            )
            .plain(),
            Self::Rename { .. } => declare(
                "RenameAuthenticator",
                audit::Kind::AuthenticatorRenamed,
                Removes::Authenticators,
            )
            .plain(),
            Self::Remove { .. } => declare(
                "RemoveAuthenticator",
                audit::Kind::AuthenticatorRemoved,
                Removes::Authenticators,
            )
            .plain(),
            Self::SetRecoveryCodes { .. } => declare(
                "CreateRecoveryCodes",
                audit::Kind::RecoveryCodesCreated,
                Removes::Authenticators,
            )
            .plain(),
        }
    }
}

/// An operation's effect. The error is a rejection or a failed attempt.
type Step<T = Effect> = Result<T, Box<Effect>>;

fn reject(event: &Event) -> impl Fn(Rejection) -> Box<Effect> {
    move |rejection| Box::new(Effect::rejected(rejection, event.clone()))
}

pub(super) fn apply(
    state: &mut State,
    context: &Context<'_>,
    mut person: Person,
    operation: &Operation,
) -> Step {
    let (now, event) = (context.now, person.event.clone());
    let (rejected, carry) = (reject(&event), state.header.line.carry());
    let no_set_up = || rejected(Rejection::InitiationRequired);
    let mut otp = person.account.otp.clone().ok_or_else(no_set_up)?;
    let mut effect = Effect::done(Answer::Changed { carry }, event.clone());
    match operation {
        Operation::BeginAddition {
            procedure,
            verdict,
            channel,
            second_half,
        } => {
            if otp.reset.is_some() {
                return Err(no_set_up());
            }
            otp.check_room(channel.kind()).map_err(&rejected)?;
            // Check this before the administrator's half is spent.
            if state.short_lived.procedures.len() >= PROCEDURES_MAX {
                return Err(rejected(Rejection::TooMany));
            }
            let (_, factor) = authorise(state, context, &mut person, *verdict)?;
            let opening = (channel, *second_half, factor.resists_phishing());
            check_new_channel(state, now, (&person.account, &event), opening)?;
            let kind = Kind::Replacement {
                token: person.token.id,
                channel: channel.clone(),
                reason: Reason::Routine,
                is_addition: true,
            };
            // This ends the token's step-up.
            let ends_at = now.plus(state.policy.code_life_ms);
            let opened = carry_out::open_procedure(state, &person, *procedure, kind, ends_at);
            return Ok(opened.with_secret());
        }
        Operation::ConfirmAddition {
            procedure,
            proof,
            name,
        } => {
            let channel = confirmed(state, context, &person, procedure, proof)?;
            let kind = channel.kind();
            let added = otp.add((state, now), (channel, name), |_| true);
            let id = added.map_err(&rejected)?;
            state.short_lived.procedures.remove(procedure);
            effect.events = vec![authenticator::with_facts(event.clone(), id, kind)];
        }
        Operation::Rename { id, name } => {
            authenticator::check_name(name).map_err(&rejected)?;
            let found = otp.authenticator(*id).map(|(_, channel)| channel.kind());
            let kind = found.ok_or_else(|| rejected(Rejection::NoSuchAuthenticator))?;
            otp.edit(|all| {
                for one in all.iter_mut().filter(|one| one.label.id == *id) {
                    one.label.name.clone_from(name);
                }
            });
            effect.events = vec![authenticator::with_facts(event.clone(), *id, kind)];
        }
        Operation::Remove { id, verdict } => return remove(state, context, person, *id, *verdict),
        Operation::SetRecoveryCodes { hashes, verdict } => {
            if otp.reset.is_some() {
                return Err(no_set_up());
            }
            recovery::set(state, &mut otp, hashes, now).map_err(&rejected)?;
            let (step_up, _) = authorise(state, context, &mut person, *verdict)?;
            state.short_lived.procedures.remove(&step_up);
            // Ends a recovery that began with one of the old codes.
            person.account.invalidate_procedures();
            effect = effect.with_secret();
        }
    }
    person.account.otp = Some(otp);
    state.put_account(person.account);
    Ok(effect)
}

fn remove(
    state: &mut State,
    context: &Context<'_>,
    mut person: Person,
    id: AuthenticatorId,
    verdict: Option<Verdict>,
) -> Step {
    let mut account = person.account.clone();
    let event = authenticator::remove(&mut account, id).map_err(reject(&person.event))?;
    // Rollover discards a branch's additions and repeats its removals, so an authenticator from the
    // main line must leave another one from there.
    let (on_branch, since) = (state.header.line != LineId::Main, state.header.line_since);
    let before = person.account.otp.as_ref();
    let removed = before.and_then(|otp| otp.authenticator(id));
    let mut lasting = account.otp.clone();
    if on_branch
        && removed.is_some_and(|(label, _)| label.created_at < since)
        && let Some(otp) = &mut lasting
    {
        otp.edit(|all| all.retain(|one| one.label.created_at < since));
    }
    // An authenticator on hold is no spare, and nor is a passkey that the allow-list refuses.
    if let Some(otp) = &mut lasting {
        let held = |id| hold::refusal(state, &account, Credential::Authenticator(id));
        otp.edit(|all| all.retain(|one| held(one.label.id).is_none()));
        let is_refused = |one: &_| authenticator::allow_list::refuses(&state.policy, one);
        otp.edit(|all| all.retain(|one| !one.channel.passkey().is_some_and(is_refused)));
    }
    if !can_log_in(state, &account, lasting.as_deref()) {
        return Err(reject(&person.event)(Rejection::LastAuthenticator));
    }
    let (step_up, _) = authorise(state, context, &mut person, verdict)?;
    state.short_lived.procedures.remove(&step_up);
    let repeat = event.repeat;
    person.event.facts = event.facts;
    person.account = account;
    Ok(carry_out::commit_change(state, person, repeat))
}

/// Whether an authenticator without a hold is `left`, and the account's owner could still log in.
pub(super) fn can_log_in(state: &State, account: &Account, left: Option<&Otp>) -> bool {
    let is_usable = |id| hold::refusal(state, account, Credential::Authenticator(id)).is_none();
    let mut left = left.cloned();
    if let Some(otp) = &mut left {
        otp.edit(|all| all.retain(|one| is_usable(one.label.id)));
    }
    left.filter(|otp| otp.has_authenticator())
        .is_some_and(|otp| {
            // Codes are of no use while they are locked, or to an administrator who needs a passkey.
            let are_codes_useless =
                otp.locked() || passkey::is_too_weak(&state.policy, account.class, Factor::Code);
            otp.passkeys().next().is_some() || account.card.is_some() || !are_codes_useless
        })
}

/// Checks the token's step-up and, unless that is enough, the password. Returns the step-up's id and
/// the factor that proved it.
fn authorise(
    state: &mut State,
    context: &Context<'_>,
    person: &mut Person,
    verdict: Option<Verdict>,
) -> Step<(ProcedureId, Factor)> {
    let (token, act) = (&person.token, &Act::ManageAuthenticators);
    let id = token.procedure;
    let found =
        id.and_then(|id| Some((id, carry_out::stepped_up(state, context, token, &id, act)?)));
    let (id, factor) = found.ok_or_else(|| reject(&person.event)(Rejection::StepUpRequired))?;
    match (factor, verdict) {
        (Factor::PasskeyAlone, _) => {}
        (_, Some(verdict)) => {
            carry_out::check_password(state, person, Method::Otp, verdict, context.now)?;
        }
        (_, None) => return Err(reject(&person.event)(Rejection::PasswordRequired)),
    }
    Ok((id, factor))
}

/// Checks that an authenticated person may set up this authenticator. Uses up the administrator's
/// half, if a passkey needs it. `is_endorsed` is whether the person presented a passkey or a card.
pub(crate) fn check_new_channel(
    state: &mut State,
    now: UnixMs,
    (account, event): (&Account, &Event),
    (channel, second_half, is_endorsed): (&NewChannel, Option<SecondHalf>, bool),
) -> Step<()> {
    let problem = match channel {
        NewChannel::Authenticator { .. } => None,
        NewChannel::Email { .. } if account.email.is_none() => Some(Rejection::NoEmail),
        NewChannel::Email { .. } => carry_out::email_hold_until(account, now)
            .map(|until| Rejection::EmailJustChanged { until }),
        NewChannel::Passkey => passkey::check_may_enrol(state, account, is_endorsed).err(),
    };
    match (problem, second_half) {
        (None, _) => Ok(()),
        (Some(Rejection::PasskeyNeedsSecondHalf), Some(half)) => {
            let wrong = Answer::Refused(Box::new(Rejection::PasskeyNeedsSecondHalf));
            let is_right = half.spend(state, account, now);
            is_right
                .then_some(())
                .ok_or_else(|| Box::new(Effect::failed(wrong, event.clone())))
        }
        (Some(rejection), _) => Err(reject(event)(rejection)),
    }
}

/// Returns the authenticator of the token's addition, if the proof confirms it.
fn confirmed(
    state: &mut State,
    context: &Context<'_>,
    person: &Person,
    id: &ProcedureId,
    proof: &FactorProof,
) -> Step<crate::auth::factor::Channel> {
    let ended = || reject(&person.event)(Rejection::ProcedureEnded);
    let found = own_procedure(state, context, &person.token.front_end, id).cloned();
    let procedure = found.ok_or_else(ended)?;
    let channel = match &procedure.kind {
        Kind::Replacement {
            token,
            channel,
            is_addition: true,
            ..
        } if *token == person.token.id => channel,
        Kind::Replacement { .. } | Kind::SetUp { .. } | Kind::StepUp { .. } => return Err(ended()),
    };
    let channel = authenticator::confirm_new(state, context.now, channel, proof);
    channel.map_err(reject(&person.event))?.ok_or_else(|| {
        count_failure(state, procedure);
        let event = person.event.clone();
        Box::new(Effect::failed(Answer::CredentialsRejected, event))
    })
}
