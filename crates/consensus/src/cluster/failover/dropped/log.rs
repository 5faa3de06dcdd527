//! Saves to a file the old primary's log entries that a promotion dropped. Unlike their audit
//! records, the entries still hold the encrypted values.

use std::path::Path;

use domain::topology::centre::nodes::DroppedTail;
use futures::stream::{self, Stream, StreamExt, TryStreamExt};
use proto::peer::v1 as peer;
use tokio::time::timeout;
use tonic::Status;

use super::failed;
use crate::cluster::failover::dropped::DroppedTails;
use crate::cluster::failover::promotion::PROMOTION_RPC_TIMEOUT;
use crate::cluster::failover::promotion::client::await_promotion_response;
use crate::cluster::{Error, blocking};
use crate::storage::export::{self, FORMAT, Header, Writer};
use crate::storage::store::record;
use crate::storage::{files, image, layout};

/// The number of entries that are read or written at once.
const PAGE: usize = 64;

impl DroppedTails {
    /// Streams the log entries of this node's fenced main line, starting at index `from`.
    pub(crate) fn tail_log(
        &self,
        epoch: u64,
        from: u64,
    ) -> Result<impl Stream<Item = Result<peer::FetchTailLogResponse, Error>> + use<>, Error> {
        let main = self.fenced()?;
        if main.reference().epoch != epoch {
            let id = self.local.id();
            return Err(failed(format!(
                "node {id} has no main line of epoch {epoch}"
            )));
        }
        let log = main.inner.shared.log().clone();
        let (first, end) = log.range();
        let pages = stream::try_unfold(from.max(first), move |next| {
            let log = log.clone();
            async move {
                if next >= end {
                    return Ok::<_, Error>(None);
                }
                let upto = next.saturating_add(PAGE as u64).min(end);
                let entries = blocking(move || {
                    let entries = log.entries(next, upto - 1)?;
                    let entries = entries.iter().map(|entry| {
                        Ok(peer::FetchTailLogResponse {
                            index: entry.log_id.index,
                            entry: record::encode_entry(entry)?.into(),
                        })
                    });
                    entries.collect::<Result<Vec<_>, Error>>()
                })
                .await?;
                let entries = stream::iter(entries.into_iter().map(Ok::<_, Error>));
                Ok(Some((entries, upto)))
            }
        });
        Ok(pages.try_flatten())
    }

    /// Copies the log entries that a promotion dropped, starting at index `from`, and fsyncs them.
    /// Their source is a node of the old primary. Entries that it has purged are skipped.
    pub(super) async fn keep_log(&self, tail: &DroppedTail, from: u64) -> Result<(), Error> {
        let path = layout::dropped_log(self.local.data(), &layout::dropped_name(tail));
        let _one_at_a_time = self.keeping.lock().await;
        let known = path.clone();
        if blocking(move || Ok(files::exists(&known) && verify_export(&known).is_ok())).await? {
            return Ok(());
        }
        let node = tail.node;
        let request = peer::FetchTailLogRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            epoch: tail.epoch,
            from_index: from,
        };
        let client = self.local.peers().file_client(node);
        let mut client =
            client.ok_or_else(|| failed(format!("the address of node {node} is unknown")))?;
        let entries = await_promotion_response(node, client.fetch_tail_log(request)).await?;
        let mut pages = entries.ready_chunks(PAGE);
        let mut writer = None;
        let timed_out = || failed(format!("node {node} took too long to respond"));
        while let Some(page) = timeout(PROMOTION_RPC_TIMEOUT, pages.next())
            .await
            .map_err(|_| timed_out())?
        {
            let page: Result<Vec<_>, Status> = page.into_iter().collect();
            let page =
                page.map_err(|status| failed(format!("node {node}: {}", status.message())))?;
            let header = Header {
                format: FORMAT,
                reference: self.main_of(tail.epoch),
                first: page.first().map_or(from, |entry| entry.index),
                last: tail.last,
            };
            writer = Some(Self::append_entries(writer, &path, header, page).await?);
        }
        let Some(writer) = writer else {
            tracing::warn!(%node, "the old primary has purged the dropped log entries; keeping only their audit records");
            return Ok(());
        };
        blocking(move || {
            writer.finish()?;
            verify_export(&path)
        })
        .await
    }

    /// Appends entries to the export file. Creates the file if `writer` is `None`.
    async fn append_entries(
        writer: Option<Writer>,
        path: &Path,
        header: Header,
        entries: Vec<peer::FetchTailLogResponse>,
    ) -> Result<Writer, Error> {
        let path = path.to_owned();
        blocking(move || {
            let mut writer = match writer {
                Some(writer) => writer,
                None => Writer::begin(&path, &header)?,
            };
            for entry in &entries {
                writer.add(&entry.entry)?;
            }
            Ok(writer)
        })
        .await
    }
}

/// Verifies that the exported log is undamaged, and reaches the last entry that its header names.
/// Blocks.
fn verify_export(path: &Path) -> Result<(), Error> {
    let image_error = |error: image::Error| failed(error.to_string());
    for entry in export::read_log(path).map_err(image_error)? {
        entry.map_err(image_error)?;
    }
    Ok(())
}
