//! Recovery codes: the page that shows new ones, and the form that spends one.
//!
//! The form and its errors are the same whether or not the account exists.

use askama::Template;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use proto::ErrorReason;
use proto::account::v1::{Authenticator, Channel};
use proto::auth::v1::BeginRecoveryRequest;

use super::{Features, passkey};
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::user::REJECTED;
use crate::user::flow::{
    EnrolmentKind, ExistingAuthenticator, Flow, FlowStage, NewCodes, PendingEnrolment,
};
use crate::user::login::{beside_typed_name, entry_url, typed_name, url_after_setup};
use crate::user::setup::chosen_channel;
use crate::web::{Failure, FormCheck, Reply, Visit, Width, format};

/// Ten names must fit in a flow's cookie, beside a new passkey's options. Counted as JSON.
const NAME_BYTES_MAX: usize = 48;
/// A cookie holds over 2,900 bytes of JSON. The rest is for the flow, the ticks and a margin.
const PENDING_BYTES_MAX: usize = 2300;

#[derive(Template)]
#[template(path = "user/recover.html")]
struct RecoverPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    can: Features,
    refusal: Option<&'a str>,
    user_id: &'a str,
    setup: String,
}

#[derive(Template)]
#[template(path = "user/recovery_codes.html")]
struct CodesPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    new: &'a NewCodes,
    download: String,
}

/// Explains why recovery codes can be neither created nor used now.
pub(super) fn refusal(v: &Visit, can: Features) -> Option<&'static str> {
    let p = AuthenticatorTexts::get(v.language());
    match can.recovery_codes {
        true => can.on_branch.then_some(p.codes_on_branch),
        false => Some(p.codes_off),
    }
}

pub(in crate::user) async fn show(v: Visit) -> Reply {
    let (can, p) = (
        Features::read(&v).await,
        AuthenticatorTexts::get(v.language()),
    );
    let setup = entry_url(&v, "setup", v.query("option"), v.query("user"));
    let page = RecoverPage {
        v: &v,
        t: UserTexts::get(v.language()),
        p,
        can,
        refusal: refusal(&v, can),
        user_id: v.query("user"),
        setup: format::url(&setup, &[("next", &v.destination())]),
    };
    v.page(p.recover, Width::Narrow, &page).await
}

