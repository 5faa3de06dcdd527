//! One case for each module of the OpenID Foundation's Basic and Config plans.

use serde_json::{Value, json};
use tests::cast::{NG, WONG};

use super::relying_party::{
    CALLBACK, DISCOVERY, NONCE, RelyingParty, SILENT, STATE, TOKEN, USERINFO, VERIFIER,
    assert_error, bearer_header, body,
};
use super::{ISSUER, Provider, assert_refusal_page, jwt, password_form};

const PROFILE: [&str; 3] = ["name", "preferred_username", "participant_name"];
const EMAIL: [&str; 2] = ["email", "email_verified"];

#[tokio::test(flavor = "multi_thread")]
async fn provider_passes_our_cases_for_the_basic_and_config_plans() {
    let provider = Box::pin(Provider::start()).await;
    run_cases!(
        &provider,
        [
            discovery,
            server,
            response_type_missing,
            idtoken_signature,
            idtoken_unsigned,
            userinfo_get,
            userinfo_post_header,
            userinfo_post_body,
            without_nonce,
            scope_profile,
            scope_email,
            scope_address,
            scope_phone,
            scope_all,
            alternate_happy_flow,
            display_page,
            display_popup,
            prompt_login,
            prompt_none_not_logged_in,
            prompt_none_logged_in,
            max_age_1,
            max_age_10000,
            unknown_parameter,
            id_token_hint,
            login_hint,
            ui_locales,
            claims_locales,
            acr_values,
            codereuse,
            codereuse_30seconds,
            registered_redirect_uri,
            post_request,
            client_secret_post,
            request_uri_unsigned,
            unsigned_request_object,
            claims_essential,
            request_object_with_redirect_uri,
            refresh_token,
            valid_pkce,
        ]
    );
    provider.end().await;
}

async fn discovery(p: &Provider) {
    let document = body(&p.app.get(DISCOVERY, "").await, 200);
    assert_eq!(document["issuer"], ISSUER);
    for (name, path) in [
        ("authorization_endpoint", "authorize"),
        ("token_endpoint", "token"),
        ("userinfo_endpoint", "userinfo"),
        ("introspection_endpoint", "introspect"),
        ("revocation_endpoint", "revoke"),
        ("jwks_uri", "keys"),
    ] {
        assert_eq!(document[name], format!("{ISSUER}/oauth2/{path}"));
    }
    assert_eq!(document["response_types_supported"], json!(["code"]));
    assert_eq!(
        document["code_challenge_methods_supported"],
        json!(["S256"])
    );
    let lists =
        |name: &str, value: &str| document[name].as_array().unwrap().contains(&json!(value));
    assert!(lists("subject_types_supported", "public") && lists("scopes_supported", "openid"));
    assert!(lists("id_token_signing_alg_values_supported", "RS256"));
    assert!(!lists("grant_types_supported", "implicit"));
    for method in [
        "client_secret_basic",
        "client_secret_post",
        "private_key_jwt",
    ] {
        assert!(lists("token_endpoint_auth_methods_supported", method));
    }
    // A client assumes support if this flag is absent.
    assert_eq!(document["request_uri_parameter_supported"], false);
    let tokens = p.flow(&[("scope", "openid profile email")]).await;
    for claim in tokens.claims.as_object().unwrap().keys() {
        assert!(lists("claims_supported", claim), "{claim}");
    }
}

async fn server(p: &Provider) {
    let before = p.now().await;
    let (_, tokens) = p.new_login().await;
    let (claims, after) = (&tokens.claims, p.now().await);
    let time = |name: &str| claims[name].as_u64().unwrap();
    let during = before - 2..=after + 2;
    assert!(during.contains(&time("iat")) && during.contains(&time("auth_time")));
    assert_eq!(time("exp") - time("iat"), 300);
    assert_eq!(claims["nonce"], NONCE);
    assert_eq!(claims["participant"], WONG.participant);
    assert_eq!(claims["amr"], json!(["pwd", "otp", "mfa"]));
    assert!(!tokens.claims.to_string().contains(WONG.id), "{claims}");
    assert!(claims.get("roles").is_none());
    p.app.assert_valid(&tokens).await;
}

async fn response_type_missing(p: &Provider) {
    let missing = p.app.error(&p.browser, &[("response_type", "")]).await;
    assert_eq!(missing, "invalid_request");
    for flow in ["token", "id_token", "code id_token"] {
        let error = p.app.error(&p.browser, &[("response_type", flow)]).await;
        assert_eq!(error, "unsupported_response_type");
    }
}

