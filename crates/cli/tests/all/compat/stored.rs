//! Opens the data that a release wrote with the current code.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use consensus::runtime::clock::OffsetClock;
use domain::access::policy::Policy;
use domain::schedule::calendar::Timetable;
use domain::{Digests, LogId, NodeId, UnixMs};
use serde::{Deserialize, Serialize};
use server::node::{Environment, Node};
use tests::cluster::{EAST, balancer, until};

use super::runner::Runner;
use super::{
    certificates, entries, file_name, floor, previous_client, read, releases, releases_with,
};
use crate::cluster::{TIDEMARK, free_ports};

/// The nodes of the recorded cluster: one in each centre.
pub(super) const NODES: [u64; 2] = [1, 2];

/// The state reported just before a release's nodes stopped (`manifest.json` and the like).
#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    /// The wall-clock time at which the nodes had stopped.
    pub(super) stopped_at: UnixMs,
    /// The scenario's variables: first port, authenticator seeds, last token, audit key.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) lines: Vec<LineDigests>,
}

impl Manifest {
    fn has_node(&self, node: u64) -> bool {
        self.lines.iter().any(|line| line.node == node)
    }
}

/// The digests of one line at one node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LineDigests {
    pub(super) node: u64,
    pub(super) line: String,
    pub(super) applied: LogId,
    pub(super) account: String,
    pub(super) full: String,
}

#[test]
fn released_data_folders_replay_to_the_same_digests_and_serve_logins() {
    for release in releases() {
        let (mut runner, manifest) = unpack(&release, "cluster");
        let nodes = reopen(&runner, &manifest);
        // Check that the fixture covers a promotion, a snapshot, a purged log and a branch.
        for node in nodes.values() {
            let main = node.lines().main();
            assert_eq!(main.reference().epoch, 2);
            assert!(main.snapshot_index().is_some(), "no snapshot");
            assert!(main.purged_index().is_some(), "the log is not purged");
        }
        assert!(manifest.lines.iter().any(|one| one.line != "main"));

        if floor::is_below(&release) {
            runner.run(&floor::scenario("reopen"));
        } else {
            runner.run(&release.join("reopen.txt"));
            previous_client::assert_raised_trail_is_readable(&runner, &release);
        }
        for node in nodes.into_values() {
            runner.people.runtime.block_on(node.stop());
        }
    }
}

/// In the fixture of release 0.2.0, only the journal holds the last write.
#[test]
fn released_data_folders_of_killed_nodes_keep_every_acknowledged_write_i11() {
    for release in releases_with("killed.tar.xz") {
        let (mut runner, manifest) = unpack(&release, "killed");
        let nodes = reopen(&runner, &manifest);
        runner.run(&release.join("recover.txt"));
        for node in nodes.into_values() {
            runner.people.runtime.block_on(node.stop());
        }
    }
}

#[test]
fn released_passkeys_clients_witness_and_wrapped_keys_keep_working() {
    // The state holds the witness's address. Concurrent runs take turns, by binding the port below.
    let _turn = testkit::wait::until_blocking(
        "the witness's address is free",
        Duration::from_secs(180),
        || TcpListener::bind("127.3.0.1:21899").map_err(|error| error.to_string()),
    );
    for release in releases_with("stolen.tar.xz") {
        let (mut runner, manifest) = unpack(&release, "stolen");
        let nodes = reopen(&runner, &manifest);
        runner.run(&release.join("stolen-reopen.txt"));
        for node in nodes.into_values() {
            runner.people.runtime.block_on(node.stop());
        }
    }
}

#[test]
fn released_holds_gaps_archives_recoveries_and_imported_credentials_keep_working_i13() {
    for release in releases_with("held.tar.xz") {
        let (mut runner, manifest) = unpack(&release, "held");
        runner.run(&release.join("held-files.txt"));
        let nodes = reopen(&runner, &manifest);
        runner.run(&release.join("held-reopen.txt"));
        for node in nodes.into_values() {
            runner.people.runtime.block_on(node.stop());
        }
    }
}

#[test]
fn released_machines_reviews_controls_and_kept_windows_keep_working() {
    for release in releases_with("controls.tar.xz") {
        let (mut runner, manifest) = unpack(&release, "controls");
        runner.run(&release.join("controls-files.txt"));
        let nodes = reopen(&runner, &manifest);
        runner.run(&release.join("controls-reopen.txt"));
        for node in nodes.into_values() {
            runner.people.runtime.block_on(node.stop());
        }
    }
}

#[test]
fn released_backups_with_wrapped_keys_restore_passkeys_and_clients() {
    for release in releases_with("stolen.tar.xz") {
        let (mut runner, _) = unpack(&release, "stolen");
        runner.run(&release.join("stolen-files.txt"));
        runner.run(&release.join("stolen-restore.txt"));
    }
}

#[test]
fn released_drill_evidence_verifies_with_the_same_results() {
    for release in releases_with("evidence.txt") {
        let (mut runner, _) = unpack(&release, "killed");
        runner.run(&release.join("evidence.txt"));
    }
}

#[test]
fn released_backups_restore_and_serve_logins() {
    for release in releases() {
        unpack(&release, "files")
            .0
            .run(&release.join("restore.txt"));
    }
}

#[test]
fn released_logs_exports_and_reports_verify_with_the_same_results() {
    for release in releases() {
        unpack(&release, "files").0.run(&release.join("files.txt"));
    }
}

