//! Runs commands, and tries the credentials that a thief kept.

use std::path::{Path, PathBuf};

use client::rpc;
use domain::audit::Row;
use proto::oidc::v1::provider_service_client::ProviderServiceClient;
use proto::oidc::v1::{CallEndpointRequest, Endpoint};
use serde_json::{Value, json};
use tests::calls::send;
use tests::cast::{APP, CARD, OTP, Person};
use tests::login::By;

use crate::cluster::{
    ALL, Cluster, TIDEMARK, code_and_text, free_ports, repository, tidemark, until_ok, with,
};
use crate::exit::LOSS;
use crate::grpc_clients::GrpcClients;

const ISSUER: &str = "https://login.example";

pub(crate) fn words(command: &str) -> Vec<&str> {
    command.split_whitespace().collect()
}

/// Starts six nodes with three operators and the test accounts, in the first session.
pub(super) fn start() -> (Cluster, GrpcClients) {
    start_binary(Path::new(TIDEMARK))
}

pub(super) fn start_binary(binary: &Path) -> (Cluster, GrpcClients) {
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster = Cluster::start_nodes(&ALL, || {
        Cluster::initialise_with_binary(binary, &timetable, &["--operators", "alice,bob,carol"])
    });
    let grpc = GrpcClients::connect(&cluster);
    grpc.runtime
        .block_on(grpc.cluster.serves_at("2023-06-10 18:00"));
    (cluster, grpc)
}

