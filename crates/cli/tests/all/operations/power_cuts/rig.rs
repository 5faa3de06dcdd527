//! Runs node processes on ext4 file systems whose power can be cut.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::JoinHandle;

use tempfile::TempDir;
use tests::Recorder;
use tests::cluster::EAST;
use tests::record::{ClientAttempt, ClientHistory};

use super::switch::{self, CutTarget};
use crate::cluster::{Cluster, RunningCommand, TIDEMARK, code_and_text, repository};
use crate::grpc_clients::GrpcClients;

/// The build under test.
pub(super) fn binary() -> PathBuf {
    std::env::var_os("TIDEMARK_BIN").map_or_else(|| TIDEMARK.into(), PathBuf::from)
}

/// The round numbers of this run. Each number selects the file operation at which to cut.
pub(super) fn rounds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).unwrap().parse::<u64>().unwrap();
    let first = number("TIDEMARK_SEED");
    first..first + number("TIDEMARK_ROUNDS")
}

fn run(command: &mut Command) {
    let (code, output) = code_and_text(&command.output().unwrap());
    assert_eq!(code, 0, "{command:?}: {output}");
}

struct Disks {
    mounted: Vec<PathBuf>,
    folder: TempDir,
}

impl Disks {
    fn command(action: &str, disk: &Path) -> Command {
        let mut command = Command::new(repository("scripts/power"));
        command.args(["disk", action]).arg(disk);
        command
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for disk in &self.mounted {
            drop(Self::command("remove", disk).status());
        }
    }
}

/// A cluster with one node per centre, so that no peer can hide a node's data loss.
pub(super) struct PowerCutRig {
    // Declared first: the processes must end before their disks are unmounted.
    pub(super) cluster: Cluster,
    nodes: &'static [u64],
    disks: Disks,
}

impl PowerCutRig {
    /// Starts one centre or two, with the test accounts and an open session.
    pub(super) fn start(binary: &Path, nodes: &'static [u64]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (mut timetable, mut flags) = (repository("deploy/demo/timetable.toml"), vec![]);
        if nodes.len() == 1 {
            timetable = folder.path().join("timetable.toml");
            fs::write(
                &timetable,
                crate::operations::sizes::SINGLE_CENTRE_TIMETABLE,
            )
            .unwrap();
            flags.push("--single-centre");
        }
        flags.extend(["--nodes", "1"]);
        let mounted = nodes
            .iter()
            .map(|node| folder.path().join(node.to_string()));
        let mut rig = Self {
            cluster: Cluster::initialise_with_binary(binary, &timetable, &flags),
            nodes,
            disks: Disks {
                mounted: mounted.collect(),
                folder,
            },
        };
        rig.disks("make");
        for (node, disk) in nodes.iter().zip(&rig.disks.mounted) {
            std::os::unix::fs::symlink(disk, rig.data(*node)).unwrap();
        }
        rig.power_on();
        drop(GrpcClients::connect(&rig.cluster));
        rig
    }

    pub(super) fn data(&self, node: u64) -> PathBuf {
        self.cluster.path(&format!("nodes/{node}/data"))
    }

    /// Runs `scripts/power disk ACTION` on every disk.
    pub(super) fn disks(&self, action: &str) {
        for disk in &self.disks.mounted {
            run(&mut Disks::command(action, disk));
        }
    }

    pub(super) fn spawn(&mut self) {
        self.cluster.spawn(self.nodes);
    }

    pub(super) fn kill(&mut self) {
        self.cluster.kill(self.nodes);
    }

    /// Starts the nodes, and waits until they are healthy.
    pub(super) fn power_on(&mut self) {
        self.spawn();
        assert!(self.cluster.ready());
    }

    /// Kills the nodes and saves their folders, so that every round can start from there.
    pub(super) fn save(&mut self) {
        self.kill();
        let saved = self.disks.folder.path().join("saved");
        fs::create_dir(&saved).unwrap();
        run(Command::new("cp")
            .arg("-a")
            .args(&self.disks.mounted)
            .arg(saved));
    }

