//! Tests how the CLI reports changes that the secondary centre has not confirmed (replication.md,
//! "Protection").

use crate::cluster::{Cluster, tidemark, until};
use crate::exit::{ALREADY, LOSS, PRE_CHECK, UNKNOWN};

const NOT_PROTECTED: &str = "done, but not protected yet";
const NOT_CONFIRMED: &str = "not confirmed";

#[test]
fn change_unconfirmed_by_the_secondary_commits_and_exits_with_6() {
    let mut cluster = Cluster::start();
    let create = |firm: &'static str| ["participant", "create", firm, "A firm"];
    let output = cluster.expect(&create("C00071"), 0, &["C00071"]);
    assert!(!output.contains(NOT_PROTECTED), "{output}");

    cluster.kill(&[5, 6]);
    let words = ["C00072", NOT_PROTECTED, "tidemark status"];
    cluster.expect(&create("C00072"), LOSS, &words);
    // The change was committed: a read shows it, and a repeat exits with `ALREADY`.
    let output = cluster.expect(&["participant", "show", "C00072"], 0, &["A firm"]);
    assert!(!output.contains(NOT_PROTECTED), "{output}");
    cluster.expect(&create("C00072"), ALREADY, &[]);
    let dry = [&create("C00073")[..], &["--dry-run"]].concat();
    let output = cluster.expect(&dry, 0, &["nothing was changed"]);
    assert!(
        !output.contains(NOT_PROTECTED),
        "nothing was committed: {output}"
    );
    cluster.expect(&["status", "--nodes"], 0, &["WARNING", "DEGRADED since"]);
    // A first approval completes nothing, in either format.
    let approve = [
        "method",
        "set",
        "--service",
        "otp",
        "off",
        "--reason=test",
        "--output=json",
    ];
    let output = cluster.expect(&approve, LOSS, &["\"done\": false", "not protected"]);
    assert!(!output.contains(NOT_PROTECTED), "{output}");
    // JSON output is printed as usual. The exit code carries the warning.
    let json = [&["--output", "json"], &create("C00074")[..]].concat();
    cluster.expect(&json, LOSS, &["participants/C00074"]);

    cluster.spawn(&[5, 6]);
    until("replication has recovered", || {
        !cluster
            .operator(&["status", "--nodes"])
            .1
            .contains("DEGRADED")
    });
    let output = cluster.expect(&create("C00075"), 0, &["C00075"]);
    assert!(!output.contains(NOT_PROTECTED), "{output}");
}

/// Sets the replication mode, with both operators' approval.
pub(crate) fn set_replication_mode(cluster: &Cluster, mode: &str) {
    let shown = tidemark(&["policy", "show", "--profile", &cluster.profile()]);
    let policy = String::from_utf8(shown.stdout).unwrap();
    let line = policy.lines().find(|line| line.starts_with("protection ="));
    let wanted = policy.replace(line.unwrap(), &format!("protection = \"{mode}\""));
    if wanted == policy {
        return;
    }
    let file = cluster.path("protection.toml");
    std::fs::write(&file, wanted).unwrap();
    let set = ["policy", "set", file.to_str().unwrap()];
    cluster.expect(&set, 0, &["1 of 2 operators"]);
    cluster.expect(&[&set[..], &["--as", "bob"]].concat(), 0, &["policy.set"]);
}

#[test]
fn change_with_unknown_outcome_exits_with_5_and_its_retry_applies_once() {
    let mut cluster = Cluster::start();
    set_replication_mode(&cluster, "strict");
    let create = ["participant", "create", "C00081", "A firm"];
    let create = [&create[..], &["--timeout", "3s"]].concat();
    cluster.kill(&[5, 6]);
    let output = cluster.expect(&create, UNKNOWN, &["repeat the command", "at most"]);
    let mut words = output.split_whitespace();
    words.find(|word| *word == "--request-id").unwrap();
    let id = words.next().unwrap().trim_end_matches(';').to_owned();
    let again = [&create[..], &["--request-id", &id]].concat();
    // A retry cannot succeed while the secondary is down.
    let (code, output) = cluster.operator(&again);
    assert!([UNKNOWN, PRE_CHECK].contains(&code), "{code}: {output}");
    // Reads still work, and are marked as not confirmed.
    cluster.expect(&["audit", "list"], 0, &["PolicySet", NOT_CONFIRMED]);
    let policy = ["policy", "show"];
    cluster.expect(&policy, 0, &["\"strict\"", NOT_CONFIRMED]);

    cluster.spawn(&[5, 6]);
    until("the retried request succeeds", || {
        let (code, output) = cluster.operator(&again);
        assert!([0, UNKNOWN, PRE_CHECK].contains(&code), "{code}: {output}");
        code == 0
    });
    cluster.expect(&["participant", "show", "C00081"], 0, &["A firm"]);
    cluster.expect(&create, ALREADY, &[]);
    let kind = ["audit", "list", "--kind", "ParticipantSet"];
    let rows = cluster.expect(&kind, 0, &[]);
    assert!(!rows.contains(NOT_CONFIRMED), "{rows}");
    let done = rows
        .lines()
        .filter(|row| row.contains("C00081") && !row.contains("AlreadySo"));
    assert_eq!(done.count(), 1, "{rows}");
}