/// Runs a command that must succeed, with or without a secondary, and returns its JSON.
#[track_caller]
pub(crate) fn run(cluster: &Cluster, command: &str) -> Value {
    let output = tidemark(&with(
        &words(command),
        &[
            "--output",
            "json",
            "--timeout",
            "1m",
            "--profile",
            &cluster.profile(),
        ],
    ));
    let (code, text) = code_and_text(&output);
    assert!([0, LOSS].contains(&code), "{command}: exit {code}\n{text}");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[track_caller]
pub(crate) fn change(cluster: &Cluster, command: &str) -> Value {
    run(cluster, &format!("{command} --reason test"))
}

#[track_caller]
pub(crate) fn approve_twice(cluster: &Cluster, command: &str) -> Value {
    change(cluster, command);
    change(cluster, &format!("{command} --as bob"))
}

pub(super) fn printed(cluster: &Cluster, command: &str) -> String {
    cluster.operator(&words(command)).1
}

#[track_caller]
pub(super) fn assert_prints(cluster: &Cluster, command: &str, expected: &str) {
    let text = printed(cluster, command);
    assert!(
        text.contains(expected),
        "{command}: no {expected:?} in\n{text}"
    );
}

pub(super) fn wait_for(cluster: &Cluster, command: &str, expected: &str) {
    until_ok(expected, || {
        let text = printed(cluster, command);
        text.contains(expected).then_some(()).ok_or(text)
    });
}

/// The dropped history with this cause, and the command that answers it.
pub(super) fn history(cluster: &Cluster, cause: &str) -> (Value, String) {
    // A returning node of the old primary responds before it learns of the promotion.
    let node = if cause == "promotion" { 4 } else { 1 };
    let listed = run(
        cluster,
        &format!("session answer-holds --list --node {node}"),
    );
    let mut all = listed["histories"].as_array().unwrap().iter();
    let found = all.find(|one| one["cause"] == cause).unwrap();
    (
        found.clone(),
        format!(
            "session answer-holds {} --node {node}",
            found["session"].as_str().unwrap()
        ),
    )
}

/// Registers a client, and returns the form fields that authenticate it.
pub(super) fn register_client(cluster: &Cluster, id: &str) -> String {
    let done = approve_twice(
        cluster,
        &format!(
            "application register {id} --issuer {ISSUER} --redirect-uri https://app.example/back"
        ),
    );
    format!(
        "client_id={id}&client_secret={}",
        done["client_secret"].as_str().unwrap()
    )
}

pub(super) fn secret_works(grpc: &GrpcClients, centre: &str, credentials: &str) -> bool {
    let message = CallEndpointRequest {
        origin: ISSUER.to_owned(),
        endpoint: Endpoint::Introspection.into(),
        authorization: String::new(),
        parameters: format!("{credentials}&token=unknown"),
        retry_key: Vec::new(),
    };
    let (front, call) = (
        grpc.cluster.front_at(centre),
        rpc!(ProviderServiceClient::call_endpoint),
    );
    grpc.runtime
        .block_on(send(&front, &message, call))
        .unwrap()
        .status
        == 200
}

pub(super) fn card_works(grpc: &GrpcClients, centre: &str, person: &'static Person) -> bool {
    let front = grpc.cluster.front_at(centre);
    let login = grpc
        .cluster
        .log_in_at(&front, person, person.card_option(), CARD, By::Card);
    grpc.runtime.block_on(login).is_ok()
}

/// Advances the clock without waiting for the other centre, which may be down. Returns the time.
pub(super) fn skip(grpc: &GrpcClients, centre: &str, minutes: u64) -> domain::UnixMs {
    grpc.runtime.block_on(async {
        let clock = drill::scenario::Clock::new(grpc.cluster.operators_at(centre));
        let later = clock.now().await.unwrap().plus(minutes * 60_000);
        clock.until(later).await.unwrap();
        later
    })
}

pub(super) fn app_works(grpc: &GrpcClients, centre: &str, person: &'static Person) -> bool {
    let step = domain::auth::totp::step(skip(grpc, centre, 1));
    let code = grpc.cluster.authenticators().code(person, APP, step);
    let front = grpc.cluster.front_at(centre);
    let login = grpc
        .cluster
        .log_in_at(&front, person, person.otp_option(), OTP, By::Code(code));
    grpc.runtime.block_on(login).is_ok()
}

/// Runs the feed until it has printed these kinds, and returns its lines.
pub(super) fn feed(cluster: &Cluster, kinds: &[&str]) -> Vec<String> {
    let (position, path) = (cluster.path("feed.position"), cluster.path("feed.jsonl"));
    let mut child = std::process::Command::new(TIDEMARK)
        .args(words("audit watch --output json --profile"))
        .arg(cluster.profile())
        .arg("--position-file")
        .arg(position)
        .stdout(std::fs::File::create(&path).unwrap())
        .spawn()
        .unwrap();
    let read = || std::fs::read_to_string(&path).unwrap();
    crate::cluster::until("the feed has caught up", || {
        kinds.iter().all(|kind| read().contains(kind)) && read().ends_with('\n')
    });
    child.kill().unwrap();
    child.wait().unwrap();
    read().lines().map(str::to_owned).collect()
}

pub(super) fn record(line: &str) -> Row {
    serde_json::from_value(serde_json::from_str::<Value>(line).unwrap()["record"].take()).unwrap()
}

/// Appends a record with correct hashes, as anybody can.
pub(super) fn forge(feed: &mut Vec<String>, mut row: Row) {
    let head = record(feed.last().unwrap()).head();
    (row.sequence, row.previous) = (head.sequence, head.hash);
    feed.push(json!({ "line": "main", "hash": row.hash().to_string(), "record": row }).to_string());
}

/// The number of accounts for which the signed report names Alice and Bob as the reviewers.
pub(crate) fn reviewed_accounts(cluster: &Cluster, name: &str) -> usize {
    let file = cluster.path(name).display().to_string();
    run(cluster, &format!("audit access {file}"));
    // This parser refuses rows of different lengths.
    let mut reader = csv::Reader::from_path(file).unwrap();
    let rows = reader.records().map(Result::unwrap);
    rows.filter(|row| [&row[13], &row[14]] == ["operator alice", "operator bob"])
        .count()
}

pub(crate) fn save(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) -> String {
    std::fs::write(cluster.path(name), content).unwrap();
    cluster.path(name).display().to_string()
}

pub(crate) fn export(cluster: &Cluster, name: &str) -> String {
    let path = cluster.path(name).display().to_string();
    run(cluster, &format!("audit export {path}"));
    path
}

pub(crate) fn back_up(cluster: &Cluster) -> PathBuf {
    let path = cluster.path("last.backup");
    change(cluster, &format!("backup take --out {}", path.display()));
    path
}

/// Restores with one node in each centre. Returns the cluster, the exit code and the output.
pub(crate) fn restore(old: &Cluster, backup: &Path, flags: &str) -> (Cluster, i32, String) {
    let new = Cluster::empty(Path::new(TIDEMARK));
    let command = format!(
        "backup restore {} --keys {} --card-anchors {} --init {} --port {} --nodes 1 --reason lost {flags}",
        backup.display(),
        old.path("nodes/1/keys.toml").display(),
        old.path("ca/card.pem").display(),
        new.path("").display(),
        free_ports(),
    );
    let (code, text) = code_and_text(&tidemark(&words(&command)));
    (new, code, text)
}

/// Restores and starts a cluster. The command must print `expected`.
pub(crate) fn restored(old: &Cluster, backup: &Path, flags: &str, expected: &str) -> Cluster {
    Cluster::start_nodes(&[1, 2], || {
        let (new, code, text) = restore(old, backup, flags);
        assert!(code == 0 && text.contains(expected), "{text}");
        new
    })
}

/// Points the people, with their cards and apps, at a restored cluster.
pub(super) fn move_people(grpc: &mut GrpcClients, new: &Cluster) {
    let people = grpc
        .runtime
        .block_on(Box::pin(tests::Cluster::attach(&new.path(""))));
    *people.authenticators() = std::mem::take(&mut *grpc.cluster.authenticators());
    grpc.cluster = people;
}
