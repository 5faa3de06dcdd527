//! Decrypts a backup and checks it against its header, for nodes and for the offline commands.

use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::Arc;

use consensus::storage::image::{self, Image, Kind};
use credential::backup::{BackupReader, Deployment};
use credential::keys::associated::AssociatedData;
use credential::keys::keyring::Keyring;
use domain::access::keys::Key;
use domain::topology::backup::Backup;
use domain::{LineId, State};

/// How much is read at once.
pub const BUFFER_BYTES: usize = 1 << 18;

/// A decrypted backup whose contents match its header.
#[derive(Debug)]
pub struct VerifiedBackup {
    /// The header.
    pub backup: Backup,
    /// The settings of the node that took it.
    pub deployment: Option<Deployment>,
    /// The main line's state.
    pub state: Arc<State>,
    /// The number of encrypted secrets, all of which decrypt.
    pub secret_count: u64,
}

/// The reason why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file cannot be read, or is damaged.
    #[error(transparent)]
    File(#[from] credential::backup::Error),
    /// The key file lacks a key that the state needs.
    #[error("the backup needs key {0}, which is not in the key file")]
    MissingKey(u32),
    /// The key file has another key under one of those ids.
    #[error("{0}")]
    OtherKey(String),
    /// The checksum is valid, but the file does not decrypt.
    #[error(transparent)]
    NotAuthentic(io::Error),
    /// The decrypted state is invalid.
    #[error("{0}")]
    Contents(String),
    /// The decrypted state is authentic, but this version cannot decode it.
    #[error("the backup is newer than this tidemark version")]
    Newer,
}

impl VerifiedBackup {
    /// Reads the rest of the file. Blocks.
    ///
    /// # Errors
    /// Unless the digests match and every secret decrypts.
    pub fn read(mut reader: BackupReader<impl Read>, keyring: &Keyring) -> Result<Self, OpenError> {
        let (backup, deployment) = (reader.backup().clone(), reader.deployment().cloned());
        let held: Vec<u32> = keyring.keys().map(|(id, _, _)| id).collect();
        if let Some(lacking) = backup.keys.iter().find(|id| !held.contains(id)) {
            reader.check_rest()?;
            return Err(OpenError::MissingKey(*lacking));
        }
        let buffered = BufReader::with_capacity(BUFFER_BYTES, &mut reader);
        let image = match image::read_from(Path::new("the backup"), buffered) {
            Err(image::Error::File { source, .. })
                if source.kind() != io::ErrorKind::InvalidData =>
            {
                return Err(OpenError::File(source.into()));
            }
            Err(image::Error::File { source, .. }) => Err(OpenError::NotAuthentic(source)),
            Err(image::Error::NewerVersion { .. }) => Err(OpenError::Newer),
            read => read.map_err(|error| OpenError::Contents(error.to_string())),
        };
        // The checksum distinguishes corruption from a wrong key file.
        reader.check_rest()?;
        let image = image?;
        compare(&backup, &image)?;
        let state = Arc::new(image.state);
        let proofs: Vec<_> = state
            .keys()
            .filter(|key| key.needed())
            .map(Key::reference)
            .collect();
        keyring
            .check(backup.cluster, &proofs)
            .map_err(|error| OpenError::OtherKey(error.to_string()))?;
        let mut secret_count = 0;
        // No key has this id, so every encrypted value is returned.
        for (place, value) in state.to_reencrypt(u32::MAX) {
            let opened = keyring.decrypt(value, &AssociatedData::for_place(&place));
            opened.map_err(|error| OpenError::Contents(error.to_string()))?;
            secret_count += 1;
        }
        Ok(Self {
            backup,
            deployment,
            state,
            secret_count,
        })
    }
}

/// Compares the header with the contents, whose digests were recomputed.
fn compare(backup: &Backup, image: &Image) -> Result<(), OpenError> {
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
        Some((what, _)) => Err(OpenError::Contents(format!(
            "the header and the contents disagree on the {what}; use another backup"
        ))),
    }
}
