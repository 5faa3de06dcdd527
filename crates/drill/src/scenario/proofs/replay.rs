//! Exports a node's log and replays it in a separate process, for the I4 proof.

use std::path::Path;
use std::process::Stdio;

use client::{Endpoint, rpc};
use proto::operator::v1::ExportLogRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use tokio::io::AsyncWriteExt as _;

use crate::scenario::connections::pool;
use crate::scenario::step::StepError;
use toolkit::exit::{Failure, file_failure};

/// The JSON output of `tidemark log replay`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Replayed {
    /// The term of the last applied entry.
    pub term: u64,
    /// The node that wrote that entry.
    pub node: u64,
    /// The index of that entry.
    pub index: u64,
    /// The number of entries replayed.
    pub entries: u64,
    /// Where the replay began: `first entry`, or the entry of a snapshot.
    pub from: String,
    /// The account digest of the resulting state.
    pub account: String,
    /// The full digest of the resulting state.
    pub full: String,
}

/// Replays a node's main line with `binary`, which gets only the exported file.
pub(super) async fn replay_log(endpoint: &Endpoint, binary: &Path) -> Result<Replayed, StepError> {
    let folder = tempfile::tempdir()
        .map_err(|error| Failure::internal(format!("cannot create a temporary folder: {error}")))?;
    let file = folder.path().join("main.log");
    export(endpoint, &file).await?;
    let run = tokio::process::Command::new(binary)
        .args(["--output", "json", "log", "replay"])
        .arg(&file)
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .await
        .map_err(|error| file_failure("run", binary, &error))?;
    if !run.status.success() {
        let stderr = String::from_utf8_lossy(&run.stderr);
        return Err(Failure::mismatch(format!("the replay failed: {}", stderr.trim())).into());
    }
    serde_json::from_slice(&run.stdout).map_err(|error| {
        Failure::internal(format!("cannot parse the replay's output: {error}")).into()
    })
}

async fn export(endpoint: &Endpoint, file: &Path) -> Result<(), StepError> {
    let message = ExportLogRequest {
        line: "main".to_owned(),
    };
    let node = pool(std::slice::from_ref(endpoint));
    let mut chunks = node
        .send(message, rpc!(ClusterServiceClient::export_log))
        .await?;
    let failed = |error: std::io::Error| file_failure("write", file, &error);
    let mut to = tokio::fs::File::create(file).await.map_err(failed)?;
    while let Some(part) = chunks.message().await? {
        to.write_all(&part.chunk).await.map_err(failed)?;
    }
    to.flush().await.map_err(failed)?;
    Ok(())
}
