//! Checks that each proof of a live drill fails when its fault is injected, and passes otherwise.

use std::path::Path;

use serde_json::Value;
use tests::cast::{CARD, CARD_S2, LAU, WONG};
use tests::cluster::{WEST, until};

use super::{claims, report, start};
use crate::cluster::{Cluster, RunningCommand, code_and_text, repository, tidemark};
use crate::drill_runs::scripts::{S2, grant_operations, register_script};
use crate::exit::{ALREADY, DONE, LOSS, MISMATCH, PRE_CHECK};
use crate::grpc_clients::GrpcClients;

const PROOFS: [&str; 6] = ["I1", "I3", "nodes, full", "nodes, account", "I4", "I5"];

/// Runs a drill on one node per centre, with `fault` injected into the `faulty` nodes. One person
/// sets up 2FA before the boundary, and another changes a password on the branch.
fn drill(fault: &str, faulty: &[u64], flags: &[&str]) -> (Cluster, i32, String) {
    drill_with(fault, faulty, flags, |_| {})
}

fn drill_with(
    fault: &str,
    faulty: &[u64],
    flags: &[&str],
    on_branch: fn(&Cluster),
) -> (Cluster, i32, String) {
    let timetable = repository("deploy/demo/timetable.toml");
    let initialise = || Cluster::initialise_with(&timetable, &["--nodes", "1"]);
    let mut cluster = Cluster::start_nodes(&[1, 2], initialise);
    cluster.kill(faulty);
    cluster.spawn_in(faulty, &[("TIDEMARK_PLANTED_FAULT", Path::new(fault))]);
    assert!(cluster.ready());
    let grpc = GrpcClients::connect(&cluster);
    let people = &grpc.cluster;
    register_script(&cluster);
    grant_operations(&cluster, &["open", "rollover"], "2023-06-11 02:00");
    grpc.runtime.block_on(async {
        people.serves_at("2023-06-10 18:00").await;
        people.sets_up_app(&WONG).await;
        people.shut_at("2023-06-10 20:01").await;
    });
    cluster.wait_until_protected();
    // Without a session argument, the command uses the session of its grant.
    let arguments = [&["--junit", "junit.xml"], flags].concat();
    let mut run = RunningCommand::start(start(&cluster, &arguments));
    let is_open = format!("{S2} is open");
    if run.until_one(&[&is_open, "tidemark: "]) == is_open {
        grpc.runtime.block_on(async {
            people.send_to(WEST);
            people.serves_at("2023-06-10 22:00").await;
            let token = people.with_card(&LAU).await;
            let changed = people.change_password(&token, CARD, CARD_S2).await;
            changed.unwrap();
        });
        on_branch(&cluster);
        grpc.runtime.block_on(people.at("2023-06-10 23:01"));
    }
    let (code, output) = run.end();
    (cluster, code, output)
}

/// Asserts that exactly these proofs fail, and that every report and a second run show the failure.
fn assert_fails(fault: &str, faulty: &[u64], expected: &[&str]) {
    let (cluster, code, output) = drill(fault, faulty, &[]);
    assert_eq!(code, MISMATCH, "{output}");
    let report = report(&cluster.path(S2));
    let mut failed = claims(&report, "FAIL");
    failed.retain(|id| PROOFS.contains(id));
    assert_eq!(failed, expected, "{output}");
    let junit = std::fs::read_to_string(cluster.path("junit.xml")).unwrap();
    assert!(junit.contains("<failure"), "{junit}");
    cluster.expect(&["drill", "list"], DONE, &[S2, "FAIL"]);
    let (again, output) = RunningCommand::start(start(&cluster, &[S2])).end();
    assert_eq!(again, MISMATCH, "{output}");
}

