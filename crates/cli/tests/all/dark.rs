//! Measures promotion time when machines hang without closing their connections (replication.md,
//! "Promotion").

#![allow(clippy::print_stdout, reason = "it says what it measured")]

use std::time::{Duration, Instant};

use tests::Recorder;
use tests::cast::{CHAN, LAU};
use tests::cluster::{EAST, WEST};

use crate::cluster::{Cluster, until_said};
use crate::exit::LOSS;
use crate::outside::Outside;

/// The time limit from the first operator's command to the first login.
const FIRST_LOGIN_MAX: Duration = Duration::from_secs(10);

#[test]
fn logins_resume_within_10_s_when_primary_and_one_secondary_node_hang() {
    let cluster = Cluster::start();
    let outside = Outside::of(&cluster);
    until_said("both centres are well", || {
        let told = || cluster.operator(&["status"]).1;
        cluster.is_well(EAST, "1").then_some(()).ok_or_else(told)
    });
    let clients = outside.runtime.block_on(async {
        let mut clients = Recorder::start(&outside.cluster).await;
        // After one acknowledged login, both centres know that the session is open.
        clients.logs_in(&LAU, outside.cluster.front_at(EAST));
        clients
            .acknowledged("people log in", 1, tests::record::Answer::is_login)
            .await;
        let mut doors = outside.cluster.front_at(WEST);
        doors.retain(|door| door.node != 4);
        clients.logs_in(&CHAN, doors);
        clients
    });
    cluster.goes_dark(&[1, 2, 3, 4]);
    until_said("who is left sees it", || {
        let (_, told) = cluster.operator(&["status", "--node", "5"]);
        let is_seen = told.contains("0/3") && told.contains("2/3");
        is_seen.then_some(()).ok_or(told)
    });

    let began = Instant::now();
    let act = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let accept = ["--accept-loss", "unknown", "--accept-split-brain"];
    let act = [&act[..], &accept, &["--reason", "the east is dark"]].concat();
    cluster.expect(&act, 0, &["1 of 2"]);
    let first = began.elapsed();
    let second = [&act[..], &["--as", "bob"]].concat();
    cluster.expect(&second, LOSS, &["west is the primary"]);
    let promoted = began.elapsed();
    outside.runtime.block_on(async {
        let there = |one: &tests::record::Answer| one.is_login() && one.is_of(WEST);
        clients.acknowledged("people log in there", 1, there).await;
    });
    let took = began.elapsed();
    println!("first signature {first:?}, promoted {promoted:?}, first login {took:?}");
    assert!(
        took <= FIRST_LOGIN_MAX,
        "the first login came after {took:?}"
    );
}
