//! The first steps of 2FA set-up and of the three resets, one question to a page: the user id, the
//! mailed code, the channel and the second proof.
//!
//! The pages are the same for every user id until the mailed code is right. Only then does the
//! cluster say what the account needs.

use askama::Template;
use proto::ErrorReason;
use proto::account::v1::Channel;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, RequestActivationRequest, SecondProof, SetUp};

use super::REJECTED;
use super::authenticators::{Features, passkey, recovery};
use super::flow::{
    AcceptedCode, EnrolmentKind, Flow, FlowStage, PendingActivation, PendingEnrolment, ProofKind,
    SetupGoal, card_url,
};
use super::login::{beside_typed_name, entry_url, typed_name};
use super::tries;
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::web::{Failure, FormCheck, Reply, Visit, Width, format};

/// The refusals that another kind of authenticator avoids.
const WRONG_CHOICES: [ErrorReason; 3] = [
    ErrorReason::PhishingResistantRequired,
    ErrorReason::PasskeysOff,
    ErrorReason::PasskeyOnBranch,
];

/// A set-up step that follows the user id.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Question {
    Code,
    Channel,
    Proof(ProofKind),
}

impl Question {
    fn next(pending: &PendingActivation) -> Self {
        match &pending.accepted {
            None => Self::Code,
            Some(accepted) if accepted.channel.is_none() => Self::Channel,
            Some(accepted) => Self::Proof(accepted.proof),
        }
    }

    /// The value of the form's `step` field.
    fn step(self) -> &'static str {
        match self {
            Self::Code => "activation",
            Self::Channel => "channel",
            Self::Proof(_) => "proof",
        }
    }
}

/// Whether the person sets up a passkey for which a password is not proof enough.
fn is_guarded(accepted: &AcceptedCode) -> bool {
    accepted.passkey_required && accepted.channel == Some(i32::from(Channel::Passkey))
}

#[derive(Template)]
#[template(path = "user/setup.html")]
struct SetupPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    user_id: &'a str,
}

#[derive(Template)]
#[template(path = "user/activation.html")]
struct ActivationPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    title: &'a str,
    user_id: &'a str,
    question: Question,
    card_page: Option<String>,
    restart: &'a str,
    p: &'a AuthenticatorTexts,
    can: Features,
    passkey_required: bool,
    is_guarded: bool,
    /// Whether the card's password will not do.
    needs_card: bool,
}

pub(super) async fn show(v: Visit) -> Reply {
    let t = UserTexts::get(v.language());
    let user_id = match (v.query("user"), v.login_cookie()) {
        ("", Some(cookie)) => cookie.user_name.as_str(),
        (user_id, _) => user_id,
    };
    v.page(t.setup, Width::Narrow, &SetupPage { v: &v, t, user_id })
        .await
}

pub(super) async fn request_code(v: Visit) -> Reply {
    let mut form = FormCheck::new(&v);
    let user_id = typed_name(&v, &mut form);
    form.finish()?;
    let request = RequestActivationRequest {
        user_id: user_id.clone(),
        portal: v.area().portal().into(),
        ..Default::default()
    };
    let requested = v.call(request).await;
    let challenge = requested
        .map_err(|failure| beside_typed_name(&v, failure))?
        .card_challenge;
    let pending = PendingActivation {
        user_id: super::flow::as_typed(&user_id),
        expires_ms: tries::expiry(challenge.as_ref()),
        card_url: card_url(challenge),
        accepted: None,
    };
    let restart = entry_url(&v, "setup", v.query("option"), &pending.user_id);
    Flow::start(&v, restart, FlowStage::Activation(pending))
}

pub(super) async fn show_activation(v: &Visit, flow: &Flow, pending: &PendingActivation) -> Reply {
    let (t, question) = (UserTexts::get(v.language()), Question::next(pending));
    let card_url = pending.card_url.as_ref();
    let card_url = card_url.filter(|_| question == Question::Proof(ProofKind::Card));
    // The card page has its own URL, so that going back offers the card's password again.
    if let (Some(url), "card") = (card_url, v.query("with")) {
        return flow.show_card(v, url, "").await;
    }
    let (can, p) = (
        Features::read(v).await,
        AuthenticatorTexts::get(v.language()),
    );
    let accepted = pending.accepted.as_ref();
    let is_guarded = accepted.is_some_and(is_guarded);
    let page = ActivationPage {
        v,
        t,
        title: match question {
            Question::Code => t.activation_title,
            Question::Channel => t.authenticator_title,
            Question::Proof(_) => t.proof_title,
        },
        user_id: &pending.user_id,
        question,
        card_page: card_url.map(|_| format::url(&flow.url(), &[("with", "card")])),
        restart: &flow.restart_url(),
        p,
        can,
        passkey_required: accepted.is_some_and(|accepted| accepted.passkey_required),
        is_guarded,
        needs_card: is_guarded && question == Question::Proof(ProofKind::Card),
    };
    v.page(page.title, Width::Narrow, &page).await
}

pub(super) async fn submit(v: &Visit, flow: &Flow, pending: &PendingActivation) -> Reply {
    let question = Question::next(pending);
    if v.field("step") != question.step() {
        // Another tab has moved the flow on since this form was shown.
        return Ok(v.redirect(&flow.url()));
    }
    let accepted = match &pending.accepted {
        None => match check_code(v, pending).await {
            Ok(accepted) => accepted,
            Err(failure) => {
                let text = UserTexts::get(v.language()).activation_wrong;
                let reply = tries::end_if_last(v, flow, flow.step.clone(), failure);
                return reply.map_err(|failure| failure.beside(REJECTED, "activation_code", text));
            }
        },
        Some(accepted) if question == Question::Channel => AcceptedCode {
            channel: Some(chosen_channel(v).into()),
            ..accepted.clone()
        },
        Some(accepted) => return prove(v, flow, pending, accepted).await,
    };
    let pending = PendingActivation {
        accepted: Some(accepted),
        ..pending.clone()
    };
    flow.advance(v, FlowStage::Activation(pending))
}

