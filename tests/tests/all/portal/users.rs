//! Tests the portal's user flows: setting up 2FA, logging in, managing the account and logging out.

use tests::cast::{APP, CARD, LEE, OTP, OTP_S2, WONG};

use super::Site;

#[tokio::test(flavor = "multi_thread")]
async fn user_can_set_up_an_authenticator_log_in_change_the_password_and_log_out() {
    let site = Box::pin(Site::start()).await;
    let browser = site.browser();
    let landing = browser.get("/").await;
    landing.assert_has("Login with OTP");
    landing.assert_has("Registration guide for users");

    let form = browser.get("/setup").await;
    let form = browser
        .submit(&form, &[("user_id", WONG.id), ("goal", "both")])
        .await;
    let mailed = site.cluster.mailed(&WONG, "activation-code").await;
    let proof = [
        ("step", "activation"),
        ("activation_code", &mailed),
        ("proof", "card_password"),
        ("card_password", CARD),
        ("channel", "app"),
    ];
    let form = browser.submit(&form, &proof).await;
    let key = form.between("id=\"key\">", "<").replace(' ', "");
    site.cluster.authenticators().enrol_app(&WONG, APP, &key);
    let code = site.code(&WONG).await;
    let finish = |repeated| {
        [
            ("step", "enrol"),
            ("code", code.as_str()),
            ("new_password", OTP),
            ("repeat_password", repeated),
        ]
    };
    let form = browser.submit(&form, &finish("a slip")).await;
    form.assert_has("not the same");
    form.assert_has("class=\"qr\"");
    browser
        .submit(&form, &finish(OTP))
        .await
        .assert_has("Set-up is complete");

    let (first, second) = (site.logged_in(&WONG).await, site.logged_in(&WONG).await);
    first
        .get("/account")
        .await
        .assert_has("Function not available");
    first
        .get("/account/logins")
        .await
        .assert_has("name=\"end\"");
    let form = first.get("/account/password").await;
    let change = [
        ("current_password", OTP),
        ("new_password", OTP_S2),
        ("repeat_password", OTP_S2),
        ("why", "routine"),
    ];
    let account = first.submit(&form, &change).await;
    account.assert_has("Your password has been changed");
    second
        .get("/account")
        .await
        .assert_has("Your login has ended");

    let before_logout = first.snapshot();
    first
        .post("/logout", &account.form(&[]))
        .await
        .assert_has("You have logged out");
    before_logout
        .get("/account")
        .await
        .assert_has("Your login has ended");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn emailed_code_pasted_with_stray_spaces_logs_in_on_the_chinese_pages() {
    let site = Box::pin(Site::start()).await;
    site.cluster.sets_up_mail(&LEE).await;
    let browser = site.browser();
    browser
        .get("/?lang=zh-Hant")
        .await
        .assert_has("<html lang=\"zh-Hant\">");
    let form = site.begin_login(&browser, &LEE, OTP).await;
    assert_eq!(
        form.body.matches("autocomplete=\"one-time-code\"").count(),
        1
    );
    let code = site.cluster.mailed(&LEE, "login-code").await;
    let pasted = format!(" {} {}\u{200b}", &code[..3], &code[3..]);
    let account = browser
        .submit(&form, &[("step", "login"), ("code", &pasted)])
        .await;
    account.assert_has("功能未能使用");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn portal_warns_during_a_drill_that_changes_will_be_discarded() {
    let site = Box::pin(Site::start()).await;
    site.cluster.sets_up_app(&WONG).await;
    let at_primary = site.logged_in(&WONG).await;
    assert!(
        !at_primary
            .get("/account")
            .await
            .body
            .contains("secondary-banner")
    );

    site.cluster.shut_at("2023-06-10 20:01").await;
    let closed = at_primary.get("/account").await;
    closed.assert_has("The service is closed");
    closed.assert_has("2023-06-10 22:00");

    Box::pin(site.cluster.session_2()).await;
    let browser = site.logged_in(&WONG).await;
    for url in ["/", "/account", "/account/password"] {
        browser
            .get(url)
            .await
            .assert_has("will not be carried forward");
    }
    site.end().await;
}
