//! The last steps of a set-up, a reset, a recovery or a change of authenticators: choose a password,
//! if one is needed, and prove the authenticator.

use std::fmt::Write as _;

use askama::Template;
use proto::ErrorReason;
use proto::auth::v1::{
    ConfirmAddAuthenticatorRequest, ConfirmInitiationRequest, ConfirmReplaceChannelRequest,
};
use qrcode::{Color, QrCode};

use super::account::{changed_lost_on_branch, new_password, password_rules};
use super::authenticators::keep::{KeepChoice, kept_ids, read_ticks};
use super::authenticators::last_method::LastMethod;
use super::authenticators::{Features, beside_name, chosen_name, passkey};
use super::flow::{
    AuthenticatorKey, EnrolmentKind, Flow, FlowStage, NewCodes, PendingEnrolment, SetupGoal,
};
use super::login::url_after_setup;
use super::tries;
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::web::{Failure, FormCheck, LoginCookie, Reply, Visit, Width, format};

/// The blank border that scanners need, in modules.
const QUIET_ZONE: usize = 4;

#[derive(Template)]
#[template(path = "user/enrol.html")]
struct EnrolPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    eyebrow: &'a str,
    title: &'a str,
    deadline: Option<String>,
    qr: Option<QrImage<'a>>,
    user_id: &'a str,
    password_rules: Option<&'a str>,
    code_hint: &'a str,
    restart: &'a str,
    p: &'a AuthenticatorTexts,
    /// The browser's options for a new passkey.
    creation: Option<String>,
    /// Its options for an existing passkey, which proves a password reset.
    passkey: Option<String>,
    /// The id of a passkey that the cluster has just refused; empty if there is none.
    refused: String,
    asks_name: bool,
    existing: Vec<KeepChoice<'a>>,
}

/// Drawn here because the cluster's own SVG is too large for a cookie, and a reload must show it.
struct QrImage<'a> {
    size: usize,
    path: String,
    uri: &'a str,
    /// The key in groups of four, for typing.
    key: String,
}

impl<'a> QrImage<'a> {
    fn new(key: &'a AuthenticatorKey) -> Result<Self, Failure> {
        let code =
            QrCode::new(&key.uri).map_err(|_| Failure::Internal("a QR code is too large"))?;
        let width = code.width();
        let mut path = String::new();
        for (index, colour) in code.to_colors().into_iter().enumerate() {
            if colour == Color::Dark {
                let (x, y) = (index % width + QUIET_ZONE, index / width + QUIET_ZONE);
                // Writing to a string cannot fail.
                let _ = write!(path, "M{x} {y}h1v1h-1z");
            }
        }
        let groups = key.base32.as_bytes().chunks(4).map(String::from_utf8_lossy);
        Ok(Self {
            size: width + 2 * QUIET_ZONE,
            path,
            uri: &key.uri,
            key: groups.collect::<Vec<_>>().join(" "),
        })
    }
}

pub(super) async fn show(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let t = UserTexts::get(v.language());
    let p = AuthenticatorTexts::get(v.language());
    let (eyebrow, needs_login, asks_name) = match pending.kind {
        EnrolmentKind::Setup(_) => (t.setup, false, pending.creates_passkey()),
        EnrolmentKind::Replacement => (t.change_channel, true, false),
        EnrolmentKind::Addition => (p.add, true, true),
        EnrolmentKind::Recovery { .. } => (p.recover, false, true),
    };
    if needs_login {
        v.login().await?;
    }
    let (rules, needs_password) = (password_rules(v).await, pending.needs_password());
    let key = pending.authenticator.as_ref().filter(|_| !needs_password);
    let deadline = pending.deadline.map(|seconds| {
        let at = prost_types::Timestamp { seconds, nanos: 0 };
        format::time_as("%H:%M", v.zone(), Some(at))
    });
    let options = pending.passkey.as_ref().filter(|_| !needs_password);
    let options = options.map(ToString::to_string);
    let (creation, passkey, refused) = match pending.creates_passkey() && !needs_password {
        true => (options, None, passkey::take_refused(v)),
        false => (None, options, String::new()),
    };
    let existing = pending.existing.iter().filter(|_| pending.asks_to_keep());
    let existing = existing.map(|one| KeepChoice::new(v, one));
    let page = EnrolPage {
        v,
        t,
        eyebrow,
        title: match key {
            _ if needs_password => t.choose_password,
            Some(_) => t.connect_app,
            None if creation.is_some() => p.create,
            None if passkey.is_some() => t.step_up_title,
            None => t.finish_title,
        },
        deadline,
        qr: key.map(QrImage::new).transpose()?,
        user_id: &pending.user_id,
        password_rules: needs_password.then_some(rules.as_str()),
        code_hint: match pending.by_mail {
            true => t.code_from_mail,
            false => t.code_from_app,
        },
        restart: &flow.restart_url(),
        p,
        creation,
        passkey,
        refused,
        asks_name,
        existing: existing.collect(),
    };
    v.page(page.title, Width::Narrow, &page).await
}

/// Has the cluster check the password now, so that its errors appear on its own page.
pub(super) async fn choose_password(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let mut form = FormCheck::new(v);
    let password = new_password(v, &mut form);
    form.finish()?;
    let request = ConfirmInitiationRequest {
        initiation_id: pending.id.clone(),
        new_password: password.clone(),
        check_password_only: true,
        ..Default::default()
    };
    v.call(request).await?;
    let mut pending = pending.clone();
    pending.password = Some(password);
    read_ticks(v, &mut pending.existing);
    flow.advance(v, FlowStage::Enrol(pending))
}

