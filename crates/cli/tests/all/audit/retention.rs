//! Archives and prunes the audit trail of real nodes, before and after a promotion.

use std::fs;
use std::time::Duration;

use ::drill::report::{Subject, publish};
use evidence::run::RunRecord;
use tidemark::args::Connection;

use super::{NODES, SESSION, at_drill_time, drill, eventually};
use crate::cluster::{Cluster, code_and_text, tidemark, until, until_ok, with};
use crate::drill_runs::live_drills::shadow;
use crate::drill_runs::scripts::register_script;
use crate::exit::{LOSS, MISMATCH, PRE_CHECK};

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn set_date(cluster: &Cluster, date: &str) {
    cluster.run_steps(&[&format!("at = \"{date} 12:00\"\ndo.nodes-agree = {{}}")]);
}

/// Runs `audit archive` as the script, until it gives this result.
fn archive(cluster: &Cluster, code: i32, word: &str) {
    let paths = ["archives", "scripts/saturday.profile.toml"].map(|name| cluster.path(name));
    let [folder, profile] = paths.each_ref().map(|path| path.to_str().unwrap());
    until_ok(word, || {
        let (found, text) = code_and_text(&tidemark(&[
            "audit",
            "archive",
            folder,
            "--profile",
            profile,
        ]));
        (found == code && text.contains(word))
            .then_some(())
            .ok_or(text)
    });
}

/// Counts the files with this extension in a node's folders whose paths start with `prefix`.
fn count_files(cluster: &Cluster, node: u64, prefix: &str, extension: &str) -> usize {
    let (root, name) = prefix.split_once('/').unwrap();
    let list = |folder| fs::read_dir(folder).into_iter().flatten().flatten();
    list(cluster.path(&format!("nodes/{node}/data/{root}")))
        .filter(|folder| folder.file_name().to_str().unwrap().starts_with(name))
        .flat_map(|folder| list(folder.path()))
        .filter(|file| file.path().extension() == Some(extension.as_ref()))
        .count()
}

fn assert_only_old_evidence_has_a_gap(cluster: &Cluster) {
    let connection = Connection {
        profile: cluster.profile().into(),
        operator: None,
        node: None,
        timeout: Duration::from_secs(30),
    };
    let (subject, run) = (Subject::Session(SESSION.to_owned()), RunRecord::default());
    let (runtime, folder) = (tokio::runtime::Runtime::new().unwrap(), cluster.path("old"));
    let old = runtime
        .block_on(publish(&connection, &subject, &run, &folder))
        .unwrap();
    assert!(
        old.failed()
            .any(|claim| claim.detail.contains("are archived"))
    );
    shadow::grant(cluster);
    let (code, text) = shadow::begin(cluster, &[]).end();
    assert_eq!(code, 0, "{text}");
    // The previous drill was on 10 June, but I3 cannot read that day's records.
    assert!(text.contains("audit trail since 2023-"), "{text}");
    assert!(!text.contains("audit trail since 2023-06-10"), "{text}");
}

fn assert_cut_log_replays_from_snapshot(cluster: &Cluster) {
    let path = cluster.path("main.log");
    let log = path.to_str().unwrap();
    let (replay, folder) = (["log", "replay", log], "data/snapshots/main.e1");
    until("the log is cut, and the error names the snapshots", || {
        cluster.expect(&["log", "export", log, "--node", "1"], 0, &[]);
        let (code, text) = code_and_text(&tidemark(&replay));
        code == MISMATCH && text.contains(folder)
    });
    let files = fs::read_dir(cluster.path("nodes/1").join(folder)).unwrap();
    let snapshot = files.map(|file| file.unwrap().path()).max().unwrap();
    let from = ["--restored-from", snapshot.to_str().unwrap()];
    let (code, text) = code_and_text(&tidemark(&with(&replay, &from)));
    assert_eq!(code, 0, "{text}");
}

/// Checks the messages about a period whose records, including the promotion, are archived.
fn assert_messages_allow_for_archives(cluster: &Cluster) {
    let (_, report) = cluster.operator(&["doctor"]);
    for text in ["no backup since at least 2023-07-", "backup take"] {
        assert!(report.contains(text), "{report}");
    }
    let folder = cluster.path("promotion");
    let command = ["centre", "report", "--dir", folder.to_str().unwrap()];
    cluster.expect(&command, PRE_CHECK, &["are archived"]);
    cluster.expect(&["history"], 0, &["retention has archived the records"]);
}

