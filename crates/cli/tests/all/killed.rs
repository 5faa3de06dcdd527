//! Kills nodes during a switchover, promotion or reinstatement, and runs a rolling restart, all
//! under client load. Each command must complete when retried, and the clients' responses must
//! satisfy I9, I11 and I12 (replication.md, "Switchover", "Promotion", "Reinstate").

#![allow(clippy::print_stdout, reason = "it says what it measured")]

use std::path::Path;
use std::time::{Duration, Instant};

use tests::cast::{LAU, LEE, Person, TAM};
use tests::cluster::{EAST, WEST};
use tests::record::{Answer, Kept, Listed, listed};

use crate::cluster::{ALL, Cluster, PRIMARY, SECONDARY, until, until_said};
use crate::exit::{ALREADY, LOSS};
use crate::outside::Outside;

fn switchover(to: &str) -> Vec<&str> {
    let act = ["centre", "switchover", "--to", to, "--confirm", to];
    [&act[..], &["--reason", "a drill", "--timeout", "8s"]].concat()
}

/// Starts a command, kills and restarts `nodes` after `after_ms`, and returns the command's exit
/// code. The delay selects the step that is interrupted.
fn killed(cluster: &mut Cluster, act: &[&str], after_ms: u64, nodes: &[u64]) -> i32 {
    let command = cluster.begin(act);
    std::thread::sleep(Duration::from_millis(after_ms));
    cluster.kill_and_start(nodes);
    command.end().0
}

#[test]
fn switchover_interrupted_by_kills_happens_once_and_loses_nothing_i9_i11_i12() {
    let mut cluster = Cluster::start();
    let outside = Outside::of(&cluster);
    let clients = outside.clients(&LAU);
    let tries: [(u64, &[u64]); 6] = [
        (60, &[1]),
        (150, &[5]),
        (250, &PRIMARY),
        (350, &SECONDARY),
        (200, &ALL),
        (450, &ALL),
    ];
    let mut at = EAST;
    for (after_ms, nodes) in tries {
        let (to, node) = if at == EAST { (WEST, "1") } else { (EAST, "4") };
        until("both centres are well", || cluster.is_well(at, node));
        let code = killed(&mut cluster, &switchover(to), after_ms, nodes);
        until("the switchover is done", || {
            let (again, _) = cluster.operator(&switchover(to));
            assert!(code != 0 || again != 0, "what was answered is so");
            [0, ALREADY].contains(&again)
        });
        outside.are_served(&clients, to);
        at = to;
    }
    let record = outside.runtime.block_on(clients.end());
    assert_eq!(record.turns(EAST), tries.len(), "I12");
    outside.has_kept(at, &record, |_| true);
}

#[test]
fn rolling_restart_keeps_every_acknowledged_write_i11() {
    let mut cluster = Cluster::start();
    let outside = Outside::of(&cluster);
    let clients = outside.clients(&LAU);
    let from = Instant::now();
    // Restart the secondary first, as in an upgrade.
    for node in SECONDARY.into_iter().chain(PRIMARY) {
        let other = if node == 1 { "2" } else { "1" };
        until("both centres are well", || cluster.is_well(EAST, other));
        let (code, log) = cluster.terminate(node);
        assert_eq!(code, 0, "node {node}: {log}");
        outside.are_served(&clients, EAST);
        cluster.spawn(&[node]);
        outside.are_served(&clients, EAST);
    }
    until("both centres are well", || cluster.is_well(EAST, "1"));
    let ended = Instant::now();
    let record = outside.runtime.block_on(clients.end());
    println!(
        "longest time between two logins while each node was restarted: {:?}",
        record.longest_gap(from, ended)
    );
    assert_eq!(record.turns(EAST), 0, "I12");
    outside.has_kept(EAST, &record, |_| true);
}

/// The old primary's state at the time of the promotion.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Primary {
    Dead,
    /// The promotion can read its log and deliver the promotion order to it.
    Alive,
}

pub(crate) fn promote(who: &str, primary: Primary) -> Vec<&str> {
    let act = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let by = ["--reason", "the east is lost", "--node", "4", "--as", who];
    let accept: &[&str] = match primary {
        Primary::Dead => &["--accept-loss", "unknown", "--accept-split-brain"],
        Primary::Alive => &["--accept-loss", "unknown"],
    };
    [&act[..], accept, &by].concat()
}