pub(in crate::user) async fn begin(v: Visit) -> Reply {
    let (p, channel) = (AuthenticatorTexts::get(v.language()), chosen_channel(&v));
    let mut form = FormCheck::new(&v);
    let (user_id, password) = (typed_name(&v, &mut form), form.required("password"));
    let recovery_code = form.required("recovery_code");
    form.finish()?;
    let request = BeginRecoveryRequest {
        user_id: user_id.clone(),
        portal: v.area().portal().into(),
        password,
        recovery_code,
        channel: channel.into(),
        second_half: v.field("second_half").trim().to_owned(),
        ..Default::default()
    };
    let begun = v.call(request).await.map_err(|failure| {
        let failure = beside_typed_name(&v, failure);
        let failure = failure.beside(REJECTED, "recovery_code", p.recover_rejected);
        failure.beside(
            ErrorReason::PasskeyNeedsSecondHalf,
            "second_half",
            p.recover_half,
        )
    })?;
    let missing = Failure::Internal("BeginRecovery returned no set-up");
    let initiation = begun.initiation.ok_or(missing)?;
    let by_mail = channel == Channel::Email;
    // An account has one mailbox, so a new one replaces the old.
    let existing = begun.authenticators.iter();
    let existing = existing.filter(|one| !by_mail || one.channel() != Channel::Email);
    let mut pending = PendingEnrolment {
        id: initiation.initiation_id,
        kind: EnrolmentKind::Recovery {
            codes_left: begun.codes_left_count,
        },
        user_id: crate::user::flow::as_typed(&user_id),
        authenticator: initiation.authenticator.map(Into::into),
        by_mail,
        deadline: initiation.expire_time.map(|at| at.seconds),
        password: None,
        replaces_lost: false,
        passkey: initiation.passkey_creation.map(passkey::creation_options),
        existing: existing.map(summarise).collect(),
    };
    fit_in_cookie(&mut pending);
    let restart = entry_url(&v, "recover", v.query("option"), &pending.user_id);
    Flow::start(&v, restart, FlowStage::Enrol(pending))
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// The recovery code is already spent, so the flow must fit. Excluded passkeys make room: without
/// its entry, a device can at worst create a second passkey.
fn fit_in_cookie(pending: &mut PendingEnrolment) {
    while json_bytes(&*pending) > PENDING_BYTES_MAX {
        let options = pending.passkey.as_mut();
        let excluded = options.and_then(|all| all.get_mut("excludeCredentials")?.as_array_mut());
        if excluded.and_then(Vec::pop).is_none() {
            return;
        }
    }
}

pub(in crate::user) fn summarise(one: &Authenticator) -> ExistingAuthenticator {
    let mut name = one.title.clone();
    while json_bytes(&name) > NAME_BYTES_MAX + "\"\"".len() {
        name.pop();
    }
    ExistingAuthenticator {
        id: one.authenticator_id.clone(),
        channel: one.channel,
        name,
        added: one.create_time.map_or(0, |at| at.seconds),
        is_kept: false,
    }
}

/// Shows or downloads new codes. They stay in the flow's cookie, so that a reload cannot lose them.
pub(in crate::user) async fn show_codes(v: &Visit, flow: &Flow, new: &NewCodes) -> Reply {
    if !new.after_setup {
        v.login().await?;
        let own = v.login_cookie().filter(|own| own.has_name(&new.user_id));
        own.ok_or(Failure::NotFound)?;
    }
    let p = AuthenticatorTexts::get(v.language());
    if !v.query("download").is_empty() {
        let headers = [
            (CONTENT_TYPE, "text/plain; charset=utf-8"),
            (
                CONTENT_DISPOSITION,
                "attachment; filename=\"recovery-codes.txt\"",
            ),
        ];
        let lines = [
            p.codes,
            &new.user_id,
            v.config().public_url.as_str(),
            p.codes_lead,
            "",
            &new.codes.join("\r\n"),
            "",
        ];
        return Ok((headers, lines.join("\r\n")).into_response());
    }
    let page = CodesPage {
        v,
        t: UserTexts::get(v.language()),
        p,
        new,
        download: format::url(&flow.url(), &[("download", "yes")]),
    };
    v.page(p.codes_save, Width::Narrow, &page).await
}

pub(in crate::user) async fn confirm_codes(v: &Visit, flow: &Flow, new: &NewCodes) -> Reply {
    if v.field("saved").is_empty() {
        return Err(Failure::field(
            "saved",
            AuthenticatorTexts::get(v.language()).codes_confirm,
        ));
    }
    leave_codes(v, flow, new).await
}

async fn leave_codes(v: &Visit, flow: &Flow, new: &NewCodes) -> Reply {
    flow.finish(v);
    let url = match new.after_setup {
        true => url_after_setup(v, &flow.restart_url()).await,
        false => flow.restart_url(),
    };
    Ok(v.done(&url, &new.notice))
}

#[cfg(test)]
mod tests {
    use proto::auth::v1::PasskeyCreation;

    use super::*;

    #[test]
    fn ten_names_that_need_escaping_fit_in_the_cookie() {
        let one = Authenticator {
            authenticator_id: "1686400000000".to_owned(),
            title: "\"\\".repeat(20),
            ..Default::default()
        };
        assert_eq!(summarise(&one).name.len(), NAME_BYTES_MAX / 2);
        let creation = PasskeyCreation {
            excluded_credential_ids: vec![vec![1; 64]; 10],
            user_display_name: "陳".repeat(100),
            ..Default::default()
        };
        let mut pending = PendingEnrolment {
            id: "0".repeat(64),
            kind: EnrolmentKind::Recovery { codes_left: 9 },
            user_id: "U".repeat(64),
            authenticator: None,
            by_mail: false,
            deadline: None,
            password: None,
            replaces_lost: false,
            passkey: Some(passkey::creation_options(creation)),
            existing: vec![summarise(&one); 10],
        };
        assert!(json_bytes(&pending) > PENDING_BYTES_MAX);
        fit_in_cookie(&mut pending);
        assert!(json_bytes(&pending) <= PENDING_BYTES_MAX);
    }
}
