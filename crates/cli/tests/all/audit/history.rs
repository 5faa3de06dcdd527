//! Causes outages on real processes, and compares `history` with a stopwatch.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use client::Tls;
use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use serde_json::Value;

use crate::cluster::{Cluster, tidemark, until, until_ok, with};
use crate::failover::witness::harness::{
    EAST, SWITCH_TO_WEST, WEST, initialise, is_serving, succeed,
};

/// How long each outage is left to last.
const OUTAGE: Duration = Duration::from_secs(4);
/// How far a measured figure may be from the stopwatch.
const TOLERANCE_MS: u64 = 2_000;

fn start() -> Cluster {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&["--health"]));
    cluster.wait_until_protected();
    until("east serves", || is_serving(&cluster, EAST));
    // An outage has a start only once a node has seen the service work, and has stored that.
    let file = cluster.path("nodes/1/data/served.json");
    until("east has stored its service", || file.exists());
    cluster
}

/// The command's JSON with these flags, or null if it printed none.
pub(crate) fn history(cluster: &Cluster, flags: &[&str]) -> Value {
    let (_, text) = cluster.operator(&with(&["history", "--output", "json"], flags));
    let mut documents = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    documents.next().and_then(Result::ok).unwrap_or_default()
}

/// The events of this kind, newest first.
pub(crate) fn events(cluster: &Cluster, kind: &str) -> Vec<Value> {
    let list = history(cluster, &[]);
    let all = list["events"].as_array().into_iter().flatten();
    all.filter(|event| event["kind"] == kind).cloned().collect()
}

/// Waits for a long outage that is ongoing, or else recorded, and whose detail has this text.
fn outage(cluster: &Cluster, detail: &str, is_ongoing: bool) -> Value {
    let mut found = None;
    until_ok(detail, || {
        let all = events(cluster, "outage");
        let is_wanted = |event: &&Value| {
            event["detail"].as_str().unwrap().contains(detail)
                && event["outage_ms"].as_u64() >= Some(3_000)
                && event["ongoing"] == is_ongoing
                && (event["sequence"] == 0) == is_ongoing
        };
        found = all.iter().find(is_wanted).cloned();
        found.as_ref().map(drop).ok_or(format!("{all:?}"))
    });
    found.unwrap()
}

fn millis(since: Instant) -> u64 {
    since.elapsed().as_millis().try_into().unwrap()
}

#[track_caller]
fn assert_measured(event: &Value, stopwatch_ms: u64) {
    assert_eq!(event["outage"], "measured", "{event}");
    let off_ms = event["outage_ms"].as_u64().unwrap().abs_diff(stopwatch_ms);
    assert!(off_ms <= TOLERANCE_MS, "{stopwatch_ms} ms: {event}");
}

#[test]
fn service_that_an_operator_closed_is_an_outage_until_it_is_reopened() {
    let cluster = start();
    succeed(&cluster, &["session", "close", "open", "--confirm", "open"]);
    let closed = Instant::now();
    let ongoing = outage(&cluster, "an operator closed the service", true);
    assert_eq!(ongoing["by"], "operator/alice");
    succeed(&cluster, &["calendar", "set", "--reopen"]);
    until("east serves", || is_serving(&cluster, EAST));
    let stopwatch_ms = millis(closed);

    let recorded = outage(&cluster, "an operator closed the service", false);
    assert_measured(&recorded, stopwatch_ms);
    assert_eq!(recorded["by"], "operator/alice");
    let texts = [
        "operator/alice",
        "record no outage",
        "the balancer",
        "login method",
    ];
    cluster.expect(&["history"], 0, &texts);
}

#[test]
fn portal_without_a_front_end_is_an_outage_with_the_operators_reason() {
    let cluster = start();
    let retire = [
        "caller",
        "retire",
        "front-end/web-1",
        "--reason=key: stolen",
    ];
    succeed(&cluster, &retire);
    let retired = Instant::now();
    outage(&cluster, "the last front end was retired", true);
    let certificate = cluster.path("front-ends/web-1.pem");
    let register = ["caller", "register", certificate.to_str().unwrap()];
    for operator in ["--as=alice", "--as=bob"] {
        let more = ["--reason=found again", operator];
        succeed(&cluster, &[&register[..], &more].concat());
    }
    let stopwatch_ms = millis(retired);

    let recorded = outage(&cluster, "the last front end was retired", false);
    assert_measured(&recorded, stopwatch_ms);
    let csv = cluster.expect(&["history", "--output", "csv"], 0, &[]);
    assert!(csv.contains("retired,operator/alice,key: stolen"), "{csv}");
    assert!(!csv.contains("ongoing"), "{csv}");
}

