//! Tests that drill callers never reach production, and production callers never reach the branch.

use client::{request, request_as};
use drill::scenario::at;
use proto::admin::v1::ListAccountsRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{ChangePasswordRequest, ListOwnTokensRequest};
use proto::line::v1::CarryForward;
use proto::operator::v1::GetCanariesRequest;
use proto::operator::v1::canary_service_client::CanaryServiceClient;
use proto::token::v1::WatchRevocationsRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::By;
use tests::cast::{APP, CCMS_OTP, CHAN, OTP};
use tests::cluster::{EAST, S1, WEST, refused};
use tests::shadow::{CANARY, shadow_request};

use super::{DRILL, assert_between_drills, by_card, is_active, landing, prepared};
use crate::monitoring::metrics::scrape;

#[tokio::test(flavor = "multi_thread")]
async fn drill_callers_and_production_callers_each_reach_only_their_own_line() {
    let (cluster, callers) = Box::pin(prepared()).await;
    let front = cluster.at_secondary(&callers.front);
    let back = cluster.at_secondary(&callers.back);
    let front_at_primary = at(&callers.front, &cluster.centre());
    let production = cluster.with_card(&CHAN).await;

    assert_between_drills(&front).await;
    let early = by_card(&cluster, &front, &CHAN).await;
    assert_eq!(refused(early), "SESSION_CLOSED");
    // Neither the status nor the metrics count these refusals.
    let reported = cluster.status(front[0].node).await;
    assert_eq!(reported.refused_outside_session_count, 0);
    let metrics = scrape(&cluster, front[0].node).await;
    let is_counted = |(name, value): (&String, &f64)| name.contains("BeginLogin") && *value > 0.0;
    assert!(!metrics.iter().any(is_counted), "{metrics:?}");

    cluster.open_shadow(&callers, DRILL, false).await;
    let shown = landing(&front).await.unwrap().session.unwrap();
    assert_eq!((shown.session.as_str(), shown.open), (DRILL, true));
    let wrong_centre = by_card(&cluster, &front_at_primary, &CHAN).await;
    let wrong_centre = client::Error::from(wrong_centre.unwrap_err());
    assert_eq!(wrong_centre.reason(), Some("CENTRE_NOT_SERVING"));
    assert_eq!(wrong_centre.metadata("centre"), Some(WEST));
    let person = by_card(&cluster, &front, &CHAN).await;
    assert_eq!(
        refused(person),
        "SESSION_CLOSED",
        "only canaries may log in"
    );

    // For production, the secondary still does not serve.
    let west = cluster.front_at(WEST);
    assert_eq!(landing(&west).await.unwrap().session.unwrap().session, S1);
    let person = by_card(&cluster, &west, &CHAN).await;
    assert_eq!(refused(person), "CENTRE_NOT_SERVING");
    cluster.send_to(WEST);
    cluster.shut_at("2023-06-10 18:00").await;
    cluster.send_to(EAST);
    let mut by_production = AuthServiceClient::new(west[0].channel.clone());
    let with_header = shadow_request(ListOwnTokensRequest::default());
    let with_header = by_production.list_own_tokens(with_header).await;
    assert_eq!(refused(with_header), "NOT_ALLOWED");

    // The canary exists only on the branch, and each token only on its own line.
    Box::pin(cluster.set_up_shadow_canary(&callers)).await;
    let mut script = CanaryServiceClient::new(callers.script[0].channel.clone());
    let on_main = script.get_canaries(request(GetCanariesRequest {})).await;
    assert!(on_main.unwrap().into_inner().accounts.is_empty());
    let canary = cluster.log_in_at(&front, &CANARY, CCMS_OTP, OTP, By::App(APP));
    let canary = canary.await.unwrap();
    let carry = canary.response.carry_forward();
    assert_eq!(carry, CarryForward::DiscardedAtRollover);
    assert!(is_active(&back, &canary).await);
    assert!(!cluster.is_valid(&canary, canary.scope()).await);
    assert!(!is_active(&back, &production).await);
    assert!(cluster.is_valid(&production, production.scope()).await);
    let main = cluster.audit(cluster.operators(1), "main").await;
    assert!(!main.iter().any(|it| it.account.ends_with(CANARY.id)));
    let at_primary = cluster.log_in(&CANARY, CCMS_OTP, OTP, By::App(APP)).await;
    assert_eq!(refused(at_primary), "CREDENTIALS_REJECTED");

    let (front, back) = (front[0].channel.clone(), back[0].channel.clone());
    let mut auth = AuthServiceClient::new(front.clone());
    let change = request_as(ChangePasswordRequest::default(), &canary.text);
    let change = auth.change_password(change).await;
    assert_eq!(refused(change), "DRILL_LOGIN_ONLY");
    let list = request_as(ListAccountsRequest::default(), &canary.text);
    let list = AccountServiceClient::new(front).list_accounts(list).await;
    assert_eq!(refused(list), "DRILL_LOGIN_ONLY");
    let watch = request(WatchRevocationsRequest::default());
    let watch = TokenServiceClient::new(back).watch_revocations(watch).await;
    assert_eq!(refused(watch), "DRILL_LOGIN_ONLY");
    cluster.end().await;
}
