//! The landing page: login options, session hours and help links.

use askama::Template;
use proto::account::v1::Method;
use proto::auth::v1::ListLandingOptionsRequest;

use crate::i18n::UserTexts;
use crate::web::{Reply, Visit, Width, format};

pub(super) struct Link<'a> {
    pub(super) url: String,
    pub(super) label: String,
    pub(super) hint: &'a str,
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
    title: &'a str,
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
    let t = UserTexts::get(language);
    let portal = v.area().portal().into();
    let mut info = v
        .landing_options(ListLandingOptionsRequest { portal })
        .await?;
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
    info.options
        .sort_by_key(|option| option.method() == Method::Smartcard);

    let login_path = format!("{}/login", v.base());
    let options = info.options.iter().map(|option| Link {
        url: format::url(&login_path, &[("option", &option.option), ("next", &next)]),
        label: format!(
            "{} – {}",
            method_title(t, option.method()),
            language.text(option.label.as_ref())
        ),
        hint: match option.method() == Method::Smartcard {
            true => t.with_card_hint,
            false => t.with_otp_hint,
        },
    });
    let links = info.links.iter().map(|link| Link {
        url: link.url.clone(),
        label: language.text(link.text.as_ref()).to_owned(),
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
        title: if v.is_dms() { t.log_in_admin } else { t.log_in },
        setup: format::url(
            &format!("{}/setup", v.base()),
            &[("option", otp_option), ("next", &next)],
        ),
        open: session.is_some_and(|session| session.open),
        interrupted: session.is_some_and(|session| session.interrupted),
        hours: session.map(|session| Hours {
            opens: v.time(session.open_time),
            closes: v.time(session.close_time),
            centre: &session.centre,
        }),
        logged_in: login.as_ref().map(|login| login.user_id()),
        options: options.collect(),
        links: links.collect(),
    };
    v.page(page.title, Width::Wide, &page).await
}

pub(super) fn method_title(t: &UserTexts, method: Method) -> &'static str {
    if method == Method::Smartcard {
        t.with_card
    } else {
        t.with_otp
    }
}
