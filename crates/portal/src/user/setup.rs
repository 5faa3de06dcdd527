//! The first two steps of 2FA set-up and of the three resets: request and prove an activation code.

use askama::Template;
use proto::account::v1::Channel;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, RequestActivationRequest, SetUp};

use super::flow::{
    EnrolmentKind, Flow, FlowStage, PendingActivation, PendingEnrolment, SetupGoal, card_url,
};
use crate::i18n::UserTexts;
use crate::web::{Failure, Reply, Visit, Width, format};

/// Far longer than a code, even a pasted one with spaces. It bounds the flow's cookie.
const CODE_CHARS_MAX: usize = 128;

#[derive(Template)]
#[template(path = "user/setup.html")]
struct SetupPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    user_id: String,
}

#[derive(Template)]
#[template(path = "user/activation.html")]
struct ActivationPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    by_current_password: bool,
    choose_channel: bool,
    card_offered: bool,
    restart: &'a str,
}

pub(super) async fn show(v: Visit) -> Reply {
    let t = UserTexts::get(v.language());
    let account = v.login_cookie().map_or("", |cookie| &cookie.account);
    let user_id = format::last_segment(account).to_owned();
    v.page(t.setup, Width::Narrow, &SetupPage { v: &v, t, user_id })
        .await
}

pub(super) async fn request_code(v: Visit) -> Reply {
    let user_id = v.required("user_id")?;
    let request = RequestActivationRequest {
        user_id: user_id.clone(),
        portal: v.area().portal().into(),
        ..Default::default()
    };
    let challenge = v.call(request).await?.card_challenge;
    let normalised = challenge
        .as_ref()
        .map(|challenge| challenge.user_id.clone());
    let pending = PendingActivation {
        user_id: normalised.unwrap_or(user_id).chars().take(64).collect(),
        goal: match v.field("goal") {
            "password" => SetupGoal::Password,
            "channel" => SetupGoal::Channel,
            _ => SetupGoal::Both,
        },
        card_url: card_url(challenge),
        awaiting_card: None,
    };
    Flow::start(
        &v,
        format!("{}/setup", v.base()),
        FlowStage::Activation(pending),
    )
}

pub(super) async fn show_activation(v: &Visit, flow: &Flow, pending: &PendingActivation) -> Reply {
    // The card page has its own URL, so that going back offers the other proofs again.
    if let (Some(url), Some(_), "card") =
        (&pending.card_url, &pending.awaiting_card, v.query("with"))
    {
        return flow.show_card(v, url, "").await;
    }
    let t = UserTexts::get(v.language());
    let page = ActivationPage {
        v,
        t,
        by_current_password: pending.goal == SetupGoal::Channel,
        choose_channel: pending.goal != SetupGoal::Password,
        card_offered: pending.card_url.is_some(),
        restart: &flow.restart,
    };
    v.page(t.activation_title, Width::Narrow, &page).await
}

pub(super) async fn submit(v: &Visit, flow: &Flow, pending: &PendingActivation) -> Reply {
    let code = v.required("activation_code")?;
    let channel = chosen_channel(v).into();
    let proof = match v.field("proof") {
        "card_password" => Proof::CardPassword(v.required("card_password")?),
        "current_password" => Proof::CurrentPassword(v.required("current_password")?),
        "second_half" => Proof::SecondHalf(v.required("second_half")?),
        "card" if pending.card_url.is_some() => {
            let pending = PendingActivation {
                awaiting_card: Some((code.chars().take(CODE_CHARS_MAX).collect(), channel)),
                ..pending.clone()
            };
            flow.advance(v, FlowStage::Activation(pending))?;
            return Ok(v.redirect(&format!("{}?with=card", flow.url())));
        }
        _ => return Err(Failure::Invalid(v.common().incomplete)),
    };
    begin(v, flow, pending, (code, channel), proof).await
}

pub(super) async fn accept_card(
    v: &Visit,
    flow: &Flow,
    pending: &PendingActivation,
    proof: String,
) -> Reply {
    let Some(entered) = pending.awaiting_card.clone() else {
        return Ok(v.redirect(&flow.url()));
    };
    let text = UserTexts::get(v.language()).card_rejected;
    let reply = begin(v, flow, pending, entered, Proof::BrowserCardProof(proof)).await;
    // The mailed code may still be good with another proof.
    reply.or_else(|failure| Ok(v.failed(&flow.url(), &failure, Some(text))))
}

async fn begin(
    v: &Visit,
    flow: &Flow,
    pending: &PendingActivation,
    (activation_code, channel): (String, i32),
    proof: Proof,
) -> Reply {
    let request = BeginInitiationRequest {
        user_id: pending.user_id.clone(),
        portal: v.area().portal().into(),
        activation_code,
        proof: Some(proof),
        channel,
        ..Default::default()
    };
    let begun = v.call(request).await?;
    let goal = match begun.set_up() {
        SetUp::Password => SetupGoal::Password,
        SetUp::Channel => SetupGoal::Channel,
        SetUp::Both | SetUp::Unspecified => SetupGoal::Both,
    };
    let pending = PendingEnrolment {
        id: begun.initiation_id,
        kind: EnrolmentKind::Setup(goal),
        user_id: pending.user_id.clone(),
        authenticator: begun.authenticator.map(Into::into),
    };
    flow.advance(v, FlowStage::Enrol(pending))
}

pub(super) fn chosen_channel(v: &Visit) -> Channel {
    match v.field("channel") {
        "email" => Channel::Email,
        _ => Channel::Authenticator,
    }
}
