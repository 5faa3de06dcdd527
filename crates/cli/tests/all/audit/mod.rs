//! Checks that the audit trail stays complete across rollover, promotion and reinstatement.

mod failures;
mod feed;
mod harness;
pub(crate) mod history;
mod joined;
mod newer;
mod retention;
mod upkeep;

use std::path::Path;

use crate::cluster::{
    ALL, Cluster, TIDEMARK, code_and_text, repository, tidemark, until, until_ok, with,
};
use crate::exit::{ALREADY, LOSS};

const SESSION: &str = "S2-2023-06-10";
const NODES: [u64; 2] = [1, 2];

/// Initialises a cluster with `nodes` nodes per centre, and its clock in the secondary's session.
pub(crate) fn at_drill_time(nodes: &str) -> Cluster {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    let (dir, port) = (cluster.path(""), crate::cluster::free_ports().to_string());
    let timetable = repository("deploy/demo/timetable.toml");
    let init = ["init", "--dir", dir.to_str().unwrap(), "--port", &port];
    let more = ["--nodes", nodes, "--simulated-clock", "2023-06-10T22:01"];
    let timetable = ["--timetable", timetable.to_str().unwrap()];
    let (code, text) = code_and_text(&tidemark(&[&init[..], &more, &timetable].concat()));
    assert_eq!(code, 0, "{text}");
    cluster
}

fn eventually(cluster: &Cluster, command: &[&str], word: &str) -> String {
    let mut last = String::new();
    until_ok(&command.join(" "), || {
        let (code, text) = cluster.operator(command);
        last.clone_from(&text);
        (code == 0 && text.contains(word)).then_some(()).ok_or(text)
    });
    last
}

fn step(verb: &str) -> [&str; 5] {
    ["session", verb, SESSION, "--confirm", SESSION]
}

fn open_and_close(cluster: &Cluster) {
    cluster.wait_until_protected();
    let approve = ["session", "approve", SESSION];
    eventually(cluster, &approve, "");
    eventually(cluster, &with(&approve, &["--as", "bob"]), "");
    eventually(cluster, &step("open"), "digest");
    eventually(cluster, &step("close"), "is closed");
}

/// Opens and closes the session, then rolls it over immediately.
pub(crate) fn drill(cluster: &Cluster) {
    open_and_close(cluster);
    cluster.expect(&step("rollover"), 0, &["is rolled over"]);
}

/// The commands start one after another, so that some lose before their preview, and some after it.
#[test]
fn of_concurrent_rollovers_one_succeeds_and_the_others_are_already_done() {
    let cluster = Cluster::start_nodes(&ALL, || at_drill_time("3"));
    open_and_close(&cluster);
    let profile = &cluster.profile();
    let mut results: Vec<_> = std::thread::scope(|scope| {
        let runs = ALL.iter().cycle().take(30).map(|node| {
            std::thread::sleep(std::time::Duration::from_millis(15));
            scope.spawn(move || {
                let at = ["--profile", profile, "--node", &node.to_string()];
                code_and_text(&tidemark(&with(&step("rollover"), &at)))
            })
        });
        let runs: Vec<_> = runs.collect();
        runs.into_iter().map(|run| run.join().unwrap()).collect()
    });
    results.retain(|(code, _)| *code != ALREADY);
    assert!(matches!(results[..], [(0, _)]), "{results:#?}");
}

#[test]
fn rollover_straight_after_close_succeeds() {
    drill(&Cluster::start_nodes(&ALL, || at_drill_time("3")));
}

