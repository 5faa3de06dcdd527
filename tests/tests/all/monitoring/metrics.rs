//! Tests a node's metrics, including the count of degradations (replication.md, "Protection").

use std::collections::BTreeMap;

use tests::Cluster;
use tests::cast::{CHAN, WONG};
use tests::cluster::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Scrapes a node's metrics. The keys are sample names with their labels.
pub(crate) async fn scrape(cluster: &Cluster, node: u64) -> BTreeMap<String, f64> {
    let address = cluster.node(node).addresses().metrics.unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = b"GET /metrics HTTP/1.0\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.0 200"), "{head}");
    assert!(head.contains("openmetrics-text"), "{head}");
    assert!(body.ends_with("# EOF\n"), "{body}");
    let samples = body.lines().filter(|line| !line.starts_with('#'));
    samples
        .map(|line| {
            let (name, value) = line.rsplit_once(' ').unwrap();
            (name.to_owned(), value.parse().unwrap())
        })
        .collect()
}

async fn wait_for_metric(cluster: &Cluster, node: u64, name: &str, wanted: f64) {
    until(name, async || {
        let samples = scrape(cluster, node).await;
        (samples.get(name) == Some(&wanted)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_rpc_responses_and_replication_degradations() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    for node in 1..=3 {
        wait_for_metric(&cluster, node, "tidemark_serving", 1.0).await;
        wait_for_metric(&cluster, node, "tidemark_protection_degraded", 0.0).await;
    }
    wait_for_metric(&cluster, 4, "tidemark_serving", 0.0).await;
    let before = scrape(&cluster, 1).await;
    let degradations = "tidemark_protection_degradations_total";
    assert_eq!(before["tidemark_clock_good"], 1.0);
    assert_eq!(before["tidemark_outdated"], 0.0);
    assert_eq!(before["tidemark_backup_verified"], 0.0);
    assert_eq!(before["tidemark_drill_passed"], 0.0);
    let is_primary = |name: &String| name.starts_with("tidemark_primary{centre=");
    assert!(before.keys().any(is_primary), "{before:?}");
    wait_for_metric(&cluster, 1, "tidemark_login_state{state=\"yes\"}", 1.0).await;
    assert_eq!(before["tidemark_line_running{line=\"main\"}"], 1.0);

    cluster.with_card(&CHAN).await;
    let mut begun = 0.0;
    let mut called = 0.0;
    for node in 1..=3 {
        let samples = scrape(&cluster, node).await;
        let value = |name: &str| samples.get(name).copied().unwrap_or(0.0);
        begun +=
            value("tidemark_answers_total{call=\"auth.v1.AuthService/BeginLogin\",code=\"Ok\"}");
        called += value("tidemark_answer_seconds_count{call=\"auth.v1.AuthService/BeginLogin\"}");
    }
    assert_eq!((begun, called), (1.0, 1.0));

    // No metric name or label contains a user id.
    let names = scrape(&cluster, 1).await.into_keys().collect::<String>();
    for person in [CHAN.id, WONG.id] {
        assert!(!names.contains(person), "{names}");
    }

    cluster.stop(5).await;
    cluster.stop(6).await;
    cluster.with_card(&CHAN).await;
    wait_for_metric(&cluster, 1, "tidemark_protection_degraded", 1.0).await;
    wait_for_metric(&cluster, 1, "tidemark_protection_state{state=\"no\"}", 1.0).await;
    let after = scrape(&cluster, 1).await;
    assert_eq!(after[degradations], before[degradations] + 1.0);
    let spent = "tidemark_protection_degraded_seconds_total";
    until("the degraded time is counted", async || {
        (scrape(&cluster, 1).await[spent] > before[spent]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_rollover_and_a_lost_quorum_show_in_the_metrics() {
    let (overdue, has_leader) = (
        "tidemark_rollover_overdue",
        "tidemark_line_has_leader{line=\"main\"}",
    );
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.session_2().await;
    wait_for_metric(&cluster, 1, has_leader, 1.0).await;
    let metrics = scrape(&cluster, 1).await;
    assert_eq!(metrics[overdue], 0.0);
    assert!(metrics["tidemark_clock_offset_milliseconds"].abs() <= 2_000.0);

    // Without the secondary there is no evidence, and so no automatic rollover.
    for node in 4..=6 {
        cluster.stop(node).await;
    }
    cluster.at("2023-06-12 07:30").await;
    wait_for_metric(&cluster, 1, overdue, 1.0).await;

    cluster.stop(2).await;
    cluster.stop(3).await;
    wait_for_metric(&cluster, 1, has_leader, 0.0).await;
    until("a critical finding without a quorum", async || {
        let mut names = scrape(&cluster, 1).await.into_keys();
        names.find(|name| name.starts_with("tidemark_finding{") && name.contains("critical"))
    })
    .await;
}
