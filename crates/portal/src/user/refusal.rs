//! The page that explains why a person cannot enter an application.

use askama::Template;
use axum::extract::Path;
use axum::http::StatusCode;
use proto::oidc::v1::FormPost;
use proto::oidc::v1::refusal::Cause;
use proto::token::v1::Denial;

use crate::i18n::{SsoTexts, UserTexts};
use crate::web::{Failure, Reply, Visit, Width, allow_any_form_target, format};

/// A refusal to show. The page leaves out the empty fields.
#[derive(Default)]
pub(crate) struct Refusal<'a> {
    pub(crate) cause: Cause,
    pub(crate) application: &'a str,
    /// An explanation in English for the application's developer.
    pub(crate) detail: &'a str,
    pub(crate) reference: &'a str,
    pub(crate) return_url: &'a str,
    pub(crate) return_form: Option<&'a FormPost>,
    /// Where to log in as somebody else.
    pub(crate) switch_url: &'a str,
}

#[derive(Template)]
#[template(path = "user/refusal.html")]
struct RefusalPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    s: &'a SsoTexts,
    title: &'a str,
    text: &'a str,
    refusal: &'a Refusal<'a>,
    /// The person who is refused; `None` if everybody is.
    user_id: Option<&'a str>,
}

impl Refusal<'_> {
    pub(crate) async fn show(&self, v: &Visit) -> Reply {
        let s = SsoTexts::get(v.language());
        let (status, title, text) = match self.cause {
            Cause::BadRequest | Cause::Unconfirmed | Cause::Unspecified => {
                (StatusCode::BAD_REQUEST, s.bad_request_title, s.bad_request)
            }
            Cause::Drill => (StatusCode::FORBIDDEN, s.drill_title, s.drill),
            Cause::Participant => (StatusCode::FORBIDDEN, s.no_access_title, s.participant),
            Cause::NoRole => (StatusCode::FORBIDDEN, s.no_access_title, s.no_role),
        };
        let is_personal = matches!(self.cause, Cause::Participant | Cause::NoRole);
        let cookie = v.login_cookie().filter(|_| is_personal);
        let page = RefusalPage {
            v,
            t: UserTexts::get(v.language()),
            s,
            title,
            text,
            refusal: self,
            user_id: cookie.map(|cookie| cookie.user_name.as_str()),
        };
        let mut response = v.page(title, Width::Narrow, &page).await?;
        *response.status_mut() = status;
        if self.return_form.is_some() {
            allow_any_form_target(&mut response);
        }
        Ok(response)
    }
}

/// Explains a 403 of forward authentication. Once the person has access, a reload leads on.
pub(super) async fn show_for_proxy(v: Visit, Path(id): Path<String>) -> Reply {
    let application = v.config().applications.iter().find(|known| known.id == id);
    let application = application.ok_or(Failure::NotFound)?;
    let mut next = v.destination();
    if next.is_empty() {
        next = application.url.to_string();
    }
    let landing = format::url(v.home(), &[("next", &next)]);
    let cause = match v.check_scope(&application.scope).await {
        Ok(Ok(_)) => return Ok(v.redirect(&next)),
        Ok(Err(Denial::Participant)) => Cause::Participant,
        Ok(Err(Denial::NoRole)) => Cause::NoRole,
        Ok(Err(_)) | Err(Failure::LoginRequired) => return Ok(v.redirect(&landing)),
        Err(failure) => return Err(failure),
    };
    let refusal = Refusal {
        cause,
        application: application.name.get(v.language()),
        switch_url: &landing,
        ..Refusal::default()
    };
    refusal.show(&v).await
}
