//! Writes a release's folder under `tests/compat/`, using that release's binary and source tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use consensus::runtime::clock::{Clock as _, WallClock};

use super::runner::Runner;
use super::stored::{Manifest, NODES};
use super::{config, copy_files, flags, source};
use crate::cluster::repository;

#[test]
#[ignore = "needs a released binary: scripts/record-release"]
fn record_release() {
    let [binary, tree, out] = ["BIN", "SOURCE", "OUT"].map(|name| {
        let variable = format!("TIDEMARK_RECORD_{name}");
        PathBuf::from(std::env::var(&variable).expect(&variable))
    });
    let scenarios = repository("tests/compat/scenarios");
    let inputs = out.join("inputs");
    copy_files(&scenarios.join("inputs"), &inputs);
    let record = |runner: &mut Runner, name: &str| {
        let recorded = runner.run(&scenarios.join(name));
        fs::write(out.join(name), recorded.to_string()).unwrap();
    };

    record(&mut Runner::new(&binary, &inputs), "portal.txt");
    record_killed(&binary, &scenarios, &out);

    let mut commands = Runner::new(&binary, &inputs);
    record(&mut commands, "commands.txt");

    let mut history = Runner::new(&binary, &inputs);
    let drill = tree
        .join("deploy/drills/annex-1.toml")
        .display()
        .to_string();
    history.variables.insert("DRILL".to_owned(), drill);
    history.run(&scenarios.join("history.txt"));
    history.variables.remove("DRILL");
    history.digests = history.people.digests();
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
    // Only copy these: running them needs a resumable clock, which only the current code has.
    for name in ["reopen.txt", "recover.txt"] {
        fs::copy(scenarios.join(name), out.join(name)).unwrap();
    }

    for (name, entries) in [
        ("flags.txt", flags::record(&binary, &[])),
        ("config-keys.txt", config::record(&binary)),
        ("error-reasons.txt", source::record_reasons(&tree)),
        ("scripts.txt", source::record_scripts(&tree)),
    ] {
        fs::write(out.join(name), entries.join("\n") + "\n").unwrap();
    }
}

/// Records the cluster that was killed after a canary drill.
fn record_killed(binary: &Path, scenarios: &Path, out: &Path) {
    let mut killed = Runner::new(binary, &out.join("inputs"));
    killed.run(&scenarios.join("killed.txt"));
    write_manifest(&mut killed, &out.join("killed.json"));
    pack(killed.folder(), &["cluster", "files"], "killed", out);
    let evidence = killed.run(&scenarios.join("evidence.txt"));
    fs::write(out.join("evidence.txt"), evidence.to_string()).unwrap();
    killed.run(&scenarios.join("without-journal.txt"));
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

/// Packs folders of `parent` without the nodes' stderr, which may name local paths.
fn pack(parent: &Path, folders: &[&str], name: &str, out: &Path) {
    let packed = Command::new("tar")
        .env("XZ_OPT", "-9e")
        .arg("-cJf")
        .arg(out.join(format!("{name}.tar.xz")))
        .args(["--exclude=node-*.log", "--sort=name"])
        .args(["--owner=0", "--group=0", "--numeric-owner", "-C"])
        .arg(parent)
        .args(folders)
        .status();
    assert!(packed.unwrap().success(), "tar or xz failed");
}
