//! Takes, verifies and restores backups with the CLI, on clusters of six processes. Follows
//! docs/runbooks/backup.md and restore.md.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use crate::cluster::{ALL, Cluster, TIDEMARK, code_and_text, repository, tidemark, until};
use crate::exit::{LOSS, MISMATCH, PRE_CHECK, USAGE};

/// The number of times a restored cluster is killed during start-up, each time one step later.
const FIRST_STARTS: u32 = 14;
const FIRST_START_STEP: Duration = Duration::from_millis(200);
/// The increase in the delay before each kill of a command.
const COMMAND_STEP: Duration = Duration::from_millis(25);
/// Enough participants for a backup of several hundred kilobytes.
const FIRMS: usize = 4_000;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs a command, and asserts its exit code and that its output contains all `words`.
fn expect(args: &[&str], code: i32, words: &[&str]) -> String {
    let (exit, output) = code_and_text(&tidemark(args));
    assert_eq!(exit, code, "{args:?}\n{output}");
    for word in words {
        assert!(
            output.contains(word),
            "{args:?}: no \"{word}\" in:\n{output}"
        );
    }
    output
}

/// Like `expect`, with the cluster's operator profile.
fn expect_operator(cluster: &Cluster, args: &[&str], code: i32, words: &[&str]) -> String {
    let profile = cluster.profile();
    expect(&[args, &["--profile", &profile]].concat(), code, words)
}

/// Runs a command that must succeed. Allows `LOSS`, because the secondary may lag under load.
fn expect_success(cluster: &Cluster, args: &[&str], words: &[&str]) {
    let (exit, output) = cluster.operator(args);
    assert!([0, LOSS].contains(&exit), "{args:?}\n{output}");
    for word in words {
        assert!(
            output.contains(word),
            "{args:?}: no \"{word}\" in:\n{output}"
        );
    }
}

/// Imports the demo accounts.
fn import(cluster: &Cluster) {
    import_with(cluster, &repository("deploy/demo/participants.csv"));
}

/// Imports the demo accounts, with the participants in the file `firms`.
fn import_with(cluster: &Cluster, firms: &Path) {
    let accounts = repository("deploy/demo/accounts.csv");
    let args = [
        "account",
        "import",
        text(&accounts),
        "--participants",
        text(firms),
    ];
    expect_success(cluster, &args, &["1 of 2 operators have approved"]);
    let bob = [&args[..], &["--as", "bob"]].concat();
    expect_success(cluster, &bob, &["accounts imported"]);
}

fn take_backup(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.path(name);
    let take = [
        "backup",
        "take",
        "--out",
        text(&file),
        "--reason",
        "nightly",
    ];
    expect_success(
        cluster,
        &take,
        &["main line, epoch 1", "accounts", "backup verify"],
    );
    file
}

/// The arguments of `backup restore`.
fn restore<'a>(file: &'a Path, keys: &'a Path, dir: &'a Path, port: &'a str) -> Vec<&'a str> {
    let mut flags = vec!["backup", "restore", text(file), "--keys", text(keys)];
    flags.extend(["--init", text(dir), "--port", port]);
    flags.extend(["--by", "alice", "--reason", "the old one burnt"]);
    flags
}

/// Returns a cluster handle, an unused folder and a free base port for a restore.
fn restore_target() -> (Cluster, PathBuf, String) {
    let cluster = Cluster::initialise();
    let profile = fs::read_to_string(cluster.profile()).unwrap();
    let port = profile.split("front = \"127.0.0.1:").nth(1).unwrap();
    let port = port.split('"').next().unwrap().to_owned();
    // The path has a trailing slash, as after shell completion.
    let dir = cluster.path("");
    fs::remove_dir_all(&dir).unwrap();
    (cluster, dir, port)
}

/// The relative paths of all files under `folder`.
fn files(folder: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                found.insert(text(path.strip_prefix(folder).unwrap()).to_owned());
            }
        }
    }
    found
}

