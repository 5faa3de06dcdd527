//! Recovery codes. With the password, one of them lets a person replace a lost authenticator.
//!
//! A code must work only once. So codes are refused on a branch, where rollover would revive a
//! spent one, and are voided whenever the main line may have lost writes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::passkey::{self, SecondHalf};
use crate::access::canary;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::rules::Rules;
use crate::apply::{Context, Effect};
use crate::audit::Kind;
use crate::audit::help_desk::{diagnose, set_up};
use crate::auth::change::{self, PROCEDURES_MAX, Procedure};
use crate::auth::factor::{Method, NewChannel, Otp, Verdict};
use crate::auth::initiation::SetUpTarget;
use crate::auth::login::{self, Subject};
use crate::directory::account::{Account, By};
use crate::directory::notice;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{FrontEndId, ProcedureId};
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::schedule::calendar::Session;
use crate::state::State;

/// The number of codes in a set.
pub const CODES: usize = 10;

/// An account's unused recovery codes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryCodes {
    /// The codes' salted hashes.
    pub hashes: BTreeSet<Digest>,
    /// When the set was created.
    pub created_at: UnixMs,
    /// `Header::recovery_generation` at that time. The codes are void once it differs.
    pub generation: u64,
    /// The hashes of the used codes, which only the help desk tells from wrong ones. It needs rules
    /// version 7.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spent: BTreeSet<Digest>,
}

impl RecoveryCodes {
    /// Whether a restore, or a promotion with possible loss, has voided the codes.
    #[must_use]
    pub fn is_void(&self, state: &State) -> bool {
        self.generation != state.header.recovery_generation
    }
}

/// Returns the account's recovery codes, unless they are void or the policy has turned them off.
#[must_use]
pub fn usable_codes<'a>(state: &State, account: &'a Account) -> Option<&'a RecoveryCodes> {
    let codes = account.otp.as_ref()?.inventory.recovery.as_ref()?;
    (state.policy.recovery_codes && !codes.is_void(state)).then_some(codes)
}

/// Checks that recovery codes can be created and used on this line.
///
/// # Errors
/// `UpgradeIncomplete`, `RecoveryCodesOff` or `RecoveryOnBranch`.
pub fn check_available(state: &State) -> Result<(), Rejection> {
    state.rules().require(Rules::has_recovery_codes)?;
    match (state.policy.recovery_codes, &state.header.line) {
        (false, _) => Err(Rejection::RecoveryCodesOff),
        (true, LineId::Branch { .. }) => Err(Rejection::RecoveryOnBranch),
        (true, LineId::Main) => Ok(()),
    }
}

/// Replaces the account's recovery codes.
pub(crate) fn set(
    state: &State,
    otp: &mut Otp,
    hashes: &[Digest],
    now: UnixMs,
) -> Result<(), Rejection> {
    check_available(state)?;
    let hashes: BTreeSet<Digest> = hashes.iter().copied().collect();
    if hashes.len() != CODES {
        let problem = format!("a set has {CODES} different recovery codes");
        return Err(Rejection::BadValues(vec![problem]));
    }
    otp.inventory.recovery = Some(RecoveryCodes {
        hashes,
        created_at: now,
        generation: state.header.recovery_generation,
        spent: BTreeSet::new(),
    });
    Ok(())
}

/// Voids every account's codes.
pub(crate) fn void_all(state: &mut State) {
    if state.rules().has_recovery_codes() {
        state.header.recovery_generation = state.header.recovery_generation.saturating_add(1);
    }
}

/// The request to start a recovery. `initiation::Command::ConfirmWith` completes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The id to give the set-up.
    pub procedure: ProcedureId,
    /// The claimed user id.
    pub subject: Subject,
    /// The person's IP address.
    pub address: Option<IpAddr>,
    /// The result of checking the password for OTP logins.
    pub verdict: Verdict,
    /// The hash of the entered code; `None` if the account belongs to the other portal.
    pub code: Option<Digest>,
    /// The authenticator to set up.
    pub channel: NewChannel,
    /// The administrator's half of an activation code, if the person entered one.
    pub second_half: Option<SecondHalf>,
}