async fn idtoken_signature(p: &Provider) {
    let (first, second) = (p.flow(&[]).await.id_token, p.flow(&[]).await.id_token);
    assert_eq!(jwt::header(&first)["alg"], "RS256");
    // Control: the verifier notices another token's signature.
    let [(message, _), (_, signature)] = [&first, &second].map(|one| one.rsplit_once('.').unwrap());
    let mixed = format!("{message}.{signature}");
    assert!(!jwt::is_signed(&mixed, &p.app.key_set().await));
}

/// The Foundation skips this module if `none` is not offered.
async fn idtoken_unsigned(p: &Provider) {
    let document = body(&p.app.get(DISCOVERY, "").await, 200);
    let offered = &document["id_token_signing_alg_values_supported"];
    assert_eq!(*offered, json!(["RS256", "ES256"]));
}

async fn userinfo_get(p: &Provider) {
    let tokens = p.flow(&[]).await;
    let person = body(&p.app.userinfo(&tokens.access).await, 200);
    assert_eq!(person["sub"], tokens.claims["sub"]);
    for wrong in [&tokens.refresh, &tokens.id_token] {
        assert_error(&p.app.userinfo(wrong).await, 401, "invalid_token");
    }
    let anonymous = p.app.get(USERINFO, "").await;
    assert_eq!(anonymous.status, 401);
    assert!(anonymous.header("www-authenticate").starts_with("Bearer"));
}

async fn userinfo_post_header(p: &Provider) {
    let tokens = p.flow(&[]).await;
    let response = p
        .app
        .post(USERINFO, &bearer_header(&tokens.access), &[])
        .await;
    assert_eq!(body(&response, 200)["sub"], tokens.claims["sub"]);
}

async fn userinfo_post_body(p: &Provider) {
    let tokens = p.flow(&[]).await;
    let fields = [("access_token", tokens.access.as_str())];
    let response = p.app.post(USERINFO, "", &fields).await;
    assert_eq!(body(&response, 200)["sub"], tokens.claims["sub"]);
}

async fn without_nonce(p: &Provider) {
    assert_eq!(p.flow(&[("nonce", "")]).await.claims.get("nonce"), None);
}

/// Asserts that userinfo and the ID token have exactly the `expected` personal claims.
async fn assert_scope(p: &Provider, (scope, granted): (&str, &str), expected: &[&str]) -> Value {
    let tokens = p.flow(&[("scope", scope)]).await;
    assert_eq!(tokens.scope, granted);
    let person = body(&p.app.userinfo(&tokens.access).await, 200);
    for name in [&PROFILE[..], &EMAIL[..], &["address", "phone_number"][..]].concat() {
        assert_eq!(
            person.get(name).is_some(),
            expected.contains(&name),
            "{name}"
        );
        assert_eq!(person.get(name), tokens.claims.get(name));
    }
    person
}

async fn scope_profile(p: &Provider) {
    let person = assert_scope(p, ("openid profile", "openid profile"), &PROFILE).await;
    assert_eq!(person["preferred_username"], WONG.id);
}

async fn scope_email(p: &Provider) {
    let person = assert_scope(p, ("openid email", "openid email"), &EMAIL).await;
    assert_eq!(person["email"].as_str(), WONG.email);
    assert_eq!(person["email_verified"], true);
}

async fn scope_address(p: &Provider) {
    assert_scope(p, ("openid address", "openid"), &[]).await;
}

async fn scope_phone(p: &Provider) {
    assert_scope(p, ("openid phone", "openid"), &[]).await;
}

async fn scope_all(p: &Provider) {
    let scopes = ("openid address email phone profile", "openid profile email");
    assert_scope(p, scopes, &[&PROFILE[..], &EMAIL[..]].concat()).await;
}

async fn alternate_happy_flow(p: &Provider) {
    let parameters = p.app.parameters(&[("scope", "email openid")]);
    let reversed: Vec<&str> = parameters.rsplit('&').collect();
    let url = format!("/oauth2/authorize?{}", reversed.join("&"));
    let tokens = p.app.finish(&p.browser.get(&url).await).await;
    assert_eq!(tokens.scope, "openid email");
}

async fn display_page(p: &Provider) {
    let browser = p.site.browser();
    let page = p.app.authorize(&browser, &[("display", "page")]).await;
    page.assert_has("The my-app");
    p.app.finish(&p.log_in(&browser, page, &WONG).await).await;
}

