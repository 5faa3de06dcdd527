//! Tests of the log's files: torn and damaged records, segments, purges and discarded lines.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use domain::{LineId, LineRef, SessionId};
use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use tempfile::TempDir;

use super::format::{self, Change, Item};
use super::segment::SegmentFolder;
use crate::storage::raft::{Entry, Vote, raft_log_id};
use crate::storage::store::record::encode_entry;
use crate::storage::store::tests::{append, copy_folder, flip, open, snapshot_of};
use crate::storage::store::{Disk, Error, Log, Pin};
use crate::storage::{frame, layout, sample};

fn folder_of(data: &Path) -> SegmentFolder {
    SegmentFolder::new(&layout::wal(data), &sample::main_line())
}

fn segment(data: &TempDir, number: u64) -> PathBuf {
    folder_of(data.path()).file(number)
}

/// The offset at which each of a segment's records starts, followed by the end of the last record.
fn offsets(path: &Path) -> Vec<usize> {
    let bytes = fs::read(path).unwrap();
    let next = |offset: &usize| {
        let framed = frame::at(&bytes, *offset).filter(|framed| !framed.is_empty())?;
        Some(offset + 4 + framed.len())
    };
    std::iter::successors(Some(0), next).collect()
}

async fn append_one_by_one(log: &mut Log, entries: &[Entry]) {
    for entry in entries {
        append(log, vec![entry.clone()]).await.unwrap();
    }
}

/// A closed store with one record per entry.
async fn store_with(entries: &[Entry]) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    append_one_by_one(&mut open(data.path()), entries).await;
    data
}

/// Returns entries so large that three fill a segment.
fn large(count: u64) -> Vec<Entry> {
    let entry = |index| sample::add_participant(index, 1_500_000);
    (0..count).map(entry).collect()
}

/// Copies the data folder without its `acknowledged` file, which a power cut can lose.
fn without_acknowledged_file(data: &TempDir) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_folder(data.path(), copy.path());
    fs::remove_file(layout::acknowledged(copy.path())).unwrap();
    copy
}

/// Checks that a start fails, names the file, and changes nothing.
fn assert_refused(data: &TempDir, file: &Path) -> Error {
    let before = snapshot_of(data.path());
    let error = Disk::open(data.path()).unwrap_err();
    let text = error.to_string();
    let is_named = text.contains("damaged") && text.contains(file.to_str().unwrap());
    assert!(is_named, "{text}");
    assert!(snapshot_of(data.path()) == before, "the folder changed");
    error
}

fn branch() -> LineRef {
    let line = LineId::Branch {
        session: SessionId::parse("drill").unwrap(),
        genesis: sample::state_after(Vec::new()).digests().full,
    };
    LineRef {
        line,
        ..sample::main_line()
    }
}

#[test]
fn record_encoding_matches_golden_bytes() {
    let items = [
        Item::Entry((7, b"entry".to_vec())),
        Item::Change(Change::Truncated { from: 3 }),
    ];
    assert_eq!(
        format::encode(2, &items),
        b"\x02\0\0\0\0\0\0\0\
          \x01\x0d\0\0\0\x07\0\0\0\0\0\0\0entry\
          \x02\x12\0\0\0\x81\xa9Truncated\x81\xa4from\x03"
    );
}

#[tokio::test]
async fn wal_with_any_damaged_byte_before_its_last_record_fails_to_open() {
    let entries: Vec<Entry> = (0..3).map(sample::blank).collect();
    let data = without_acknowledged_file(&store_with(&entries).await);
    let path = segment(&data, 1);
    let offsets = offsets(&path);
    let last = offsets[offsets.len() - 2];
    // Drop most of the preallocated zeros, which only slow the test down.
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..1024]).unwrap();
    for offset in 0..last {
        flip(&path, offset);
        let error = assert_refused(&data, &path).to_string();
        let start = offsets.iter().rfind(|start| **start <= offset).unwrap();
        let record = format!("the record at byte {start} ");
        assert!(error.contains(&record), "{offset}: {error}");
        flip(&path, offset);
    }
    assert_eq!(open(data.path()).entries(0, 9).unwrap(), entries);
}

#[tokio::test]
async fn wal_with_zeroed_records_followed_by_a_valid_record_fails_to_open() {
    let data = without_acknowledged_file(&store_with(&sample::history(30)).await);
    let path = segment(&data, 1);
    let (offsets, mut bytes) = (offsets(&path), fs::read(&path).unwrap());
    bytes[offsets[10]..offsets[30]].fill(0);
    fs::write(&path, bytes).unwrap();
    let error = assert_refused(&data, &path);
    let is_named = matches!(error, Error::Damaged { index: Some(9), .. });
    assert!(is_named, "{error}");
}

