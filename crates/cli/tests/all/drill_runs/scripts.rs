//! Runs the drill scripts in `scripts/dr` against six processes, with a script's profile and grant.
//!
//! Each script must be idempotent, and must stop at the first failed check.

use std::path::PathBuf;
use std::process::Command;

use crate::cluster::{
    Cluster, PRIMARY, RunningCommand, TIDEMARK, code_and_text, repository, tidemark, until,
};
use crate::exit::{ALREADY, PRE_CHECK, REFUSED};

pub(crate) const S2: &str = "S2-2023-06-10";

/// Builds the command for a script in `scripts/dr`, as a scheduler would start it.
fn script(cluster: &Cluster, name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(repository("scripts/dr").join(name));
    command
        .args(arguments)
        .current_dir(cluster.path(""))
        .env(
            "TIDEMARK_PROFILE",
            cluster.path("scripts/saturday.profile.toml"),
        )
        .env("TIDEMARK_BIN", TIDEMARK)
        .env("TIDEMARK_LOOK_S", "0.2")
        .env("TIDEMARK_SETTLE_S", "60");
    command
}

/// Runs a script, and asserts its exit code and that its output contains all `words`.
fn expect(cluster: &Cluster, name: &str, arguments: &[&str], code: i32, words: &[&str]) {
    let (exit_code, output) = RunningCommand::start(script(cluster, name, arguments)).end();
    assert_eq!(exit_code, code, "{name}\n{output}");
    for word in words {
        assert!(output.contains(word), "{name}: no \"{word}\" in:\n{output}");
    }
}

/// Issues and registers the script's certificate. It is limited, so every test that uses it also
/// shows that the grants open enough methods.
pub(crate) fn register_script(cluster: &Cluster) {
    let folder = cluster.path("");
    let folder = folder.to_str().unwrap();
    let (code, output) = code_and_text(&tidemark(&[
        "certificate",
        "issue",
        "script/saturday",
        "--dir",
        folder,
    ]));
    assert_eq!(code, 0, "{output}");
    let certificate = cluster.path("scripts/saturday.pem");
    let certificate = certificate.to_str().unwrap();
    for who in ["alice", "bob"] {
        let register = ["caller", "register", certificate, "--reason", "drills"];
        let flags = ["--limited", "--as", who];
        cluster.expect(&[&register[..], &flags].concat(), 0, &[]);
    }
}

/// Grants the script these operations until the time `until`, with one run per operation.
pub(crate) fn grant_operations(cluster: &Cluster, operations: &[&str], until: &str) {
    let mut grant = vec!["script", "grant", "saturday", S2, "--reason", "the drill"];
    for operation in operations {
        grant.extend(["--act", operation]);
    }
    grant.extend(["--from", "2023-06-10 17:00", "--until", until]);
    for who in ["alice", "bob"] {
        cluster.expect(&[&grant[..], &["--as", who]].concat(), 0, &[]);
    }
}

pub(crate) fn grants(cluster: &Cluster) -> String {
    cluster.expect(&["script", "list"], 0, &[])
}

/// Sets the simulated clock, using a drill step that passes at any stage of the session.
fn set_clock(cluster: &Cluster, time: &str) {
    let step = format!("at = \"2023-06-10 {time}\"\ndo.nodes-agree = {{}}");
    cluster.run_steps(&[&step]);
}

fn stage(cluster: &Cluster, stage: &str) {
    let words = format!("{S2} at west (secondary), {stage}");
    cluster.expect(&["session", "show", S2], 0, &[&words]);
}

fn report(cluster: &Cluster) -> PathBuf {
    cluster.path(&format!("{S2}/report.md"))
}

fn wait_until_protected(cluster: &Cluster) {
    until("replication is not degraded", || {
        let (code, output) = cluster.operator(&["status", "--nodes"]);
        code == 0 && output.contains("main, epoch 1") && !output.contains("DEGRADED")
    });
}

/// Starts a cluster with the demo accounts and a registered script.
fn cluster_with_script() -> Cluster {
    let cluster = Cluster::start();
    cluster.import();
    register_script(&cluster);
    wait_until_protected(&cluster);
    cluster
}

