//! Injects random faults into six node processes under client load: kills, pauses, clock offsets
//! and link cuts. Each node runs in its own network namespace.
//!
//! The cluster must recover soon after each fault. Only the primary may serve (I12), no
//! acknowledged write may be lost (I11), and all nodes must have the same state (I4).
//! `scripts/netns rounds` runs this test.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test may fail loudly, and prints its results"
)]

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use tests::cast::{CHAN, LAU, LEE, Person, TAM, WONG};
use tests::cluster::{EAST, WEST, until_ok};
use tests::record::{ClientAttempt, ClientHistory, ClientOperation};
use tests::{Cluster, Recorder};

use crate::faults::partition::{link, script, wait_until_healthy};
use crate::faults::power::{SeededRng, folder, rounds_and_rng};

/// The people who only log in. Each tries a different primary node first.
const PEOPLE: [&Person; 3] = [&CHAN, &WONG, &LEE];
/// The nodes of the primary, and those of the secondary.
const CENTRES: [[&str; 3]; 2] = [["1", "2", "3"], ["4", "5", "6"]];
/// The directions in which the link can drop packets.
const CUT_DIRECTIONS: [&str; 3] = ["both", "east-west", "west-east"];
/// Runs with fewer rounds than this use only short faults.
const LONG_FROM: u64 = 20;
/// The longest fault in a short run, in seconds.
const SHORT_S: u64 = 10;
/// The time limit for recovery after a fault ends, including process restarts.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
/// The pause between a client's calls, so that password hashing does not starve other clusters.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest gap between a person's logins while the primary has a quorum. A paused node costs a
/// client its full eight-second timeout, and an election takes two seconds.
const GAP_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultKind {
    Killed,
    Paused,
    Cut,
    ClockOff,
}

/// A fault, the nodes that it affects, and its duration.
struct Fault {
    kind: FaultKind,
    /// Empty for a link cut.
    nodes: Vec<&'static str>,
    /// The direction of a link cut, or the clock offset in seconds.
    how: String,
    lasts_s: u64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (nodes, how, lasts_s) = (self.nodes.join(", "), &self.how, self.lasts_s);
        match self.kind {
            FaultKind::Killed => write!(f, "killed {nodes}, started after {lasts_s} s"),
            FaultKind::Paused => write!(f, "paused {nodes} for {lasts_s} s"),
            FaultKind::Cut => write!(f, "cut the link, {how}, for {lasts_s} s"),
            FaultKind::ClockOff => write!(f, "clock {how} s off at {nodes} for {lasts_s} s"),
        }
    }
}

/// Picks the next kind of fault, using each kind once before repeating any. Clock offsets are used
/// only if `scripts/netns` found the library that fakes the time.
fn next(left: &mut Vec<FaultKind>, rng: &mut SeededRng) -> FaultKind {
    if left.is_empty() {
        left.extend([FaultKind::Killed, FaultKind::Paused, FaultKind::Cut]);
        let library = std::env::var_os("TIDEMARK_FAKETIME").unwrap_or_default();
        left.extend((!library.is_empty()).then_some(FaultKind::ClockOff));
    }
    let kind = rng.one_of(left.as_slice());
    left.retain(|other| *other != kind);
    kind
}

/// Picks one node, two nodes, a whole centre, or one node in each centre.
fn some_nodes(rng: &mut SeededRng) -> Vec<&'static str> {
    let [east, west] = CENTRES;
    let mut all = CENTRES.as_flattened().to_vec();
    match rng.below(4) {
        0 => vec![rng.one_of(&all)],
        1 => {
            while all.len() > 2 {
                let other = rng.one_of(&all);
                all.retain(|node| *node != other);
            }
            all
        }
        2 => rng.one_of(&CENTRES).to_vec(),
        _ => vec![rng.one_of(&east), rng.one_of(&west)],
    }
}

