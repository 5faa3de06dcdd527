//! Tests responses, status and mail while the secondary centre confirms no writes (replication.md,
//! "Protection").

use client::request;
use consensus::Proposal;
use consensus::replication::line::Error;
use domain::access::policy::Policy;
use domain::topology::protection::Mode;
use domain::{Actor, Command};
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{GetAccountRequest, SuspendAccountRequest};
use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::header::PROTECTION;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::{GetStatusRequest, GetStatusResponse, ProtectionMode, Verdict};
use tests::cast::{CHAN, LAU, LEE, OTP, Person, TAM};
use tests::cluster::{EAST, refused, settled, until};
use tests::token::ADDRESS;
use tests::{By, Cluster};

const SUSPENDED: &str = "Your account was suspended.";

async fn status(cluster: &Cluster, node: u64) -> GetStatusResponse {
    let endpoints = cluster.operators(1);
    let endpoint = endpoints
        .iter()
        .find(|endpoint| endpoint.node == node)
        .unwrap();
    let response = ClusterServiceClient::new(endpoint.channel.clone())
        .get_status(request(GetStatusRequest::default()))
        .await;
    response.unwrap().into_inner()
}

/// Suspends an account through `node`. Returns the response's protection metadata, if any.
async fn suspend_via(cluster: &Cluster, node: u64, person: &Person) -> Option<String> {
    let endpoints = cluster.operators(1);
    let endpoint = endpoints
        .iter()
        .find(|endpoint| endpoint.node == node)
        .unwrap();
    let message = SuspendAccountRequest {
        request_id: cluster.id(),
        name: person.resource(),
        reason: "the card was stolen".to_owned(),
        ..SuspendAccountRequest::default()
    };
    let response = AccountServiceClient::new(endpoint.channel.clone())
        .suspend_account(request(message))
        .await
        .unwrap();
    let flag = response.metadata().get(PROTECTION)?;
    Some(flag.to_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn change_that_the_secondary_lacks_is_flagged_as_degraded() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    until("replication is not degraded", async || {
        let protection = status(&cluster, 2).await.protection?;
        protection.degraded_time.is_none().then_some(())
    })
    .await;
    let before = status(&cluster, 2).await.protection.unwrap();
    assert_eq!(before.mode(), ProtectionMode::Sync);
    assert_eq!(suspend_via(&cluster, 3, &CHAN).await, None);

    cluster.stop(5).await;
    cluster.stop(6).await;
    let flag = suspend_via(&cluster, 3, &TAM).await;
    assert_eq!(flag.as_deref(), Some("degraded"));
    let degraded = status(&cluster, 3).await;
    assert_eq!(degraded.verdict(), Verdict::Warning);
    let reasons = &degraded.reasons;
    assert!(
        reasons
            .iter()
            .any(|reason| reason.contains(": degraded since")),
        "{reasons:?}"
    );
    let counted = degraded.protection.unwrap().degraded_count;
    assert_eq!(counted, before.degraded_count + 1);
    // Logins continue while replication is degraded.
    cluster.with_card(&LAU).await;

    cluster.restart(5).await;
    cluster.restart(6).await;
    let after = until("replication has recovered", async || {
        let protection = status(&cluster, 4).await.protection?;
        protection.degraded_time.is_none().then_some(protection)
    })
    .await;
    assert!(after.degraded_ms > before.degraded_ms);
    let kinds = cluster.audited_kinds().await;
    for kind in ["ProtectionDegraded", "ProtectionRecovered"] {
        assert!(kinds.contains_key(kind), "{kind}: {kinds:?}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notice_is_mailed_only_after_its_change_is_protected() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let strict = Policy {
        protection: Mode::Strict,
        ..cluster.policy().await
    };
    cluster.apply_policy(&strict).await;
    suspend_via(&cluster, 3, &CHAN).await;
    let notice = cluster.notice(&CHAN, SUSPENDED).await;
    assert!(!notice.drill, "{}", notice.text);

    cluster.stop(5).await;
    cluster.stop(6).await;
    let leader = cluster.main_leader().await;
    let endpoints = cluster.operators(1).to_vec();
    let endpoint = endpoints
        .iter()
        .find(|endpoint| endpoint.node == leader)
        .unwrap();
    // Propose directly, because an RPC would fail at its initial read. This simulates a call whose
    // read came before the secondary failed: the entry commits, but is not acknowledged.
    let suspend = domain::directory::account::Command::Suspend {
        account: TAM.id.parse().unwrap(),
        token: None,
        reason: "the card was stolen".to_owned(),
    };
    let main = cluster.node(leader).lines().main();
    let unknown = main.propose(Proposal {
        actor: Actor::Operator("alice".parse().unwrap()),
        request: None,
        command: Command::Account(suspend),
        address: None,
    });
    let unknown = unknown.await;
    assert!(matches!(unknown, Err(Error::OutcomeUnknown)), "{unknown:?}");
    let refusing = AccountServiceClient::new(endpoint.channel.clone())
        .suspend_account(request(SuspendAccountRequest {
            request_id: cluster.id(),
            name: TAM.resource(),
            reason: "the card was stolen".to_owned(),
            ..SuspendAccountRequest::default()
        }))
        .await;
    assert_eq!(refused(refusing), "SECONDARY_UNREACHABLE");
    // Reads fail with the same reason on every primary node.
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.node <= 3) {
        let message = GetAccountRequest {
            name: TAM.resource(),
        };
        let read = AccountServiceClient::new(endpoint.channel.clone())
            .get_account(request(message))
            .await;
        assert_eq!(
            refused(read),
            "SECONDARY_UNREACHABLE",
            "node {}",
            endpoint.node
        );
    }
    let state = main.state();
    let account = state.account(&TAM.id.parse().unwrap()).unwrap().clone();
    assert!(!account.active(), "the suspension was not committed");
    assert_eq!(cluster.waiting_at(leader), 1);
    assert!(cluster.notices(&TAM, SUSPENDED).is_empty());

    cluster.restart(5).await;
    let notice = cluster.notice(&TAM, SUSPENDED).await;
    assert_eq!(notice.node, cluster.main_leader().await);
    cluster.end().await;
}

fn login_codes(cluster: &Cluster, person: &Person) -> usize {
    let mails = cluster.mails();
    let to = person.email.unwrap();
    let codes = mails
        .iter()
        .filter(|mail| mail.kind == "login-code" && mail.to == to);
    codes.count()
}

#[tokio::test(flavor = "multi_thread")]
async fn in_strict_mode_a_login_fails_without_emailing_a_code_if_the_secondary_is_down() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_mail(&LEE).await;
    let strict = Policy {
        protection: Mode::Strict,
        ..cluster.policy().await
    };
    cluster.apply_policy(&strict).await;
    let by_mail = || cluster.log_in(&LEE, LEE.otp_option(), OTP, By::Mail);
    settled(by_mail).await.unwrap();
    let before = login_codes(&cluster, &LEE);
    assert!(before > 0, "the test must be able to count mailed codes");

    cluster.stop(5).await;
    cluster.stop(6).await;
    let leader = cluster.main_leader().await;
    let mut endpoints = cluster.front_at(EAST);
    endpoints.retain(|endpoint| endpoint.node == leader);
    let message = BeginLoginRequest {
        request_id: cluster.id(),
        user_id: LEE.id.to_owned(),
        option: LEE.otp_option().to_owned(),
        password: OTP.to_owned(),
        client_address: ADDRESS.to_owned(),
    };
    let begun = AuthServiceClient::new(endpoints.first().unwrap().channel.clone())
        .begin_login(request(message))
        .await;
    assert_eq!(refused(begun), "SECONDARY_UNREACHABLE");
    assert_eq!(login_codes(&cluster, &LEE), before);

    cluster.restart(5).await;
    until("reads succeed again", async || {
        let message = GetAccountRequest {
            name: LEE.resource(),
        };
        let endpoint = cluster
            .operators(1)
            .iter()
            .find(|endpoint| endpoint.node == leader)?;
        let read = AccountServiceClient::new(endpoint.channel.clone())
            .get_account(request(message))
            .await;
        read.ok()
    })
    .await;
    let by_mail = || cluster.log_in(&LEE, LEE.otp_option(), OTP, By::Mail);
    settled(by_mail).await.unwrap();
    assert!(login_codes(&cluster, &LEE) > before);
    cluster.end().await;
}