/// Calls east as the front end whose certificate and key have this path.
pub(crate) fn call_as(cluster: &Cluster, identity: &str) -> Result<(), tonic::Code> {
    let config = server::Config::read(&cluster.path("nodes/1/node.toml")).unwrap();
    call_at(cluster, identity, &config.listen.front.to_string())
}

pub(crate) fn call_at(cluster: &Cluster, identity: &str, address: &str) -> Result<(), tonic::Code> {
    let read = |path: &str| std::fs::read_to_string(cluster.path(path)).unwrap();
    let [certificate, key] = ["pem", "key"].map(|ending| read(&format!("{identity}.{ending}")));
    let tls = Tls::from_pem(&read("ca/peer.pem"), &certificate, &key, "127.0.0.1");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let channel = tls.channel(address).unwrap();
        let mut client = AuthServiceClient::new(channel);
        let response = client.list_landing_options(ListLandingOptionsRequest::default());
        response.await.map(drop).map_err(|status| status.code())
    })
}

#[test]
fn only_front_end_with_another_key_is_an_outage_until_a_call_is_let_in() {
    let cluster = start();
    let (dir, out) = (cluster.path(""), cluster.path("other"));
    let (dir, out) = (dir.to_str().unwrap(), out.to_str().unwrap());
    let issue = [
        "certificate",
        "issue",
        "front-end/web-1",
        "--dir",
        dir,
        "--out",
        out,
    ];
    assert!(tidemark(&issue).status.success());
    let last_call = Instant::now();
    let _result = call_as(&cluster, "front-ends/web-1");
    assert!(call_as(&cluster, "other/front-ends/web-1").is_err());
    let refused = Instant::now();

    let detail = "refused the certificate of every front end";
    outage(&cluster, detail, true);
    let least_ms = millis(refused);
    let _result = call_as(&cluster, "front-ends/web-1");
    let recorded = outage(&cluster, detail, false);
    assert_eq!(recorded["outage"], "at-most");
    let ms = recorded["outage_ms"].as_u64().unwrap();
    assert!((least_ms..=millis(last_call)).contains(&ms), "{recorded}");
}

#[test]
fn outages_that_end_by_themselves_are_listed_and_a_restart_gives_a_bound() {
    let mut cluster = start();
    cluster.pause(&[EAST]);
    let frozen = Instant::now();
    sleep(OUTAGE);
    let process = cluster.process(EAST).to_string();
    let thawed = Command::new("kill").args(["-CONT", &process]).status();
    assert!(thawed.unwrap().success());
    let stopwatch_ms = millis(frozen);
    let first = outage(&cluster, "", false);
    assert_measured(&first, stopwatch_ms);

    cluster.kill(&[EAST, WEST]);
    let killed = Instant::now();
    sleep(OUTAGE);
    let off_ms = millis(killed);
    cluster.spawn(&[EAST, WEST]);
    until("the restart is recorded", || {
        let all = events(&cluster, "outage");
        all.first().is_some_and(|newest| {
            newest["sequence"].as_u64() > first["sequence"].as_u64()
                && newest["outage"] == "at-most"
                && (off_ms..millis(killed)).contains(&newest["outage_ms"].as_u64().unwrap())
        })
    });
}

#[test]
fn node_that_was_down_alone_reports_no_outage_when_it_leads() {
    let mut cluster = start();
    cluster.kill(&[WEST]);
    sleep(2 * OUTAGE);
    cluster.spawn(&[WEST]);
    cluster.wait_until_protected();
    until("west is the primary", || {
        cluster.operator(&SWITCH_TO_WEST).0 == 0
    });
    sleep(OUTAGE);

    let switchover = events(&cluster, "switchover").remove(0);
    assert_eq!(switchover["by"], "operator/alice");
    assert_eq!(switchover["reason"], "a test");
    // The primary may have waited for the secondary, but not for as long as that was down.
    let mut outages = events(&cluster, "outage");
    outages.retain(|event| event["outage_ms"].as_u64() >= Some(7_000));
    assert_eq!(outages, Vec::<Value>::new());
}
