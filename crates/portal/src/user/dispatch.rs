//! Routes a request for a flow to the code for its current step.

use axum::extract::Path;
use axum::response::Response;
use proto::auth::v1::{verify_factor_request, verify_step_up_request};

use super::authenticators::{change, forgotten, passkey, recovery};
use super::client_request::ClientRequest;
use super::flow::{Flow, FlowStage};
use super::{REJECTED, channel, enrol, login, setup, step_up};
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::web::{Failure, Notice, Reply, Tone, Visit, format};

/// Shows the current step, or continues with a proof from the card listener.
pub(super) async fn show(v: Visit, Path(id): Path<String>) -> Reply {
    let Some(flow) = Flow::load(&v, &id).filter(|flow| flow.area == v.area()) else {
        return Ok(flow_is_gone(&v));
    };
    if !v.query("proof").is_empty() {
        return accept_card(&v, &flow, v.query("proof").to_owned()).await;
    }
    let reply = match &flow.step {
        FlowStage::Login(pending) => login::show_factor(&v, &flow, pending).await,
        FlowStage::Activation(pending) => setup::show_activation(&v, &flow, pending).await,
        FlowStage::Enrol(pending) => enrol::show(&v, &flow, pending).await,
        FlowStage::StepUp(pending) => step_up::show(&v, &flow, pending).await,
        FlowStage::ChooseChannel { .. } => channel::show_choice(&v).await,
        FlowStage::Authorise(pending) => change::show(&v, &flow, pending).await,
        FlowStage::ProveReset(pending) => forgotten::show_proof(&v, &flow, pending).await,
        FlowStage::ResetPassword(pending) => forgotten::show_password(&v, &flow, pending).await,
        // The codes are still there after a new login.
        FlowStage::ShowCodes(new) => return recovery::show_codes(&v, &flow, new).await,
    };
    match reply {
        Err(Failure::LoginRequired) => Ok(log_in_and_restart(&v, &flow)),
        reply => reply,
    }
}

/// A step-up and what follows it end with their login, so the next login leads to the first page.
fn log_in_and_restart(v: &Visit, flow: &Flow) -> Response {
    flow.finish(v);
    v.remove_login_cookie();
    let landing = format::url(v.home(), &[("next", &flow.restart_url())]);
    let notice = Notice::new(Tone::Warning, v.common().form_after_login_ended);
    v.redirect_with(&landing, notice)
}

pub(super) async fn submit(v: Visit, Path(id): Path<String>) -> Reply {
    let Some(flow) = Flow::load(&v, &id).filter(|flow| flow.area == v.area()) else {
        return Ok(flow_is_gone(&v));
    };
    let by_passkey = passkey::is_submitted(&v);
    let reply = match (&flow.step, v.field("step")) {
        (FlowStage::Login(pending), "login") => {
            let factor = match by_passkey {
                true => verify_factor_request::Factor::Passkey(passkey::assertion(&v)?),
                false => verify_factor_request::Factor::Code(v.required("code")?),
            };
            login::verify(&v, &flow, pending, factor).await
        }
        (FlowStage::Login(pending), "resend") => login::resend(&v, &flow, pending).await,
        (FlowStage::Activation(pending), _) => setup::submit(&v, &flow, pending).await,
        (FlowStage::Enrol(pending), "password") if pending.needs_password() => {
            enrol::choose_password(&v, &flow, pending).await
        }
        (FlowStage::Enrol(pending), "enrol") if !pending.needs_password() => {
            enrol::confirm(&v, &flow, pending).await
        }
        (FlowStage::StepUp(pending), "step-up") => {
            let factor = match by_passkey {
                true => verify_step_up_request::Factor::Passkey(passkey::assertion(&v)?),
                false => verify_step_up_request::Factor::Code(v.required("code")?),
            };
            step_up::verify(&v, &flow, pending, factor).await
        }
        (FlowStage::ChooseChannel { step_up_id }, "channel") => {
            channel::choose(&v, &flow, step_up_id).await
        }
        (FlowStage::Authorise(pending), "authorise") => change::submit(&v, &flow, pending).await,
        (FlowStage::ShowCodes(new), "codes") => recovery::confirm_codes(&v, &flow, new).await,
        (FlowStage::ProveReset(pending), "prove") => {
            forgotten::submit_proof(&v, &flow, pending).await
        }
        (FlowStage::ResetPassword(pending), "password") => {
            forgotten::set_password(&v, &flow, pending).await
        }
        // Another tab has moved the flow on since this form was shown.
        _ => Ok(v.redirect(&flow.url())),
    };
    match reply {
        Err(failure) if failure.ends_flow() => Ok(flow.abort(&v, &failure, None)),
        Err(Failure::LoginRequired) => Ok(log_in_and_restart(&v, &flow)),
        Err(failure) if by_passkey && failure.is(REJECTED) => {
            let text = AuthenticatorTexts::get(v.language()).rejected;
            Ok(v.failed(&flow.url(), &failure, Some(text)))
        }
        Err(failure) => {
            let t = UserTexts::get(v.language());
            Err(match v.field("step") {
                "enrol" | "step-up" => failure.beside(REJECTED, "code", t.code_wrong),
                "channel" => failure.beside(REJECTED, "current_password", t.password_wrong),
                _ => failure,
            })
        }
        reply => reply,
    }
}