/// Writes an access report, and verifies it offline. Both give the same exit code.
fn access_report(cluster: &Cluster, when: &[&str], code: i32, word: &str) {
    let (path, keys) = (
        cluster.path("access.csv"),
        cluster.expect(&words("key list"), 0, &[]),
    );
    let key = keys
        .split_whitespace()
        .find(|word| word.len() == 64)
        .unwrap();
    let file = path.to_str().unwrap();
    cluster.expect(&with(&["audit", "access", file], when), code, &[word]);
    let verify = ["audit", "verify", file, "--key", key];
    cluster.expect(&verify, code, &["signature good", word]);
    fs::write(
        file,
        fs::read_to_string(file).unwrap().replace("2023", "2024"),
    )
    .unwrap();
    cluster.expect(&verify, MISMATCH, &["was altered"]);
}

fn fail_over_and_reinstate(cluster: &mut Cluster) {
    cluster.kill(&[1]);
    let promote = words("centre promote --to west --confirm west --node 2 --reason test");
    let promote = with(
        &promote,
        &words("--accept-loss unknown --accept-split-brain"),
    );
    eventually(cluster, &promote, "1 of 2");
    cluster.expect(
        &with(&promote, &["--as", "bob"]),
        LOSS,
        &["west is the primary"],
    );
    archive(cluster, PRE_CHECK, "a promotion may have lost a hold");
    let (_, report) = cluster.operator(&["doctor"]);
    assert!(report.contains("--lift-hold"), "{report}");
    cluster.expect_two_approvals(
        &words("audit retention --lift-hold --node 2 --reason test"),
        LOSS,
        "done",
    );
    archive(cluster, PRE_CHECK, "east awaits reinstatement");
    assert_eq!(count_files(cluster, 2, "snapshots/main.e1", "snapshot"), 1);
    assert!(count_files(cluster, 1, "audit/branch.", "audit") > 0);
    cluster.spawn(&[1]);
    until("the old primary is fenced", || {
        cluster
            .operator(&words("audit list --node 1"))
            .1
            .contains("was fenced")
    });
    let reinstate = words("centre reinstate --centre east --confirm east --node 2 --reason test");
    cluster.expect_two_approvals(&reinstate, LOSS, "1 of 1 nodes are back");
}

