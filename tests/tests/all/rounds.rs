//! Injects random faults into six node processes under client load: kills, pauses, clock offsets
//! and link cuts. Each node runs in its own network namespace.
//!
//! The cluster must recover soon after each fault. Only the primary may serve (I12), no
//! acknowledged write may be lost (I11), and all nodes must have the same state (I4).
//! `scripts/netns rounds` runs this test.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test may fail loudly; who runs them wants to know what came of it"
)]

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use tests::cast::{CHAN, LAU, LEE, Person, TAM, WONG};
use tests::cluster::{EAST, WEST, until_said};
use tests::record::{Answer, Asked, Record};
use tests::{Cluster, Recorder};

use crate::partition::{healed, link, script};
use crate::power::{Chance, asked, folder};

/// The people who only log in. Each tries a different primary node first.
const PEOPLE: [&Person; 3] = [&CHAN, &WONG, &LEE];
/// The nodes of the primary, and those of the secondary.
const CENTRES: [[&str; 3]; 2] = [["1", "2", "3"], ["4", "5", "6"]];
/// The directions in which the link can drop packets.
const WAYS: [&str; 3] = ["both", "east-west", "west-east"];
/// Runs with fewer rounds than this use only short faults.
const LONG_FROM: u64 = 20;
/// The longest fault in a short run, in seconds.
const SHORT_S: u64 = 10;
/// The time limit for recovery after a fault ends, including process restarts.
const BACK_MAX: Duration = Duration::from_secs(60);
/// The pause between a client's calls, so that password hashing does not starve other clusters.
const PAUSE: Duration = Duration::from_secs(1);
/// The longest gap between a person's logins while the primary has a quorum. A paused node costs a
/// client its full eight-second timeout, and an election takes two seconds.
const GAP_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Killed,
    Paused,
    Cut,
    ClockOff,
}

/// A fault, the nodes that it affects, and its duration.
struct Fault {
    kind: Kind,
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
            Kind::Killed => write!(f, "killed {nodes}, started after {lasts_s} s"),
            Kind::Paused => write!(f, "paused {nodes} for {lasts_s} s"),
            Kind::Cut => write!(f, "cut the link, {how}, for {lasts_s} s"),
            Kind::ClockOff => write!(f, "clock {how} s off at {nodes} for {lasts_s} s"),
        }
    }
}

/// Picks the next kind of fault, using each kind once before repeating any. Clock offsets are used
/// only if `scripts/netns` found the library that fakes the time.
fn next(left: &mut Vec<Kind>, chance: &mut Chance) -> Kind {
    if left.is_empty() {
        left.extend([Kind::Killed, Kind::Paused, Kind::Cut]);
        let library = std::env::var_os("TIDEMARK_FAKETIME").unwrap_or_default();
        left.extend((!library.is_empty()).then_some(Kind::ClockOff));
    }
    let kind = chance.one_of(left.as_slice());
    left.retain(|other| *other != kind);
    kind
}

/// Picks one node, two nodes, a whole centre, or one node in each centre.
fn some_nodes(chance: &mut Chance) -> Vec<&'static str> {
    let [east, west] = CENTRES;
    let mut all = CENTRES.as_flattened().to_vec();
    match chance.below(4) {
        0 => vec![chance.one_of(&all)],
        1 => {
            while all.len() > 2 {
                let other = chance.one_of(&all);
                all.retain(|node| *node != other);
            }
            all
        }
        2 => chance.one_of(&CENTRES).to_vec(),
        _ => vec![chance.one_of(&east), chance.one_of(&west)],
    }
}

impl Fault {
    /// Generates a random fault of this kind, for a run of `rounds` rounds.
    fn drawn(kind: Kind, rounds: u64, chance: &mut Chance) -> Self {
        let (least, most) = match kind {
            Kind::Killed => (1, 10),
            Kind::Paused => (5, 60),
            Kind::Cut | Kind::ClockOff => (5, 20),
        };
        let most = if rounds < LONG_FROM { SHORT_S } else { most };
        let nodes = match kind {
            Kind::Cut => Vec::new(),
            Kind::Killed | Kind::Paused | Kind::ClockOff => some_nodes(chance),
        };
        let how = match kind {
            Kind::Killed | Kind::Paused => String::new(),
            Kind::Cut => chance.one_of(&WAYS).to_owned(),
            Kind::ClockOff => format!("{}{}", chance.one_of(&["+", "-"]), 1 + chance.below(60)),
        };
        Self {
            kind,
            nodes,
            how,
            lasts_s: least + chance.below(most - least + 1),
        }
    }

    fn begins(&self) {
        match self.kind {
            Kind::Killed => {
                // Pause them all first, so that none runs between the individual kills.
                self.tell(&["pause"]);
                for node in &self.nodes {
                    script("cluster", &["kill", node]);
                }
            }
            Kind::Paused => self.tell(&["pause"]),
            Kind::Cut => link(&["cut", &self.how]),
            Kind::ClockOff => self.tell(&["clock", &self.how]),
        }
    }