impl Fault {
    /// Generates a random fault of this kind, for a run of `rounds` rounds.
    fn random(kind: FaultKind, rounds: u64, rng: &mut SeededRng) -> Self {
        let (least, most) = match kind {
            FaultKind::Killed => (1, 10),
            FaultKind::Paused => (5, 60),
            FaultKind::Cut | FaultKind::ClockOff => (5, 20),
        };
        let most = if rounds < LONG_FROM { SHORT_S } else { most };
        let nodes = match kind {
            FaultKind::Cut => Vec::new(),
            FaultKind::Killed | FaultKind::Paused | FaultKind::ClockOff => some_nodes(rng),
        };
        let how = match kind {
            FaultKind::Killed | FaultKind::Paused => String::new(),
            FaultKind::Cut => rng.one_of(&CUT_DIRECTIONS).to_owned(),
            FaultKind::ClockOff => format!("{}{}", rng.one_of(&["+", "-"]), 1 + rng.below(60)),
        };
        Self {
            kind,
            nodes,
            how,
            lasts_s: least + rng.below(most - least + 1),
        }
    }

    fn inject(&self) {
        match self.kind {
            FaultKind::Killed => {
                // Pause them all first, so that none runs between the individual kills.
                self.control(&["pause"]);
                for node in &self.nodes {
                    script("cluster", &["kill", node]);
                }
            }
            FaultKind::Paused => self.control(&["pause"]),
            FaultKind::Cut => link(&["cut", &self.how]),
            FaultKind::ClockOff => self.control(&["clock", &self.how]),
        }
    }

    fn heal(&self) {
        match self.kind {
            FaultKind::Killed => script("cluster", &["start"]),
            FaultKind::Paused => self.control(&["resume"]),
            FaultKind::Cut => link(&["heal"]),
            FaultKind::ClockOff => self.control(&["clock", "+0"]),
        }
    }

    /// Runs a `scripts/cluster` command on the fault's nodes.
    fn control(&self, words: &[&str]) {
        script("cluster", &[words, self.nodes.as_slice()].concat());
    }

    /// Whether the primary keeps its quorum, so that logins must continue.
    fn leaves_majority(&self) -> bool {
        let [primary, _] = CENTRES;
        let hit = self.nodes.iter().filter(|node| primary.contains(node));
        hit.count() < 2
    }

    /// The fault's row label in the table of login gaps.
    fn row(&self) -> String {
        let kind = match self.kind {
            FaultKind::Killed => "killed",
            FaultKind::Paused => "paused",
            FaultKind::Cut => "link cut",
            FaultKind::ClockOff => "clock off",
        };
        let served = if self.leaves_majority() {
            "primary has a quorum"
        } else {
            "no majority"
        };
        format!("{kind}, {served}")
    }
}