#[test]
fn archived_records_leave_every_node_and_still_verify_with_the_live_trail() {
    let mut cluster = Cluster::start_nodes(&NODES, || at_drill_time("1"));
    let folder = cluster.path("archives");
    fs::create_dir(&folder).unwrap();
    let archives = ["--archives", folder.to_str().unwrap()];
    let verify = with(&words("audit verify --all-nodes"), &archives);
    drill(&cluster);
    register_script(&cluster);
    let grant = words("script grant saturday --act archive --until 2023-12-01 --reason test");
    cluster.expect_two_approvals(&grant, 0, "2 of 2");
    archive(&cluster, PRE_CHECK, "unlimited");
    cluster.expect_two_approvals(&words("audit retention --days 30 --reason test"), 0, "done");
    archive(&cluster, 0, "no record is due");

    set_date(&cluster, "2023-07-17");
    cluster.expect(&words("audit retention --hold --reason case"), 0, &[]);
    archive(&cluster, PRE_CHECK, "alice placed a legal hold");
    let (_, report) = cluster.operator(&["doctor"]);
    assert!(!report.contains("--lift-hold"), "{report}");
    cluster.expect(&words("audit retention --hold --reason other"), 0, &[]);
    let lift = words("audit retention --lift-hold --reason test");
    cluster.expect(&lift, crate::exit::USAGE, &["several", "--matter"]);
    let shown = cluster.expect(&words("audit retention"), 0, &["by alice: other"]);
    let (_, listed) = shown.split_once("legal hold    ").unwrap();
    let (number, _) = listed.split_once(',').unwrap();
    cluster.expect_two_approvals(&with(&lift, &["--matter", number]), 0, "done");
    archive(&cluster, PRE_CHECK, "alice placed a legal hold: other");
    cluster.expect_two_approvals(
        &words("audit retention --lift-hold --reason test"),
        0,
        "done",
    );
    let first = folder.join("main-00000000000000000000.audit");
    cluster.expect(&["audit", "export", first.to_str().unwrap()], 0, &[]);
    let bytes = fs::read(&first).unwrap();
    fs::remove_file(&first).unwrap();
    super::joined::new_cluster(2).archive(&folder, 5);
    archive(&cluster, PRE_CHECK, "is an archive of cluster");
    fs::write(&first, &bytes).unwrap();
    cluster.expect(&words("audit list"), 0, &["Founded"]);
    archive(&cluster, 0, "the nodes now delete them");
    // The export had records that are not due. It was neither replaced nor relied on.
    assert_eq!(fs::read(&first).unwrap(), bytes);
    fs::rename(folder.join("main-00000000000000000000.2.audit"), &first).unwrap();
    for node in NODES {
        until("a snapshot replaces the old log entries", || {
            count_files(&cluster, node, "snapshots/main.e1", "snapshot") == 1
        });
    }
    assert_cut_log_replays_from_snapshot(&cluster);
    fs::rename(&first, cluster.path("aside")).unwrap();
    archive(&cluster, PRE_CHECK, "none of the earlier archives");
    fs::rename(cluster.path("aside"), &first).unwrap();

    let listed = cluster.expect(&words("audit list"), 0, &["AuditArchived", "are archived"]);
    assert!(!listed.contains("Founded"), "{listed}");
    let recent = cluster.expect(&["audit", "list", "--from", "2023-07-01 00:00"], 0, &[]);
    assert!(!recent.contains("partial"), "{recent}");
    cluster.expect(
        &words("audit watch --from-start --count 1"),
        0,
        &["are archived"],
    );
    cluster.expect(&words("audit verify"), 0, &["PARTIAL"]);
    cluster.expect(&["audit", "list", "--line", SESSION], 0, &["SessionClosed"]);
    access_report(&cluster, &["--on", "2023-06-30"], 0, ":59:59+");
    access_report(&cluster, &[], 0, "older origins are unknown: records 0 to");
    access_report(
        &cluster,
        &["--at", "2023-06-10 22:00"],
        LOSS,
        "are archived; this shows",
    );
    assert_only_old_evidence_has_a_gap(&cluster);

    fail_over_and_reinstate(&mut cluster);
    eventually(&cluster, &verify, "whole");
    access_report(&cluster, &["--on", "2023-06-30"], 0, "are archived");
    assert!(count_files(&cluster, 2, "wal/main.e1", "wal") > 0);
    set_date(&cluster, "2023-08-20");
    archive(&cluster, 0, "the nodes now delete them");
    for node in NODES {
        for (prefix, extension) in [
            ("audit/main.e1", "audit"),
            ("audit.1/branch.", "audit"),
            ("snapshots/main.e1", "snapshot"),
            ("wal/main.e1", "wal"),
        ] {
            until(&format!("{prefix} is emptied at node {node}"), || {
                count_files(&cluster, node, prefix, extension) == 0
            });
        }
        assert!(count_files(&cluster, node, "audit/branch.", "audit") > 0);
    }
    cluster.kill_and_start(&NODES);
    eventually(&cluster, &verify, "whole");
    until("doctor misses no record", || {
        cluster
            .operator(&["doctor", "--all"])
            .1
            .contains("trails complete at 2 nodes")
    });
    assert_messages_allow_for_archives(&cluster);

    let file = cluster.path("live.audit");
    let file = file.to_str().unwrap();
    let exported = cluster.expect(&["audit", "export", file], 0, &["are archived"]);
    let head = words(exported.split("head ").nth(1).unwrap())[0];
    let offline = with(&["audit", "verify", file, "--head", head], &archives);
    cluster.expect(&offline, 0, &["rows from 0, epochs 1 to 2"]);
    let stored: Vec<_> = fs::read_dir(&folder)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    assert_eq!(stored.len(), 2);
    for path in stored {
        fs::rename(&path, cluster.path("aside")).unwrap();
        for command in [&verify, &offline] {
            cluster.expect(command, MISMATCH, &["an archive is missing"]);
        }
        fs::rename(cluster.path("aside"), &path).unwrap();
    }
}
