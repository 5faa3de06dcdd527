//! Tests the background verification and indexing of closed audit segments after start-up.

use std::fs;
use std::path::{Path, PathBuf};

use consensus::storage::audit::Trail;
use domain::AccountId;
use domain::audit::Row;

use crate::cluster::{Cluster, repository, until};

const CAUGHT_UP: &str = "finished verifying and indexing";
const LIST_READS: [&str; 6] = ["audit", "list", "--line", "reads", "--output", "json"];

/// Returns a stopped single-node cluster. Each test then damages one of its trails.
fn stopped_node() -> Cluster {
    let timetable = repository("deploy/local/day.toml");
    let initialise = || Cluster::initialise_with(&timetable, &["--single-centre", "--nodes", "1"]);
    let mut cluster = Cluster::start_nodes(&[1], initialise);
    cluster.expect(&["participant", "create", "C00081", "A firm"], 0, &[]);
    cluster.expect(&["audit", "list"], 0, &["ParticipantSet"]);
    // This must be logged even without closed segments: the runbook waits for it on restart.
    until(CAUGHT_UP, || cluster.log(1).contains(CAUGHT_UP));
    cluster.kill(&[1]);
    cluster.folder.expect_damaged_audit();
    cluster
}

fn open_trail(cluster: &Cluster, folder: &str, name: &str) -> (Trail, PathBuf) {
    let folder = cluster.path(&format!("nodes/1/data/audit/{folder}"));
    let trail = Trail::open_in(folder.clone(), name.to_owned()).unwrap();
    (trail, folder.join("00000000000000000000.audit"))
}

/// Fills two read-log segments. Returns the first's path and `U1`'s record sequence numbers.
fn grow_read_log(cluster: &Cluster) -> (PathBuf, Vec<u64>) {
    let (trail, oldest) = open_trail(cluster, "reads", "reads.1");
    let template = trail.rows(0..1, 1).unwrap().remove(0);
    let mut wanted = Vec::new();
    for number in 0..600 {
        let head = trail.head();
        let row = Row {
            sequence: head.sequence,
            previous: head.hash,
            account: AccountId::parse(&format!("U{}", number % 200)).ok(),
            detail: Some("x".repeat(16_000)),
            ..template.clone()
        };
        trail.append(&[row]).unwrap();
        wanted.extend((number % 200 == 1).then_some(head.sequence));
    }
    (oldest, wanted)
}

fn flip_last_bit(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(path, bytes).unwrap();
}

fn start_and_catch_up(cluster: &mut Cluster, meanwhile: impl Fn(&Cluster)) {
    let before = cluster.log(1).matches(CAUGHT_UP).count();
    cluster.spawn(&[1]);
    assert!(cluster.ready());
    meanwhile(cluster);
    until(CAUGHT_UP, || {
        cluster.log(1).matches(CAUGHT_UP).count() > before
    });
}

#[test]
fn list_is_complete_with_a_missing_damaged_or_intact_index() {
    let mut cluster = stopped_node();
    let (oldest, wanted) = grow_read_log(&cluster);
    let assert_listed = |cluster: &Cluster| {
        let list = [&LIST_READS[..], &["--account", "U1"]].concat();
        let listed: serde_json::Value =
            serde_json::from_str(&cluster.expect(&list, 0, &[])).unwrap();
        let events = listed["events"].as_array().unwrap().iter();
        // Keep only the generated records: `audit list` also records its own reads.
        let generated =
            events.filter(|event| event["record"]["detail"].to_string().contains("xxx"));
        let found: Vec<u64> = generated
            .filter_map(|event| event["sequence"].as_u64())
            .collect();
        assert_eq!(found, wanted);
    };
    start_and_catch_up(&mut cluster, assert_listed);
    cluster.kill(&[1]);
    let index = cluster.path("nodes/1/data/audit-index");
    assert!(index.join("db").exists());
    fs::write(index.join("snap.7FFFFFFFFFFFFFFF"), "damaged").unwrap();
    start_and_catch_up(&mut cluster, assert_listed);
    assert!(cluster.log(1).contains("the audit index is unusable"));

    // Damage another account's record. Only a search that uses the index can skip it.
    flip_last_bit(&oldest);
    assert_listed(&cluster);
    let (code, text) = cluster.operator(&LIST_READS);
    assert!(code != 0 && text.contains("is damaged"), "{text}");
}

fn assert_stops_for_damage(mut cluster: Cluster, segment: &Path) {
    flip_last_bit(segment);
    let name = format!("{} is damaged", segment.file_name().unwrap().display());
    // The first start detects the damage in the background; the second, before it serves.
    for _ in 0..2 {
        let before = cluster.log(1).len();
        cluster.spawn(&[1]);
        let (code, log) = cluster.wait_for_exit(1);
        assert!(code != 0 && log[before..].contains(&name), "{code}: {log}");
        assert_eq!(log.matches("failed verification").count(), 1, "{log}");
    }
}

#[test]
fn node_stops_for_damage_in_an_old_segment_of_the_read_log() {
    let cluster = stopped_node();
    let (oldest, _) = grow_read_log(&cluster);
    assert_stops_for_damage(cluster, &oldest);
}

#[test]
fn node_stops_for_damage_in_an_old_segment_of_the_main_line() {
    let cluster = stopped_node();
    let (trail, oldest) = open_trail(&cluster, "main.e1", "main.e1");
    let (rows, head) = (trail.rows(0..u64::MAX, usize::MAX).unwrap(), trail.head());
    // Split the trail into two segments, as happens when a node copies records from a peer.
    fs::remove_file(&oldest).unwrap();
    let (trail, _) = open_trail(&cluster, "main.e1", "main.e1");
    trail.skip_to(head);
    trail.fill(&rows[1..]).unwrap();
    trail.fill(&rows[..1]).unwrap();
    assert_stops_for_damage(cluster, &oldest);
}
