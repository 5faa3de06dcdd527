//! Tests migration on hand-built stores in the old format. The compatibility tests use real ones.

use std::fs;
use std::ops::Range;
use std::path::Path;

use domain::primitives::encoding;
use domain::{ClusterId, NodeId};
use openraft::RaftLogReader as _;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::journal::{self, Appends};
use super::rows::{SHARED_ROW, context};
use super::{copy_folder, move_folder, prepare};
use crate::storage::raft::{Entry, Vote};
use crate::storage::store::record::{StoredVote, encode_entry};
use crate::storage::store::tests::{flip, open, snapshot_of};
use crate::storage::store::{Disk, Error, Pin};
use crate::storage::{frame, identity, layout, sample};

const LINE: &str = "main.e1";
/// `STORED` counts the batches in sled. `BATCHES` adds those in the journal.
const STORED: u64 = 700;
const BATCHES: u64 = STORED + 25;

/// The contents of the `identity` file, as earlier releases read it.
#[derive(Debug, Serialize, Deserialize)]
struct OldIdentity {
    cluster: ClusterId,
    node: NodeId,
}

fn old_identity(data: &Path) -> Result<Option<OldIdentity>, identity::Error> {
    identity::read_record(&data.join("identity"), b"identity")
}

fn entries(indexes: Range<u64>) -> Vec<Entry> {
    let entry = |index| sample::add_participant(index, if index == 12 { 9_000 } else { 20 });
    indexes.map(entry).collect()
}

fn pin() -> Pin {
    Pin {
        boundary: sample::at(5),
        from: Some(sample::at(2)),
    }
}

fn key(index: u64, part: u16) -> Vec<u8> {
    [index.to_be_bytes().as_slice(), &part.to_be_bytes()].concat()
}

/// A folder as a killed 0.2.0 node leaves it: entries up to 14 in sled, and up to 39 in the journal.
fn old_folder(alter: impl FnOnce(&sled::Tree)) -> TempDir {
    let scratch = tempfile::tempdir().unwrap();
    let db = sled::open(scratch.path()).unwrap();
    let meta = db.open_tree("meta/main.e1").unwrap();
    let vote = StoredVote::from(&Vote::new_committed(3, 2));
    for (key, fact) in [
        ("reference", encoding::encode(&sample::main_line())),
        ("vote", encoding::encode(&vote)),
        ("purged", encoding::encode(&sample::at(8))),
        ("committed", encoding::encode(&sample::at(13))),
        ("pin/5", encoding::encode(&pin())),
    ] {
        let value = frame::wrap(&context("meta", LINE, key.as_bytes()), &fact);
        meta.insert(key, value).unwrap();
    }
    let log = db.open_tree("log/main.e1").unwrap();
    let insert = |key: Vec<u8>, payload: &[u8]| {
        let value = frame::wrap(&context("log", LINE, &key), payload);
        log.insert(key, value).unwrap();
    };
    let mut shared = (SHARED_ROW | 10).to_le_bytes().to_vec();
    for entry in entries(0..10) {
        let encoded = encode_entry(&entry).unwrap();
        shared.extend(u16::try_from(encoded.len()).unwrap().to_le_bytes());
        shared.extend(encoded);
    }
    insert(key(0, 0), &shared);
    for entry in entries(10..15) {
        let encoded = encode_entry(&entry).unwrap();
        let count = u16::try_from(encoded.len().div_ceil(4000)).unwrap();
        for (part, bytes) in (0..).zip(encoded.chunks(4000)) {
            let count = count.to_le_bytes();
            let head = if part == 0 { count.as_slice() } else { &[] };
            insert(key(entry.log_id.index, part), &[head, bytes].concat());
        }
    }
    let count = [STORED.to_le_bytes().as_slice(), b"journal"].concat();
    let count = frame::wrap(b"witness", &count);
    db.insert("batches", count).unwrap();
    alter(&log);
    db.flush().unwrap();

    let data = tempfile::tempdir().unwrap();
    let store = layout::old_store(data.path());
    copy_folder(scratch.path(), &store).unwrap();
    let mut bytes = Vec::new();
    // The last record is stale: it was left behind when the journal was last overwritten from its
    // start.
    for (batch, entry) in (STORED + 1..=BATCHES).chain([7]).zip(entries(15..41)) {
        let index = entry.log_id.index;
        let appends = vec![Appends {
            line: LINE.to_owned(),
            entries: vec![(index, encode_entry(&entry).unwrap().into())],
            committed: Some(sample::at(index - 1)),
        }];
        let payload = encoding::encode(&appends);
        frame::write(&mut bytes, &journal::context(batch), &payload).unwrap();
    }
    fs::write(store.join(journal::FILE), bytes).unwrap();
    let owner = OldIdentity {
        cluster: sample::cluster(),
        node: NodeId(1),
    };
    identity::write_record(&data.path().join("identity"), b"identity", &owner).unwrap();
    fs::write(layout::lock(data.path()), b"").unwrap();
    data
}

