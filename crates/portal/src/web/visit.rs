//! One request as a handler sees it: language, cookies, form, login and calls to the cluster.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use askama::Template;
use axum::extract::FromRequestParts;
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use axum::response::{Html, IntoResponse, Redirect, Response};
use jiff::tz::TimeZone;
use proto::ErrorReason;
use proto::Rpc;
use proto::auth::v1::Institution;
use proto::line::v1::CarryForward;
use proto::token::v1::{Denial, Introspection};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::calls::CallContext;
use super::cookies::{CookieJar, select_language, unix_seconds};
use super::failure::{Failure, Reply};
use super::fields;
use super::form::{Fields, FormToken, UnsentForm};
use super::format;
use super::layout::{HeaderUser, Layout, Notice, Tone, Width, console_sections};
use super::session::{Area, LOGIN_SCOPE, Login, LoginCookie};
use super::site::Site;
use crate::cluster::{Deadline, ServiceInfo};
use crate::config::Config;
use crate::i18n::{CommonTexts, Language, translation};
use crate::keys::random_id;

const BROWSER_COOKIE: &str = "browser";
const FLASH_COOKIE: &str = "flash";
const FLASH_SECONDS: i64 = 60;
const USER_AGENT_CHARS_MAX: usize = 512;

/// What a redirect passes to the next page.
#[derive(Serialize, Deserialize)]
struct Flash {
    notice: Notice,
    kept: Fields,
}

/// The context of one request. Handlers take it as an extractor.
#[derive(Clone)]
pub struct Visit(Arc<Context>);

struct Context {
    site: Arc<Site>,
    /// `None` if the cluster has never responded.
    info: Option<ServiceInfo>,
    area: Area,
    language: Language,
    zone: TimeZone,
    calls: CallContext,
    /// `None` if the request carries a form or a card's proof.
    page_deadline: Option<Deadline>,
    /// The path and query, safe to redirect to.
    page: String,
    query: Fields,
    form: Fields,
    jar: CookieJar,
    browser: String,
    cookie: Option<LoginCookie>,
    flash: Option<Flash>,
    /// The token that came with the form, if it is this browser's.
    submitted: Option<FormToken>,
    /// The token for the forms of the response.
    issued: OnceLock<String>,
    /// Whether the login lives on a branch. Set once the cluster has confirmed the login.
    on_branch: OnceLock<bool>,
    /// `Login::is_staff`, which is set at the same time.
    is_staff: OnceLock<bool>,
    user_agent: String,
    /// Whether `flash` holds the input of an `UnsentForm`.
    is_restored: bool,
}

