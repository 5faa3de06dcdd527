//! Tests of bundles whose timestamp is absent or unusable. The CLI's tests use a real authority.

use std::io::Cursor;

use data_encoding::{BASE64, HEXLOWER};
use sha2::{Digest as _, Sha256};

use super::claim_of;
use super::fixture::{Drill, HOSTILE, keyring, keys};
use crate::bundle::{Bundle, BundleError, BundleWriter, Extract};
use crate::{Anchors, Severity, view};

#[test]
fn a_missing_or_damaged_token_fails_only_if_a_timestamp_is_required() {
    let required = Anchors {
        nodes: None,
        timestamp: Some(Vec::new()),
    };
    let plain = Drill::with_accounts(1).assess().claims;
    for (result, status, cause) in [
        (None, None, "has no timestamp"),
        (
            Some(Err("timed out".to_owned())),
            Some("unavailable"),
            "the node got none: timed out",
        ),
        (
            Some(Ok(vec![0x30, 0])),
            Some("failed"),
            "not an RFC 3161 timestamp",
        ),
    ] {
        let mut drill = Drill::with_accounts(1);
        drill.timestamp = result;
        let assessment = drill.assess();
        assert_eq!(assessment.claims, plain);
        let json = serde_json::to_value(&assessment).unwrap();
        assert_eq!(json["timestamp"]["status"].as_str(), status);

        let assessment = drill.assess_with(&required);
        assert_eq!(assessment.severity(), Some(Severity::Mismatch));
        let claim = claim_of(&assessment, "timestamp");
        assert!(claim.detail.contains(cause), "{claim:?}");
    }
}

#[test]
fn the_report_has_the_token_and_the_hash_of_the_bytes_before_it() {
    let mut drill = Drill::with_accounts(1);
    let (writer, _) = drill.writer();
    let requested = HEXLOWER.encode(&writer.sha256());
    drill.timestamp = Some(Ok(b"token".to_vec()));
    let (bundle, timestamp) = (drill.bundle(), drill.assess().timestamp.unwrap());
    let (covered, rest) = bundle.split_at(usize::try_from(timestamp.bytes).unwrap());
    assert_eq!(
        HEXLOWER.encode(Sha256::digest(covered).as_slice()),
        requested
    );
    assert_eq!((timestamp.sha256, rest[0]), (requested, b't'));
    assert_eq!(timestamp.token, Some(BASE64.encode(b"token")));
}

#[test]
fn a_record_after_the_timestamp_is_refused() {
    type Addition = fn(&mut BundleWriter, &Drill);
    let additions: [Addition; 2] = [
        |writer, drill| writer.row(Extract::Selected, &drill.main[0]),
        |writer, _| writer.timestamp(Ok(Vec::new())),
    ];
    let drill = Drill::with_accounts(1);
    for add in additions {
        let (mut writer, run) = drill.writer();
        writer.timestamp(Ok(Vec::new()));
        add(&mut writer, &drill);
        let bundle = [writer.sign(&keyring(1)).unwrap(), run].concat();
        let error = Bundle::open(Cursor::new(bundle), &keys(1)).unwrap_err();
        assert!(matches!(error, BundleError::AfterTimestamp), "{error}");
    }
}

#[test]
fn a_failure_reason_stays_one_short_line_of_text() {
    let mut drill = Drill::with_accounts(1);
    let reason = format!("{HOSTILE}\ntimestamp: verified{}", "x".repeat(10_000));
    drill.timestamp = Some(Err(reason));
    let assessment = drill.assess();
    let (label, value) = assessment.provenance().pop().unwrap();
    assert_eq!(label, "No timestamp");
    assert!(
        value.len() < 500 && !value.contains(['\n', '\u{202e}']),
        "{value}"
    );
    let html = view::html(&assessment).unwrap();
    assert!(
        html.contains("No timestamp") && !html.contains("<script"),
        "{html}"
    );
}
