//! Replacing one's app or mailed codes. The step-up comes first, so no password has to wait in a cookie.

use askama::Template;
use proto::account::v1::ChangeReason;
use proto::account::v1::Channel;
use proto::auth::v1::BeginReplaceChannelRequest;

use super::account::change_reason;
use super::authenticators::Features;
use super::flow::{EnrolmentKind, Flow, FlowStage, Operation, PendingEnrolment};
use super::setup::chosen_channel;
use super::step_up;
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::web::{Reply, Visit, Width};

#[derive(Template)]
#[template(path = "user/channel.html")]
struct ChannelPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    can: Features,
    verified: bool,
    on_branch: bool,
}

async fn show(v: &Visit, verified: bool) -> Reply {
    let on_branch = v.login().await?.on_branch;
    let t = UserTexts::get(v.language());
    let page = ChannelPage {
        v,
        t,
        p: AuthenticatorTexts::get(v.language()),
        // A passkey is only ever added, and replaces nothing.
        can: Features::default(),
        verified,
        on_branch,
    };
    v.page(t.change_channel, Width::Narrow, &page).await
}

pub(super) async fn show_start(v: Visit) -> Reply {
    show(&v, false).await
}

pub(super) async fn show_choice(v: &Visit) -> Reply {
    show(v, true).await
}

pub(super) async fn start(v: Visit) -> Reply {
    let login = v.login().await?;
    let origin = format!("{}/account/channel", v.base());
    step_up::begin(&v, &login, Operation::ReplaceChannel, origin).await
}

pub(super) async fn choose(v: &Visit, flow: &Flow, step_up_id: &str) -> Reply {
    let login = v.login().await?;
    let request = BeginReplaceChannelRequest {
        step_up_id: step_up_id.to_owned(),
        channel: chosen_channel(v).into(),
        reason: change_reason(v)?.into(),
        current_password: v.required("current_password")?,
        ..Default::default()
    };
    let replaces_lost = request.reason() == ChangeReason::LostOrCompromised;
    let begun = v.call_as(&login.token, request).await?;
    let pending = PendingEnrolment {
        id: begun.replacement_id,
        kind: EnrolmentKind::Replacement,
        user_id: login.known_name.clone(),
        authenticator: begun.authenticator.map(Into::into),
        by_mail: chosen_channel(v) == Channel::Email,
        deadline: None,
        password: None,
        replaces_lost,
        passkey: None,
        existing: Vec::new(),
    };
    flow.advance(v, FlowStage::Enrol(pending))
}
