//! `BackupService`: streams an encrypted backup of the main line, without pausing the line.
//!
//! A blocking thread encodes a cheap clone of the state, no faster than the client reads it.

use std::io::{self, Write};
use std::time::Duration;

use consensus::storage::image;
use credential::backup::{BackupWriter, PIECE_BYTES_MAX};
use domain::State;
use domain::topology::backup::{Backup, BackupId, BackupOrigin};
use domain::topology::cluster;
use futures::{StreamExt, stream};
use proto::operator::v1 as operator;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tonic::Status;

use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::{ResponseStream, service};

mod recover;
mod verify;

/// Maximum number of chunks buffered for the client.
const CHUNKS_BUFFERED_MAX: usize = 4;
/// Maximum number of backups that a node streams or verifies concurrently. Further calls wait.
const CONCURRENT_MAX: usize = 2;
/// The backup is aborted if the client does not accept a chunk within this time.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

static BACKUP_PERMITS: Semaphore = Semaphore::const_new(CONCURRENT_MAX);

type BackupStream = ResponseStream<operator::TakeBackupResponse>;

service! {
    unary: [recover::approve],
    download: [take, recover::diff],
    upload: [verify::verify, recover::load_trail],
}

async fn take(
    edge: &Edge,
    call: RpcCall<operator::TakeBackupRequest>,
) -> Result<BackupStream, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let write_mode = WriteMode::from_flag(call.body.validate_only);
    let reason = call.reason(&call.body.reason)?;
    let by = match &call.caller {
        Caller::Operator(id) => id.to_string(),
        Caller::Script(id) => format!("script/{id}"),
        Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_) => {
            let why = "only operators and scripts can take backups".to_owned();
            return Err(Refusal::NotAllowed { why });
        }
    };
    let (line, _) = edge.router().read_latest(&call).await?;
    let permit = BACKUP_PERMITS.acquire().await;
    let permit = permit.map_err(Refusal::internal)?;
    let id = BackupId(edge.derive_bytes("backup", &key));
    let command = domain::Command::Cluster(cluster::Command::BackUp { id, reason });
    edge.propose_or_validate(&call, &line, (Some(key), write_mode), command)
        .await?;
    if write_mode == WriteMode::ValidateOnly {
        return Ok(stream::empty().boxed());
    }
    // Read the state again, so that it includes the log entry that records this backup. It contains
    // no change that the secondary could still lose.
    let state = line.read_state().await?;
    let taken = BackupOrigin {
        id,
        at: edge.now(&state),
        node: edge.node().id(),
        by,
    };
    let backup = Backup::from_state(&state, taken, edge.keyring().encryption_key_id());
    let backup =
        backup.ok_or_else(|| Refusal::Internal("the cluster is not initialised yet".to_owned()))?;
    let (to, from) = mpsc::channel(CHUNKS_BUFFERED_MAX);
    let header = image::Header {
        format: image::FORMAT,
        kind: image::Kind::Backup,
        reference: line.reference(),
        last: Some(backup.log),
        members: Default::default(),
        members_at: None,
    };
    let writer = edge.clone();
    tokio::task::spawn_blocking(move || {
        let failed = to.clone();
        if let Err(error) = write(&writer, backup, (&header, &state), to) {
            tracing::warn!(%error, "backup stream ended early; take the backup again");
            // Sending fails if the client has disconnected; ignore that.
            let _gone = failed.try_send(Err(Status::internal(error.to_string())));
        }
        drop(permit);
    });
    Ok(until_stopped(edge, from))
}

/// Encrypts the state and sends it in chunks. Blocks.
fn write(
    edge: &Edge,
    backup: Backup,
    (header, state): (&image::Header, &State),
    to: mpsc::Sender<Result<Vec<u8>, Status>>,
) -> io::Result<()> {
    let digests = backup.digests;
    let deployment = edge.parts().deployment.clone();
    let (encryptor, beginning) =
        BackupWriter::begin(edge.keyring(), backup, deployment, edge.entropy())?;
    let mut chunks = ChunkWriter {
        encryptor,
        buffer: Vec::with_capacity(PIECE_BYTES_MAX),
        to,
    };
    send(&chunks.to, beginning)?;
    image::write_to(&mut chunks, header, state, digests)?;
    chunks.flush()?;
    let ChunkWriter { encryptor, to, .. } = chunks;
    send(&to, encryptor.end()?)
}

/// A writer that buffers bytes, and encrypts and sends them as chunks of the backup file.
struct ChunkWriter {
    encryptor: BackupWriter,
    buffer: Vec<u8>,
    to: mpsc::Sender<Result<Vec<u8>, Status>>,
}

fn send(to: &mpsc::Sender<Result<Vec<u8>, Status>>, bytes: Vec<u8>) -> io::Result<()> {
    let sent = tokio::time::timeout(SEND_TIMEOUT, to.send(Ok(bytes)));
    match Handle::current().block_on(sent) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(io::Error::other("the client disconnected")),
        Err(_) => Err(io::Error::other("the client stopped reading")),
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = PIECE_BYTES_MAX.saturating_sub(self.buffer.len());
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.buffer.extend_from_slice(taken);
        if self.buffer.len() >= PIECE_BYTES_MAX {
            self.flush()?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let piece = self.encryptor.piece(&self.buffer)?;
        self.buffer.clear();
        send(&self.to, piece)
    }
}

/// Streams the chunks. If the node stops, ends with an error, because a partial backup is unusable.
fn until_stopped(edge: &Edge, from: mpsc::Receiver<Result<Vec<u8>, Status>>) -> BackupStream {
    let stopping = edge.parts().stopping.clone();
    let parts = stream::unfold(Some((from, stopping)), |open| async move {
        let (mut from, mut stopping) = open?;
        let stopped = async {
            // An error means that the sender was dropped, so the node has stopped too.
            let _stopped = stopping.wait_for(|stop| *stop).await;
        };
        let next = tokio::select! {
            next = from.recv() => next?,
            () = stopped => Err(Status::unavailable("the node is shutting down; take the backup from another node")),
        };
        let next = next.map(|chunk| operator::TakeBackupResponse { chunk });
        let open = next.is_ok().then_some((from, stopping));
        Some((next, open))
    });
    parts.boxed()
}
