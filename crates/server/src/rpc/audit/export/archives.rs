//! `LoadArchives`: keeps the archived changes of access for an access report.

use std::ops::Range;

use domain::UnixMs;
use domain::audit::access::{AccessReplay, is_relevant};
use domain::audit::{Head, Row};
use evidence::export::joined::{RowSink, RowSpool};
use proto::audit::v1 as wire;
use tonic::Streaming;

use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::audit::{operators_only, unavailable};
use crate::rpc::dispatch::next_chunk;
use crate::rpc::trail_upload::{self, FileChunk, KeptUploads, OlderRecords};

pub(super) static LOADED: KeptUploads<LoadedArchives> = KeptUploads::new();

/// The records that a report reads, since the newest hole.
struct AccessRecords {
    spool: RowSpool,
    /// The time of the oldest record, whether the report reads it or not.
    since: Option<UnixMs>,
}

impl RowSink for AccessRecords {
    fn add(&mut self, row: &Row) -> Result<(), String> {
        self.since.get_or_insert(row.at);
        if is_relevant(row) {
            self.spool.push(row)?;
        }
        Ok(())
    }

    fn skip(&mut self, _: Range<u64>) {
        self.spool.clear();
        self.since = None;
    }
}

/// Verified records that lead up to the node's own.
pub(super) struct LoadedArchives {
    records: AccessRecords,
    until: Head,
    /// Names the records before them, unless they start with the cluster's first.
    unread: Option<String>,
}

impl LoadedArchives {
    /// Whether they have the records just before this start of a trail.
    pub(super) fn lead_to(&self, start: Head) -> bool {
        self.until == start && self.records.since.is_some()
    }

    /// Continues a replay that has reached their end. Blocks.
    pub(super) fn replay(&self, replay: &mut AccessReplay) -> Result<(), Refusal> {
        let read = self.records.spool.read_backwards(|row| replay.add(row));
        read.map_err(|error| unavailable(format!("cannot read a temporary file: {error}")))?;
        if let Some((range, since)) = self.unread.as_ref().zip(self.records.since) {
            replay.stop(since, range);
        }
        Ok(())
    }
}

pub(in crate::rpc::audit) async fn load(
    edge: &Edge,
    call: RpcCall<Streaming<wire::LoadArchivesRequest>>,
) -> Result<wire::LoadArchivesResponse, Refusal> {
    let RpcCall { head, mut body } = call;
    operators_only(&head)?;
    let first = next_chunk(&mut body).await?;
    let file = tempfile::tempfile();
    let file =
        file.map_err(|error| unavailable(format!("cannot create a temporary file: {error}")))?;
    let records = AccessRecords {
        spool: RowSpool::new(file),
        since: None,
    };
    let restored = edge.node().founding().restored.clone();
    let origin = restored.map_or(0, |restored| restored.backup.audit.sequence);
    let reader = OlderRecords::reader(edge, origin, records).await?;
    let split = |message: wire::LoadArchivesRequest| FileChunk {
        file: message.file,
        chunk: message.chunk,
        last: message.last,
    };
    let (older, extent) = trail_upload::read(first, &mut body, split, reader)
        .await?
        .finish();
    let until = older.until();
    let (records, missing) = older.finish()?;
    let unread = match (missing, origin.checked_sub(1)) {
        (Some(rows), _) => Some(format!(
            "records {} to {} of main are in none of the given archives",
            rows.start,
            rows.end - 1
        )),
        (None, Some(last)) => Some(format!(
            "records 0 to {last} of main are in the cluster whose backup this cluster was restored from"
        )),
        (None, None) => None,
    };
    let archives = LOADED.keep(LoadedArchives {
        records,
        until,
        unread,
    });
    let warnings = extent.warnings();
    Ok(wire::LoadArchivesResponse { archives, warnings })
}
