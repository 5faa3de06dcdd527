//! Measures the data lost when the primary fails suddenly, in each replication mode
//! (replication.md, "Protection"; I11). The submodules test that no removal of access is lost.

#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

mod archived;
mod backup_job;
mod branches;
mod by_effect;
mod exported;
pub(crate) mod harness;
mod help_desk;
mod node_changes;
mod promoted;
pub(crate) mod recovered;
mod reimported;
mod restored;
mod stores;

use std::time::{Duration, Instant};

use tests::Recorder;
use tests::cluster::{EAST, WEST};
use tests::record::{ClientAttempt, ClientHistory};

use crate::cluster::{Cluster, PRIMARY, until_ok};
use crate::exit::LOSS;
use crate::failover::killed::{PrimaryState, promote};
use crate::failover::protection::set_replication_mode;
use crate::grpc_clients::GrpcClients;

/// One id prefix per client. Each client creates participants in a loop.
const CLIENTS: std::ops::RangeInclusive<char> = 'A'..='H';
/// The number of participants created before the primary is killed.
const WRITES_BEFORE_KILL: usize = 120;

/// Kills the whole primary while clients create participants, then promotes west. Returns the
/// clients' responses and the time of the kill.
fn kill_primary_and_promote(cluster: &mut Cluster, grpc: &GrpcClients) -> (ClientHistory, Instant) {
    let clients = grpc.runtime.block_on(async {
        let mut clients = Recorder::start(&grpc.cluster).await;
        for letter in CLIENTS {
            clients.creates_firms(letter, grpc.cluster.operators_at(EAST));
        }
        let firms = clients.acknowledged(
            "participants are created",
            WRITES_BEFORE_KILL,
            ClientAttempt::is_firm,
        );
        firms.await;
        clients
    });
    cluster.kill(&PRIMARY);
    let died = Instant::now();
    for who in ["alice", "bob"] {
        until_ok("the promotion command succeeds", || {
            let (code, text) = cluster.operator(&promote(who, PrimaryState::Dead));
            [0, LOSS].contains(&code).then_some(()).ok_or(text)
        });
    }
    (grpc.runtime.block_on(clients.end()), died)
}

#[test]
fn protected_writes_survive_sudden_loss_of_the_primary_i11() {
    for mode in ["async", "sync", "strict"] {
        let mut cluster = Cluster::start();
        let grpc = GrpcClients::connect(&cluster);
        set_replication_mode(&cluster, mode);
        let (record, died) = kill_primary_and_promote(&mut cluster, &grpc);
        let endpoints = grpc.cluster.operators_at(WEST);
        let firms = grpc.runtime.block_on(grpc.cluster.firms_at(&endpoints));
        let lost = record.lost_firms(&firms, |_| true);
        let oldest = lost.iter().map(|one| died.duration_since(one.ended)).max();
        println!(
            "{mode}: {} of {} acknowledged changes were lost with the primary, the oldest {:?} old",
            lost.len(),
            record.acknowledged().count(),
            oldest.unwrap_or(Duration::ZERO)
        );
        assert!(mode == "async" || lost.is_empty(), "I11, {mode}: {lost:?}");
    }
}
