//! A request id that is dated ahead does not run again after a quick rollover.

use client::rpc;
use domain::UnixMs;
use proto::admin::v1::SuspendAccountRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::operator::v1::Answer;
use tests::Cluster;
use tests::calls::send;
use tests::cast::WONG;
use tests::cluster::{WEST, refused};

fn id_dated(at: UnixMs) -> String {
    let nanos = u32::try_from(at.0 % 1_000 * 1_000_000).unwrap();
    let time = uuid::Timestamp::from_unix(uuid::NoContext, at.0 / 1_000, nanos);
    uuid::Uuid::new_v7(time).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_of_a_branchs_request_is_not_executed_on_the_main_line() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.session_2().await;
    cluster.at("2023-06-10 22:59").await;
    cluster.until(cluster.now().await.plus(58_000)).await;
    let dated = cluster.now().await.plus(4_500);
    let suspend = SuspendAccountRequest {
        request_id: id_dated(dated),
        name: WONG.resource(),
        reason: "a test".to_owned(),
        ..Default::default()
    };
    let method = || rpc!(AccountServiceClient::suspend_account);
    send(&cluster.operators_at(WEST), &suspend, method())
        .await
        .unwrap();
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;

    // On a slow machine, the rollover comes after the id's date, which then refuses it.
    let retry = send(cluster.operators(1), &suspend, method()).await;
    assert_eq!(refused(retry), "LINE_CHANGED");
    cluster.end().await;
}
