//! Logs a person in with a passkey alone, in one log entry.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::verify::{self, Authenticated};
use super::{Subject, check_option, event_about, front_end, may_authenticate};
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::help_desk::{Cause, diagnose};
use crate::audit::{Event, Kind};
use crate::auth::authenticator::passkey::{Assertion, UsedChallenge};
use crate::auth::authenticator::{allow_list, with_facts};
use crate::auth::factor::{ChannelKind, Factor, Method};
use crate::auth::portal::LandingOption;
use crate::auth::token::{TOKENS_MAX, TokenId};
use crate::primitives::id::AccountId;
use crate::state::State;

/// A login with a passkey and no password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasskeyLogin {
    /// The option that the person chose. Its method must be `Method::Otp`.
    pub option: LandingOption,
    /// The person's IP address.
    pub address: Option<IpAddr>,
    /// The challenge that was signed.
    pub challenge: UsedChallenge,
    /// `Header::generation` when the server checked the challenge. The record of used challenges is
    /// cleared whenever that counter rises.
    pub generation: u64,
    /// The passkey's owner and its signature; `None` if the passkey is unknown or it is invalid.
    pub proof: Option<(AccountId, Assertion)>,
    /// The hash of the token to issue.
    pub token: TokenId,
    /// The person's browser and operating system. It needs rules version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub browser: Option<String>,
}

pub(super) fn log_in(state: &mut State, context: &Context<'_>, login: &PasskeyLogin) -> Effect {
    let (now, option) = (context.now, login.option);
    let owner = login
        .proof
        .as_ref()
        .map(|(id, _)| Subject::Known(id.clone()));
    let event = owner.map_or_else(
        || Event::new(Kind::LoginVerified),
        |owner| event_about(state, Kind::LoginVerified, &owner),
    );
    let event = event
        .at(option.portal(), option.method())
        .in_login(&login.challenge.nonce);
    let admitted = front_end(context).and_then(|front_end| {
        check_option(state, context, front_end, option)?;
        if state.policy.passkeys.is_some() && option.method() != Method::Otp {
            return Err(Rejection::NotAllowed);
        }
        check_challenge(state, context, login.challenge, login.generation)?;
        let session = verify::admit(state, context, (option.method(), false), &login.token)?;
        Ok((front_end, session))
    });
    let (front_end, session) = match admitted {
        Ok(admitted) => admitted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let failed = |event: Event, why| Effect::failed(Answer::CredentialsRejected, event.detail(why));
    let found = login.proof.as_ref();
    let Some((account, assertion)) = found.and_then(|(id, one)| Some((state.account(id)?, *one)))
    else {
        return failed(
            event.cause(Cause::PasskeyUnknown),
            "unknown passkey, or invalid signature",
        );
    };
    let mut account = account.clone();
    state.short_lived.challenges.set(login.challenge);
    let event = with_facts(event, assertion.authenticator, ChannelKind::Passkey);
    let is_allowed = may_authenticate(state, &account);
    let cause = diagnose::status(state, &account)
        .or_else(|| diagnose::missing_credential(&account, Method::Otp))
        .or_else(|| diagnose::passkey(state, &account, Some(assertion)));
    // A reset of the password suspends 2FA logins until the person has set a new one.
    let otp = account.otp.as_mut();
    let Some(otp) = otp.filter(|otp| is_allowed && otp.reset.is_none()) else {
        return failed(
            event.cause(cause),
            "passkey accepted; the account may not log in",
        );
    };
    let Some(passkey) = otp.check_passkey(assertion) else {
        return failed(
            event.cause(cause),
            "passkey removed, or its counter did not advance",
        );
    };
    if allow_list::refuses(&state.policy, passkey) {
        let refusal = Answer::Refused(Box::new(Rejection::PasskeyNotAllowed));
        return Effect::failed(refusal, event.refused("PasskeyNotAllowed"));
    }
    if !assertion.suffices(passkey) {
        let refusal = Answer::Refused(Box::new(Rejection::PasswordRequired));
        return Effect::failed(refusal, event.refused("PasswordRequired"));
    }
    otp.use_passkey(assertion, false, now);
    let person = Authenticated {
        account,
        option,
        front_end,
        address: login.address,
        browser: login.browser.as_deref(),
        factor: Factor::PasskeyAlone,
        channel: Some((assertion.authenticator, ChannelKind::Passkey)),
        overdue: None,
    };
    verify::finish(state, context, person, (&session, &login.token), event)
}

/// Checks that a challenge, which the server read at this generation, is valid and unused.
pub(crate) fn check_challenge(
    state: &State,
    context: &Context<'_>,
    challenge: UsedChallenge,
    generation: u64,
) -> Result<(), Rejection> {
    let used = &state.short_lived.challenges;
    if state.policy.passkeys.is_none() {
        Err(Rejection::PasskeysOff)
    } else if generation != state.header.generation
        || challenge.ends_at <= context.now
        || used.get(&challenge.nonce, context.now).is_some()
    {
        Err(Rejection::ProcedureEnded)
    } else if used.len() >= TOKENS_MAX {
        Err(Rejection::TooMany)
    } else {
        Ok(())
    }
}
