//! Reads, decrypts and verifies a backup file. Each function reads it once, so it can be a pipe.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use credential::backup::{BackupReader, Error};
use domain::topology::backup::Backup;
pub(super) use server::edge::backup_file::VerifiedBackup;
use server::edge::backup_file::{BUFFER_BYTES, OpenError};

use crate::commands::cluster::key::file::KeyFile;
use crate::exit::{Failure, file_failure};
use crate::stream;

/// Converts a backup error to a failure that names the file.
pub(super) fn checked<T>(path: &Path, result: Result<T, Error>) -> Result<T, Failure> {
    result.map_err(|error| match error {
        Error::File(error) => file_failure("read", path, &error),
        Error::Key { .. } => Failure::pre_check(format!("{}: {error}", path.display()))
            .next("pass --keys with the key file of the cluster that made this backup"),
        Error::NewerFormat => Failure::newer(format!("{}: {error}", path.display())),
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

pub(super) fn reader(path: &Path) -> Result<BufReader<File>, Failure> {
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
    let keyring = &keys.opened.keyring;
    let reader = checked(path, BackupReader::open(keyring, reader(path)?))?;
    let opened = VerifiedBackup::read(reader, keyring).or_else(|error| {
        let what = format!("{}: {error}", path.display());
        Err(match error {
            OpenError::File(error) => return checked(path, Err(error)),
            OpenError::MissingKey(_) => {
                Failure::pre_check(what).next("copy that key from an older version of the key file")
            }
            OpenError::OtherKey(_) => Failure::pre_check(what),
            OpenError::NotAuthentic(_) => Failure::mismatch(what).next(
                "check --keys: the checksum is valid, so either the key file is another \
                 cluster's or the backup was tampered with",
            ),
            OpenError::Newer => Failure::newer(what),
            OpenError::Contents(_) => Failure::mismatch(what),
        })
    })?;
    crate::render::local_time::set_zone(opened.state.calendar().zone.name());
    Ok(opened)
}
