//! The pages on which a person resets their own forgotten password.
//!
//! They are the same for every user id until the proof is right.

use askama::Template;
use proto::ErrorReason;
use proto::auth::v1::begin_password_reset_request::Proof;
use proto::auth::v1::{
    BeginPasswordResetRequest, ConfirmPasswordResetRequest, RequestPasswordResetRequest,
};

use super::{Features, passkey};
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::user::REJECTED;
use crate::user::account::{new_password, password_rules};
use crate::user::flow::{Flow, FlowStage, PendingProof, PendingReset, card_url};
use crate::user::login::{beside_typed_name, entry_url, typed_name, url_after_setup};
use crate::user::tries;
use crate::web::{Failure, FormCheck, Reply, Visit, Width, format};

/// Typed text is cut to this length, so that the flow fits in its cookie.
const TYPED_CHARS_MAX: usize = 64;

#[derive(Template)]
#[template(path = "user/forgot.html")]
struct StartPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    can: Features,
    challenge_path: &'a str,
    setup: String,
}

#[derive(Template)]
#[template(path = "user/forgot_proof.html")]
struct ProofPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    can: Features,
    pending: &'a PendingProof,
    restart: String,
}

#[derive(Template)]
#[template(path = "user/forgot_password.html")]
struct PasswordPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    user_id: &'a str,
    rules: &'a str,
    restart: String,
}

/// `refuses_code` is set once the cluster has refused this person's app as too weak.
async fn features(v: &Visit, refuses_code: bool) -> Features {
    let mut can = Features::read(v).await;
    can.refuses_codes |= refuses_code;
    can
}

pub(in crate::user) async fn show(v: Visit) -> Reply {
    let setup = entry_url(&v, "setup", v.query("option"), v.query("user"));
    let page = StartPage {
        v: &v,
        t: UserTexts::get(v.language()),
        p: AuthenticatorTexts::get(v.language()),
        can: features(&v, !v.query("needs").is_empty()).await,
        challenge_path: passkey::CHALLENGE_PATH,
        setup: format::url(&setup, &[("next", &v.destination())]),
    };
    v.page(page.t.forgot, Width::Narrow, &page).await
}

pub(in crate::user) async fn start(v: Visit) -> Reply {
    let refuses_code = !v.query("needs").is_empty();
    let restart = |user_id: &str| {
        let url = entry_url(&v, "forgot", v.query("option"), user_id);
        format::url(
            &url,
            &[("needs", if refuses_code { "passkey" } else { "" })],
        )
    };
    if passkey::is_submitted(&v) {
        let p = AuthenticatorTexts::get(v.language());
        return match begin(&v, ("", ""), Proof::Passkey(passkey::assertion(&v)?)).await {
            Ok(reset) => Flow::start(&v, restart(&reset.user_id), FlowStage::ResetPassword(reset)),
            Err(failure) if failure.is(ErrorReason::PasswordRequired) => {
                Err(Failure::Invalid(p.reset_unverified))
            }
            Err(failure) => {
                let page = format::url(&restart(v.query("user")), &[("next", &v.destination())]);
                Ok(v.failed(&page, &failure, Some(p.rejected)))
            }
        };
    }
    let mut form = FormCheck::new(&v);
    let request = RequestPasswordResetRequest {
        user_id: typed_name(&v, &mut form),
        portal: v.area().portal().into(),
        ..Default::default()
    };
    form.finish()?;
    let requested = v.call(request).await;
    let requested = requested.map_err(|failure| beside_typed_name(&v, failure))?;
    let expires_ms = tries::expiry(requested.card_challenge.as_ref());
    let challenge = requested.card_challenge.unwrap_or_default();
    let pending = PendingProof {
        user_id: crate::user::flow::as_typed(v.field("user_id")),
        expires_ms,
        refuses_code,
        card_url: card_url(Some(challenge)),
        code: String::new(),
    };
    Flow::start(
        &v,
        restart(&pending.user_id),
        FlowStage::ProveReset(pending),
    )
}

