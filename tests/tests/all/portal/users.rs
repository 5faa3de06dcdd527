//! Tests the portal's user flows: logging in, managing the account and logging out.

use tests::cast::{LEE, OTP, OTP_S2, WONG};

use super::Site;
use super::setup::mail_with;

#[tokio::test(flavor = "multi_thread")]
async fn user_can_log_in_change_the_password_and_log_out() {
    let site = Box::pin(Site::pair()).await;
    let landing = site.browser().get("/").await;
    landing.assert_has("Login with OTP – Online Functions");
    landing.assert_has("Login with OTP – Overnight Report Download");
    landing.assert_has("Registration guide for users");
    site.cluster.sets_up_app(&WONG).await;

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
    let blank = first.submit(&form, &[("why", "lost")]).await;
    blank.assert_error("current_password", "Enter your password");
    blank.assert_error("new_password", "Enter a new password");
    blank.assert_has("value=\"lost\" required checked");
    let mut mistyped = change;
    mistyped[0].1 = "a slip";
    let form = first.submit(&blank, &mistyped).await;
    form.assert_error("current_password", "not your current password");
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
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_mail(&LEE).await;
    let browser = site.browser();
    browser
        .get("/?lang=zh-Hant")
        .await
        .assert_has("<html lang=\"zh-Hant\"");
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
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    let at_primary = site.logged_in(&WONG).await;
    let form = at_primary.get("/account/password").await;
    for warning in ["secondary-banner", "lost-on-branch"] {
        assert!(!form.body.contains(warning), "{form:#?}");
    }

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
    let form = browser.get("/account/password").await;
    form.assert_has("old and new, are revoked after this session");
    let change = [
        ("current_password", OTP),
        ("new_password", OTP_S2),
        ("repeat_password", OTP_S2),
        ("why", "lost"),
    ];
    let account = browser.submit(&form, &change).await;
    account.assert_has("Your password has been changed. The change lasts only for this session");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mailed_code_works_until_the_stated_time_and_both_pages_give_one_end_of_the_login() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_mail(&LEE).await;
    let browser = site.browser();
    let form = site.begin_login(&browser, &LEE, OTP).await;
    form.assert_has("E-mail me a code");
    let code = site.cluster.mailed(&LEE, "login-code").await;
    let mail = mail_with(&site, &code);
    assert!(
        mail.contains("until 18:05 on 10 June 2023 (Hong Kong time)"),
        "{mail}"
    );
    assert!(
        mail.contains("有效至 2023年6月10日 18:05（香港時間）"),
        "{mail}"
    );
    site.cluster.at("2023-06-10 18:04").await;
    site.portal.follow_clock(&site.cluster).await;
    let fields = [("step", "login"), ("code", &code)];
    let account = browser.submit(&form, &fields).await;

    let name = site.cluster.account(&LEE).await.unwrap().title;
    let header = account.between("class=\"person\"", "</a>");
    assert!(
        header.contains(&name) && header.contains("Firm C00001"),
        "{header}"
    );
    let logins = browser.get("/account/logins").await;
    let ends = account.between("Ends by</dt><dd>", "<");
    assert_eq!(ends, "2023-06-10 20:00");
    assert_eq!(logins.between("data-label=\"Ends by\">", "<"), ends);
    let idle = logins.between("data-label=\"Ends if not used\">", "<");
    assert_eq!(idle, "2023-06-10 18:19");
    site.end().await;
}
