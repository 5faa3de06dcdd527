//! Tests the OpenID Connect provider over HTTP, as clients use it.
//!
//! Starting a cluster is slow, so each test runs many cases on one. The cases in `basic` and
//! `logout` are named after the OpenID Foundation's test modules. They are not a certification.

/// Runs every case, even after a failure, and then fails with the names of those that failed.
macro_rules! run_cases {
    ($provider:expr, [$($case:ident),+ $(,)?]) => {{
        let results = [$((
            stringify!($case),
            super::passes(stringify!($case), Box::pin($case($provider))).await,
        )),+];
        let failed: Vec<_> = results.iter().filter(|one| !one.1).map(|one| one.0).collect();
        assert!(failed.is_empty(), "these cases failed: {failed:?}");
    }};
}

mod apis;
mod basic;
mod clients;
mod drills;
mod hours;
mod jwt;
mod logout;
mod machines;
mod mistakes;
mod native;
mod outage;
mod receiver;
mod relying_party;

use std::panic::AssertUnwindSafe;

use domain::access::approval::Act;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use proto::account::v1::Portal;
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::{ApplicationSettings, ClientSettings, RegisterApplicationRequest};
use server::convert::application::read_settings;
use tests::cast::{APP, OTP, WONG};
use tests::cluster::WAIT_TIMEOUT;
use tests::{Cluster, Person};

use self::receiver::LogoutReceiver;
use self::relying_party::{AFTER_LOGOUT, CALLBACK, RelyingParty, Tokens};
use super::browser::{Browser, Page};
use super::{Instance, Site};

/// The portal's `public_url`.
const ISSUER: &str = "http://localhost";

async fn passes(name: &str, case: LocalBoxFuture<'_, ()>) -> bool {
    let result = AssertUnwindSafe(case).catch_unwind().await;
    if result.is_err() {
        eprintln!("the panic above is from the case {name}");
    }
    result.is_ok()
}

/// A cluster in its connectivity test, with a portal and two confidential clients.
struct Provider {
    site: Site,
    receiver: LogoutReceiver,
    /// Like most stock clients, it sends no PKCE challenge.
    app: RelyingParty,
    /// It must use PKCE.
    other: RelyingParty,
    /// `WONG` is logged in here. No case may end this login.
    browser: Browser,
}

impl Provider {
    async fn start() -> Self {
        let site = Box::pin(Site::start()).await;
        Box::pin(site.cluster.sets_up_app(&WONG)).await;
        let receiver = LogoutReceiver::start().await;
        let app = register(&site, "my-app", |_, client| {
            client.waive_pkce = true;
            client.backchannel_logout_uri = receiver.url();
        });
        let app = Box::pin(app).await;
        let other = register(&site, "other", |_, client| {
            client.backchannel_logout_uri = receiver.url();
        });
        let other = Box::pin(other).await;
        let browser = Box::pin(site.logged_in(&WONG)).await;
        Self {
            site,
            receiver,
            app,
            other,
            browser,
        }
    }

    async fn end(self) {
        Box::pin(self.site.end()).await;
    }

    async fn register(
        &self,
        id: &'static str,
        change: impl FnOnce(&mut ApplicationSettings, &mut ClientSettings),
    ) -> RelyingParty {
        Box::pin(register(&self.site, id, change)).await
    }

    /// Runs a code flow at `app` in the browser that is already logged in.
    async fn flow(&self, changes: &[(&str, &str)]) -> Tokens {
        self.app.flow(&self.browser, changes).await
    }

    /// Runs a code flow at `app`, which must show a login page.
    async fn flow_with_login(&self, browser: &Browser, changes: &[(&str, &str)]) -> Tokens {
        let page = self.app.authorize(browser, changes).await;
        let redirect = self.log_in(browser, page, &WONG).await;
        self.app.finish(&redirect).await
    }

    /// A new browser in which `WONG` has logged in to `app`.
    async fn new_login(&self) -> (Browser, Tokens) {
        let browser = self.site.browser();
        let tokens = self.flow_with_login(&browser, &[]).await;
        (browser, tokens)
    }

    async fn log_in(&self, browser: &Browser, page: Page, person: &Person) -> Page {
        let Site { cluster, portal } = &self.site;
        Box::pin(log_in((cluster, portal), browser, page, person)).await
    }

    /// The cluster's time, in seconds since 1970.
    async fn now(&self) -> u64 {
        Box::pin(self.site.cluster.now()).await.0 / 1_000
    }

