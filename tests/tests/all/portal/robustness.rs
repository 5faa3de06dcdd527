//! Tests the portal with double clicks, tabs, the back button, forged forms and several instances.

use tests::cast::{OTP, WONG};
use tests::cluster::until;

use super::{Instance, Site};

async fn site_with_wong() -> Site {
    let site = Box::pin(Site::start()).await;
    site.cluster.sets_up_app(&WONG).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn submitting_the_login_form_twice_creates_one_login_and_does_not_revoke_it() {
    let site = site_with_wong().await;
    let other_instance = Instance::start(&site.cluster).await;
    let browser = site.browser();
    let form = site.begin_login(&browser, &WONG, OTP).await;
    let code = site.code(&WONG).await;
    other_instance.follow_clock(&site.cluster).await;
    let fields = [("step", "login"), ("code", code.as_str())];

    // Every click carries the cookies from before the first response.
    let (first, late) = (
        browser.snapshot(),
        browser.snapshot().via(other_instance.address),
    );
    let (one, two) = tokio::join!(first.submit(&form, &fields), browser.submit(&form, &fields));
    one.assert_has("This login");
    two.assert_has("This login");

    // Another instance has no copy of the response, but must not revoke the token.
    late.submit(&form, &fields)
        .await
        .assert_has("There is a problem");
    let logins = browser.get("/account/logins").await;
    assert_eq!(logins.body.matches("scope=\"row\"").count(), 1);
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_started_in_two_browser_tabs_do_not_interfere_with_each_other() {
    let site = site_with_wong().await;
    let browser = site.browser();
    let first_tab = site.begin_login(&browser, &WONG, OTP).await;
    let second_tab = site.begin_login(&browser, &WONG, OTP).await;
    assert_ne!(first_tab.url, second_tab.url);
    assert_eq!(
        site.finish_login(&browser, &first_tab, &WONG).await.url,
        "/account"
    );

    assert!(browser.has_cookie("method"));

    let back = browser.get(&first_tab.url).await;
    assert_eq!(back.url, "/account");
    assert!(!back.body.contains("id=\"notice\""));

    let stale = browser.get("/account/logins").await;
    let form = site.begin_login(&browser, &WONG, OTP).await;
    site.finish_login(&browser, &form, &WONG).await;
    let refused = browser.submit(&stale, &[("end", "all")]).await;
    refused.assert_has("logged in again in another tab");
    refused.assert_has("Log out");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_login_leads_back_to_the_password_form() {
    let site = site_with_wong().await;
    let browser = site.browser();
    let form = site.begin_login(&browser, &WONG, OTP).await;
    site.cluster.at("2023-06-10 18:30").await;
    let page = site.finish_login(&browser, &form, &WONG).await;
    assert!(page.url.starts_with("/login?"), "{page:#?}");
    page.assert_has("This login took too long");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_started_on_one_portal_instance_can_be_completed_on_another() {
    let mut site = site_with_wong().await;
    let browser = site.browser();
    let form = site.begin_login(&browser, &WONG, OTP).await;
    site.portal = Instance::start(&site.cluster).await;
    site.finish_login(&browser.via(site.portal.address), &form, &WONG)
        .await;
    site.portal = Instance::start(&site.cluster).await;
    browser
        .via(site.portal.address)
        .get("/account")
        .await
        .assert_has("This login");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_site_forms_and_card_login_links_from_another_browser_have_no_effect() {
    let site = site_with_wong().await;
    let browser = site.logged_in(&WONG).await;
    let own = browser.get("/account").await;
    assert!(
        own.header("content-security-policy")
            .starts_with("default-src 'none'")
    );
    assert_eq!(own.header("cache-control"), "no-store");
    let stranger = site.browser();
    let foreign = site.begin_login(&stranger, &WONG, OTP).await;
    for (headers, form) in [
        ("", String::new()),
        ("", foreign.form(&[])),
        ("origin: https://other.example\r\n", own.form(&[])),
        ("sec-fetch-site: same-site\r\n", own.form(&[])),
    ] {
        assert_eq!(
            browser.send("/logout", headers, Some(&form)).await.status,
            403
        );
    }
    browser.get("/account").await.assert_has("This login");

    let state = foreign.url.rsplit('/').next().unwrap();
    let link = format!("/card/return?proof=x&state={state}");
    assert_eq!(site.browser().get(&link).await.url, "/");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_and_an_unknown_user_get_the_same_message() {
    let site = site_with_wong().await;
    for user_id in [WONG.id, "NOBODY"] {
        let browser = site.browser();
        let form = browser.get("/login?option=ccms-otp-online").await;
        site.portal.follow_clock(&site.cluster).await;
        let form = browser
            .submit(
                &form,
                &[("user_id", user_id), ("password", "not the password")],
            )
            .await;
        form.assert_has("Enter your code");
        for page in ["setup", "recover"] {
            form.assert_has(&format!(
                "/{page}?option=ccms-otp-online&#38;user={user_id}\""
            ));
        }
        let page = site.finish_login(&browser, &form, &WONG).await;
        let errors = page
            .body
            .matches("The user ID, password or code is not correct");
        assert_eq!(errors.count(), 1, "{page:#?}");
        assert!(!browser.has_cookie("method"));
        page.assert_has(&format!("name=\"user_id\" value=\"{user_id}\""));
        page.assert_has("name=\"password\"");
    }
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_landing_page_shows_an_interruption_while_the_primary_is_down() {
    let mut site = Box::pin(Site::start()).await;
    let browser = site.browser();
    browser.get("/").await.assert_has("tag good");
    site.cluster.stop_together(&[1, 2, 3]).await;
    let page = until("the page shows the interruption", async || {
        Some(browser.get("/").await).filter(|page| page.body.contains("is interrupted"))
    })
    .await;
    for claim in ["tag good", "It opens at"] {
        assert!(!page.body.contains(claim), "{}", page.body);
    }
    site.end().await;
}
