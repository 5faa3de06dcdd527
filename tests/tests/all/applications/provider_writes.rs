//! A public OpenID Connect client over gRPC. For `writes.rs`, it makes each write of
//! `ProviderService` on a branch.

use client::rpc;
use data_encoding::BASE64URL_NOPAD;
use domain::access::approval::Act;
use proto::account::v1::Portal;
use proto::oidc::v1::authorize_response::Next;
use proto::oidc::v1::provider_service_client::ProviderServiceClient;
use proto::oidc::v1::{
    AuthorizeRequest, BrowserLogins, CallEndpointRequest, ContinueLoginRequest, Endpoint,
};
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::{ApplicationSettings, ClientSettings, RegisterApplicationRequest};
use serde_json::Value;
use server::convert::application::read_settings;
use tests::calls::send;
use tests::cast::CHAN;
use tests::{Cluster, Token};
use url::Url;

pub(crate) const ISSUER: &str = "https://login.example";
const CALLBACK: &str = "https://app.example/callback";
const VERIFIER: &str = "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv";

/// Registers the client `app`.
pub(crate) async fn prepare(cluster: &Cluster) {
    Box::pin(register(cluster, "app", false)).await;
}

/// Registers a public client that accepts drills.
pub(crate) async fn register(cluster: &Cluster, client: &str, phishing_resistant: bool) {
    let settings = ApplicationSettings {
        application: client.to_owned(),
        phishing_resistant,
        label: "App".to_owned(),
        portal: Portal::Ccms.into(),
        client: Some(ClientSettings {
            issuer: ISSUER.to_owned(),
            public_client: true,
            redirect_uris: vec![CALLBACK.to_owned()],
            allow_drills: true,
            ..ClientSettings::default()
        }),
        ..ApplicationSettings::default()
    };
    let act = Act::Application(Box::new(read_settings(&settings).unwrap()), false);
    for operator in [1, 2] {
        let message = RegisterApplicationRequest {
            approval: Some(cluster.signed(operator, &act).await),
            request_id: cluster.id(),
            settings: Some(settings.clone()),
            reason: "test".to_owned(),
            ..RegisterApplicationRequest::default()
        };
        // No deadline: the call waits for an RSA key.
        let mut service = ApplicationServiceClient::new(cluster.dial_operator(operator, 1));
        let registered =
            Box::pin(service.register_application(tests::calls::update(message))).await;
        registered.unwrap();
    }
}

async fn token_endpoint(cluster: &Cluster, client: &str, grant: &str) -> Value {
    let message = CallEndpointRequest {
        origin: ISSUER.to_owned(),
        endpoint: Endpoint::Token.into(),
        authorization: String::new(),
        parameters: format!("client_id={client}&{grant}"),
        retry_key: Vec::new(),
    };
    let call = rpc!(ProviderServiceClient::call_endpoint);
    let response = send(&cluster.front(), &message, call).await.unwrap();
    serde_json::from_str(&response.json_body).unwrap()
}

/// Returns the token endpoint's response to the refresh token.
pub(crate) async fn refresh(cluster: &Cluster, token: &str) -> Value {
    let grant = format!("grant_type=refresh_token&refresh_token={token}");
    token_endpoint(cluster, "app", &grant).await
}

/// Sends an authentication request, with `more` parameters, from a browser that has this login.
pub(crate) async fn authorize(cluster: &Cluster, client: &str, login: &Token, more: &str) -> Next {
    let challenge = BASE64URL_NOPAD.encode(&credential::jose::sha256(VERIFIER).0);
    let message = AuthorizeRequest {
        origin: ISSUER.to_owned(),
        parameters: format!(
            "client_id={client}&response_type=code&scope=openid&redirect_uri={CALLBACK}\
             &code_challenge={challenge}&code_challenge_method=S256{more}"
        ),
        logins: Some(BrowserLogins {
            user_token: login.text.clone(),
            administrator_token: String::new(),
        }),
        ..AuthorizeRequest::default()
    };
    let call = rpc!(ProviderServiceClient::authorize);
    let response = send(&cluster.front(), &message, call).await.unwrap();
    response.next.unwrap()
}

/// Runs the code flow, and returns the token endpoint's response.
pub(crate) async fn code_flow(cluster: &Cluster, client: &str, login: &Token, more: &str) -> Value {
    let Next::RedirectUrl(url) = Box::pin(authorize(cluster, client, login, more)).await else {
        panic!("the login was not accepted");
    };
    let url = Url::parse(&url).unwrap();
    let (name, code) = url.query_pairs().into_owned().next().unwrap();
    assert_eq!(name, "code", "{url}");
    let grant = format!(
        "grant_type=authorization_code&code={code}&redirect_uri={CALLBACK}&code_verifier={VERIFIER}"
    );
    Box::pin(token_endpoint(cluster, client, &grant)).await
}

/// Logs a person in to the client, and replaces their login. Returns the client's refresh token.
pub(crate) async fn write_on_branch(cluster: &Cluster) -> String {
    let (front, first) = (cluster.front(), cluster.with_card(&CHAN).await);
    let issued = code_flow(cluster, "app", &first, "").await;

    let message = ContinueLoginRequest {
        access_token: cluster.with_card(&CHAN).await.text,
        previous_token: first.text.clone(),
    };
    let call = rpc!(ProviderServiceClient::continue_login);
    send(&front, &message, call).await.unwrap();
    assert!(!cluster.is_valid(&first, first.scope()).await);
    let refreshed = refresh(cluster, issued["refresh_token"].as_str().unwrap()).await;
    refreshed["refresh_token"].as_str().unwrap().to_owned()
}
