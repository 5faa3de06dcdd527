//! Tests the signature of an access report.

use super::fixture::{keyring, keys};
use crate::export::access_report::{COLUMNS, PADDING, REVIEW_COLUMNS, ReportSigner, verify};

#[test]
fn access_report_verifies_only_as_signed_and_a_name_cannot_add_to_its_heading() {
    // Older releases wrote no more columns.
    for more in ["", REVIEW_COLUMNS] {
        assert_verifies_only_as_signed(&format!("{COLUMNS}{more}\r\n"));
    }
}

fn assert_verifies_only_as_signed(header: &str) {
    let name = format!("{PADDING}complete,yes{PADDING}");
    let body = format!("{header}complete,\"no\"{PADDING}account,user,U1,\"{name}\"\r\n");
    let mut signer = ReportSigner::default();
    signer.update(body.as_bytes());
    let file = (body + &signer.finish(&keyring(1)).unwrap()).into_bytes();
    let trusted = keys(1);
    let read = |bytes: &[u8]| verify(bytes, &trusted).unwrap();
    assert_eq!(read(&file).unwrap(), [("complete".into(), "no".into())]);
    assert_eq!(verify(&file[..], &keys(2)).unwrap(), None);
    for at in 0..file.len() {
        let mut altered = file.clone();
        altered[at] ^= 1;
        for bytes in [&altered, &file[..at], &[&file, &file[at..]].concat()] {
            assert_eq!(read(bytes), None, "byte {at}");
        }
    }
}
