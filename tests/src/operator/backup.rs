//! Taking a backup, and restoring it as a new cluster.

use std::path::{Path, PathBuf};

use clap::Parser as _;
use client::rpc;
use proto::operator::v1::TakeBackupRequest;
use proto::operator::v1::backup_service_client::BackupServiceClient;
use tidemark::exit::Exit;
use tidemark::parser::Tidemark;
use tonic::Status;

use crate::Cluster;
use crate::calls::send;

/// The first port of a restored cluster, above those of all other test clusters.
const PORT: u16 = 24_000;

impl Cluster {
    /// Takes a backup as operator 1.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn backup(&self, reason: &str) -> Result<Vec<u8>, Status> {
        let message = TakeBackupRequest {
            request_id: self.id(),
            reason: reason.to_owned(),
            validate_only: false,
        };
        let mut parts = send(
            self.operators(1),
            &message,
            rpc!(BackupServiceClient::take_backup),
        )
        .await?;
        let mut file = Vec::new();
        while let Some(part) = parts.message().await? {
            file.extend(part.chunk);
        }
        Ok(file)
    }

    /// Writes a file in the cluster's folder, and returns its path.
    ///
    /// # Panics
    /// If the file cannot be written.
    #[must_use]
    pub fn file(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.folder().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    /// Runs `tidemark backup restore` into `folder`, with this cluster's key file. Starts no node.
    ///
    /// # Panics
    /// If a path is not valid UTF-8.
    pub async fn restore(&self, backup: &Path, folder: &Path) -> Exit {
        let host = self.profile().nodes()[0].front.split(':').next().unwrap();
        let (keys, cards) = (self.key_file(1), self.folder().join("ca/card.pem"));
        let port = PORT.to_string();
        let flags = Tidemark::parse_from([
            "tidemark".as_ref(),
            "backup".as_ref(),
            "restore".as_ref(),
            backup.as_os_str(),
            "--keys".as_ref(),
            keys.as_os_str(),
            "--init".as_ref(),
            folder.as_os_str(),
            "--card-anchors".as_ref(),
            cards.as_os_str(),
            "--host".as_ref(),
            host.as_ref(),
            "--port".as_ref(),
            port.as_ref(),
            "--by".as_ref(),
            "bob".as_ref(),
            "--reason".as_ref(),
            "the test lost its cluster".as_ref(),
        ]);
        Box::pin(tidemark::run(flags)).await
    }

    /// Restores the backup as a new, running cluster, and moves the users' cards and apps to it.
    ///
    /// # Panics
    /// If the restore fails.
    pub async fn restored(&self, backup: &Path) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // The restore command creates the folder itself.
        std::fs::remove_dir(folder.path()).unwrap();
        assert_eq!(self.restore(backup, folder.path()).await, Exit::Done);
        let pockets = std::mem::take(&mut *self.authenticators());
        Self::in_folder(folder, pockets).await
    }
}
