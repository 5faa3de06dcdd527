//! Measures the data lost when the primary fails suddenly, in each replication mode
//! (replication.md, "Protection"; I11).

#![allow(clippy::print_stdout, reason = "it says what it measured")]

use std::time::{Duration, Instant};

use tests::Recorder;
use tests::cluster::{EAST, WEST};
use tests::record::{Answer, Record};

use crate::cluster::{Cluster, PRIMARY, until_said};
use crate::exit::LOSS;
use crate::killed::{Primary, promote};
use crate::outside::Outside;
use crate::protection::is_protected_by;

/// One id prefix per client. Each client creates participants in a loop.
const CLIENTS: std::ops::RangeInclusive<char> = 'A'..='H';
/// The number of participants created before the primary is killed.
const BEFORE: usize = 120;

/// Kills the whole primary while clients create participants, then promotes west. Returns the
/// clients' responses and the time of the kill.
fn primary_dies(cluster: &mut Cluster, outside: &Outside) -> (Record, Instant) {
    let clients = outside.runtime.block_on(async {
        let mut clients = Recorder::start(&outside.cluster).await;
        for letter in CLIENTS {
            clients.enters_firms(letter, outside.cluster.operators_at(EAST));
        }
        let firms = clients.acknowledged("firms are entered", BEFORE, Answer::is_firm);
        firms.await;
        clients
    });
    cluster.kill(&PRIMARY);
    let died = Instant::now();
    for who in ["alice", "bob"] {
        until_said("the west is promoted", || {
            let (code, told) = cluster.operator(&promote(who, Primary::Dead));
            [0, LOSS].contains(&code).then_some(()).ok_or(told)
        });
    }
    (outside.runtime.block_on(clients.end()), died)
}

#[test]
fn protected_writes_survive_sudden_loss_of_the_primary_i11() {
    for mode in ["async", "sync", "strict"] {
        let mut cluster = Cluster::start();
        let outside = Outside::of(&cluster);
        is_protected_by(&cluster, mode);
        let (record, died) = primary_dies(&mut cluster, &outside);
        let doors = outside.cluster.operators_at(WEST);
        let firms = outside.runtime.block_on(outside.cluster.firms_at(&doors));
        let lost = record.lost_firms(&firms, |_| true);
        let oldest = lost.iter().map(|one| died.duration_since(one.ended)).max();
        println!(
            "{mode}: {} of {} acknowledged changes died with the primary, the oldest {:?} old",
            lost.len(),
            record.acknowledged().count(),
            oldest.unwrap_or(Duration::ZERO)
        );
        assert!(mode == "async" || lost.is_empty(), "I11, {mode}: {lost:?}");
    }
}
