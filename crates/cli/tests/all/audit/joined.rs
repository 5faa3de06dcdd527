//! Reads made-up archives offline, as people hand them over, and measures the cost of reading.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use credential::entropy::SeededEntropy;
use credential::keys::checkpoint::{CheckpointBody, Claim, Trail};
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use domain::audit::access::{AccessChange, AccessFact, AccessRecord, Authority};
use domain::audit::{Head, Kind, Row};
use domain::directory::account::Class;
use domain::removal::AccessTarget;
use domain::{AccountId, ClusterId, LineId, LineRef, LogId, UnixMs};
use evidence::export;
use serde_json::{Value, json};

use super::{NODES, at_drill_time};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, tidemark};
use crate::exit::{LOSS, MISMATCH, PRE_CHECK};

const ACCOUNTS: u64 = 500;

/// Writes a main line in which every tenth record creates, suspends or resumes an account.
pub(super) struct TrailWriter {
    keyring: Keyring,
    cluster: ClusterId,
    head: Head,
    template: Row,
    changes: u64,
}

impl TrailWriter {
    fn new(keys: &str, cluster: ClusterId, head: Head, at: UnixMs) -> Self {
        let template = json!({
            "sequence": 0, "previous": head.hash, "log": LogId::default(), "at": at,
            "kind": "LoggedOut", "verdict": "Done", "actor": "front-end/web-1", "by": "U1",
        });
        Self {
            keyring: Keyring::parse(keys).ok().unwrap(),
            cluster,
            head,
            template: serde_json::from_value(template).unwrap(),
            changes: 0,
        }
    }

    fn next_row(&mut self) -> Row {
        self.template.at = self.template.at.plus(1);
        let mut row = self.template.clone();
        (row.sequence, row.previous) = (self.head.sequence, self.head.hash);
        if row.sequence.is_multiple_of(10) {
            let account: AccountId = format!("U{}", self.changes % ACCOUNTS).parse().unwrap();
            let (added, ended) = match self.changes / ACCOUNTS {
                0 => (vec![AccessFact::Exists, AccessFact::Active], vec![]),
                round if round % 2 == 1 => (vec![AccessFact::Suspended], vec![AccessFact::Active]),
                _ => (vec![AccessFact::Active], vec![AccessFact::Suspended]),
            };
            self.changes += 1;
            row.kind = Kind::AccessChanged;
            (row.participant, row.class) = ("C1".parse().ok(), Some(Class::User));
            row.account = Some(account.clone());
            row.access = Some(Box::new(AccessRecord::Changed(AccessChange {
                of: AccessTarget::Account(account),
                added,
                ended,
                authority: Authority {
                    event: Kind::AccessChanged,
                    requested_by: "A1".to_owned(),
                    approved_by: Vec::new(),
                },
            })));
        }
        self.head = row.head();
        row
    }

    /// Writes the next records as an archive, and returns its path.
    pub(super) fn archive(&mut self, folder: &Path, records: u64) -> String {
        let (first, mut bytes) = (self.head.sequence, export::BEGINNING.to_vec());
        for _ in 0..records {
            bytes.extend(export::row(&self.next_row()));
        }
        let signed = self.keyring.sign_checkpoint(CheckpointBody {
            trail: Trail::Line(LineRef {
                cluster: self.cluster,
                line: LineId::Main,
                epoch: 1,
            }),
            head: self.head,
            at: self.template.at,
            claim: Claim::Export { first },
        });
        bytes.extend(export::checkpoint(&signed.unwrap()));
        let path = folder.join(format!("main-{first:020}.audit"));
        fs::write(&path, bytes).unwrap();
        path.display().to_string()
    }
}

pub(super) fn new_cluster(number: u8) -> TrailWriter {
    let at = UnixMs(1_686_391_200_000);
    let keys = key_file::generate(at, &SeededEntropy::new(number.into()));
    TrailWriter::new(&keys, ClusterId([number; 16]), Head::default(), at)
}

