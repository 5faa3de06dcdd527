//! Exports an audit trail as a signed file, and signs the current head of a trail's hash chain.

pub(super) mod access;
pub(super) mod archives;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::layout;
use credential::keys::checkpoint::{Checkpoint, CheckpointBody, Claim, Trail};
use domain::audit::{Head, Row};
use domain::{LineId, LineRef};
use evidence::export as form;
use futures::{StreamExt, stream};
use proto::ErrorReason;
use proto::audit::v1::{self as wire, AuditGap};

use super::{
    ROWS_PER_READ, ResponseStream, Source, coverage, operators_only, page, resolve_name,
    unavailable,
};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::read_log::WatchRecord;
use crate::edge::request::{CallHead, RpcCall};
use crate::tasks::checkpoints;

/// The number of rows in one streamed message.
const ROWS_PER_PART: usize = 256;

/// Signs a checkpoint: a statement of the trail's length and last hash.
///
/// # Errors
/// `Internal` if the active key is missing, which cannot happen on a running node.
pub(super) fn sign(
    edge: &Edge,
    trail: Trail,
    head: Head,
    claim: Claim,
) -> Result<Checkpoint, Refusal> {
    let at = edge.now(&edge.node().main().state());
    let body = CheckpointBody {
        trail,
        head,
        at,
        claim,
    };
    edge.keyring().sign_checkpoint(body).ok_or_else(|| {
        Refusal::Internal(
            "the key file has no key for signing checkpoints; run tidemark key list".to_owned(),
        )
    })
}

fn signed_trail(edge: &Edge, name: &str) -> Result<Trail, Refusal> {
    match name {
        layout::READS => Ok(edge.reads().trail()),
        name => resolve_name(edge, name).map(Trail::Line),
    }
}

async fn durable_head(edge: &Edge, trail: &Trail) -> Result<Head, Refusal> {
    match trail {
        Trail::Line(line) => edge
            .node()
            .audit()
            .durable_audit(line)
            .await
            .map_err(unavailable),
        Trail::Reads { .. } => Ok(edge.reads().head()),
    }
}

/// Handles `GetCheckpoint`: signs and returns the length and last hash of this node's copy of an
/// audit trail.
pub(super) async fn checkpoint(
    edge: &Edge,
    call: RpcCall<wire::GetCheckpointRequest>,
) -> Result<wire::GetCheckpointResponse, Refusal> {
    operators_only(&call)?;
    let trail = signed_trail(edge, &call.body.line)?;
    let head = durable_head(edge, &trail).await?;
    let signed = sign(edge, trail.clone(), head, Claim::End)?;
    let public_key = edge
        .keyring()
        .checkpoint_keys()
        .find(|(id, _)| *id == signed.key)
        .map(|(_, key)| key.to_string());
    let filter = format!("line={}", call.body.line);
    edge.reads()
        .record(&call, &edge.router().serving_line().state(), &filter, 1)?;
    Ok(wire::GetCheckpointResponse {
        line: match &trail {
            Trail::Line(line) => Some(convert::line_reference(line)),
            Trail::Reads { .. } => None,
        },
        event_count: head.sequence,
        hash: head.hash.to_string(),
        time: Some(convert::time(signed.seen.at)),
        key_id: signed.key,
        public_key: public_key.unwrap_or_default(),
        checkpoint: domain::primitives::encoding::encode(&signed),
    })
}

/// The rows of one trail in an export. The main line has one section for each epoch.
struct Section {
    trail: Trail,
    folder: PathBuf,
    /// The stored checkpoints (signed hashes of the trail) that the export has not written yet.
    signed: VecDeque<Checkpoint>,
    /// One past the last row. Rows that arrive during the export are left out.
    end: u64,
}

impl Section {
    /// Reads the section's signed checkpoints. Call it before reading the rows, so that no
    /// checkpoint covers a row that the export lacks.
    async fn open(edge: &Edge, trail: Trail, after: Head) -> Result<Self, Refusal> {
        let folder = match &trail {
            Trail::Line(line) => layout::audit(edge.node().data(), line),
            Trail::Reads { .. } => layout::reads(edge.node().data()),
        };
        let signed = checkpoints::read(folder.clone()).await;
        let mut signed = signed.map_err(|error| Refusal::DataLoss {
            reason: ErrorReason::LogDamaged,
            what: error.to_string(),
        })?;
        // Skip checkpoints that were signed before the section's first row.
        signed.retain(|signed| signed.seen.head.sequence > after.sequence);
        Ok(Self {
            trail,
            folder,
            signed: signed.into(),
            end: u64::MAX,
        })
    }

