//! Adds or removes an authenticator, or creates recovery codes, once the step-up is done.

use askama::Template;
use proto::ErrorReason;
use proto::account::v1::Channel;
use proto::auth::v1::{
    BeginAddAuthenticatorRequest, CreateRecoveryCodesRequest, RemoveAuthenticatorRequest,
};

use super::passkey;
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::user::REJECTED;
use crate::user::flow::{
    AuthenticatorChange, EnrolmentKind, Flow, FlowStage, NewCodes, PendingChange, PendingEnrolment,
};
use crate::web::{FormCheck, Login, Reply, Visit, Width};

/// The refusals of the change itself, which no password corrects.
const IMPOSSIBLE: [ErrorReason; 10] = [
    ErrorReason::AuthenticatorExists,
    ErrorReason::AuthenticatorLimit,
    ErrorReason::LastAuthenticator,
    ErrorReason::EmailJustChanged,
    ErrorReason::NoEmail,
    ErrorReason::PasskeysOff,
    ErrorReason::PasskeyOnBranch,
    ErrorReason::PhishingResistantRequired,
    ErrorReason::RecoveryCodesOff,
    ErrorReason::RecoveryOnBranch,
];

#[derive(Template)]
#[template(path = "user/authorise.html")]
struct AuthorisePage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    user_id: &'a str,
    purpose: &'a str,
    needs_half: bool,
    restart: &'a str,
}

pub(in crate::user) fn purpose(v: &Visit, change: &AuthenticatorChange) -> &'static str {
    let p = AuthenticatorTexts::get(v.language());
    match change {
        AuthenticatorChange::Add { .. } => p.step_up_add,
        AuthenticatorChange::Remove { .. } => p.step_up_remove,
        AuthenticatorChange::CreateRecoveryCodes => p.step_up_codes,
    }
}

/// Asks for the password, which the step-up did not waive.
pub(in crate::user) async fn show(v: &Visit, flow: &Flow, pending: &PendingChange) -> Reply {
    let (login, p) = (v.login().await?, AuthenticatorTexts::get(v.language()));
    let page = AuthorisePage {
        v,
        t: UserTexts::get(v.language()),
        p,
        user_id: &login.known_name,
        purpose: purpose(v, &pending.change),
        needs_half: pending.needs_half,
        restart: &flow.restart_url(),
    };
    v.page(p.enter_password, Width::Narrow, &page).await
}

pub(in crate::user) async fn submit(v: &Visit, flow: &Flow, pending: &PendingChange) -> Reply {
    let login = v.login().await?;
    let mut form = FormCheck::new(v);
    let password = form.required("current_password");
    let half = pending.needs_half.then(|| form.required("second_half"));
    form.finish()?;
    let proofs = (password, half.unwrap_or_default());
    let reply = carry_out(v, flow, &login, &pending.change, proofs).await;
    if let Err(failure) = &reply
        && IMPOSSIBLE.iter().any(|reason| failure.is(*reason))
    {
        return Ok(flow.abort(v, failure, None));
    }
    let (t, p) = (
        UserTexts::get(v.language()),
        AuthenticatorTexts::get(v.language()),
    );
    reply.map_err(|failure| {
        let failure = failure.beside(REJECTED, "current_password", t.password_wrong);
        match pending.needs_half {
            true => failure.beside(
                ErrorReason::PasskeyNeedsSecondHalf,
                "second_half",
                p.half_wrong,
            ),
            false => failure,
        }
    })
}

/// Spends the step-up. The password and the administrator's half are empty where none is needed.
pub(in crate::user) async fn carry_out(
    v: &Visit,
    flow: &Flow,
    login: &Login,
    change: &AuthenticatorChange,
    (current_password, second_half): (String, String),
) -> Reply {
    let p = AuthenticatorTexts::get(v.language());
    match change {
        AuthenticatorChange::Add { channel, .. } => {
            let request = BeginAddAuthenticatorRequest {
                channel: *channel,
                current_password,
                second_half,
                ..Default::default()
            };
            let by_mail = request.channel() == Channel::Email;
            let begun = v.call_as(&login.token, request).await?;
            let pending = PendingEnrolment {
                id: begun.addition_id,
                kind: EnrolmentKind::Addition,
                user_id: login.known_name.clone(),
                authenticator: begun.authenticator.map(Into::into),
                by_mail,
                deadline: begun.expire_time.map(|at| at.seconds),
                password: None,
                replaces_lost: false,
                passkey: begun.passkey_creation.map(passkey::creation_options),
                existing: Vec::new(),
            };
            flow.advance(v, FlowStage::Enrol(pending))
        }
        AuthenticatorChange::Remove { id } => {
            let request = RemoveAuthenticatorRequest {
                authenticator_id: id.clone(),
                current_password,
                ..Default::default()
            };
            v.call_as(&login.token, request).await?;
            flow.finish(v);
            Ok(v.done(&flow.restart_url(), p.removed))
        }
        AuthenticatorChange::CreateRecoveryCodes => {
            let request = CreateRecoveryCodesRequest {
                current_password,
                ..Default::default()
            };
            let codes = NewCodes {
                codes: v.call_as(&login.token, request).await?.new_recovery_codes,
                user_id: login.known_name.clone(),
                after_setup: false,
                notice: p.codes_ready.to_owned(),
            };
            flow.advance(v, FlowStage::ShowCodes(codes))
        }
    }
}
