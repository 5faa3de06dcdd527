//! Tests of the log store: durability, purges, entries kept for a genesis, and group commit.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use domain::LogId;
use domain::state::State;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{RaftLogReader, StorageError};
use tempfile::TempDir;

use super::{Disk, Error, Log, Pin, record};
use crate::replication::machine::Machine;
use crate::storage::audit::Trails;
use crate::storage::frame;
use crate::storage::layout;
use crate::storage::raft::{Entry, TypeConfig, Vote, raft_log_id};
use crate::storage::sample;

pub(super) fn open(data: &Path) -> Log {
    Disk::open(data).unwrap().log(&sample::main_line()).unwrap()
}

/// Flips a bit in a file.
pub(super) fn flip(path: &Path, offset: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[offset] ^= 0x40;
    std::fs::write(path, bytes).unwrap();
}

/// Every file and folder below this one, with the files' contents.
pub(super) fn snapshot_of(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(snapshot_of(&path));
        }
        found.insert(path.clone(), std::fs::read(path).unwrap_or_default());
    }
    found
}

pub(super) async fn append(log: &mut Log, entries: Vec<Entry>) -> io::Result<()> {
    let (sender, receiver) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(sender)).await?;
    receiver.await.unwrap()
}

struct Builder;

impl StoreBuilder<TypeConfig, Log, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let log = open(folder.path());
        let hook = std::sync::Arc::new(|_, _: &_, _: &_, _: &_| ());
        let trail = Trails::new(folder.path())
            .for_line(log.reference())
            .unwrap();
        let machine = Machine::open(log.clone(), trail, State::unfounded(), hook).unwrap();
        Ok((folder, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_passes_openrafts_conformance_suite() {
    Box::pin(Suite::<TypeConfig, Log, Machine, Builder, TempDir>::test_all(Builder))
        .await
        .unwrap();
}

#[test]
fn log_entry_encoding_matches_golden_bytes() {
    let encoded = record::encode_entry(&sample::blank(7)).unwrap();
    assert_eq!(
        encoded,
        b"\x82\xa2id\x83\xa4term\x01\xa4node\x01\xa5index\x07\xa4body\xa5Blank"
    );

    for entry in [sample::bootstrap(1), sample::members(2)] {
        let encoded = record::encode_entry(&entry).unwrap();
        assert_eq!(record::decode_entry(&encoded).unwrap(), entry);
    }
    let members = record::encode_entry(&sample::members(2)).unwrap();
    assert_eq!(
        members,
        b"\x82\xa2id\x83\xa4term\x01\xa4node\x01\xa5index\x02\xa4body\x81\xa7Members\x82\
          \xa7configs\x91\x91\x01\xa5nodes\x81\x01\x82\xa7address\xa3a:1\xa6centre\xa4east"
    );
}

#[tokio::test]
async fn compacted_and_truncated_log_entries_stay_removed_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let history = sample::history(20);
    {
        let mut log = open(folder.path());
        append(&mut log, history.clone()).await.unwrap();
        log.purge(raft_log_id(sample::at(2))).await.unwrap();
        for last in [12, 6] {
            log.truncate_after(Some(raft_log_id(sample::at(last))))
                .await
                .unwrap();
        }
        append(&mut log, history[7..9].to_vec()).await.unwrap();
        log.purge(raft_log_id(sample::at(4))).await.unwrap();
        log.barrier().await.unwrap();
    }
    let mut log = open(folder.path());
    assert_eq!(log.bounds(), (Some(sample::at(4)), Some(sample::at(8))));
    assert_eq!(log.entries(0, 20).unwrap(), history[5..9]);
    assert_eq!(log.entries(6, 7).unwrap(), history[6..8]);
    log.purge(raft_log_id(sample::at(8))).await.unwrap();
    log.barrier().await.unwrap();
    drop(log);
    assert_eq!(open(folder.path()).entries(0, 20).unwrap(), []);
}

#[tokio::test]
async fn acknowledged_writes_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let vote = Vote::new_committed(3, 2);
    {
        let mut log = open(folder.path());
        append(&mut log, sample::history(20)).await.unwrap();
        log.save_committed(Some(raft_log_id(sample::at(15))))
            .await
            .unwrap();
        log.save_vote(&vote).await.unwrap();
        // The commit index is saved lazily, but closing the store must write it.
        log.save_committed(Some(raft_log_id(sample::at(16))))
            .await
            .unwrap();
        log.truncate_after(Some(raft_log_id(sample::at(17))))
            .await
            .unwrap();
        log.purge(raft_log_id(sample::at(4))).await.unwrap();
        log.barrier().await.unwrap();
    }
    let mut log = open(folder.path());
    assert_eq!(log.bounds(), (Some(sample::at(4)), Some(sample::at(17))));
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.committed(), Some(sample::at(16)));
    let entries = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(entries, sample::history(18)[5..]);
    assert!(!log.is_pristine());
    assert_eq!(log.disk().lines(), [sample::main_line()]);
}

