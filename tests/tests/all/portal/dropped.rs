//! Tests the call behind the console's list of dropped changes.

use client::rpc;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{ChangeFate, ListDroppedChangesRequest};
use proto::operator::v1::Answer;
use tests::Cluster;
use tests::calls::send;
use tests::cast::{CHAN, CHEUNG, HO, LEE, NG};
use tests::cluster::{WEST, refused};

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_any_size_list_each_dropped_change_once() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.session_2().await;
    let admin = cluster.with_card(&CHEUNG).await;
    for (renamed, suspended) in [(&LEE, &HO), (&CHAN, &NG)] {
        cluster.rename(&admin, renamed, "Other", "").await.unwrap();
        cluster.suspend(&admin, suspended).await.unwrap();
    }
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    cluster.agreed_digests().await;

    let operator = cluster.operators_at(WEST);
    let mut message = ListDroppedChangesRequest::default();
    for size in 1..=4 {
        message.page_size = size;
        let mut found = Vec::new();
        for _ in 0..5 {
            let call = rpc!(AuditServiceClient::list_dropped_changes);
            let page = Box::pin(send(&operator, &message, call)).await.unwrap();
            assert!(!page.incomplete);
            let changes = page.changes.into_iter();
            found.extend(changes.map(|one| (one.fate(), one.event.unwrap().account)));
            message.page_token = page.next_page_token;
            if message.page_token.is_empty() {
                break;
            }
        }
        let expected = [
            (ChangeFate::Waived, HO.id),
            (ChangeFate::Waived, NG.id),
            (ChangeFate::Discarded, LEE.id),
            (ChangeFate::Discarded, CHAN.id),
        ];
        assert_eq!(found, expected.map(|(fate, id)| (fate, id.to_owned())));
    }
    message.history = "../main".to_owned();
    let call = rpc!(AuditServiceClient::list_dropped_changes);
    assert_eq!(
        refused(Box::pin(send(&operator, &message, call)).await),
        "NOT_FOUND"
    );
    cluster.end().await;
}
