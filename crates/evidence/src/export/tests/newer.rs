//! Tests of exports that a newer version wrote.

use serde::Serialize;

use super::*;

/// Rewrites an encoded row as a newer version might write it.
type Novelty = fn(Vec<u8>) -> Vec<u8>;

const NOVELTIES: [Novelty; 2] = [with_new_field, with_new_kind];

fn with_new_field(encoded: Vec<u8>) -> Vec<u8> {
    // A row has 16 fields or more, so its third byte counts them.
    let mut encoded = [encoded, text(&"mood"), text(&["calm"])].concat();
    encoded[2] += 1;
    encoded
}

fn with_new_kind(mut encoded: Vec<u8>) -> Vec<u8> {
    let at = encoded.windows(9).position(|word| word == b"LoggedOut");
    encoded[at.unwrap()..][..9].copy_from_slice(b"LoggedOff");
    encoded
}

fn text(value: &impl Serialize) -> Vec<u8> {
    encoding::encode(value)
}

/// A signed export of the rows, of which the one at `position` is newer.
fn newer_export(mut rows: Vec<Row>, position: usize, novelty: Novelty) -> Vec<Vec<u8>> {
    let (mut records, mut head) = (Vec::new(), Head::default());
    for (at, row) in rows.iter_mut().enumerate() {
        row.previous = head.hash;
        let mut encoded = encoding::encode(row);
        if at == position {
            encoded = novelty(encoded);
        }
        head = row.head_from_encoding(&encoded);
        records.push(record(ROW, &encoded));
    }
    let body = CheckpointBody {
        trail: Trail::Line(LineRef {
            cluster: ClusterId([7; 16]),
            line: LineId::Main,
            epoch: 1,
        }),
        head,
        at: AT,
        claim: ALL,
    };
    records.push(checkpoint(&keyring(1).sign_checkpoint(body).unwrap()));
    records
}

#[test]
fn signed_row_of_a_newer_version_is_reported_as_newer_at_any_position() {
    for novelty in NOVELTIES {
        for position in 0..4 {
            let records = newer_export(rows(Head::default(), 4), position, novelty);
            let fault = read(&records, key(&keyring(1))).unwrap_err();
            let Fault::NewerRow { sequence, chain } = &fault else {
                panic!("{position}: {fault}");
            };
            assert_eq!((*sequence, chain.rows), (position as u64, 4));
        }
    }
}

#[test]
fn altered_or_truncated_export_is_damaged_even_if_it_has_a_newer_row() {
    let ours = key(&keyring(1));
    let is_damaged = |bytes: Vec<u8>| read(&[bytes], ours).is_err_and(|fault| !fault.is_newer());
    for novelty in NOVELTIES {
        let all = newer_export(rows(Head::default(), 3), 1, novelty).concat();
        for at in 0..all.len() {
            let mut altered = all.clone();
            altered[at] ^= 1;
            assert!(is_damaged(altered), "byte {at} altered");
            assert!(is_damaged(all[..at].to_vec()), "cut at byte {at}");
        }
    }
}

#[test]
fn row_that_was_altered_to_look_newer_is_damaged() {
    let (ours, rows) = (keyring(1), rows(Head::default(), 6));
    for novelty in NOVELTIES {
        for (at, position) in [(0, 0), (2, 2), (6, 5)] {
            let mut records = exported(&ours, &rows);
            records[at] = record(ROW, &novelty(encoding::encode(&rows[position])));
            assert!(!read(&records, key(&ours)).unwrap_err().is_newer(), "{at}");
        }
        let rehashed = newer_export(rows.clone(), 2, novelty);
        let fault = read(&rehashed, key(&keyring(2))).unwrap_err();
        assert!(matches!(fault, Fault::Checkpoint { .. }), "{fault}");
    }
}

#[test]
fn rules_are_checked_only_before_the_first_newer_row() {
    let mut rows = rows(Head::default(), 4);
    mark_executed(&mut rows[1], Kind::PolicySet);
    let fault = |position| {
        let records = newer_export(rows.clone(), position, with_new_field);
        read(&records, key(&keyring(1))).unwrap_err()
    };
    assert!(matches!(fault(2), Fault::Row { sequence: 1, .. }));
    assert!(fault(0).is_newer());
}

#[test]
fn later_file_format_is_reported_as_newer() {
    let fault = |start: &[u8]| ExportVerifier::default().take(start).unwrap_err();
    assert_eq!(fault(b"tidemark audit 3\n"), Fault::NewerFormat);
    for other in [&b"tidemark audit 0\n"[..], b"tidemark audit x\n", b"{"] {
        assert_eq!(fault(other), Fault::NotAnExport);
    }
}
