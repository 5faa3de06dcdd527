//! Reads the parts of an audit trail that an operator uploads, and keeps the result for a later call.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consensus::cluster::audit::TrailCatalog;
use domain::audit::{Head, Row};
use domain::primitives::text::is_misleading;
use domain::{Rejection, UnixMs};
use evidence::export::joined::{
    LinearTrail, MAIN, PartError, PartReader, RowSink, TrailError, TrailJoiner,
};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Streaming;

use super::dispatch::next_chunk;
use crate::convert::status::Refusal;
use crate::edge::Edge;

const NAME_CHARS_MAX: usize = 256;
/// A further upload replaces the oldest.
const KEPT_MAX: usize = 4;
const KEPT_FOR: Duration = Duration::from_secs(600);
const WAIT_MAX: Duration = Duration::from_secs(60);

static UPLOAD_PERMITS: Semaphore = Semaphore::const_new(4);
static NEXT_UPLOAD: AtomicU64 = AtomicU64::new(1);

pub(super) fn invalid(problem: impl ToString) -> Refusal {
    Refusal::rejected(Rejection::BadValues(vec![problem.to_string()]), UnixMs(0))
}

/// The fields that every message of such an upload has.
pub(super) struct FileChunk {
    /// Set if a new file starts with this chunk.
    pub(super) file: String,
    pub(super) chunk: Vec<u8>,
    pub(super) last: bool,
}

impl FileChunk {
    fn pass_to(&self, reader: &mut impl PartReader, is_first: bool) -> Result<(), PartError> {
        if !self.file.is_empty() {
            if !is_first {
                reader.end_part()?;
            }
            let name = self.file.chars().filter(|one| !is_misleading(*one));
            reader.begin_part(&name.take(NAME_CHARS_MAX).collect::<String>());
        } else if is_first {
            // A single file needs no name.
            reader.begin_part("the file");
        }
        reader.take(&self.chunk)?;
        if self.last {
            reader.end_part()?;
        }
        Ok(())
    }
}

/// Passes the `first` message and the `rest` to the reader, on a blocking thread.
pub(super) async fn read<M, R: PartReader + Send + 'static>(
    first: M,
    rest: &mut Streaming<M>,
    split: fn(M) -> FileChunk,
    mut reader: Box<R>,
) -> Result<Box<R>, Refusal> {
    let (mut message, mut is_first) = (split(first), true);
    let permit = tokio::time::timeout(WAIT_MAX, UPLOAD_PERMITS.acquire()).await;
    let permit = permit.map_err(|_| Refusal::AuditUnavailable {
        why: "other audit files are being uploaded; try again".to_owned(),
    })?;
    let _permit = permit.map_err(Refusal::internal)?;
    loop {
        let is_last = message.last;
        let read = spawn_blocking(move || {
            let passed = message.pass_to(&mut *reader, is_first);
            passed.map(|()| reader)
        });
        reader = read.await.map_err(Refusal::internal)?.map_err(invalid)?;
        if is_last {
            return Ok(reader);
        }
        message = split(next_chunk(rest).await?);
        is_first = false;
    }
}

/// Passes on the uploaded records that come before the node's own.
///
/// They need no signature. The hash of the last one must be the one that the node's trail continues,
/// and it covers all earlier ones up to the newest hole.
pub(super) struct OlderRecords<S> {
    sink: S,
    /// The number of the first record that is wanted.
    from: u64,
    /// The start of the node's own trail.
    until: Head,
    /// The number after the last record that was passed on.
    next: u64,
    is_linked: bool,
    /// The newest of the wanted records that no file has.
    missing: Option<Range<u64>>,
}

impl<S: RowSink> OlderRecords<S> {
    /// Returns a reader of this cluster's main line, from record `from` on.
    pub(super) async fn reader(
        edge: &Edge,
        from: u64,
        sink: S,
    ) -> Result<Box<LinearTrail<Self>>, Refusal> {
        let history = TrailCatalog::new(edge.node().audit()).main_history().await;
        let history = history.map_err(|error| Refusal::AuditUnavailable {
            why: error.to_string(),
        })?;
        let joiner = TrailJoiner::new(MAIN, &[]).for_cluster(edge.node().cluster());
        let older = Self::new(from, history.start(), sink);
        Ok(Box::new(LinearTrail::new(joiner, older)))
    }

