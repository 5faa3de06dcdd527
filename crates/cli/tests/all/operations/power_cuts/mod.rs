//! Cuts the power at chosen file operations while clients write, because random cuts rarely hit
//! them. The node must restart with all acknowledged writes (I11).
//!
//! These tests need root and loop devices, so `scripts/power aim` runs them.

#![allow(
    clippy::print_stdout,
    reason = "the test prints the moment of each cut"
)]

mod rig;
mod switch;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use proto::operator::v1::PlanStage;
use tests::Recorder;
use tests::cast::LAU;
use tests::cluster::{EAST, S2, WEST};
use tests::record::{ClientAttempt, ClientHistory, Durability};

use self::rig::{PowerCutRig, binary, rounds, writers};
use self::switch::CutTarget;
use crate::cluster::{code_and_text, until, until_ok};
use crate::exit::{ALREADY, LOSS};
use crate::grpc_clients::GrpcClients;

const fn cut_target(operations: &'static [&'static str], count: u64) -> CutTarget {
    CutTarget {
        after: None,
        operations,
        count,
    }
}

/// Writes until `count` requests are acknowledged, then kills the nodes and saves their folders.
fn saved_after_writes(rig: &mut PowerCutRig, count: usize) -> ClientHistory {
    let grpc = rig.connect();
    let clients = writers(&grpc, 0);
    for _ in 0..count / 100 {
        let more = clients.acknowledged("writes", 100, ClientAttempt::is_firm);
        grpc.runtime.block_on(more);
        if clients.so_far().acknowledged().count() >= count {
            break;
        }
    }
    rig.save();
    clients.so_far()
}

/// In each round, restores one node's saved folder, and writes or imports until the power cut.
fn cut_one_node(
    rig: &mut PowerCutRig,
    saved: &ClientHistory,
    phase: &str,
    cut_target: CutTarget,
    import: Option<u32>,
) {
    for round in rounds() {
        rig.restore();
        rig.power_on();
        let cut = rig.arm(cut_target, round);
        let grpc = rig.connect();
        // Pace the writers, so that the node reaches the snapshot threshold under light load.
        let clients = writers(&grpc, 10);
        let import = import.map(|count| rig.begin_import(count));
        rig.reboot(phase, round, cut);
        let record = clients.so_far();
        drop((import, clients, grpc));
        rig.power_on();
        rig.assert_nothing_lost(&[saved, &record]);
        rig.kill();
    }
}

/// Imports 40,000 accounts, and writes until shortly before the first snapshot.
fn cut_at_first_snapshot(phase: &str, cut_target: impl FnOnce(&PowerCutRig) -> CutTarget) {
    let mut rig = PowerCutRig::start(&binary(), &[1]);
    assert_eq!(rig.begin_import(40_000).end().0, 0);
    let (saved, cut_target) = (saved_after_writes(&mut rig, 13_800), cut_target(&rig));
    cut_one_node(&mut rig, &saved, phase, cut_target, None);
}

fn cut_during_import(phase: &str, cut_target: CutTarget, accounts: u32) {
    let mut rig = PowerCutRig::start(&binary(), &[1]);
    let saved = saved_after_writes(&mut rig, 100);
    cut_one_node(&mut rig, &saved, phase, cut_target, Some(accounts));
}

/// With release 0.2.0 in `TIDEMARK_BIN`, this targets sled's clean-up and fails.
#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_purge_cut_loses_nothing_i11() {
    cut_at_first_snapshot("purge", |rig| {
        let removals = match rig.data(1).join("store").exists() {
            true => cut_target(&["write store/db"], 150),
            false => cut_target(&["remove wal/"], 3),
        };
        let after = Some("rename snapshots/");
        CutTarget { after, ..removals }
    });
}

#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_snapshot_cut_loses_nothing_i11() {
    let snapshot = cut_target(&["create snapshots/", "rename snapshots/"], 2);
    cut_at_first_snapshot("snapshot", |_| snapshot);
}

#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_segment_change_cut_loses_nothing_i11() {
    let change = cut_target(&["wal/main.e1/unfinished", "000000000002.wal"], 5);
    cut_during_import("segment change", change, 12_000);
}

