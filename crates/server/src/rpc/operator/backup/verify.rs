//! Verifies an uploaded backup with this node's keys, and records it or keeps it in memory.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use credential::backup::{BackupReader, Error};
use domain::topology::{backup, cluster};
use proto::ErrorReason;
use proto::operator::v1::{VerifyBackupRequest, VerifyBackupResponse};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::{BACKUP_PERMITS, CHUNKS_BUFFERED_MAX, recover};
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::backup_file::{OpenError, VerifiedBackup};
use crate::edge::request::RpcCall;
use crate::rpc::dispatch::next_chunk;
use crate::rpc::trail_upload::release;

const FILE_BYTES_MAX: u64 = 64 << 30;
const LOADED_FOR: Duration = Duration::from_secs(600);

pub(super) async fn verify(
    edge: &Edge,
    call: RpcCall<Streaming<VerifyBackupRequest>>,
) -> Result<VerifyBackupResponse, Refusal> {
    let RpcCall { head, mut body } = call;
    let mut message = next_chunk(&mut body).await?;
    let is_loaded = message.load;
    if is_loaded {
        recover::operator(&head)?;
    }
    let (line, state) = edge.router().read_latest(&head).await?;
    let now = edge.now(&state);
    backup::authorise(&state, &head.caller.actor(), now)
        .map_err(|why| Refusal::rejected(why, now))?;
    let permit = BACKUP_PERMITS.acquire().await.map_err(Refusal::internal)?;
    let ((sender, chunks), reading) = (mpsc::channel(CHUNKS_BUFFERED_MAX), edge.clone());
    let read = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        read(
            &reading,
            Upload {
                chunks,
                current: Cursor::default(),
            },
        )
    });
    // If the reader has stopped, its result has the reason.
    while sender.send(message.chunk).await.is_ok() && !message.last {
        message = next_chunk(&mut body).await?;
    }
    drop(sender);
    let opened = read.await.map_err(Refusal::internal)??;
    let response = VerifyBackupResponse {
        backup: opened.backup.id.to_string(),
        secret_count: opened.secret_count,
    };
    if is_loaded {
        keep(edge, opened);
    } else {
        let command = cluster::Command::BackupVerified {
            id: opened.backup.id,
            taken_at: opened.backup.clock,
            node: edge.node().id(),
        };
        release(opened);
        edge.propose(&head, &line, None, domain::Command::Cluster(command))
            .await?;
    }
    Ok(response)
}

fn read(edge: &Edge, upload: Upload) -> Result<VerifiedBackup, Refusal> {
    let reader =
        BackupReader::open(edge.keyring(), upload.take(FILE_BYTES_MAX)).map_err(refusal)?;
    let (theirs, own) = (reader.backup().cluster, edge.node().cluster());
    if theirs != own {
        reader.check_rest().map_err(refusal)?;
        return Err(unusable(format!(
            "the backup is of cluster {theirs}, and this is cluster {own}"
        )));
    }
    VerifiedBackup::read(reader, edge.keyring()).map_err(refusal)
}

fn refusal(error: impl Into<OpenError>) -> Refusal {
    let error = error.into();
    unusable(match error {
        OpenError::MissingKey(key) | OpenError::File(Error::Key { key }) => format!(
            "the backup needs key {key}, which this node lacks; if it is a retired key of this cluster, copy it from an older key file into this node's"
        ),
        OpenError::File(_)
        | OpenError::OtherKey(_)
        | OpenError::NotAuthentic(_)
        | OpenError::Newer
        | OpenError::Contents(_) => error.to_string(),
    })
}

fn unusable(what: String) -> Refusal {
    Refusal::DataLoss {
        reason: ErrorReason::BackupUnusable,
        what,
    }
}

fn keep(edge: &Edge, opened: VerifiedBackup) {
    let slot = edge.loaded_backup().clone();
    release(slot.send_replace(Some(Arc::new(opened))));
    let mut replaced = slot.subscribe();
    tokio::spawn(async move {
        if tokio::time::timeout(LOADED_FOR, replaced.changed())
            .await
            .is_err()
        {
            release(slot.send_replace(None));
        }
    });
}

struct Upload {
    chunks: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let Some(chunk) = self.chunks.blocking_recv() else {
                return Ok(0);
            };
            self.current = Cursor::new(chunk);
        }
    }
}