/// Runs a command without a profile, and returns its JSON.
#[track_caller]
fn expect(command: &str, code: i32, word: &str) -> Value {
    let command = format!("{command} --output json");
    let output = tidemark(&command.split(' ').collect::<Vec<_>>());
    let (found, text) = code_and_text(&output);
    assert!(found == code && text.contains(word), "exit {found}\n{text}");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[test]
fn offline_commands_join_a_folder_and_name_each_file_that_does_not_fit() {
    let (folder, aside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut writer = new_cluster(1);
    let [first, second, third] = [20; 3].map(|count| writer.archive(folder.path(), count));
    let key = writer.keyring.checkpoint_keys().next().unwrap().1;
    fs::write(folder.path().join("README"), "the archives of 2023").unwrap();
    let files = format!("--archives {third} --archives {}", folder.path().display());
    let list = format!("audit list {files} --archives {first} --key {key}");
    let listed = expect(&list, 0, "README: it is not an audit export");
    let events = listed["events"].as_array().unwrap().iter();
    let numbers = events.map(|event| event["sequence"].as_u64().unwrap());
    assert_eq!(Vec::from_iter(numbers), Vec::from_iter(0..60));
    let found = expect(&format!("{list} --account U2"), 0, "AccessChanged");
    assert_eq!(found["events"][0]["sequence"], 20);
    expect(
        &format!("{list} --until 2030-01-01T00:00"),
        LOSS,
        "the files end at",
    );
    let unsigned = expect(&format!("audit list {files}"), 0, "were not checked");
    assert!(listed["verified"] == true && unsigned["verified"] == false);
    let report = aside.path().join("access.csv");
    let access = format!("audit access {} {files}", report.display());
    assert_eq!(expect(&access, 0, "")["accounts"], 6);
    expect(&format!("{access} --on 2024-01-01"), LOSS, "records end at");

    let foreign = new_cluster(2).archive(aside.path(), 5);
    let named = format!("{foreign}: it is of cluster");
    expect(&format!("{list} --archives {foreign}"), MISMATCH, &named);
    let feed = aside.path().join("audit.jsonl");
    fs::write(&feed, "{\"line\":\"main\"}\n").unwrap();
    let with_feed = format!("{list} --archives {}", feed.display());
    expect(&with_feed, PRE_CHECK, "like the feed's file");

    let whole = fs::read(&second).unwrap();
    let mut altered = whole.clone();
    let at = altered.windows(5).position(|word| word == b"web-1");
    altered[at.unwrap()] ^= 1;
    fs::write(&second, altered).unwrap();
    for command in [&list, &access] {
        expect(command, MISMATCH, &format!("{second}: row 21"));
    }
    // The archive job stores a numbered copy beside a damaged file.
    let copy = second.replace("20.audit", "20.2.audit");
    fs::write(&copy, &whole).unwrap();
    expect(&list, 0, "");
    fs::write(&copy, &whole[..whole.len() / 2]).unwrap();
    expect(&list, LOSS, &format!("{copy}: the trail is truncated"));
    for path in [&second, &copy] {
        fs::remove_file(path).unwrap();
    }
    for command in [&list, &access] {
        expect(command, LOSS, "no file has records 20 to 39");
    }
}

/// Returns the command's seconds, and its peak resident memory in MiB.
fn measure(command: &str) -> [f64; 2] {
    let (began, mut peak_kib) = (Instant::now(), 0_u32);
    let mut child = Command::new(TIDEMARK)
        .args(command.split(' '))
        .env_remove("TIDEMARK_PROFILE")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let path = format!("/proc/{}/status", child.id());
    while child.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(2));
        let status = fs::read_to_string(&path).unwrap_or_default();
        let line = status.lines().find(|line| line.starts_with("VmHWM:"));
        let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        peak_kib = kib.unwrap_or(peak_kib);
    }
    // The trail starts at a backup, so a list and a report are partial.
    let code = child.wait().unwrap().code().unwrap();
    assert!([0, LOSS].contains(&code), "{command}: exit {code}");
    [began.elapsed().as_secs_f64(), f64::from(peak_kib) / 1_024.0]
}

#[test]
#[ignore = "a measurement: scripts/bench-access"]
#[allow(clippy::print_stdout, reason = "it reports what it measured")]
fn measure_joined_trail() {
    const FEW: u64 = 30_000;
    const PER_ARCHIVE: u64 = 10_000;
    const ROUNDS: usize = 5;
    let mut cluster = Cluster::start_nodes(&NODES, || at_drill_time("1"));
    let [file, keys, new, report] = ["main.backup", "nodes/1/keys.toml", "new", "access.csv"]
        .map(|name| cluster.path(name).display().to_string());
    cluster.wait_until_protected();
    let take = ["backup", "take", "--out", &file, "--reason", "test"];
    cluster.expect(&take, 0, &[]);
    for node in NODES {
        cluster.terminate(node);
    }
    let backup = credential::backup::check(fs::File::open(&file).unwrap()).unwrap();
    let text = fs::read_to_string(&keys).unwrap();
    let folders = [FEW, 10 * FEW].map(|records| {
        let folder = cluster.path(&format!("archives-{records}"));
        fs::create_dir(&folder).unwrap();
        let mut writer = TrailWriter::new(&text, backup.cluster, backup.audit, backup.clock);
        for _ in 0..records / PER_ARCHIVE {
            writer.archive(&folder, PER_ARCHIVE);
        }
        folder.display().to_string()
    });
    let restore = format!("{file} --keys {keys} --init {new} --by alice --reason test --dry-run");
    for (name, flags) in [
        ("audit list", "--account U7 --archives".to_owned()),
        ("audit access", format!("{report} --archives")),
        ("backup restore", format!("{restore} --audit")),
    ] {
        let run = |folder: &String| measure(&format!("{name} {flags} {folder}"));
        let rounds: Vec<_> = (0..ROUNDS).map(|_| folders.each_ref().map(run)).collect();
        let median = |size: usize, figure: usize| {
            let mut all: Vec<f64> = rounds.iter().map(|round| round[size][figure]).collect();
            all.sort_by(f64::total_cmp);
            all[ROUNDS / 2]
        };
        for (figure, unit) in ["s", "MiB"].into_iter().enumerate() {
            let (few, many) = (median(0, figure), median(1, figure));
            println!(
                "{name}: {few:.2} {unit} for {FEW} records, {many:.2} {unit} for ten times as many; ratio {:.2}",
                many / few
            );
        }
    }
}
