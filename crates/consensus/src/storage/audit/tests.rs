//! Tests of audit trails: restarts, torn and damaged rows, gaps and copies.

use std::io::Write;

use domain::audit::{Head, Kind, Row, Verdict};
use domain::primitives::encoding;
use domain::state::State;
use openraft::EntryPayload;
use serde::Serialize;

use super::{BackupTimes, Error, Trail, Trails, segment};
use crate::storage::frame;
use crate::storage::layout;
use crate::storage::raft::Proposed;
use crate::storage::sample;

/// Returns the first `count` audit rows of the sample main line.
pub(crate) fn rows(count: usize) -> Vec<Row> {
    let mut state = State::unfounded();
    let mut rows = Vec::new();
    for entry in sample::history(count as u64 + 2) {
        let at = crate::storage::raft::log_id(&entry.log_id);
        if let EntryPayload::Normal(Proposed(envelope)) = entry.payload {
            let line = domain::LineId::Main;
            rows.extend(domain::apply(&mut state, &line, at, &envelope).audit);
        }
    }
    rows.truncate(count);
    assert_eq!(rows.len(), count);
    rows
}

fn gap(start: u64, end: u64) -> std::ops::Range<u64> {
    start..end
}

fn head(rows: &[Row]) -> Head {
    rows.last().map_or_else(Head::default, Row::head)
}

#[test]
fn replaying_the_log_after_a_restart_adds_no_duplicate_audit_rows() {
    let folder = tempfile::tempdir().unwrap();
    let rows = rows(20);
    {
        let trail = Trail::open(folder.path(), &sample::main_line()).unwrap();
        trail.append(&rows[..5]).unwrap();
        trail.append(&rows[5..20]).unwrap();
        assert_eq!(trail.durable_up_to(), 0);
        trail.sync().unwrap();
        assert_eq!(trail.durable_up_to(), 20);
    }
    let trail = Trail::open(folder.path(), &sample::main_line()).unwrap();
    trail.append(&rows).unwrap();
    assert_eq!(trail.rows(0..100, usize::MAX).unwrap(), rows);
    assert_eq!(trail.rows(3..9, 4).unwrap(), rows[3..7]);
    assert_eq!(trail.verify(&head(&rows)).unwrap(), 20);
    assert_eq!(trail.missing(), []);
}

#[test]
fn partly_written_last_audit_row_is_truncated_and_restored_by_log_replay() {
    let folder = tempfile::tempdir().unwrap();
    let rows = rows(6);
    let line = sample::main_line();
    let path = layout::audit(folder.path(), &line).join("00000000000000000000.audit");
    Trail::open(folder.path(), &line)
        .unwrap()
        .append(&rows)
        .unwrap();
    let whole = std::fs::read(&path).unwrap();
    // Four ways in which a crash can leave the file: one byte short, almost empty, with the last
    // row zeroed, and with everything after the first sector zeroed.
    let mut ends = vec![whole[..whole.len() - 1].to_vec(), whole[..2].to_vec()];
    let last_row = segment::encode("main.e1", &rows[5..]).unwrap();
    let mut zeros = whole[..whole.len() - last_row.len()].to_vec();
    zeros.resize(whole.len(), 0);
    ends.push(zeros);
    let mut zeros = whole[..512].to_vec();
    zeros.resize(whole.len(), 0);
    ends.push(zeros);
    for torn in ends {
        std::fs::write(&path, torn).unwrap();
        let trail = Trail::open(folder.path(), &line).unwrap();
        assert!(trail.head().sequence < 6);
        trail.append(&rows).unwrap();
        assert_eq!(trail.verify(&head(&rows)).unwrap(), 6);
    }
    assert_eq!(std::fs::read(&path).unwrap(), whole);
}

#[test]
fn appends_return_to_the_previous_audit_file_if_a_crash_left_the_newest_without_a_full_row() {
    let folder = tempfile::tempdir().unwrap();
    let rows = rows(6);
    let line = sample::main_line();
    let files = layout::audit(folder.path(), &line);
    let trail = Trail::open(folder.path(), &line).unwrap();
    trail.append(&rows[..4]).unwrap();
    trail.close_segment();
    trail.append(&rows[4..5]).unwrap();
    drop(trail);
    let row = segment::encode("main.e1", &rows[4..5]).unwrap();
    let file = files.join("00000000000000000004.audit");
    std::fs::write(file, &row[..row.len() / 2]).unwrap();
    // New rows go to the first file again, and a second power cut leaves the last one partly
    // written.
    let trail = Trail::open(folder.path(), &line).unwrap();
    trail.append(&rows).unwrap();
    drop(trail);
    let first = files.join("00000000000000000000.audit");
    let whole = std::fs::read(&first).unwrap();
    std::fs::write(&first, &whole[..whole.len() - 1]).unwrap();
    let trail = Trail::open(folder.path(), &line).unwrap();
    assert_eq!(trail.head(), head(&rows[..5]));
    trail.append(&rows).unwrap();
    assert_eq!(trail.verify(&head(&rows)).unwrap(), 6);
}

