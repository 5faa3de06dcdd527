//! A rolling upgrade of six processes from the previous release to this build, under load.

mod mixed;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use proto::health::Code;
use tests::Recorder;
use tests::cast::LAU;
use tests::cluster::{EAST, S2};
use tests::record::ClientAttempt;

use crate::cluster::{
    ALL, Cluster, PRIMARY, SECONDARY, TIDEMARK, code_and_text, repository, run, until, until_ok,
};
use crate::exit::{DONE, LOSS};
use crate::findings::reader::Reader;
use crate::grpc_clients::GrpcClients;

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn rolling_upgrade_from_previous_release_loses_nothing_i11() {
    let previous = std::env::var("TIDEMARK_PREVIOUS_BIN").expect("TIDEMARK_PREVIOUS_BIN");
    let (previous, current) = (PathBuf::from(previous), PathBuf::from(TIDEMARK));
    let timetable = repository("deploy/demo/timetable.toml");
    let mut cluster = Cluster::start_nodes(&ALL, || {
        Cluster::initialise_with_binary(&previous, &timetable, &[])
    });
    let grpc = GrpcClients::connect(&cluster);
    let clients = grpc.clients(&LAU);
    let mut operators = Operators {
        profile: cluster.profile(),
        binaries: [&previous, &current],
        created: BTreeSet::new(),
    };
    operators.use_every_node();
    // Signed by the old CLI and stored by old nodes; completed after the upgrade.
    operators.expect(&previous, &["session", "approve", S2]);

    let began = Instant::now();
    cluster.use_binary(&current);
    let mut versions = None;
    for node in SECONDARY.into_iter().chain(PRIMARY) {
        if PRIMARY.last() == Some(&node) {
            // The old CLI cannot read the records of the next rules version, which follows this node.
            operators.expect(&previous, &["audit", "verify", "--all-nodes"]);
        }
        let (code, log) = cluster.terminate(node);
        assert_eq!(code, DONE, "node {node}: {log}");
        await_progress(&grpc, &clients);
        cluster.spawn(&[node]);
        let number = node.to_string();
        until("the node rejoins", || cluster.is_healthy(EAST, &number));
        await_progress(&grpc, &clients);
        operators.use_every_node();
        if versions.is_none() {
            let finding = Reader::at(node).sees(&cluster, Code::VersionsDiffer);
            versions = Some(finding.advises("physical", "finish the rolling upgrade"));
        }
    }
    versions.unwrap().goes(&cluster);
    until("the rules version is raised", || {
        let status = cluster.status(1, &["--output", "json"]).stdout;
        let status: serde_json::Value = serde_json::from_slice(&status).unwrap_or_default();
        status["rules_version"] == domain::state::RULES_VERSION
    });
    await_progress(&grpc, &clients);
    let ended = Instant::now();
    let record = grpc.runtime.block_on(clients.end());

    grpc.assert_writes_kept(EAST, &record, |_| true);
    let endpoints = grpc.cluster.operators_at(EAST);
    let firms = grpc.runtime.block_on(grpc.cluster.firms_at(&endpoints));
    let lost: Vec<&String> = operators.created.difference(&firms).collect();
    assert!(lost.is_empty(), "created by a CLI, and lost: {lost:?}");
    operators.expect(&current, &["session", "approve", S2, "--as", "bob"]);
    for binary in operators.binaries {
        let session = operators.expect(binary, &["session", "show", S2]);
        assert!(session.contains("alice, bob"), "{session}");
    }
    operators.expect(&current, &["audit", "verify", "--all-nodes"]);

    let count =
        |kind: fn(&ClientAttempt) -> bool| record.acknowledged().filter(|one| kind(one)).count();
    eprintln!(
        "upgraded 6 nodes in {:.1?}; acknowledged {} logins, {} password changes, {} participants; \
         longest gap between logins {:.1?}",
        ended - began,
        count(ClientAttempt::is_login),
        count(ClientAttempt::is_password),
        count(ClientAttempt::is_firm) + operators.created.len(),
        record.longest_gap(began, ended),
    );
}

/// Waits until new logins and a new password change have been acknowledged.
fn await_progress(grpc: &GrpcClients, clients: &Recorder) {
    grpc.wait_for_logins(clients, EAST);
    let changed = clients.acknowledged("a password is changed", 1, ClientAttempt::is_password);
    grpc.runtime.block_on(changed);
}

/// Operators who use the old and the new CLI side by side.
struct Operators<'a> {
    profile: String,
    binaries: [&'a Path; 2],
    created: BTreeSet<String>,
}

impl Operators<'_> {
    /// Each CLI reads the status of every node and writes through every node of the primary. The
    /// other CLI reads each write back.
    fn use_every_node(&mut self) {
        let [old, new] = self.binaries;
        for (writer, reader) in [(old, new), (new, old)] {
            for node in ALL.map(|node| node.to_string()) {
                // Exit code 0 also means that the nodes' digests match.
                until_ok("the status is OK", || {
                    let (code, text) = self.run(writer, &["status", "--node", &node]);
                    (code == DONE).then_some(()).ok_or(text)
                });
            }
            for node in PRIMARY.map(|node| node.to_string()) {
                let id = format!("U{:05}", self.created.len());
                let title = format!("Firm {id}");
                let create = ["participant", "create", &id, &title, "--node", &node];
                self.expect(writer, &create);
                let shown = self.expect(reader, &["participant", "show", &id, "--node", &node]);
                assert!(shown.contains(&title), "{shown}");
                self.created.insert(id);
            }
        }
    }

    /// Runs a command that must succeed. Degraded replication is allowed.
    fn expect(&self, binary: &Path, arguments: &[&str]) -> String {
        let (code, text) = self.run(binary, arguments);
        let succeeded = [DONE, LOSS].contains(&code);
        assert!(succeeded, "{} {arguments:?}: {text}", binary.display());
        text
    }

    fn run(&self, binary: &Path, arguments: &[&str]) -> (i32, String) {
        let arguments = [arguments, &["--profile", &self.profile]].concat();
        code_and_text(&run(binary, &arguments))
    }
}