/// Both parsers reject unknown keys, and a release's files together use every released key.
#[test]
fn released_timetables_and_policies_parse() {
    for release in releases() {
        let inputs = entries(&release.join("inputs"));
        let texts = |prefix: &str| {
            let is_named = |path: &&PathBuf| file_name(path).starts_with(prefix);
            let texts = Vec::from_iter(inputs.iter().filter(is_named).map(|path| read(path)));
            assert!(!texts.is_empty(), "no {prefix} in {}", release.display());
            texts
        };
        for text in texts("timetable") {
            Timetable::parse(&text).unwrap();
        }
        for text in texts("policy") {
            toml::from_str::<Policy>(&text).unwrap();
        }
    }
}

/// Starts the nodes of an unpacked cluster, and checks that they replay to the recorded digests.
pub(super) fn reopen(runner: &Runner, manifest: &Manifest) -> BTreeMap<u64, Node> {
    let cluster = runner.cluster.path("");
    certificates::renew_all(&cluster);
    move_to_free_ports(&cluster, manifest.variables["PORT"].parse().unwrap());
    assert!(!manifest.lines.is_empty(), "the manifest has no digests");
    forget_lost_nodes(&cluster, manifest);
    runner.people.runtime.block_on(async {
        let nodes = Box::pin(start_nodes(&cluster, manifest)).await;
        for recorded in &manifest.lines {
            assert_digests(&nodes[&recorded.node], recorded).await;
        }
        nodes
    })
}

/// Unpacks one of a release's archives into the folder of a new runner.
pub(super) fn unpack(release: &Path, archive: &str) -> (Runner, Manifest) {
    let mut runner = Runner::new(Path::new(TIDEMARK), &release.join("inputs"));
    let unpacked = Command::new("tar")
        .arg("-xmJf")
        .arg(release.join(format!("{archive}.tar.xz")))
        .args(["--no-same-owner", "-C"])
        .arg(runner.folder())
        .status();
    assert!(unpacked.unwrap().success(), "tar or xz failed");
    let manifest = match archive {
        "cluster" | "files" => "manifest.json".to_owned(),
        _ => format!("{archive}.json"),
    };
    let manifest: Manifest = serde_json::from_str(&read(&release.join(manifest))).unwrap();
    runner.variables.clone_from(&manifest.variables);
    (runner, manifest)
}

/// Rewrites the profile and the node configs with addresses that no other test uses.
fn move_to_free_ports(cluster: &Path, recorded_base: u32) {
    const RECORDED_HOST: &str = "127.0.0.1:";
    let (host, base) = (balancer(EAST).ip(), free_ports());
    let configs = NODES.map(|node| format!("nodes/{node}/node.toml"));
    for file in configs.iter().map(String::as_str).chain(["profile.toml"]) {
        let text = read(&cluster.join(file));
        let mut parts = text.split(RECORDED_HOST);
        let mut moved = parts.next().unwrap().to_owned();
        for part in parts {
            let (port, rest) = part.split_once('"').unwrap();
            let port = port.parse::<u32>().unwrap() - recorded_base + base;
            moved.push_str(&format!("{host}:{port}\"{rest}"));
        }
        fs::write(cluster.join(file), moved).unwrap();
    }
}

/// Removes the nodes that were down from the profile, so that no client waits for them.
fn forget_lost_nodes(cluster: &Path, manifest: &Manifest) {
    if NODES.into_iter().all(|node| manifest.has_node(node)) {
        return;
    }
    let path = cluster.join("profile.toml");
    let mut profile: toml::Table = read(&path).parse().unwrap();
    let nodes = profile["node"].as_array_mut().unwrap();
    nodes.retain(|node| manifest.has_node(node["id"].clone().try_into().unwrap()));
    fs::write(path, profile.to_string()).unwrap();
}

/// Starts the nodes that ran last, in this process. Their clock resumes where the recording stopped,
/// so the open session and its tokens are still current.
async fn start_nodes(cluster: &Path, manifest: &Manifest) -> BTreeMap<u64, Node> {
    let configs = NODES.map(|node| {
        server::Config::read(&cluster.join(format!("nodes/{node}/node.toml"))).unwrap()
    });
    let peers: BTreeMap<NodeId, String> = configs
        .iter()
        .map(|config| (NodeId(config.node), config.listen.peer.to_string()))
        .collect();
    let clock = OffsetClock::starting_at(manifest.stopped_at);
    let mut nodes = BTreeMap::new();
    for config in configs {
        if !manifest.has_node(config.node) {
            continue;
        }
        let environment = Environment {
            clock: Arc::new(clock.clone()),
            peer_overrides: peers.clone(),
            ..Environment::default()
        };
        let number = config.node;
        let node = Box::pin(Node::start_in(config, environment)).await;
        nodes.insert(number, node.unwrap());
    }
    nodes
}

async fn assert_digests(node: &Node, recorded: &LineDigests) {
    let what = format!("replay up to {recorded:?}");
    let replayed = until(&what, async || {
        let line = match recorded.line.as_str() {
            "main" => node.lines().main(),
            _ => node.lines().branch()?,
        };
        line.digests_at(recorded.applied)
    });
    let expected = Digests {
        account: recorded.account.parse().unwrap(),
        full: recorded.full.parse().unwrap(),
    };
    assert_eq!(replayed.await, expected, "{recorded:?}");
}