#[tokio::test]
async fn partly_written_last_wal_record_is_dropped_unless_it_was_acknowledged() {
    let entries = [sample::blank(0), sample::add_participant(1, 2_000)];
    let whole = store_with(&entries).await;
    let offsets = offsets(&segment(&whole, 1));
    let (start, end) = (offsets[2], offsets[3]);
    for sector in start / 512..end.div_ceil(512) {
        let data = without_acknowledged_file(&whole);
        let path = segment(&data, 1);
        let mut bytes = fs::read(&path).unwrap();
        bytes[start.max(sector * 512)..(sector + 1) * 512].fill(0);
        fs::write(&path, bytes).unwrap();

        let acknowledged = layout::acknowledged(data.path());
        fs::copy(layout::acknowledged(whole.path()), &acknowledged).unwrap();
        assert_refused(&data, &path);
        fs::remove_file(acknowledged).unwrap();

        let mut log = open(data.path());
        assert_eq!(log.entries(0, 9).unwrap(), entries[..1]);
        append(&mut log, vec![sample::blank(1)]).await.unwrap();
        drop(log);
        let replaced = [sample::blank(0), sample::blank(1)];
        assert_eq!(open(data.path()).entries(0, 9).unwrap(), replaced);
    }
}

#[tokio::test]
async fn damaged_last_record_is_an_error_if_a_later_write_to_another_line_proves_it_was_synced() {
    for is_discarded in [false, true] {
        let data = tempfile::tempdir().unwrap();
        let mut main = open(data.path());
        let mut other = main.disk().log(&branch()).unwrap();
        other.barrier().await.unwrap();
        main.save_vote(&Vote::new(7, 1)).await.unwrap();
        append(&mut other, vec![sample::blank(0)]).await.unwrap();
        if is_discarded {
            main.disk().remove_line(&branch()).await.unwrap();
        }
        drop((main, other));
        let data = without_acknowledged_file(&data);
        let path = segment(&data, 1);
        flip(&path, offsets(&path)[1] + 20);
        assert_refused(&data, &path);
    }
}

#[tokio::test]
async fn wal_with_a_truncated_older_segment_or_a_missing_file_fails_to_open() {
    let whole = store_with(&large(7)).await;
    assert_eq!(folder_of(whole.path()).list().unwrap(), [1, 2, 3]);

    let data = without_acknowledged_file(&whole);
    let path = segment(&data, 1);
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..offsets(&path)[3]]).unwrap();
    assert_refused(&data, &path);

    for (file, named) in [
        ("wal/main.e1/000000000001.wal", "wal/main.e1"),
        (
            "wal/main.e1/000000000002.wal",
            "wal/main.e1/000000000002.wal",
        ),
        ("wal/main.e1/000000000003.wal", "wal"),
        ("wal/main.e1", "wal/main.e1"),
        ("wal/manifest", "wal/manifest"),
        ("wal", "wal"),
    ] {
        let (path, aside) = (whole.path().join(file), whole.path().join("aside"));
        fs::rename(&path, &aside).unwrap();
        assert_refused(&whole, &whole.path().join(named));
        fs::rename(&aside, &path).unwrap();
    }
}

#[tokio::test]
async fn reading_a_log_entry_that_was_corrupted_after_start_up_returns_an_error() {
    let data = store_with(&sample::history(5)).await;
    let mut log = open(data.path());
    let path = segment(&data, 1);
    flip(&path, offsets(&path)[4] - 2);
    let error = log.try_get_log_entries(..).await.unwrap_err().to_string();
    assert!(error.contains("damaged at index 2"), "{error}");
}

#[tokio::test]
async fn purges_free_a_segment_that_never_filled() {
    let entries = Vec::from_iter((0..6).map(|index| sample::add_participant(index, 100_000)));
    let (data, vote) = (store_with(&entries[..4]).await, Vote::new(7, 1));
    let mut log = open(data.path());
    log.save_vote(&vote).await.unwrap();
    log.purge(raft_log_id(sample::at(1))).await.unwrap();
    append_one_by_one(&mut log, &entries[4..]).await;
    drop(log);

    let mut log = open(data.path());
    assert!(log.entries(0, 5).unwrap() == entries[2..]);
    log.purge(raft_log_id(sample::at(4))).await.unwrap();
    for _ in 0..2 {
        log.barrier().await.unwrap();
    }
    assert!(!segment(&data, 1).exists());
    drop(log);

    let mut log = open(data.path());
    assert!(log.entries(0, 5).unwrap() == entries[5..]);
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
}

