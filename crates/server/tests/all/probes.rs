//! The health probes, the metrics and the status agree on a node's faults.

use std::fs;
use std::net::SocketAddr;

use consensus::runtime::clock::{Clock as _, WallClock};
use credential::pki::authority::{Authority, Validity};
use domain::UnixMs;
use proto::operator::v1::Verdict;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::world::drill::advance;
use crate::world::{Shape, VALID, World, at, prepared, until};

const HOUR_MS: u64 = 3_600_000;

/// Starts the first `count` nodes with their health and metrics listeners.
async fn start(mut world: World, count: usize) -> World {
    for node in 0..count {
        let path = world.folder().join(format!("node-{}.toml", node + 1));
        let listeners = "[listen]\nhealth = \"127.0.0.1:0\"\nmetrics = \"127.0.0.1:0\"\n";
        let config = fs::read_to_string(&path).unwrap();
        fs::write(&path, config.replace("[listen]\n", listeners)).unwrap();
        let started = world.start(node).await.unwrap();
        world.nodes.push(started);
    }
    world.wait_bootstrapped().await;
    world
}

async fn get(address: Option<SocketAddr>, path: &str) -> String {
    let mut stream = TcpStream::connect(address.unwrap()).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Waits until the probe returns this code and text.
async fn probe(world: &World, node: usize, path: &str, code: u16, text: &str) {
    until(&format!("{path} returns {code} {text}"), async || {
        let response = get(world.nodes[node].addresses().health, path).await;
        (response.starts_with(&format!("HTTP/1.0 {code}")) && response.contains(text)).then_some(())
    })
    .await;
}

async fn metric(world: &World, name: &str) -> u64 {
    let page = get(world.nodes[0].addresses().metrics, "/metrics").await;
    let value = page.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim().parse().unwrap()
}

async fn assert_error(world: &World, reason: &str) {
    let status = world.status(0).await;
    assert_eq!(status.verdict(), Verdict::Error, "{:?}", status.reasons);
    let mut reasons = status.reasons.iter();
    assert!(
        reasons.any(|text| text.starts_with(reason)),
        "{:?}",
        status.reasons
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_and_a_node_outside_business_hours_are_ready_but_not_serving() {
    let world = start(prepared(Shape::TwoCentres), 2).await;
    for node in 0..2 {
        probe(&world, node, "/livez", 200, "alive").await;
        probe(&world, node, "/readyz", 200, "ready").await;
        probe(&world, node, "/serving", 503, "no session is open").await;
    }
    advance(&world, at(18, 5)).await;
    probe(&world, 0, "/serving", 200, "S1-2023-06-10 is open").await;
    probe(&world, 1, "/serving", 503, "east serves").await;
    probe(&world, 1, "/readyz", 200, "ready").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_in_the_chain_fails_the_probes_and_sets_the_metric() {
    let world = prepared(Shape::OneNode);
    let expired = Validity {
        not_after: UnixMs(1_700_000_000_000),
        ..VALID
    };
    let expired = Authority::create("expired", expired).unwrap();
    let read = |name: &str| fs::read_to_string(world.folder().join(name)).unwrap();
    let chain = [
        &read("node-1.pem"),
        expired.certificate_pem(),
        &read("peer.pem"),
    ]
    .concat();
    fs::write(world.folder().join("node-1.pem"), chain).unwrap();
    let world = start(world, 1).await;
    for path in ["/serving", "/readyz"] {
        probe(&world, 0, path, 503, "certificate expired").await;
    }
    probe(&world, 0, "/livez", 200, "alive").await;
    let expiry = "tidemark_certificate_expiry_seconds{certificate=\"node\"}";
    assert_eq!(metric(&world, expiry).await, 1_700_000_000);
    assert_error(&world, "CERTIFICATE_EXPIRED").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn line_clock_hours_ahead_is_reported_by_probes_metrics_and_status() {
    let world = prepared(Shape::OneNode);
    world.clocks[0].set_now(WallClock.now().plus(8 * HOUR_MS));
    let mut world = start(world, 1).await;
    probe(&world, 0, "/readyz", 200, "ready").await;
    world.nodes.remove(0).stop().await;
    world.clocks[0].set_offset_ms(0);
    let node = world.start(0).await.unwrap();
    world.nodes.push(node);
    for path in ["/serving", "/readyz"] {
        probe(&world, 0, path, 503, "tidemark clock repair").await;
    }
    let ahead = metric(&world, "tidemark_line_clock_ahead_seconds{line=\"main\"}").await;
    assert!(ahead > 7 * 3_600, "{ahead}");
    assert_error(&world, "CLOCK_AHEAD").await;
    world.stop().await;
}