    /// Copies the saved folders back to the disks. The nodes must be stopped.
    pub(super) fn restore(&self) {
        for (node, disk) in self.nodes.iter().zip(&self.disks.mounted) {
            let saved = self.disks.folder.path().join(format!("saved/{node}/."));
            run(Command::new("find")
                .arg(disk)
                .args(["-mindepth", "1", "-delete"]));
            run(Command::new("cp").arg("-a").arg(saved).arg(disk));
            run(Command::new("sync").arg("-f").arg(disk));
        }
    }

    /// Arms a power cut of all nodes, triggered when the last node reaches this round's operation.
    pub(super) fn arm(&self, target: CutTarget, round: u64) -> JoinHandle<String> {
        let disks = &self.disks.mounted;
        switch::arm(disks.last().unwrap(), disks, target, round)
    }

    /// Waits for the cut, kills the processes, and remounts the disks.
    pub(super) fn reboot(&mut self, phase: &str, round: u64, cut: JoinHandle<String>) {
        let moment = cut.join().unwrap();
        println!("{phase}, round {round}: cut {moment}");
        self.kill();
        self.disks("boot");
    }

    /// Connects new gRPC clients to the running nodes.
    pub(super) fn connect(&self) -> GrpcClients {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let folder = self.cluster.path("");
        let cluster = runtime.block_on(Box::pin(tests::Cluster::attach(&folder)));
        GrpcClients { runtime, cluster }
    }

    /// Approves an import of `count` accounts as the first operator, and starts it as the second.
    pub(super) fn begin_import(&self, count: u32) -> RunningCommand {
        let demo = fs::read_to_string(repository("deploy/demo/accounts.csv")).unwrap();
        let verifier = demo.split('"').nth(1).unwrap();
        let mut accounts = "participant,id,class,name,email,card,card_password_phc\n".to_owned();
        let mut firms = "participant,name\n".to_owned();
        for n in 0..count {
            let firm = format!("F{:05}", n / 1000);
            if n % 1000 == 0 {
                firms += &format!("{firm},A firm\n");
            }
            accounts +=
                &format!("{firm},{firm}U{n},user,P {n},p{n}@example.com,L{n:09},\"{verifier}\"\n");
        }
        let files = [("accounts.csv", accounts), ("firms.csv", firms)].map(|(name, text)| {
            let path = self.cluster.parent().join(name);
            fs::write(&path, text).unwrap();
            path.to_str().unwrap().to_owned()
        });
        let import = ["account", "import", &files[0], "--participants", &files[1]];
        self.cluster.expect(&import, 0, &["1 of 2"]);
        self.cluster
            .begin(&[&import[..], &["--as", "bob"]].concat())
    }

    /// Asserts that every acknowledged write is present, and that the audit trail verifies.
    pub(super) fn assert_nothing_lost(&self, records: &[&ClientHistory]) {
        let responses = records.iter().flat_map(|record| record.0.clone());
        let record = ClientHistory(responses.collect());
        assert!(record.acknowledged().next().is_some());
        self.connect().assert_writes_kept(EAST, &record, |_| true);
        self.cluster.expect(&["audit", "verify"], 0, &[]);
    }
}

/// Starts clients that create participants, each with this pause between two requests.
pub(super) fn writers(grpc: &GrpcClients, pause_ms: u64) -> Recorder {
    grpc.runtime.block_on(async {
        let pause = std::time::Duration::from_millis(pause_ms);
        let mut clients = Recorder::start(&grpc.cluster).await.pausing(pause);
        for letter in 'P'..='W' {
            clients.creates_firms(letter, grpc.cluster.operators(1).to_vec());
        }
        clients
            .acknowledged("writes", 8, ClientAttempt::is_firm)
            .await;
        clients
    })
}
