//! Tests that every change to a backup file is detected.

use domain::audit::Head;
use domain::primitives::id::{ClusterId, NodeId};
use domain::state::Digests;
use domain::topology::backup::BackupId;
use domain::{LogId, UnixMs};

use super::*;
use crate::entropy::SeededEntropy;
use crate::keys::key_file;

fn keyring(seed: u64) -> Keyring {
    let text = key_file::generate(UnixMs(0), &SeededEntropy::new(seed));
    Keyring::parse(&text).unwrap()
}

fn backup_at(index: u64) -> Backup {
    Backup {
        id: BackupId([9; 16]),
        cluster: ClusterId([7; 16]),
        title: "test".to_owned(),
        epoch: 1,
        log: LogId {
            term: 1,
            node: 1,
            index,
        },
        clock: UnixMs(5),
        digests: Digests {
            account: Digest::ZERO,
            full: Digest::ZERO,
        },
        audit: Head::default(),
        accounts: 3,
        taken_at: UnixMs(6),
        node: NodeId(1),
        by: "alice".parse().unwrap(),
        keys: vec![1, 2],
    }
}

const PIECES: [&[u8]; 4] = [b"one", b"", b"three is longer", b"four"];

/// Returns a backup file in parts: the header, each piece, the last piece and the checksum.
fn parts(keyring: &Keyring, index: u64, salt: u64) -> Vec<Vec<u8>> {
    let (mut writer, header) =
        BackupWriter::begin(keyring, backup_at(index), None, &SeededEntropy::new(salt)).unwrap();
    let mut parts = vec![header];
    parts.extend(PIECES.map(|piece| writer.piece(piece).unwrap()));
    let mut end = writer.end().unwrap();
    let sum = end.split_off(end.len() - 33);
    parts.extend([end, sum]);
    parts
}

/// Joins the parts and appends a matching checksum, as a forger would.
fn with_checksum(parts: &[Vec<u8>]) -> Vec<u8> {
    let mut all = parts.concat();
    all.push(KIND_CHECKSUM);
    let mut sum = Hasher::default();
    sum.add(&all);
    all.extend_from_slice(&sum.digest().0);
    all
}

fn open(keyring: &Keyring, file: &[u8]) -> Result<Vec<u8>, io::Error> {
    let mut content = Vec::new();
    BackupReader::open(keyring, file)?.read_to_end(&mut content)?;
    Ok(content)
}

#[test]
fn backup_decrypts_with_its_key_and_its_checksum_verifies_without_the_key() {
    let file = parts(&keyring(1), 4, 1).concat();
    assert_eq!(open(&keyring(1), &file).unwrap(), PIECES.concat());
    assert_eq!(check(file.as_slice()).unwrap(), backup_at(4));
    assert_eq!(read_header(file.as_slice()).unwrap(), backup_at(4));
    assert_eq!(
        BackupReader::open(&keyring(1), file.as_slice())
            .unwrap()
            .backup(),
        &backup_at(4)
    );
}

#[test]
fn two_backups_of_the_same_state_share_no_ciphertext() {
    let [one, other] = [1, 2].map(|salt| parts(&keyring(1), 4, salt));
    for (one, other) in one.iter().zip(&other) {
        assert_ne!(one, other);
    }
}

#[test]
fn any_altered_byte_is_detected_with_or_without_the_key() {
    let keyring = keyring(1);
    let file = parts(&keyring, 4, 1).concat();
    for at in 0..file.len() {
        let mut altered = file.clone();
        altered[at] ^= 1;
        assert!(check(altered.as_slice()).is_err(), "byte {at}");
        assert!(open(&keyring, &altered).is_err(), "byte {at}");
    }
}

#[test]
fn one_pass_separates_damage_from_a_wrong_key() {
    let is_intact = |keyring: &Keyring, file: &[u8]| match BackupReader::open(keyring, file) {
        Ok(mut reader) => {
            assert!(reader.read_to_end(&mut Vec::new()).is_err());
            reader.check_rest().is_ok()
        }
        Err(error) => matches!(error, Error::Key { .. }),
    };
    let (ours, theirs) = (keyring(1), keyring(2));
    let file = parts(&ours, 4, 1).concat();
    assert!(is_intact(&theirs, &file));
    for at in 0..file.len() {
        let mut altered = file.clone();
        altered[at] ^= 1;
        assert!(!is_intact(&ours, &altered), "byte {at}");
        assert!(!is_intact(&ours, &file[..at]), "{at} bytes");
    }
}

