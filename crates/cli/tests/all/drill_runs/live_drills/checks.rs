//! Runs drills with `--check`, on one node per centre.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;

use super::always_open::{self, CLOSES, OPENS, set_clock};
use super::shadow::{begin, cluster_with, grant};
use super::{claims, report, start};
use crate::cluster::{Cluster, RunningCommand};
use crate::command_line::programs::{ESCAPES, descendants, wait_until_ended};
use crate::drill_runs::scripts::S2;
use crate::exit::{DONE, LOSS, PRE_CHECK};

/// Writes the program `own-test` into the runner's current folder.
fn write_program(cluster: &Cluster, body: &str) {
    let path = cluster.path("own-test");
    fs::write(&path, format!("#!/bin/sh\n{body}\n")).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
}

fn field<'r>(report: &'r Value, key: &str) -> Vec<&'r str> {
    let checks = report["checks"].as_array().unwrap().iter();
    checks.map(|check| check[key].as_str().unwrap()).collect()
}

#[test]
fn a_check_runs_at_each_stage_and_its_failure_fails_the_drill() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    let flags = ["shadow-own", "--check", "own-test"];
    let (code, output) = begin(&cluster, &flags).end();
    assert_eq!(code, PRE_CHECK, "{output}");

    write_program(
        &cluster,
        "echo \"$TIDEMARK_DRILL_SESSION $TIDEMARK_DRILL_CENTRE$TIDEMARK_PROFILE\"\n\
         test -f \"$TIDEMARK_DRILL_CA\" && test -n \"$TIDEMARK_DRILL_FRONT\" &&\n\
         test \"$TIDEMARK_DRILL_STAGE\" != during",
    );
    let (code, output) = begin(&cluster, &flags).end();
    assert_eq!(code, LOSS, "{output}");
    let report = report(&cluster.path("shadow-own"));
    assert_eq!(claims(&report, "FAIL"), ["check-during"], "{output}");
    assert_eq!(field(&report, "result"), ["PASS", "FAIL", "PASS"]);
    let expected = ["east", "west", "east"].map(|centre| format!("shadow-own {centre}\n"));
    assert_eq!(field(&report, "output"), expected);
    cluster.expect(&["drill", "list"], DONE, &["FAIL", "check-during"]);
    let (_, again) = begin(&cluster, &["shadow-own", "--output", "json"]).end();
    assert!(again.contains("\"CLAIM_FAILED\""), "{again}");
    // Release 0.4.0's verifier skips the checks, and fails the drill because of this step.
    let bundle = fs::read(cluster.path("shadow-own/evidence/evidence.tmk")).unwrap();
    let step = "\"title\":\"The institution's check during the drill\"";
    assert!(String::from_utf8_lossy(&bundle).contains(step));
}

#[test]
fn a_killed_runner_leaves_no_descendant_and_its_resumed_run_does_not_claim_the_check() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    let body = format!("[ $TIDEMARK_DRILL_STAGE = during ] || exit 0{ESCAPES}sleep 600");
    write_program(&cluster, &body);
    let flags = ["shadow-own", "--check", "own-test"];
    let mut killed = begin(&cluster, &flags);
    killed.until("during the drill has started");
    let ids = descendants(&cluster);
    drop(killed);
    wait_until_ended(&ids);
    let (code, output) = begin(&cluster, &flags).end();
    assert_eq!(code, DONE, "{output}");
    let report = report(&cluster.path("shadow-own"));
    assert_eq!(field(&report, "result"), ["PASS", "NOT_TESTED", "PASS"]);
    // A passed drill prints its summary, and no table of claims.
    assert!(output.contains("own-test during the drill"), "{output}");
    assert!(output.contains("evidence/report.html"), "{output}");
    assert!(!output.contains("BASIS"), "{output}");
    cluster.expect(&["drill", "list"], DONE, &["PASS", "was not tested"]);
}

#[test]
fn no_descendant_of_a_check_lives_to_see_the_next_stage() {
    let (cluster, _grpc) = cluster_with("");
    grant(&cluster);
    // One stage exits, and one runs into its time limit.
    let body = format!(
        "for id in $(cat ids); do ! kill -0 $id || exit 9; done{ESCAPES}\
         [ $TIDEMARK_DRILL_STAGE != during ] || timeout 120 sleep 110"
    );
    write_program(&cluster, &body);
    let flags = ["shadow-own", "--check", "own-test", "--check-timeout", "5s"];
    let (code, output) = begin(&cluster, &flags).end();
    assert_eq!(code, LOSS, "{output}");
    let report = report(&cluster.path("shadow-own"));
    let expected = [
        "exit status: 0",
        "stopped at its time limit",
        "exit status: 0",
    ];
    assert_eq!(field(&report, "detail"), expected);
}

#[test]
fn a_hung_check_delays_neither_the_opening_nor_the_rollover() {
    let (cluster, grpc) = always_open::cluster_with(&["open", "rollover", "canary"]);
    write_program(&cluster, "[ $TIDEMARK_DRILL_STAGE = after ] || sleep 600");
    let flags = ["--check", "own-test", "--check-timeout", "1h"];
    let mut run = RunningCommand::start(start(&cluster, &flags));
    run.until("prepared; waiting");
    set_clock(&grpc, OPENS, 2);
    run.until("PASS  Log in on the branch");
    set_clock(&grpc, CLOSES, 6);
    let (code, output) = run.end();
    assert_eq!(code, LOSS, "{output}");
    let report = report(&cluster.path(S2));
    assert!(claims(&report, "PASS").contains(&"rollover"), "{output}");
    let expected = [
        "stopped, because the opening was due",
        "stopped, because the session closed",
        "exit status: 0",
    ];
    assert_eq!(field(&report, "detail"), expected);
}
