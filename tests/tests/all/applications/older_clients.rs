//! Tests the header in which a client names the rules version that it knows.

use domain::access::approval::Act;
use domain::access::policy::Policy;
use proto::account::v1::Portal;
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::registration_service_client::RegistrationServiceClient;
use proto::operator::v1::{
    ApplicationSettings, GetPolicyRequest, RegisterApplicationRequest, RegisterScriptRequest,
    SetPolicyRequest,
};
use tests::Cluster;
use tests::cluster::{Shape, refused};
use tonic::{Request, Status};

/// The headers of a client whose updates are refused.
const TOO_OLD: [Option<&str>; 3] = [None, Some("4"), Some("7")];

fn knowing<T>(version: Option<&str>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(version) = version {
        let version = version.parse().unwrap();
        request.metadata_mut().insert(proto::header::RULES, version);
    }
    request
}

async fn signed(cluster: &Cluster, operator: usize, policy: &Policy) -> SetPolicyRequest {
    let act = Act::Policy(Box::new(policy.clone()), None);
    SetPolicyRequest {
        request_id: cluster.id(),
        policy_toml: toml::to_string(policy).unwrap(),
        approval: Some(cluster.signed(operator, &act).await),
        ..SetPolicyRequest::default()
    }
}

#[track_caller]
fn assert_names_the_header(refusal: Status) {
    for words in ["`tidemark-rules: 8`", "every field of rules version 8"] {
        assert!(refusal.message().contains(words), "{refusal:?}");
    }
    assert_eq!(refused::<()>(Err(refusal)), "MALFORMED_RULES");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_below_rules_8_reads_the_whole_policy_but_cannot_replace_it() {
    let cluster = Box::pin(Cluster::small(Shape::OneNode)).await;
    let client = |operator| PolicyServiceClient::new(cluster.dial_operator(operator, 1));
    let state = || cluster.node(1).lines().main().state();
    let earlier = state().policy().clone();
    let stored = Policy {
        access_review_days: Some(90),
        ..earlier.clone()
    };
    cluster.apply_policy(&stored).await;

    for version in TOO_OLD {
        let request = knowing(version, GetPolicyRequest {});
        let shown = client(1).get_policy(request).await.unwrap().into_inner();
        let shown: Policy = toml::from_str(&shown.policy_toml).unwrap();
        assert_eq!(shown, stored);
        for operator in [1, 2] {
            let request = knowing(version, signed(&cluster, operator, &earlier).await);
            assert_names_the_header(client(operator).set_policy(request).await.unwrap_err());
        }
        assert_eq!(*state().policy(), stored);
    }
    let request = knowing(Some("eight"), GetPolicyRequest {});
    let unreadable = client(1).get_policy(request).await;
    assert_eq!(refused(unreadable), "MALFORMED_RULES");

    // No refused approval was counted.
    for (operator, count) in [(2, 1), (1, 2)] {
        let request = knowing(Some("8"), signed(&cluster, operator, &earlier).await);
        let response = client(operator).set_policy(request).await.unwrap();
        assert_eq!(response.into_inner().approval_count, count);
    }
    assert_eq!(*state().policy(), earlier);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_of_a_registration_needs_rules_8_too() {
    let cluster = Box::pin(Cluster::small(Shape::OneNode)).await;
    let application = RegisterApplicationRequest {
        request_id: cluster.id(),
        settings: Some(ApplicationSettings {
            application: "ccms".to_owned(),
            label: "Trading".to_owned(),
            portal: Portal::Ccms.into(),
            ..ApplicationSettings::default()
        }),
        reason: "test".to_owned(),
        validate_only: true,
        ..RegisterApplicationRequest::default()
    };
    let script = RegisterScriptRequest {
        request_id: cluster.id(),
        script: "nightly".to_owned(),
        key: "ab".repeat(32),
        reason: "test".to_owned(),
        validate_only: true,
        ..RegisterScriptRequest::default()
    };
    let register = async |version| {
        let mut applications = ApplicationServiceClient::new(cluster.dial_operator(1, 1));
        let mut callers = RegistrationServiceClient::new(cluster.dial_operator(1, 1));
        let first = applications.register_application(knowing(version, application.clone()));
        let second = callers.register_script(knowing(version, script.clone()));
        [Box::pin(first).await.map(drop), second.await.map(drop)]
    };
    for version in TOO_OLD {
        for result in register(version).await {
            assert_names_the_header(result.unwrap_err());
        }
    }
    for result in register(Some("8")).await {
        result.unwrap();
    }
    cluster.end().await;
}