async fn assert_migrated(data: &Path) {
    let mut log = open(data);
    assert_eq!(log.disk().batches(), BATCHES);
    let vote = log.read_vote().await.unwrap();
    assert_eq!(vote, Some(Vote::new_committed(3, 2)));
    assert_eq!(log.pins(), [pin()]);
    assert_eq!(log.bounds(), (Some(sample::at(8)), Some(sample::at(39))));
    assert_eq!(log.committed(), Some(sample::at(38)));
    let expected = [entries(3..6), entries(9..40)].concat();
    assert_eq!(log.entries(0, 99).unwrap(), expected);
    assert!(!layout::old_store(data).exists() && !layout::migration(data).exists());
    assert_eq!(identity::owner(data).unwrap(), Some(NodeId(1)));
    let refusal = old_identity(data).unwrap_err().to_string();
    assert!(sample::reports_newer_version(&refusal), "{refusal}");
}

/// Asserts that opening the store fails and leaves the folder unchanged. Returns the error.
fn refusal(data: &Path) -> Error {
    let before = snapshot_of(data);
    let error = Disk::open(data).unwrap_err();
    assert!(snapshot_of(data) == before, "the folder changed: {error}");
    let text = error.to_string();
    let store = layout::old_store(data).display().to_string();
    assert!(text.contains("damaged") && text.contains(&store), "{text}");
    error
}

#[tokio::test]
async fn migration_from_the_old_log_format_keeps_all_entries_and_raft_metadata() {
    let data = old_folder(|_| ());
    assert!(old_identity(data.path()).unwrap().is_some());
    assert_migrated(data.path()).await;
    assert_migrated(data.path()).await;
}

#[tokio::test]
async fn log_format_migration_resumes_after_an_interruption_at_any_step() {
    for steps in 0..=6 {
        let folder = old_folder(|_| ());
        let (data, work) = (folder.path(), &layout::migration(folder.path()));
        let all: [&dyn Fn(); 7] = [
            &|| layout::create_folder(&layout::wal(work).join(LINE)).unwrap(),
            &|| layout::remove_folder(&layout::wal(work)).unwrap(),
            &|| prepare(data, work).unwrap(),
            &|| identity::upgrade(data).unwrap(),
            &|| move_folder(&layout::old_store(data), &layout::old_store(work)).unwrap(),
            &|| move_folder(&layout::wal(work), &layout::wal(data)).unwrap(),
            &|| fs::remove_file(layout::old_store(work).join("db")).unwrap(),
        ];
        all[..=steps].iter().for_each(|step| step());
        assert_migrated(data).await;
    }
}

#[test]
fn log_format_migration_fails_if_an_old_entry_is_damaged_or_missing() {
    let flipped = old_folder(|log| {
        let mut value = log.get(key(11, 0)).unwrap().unwrap().to_vec();
        value[20] ^= 1;
        log.insert(key(11, 0), value).unwrap();
    });
    let no_entry = old_folder(|log| drop(log.remove(key(11, 0))));
    let no_part = old_folder(|log| drop(log.remove(key(12, 1))));
    for (data, expected) in [(flipped, 11), (no_entry, 11), (no_part, 12)] {
        let error = refusal(data.path());
        let is_named = matches!(error, Error::Damaged { index, .. } if index == Some(expected));
        assert!(is_named, "{error}");
    }
}

#[test]
fn log_format_migration_fails_if_the_old_database_files_are_overwritten() {
    for (file, byte) in [("db", 0), ("db", 0xa5), ("conf", 0xa5)] {
        let data = old_folder(|_| ());
        let path = layout::old_store(data.path()).join(file);
        let length = fs::read(&path).unwrap().len();
        fs::write(&path, vec![byte; length]).unwrap();
        refusal(data.path());
    }
}

#[test]
fn log_format_migration_fails_if_the_old_journal_is_damaged_in_the_middle() {
    let data = old_folder(|_| ());
    flip(&layout::old_store(data.path()).join(journal::FILE), 1000);
    let error = refusal(data.path()).to_string();
    assert!(error.contains("store/journal"), "{error}");
}

#[test]
fn migration_drops_a_partly_written_last_journal_record_unless_it_was_acknowledged() {
    let data = old_folder(|_| ());
    let path = layout::old_store(data.path()).join(journal::FILE);
    let length = fs::read(&path).unwrap().len();
    flip(&path, length - length / 26 - 30);
    let acknowledged = layout::acknowledged(data.path());
    fs::write(
        &acknowledged,
        frame::wrap(b"witness", &BATCHES.to_le_bytes()),
    )
    .unwrap();
    assert!(matches!(refusal(data.path()), Error::Lost { .. }));
    fs::remove_file(acknowledged).unwrap();
    assert_eq!(open(data.path()).bounds().1, Some(sample::at(38)));
}

#[test]
fn store_refuses_to_open_if_an_old_format_log_reappears_beside_the_migrated_log() {
    let (data, backup) = (old_folder(|_| ()), old_folder(|_| ()));
    drop(open(data.path()));
    let store = layout::old_store(data.path());
    copy_folder(&layout::old_store(backup.path()), &store).unwrap();
    let before = snapshot_of(data.path());
    let error = Disk::open(data.path()).unwrap_err();
    assert!(matches!(error, Error::TwoLogs { .. }), "{error}");
    assert!(snapshot_of(data.path()) == before);
}