#[tokio::test]
async fn log_compaction_deletes_old_segments_but_keeps_the_raft_vote_and_retained_entries() {
    let (data, entries) = (tempfile::tempdir().unwrap(), large(10));
    let pin = Pin {
        boundary: sample::at(4),
        from: Some(sample::at(3)),
    };
    let mut log = open(data.path());
    log.save_vote(&Vote::new(7, 1)).await.unwrap();
    log.pin(pin).await.unwrap();
    append_one_by_one(&mut log, &entries).await;
    log.purge(raft_log_id(sample::at(8))).await.unwrap();
    let has_segments = async |log: &Log, expected: &[u64]| {
        // The writer removes at least one segment between two requests.
        for _ in 0..4 {
            log.barrier().await.unwrap();
        }
        assert_eq!(folder_of(data.path()).list().unwrap(), expected);
    };
    has_segments(&log, &[2, 3, 4]).await;
    drop(log);

    let log = open(data.path());
    assert!(log.entries(0, 9).unwrap() == [entries[4].clone(), entries[9].clone()]);
    log.release(pin.boundary).await.unwrap();
    has_segments(&log, &[4]).await;
    drop(log);

    let mut log = open(data.path());
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(7, 1)));
    assert_eq!(log.bounds(), (Some(sample::at(8)), Some(sample::at(9))));
    assert_eq!(log.pins(), []);
}

#[tokio::test]
async fn log_truncation_that_spans_several_segment_files_survives_a_restart() {
    let data = store_with(&large(5)).await;
    let mut log = open(data.path());
    let last = Some(raft_log_id(sample::at(0)));
    log.truncate_after(last).await.unwrap();
    append(&mut log, vec![sample::blank(1)]).await.unwrap();
    drop(log);
    let entries = open(data.path()).entries(1, 9).unwrap();
    assert_eq!(entries, [sample::blank(1)]);
}

#[tokio::test]
async fn append_larger_than_the_maximum_wal_record_size_is_stored_completely() {
    let (data, entries) = (tempfile::tempdir().unwrap(), large(12));
    let mut log = open(data.path());
    append(&mut log, entries.clone()).await.unwrap();
    drop(log);
    assert!(open(data.path()).entries(0, 99).unwrap() == entries);
}

#[tokio::test]
async fn files_of_a_deleted_line_that_reappear_after_a_power_cut_are_removed_at_start_up() {
    let data = store_with(&sample::history(2)).await;
    let disk = Disk::open(data.path()).unwrap();
    let mut log = disk.log(&branch()).unwrap();
    append_one_by_one(&mut log, &sample::history(3)).await;
    let folder = layout::wal(data.path()).join(layout::line_name(&branch()));
    let remains = tempfile::tempdir().unwrap();
    copy_folder(&folder, remains.path());
    disk.remove_line(&branch()).await.unwrap();
    assert!(!folder.exists());
    drop((log, disk));

    // Simulates a power cut before the folder's removal was fsynced.
    copy_folder(remains.path(), &folder);
    let disk = Disk::open(data.path()).unwrap();
    assert_eq!(
        (disk.batches(), disk.lines()),
        (5, vec![sample::main_line()])
    );
    assert!(!folder.exists());
}

/// `scripts/power aim` tests this behaviour too, on a disk whose fsync really fails.
#[tokio::test]
async fn opening_the_wal_rewrites_its_newest_segment_instead_of_trusting_the_page_cache() {
    let data = store_with(&sample::history(3)).await;
    let before = fs::File::open(segment(&data, 1)).unwrap();
    let log = open(data.path());
    let after = fs::metadata(segment(&data, 1)).unwrap();
    assert_ne!(before.metadata().unwrap().ino(), after.ino());
    assert_eq!(log.entries(0, 9).unwrap(), sample::history(3));
}

#[tokio::test]
async fn wal_record_from_a_newer_version_is_reported_as_newer_and_not_as_damaged() {
    let entry = encode_entry(&sample::add_participant(2, 20)).unwrap();
    let entry = sample::with_unknown(&entry, "SetParticipant");
    let truncation = format::encode(3, &[Item::Change(Change::Truncated { from: 1 })]);
    for payload in [
        format::encode(3, &[Item::Entry((2, entry))]),
        sample::with_unknown(&truncation, "Truncated"),
        [3_u64.to_le_bytes().as_slice(), b"\x09\0\0\0\0"].concat(),
    ] {
        let data = store_with(&sample::history(2)).await;
        let path = segment(&data, 1);
        let end = offsets(&path).pop().unwrap();
        let mut bytes = fs::read(&path).unwrap();
        bytes.truncate(end);
        bytes.extend(
            folder_of(data.path())
                .frame(1, end as u64, &payload)
                .unwrap(),
        );
        fs::write(&path, bytes).unwrap();
        let error = Disk::open(data.path()).unwrap_err();
        assert!(matches!(error, Error::NewerVersion { .. }), "{error}");
        assert!(sample::reports_newer_version(&error.to_string()));
    }
}
