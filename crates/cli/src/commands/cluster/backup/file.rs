//! Reads, decrypts and verifies a backup file. Each function reads it once, so it can be a pipe.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;

use consensus::storage::image::{self, Image, Kind};
use credential::backup::{BackupReader, Deployment, Error};
use credential::keys::associated::AssociatedData;

use domain::access::keys::Key;
use domain::topology::backup::Backup;
use domain::topology::cluster::KeyProof;
use domain::{LineId, State};

use crate::commands::cluster::key::file::KeyFile;
use crate::exit::{Failure, file_failure};
use crate::stream;

/// How much is read at once.
const BUFFER_BYTES: usize = 1 << 18;

/// A decrypted backup whose contents match its header.
pub(super) struct VerifiedBackup {
    pub(super) backup: Backup,
    pub(super) deployment: Option<Deployment>,
    pub(super) state: State,
    /// The number of encrypted secrets, all of which decrypt.
    pub(super) sealed: u64,
}

/// Converts a backup error to a failure that names the file.
pub(super) fn checked<T>(path: &Path, result: Result<T, Error>) -> Result<T, Failure> {
    result.map_err(|error| match error {
        Error::File(error) => file_failure("read", path, &error),
        Error::Key { .. } => Failure::pre_check(format!("{}: {error}", path.display()))
            .next("pass --keys with the key file of the cluster that made this backup"),
        Error::NotABackup => Failure::mismatch(format!("{}: {error}", path.display())).next(
            "if it is compressed or encrypted, unpack it: zcat FILE | tidemark backup verify -",
        ),
        Error::Damaged { .. } => Failure::mismatch(format!("{}: {error}", path.display()))
            .next("use another backup, and find out how this one was damaged"),
    })
}

/// Reads the header without verifying anything.
pub(super) fn header(path: &Path) -> Result<Backup, Failure> {
    checked(path, credential::backup::read_header(reader(path)?))
}

fn reader(path: &Path) -> Result<BufReader<File>, Failure> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, stream::open_binary(path)?);
    let start = reader.fill_buf();
    if start
        .map_err(|error| file_failure("read", path, &error))?
        .is_empty()
    {
        let what = format!(
            "{} is empty, so it is not a tidemark backup",
            path.display()
        );
        return Err(Failure::mismatch(what).next("check the command that wrote it"));
    }
    Ok(reader)
}

/// Verifies the checksum, which needs no key.
pub(super) fn verify_checksum(path: &Path) -> Result<Backup, Failure> {
    checked(path, credential::backup::check(reader(path)?))
}

/// Decrypts a backup, and checks its contents against its header.
pub(super) fn open(path: &Path, keys: &KeyFile) -> Result<VerifiedBackup, Failure> {
    let mut opener = checked(
        path,
        BackupReader::open(&keys.opened.keyring, reader(path)?),
    )?;
    let backup = opener.backup().clone();
    let deployment = opener.deployment().cloned();
    let held: Vec<u32> = keys.opened.keyring.keys().map(|(id, _, _)| id).collect();
    if let Some(lacking) = backup.keys.iter().find(|id| !held.contains(id)) {
        checked(path, opener.check_rest())?;
        let what = format!("the backup needs key {lacking}, which is not in the key file");
        return Err(
            Failure::pre_check(what).next("copy that key from an older version of the key file")
        );
    }
    let read = image::read_from(path, BufReader::with_capacity(BUFFER_BYTES, &mut opener));
    if let Err(image::Error::File { source, .. }) = &read
        && source.kind() != io::ErrorKind::InvalidData
    {
        return Err(file_failure("read", path, source));
    }
    // The checksum distinguishes corruption from a wrong key file.
    checked(path, opener.check_rest())?;
    let image = read.map_err(|error| unreadable(path, error))?;
    compare(path, &backup, &image)?;
    let state = image.state;
    crate::render::local_time::set_zone(state.calendar().zone.name());
    let proofs: Vec<KeyProof> = state
        .keys()
        .filter(|key| key.needed())
        .map(Key::reference)
        .collect();
    keys.opened
        .keyring
        .check(backup.cluster, &proofs)
        .map_err(|error| Failure::pre_check(error.to_string()))?;
    let sealed = decrypt_all(path, &state, keys)?;
    Ok(VerifiedBackup {
        backup,
        deployment,
        state,
        sealed,
    })
}

fn unreadable(path: &Path, error: image::Error) -> Failure {
    match error {
        image::Error::File { source, .. } => {
            let what = format!("{}: {source}", path.display());
            Failure::mismatch(what).next(
                "check --keys: the checksum is valid, so either the key file is another \
                     cluster's or the backup was tampered with",
            )
        }
        error @ (image::Error::Damaged { .. }
        | image::Error::NewerVersion { .. }
        | image::Error::Mismatch { .. }) => Failure::mismatch(error.to_string()),
    }
}

/// Compares the header with the contents, whose digests were recomputed.
fn compare(path: &Path, backup: &Backup, image: &Image) -> Result<(), Failure> {
    let (header, state) = (&image.header, &image.state);
    let founding = state.founding();
    let line = &header.reference;
    let accounts = u64::try_from(state.accounts_count()).unwrap_or(u64::MAX);
    let equal = [
        ("kind", header.kind == Kind::Backup),
        (
            "line",
            line.line == LineId::Main && state.header().line == LineId::Main,
        ),
        ("cluster", line.cluster == backup.cluster),
        (
            "cluster",
            founding.is_some_and(|founding| founding.cluster == backup.cluster),
        ),
        (
            "name",
            founding.is_some_and(|founding| founding.title == backup.title),
        ),
        (
            "epoch",
            line.epoch == backup.epoch && state.header().epoch == backup.epoch,
        ),
        (
            "entry",
            header.last == Some(backup.log) && state.header().applied == backup.log,
        ),
        ("clock", state.header().clock == backup.clock),
        ("digests", image.digests == backup.digests),
        ("audit head", state.header().audit == backup.audit),
        ("accounts", accounts == backup.accounts),
    ];
    match equal.iter().find(|(_, equal)| !equal) {
        None => Ok(()),
        Some((what, _)) => Err(Failure::mismatch(format!(
            "{}: the header and the contents disagree on the {what}; use another backup",
            path.display()
        ))),
    }
}

/// Decrypts every secret, and returns their number.
fn decrypt_all(path: &Path, state: &State, keys: &KeyFile) -> Result<u64, Failure> {
    let mut count = 0;
    // No key has this id, so every encrypted value is returned.
    for (place, sealed) in state.to_reseal(u32::MAX) {
        let opened = keys
            .opened
            .keyring
            .decrypt(sealed, &AssociatedData::for_place(&place));
        opened.map_err(|error| Failure::mismatch(format!("{}: {error}", path.display())))?;
        count += 1;
    }
    Ok(count)
}
