//! Tests `drill start --kind restore`, against the store that the shipped backup job fills.

mod failures;
mod isolation;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cluster::{
    Cluster, RunningCommand, TIDEMARK, code_and_text, free_ports, repository, tidemark, until,
};
use crate::exit::{DONE, LOSS, MISMATCH};
use crate::failover::loss::harness::{approve_twice, change, run, words};

/// The exit code of a drill with a failed stage.
const INCOMPLETE: i32 = 1;
const COPY: &str = "restore-drills/tidemark-copy";
/// The `init` flags of a cluster with both jobs.
pub(crate) const WITH_JOBS: [&str; 4] = ["--nodes", "1", "--scripts", "backup,restore"];

/// Starts an always-open service on the real clock, with one node in each centre.
fn production() -> Cluster {
    let cluster = Cluster::start_nodes(&[1, 2], || {
        let cluster = Cluster::empty(Path::new(TIDEMARK));
        let init = format!(
            "init --dir {} --port {} --always-open --time-zone Europe/London {}",
            cluster.parent().join("cluster").display(),
            free_ports(),
            WITH_JOBS.join(" ")
        );
        let (code, output) = code_and_text(&tidemark(&words(&init)));
        assert_eq!(code, DONE, "{output}");
        cluster
    });
    cluster.wait_until_protected();
    cluster.import();
    approve_jobs(&cluster);
    cluster
}

pub(crate) fn approve_jobs(cluster: &Cluster) {
    let file = cluster.path("operators/set-up.toml");
    approve_twice(
        cluster,
        &format!("script approve --set-up {}", file.display()),
    );
    fs::create_dir(cluster.path("store")).unwrap();
}

/// Runs the backup job, and returns the stored file.
pub(crate) fn back_up(cluster: &Cluster) -> PathBuf {
    let mut job = Command::new(repository("deploy/backup/run"));
    job.env("TIDEMARK_BIN", TIDEMARK)
        .env("TIDEMARK_BACKUP_TO", cluster.path("store"));
    job.env(
        "TIDEMARK_PROFILE",
        cluster.path("scripts/backup.profile.toml"),
    );
    let (code, output) = code_and_text(&job.output().unwrap());
    assert_eq!(code, DONE, "{output}");
    let name = output.lines().find_map(|line| line.strip_prefix("stored "));
    cluster.path("store").join(name.unwrap())
}

fn export_trail(cluster: &Cluster) {
    let file = cluster.path("trail.audit");
    let _absent = fs::remove_file(&file);
    run(cluster, &format!("audit export {}", file.display()));
}

/// The drill as its timer runs it, in the cluster's folder. `flags` may name another key file.
fn drill(cluster: &Cluster, flags: &str) -> Command {
    let mut command = Command::new(TIDEMARK);
    command.args(words(
        "drill start --kind restore --require-canary --timeout 10s",
    ));
    if !flags.contains("--keys") {
        command.args(["--keys", "nodes/1/keys.toml"]);
    }
    command.args(words(flags)).current_dir(cluster.path(""));
    command.env(
        "TIDEMARK_PROFILE",
        cluster.path("scripts/restore.profile.toml"),
    );
    command.env("TIDEMARK_BACKUP_TO", "store");
    command
}

/// Runs a drill, and asserts its exit code, its words, and that the copy is gone.
#[track_caller]
pub(crate) fn expect_drill(cluster: &Cluster, flags: &str, code: i32, wanted: &[&str]) -> String {
    let (ended, output) = code_and_text(&drill(cluster, flags).output().unwrap());
    assert_eq!(ended, code, "{output}");
    for words in wanted {
        assert!(output.contains(words), "no {words:?} in\n{output}");
    }
    assert!(!cluster.path(COPY).exists(), "{output}");
    output
}

/// The `evidence` folder of the latest run.
fn latest_evidence(cluster: &Cluster) -> PathBuf {
    let runs = fs::read_dir(cluster.path("restore-drills")).unwrap();
    let folders = runs.map(|run| run.unwrap().path().join("evidence"));
    folders.filter(|folder| folder.exists()).max().unwrap()
}

fn latest_report(cluster: &Cluster) -> Value {
    serde_json::from_slice(&fs::read(latest_evidence(cluster).join("report.json")).unwrap())
        .unwrap()
}

fn result_of<'r>(report: &'r Value, id: &str) -> &'r str {
    let mut claims = report["claims"].as_array().unwrap().iter();
    let claim = claims.find(|claim| claim["id"] == id).unwrap();
    claim["result"].as_str().unwrap()
}

/// The verdicts in `drill list`, oldest first.
fn verdicts(cluster: &Cluster) -> Vec<String> {
    let listed = run(cluster, "drill list");
    let drills = listed.as_array().unwrap().iter();
    let restores = drills.filter(|drill| drill["kind"] == "restore");
    Vec::from_iter(restores.map(|drill| drill["verdict"].as_str().unwrap().to_owned()))
}

