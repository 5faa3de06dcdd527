//! Mail from a running node: notices through a faulty relay, and address validation on import.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::account::v1::AccountClass;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{AccountRow, SendRemindersRequest, SuspendAccountRequest};
use server::config::SmtpSecurity;
use tests::cluster::{Cluster, Shape, until};
use uuid::Uuid;

use super::support::{import_accounts, server_certificate};

mod delivery;
mod oauth;
mod postfix;
pub(super) mod relay;

use delivery::{IDA, about, login_code};
use relay::{CONTENT, Fault, HANDSHAKE, ScriptedRelay};

/// A node that sends mail through a scripted relay, with the accounts U1 to U3.
async fn node_with_relay() -> (Cluster, Arc<ScriptedRelay>) {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    let relay = ScriptedRelay::start(&server_certificate(&cluster), SmtpSecurity::Tls).await;
    // The timeout is longer than any wait in these tests.
    let table = format!(
        "[mail.smtp]\nhost = \"localhost\"\nport = {}\nsecurity = \"tls\"\n\
         anchors = \"anchors/peer.pem\"\ntimeout_seconds = 300",
        relay.port
    );
    cluster.configure("", &table);
    cluster.start_prepared().await;
    let rows = (1..=3).map(|n| row(n, &format!("u{n}@firm.example")));
    import_accounts(&cluster, rows.collect()).await.unwrap();
    (cluster, relay)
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
async fn suspend(cluster: &Cluster, user_ids: &[&str]) {
    for user_id in user_ids {
        let request = SuspendAccountRequest {
            request_id: Uuid::now_v7().to_string(),
            name: format!("participants/C1/users/{user_id}"),
            reason: "a test".to_owned(),
            ..SuspendAccountRequest::default()
        };
        let mut accounts = AccountServiceClient::new(cluster.dial_operator(1, 1));
        accounts.suspend_account(request).await.unwrap();
    }
}

fn waiting(cluster: &Cluster) -> usize {
    cluster.node(1).lines().main().state().outbox().len()
}

async fn until_waiting(cluster: &Cluster, count: usize) {
    let reached = async || (waiting(cluster) == count).then_some(());
    until("the other notices are sent", reached).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mail_server_that_is_down_or_hangs_up_delays_notices_and_loses_none() {
    let (cluster, relay) = node_with_relay().await;
    relay.fail(HANDSHAKE, Fault::HangUp);
    suspend(&cluster, &["U1", "U2", "U3"]).await;
    until("the delivery is retried", async || {
        (relay.connections() >= 4).then_some(())
    })
    .await;
    assert_eq!(waiting(&cluster), 3);
    let failure = cluster.status(1).await.mail_delivery.unwrap().failure;
    assert!(failure.unwrap().description.contains("TLS handshake"));

    relay.fail(CONTENT, Fault::HangUp);
    until("a message was not acknowledged", async || {
        (!relay.events(CONTENT).is_empty()).then_some(())
    })
    .await;
    assert_eq!(waiting(&cluster), 3);
    relay.recover();
    until_waiting(&cluster, 0).await;
    assert!(relay.messages().len() > 3);
    for to in ["u1@firm.example", "u2@firm.example", "u3@firm.example"] {
        let messages = relay.messages_to(to);
        let lines = messages.iter().flat_map(|message| message.lines());
        let ids: BTreeSet<_> = lines.filter(|it| it.starts_with("Message-ID:")).collect();
        assert_eq!(ids.len(), 1, "a repeated notice keeps its id");
    }
    assert_eq!(cluster.status(1).await.mail_delivery.unwrap().failure, None);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn email_to_a_rejected_recipient_is_retried_without_delaying_other_emails() {
    let (cluster, relay) = node_with_relay().await;
    relay.script(|event| match event {
        "RCPT TO:<u1@firm.example>" => Some(Fault::Reply("451 4.7.1 greylisted\r\n")),
        "RCPT TO:<u2@firm.example>" => Some(Fault::Reply("550 5.1.1 unknown\r\n")),
        _ => None,
    });
    suspend(&cluster, &["U1", "U2", "U3"]).await;
    until_waiting(&cluster, 2).await;
    assert_eq!(relay.messages_to("u3@firm.example").len(), 1);
    relay.recover();
    until_waiting(&cluster, 0).await;
    assert_eq!(relay.messages().len(), 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_login_code_is_lost_while_1500_reminders_meet_a_rate_limit_of_14_a_second() {
    let (cluster, relay) = node_with_relay().await;
    for first in [4_u32, 504, 1_004] {
        let numbers = first..(first + 500).min(1_501);
        let rows = numbers.map(|n| row(n, &format!("u{n}@firm.example")));
        Box::pin(cluster.imports(Vec::new(), rows.collect())).await;
    }
    relay.limit_rate("RCPT", 14);
    let (mut reminded, mut page_token) = (0, String::new());
    loop {
        let request = SendRemindersRequest {
            page_token,
            ..cluster.reminders("participants/-")
        };
        let page = cluster
            .remind(cluster.operators(1), &request)
            .await
            .unwrap();
        reminded += page.reminded_count;
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(reminded, 1_500);

    // The codes come from another node, so only the reminders' back-off can make room for them.
    let other_node = delivery::open(server::config::Smtp {
        security: SmtpSecurity::Tls,
        anchors: Some(cluster.node_file(1, "anchors/peer.pem")),
        ..delivery::settings(relay.port)
    });
    let other_node = other_node.unwrap();
    for _ in 0..8 {
        other_node.post(IDA, login_code(), about());
    }
    until("all codes and further reminders are sent", async || {
        let codes = other_node.stats().status();
        assert_eq!(codes.abandoned_count, 0);
        (codes.sent_count == 8 && waiting(&cluster) <= 1_480).then_some(())
    })
    .await;
    let refused = relay
        .events("RCPT")
        .len()
        .saturating_sub(relay.messages().len());
    assert!(refused < 100, "{refused} attempts were refused");
    assert_eq!(
        cluster
            .status(1)
            .await
            .mail_delivery
            .unwrap()
            .abandoned_count,
        0
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn relay_that_denies_one_domain_is_blamed_for_it_and_still_gets_the_other_notices() {
    let (cluster, relay) = node_with_relay().await;
    let denied = Fault::Reply("554 5.7.1 <u1@firm.example>: Relay access denied\r\n");
    relay.fail("RCPT TO:<u1@", denied);
    suspend(&cluster, &["U1", "U2", "U3"]).await;
    until_waiting(&cluster, 1).await;
    let failure = until("the failure is reported", async || {
        cluster.status(1).await.mail_delivery.unwrap().failure
    })
    .await;
    assert!(failure.advice.contains("mynetworks"), "{failure:?}");
    relay.recover();
    until_waiting(&cluster, 0).await;
    assert_eq!(relay.messages().len(), 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_smtp_connections_delay_neither_later_notifications_nor_shutdown() {
    let (cluster, relay) = node_with_relay().await;
    relay.fail("RCPT", Fault::Silence);
    suspend(&cluster, &["U1", "U2"]).await;
    until("two notices are stuck", async || {
        (relay.events("RCPT").len() == 2).then_some(())
    })
    .await;
    relay.recover();
    suspend(&cluster, &["U3"]).await;
    until_waiting(&cluster, 2).await;
    assert_eq!(relay.messages_to("u3@firm.example").len(), 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_rejects_an_account_with_an_undeliverable_email_address() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let accounts = || cluster.node(1).lines().main().state().accounts_count();
    for address in ["陳@firm.example", "ida@firm", "ida@[192.0.2.1]"] {
        assert!(
            import_accounts(&cluster, vec![row(4, address)])
                .await
                .is_err()
        );
        assert_eq!(accounts(), 0, "{address}");
    }
    let international = vec![row(4, "ida@bücher.example")];
    import_accounts(&cluster, international).await.unwrap();
    assert_eq!(accounts(), 1);
    cluster.end().await;
}