    async fn earlier_epoch(
        edge: &Edge,
        line: LineRef,
        start: Head,
        end: Head,
    ) -> Result<Self, Refusal> {
        let mut section = Self::open(edge, Trail::Line(line), start).await?;
        // This node may have signed rows that the promotion dropped.
        section.end_at(end.sequence);
        Ok(section)
    }

    fn end_at(&mut self, end: u64) {
        self.end = end;
        self.signed
            .retain(|signed| signed.seen.head.sequence <= end);
    }

    async fn rows(&self, edge: &Edge, from: u64) -> Result<Vec<Row>, Refusal> {
        let mut rows = match &self.trail {
            Trail::Line(line) => page(edge, line, from, ROWS_PER_READ).await?,
            Trail::Reads { .. } => edge.reads().page(from, ROWS_PER_READ).await?,
        };
        if matches!(&self.trail, Trail::Line(line) if line.line == LineId::Main) {
            coverage::check_not_archived(edge, from)?;
        }
        rows.retain(|row| row.sequence < self.end);
        Ok(rows)
    }
}

/// The sections of an export, and the events that it lacks.
struct ExportPlan {
    sections: VecDeque<Section>,
    /// The point in the hash chain that the first row must follow. `None` for a branch, whose trail
    /// starts at its boundary.
    start: Option<Head>,
    gaps: Vec<AuditGap>,
}

impl ExportPlan {
    async fn new(edge: &Edge, call: &RpcCall<wire::ExportAuditRequest>) -> Result<Self, Refusal> {
        let name = &call.body.line;
        let source = Source::resolve_name(edge, name)?;
        if source.is_main() {
            return Self::main_line(edge, call).await;
        }
        let trail = signed_trail(edge, name)?;
        let mut section = Section::open(edge, trail, Head::default()).await?;
        section.end = durable_head(edge, &section.trail)
            .await
            .map_or(u64::MAX, |head| head.sequence);
        // Refuse a trail that this node lacks before the stream starts.
        source.page(edge, 0, 1).await?;
        let gaps = coverage::gaps(edge, &source, name).await?;
        // Refuse a trail with missing rows, because the signature would present it as complete.
        if let Some(gap) = gaps.iter().find(|gap| gap.end_sequence.is_some()) {
            return Err(unavailable(&gap.description));
        }
        Ok(Self {
            sections: VecDeque::from([section]),
            start: (source == Source::Reads).then(Head::default),
            gaps,
        })
    }

    async fn main_line(edge: &Edge, call: &CallHead) -> Result<Self, Refusal> {
        let history = TrailCatalog::new(edge.node().audit()).main_history().await;
        let history = history.map_err(unavailable)?;
        let mut sections = VecDeque::new();
        for span in &history.earlier {
            let section = Section::earlier_epoch(edge, span.line.clone(), span.start, span.end);
            sections.push_back(section.await?);
        }
        let trail = Trail::Line(history.current.clone());
        let mut current = Section::open(edge, trail, history.current_start).await?;
        // This fails if rows of the epoch are missing, because a hash chain cannot be verified
        // across a gap.
        let durable = durable_head(edge, &current.trail).await?;
        current.end = durable
            .sequence
            .min(edge.router().view_main(call).await.records());
        sections.push_back(current);
        let gaps = coverage::main_gaps(edge, &history);
        Ok(Self {
            sections,
            start: Some(history.start()),
            gaps,
        })
    }
}

struct Export {
    edge: Edge,
    section: Section,
    later_sections: VecDeque<Section>,
    start: Option<Head>,
    first: Option<u64>,
    head: Head,
    done: bool,
    /// Records the end of the export in the read log when dropped, even if it is incomplete.
    watch: WatchRecord,
}

/// Handles `ExportAudit`: streams this node's copy of a trail, then a signature over its last hash.
pub(super) async fn export(
    edge: &Edge,
    call: RpcCall<wire::ExportAuditRequest>,
) -> Result<ResponseStream<wire::ExportAuditResponse>, Refusal> {
    operators_only(&call)?;
    let plan = ExportPlan::new(edge, &call).await?;
    stream_plan(edge, &call, &call.body.line, plan)
}

/// Streams an export of the main line's oldest rows.
pub(super) async fn export_oldest(
    edge: &Edge,
    call: &CallHead,
    rows: Range<u64>,
) -> Result<ResponseStream<wire::ExportAuditResponse>, Refusal> {
    let mut plan = ExportPlan::main_line(edge, call).await?;
    if plan.start.is_none_or(|start| start.sequence != rows.start) {
        return Err(unavailable(format!(
            "this node lacks record {}",
            rows.start
        )));
    }
    let earlier = plan
        .sections
        .partition_point(|section| section.end < rows.end);
    plan.sections.truncate(earlier + 1);
    if let Some(last) = plan.sections.get_mut(earlier) {
        last.end_at(rows.end);
    }
    stream_plan(edge, call, "main", plan)
}

