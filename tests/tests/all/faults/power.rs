//! Injects disk faults under client load: power cuts, full disks, I/O errors and corruption.
//!
//! Acknowledged writes must survive (I11). All nodes must have the same state and audit trail (I4),
//! or a node must refuse to run and report why. These tests need loop devices, so `scripts/power
//! test` runs them.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test may fail loudly, and prints its results"
)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use client::Endpoint;
use tests::cast::{CHAN, LAU, TAM, WONG};
use tests::cluster::until;
use tests::record::{ClientAttempt, ClientHistory};
use tests::{Cluster, Recorder};

/// The node whose files are corrupted.
const CORRUPTED_NODE: &str = "3";

/// A seeded random number generator (splitmix64).
pub(crate) struct SeededRng(u64);

impl SeededRng {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }

    /// Picks a random element.
    pub(crate) fn one_of<T: Copy>(&mut self, these: &[T]) -> T {
        let at = self.below(u64::try_from(these.len()).unwrap());
        *these.get(usize::try_from(at).unwrap()).unwrap()
    }

    /// Picks a random set of nodes. All three, the hardest case, is the most likely result.
    fn nodes(&mut self) -> Vec<&'static str> {
        let mut nodes = vec!["1", "2", "3"];
        for _ in 0..self.below(5).saturating_sub(2) {
            let left = u64::try_from(nodes.len()).unwrap();
            nodes.remove(usize::try_from(self.below(left)).unwrap());
        }
        nodes
    }
}

fn number(name: &str) -> u64 {
    std::env::var(name).unwrap().parse().unwrap()
}

/// The number of rounds and the seeded generator, from the environment.
pub(crate) fn rounds_and_rng() -> (u64, SeededRng) {
    (
        number("TIDEMARK_ROUNDS"),
        SeededRng(number("TIDEMARK_SEED")),
    )
}

/// Runs `scripts/power`, which controls the disks.
fn try_power(words: &[&str]) -> Output {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/power");
    Command::new(script).args(words).output().unwrap()
}