impl Visit {
    pub(super) fn new(
        site: Arc<Site>,
        info: Option<ServiceInfo>,
        request: &Parts,
        address: IpAddr,
        body: &[u8],
        page_deadline: Deadline,
    ) -> Option<Self> {
        let keys = &site.config.cookie_keys;
        let jar = CookieJar::from_headers(&request.headers, site.config.cookie_security);
        let query = Fields::parse(request.uri.query().unwrap_or_default().as_bytes());
        let form = Fields::parse(body);
        let area = Area::from_path(request.uri.path());
        let browser = match jar.get(BROWSER_COOKIE).filter(|id| id.len() == 32) {
            Some(id) => id.to_owned(),
            None => random_id()?,
        };
        let submitted = form.get("form");
        let submitted = submitted.and_then(|text| keys.decrypt(FormToken::PURPOSE, text));
        let submitted = submitted.map(|token: FormToken| FormToken {
            page: format::url(
                &token.page,
                &[("next", query.get("next").unwrap_or_default())],
            ),
            ..token
        });
        let is_page = request.method.is_safe() && query.get("proof").is_none();
        let flash = jar.get(FLASH_COOKIE);
        // Browsers read `//host` and `/\host` as another site.
        let page = request.uri.path_and_query().map(|page| page.as_str());
        let page = page.filter(|page| {
            page.starts_with('/') && !page.starts_with("//") && !page.starts_with("/\\")
        });
        let institution = info.as_ref().and_then(|info| info.institution.as_ref());
        let language = select_language(
            &site.config.brand.offered(institution),
            request,
            &query,
            &jar,
        );
        let zone = format::zone(institution.map_or("", |known| known.time_zone.as_str()));
        let user_agent = request
            .headers
            .get(USER_AGENT)
            .and_then(|value| value.to_str().ok());
        let cookie = LoginCookie::read(&jar, keys, area);
        let unsent = jar
            .get(UnsentForm::COOKIE)
            .and_then(|text| keys.decrypt(UnsentForm::COOKIE, text));
        let restored = unsent.filter(|form: &UnsentForm| {
            is_page
                && page == Some(form.page.as_str())
                && cookie
                    .as_ref()
                    .is_some_and(|login| login.account == form.account)
        });
        let restored = restored.map(|form| Flash {
            notice: Notice::new(Tone::Warning, CommonTexts::get(language).form_restored),
            kept: form.kept,
        });
        Some(Self(Arc::new(Context {
            info,
            area,
            language,
            zone,
            calls: CallContext::new(site.room.clone(), request, address, body),
            page_deadline: is_page.then_some(page_deadline),
            page: page.unwrap_or("/").to_owned(),
            cookie,
            is_restored: restored.is_some(),
            flash: flash
                .and_then(|text| keys.decrypt(FLASH_COOKIE, text))
                .or(restored),
            submitted: submitted.filter(|token: &FormToken| token.browser == browser),
            issued: OnceLock::new(),
            on_branch: OnceLock::new(),
            is_staff: OnceLock::new(),
            user_agent: user_agent
                .unwrap_or_default()
                .chars()
                .take(USER_AGENT_CHARS_MAX)
                .collect(),
            query,
            form,
            jar,
            browser,
            site,
        })))
    }

    /// The visitor's language.
    #[must_use]
    pub fn language(&self) -> Language {
        self.0.language
    }

