//! Exports that span promotions and clock repairs.

use super::*;

fn epoch_checkpoint(by: &Keyring, epoch: u64, last: &Row, claim: Claim) -> Vec<u8> {
    let seen = CheckpointBody {
        trail: Trail::Line(LineRef {
            cluster: ClusterId([7; 16]),
            line: LineId::Main,
            epoch,
        }),
        head: last.head(),
        at: AT,
        claim,
    };
    checkpoint(&by.sign_checkpoint(seen).unwrap())
}

/// Six rows whose log ids restart at the fourth.
fn promoted_rows() -> Vec<Row> {
    let mut rows = rows(Head::default(), 6);
    let mut head = Head::default();
    for (row, index) in rows.iter_mut().zip([7, 8, 9, 1, 2, 3]) {
        row.log.index = index;
        row.previous = head.hash;
        head = row.head();
    }
    rows
}

/// Exports `promoted_rows`, with a checkpoint for each of the two given epochs.
fn records(by: &Keyring, (earlier, later): (u64, u64)) -> Vec<Vec<u8>> {
    let rows = promoted_rows();
    let mut records: Vec<_> = rows.iter().map(row).collect();
    records.insert(3, epoch_checkpoint(by, earlier, &rows[2], Claim::End));
    records.push(epoch_checkpoint(by, later, &rows[5], ALL));
    records
}

fn verify(beginning: &[u8], records: &[Vec<u8>], by: &Keyring) -> Result<ExportSummary, Fault> {
    let mut chain = ExportVerifier::trusting(&[key(by)]);
    for part in [beginning, &records.concat()].concat().chunks(5) {
        chain.take(part)?;
    }
    chain.end()
}

#[test]
fn export_across_a_promotion_verifies_as_one_chain() {
    let ours = keyring(1);
    let whole = verify(BEGINNING_WITH_EPOCHS, &records(&ours, (1, 2)), &ours).unwrap();
    assert_eq!((whole.rows, whole.first), (6, 0));
    assert_eq!(whole.epochs, [1, 2]);
    assert!(!whole.starts_late());
}

#[test]
fn log_ids_restart_only_after_the_checkpoint_of_an_earlier_epoch() {
    let ours = keyring(1);
    let good = records(&ours, (1, 2));
    assert!(verify(BEGINNING, &good, &ours).is_err());
    for epochs in [(1, 1), (2, 1)] {
        let found = verify(BEGINNING_WITH_EPOCHS, &records(&ours, epochs), &ours);
        assert!(found.is_err(), "{epochs:?}");
    }
    for at in 0..good.len() {
        let mut removed = good.clone();
        removed.remove(at);
        let found = verify(BEGINNING_WITH_EPOCHS, &removed, &ours);
        assert!(found.is_err(), "{at} removed");
    }
    for epoch in [&good[..4], &good[4..]] {
        assert!(verify(BEGINNING_WITH_EPOCHS, epoch, &ours).is_err());
    }
}

#[test]
fn export_of_a_later_epoch_alone_verifies_and_starts_late() {
    let (ours, rows) = (keyring(1), promoted_rows());
    let mut records: Vec<_> = rows[3..].iter().map(row).collect();
    let claim = Claim::Export { first: 3 };
    records.push(epoch_checkpoint(&ours, 2, &rows[5], claim));
    let whole = verify(BEGINNING, &records, &ours).unwrap();
    assert!(whole.starts_late() && !whole.restored);
}

#[test]
fn time_steps_back_only_at_a_clock_repair() {
    let ours = keyring(1);
    // The repair's own record may carry either the wrong time or the corrected time.
    for (repair, is_valid) in [(0, false), (1, true), (2, true), (3, false)] {
        let mut rows = rows(Head::default(), 6);
        rows[0].at = AT;
        rows[1].at = AT;
        rows[repair].kind = Kind::ClockRepaired;
        assert_eq!(resign_and_verify(&ours, rows).is_ok(), is_valid, "{repair}");
    }
}
