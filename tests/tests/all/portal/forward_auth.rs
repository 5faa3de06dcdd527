//! Tests the forward-auth endpoint, which a proxy calls for a protected application.

use std::collections::BTreeSet;

use client::rpc;
use domain::access::approval::Act;
use domain::auth::factor::Method;
use domain::auth::portal::Portal;
use domain::sso::application::Settings;
use proto::account::v1 as account;
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::{Answer, ApplicationSettings, RegisterApplicationRequest};
use tests::calls::send;
use tests::cast::{CCMS_REPORTS, OTP, WONG};

use super::{APPLICATION, Browser, Page, Site};

const CHECK: &str = "/forward-auth/online";

async fn open_production(site: &Site) {
    Box::pin(site.cluster.session_2()).await;
    site.cluster.closed().await;
    site.cluster.rolled_over(Answer::Waive).await;
    site.cluster.serves_at("2023-06-12 10:00").await;
    site.portal.follow_clock(&site.cluster).await;
}

/// Has two operators enable single sign-on for `ccms`, with one role.
async fn register(site: &Site, smartcard_only: bool, require_role: bool) {
    let settings = Settings {
        id: "ccms".parse().unwrap(),
        label: "Clearing".to_owned(),
        portal: Portal::Ccms,
        roles: BTreeSet::from(["viewer".parse().unwrap()]),
        require_role,
        participants: BTreeSet::new(),
        single_sign_on: true,
        method: smartcard_only.then_some(Method::Smartcard),
        phishing_resistant: false,
        max_login_age_s: None,
        client: None,
    };
    let mut wire = ApplicationSettings {
        application: "ccms".to_owned(),
        label: settings.label.clone(),
        portal: account::Portal::Ccms.into(),
        roles: vec!["viewer".to_owned()],
        require_role,
        single_sign_on: true,
        ..Default::default()
    };
    if smartcard_only {
        wire.set_method(account::Method::Smartcard);
    }
    let act = Act::Application(Box::new(settings), false);
    for operator in [1, 2] {
        let approval = site.cluster.signed(operator, &act).await;
        let message = RegisterApplicationRequest {
            request_id: site.cluster.id(),
            settings: Some(wire.clone()),
            reason: "one login for everything".to_owned(),
            approval: Some(approval),
            ..Default::default()
        };
        let call = rpc!(ApplicationServiceClient::register_application);
        send(site.cluster.operators(operator), &message, call)
            .await
            .unwrap();
    }
}

/// Logs in with the option that lacks the protected application's scope.
async fn log_in_for_reports(site: &Site, browser: &Browser) -> Page {
    let form = browser.get(&format!("/login?option={CCMS_REPORTS}")).await;
    let form = browser
        .submit(&form, &[("user_id", WONG.id), ("password", OTP)])
        .await;
    site.finish_login(browser, &form, &WONG).await
}

/// Asserts the check's status, and opens the page that it names.
async fn refusal_page(browser: &Browser, status: u16) -> Page {
    let refused = browser.send(CHECK, "", None).await;
    assert_eq!(
        (refused.status, refused.header("x-tidemark-user")),
        (status, "")
    );
    let location = refused.header("location");
    browser
        .get(location.strip_prefix("http://localhost").unwrap())
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn forward_auth_follows_single_sign_on_and_explains_each_denial() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    Box::pin(open_production(&site)).await;
    let browser = site.browser();
    let account = Box::pin(log_in_for_reports(&site, &browser)).await;
    assert!(!account.body.contains(APPLICATION), "{account:#?}");
    refusal_page(&browser, 401)
        .await
        .assert_has("ccms-otp-online");

    Box::pin(register(&site, false, false)).await;
    let forged = browser.send(CHECK, "x-tidemark-roles: viewer\r\n", None);
    assert_eq!(forged.await.status, 403);
    let allowed = browser.send(CHECK, "", None).await;
    assert_eq!(allowed.status, 200);
    assert_eq!(
        allowed.headers("x-tidemark-roles").collect::<Vec<_>>(),
        [""]
    );
    browser.get("/account").await.assert_has(APPLICATION);

    // A second login ends the first.
    let earlier = browser.snapshot();
    Box::pin(log_in_for_reports(&site, &browser)).await;
    assert_eq!(earlier.send(CHECK, "", None).await.status, 401);
    assert_eq!(browser.send(CHECK, "", None).await.status, 200);

    Box::pin(register(&site, true, false)).await;
    let landing = refusal_page(&browser, 401).await;
    landing.assert_has("log in with another method");
    assert!(
        !landing.body.contains("/login?option=ccms-otp"),
        "{landing:#?}"
    );
    let denied = Box::pin(log_in_for_reports(&site, &site.browser())).await;
    denied.assert_has("the application does not accept this login");

    Box::pin(register(&site, false, true)).await;
    let page = refusal_page(&browser, 403).await;
    assert_eq!(page.status, 403);
    page.assert_has("You need a role in this application");
    assert!(super::refusals::walker::main_action(&page).contains("Log in as somebody else"));
    let account = browser.get("/account").await;
    assert_eq!((account.url.as_str(), account.status), ("/account", 200));
    assert!(!account.body.contains(APPLICATION), "{account:#?}");

    // Once the person has access, reloading the refusal leads to the application.
    Box::pin(register(&site, false, false)).await;
    assert_eq!(browser.get(&page.url).await.header("location"), APPLICATION);
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reverse_proxy_auth_check_admits_production_logins_but_not_test_session_logins() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    let test_login = site.logged_in(&WONG).await;
    let refused = test_login.send(CHECK, "", None).await;
    assert_eq!(
        (refused.status, refused.header("x-tidemark-user")),
        (403, "")
    );

    Box::pin(open_production(&site)).await;

    let deep_link = format!("{APPLICATION}report?day=1");
    for (original, expected) in [
        (deep_link.as_str(), deep_link.as_str()),
        ("https://other.example/", APPLICATION),
    ] {
        let browser = site.browser();
        let refused = browser
            .send(CHECK, &format!("x-original-url: {original}\r\n"), None)
            .await;
        assert_eq!(refused.status, 401);
        let query = refused
            .header("location")
            .strip_prefix("http://localhost/?")
            .unwrap();
        let form = browser
            .get(&format!("/login?option=ccms-otp-online&{query}"))
            .await;
        let form = browser
            .submit(&form, &[("user_id", WONG.id), ("password", OTP)])
            .await;
        let done = site.finish_login(&browser, &form, &WONG).await;
        assert_eq!(done.header("location"), expected);

        let allowed = browser.send(CHECK, "cookie: theme=dark\r\n", None).await;
        assert_eq!(allowed.status, 200);
        assert_eq!(allowed.header("x-tidemark-user"), WONG.id);
        assert_eq!(allowed.header("x-tidemark-participant"), WONG.participant);
        assert_eq!(allowed.header("x-tidemark-cookie"), "theme=dark");
    }
    site.end().await;
}
