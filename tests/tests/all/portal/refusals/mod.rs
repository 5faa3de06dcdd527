//! Tests that a refusal's main action leads to success, for each cause that the person can correct.
//!
//! Each journey is first walked without a mistake, to find its fields. So a new field or step is
//! covered without a new case.

pub(super) mod walker;

use std::collections::BTreeSet;

use domain::access::policy::Policy;
use proto::account::v1::Method;
use tests::administration::Admin;
use tests::cast::{CHEUNG, LEE, OTP, WONG};

use self::walker::{Journey, LOGIN, Mistake, SET_UP, Walker, attribute, main_action};
use super::{Browser, Page, Site};

/// Makes every mistake in turn. One mistake may cause one refusal, and the next try must succeed.
async fn survives_every_mistake(journey: Journey) {
    let site = Box::pin(Site::pair()).await;
    let policy = Policy {
        login_life_ms: 120_000,
        code_life_ms: 120_000,
        activation_life_ms: 120_000,
        step_up_life_ms: 120_000,
        self_service_reset: true,
        ..site.cluster.policy().await
    };
    site.cluster.apply_policy(&policy).await;
    let mut walker = Walker::new(&site);
    let first = Box::pin(walker.walk(SET_UP, &Mistake::None)).await;
    assert_eq!(first.refusals, 0);

    let mut mistakes = vec![Mistake::None];
    while let Some(mistake) = mistakes.pop() {
        // A new set-up renews the hour's activation codes and the recovery codes.
        if !journey.needs_login && journey.start != LOGIN.start {
            Box::pin(walker.reset()).await;
            if journey.start != SET_UP.start {
                Box::pin(walker.walk(SET_UP, &Mistake::None)).await;
            }
        }
        let walk = Box::pin(walker.walk(journey, &mistake)).await;
        match &mistake {
            Mistake::Typo(_, times) => {
                assert_eq!(
                    (walk.mistakes, walk.refusals),
                    (*times, *times),
                    "{mistake:?}"
                );
            }
            Mistake::Delay(_) => assert!(
                walk.mistakes == 1 && walk.refusals <= 1,
                "{mistake:?}: {walk:?}"
            ),
            Mistake::None => {
                assert!(walk.refusals == 0 && !walk.places.is_empty(), "{walk:?}");
                let steps = BTreeSet::from_iter(walk.places.iter().map(|(step, _)| step.clone()));
                mistakes.extend(steps.into_iter().map(Mistake::Delay));
                for place in walk.places {
                    // Five wrong tries end a step in the cluster.
                    if ["code", "activation_code", "card_password"].contains(&&*place.1) {
                        mistakes.push(Mistake::Typo(place.clone(), 5));
                    }
                    mistakes.push(Mistake::Typo(place, 1));
                }
            }
        }
    }
    site.end().await;
}

macro_rules! journeys {
    ($($name:ident: $journey:expr,)+) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            Box::pin(survives_every_mistake($journey)).await;
        }
    )+};
}

const fn journey(start: &'static str, goal: &'static str, needs_login: bool) -> Journey {
    Journey {
        start,
        goal,
        needs_login,
    }
}

journeys! {
    login_survives_every_mistake_s23: LOGIN,
    set_up_survives_every_mistake: SET_UP,
    own_reset_survives_every_mistake: journey("/forgot", "Your password has been reset", false),
    recovery_survives_every_mistake: journey("/recover", "Your new authenticator is ready", false),
    password_change_survives_every_mistake: journey("/account/password", "has been changed", true),
    replacement_survives_every_mistake: journey("/account/channel", "has been replaced", true),
    addition_survives_every_mistake: journey("/account/authenticators", "has been added", true),
}

/// Follows a link that is visible without opening "Having trouble?".
async fn follow(browser: &Browser, page: &Page, id: &str) -> Page {
    let (before, link) = page.body.split_once(&format!("<a id=\"{id}\"")).unwrap();
    assert!(!before.contains("<details"), "{page:#?}");
    browser.get(&attribute(link, "href").unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_login_offers_the_reset_and_another_code_and_a_missing_mail_the_password() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    site.cluster.sets_up_mail(&LEE).await;
    let browser = site.browser();
    let form = site.begin_login(&browser, &WONG, OTP).await;
    let refused = browser
        .submit(&form, &[("step", "login"), ("code", "12")])
        .await;
    assert!(main_action(&refused).contains("value=\"C00001U2\""));
    let form = follow(&browser, &refused, "second-step").await;
    follow(&browser, &refused, "forgot")
        .await
        .assert_has("<h1>Forgot your password?");
    assert_eq!(
        site.finish_login(&browser, &form, &WONG).await.url,
        "/account"
    );

    let browser = site.browser();
    let mut page = site.begin_login(&browser, &LEE, "a slip").await;
    follow(&browser, &page, "restart")
        .await
        .assert_has("name=\"password\"");
    for _ in 0..3 {
        page = browser.submit(&page, &[("step", "resend")]).await;
    }
    page.assert_has("No more codes can be mailed for this login");
    site.cluster.ignore_old_mail().await;
    let form = browser
        .submit(&page, &[("user_id", LEE.id), ("password", OTP)])
        .await;
    let code = site.cluster.mailed(&LEE, "login-code").await;
    let account = browser
        .submit(&form, &[("step", "login"), ("code", &code)])
        .await;
    assert_eq!(account.url, "/account");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_at_the_wrong_page_or_with_a_method_that_is_off_leads_to_the_right_options() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    site.cluster.sets_up_app(&CHEUNG).await;
    let log_in = async |url: &str, person: &tests::Person| {
        let browser = site.browser();
        site.portal.follow_clock(&site.cluster).await;
        let form = browser.get(url).await;
        let form = browser
            .submit(&form, &[("user_id", person.id), ("password", OTP)])
            .await;
        site.finish_login(&browser, &form, person).await
    };
    for (url, person, own_page) in [
        (LOGIN.start, &CHEUNG, "/dms"),
        ("/dms/login?option=dms-otp-security", &WONG, "/"),
    ] {
        let page = log_in(url, person).await;
        assert_eq!(page.url, own_page);
        page.assert_has("This is the page for your account");
        let first = attribute(page.between("class=\"menu\"", "</ul>"), "href").unwrap();
        log_in(&first, person).await.assert_has("/logout\"");
    }

    let (admin, name) = (site.cluster.with_card(&CHEUNG).await, WONG.resource());
    let off = site
        .cluster
        .disable_method(Admin::Token(&admin), &name, Method::Otp, false);
    off.await.unwrap();
    let page = log_in(LOGIN.start, &WONG).await;
    assert_eq!(page.url, "/");
    page.assert_has("role=\"alert\"");
    page.assert_has("option=ccms-smartcard");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_up_whose_login_has_ended_starts_again_after_the_next_login() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    let browser = site.logged_in(&WONG).await;
    let start = browser.get("/account/channel").await;
    let step_up = browser.submit(&start, &[]).await;
    site.cluster.at("2023-06-10 18:30").await;
    let code = site.code(&WONG).await;
    let landing = browser
        .submit(&step_up, &[("step", "step-up"), ("code", &code)])
        .await;
    assert_eq!(landing.url, "/?next=%2Faccount%2Fchannel");

    // A form that cannot be used at all still has a main action, which keeps the destination.
    let error = browser.post("/login?next=%2Faccount%2Fchannel", "").await;
    assert_eq!(error.status, 403);
    assert_eq!(attribute(main_action(&error), "href"), Some(landing.url));
    site.end().await;
}
