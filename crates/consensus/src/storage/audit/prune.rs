//! Deletes audit segments whose rows are known to be stored elsewhere.
//!
//! Only whole segments are deleted, oldest first, so the rest stays one chain after a crash.

use domain::audit::Head;

use super::segment::Segment;
use super::{Error, Trail, verify_chain};
use crate::storage::layout;

/// The most segments that one call compares with another trail.
const COMPARED_MAX: usize = 64;

/// Deletes the segments whose hashes lead to `end`, the end of the archived rows. Returns the bytes
/// freed. Blocks.
///
/// A running line has applied all its rows, so those before a gap are known to be archived too. In
/// another trail, a promotion may have dropped them.
pub(crate) fn delete_archived(trail: &Trail, end: Head, is_running: bool) -> Result<u64, Error> {
    let first = if is_running {
        0
    } else {
        trail.set_floor(end);
        trail.run_leading_to(&end)?.unwrap_or(end).sequence
    };
    let mut freed = 0;
    while let Some(segment) = trail.segment_from(first)
        && segment.head.sequence <= end.sequence
    {
        freed += delete(trail, &segment)?;
    }
    Ok(freed)
}

/// Deletes the segments of `copy` whose rows `own` stores durably. The last row that both have in
/// common stays, because it shows where they fork. Returns the bytes freed. Blocks.
pub(crate) fn delete_duplicates(copy: &Trail, own: &Trail) -> Result<u64, Error> {
    own.sync()?;
    let (mut freed, floor) = (0, own.inner().floor.sequence);
    let mut from = floor;
    for _ in 0..COMPARED_MAX {
        let Some(segment) = copy.segment_from(from) else {
            break;
        };
        from = segment.head.sequence;
        let next = copy.rows(from..from + 1, 1)?;
        if next.is_empty() || next != own.rows(from..from + 1, 1)? {
            continue;
        }
        if stores(own, segment.first.max(floor), segment.head)? {
            freed += delete(copy, &segment)?;
        }
    }
    Ok(freed)
}

/// Deletes the segments of a finished trail's `copy`, if `own` stores all its rows durably. Blocks.
pub(crate) fn delete_copy(copy: &Trail, own: &Trail) -> Result<(), Error> {
    let segments: Vec<Segment> = copy.inner().segments.values().cloned().collect();
    // Newest first, because a fork shows there.
    for segment in segments.iter().rev() {
        if !stores(own, segment.first, segment.head)? {
            return Ok(());
        }
    }
    for segment in &segments {
        own.sync()?;
        delete(copy, segment)?;
    }
    Ok(())
}

/// Reads the trail's rows from `sequence`, and returns whether their hashes lead to `end`.
fn stores(trail: &Trail, sequence: u64, end: Head) -> Result<bool, Error> {
    let rows = trail.rows(sequence..end.sequence, usize::MAX)?;
    let start = rows.first().map(|row| Head {
        sequence,
        hash: row.previous,
    });
    Ok(start.and_then(|start| verify_chain(&rows, start).ok()) == Some(end))
}