/// Spends the code and starts the set-up. A wrong code counts as a wrong password, so that the
/// response does not reveal which of the two was right, or whether the account exists (S23).
pub(crate) fn begin(state: &mut State, context: &Context<'_>, request: &Recovery) -> Effect {
    let (now, subject) = (context.now, &request.subject);
    let event = login::event_about(state, Kind::RecoveryCodeUsed, subject);
    let (front_end, session) = match admit(state, context, request) {
        Ok(admitted) => admitted,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let holder = subject.account().and_then(|id| state.account(id));
    let holder = holder.filter(|account| {
        let codes = usable_codes(state, account).zip(request.code);
        codes.is_some_and(|(codes, code)| codes.hashes.contains(&code))
            && login::may_set_up(state, account)
            && login::serves_class(state, &front_end, account.class)
    });
    let holder = holder.cloned();
    let verdict = holder.as_ref().map_or(Verdict::Wrong, |_| request.verdict);
    let attempt = (subject, Method::Otp, request.address);
    let cause = set_up::recovery(state, request, &front_end);
    let right = login::check_password(state, now, attempt, verdict);
    let Some(mut account) = holder.filter(|_| right.is_some()) else {
        let event = set_up::with_cause(state, event, cause);
        return Effect::failed(Answer::CredentialsRejected, event);
    };
    // The person is authenticated. These refusals leave the code unspent.
    let refusal = crate::auth::migration::refusal(state, &account, Method::Otp, &session, now);
    let refusal = refusal
        .or_else(|| hold::login_refusal(state, &account, Method::Otp))
        .or_else(|| hold::refusal(state, &account, Credential::RecoveryCodes));
    if let Some(rejection) = refusal {
        let cause = diagnose::account_refusal(state, &account, &rejection, now);
        let event = set_up::with_cause(state, event, cause);
        return Effect::rejected(rejection, event);
    }
    if request.channel != NewChannel::Passkey
        && let Err(rejection) = passkey::check_codes_usable(state, &account)
    {
        return Effect::rejected(rejection, event);
    }
    let opening = (&request.channel, request.second_half, false);
    if let Err(effect) = change::check_new_channel(state, now, (&account, &event), opening) {
        return *effect;
    }
    let codes = account.otp.as_mut();
    if let Some(codes) = codes.and_then(|otp| otp.inventory.recovery.as_mut()) {
        codes.hashes.retain(|hash| Some(*hash) != request.code);
        let spent = request.code.filter(|_| state.rules().diagnoses_set_ups());
        codes.spent.extend(spent);
    }
    let ends_at = now.plus(state.policy.code_life_ms);
    state.short_lived.procedures.set(Procedure {
        id: request.procedure,
        account: account.id.clone(),
        front_end,
        tries: 0,
        ends_at,
        kind: change::Kind::SetUp {
            setting: SetUpTarget::Recovery(request.channel.clone()),
            passwords_set: account.passwords_set,
        },
    });
    let person = [By::Account(account.id.clone())];
    let admins = state.active_admins(&account.participant, &person);
    for admin in admins.cloned().collect::<Vec<_>>() {
        let kind = notice::Kind::ColleagueRecovered(account.id.clone());
        state.outbox.note(&admin, kind);
    }
    state.put_account(account);
    Effect::done(Answer::ProcedureOpened { ends_at }, event).with_secret()
}

/// Makes the checks that do not depend on the credentials.
fn admit(
    state: &State,
    context: &Context<'_>,
    request: &Recovery,
) -> Result<(FrontEndId, Session), Rejection> {
    let front_end = login::front_end(context)?.clone();
    let session = canary::admitting_session(state, context)?.into_owned();
    canary::admit_method(state, context, Method::Otp)?;
    check_available(state)?;
    if request.channel == NewChannel::Passkey {
        passkey::check_enrolment(state)?;
    }
    if state.short_lived.procedures.len() >= PROCEDURES_MAX {
        return Err(Rejection::TooMany);
    }
    let (subject, address) = (&request.subject, request.address);
    match login::wait_until(state, subject, Method::Otp, address, context.now) {
        Some(until) => Err(Rejection::RateLimited { until }),
        None => Ok((front_end, session)),
    }
}