#[tokio::test]
async fn commit_index_reaches_disk_soon_even_if_no_further_entry_is_appended() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open(folder.path());
    append(&mut log, sample::history(3)).await.unwrap();
    let committed = Some(raft_log_id(sample::at(2)));
    log.save_committed(committed).await.unwrap();
    let before = log.disk().syncs();
    let synced = async {
        while log.disk().syncs() == before {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(10), synced).await;
    in_time.expect("nothing was synced after the last entry");
    // Copy the files as SIGKILL would leave them, without data that is still in memory.
    let copy = tempfile::tempdir().unwrap();
    copy_folder(folder.path(), copy.path());
    assert_eq!(open(copy.path()).committed(), Some(sample::at(2)));
}

pub(super) fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let (from, name) = entry.map(|one| (one.path(), one.file_name())).unwrap();
        match from.is_dir() {
            true => copy_folder(&from, &to.join(name)),
            false => drop(std::fs::copy(&from, to.join(name)).unwrap()),
        }
    }
}

#[tokio::test]
async fn stored_commit_index_is_ignored_if_its_entry_is_not_in_the_log() {
    let folder = tempfile::tempdir().unwrap();
    {
        let mut log = open(folder.path());
        append(&mut log, sample::history(3)).await.unwrap();
        let ahead = LogId {
            term: 2,
            ..sample::at(2)
        };
        log.save_committed(Some(raft_log_id(ahead))).await.unwrap();
        log.save_vote(&Vote::new(2, 1)).await.unwrap();
    }
    assert_eq!(open(folder.path()).committed(), None);
}

#[tokio::test]
async fn one_log_read_returns_both_cached_entries_and_entries_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    let sizes = [100, 4_000, 300_000];
    let entry = |index: u64| {
        let size = usize::try_from(index).unwrap() % sizes.len();
        sample::add_participant(index, sizes[size])
    };
    let entries: Vec<_> = (0..300).map(entry).collect();
    {
        let mut log = open(folder.path());
        for batch in entries.chunks(7) {
            append(&mut log, batch.to_vec()).await.unwrap();
        }
        // This read spans entries in memory and on disk.
        assert_eq!(log.try_get_log_entries(..).await.unwrap(), entries);
        let some = log.limited_get_log_entries(3, 300).await.unwrap();
        assert!(!some.is_empty() && some.len() < 20, "{}", some.len());
        log.truncate_after(Some(raft_log_id(sample::at(100))))
            .await
            .unwrap();
        append(&mut log, vec![sample::blank(101)]).await.unwrap();
    }
    let mut log = open(folder.path());
    let mut expected = entries[..=100].to_vec();
    expected.push(sample::blank(101));
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), expected);
}

/// The `acknowledged` file is never fsynced, so a power cut can leave it short or zeroed.
#[tokio::test]
async fn store_opens_even_if_a_power_cut_truncated_or_zeroed_its_acknowledgement_counter_file() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open(folder.path());
    append(&mut log, sample::history(3)).await.unwrap();
    drop(log);
    let file = layout::acknowledged(folder.path());
    let bytes = std::fs::read(&file).unwrap();
    for left in [&[][..], &bytes[..5], &vec![0; bytes.len()]] {
        std::fs::write(&file, left).unwrap();
        assert_eq!(open(folder.path()).bounds().1, Some(sample::at(2)));
    }
    let mut damaged = bytes;
    damaged[0] ^= 1;
    std::fs::write(&file, damaged).unwrap();
    let error = Disk::open(folder.path()).unwrap_err().to_string();
    assert!(error.contains("checksum"), "{error}");
    let later = frame::wrap_as_version(frame::VERSION + 1, b"witness", b"more than a count");
    std::fs::write(&file, later).unwrap();
    let error = Disk::open(folder.path()).unwrap_err().to_string();
    assert!(sample::reports_newer_version(&error), "{error}");
}

