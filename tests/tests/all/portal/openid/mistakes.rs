//! One case for each mistake that has broken stock clients at other providers.

use futures::future::join_all;
use tests::cast::WONG;
use tests::cluster::WAIT_TIMEOUT;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::relying_party::{
    DISCOVERY, SILENT, TOKEN, USERINFO, assert_error, basic_header, bearer_header, body,
};
use super::{Provider, jwt, password_form};
use crate::portal::refusals::walker::{attribute, main_action};

const CROSS_SITE: &str = "origin: https://app.invalid\r\nsec-fetch-site: cross-site\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn provider_avoids_the_mistakes_of_other_providers() {
    let provider = Box::pin(Provider::start()).await;
    run_cases!(
        &provider,
        [
            id_token_has_the_name_and_the_address,
            key_set_has_only_rsa_keys_until_a_client_chooses_es256,
            id_token_has_one_audience,
            concurrent_refreshes_all_succeed,
            second_login_keeps_the_first_refresh_token,
            auth_time_is_always_present_and_max_age_is_enforced,
            basic_credentials_may_be_form_encoded,
            scripts_of_other_origins_can_call_userinfo,
            cross_site_check_does_not_block_the_token_endpoint,
            logout_token_has_a_sid,
            login_survives_a_wrong_password,
            rejected_confirmation_keeps_the_request,
        ]
    );
    provider.end().await;
}

async fn login_survives_a_wrong_password(p: &Provider) {
    let browser = p.site.browser();
    let form = password_form(&browser, p.app.authorize(&browser, &[]).await).await;
    let fields = [("user_id", WONG.id), ("password", "a slip")];
    let form = browser.submit(&form, &fields).await;
    let refused = Box::pin(p.site.finish_login(&browser, &form, &WONG)).await;
    refused.assert_has("The my-app");
    assert!(main_action(&refused).contains("name=\"password\""));
    let redirect = p.log_in(&browser, refused, &WONG).await;
    p.app.finish(&redirect).await;
}

async fn rejected_confirmation_keeps_the_request(p: &Provider) {
    let browser = p.site.browser();
    let first = p.app.authorize(&browser, &[]).await;
    let query = first.url.split_once('?').unwrap().1.as_bytes();
    let mut pairs = url::form_urlencoded::parse(query);
    let resume = pairs.find(|(name, _)| name == "next").unwrap().1;
    let error = p.browser.post(&resume, "").await;
    assert_eq!(error.status, 403);
    let again = attribute(main_action(&error), "href").unwrap();
    p.app.finish(&p.browser.get(&again).await).await;
}

async fn id_token_has_the_name_and_the_address(p: &Provider) {
    let claims = p.flow(&[("scope", "openid profile email")]).await.claims;
    let account = Box::pin(p.site.cluster.account(&WONG)).await.unwrap();
    assert_eq!(claims["name"], account.title);
    assert_eq!(claims["email"].as_str(), WONG.email);
}

async fn key_set_has_only_rsa_keys_until_a_client_chooses_es256(p: &Provider) {
    let key_set = p.app.key_set().await;
    let keys = key_set["keys"].as_array().unwrap();
    assert!(!keys.is_empty());
    for key in keys {
        let mut members: Vec<_> = key.as_object().unwrap().keys().collect();
        members.sort();
        assert_eq!(members, ["alg", "e", "kid", "kty", "n", "use"]);
        assert!(key["kty"] == "RSA" && key["use"] == "sig", "{key}");
    }
    let modern = p.register("modern", |_, client| client.algorithm = "ES256".to_owned());
    let modern = modern.await;
    for (client, algorithm) in [(&modern, "ES256"), (&p.app, "RS256")] {
        let tokens = client.flow(&p.browser, &[]).await;
        assert_eq!(jwt::header(&tokens.id_token)["alg"], algorithm);
    }
}

async fn id_token_has_one_audience(p: &Provider) {
    for client in [&p.app, &p.other] {
        let claims = client.flow(&p.browser, &[]).await.claims;
        assert_eq!(claims["aud"].as_str(), Some(client.id));
    }
}