#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_checkpoint_cut_loses_nothing_i11() {
    let checkpoint = cut_target(&["main.e1/checkpoints"], 2);
    cut_during_import("audit checkpoint", checkpoint, 1_200);
}

/// The process restarts without a reboot, so the page cache still holds data that the disk lacks.
#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_fsync_failure_then_restart_and_cut_loses_nothing_i11() {
    let mut rig = PowerCutRig::start(&binary(), &[1]);
    let saved = saved_after_writes(&mut rig, 100);
    for round in rounds() {
        rig.restore();
        rig.power_on();
        rig.disks("fail");
        let import = rig.begin_import(2_000);
        assert_ne!(rig.cluster.wait_for_exit(1).0, 0);
        drop(import);
        rig.disks("heal");
        rig.power_on();
        let grpc = rig.connect();
        let clients = writers(&grpc, 10);
        let cut = rig.arm(cut_target(&["write wal/"], 20), round);
        rig.reboot("restart after a failed fsync", round, cut);
        let record = clients.so_far();
        drop((clients, grpc));
        rig.power_on();
        rig.assert_nothing_lost(&[&saved, &record]);
        rig.kill();
    }
}

#[test]
#[ignore = "needs loop devices and release 0.2.0: scripts/power aim"]
fn aimed_migration_cut_loses_nothing_i11() {
    const STEPS: &[&str] = &[
        "create migration",
        "rename ",
        "write migration/wal/",
        "identity",
        "remove migration",
    ];
    let previous = PathBuf::from(std::env::var_os("TIDEMARK_PREVIOUS_BIN").unwrap());
    let mut rig = PowerCutRig::start(&previous, &[1]);
    assert_eq!(rig.begin_import(2_000).end().0, 0);
    let saved = saved_after_writes(&mut rig, 500);
    let contents = |rig: &PowerCutRig| {
        let mut find = Command::new("find");
        let sums = [
            "-type",
            "f",
            "-exec",
            "sha256sum",
            "{}",
            "+",
            "-o",
            "-print",
        ];
        code_and_text(&find.arg("-H").arg(rig.data(1)).args(sums).output().unwrap())
    };
    for round in rounds() {
        rig.restore();
        rig.cluster.use_binary(&binary());
        let cut = rig.arm(cut_target(STEPS, 30), round);
        rig.spawn();
        rig.reboot("migration", round, cut);
        rig.power_on();
        rig.assert_nothing_lost(&[&saved]);
        rig.kill();

        let before = contents(&rig);
        rig.cluster.use_binary(&previous);
        rig.spawn();
        let (code, log) = rig.cluster.wait_for_exit(1);
        // The first is the wording of release 0.1.0.
        let advice = ["start the later program", "restart with that version"];
        let is_refused = advice.iter().any(|text| log.contains(text));
        assert!(code != 0 && is_refused, "{log}");
        assert_eq!(contents(&rig), before);
    }
}

fn has_stage(grpc: &GrpcClients, stage: PlanStage) -> bool {
    let listed = grpc.runtime.block_on(grpc.cluster.sessions());
    let mut sessions = listed.iter().filter_map(|entry| entry.session.as_ref());
    sessions.any(|session| session.session == S2 && session.stage() == stage)
}

/// Runs a request that the cut may interrupt.
fn attempt<T>(grpc: &GrpcClients, request: impl Future<Output = T>) {
    let limited = async { tokio::time::timeout(Duration::from_secs(2), request).await };
    drop(grpc.runtime.block_on(limited));
}

fn branch_logs(rig: &PowerCutRig) -> usize {
    let entries = std::fs::read_dir(rig.data(2).join("wal")).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("branch.")).count()
}