/// Promotes west as both operators. Kills `nodes` partway, then retries until it completes.
fn promoted(cluster: &mut Cluster, primary: Primary, after_ms: u64, nodes: &[u64]) {
    until("the west can be looked at", || {
        cluster.operator(&promote("alice", primary)).0 == 0
    });
    killed(cluster, &promote("bob", primary), after_ms, nodes);
    until_said("the west is the primary", || {
        let tried = ["alice", "bob"].map(|who| cluster.operator(&promote(who, primary)));
        if tried
            .iter()
            .any(|(_, told)| told.contains("for other terms"))
        {
            let release = ["centre", "release", "--centre", "west", "--reason", "anew"];
            cluster.operator(&release);
        }
        let status = ["status", "--node", "4", "--timeout", "2s"];
        let told = cluster.operator(&status).1;
        let mut rows = told.lines().map(str::split_whitespace);
        let is_primary = rows.any(|row| row.take(2).eq([WEST, "primary"]));
        let logs = nodes.iter().map(|node| cluster.log(*node));
        let said = || format!("{tried:?}\n{told}\n{}", logs.collect::<String>());
        is_primary.then_some(()).ok_or_else(said)
    });
}

fn reinstate<'a>(who: &'a str, out: &'a str) -> Vec<&'a str> {
    let act = ["centre", "reinstate", "--centre", "east", "--node", "5"];
    let by = ["--confirm", "east", "--reason", "mended", "--as", who];
    [&act[..], &by, &["--out", out]].concat()
}

/// Reinstates east, killing `nodes` partway. Returns the records that were dropped.
fn reinstated(cluster: &mut Cluster, out: &Path, after_ms: u64, nodes: &[u64]) -> Vec<Listed> {
    let path = out.to_str().unwrap();
    until("the old primary says what it has", || {
        let (code, _) = cluster.operator(&reinstate("alice", path));
        [0, LOSS].contains(&code)
    });
    let dropped = listed(&std::fs::read_to_string(out).unwrap());
    killed(cluster, &reinstate("bob", path), after_ms, nodes);
    until("the east is the secondary", || {
        if cluster.is_well(WEST, "4") {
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
    let tries: [Try; 3] = [
        (150, &[4], 300, &PRIMARY),
        (400, &SECONDARY, 600, &[5]),
        (250, &[6], 900, &ALL),
    ];
    promoted_and_back(Primary::Dead, tries);
}

#[test]
fn promotion_with_a_live_primary_completes_despite_killed_nodes_i9_i11_i12() {
    let tries: [Try; 3] = [
        (120, &[4], 300, &[5]),
        (180, &[1, 2], 300, &[6]),
        (240, &ALL, 300, &[4]),
    ];
    promoted_and_back(Primary::Alive, tries);
}

/// The delay in ms after the second approval and the nodes to kill: first for the promotion, then
/// for the reinstatement.
type Try = (u64, &'static [u64], u64, &'static [u64]);

fn promoted_and_back(primary: Primary, tries: [Try; 3]) {
    let mut cluster = Cluster::start();
    let outside = Outside::of(&cluster);
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("dropped.json");
    let people: [&'static Person; 3] = [&LAU, &TAM, &LEE];
    for ((promotion_ms, nodes, return_ms, back), person) in tries.into_iter().zip(people) {
        until("both centres are well", || cluster.is_well(EAST, "1"));
        let clients = outside.clients(person);
        if primary == Primary::Dead {
            cluster.kill(&PRIMARY);
        }
        promoted(&mut cluster, primary, promotion_ms, nodes);
        outside.are_served(&clients, WEST);
        if primary == Primary::Dead {
            cluster.spawn(&PRIMARY);
        }
        let dropped = reinstated(&mut cluster, &out, return_ms, back);
        outside.are_served(&clients, WEST);
        let record = outside.runtime.block_on(clients.end());
        assert_eq!(record.turns(EAST), 1, "I12");
        let protected = |one: &Answer| one.kept() == Some(Kept::Protected);
        outside.has_kept(WEST, &record, protected);
        let doors = outside.cluster.operators_at(WEST);
        let there = outside.runtime.block_on(outside.cluster.firms_at(&doors));
        let mut lost = record.lost_firms(&there, |_| true);
        lost.retain(|one| !dropped.iter().any(|row| row.about == one.asked.row().1));
        assert!(lost.is_empty(), "I12: lost, and on no list: {lost:?}");
        until("the role goes back", || {
            let (code, _) = cluster.operator(&switchover(EAST));
            [0, ALREADY].contains(&code)
        });
    }
}