async fn concurrent_refreshes_all_succeed(p: &Provider) {
    let public = p.register("spa", |_, client| client.public_client = true);
    let public = public.await;
    for client in [&p.app, &public] {
        let first = client.flow(&p.browser, &[]).await;
        let responses = join_all((0..4).map(|_| client.refresh(&first.refresh))).await;
        for response in responses {
            client.assert_valid(&client.accept(&response).await).await;
        }
    }
}

async fn second_login_keeps_the_first_refresh_token(p: &Provider) {
    let (browser, first) = p.new_login().await;
    let at_other = p.other.flow(&browser, &[]).await;
    // Another code, a login in another browser, and a new login in the same browser.
    p.app.flow(&browser, &[]).await;
    p.new_login().await;
    p.flow_with_login(&browser, &[("prompt", "login")]).await;
    for (client, tokens) in [(&p.app, &first), (&p.other, &at_other)] {
        client.assert_valid(tokens).await;
        assert_eq!(p.receiver.find(tokens), None);
    }
}

async fn auth_time_is_always_present_and_max_age_is_enforced(p: &Provider) {
    p.skip_seconds(60).await;
    let auth_time = p.flow(&[]).await.claims["auth_time"].as_u64().unwrap();
    assert!(auth_time + 50 < p.now().await);
    for max_age in ["0", "30"] {
        let error = p
            .app
            .error(&p.browser, &[SILENT, ("max_age", max_age)])
            .await;
        assert_eq!(error, "login_required");
    }
}

async fn basic_credentials_may_be_form_encoded(p: &Provider) {
    let code = p.app.code(&p.browser, &[]).await;
    let fields = p.app.grant(&code);
    let wrong = basic_header(p.app.id, &p.other.secret);
    let refused = p.app.post(TOKEN, &wrong, &fields).await;
    assert_error(&refused, 401, "invalid_client");
    assert!(refused.header("www-authenticate").starts_with("Basic"));
    let encoded = basic_header(&p.app.id.replace('-', "%2D"), &p.app.secret);
    p.app
        .accept(&p.app.post(TOKEN, &encoded, &fields).await)
        .await;
}

async fn scripts_of_other_origins_can_call_userinfo(p: &Provider) {
    let preflight = format!(
        "OPTIONS {USERINFO} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{CROSS_SITE}\
         access-control-request-method: GET\r\naccess-control-request-headers: authorization\r\n\r\n"
    );
    let mut stream = TcpStream::connect(p.app.portal).await.unwrap();
    stream.write_all(preflight.as_bytes()).await.unwrap();
    let mut response = String::new();
    let read = tokio::time::timeout(WAIT_TIMEOUT, stream.read_to_string(&mut response));
    read.await.unwrap().unwrap();
    for expected in [
        "HTTP/1.1 204",
        "access-control-allow-origin: *",
        "access-control-allow-headers: authorization",
    ] {
        assert!(response.contains(expected), "{response}");
    }
    let headers = bearer_header(&p.flow(&[]).await.access) + CROSS_SITE;
    for path in [USERINFO, DISCOVERY, "/oauth2/keys"] {
        let page = p.app.get(path, &headers).await;
        body(&page, 200);
        assert_eq!(page.header("access-control-allow-origin"), "*");
        assert_eq!(page.header("access-control-allow-credentials"), "");
    }
}

async fn cross_site_check_does_not_block_the_token_endpoint(p: &Provider) {
    let code = p.app.code(&p.browser, &[]).await;
    let headers = basic_header(p.app.id, &p.app.secret) + CROSS_SITE;
    let response = p.app.post(TOKEN, &headers, &p.app.grant(&code)).await;
    p.app.accept(&response).await;
    assert_eq!(response.header("set-cookie"), "");
}

async fn logout_token_has_a_sid(p: &Provider) {
    let (browser, tokens) = p.new_login().await;
    let account = browser.get("/account").await;
    browser.post("/logout", &account.form(&[])).await;
    let claims = p.receiver.wait_for(&p.app, &tokens).await;
    assert!(claims["sid"].is_string(), "{claims}");
}