async fn check_code(v: &Visit, pending: &PendingActivation) -> Result<AcceptedCode, Failure> {
    let code = v.required("activation_code")?;
    let request = BeginInitiationRequest {
        user_id: pending.user_id.clone(),
        portal: v.area().portal().into(),
        activation_code: code.clone(),
        check_code_only: true,
        ..Default::default()
    };
    let needs = v.call(request).await?;
    Ok(AcceptedCode {
        code,
        proof: match needs.second_proof() {
            SecondProof::Card | SecondProof::Unspecified => ProofKind::Card,
            SecondProof::SecondHalf => ProofKind::SecondHalf,
            SecondProof::CurrentPassword => ProofKind::CurrentPassword,
        },
        channel: (needs.set_up() == SetUp::Password).then_some(needs.kept_channel),
        passkey_required: needs.phishing_resistant_required && needs.set_up() != SetUp::Password,
    })
}

async fn prove(
    v: &Visit,
    flow: &Flow,
    pending: &PendingActivation,
    accepted: &AcceptedCode,
) -> Reply {
    let t = UserTexts::get(v.language());
    let (field, proof, mut text): (_, fn(String) -> Proof, _) = match accepted.proof {
        ProofKind::Card => ("card_password", Proof::CardPassword, t.proof_password_wrong),
        ProofKind::SecondHalf => ("second_half", Proof::SecondHalf, t.proof_half_wrong),
        ProofKind::CurrentPassword => (
            "current_password",
            Proof::CurrentPassword,
            t.proof_password_wrong,
        ),
    };
    let mut form = FormCheck::new(v);
    let proof = proof(form.required(field));
    let mut half = String::new();
    if accepted.proof == ProofKind::CurrentPassword && is_guarded(accepted) {
        half = form.required("second_half");
        text = AuthenticatorTexts::get(v.language()).half_or_password_wrong;
    }
    form.finish()?;
    let reply = begin(v, flow, pending, accepted, proof, half).await;
    reply.map_err(|failure| failure.beside(REJECTED, field, text))
}

pub(super) async fn accept_card(
    v: &Visit,
    flow: &Flow,
    pending: &PendingActivation,
    proof: String,
) -> Reply {
    let accepted = pending.accepted.as_ref();
    let Some(accepted) = accepted.filter(|accepted| accepted.channel.is_some()) else {
        return Ok(v.redirect(&flow.url()));
    };
    let text = UserTexts::get(v.language()).card_rejected;
    let proof = Proof::BrowserCardProof(proof);
    let reply = begin(v, flow, pending, accepted, proof, String::new()).await;
    // The mailed code may still be good with the card's password.
    reply.or_else(|failure| Ok(v.failed(&flow.url(), &failure, Some(text))))
}

async fn begin(
    v: &Visit,
    flow: &Flow,
    pending: &PendingActivation,
    accepted: &AcceptedCode,
    proof: Proof,
    passkey_second_half: String,
) -> Reply {
    let request = BeginInitiationRequest {
        user_id: pending.user_id.clone(),
        portal: v.area().portal().into(),
        activation_code: accepted.code.clone(),
        proof: Some(proof),
        passkey_second_half,
        channel: accepted.channel.unwrap_or_default(),
        ..Default::default()
    };
    let by_mail = request.channel() == Channel::Email;
    let begun = match v.call(request).await {
        // The mailed code is still good, so return to the choice of an authenticator.
        Err(failure) if WRONG_CHOICES.iter().any(|reason| failure.is(*reason)) => {
            let accepted = Some(AcceptedCode {
                channel: None,
                ..accepted.clone()
            });
            let pending = PendingActivation {
                accepted,
                ..pending.clone()
            };
            flow.advance(v, FlowStage::Activation(pending))?;
            return Ok(v.failed(&flow.url(), &failure, None));
        }
        Err(failure) => return tries::end_if_last(v, flow, flow.step.clone(), failure),
        Ok(begun) => begun,
    };
    let goal = match begun.set_up() {
        SetUp::Password => SetupGoal::Password,
        SetUp::Channel => SetupGoal::Channel,
        SetUp::Both | SetUp::Unspecified => SetupGoal::Both,
    };
    let passkey = match begun.passkey_creation {
        Some(creation) => Some(passkey::creation_options(creation)),
        None => passkey::request_options(v, begun.passkey_challenge).await,
    };
    let pending = PendingEnrolment {
        id: begun.initiation_id,
        kind: EnrolmentKind::Setup(goal),
        user_id: pending.user_id.clone(),
        authenticator: begun.authenticator.map(Into::into),
        by_mail,
        deadline: begun.expire_time.map(|at| at.seconds),
        password: None,
        replaces_lost: false,
        passkey,
        existing: begun
            .unconfirmed_authenticators
            .iter()
            .map(recovery::summarise)
            .collect(),
    };
    flow.advance(v, FlowStage::Enrol(pending))
}

pub(super) fn chosen_channel(v: &Visit) -> Channel {
    match v.field("channel") {
        "email" => Channel::Email,
        "passkey" => Channel::Passkey,
        _ => Channel::Authenticator,
    }
}
