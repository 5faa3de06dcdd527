//! APIs, native applications, posted responses and failed client authentication.

use proto::account::v1::Method;
use proto::audit::v1::ListAuditEventsRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use serde_json::json;

use super::relying_party::{
    CALLBACK, INTROSPECT, SILENT, TOKEN, VERIFIER, assert_error, body, decode_form,
};
use super::{
    ApplicationSettings, ClientSettings, Provider, RelyingParty, assert_framed_by,
    assert_refusal_page, confirm,
};

#[tokio::test(flavor = "multi_thread")]
async fn provider_serves_apis_and_native_applications() {
    let provider = Box::pin(Provider::start()).await;
    run_cases!(
        &provider,
        [
            api_sees_only_access_tokens_that_name_it_and_meet_its_rules,
            refresh_token_is_active_only_with_its_hint,
            loopback_code_is_bound_to_the_requested_port,
            form_post_carries_codes_and_errors,
            only_a_silent_form_post_may_be_framed_by_the_redirects_origin,
            failed_authentication_is_recorded_without_secrets,
            passive_client_does_not_keep_the_login_alive
        ]
    );
    provider.end().await;
}

async fn register_api(
    p: &Provider,
    id: &'static str,
    change: fn(&mut ApplicationSettings, &mut ClientSettings),
) -> RelyingParty {
    let api = p.register(id, |settings, client| {
        (client.api, client.redirect_uris) = (true, Vec::new());
        change(settings, client);
    });
    api.await
}

async fn api_sees_only_access_tokens_that_name_it_and_meet_its_rules(p: &Provider) {
    let orders = register_api(p, "orders", |_, _| ()).await;
    let refusing = [
        register_api(p, "unnamed", |_, _| ()).await,
        register_api(p, "cards", |api, _| api.method = Method::Smartcard.into()).await,
        register_api(p, "real", |_, client| client.allow_drills = false).await,
        register_api(p, "staff", |api, _| {
            (api.roles, api.require_role) = (vec!["clerk".to_owned()], true);
        })
        .await,
    ];
    let page = p.register("page", |settings, client| {
        settings.roles = vec!["reader".to_owned()];
        client.public_client = true;
        client.audiences = ["orders", "cards", "real", "staff"]
            .map(str::to_owned)
            .into();
    });
    let tokens = page.await.flow(&p.browser, &[]).await;
    let report = orders.introspect(&tokens.access).await;
    assert_eq!(report["active"], true);
    assert_eq!([&report["aud"], &report["client_id"]], ["orders", "page"]);
    assert_eq!(report["sub"], tokens.claims["sub"]);
    assert!(tokens.claims["roles"].is_array() && report["roles"].is_null());
    let inactive = json!({ "active": false });
    for api in &refusing {
        assert_eq!(api.introspect(&tokens.access).await, inactive, "{}", api.id);
    }
    let hinted = [
        ("token", tokens.refresh.as_str()),
        ("token_type_hint", "refresh_token"),
    ];
    assert_eq!(body(&orders.call(INTROSPECT, &hinted).await, 200), inactive);
    assert_error(&orders.refresh(&tokens.refresh).await, 400, "invalid_grant");
    assert_refusal_page(
        &orders.authorize(&p.browser, &[]).await,
        400,
        "is not registered",
    );
    p.register("page", |_, client| client.public_client = true)
        .await;
    assert_eq!(orders.introspect(&tokens.access).await, inactive);
}

async fn refresh_token_is_active_only_with_its_hint(p: &Provider) {
    let token = p.flow(&[]).await.refresh;
    for hint in ["", "access_token", "refresh_token"] {
        let fields = [("token", token.as_str()), ("token_type_hint", hint)];
        let report = body(&p.app.call(INTROSPECT, &fields).await, 200);
        assert_eq!(report["active"], hint == "refresh_token", "{hint}");
    }
}

async fn loopback_code_is_bound_to_the_requested_port(p: &Provider) {
    let (registered, requested) = ("http://127.0.0.1/cb", "http://127.0.0.1:49152/cb");
    let native = p.register("native", |_, client| {
        (client.public_client, client.redirect_uris) = (true, vec![registered.to_owned()]);
        client.confirm_logins = true;
    });
    let native = native.await;
    let page = native
        .authorize(&p.browser, &[("redirect_uri", requested)])
        .await;
    let redirect = confirm(&p.browser, &page).await;
    let (target, query) = redirect.header("location").split_once('?').unwrap();
    assert_eq!(target, requested);
    let found = decode_form(query);
    for (uri, status) in [(registered, 400), (requested, 200)] {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", found["code"].as_str()),
            ("code_verifier", VERIFIER),
            ("redirect_uri", uri),
        ];
        body(&native.call(TOKEN, &fields).await, status);
    }
}

