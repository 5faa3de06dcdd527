//! Delivery to a folder, one file per message.

use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use uuid::Uuid;

use super::message::{BodyEncoding, OutgoingMessage};
use super::{DeliveryError, DeliveryStep, Error, FailureCause};

/// Messages contain one-time codes, so only the folder's owner may read them.
const FOLDER_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
/// A timeout is needed because the folder may be on a network file system that hangs.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A folder that receives mail.
pub(super) struct MailFolder(PathBuf);

impl MailFolder {
    /// Creates the folder if it is missing.
    pub(super) fn create(path: &Path) -> Result<Self, Error> {
        let mut builder = std::fs::DirBuilder::new();
        let created = builder.recursive(true).mode(FOLDER_MODE).create(path);
        created.map_err(|source| Error::File {
            setting: "mail.folder",
            path: path.to_owned(),
            source,
        })?;
        Ok(Self(path.to_owned()))
    }

    pub(super) async fn deliver(&self, message: &OutgoingMessage<'_>) -> Result<(), DeliveryError> {
        let bytes = message.format(BodyEncoding::EightBit)?;
        match tokio::time::timeout(WRITE_TIMEOUT, self.write(&bytes)).await {
            Ok(written) => written.map_err(|error| DeliveryStep::Folder.failed_io(&error)),
            Err(_) => Err(DeliveryStep::Folder.failed(FailureCause::Timeout)),
        }
    }

    /// Writes one message to a file whose name sorts by time. It is written under a hidden name and
    /// then renamed, so that readers never see half a message.
    async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let name = Uuid::now_v7();
        let partial = self.0.join(format!(".{name}"));
        let mut file = tokio::fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(&partial)
            .await?;
        let written = async {
            file.write_all(bytes).await?;
            file.flush().await?;
            tokio::fs::rename(&partial, self.0.join(format!("{name}.eml"))).await
        };
        let written = written.await;
        if written.is_err() {
            // Remove the partial file, or each retry on a full disk would leave another one.
            let _best_effort = tokio::fs::remove_file(&partial).await;
        }
        written
    }
}
