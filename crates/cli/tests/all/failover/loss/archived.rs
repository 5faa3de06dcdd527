//! Every reader of the audit trail reads its archived records too.

use std::fs;

use serde_json::{Value, json};
use tests::cast::{CHAN, LEE};

use super::harness::*;
use super::recovered::{GRANT, with_script};
use crate::cluster::{Cluster, code_and_text, tidemark, until_ok};
use crate::exit::MISMATCH;
use crate::grpc_clients::GrpcClients;

/// Archives the expired records, and returns the folder.
fn archive(cluster: &Cluster) -> String {
    fs::create_dir(cluster.path("archives")).unwrap();
    let [folder, profile] = ["archives", "scripts/backup.profile.toml"]
        .map(|name| cluster.path(name).display().to_string());
    let command = format!("audit archive {folder} --profile {profile}");
    until_ok("the records are archived", || {
        let (_, text) = code_and_text(&tidemark(&words(&command)));
        let is_done = text.contains("the nodes now delete them");
        is_done.then_some(()).ok_or(text)
    });
    for node in [1, 2] {
        wait_for(
            cluster,
            &format!("audit list --node {node}"),
            "are archived",
        );
    }
    folder
}

fn offline(command: &str) -> Value {
    let command = format!("{command} --time-zone Asia/Hong_Kong --output json");
    let output = tidemark(&words(&command));
    assert!(output.status.success(), "{}", code_and_text(&output).1);
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The rows about accounts, without the names.
fn access_rows(path: &str) -> Vec<Vec<String>> {
    let mut reader = csv::Reader::from_path(path).unwrap();
    let rows = reader.records().map(Result::unwrap);
    let mut found = Vec::new();
    for row in rows.filter(|row| !row[2].is_empty()) {
        let mut cells: Vec<String> = row.iter().map(str::to_owned).collect();
        cells.remove(3);
        found.push(cells);
    }
    found
}

fn assert_lists_and_reports(cluster: &Cluster, folder: &str, live: &str) {
    let files = format!("--archives {live} --archives {folder}");
    let list = "audit list --kind AccountSuspended";
    assert_eq!(run(cluster, list)["events"].as_array().unwrap().len(), 1);
    let joined = run(cluster, &format!("{list} --archives {folder}"));
    assert_eq!(joined["events"][0]["account"], CHAN.id);
    assert_eq!(joined["events"][1], run(cluster, list)["events"][0]);
    assert!(joined["partial"] == false && joined["verified"] == true);
    assert_eq!(
        offline(&format!("{list} {files}"))["events"],
        joined["events"]
    );

    let [signed, unsigned] =
        ["signed.csv", "unsigned.csv"].map(|name| cluster.path(name).display().to_string());
    let access = |path: &str| format!("audit access {path} --at 2023-06-10T19:00");
    assert_eq!(run(cluster, &access(&signed))["complete"], false);
    let report = run(cluster, &format!("{} --archives {folder}", access(&signed)));
    assert_eq!(report["gaps"], json!([]));
    offline(&format!("{} {files}", access(&unsigned)));
    let rows = access_rows(&signed);
    assert_eq!(access_rows(&unsigned), rows);
    let suspended = rows.iter().filter(|row| row[1] == "suspended");
    let suspended: Vec<_> = suspended.map(|row| [&row[2], &row[9]]).collect();
    assert_eq!(suspended, [[CHAN.id, "AccountSuspended"]]);
}

#[test]
fn archives_join_the_live_trail_in_a_list_a_report_a_restore_and_a_recovery_i13() {
    let cluster = with_script();
    let grpc = GrpcClients::connect(&cluster);
    let serves_at = |time: &str| grpc.runtime.block_on(grpc.cluster.serves_at(time));
    serves_at("2023-06-10 18:00");
    approve_twice(&cluster, &GRANT.replace("--act backup", "--act archive"));
    approve_twice(&cluster, "audit retention --days 30 --backups 1");
    let backup = cluster.path("old.backup");
    fs::rename(back_up(&cluster), &backup).unwrap();
    change(&cluster, &format!("account suspend {}", CHAN.id));
    // The first two leave records after the time of the access report.
    for time in ["2023-06-10 19:30", "2023-06-10 19:40", "2023-07-17 09:00"] {
        serves_at(time);
    }
    cluster.wait_until_protected();
    // A newer backup releases the records after the old one.
    back_up(&cluster);
    let folder = archive(&cluster);
    change(&cluster, &format!("account suspend {}", LEE.id));
    let live = export(&cluster, "live.audit");
    assert_lists_and_reports(&cluster, &folder, &live);

    let flags = format!("--by alice --dry-run --audit {live}");
    let (_, code, text) = restore(&cluster, &backup, &flags);
    let is_named = text.contains("live.audit: an archive is missing");
    assert!(code == MISMATCH && is_named, "{text}");
    let (_, _, text) = restore(&cluster, &backup, &format!("{flags} --audit {folder}"));
    assert!(
        text.contains("2 removals of access start on hold"),
        "{text}"
    );
    let new = restored(&cluster, &backup, "--by alice", "--audit");
    let (_, answer) = history(&new, "restore");
    let supplied = run(&new, &format!("{answer} --audit {live} --audit {folder}"));
    assert_eq!(supplied["added"], 2);

    approve_twice(&cluster, "participant delete C00001 --confirm C00001");
    let recover = format!("backup recover {} --participant C00001", backup.display());
    assert_ne!(change(&cluster, &format!("{recover} --dry-run"))["gap"], "");
    let without_archive = format!("{recover} --audit {live} --reason test");
    assert_prints(&cluster, &without_archive, "an archive is missing");
    let done = approve_twice(&cluster, &format!("{recover} --audit {folder}"));
    assert!(done["done"] == true && done["held_history"] == "", "{done}");
    let differences = done["differences"].as_array().unwrap().iter();
    let suspended = differences.filter(|one| one["details"].to_string().contains("SUSPENDED"));
    let suspended: Vec<_> = suspended.map(|one| one["id"].as_str().unwrap()).collect();
    assert_eq!(suspended, [CHAN.id, LEE.id]);
}