#[test]
fn reader_does_not_truncate_a_row_that_is_being_written() {
    let folder = tempfile::tempdir().unwrap();
    let rows = rows(6);
    let line = sample::main_line();
    let path = layout::audit(folder.path(), &line).join("00000000000000000000.audit");
    let trails = Trails::new(folder.path());
    trails.for_line(&line).unwrap().append(&rows[..5]).unwrap();
    let row = segment::encode("main.e1", &rows[5..]).unwrap();
    let (begin, end) = row.split_at(row.len() / 2);
    let mut file = std::fs::File::options().append(true).open(&path).unwrap();
    file.write_all(begin).unwrap();
    let read = trails
        .for_line(&line)
        .unwrap()
        .rows(0..100, usize::MAX)
        .unwrap();
    assert_eq!(read, rows[..5]);
    file.write_all(end).unwrap();
    let trail = Trail::open(folder.path(), &line).unwrap();
    assert_eq!(trail.verify(&head(&rows)).unwrap(), 6);
}

#[test]
fn partial_row_from_failed_write_is_truncated_before_next_append() {
    let folder = tempfile::tempdir().unwrap();
    let rows = rows(6);
    let line = sample::main_line();
    let path = layout::audit(folder.path(), &line).join("00000000000000000000.audit");
    let trail = Trail::open(folder.path(), &line).unwrap();
    trail.append(&rows[..5]).unwrap();
    let mut file = std::fs::File::options().append(true).open(&path).unwrap();
    file.write_all(b"half a row").unwrap();
    trail.inner().open = None;
    trail.append(&rows[5..]).unwrap();
    assert_eq!(trail.verify(&head(&rows)).unwrap(), 6);
}

#[test]
fn a_damaged_row_in_the_middle_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let line = sample::main_line();
    let path = layout::audit(folder.path(), &line).join("00000000000000000000.audit");
    Trail::open(folder.path(), &line)
        .unwrap()
        .append(&rows(6))
        .unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let error = Trail::open(folder.path(), &line).unwrap_err();
    let Error::Damaged { file, sequence, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!(file, &path);
    assert!((1..5).contains(sequence), "{error}");
}

/// A row with a field that this version does not know.
#[derive(Serialize)]
struct ExtendedRow<'a> {
    #[serde(flatten)]
    row: &'a Row,
    mood: &'a str,
}

#[test]
fn row_from_newer_version_is_not_truncated_or_reported_as_damage() {
    let folder = tempfile::tempdir().unwrap();
    let rows = rows(6);
    let line = sample::main_line();
    let path = layout::audit(folder.path(), &line).join("00000000000000000000.audit");
    Trail::open(folder.path(), &line)
        .unwrap()
        .append(&rows[..5])
        .unwrap();
    let before = std::fs::read(&path).unwrap();
    let context = segment::context("main.e1", 5);
    let framed = |row: &[u8]| {
        let mut framed = Vec::new();
        frame::write(&mut framed, &context, row).unwrap();
        framed
    };
    let longer = ExtendedRow {
        row: &rows[5],
        mood: "good",
    };
    let (row, kind) = (encoding::encode(&rows[5]), rows[5].kind);
    for last in [
        sample::newer_version_frame(&context, &row),
        framed(&sample::with_unknown(&row, &format!("{kind:?}"))),
        framed(&encoding::encode(&longer)),
    ] {
        let written = [before.as_slice(), last.as_slice()].concat();
        std::fs::write(&path, &written).unwrap();
        let error = Trail::open(folder.path(), &line).unwrap_err();
        let Error::NewerVersion { sequence: 5, .. } = &error else {
            panic!("{error}");
        };
        assert!(sample::reports_newer_version(&error.to_string()));
        assert_eq!(std::fs::read(&path).unwrap(), written);
    }
}

