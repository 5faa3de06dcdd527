//! Tests the exit codes of the verifiers for files of a newer version.

use std::fs;

use credential::entropy::SeededEntropy;
use credential::keys::checkpoint::{CheckpointBody, Claim, Trail};
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use domain::audit::{Head, Link};
use domain::primitives::encoding;
use domain::{ClusterId, Digest, NodeId, UnixMs};
use evidence::export;

use crate::cluster::{code_and_text, tidemark, with};
use crate::exit::{MISMATCH, PRE_CHECK};

#[derive(serde::Serialize)]
struct NewerRow {
    sequence: u64,
    previous: Digest,
    kind: &'static str,
}

/// Returns a signed export of one row that no version can decode yet, and the row's hash.
fn newer_export(keyring: &Keyring) -> (Vec<u8>, Digest) {
    let row = encoding::encode(&NewerRow {
        sequence: 0,
        previous: Head::default().hash,
        kind: "Teleported",
    });
    let head = Link::from_encoding(&row).unwrap().after;
    let (cluster, node) = (ClusterId([7; 16]), NodeId(1));
    let checkpoint = keyring.sign_checkpoint(CheckpointBody {
        trail: Trail::Reads { cluster, node },
        head,
        at: UnixMs(0),
        claim: Claim::Export { first: 0 },
    });
    let length = u32::try_from(row.len()).unwrap().to_be_bytes();
    let checkpoint = export::checkpoint(&checkpoint.unwrap());
    let file = [export::BEGINNING, b"r", &length, &row, &checkpoint].concat();
    (file, head.hash)
}

#[test]
fn newer_file_exits_with_3_and_an_altered_one_with_7() {
    let keys = key_file::generate(UnixMs(0), &SeededEntropy::new(1));
    let keyring = Keyring::parse(&keys).ok().unwrap();
    let key = keyring.checkpoint_keys().next().unwrap().1.to_string();
    let file = tempfile::NamedTempFile::new().unwrap();
    let expect = |bytes: &[u8], command: &[&str], code: i32| {
        fs::write(file.path(), bytes).unwrap();
        let output = tidemark(&with(command, &[file.path().to_str().unwrap()]));
        let (found, text) = code_and_text(&output);
        assert_eq!(found, code, "{command:?}: {text}");
        let says_newer = text.contains("newer than this tidemark version");
        assert_eq!(says_newer, code == PRE_CHECK, "{command:?}: {text}");
    };
    let (mut newer, head) = newer_export(&keyring);
    let (head, other) = (head.to_string(), Digest::ZERO.to_string());
    let verify = ["audit", "verify", "--key", &key];
    expect(&newer, &verify, PRE_CHECK);
    expect(&newer, &["audit", "verify", "--head", &head], PRE_CHECK);
    expect(&newer, &["audit", "verify", "--head", &other], MISMATCH);
    let kind = newer.windows(4).position(|word| word == b"Tele").unwrap();
    newer[kind] ^= 1;
    expect(&newer, &verify, MISMATCH);

    expect(b"tidemark audit 3\n", &verify, PRE_CHECK);
    expect(
        b"tidemark evidence 2\n",
        &["drill", "verify", "--key", &key],
        PRE_CHECK,
    );
    expect(b"tidemark backup 2\n", &["backup", "show"], PRE_CHECK);
    let summary = br#"{"schema": "tidemark.drill-report/1", "mood": "calm"}"#;
    expect(summary, &["drill", "verify"], PRE_CHECK);
}
