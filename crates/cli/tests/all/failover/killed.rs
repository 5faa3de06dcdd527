//! Kills nodes during a switchover, promotion or reinstatement, and runs a rolling restart, all
//! under client load. Each command must complete when retried, and the clients' responses must
//! satisfy I9, I11 and I12 (replication.md, "Switchover", "Promotion", "Reinstate").

#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

use std::path::Path;
use std::time::{Duration, Instant};

use tests::cast::{LAU, LEE, Person, TAM};
use tests::cluster::{EAST, WEST};
use tests::record::{AuditSummary, ClientAttempt, Durability, listed};

use crate::cluster::{ALL, Cluster, PRIMARY, SECONDARY, until, until_ok};
use crate::exit::{ALREADY, LOSS};
use crate::grpc_clients::GrpcClients;

fn switchover(to: &str) -> Vec<&str> {
    let args = ["centre", "switchover", "--to", to, "--confirm", to];
    [&args[..], &["--reason", "a drill", "--timeout", "8s"]].concat()
}

/// Starts a command, kills and restarts `nodes` after `after_ms`, and returns the command's exit
/// code. The delay selects the step that is interrupted.
fn run_with_kill(cluster: &mut Cluster, args: &[&str], after_ms: u64, nodes: &[u64]) -> i32 {
    let command = cluster.begin(args);
    std::thread::sleep(Duration::from_millis(after_ms));
    cluster.kill_and_start(nodes);
    command.end().0
}

#[test]
fn switchover_interrupted_by_kills_happens_once_and_loses_nothing_i9_i11_i12() {
    let mut cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    let clients = grpc.clients(&LAU);
    let kill_plans: [(u64, &[u64]); 6] = [
        (60, &[1]),
        (150, &[5]),
        (250, &PRIMARY),
        (350, &SECONDARY),
        (200, &ALL),
        (450, &ALL),
    ];
    let mut at = EAST;
    for (after_ms, nodes) in kill_plans {
        let (to, node) = if at == EAST { (WEST, "1") } else { (EAST, "4") };
        until("both centres are healthy", || cluster.is_healthy(at, node));
        let code = run_with_kill(&mut cluster, &switchover(to), after_ms, nodes);
        until("the switchover is done", || {
            let (again, _) = cluster.operator(&switchover(to));
            assert!(
                code != 0 || again != 0,
                "a successful switchover was executed again"
            );
            [0, ALREADY].contains(&again)
        });
        grpc.wait_for_logins(&clients, to);
        at = to;
    }
    let record = grpc.runtime.block_on(clients.end());
    assert_eq!(record.centre_changes(EAST), kill_plans.len(), "I12");
    grpc.assert_writes_kept(at, &record, |_| true);
}

#[test]
fn rolling_restart_keeps_every_acknowledged_write_i11() {
    let mut cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    let clients = grpc.clients(&LAU);
    let from = Instant::now();
    // Restart the secondary first, as in an upgrade.
    for node in SECONDARY.into_iter().chain(PRIMARY) {
        let other = if node == 1 { "2" } else { "1" };
        until("both centres are healthy", || {
            cluster.is_healthy(EAST, other)
        });
        let (code, log) = cluster.terminate(node);
        assert_eq!(code, 0, "node {node}: {log}");
        grpc.wait_for_logins(&clients, EAST);
        cluster.spawn(&[node]);
        grpc.wait_for_logins(&clients, EAST);
    }
    until("both centres are healthy", || cluster.is_healthy(EAST, "1"));
    let ended = Instant::now();
    let record = grpc.runtime.block_on(clients.end());
    println!(
        "longest time between two logins while each node was restarted: {:?}",
        record.longest_gap(from, ended)
    );
    assert_eq!(record.centre_changes(EAST), 0, "I12");
    grpc.assert_writes_kept(EAST, &record, |_| true);
}

/// The old primary's state at the time of the promotion.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PrimaryState {
    Dead,
    /// The promotion can read its log and deliver the promotion order to it.
    Alive,
}

pub(crate) fn promote(who: &str, primary: PrimaryState) -> Vec<&str> {
    let args = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let by = ["--reason", "the east is lost", "--node", "4", "--as", who];
    let accept: &[&str] = match primary {
        PrimaryState::Dead => &["--accept-loss", "unknown", "--accept-split-brain"],
        PrimaryState::Alive => &["--accept-loss", "unknown"],
    };
    [&args[..], accept, &by].concat()
}