/// Cuts the power of both centres three times in each drill.
#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_drill_cuts_at_genesis_branch_and_discard_keep_the_boundary_rule_i9_i11() {
    let mut rig = PowerCutRig::start(&binary(), &[1, 2]);
    let saved = saved_after_writes(&mut rig, 100);
    for round in rounds() {
        rig.restore();
        rig.power_on();
        let grpc = rig.connect();
        let (runtime, cluster) = (&grpc.runtime, &grpc.cluster);
        runtime.block_on(cluster.at("2023-06-10 20:01"));
        runtime.block_on(cluster.approved());
        let cut = rig.arm(cut_target(&[" genesis"], 3), round);
        attempt(&grpc, tests::cluster::settled(|| cluster.open()));
        rig.reboot("genesis", round, cut);
        rig.spawn();
        until("the branch is open", || {
            attempt(&grpc, cluster.open());
            rig.cluster.ready() && has_stage(&grpc, PlanStage::Open)
        });

        runtime.block_on(cluster.at("2023-06-10 22:00"));
        let clients = runtime.block_on(async {
            let mut clients = Recorder::start(cluster).await;
            clients.changes_password(&LAU, cluster.front_at(WEST));
            let changes = clients.acknowledged("a change", 1, ClientAttempt::is_password);
            changes.await;
            clients
        });
        let cut = rig.arm(cut_target(&["write wal/branch."], 7), round);
        rig.reboot("branch", round, cut);
        rig.power_on();
        grpc.assert_writes_kept(WEST, &runtime.block_on(clients.end()), |_| true);

        assert_eq!(branch_logs(&rig), 1);
        runtime.block_on(cluster.closed());
        let cut = rig.arm(cut_target(&["wal/manifest", "remove "], 6), round);
        let rollover = ["session", "rollover", S2, "--confirm", S2];
        runtime.block_on(cluster.evidence());
        let rollover = rig.cluster.begin(&rollover);
        rig.reboot("discard", round, cut);
        drop(rollover);
        rig.power_on();
        until("the branch's log is gone", || branch_logs(&rig) == 0);
        runtime.block_on(async {
            cluster.at("2023-06-12 08:01").await;
            let mut clients = Recorder::start(cluster).await;
            clients.logs_in(&LAU, cluster.front_at(EAST));
            let login = clients.acknowledged("the old password works", 1, ClientAttempt::is_login);
            login.await;
            clients.end().await;
        });
        rig.assert_nothing_lost(&[&saved]);
        rig.kill();
    }
}

#[test]
#[ignore = "needs loop devices: scripts/power aim"]
fn aimed_promotion_cut_of_both_centres_loses_nothing_i9_i11_i12() {
    const STEPS: &[&str] = &["standing", " genesis", "main.e2", "wal/manifest"];
    let promote = |operator| {
        let command = "centre promote --to west --confirm west --node 2 --reason test \
                       --accept-loss unknown --as";
        command
            .split_whitespace()
            .chain([operator])
            .collect::<Vec<_>>()
    };
    let mut rig = PowerCutRig::start(&binary(), &[1, 2]);
    saved_after_writes(&mut rig, 100);
    for round in rounds() {
        rig.restore();
        rig.power_on();
        rig.cluster.wait_until_protected();
        let grpc = rig.connect();
        let clients = grpc.clients(&LAU);
        rig.cluster.expect(&promote("alice"), 0, &["1 of 2"]);
        let cut = rig.arm(cut_target(STEPS, 24), round);
        let second = rig.cluster.begin(&promote("bob"));
        rig.reboot("promotion", round, cut);
        drop(second);
        rig.spawn();
        until_ok("west is the primary", || {
            let results = ["alice", "bob"].map(|name| rig.cluster.operator(&promote(name)));
            if results.iter().any(|(_, text)| text.contains("other terms")) {
                let release = ["centre", "release", "--centre", "west", "--reason", "retry"];
                rig.cluster.operator(&release);
            }
            let is_done = results.iter().any(|(code, text)| {
                [0, LOSS, ALREADY].contains(code) && text.contains("west is the primary")
            });
            is_done.then_some(()).ok_or_else(|| format!("{results:?}"))
        });
        grpc.wait_for_logins(&clients, WEST);
        let record = grpc.runtime.block_on(clients.end());
        assert_eq!(record.centre_changes(EAST), 1, "I12");
        grpc.assert_writes_kept(WEST, &record, |one| {
            one.durability() == Some(Durability::Protected)
        });
        rig.cluster
            .expect(&["audit", "verify", "--node", "2"], 0, &[]);
        rig.kill();
    }
}
