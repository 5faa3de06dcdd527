//! Setting the policy through the operators' API.

use domain::access::approval::Act;
use drill::scenario::seen;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::{GetPolicyRequest, SetPolicyRequest};
use tests::calls::update;
use tests::cluster::{Cluster, Shape};

use super::support::{EAST, reason};

#[tokio::test(flavor = "multi_thread")]
async fn policy_may_not_need_more_approvals_than_there_are_operators() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let before = cluster.policy().await;
    let operators = u32::try_from(cluster.profile().file().operators.len()).unwrap();
    let mut policy = before.clone();
    policy.approvals = operators + 1;
    for operator in [1, 2] {
        let refused = cluster.set_policy(operator, &policy).await.unwrap_err();
        assert_eq!(reason(&refused), "BAD_POLICY");
    }
    assert_eq!(cluster.policy().await, before);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_update_with_stale_etag_is_rejected_but_a_retry_succeeds() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let mut client = PolicyServiceClient::new(cluster.dial_operator(1, EAST));
    let original = client.get_policy(GetPolicyRequest {}).await.unwrap();
    let original = original.into_inner();
    let text = |contact: &str| -> String {
        original
            .policy_toml
            .lines()
            .map(|line| match line.split_once(" = ") {
                Some(("support_contact", _)) => format!("support_contact = \"{contact}\"\n"),
                Some(_) | None => format!("{line}\n"),
            })
            .collect()
    };
    let position = seen(cluster.operators(1)).await.unwrap();
    let set = |operator: usize, contact: &str| {
        let policy_toml = text(contact);
        let policy = toml::from_str(&policy_toml).unwrap();
        let act = Act::Policy(Box::new(policy), Some(original.etag.parse().unwrap()));
        SetPolicyRequest {
            request_id: cluster.id(),
            policy_toml,
            etag: original.etag.clone(),
            dry_run: false,
            approval: Some(cluster.signer(operator).sign(&act, &position).unwrap()),
        }
    };
    let first = set(1, "the first");
    let response = client
        .set_policy(update(first.clone()))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((response.approval_count, response.needed_count), (1, 2));
    let in_force = client.get_policy(GetPolicyRequest {}).await.unwrap();
    assert_eq!(
        in_force.into_inner().etag,
        original.etag,
        "one operator alone"
    );
    let mut other = PolicyServiceClient::new(cluster.dial_operator(2, EAST));
    let unsigned = SetPolicyRequest {
        approval: None,
        ..set(2, "the first")
    };
    let refused = other.set_policy(update(unsigned)).await.unwrap_err();
    assert_eq!(reason(&refused), "APPROVAL_UNSIGNED");
    other.set_policy(update(set(2, "the first"))).await.unwrap();
    let second = set(1, "the second");
    let refused = client.set_policy(update(second)).await.unwrap_err();
    assert_eq!(reason(&refused), "ETAG_MISMATCH");
    // A retry of the request that succeeded succeeds again, despite its stale etag.
    let again = SetPolicyRequest {
        approval: set(1, "the first").approval,
        ..first
    };
    client.set_policy(update(again)).await.unwrap();
    let in_force = client.get_policy(GetPolicyRequest {}).await.unwrap();
    assert!(in_force.into_inner().policy_toml.contains("the first"));
    cluster.end().await;
}
