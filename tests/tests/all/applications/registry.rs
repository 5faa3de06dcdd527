//! Tests `ApplicationService`, and the signing keys of its clients.

use std::sync::Arc;

use client::rpc;
use credential::jose::opaque::client_secret_digest;
use credential::keys::key_file::Purpose;
use domain::State;
use domain::access::approval::Act;
use domain::sso::application::Application;
use domain::sso::signing_key::{self, PUBLICATION_LEAD_MS};
use proto::account::v1::Portal;
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::{
    ApplicationSettings, ClientSettings, ListApplicationsRequest, RegisterApplicationRequest,
    RegisterApplicationResponse, RetireClientRequest,
};
use server::convert::application::read_settings;
use tests::Cluster;
use tests::calls::send;
use tests::cluster::{Shape, refused, until};
use tonic::Status;

const CALLBACK: &str = "https://trading.example/callback";

async fn signed(
    cluster: &Cluster,
    operator: usize,
    uri: &str,
    new_secret: bool,
) -> RegisterApplicationRequest {
    let settings = ApplicationSettings {
        application: "trading".to_owned(),
        label: "Trading".to_owned(),
        portal: Portal::Ccms.into(),
        client: Some(ClientSettings {
            issuer: "https://login.example".to_owned(),
            redirect_uris: vec![uri.to_owned()],
            ..ClientSettings::default()
        }),
        ..ApplicationSettings::default()
    };
    let act = Act::Application(Box::new(read_settings(&settings).unwrap()), new_secret);
    RegisterApplicationRequest {
        approval: Some(cluster.signed(operator, &act).await),
        request_id: cluster.id(),
        settings: Some(settings),
        new_secret,
        overlap_seconds: 0,
        reason: "test".to_owned(),
        validate_only: false,
    }
}

/// Sends the request once, and without a deadline: the first one waits for an RSA key.
async fn submit(
    cluster: &Cluster,
    operator: usize,
    message: RegisterApplicationRequest,
) -> Result<RegisterApplicationResponse, Status> {
    let mut client = ApplicationServiceClient::new(cluster.dial_operator(operator, 1));
    Ok(
        Box::pin(client.register_application(tests::calls::update(message)))
            .await?
            .into_inner(),
    )
}

async fn approve(
    cluster: &Cluster,
    operator: usize,
    new_secret: bool,
) -> RegisterApplicationResponse {
    let message = Box::pin(signed(cluster, operator, CALLBACK, new_secret)).await;
    submit(cluster, operator, message).await.unwrap()
}

fn state(cluster: &Cluster) -> Arc<State> {
    cluster.node(1).lines().main().state()
}

fn stored(cluster: &Cluster) -> Option<Application> {
    state(cluster).sso().applications().next().cloned()
}

fn published(cluster: &Cluster) -> Vec<u32> {
    signing_key::published(&state(cluster))
        .map(|key| key.id)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_operators_register_a_client_whose_secret_is_shown_once() {
    let cluster = Box::pin(Cluster::small(Shape::OneNode)).await;
    let insecure = signed(&cluster, 1, "http://trading.example/callback", false).await;
    assert_eq!(refused(submit(&cluster, 1, insecure).await), "BAD_VALUES");
    assert!(published(&cluster).is_empty());

    // One operator is not enough, however often they approve.
    for _ in 0..2 {
        let first = approve(&cluster, 1, false).await;
        assert_eq!(
            (first.approval_count, first.client_secret.as_str()),
            (1, "")
        );
    }
    let mut dry = signed(&cluster, 2, CALLBACK, false).await;
    dry.validate_only = true;
    assert_eq!(submit(&cluster, 2, dry).await.unwrap().client_secret, "");
    let listed = send(
        cluster.operators(1),
        &ListApplicationsRequest {},
        rpc!(ApplicationServiceClient::list_applications),
    )
    .await
    .unwrap();
    assert_eq!((listed.applications.len(), listed.waiting.len()), (0, 1));

    let last = signed(&cluster, 2, CALLBACK, false).await;
    let secret = submit(&cluster, 2, last.clone())
        .await
        .unwrap()
        .client_secret;
    assert!(signing_key::current(&state(&cluster), state(&cluster).header().clock).is_some());
    let repeated = submit(&cluster, 2, last).await;
    let message = repeated.as_ref().unwrap_err().message();
    assert!(
        message.contains("secret cannot be shown again"),
        "{message}"
    );
    assert_eq!(refused(repeated), "ALREADY_DONE");
    let digest = || stored(&cluster).unwrap().secret;
    assert_eq!(digest(), Some(client_secret_digest(&secret)));

    assert_eq!(approve(&cluster, 1, true).await.client_secret, "");
    assert_eq!(digest(), Some(client_secret_digest(&secret)));
    let second = approve(&cluster, 2, true).await.client_secret;
    assert_ne!(second, secret);
    assert_eq!(digest(), Some(client_secret_digest(&second)));

    let message = RetireClientRequest {
        request_id: cluster.id(),
        application: "trading".to_owned(),
        reason: "leaked".to_owned(),
        validate_only: false,
    };
    send(
        cluster.operators(1),
        &message,
        rpc!(ApplicationServiceClient::retire_client),
    )
    .await
    .unwrap();
    assert!(stored(&cluster).unwrap().client().is_none());
    assert_eq!(digest(), None);

    // A client that is registered again gets a new secret.
    approve(&cluster, 1, false).await;
    let third = approve(&cluster, 2, false).await.client_secret;
    assert_ne!(third, second);
    assert_eq!(digest(), Some(client_secret_digest(&third)));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_signing_key_is_published_an_hour_before_it_signs() {
    let cluster = Box::pin(Cluster::small(Shape::OneNode)).await;
    for operator in [1, 2] {
        approve(&cluster, operator, false).await;
    }
    let first = published(&cluster)[0];
    cluster.install_key_file(&cluster.with_new_key(3, Purpose::Digest), [1]);
    cluster.announced(1, 3).await;
    // The key goes into use as early as possible, without waiting for its signing keys.
    cluster.put_to_use(3).await;
    until("both keys are published", async || {
        (published(&cluster) == [first, 3]).then_some(())
    })
    .await;

    let rotated = state(&cluster);
    let since = signing_key::published(&rotated)
        .last()
        .unwrap()
        .published_at;
    let signs = |ms: u64| signing_key::current(&rotated, since.plus(ms)).unwrap().id;
    assert_eq!(signs(PUBLICATION_LEAD_MS - 1), first);
    assert_eq!(signs(PUBLICATION_LEAD_MS), 3);
    cluster.end().await;
}
