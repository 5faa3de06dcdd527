//! Measures promotion time when machines hang without closing their connections (replication.md,
//! "Promotion").

#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

use std::time::{Duration, Instant};

use tests::Recorder;
use tests::cast::{CHAN, LAU};
use tests::cluster::{EAST, WEST};

use crate::cluster::{Cluster, until_ok};
use crate::exit::LOSS;
use crate::grpc_clients::GrpcClients;

/// The time limit from the first operator's command to the first login.
const FIRST_LOGIN_MAX: Duration = Duration::from_secs(10);

#[test]
fn logins_resume_within_10_s_when_primary_and_one_secondary_node_hang() {
    let cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    until_ok("both centres are healthy", || {
        let text = || cluster.operator(&["status", "--nodes"]).1;
        cluster.is_healthy(EAST, "1").then_some(()).ok_or_else(text)
    });
    let clients = grpc.runtime.block_on(async {
        let mut clients = Recorder::start(&grpc.cluster).await;
        // After one acknowledged login, both centres know that the session is open.
        clients.logs_in(&LAU, grpc.cluster.front_at(EAST));
        clients
            .acknowledged("people log in", 1, tests::record::ClientAttempt::is_login)
            .await;
        let mut endpoints = grpc.cluster.front_at(WEST);
        endpoints.retain(|endpoint| endpoint.node != 4);
        clients.logs_in(&CHAN, endpoints);
        clients
    });
    cluster.pause(&[1, 2, 3, 4]);
    until_ok("node 5 reports the hung nodes", || {
        let (_, text) = cluster.operator(&["status", "--nodes", "--node", "5"]);
        let is_detected = text.contains("0/3") && text.contains("2/3");
        is_detected.then_some(()).ok_or(text)
    });

    let began = Instant::now();
    let args = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let accept = ["--accept-loss", "unknown", "--accept-split-brain"];
    let args = [&args[..], &accept, &["--reason", "the east is dark"]].concat();
    cluster.expect(&args, 0, &["1 of 2"]);
    let first = began.elapsed();
    let second = [&args[..], &["--as", "bob"]].concat();
    cluster.expect(&second, LOSS, &["west is the primary"]);
    let promoted = began.elapsed();
    grpc.runtime.block_on(async {
        let is_west_login = |one: &tests::record::ClientAttempt| one.is_login() && one.is_at(WEST);
        clients
            .acknowledged("logins succeed at the new primary", 1, is_west_login)
            .await;
    });
    let took = began.elapsed();
    println!("first signature {first:?}, promoted {promoted:?}, first login {took:?}");
    assert!(
        took <= FIRST_LOGIN_MAX,
        "the first login came after {took:?}"
    );
}