/// Promotes west as both operators. Kills `nodes` partway, then retries until it completes.
fn promote_with_kill(cluster: &mut Cluster, primary: PrimaryState, after_ms: u64, nodes: &[u64]) {
    until("the first promotion approval succeeds", || {
        cluster.operator(&promote("alice", primary)).0 == 0
    });
    run_with_kill(cluster, &promote("bob", primary), after_ms, nodes);
    until_ok("west is the primary", || {
        let tried = ["alice", "bob"].map(|who| cluster.operator(&promote(who, primary)));
        if tried
            .iter()
            .any(|(_, text)| text.contains("for other terms"))
        {
            let release = ["centre", "release", "--centre", "west", "--reason", "retry"];
            cluster.operator(&release);
        }
        let status = ["status", "--nodes", "--node", "4", "--timeout", "2s"];
        let text = cluster.operator(&status).1;
        let mut rows = text.lines().map(str::split_whitespace);
        let is_primary = rows.any(|row| row.take(2).eq([WEST, "primary"]));
        let logs = nodes.iter().map(|node| cluster.log(*node));
        let diagnostics = || format!("{tried:?}\n{text}\n{}", logs.collect::<String>());
        is_primary.then_some(()).ok_or_else(diagnostics)
    });
}

fn reinstate<'a>(who: &'a str, out: &'a str) -> Vec<&'a str> {
    let args = ["centre", "reinstate", "--centre", "east", "--node", "5"];
    let by = ["--confirm", "east", "--reason", "repaired", "--as", who];
    [&args[..], &by, &["--out", out]].concat()
}

/// Reinstates east, killing `nodes` partway. Returns the records that were dropped.
fn reinstate_with_kill(
    cluster: &mut Cluster,
    out: &Path,
    after_ms: u64,
    nodes: &[u64],
) -> Vec<AuditSummary> {
    let path = out.to_str().unwrap();
    until("the first reinstatement approval succeeds", || {
        let (code, _) = cluster.operator(&reinstate("alice", path));
        [0, LOSS].contains(&code)
    });
    let dropped = listed(&std::fs::read_to_string(out).unwrap());
    run_with_kill(cluster, &reinstate("bob", path), after_ms, nodes);
    until("east is the secondary", || {
        if cluster.is_healthy(WEST, "4") {
            return true;
        }
        // Ignore the result: the command is rejected if it was already approved.
        for who in ["alice", "bob"] {
            cluster.operator(&reinstate(who, path));
        }
        false
    });
    dropped
}

#[test]
fn promotion_and_reinstatement_complete_despite_killed_nodes_i9_i11_i12() {
    let kill_plans: [KillPlan; 3] = [
        (150, &[4], 300, &PRIMARY),
        (400, &SECONDARY, 600, &[5]),
        (250, &[6], 900, &ALL),
    ];
    promote_and_reinstate(PrimaryState::Dead, kill_plans);
}

#[test]
fn promotion_with_a_live_primary_completes_despite_killed_nodes_i9_i11_i12() {
    let kill_plans: [KillPlan; 3] = [
        (120, &[4], 300, &[5]),
        (180, &[1, 2], 300, &[6]),
        (240, &ALL, 300, &[4]),
    ];
    promote_and_reinstate(PrimaryState::Alive, kill_plans);
}

/// The delay in ms after the second approval and the nodes to kill: first for the promotion, then
/// for the reinstatement.
type KillPlan = (u64, &'static [u64], u64, &'static [u64]);

fn promote_and_reinstate(primary: PrimaryState, kill_plans: [KillPlan; 3]) {
    let mut cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("dropped.json");
    let people: [&'static Person; 3] = [&LAU, &TAM, &LEE];
    for ((promotion_ms, nodes, return_ms, back), person) in kill_plans.into_iter().zip(people) {
        until("both centres are healthy", || cluster.is_healthy(EAST, "1"));
        let clients = grpc.clients(person);
        if primary == PrimaryState::Dead {
            cluster.kill(&PRIMARY);
        }
        promote_with_kill(&mut cluster, primary, promotion_ms, nodes);
        grpc.wait_for_logins(&clients, WEST);
        if primary == PrimaryState::Dead {
            cluster.spawn(&PRIMARY);
        }
        let dropped = reinstate_with_kill(&mut cluster, &out, return_ms, back);
        grpc.wait_for_logins(&clients, WEST);
        let record = grpc.runtime.block_on(clients.end());
        assert_eq!(record.centre_changes(EAST), 1, "I12");
        let protected = |one: &ClientAttempt| one.durability() == Some(Durability::Protected);
        grpc.assert_writes_kept(WEST, &record, protected);
        let endpoints = grpc.cluster.operators_at(WEST);
        let firms = grpc.runtime.block_on(grpc.cluster.firms_at(&endpoints));
        let mut lost = record.lost_firms(&firms, |_| true);
        lost.retain(|one| !dropped.iter().any(|row| row.about == one.operation.row().1));
        assert!(
            lost.is_empty(),
            "I12: lost writes are not listed as dropped: {lost:?}"
        );
        until("the switchover to east succeeds", || {
            let (code, _) = cluster.operator(&switchover(EAST));
            [0, ALREADY].contains(&code)
        });
    }
}
