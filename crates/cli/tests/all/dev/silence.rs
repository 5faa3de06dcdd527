//! A silently lost centre holds a channel without keepalive, and one with it moves on.

use std::time::Duration;

use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use serde_json::json;
use tonic::transport::Channel;

use super::harness::{Dev, text};
use crate::cluster::until;

/// Longer than a ping and its timeout take on the channel that has them.
const PATIENCE: Duration = Duration::from_secs(8);
const PING: Duration = Duration::from_secs(3);
const NEVER: Duration = Duration::from_secs(86_400);

#[derive(Debug, PartialEq)]
enum Outcome {
    Response,
    Error,
    Silence,
}

fn channel(dev: &Dev, address: &str, ping: Duration) -> Channel {
    let _context = dev.runtime.enter();
    let builder = dev.tls("front_end").builder(address).unwrap();
    let builder = builder.http2_keep_alive_interval(ping);
    builder.keep_alive_timeout(ping).connect_lazy()
}

fn call(dev: &Dev, channel: &Channel) -> Outcome {
    let mut front = AuthServiceClient::new(channel.clone());
    let listed = front.list_landing_options(ListLandingOptionsRequest::default());
    match dev
        .runtime
        .block_on(async { tokio::time::timeout(PATIENCE, listed).await })
    {
        Ok(Ok(_)) => Outcome::Response,
        Ok(Err(_)) => Outcome::Error,
        Err(_) => Outcome::Silence,
    }
}

#[test]
fn only_a_channel_with_keepalive_notices_a_silent_loss() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let front = &dev.document["front_end"];
    let (balancer, east) = (text(&front["address"]), text(&front["nodes"][0]));
    let [right, wrong] = [PING, NEVER].map(|ping| channel(&dev, balancer, ping));
    let [right_direct, wrong_direct] = [PING, NEVER].map(|ping| channel(&dev, east, ping));
    let all = [&right, &wrong, &right_direct, &wrong_direct];
    for channel in all {
        assert_eq!(call(&dev, channel), Outcome::Response);
    }
    let token = dev.log_in(&dev.person("ALICE"));

    let state = dev.post("/centres/east/lose?silent=true");
    assert_eq!(
        (&state["serving"], &state["lost"]),
        (&json!("west"), &json!(["east"]))
    );
    assert!(dev.is_active(&token));
    assert_eq!(call(&dev, &wrong), Outcome::Silence);
    assert_eq!(call(&dev, &wrong_direct), Outcome::Silence);
    // By now the pings have failed, so the next call makes a new connection.
    assert_eq!(call(&dev, &right), Outcome::Response);
    assert_ne!(call(&dev, &right_direct), Outcome::Response);
    dev.browser(&dev.person("BOB"));

    dev.post("/centres/east/return");
    dev.post("/switchover");
    for channel in all {
        until("the channel recovers", || {
            call(&dev, channel) == Outcome::Response
        });
    }

    // The same channel gets over a loss that resets its connection, which is why that proves less.
    dev.post("/centres/east/lose");
    assert_eq!(call(&dev, &wrong), Outcome::Response);
    assert_eq!(call(&dev, &wrong_direct), Outcome::Error);
}

#[test]
fn a_reset_ends_the_silence_of_a_lost_secondary() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let west = channel(&dev, text(&dev.document["front_end"]["nodes"][3]), NEVER);
    assert_eq!(
        dev.post("/centres/west/lose?silent=true")["serving"],
        "east"
    );
    assert!(dev.is_active(&dev.log_in(&dev.person("ALICE"))));
    assert_eq!(call(&dev, &west), Outcome::Silence);
    dev.post("/reset");
    until("west responds", || call(&dev, &west) == Outcome::Response);
}

#[test]
fn portals_first_token_request_after_a_silent_loss_reaches_the_other_centre() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let secret = text(&dev.document["clients"][0]["client_secret"]);
    assert_eq!(dev.client_verdict("standard-app", secret), "invalid_grant");
    dev.post("/centres/east/lose?silent=true");
    assert_eq!(dev.client_verdict("standard-app", secret), "invalid_grant");
}
