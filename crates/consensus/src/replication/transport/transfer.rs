//! Streams files and snapshots between nodes in chunks, and checks their length.

use std::io;

use futures::stream::{self, BoxStream, Stream, StreamExt};
use tonic::Status;

use crate::replication::line::Line;
use crate::replication::transport::peers::CHUNK_BYTES;
use crate::runtime::blocking;
use crate::storage::image;
use crate::storage::raft::{Snapshot, SnapshotMeta};

/// Streams the first `length` bytes in chunks. `read` fills a buffer from an offset. A file that
/// has become shorter yields an error, so the receiver rejects the transfer.
pub(crate) fn chunks<R>(read: R, length: u64) -> impl Stream<Item = io::Result<Vec<u8>>> + Send
where
    R: Fn(u64, &mut [u8]) -> io::Result<usize> + Clone + Send + 'static,
{
    stream::unfold(Some(0_u64), move |offset| {
        let read = read.clone();
        async move {
            let offset = offset.filter(|offset| *offset < length)?;
            let left = usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX);
            let chunk = blocking::run(move || {
                let mut chunk = vec![0_u8; left.min(CHUNK_BYTES)];
                let count = read(offset, &mut chunk)?;
                chunk.truncate(count);
                if chunk.is_empty() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                Ok(chunk)
            })
            .await
            .unwrap_or_else(Err);
            let next = chunk
                .as_ref()
                .ok()
                .map(|chunk| offset.saturating_add(chunk.len() as u64));
            Some((chunk, next))
        }
    })
}

/// Checks the received bytes against the announced length.
#[derive(Debug)]
pub(crate) struct LengthCheck {
    left: u64,
}

impl LengthCheck {
    /// Expects `length` bytes.
    pub(crate) fn new(length: u64) -> Self {
        Self { left: length }
    }

    /// Counts a chunk. Fails if the total exceeds the announced length.
    pub(crate) fn add(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.left = self
            .left
            .checked_sub(chunk.len() as u64)
            .ok_or_else(|| refused("received more bytes than announced"))?;
        Ok(())
    }

    /// Fails if fewer bytes arrived than were announced.
    pub(crate) fn finish(self) -> io::Result<()> {
        if self.left > 0 {
            return Err(refused("received fewer bytes than announced"));
        }
        Ok(())
    }
}

fn refused(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Receives and validates a line's snapshot, ready to be installed.
pub(crate) async fn receive_snapshot(
    line: &Line,
    announced: SnapshotMeta,
    length: u64,
    mut chunks: BoxStream<'static, Result<tonic::codegen::Bytes, Status>>,
) -> Result<Snapshot, Status> {
    let mut incoming = line.inner.shared.snapshots().incoming()?;
    let mut count = LengthCheck::new(length);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        count.add(&chunk)?;
        incoming = blocking::run(move || {
            incoming.write(&chunk)?;
            Ok::<_, io::Error>(incoming)
        })
        .await??;
    }
    count.finish()?;
    let (meta, file) = blocking::run(move || incoming.finish())
        .await?
        .map_err(|error: image::Error| Status::invalid_argument(error.to_string()))?;
    if meta != announced {
        return Err(Status::invalid_argument(format!(
            "received snapshot {meta}, but {announced} was announced"
        )));
    }
    Ok(Snapshot {
        meta,
        snapshot: file,
    })
}