pub(super) async fn confirm(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let mut pending = pending.clone();
    if pending.asks_to_keep() {
        read_ticks(v, &mut pending.existing);
        // After a mistyped code the ticks must still be there, or the retry would remove too much.
        flow.advance(v, FlowStage::Enrol(pending.clone()))?;
    }
    let reply = match pending.kind {
        EnrolmentKind::Replacement => confirm_replacement(v, flow, &pending).await,
        EnrolmentKind::Addition => confirm_addition(v, flow, &pending).await,
        EnrolmentKind::Setup(_) | EnrolmentKind::Recovery { .. } => {
            confirm_setup(v, flow, &pending).await
        }
    };
    let Err(failure) = reply else {
        return reply;
    };
    // Only the last step reveals a former password, or a rule that was tightened meanwhile. The
    // password and a reset's ticks are on the page before.
    let is_weak = matches!(&failure, Failure::Cluster(error)
        if error.known_reason().is_some_and(ErrorReason::is_weak_password));
    if pending.password.is_some() && (is_weak || failure.is(ErrorReason::LastAuthenticator)) {
        pending.password = None;
        flow.advance(v, FlowStage::Enrol(pending))?;
        let text = AuthenticatorTexts::get(v.language()).confirm_one;
        return Err(failure.beside(ErrorReason::LastAuthenticator, "kept", text));
    }
    if pending.creates_passkey() {
        passkey::note_refusal(v, &failure);
    }
    // Room is made on the list of authenticators.
    if pending.kind == EnrolmentKind::Addition && failure.is(ErrorReason::AuthenticatorLimit) {
        return Ok(flow.abort(v, &failure, None));
    }
    let reply = tries::end_if_last(v, flow, FlowStage::Enrol(pending), failure);
    reply.map_err(|failure| beside_name(v, failure))
}

async fn confirm_replacement(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let request = ConfirmReplaceChannelRequest {
        replacement_id: pending.id.clone(),
        code: v.required("code")?,
        ..Default::default()
    };
    let login = v.login().await?;
    v.call_as(&login.token, request).await?;
    flow.finish(v);
    let text = UserTexts::get(v.language()).channel_changed;
    if login.on_branch && pending.replaces_lost {
        return Ok(changed_lost_on_branch(v, text, false));
    }
    Ok(v.done(&format!("{}/account", v.base()), text))
}

async fn confirm_addition(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let mut request = ConfirmAddAuthenticatorRequest {
        addition_id: pending.id.clone(),
        title: chosen_name(v)?,
        ..Default::default()
    };
    match pending.creates_passkey() {
        true => request.new_passkey = Some(passkey::attestation(v)?),
        false => request.code = v.required("code")?,
    }
    v.call_as(&v.login().await?.token, request).await?;
    flow.finish(v);
    let text = AuthenticatorTexts::get(v.language()).added;
    Ok(v.done(&flow.restart_url(), text))
}

async fn confirm_setup(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let was_compromised =
        pending.kind == EnrolmentKind::Setup(SetupGoal::Password) && !pending.existing.is_empty();
    // After a routine password reset or a recovery, the person still has their codes.
    let lacks_codes = was_compromised
        || matches!(
            pending.kind,
            EnrolmentKind::Setup(SetupGoal::Both | SetupGoal::Channel)
        );
    let with_recovery_codes = lacks_codes && Features::read(v).await.recovery_codes;
    let mut request = ConfirmInitiationRequest {
        initiation_id: pending.id.clone(),
        new_password: pending.password.clone().unwrap_or_default(),
        title: chosen_name(v)?,
        with_recovery_codes,
        kept_authenticator_ids: kept_ids(&pending.existing),
        authenticators_confirmed: was_compromised,
        ..Default::default()
    };
    if pending.creates_passkey() {
        request.new_passkey = Some(passkey::attestation(v)?);
    } else if passkey::is_submitted(v) {
        request.passkey = Some(passkey::assertion(v)?);
    } else {
        request.code = v.required("code")?;
    }
    let codes = v.call(request).await?.new_recovery_codes;
    let method = if passkey::is_submitted(v) {
        LastMethod::Passkey
    } else {
        LastMethod::Code
    };
    method.remember(v);
    // A smartcard login of the same person no longer needs the reminder.
    let same_person = |cookie: &&LoginCookie| cookie.has_name(&pending.user_id);
    if let Some(cookie) = v.login_cookie().filter(same_person) {
        v.set_login_cookie(&LoginCookie {
            needs_setup: false,
            ..cookie.clone()
        })?;
    }
    let notice = closing_notice(v, pending);
    if codes.is_empty() {
        flow.finish(v);
        return Ok(v.done(&url_after_setup(v, &flow.restart_url()).await, &notice));
    }
    let codes = NewCodes {
        codes,
        user_id: pending.user_id.clone(),
        after_setup: true,
        notice,
    };
    flow.advance(v, FlowStage::ShowCodes(codes))
}

/// Returns the text for the login page that follows a set-up or a recovery.
fn closing_notice(v: &Visit, pending: &PendingEnrolment) -> String {
    let t = UserTexts::get(v.language());
    let p = AuthenticatorTexts::get(v.language());
    if let EnrolmentKind::Recovery { codes_left } = pending.kind {
        let text = match pending.authenticator {
            Some(_) => p.recovered_app,
            None => p.recovered,
        };
        return format!("{text} {} {codes_left}", p.codes_left);
    }
    let text = match pending.by_mail {
        _ if passkey::is_submitted(v) => p.setup_done,
        true => t.setup_done_mail,
        false => t.setup_done_app,
    };
    text.to_owned()
}
