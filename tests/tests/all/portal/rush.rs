//! Tests that the portal waits for the nodes' password hashing on people's behalf.

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tests::cast::{OTP, WONG};
use tests::cluster::until;

use super::browser::{Browser, Page};
use super::{Instance, Site};

/// More than the portal runs at once.
const PEOPLE: usize = 80;

fn is_waiting(page: &Page) -> bool {
    page.body.contains("id=\"waiting\"")
}

/// Reloads, as the page's `Refresh` header makes a browser do.
async fn after_waiting(browser: &Browser, page: Page) -> Page {
    if !is_waiting(&page) {
        return page;
    }
    until("the wait ends", async || {
        Some(browser.get(&page.url).await).filter(|page| !is_waiting(page))
    })
    .await
}

async fn login_forms(site: &Site) -> Vec<(Browser, Page)> {
    let mut forms = Vec::new();
    for _ in 0..PEOPLE {
        let browser = site.browser();
        let url = format!("/login?option={}", WONG.otp_option());
        let form = browser.get(&url).await;
        forms.push((browser, form));
    }
    forms
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_types_a_password_twice_when_the_hashing_queue_is_full() {
    let mut site = Site::pair().await;
    site.cluster.sets_up_app(&WONG).await;
    (site.cluster).configure("", "[hashing]\nthreads = 1\nqueue = 1");
    site.cluster.stop_all_and_start(&[1, 2]).await;
    site.cluster.serves_at("2023-06-10 18:10").await;
    site.portal.follow_clock(&site.cluster).await;

    let forms = login_forms(&site).await;
    let logins = forms
        .iter()
        .enumerate()
        .map(async |(number, (browser, form))| {
            let other = format!("U{number}");
            let user_id = if number == PEOPLE - 1 {
                WONG.id
            } else {
                &other
            };
            let fields = [("user_id", user_id), ("password", OTP)];
            after_waiting(browser, browser.submit(form, &fields).await).await
        });
    let pages = join_all(logins).await;
    for page in &pages {
        assert!(page.url.starts_with("/continue/"), "{page:#?}");
    }
    let (browser, form) = (&forms[PEOPLE - 1].0, &pages[PEOPLE - 1]);
    assert_eq!(
        site.finish_login(browser, form, &WONG).await.url,
        "/account"
    );
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_page_holds_no_password_and_continues_only_in_its_own_browser() {
    let mut site = Site::pair().await;
    let forms = login_forms(&site).await;
    // The first logins keep their turns while no node responds.
    site.cluster.stop_node(1).await;
    let submit = async |(number, (browser, form)): (usize, &(Browser, Page))| {
        let user_id = format!("U{number}");
        let fields = [("user_id", user_id.as_str()), ("password", OTP)];
        let response = browser.send(&form.url, "", Some(&form.form(&fields))).await;
        (number, response)
    };
    let mut submissions: FuturesUnordered<_> = forms.iter().enumerate().map(submit).collect();
    let (number, redirect) = submissions.next().await.unwrap();
    drop(submissions);
    let (browser, url) = (&forms[number].0, redirect.header("location"));
    let waiting = browser.get(url).await;
    assert!(is_waiting(&waiting), "{waiting:#?}");
    assert_eq!(waiting.header("refresh"), "2");
    waiting.assert_has("at most 2 minutes");
    assert!(!waiting.body.contains(OTP) && !waiting.body.contains("<form"));
    // The cookie is encrypted, so read it with the instances' key.
    let cookie = redirect.header("set-cookie").split(';').next().unwrap();
    let (name, value) = cookie.split_once('=').unwrap();
    let keys = portal::CookieKeys::parse(&"ab".repeat(32)).unwrap();
    let ticket = keys.decrypt(name.trim_start_matches("__Host-tidemark-"), value);
    let ticket: serde_json::Map<_, _> = ticket.unwrap();
    assert_eq!(Vec::from_iter(ticket.keys()).len(), 2);
    assert_eq!(ticket["misses"], 0);
    assert_eq!(ticket["submission"].as_str().unwrap().len(), 32);

    site.cluster.restart(1).await;
    site.cluster.serves_at("2023-06-10 18:01").await;
    let stranger = site.browser().get(url).await;
    stranger.assert_has("name=\"password\"");
    // Another instance keeps the person waiting for a while, and then gives up.
    let other = Instance::start(&site.cluster).await;
    assert!(is_waiting(&browser.via(other.address).get(url).await));
    let lost = after_waiting(
        &browser.snapshot().via(other.address),
        browser.via(other.address).get(url).await,
    )
    .await;
    lost.assert_has("Your wait was interrupted");
    lost.assert_has("name=\"password\"");

    let page = after_waiting(browser, waiting).await;
    assert!(page.url.starts_with("/continue/"), "{page:#?}");
    browser.get(url).await.assert_has("name=\"password\"");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_in_a_rush_outlasts_the_time_limit_of_its_call() {
    let mut site = Site::pair().await;
    let forms = login_forms(&site).await;
    site.cluster.stop_node(1).await;
    let logins = forms
        .iter()
        .enumerate()
        .map(async |(number, (browser, form))| {
            let user_id = format!("U{number}");
            let fields = [("user_id", user_id.as_str()), ("password", OTP)];
            browser.submit(form, &fields).await
        });
    // Those who run first get their page only after their first call has failed.
    let pages = join_all(logins).await;
    assert!(pages.iter().all(is_waiting), "{pages:#?}");
    site.cluster.restart(1).await;
    for ((browser, _), page) in forms.iter().zip(pages) {
        let page = after_waiting(browser, page).await;
        assert!(page.url.starts_with("/continue/"), "{page:#?}");
    }
    site.end().await;
}
