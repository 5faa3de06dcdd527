//! Tests that the pages state the policy's password rules, and lead on when one refuses a password.

use domain::access::policy::Policy;
use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use tests::cast::{CARD, CHEUNG, OTP, OTP_S2, SIT, WONG};
use tests::cluster::until;

use super::{Browser, Page, Site};

const LONG: &str = "harbour lights at dusk and dawn";

async fn tighten(site: &Site) {
    let policy = Policy {
        password_min_length: Some(24),
        password_history: 4,
        password_first_wait_ms: Some(30 * 60_000),
        self_service_reset: true,
        ..site.cluster.policy().await
    };
    site.cluster.apply_policy(&policy).await;
    until("the login page states the wait", async || {
        let page = site.browser().get("/login?option=ccms-otp-online").await;
        let rule = "After 10 wrong passwords, you must wait 30 minutes.";
        page.body.contains(rule).then_some(())
    })
    .await;
}

async fn choose(browser: &Browser, form: &Page, new: &str) -> Page {
    let fields = [
        ("step", "password"),
        ("new_password", new),
        ("repeat_password", new),
    ];
    browser.submit(form, &fields).await
}

#[track_caller]
fn assert_states_the_rules(page: &Page) {
    let hint = page.between("id=\"new_password-hint\">", "<");
    assert!(
        hint.starts_with("24 to 256 characters") && hint.contains("your last 4 passwords"),
        "{hint}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn every_page_for_a_new_password_states_and_enforces_the_policy_s15_s17() {
    let site = Box::pin(Site::pair()).await;
    let (cluster, browser) = (&site.cluster, site.browser());
    cluster.sets_up_app(&WONG).await;
    let admins = [
        &cluster.with_card(&CHEUNG).await,
        &cluster.with_card(&SIT).await,
    ];
    let reset = Act::ResetPassword(Plain {});
    cluster.apply_change(admins, &WONG.resource(), reset).await;

    // The rule is tightened between the set-up's last two pages.
    site.portal.follow_clock(cluster).await;
    let mut page = browser.get("/setup").await;
    page = browser.submit(&page, &[("user_id", WONG.id)]).await;
    let mailed = cluster.mailed(&WONG, "activation-code").await;
    page = browser
        .submit(
            &page,
            &[("step", "activation"), ("activation_code", &mailed)],
        )
        .await;
    page = browser
        .submit(&page, &[("step", "proof"), ("card_password", CARD)])
        .await;
    page = choose(&browser, &page, OTP_S2).await;
    Box::pin(tighten(&site)).await;
    let code = site.code(&WONG).await;
    let last = [("step", "enrol"), ("code", &code)];
    page = browser.submit(&page, &last).await;
    page.assert_has("at least 24 characters");
    assert_states_the_rules(&page);
    page = choose(&browser, &page, LONG).await;
    browser
        .submit(&page, &last)
        .await
        .assert_has("Set-up is complete");

    page = browser.get("/forgot").await;
    page = browser.submit(&page, &[("user_id", WONG.id)]).await;
    let mailed = cluster.mailed(&WONG, "activation-code").await;
    let code = site.code(&WONG).await;
    let proof = [
        ("step", "prove"),
        ("activation_code", &mailed),
        ("code", &code),
    ];
    page = browser.submit(&page, &proof).await;
    assert_states_the_rules(&page);
    page = choose(&browser, &page, OTP).await;
    page.assert_error("new_password", "at least 24 characters");
    page = choose(&browser, &page, LONG).await;
    page.assert_error("new_password", "used recently");
    let new = "ferries cross the harbour all night";
    choose(&browser, &page, new)
        .await
        .assert_has("has been reset");

    page = site.begin_login(&browser, &WONG, new).await;
    site.finish_login(&browser, &page, &WONG).await;
    assert_states_the_rules(&browser.get("/account/password").await);
    let chinese = browser.get("/account/password?lang=zh-Hant").await;
    chinese.assert_has("最近使用的 4 個密碼");
    site.end().await;
}
