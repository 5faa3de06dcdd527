//! Tests listing and refusing the passkeys that were enrolled before a hardware allow-list.

use client::rpc;
use proto::auth::v1 as auth;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::SetPolicyRequest;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use tests::Cluster;
use tests::calls::{send, send_as};
use tests::cast::WONG;
use tests::cluster::refused;
use tests::token::ADDRESS;

use super::front_end::{enable, log_in_alone, set_up, sign};

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_lists_a_passkey_outside_the_allow_list_and_enforcement_refuses_it() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    Box::pin(enable(&cluster)).await;
    let (mut passkey, _) = Box::pin(set_up(&cluster, &WONG)).await;
    let mut policy = cluster.policy().await;
    policy.passkeys.as_mut().unwrap().enforce_allow_list = true;
    let without_anchors = Box::pin(cluster.set_policy(1, &policy)).await;
    assert_eq!(refused(without_anchors), "BAD_POLICY");

    let anchor = cluster.card_authority().certificate_pem().to_owned();
    policy.passkeys.as_mut().unwrap().attestation_anchors = vec![anchor];
    let message = SetPolicyRequest {
        request_id: cluster.id(),
        policy_toml: toml::to_string(&policy).unwrap(),
        dry_run: true,
        ..SetPolicyRequest::default()
    };
    let call = rpc!(PolicyServiceClient::set_policy);
    let report = Box::pin(send(cluster.operators(1), &message, call))
        .await
        .unwrap();
    assert_eq!(
        (report.unlisted_passkey_count, report.locked_out_count),
        (1, 1)
    );
    assert_eq!(report.unlisted_passkeys[0].user_id, WONG.id);
    Box::pin(log_in_alone(&cluster, &WONG, &mut passkey))
        .await
        .unwrap();

    // A card's login outlasts the enforcement, and so does its open step-up.
    let (front, token) = (cluster.front(), Box::pin(cluster.with_card(&WONG)).await);
    let message = auth::BeginStepUpRequest {
        request_id: cluster.id(),
        act: auth::StepUpAct::ManageAuthenticators.into(),
        client_address: ADDRESS.to_owned(),
        ..Default::default()
    };
    let call = rpc!(AuthServiceClient::begin_step_up);
    let begun = Box::pin(send_as(&front, &token.text, &message, call))
        .await
        .unwrap();
    Box::pin(cluster.apply_policy(&policy)).await;
    let login = Box::pin(log_in_alone(&cluster, &WONG, &mut passkey)).await;
    assert_eq!(refused(login), "PASSKEY_NOT_ALLOWED");
    let assertion = sign(&mut passkey, &begun.passkey_challenge.unwrap().challenge);
    let message = auth::VerifyStepUpRequest {
        request_id: cluster.id(),
        step_up_id: begun.step_up_id,
        factor: Some(auth::verify_step_up_request::Factor::Passkey(assertion)),
        client_address: ADDRESS.to_owned(),
    };
    let call = rpc!(AuthServiceClient::verify_step_up);
    let step_up = Box::pin(send_as(&front, &token.text, &message, call)).await;
    assert_eq!(refused(step_up), "CREDENTIALS_REJECTED");
    cluster.end().await;
}
