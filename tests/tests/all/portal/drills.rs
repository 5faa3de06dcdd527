//! Tests the portal as a drill's front end, and while codes are paused.

use client::Pool;
use proto::operator::v1::Loss;
use tests::Cluster;
use tests::cast::{OTP, WONG};
use tests::cluster::until;
use tests::shadow::CANARY;

use super::{Instance, Site};
use crate::sessions::shadow::pause::promote_west;

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_portal_finds_the_secondary_and_only_logs_in_and_out() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let callers = Box::pin(cluster.prepare_shadow(&[WONG.participant])).await;
    // The pools start at the primary's nodes.
    let (front, back) = (callers.front.clone(), callers.back.clone());
    let nodes = portal::Cluster::new(&Pool::new(front), &Pool::new(back));
    let portal = Instance::start_with(&cluster, nodes).await;
    let site = Site { cluster, portal };
    let landing = site.browser().get("/").await;
    landing.assert_has("id=\"closed\"");
    landing.assert_has("only for drills, and none is running");
    assert!(!landing.body.contains("/setup"), "{landing:#?}");

    site.cluster.open_shadow(&callers, "shadow-1", true).await;
    Box::pin(site.cluster.set_up_shadow_canary(&callers)).await;
    let canary = site.logged_in(&CANARY).await;
    canary.get("/account").await.assert_has(CANARY.id);

    let browser = site.logged_in(&WONG).await;
    let form = browser.get("/setup").await;
    let fields = [("user_id", WONG.id)];
    let refused = browser.submit(&form, &fields).await;
    refused.assert_has("you can only log in and out");
    let account = browser.get("/account").await;
    account.assert_has("Function not available");
    account.assert_has("This is a drill. You can only log in and out here");
    assert!(!account.body.contains("/account/password"), "{account:#?}");
    browser.get("/").await.assert_has("Closes at the latest");
    let left = browser.post("/logout", &account.form(&[])).await;
    left.assert_has("You have logged out");

    site.cluster.close_shadow(&callers, "shadow-1").await;
    until("the banner is gone", async || {
        let landing = browser.get("/").await;
        (!landing.body.contains("secondary-banner")).then_some(())
    })
    .await;
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_code_page_gives_the_wait_in_both_languages_and_then_accepts_the_next_code() {
    let mut site = Box::pin(Site::start()).await;
    site.cluster.sets_up_app(&WONG).await;
    Box::pin(promote_west(&mut site.cluster, Loss::Unknown)).await;
    let browser = site.browser();
    let mut form = site.begin_login(&browser, &WONG, OTP).await;
    for (language, before, after) in [("zh-Hant", "請等候 ", " 秒"), ("en", "Wait ", " seconds")]
    {
        form = browser.get(&format!("{}?lang={language}", form.url)).await;
        let fields = [("step", "login"), ("code", "000000")];
        form = browser.submit(&form, &fields).await;
        let seconds: u64 = form.between(before, after).parse().unwrap();
        assert!((1..=37).contains(&seconds), "{form:#?}");
        assert!(!form.body.contains("role=\"alert\""), "{form:#?}");
    }
    let cluster = &site.cluster;
    cluster.until(cluster.now().await.plus(37_000)).await;
    let account = site.finish_login(&browser, &form, &WONG).await;
    account.assert_has("Log out");
    site.end().await;
}
