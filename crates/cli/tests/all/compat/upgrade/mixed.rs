//! Nodes of the previous release and of this build form one Raft group. Each kind of Raft message
//! crosses between the two, in both directions.

use std::path::PathBuf;

use crate::cluster::{ALL, Cluster, TIDEMARK, repository, until, until_ok};
use crate::exit::{DONE, LOSS};
use crate::grpc_clients::GrpcClients;

/// The two voters whose messages are tested, and the third, which is stopped meanwhile.
const OLD: u64 = 1;
const NEW: u64 = 2;
const THIRD: u64 = 3;
/// The nodes that are upgraded.
const UPGRADED: [u64; 3] = [NEW, 5, 6];

struct Mixed {
    cluster: Cluster,
    previous: PathBuf,
    firms: Vec<String>,
    _grpc: GrpcClients,
}

impl Mixed {
    fn start() -> Self {
        let previous = std::env::var("TIDEMARK_PREVIOUS_BIN").expect("TIDEMARK_PREVIOUS_BIN");
        let previous = PathBuf::from(previous);
        let timetable = repository("deploy/demo/timetable.toml");
        let cluster = Cluster::start_nodes(&ALL, || {
            Cluster::initialise_with_binary(&previous, &timetable, &[])
        });
        let mut mixed = Self {
            _grpc: GrpcClients::connect(&cluster),
            cluster,
            previous,
            firms: Vec::new(),
        };
        mixed.cluster.kill(&UPGRADED);
        mixed.spawn(&UPGRADED);
        mixed
    }

    /// Starts each node with its own release.
    fn spawn(&mut self, nodes: &[u64]) {
        for node in nodes {
            if !UPGRADED.contains(node) {
                self.cluster.use_binary(&self.previous);
            }
            self.cluster.spawn(&[*node]);
            self.cluster.use_binary(TIDEMARK.as_ref());
        }
    }

    /// Commits a write through this node.
    fn write_at(&mut self, node: u64) {
        let (id, node) = (format!("M{:05}", self.firms.len()), node.to_string());
        let create = ["participant", "create", &id, "A firm", "--ok-if-done"];
        until_ok("a write is committed", || {
            let (code, text) = self
                .cluster
                .operator(&[&create[..], &["--node", &node]].concat());
            [DONE, LOSS].contains(&code).then_some(()).ok_or(text)
        });
        self.firms.push(id);
    }

    /// The leader that this node last logged.
    fn leader_at(&self, node: u64) -> Option<u64> {
        let log = self.cluster.log(node);
        let elected = log.lines().rfind(|line| line.contains("leader elected"))?;
        let (_, leader) = elected.rsplit_once("leader=")?;
        leader.trim().parse().ok()
    }

    /// Has `winner` elected by the vote of `voter`, whose log is shorter. `THIRD` stays stopped.
    fn elect(&mut self, winner: u64, voter: u64) {
        self.cluster.kill(&[voter]);
        self.write_at(winner);
        self.cluster.kill(&[winner, THIRD]);
        self.spawn(&[winner, voter]);
        self.write_at(voter);
        until("the longer log wins", || {
            self.leader_at(voter) == Some(winner)
        });
    }

    /// The node's snapshot files. Each is named after its last log entry.
    fn snapshots(&self, node: u64) -> Vec<PathBuf> {
        let lines = std::fs::read_dir(self.cluster.path(&format!("nodes/{node}/data/snapshots")));
        let files = lines.into_iter().flatten().flatten();
        let files = files.flat_map(|line| std::fs::read_dir(line.path()).unwrap().flatten());
        let files = files.map(|file| file.path());
        files
            .filter(|path| path.extension().is_some_and(|it| it == "snapshot"))
            .collect()
    }

    /// Waits until all nodes are healthy with equal digests, and checks that no write is lost.
    fn assert_whole(&self, primary: &str) {
        for node in ALL {
            until_ok("the status is OK", || {
                let status = self.cluster.status(node, &[]);
                let (code, text) = crate::cluster::code_and_text(&status);
                (code == DONE).then_some(()).ok_or(text)
            });
        }
        assert!(self.cluster.is_healthy(primary, "1"));
        let firms: Vec<&str> = self.firms.iter().map(String::as_str).collect();
        self.cluster.expect(&["participant", "list"], DONE, &firms);
    }
}

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn releases_elect_each_other_and_hand_over_in_both_directions() {
    let mut mixed = Mixed::start();
    for (leader, successor) in [(OLD, NEW), (NEW, OLD)] {
        mixed.elect(leader, successor);
        // The successor needs the leader's vote, while the leader's lease still runs.
        let (code, log) = mixed.cluster.terminate(leader);
        assert_eq!(code, DONE, "{log}");
        assert!(!log.contains("no node took over leadership"), "{log}");
        until("the successor leads", || {
            mixed.leader_at(successor) == Some(successor)
        });
        mixed.spawn(&[leader, THIRD]);
        mixed.write_at(leader);
    }
    mixed.assert_whole("east");
    for (to, node) in [("west", 5), ("east", OLD)] {
        let switchover = ["centre", "switchover", "--to", to, "--confirm", to];
        let arguments = [&switchover[..], &["--reason", "a test"]].concat();
        mixed.cluster.expect(&arguments, DONE, &[]);
        mixed.write_at(node);
        mixed.assert_whole(to);
    }
}

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn releases_install_each_others_snapshots() {
    let mut mixed = Mixed::start();
    mixed.cluster.kill(&[4, 5]);
    // A node purges its log behind its first snapshot, so nodes 4 and 5 will need one.
    let load = "bench change --clients 64 --warm-up 1s --for 4s";
    let load: Vec<&str> = load.split(' ').collect();
    for round in 0.. {
        if [OLD, NEW].iter().all(|it| !mixed.snapshots(*it).is_empty()) {
            break;
        }
        let (_, text) = mixed.cluster.operator(&load);
        assert!(round < 100, "no snapshot is written: {text}");
    }
    for (leader, voter, late) in [(OLD, NEW, 5), (NEW, OLD, 4)] {
        mixed.elect(leader, voter);
        assert!(mixed.snapshots(late).is_empty());
        mixed.spawn(&[late]);
        let names = |node| -> Vec<_> {
            let files = mixed.snapshots(node).into_iter();
            files.map(|it| it.file_name().unwrap().to_owned()).collect()
        };
        // A snapshot that the node had built itself would be at another log entry.
        until("the node has the leader's snapshot", || {
            names(late).iter().any(|it| names(leader).contains(it))
        });
        mixed.spawn(&[THIRD]);
    }
    mixed.assert_whole("east");
}
