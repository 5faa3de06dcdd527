//! The landing page: login options, session hours and help links.

use askama::Template;
use proto::account::v1::Method;
use proto::auth::v1::{LandingOption, ListLandingOptionsRequest};
use proto::token::v1::Denial;
use texts::{CHINESE, ENGLISH};

use super::authenticators::Features;
use super::authenticators::passkey::Requirement;
use super::client_request::ClientRequest;
use crate::i18n::{AuthenticatorTexts, SsoTexts, UserTexts, translation};
use crate::web::{Reply, Visit, Width, format};

/// Marks an institution as the circular's. Others may share its options for administrators.
const CIRCULARS_SCOPE: &str = "overnight-report-download";

struct Link<'a> {
    url: String,
    label: String,
    hint: &'a str,
}

struct Hours<'a> {
    opens: String,
    closes: String,
    centre: &'a str,
}

#[derive(Template)]
#[template(path = "user/landing.html")]
struct LandingPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    s: &'a SsoTexts,
    p: &'a AuthenticatorTexts,
    requirement: Option<Requirement>,
    title: &'a str,
    /// The name of the client that the login is for; empty if there is none.
    application: &'a str,
    /// Why the application does not accept the present login; empty if that is not known.
    demand: &'a str,
    /// Leads to the client after a login in another tab; empty if there is no client.
    resume: &'a str,
    setup: String,
    open: bool,
    /// A session is due and nobody serves it, so its hours would mislead.
    interrupted: bool,
    hours: Option<Hours<'a>>,
    logged_in: Option<&'a str>,
    options: Vec<Link<'a>>,
    links: Vec<Link<'a>>,
}

pub(super) async fn show(v: Visit) -> Reply {
    let (language, config) = (v.language(), v.config());
    let (t, s) = (UserTexts::get(language), SsoTexts::get(language));
    let client = ClientRequest::from_destination(&v);
    let mut info = match &client {
        Some(client) => client.landing_options(&v).await?,
        None => {
            let request = ListLandingOptionsRequest {
                portal: v.area().portal().into(),
                for_client: false,
            };
            v.read(request).await?
        }
    };
    let login = v.login().await.ok();

    // A person on the way to an application is offered only the options that reach it.
    let next = v.destination();
    let applications = config.applications.iter();
    let target = applications
        .filter(|known| next.starts_with(known.url.as_str()))
        .max_by_key(|known| known.url.as_str().len());
    if let Some(target) = target {
        info.options
            .retain(|option| option.scopes.contains(&target.scope));
    }
    let mut demand = match &client {
        Some(client) if client.has_refused_login(&v) => s.log_in_again,
        Some(_) | None => "",
    };
    let mut needs = "";
    if let (Some(target), Some(login)) = (target, &login) {
        match v.check_scope(&target.scope).await {
            Ok(Err(Denial::Method)) => {
                info.options
                    .retain(|option| (option.method() == Method::Smartcard) != login.by_card);
                demand = s.other_method;
            }
            Ok(Err(Denial::Phishable)) => (demand, needs) = (s.other_method, "passkey"),
            Ok(Err(Denial::LoginTooOld)) => demand = s.log_in_again,
            Ok(_) | Err(_) => {}
        }
    }
    let (can, p) = (Features::read(&v).await, AuthenticatorTexts::get(language));
    let application = client.as_ref().map_or("", |client| client.label.as_str());
    let user = client
        .as_ref()
        .map_or("", |client| client.login_hint.as_str());
    let is_for_client = client.is_some();
    info.options
        .sort_by_key(|option| option.method() == Method::Smartcard);

    let login_path = format!("{}/login", v.base());
    let options = info.options.iter().map(|option| Link {
        url: format::url(
            &login_path,
            &[
                ("option", &option.option),
                ("user", user),
                ("needs", needs),
                ("next", &next),
            ],
        ),
        label: match is_for_client && !v.is_dms() {
            true => method_title(t, option.method()).to_owned(),
            false => format!(
                "{} – {}",
                option_title(&v, option),
                translation(language, option.label.as_ref())
            ),
        },
        hint: match option.method() == Method::Smartcard {
            true => t.with_card_hint,
            false if can.passkeys => p.option_hint,
            false => t.with_otp_hint,
        },
    });
    let links = info.links.iter().map(|link| Link {
        url: link.url.clone(),
        label: translation(language, link.text.as_ref()).to_owned(),
        hint: "",
    });
    // Set-up ends at the login page, which must be one that reaches the application.
    let mut otp_options = info.options.iter();
    let otp_option = otp_options.find(|option| target.is_some() && option.method() == Method::Otp);
    let otp_option = otp_option.map_or("", |option| option.option.as_str());
    let session = info.session.as_ref();
    let page = LandingPage {
        v: &v,
        t,
        s,
        p,
        requirement: Requirement::for_login(&v, can, !needs.is_empty()),
        application,
        demand,
        resume: if is_for_client { &next } else { "" },
        title: if v.is_dms() { t.log_in_admin } else { t.log_in },
        setup: format::url(
            &format!("{}/setup", v.base()),
            &[("option", otp_option), ("user", user), ("next", &next)],
        ),
        open: session.is_some_and(|session| session.open),
        interrupted: session.is_some_and(|session| session.interrupted),
        hours: session.map(|session| Hours {
            opens: v.time(session.open_time),
            closes: v.time(session.close_time),
            centre: &session.centre,
        }),
        logged_in: login.as_ref().map(|login| login.known_name.as_str()),
        options: options.collect(),
        links: links.collect(),
    };
    v.page(page.title, Width::Wide, &page).await
}

/// Redirects to the first page of a login for a client. A single option needs no landing page.
pub(crate) async fn begin_for_client(v: &Visit, client: &ClientRequest) -> Reply {
    let (info, next) = (client.landing_options(v).await?, client.url(v)?);
    let is_open = info.session.is_some_and(|session| session.open);
    let page = match info.options.as_slice() {
        [only] if is_open => format::url(
            &format!("{}/login", client.area().base()),
            &[("option", &only.option), ("user", &client.login_hint)],
        ),
        _ => client.area().home().to_owned(),
    };
    Ok(v.redirect(&format::url(&page, &[("next", &next)])))
}

pub(super) fn method_title(t: &UserTexts, method: Method) -> &'static str {
    if method == Method::Smartcard {
        t.with_card
    } else {
        t.with_otp
    }
}

/// The circular prescribes the labels of its own options, in its two languages (R20 to R24).
fn option_title(v: &Visit, option: &LandingOption) -> &'static str {
    let t = UserTexts::get(v.language());
    let mut scopes = v.institution().into_iter().flat_map(|known| &known.scopes);
    let is_circulars = scopes.any(|one| one.scope == CIRCULARS_SCOPE)
        && (option.option.starts_with("ccms-") || option.option.starts_with("dms-"))
        && matches!(v.language().tag(), ENGLISH | CHINESE);
    match (is_circulars, option.method()) {
        (true, Method::Smartcard) => t.circular_card,
        (true, Method::Otp) => t.circular_otp,
        (_, method) => method_title(t, method),
    }
}