#[test]
fn cli_takes_verifies_and_restores_a_backup() {
    let cluster = Cluster::start();
    import(&cluster);
    let keys = cluster.path("nodes/1/keys.toml");
    let file = cluster.path("nightly.backup");
    let out = ["backup", "take", "--out", text(&file)];
    let with = |more: &[&'static str]| [&out[..], more].concat();
    expect_operator(&cluster, &out, USAGE, &["--reason"]);
    expect_operator(
        &cluster,
        &with(&["--reason", "why", "--dry-run"]),
        0,
        &["can take a backup now"],
    );
    assert!(!file.exists());
    take_backup(&cluster, "nightly.backup");
    assert!(!cluster.path("nightly.backup.part").exists());
    let again = with(&["--reason", "again"]);
    expect_operator(&cluster, &again, PRE_CHECK, &["already exists"]);
    expect_operator(&cluster, &["audit", "list"], 0, &["nightly"]);

    // A full disk is reported, and leaves no file behind.
    let full = cluster.path("full.backup");
    let part = cluster.path("full.backup.part");
    symlink("/dev/full", &part).unwrap();
    let take = ["backup", "take", "--out", text(&full), "--reason", "why"];
    expect_operator(
        &cluster,
        &take,
        PRE_CHECK,
        &["No space left", "free disk space"],
    );
    assert!(!full.exists() && !part.is_symlink());

    let verify = ["backup", "verify", text(&file)];
    expect(&verify, 0, &["verified: checksum only", "add --keys FILE"]);
    let content = [&verify[..], &["--keys", text(&keys)]].concat();
    expect(
        &content,
        0,
        &["verified: authenticated with key 1", "secrets decrypt"],
    );
    expect(&["backup", "show", text(&file)], 0, &["not verified"]);
    let json = expect(&["--output", "json", "backup", "show", text(&file)], 0, &[]);
    assert!(json.contains("\"account_digest\""), "{json}");

    // Reject another cluster's key file, and a corrupted or truncated backup.
    let other = Cluster::initialise();
    let foreign = other.path("nodes/1/keys.toml");
    let wrong = [&verify[..], &["--keys", text(&foreign)]].concat();
    expect(&wrong, MISMATCH, &["the key file is another cluster's"]);
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let altered = cluster.path("altered.backup");
    fs::write(&altered, &bytes).unwrap();
    expect(
        &["backup", "verify", text(&altered)],
        MISMATCH,
        &["damaged"],
    );
    fs::write(&altered, &bytes[..middle]).unwrap();
    let (mut new, dir, port) = restore_target();
    let cut = restore(&altered, &keys, &dir, &port);
    expect(&cut, MISMATCH, &["truncated"]);
    assert!(!dir.exists());

    // The restored cluster has a new identity and the same accounts.
    let flags = restore(&file, &keys, &dir, &port);
    let dry = [&flags[..], &["--dry-run"]].concat();
    expect(&dry, 0, &["nothing was written", "recovery codes are void"]);
    assert!(!dir.exists());
    let unknown_centre = [&flags[..], &["--primary", "north"]].concat();
    expect(&unknown_centre, USAGE, &["east and west"]);
    let nobody = [&flags[..], &["--operators", "carol,dave"]].concat();
    expect(&nobody, USAGE, &["not an operator of the new cluster"]);
    expect(
        &flags,
        0,
        &["6 nodes in east and west", "no longer trusted"],
    );
    expect(&flags, PRE_CHECK, &["a restore creates a new cluster"]);
    new.spawn(&ALL);
    assert!(new.ready());
    expect_operator(
        &new,
        &["audit", "list"],
        0,
        &["Restored", "the old one burnt"],
    );
    let accounts = |source: &Cluster| expect_operator(source, &["account", "list"], 0, &[]);
    assert_eq!(accounts(&new), accounts(&cluster));

    // The restored cluster rejects the old cluster's operator certificates.
    let (ours, theirs) = (new.profile(), cluster.path("operators"));
    let mixed = fs::read_to_string(&ours).unwrap();
    let mixed = mixed.replace("operators/", &format!("{}/", text(&theirs)));
    let profile = new.path("mixed.toml");
    fs::write(&profile, mixed).unwrap();
    let status = ["status", "--profile", text(&profile), "--timeout", "2s"];
    expect(&status, PRE_CHECK, &["no node answers"]);

    // A backup of the restored cluster also verifies.
    let second = take_backup(&new, "second.backup");
    let keys = new.path("nodes/3/keys.toml");
    let verify = ["backup", "verify", text(&second), "--keys", text(&keys)];
    expect(&verify, 0, &["verified"]);
}

#[test]
fn killed_restore_leaves_a_complete_cluster_or_none() {
    let mut cluster = Cluster::initialise();
    cluster.spawn(&ALL);
    assert!(cluster.ready());
    import(&cluster);
    let keys = cluster.path("nodes/1/keys.toml");
    let file = take_backup(&cluster, "nightly.backup");
    cluster.kill(&ALL);
    let (whole, dir) = (cluster.path("whole"), cluster.path("restored"));
    let unfinished = cluster.path("restored.restoring");
    let port = "10000";
    expect(&restore(&file, &keys, &whole, port), 0, &[]);
    let complete = files(&whole);
    assert!(complete.contains("nodes/6/restored.image"));

    let (mut before, mut after, mut between) = (0, 0, 0);
    let mut wait = Duration::ZERO;
    // Kill the restore later each time, until it completes first.
    while after == 0 {
        let mut child = Command::new(TIDEMARK)
            .args(restore(&file, &keys, &dir, port))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        std::thread::sleep(wait);
        child.kill().unwrap();
        child.wait().unwrap();
        wait += Duration::from_millis(5);
        if dir.exists() {
            assert_eq!(files(&dir), complete);
            assert!(!unfinished.exists());
            after += 1;
            continue;
        }
        before += 1;
        let config = unfinished.join("nodes/1/node.toml");
        if config.exists() {
            between += 1;
            let serve = ["serve", "--config", text(&config)];
            // No node starts from a partial restore.
            let (code, stderr_text) = code_and_text(&tidemark(&serve));
            assert_ne!(code, 0, "{stderr_text}");
        }
    }
    assert!(before > 0 && between > 0, "{before} {between}");

    // Even with all files present, no node starts until the folder has its final name.
    fs::rename(&dir, &unfinished).unwrap();
    let config = unfinished.join("nodes/1/node.toml");
    let serve = ["serve", "--config", text(&config)];
    expect(&serve, PRE_CHECK, &["has not ended"]);
    // The next restore starts from scratch.
    expect(&restore(&file, &keys, &dir, port), 0, &[]);
    until("the restored folder is complete", || {
        files(&dir) == complete
    });
}

/// Returns a top-level field of a command's JSON output.
fn value(source: &Output, name: &str) -> serde_json::Value {
    let document: serde_json::Value = serde_json::from_slice(&source.stdout).unwrap();
    document[name].clone()
}

#[test]
fn restored_cluster_killed_during_first_start_bootstraps_only_once_i9() {
    let mut old = Cluster::start();
    import(&old);
    let keys = old.path("nodes/1/keys.toml");
    let file = take_backup(&old, "nightly.backup");
    old.kill(&ALL);
    let (mut new, dir, port) = restore_target();
    expect(&restore(&file, &keys, &dir, &port), 0, &[]);
    // Kill later each time: before the first election, during bootstrap, and after it.
    for attempt in 0..FIRST_STARTS {
        new.spawn(&ALL);
        std::thread::sleep(FIRST_START_STEP * attempt);
        new.kill(&ALL);
    }
    new.spawn(&ALL);
    assert!(new.ready());
    let records = expect_operator(&new, &["audit", "list"], 0, &["the old one burnt"]);
    assert_eq!(records.matches("Restored").count(), 1, "{records}");

    let shown = ["--output", "json", "backup", "show", text(&file)];
    let expected = value(&tidemark(&shown), "account_digest");
    assert!(expected.is_string());
    let profile = new.profile();
    let status = ["--output", "json", "status", "--profile", &profile];
    until("every node has the backup's accounts", || {
        let lines = value(&tidemark(&status), "lines");
        let lines = lines.as_array().unwrap();
        lines.len() == ALL.len() && lines.iter().all(|line| line["account_digest"] == expected)
    });
}

/// Starts `backup take` against `node`, without waiting for it.
fn spawn_backup(cluster: &Cluster, file: &Path, node: &str) -> Child {
    let take = ["backup", "take", "--out", text(file), "--reason", "why"];
    Command::new(TIDEMARK)
        .args(take)
        .args(["--node", node, "--timeout", "60s"])
        .args(["--profile", &cluster.profile()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn backup_is_complete_or_absent_after_its_command_or_node_is_killed() {
    let mut cluster = Cluster::start();
    // Import enough participants for the backup to stream in several chunks.
    let firms = cluster.path("firms.csv");
    let demo = fs::read_to_string(repository("deploy/demo/participants.csv")).unwrap();
    let name = "x".repeat(120);
    let more = (0..FIRMS).map(|number| format!("B{number:05},{name}\n"));
    fs::write(&firms, demo + &more.collect::<String>()).unwrap();
    import_with(&cluster, &firms);
    let keys = cluster.path("nodes/1/keys.toml");
    let is_complete = |file: &Path| {
        let verify = ["backup", "verify", text(file), "--keys", text(&keys)];
        file.exists() && !expect(&verify, 0, &["verified"]).is_empty()
    };

    // Kill the command later each time, until it completes first.
    let file = cluster.path("nightly.backup");
    let mut killed = 0;
    while !is_complete(&file) {
        let mut child = spawn_backup(&cluster, &file, "2");
        std::thread::sleep(COMMAND_STEP * killed);
        child.kill().unwrap();
        child.wait().unwrap();
        killed += 1;
    }
    assert!(killed > 1, "no kill interrupted a backup");

    // Kill the node once this many bytes have arrived.
    let mut cut = 0;
    for bytes in [1, 200_000, 400_000] {
        let file = cluster.path(&format!("{bytes}.backup"));
        let part = cluster.path(&format!("{bytes}.backup.part"));
        let child = spawn_backup(&cluster, &file, "2");
        until("enough bytes have arrived", || {
            let received = fs::metadata(&part).map_or(0, |part| part.len());
            received >= bytes || file.exists()
        });
        cluster.kill_and_start(&[2]);
        let exit = child.wait_with_output().unwrap();
        let stderr_text = String::from_utf8_lossy(&exit.stderr);
        assert!(!part.exists(), "{stderr_text}");
        if !is_complete(&file) {
            assert_ne!(exit.status.code(), Some(0), "{stderr_text}");
            cut += 1;
        }
        until("node 2 is back", || cluster.status(2, &[]).status.success());
    }
    assert!(cut > 0, "no kill interrupted a backup");
}

fn signal(name: &str, process: u32) {
    let sent = Command::new("kill")
        .args([format!("-{name}"), process.to_string()])
        .status();
    assert!(sent.unwrap().success());
}

#[test]
fn interrupted_backup_cleans_up_and_killed_backup_does_not_block_the_next() {
    let cluster = Cluster::start();
    import(&cluster);
    let file = cluster.path("nightly.backup");
    let part = cluster.path("nightly.backup.part");
    // Pause the node, so that the command blocks until it receives the signal.
    let node = cluster.process(1);
    signal("STOP", node);
    for (name, left) in [("INT", false), ("TERM", false), ("KILL", true)] {
        let child = spawn_backup(&cluster, &file, "1");
        until("the partial file exists", || part.exists());
        signal(name, child.id());
        let exit = child.wait_with_output().unwrap();
        let stderr_text = String::from_utf8_lossy(&exit.stderr);
        assert!(!file.exists());
        assert_eq!(part.exists(), left, "{name}: {stderr_text}");
        if !left {
            assert_eq!(exit.status.code(), Some(1), "{stderr_text}");
            assert!(
                stderr_text.contains("the partial file was deleted"),
                "{stderr_text}"
            );
        }
    }
    signal("CONT", node);
    take_backup(&cluster, "nightly.backup");
    assert!(!part.exists());
}