#[test]
fn planned_drill_script_resumes_after_a_kill_and_is_idempotent() {
    let cluster = cluster_with_script();
    set_clock(&cluster, "20:01");
    // Without a grant, the script stops and changes nothing.
    let refused = ["NOT_GRANTED"];
    expect(&cluster, "planned-drill", &[S2], REFUSED, &refused);
    expect(
        &cluster,
        "planned-drill",
        &["S9"],
        PRE_CHECK,
        &["no session S9"],
    );
    stage(&cluster, "planned");
    grant_operations(&cluster, &["open", "rollover"], "2023-06-11 02:00");

    let mut first = RunningCommand::start(script(&cluster, "planned-drill", &[S2]));
    first.until(&format!("{S2} is open"));
    // A second concurrent run is rejected.
    let busy = ["another run", "nothing was changed"];
    expect(&cluster, "planned-drill", &[S2], PRE_CHECK, &busy);
    drop(first);
    assert!(grants(&cluster).contains("1 of 2"));

    let mut second = RunningCommand::start(script(&cluster, "planned-drill", &[S2]));
    second.until(&format!("{S2} is open"));
    set_clock(&cluster, "22:01");
    set_clock(&cluster, "23:01");
    let (code, output) = second.end();
    assert_eq!(code, 0, "{output}");
    assert!(output.contains("is closed"), "{output}");
    stage(&cluster, "rolled over");
    assert!(grants(&cluster).contains("2 of 2"));

    std::fs::remove_file(report(&cluster)).unwrap();
    let again = ["is rolled over already; nothing was changed"];
    expect(&cluster, "planned-drill", &[S2], ALREADY, &again);
    assert!(report(&cluster).exists());
    let listed = cluster.expect(&["drill", "list"], 0, &["planned", S2, "script/saturday"]);
    // Nobody logged in, so the drill does not count as passed.
    assert_eq!(listed.matches(S2).count(), 1, "{listed}");
    assert!(
        listed.contains("not tested") && !listed.contains("PASS"),
        "{listed}"
    );
    assert!(grants(&cluster).contains("2 of 2"));
}

#[test]
fn r41_script_runs_a_drill_with_the_primary_off_through_to_rollover() {
    let mut cluster = cluster_with_script();
    set_clock(&cluster, "21:59");
    grant_operations(
        &cluster,
        &["open-unplanned", "rollover"],
        "2023-06-11 02:00",
    );
    // While the primary is reachable, the script stops and changes nothing.
    let answers = ["PRIMARY_ANSWERS"];
    expect(&cluster, "drill-primary-off", &[S2], PRE_CHECK, &answers);
    stage(&cluster, "planned");
    assert!(grants(&cluster).contains("0 of 2"));
    // Another script cannot run an operation that the grant omits.
    expect(&cluster, "planned-drill", &[S2], REFUSED, &["NOT_GRANTED"]);

    cluster.kill(&PRIMARY);
    // A node counts as reachable for a few seconds after its last contact.
    let mut run = None;
    until("the session opens without the primary", || {
        let mut started = RunningCommand::start(script(&cluster, "drill-primary-off", &[S2]));
        let opened = started.until_one(&["is opening", "is open", "tidemark: "]) != "tidemark: ";
        run = opened.then_some(started);
        opened
    });
    let run = run.unwrap();
    cluster.spawn(&PRIMARY);
    until("the main line has adopted the session", || {
        let (_, output) = cluster.operator(&["session", "show", S2]);
        output.contains("boundary on the main line")
    });
    set_clock(&cluster, "22:10");
    set_clock(&cluster, "23:01");
    let (code, output) = run.end();
    assert_eq!(code, 0, "{output}");
    let text = std::fs::read_to_string(report(&cluster)).unwrap();
    assert!(
        text.contains("Opened without the primary by script/saturday"),
        "{text}"
    );
    assert!(grants(&cluster).contains("2 of 2"));
    let again = ["is rolled over already; nothing was changed"];
    expect(&cluster, "drill-primary-off", &[S2], ALREADY, &again);
}

fn expect_failover_script(cluster: &Cluster, code: i32, words: &[&str]) {
    let arguments = ["west", "moved"];
    expect(cluster, "failover-and-return", &arguments, code, words);
}

fn wait_for_primary(cluster: &Cluster, centre: &str) {
    let words = format!("{centre}    primary");
    // Check both conditions in one response, because another node may lag briefly.
    until(&format!("{words}, and status exits with 0"), || {
        let (code, output) = cluster.operator(&["status", "--nodes"]);
        code == 0 && output.contains(&words)
    });
}