    fn new(from: u64, until: Head, sink: S) -> Self {
        Self {
            sink,
            from,
            until,
            next: from,
            is_linked: false,
            missing: None,
        }
    }

    /// The start of the node's own trail.
    pub(super) fn until(&self) -> Head {
        self.until
    }

    /// Returns the sink, and the newest hole. Only the records after that hole are proven.
    ///
    /// # Errors
    /// Unless the files lead up to the node's own trail.
    pub(super) fn finish(self) -> Result<(S, Option<Range<u64>>), Refusal> {
        let end = self.until.sequence;
        if self.is_linked || self.from >= end {
            return Ok((self.sink, self.missing));
        }
        if self.next < end {
            return Err(missing_archive(&(self.next..end)));
        }
        Err(invalid(format!(
            "this node's trail does not continue the files at record {end}: the file that has the record before it is altered, or has records that a promotion dropped"
        )))
    }
}

pub(super) fn missing_archive(records: &Range<u64>) -> Refusal {
    invalid(TrailError::Missing {
        first: records.start,
        last: records.end.saturating_sub(1),
    })
}

impl<S: RowSink> RowSink for OlderRecords<S> {
    fn add(&mut self, row: &Row) -> Result<(), String> {
        if !(self.from..self.until.sequence).contains(&row.sequence) {
            return Ok(());
        }
        self.next = row.sequence + 1;
        self.is_linked = self.next == self.until.sequence && row.head() == self.until;
        self.sink.add(row)
    }

    fn skip(&mut self, missing: Range<u64>) {
        let wanted = missing.start.max(self.from)..missing.end.min(self.until.sequence);
        if !wanted.is_empty() {
            self.sink.skip(wanted.clone());
            self.missing = Some(wanted);
        }
    }
}

/// The results of recent uploads, by a number that the caller passes to its next call.
pub(super) struct KeptUploads<T>(Mutex<BTreeMap<u64, Arc<T>>>);

impl<T: Send + Sync + 'static> KeptUploads<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a result for ten minutes, and returns its number, which is never 0.
    pub(super) fn keep(&'static self, result: T) -> u64 {
        let id = NEXT_UPLOAD.fetch_add(1, Ordering::Relaxed);
        let mut kept = self.lock();
        kept.insert(id, Arc::new(result));
        if kept.len() > KEPT_MAX {
            release(kept.pop_first());
        }
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            let expired = self.lock().remove(&id);
            release(expired);
        });
        id
    }

    /// Returns the result with this number; `None` for 0.
    ///
    /// # Errors
    /// If it is no longer kept.
    pub(super) fn get(&self, id: u64) -> Result<Option<Arc<T>>, Refusal> {
        let found = self.lock().get(&id).cloned();
        if found.is_none() && id != 0 {
            return Err(invalid(
                "this node no longer has the uploaded audit files; repeat the command",
            ));
        }
        Ok(found)
    }
}

/// Freeing a large state takes too long for a thread that serves calls.
pub(super) fn release(value: impl Send + 'static) {
    spawn_blocking(move || drop(value));
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::LogId;

    use super::*;

    /// Ten records in which this person acted, and the end of their chain.
    fn chain(by: &str) -> (Vec<Row>, Head) {
        let (mut rows, mut head) = (Vec::new(), Head::default());
        for _ in 0..10 {
            let row = serde_json::json!({
                "sequence": head.sequence, "previous": head.hash, "log": LogId::default(),
                "at": UnixMs(0), "kind": "LoggedOut", "verdict": "Done", "actor": "", "by": by,
            });
            let row: Row = serde_json::from_value(row).unwrap();
            head = row.head();
            rows.push(row);
        }
        (rows, head)
    }

    #[test]
    fn only_records_that_lead_up_to_the_nodes_trail_are_proven() {
        let ((own, until), (forged, _)) = (chain("U1"), chain("U2"));
        let read = |rows: &[Row], hole: Range<u64>| {
            let mut older = OlderRecords::new(2, until, ());
            for row in rows.iter().filter(|row| !hole.contains(&row.sequence)) {
                if row.sequence == hole.end {
                    older.skip(hole.clone());
                }
                older.add(row).unwrap();
            }
            older.finish().ok().map(|((), missing)| missing)
        };
        assert_eq!(read(&own, 0..2), Some(None));
        assert_eq!(read(&own, 1..5), Some(Some(2..5)));
        assert_eq!(read(&own, 9..10), None);
        assert_eq!(read(&forged, 0..2), None);
    }
}