async fn begin(
    v: &Visit,
    (user_id, code): (&str, &str),
    proof: Proof,
) -> Result<PendingReset, Failure> {
    let request = BeginPasswordResetRequest {
        portal: v.area().portal().into(),
        user_id: user_id.to_owned(),
        activation_code: code.to_owned(),
        proof: Some(proof),
        ..Default::default()
    };
    let begun = v.call(request).await?;
    // A passkey needs no typed name.
    let name = if user_id.is_empty() {
        begun.user_name.as_str()
    } else {
        user_id
    };
    Ok(PendingReset {
        user_id: name.to_owned(),
        token: begun.reset_token,
    })
}

pub(in crate::user) async fn show_proof(v: &Visit, flow: &Flow, pending: &PendingProof) -> Reply {
    if let (Some(url), "card") = (&pending.card_url, v.query("with")) {
        return flow.show_card(v, url, "").await;
    }
    let page = ProofPage {
        v,
        t: UserTexts::get(v.language()),
        p: AuthenticatorTexts::get(v.language()),
        can: features(v, pending.refuses_code).await,
        pending,
        restart: flow.restart_url(),
    };
    v.page(page.t.activation_title, Width::Narrow, &page).await
}

pub(in crate::user) async fn submit_proof(v: &Visit, flow: &Flow, pending: &PendingProof) -> Reply {
    let mut form = FormCheck::new(v);
    let code = form
        .required("activation_code")
        .trim()
        .chars()
        .take(TYPED_CHARS_MAX)
        .collect();
    let from_app = (v.field("with") != "card").then(|| form.required("code"));
    form.finish()?;
    let pending = PendingProof {
        code,
        ..pending.clone()
    };
    if let Some(code) = from_app {
        return prove(v, flow, &pending, Proof::Code(code)).await;
    }
    flow.advance(v, FlowStage::ProveReset(pending))?;
    Ok(v.redirect(&format::url(&flow.url(), &[("with", "card")])))
}

pub(in crate::user) async fn accept_card(
    v: &Visit,
    flow: &Flow,
    pending: &PendingProof,
    proof: String,
) -> Reply {
    prove(v, flow, pending, Proof::BrowserCardProof(proof)).await
}

async fn prove(v: &Visit, flow: &Flow, pending: &PendingProof, proof: Proof) -> Reply {
    // These follow a right proof, which is then used up.
    let final_reasons = [
        ErrorReason::PasswordResetRefused,
        ErrorReason::MethodOff,
        ErrorReason::NotEnrolled,
    ];
    match begin(v, (&pending.user_id, &pending.code), proof).await {
        Ok(reset) => flow.advance(v, FlowStage::ResetPassword(reset)),
        Err(failure) if failure.is(ErrorReason::PhishingResistantRequired) => {
            flow.finish(v);
            let page = format::url(&flow.restart_url(), &[("needs", "passkey")]);
            Ok(v.failed(&page, &failure, None))
        }
        Err(failure) if failure.ends_flow() || final_reasons.iter().any(|one| failure.is(*one)) => {
            Ok(flow.abort(v, &failure, None))
        }
        Err(failure) => {
            let text = AuthenticatorTexts::get(v.language()).reset_rejected;
            tries::end_if_last(v, flow, flow.step.clone(), failure).or_else(|failure| {
                let failure = failure.beside(REJECTED, "activation_code", text);
                Ok(v.failed(&flow.url(), &failure, None))
            })
        }
    }
}

pub(in crate::user) async fn show_password(
    v: &Visit,
    flow: &Flow,
    pending: &PendingReset,
) -> Reply {
    let page = PasswordPage {
        v,
        t: UserTexts::get(v.language()),
        user_id: &pending.user_id,
        rules: &password_rules(v).await,
        restart: flow.restart_url(),
    };
    v.page(page.t.choose_password, Width::Narrow, &page).await
}

pub(in crate::user) async fn set_password(v: &Visit, flow: &Flow, pending: &PendingReset) -> Reply {
    let mut form = FormCheck::new(v);
    let request = ConfirmPasswordResetRequest {
        reset_token: pending.token.clone(),
        new_password: new_password(v, &mut form),
        ..Default::default()
    };
    form.finish()?;
    v.call(request).await?;
    flow.finish(v);
    let login = url_after_setup(v, &flow.restart_url()).await;
    Ok(v.done(&login, AuthenticatorTexts::get(v.language()).reset_done))
}