    async fn skip_seconds(&self, seconds: u64) {
        let Site { cluster, portal } = &self.site;
        let now = Box::pin(cluster.now()).await;
        Box::pin(cluster.until(now.plus(seconds * 1_000))).await;
        Box::pin(portal.follow_clock(cluster)).await;
    }
}

/// Registers a client as two operators. Unless changed, it has a secret and takes part in drills.
async fn register(
    site: &Site,
    id: &'static str,
    change: impl FnOnce(&mut ApplicationSettings, &mut ClientSettings),
) -> RelyingParty {
    let mut settings = ApplicationSettings {
        application: id.to_owned(),
        label: format!("The {id}"),
        portal: Portal::Ccms.into(),
        ..ApplicationSettings::default()
    };
    let mut client = ClientSettings {
        issuer: ISSUER.to_owned(),
        redirect_uris: vec![CALLBACK.to_owned()],
        post_logout_uris: vec![AFTER_LOGOUT.to_owned()],
        allow_drills: true,
        ..ClientSettings::default()
    };
    change(&mut settings, &mut client);
    let uses_pkce = !client.waive_pkce;
    settings.client = Some(client);
    let act = Act::Application(Box::new(read_settings(&settings).unwrap()), false);
    let mut secret = String::new();
    for operator in [1, 2] {
        let message = RegisterApplicationRequest {
            approval: Some(Box::pin(site.cluster.signed(operator, &act)).await),
            request_id: site.cluster.id(),
            settings: Some(settings.clone()),
            reason: "test".to_owned(),
            ..RegisterApplicationRequest::default()
        };
        let mut service = ApplicationServiceClient::new(site.cluster.dial_operator(operator, 1));
        // The first registration waits for an RSA key.
        let call = Box::pin(service.register_application(tests::calls::update(message)));
        let response = tokio::time::timeout(4 * WAIT_TIMEOUT, call).await.unwrap();
        secret = response.unwrap().into_inner().client_secret;
    }
    RelyingParty {
        id,
        secret,
        uses_pkce,
        issuer: ISSUER.to_owned(),
        portal: site.portal.address,
    }
}

/// Goes from the first page of a client's login to the form for the user id and the OTP password.
async fn password_form(browser: &Browser, page: Page) -> Page {
    const LINK: &str = "/login?option=openid%3Aotp";
    if page.url.starts_with(LINK) {
        return page;
    }
    let query = page.between(&format!("href=\"{LINK}"), "\"");
    let query = query.replace("&#38;", "&").replace("&amp;", "&");
    browser.get(&format!("{LINK}{query}")).await
}

/// Logs in from the first page of a client's login, and returns the last response.
async fn log_in(
    (cluster, portal): (&Cluster, &Instance),
    browser: &Browser,
    page: Page,
    person: &Person,
) -> Page {
    Box::pin(portal.follow_clock(cluster)).await;
    let form = password_form(browser, page).await;
    let fields = [("user_id", person.id), ("password", OTP)];
    let form = browser.submit(&form, &fields).await;
    let code = Box::pin(cluster.app_code(person, APP)).await;
    Box::pin(portal.follow_clock(cluster)).await;
    let fields = [("step", "login"), ("code", code.as_str())];
    browser.submit(&form, &fields).await
}

/// Asserts that the portal asks for the person's confirmation, and returns the form's action and body.
#[track_caller]
fn confirmation_form(page: &Page) -> (&str, String) {
    assert_eq!((page.status, page.header("location")), (200, ""));
    assert!(!page.body.contains("code=") && !page.body.contains("name=\"code\""));
    let value = page.between("name=\"confirmation\" value=\"", "\"");
    let action = page.between("<form method=\"post\" action=\"", "\"");
    (action, page.form(&[("confirmation", value)]))
}

async fn confirm(browser: &Browser, page: &Page) -> Page {
    let (action, form) = confirmation_form(page);
    browser.post(action, &form).await
}

/// Asserts which origin may frame the page, if any.
#[track_caller]
fn assert_framed_by(page: &Page, origin: Option<&str>) {
    let mut policy = page.header("content-security-policy").split("; ");
    let ancestors = policy.find_map(|one| one.strip_prefix("frame-ancestors "));
    let expected = origin.map_or(("'none'", "DENY"), |origin| (origin, ""));
    assert_eq!(
        (ancestors.unwrap(), page.header("x-frame-options")),
        expected
    );
}

/// Asserts that the portal shows its own page for a refusal, and does not redirect to the client.
#[track_caller]
fn assert_refusal_page(page: &Page, status: u16, text: &str) {
    assert_eq!((page.status, page.header("location")), (status, ""));
    page.assert_has("id=\"refusal\"");
    page.assert_has(text);
}
