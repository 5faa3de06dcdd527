//! Scenario directives that play an OpenID Connect client, over gRPC.

use client::rpc;
use proto::oidc::v1::authorize_response::Next;
use proto::oidc::v1::provider_service_client::ProviderServiceClient;
use proto::oidc::v1::{AuthorizeRequest, BrowserLogins, CallEndpointRequest, Endpoint};
use serde_json::Value;
use tests::Cluster;
use tests::calls::send;

use super::Variables;
use super::passkeys::ORIGIN;

const CALLBACK: &str = "https://app.example/callback";
const VERIFIER: &str = "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv";
/// The SHA-256 hash of `VERIFIER`.
const CHALLENGE: &str = "7w_YNF9DSfIdPf_pRjSq646_kPr-2-o9NAl16JGghdM";

/// Runs a directive. A confidential client's secret is in `SECRET_<client>`. The latest refresh
/// token is kept in `REFRESH_<client>`.
pub(super) async fn run_directive(clients: &Cluster, words: &[&str], variables: &mut Variables) {
    let (application, error) = match *words {
        [_, application] => (application, None),
        [_, application, "refused", error] => (application, Some(error)),
        _ => panic!("unknown directive: {words:?}"),
    };
    let refresh = format!("REFRESH_{application}");
    let grant = if words[0] == "@authorize" {
        let code = authorize(clients, application, &variables["TOKEN"]).await;
        format!("authorization_code&code={code}&redirect_uri={CALLBACK}&code_verifier={VERIFIER}")
    } else {
        format!("refresh_token&refresh_token={}", variables[&refresh])
    };
    let mut parameters = format!("client_id={application}&grant_type={grant}");
    if let Some(secret) = variables.get(&format!("SECRET_{application}")) {
        parameters.push_str(&format!("&client_secret={secret}"));
    }
    let message = CallEndpointRequest {
        origin: ORIGIN.to_owned(),
        endpoint: Endpoint::Token.into(),
        parameters,
        ..Default::default()
    };
    let call = rpc!(ProviderServiceClient::call_endpoint);
    let response = Box::pin(send(&clients.front(), &message, call)).await;
    let body: Value = serde_json::from_str(&response.unwrap().json_body).unwrap();
    assert_eq!(body["error"].as_str(), error, "{words:?}: {body}");
    assert_eq!(body["access_token"].is_string(), error.is_none(), "{body}");
    if let Some(token) = body["refresh_token"].as_str() {
        variables.insert(refresh, token.to_owned());
    }
}

/// Returns an authorization code for a user's login.
async fn authorize(clients: &Cluster, application: &str, token: &str) -> String {
    let message = AuthorizeRequest {
        origin: ORIGIN.to_owned(),
        parameters: format!(
            "client_id={application}&response_type=code&scope=openid&redirect_uri={CALLBACK}\
             &code_challenge={CHALLENGE}&code_challenge_method=S256"
        ),
        logins: Some(BrowserLogins {
            user_token: token.to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let call = rpc!(ProviderServiceClient::authorize);
    let response = Box::pin(send(&clients.front(), &message, call)).await;
    let next = response.unwrap().next;
    let Some(Next::RedirectUrl(url)) = &next else {
        panic!("{application} does not accept the login: {next:?}");
    };
    let code = url
        .split(['?', '&'])
        .find_map(|pair| pair.strip_prefix("code="));
    code.unwrap_or_else(|| panic!("no code in {url}"))
        .to_owned()
}
