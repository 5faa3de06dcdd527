//! Tests the header in which a client names the rules version that it knows.

use client::rpc;
use domain::access::approval::Act;
use domain::access::policy::Policy;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::{GetPolicyRequest, SetPolicyRequest};
use tests::Cluster;
use tests::calls::send;
use tests::cluster::{Shape, refused};
use tonic::Request;

fn knowing<T>(version: &'static str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let version = version.parse().unwrap();
    request.metadata_mut().insert(proto::header::RULES, version);
    request
}

async fn signed(
    cluster: &Cluster,
    operator: usize,
    policy: &Policy,
    etag: &str,
) -> SetPolicyRequest {
    let act = Act::Policy(Box::new(policy.clone()), etag.parse().ok());
    SetPolicyRequest {
        request_id: cluster.id(),
        policy_toml: toml::to_string(policy).unwrap(),
        etag: etag.to_owned(),
        dry_run: false,
        approval: Some(cluster.signed(operator, &act).await),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_of_an_older_version_edits_the_policy_without_seeing_or_losing_newer_keys() {
    let cluster = Box::pin(Cluster::small(Shape::OneNode)).await;
    let client = |operator| PolicyServiceClient::new(cluster.dial_operator(operator, 1));
    let stored = || cluster.node(1).lines().main().state().policy().clone();
    let mut full = Policy {
        credential_import_closed: true,
        ..stored()
    };
    for operator in [1, 2] {
        let message = signed(&cluster, operator, &full, "").await;
        let set = rpc!(PolicyServiceClient::set_policy);
        send(cluster.operators(operator), &message, set)
            .await
            .unwrap();
    }

    for version in ["4", "five"] {
        let shown = client(1)
            .get_policy(knowing(version, GetPolicyRequest {}))
            .await;
        assert_eq!(refused(shown), "MALFORMED_RULES");
    }
    let shown = client(1)
        .get_policy(knowing("5", GetPolicyRequest {}))
        .await;
    let shown = shown.unwrap().into_inner();
    let comment = shown.policy_toml.lines().next().unwrap();
    assert!(comment.ends_with("credential_import_closed"), "{comment}");
    let mut edited: Policy = toml::from_str(&shown.policy_toml).unwrap();
    assert!(!edited.credential_import_closed);
    assert_eq!(shown.etag, edited.digest().to_string());

    (edited.activations_an_hour, full.activations_an_hour) = (1, 1);
    let mut dry_run = signed(&cluster, 1, &edited, &shown.etag).await;
    (dry_run.dry_run, dry_run.approval) = (true, None);
    client(1).set_policy(knowing("5", dry_run)).await.unwrap();
    for operator in [1, 2] {
        let message = signed(&cluster, operator, &edited, &shown.etag).await;
        client(operator)
            .set_policy(knowing("5", message))
            .await
            .unwrap();
    }
    assert_eq!(stored(), full);

    // Release 0.3.0 names no version, and sends a policy that it cannot parse unsigned.
    let mut unsigned = signed(&cluster, 1, &full, "").await;
    unsigned.approval = None;
    let refusal = client(1).set_policy(unsigned).await;
    let message = refusal.as_ref().unwrap_err().message();
    assert!(message.contains("0.3.0 cannot sign"), "{message}");
    assert_eq!(refused(refusal), "APPROVAL_UNSIGNED");
}
