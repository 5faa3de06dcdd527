//! Writes a release's folder under `tests/compat/`, using that release's binary and source tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use consensus::runtime::clock::{Clock as _, WallClock};

use super::runner::Runner;
use super::stored::{Manifest, NODES};
use super::{config, copy_files, fixtures, flags, serde_names, source};

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn portal_routes() {
    record(&mut new_runner(), "portal.txt");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn commands_and_history() {
    let out = setting("OUT");
    let inputs = out.join("inputs");
    copy_files(&scenario("inputs"), &inputs);
    let mut commands = new_runner();
    record(&mut commands, "commands.txt");

    let mut history = new_runner();
    let drill = setting("SOURCE")
        .join("deploy/drills/annex-1.toml")
        .display()
        .to_string();
    history.variables.insert("DRILL".to_owned(), drill);
    history.run(&scenario("history.txt"));
    history.variables.remove("DRILL");
    history.digests = history.people.digests(&NODES);
    for node in NODES.into_iter().rev() {
        let (code, log) = history.cluster.terminate(node);
        assert_eq!(code, 0, "node {node}: {log}");
    }
    write_manifest(&mut history, &out.join("manifest.json"));
    let folder = history.folder().to_owned();
    fs::copy(folder.join("policy.toml"), inputs.join("policy.toml")).unwrap();
    // The log of the first cluster covers many more kinds of entries.
    copy_files(&commands.folder().join("files"), &folder.join("files"));
    pack(&folder, &["cluster"], "cluster", &out);
    pack(&folder, &["files"], "files", &out);
    fs::remove_dir_all(folder.join("cluster")).unwrap();
    record(&mut history, "files.txt");
    record(&mut history, "restore.txt");
    copy("reopen.txt");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn killed_cluster() {
    record(&mut record_cluster("killed"), "evidence.txt");
    copy("recover.txt");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn cluster_in_a_drill() {
    record_cluster("drill");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn cluster_with_a_stolen_account() {
    record(&mut record_cluster("stolen"), "stolen-files.txt");
    copy("stolen-reopen.txt");
    copy("stolen-restore.txt");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn cluster_with_holds_and_an_archive() {
    record(&mut record_cluster("held"), "held-files.txt");
    copy("held-reopen.txt");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn cluster_with_machines_and_routine_controls() {
    record(&mut record_cluster("controls"), "controls-files.txt");
    copy("controls-reopen.txt");
}

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn names() {
    let [binary, tree, out] = ["BIN", "SOURCE", "OUT"].map(setting);
    for (name, entries) in [
        ("flags.txt", flags::record(&binary, &[])),
        ("config-keys.txt", config::record(&binary)),
        ("error-reasons.txt", source::record_reasons(&tree)),
        ("scripts.txt", source::record_scripts(&tree)),
        (serde_names::FILE, serde_names::record(&tree)),
    ] {
        fs::write(out.join(name), entries.join("\n") + "\n").unwrap();
    }
}

fn setting(name: &str) -> PathBuf {
    let variable = format!("TIDEMARK_RECORD_{name}");
    PathBuf::from(std::env::var(&variable).expect(&variable))
}

fn scenario(name: &str) -> PathBuf {
    fixtures().join("scenarios").join(name)
}

fn new_runner() -> Runner {
    Runner::new(&setting("BIN"), &scenario("inputs"))
}

/// Runs a scenario, and saves it with its facts.
fn record(runner: &mut Runner, name: &str) {
    let recorded = runner.run(&scenario(name));
    fs::write(setting("OUT").join(name), recorded.to_string()).unwrap();
}

/// Saves a scenario that only later builds run, such as one that needs a resumable clock.
fn copy(name: &str) {
    fs::copy(scenario(name), setting("OUT").join(name)).unwrap();
}

/// Runs a scenario that ends by killing its nodes, and packs its cluster and files.
fn record_cluster(name: &str) -> Runner {
    let (mut runner, out) = (new_runner(), setting("OUT"));
    runner.run(&scenario(&format!("{name}.txt")));
    write_manifest(&mut runner, &out.join(format!("{name}.json")));
    pack(runner.folder(), &["cluster", "files"], name, &out);
    runner
}

/// Writes the manifest. The nodes must have stopped.
fn write_manifest(runner: &mut Runner, path: &Path) {
    let manifest = Manifest {
        stopped_at: WallClock.now(),
        variables: runner.variables.clone(),
        lines: std::mem::take(&mut runner.digests),
    };
    let text = serde_json::to_string_pretty(&manifest).unwrap();
    fs::write(path, text + "\n").unwrap();
}

/// Packs folders of `parent` without the processes' stderr, which may name local paths.
fn pack(parent: &Path, folders: &[&str], name: &str, out: &Path) {
    let packed = Command::new("tar")
        .env("XZ_OPT", "-9e")
        .arg("-cJf")
        .arg(out.join(format!("{name}.tar.xz")))
        .args([
            "--exclude=node-*.log",
            "--exclude=server.log",
            "--sort=name",
        ])
        .args(["--owner=0", "--group=0", "--numeric-owner", "-C"])
        .arg(parent)
        .args(folders)
        .status();
    assert!(packed.unwrap().success(), "tar or xz failed");
}
