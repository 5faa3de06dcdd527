//! Runs drills on nodes that have a timestamp authority, and verifies their bundles offline.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use axum::body::Bytes;
use drill::report::{Subject, publish};
use evidence::TimestampStatus;
use evidence::run::RunRecord;
use serde_json::Value;
use tidemark::args::Connection;
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Runtime;

use crate::cluster::{
    Cluster, RunningCommand, TIDEMARK, code_and_text, repository, tidemark, with,
};
use crate::drill_runs::scripts::register_script;
use crate::exit::{DONE, MISMATCH};
use crate::grpc_clients::GrpcClients;

const ACCESS_KEY: &str = "key-in-the-url";
/// The authority takes this long, which exceeds `CALLER_TIMEOUT`.
const DELAY: Duration = Duration::from_secs(4);
const CALLER_TIMEOUT: Duration = Duration::from_secs(3);
const OPENSSL_CONFIG: &str = "
[req]
distinguished_name = name
[name]
[root]
basicConstraints = critical,CA:TRUE
[signer]
extendedKeyUsage = critical,timeStamping
[authority]
serial = serial
signer_cert = tsa.pem
signer_key = tsa.key
signer_digest = sha512
ess_cert_id_alg = sha256
digests = sha256
default_policy = 1.2.3.4
clock_precision_digits = 3
";

fn openssl(folder: &Path, arguments: &str) -> Vec<u8> {
    let mut command = Command::new("openssl");
    command.args(arguments.split(' ')).current_dir(folder);
    let output = command.output().expect("openssl is installed");
    assert!(output.status.success(), "{}", code_and_text(&output).1);
    output.stdout
}

/// Serves `openssl ts -reply` over HTTP. Writes its CA to `ca.pem`, and another to `other.pem`.
fn start_authority(runtime: &Runtime, folder: &Path) -> SocketAddr {
    fs::write(folder.join("conf"), OPENSSL_CONFIG).unwrap();
    let new = "req -config conf -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    for (name, more) in [
        ("ca", "-extensions root"),
        ("other", "-extensions root"),
        ("tsa", "-extensions signer -CA ca.pem -CAkey ca.key"),
    ] {
        let files = format!("-subj /CN={name} -keyout {name}.key -out {name}.pem");
        openssl(folder, &format!("{new} {files} {more}"));
    }
    let folder = folder.to_owned();
    let reply = move |query: Bytes| {
        fs::write(folder.join("query"), query).unwrap();
        let reply = "ts -reply -config conf -section authority -queryfile query";
        let response = openssl(&folder, reply);
        async move {
            tokio::time::sleep(DELAY).await;
            response
        }
    };
    let routes = axum::Router::new().route("/", axum::routing::post(reply));
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    runtime.spawn(async move { axum::serve(listener, routes).await });
    address
}

/// Starts one node per centre, and runs a shadow drill that must pass. Also returns its output.
fn run_drill(authority: SocketAddr) -> (Cluster, String) {
    run_drill_with(authority, "")
}

fn run_drill_with(authority: SocketAddr, tables: &str) -> (Cluster, String) {
    let cluster = Cluster::start_nodes(&[1, 2], || {
        let timetable = repository("deploy/demo/timetable.toml");
        let cluster = Cluster::initialise_with(&timetable, &["--nodes", "1"]);
        for node in [1, 2] {
            let path = cluster.path(&format!("nodes/{node}/node.toml"));
            let table = format!("\n[timestamp]\nurl = 'http://{authority}/?key={ACCESS_KEY}'\n");
            fs::write(&path, fs::read_to_string(&path).unwrap() + &table + tables).unwrap();
        }
        cluster
    });
    let _grpc = GrpcClients::connect(&cluster);
    cluster.wait_until_protected();
    register_script(&cluster);
    for command in [
        "canary enable",
        "script grant saturday --shadow --until 2024-06-01",
    ] {
        let command: Vec<&str> = command.split(' ').collect();
        for who in ["alice", "bob"] {
            let command = with(&command, &["--reason", "drills", "--as", who]);
            cluster.expect(&command, DONE, &[]);
        }
    }
    let mut start = Command::new(TIDEMARK);
    start.args("drill start --kind shadow --dir run --poll 200ms --settle 50s".split(' '));
    start.current_dir(cluster.path(""));
    let profile = cluster.path("scripts/saturday.profile.toml");
    start.env("TIDEMARK_PROFILE", profile);
    let (code, output) = RunningCommand::start(start).end();
    assert_eq!(code, DONE, "{output}");
    (cluster, output)
}