fn stream_plan(
    edge: &Edge,
    call: &CallHead,
    line: &str,
    mut plan: ExportPlan,
) -> Result<ResponseStream<wire::ExportAuditResponse>, Refusal> {
    let opening = wire::ExportAuditResponse {
        chunk: match plan.sections.len() {
            1 => form::BEGINNING.to_vec(),
            _ => form::BEGINNING_WITH_EPOCHS.to_vec(),
        },
        coverage: Some(wire::AuditCoverage { gaps: plan.gaps }),
    };
    let section = plan.sections.pop_front();
    let state = edge.router().serving_line().state();
    let export = Export {
        section: section
            .ok_or_else(|| Refusal::Internal("the export has no sections".to_owned()))?,
        later_sections: plan.sections,
        start: plan.start,
        first: None,
        head: Head::default(),
        done: false,
        watch: edge
            .reads()
            .record_watch(call, &state, format!("line={line}"))?,
        edge: edge.clone(),
    };
    let parts = stream::unfold(export, |mut export| async move {
        if export.done {
            return None;
        }
        let message = |chunk| wire::ExportAuditResponse {
            chunk,
            coverage: None,
        };
        let messages = match export.next().await {
            Ok(parts) => parts.into_iter().map(message).map(Ok).collect(),
            Err(refusal) => {
                export.done = true;
                vec![Err(export.edge.status(refusal))]
            }
        };
        Some((stream::iter(messages), export))
    });
    Ok(stream::iter([Ok(opening)]).chain(parts.flatten()).boxed())
}

impl Export {
    async fn next(&mut self) -> Result<Vec<Vec<u8>>, Refusal> {
        let from = match self.first {
            Some(_) => self.head.sequence,
            None => self.start.map_or(0, |start| start.sequence),
        };
        let rows = self.section.rows(&self.edge, from).await?;
        if rows.is_empty() {
            return Ok(vec![self.end_section()?]);
        }
        rows.chunks(ROWS_PER_PART)
            .map(|rows| self.part(rows))
            .collect()
    }

    fn damaged(&self, what: &str) -> Refusal {
        Refusal::DataLoss {
            reason: ErrorReason::LogDamaged,
            what: format!(
                "the audit trail {} in {}, after {} records: {what}",
                self.section.trail.name(),
                self.section.folder.display(),
                self.head.sequence
            ),
        }
    }

    /// Whether the checkpoint is for this trail and is correctly signed. The signature is not
    /// checked if this node no longer has the key.
    fn is_valid_checkpoint(&self, signed: &Checkpoint) -> bool {
        let keyring = self.edge.keyring();
        let mut keys = keyring.checkpoint_keys();
        let key = keys.find(|(id, _)| *id == signed.key);
        signed.seen.trail == self.section.trail && key.is_none_or(|(_, key)| signed.signed_by(&key))
    }

    fn part(&mut self, rows: &[Row]) -> Result<Vec<u8>, Refusal> {
        let mut part = Vec::new();
        for row in rows {
            match self.first {
                Some(_) if !row.follows(&self.head) => {
                    return Err(self.damaged("records are missing or belong to another hash chain"));
                }
                Some(_) => {}
                None if self.start.is_some_and(|start| !row.follows(&start)) => {
                    return Err(unavailable("the first records are missing at this node"));
                }
                None => self.first = Some(row.sequence),
            }
            self.head = row.head();
            part.extend_from_slice(&form::row(row));
            self.watch.count(1);
            while let Some(signed) = self.section.signed.front() {
                let body = &signed.seen;
                if body.head.sequence > self.head.sequence {
                    break;
                }
                if !self.is_valid_checkpoint(signed) {
                    return Err(self.damaged("a checkpoint signature is invalid"));
                }
                if body.head.sequence == self.head.sequence {
                    if body.head.hash != self.head.hash {
                        return Err(self.damaged("the records differ from those that were signed"));
                    }
                    part.extend_from_slice(&form::checkpoint(signed));
                }
                self.section.signed.pop_front();
            }
        }
        Ok(part)
    }

    /// Signs the end of an earlier epoch, or the end of the export.
    fn end_section(&mut self) -> Result<Vec<u8>, Refusal> {
        if !self.section.signed.is_empty() {
            return Err(self.damaged("signed records are missing from its end"));
        }
        let trail = self.section.trail.clone();
        let claim = match self.later_sections.pop_front() {
            Some(next) => {
                self.section = next;
                Claim::End
            }
            None => {
                self.done = true;
                let first = self.first.unwrap_or_default();
                Claim::Export { first }
            }
        };
        let signed = sign(&self.edge, trail, self.head, claim)?;
        Ok(form::checkpoint(&signed))
    }
}
