//! The health probes, the metrics and the status agree on a node's faults.

use std::fs;
use std::net::SocketAddr;

use consensus::runtime::clock::{Clock as _, WallClock};
use credential::pki::authority::{Authority, Validity};
use domain::UnixMs;
use proto::operator::v1::Verdict;
use tests::cluster::{Cluster, Shape, until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::support::{VALID, advance, at};

const HOUR_MS: u64 = 3_600_000;

async fn get(address: Option<SocketAddr>, path: &str) -> String {
    let mut stream = TcpStream::connect(address.unwrap()).await.unwrap();
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Waits until the probe returns this code and text.
async fn probe(cluster: &Cluster, node: u64, path: &str, code: u16, text: &str) {
    until(&format!("{path} returns {code} {text}"), async || {
        let response = get(cluster.node(node).addresses().health, path).await;
        (response.starts_with(&format!("HTTP/1.0 {code}")) && response.contains(text)).then_some(())
    })
    .await;
}

async fn metric(cluster: &Cluster, name: &str) -> u64 {
    let page = get(cluster.node(1).addresses().metrics, "/metrics").await;
    let value = page.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim().parse().unwrap()
}

async fn assert_error(cluster: &Cluster, reason: &str) {
    let status = cluster.status(1).await;
    assert_eq!(status.verdict(), Verdict::Error, "{:?}", status.reasons);
    let mut reasons = status.reasons.iter();
    assert!(
        reasons.any(|text| text.starts_with(reason)),
        "{:?}",
        status.reasons
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_report_a_secondary_node_or_a_node_outside_a_session_as_ready_but_not_serving() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    for node in [1, 2] {
        probe(&cluster, node, "/livez", 200, "alive").await;
        probe(&cluster, node, "/readyz", 200, "ready").await;
        probe(&cluster, node, "/serving", 503, "no session is open").await;
    }
    advance(&cluster, at(18, 5)).await;
    probe(&cluster, 1, "/serving", 200, "S1-2023-06-10 is open").await;
    probe(&cluster, 2, "/serving", 503, "east serves").await;
    probe(&cluster, 2, "/readyz", 200, "ready").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_in_the_chain_fails_the_probes_and_sets_the_metric() {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    let expired = Validity {
        not_after: UnixMs(1_700_000_000_000),
        ..VALID
    };
    let expired = Authority::create("expired", expired).unwrap();
    let read = |name: &str| fs::read_to_string(cluster.node_file(1, name)).unwrap();
    let chain = [
        &read("node.pem"),
        expired.certificate_pem(),
        &read("anchors/peer.pem"),
    ]
    .concat();
    fs::write(cluster.node_file(1, "node.pem"), chain).unwrap();
    cluster.start_prepared().await;
    for path in ["/serving", "/readyz"] {
        probe(&cluster, 1, path, 503, "certificate expired").await;
    }
    probe(&cluster, 1, "/livez", 200, "alive").await;
    let expiry = "tidemark_certificate_expiry_seconds{certificate=\"node\"}";
    assert_eq!(metric(&cluster, expiry).await, 1_700_000_000);
    for (level, days) in [("warning", 30), ("error", 2)] {
        let deadline = metric(&cluster, &expiry.replace("expiry", level)).await;
        assert_eq!(deadline, 1_700_000_000 - days * 86_400);
    }
    assert_error(&cluster, "CERTIFICATE_EXPIRED").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_clock_that_is_hours_ahead_is_reported_by_probes_metrics_and_status() {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    cluster
        .machine_clock(1)
        .set_now(WallClock.now().plus(8 * HOUR_MS));
    cluster.start_prepared().await;
    probe(&cluster, 1, "/readyz", 200, "ready").await;
    cluster.stop_node(1).await;
    cluster.machine_clock(1).set_offset_ms(0);
    cluster.start_node(1).await.unwrap();
    for path in ["/serving", "/readyz"] {
        probe(&cluster, 1, path, 503, "tidemark clock repair").await;
    }
    let ahead = metric(&cluster, "tidemark_line_clock_ahead_seconds{line=\"main\"}").await;
    assert!(ahead > 7 * 3_600, "{ahead}");
    assert_error(&cluster, "CLOCK_AHEAD").await;
    cluster.end().await;
}