    fn ends(&self) {
        match self.kind {
            Kind::Killed => script("cluster", &["start"]),
            Kind::Paused => self.tell(&["resume"]),
            Kind::Cut => link(&["heal"]),
            Kind::ClockOff => self.tell(&["clock", "+0"]),
        }
    }

    /// Runs a `scripts/cluster` command on the fault's nodes.
    fn tell(&self, words: &[&str]) {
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
            Kind::Killed => "killed",
            Kind::Paused => "paused",
            Kind::Cut => "link cut",
            Kind::ClockOff => "clock off",
        };
        let served = if self.leaves_majority() {
            "a majority of the primary well"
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
    let cluster = Box::pin(Cluster::elsewhere(&folder)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    healed(&cluster, "it begins well").await;
    cluster
}

/// Waits until each person has completed a new login.
async fn each_logs_in(people: &Recorder, what: &str) {
    for person in PEOPLE {
        let own = |one: &Answer| one.asked == Asked::Login(person.id);
        people.acknowledged(what, 1, own).await;
    }
}

/// The result of one round.
struct Round {
    /// The responses to the logins.
    record: Record,
    /// The longest time that any person went without a login.
    gap: Duration,
    /// The time from the end of the fault until the cluster was healthy.
    back: Duration,
}

/// Injects the fault while people log in, and waits for recovery.
async fn tried(cluster: &Cluster, fault: &Fault) -> Round {
    let mut people = Recorder::start(cluster).await.pausing(PAUSE);
    for (first, person) in PEOPLE.into_iter().enumerate() {
        let mut doors = cluster.front_at(EAST);
        doors.rotate_left(first);
        people.logs_in(person, doors);
    }
    // The secondary must reject all of these logins.
    people.logs_in(&TAM, cluster.front_at(WEST));
    each_logs_in(&people, "people log in").await;

    let began = Instant::now();
    fault.begins();
    // Let the fault last for its chosen duration.
    tokio::time::sleep(Duration::from_secs(fault.lasts_s)).await;
    let ended = Instant::now();
    fault.ends();
    each_logs_in(&people, "the primary serves everybody again").await;
    healed(cluster, "all nodes are well again").await;
    let (back, until) = (ended.elapsed(), Instant::now());

    let record = people.end().await;
    let gaps = PEOPLE.into_iter().map(|person| {
        let own = record.0.iter();
        let own = own.filter(|one| one.asked == Asked::Login(person.id));
        Record(own.cloned().collect()).longest_gap(began, until)
    });
    let gap = gaps.max().unwrap();
    Round { record, gap, back }
}

/// Asserts that no acknowledged write is lost, only the primary served, and all states match.
async fn is_whole(cluster: &Cluster, record: &Record) {
    assert_eq!(record.turns(EAST), 0, "I12");
    for centre in [EAST, WEST] {
        let firms = cluster.firms_at(&cluster.operators_at(centre)).await;
        let lost = record.lost_firms(&firms, |_| true);
        assert!(lost.is_empty(), "I11: {centre}: {lost:?}");
    }
    cluster.agreed_digests().await;
    // Check logins and password changes too. Retry: the last records may not be written yet.
    until_said("I11: the audit trail has it", async || {
        let missing = record.unlisted(&cluster.trail().await, |_| true);
        let is_there = missing.is_empty().then_some(());
        is_there.ok_or_else(|| format!("{missing:?}"))
    })
    .await;
}

/// Prints the worst login gaps, including those of this run's earlier clusters. Each input line has
/// a gap in milliseconds and a row label.
fn tell_gaps(lines: &str) {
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
    let (rounds, mut chance) = asked();
    let cluster = started().await;
    let mut changes = Recorder::start(&cluster).await.pausing(PAUSE);
    changes.changes_password(&LAU, cluster.front_at(EAST));
    changes.enters_firms('K', cluster.operators(1).to_vec());
    let (mut left, mut logins, mut gaps) = (Vec::new(), Vec::new(), String::new());
    for number in 1..=rounds {
        let kind = next(&mut left, &mut chance);
        let fault = Fault::drawn(kind, rounds, &mut chance);
        let round = tried(&cluster, &fault).await;
        let (gap, back) = (round.gap.as_millis(), round.back.as_millis());
        println!("{number}: {fault}: {gap} ms without a login, all well after {back} ms");
        gaps += &format!("{gap} {}\n", fault.row());
        assert!(round.back <= BACK_MAX, "{fault}: {back} ms");
        let is_served = round.gap <= GAP_MAX || !fault.leaves_majority();
        assert!(is_served, "{fault}: nobody could log in for {gap} ms");
        logins.extend(round.record.0);
        let so_far = Record([logins.clone(), changes.so_far().0].concat());
        is_whole(&cluster, &so_far).await;
    }
    let record = Record([logins, changes.end().await.0].concat());
    is_whole(&cluster, &record).await;
    let doors = cluster.front_at(EAST);
    record.passwords_hold(&cluster, &doors, |_| true).await;
    let (asked, kept) = (record.0.len(), record.acknowledged().count());
    println!("{asked} answers, of which {kept} acknowledged");
    tell_gaps(&gaps);
}