#[test]
fn truncated_or_extended_backup_is_rejected() {
    let keyring = keyring(1);
    let file = parts(&keyring, 4, 1).concat();
    for length in 0..file.len() {
        assert!(check(&file[..length]).is_err(), "{length} bytes");
        assert!(open(&keyring, &file[..length]).is_err(), "{length} bytes");
    }
    let longer = [file, vec![0]].concat();
    assert!(check(longer.as_slice()).is_err());
    assert!(open(&keyring, &longer).is_err());
}

#[test]
fn tampered_backup_chunks_fail_decryption_even_with_a_recomputed_checksum() {
    let ours = keyring(1);
    let mut whole = parts(&ours, 4, 1);
    whole.pop();
    assert!(open(&ours, &with_checksum(&whole)).is_ok());
    let another = parts(&ours, 4, 2);
    for at in 0..whole.len() {
        let mut parts = whole.clone();
        let last = parts[at].len() - 1;
        parts[at][last] ^= 1;
        assert!(
            open(&ours, &with_checksum(&parts)).is_err(),
            "part {at} altered"
        );
        let mut parts = whole.clone();
        parts.remove(at);
        assert!(
            open(&ours, &with_checksum(&parts)).is_err(),
            "part {at} removed"
        );
        let mut parts = whole.clone();
        parts.insert(at, whole[at].clone());
        assert!(
            open(&ours, &with_checksum(&parts)).is_err(),
            "part {at} repeated"
        );
        let mut parts = whole.clone();
        parts[at].clone_from(&another[at]);
        assert!(
            open(&ours, &with_checksum(&parts)).is_err(),
            "part {at} taken from another backup"
        );
        if at > 0 {
            let mut parts = whole.clone();
            parts.swap(at - 1, at);
            assert!(
                open(&ours, &with_checksum(&parts)).is_err(),
                "part {at} moved"
            );
        }
    }
    // Cut the file off after each piece. It must fail to decrypt, even with the real last piece
    // appended.
    for length in 1..whole.len() - 1 {
        let mut parts = whole[..length].to_vec();
        assert!(
            open(&ours, &with_checksum(&parts)).is_err(),
            "{length} pieces"
        );
        parts.push(whole[whole.len() - 1].clone());
        assert!(
            open(&ours, &with_checksum(&parts)).is_err(),
            "{length} pieces"
        );
    }
}

#[test]
fn backup_whose_header_was_swapped_for_another_fails_decryption() {
    let ours = keyring(1);
    let mut whole = parts(&ours, 4, 1);
    whole.pop();
    // Swap in a header with the same salt, so that the file's key stays the same.
    whole[0].clone_from(&parts(&ours, 5, 1)[0]);
    let file = with_checksum(&whole);
    assert_eq!(check(file.as_slice()).unwrap(), backup_at(5));
    assert!(open(&ours, &file).is_err());
}

#[test]
fn backup_needs_the_matching_encryption_key() {
    let file = parts(&keyring(1), 4, 1).concat();
    assert!(open(&keyring(2), &file).is_err());
    let mut lacking = backup_at(4);
    lacking.keys = vec![7];
    let refused = BackupWriter::begin(&keyring(1), lacking, None, &SeededEntropy::new(1));
    assert!(matches!(refused, Err(Error::Key { key: 7 })));
    // Key 2 is not an encryption key, so it cannot encrypt a backup.
    let mut digest = backup_at(4);
    digest.keys = vec![2];
    let refused = BackupWriter::begin(&keyring(1), digest, None, &SeededEntropy::new(1));
    assert!(matches!(refused, Err(Error::Key { key: 2 })));
}

#[test]
fn file_with_wrong_magic_is_reported_as_not_a_backup() {
    for file in [&b""[..], b"tidemark audit 1\n", b"tidemark backup 0\n...."] {
        assert!(matches!(check(file), Err(Error::NotABackup)));
    }
    let later = &b"tidemark backup 2\n...."[..];
    assert!(matches!(check(later), Err(Error::NewerFormat)));
}
