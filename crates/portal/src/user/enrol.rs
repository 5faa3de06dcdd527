//! The last steps of a set-up, a reset or a channel replacement: choose a password, if one is
//! needed, and prove the channel with a code.

use std::fmt::Write as _;

use askama::Template;
use proto::auth::v1::{ConfirmInitiationRequest, ConfirmReplaceChannelRequest};
use qrcode::{Color, QrCode};

use super::account::{new_password, password_rules};
use super::flow::{AuthenticatorKey, EnrolmentKind, Flow, FlowStage, PendingEnrolment};
use super::login::url_after_setup;
use crate::i18n::UserTexts;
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
    let mut eyebrow = t.setup;
    if pending.kind == EnrolmentKind::Replacement {
        v.login().await?;
        eyebrow = t.change_channel;
    }
    let (rules, needs_password) = (password_rules(v).await, pending.needs_password());
    let key = pending.authenticator.as_ref().filter(|_| !needs_password);
    let deadline = pending.deadline.map(|seconds| {
        let at = prost_types::Timestamp { seconds, nanos: 0 };
        format::time_as("%H:%M", v.zone(), Some(at))
    });
    let page = EnrolPage {
        v,
        t,
        eyebrow,
        title: match key {
            _ if needs_password => t.choose_password,
            Some(_) => t.connect_app,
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
    let pending = PendingEnrolment {
        password: Some(password),
        ..pending.clone()
    };
    flow.advance(v, FlowStage::Enrol(pending))
}

pub(super) async fn confirm(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    let t = UserTexts::get(v.language());
    let code = v.required("code")?;
    if pending.kind == EnrolmentKind::Replacement {
        let request = ConfirmReplaceChannelRequest {
            replacement_id: pending.id.clone(),
            code,
            ..Default::default()
        };
        v.call_as(&v.login().await?.token, request).await?;
        flow.finish(v);
        return Ok(v.done(&format!("{}/account", v.base()), t.channel_changed));
    }
    let request = ConfirmInitiationRequest {
        initiation_id: pending.id.clone(),
        code,
        new_password: pending.password.clone().unwrap_or_default(),
        ..Default::default()
    };
    v.call(request).await?;
    flow.finish(v);
    // A smartcard login of the same person no longer needs the reminder.
    let same_person =
        |cookie: &&LoginCookie| format::last_segment(&cookie.account) == pending.user_id;
    if let Some(cookie) = v.login_cookie().filter(same_person) {
        v.set_login_cookie(&LoginCookie {
            needs_setup: false,
            ..cookie.clone()
        })?;
    }
    let text = match pending.by_mail {
        true => t.setup_done_mail,
        false => t.setup_done_app,
    };
    Ok(v.done(&url_after_setup(v, &flow.restart_url()).await, text))
}