async fn display_popup(p: &Provider) {
    let browser = p.site.browser();
    let page = p.app.authorize(&browser, &[("display", "popup")]).await;
    // Any other policy would cut the popup off from the page that opened it.
    assert_eq!(page.header("cross-origin-opener-policy"), "unsafe-none");
    p.app.finish(&p.log_in(&browser, page, &WONG).await).await;
}

async fn assert_logs_in_again(p: &Provider, demand: (&str, &str)) {
    let (browser, first) = p.new_login().await;
    p.skip_seconds(3).await;
    let second = p.flow_with_login(&browser, &[demand]).await;
    assert!(second.claims["auth_time"].as_u64() > first.claims["auth_time"].as_u64());
    assert_eq!(second.claims["sub"], first.claims["sub"]);
}

async fn assert_keeps_login(p: &Provider, changes: &[(&str, &str)]) {
    let first = p.flow(&[]).await;
    p.skip_seconds(2).await;
    let second = p.flow(changes).await;
    for name in ["sub", "sid", "auth_time"] {
        assert_eq!(second.claims[name], first.claims[name], "{name}");
    }
}

async fn prompt_login(p: &Provider) {
    assert_logs_in_again(p, ("prompt", "login")).await;
}

async fn prompt_none_not_logged_in(p: &Provider) {
    let error = p.app.error(&p.site.browser(), &[SILENT]).await;
    assert_eq!(error, "login_required");
}

async fn prompt_none_logged_in(p: &Provider) {
    assert_keeps_login(p, &[SILENT]).await;
    let error = p.app.error(&p.browser, &[("prompt", "none login")]).await;
    assert_eq!(error, "invalid_request");
}

async fn max_age_1(p: &Provider) {
    assert_logs_in_again(p, ("max_age", "1")).await;
}

async fn max_age_10000(p: &Provider) {
    assert_keeps_login(p, &[("max_age", "10000")]).await;
}

async fn unknown_parameter(p: &Provider) {
    assert_keeps_login(p, &[("approval_prompt", "force")]).await;
}

async fn id_token_hint(p: &Provider) {
    let hint = p.flow(&[]).await.id_token;
    let changes = [SILENT, ("id_token_hint", hint.as_str())];
    assert_keeps_login(p, &changes).await;
    Box::pin(p.site.cluster.sets_up_app(&NG)).await;
    let another_person = Box::pin(p.site.logged_in(&NG)).await;
    assert_eq!(
        p.app.error(&another_person, &changes).await,
        "login_required"
    );
}

async fn login_hint(p: &Provider) {
    let browser = p.site.browser();
    let page = p.app.authorize(&browser, &[("login_hint", WONG.id)]).await;
    let form = password_form(&browser, page).await;
    form.assert_has(&format!("name=\"user_id\" value=\"{}\"", WONG.id));
    let hint = [("login_hint", "\"><b>nobody@example.com")];
    let page = p.app.authorize(&browser, &hint).await;
    let form = password_form(&browser, page).await;
    form.assert_has("name=\"user_id\" value=\"\"");
    p.app.finish(&p.log_in(&browser, form, &WONG).await).await;
}

async fn ui_locales(p: &Provider) {
    for (locales, language) in [("se", "en"), ("se zh-HK en", "zh-Hant")] {
        let browser = p.site.browser();
        let page = p.app.authorize(&browser, &[("ui_locales", locales)]).await;
        let form = password_form(&browser, page).await;
        form.assert_has(&format!("<html lang=\"{language}\""));
    }
}

async fn claims_locales(p: &Provider) {
    assert_keeps_login(p, &[("claims_locales", "se")]).await;
}

async fn acr_values(p: &Provider) {
    const OTP: &str = "urn:tidemark:acr:otp";
    for values in ["1 2", OTP] {
        assert_eq!(p.flow(&[("acr_values", values)]).await.claims["acr"], OTP);
    }
    let card = [SILENT, ("acr_values", "urn:tidemark:acr:smartcard")];
    assert_eq!(p.app.error(&p.browser, &card).await, "login_required");
}

async fn assert_reuse_ends_tokens(p: &Provider, after_seconds: u64) {
    let code = p.app.code(&p.browser, &[]).await;
    let tokens = p.app.accept(&p.app.redeem(&code).await).await;
    p.skip_seconds(after_seconds).await;
    p.app.assert_valid(&tokens).await;
    assert_error(&p.app.redeem(&code).await, 400, "invalid_grant");
    p.app.assert_invalid(&tokens).await;
}

