//! Tests of bundles that a newer version wrote.

use std::io::Cursor;

use credential::keys::attestation::Attestation;
use data_encoding::BASE64;
use domain::primitives::encoding;
use serde_json::{Value, json};

use super::fixture::{Drill, keyring, keys};
use crate::Assessment;
use crate::bundle::{self, Bundle, BundleError, BundleWriter, Extract};

fn error(bytes: &[u8]) -> BundleError {
    Assessment::from_bundle(Cursor::new(bytes), &keys(1)).unwrap_err()
}

/// Asserts that the bundle is newer, and that it is damaged once its signed part is altered.
fn assert_newer(mut bytes: Vec<u8>) {
    assert!(matches!(error(&bytes), BundleError::NewerRecord));
    bytes[40] ^= 1;
    assert!(matches!(error(&bytes), BundleError::Signature));
}

/// Adds a field to an encoded struct of 16 fields or more, whose third byte counts them.
fn with_new_field(value: &impl serde::Serialize) -> Vec<u8> {
    let (name, content) = (encoding::encode("mood"), encoding::encode(&1));
    let mut encoded = [encoding::encode(value), name, content].concat();
    encoded[2] += 1;
    encoded
}

#[test]
fn signed_record_with_an_unknown_field_or_type_is_newer() {
    let drill = Drill::with_accounts(1);
    let facts = Bundle::open(Cursor::new(drill.bundle()), &keys(1))
        .unwrap()
        .facts;
    for (letter, content) in [
        (Extract::Selected as u8, with_new_field(&drill.main[0])),
        (b'f', with_new_field(&facts)),
        (b'z', Vec::new()),
    ] {
        let (mut writer, run) = drill.writer();
        writer.record(letter, &content);
        assert_newer([writer.sign(&keyring(1)).unwrap(), run].concat());
    }
}

#[test]
fn run_record_with_an_unknown_target_is_newer() {
    let drill = Drill::with_accounts(1);
    let mut facts = Bundle::open(Cursor::new(drill.bundle()), &keys(1))
        .unwrap()
        .facts;
    let mut run = json!(drill.run);
    run["targets"]["logins_per_second"] = json!(100);
    let run = run.to_string().into_bytes();
    facts.run_digest = bundle::run_digest(&run);
    assert_newer([BundleWriter::new(&facts).sign(&keyring(1)).unwrap(), run].concat());
}

#[test]
fn statement_with_an_unknown_key_is_newer_only_if_the_cluster_signed_it() {
    let with_signer = |seed| {
        let mut drill = Drill::with_accounts(1);
        let bytes = BASE64.decode(drill.run.statements[0].as_bytes()).unwrap();
        let signed: Attestation = serde_json::from_slice(&bytes).unwrap();
        let mut statement: Value = serde_json::from_str(&signed.text).unwrap();
        statement["failures"] = json!(1);
        let signed = Attestation::sign(&keyring(seed), statement.to_string()).unwrap();
        drill.run.statements[0] = BASE64.encode(&serde_json::to_vec(&signed).unwrap());
        drill
    };
    assert_newer(with_signer(1).bundle());
    assert!(!with_signer(2).assess().passed());
}

#[test]
fn later_file_format_is_newer() {
    let later = error(b"tidemark evidence 2\n....");
    assert!(matches!(later, BundleError::NewerFormat));
}
