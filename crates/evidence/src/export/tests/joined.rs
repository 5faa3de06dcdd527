//! Tests of trails that come in several parts.

use std::collections::BTreeSet;
use std::ops::Range;

use domain::State;
use domain::audit::RepeatReason;
use domain::removal::ledger::Cause;
use domain::removal::{AccessTarget, Removal, RemovedAccess};

use super::*;
use crate::export::dropped::{DroppedRemovals, KnownChain, TrailReader};
use crate::export::joined::{
    LinearTrail, MAIN, PartError, PartReader, RowSink, RowSpool, TrailError, TrailExtent,
    TrailJoiner,
};

const CLUSTER: ClusterId = ClusterId([7; 16]);

type NamedPart = (&'static str, Vec<u8>);

/// Continues the rows up to `end`. Every tenth new one suspends an account that `tag` names.
fn continued(mut chain: Vec<Row>, end: u64, tag: &str) -> Vec<Row> {
    let mut head = chain.last().map(Row::head).unwrap_or_default();
    for mut row in rows(head, end - head.sequence) {
        (row.previous, row.detail) = (head.hash, Some(tag.to_owned()));
        if row.sequence % 10 == 5 {
            let account = format!("{tag}{}", row.sequence).parse().unwrap();
            (row.kind, row.repeat) = (Kind::AccountSuspended, Some(RepeatReason::Suspension));
            row.removed = Some(Box::new(RemovedAccess {
                of: AccessTarget::Account(account),
                removals: vec![Removal::Suspension],
                at: None,
            }));
        }
        head = row.head();
        chain.push(row);
    }
    chain
}

fn trail() -> Vec<Row> {
    continued(Vec::new(), 60, "A")
}

fn sign(cluster: ClusterId, epoch: u64, last: &Row, claim: Claim) -> Vec<u8> {
    let line = LineId::Main;
    let body = CheckpointBody {
        trail: Trail::Line(LineRef {
            cluster,
            line,
            epoch,
        }),
        head: last.head(),
        at: AT,
        claim,
    };
    checkpoint(&keyring(1).sign_checkpoint(body).unwrap())
}

fn export_of(cluster: ClusterId, epoch: u64, rows: &[Row]) -> Vec<u8> {
    let first = rows[0].sequence;
    let end = sign(
        cluster,
        epoch,
        rows.last().unwrap(),
        Claim::Export { first },
    );
    let records = rows.iter().flat_map(row).collect();
    [BEGINNING.to_vec(), records, end].concat()
}

fn part(name: &'static str, rows: &[Row]) -> NamedPart {
    (name, export_of(CLUSTER, 1, rows))
}

fn feed(name: &'static str, rows: &[Row]) -> NamedPart {
    let line = |row: &Row| {
        let hash = row.hash().to_string();
        serde_json::json!({ "line": "main", "hash": hash, "record": row }).to_string() + "\n"
    };
    (name, rows.iter().map(line).collect::<String>().into_bytes())
}

fn pass(reader: &mut impl PartReader, parts: &[NamedPart]) -> Result<(), PartError> {
    for (name, bytes) in parts {
        reader.begin_part(name);
        for chunk in bytes.chunks(97) {
            reader.take(chunk)?;
        }
        reader.end_part()?;
    }
    Ok(())
}

impl RowSink for Vec<u64> {
    fn add(&mut self, row: &Row) -> Result<(), String> {
        self.push(row.sequence);
        Ok(())
    }
}

fn join(parts: &[NamedPart]) -> Result<(Vec<u64>, TrailExtent), PartError> {
    let joiner = TrailJoiner::new(MAIN, &[key(&keyring(1))]);
    let mut trail = LinearTrail::new(joiner, Vec::<u64>::new());
    pass(&mut trail, parts)?;
    Ok(trail.finish())
}

/// Reads the parts for a restore of a backup that ends with the row `last`.
fn restore(last: &Row, parts: &[NamedPart]) -> Result<DroppedRemovals, PartError> {
    let known = KnownChain {
        cause: Cause::Restore,
        cluster: CLUSTER,
        head: last.head(),
        earlier: BTreeSet::new(),
        backup_clock: Some(last.at),
        branches: BTreeSet::new(),
    };
    let mut reader = TrailReader::new(known, &State::default(), &keyring(1));
    pass(&mut reader, parts)?;
    reader.finish()
}

/// The accounts of the signed items, and of the unsigned ones.
fn held(found: &DroppedRemovals) -> [String; 2] {
    [&found.signed, &found.unsigned].map(|items| {
        let accounts: Vec<_> = items.iter().map(|item| item.of.to_string()).collect();
        accounts.join(" ")
    })
}

#[test]
fn overlapping_and_repeated_parts_give_each_record_once() {
    let rows = trail();
    let ranges: [&[Range<usize>]; 4] = [
        &[0..20, 20..40, 40..60],
        &[0..30, 20..50, 45..60],
        &[0..60, 0..60, 10..20],
        &[0..20, 0..40, 30..40, 40..60],
    ];
    for ranges in ranges {
        let parts = ranges.iter().map(|range| part("a", &rows[range.clone()]));
        let parts: Vec<_> = parts.collect();
        let (read, extent) = join(&parts).unwrap();
        assert_eq!(read, Vec::from_iter(0..60), "{ranges:?}");
        assert!(extent.holes.is_empty() && extent.warnings().is_empty());
        let found = restore(&rows[11], &parts).unwrap();
        assert_eq!(held(&found), ["A15 A25 A35 A45 A55", ""], "{ranges:?}");
        assert_eq!((found.records, found.covered_until), (48, rows[59].at));
    }
}

#[test]
fn missing_part_is_named_and_stops_a_restore_only_if_it_follows_the_backup() {
    let rows = trail();
    let parts = [part("old", &rows[..20]), part("live", &rows[40..])];
    let (read, extent) = join(&parts).unwrap();
    let expected = "live: an archive is missing: no file has records 20 to 39";
    assert_eq!(read.len(), 40);
    assert_eq!(extent.holes[0].error().to_string(), expected);
    let refused = restore(&rows[11], &parts).unwrap_err();
    assert_eq!(refused.to_string(), expected);
    let alone = restore(&rows[11], &parts[1..]).unwrap_err();
    assert!(alone.to_string().ends_with("records 12 to 39"), "{alone}");
    assert_eq!(held(&restore(&rows[39], &parts).unwrap()), ["A45 A55", ""]);
    let unsorted = join(&[parts[1].clone(), parts[0].clone()]).unwrap_err();
    assert_eq!(unsorted.cause, TrailError::OutOfOrder("live".to_owned()));
}

#[test]
fn altered_part_is_named_even_if_it_only_repeats_another() {
    let rows = trail();
    let whole = [
        part("first", &rows[..6]),
        part("repeat", &rows[2..5]),
        part("overlap", &rows[4..9]),
    ];
    for (index, (name, bytes)) in whole.iter().enumerate() {
        for at in (0..bytes.len()).step_by(11) {
            let mut parts = whole.clone();
            parts[index].1[at] ^= 1;
            // A longer length makes the file look truncated.
            let named = match join(&parts) {
                Ok((_, extent)) => extent.warnings().concat(),
                Err(error) => error.to_string(),
            };
            assert!(named.contains(*name), "byte {at}: {named}");
        }
    }
}

#[test]
fn truncated_part_counts_up_to_its_last_whole_record() {
    let rows = trail();
    let cut = |name, rows: &[Row]| {
        let records: Vec<u8> = rows.iter().flat_map(row).collect();
        (name, [BEGINNING, &records[..records.len() - 3]].concat())
    };
    let parts = [part("archive", &rows[..20]), cut("torn", &rows[20..37])];
    let (read, extent) = join(&parts).unwrap();
    assert_eq!(read, Vec::from_iter(0..36));
    assert_eq!(extent.cut_end.unwrap().part, "torn");
    let found = restore(&rows[11], &parts).unwrap();
    assert_eq!(held(&found), ["A15", "A25 A35"]);
    assert_eq!(found.covered_until, rows[19].at);
    assert!(found.warnings[0].starts_with("torn: the trail is truncated"));

    let parts = [&parts[..], &[part("live", &rows[30..])]].concat();
    assert_eq!(join(&parts).unwrap().1.cut_end, None);
    let found = restore(&rows[11], &parts).unwrap();
    assert_eq!(held(&found), ["A15 A25 A35 A45 A55", ""]);
}

#[test]
fn part_of_another_cluster_is_named() {
    let (rows, other) = (trail(), continued(Vec::new(), 40, "B"));
    for range in [0..10, 20..40, 30..40] {
        let foreign = ("foreign", export_of(ClusterId([8; 16]), 1, &other[range]));
        let parts = [part("own", &rows[..20]), foreign];
        for error in [join(&parts).err(), restore(&rows[11], &parts).err()] {
            let error = error.unwrap();
            assert_eq!(error.part, "foreign");
            assert!(matches!(error.cause, TrailError::OtherCluster { .. }));
        }
    }
}

#[test]
fn both_sides_of_a_promotion_cannot_be_listed_together_but_a_restore_holds_both() {
    let old = continued(Vec::new(), 50, "A");
    let new = continued(old[..30].to_vec(), 60, "B");
    let archive = part("archive", &old[..20]);
    for (end, expected) in [
        (60, "A15 A25 B35 A35 B45 A45 B55"),
        (40, "A15 A25 B35 A35 A45"),
    ] {
        let promoted = ("west", export_of(CLUSTER, 2, &new[20..end]));
        let parts = [archive.clone(), part("east", &old[20..]), promoted];
        let fork = join(&parts).unwrap_err();
        assert_eq!(fork.part, "west");
        assert_eq!(fork.cause, TrailError::Fork("east".to_owned()));
        let found = restore(&old[11], &parts).unwrap();
        assert_eq!(held(&found), [expected, ""]);
        assert_eq!(found.covered_until, old[49].at);
    }
}

#[test]
fn feed_continues_an_archive_and_its_files_come_in_any_order() {
    let rows = trail();
    let parts = [
        part("archive", &rows[..30]),
        feed("new", &rows[40..]),
        feed("old", &rows[22..48]),
    ];
    let found = restore(&rows[11], &parts).unwrap();
    assert_eq!(held(&found), ["A15 A25", "A35 A45 A55"]);
    assert_eq!(found.covered_until, rows[29].at);
    let holed = restore(&rows[11], &parts[..2]).unwrap_err();
    assert_eq!(holed.part, "new");
    let foreign = feed("foreign", &continued(Vec::new(), 60, "B")[22..]);
    let refused = restore(&rows[11], &[parts[0].clone(), foreign]).unwrap_err();
    assert_eq!(refused.cause, TrailError::Unlinked(12));
}

#[test]
fn only_a_verifier_checks_the_rules_and_it_carries_them_across_an_overlap() {
    let mut rows = rows(Head::default(), 6);
    // An approval with no request before it is accepted only at the start of a trail.
    rows[5].kind = Kind::ChangeApproved;
    let parts = [part("first", &rows[..4]), part("second", &rows[2..])];
    assert_eq!(join(&parts).unwrap().0.len(), 6);
    let verify = |parts: &[NamedPart]| {
        let joiner = TrailJoiner::new(MAIN, &[]).checking_rules();
        pass(&mut LinearTrail::new(joiner, ()), parts)
    };
    assert_eq!(verify(&parts[1..]), Ok(()));
    let error = verify(&parts).unwrap_err().to_string();
    assert!(error.contains("was never made"), "{error}");
}

#[test]
fn spool_returns_its_records_newest_first() {
    let mut spool = RowSpool::new(tempfile::tempfile().unwrap());
    for count in [200, 0, 64, 3] {
        let rows = rows(Head::default(), count);
        spool.clear();
        for row in &rows {
            spool.push(row).unwrap();
        }
        let mut read = Vec::new();
        spool.read_backwards(|row| read.push(row.clone())).unwrap();
        assert!(read.iter().eq(rows.iter().rev()), "{count}");
    }
}
