//! The person's confirmation of a public client that any local program could pose as.

use tests::cast::WONG;

use super::relying_party::{CALLBACK, SILENT, STATE, TOKEN, VERIFIER, decode_form};
use super::{Page, Provider, RelyingParty, assert_framed_by, confirm, confirmation_form};

pub(super) const LOOPBACK: (&str, &str) = ("redirect_uri", "http://127.0.0.1:49152/cb");
const SCHEME: (&str, &str) = ("redirect_uri", "com.example.app:/back");

#[tokio::test(flavor = "multi_thread")]
async fn native_client_gets_a_code_only_after_the_person_confirms() {
    let provider = Box::pin(Provider::start()).await;
    register(&provider).await;
    run_cases!(
        &provider,
        [
            each_request_with_a_local_redirect_is_confirmed,
            silent_request_gets_consent_required,
            person_can_decline,
            confirmation_is_bound_to_its_request_and_its_form,
            new_login_is_no_confirmation_and_voids_an_earlier_one,
        ]
    );
    provider.end().await;
}

pub(super) async fn register(p: &Provider) -> RelyingParty {
    let client = p.register("desktop", |_, client| {
        (client.public_client, client.confirm_logins) = (true, true);
        client.redirect_uris = [CALLBACK, LOOPBACK.1, SCHEME.1].map(str::to_owned).into();
    });
    client.await
}

fn desktop(p: &Provider) -> RelyingParty {
    RelyingParty {
        id: "desktop",
        secret: String::new(),
        ..p.other.clone()
    }
}

/// Returns a parameter of a redirect to the client.
#[track_caller]
pub(super) fn returned(redirect: &Page, name: &str) -> String {
    assert_eq!(redirect.status, 303, "{redirect:#?}");
    let found = decode_form(redirect.header("location").split_once('?').unwrap().1);
    assert_eq!(found["state"], STATE);
    found[name].clone()
}

async fn each_request_with_a_local_redirect_is_confirmed(p: &Provider) {
    let client = desktop(p);
    for uri in [LOOPBACK, LOOPBACK, SCHEME] {
        let page = client.authorize(&p.browser, &[uri]).await;
        page.assert_has("The desktop");
        page.assert_has(WONG.id);
        assert_framed_by(&page, None);
        let redirect = confirm(&p.browser, &page).await;
        assert!(redirect.header("location").starts_with(uri.1));
        let code = returned(&redirect, "code");
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code.as_str()),
            ("code_verifier", VERIFIER),
            uri,
        ];
        client.accept(&client.call(TOKEN, &fields).await).await;
    }
    // No local program receives this code.
    client.flow(&p.browser, &[]).await;
    let (other, chinese) = (p.browser.snapshot(), ("ui_locales", "zh-Hant"));
    let page = client.authorize(&other, &[LOOPBACK, chinese]).await;
    page.assert_has("是你要求此次登入嗎");
}

async fn silent_request_gets_consent_required(p: &Provider) {
    let (client, request) = (desktop(p), [LOOPBACK, SILENT]);
    let redirect = client.authorize(&p.browser, &request).await;
    assert_eq!(returned(&redirect, "error"), "consent_required");
    let redirect = client.authorize(&p.site.browser(), &request).await;
    assert_eq!(returned(&redirect, "error"), "login_required");
}

async fn person_can_decline(p: &Provider) {
    let page = desktop(p).authorize(&p.browser, &[LOOPBACK]).await;
    let link = page.between("id=\"decline\" href=\"", "\"");
    assert!(link.starts_with(&format!("{}?error=access_denied&", LOOPBACK.1)));

    let posted = [LOOPBACK, ("response_mode", "form_post")];
    let page = desktop(p).authorize(&p.browser, &posted).await;
    page.assert_has("name=\"error\" value=\"access_denied\"");
    assert_framed_by(&page, None);
    let accepted = confirm(&p.browser, &page).await;
    accepted.assert_has("name=\"code\"");
    assert_framed_by(&accepted, None);
}

async fn confirmation_is_bound_to_its_request_and_its_form(p: &Provider) {
    let (client, browser) = (desktop(p), &p.browser);
    let page = client.authorize(browser, &[LOOPBACK]).await;
    let (action, form) = confirmation_form(&page);
    let value = format!("confirmation={}", decode_form(&form)["confirmation"]);

    let challenge = "A".repeat(43);
    let changed = [LOOPBACK, ("code_challenge", challenge.as_str())];
    let other = client.authorize(browser, &changed).await;
    confirmation_form(&browser.post(confirmation_form(&other).0, &form).await);
    confirmation_form(&browser.submit(&page, &[]).await);
    for url in [action, page.url.as_str()] {
        confirmation_form(&browser.get(&format!("{url}&{value}")).await);
    }
    for (headers, body) in [("", &value), ("sec-fetch-site: same-site\r\n", &form)] {
        assert_eq!(browser.send(action, headers, Some(body)).await.status, 403);
    }
    returned(&browser.post(action, &form).await, "code");
}

async fn new_login_is_no_confirmation_and_voids_an_earlier_one(p: &Provider) {
    let (client, browser) = (desktop(p), p.site.browser());
    let start = client.authorize(&browser, &[LOOPBACK]).await;
    let first = p.log_in(&browser, start, &WONG).await;
    confirmation_form(&first);
    for demand in [("prompt", "login"), ("max_age", "0")] {
        p.skip_seconds(2).await;
        let start = client.authorize(&browser, &[LOOPBACK, demand]).await;
        let page = p.log_in(&browser, start, &WONG).await;
        returned(&confirm(&browser, &page).await, "code");
    }
    confirmation_form(&confirm(&browser, &first).await);
}
