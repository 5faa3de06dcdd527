//! Writes a release's folder under `tests/compat/`, using that release's binary and source tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use consensus::runtime::clock::{Clock as _, WallClock};
use domain::LogId;
use proto::operator::v1::GetStatusRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;

use super::runner::Runner;
use super::stored::{LineDigests, Manifest, NODES};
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
    let manifest = stop_cluster(&mut history);
    let manifest = serde_json::to_string_pretty(&manifest).unwrap();
    fs::write(out.join("manifest.json"), manifest + "\n").unwrap();
    let folder = history.folder().to_owned();
    fs::copy(folder.join("policy.toml"), inputs.join("policy.toml")).unwrap();
    // The log of the first cluster covers many more kinds of entries.
    copy_files(&commands.folder().join("files"), &folder.join("files"));
    pack(&folder, "cluster", &out);
    pack(&folder, "files", &out);
    fs::remove_dir_all(folder.join("cluster")).unwrap();
    record(&mut history, "files.txt");
    record(&mut history, "restore.txt");
    // Only the current code can run this one: it needs a clock that resumes.
    fs::copy(scenarios.join("reopen.txt"), out.join("reopen.txt")).unwrap();

    for (name, entries) in [
        ("flags.txt", flags::record(&binary, &[])),
        ("config-keys.txt", config::record(&binary)),
        ("error-reasons.txt", source::record_reasons(&tree)),
        ("scripts.txt", source::record_scripts(&tree)),
    ] {
        fs::write(out.join(name), entries.join("\n") + "\n").unwrap();
    }
}

/// Reads every node's digests, then stops the nodes.
fn stop_cluster(runner: &mut Runner) -> Manifest {
    let mut lines = Vec::new();
    for door in runner.people.clients().operators(1) {
        let mut client = ClusterServiceClient::new(door.channel.clone());
        let status = client.get_status(GetStatusRequest {});
        let status = runner.people.runtime.block_on(status).unwrap();
        for line in status.into_inner().lines {
            let (reference, digests) = (line.line.unwrap(), line.digests.unwrap());
            let applied = line.applied_log_id.unwrap();
            lines.push(LineDigests {
                node: door.node,
                line: reference.line,
                applied: LogId {
                    term: applied.term,
                    node: applied.node,
                    index: applied.index,
                },
                account: digests.account,
                full: digests.full,
            });
        }
    }
    for node in NODES.into_iter().rev() {
        let (code, log) = runner.cluster.terminate(node);
        assert_eq!(code, 0, "node {node}: {log}");
    }
    Manifest {
        stopped_at: WallClock.now(),
        variables: runner.variables.clone(),
        lines,
    }
}

/// Packs `parent/name` without the nodes' stderr, which may name local paths.
fn pack(parent: &Path, name: &str, out: &Path) {
    let packed = Command::new("tar")
        .env("XZ_OPT", "-9e")
        .arg("-cJf")
        .arg(out.join(format!("{name}.tar.xz")))
        .args(["--exclude=node-*.log", "--sort=name"])
        .args(["--owner=0", "--group=0", "--numeric-owner", "-C"])
        .arg(parent)
        .arg(name)
        .status();
    assert!(packed.unwrap().success(), "tar or xz failed");
}
