//! Findings about grants, certificates, keys and settings, and that `doctor` reports no problem of
//! the cluster that `status` lacks.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use proto::health::Code;
use serde_json::Value;

use super::hosts::run_offline;
use super::reader::{READER, Reader};
use super::upkeep::{BEGINS, DAY_MS, HOUR_MS, load_revocation_list, pass, single_centre};
use crate::cluster::{
    Cluster, TIDEMARK, code_and_text, free_ports, tidemark, until, until_ok, with,
};
use crate::exit::{DONE, LOSS, PRE_CHECK};
use crate::failover::loss::harness::{approve_twice, change, save};
use crate::failover::witness::harness::{EAST, WEST, initialise};
use crate::key_management::certificates::signing_command::{reissue, set_lifetime};

/// The checks that need the operator's machine, or a call of their own.
const LOCAL: [&str; 5] = [
    "reached",
    "certificates of callers",
    "profile",
    "audit",
    "audit-trails",
];
const NATIVE_CLIENT: &str = "application register mobile --public --redirect-uri \
    com.example.app:/back --issuer https://login.example.com";

/// Registers `script/backup`, and grants it backups until the start of that day.
fn grant_backups(cluster: &Cluster, until: &str) {
    let folder = cluster.path("").display().to_string();
    run_offline(&["certificate", "issue", "script/backup", "--dir", &folder]);
    let register = format!("caller register {folder}/scripts/backup.pem");
    approve_twice(cluster, &register);
    let grant = format!("script grant backup --act backup --until {until}");
    approve_twice(cluster, &grant);
}

/// Announces a key that only the first node holds.
fn announce_key(cluster: &Cluster) {
    let file = cluster.path("nodes/1/keys.toml");
    run_offline(&["key", "add", file.to_str().unwrap()]);
    until("node 1 has reloaded its key file", || {
        cluster.operator(&["key", "announce", "3", "--node=1"]).0 == DONE
    });
}

fn two_centres() -> Cluster {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&[]));
    cluster.wait_until_protected();
    cluster
}

/// Returns the names and verdicts of `doctor`'s problems, or one that the status lacks.
fn shared_problems(cluster: &Cluster) -> Result<BTreeSet<String>, String> {
    let output = tidemark(&["doctor", "--output=json", "--profile", &cluster.profile()]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let status = READER.status(cluster);
    let findings = status["findings"].as_array().ok_or("no status")?;
    let mut problems = BTreeSet::new();
    for check in report["checks"].as_array().unwrap() {
        let name = check["check"].as_str().unwrap();
        if check["verdict"] == "OK" || LOCAL.contains(&name) {
            continue;
        }
        // The machine's free space changes between the two commands.
        let is_same = |one: &Value| {
            one["code"] == check["code"] && (name == "disks" || one["observed"] == check["found"])
        };
        if !findings.iter().any(is_same) {
            return Err(format!("the status lacks {check}"));
        }
        problems.insert(format!("{name} {}", check["verdict"].as_str().unwrap()));
    }
    Ok(problems)
}

#[test]
fn every_problem_that_doctor_finds_in_the_cluster_is_a_finding_of_status() {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || {
        let cluster = initialise(&[]);
        set_lifetime(&cluster, [-700, 9]);
        let bob = reissue(&cluster, "operators/bob.pem", "operator", [-700, 1], |_| ());
        fs::write(cluster.path("operators/bob.pem"), bob).unwrap();
        cluster
    });
    cluster.wait_until_protected();
    cluster.import();
    grant_backups(&cluster, "2023-06-12");
    load_revocation_list(&cluster, 1, BEGINS);
    approve_twice(&cluster, &format!("{NATIVE_CLIENT} --real-days=false"));
    change(&cluster, "account suspend C00001U1");
    let request = "account create participants/C00001/delegatedAdmins/C00001A9 --title Ada \
        --email ada@firm.example";
    change(&cluster, request);
    announce_key(&cluster);
    // No holiday of this year is loaded, and there is no weekly rule.
    let timetable = "zone = 'Europe/London'\n[[day]]\ndate = 2023-06-10\n[[day.session]]\n\
        id = 'B'\nrole = 'primary'\npurpose = 'business'\nopens = '17:00'\ncloses = '23:00'\n";
    let timetable = save(&cluster, "timetable.toml", timetable);
    let holidays = save(&cluster, "old.txt", "2022-12-26\n");
    let set = format!("calendar set {timetable} --holidays {holidays}");
    change(&cluster, &set);
    pass(&cluster, 6 * DAY_MS + HOUR_MS);

    let expected = [
        "certificates of nodes WARNING",
        "certificates shown ERROR",
        "clients WARNING",
        "grants WARNING",
        "holidays WARNING",
        "keys WARNING",
        "requests WARNING",
        "reviews WARNING",
        "revocations ERROR",
        "timetable WARNING",
    ];
    until_ok("doctor and status report the same problems", || {
        let found = shared_problems(&cluster)?;
        let has_all = expected.iter().all(|one| found.contains(*one));
        has_all.then_some(()).ok_or(format!("{found:?}"))
    });
    let findings = READER.status(&cluster)["findings"].to_string();
    assert!(!findings.contains("C00001"), "{findings}");
}

