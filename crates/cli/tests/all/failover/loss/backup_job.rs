//! The copies that the backup job deletes when its volume is full, and when verifications fail.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use super::harness::*;
use super::recovered::{GRANT, back_up_three_times, run_job, with_script};
use crate::cluster::{Cluster, TIDEMARK, repository};

const FOLDER: &str = "stored backups";

fn with_job() -> Cluster {
    let cluster = with_script();
    fs::create_dir(cluster.path(FOLDER)).unwrap();
    approve_twice(&cluster, GRANT);
    cluster
}

fn program(cluster: &Cluster, name: &str, body: &str) -> String {
    let path = save(cluster, name, format!("#!/bin/sh\n{body}\n"));
    fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    path
}

/// A store with room for three copies.
fn small_store(cluster: &Cluster) -> String {
    let store = repository("deploy/backup/store-folder");
    let body = format!(
        "case $1:${{2:-}} in put:*.backup)\n\
         [ \"$(ls \"$TIDEMARK_BACKUP_TO\" | grep -c 'backup$')\" -lt 3 ] || exit 1\n\
         esac\nexec '{}' \"$@\"",
        store.display()
    );
    program(cluster, "small-store", &body)
}

/// A `tidemark` whose verifications fail.
fn unverifying(cluster: &Cluster) -> String {
    let body = format!("[ \"$2\" != verify ] || exit 3\nexec '{TIDEMARK}' \"$@\"");
    program(cluster, "unverifying", &body)
}

fn files(cluster: &Cluster) -> Vec<String> {
    let entries = fs::read_dir(cluster.path(FOLDER)).unwrap();
    let mut names: Vec<_> = entries
        .map(|one| one.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn copies(cluster: &Cluster) -> Vec<String> {
    let mut names = files(cluster);
    names.retain(|name| name.ends_with(".backup"));
    names
}

#[track_caller]
fn expect_job(cluster: &Cluster, settings: &[(&str, &str)], code: i32, words: &str) {
    let (exit, text) = run_job(cluster, settings);
    assert!(exit == code && text.contains(words), "{exit}: {text}");
}

#[test]
fn full_volume_takes_backups_again_once_fewer_copies_are_kept() {
    let cluster = with_job();
    let small = small_store(&cluster);
    let keeping = |count| {
        [
            ("TIDEMARK_BACKUP_STORE", small.as_str()),
            ("TIDEMARK_BACKUP_KEEP", count),
        ]
    };
    let names = back_up_three_times(&cluster, &keeping("168"));
    expect_job(&cluster, &keeping("168"), 1, "lower TIDEMARK_BACKUP_KEEP");
    assert_eq!(files(&cluster), names);
    expect_job(&cluster, &keeping("2"), 0, "verified: by node");
    let left = files(&cluster);
    assert!(left.len() == 2 && left[0] == names[2], "{left:?}");

    // Unverified copies make room for each other, and never at the cost of the last verified one.
    let unverifying = unverifying(&cluster);
    let failing = [&keeping("1")[..], &[("TIDEMARK_BIN", unverifying.as_str())]].concat();
    for _ in 0..4 {
        expect_job(&cluster, &failing, 3, "NOT verified");
        assert_eq!(copies(&cluster)[0], left[1]);
    }
    assert_eq!(copies(&cluster).len(), 3);
}

#[test]
fn failed_verifications_delete_no_verified_copy_even_if_the_jobs_state_is_lost() {
    let cluster = with_job();
    let names = back_up_three_times(&cluster, &[]);
    let unverifying = unverifying(&cluster);
    for _ in 0..3 {
        expect_job(
            &cluster,
            &[("TIDEMARK_BIN", &unverifying)],
            3,
            "NOT verified",
        );
        fs::remove_dir_all(cluster.path("job")).unwrap();
    }
    let all = copies(&cluster);
    assert!(all.len() == 5 && all[..2] == names[1..], "{all:?}");
    expect_job(&cluster, &[], 0, "stored ");
    assert_eq!(copies(&cluster)[..4], all[1..]);
    // Two newer verified copies displace the unverified ones, and their markers.
    expect_job(&cluster, &[("STATE_DIRECTORY", "")], 0, "stored ");
    let left = files(&cluster);
    assert!(left.len() == 2 && left[0] > all[4], "{left:?}");
}

#[test]
fn copy_without_a_marker_displaces_another_only_once_a_node_has_verified_it() {
    let cluster = with_job();
    let names = back_up_three_times(&cluster, &[("TIDEMARK_BACKUP_KEEP", "3")]);
    fs::remove_dir_all(cluster.path("job")).unwrap();
    fs::write(cluster.path(FOLDER).join(&names[2]), "cut short").unwrap();
    let body = format!("[ \"$2\" != take ] || exit 5\nexec '{TIDEMARK}' \"$@\"");
    let failing = program(&cluster, "failing", &body);
    let settings = [("TIDEMARK_BIN", &*failing), ("TIDEMARK_BACKUP_KEEP", "1")];
    expect_job(&cluster, &settings, 5, &format!("deleted {}", names[0]));
    assert_eq!(copies(&cluster), names[1..]);
}

#[test]
fn folder_store_removes_its_own_partial_file_and_no_other() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("old"), "kept").unwrap();
    // The limit on a file's size stands in for a full volume.
    let script = "trap '' XFSZ; ulimit -f 1; head -c 9999 /dev/zero | \"$0\" put \"$1\"";
    for name in ["new", "old"] {
        let mut put = Command::new("sh");
        put.args(["-c", script])
            .env("TIDEMARK_BACKUP_TO", folder.path());
        put.arg(repository("deploy/backup/store-folder")).arg(name);
        assert!(!put.output().unwrap().status.success());
    }
    assert!(!folder.path().join("new").exists());
    assert_eq!(fs::read(folder.path().join("old")).unwrap(), b"kept");
}
