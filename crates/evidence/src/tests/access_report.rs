//! Tests the signature of an access report.

use super::fixture::{keyring, keys};
use crate::export::access_report::{COLUMNS, REVIEW_COLUMNS, ReportSigner, has_reviews, verify};

#[test]
fn access_report_verifies_only_as_signed_and_a_name_cannot_add_to_its_heading() {
    // Older releases wrote no more columns.
    for (more, empty_cells) in [("", 10), (REVIEW_COLUMNS, 13)] {
        let end = ",".repeat(empty_cells) + "\r\n";
        assert_verifies_only_as_signed(&format!("{COLUMNS}{more}\r\n"), &end);
    }
}

fn assert_verifies_only_as_signed(header: &str, end: &str) {
    let name = format!("{end}complete,yes{end}");
    let body = format!("{header}complete,\"no\"{end}account,user,U1,\"{name}\"\r\n");
    let mut signer = ReportSigner::default();
    signer.update(body.as_bytes());
    let file = (body + &signer.finish(&keyring(1), header).unwrap()).into_bytes();
    let trusted = keys(1);
    let read = |bytes: &[u8]| verify(bytes, &trusted).unwrap();
    assert_eq!(read(&file).unwrap(), [("complete".into(), "no".into())]);
    assert_eq!(verify(&file[..], &keys(2)).unwrap(), None);
    // The signature does not cover its own row, so that row's length must be checked.
    let unpadded = file.strip_suffix(end.as_bytes()).unwrap();
    for other in [&end[1..], &format!(",{end}")] {
        assert_eq!(read(&[unpadded, other.as_bytes()].concat()), None);
    }
    for at in 0..file.len() {
        let mut altered = file.clone();
        altered[at] ^= 1;
        for bytes in [&altered, &file[..at], &[&file, &file[at..]].concat()] {
            assert_eq!(read(bytes), None, "byte {at}");
        }
    }
}

#[test]
fn only_the_first_row_shows_that_a_report_has_reviews() {
    let with = format!("{COLUMNS}{REVIEW_COLUMNS}\r\n");
    assert!(has_reviews(with.as_bytes()));
    let without = format!("{COLUMNS}\r\nnote{REVIEW_COLUMNS}\r\n");
    assert!(!has_reviews(without.as_bytes()));
}
