//! The last step of a set-up, a reset or a channel replacement: prove the channel with a code.

use std::fmt::Write as _;

use askama::Template;
use proto::auth::v1::{ConfirmInitiationRequest, ConfirmReplaceChannelRequest};
use qrcode::{Color, QrCode};

use super::account::{new_password, password_rules};
use super::flow::{AuthenticatorKey, EnrolmentKind, Flow, PendingEnrolment, SetupGoal};
use crate::i18n::UserTexts;
use crate::web::{Failure, LoginCookie, Reply, Visit, Width, format};

/// The blank border that scanners need, in modules.
const QUIET_ZONE: usize = 4;

#[derive(Template)]
#[template(path = "user/enrol.html")]
struct EnrolPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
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

fn sets_password(kind: EnrolmentKind) -> bool {
    matches!(
        kind,
        EnrolmentKind::Setup(SetupGoal::Both | SetupGoal::Password)
    )
}

pub(super) async fn show(v: &Visit, flow: &Flow, pending: &PendingEnrolment) -> Reply {
    if pending.kind == EnrolmentKind::Replacement {
        v.login().await?;
    }
    let t = UserTexts::get(v.language());
    let rules = password_rules(v).await;
    let page = EnrolPage {
        v,
        t,
        qr: pending
            .authenticator
            .as_ref()
            .map(QrImage::new)
            .transpose()?,
        user_id: &pending.user_id,
        password_rules: sets_password(pending.kind).then_some(rules.as_str()),
        code_hint: match pending.authenticator {
            Some(_) => t.code_from_app,
            // The existing channel stays, and the cluster does not say which it is.
            None if pending.kind == EnrolmentKind::Setup(SetupGoal::Password) => t.code_hint,
            None => t.code_from_mail,
        },
        restart: &flow.restart,
    };
    v.page(t.finish_title, Width::Narrow, &page).await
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
    let password = sets_password(pending.kind).then(|| new_password(v));
    let request = ConfirmInitiationRequest {
        initiation_id: pending.id.clone(),
        code,
        new_password: password.transpose()?.unwrap_or_default(),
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
    Ok(v.done(v.home(), t.setup_done))
}
