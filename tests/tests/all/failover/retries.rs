//! A write that a switchover refuses is executed when the same message is sent again.

use client::{Endpoint, request};
use futures::future::join_all;
use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::Cluster;
use tests::cast::{CARD, CHAN, Person, WONG};
use tests::cluster::{EAST, WEST, refused, until};
use tonic::Status;

use crate::failover::centres::wait_until_protected;
use crate::failover::under_load::switch_with_retry;

async fn send(endpoint: &Endpoint, message: &BeginLoginRequest) -> Result<(), Status> {
    let mut node = AuthServiceClient::new(endpoint.channel.clone());
    node.begin_login(request(message.clone())).await.map(drop)
}

/// Begins logins without a pause, so that one is under way when the switchover starts. Returns the
/// first one that is refused.
async fn first_refused(
    cluster: &Cluster,
    endpoint: &Endpoint,
    person: &Person,
) -> BeginLoginRequest {
    for number in 0..u16::MAX {
        let message = BeginLoginRequest {
            request_id: cluster.id(),
            user_id: person.id.to_owned(),
            option: person.card_option().to_owned(),
            password: CARD.to_owned(),
            client_address: format!("10.{}.{}.{}", endpoint.node, number >> 8, number & 255),
        };
        let result = send(endpoint, &message).await;
        if result.is_err() {
            let reason = refused(result);
            assert!(reason.starts_with("CENTRE_"), "{reason}");
            return message;
        }
    }
    panic!("no login was refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn login_refused_by_a_switchover_begins_when_the_same_message_is_sent_again() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    for (from, to) in [(EAST, WEST), (WEST, EAST)] {
        wait_until_protected(&cluster).await;
        let (old, new) = (cluster.front_at(from), cluster.front_at(to));
        for endpoint in &old {
            until("each node of the primary serves", async || {
                let endpoints = std::slice::from_ref(endpoint);
                let begun = cluster.begin(endpoints, &CHAN, CHAN.card_option(), CARD);
                begun.await.ok()
            })
            .await;
        }
        let clients = old.iter().zip([&CHAN, &WONG, &CHAN]);
        let clients = clients.map(|(endpoint, person)| first_refused(&cluster, endpoint, person));
        let (messages, ()) = tokio::join!(join_all(clients), switch_with_retry(&cluster, to));
        for message in &messages {
            until("the retry is executed", async || {
                send(&new[0], message).await.ok()
            })
            .await;
        }
    }
    cluster.end().await;
}
