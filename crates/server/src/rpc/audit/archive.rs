//! Exports the main line's expired audit records, and verifies the stored copy before any node
//! deletes them.

use std::collections::BTreeMap;
use std::ops::Range;

use consensus::replication::transport::wire::{read_line_ref, read_log_id};
use credential::keys::checkpoint::{PublicKey, Trail};
use domain::audit::retention::{self, Archive, Command, PruneLimits};
use domain::audit::{Head, Row};
use domain::{LineId, LogId, NodeId, Rejection, State, UnixMs};
use evidence::export::{ExportVerifier, Record};
use futures::{StreamExt as _, TryStreamExt as _};
use proto::audit::v1 as wire;
use tonic::Streaming;

use super::retention::line_command;
use super::{ResponseStream, Source, unavailable};
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::{CallHead, RpcCall};
use crate::rpc::dispatch::next_chunk;

/// About 270 MB.
const ARCHIVE_ROWS_MAX: u64 = 1_000_000;
const ARCHIVE_BYTES_MAX: u64 = 16 << 30;

fn invalid(problem: impl ToString) -> Refusal {
    Refusal::rejected(Rejection::BadValues(vec![problem.to_string()]), UnixMs(0))
}

async fn own_row(edge: &Edge, sequence: u64) -> Result<Row, Refusal> {
    let main = Source::Line(edge.node().main().reference());
    let row = main.page(edge, sequence, 1).await?.pop();
    row.filter(|row| row.sequence == sequence)
        .ok_or_else(|| unavailable(format!("this node lacks record {sequence}")))
}

/// The rows of the next archive. It ends where the time changes, and so never within a log entry,
/// whose rows are verified together.
pub(super) async fn due(edge: &Edge, limits: PruneLimits) -> Result<Range<u64>, Refusal> {
    let first = limits.start.sequence;
    let end = limits.end.min(first.saturating_add(ARCHIVE_ROWS_MAX));
    let before = limits.before.min(own_row(edge, end).await?.at);
    let main = Source::Line(edge.node().main().reference());
    Ok(first..main.first_at(edge, first..end, before).await?)
}

pub(super) async fn export(
    edge: &Edge,
    call: RpcCall<wire::ExportArchiveRequest>,
) -> Result<ResponseStream<wire::ExportArchiveResponse>, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    authorise(edge, &call, &state)?;
    let rows = due(edge, PruneLimits::from_state(&state).map_err(invalid)?).await?;
    if rows.is_empty() || rows.start != call.body.first_sequence {
        return Err(invalid(
            "no archive is due from that record; repeat the command",
        ));
    }
    let parts = super::export::export_oldest(edge, &call, rows).await?;
    Ok(parts
        .map_ok(|part| wire::ExportArchiveResponse { chunk: part.chunk })
        .boxed())
}

fn authorise(edge: &Edge, call: &CallHead, state: &State) -> Result<(), Refusal> {
    let now = edge.now(state);
    retention::authorise(state, &call.caller.actor(), now).map_err(|why| {
        if why != Rejection::NotAllowed {
            return Refusal::rejected(why, now);
        }
        let why = "only a script can archive; see tidemark script grant --act archive".to_owned();
        Refusal::NotAllowed { why }
    })
}

pub(super) async fn prune(
    edge: &Edge,
    call: RpcCall<Streaming<wire::PruneAuditRequest>>,
) -> Result<wire::PruneAuditResponse, Refusal> {
    let RpcCall { head, mut body } = call;
    let mut message = next_chunk(&mut body).await?;
    let (line, state) = edge.router().read_latest(&head).await?;
    authorise(edge, &head, &state)?;
    let mut reader = Box::new(ArchiveReader::new(edge, &state));
    loop {
        let chunk = std::mem::take(&mut message.chunk);
        let read = tokio::task::spawn_blocking(move || reader.take(&chunk).map(|()| reader));
        reader = read.await.map_err(Refusal::internal)??;
        if message.last {
            break;
        }
        message = next_chunk(&mut body).await?;
    }
    let (summary, ends) = (reader.verifier.end().map_err(invalid)?, reader.ends);
    let foreign = || invalid("the file is not an archive of this cluster's main line");
    let (epoch, end) = ends.last_key_value().ok_or_else(foreign)?;
    // The last hash covers every earlier row of the file.
    let last = own_row(edge, end.sequence.saturating_sub(1)).await?;
    if last.head() != *end {
        return Err(foreign());
    }
    check_replicated(edge, &state, (*epoch, last.log))?;
    let archive = Archive {
        first: summary.first,
        ends,
        until: last.at,
        node: edge.node().id(),
    };
    edge.propose(&head, &line, None, line_command(Command::Prune(archive)))
        .await?;
    Ok(wire::PruneAuditResponse {
        event_count: summary.rows,
    })
}

/// Checks that a majority of the secondary has applied this epoch's entry. Otherwise a promotion
/// could fork before the floor, and the dropped records could not be listed.
fn check_replicated(edge: &Edge, state: &State, entry: (u64, LogId)) -> Result<(), Refusal> {
    let has_entry = |node: &NodeId| {
        let report = edge.node().monitor().recent_report(*node);
        let mut lines = report.into_iter().flat_map(|status| status.lines);
        *node == edge.node().id()
            || lines.any(|status| {
                let found = read_line_ref(status.line)
                    .ok()
                    .zip(status.applied.map(read_log_id));
                found.is_some_and(|(line, applied)| {
                    line.line == LineId::Main && (line.epoch, applied) >= entry
                })
            })
    };
    let all = state.secondary_nodes().count();
    match all == 0 || state.secondary_nodes().filter(has_entry).count() > all / 2 {
        true => Ok(()),
        false => Err(unavailable(
            "the secondary is not known to have these records; see tidemark status",
        )),
    }
}

/// Verifies an uploaded archive as `audit verify` would, and finds the end of each epoch in it.
struct ArchiveReader {
    verifier: ExportVerifier,
    ends: BTreeMap<u64, Head>,
    bytes: u64,
}

impl ArchiveReader {
    fn new(edge: &Edge, state: &State) -> Self {
        // Keys that have since been retired signed the older checkpoints.
        let known = state.keys().filter_map(|key| key.public);
        let mut keys: Vec<_> = known.map(|public| PublicKey(public.0)).collect();
        keys.extend(edge.keyring().checkpoint_keys().map(|(_, key)| key));
        Self {
            verifier: ExportVerifier::trusting(&keys),
            ends: BTreeMap::new(),
            bytes: 0,
        }
    }

    fn take(&mut self, chunk: &[u8]) -> Result<(), Refusal> {
        self.bytes += chunk.len() as u64;
        if self.bytes > ARCHIVE_BYTES_MAX {
            return Err(invalid("the file is larger than 16 GiB"));
        }
        for record in self.verifier.take_records(chunk).map_err(invalid)? {
            if let Record::Checkpoint(signed) = record
                && let Trail::Line(line) = &signed.seen.trail
                && line.line == LineId::Main
            {
                self.ends.insert(line.epoch, signed.seen.head);
            }
        }
        Ok(())
    }
}