#[test]
fn audit_spans_a_promotion_and_reaches_a_reinstated_node() {
    let mut cluster = Cluster::start_nodes(&NODES, || at_drill_time("1"));
    drill(&cluster);
    cluster.expect(&["participant", "create", "C00081", "Before"], 0, &[]);
    let west = |command: &[&'static str]| with(command, &["--node", "2"]);
    let from_start = west(&["audit", "watch", "--from-start", "--count", "1"]);
    let watched = cluster.expect(&from_start, 0, &["Founded"]);
    let position = watched.split("--position ").nth(1).unwrap().trim();
    let promoted = ["audit", "watch", "--kind", "Promoted", "--count", "1"];
    let promoted = with(&west(&promoted), &["--position", position]);
    let running_watch = cluster.begin(&promoted);

    cluster.kill(&[1]);
    let promote = west(&["centre", "promote", "--to", "west", "--confirm", "west"]);
    let accepted = ["--accept-loss", "unknown", "--accept-split-brain"];
    let promote = with(&with(&promote, &accepted), &["--reason", "a test"]);
    eventually(&cluster, &promote, "1 of 2");
    let second = with(&promote, &["--as", "bob"]);
    cluster.expect(&second, LOSS, &["west is the primary"]);

    let (code, text) = running_watch.end();
    assert!(code == 0 && text.contains("Promoted"), "{text}");
    cluster.expect(&promoted, 0, &["Promoted"]);
    cluster.expect(&from_start, 0, &["Founded"]);
    let list = ["audit", "list", "--participant", "C00081"];
    cluster.expect(&west(&list), 0, &["ParticipantSet"]);
    let of_session = west(&["audit", "list", "--session", SESSION]);
    cluster.expect(&of_session, 0, &["SessionOpened", "RolledOver"]);
    let events = ["west took over", "ongoing", SESSION, "branch discarded"];
    cluster.expect(&west(&["history"]), 0, &events);
    let latest = west(&["history", "--limit", "1", "--output", "csv"]);
    let latest = cluster.expect(&latest, 0, &[",degraded,", "older events"]);
    assert!(!latest.contains(SESSION), "{latest}");
    let earlier = west(&["history", "--until", "2023-06-01", "--output", "json"]);
    cluster.expect(&earlier, 0, &["\"events\": []"]);
    let file = cluster.path("main.audit");
    let file = file.to_str().unwrap();
    let export = with(&west(&["audit", "export"]), &[file]);
    let exported = cluster.expect(&export, 0, &["epochs 1 to 2"]);
    let head = exported.split("head ").nth(1).unwrap();
    let head = head.split_whitespace().next().unwrap();
    let verify = || code_and_text(&tidemark(&["audit", "verify", file, "--head", head]));
    let (code, text) = verify();
    assert!(code == 0 && text.contains("rows from 0"), "{text}");

    // Delete the first epoch's trail on the only running node. Every command must report the gap.
    cluster.kill(&[2]);
    std::fs::remove_dir_all(cluster.path("nodes/2/data/audit/main.e1")).unwrap();
    cluster.spawn(&[2]);
    let partial = ["partial: records 0 to", "missing at node 2"];
    eventually(&cluster, &west(&["policy", "show"]), "");
    cluster.expect(&west(&list), LOSS, &partial);
    cluster.expect(&west(&["history"]), LOSS, &partial);
    let json = with(&west(&list), &["--output", "json"]);
    cluster.expect(&json, LOSS, &["\"partial\": true"]);
    cluster.expect(&west(&["audit", "verify"]), LOSS, &["PARTIAL"]);
    cluster.expect(&export, LOSS, &partial);
    cluster.expect(&from_start, LOSS, &partial);
    let doctor = || cluster.operator(&["doctor"]).1;
    assert!(doctor().contains("main at node 2"), "{}", doctor());

    // The old primary has the missing records, but none from the new epoch.
    cluster.spawn(&[1]);
    eventually(&cluster, &west(&list), "ParticipantSet");
    let east = |command: &[&'static str]| with(command, &["--node", "1"]);
    until("the old primary is fenced", || {
        let (code, text) = cluster.operator(&east(&list));
        code == LOSS && text.contains("was fenced when west was promoted")
    });
    let reinstate = [
        "centre",
        "reinstate",
        "--centre",
        "east",
        "--confirm",
        "east",
    ];
    let reinstate = with(&west(&reinstate), &["--reason", "a test"]);
    cluster.expect_two_approvals(&reinstate, LOSS, "1 of 1 nodes are back");
    eventually(&cluster, &east(&list), "ParticipantSet");
    let branch = east(&["audit", "list", "--line", SESSION]);
    eventually(&cluster, &branch, "SessionClosed");
    eventually(&cluster, &["audit", "verify", "--all-nodes"], "whole");
    until_ok("the history to show the recovery", || {
        let (code, text) = cluster.operator(&west(&["history"]));
        let is_over =
            code == 0 && text.contains("east was reinstated") && !text.contains("ongoing");
        is_over.then_some(()).ok_or(text)
    });
    let folder = cluster.path("incident");
    let report = ["centre", "report", "--dir", folder.to_str().unwrap()];
    cluster.operator(&with(&report, &["--node", "2"]));
    let report = std::fs::read_to_string(folder.join("report.json")).unwrap();
    assert!(report.contains("both were in service again"), "{report}");
    until("doctor finds every trail", || {
        let (_, text) = cluster.operator(&["doctor", "--all"]);
        text.contains("trails complete at 2 nodes")
    });
}