async fn form_post_carries_codes_and_errors(p: &Provider) {
    let mode = ("response_mode", "form_post");
    let page = p
        .app
        .authorize(&p.browser, &[mode, ("state", "\"><blink>")])
        .await;
    assert_eq!(
        (page.status, page.header("cache-control")),
        (200, "no-store")
    );
    page.assert_has(&format!("method=\"post\" action=\"{CALLBACK}\""));
    assert!(!page.body.contains("<blink>"));
    p.app
        .accept(
            &p.app
                .redeem(page.between("name=\"code\" value=\"", "\""))
                .await,
        )
        .await;
    // Its payload is {"response_mode":"form_post"}.
    let object = p
        .app
        .authorize(
            &p.browser,
            &[("request", "e30.eyJyZXNwb25zZV9tb2RlIjoiZm9ybV9wb3N0In0.")],
        )
        .await;
    object.assert_has("value=\"request_not_supported\"");
    let silent = p.app.authorize(&p.site.browser(), &[mode, SILENT]).await;
    silent.assert_has("name=\"error\" value=\"login_required\"");
    let stock = p
        .register("stock", |_, client| client.allow_drills = false)
        .await;
    let refusal = stock.authorize(&p.browser, &[mode]).await;
    assert_refusal_page(&refusal, 403, "name=\"error\" value=\"access_denied\"");
    for one in [page, refusal] {
        assert!(
            !one.header("content-security-policy")
                .contains("form-action")
        );
    }
}

async fn only_a_silent_form_post_may_be_framed_by_the_redirects_origin(p: &Provider) {
    let (mode, stranger) = (("response_mode", "form_post"), p.site.browser());
    for (browser, field) in [(&p.browser, "code"), (&stranger, "error")] {
        let page = p.app.authorize(browser, &[mode, SILENT]).await;
        page.assert_has(&format!("name=\"{field}\""));
        assert_framed_by(&page, Some("https://app.invalid"));
        assert_eq!(page.body.matches("<form").count(), 1);
        assert_framed_by(&p.app.authorize(browser, &[mode]).await, None);
    }
    let unverified = ("redirect_uri", "https://other.invalid/callback");
    let page = p
        .app
        .authorize(&p.browser, &[mode, SILENT, unverified])
        .await;
    assert_refusal_page(&page, 400, "is not registered");
    assert_framed_by(&page, None);
}

async fn failed_authentication_is_recorded_without_secrets(p: &Provider) {
    const ATTEMPTS: usize = 40;
    for id in ["other", "hunter2"].repeat(ATTEMPTS) {
        let wrong = RelyingParty {
            id,
            secret: "hunter2".to_owned(),
            ..p.other.clone()
        };
        assert_error(&wrong.refresh("token").await, 401, "invalid_client");
    }
    let mut details = String::new();
    for endpoint in p.site.cluster.operators(1) {
        let message = ListAuditEventsRequest {
            line: "reads".to_owned(),
            page_size: 1_000,
            ..Default::default()
        };
        let mut audit = AuditServiceClient::new(endpoint.channel.clone());
        let listed = audit.list_audit_events(client::request(message)).await;
        details.extend(
            listed
                .unwrap()
                .into_inner()
                .events
                .into_iter()
                .map(|one| one.detail_json),
        );
    }
    let count = details
        .matches("failed for other: the client secret is")
        .count();
    assert!((1..ATTEMPTS / 2).contains(&count), "{details}");
    assert!(details.contains("an unknown client") && !details.contains("hunter2"));
}

/// It lets every login reach its idle timeout, so it runs last.
async fn passive_client_does_not_keep_the_login_alive(p: &Provider) {
    let api = register_api(p, "polled", |_, _| ()).await;
    let passive = p
        .register("passive", |_, client| {
            (client.passive, client.audiences) = (true, vec!["polled".to_owned()])
        })
        .await;
    passive.flow(&p.browser, &[]).await;
    p.skip_seconds(600).await;
    let tokens = passive.flow(&p.browser, &[SILENT]).await;
    passive.assert_valid(&tokens).await;
    assert_eq!(passive.introspect(&tokens.access).await["active"], true);
    assert_eq!(api.introspect(&tokens.access).await["active"], true);
    p.skip_seconds(301).await;
    passive.assert_invalid(&tokens).await;
}