#[test]
fn failover_script_switches_over_and_back_and_stops_at_a_failed_check() {
    let mut cluster = cluster_with_script();
    grant_operations(&cluster, &["switchover"], "2023-06-11 02:00");
    let dry = ["centre", "switchover", "--to", "west", "--dry-run"];
    cluster.kill(&[4, 5]);
    until("a check fails", || cluster.operator(&dry).0 == PRE_CHECK);
    let failed = ["a check failed", "was not started"];
    expect_failover_script(&cluster, PRE_CHECK, &failed);
    assert!(grants(&cluster).contains("0 of 1"));
    wait_for_primary(&cluster, "east");
    cluster.spawn(&[4, 5]);
    until("all switchover checks pass", || {
        cluster.operator(&dry).0 == 0
    });

    // The grant covers one switchover. The script stops after it, and resumes with a new grant.
    let one_way = [
        "west is the primary",
        "RUNS_USED",
        "switchover to east failed",
    ];
    expect_failover_script(&cluster, REFUSED, &one_way);
    wait_for_primary(&cluster, "west");
    grant_operations(&cluster, &["switchover"], "2023-06-11 03:00");
    expect_failover_script(&cluster, 0, &["east is the primary again"]);
    wait_for_primary(&cluster, "east");

    expect_failover_script(&cluster, ALREADY, &["both switchovers are already done"]);
    let runs_used = ["RUNS_USED"];
    let other = ["west", "another"];
    expect(&cluster, "failover-and-return", &other, REFUSED, &runs_used);
    let listed = cluster.expect(&["drill", "list"], 0, &["refused: switchover to west"]);
    assert!(!listed.contains("refused: switchover to east"), "{listed}");
    wait_for_primary(&cluster, "east");
}

#[test]
fn script_killed_during_a_switchover_uses_one_run_of_its_grant() {
    let cluster = cluster_with_script();
    grant_operations(&cluster, &["switchover"], "2023-06-11 02:00");
    let dry = ["centre", "switchover", "--to", "west", "--dry-run"];
    until("all switchover checks pass", || {
        cluster.operator(&dry).0 == 0
    });
    let journal = || std::fs::read_to_string(cluster.path("moved/journal.json"));

    let first = RunningCommand::start(script(&cluster, "failover-and-return", &["west", "moved"]));
    until("the request id is saved", || journal().is_ok());
    drop(first);
    // Only the switchover back is rejected, whether or not the first request arrived.
    expect_failover_script(&cluster, REFUSED, &["switchover to east failed"]);
    wait_for_primary(&cluster, "west");
    let audit = cluster.expect(&["audit", "list"], 0, &[]);
    assert_eq!(audit.matches("SwitchDone").count(), 1, "{audit}");
}

#[test]
fn a_must_repeat_item_stops_the_script_until_an_operator_decides_it() {
    let cluster = cluster_with_script();
    set_clock(&cluster, "20:01");
    grant_operations(&cluster, &["open", "rollover"], "2023-06-11 02:00");
    let mut run = RunningCommand::start(script(&cluster, "planned-drill", &[S2]));
    run.until(&format!("{S2} is open"));
    let wait = format!("session show {S2} --wait-for serving --within 1m --output json");
    let waiting = cluster.begin(&wait.split(' ').collect::<Vec<_>>());
    set_clock(&cluster, "22:01");
    let (code, shown) = waiting.end();
    assert!(code == 0 && shown.contains("\"serving\": true"), "{shown}");
    let suspend = ["account", "suspend", "C00001U1", "--reason", "card stolen"];
    until("the branch suspends", || cluster.operator(&suspend).0 == 0);
    set_clock(&cluster, "23:01");
    let (code, output) = run.end();
    assert_eq!(code, PRE_CHECK, "{output}");
    let row = output.lines().find(|row| row.contains("C00001U1")).unwrap();
    let item = row.split_whitespace().next().unwrap();
    expect(
        &cluster,
        "planned-drill",
        &[S2],
        PRE_CHECK,
        &["must decide"],
    );
    let stopped = Command::new(TIDEMARK)
        .args(["drill", "start", S2, "--kind", "planned", "--dir", S2])
        .args(["--output", "json"])
        .current_dir(cluster.path(""))
        .env(
            "TIDEMARK_PROFILE",
            cluster.path("scripts/saturday.profile.toml"),
        )
        .output()
        .unwrap();
    let (code, text) = code_and_text(&stopped);
    assert_eq!(code, PRE_CHECK, "{text}");
    let document: serde_json::Value = serde_json::from_slice(&stopped.stdout).unwrap();
    let error = &document["error"];
    assert_eq!(error["reason"], "MUST_REPEAT_UNANSWERED", "{text}");
    assert_eq!(error["details"]["items"][0]["item"], item, "{text}");
    stage(&cluster, "closed");
    assert!(!cluster.expect(&["drill", "list"], 0, &[]).contains(S2));

    let rollover = ["session", "rollover", S2, "--confirm", S2, "--repeat", item];
    cluster.expect(&rollover, 0, &[]);
    expect(
        &cluster,
        "planned-drill",
        &[S2],
        ALREADY,
        &["not tested  Planned"],
    );
    cluster.expect(&["drill", "list"], 0, &[S2, "not tested"]);
}
