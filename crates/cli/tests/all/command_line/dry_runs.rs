//! Checks that a node validates `--dry-run` with the real rules. An invalid command is rejected; a
//! valid one changes nothing and prints a JSON document.

use crate::cluster::{Cluster, code_and_text, tidemark, with};
use crate::exit::{ALREADY, PRE_CHECK, REFUSED};

const S2: &str = "S2-2023-06-10";

/// Dry-runs a valid command, and asserts that it prints JSON and adds no audit record.
fn assert_dry_run_passes(cluster: &Cluster, args: &[&str]) {
    let profile = cluster.profile();
    let before = audit_record_count(cluster);
    let flags = ["--dry-run", "--output", "json", "--profile", &profile];
    let output = tidemark(&with(args, &flags));
    assert!(
        output.status.success(),
        "{args:?}\n{}",
        code_and_text(&output).1
    );
    let document: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{args:?}: {error}\n{}", code_and_text(&output).1));
    assert_eq!(document["dry_run"], true, "{args:?}: {document}");
    assert_eq!(audit_record_count(cluster), before, "{args:?}");
}

/// The number of main-line audit records that were not made by a node.
fn audit_record_count(cluster: &Cluster) -> usize {
    let text = cluster.expect(&["audit", "list"], 0, &[]);
    text.lines().filter(|line| !line.contains("node/")).count()
}

/// Dry-runs a command, then runs it as both operators.
fn run_as_both_operators(cluster: &Cluster, args: &[&str]) {
    assert_dry_run_passes(cluster, args);
    cluster.expect(&with(args, &["--as", "alice"]), 0, &["1 of 2"]);
    cluster.expect(&with(args, &["--as", "bob"]), 0, &["done, 2 of 2"]);
}

fn go_live<'a>(args: &[&'a str]) -> Vec<&'a str> {
    [&["method", "go-live"][..], args, &["--reason", "circular"]].concat()
}

#[test]
fn dry_runs_validate_scheduling_approving_postponing_and_withdrawing_go_live_r1_r3() {
    let cluster = Cluster::start();
    cluster.import();
    let dry = |args: &[&'static str]| with(&go_live(args), &["--dry-run"]);
    cluster.expect(&dry(&["schedule", "2023-06-01"]), PRE_CHECK, &["has begun"]);
    let approve = ["approve", "2023-06-12", "--reference", "SFC 2023/77"];
    for args in [&approve[..], &["postpone", "2023-06-19"], &["withdraw"]] {
        cluster.expect(&dry(args), REFUSED, &["NO_GO_LIVE"]);
    }
    run_as_both_operators(&cluster, &go_live(&["schedule", "2023-06-12"]));
    cluster.expect(
        &dry(&["schedule", "2023-06-13"]),
        REFUSED,
        &["GO_LIVE_SCHEDULED"],
    );
    run_as_both_operators(&cluster, &go_live(&approve));
    cluster.expect(&["method", "show"], 0, &["approved: SFC 2023/77"]);
    cluster.expect(&dry(&["postpone", "2023-06-12"]), ALREADY, &[]);
    run_as_both_operators(&cluster, &go_live(&["postpone", "2023-06-19"]));
    cluster.expect(&["method", "show"], 0, &["2023-06-19, not approved"]);
    run_as_both_operators(&cluster, &go_live(&["withdraw"]));
    cluster.expect(&["method", "show"], 0, &["not planned"]);

    let set = ["method", "set", "otp", "off", "--reason", "x"];
    let service = with(&set, &["--service"]);
    assert_dry_run_passes(&cluster, &service);
    let firm = with(&set, &["--participant", "C00001"]);
    assert_dry_run_passes(&cluster, &firm);
    let nobody = with(&set, &["--participant", "C99999", "--dry-run"]);
    cluster.expect(&nobody, REFUSED, &[]);
    let cards = [
        "method",
        "set",
        "smartcard",
        "off",
        "--service",
        "--reason",
        "x",
    ];
    cluster.expect(
        &with(&cards, &["--dry-run"]),
        PRE_CHECK,
        &["approved go-live"],
    );

    // Dry runs of session commands and script grants are validated too.
    let approve = ["session", "approve", S2];
    assert_dry_run_passes(&cluster, &approve);
    let open = ["session", "open", S2, "--dry-run"];
    cluster.expect(&open, REFUSED, &[]);
    let close = ["session", "close", S2, "--dry-run"];
    assert_ne!(cluster.operator(&close).0, 0);
    let unknown = [
        "script", "grant", "sunday", S2, "--act", "open", "--reason", "x",
    ];
    let window = ["--from", "2023-06-10 20:00", "--until", "2023-06-11 02:00"];
    let unknown = [&unknown[..], &window, &["--dry-run"]].concat();
    assert_ne!(cluster.operator(&unknown).0, 0, "there is no such script");
}