#[test]
fn gap_in_the_audit_trail_can_be_filled_only_with_rows_that_match_the_hash_chain() {
    let folder = tempfile::tempdir().unwrap();
    let line = sample::main_line();
    let rows = rows(20);
    {
        let trail = Trail::open(folder.path(), &line).unwrap();
        trail.append(&rows[..4]).unwrap();
        // Simulates installing a snapshot.
        trail.skip_to(head(&rows[..12]));
        assert_eq!(trail.missing(), vec![gap(4, 12)]);
        trail.append(&rows[12..]).unwrap();
        trail.sync().unwrap();
        assert_eq!(trail.durable_up_to(), 4);
        assert!(trail.verify(&head(&rows)).is_err());

        let mut forged = rows[8..12].to_vec();
        forged[3].actor = "operator/somebody".to_owned();
        assert!(matches!(
            trail.fill(&forged),
            Err(Error::ChainMismatch { .. })
        ));
        assert!(matches!(
            trail.fill(&rows[4..8]),
            Err(Error::ChainMismatch { .. })
        ));
        trail.fill(&rows[8..12]).unwrap();
        assert_eq!(trail.missing(), vec![gap(4, 8)]);
    }
    let trail = Trail::open(folder.path(), &line).unwrap();
    trail.fill(&rows[4..8]).unwrap();
    trail.sync().unwrap();
    assert_eq!(trail.missing(), []);
    assert_eq!(trail.durable_up_to(), 20);
    assert_eq!(trail.verify(&head(&rows)).unwrap(), 20);
    assert_eq!(trail.rows(0..20, usize::MAX).unwrap(), rows);
}

#[test]
fn time_of_the_last_backup_is_read_from_the_audit_trail_after_a_gap_fill_or_restart() {
    let folder = tempfile::tempdir().unwrap();
    let line = sample::main_line();
    let mut rows = rows(12);
    let mut end = Head::default();
    for (index, row) in rows.iter_mut().enumerate() {
        if [2, 5].contains(&index) {
            (row.kind, row.verdict) = (Kind::BackupTaken, Verdict::Done);
        }
        row.previous = end.hash;
        end = row.head();
    }
    let known = |last: usize| BackupTimes {
        began: Some(rows[0].at),
        last: Some(rows[last].at),
    };
    let trail = Trail::open(folder.path(), &line).unwrap();
    trail.append(&rows[..2]).unwrap();
    assert_eq!(trail.backups().last, None);
    trail.append(&rows[2..4]).unwrap();
    // Simulates installing a snapshot.
    trail.skip_to(head(&rows[..8]));
    trail.append(&rows[8..]).unwrap();
    assert_eq!(trail.backups(), known(2));
    trail.fill(&rows[4..8]).unwrap();
    assert_eq!(trail.backups(), known(5));
    drop(trail);
    let trail = Trail::open(folder.path(), &line).unwrap();
    assert_eq!(trail.backups(), known(5));
}

#[test]
fn copy_of_a_branch_audit_trail_rejects_rows_beyond_the_final_row_of_the_branch() {
    let folder = tempfile::tempdir().unwrap();
    let line = sample::main_line();
    let rows = rows(20);
    let trail = Trail::open(folder.path(), &line).unwrap();
    trail.begin_at(head(&rows[..5])).unwrap();
    let final_head = head(&rows[..12]);
    trail.append_copied(&rows[5..9], &final_head).unwrap();
    trail.append_copied(&rows[7..12], &final_head).unwrap();
    assert!(matches!(
        trail.append_copied(&rows[12..13], &final_head),
        Err(Error::ChainMismatch { sequence: 12, .. })
    ));
    assert_eq!(trail.durable_up_to(), 12);
    assert_eq!(trail.verify(&final_head).unwrap(), 7);
    assert!(trail.begin_at(Head::default()).is_ok());
    assert_eq!(trail.missing(), vec![gap(0, 5)]);
}

#[test]
fn audit_rows_can_be_read_across_many_segment_files() {
    let folder = tempfile::tempdir().unwrap();
    let line = sample::main_line();
    let rows = rows(60);
    let trail = Trail::open(folder.path(), &line).unwrap();
    for row in &rows {
        trail.append(std::slice::from_ref(row)).unwrap();
        trail.close_segment();
    }
    trail.sync().unwrap();
    assert_eq!(trail.rows(10..50, usize::MAX).unwrap(), rows[10..50]);
    drop(trail);
    let files = std::fs::read_dir(layout::audit(folder.path(), &line))
        .unwrap()
        .count();
    assert_eq!(files, 61, "the segments and their summaries");
    let trail = Trail::open(folder.path(), &line).unwrap();
    assert_eq!(trail.verify(&head(&rows)).unwrap(), 60);
}