#[test]
fn every_proof_holds_without_a_fault_and_doctor_counts_the_drill() {
    let (cluster, code, output) = drill("", &[], &[]);
    assert_eq!(code, DONE, "{output}");
    let report = report(&cluster.path(S2));
    let passed = claims(&report, "PASS");
    assert!(PROOFS.iter().all(|id| passed.contains(id)), "{output}");
    for found in ["1 set-up", "1 change, 1 changed account"] {
        assert!(report.to_string().contains(found), "{found}: {report}");
    }
    let again = start(&cluster, &[S2, "--output", "json"]).output().unwrap();
    assert_eq!(again.status.code(), Some(ALREADY));
    let mut printed: Value = serde_json::from_slice(&again.stdout).unwrap();
    let error = printed.as_object_mut().unwrap().remove("error").unwrap();
    assert_eq!(error["reason"], "ALREADY_SO");
    assert_eq!(printed, report);

    let policy = cluster.path("policy.toml");
    let shown = tidemark(&["policy", "show", "--profile", &cluster.profile()]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    std::fs::write(&policy, format!("drill_interval_ms = 3600000\n{shown}")).unwrap();
    for who in ["alice", "bob"] {
        let set = ["policy", "set", policy.to_str().unwrap(), "--as", who];
        cluster.expect(&set, DONE, &[]);
    }
    let check = || {
        let output = cluster.operator(&["doctor", "--all"]).1;
        let row = output.lines().find(|row| row.contains("  drills: "));
        row.unwrap_or_else(|| panic!("{output}")).to_owned()
    };
    assert!(check().starts_with("OK"));
    cluster.run_steps(&["at = \"2023-06-11 01:00\"\ndo.nodes-agree = {}"]);
    assert!(check().starts_with("WARNING"));
}

#[test]
fn rto_target_fails_if_it_was_not_measured() {
    let (cluster, code, output) = drill("", &[], &["--rto", "1m"]);
    assert_eq!(code, LOSS, "{output}");
    assert_eq!(claims(&report(&cluster.path(S2)), "FAIL"), ["rto"]);
}

#[test]
fn an_altered_genesis_fails_i1() {
    assert_fails("AlteredGenesis", &[2], &["I1"]);
}

#[test]
fn a_rollover_that_loses_initiations_fails_i3() {
    assert_fails("RolloverLosesInitiations", &[1, 2], &["I3"]);
}

#[test]
fn unlogged_change_on_one_node_fails_the_digest_comparison() {
    let failed = ["nodes, full", "nodes, account", "I4"];
    assert_fails("UnloggedRolloverChange", &[2], &failed);
}

#[test]
fn the_same_unlogged_change_on_every_node_fails_i4() {
    assert_fails("UnloggedRolloverChange", &[1, 2], &["I4"]);
}

#[test]
fn an_unlisted_password_change_fails_i5() {
    assert_fails("UnlistedPasswordChange", &[1, 2], &["I5"]);
}

/// Suspends an account on the branch and revokes its card. Repeats both items, and ends the drill.
fn drill_with_repeats(fault: &str) -> (i32, String, Value) {
    let (cluster, code, output) = drill_with(fault, &[1, 2], &[], |cluster| {
        for action in ["suspend", "revoke-card"] {
            cluster.expect(
                &["account", action, WONG.id, "--reason", "stolen"],
                DONE,
                &[],
            );
        }
    });
    assert_eq!(code, PRE_CHECK, "{output}");
    let mut rollover = vec!["session", "rollover", S2, "--confirm", S2];
    for row in output.lines().filter(|row| row.contains(WONG.id)) {
        rollover.extend(["--repeat", row.split_whitespace().next().unwrap()]);
    }
    cluster.expect(&rollover, DONE, &[]);
    let (code, output) = RunningCommand::start(start(&cluster, &[S2])).end();
    (code, output, report(&cluster.path(S2)))
}

#[test]
fn repeats_for_a_suspended_account_pass_i13_and_are_the_only_main_line_changes() {
    let (code, output, report) = drill_with_repeats("");
    assert_eq!(code, DONE, "{output}");
    assert!(claims(&report, "PASS").contains(&"I13"), "{output}");
    let changes = report["main_line_changes"].as_array().unwrap().iter();
    let kinds: Vec<_> = changes.map(|one| one["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["AccountSuspended", "CardRevoked"]);
}

#[test]
fn a_repeat_that_does_nothing_for_a_suspended_account_fails_i13() {
    let (code, output, report) = drill_with_repeats("RepeatSkipsSuspended");
    assert_eq!(code, MISMATCH, "{output}");
    assert_eq!(claims(&report, "FAIL"), ["I13"], "{output}");
    let left = format!("{} keeps the card", WONG.id);
    assert!(output.contains(&left), "{output}");
    assert_eq!(
        report["must_repeat"][1]["reason"],
        format!("without effect: {left}")
    );
}

/// Uses in-process nodes, so that the test can trigger a log purge.
#[tokio::test(flavor = "multi_thread")]
async fn the_proofs_hold_after_every_node_has_purged_its_log() {
    let cluster = Box::pin(tests::Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let boundary = cluster.session_2().await.log_id.unwrap().index;
    cluster.closed().await;
    for id in cluster.running() {
        let main = cluster.node(id).lines().main();
        until("the boundary is purged", async || {
            main.trigger_snapshot().await.unwrap();
            main.trigger_purge(u64::MAX).await.unwrap();
            (main.purged_index() >= Some(boundary)).then_some(())
        })
        .await;
    }
    let (profile, folder) = (cluster.profile_path(), cluster.folder().join("drill"));
    let (profile, dir) = (profile.to_str().unwrap(), folder.to_str().unwrap());
    let arguments = ["drill", "start", S2, "--profile", profile, "--dir", dir];
    let (code, output) = tokio::task::block_in_place(|| code_and_text(&tidemark(&arguments)));
    assert_eq!(code, DONE, "{output}");
    let report = report(&folder).to_string();
    assert!(report.contains("from snapshot"), "{report}");
    assert!(!report.contains("from the first entry"), "{report}");
    assert!(report.contains("1 set-up"), "{report}");
    cluster.end().await;
}