/// Receives the browser from the card listener, and passes it to the flow's own area. A forwarded
/// link ends here, because only the browser that began the flow has its cookie.
pub(super) async fn card_return(v: Visit) -> Response {
    let Some(flow) = Flow::load_after_card(&v, v.query("state")) else {
        return flow_is_gone(&v);
    };
    let t = UserTexts::get(v.language());
    let text = match v.query("problem") {
        "" => return v.redirect(&format::url(&flow.url(), &[("proof", v.query("proof"))])),
        "link-expired" => return flow.abort(&v, &Failure::Invalid(v.common().start_again), None),
        "no-card" => t.card_missing,
        "card-dates" => t.card_dates,
        "card-revoked" => t.card_revoked,
        _ => t.card_unusable,
    };
    v.redirect_with(&flow.url(), Notice::new(Tone::Bad, text))
}

/// Always redirects, so that the proof does not stay in the address bar.
async fn accept_card(v: &Visit, flow: &Flow, proof: String) -> Reply {
    let reply = match &flow.step {
        FlowStage::Login(pending) if pending.card_url.is_some() => {
            let factor = verify_factor_request::Factor::BrowserCardProof(proof);
            login::verify(v, flow, pending, factor).await
        }
        FlowStage::StepUp(pending) if pending.card_url.is_some() => {
            let factor = verify_step_up_request::Factor::BrowserCardProof(proof);
            step_up::verify(v, flow, pending, factor).await
        }
        FlowStage::Activation(pending) => return setup::accept_card(v, flow, pending, proof).await,
        FlowStage::ProveReset(pending) => {
            return forgotten::accept_card(v, flow, pending, proof).await;
        }
        FlowStage::Login(_)
        | FlowStage::StepUp(_)
        | FlowStage::Enrol(_)
        | FlowStage::Authorise(_)
        | FlowStage::ShowCodes(_)
        | FlowStage::ResetPassword(_)
        | FlowStage::ChooseChannel { .. } => Ok(v.redirect(&flow.url())),
    };
    // A card's challenge counts once, so the flow cannot be retried.
    let text = UserTexts::get(v.language()).card_rejected;
    reply.or_else(|failure: Failure| Ok(flow.abort(v, &failure, Some(text))))
}

/// After a login this is the back button or a second tab, which is no error.
fn flow_is_gone(v: &Visit) -> Response {
    let notice = Notice::new(Tone::Neutral, v.common().start_again);
    // A client may have demanded a new login, so an existing one does not finish its request.
    match v
        .login_cookie()
        .filter(|_| ClientRequest::from_destination(v).is_none())
    {
        Some(_) if matches!(v.field("step"), "" | "login") => v.redirect(v.area().start()),
        Some(_) => v.redirect_with(v.area().start(), notice),
        None => v.redirect_with(&v.landing_url(), notice),
    }
}