    /// The layout's texts in the visitor's language.
    #[must_use]
    pub fn common(&self) -> &'static CommonTexts {
        CommonTexts::get(self.0.language)
    }

    /// Returns a query parameter; empty if it is absent.
    #[must_use]
    pub fn query(&self, name: &str) -> &str {
        self.0.query.get(name).unwrap_or_default()
    }

    /// Returns a field of the submitted form; empty if it is absent.
    #[must_use]
    pub fn field(&self, name: &str) -> &str {
        self.0.form.get(name).unwrap_or_default()
    }

    /// Returns the value for the hidden field `form`, which every POST form must have.
    #[must_use]
    pub fn form_token(&self) -> &str {
        self.0.issued.get_or_init(|| {
            let context = &self.0;
            if context.jar.get(BROWSER_COOKIE) != Some(&context.browser) {
                context
                    .jar
                    .set(BROWSER_COOKIE, context.browser.clone(), None);
            }
            let login = context.cookie.as_ref().map(LoginCookie::fingerprint);
            let token = FormToken {
                browser: context.browser.clone(),
                login: login.unwrap_or_default(),
                account: context
                    .cookie
                    .as_ref()
                    .map(|one| one.account.clone())
                    .unwrap_or_default(),
                page: self.url_without(&["lang", "next"]),
                issued: unix_seconds(),
            };
            let keys = &self.config().cookie_keys;
            keys.encrypt(FormToken::PURPOSE, &token).unwrap_or_default()
        })
    }

    /// Redirects with 303 See Other.
    #[must_use]
    pub fn redirect(&self, url: &str) -> Response {
        self.redirect_and_notify(url, None)
    }

    /// Redirects, and shows a notice on the next page. After an error its form is refilled.
    #[must_use]
    pub fn redirect_with(&self, url: &str, notice: Notice) -> Response {
        self.redirect_and_notify(url, Some(notice))
    }

    fn redirect_and_notify(&self, url: &str, notice: Option<Notice>) -> Response {
        let Some(notice) = self.with_removal_warning(notice) else {
            return Redirect::to(url).into_response();
        };
        let kept = (notice.tone == Tone::Bad).then(|| self.0.form.kept());
        let kept = kept.unwrap_or_default();
        if let Err(failure) = self.store(FLASH_COOKIE, &Flash { notice, kept }, Some(FLASH_SECONDS))
        {
            failure.log();
        }
        Redirect::to(url).into_response()
    }

    /// Renders `body` inside the layout.
    pub fn page<T: Template>(
        &self,
        title: &str,
        width: Width,
        body: &T,
    ) -> impl Future<Output = Reply> + Send + use<T> {
        let (visit, title, body) = (self.clone(), title.to_owned(), body.render());
        async move {
            let failed = |_| Failure::Internal("a template could not be rendered");
            let html = visit.frame(&title, width, &body.map_err(failed)?).await;
            Ok(Html(html.map_err(failed)?).into_response())
        }
    }

    async fn frame(&self, title: &str, width: Width, body: &str) -> askama::Result<String> {
        let (context, texts) = (&self.0, self.common());
        let (info, home) = (self.info().await, self.landing_url());
        let info = info.as_deref();
        let session = info.and_then(|info| info.session.as_ref());
        let support = info.and_then(|info| info.support.as_ref()?.text.as_ref());
        let confirmed = context.on_branch.get().copied();

        let mut layout = Layout::new(&context.site.assets, context.language, title, body);
        layout.subtitle = context.area.pick(texts.area_users, texts.area_admins);
        layout.home = &home;
        layout.narrow = width == Width::Narrow;
        layout.support = translation(context.language, support);
        layout.notice = self.notice();
        layout.on_branch = confirmed.unwrap_or_else(|| {
            session.is_some_and(|session| {
                session.open && session.carry_forward() == CarryForward::DiscardedAtRollover
            })
        });
        layout.for_drills = self.is_for_drills();
        let url = self.url_without_language();
        let separator = if url.contains('?') { '&' } else { '?' };

        let offered = self.config().brand.offered(self.institution());
        let others = offered.iter().filter(|other| *other != context.language);
        layout.other_languages = others
            .map(|other| (other, format!("{url}{separator}lang={}", other.tag())))
            .collect();
        layout.zone = context.info.is_some().then_some(&context.zone);
        let name = self.institution().and_then(|known| known.name.as_ref());
        if name.is_some() && self.config().brand.has_default_name() {
            layout.brand = translation(context.language, name);
        }
        if let Some(cookie) = context.cookie.as_ref().filter(|_| confirmed.is_some()) {
            if context.is_restored {
                context.jar.remove(UnsentForm::COOKIE);
            }
            layout.user = Some(HeaderUser {
                id: &cookie.user_name,
                name: &cookie.name,
                firm: &cookie.firm,
                base: self.base(),
                form_token: self.form_token(),
            });
            if self.is_dms() {
                let waiting = self.approvable_requests(cookie).await;
                layout.sections =
                    console_sections(texts, &context.page, waiting, self.may_change());
            }
        }
        context.jar.remove(FLASH_COOKIE);
        layout.render()
    }

    pub(crate) fn user_agent(&self) -> &str {
        &self.0.user_agent
    }

    /// Keeps the submitted input until the person opens its form again.
    pub(super) fn keep_unsent_form(&self) {
        if let Some(unsent) = self
            .submitted()
            .and_then(|token| UnsentForm::new(token, &self.0.form))
            && let Err(failure) = self.store(UnsentForm::COOKIE, &unsent, Some(UnsentForm::SECONDS))
        {
            failure.log();
        }
    }

    pub(crate) fn asset_version(&self) -> &str {
        &self.0.site.assets.version
    }

    /// The number of requests that this administrator could approve. `None` for help-desk staff.
    async fn approvable_requests(&self, cookie: &LoginCookie) -> Option<u32> {
        let firm = cookie.account.split('/').nth(1).unwrap_or_default();
        let request = proto::admin::v1::ListChangeRequestsRequest {
            parent: format!("participants/{firm}"),
            count_only: true,
            ..Default::default()
        };
        match self.call_as(&cookie.token, request).await {
            Err(failure) if failure.is(ErrorReason::NotAllowed) => None,
            found => Some(found.map_or(0, |found| found.approvable_count)),
        }
    }

    /// The page's URL without `lang`, which would override a later choice.
    pub(super) fn url_without_language(&self) -> String {
        self.url_without(&["lang"])
    }

    /// The page's path, and its query as it was sent.
    pub(crate) fn path_and_query(&self) -> (&str, &str) {
        self.0.page.split_once('?').unwrap_or((&self.0.page, ""))
    }

    pub(super) fn url_without(&self, parameters: &[&str]) -> String {
        let (path, query) = self.path_and_query();
        let pairs = query.split('&');
        let pairs = pairs.filter(|pair| {
            let name = pair.split('=').next().unwrap_or_default();
            !pair.is_empty() && !parameters.contains(&name)
        });
        match pairs.collect::<Vec<_>>().join("&") {
            query if query.is_empty() => path.to_owned(),
            query => format!("{path}?{query}"),
        }
    }

    /// Where the person goes after logging in: the `next` parameter if it is allowed, or else empty.
    pub(crate) fn destination(&self) -> String {
        let allowed = self.config().allowed_destination(self.query("next"));
        allowed.unwrap_or_default()
    }

    /// The landing page, with the destination.
    pub(crate) fn landing_url(&self) -> String {
        format::url(self.home(), &[("next", &self.destination())])
    }

    /// The page on which the person who is logged in resets a forgotten password.
    pub(crate) fn forgot_url(&self) -> String {
        let user = self.login_cookie().map_or("", |cookie| &cookie.user_name);
        format::url(&format!("{}/forgot", self.base()), &[("user", user)])
    }

    fn deadline(&self) -> Deadline {
        self.0.page_deadline.unwrap_or_else(Deadline::for_write)
    }

    /// Returns the service information, which may be stale while the cluster is unreachable.
    pub(crate) async fn info(&self) -> Option<ServiceInfo> {
        self.config().cluster.info(self.deadline()).await
    }

    /// Makes a call that is safe to repeat, within the page's deadline.
    pub(crate) async fn read<M: Rpc>(&self, message: M) -> Result<M::Response, Failure> {
        Ok(self.config().cluster.read(message, self.deadline()).await?)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.site.config
    }

    /// The institution's settings, if the cluster has reported them.
    pub(crate) fn institution(&self) -> Option<&Institution> {
        self.0.info.as_ref()?.institution.as_ref()
    }

    /// Whether this portal serves only shadow drills, in which people can only log in and out.
    pub(crate) fn is_for_drills(&self) -> bool {
        self.0.info.as_ref().is_some_and(|info| info.for_drills)
    }

    pub(crate) fn zone(&self) -> &TimeZone {
        &self.0.zone
    }

    /// Formats a time in the cluster's time zone.
    pub(crate) fn time(&self, at: Option<prost_types::Timestamp>) -> String {
        format::time(&self.0.zone, at)
    }

    pub(crate) fn area(&self) -> Area {
        self.0.area
    }

    pub(crate) fn base(&self) -> &'static str {
        self.0.area.base()
    }

    pub(crate) fn home(&self) -> &'static str {
        self.0.area.home()
    }

    pub(crate) fn is_dms(&self) -> bool {
        self.0.area == Area::Dms
    }

    pub(crate) fn jar(&self) -> &CookieJar {
        &self.0.jar
    }

    pub(super) fn submitted(&self) -> Option<&FormToken> {
        self.0.submitted.as_ref()
    }

    /// Returns a field that must not be blank.
    pub(crate) fn required(&self, name: &str) -> Result<String, Failure> {
        match self.field(name) {
            value if value.trim().is_empty() => {
                Err(Failure::field(name, fields::missing(self.common(), name)))
            }
            value => Ok(value.to_owned()),
        }
    }

    /// Returns what was typed into a field before an error, or else `default`.
    pub(crate) fn kept<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        let flash = self.0.flash.as_ref();
        flash
            .and_then(|flash| flash.kept.get(name))
            .unwrap_or(default)
    }

    /// Returns the notice that a redirect has passed to this page.
    pub(super) fn notice(&self) -> Option<&Notice> {
        self.0.flash.as_ref().map(|flash| &flash.notice)
    }

    pub(crate) fn is_chosen(&self, name: &str, value: &str, default: &str) -> bool {
        self.kept(name, default) == value
    }

    /// Redirects, and reports success on the next page.
    pub(crate) fn done(&self, url: &str, text: &str) -> Response {
        self.redirect_with(url, Notice::new(Tone::Good, text))
    }

    /// Redirects, and explains on the next page why a submission failed. `text` replaces the
    /// general wording for rejected credentials. A value that the cluster rejected gets its error
    /// beside its field, if the form has that field.
    pub(crate) fn failed(&self, url: &str, failure: &Failure, text: Option<&str>) -> Response {
        failure.log();
        if let Failure::Cluster(error) = failure
            && let Some((field, text)) = fields::rejected(error, self.language())
            && self.0.form.get(field).is_some()
            && let Some(reason) = error.known_reason()
        {
            let failure = failure.clone().beside(reason, field, &text);
            return self.redirect_with(url, failure.notice(self.language(), true));
        }
        let mut notice = failure.notice(self.language(), true);
        if let Some(text) = text.filter(|_| failure.is(ErrorReason::CredentialsRejected)) {
            text.clone_into(&mut notice.text);
        }
        self.redirect_with(url, notice)
    }

    /// Encrypts a value into a cookie.
    pub(crate) fn store(
        &self,
        name: &str,
        value: &impl Serialize,
        lifetime_seconds: Option<i64>,
    ) -> Result<(), Failure> {
        let text = self.config().cookie_keys.encrypt(name, value);
        // Browsers silently drop a cookie of more than 4,096 bytes.
        let text = text.filter(|text| text.len() <= 4000);
        let text = text.ok_or(Failure::Internal("a cookie could not be written"))?;
        self.0.jar.set(name, text, lifetime_seconds);
        Ok(())
    }

    pub(crate) fn load<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        self.config()
            .cookie_keys
            .decrypt(name, self.0.jar.get(name)?)
    }

    /// Returns this area's login cookie without checking it with the cluster.
    pub(crate) fn login_cookie(&self) -> Option<&LoginCookie> {
        self.0.cookie.as_ref()
    }

    pub(crate) fn set_login_cookie(&self, cookie: &LoginCookie) -> Result<(), Failure> {
        self.store(self.0.area.cookie(), cookie, None)
    }

    pub(crate) fn remove_login_cookie(&self) {
        self.0.jar.remove(self.0.area.cookie());
    }

    /// Returns the active login of this area, and counts the request as activity.
    pub(crate) async fn login(&self) -> Result<Login, Failure> {
        let cookie = self.0.cookie.clone().ok_or(Failure::LoginRequired)?;
        // A form that one login was shown must not act for the next.
        if self
            .submitted()
            .is_some_and(|form| form.login != cookie.fingerprint())
        {
            return Err(Failure::Invalid(self.common().login_changed));
        }
        let scope = cookie.scopes.first().ok_or(Failure::LoginRequired)?;
        let mut checked = self.check_scope(scope).await?;
        // An application that refuses the login does not end it.
        if matches!(checked, Err(denial) if denial != Denial::Unspecified) {
            checked = self.check_scope(LOGIN_SCOPE).await?;
        }
        let login = Login::new(cookie, checked.map_err(|_| Failure::LoginRequired)?);
        self.0.on_branch.get_or_init(|| login.on_branch);
        self.0.is_staff.get_or_init(|| login.is_staff);
        Ok(login)
    }

    /// Whether the console's page may offer changes. Call `login` first.
    pub(crate) fn may_change(&self) -> bool {
        self.0.is_staff.get() == Some(&false)
    }

    /// Checks this area's login for a scope, as `Cluster::introspect` does.
    pub(crate) async fn check_scope(
        &self,
        scope: &str,
    ) -> Result<Result<Introspection, Denial>, Failure> {
        let cookie = self.login_cookie().ok_or(Failure::LoginRequired)?;
        let (cluster, portal) = (&self.config().cluster, self.0.area.portal());
        let checked = cluster.introspect(&cookie.token, portal, scope, self.deadline());
        Ok(checked.await?)
    }

    pub(super) fn call_context(&self) -> &CallContext {
        &self.0.calls
    }
}

impl<S: Sync> FromRequestParts<S> for Visit {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let visit = parts.extensions.get().cloned();
        visit.ok_or(Failure::Internal("a route is outside the page middleware"))
    }
}