fn power(words: &[&str]) -> String {
    let output = try_power(words);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {text}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn folder() -> PathBuf {
    std::env::var_os("TIDEMARK_CLUSTER").unwrap().into()
}

async fn started() -> Cluster {
    power(&["stop"]);
    power(&["start"]);
    let cluster = Box::pin(Cluster::external(&folder())).await;
    cluster.serves_at("2023-06-12 08:02").await;
    cluster
}

/// Starts clients that log in, change passwords and create participants.
async fn start_clients(cluster: &Cluster) -> Recorder {
    let mut clients = Recorder::start(cluster).await;
    for person in [&CHAN, &WONG] {
        clients.logs_in(person, cluster.front());
    }
    for person in [&LAU, &TAM] {
        clients.changes_password(person, cluster.front());
    }
    for letter in ['P', 'Q'] {
        clients.creates_firms(letter, cluster.operators(1).to_vec());
    }
    clients
}

/// Verifies every node's audit trail. Returns the command's output on failure.
fn verify_trails() -> Result<(), String> {
    let binary = std::env::var_os("TIDEMARK_BIN").unwrap();
    let mut verify = Command::new(binary);
    verify.args(["audit", "verify", "--all-nodes", "--profile"]);
    let output = verify.arg(folder().join("profile.toml")).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    output.status.success().then_some(()).ok_or(text)
}

/// Asserts that all nodes have the same state, every acknowledged write, and a valid audit trail.
async fn assert_consistent(cluster: &Cluster, record: &ClientHistory) {
    cluster.agreed_digests().await;
    let firms = cluster.firms_at(cluster.operators(1)).await;
    let lost = record.lost_firms(&firms, |_| true);
    assert!(lost.is_empty(), "I11: {lost:?}");
    verify_trails().unwrap();
}

/// Stops the clients. Asserts that each acknowledged write has its audit record, and that the
/// latest passwords work.
async fn finish(cluster: &Cluster, clients: Recorder) {
    let record = clients.end().await;
    assert_consistent(cluster, &record).await;
    let rows = cluster.trail().await;
    let missing = record.unlisted(&rows, |_| true);
    assert!(missing.is_empty(), "I11: {missing:?}");
    let front = cluster.front();
    record
        .assert_passwords_survive(cluster, &front, |_| true)
        .await;
    let (total, kept) = (record.0.len(), record.acknowledged().count());
    println!(
        "{total} responses, of which {kept} acknowledged; {} audit rows",
        rows.len()
    );
    power(&["stop"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs loop devices: scripts/power test"]
async fn acknowledged_writes_survive_a_power_cut_i11() {
    let (rounds, mut rng) = rounds_and_rng();
    let cluster = started().await;
    let clients = start_clients(&cluster).await;
    for round in 1..=rounds {
        clients
            .acknowledged("the clients' writes succeed", 3, ClientAttempt::is_firm)
            .await;
        // Cut the power at a random moment.
        tokio::time::sleep(Duration::from_millis(rng.below(1_500))).await;
        let nodes = rng.nodes();
        let cut_kind = if rng.below(2) == 0 { "cut" } else { "lose" };
        let kept = clients.so_far().acknowledged().count();
        power(&[&[cut_kind], nodes.as_slice()].concat());
        let began = Instant::now();
        power(&["back"]);
        let back = began.elapsed().as_millis();
        assert_consistent(&cluster, &clients.so_far()).await;
        println!("{round}: {cut_kind} {nodes:?} after {kept} acknowledged, back in {back} ms");
    }
    finish(&cluster, clients).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs loop devices: scripts/power test"]
async fn node_with_a_failed_disk_exits_and_no_acknowledged_write_is_lost_i11() {
    let (rounds, mut rng) = rounds_and_rng();
    let cluster = started().await;
    let clients = start_clients(&cluster).await;
    let faults = ["full", "fail", "readonly"].into_iter().cycle();
    for (round, fault) in (1..=rounds.div_ceil(4).max(3)).zip(faults) {
        clients
            .acknowledged("the clients' writes succeed", 3, ClientAttempt::is_firm)
            .await;
        tokio::time::sleep(Duration::from_millis(rng.below(500))).await;
        let nodes = rng.nodes();
        let began = Instant::now();
        power(&[&[fault], nodes.as_slice()].concat());
        // Wait for at most two nodes: without a quorum, the third has nothing to write.
        until(
            "the affected nodes exit, or at least two of them",
            async || {
                let runs = |node: &&&str| try_power(&["runs", node]).status.success();
                let ended = nodes.len() - nodes.iter().filter(runs).count();
                (ended >= nodes.len().min(2)).then_some(())
            },
        )
        .await;
        let took = began.elapsed().as_millis();
        if nodes.len() == 1 {
            let going_on = clients.acknowledged(
                "the other two nodes keep serving",
                3,
                ClientAttempt::is_firm,
            );
            going_on.await;
        }
        for node in &nodes {
            power(&["kill", node]);
        }
        power(&["back"]);
        assert_consistent(&cluster, &clients.so_far()).await;
        println!("{round}: {fault} {nodes:?}, ended within {took} ms");
    }
    finish(&cluster, clients).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs loop devices: scripts/power test"]
async fn node_with_a_corrupt_byte_on_disk_reports_it_or_has_the_same_state_as_its_peers_i4() {
    let (rounds, mut rng) = rounds_and_rng();
    let cluster = started().await;
    let clients = start_clients(&cluster).await;
    clients
        .acknowledged("enough data is written", 100, |_| true)
        .await;
    assert_consistent(&cluster, &clients.end().await).await;
    let others = cluster.operators(1).iter();
    let others: Vec<Endpoint> = others
        .filter(|endpoint| endpoint.node != 3)
        .cloned()
        .collect();
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    let mut is_restored = true;
    power(&["kill", CORRUPTED_NODE]);
    for round in 1..=rounds {
        let seed = rng.below(1 << 32).to_string();
        let damage = power(&["rot", CORRUPTED_NODE, &seed]);
        let damage = damage.trim();
        // Write more, so that the damaged node has to catch up.
        let mut clients = Recorder::start(&cluster).await;
        clients.creates_firms('R', others.clone());
        clients
            .acknowledged("the other nodes keep serving", 3, ClientAttempt::is_firm)
            .await;
        clients.end().await;
        let outcome = if try_power(&["back"]).status.success() {
            cluster.agreed_digests().await;
            // Checkpoint signatures are read only on demand, so verify the trails too.
            let error = verify_trails().err();
            let names_the_folder = |text: &String| text.contains("nodes/3/data");
            assert!(
                error.as_ref().is_none_or(names_the_folder),
                "{damage}: {error:?}"
            );
            // Restoring node 3's files rolls back writes that it acknowledged. Restart the other
            // nodes without their record of them, or they would refuse it as an older copy.
            for node in ["1", "2"] {
                power(&["kill", node]);
                let record = folder().join(format!("nodes/{node}/data/peer-progress"));
                let _maybe_absent = std::fs::remove_file(record);
            }
            power(&["mend", CORRUPTED_NODE]);
            power(&["back"]);
            cluster.agreed_digests().await;
            "the node has the same state as the others"
        } else {
            assert!(
                !try_power(&["runs", CORRUPTED_NODE]).status.success(),
                "{damage}"
            );
            let log = std::fs::read_to_string(folder().join("run/3.log")).unwrap();
            let text = log.lines().rfind(|line| line.starts_with("tidemark: "));
            let text = text.unwrap_or_default().to_owned();
            println!("  {text}");
            // The error must name the damaged location.
            assert!(text.contains("nodes/3/data"), "{damage}: {text}");
            "the node reports the damaged location"
        };
        println!("{round}: {damage}: {outcome}");
        is_restored = outcome == "the node has the same state as the others";
        *outcomes.entry(outcome).or_default() += 1;
        power(&["kill", CORRUPTED_NODE]);
    }
    println!("{outcomes:?}");
    if !is_restored {
        power(&["mend", CORRUPTED_NODE]);
    }
    power(&["back"]);
    assert_consistent(&cluster, &ClientHistory(Vec::new())).await;
    power(&["stop"]);
}