#[test]
fn newest_backup_becomes_a_service_with_a_login_and_holds_and_is_verified_offline() {
    let mut cluster = production();
    back_up(&cluster);
    let first = [
        "not tested  Restore drill",
        "older than the canary's set-up",
    ];
    expect_drill(&cluster, "", DONE, &first);

    let stored = back_up(&cluster);
    change(&cluster, "account suspend C00001U1");
    export_trail(&cluster);
    let before = run(&cluster, "account list");
    let program = repository("deploy/backup/store-folder");
    let flags = format!(
        "--audit trail.audit --junit drill.xml --store-program {}",
        program.display()
    );
    expect_drill(
        &cluster,
        &flags,
        DONE,
        &["PASS  Restore drill", "production still has"],
    );
    assert_eq!(run(&cluster, "account list"), before);
    assert_eq!(fs::read_dir(cluster.path("store")).unwrap().count(), 2);
    let report = latest_report(&cluster);
    for id in [
        "restore-digest",
        "restore-holds",
        "logins",
        "restore-erased",
        "rto",
        "rpo",
    ] {
        assert_eq!(result_of(&report, id), "PASS", "{id}");
    }
    let restore = &report["restore"];
    assert_eq!(
        restore["inputs"][0][1],
        stored.file_name().unwrap().to_str().unwrap()
    );
    assert!(restore["not_tested"].to_string().contains("OpenID Connect"));
    let stages = restore["stages"].as_array().unwrap().iter();
    let total_ms: u64 = stages.map(|stage| stage["took_ms"].as_u64().unwrap()).sum();
    assert!((1..=total_ms).contains(&report["rto"]["measured_ms"].as_u64().unwrap()));
    let junit = fs::read_to_string(cluster.path("drill.xml")).unwrap();
    assert!(junit.contains("tidemark.restore-holds"), "{junit}");
    assert_eq!(verdicts(&cluster), ["NOT_TESTED", "PASS"]);
    cluster.expect(&["history"], DONE, &["temporary cluster; passed"]);

    // Only the runner's own file has the canary's password.
    let secrets = cluster.path("restore-drills/canary-secrets.json");
    let mode = std::os::unix::fs::MetadataExt::mode(&secrets.metadata().unwrap());
    assert_eq!(mode & 0o077, 0);
    let secrets: Value = serde_json::from_slice(&fs::read(secrets).unwrap()).unwrap();
    let bundle = latest_evidence(&cluster).join("evidence.tmk");
    let text = String::from_utf8_lossy(&fs::read(&bundle).unwrap()).into_owned();
    assert!(!text.contains(secrets["account"]["password"].as_str().unwrap()));

    cluster.kill(&[1, 2]);
    let verify = || {
        let key = report["key"].as_str().unwrap();
        code_and_text(&tidemark(&[
            "drill",
            "verify",
            bundle.to_str().unwrap(),
            "--key",
            key,
        ]))
    };
    let (code, output) = verify();
    assert_eq!(code, DONE, "{output}");
    assert!(
        output.contains("Restore the backup") && output.contains("runner only"),
        "{output}"
    );
    let mut bytes = fs::read(&bundle).unwrap();
    let last = bytes.len() - 10;
    bytes[last] ^= 1;
    fs::write(&bundle, bytes).unwrap();
    assert_eq!(verify().0, MISMATCH);
}

#[test]
fn next_run_erases_a_killed_runs_copy_and_submits_what_production_missed() {
    let mut cluster = production();
    expect_drill(&cluster, "", INCOMPLETE, &["it is now set up"]);
    back_up(&cluster);
    let until_login = |cluster: &Cluster| {
        let mut running = RunningCommand::start(drill(cluster, ""));
        running.until("PASS  Admit the runner");
        running
    };
    drop(until_login(&cluster));
    let mode = std::os::unix::fs::MetadataExt::mode(&cluster.path(COPY).metadata().unwrap());
    assert_eq!(mode & 0o077, 0);
    assert!(
        !cluster
            .path(COPY)
            .join("cluster/nodes/1/node.toml")
            .exists()
    );

    cluster.kill(&[1, 2]);
    let wanted = [
        "erased the copy",
        "PASS  Log the canary in",
        "not recorded yet",
    ];
    expect_drill(&cluster, "", LOSS, &wanted);

    cluster.spawn(&[1, 2]);
    assert!(cluster.ready());
    let interrupted = until_login(&cluster);
    assert_eq!(verdicts(&cluster), ["FAIL", "FAIL", "PASS"]);
    cluster.expect(&["drill", "list"], DONE, &["the runner was killed"]);
    let signal = Command::new("kill")
        .arg(interrupted.id().to_string())
        .status();
    assert!(signal.unwrap().success());
    let (code, output) = interrupted.end();
    assert_eq!(code, INCOMPLETE, "{output}");
    assert!(output.contains("was interrupted"), "{output}");
    until("the copy is erased", || !cluster.path(COPY).exists());
    assert_eq!(verdicts(&cluster).len(), 4);
}