#[test]
fn data_folder_cannot_be_opened_twice_at_the_same_time() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Disk::open(folder.path()).unwrap();
    let error = Disk::open(folder.path()).unwrap_err();
    assert!(matches!(error, Error::InUse { .. }), "{error}");
    assert!(error.to_string().contains("in use"));
    drop(disk);
    Disk::open(folder.path()).unwrap();
}

#[tokio::test]
async fn after_one_failed_disk_write_the_store_fails_all_later_writes() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Disk::open(folder.path()).unwrap();
    // The line's folder cannot be created while this file exists.
    let obstacle = layout::wal(folder.path()).join("main.e1");
    std::fs::write(&obstacle, b"").unwrap();
    let mut log = disk.log(&sample::main_line()).unwrap();
    append(&mut log, sample::history(3)).await.unwrap_err();
    std::fs::remove_file(obstacle).unwrap();
    log.save_vote(&Vote::new(1, 1)).await.unwrap_err();
    assert_eq!(log.read_vote().await.unwrap(), None);
    log.barrier().await.unwrap_err();
    assert_eq!(disk.syncs(), 0);
}

#[test]
fn log_store_rejects_a_line_that_belongs_to_another_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Disk::open(folder.path()).unwrap();
    disk.log(&sample::main_line()).unwrap();
    let mut other = sample::main_line();
    other.cluster = domain::ClusterId([9; 16]);
    assert!(matches!(disk.log(&other), Err(Error::OtherLine { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_log_appends_are_batched_into_fewer_fsyncs() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Disk::open(folder.path()).unwrap();
    let mut log = disk.log(&sample::main_line()).unwrap();
    let before = disk.syncs();
    let mut waiting = Vec::new();
    for index in 0..1000 {
        let (sender, receiver) = TypeConfig::oneshot();
        log.append([sample::blank(index)], IOFlushed::signal(sender))
            .await
            .unwrap();
        waiting.push(receiver);
    }
    for receiver in waiting {
        receiver.await.unwrap().unwrap();
    }
    let syncs = disk.syncs() - before;
    assert!((1..250).contains(&syncs), "{syncs} syncs for 1000 appends");
}

#[tokio::test]
async fn entries_retained_for_a_branch_boundary_survive_log_compaction_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let pin = Pin {
        boundary: sample::at(8),
        from: Some(sample::at(3)),
    };
    {
        let mut log = open(folder.path());
        append(&mut log, sample::history(20)).await.unwrap();
        log.pin(pin).await.unwrap();
        log.purge(raft_log_id(sample::at(15))).await.unwrap();
        log.barrier().await.unwrap();
    }
    let mut log = open(folder.path());
    assert_eq!(log.pins(), [pin]);
    // openraft sees the entries as purged, although the store keeps them for the boundary.
    let visible = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(visible, sample::history(20)[16..]);
    assert_eq!(log.entries(0, 15).unwrap(), sample::history(20)[4..=8]);

    log.release(pin.boundary).await.unwrap();
    assert_eq!(log.entries(0, 15).unwrap(), []);
    drop(log);
    let log = open(folder.path());
    assert_eq!(log.pins(), []);
    assert_eq!(log.entries(0, 19).unwrap(), sample::history(20)[16..]);
}

#[tokio::test]
async fn removing_a_line_deletes_its_log_and_is_idempotent() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Disk::open(folder.path()).unwrap();
    let line = sample::main_line();
    {
        let mut log = disk.log(&line).unwrap();
        append(&mut log, sample::history(5)).await.unwrap();
    }
    disk.remove_line(&line).await.unwrap();
    disk.remove_line(&line).await.unwrap();
    assert_eq!(disk.lines(), []);
    assert!(disk.log(&line).unwrap().is_pristine());
}

#[tokio::test]
async fn commit_index_of_one_line_is_flushed_to_disk_before_another_line_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let mut log = open(folder.path());
    append(&mut log, sample::history(3)).await.unwrap();
    let other = domain::LineRef {
        epoch: 2,
        ..sample::main_line()
    };
    log.disk().log(&other).unwrap();
    let committed = Some(raft_log_id(sample::at(2)));
    log.save_committed(committed).await.unwrap();
    log.disk().remove_line(&other).await.unwrap();
    let stored = log.disk().open_lines()["main.e1"].wal.metadata();
    assert_eq!(stored.committed, Some(sample::at(2)));
}