fn delete(trail: &Trail, segment: &Segment) -> Result<u64, Error> {
    let failed = |source| Error::file(&segment.path, source);
    let mut inner = trail.inner();
    layout::remove_file(&segment.path).map_err(failed)?;
    inner.segments.remove(&segment.first);
    if inner.segments.range(segment.first..).next().is_none() {
        inner.open = None;
    }
    drop(inner);
    trail.0.unverified.remove(segment.first);
    trail.0.unindexed.remove(segment.first);
    trail.0.bookmarks.clear();
    layout::sync_folder(&trail.0.folder).map_err(failed)?;
    Ok(segment.bytes)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use domain::audit::Row;

    use super::*;
    use crate::storage::audit::tests::rows;
    use crate::storage::audit::upkeep::Upkeep;
    use crate::storage::audit::{MainHistory, Trails};
    use crate::storage::sample::main_line;

    /// Opens the trail, and appends the rows in segments of four.
    fn write(data: &Path, rows: &[Row]) -> (Trails, Trail) {
        let trails = Trails::new(data);
        let trail = trails.for_line(&main_line()).unwrap();
        for segment in rows.chunks(4) {
            trail.append(segment).unwrap();
            trail.close_segment();
        }
        (trails, trail)
    }

    fn stored(data: &Path) -> Vec<Row> {
        Trail::open(data, &main_line())
            .unwrap()
            .rows(0..u64::MAX, 100)
            .unwrap()
    }

    #[tokio::test]
    async fn pruned_rows_leave_the_disk_the_index_and_the_history_and_no_replay_restores_them() {
        let (folder, all) = (tempfile::tempdir().unwrap(), rows(16));
        let ((trails, trail), floor) = (write(folder.path(), &all), all[9].head());
        let segments = [0, 8].map(|first| trail.segment_from(first).unwrap());
        let indexed = || {
            segments
                .each_ref()
                .map(|one| trails.index().covers("main.e1", one).unwrap())
        };
        Upkeep::new(trails.clone()).pass().await;
        assert_eq!(indexed(), [true, true]);
        delete_archived(&trail, floor, false).unwrap();
        assert!(Upkeep::new(trails.clone()).pass().await.complete);
        assert_eq!(indexed(), [false, true]);
        assert_eq!(trail.missing(), []);
        let history = MainHistory::trace(&trails, floor, main_line(), Head::default()).unwrap();
        assert_eq!(history.rows(0, 100).unwrap(), all[10..]);
        assert_eq!((history.stored_count(), history.start()), (6, floor));
        write(folder.path(), &all);
        assert_eq!(stored(folder.path()), all[8..]);
    }

    #[test]
    fn rows_that_do_not_lead_to_the_archived_hash_are_kept() {
        let (folder, all) = (tempfile::tempdir().unwrap(), rows(16));
        let (_, trail) = write(folder.path(), &all[..12]);
        for end in [
            all[15].head(),
            Head {
                sequence: 10,
                ..all[0].head()
            },
        ] {
            assert_eq!(delete_archived(&trail, end, false).unwrap(), 0);
        }
        assert_eq!(stored(folder.path()), all[..12]);
    }

    #[test]
    fn node_that_installs_a_snapshot_fills_its_trail_only_from_the_floor() {
        let (folder, all) = (tempfile::tempdir().unwrap(), rows(16));
        let (_, trail) = write(folder.path(), &all[..6]);
        trail.skip_to(all[13].head());
        trail.set_floor(all[9].head());
        assert_eq!(trail.missing().pop(), Some(10..14));
        trail.fill(&all[10..14]).unwrap();
        delete_archived(&trail, all[9].head(), true).unwrap();
        trail.append(&all[14..]).unwrap();
        assert_eq!(trail.missing(), []);
        assert_eq!(stored(folder.path()), all[10..]);
    }

    #[test]
    fn former_copy_keeps_its_fork_and_the_rows_that_the_node_has_not_copied() {
        let ([old, new], all) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), rows(20));
        let mut forked = all.clone();
        for at in 12..20 {
            forked[at].by = "dropped".to_owned();
            forked[at].previous = forked[at - 1].hash();
        }
        let ((_, copy), (_, own)) = (write(old.path(), &forked), write(new.path(), &[]));
        own.skip_to(all[19].head());
        own.fill(&all[6..]).unwrap();
        assert_eq!(delete_duplicates(&copy, &own).unwrap(), 0);
        own.fill(&all[..6]).unwrap();
        delete_duplicates(&copy, &own).unwrap();
        assert_eq!(stored(old.path()), forked[8..]);
    }

    #[test]
    fn copy_of_a_finished_trail_is_deleted_only_if_the_node_has_all_its_rows() {
        let all = rows(10);
        let mut forked = all.clone();
        forked[9].by = "another".to_owned();
        for (copied, left) in [(&all[..9], 10), (&forked[..], 10), (&all[..], 0)] {
            let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let ((_, copy), (_, own)) = (write(old.path(), &all), write(new.path(), copied));
            delete_copy(&copy, &own).unwrap();
            assert_eq!(stored(old.path()), all[..left]);
            assert_eq!(stored(new.path()), copied);
        }
    }

    #[test]
    fn quiet_trail_keeps_less_than_a_week_of_archived_rows() {
        let (folder, mut all) = (tempfile::tempdir().unwrap(), rows(16));
        for day in 1..16 {
            all[day].at = all[day - 1].at.plus(86_400_000);
            all[day].previous = all[day - 1].hash();
        }
        let (_, trail) = write(folder.path(), &[]);
        for row in all.chunks(1) {
            trail.append(row).unwrap();
        }
        delete_archived(&trail, all[9].head(), true).unwrap();
        assert_eq!(stored(folder.path()), all[7..]);
    }
}