#[test]
fn expiring_grant_of_a_job_is_a_note_then_a_warning_and_ends_with_the_printed_renewal() {
    let cluster = single_centre();
    grant_backups(&cluster, "2023-06-17");
    pass(&cluster, 4 * DAY_MS + 12 * HOUR_MS);
    let early = READER.sees_with(&cluster, Code::GrantUnusable, "within 14 days");
    assert_eq!(early.document["impact"], "note");
    early.stays();

    pass(&cluster, DAY_MS);
    let soon = READER.sees_with(&cluster, Code::GrantUnusable, "within 24 hours");
    assert_eq!(soon.document["impact"], "attention");
    soon.stays();

    pass(&cluster, DAY_MS);
    let expired = READER.sees_with(&cluster, Code::GrantUnusable, "has expired");
    let shown = [
        "WARNING  GRANT_UNUSABLE",
        "takes no backup",
        "renew the grant",
    ];
    cluster.expect(&["status"], DONE, &shown);
    cluster.expect(&["doctor"], LOSS, &["WARNING  grants: standing grant"]);
    expired.run_command(&cluster).goes(&cluster);
}

#[test]
fn certificate_that_is_about_to_expire_is_a_warning_until_it_is_renewed() {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || {
        let cluster = initialise(&[]);
        set_lifetime(&cluster, [-700, 1]);
        cluster
    });
    let expiring = Reader::at(WEST)
        .sees_with(&cluster, Code::CertificateExpiring, "node 1's certificate")
        .advises("physical", "tidemark certificate renew node/1 --dir");
    assert_eq!(expiring.document["impact"], "attention");
    cluster.expect(&["doctor"], PRE_CHECK, &["ERROR    certificates of nodes"]);

    let folder = cluster.path("").display().to_string();
    run_offline(&["certificate", "renew", "node/1", "--dir", &folder]);
    let process = cluster.process(EAST).to_string();
    let sent = Command::new("kill").args(["-HUP", &process]).status();
    assert!(sent.unwrap().success());
    expiring.goes(&cluster);
}

#[test]
fn missing_key_and_unconfirmed_client_are_reported_until_their_steps_are_taken() {
    let cluster = two_centres();
    announce_key(&cluster);
    let missing = READER
        .sees_with(&cluster, Code::KeyRotationPending, "missing on node 2")
        .advises("physical", "add the key");
    let partial = cluster.path("nodes/2/keys.new");
    fs::copy(cluster.path("nodes/1/keys.toml"), &partial).unwrap();
    fs::rename(partial, cluster.path("nodes/2/keys.toml")).unwrap();
    missing.goes(&cluster);

    approve_twice(&cluster, NATIVE_CLIENT);
    approve_twice(&cluster, "application update mobile --confirm-logins=false");
    READER
        .sees_with(&cluster, Code::SettingUnsafe, "pose as mobile")
        .run_command(&cluster)
        .goes(&cluster);
}

#[test]
fn fresh_installation_needs_nothing_and_each_node_knows_where_its_peers_send_mail() {
    let mut cluster = Cluster::empty(Path::new(TIDEMARK));
    let (folder, port) = (cluster.parent().join("cluster"), free_ports().to_string());
    let host = testkit::ports::loopbacks()[0].to_string();
    let init = ["init", "--nodes", "1", "--always-open", "--host", &host];
    let place = ["--dir", folder.to_str().unwrap(), "--port", &port];
    run_offline(&with(&init, &place));
    cluster.spawn(&[EAST, WEST]);
    Reader::at(WEST)
        .sees_with(&cluster, Code::SettingUnsafe, "a folder at node 1, 2")
        .stays();
    until_ok("the status is short, and needs nothing", || {
        let (code, text) = code_and_text(&cluster.status(EAST, &[]));
        let is_quiet = code == DONE && text.contains("Nothing.") && text.lines().count() <= 24;
        is_quiet.then_some(()).ok_or(text)
    });
}
