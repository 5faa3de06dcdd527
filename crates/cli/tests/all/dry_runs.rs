//! Checks that a node validates `--dry-run` with the real rules. An invalid command is rejected; a
//! valid one changes nothing and prints a JSON document.

use crate::cluster::{Cluster, said, tidemark, with};
use crate::exit::{ALREADY, PRE_CHECK, REFUSED};

const S2: &str = "S2-2023-06-10";

/// Dry-runs a valid command, and asserts that it prints JSON and adds no audit record.
fn would(cluster: &Cluster, act: &[&str]) {
    let profile = cluster.profile();
    let before = acts(cluster);
    let flags = ["--dry-run", "--output", "json", "--profile", &profile];
    let output = tidemark(&with(act, &flags));
    assert!(output.status.success(), "{act:?}\n{}", said(&output).1);
    let document: serde_json::Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{act:?}: {error}\n{}", said(&output).1));
    assert_eq!(document["dry_run"], true, "{act:?}: {document}");
    assert_eq!(acts(cluster), before, "{act:?}");
}

/// The number of main-line audit records that were not made by a node.
fn acts(cluster: &Cluster) -> usize {
    let told = cluster.expect(&["audit", "list"], 0, &[]);
    told.lines().filter(|line| !line.contains("node/")).count()
}

/// Dry-runs a command, then runs it as both operators.
fn by_two(cluster: &Cluster, act: &[&str]) {
    would(cluster, act);
    cluster.expect(&with(act, &["--as", "alice"]), 0, &["1 of 2"]);
    cluster.expect(&with(act, &["--as", "bob"]), 0, &["done: 2 of 2"]);
}

fn go_live<'a>(act: &[&'a str]) -> Vec<&'a str> {
    [&["method", "go-live"][..], act, &["--reason", "circular"]].concat()
}

#[test]
fn dry_runs_validate_scheduling_approving_postponing_and_withdrawing_go_live_r1_r3() {
    let cluster = Cluster::start();
    cluster.import();
    let dry = |act: &[&'static str]| with(&go_live(act), &["--dry-run"]);
    cluster.expect(&dry(&["schedule", "2023-06-01"]), PRE_CHECK, &["has begun"]);
    let approve = ["approve", "2023-06-12", "--reference", "SFC 2023/77"];
    for act in [&approve[..], &["postpone", "2023-06-19"], &["withdraw"]] {
        cluster.expect(&dry(act), REFUSED, &["NO_GO_LIVE"]);
    }
    by_two(&cluster, &go_live(&["schedule", "2023-06-12"]));
    cluster.expect(
        &dry(&["schedule", "2023-06-13"]),
        REFUSED,
        &["GO_LIVE_SCHEDULED"],
    );
    by_two(&cluster, &go_live(&approve));
    cluster.expect(&["method", "show"], 0, &["approved: SFC 2023/77"]);
    cluster.expect(&dry(&["postpone", "2023-06-12"]), ALREADY, &[]);
    by_two(&cluster, &go_live(&["postpone", "2023-06-19"]));
    cluster.expect(&["method", "show"], 0, &["2023-06-19, not approved"]);
    by_two(&cluster, &go_live(&["withdraw"]));
    cluster.expect(&["method", "show"], 0, &["not planned"]);

    let set = ["method", "set", "otp", "off", "--reason", "x"];
    let service = with(&set, &["--service"]);
    would(&cluster, &service);
    let firm = with(&set, &["--participant", "C00001"]);
    would(&cluster, &firm);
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
    would(&cluster, &approve);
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
