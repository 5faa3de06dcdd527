//! Tests the portal with double clicks, tabs, the back button, forged forms and several instances.

use tests::cast::{OTP, WONG};

use super::{Instance, Site};

async fn site_with_wong() -> Site {
    let site = Box::pin(Site::start()).await;
    site.cluster.sets_up_app(&WONG).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn a_double_click_logs_in_once_and_revokes_nothing() {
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
async fn tabs_have_independent_logins_and_the_back_button_shows_no_error() {
    let site = site_with_wong().await;
    let browser = site.browser();
    let first_tab = site.begin_login(&browser, &WONG, OTP).await;
    let second_tab = site.begin_login(&browser, &WONG, OTP).await;
    assert_ne!(first_tab.url, second_tab.url);
    assert_eq!(
        site.finish_login(&browser, &first_tab, &WONG).await.url,
        "/account"
    );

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
    page.assert_has("Please start again");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_moves_between_instances_and_survives_a_restart() {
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
async fn forged_forms_and_forwarded_card_links_change_nothing() {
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
        form.assert_has("Enter your one-time password");
        let page = site.finish_login(&browser, &form, &WONG).await;
        page.assert_has("The user ID, password or one-time password is not correct");
        assert_eq!(page.url, form.url);
    }
    site.end().await;
}
