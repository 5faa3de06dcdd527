//! Mail from a running node: notices through a faulty relay, and address validation on import.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::world::{Shape, World, prepared, until};
use proto::account::v1::AccountClass;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{AccountRow, SuspendAccountRequest};
use server::config::SmtpSecurity;
use uuid::Uuid;

mod delivery;
mod relay;

use relay::{CONTENT, Fault, HANDSHAKE, ScriptedRelay};

/// A node that sends mail through a scripted relay, with the accounts U1 to U3.
async fn node_with_relay() -> (World, Arc<ScriptedRelay>) {
    let mut world = prepared(Shape::OneNode);
    let relay = ScriptedRelay::start(&world.server(), SmtpSecurity::Tls).await;
    let path = world.folder().join("node-1.toml");
    let mut config = std::fs::read_to_string(&path).unwrap();
    // The timeout is longer than any wait in these tests.
    config.push_str(&format!(
        "[mail.smtp]\nhost = \"localhost\"\nport = {}\nsecurity = \"tls\"\nanchors = \"peer.pem\"\n\
         timeout_seconds = 300\n",
        relay.port
    ));
    std::fs::write(&path, config).unwrap();
    let node = world.start(0).await.unwrap();
    world.nodes.push(node);
    world.status(0).await;
    let rows = (1..=3).map(|n| row(n, &format!("u{n}@firm.example")));
    world.import(rows.collect()).await.unwrap();
    (world, relay)
}

fn row(number: u32, email: &str) -> AccountRow {
    AccountRow {
        line: number + 1,
        user_id: format!("U{number}"),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: format!("U{number}"),
        email: email.to_owned(),
        ..AccountRow::default()
    }
}

/// Suspends these accounts. Each suspension queues one notice.
async fn suspend(world: &World, user_ids: &[&str]) {
    for user_id in user_ids {
        let request = SuspendAccountRequest {
            request_id: Uuid::now_v7().to_string(),
            name: format!("participants/C1/users/{user_id}"),
            reason: "a test".to_owned(),
            ..SuspendAccountRequest::default()
        };
        let mut accounts = AccountServiceClient::new(world.operator(0, &world.kay).await);
        accounts.suspend_account(request).await.unwrap();
    }
}

fn waiting(world: &World) -> usize {
    world.nodes[0].lines().main().state().outbox().len()
}

async fn until_waiting(world: &World, count: usize) {
    let reached = async || (waiting(world) == count).then_some(());
    until("the other notices are sent", reached).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mail_server_that_is_down_or_hangs_up_delays_notices_and_loses_none() {
    let (world, relay) = node_with_relay().await;
    relay.fail(HANDSHAKE, Fault::HangUp);
    suspend(&world, &["U1", "U2", "U3"]).await;
    until("it was tried again", async || {
        (relay.connections() >= 4).then_some(())
    })
    .await;
    assert_eq!(waiting(&world), 3);
    let failure = world.status(0).await.mail_delivery.unwrap().failure;
    assert!(failure.unwrap().description.contains("TLS handshake"));

    relay.fail(CONTENT, Fault::HangUp);
    until("a message was not acknowledged", async || {
        (!relay.events(CONTENT).is_empty()).then_some(())
    })
    .await;
    assert_eq!(waiting(&world), 3);
    relay.recover();
    until_waiting(&world, 0).await;
    assert!(relay.messages().len() > 3);
    for to in ["u1@firm.example", "u2@firm.example", "u3@firm.example"] {
        let messages = relay.messages_to(to);
        let lines = messages.iter().flat_map(|message| message.lines());
        let ids: BTreeSet<_> = lines.filter(|it| it.starts_with("Message-ID:")).collect();
        assert_eq!(ids.len(), 1, "a repeated notice keeps its id");
    }
    assert_eq!(world.status(0).await.mail_delivery.unwrap().failure, None);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_recipient_is_retried_without_delaying_other_notices() {
    let (world, relay) = node_with_relay().await;
    relay.script(|event| match event {
        "RCPT TO:<u1@firm.example>" => Some(Fault::Reply("451 4.7.1 greylisted\r\n")),
        "RCPT TO:<u2@firm.example>" => Some(Fault::Reply("550 5.1.1 unknown\r\n")),
        _ => None,
    });
    suspend(&world, &["U1", "U2", "U3"]).await;
    until_waiting(&world, 2).await;
    assert_eq!(relay.messages_to("u3@firm.example").len(), 1);
    relay.recover();
    until_waiting(&world, 0).await;
    assert_eq!(relay.messages().len(), 3);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_delay_neither_later_notices_nor_shutdown() {
    let (world, relay) = node_with_relay().await;
    relay.fail("RCPT", Fault::Silence);
    suspend(&world, &["U1", "U2"]).await;
    until("two notices are stuck", async || {
        (relay.events("RCPT").len() == 2).then_some(())
    })
    .await;
    relay.recover();
    suspend(&world, &["U3"]).await;
    until_waiting(&world, 2).await;
    assert_eq!(relay.messages_to("u3@firm.example").len(), 1);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undeliverable_address_is_not_imported() {
    let mut world = prepared(Shape::OneNode);
    let node = world.start(0).await.unwrap();
    world.nodes.push(node);
    world.status(0).await;
    let accounts = || world.nodes[0].lines().main().state().accounts_count();
    for address in ["陳@firm.example", "ida@firm", "ida@[192.0.2.1]"] {
        assert!(world.import(vec![row(4, address)]).await.is_err());
        assert_eq!(accounts(), 0, "{address}");
    }
    let international = vec![row(4, "ida@bücher.example")];
    world.import(international).await.unwrap();
    assert_eq!(accounts(), 1);
    world.stop().await;
}