/// Starts a new cluster, after removing any left by an earlier run.
async fn started() -> Cluster {
    let folder = folder();
    link(&["heal"]);
    if folder.join("profile.toml").exists() {
        script("cluster", &["stop"]);
        std::fs::remove_dir_all(&folder).unwrap();
    }
    script("cluster", &["start"]);
    let cluster = Box::pin(Cluster::external(&folder)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_healthy(&cluster, "the new cluster is healthy").await;
    cluster
}

/// Waits until each person has completed a new login.
async fn wait_for_each_login(people: &Recorder, what: &str) {
    for person in PEOPLE {
        let own = |one: &ClientAttempt| one.operation == ClientOperation::Login(person.id);
        people.acknowledged(what, 1, own).await;
    }
}

/// The result of one round.
struct Round {
    /// The responses to the logins.
    record: ClientHistory,
    /// The longest time that any person went without a login.
    gap: Duration,
    /// The time from the end of the fault until the cluster was healthy.
    recovery: Duration,
}

/// Injects the fault while people log in, and waits for recovery.
async fn run_round(cluster: &Cluster, fault: &Fault) -> Round {
    let mut people = Recorder::start(cluster).await.pausing(PAUSE);
    for (first, person) in PEOPLE.into_iter().enumerate() {
        let mut endpoints = cluster.front_at(EAST);
        endpoints.rotate_left(first);
        people.logs_in(person, endpoints);
    }
    // The secondary must reject all of these logins.
    people.logs_in(&TAM, cluster.front_at(WEST));
    wait_for_each_login(&people, "people log in").await;

    let began = Instant::now();
    fault.inject();
    // Let the fault last for its chosen duration.
    tokio::time::sleep(Duration::from_secs(fault.lasts_s)).await;
    let ended = Instant::now();
    fault.heal();
    wait_for_each_login(&people, "the primary serves everybody again").await;
    wait_until_healthy(cluster, "all nodes are healthy again").await;
    let (recovery, until) = (ended.elapsed(), Instant::now());

    let record = people.end().await;
    let gaps = PEOPLE.into_iter().map(|person| {
        let own = record.0.iter();
        let own = own.filter(|one| one.operation == ClientOperation::Login(person.id));
        ClientHistory(own.cloned().collect()).longest_gap(began, until)
    });
    let gap = gaps.max().unwrap();
    Round {
        record,
        gap,
        recovery,
    }
}

/// Asserts that no acknowledged write is lost, only the primary served, and all states match.
async fn assert_consistent(cluster: &Cluster, record: &ClientHistory) {
    assert_eq!(record.centre_changes(EAST), 0, "I12");
    for centre in [EAST, WEST] {
        let firms = cluster.firms_at(&cluster.operators_at(centre)).await;
        let lost = record.lost_firms(&firms, |_| true);
        assert!(lost.is_empty(), "I11: {centre}: {lost:?}");
    }
    cluster.agreed_digests().await;
    // Check logins and password changes too. Retry: the last records may not be written yet.
    until_ok(
        "I11: the audit trail has every acknowledged write",
        async || {
            let missing = record.unlisted(&cluster.trail().await, |_| true);
            let is_there = missing.is_empty().then_some(());
            is_there.ok_or_else(|| format!("{missing:?}"))
        },
    )
    .await;
}

/// Prints the worst login gaps, including those of this run's earlier clusters. Each input line has
/// a gap in milliseconds and a row label.
fn print_gaps(lines: &str) {
    let path = folder().with_file_name("gaps");
    let all = std::fs::read_to_string(&path).unwrap_or_default() + lines;
    std::fs::write(&path, &all).unwrap();
    let mut rows: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for line in all.lines() {
        let (ms, row) = line.split_once(' ').unwrap();
        let (rounds, worst) = rows.entry(row).or_default();
        *rounds += 1;
        *worst = ms.parse::<u64>().unwrap().max(*worst);
    }
    println!("| Nodes | Rounds | Longest time of a person without a login |");
    println!("|---|---|---|");
    for (row, (rounds, worst)) in rows {
        println!("| {row} | {rounds} | {worst} ms |");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces: scripts/netns rounds"]
async fn cluster_recovers_quickly_from_random_faults_i4_i11_i12() {
    let (rounds, mut rng) = rounds_and_rng();
    let cluster = started().await;
    let mut changes = Recorder::start(&cluster).await.pausing(PAUSE);
    changes.changes_password(&LAU, cluster.front_at(EAST));
    changes.creates_firms('K', cluster.operators(1).to_vec());
    let (mut left, mut logins, mut gaps) = (Vec::new(), Vec::new(), String::new());
    for number in 1..=rounds {
        let kind = next(&mut left, &mut rng);
        let fault = Fault::random(kind, rounds, &mut rng);
        let round = run_round(&cluster, &fault).await;
        let (gap, recovery) = (round.gap.as_millis(), round.recovery.as_millis());
        println!("{number}: {fault}: {gap} ms without a login, healthy after {recovery} ms");
        gaps += &format!("{gap} {}\n", fault.row());
        assert!(round.recovery <= RECOVERY_MAX, "{fault}: {recovery} ms");
        let is_served = round.gap <= GAP_MAX || !fault.leaves_majority();
        assert!(is_served, "{fault}: nobody could log in for {gap} ms");
        logins.extend(round.record.0);
        let so_far = ClientHistory([logins.clone(), changes.so_far().0].concat());
        assert_consistent(&cluster, &so_far).await;
    }
    let record = ClientHistory([logins, changes.end().await.0].concat());
    assert_consistent(&cluster, &record).await;
    let endpoints = cluster.front_at(EAST);
    record
        .assert_passwords_survive(&cluster, &endpoints, |_| true)
        .await;
    let (total, kept) = (record.0.len(), record.acknowledged().count());
    println!("{total} responses, of which {kept} acknowledged");
    print_gaps(&gaps);
}