async fn codereuse(p: &Provider) {
    assert_reuse_ends_tokens(p, 0).await;
}

async fn codereuse_30seconds(p: &Provider) {
    assert_reuse_ends_tokens(p, 30).await;
}

async fn registered_redirect_uri(p: &Provider) {
    for uri in [
        format!("{CALLBACK}/"),
        format!("{CALLBACK}?next=1"),
        CALLBACK.to_uppercase(),
        "https://other.invalid/callback".to_owned(),
        String::new(),
    ] {
        let changes = [SILENT, ("redirect_uri", uri.as_str())];
        let page = p.app.authorize(&p.browser, &changes).await;
        assert_refusal_page(&page, 400, "redirect_uri");
    }
    let page = p
        .app
        .authorize(&p.browser, &[("client_id", "nobody")])
        .await;
    assert_refusal_page(&page, 400, "no client is registered");
}

async fn post_request(p: &Provider) {
    let form = p.app.parameters(&[]);
    let redirect = p.browser.post("/oauth2/authorize", &form).await;
    assert_eq!(p.app.finish(&redirect).await.claims["nonce"], NONCE);
}

async fn client_secret_post(p: &Provider) {
    let code = p.app.code(&p.browser, &[]).await;
    let mut fields = p.app.grant(&code);
    fields.extend([("client_id", p.app.id), ("client_secret", "wrong")]);
    assert_error(&p.app.post(TOKEN, "", &fields).await, 401, "invalid_client");
    fields.pop();
    fields.push(("client_secret", p.app.secret.as_str()));
    p.app.accept(&p.app.post(TOKEN, "", &fields).await).await;
}

async fn request_uri_unsigned(p: &Provider) {
    let changes = [("request_uri", "urn:example:request")];
    let error = p.app.error(&p.browser, &changes).await;
    assert_eq!(error, "request_uri_not_supported");
}

async fn unsigned_request_object(p: &Provider) {
    let object = jwt::unsigned(&json!({ "state": STATE, "nonce": "another nonce" }));
    let error = p
        .app
        .error(&p.browser, &[("request", object.as_str())])
        .await;
    assert_eq!(error, "request_not_supported");
}

async fn claims_essential(p: &Provider) {
    let claims = json!({ "userinfo": { "name": { "essential": true } } }).to_string();
    assert_keeps_login(p, &[("claims", claims.as_str())]).await;
}

async fn request_object_with_redirect_uri(p: &Provider) {
    let object = jwt::unsigned(&json!({ "redirect_uri": CALLBACK }));
    let changes = [
        ("request", object.as_str()),
        ("redirect_uri", "https://other.invalid/callback"),
    ];
    let page = p.app.authorize(&p.browser, &changes).await;
    assert_refusal_page(&page, 400, "is not registered");
}

async fn refresh_token(p: &Provider) {
    let first = p.flow(&[("scope", "openid offline_access")]).await;
    assert_error(&p.other.refresh(&first.refresh).await, 400, "invalid_grant");
    p.skip_seconds(301).await;
    assert_error(&p.app.userinfo(&first.access).await, 401, "invalid_token");
    let second = p.app.accept(&p.app.refresh(&first.refresh).await).await;
    assert_eq!(second.refresh, first.refresh);
    for name in ["sub", "sid", "auth_time", "acr"] {
        assert_eq!(second.claims[name], first.claims[name], "{name}");
    }
    assert!(second.claims["iat"].as_u64() > first.claims["iat"].as_u64());
    assert_eq!(second.claims.get("nonce"), None);
    p.app.assert_valid(&second).await;
}

async fn valid_pkce(p: &Provider) {
    // A client that may omit PKCE is bound by a challenge that it does send.
    let client = RelyingParty {
        uses_pkce: true,
        ..p.app.clone()
    };
    let code = client.code(&p.browser, &[]).await;
    assert_error(&p.app.redeem(&code).await, 400, "invalid_grant");
    let (wrong, mut fields) = (VERIFIER.to_uppercase(), p.app.grant(&code));
    fields.push(("code_verifier", wrong.as_str()));
    assert_error(&client.call(TOKEN, &fields).await, 400, "invalid_grant");
    client.accept(&client.redeem(&code).await).await;
    for changes in [
        [("code_challenge", ""), ("code_challenge_method", "")],
        [
            ("code_challenge", VERIFIER),
            ("code_challenge_method", "plain"),
        ],
    ] {
        assert_eq!(p.other.error(&p.browser, &changes).await, "invalid_request");
    }
}
