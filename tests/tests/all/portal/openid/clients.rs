//! Client authentication, admission, introspection and revocation, and the secrecy of tokens.

use client::Pool;
use domain::sso::authorization::TOKENS_KEPT;
use proto::account::v1::Portal;
use proto::admin::v1::change_act::Act;
use serde_json::json;
use tests::cast::{CHEUNG, NG, SIT, WONG};
use tests::search::{Search, Secrets, files};

use super::jwt::{self, ClientKey};
use super::relying_party::{INTROSPECT, RelyingParty, SILENT, TOKEN, VERIFIER, assert_error, body};
use super::{ISSUER, Instance, Page, Provider, assert_refusal_page};
use crate::security::secrets::capture_log;

const REVOKE: &str = "/oauth2/revoke";

/// The next test logs at trace level, which is too slow for the many calls of these cases.
#[tokio::test(flavor = "multi_thread")]
async fn codes_and_refresh_tokens_work_once() {
    let provider = Box::pin(Provider::start()).await;
    run_cases!(
        &provider,
        [
            code_that_is_redeemed_at_two_nodes_at_once_works_once,
            forgotten_refresh_token_ends_its_family_and_a_guess_does_not,
        ]
    );
    provider.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_authenticate_and_get_only_their_own_tokens_and_claims() {
    capture_log();
    let provider = Box::pin(Provider::start()).await;
    run_cases!(
        &provider,
        [
            code_is_bound_to_its_client_and_redirect_uri,
            client_assertion_works_once,
            public_client_needs_pkce_and_its_refresh_token_rotates,
            introspection_reports_only_the_clients_own_tokens,
            revocation_ends_an_access_token_or_the_whole_grant,
            users_login_opens_neither_an_administrators_client_nor_one_that_needs_a_role,
            address_that_an_administrator_has_just_set_is_not_sent,
            no_secret_or_token_is_logged_or_stored,
        ]
    );
    provider.end().await;
}

/// Starts a portal that calls only one node of the primary.
async fn portal_at(p: &Provider, index: usize) -> Instance {
    let cluster = &p.site.cluster;
    let front = Pool::new([cluster.front()[index].clone()]);
    let nodes = portal::Cluster::new(&front, &Pool::new(cluster.back().to_vec()));
    Box::pin(Instance::start_with(cluster, nodes)).await
}

async fn code_that_is_redeemed_at_two_nodes_at_once_works_once(p: &Provider) {
    let portals = [portal_at(p, 0).await, portal_at(p, 1).await];
    let [one, other] = portals.each_ref().map(|instance| RelyingParty {
        portal: instance.address,
        ..p.app.clone()
    });
    for _ in 0..5 {
        let code = p.app.code(&p.browser, &[]).await;
        let (first, second) = tokio::join!(one.redeem(&code), other.redeem(&code));
        let (won, lost) = match first.status {
            200 => (first, second),
            _ => (second, first),
        };
        assert_error(&lost, 400, "invalid_grant");
        p.app.assert_invalid(&p.app.accept(&won).await).await;
    }
}

async fn code_is_bound_to_its_client_and_redirect_uri(p: &Provider) {
    let code = p.app.code(&p.browser, &[]).await;
    let mut fields = p.app.grant(&code);
    assert_error(&p.other.call(TOKEN, &fields).await, 400, "invalid_grant");
    assert_error(&p.app.post(TOKEN, "", &fields).await, 401, "invalid_client");
    fields.pop();
    fields.push(("redirect_uri", "https://other.invalid/callback"));
    assert_error(&p.app.call(TOKEN, &fields).await, 400, "invalid_grant");
    let password = p.app.call(TOKEN, &[("grant_type", "password")]).await;
    assert_error(&password, 400, "unsupported_grant_type");
    p.app.accept(&p.app.redeem(&code).await).await;
}

async fn redeem_with_assertion(client: &RelyingParty, code: &str, assertion: &str) -> Page {
    let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
    let mut fields = client.grant(code);
    fields.extend([
        ("client_assertion_type", kind),
        ("client_assertion", assertion),
    ]);
    client.post(TOKEN, "", &fields).await
}

async fn client_assertion_works_once(p: &Provider) {
    let key = ClientKey::generate();
    let client = p.register("signer", |_, client| {
        client.public_keys = vec![key.public_der()]
    });
    let (client, now) = (client.await, p.now().await);
    assert_eq!(client.secret, "");
    let claims = |jti: &str, audience: &str, expiry: u64| {
        let id = client.id;
        json!({ "iss": id, "sub": id, "aud": audience, "jti": jti, "exp": expiry })
    };
    let first = key.sign(&claims("first", &format!("{ISSUER}{TOKEN}"), now + 120));
    let code = client.code(&p.browser, &[]).await;
    let response = redeem_with_assertion(&client, &code, &first).await;
    client.accept(&response).await;

    let code = client.code(&p.browser, &[]).await;
    let valid = claims("second", ISSUER, now + 120);
    for wrong in [
        first,
        key.sign(&claims("first", ISSUER, now + 180)),
        key.sign(&claims("second", "https://other.invalid", now + 120)),
        key.sign(&claims("second", ISSUER, now - 120)),
        ClientKey::generate().sign(&valid),
        jwt::unsigned(&valid),
    ] {
        let refused = redeem_with_assertion(&client, &code, &wrong).await;
        assert_error(&refused, 401, "invalid_client");
    }
    assert_error(&client.redeem(&code).await, 401, "invalid_client");
    let response = redeem_with_assertion(&client, &code, &key.sign(&valid)).await;
    client.accept(&response).await;
}

async fn public_client_needs_pkce_and_its_refresh_token_rotates(p: &Provider) {
    let client = p.register("spa", |_, client| client.public_client = true);
    let client = client.await;
    let without = [("code_challenge", ""), ("code_challenge_method", "")];
    assert_eq!(client.error(&p.browser, &without).await, "invalid_request");
    let first = client.flow(&p.browser, &[]).await;
    let second = client.accept(&client.refresh(&first.refresh).await).await;
    assert_ne!(second.refresh, first.refresh);
    let fields = [("token", second.access.as_str())];
    assert_error(
        &client.call(INTROSPECT, &fields).await,
        401,
        "invalid_client",
    );
    p.skip_seconds(31).await;
    body(&client.userinfo(&second.access).await, 200);
    assert_error(&client.refresh(&first.refresh).await, 400, "invalid_grant");
    client.assert_invalid(&second).await;
}

async fn forgotten_refresh_token_ends_its_family_and_a_guess_does_not(p: &Provider) {
    let client = p.register("mobile", |_, client| client.public_client = true);
    let client = client.await;
    for is_revocation in [false, true] {
        let mut latest = client.flow(&p.browser, &[]).await;
        let mut replaced = Vec::new();
        for _ in 0..2 * TOKENS_KEPT + 2 {
            replaced.push(latest.refresh.clone());
            latest = client.accept(&client.refresh(&latest.refresh).await).await;
        }
        p.skip_seconds(31).await;
        // An access token reveals the authorization's id, which must not be enough.
        let guess = format!("{:A<1$}", latest.access, latest.refresh.len());
        assert_error(&client.refresh(&guess).await, 400, "invalid_grant");
        client.call(REVOKE, &[("token", guess.as_str())]).await;
        body(&client.userinfo(&latest.access).await, 200);

        let forgotten = replaced[TOKENS_KEPT].as_str();
        if is_revocation {
            client.call(REVOKE, &[("token", forgotten)]).await;
        } else {
            assert_error(&client.refresh(forgotten).await, 400, "invalid_grant");
        }
        client.assert_invalid(&latest).await;
    }
}

async fn introspection_reports_only_the_clients_own_tokens(p: &Provider) {
    let inactive = json!({ "active": false });
    let tokens = p.flow(&[("scope", "openid profile")]).await;
    for token in [&tokens.access, &tokens.refresh] {
        let fields = [
            ("token", token.as_str()),
            ("token_type_hint", "refresh_token"),
        ];
        let report = body(&p.app.call(INTROSPECT, &fields).await, 200);
        assert_eq!(report["active"], true);
        assert_eq!(report["client_id"], p.app.id);
        assert_eq!(report["scope"], "openid profile");
        for name in ["iss", "sub", "sid", "participant", "name"] {
            assert_eq!(report[name], tokens.claims[name], "{name}");
        }
        assert_eq!(p.other.introspect(token).await, inactive);
    }
    let code = p.app.code(&p.browser, &[]).await;
    for wrong in [code.as_str(), tokens.id_token.as_str(), "unknown"] {
        assert_eq!(p.app.introspect(wrong).await, inactive);
    }
    let fields = [("token", tokens.access.as_str())];
    let anonymous = p.app.post(INTROSPECT, "", &fields).await;
    assert_error(&anonymous, 401, "invalid_client");
}

async fn revocation_ends_an_access_token_or_the_whole_grant(p: &Provider) {
    let first = p.flow(&[]).await;
    let access = [("token", first.access.as_str())];
    let refresh = [("token", first.refresh.as_str())];
    assert_eq!(p.other.call(REVOKE, &refresh).await.status, 400);
    assert_eq!(
        p.app.call(REVOKE, &[("token", "unknown")]).await.status,
        200
    );
    assert_eq!(p.app.call(REVOKE, &access).await.status, 200);
    assert_error(&p.app.userinfo(&first.access).await, 401, "invalid_token");
    let second = p.app.accept(&p.app.refresh(&first.refresh).await).await;
    for _ in 0..2 {
        assert_eq!(p.app.call(REVOKE, &refresh).await.status, 200);
    }
    p.app.assert_invalid(&second).await;
    assert_eq!(p.flow(&[SILENT]).await.claims["sid"], first.claims["sid"]);
}

async fn users_login_opens_neither_an_administrators_client_nor_one_that_needs_a_role(
    p: &Provider,
) {
    let billing = p.register("billing", |settings, _| {
        settings.portal = Portal::Dms.into()
    });
    let billing = billing.await;
    assert_eq!(billing.error(&p.browser, &[SILENT]).await, "login_required");
    let page = billing.authorize(&p.browser, &[]).await;
    assert!(page.url.starts_with("/dms"), "{page:#?}");
    let trading = p.register("trading", |settings, _| {
        settings.roles = vec!["dealer".to_owned()];
        settings.require_role = true;
    });
    let trading = trading.await;
    assert_eq!(trading.error(&p.browser, &[SILENT]).await, "access_denied");
    let page = trading.authorize(&p.browser, &[]).await;
    assert_refusal_page(&page, 403, "You need a role");
    let cluster = &p.site.cluster;
    let admin = Box::pin(cluster.with_card(&CHEUNG)).await;
    let found =
        crate::portal::help_desk::explain(cluster, &admin, page.between("Reference: <code>", "<"));
    let result = found.await.unwrap().attempts.remove(0).result.unwrap();
    assert_eq!(
        [result.cause, result.application],
        ["NoRole", "The trading"]
    );
}

async fn address_that_an_administrator_has_just_set_is_not_sent(p: &Provider) {
    let (cluster, scope) = (&p.site.cluster, [("scope", "openid email")]);
    Box::pin(cluster.sets_up_app(&NG)).await;
    let browser = Box::pin(p.site.logged_in(&NG)).await;
    let before = p.app.flow(&browser, &scope).await;
    assert_eq!(before.claims["email"].as_str(), NG.email);

    let maker = Box::pin(cluster.with_card(&CHEUNG)).await;
    let checker = Box::pin(cluster.with_card(&SIT)).await;
    let (name, act) = (NG.resource(), Act::SetEmail("boss@harbour.example".into()));
    Box::pin(cluster.apply_change([&maker, &checker], &name, act)).await;
    let browser = Box::pin(p.site.logged_in(&NG)).await;
    let after = p.app.flow(&browser, &scope).await;
    let person = body(&p.app.userinfo(&after.access).await, 200);
    for claims in [after.claims, person, p.app.introspect(&after.access).await] {
        assert_eq!(claims["sub"], before.claims["sub"]);
        assert_eq!(
            (claims.get("email"), claims.get("email_verified")),
            (None, None)
        );
    }
    let account = browser.get("/account").await;
    account.assert_has("You can confirm it from");
}

async fn no_secret_or_token_is_logged_or_stored(p: &Provider) {
    let code = p.other.code(&p.browser, &[]).await;
    let first = p.other.accept(&p.other.redeem(&code).await).await;
    let second = p.other.accept(&p.other.refresh(&first.refresh).await).await;
    p.other.introspect(&second.access).await;
    p.other.assert_valid(&second).await;
    // Refusals must not log their input either.
    assert_error(&p.other.redeem(&code).await, 400, "invalid_grant");
    p.other.assert_invalid(&second).await;

    let mut secrets = Secrets::default();
    secrets.add("a client's secret", &p.app.secret);
    secrets.add("a client's secret", &p.other.secret);
    secrets.add("a PKCE verifier", VERIFIER);
    secrets.add("a code", &code);
    for tokens in [&first, &second] {
        secrets.add("an access token", &tokens.access);
        secrets.add("a refresh token", &tokens.refresh);
        secrets.add("an ID token", &tokens.id_token);
    }
    let mut known = Secrets::default();
    known.add("a user id", WONG.id);
    let (search, control) = (Search::new(&secrets), Search::new(&known));
    let mut controls = 0;
    for path in files(&p.site.cluster.folder().join("nodes")) {
        // A snapshot may have been replaced since the files were listed.
        let bytes = std::fs::read(&path).unwrap_or_default();
        let found = search.find(&bytes);
        assert!(found.is_empty(), "{} holds {found:?}", path.display());
        controls += control.find(&bytes).len();
    }
    assert!(controls > 0, "the search missed the control value");
    let log = capture_log().0.lock().unwrap().clone();
    assert!(log.len() > 10_000, "nothing was logged");
    assert_eq!(search.find(&log), Vec::<String>::new());
}
