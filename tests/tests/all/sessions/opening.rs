//! Removes access while a session at the secondary opens.

use std::time::Duration;

use client::request;
use futures::future::{join, join_all};
use proto::account::v1::AccountClass;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{AccountRow, SuspendAccountRequest};
use tests::Cluster;
use tests::cluster::refused;
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::Channel;
use uuid::{NoContext, Timestamp, Uuid};

const ACCOUNTS: u32 = 240;
/// The calls do not wait for each other, so that some are always between their read and their write.
const CALL_EVERY: Duration = Duration::from_millis(4);
const OPEN_AFTER: Duration = Duration::from_millis(100);

fn user_id(number: u32) -> String {
    format!("C00001X{number}")
}

async fn suspend(request_id: String, node: &Channel, number: u32) -> Result<(), Status> {
    let message = SuspendAccountRequest {
        request_id,
        name: format!("participants/C00001/users/{}", user_id(number)),
        reason: "the card was stolen".to_owned(),
        ..SuspendAccountRequest::default()
    };
    let mut client = AccountServiceClient::new(node.clone());
    client.suspend_account(request(message)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn suspension_that_is_acknowledged_while_a_session_opens_is_on_its_branch_i13() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let rows = (0..ACCOUNTS).map(|number| AccountRow {
        line: number + 1,
        user_id: user_id(number),
        participant_id: "C00001".to_owned(),
        account_class: AccountClass::User.into(),
        title: "Somebody".to_owned(),
        ..AccountRow::default()
    });
    cluster.imports(Vec::new(), rows.collect()).await;
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.approved().await;

    let nodes = [2, 3, 4, 5, 6].map(|node| cluster.dial_operator(1, node));
    for node in &nodes {
        let unknown = suspend(cluster.id(), node, ACCOUNTS).await;
        assert!(unknown.is_err(), "this call only opens the connection");
    }
    // An id from before the opening would be refused with `LINE_CHANGED`, so the client's clock is fast.
    let ahead = Timestamp::from_unix(NoContext, cluster.now().await.0 / 1_000 + 4, 0);
    let calls = (0..ACCOUNTS).zip(nodes.iter().cycle());
    let calls = calls.map(|(number, node)| async move {
        sleep(CALL_EVERY * number).await;
        let request_id = Uuid::new_v7(ahead).to_string();
        (number, suspend(request_id, node, number).await)
    });
    let open = async {
        sleep(OPEN_AFTER).await;
        cluster.opened().await;
    };
    let (ended, ()) = join(join_all(calls), open).await;

    cluster.serves_at("2023-06-10 22:00").await;
    let branch = cluster.dial_operator(1, cluster.branch_leader().await);
    for (number, result) in ended {
        if result.is_ok() {
            let again = suspend(cluster.id(), &branch, number).await;
            assert_eq!(refused(again), "ALREADY_SO", "{}", user_id(number));
        } else if refused(result) == "OUTCOME_UNKNOWN" {
            suspend(cluster.id(), &branch, number).await.unwrap();
        }
    }
    cluster.end().await;
}