fn report(cluster: &Cluster) -> Value {
    let json = fs::read(cluster.path("run/evidence/report.json")).unwrap();
    serde_json::from_slice(&json).unwrap()
}

/// Verifies the drill's bundle, and asserts the exit code and a part of the output.
#[track_caller]
fn verify(cluster: &Cluster, ca: Option<&Path>, code: i32, expected: &str) {
    let (bundle, report) = (cluster.path("run/evidence/evidence.tmk"), report(cluster));
    let (bundle, key) = (bundle.to_str().unwrap(), report["key"].as_str().unwrap());
    let mut command = vec!["drill", "verify", bundle, "--key", key];
    if let Some(ca) = ca {
        command.extend(["--timestamp-ca", ca.to_str().unwrap()]);
    }
    let (ended, text) = code_and_text(&tidemark(&command));
    assert!(ended == code && text.contains(expected), "{ended}: {text}");
}

#[test]
#[ignore = "needs openssl: scripts/custody test"]
fn timestamp_from_a_slow_authority_verifies_only_with_its_ca() {
    let (folder, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let (cluster, _) = run_drill(start_authority(&runtime, folder.path()));
    let [ca, other] = ["ca.pem", "other.pem"].map(|name| folder.path().join(name));
    verify(&cluster, None, DONE, "timestamp: not verified");
    verify(&cluster, Some(&ca), DONE, "timestamp: verified");
    verify(&cluster, Some(&other), MISMATCH, "CN=tsa, does not chain");

    let connection = Connection {
        profile: cluster.profile().into(),
        operator: None,
        node: None,
        timeout: CALLER_TIMEOUT,
    };
    let (run, dir) = (RunRecord::default(), cluster.path("period"));
    let published = runtime.block_on(publish(&connection, &Subject::Period, &run, &dir));
    let timestamp = published.unwrap().timestamp.unwrap();
    assert_eq!(timestamp.status, TimestampStatus::Unverified);
}

#[test]
fn drill_passes_while_the_authority_is_down_and_the_report_gives_the_reason() {
    // A bound socket that does not listen refuses connections, and keeps its port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let authority = socket.local_addr().unwrap();
    let (cluster, output) = run_drill(authority);
    let reason = format!("{authority}: cannot connect");
    assert_eq!(report(&cluster)["timestamp"]["status"], "unavailable");
    let read = |name: &str| {
        let bytes = fs::read(cluster.path("run/evidence").join(name)).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let logs = cluster.log(1) + &cluster.log(2);
    for text in [output, logs, read("report.html"), read("evidence.tmk")] {
        assert!(text.contains(&reason), "{text}");
        assert!(!text.contains(ACCESS_KEY), "{text}");
    }
    verify(&cluster, None, DONE, &format!("no timestamp: {reason}"));
    let any_ca = cluster.path("nodes/1/anchors/peer.pem");
    verify(&cluster, Some(&any_ca), MISMATCH, &reason);
}

#[test]
#[ignore = "needs Tinyproxy and openssl: scripts/proxy test"]
fn real_proxy_carries_a_timestamp_request() {
    let (runtime, folder) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let proxy = runtime.block_on(tests::proxy::Tinyproxy::start());
    let authority = start_authority(&runtime, folder.path());
    let (cluster, _) = run_drill_with(authority, &proxy.table());
    verify(
        &cluster,
        Some(&folder.path().join("ca.pem")),
        DONE,
        "CN=tsa",
    );
    assert!(proxy.has_seen(&format!("POST http://{authority}/")));
}
