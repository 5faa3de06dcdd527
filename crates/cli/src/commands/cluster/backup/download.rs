//! Receives a backup from a node.

use std::time::Duration;

use indicatif::ProgressBar;
use proto::operator::v1::TakeBackupResponse;
use tonic::Streaming;

use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::progress;
use crate::render::refusal::read_failure;

/// A backup that a node is sending.
pub(super) struct Download {
    parts: Streaming<TakeBackupResponse>,
    node: u64,
    timeout: Duration,
    bar: ProgressBar,
}

impl Download {
    pub(super) fn new(node: &Operator, parts: Streaming<TakeBackupResponse>) -> Self {
        Self {
            parts,
            node: node.node(),
            timeout: node.timeout(),
            bar: progress::bytes("received"),
        }
    }

    /// Returns the next part, and fails if the node stops sending.
    pub(super) async fn receive(&mut self) -> Result<Option<TakeBackupResponse>, Failure> {
        let next = tokio::time::timeout(self.timeout, self.parts.message()).await;
        let next = next.map_err(|_| {
            Failure::internal(format!("node {} stopped sending the backup", self.node))
                .next("run the command again with another --node")
        })?;
        let next = next.map_err(read_failure)?;
        if let Some(part) = &next {
            self.bar.inc(part.chunk.len() as u64);
        }
        Ok(next)
    }

    /// Erases the progress bar, and returns the number of bytes received.
    pub(super) fn finish(self) -> u64 {
        self.bar.position()
    }
}
