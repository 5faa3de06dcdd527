//! A minimal OpenID Connect client, which validates every response that it accepts.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use data_encoding::BASE64;
use serde_json::Value;

use super::jwt;
use crate::portal::browser::{Browser, Page};

/// Never contacted: these are only redirect targets.
pub(super) const CALLBACK: &str = "https://app.invalid/callback";
pub(super) const AFTER_LOGOUT: &str = "https://app.invalid/goodbye";
/// It has characters that need escaping.
pub(super) const STATE: &str = "a b&c=d+é/%";
pub(super) const NONCE: &str = "first nonce";
pub(super) const VERIFIER: &str = "a-verifier.with_forty~three-or-more-characters";

pub(super) const TOKEN: &str = "/oauth2/token";
pub(super) const USERINFO: &str = "/oauth2/userinfo";
pub(super) const INTROSPECT: &str = "/oauth2/introspect";
pub(super) const DISCOVERY: &str = "/.well-known/openid-configuration";
pub(super) const SILENT: (&str, &str) = ("prompt", "none");

pub(super) fn encode_form(fields: &[(&str, &str)]) -> String {
    let mut form = url::form_urlencoded::Serializer::new(String::new());
    form.extend_pairs(fields).finish()
}

pub(super) fn decode_form(form: &str) -> BTreeMap<String, String> {
    let pairs = url::form_urlencoded::parse(form.as_bytes());
    pairs.into_owned().collect()
}

/// Returns the JSON body of a response, which must have this status.
#[track_caller]
pub(super) fn body(page: &Page, status: u16) -> Value {
    assert_eq!(page.status, status, "{page:#?}");
    assert_eq!(page.header("content-type"), "application/json");
    serde_json::from_str(&page.body).unwrap()
}

#[track_caller]
pub(super) fn assert_error(page: &Page, status: u16, error: &str) {
    assert_eq!(body(page, status)["error"], error, "{page:#?}");
}

pub(super) fn basic_header(id: &str, secret: &str) -> String {
    let credentials = BASE64.encode(format!("{id}:{secret}").as_bytes());
    format!("authorization: Basic {credentials}\r\n")
}

pub(super) fn bearer_header(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

/// A validated response of the token endpoint.
pub(super) struct Tokens {
    pub(super) access: String,
    pub(super) refresh: String,
    pub(super) id_token: String,
    pub(super) scope: String,
    /// The ID token's claims.
    pub(super) claims: Value,
}

#[derive(Clone)]
pub(super) struct RelyingParty {
    pub(super) id: &'static str,
    /// Empty if the client has no secret.
    pub(super) secret: String,
    pub(super) uses_pkce: bool,
    pub(super) issuer: String,
    pub(super) portal: SocketAddr,
}

impl RelyingParty {
    /// Encodes an authentication request. A change replaces a parameter, or removes it if empty.
    pub(super) fn parameters(&self, changes: &[(&str, &str)]) -> String {
        let challenge = jwt::hash(VERIFIER, 32);
        let mut fields = vec![
            ("client_id", self.id),
            ("redirect_uri", CALLBACK),
            ("response_type", "code"),
            ("scope", "openid"),
            ("state", STATE),
            ("nonce", NONCE),
        ];
        if self.uses_pkce {
            fields.push(("code_challenge", challenge.as_str()));
            fields.push(("code_challenge_method", "S256"));
        }
        fields.retain(|field| changes.iter().all(|change| change.0 != field.0));
        fields.extend(changes.iter().copied());
        fields.retain(|field| !field.1.is_empty());
        encode_form(&fields)
    }

    pub(super) async fn authorize(&self, browser: &Browser, changes: &[(&str, &str)]) -> Page {
        let url = format!("/oauth2/authorize?{}", self.parameters(changes));
        browser.get(&url).await
    }

    /// Validates the redirect to the client, and returns its parameter `name`.
    #[track_caller]
    pub(super) fn returned(&self, redirect: &Page, name: &str) -> String {
        let (target, query) = redirect
            .header("location")
            .split_once('?')
            .unwrap_or_default();
        assert_eq!((redirect.status, target), (303, CALLBACK), "{redirect:#?}");
        let found = decode_form(query);
        assert_eq!(
            (found["state"].as_str(), &found["iss"]),
            (STATE, &self.issuer)
        );
        assert_ne!(found.contains_key("code"), found.contains_key("error"));
        assert!(found.contains_key(name), "no {name} in {found:?}");
        found[name].clone()
    }

    /// Returns the code for a request that needs no page.
    pub(super) async fn code(&self, browser: &Browser, changes: &[(&str, &str)]) -> String {
        self.returned(&self.authorize(browser, changes).await, "code")
    }

    /// Returns the error with which a request is sent back to the client.
    pub(super) async fn error(&self, browser: &Browser, changes: &[(&str, &str)]) -> String {
        self.returned(&self.authorize(browser, changes).await, "error")
    }

    pub(super) async fn get(&self, path: &str, headers: &str) -> Page {
        Browser::new(self.portal).send(path, headers, None).await
    }

    /// Posts a form without cookies, and without adding credentials.
    pub(super) async fn post(&self, path: &str, headers: &str, fields: &[(&str, &str)]) -> Page {
        let headers = format!("content-type: application/x-www-form-urlencoded\r\n{headers}");
        let (server, form) = (Browser::new(self.portal), encode_form(fields));
        server.send(path, &headers, Some(&form)).await
    }

    /// Posts a form with `client_secret_basic`, or with only the `client_id` if there is no secret.
    pub(super) async fn call(&self, path: &str, fields: &[(&str, &str)]) -> Page {
        let (mut fields, mut headers) = (fields.to_vec(), String::new());
        match self.secret.as_str() {
            "" => fields.push(("client_id", self.id)),
            secret => headers = basic_header(self.id, secret),
        }
        self.post(path, &headers, &fields).await
    }

    /// The form that redeems a code.
    pub(super) fn grant<'a>(&self, code: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", CALLBACK),
        ];
        fields.extend(self.uses_pkce.then_some(("code_verifier", VERIFIER)));
        fields
    }

    pub(super) async fn redeem(&self, code: &str) -> Page {
        self.call(TOKEN, &self.grant(code)).await
    }

    pub(super) async fn refresh(&self, token: &str) -> Page {
        let fields = [("grant_type", "refresh_token"), ("refresh_token", token)];
        self.call(TOKEN, &fields).await
    }

    pub(super) async fn userinfo(&self, token: &str) -> Page {
        self.get(USERINFO, &bearer_header(token)).await
    }

    pub(super) async fn introspect(&self, token: &str) -> Value {
        body(&self.call(INTROSPECT, &[("token", token)]).await, 200)
    }

    pub(super) async fn key_set(&self) -> Value {
        body(&self.get("/oauth2/keys", "").await, 200)
    }

    /// Checks a token's signature, issuer and audience, and returns its claims.
    pub(super) async fn verify(&self, token: &str) -> Value {
        assert!(jwt::is_signed(token, &self.key_set().await), "{token}");
        let claims = jwt::unverified_claims(token);
        assert_eq!(claims["iss"], self.issuer);
        assert_eq!(claims["aud"], self.id);
        assert!(claims["iat"].as_u64().unwrap() < claims["exp"].as_u64().unwrap());
        claims
    }

    /// Validates a successful response of the token endpoint.
    pub(super) async fn accept(&self, response: &Page) -> Tokens {
        let found = body(response, 200);
        assert_eq!(response.header("cache-control"), "no-store");
        assert_eq!(found["token_type"], "Bearer");
        assert!((1..=300).contains(&found["expires_in"].as_u64().unwrap()));
        let names = ["access_token", "refresh_token", "id_token", "scope"];
        let [access, refresh, id_token, scope] =
            names.map(|name| found[name].as_str().unwrap().to_owned());
        let claims = self.verify(&id_token).await;
        assert_eq!(claims["at_hash"], jwt::hash(&access, 16));
        assert!(claims["sub"].is_string() && claims["sid"].is_string());
        Tokens {
            access,
            refresh,
            id_token,
            scope,
            claims,
        }
    }

    /// Redeems the code of a redirect to the client.
    pub(super) async fn finish(&self, redirect: &Page) -> Tokens {
        let response = self.redeem(&self.returned(redirect, "code")).await;
        self.accept(&response).await
    }

    /// Runs a code flow that needs no page.
    pub(super) async fn flow(&self, browser: &Browser, changes: &[(&str, &str)]) -> Tokens {
        let redirect = self.authorize(browser, changes).await;
        Box::pin(self.finish(&redirect)).await
    }

    /// Asserts that the access token and the refresh token work.
    pub(super) async fn assert_valid(&self, tokens: &Tokens) {
        let person = body(&self.userinfo(&tokens.access).await, 200);
        assert_eq!(person["sub"], tokens.claims["sub"]);
        let refreshed = self.accept(&self.refresh(&tokens.refresh).await).await;
        assert_eq!(refreshed.claims["sid"], tokens.claims["sid"]);
    }

    /// Asserts that neither the access token nor the refresh token works.
    pub(super) async fn assert_invalid(&self, tokens: &Tokens) {
        assert_error(&self.userinfo(&tokens.access).await, 401, "invalid_token");
        assert_error(&self.refresh(&tokens.refresh).await, 400, "invalid_grant");
    }
}
