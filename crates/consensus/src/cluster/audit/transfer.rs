//! Moves audit rows between nodes: both ends of `FetchAudit` and `ListFinishedTrails`.

use std::fmt;
use std::time::Duration;

use domain::audit::{Head, Row};
use domain::primitives::encoding;
use domain::{LineRef, NodeId};
use proto::peer::v1 as peer;
use tonic::Status;

use super::{StoredTrail, TrailCatalog};
use crate::cluster::audit::audit_error;
use crate::cluster::{AuditTrails, Error, blocking};
use crate::replication::wire;
use crate::storage::layout;

/// The number of rows that are read or fetched at once.
pub(crate) const PAGE: u32 = 4096;
/// The timeout for one request to a peer.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of rows in one stream message.
const ROWS_PER_MESSAGE: usize = 256;
/// The maximum number of rows in one response.
const ROWS_MAX: u32 = 100_000;

/// Identifies a trail.
#[derive(Debug, Clone)]
pub(crate) enum TrailId {
    /// A line's audit trail. Every tidemark version accepts a request in this form.
    Line(LineRef),
    /// The folder name from a [`FinishedTrail`].
    Folder(String),
}

impl TrailId {
    pub(super) fn name(&self) -> String {
        match self {
            Self::Line(line) => layout::line_name(line),
            Self::Folder(name) => name.clone(),
        }
    }
}

/// An audit trail that no longer grows, and that the source of a copy holds without a gap.
#[derive(Debug, Clone)]
pub(super) struct FinishedTrail {
    pub(super) name: String,
    pub(super) first: u64,
    pub(super) head: Head,
}

impl FinishedTrail {
    fn from_stored(stored: StoredTrail) -> Option<Self> {
        let [rows] = stored.ranges.as_slice() else {
            return None;
        };
        Some(Self {
            first: rows.start,
            head: stored.head?,
            name: stored.name,
        })
    }

    fn from_message(trail: peer::FinishedTrail) -> Option<Self> {
        let head = trail.head?;
        Some(Self {
            name: trail.name,
            first: trail.first_sequence,
            head: Head {
                sequence: head.sequence,
                hash: wire::read_digest(&head.hash).ok()?,
            },
        })
    }

    fn into_message(self) -> peer::FinishedTrail {
        peer::FinishedTrail {
            name: self.name,
            first_sequence: self.first,
            head: Some(wire::audit_head(self.head)),
        }
    }
}

/// Where rows are copied from.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TrailSource {
    /// Another node.
    Peer(NodeId),
    /// The trails that this machine wrote under an earlier node id, and kept when its data was
    /// wiped.
    FormerNode(NodeId),
}

impl fmt::Display for TrailSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(node) => write!(f, "node {node}"),
            Self::FormerNode(node) => write!(f, "the folder audit.{node}"),
        }
    }
}

impl TrailSource {
    fn failed(self, why: &str) -> Error {
        Error::PeerRequest(format!("cannot read audit records from {self}: {why}"))
    }

    /// Reads at most `rows_max` rows, starting at `from`, without verifying them.
    pub(crate) async fn read(
        self,
        audit: &AuditTrails,
        trail: &TrailId,
        from: u64,
        rows_max: u32,
    ) -> Result<Vec<Row>, Error> {
        let peer = match self {
            Self::Peer(peer) => peer,
            Self::FormerNode(former) => {
                let root = layout::former_audit(audit.local.data(), former);
                let catalog = TrailCatalog::new(audit);
                let rows = catalog.rows_under(root, trail.name(), from, rows_max as usize);
                return rows.await;
            }
        };
        let client = audit.local.peers().file_client(peer);
        let mut client = client.ok_or_else(|| self.failed("the node's address is unknown"))?;
        let (line, trail_name) = match trail {
            TrailId::Line(line) => (line.clone(), String::new()),
            TrailId::Folder(name) => (audit.local.main().reference(), name.clone()),
        };
        let request = peer::FetchAuditRequest {
            line: Some(wire::line_ref(&line)),
            from_sequence: from,
            rows_max,
            trail_name,
        };
        let fetch = async {
            let mut parts = client.fetch_audit(request).await?.into_inner();
            let mut rows = Vec::new();
            while let Some(part) = parts.message().await? {
                for row in part.rows {
                    let row = encoding::decode(&row)
                        .map_err(|error| Status::data_loss(error.to_string()))?;
                    rows.push(row);
                }
            }
            Ok::<Vec<Row>, Status>(rows)
        };
        tokio::time::timeout(FETCH_TIMEOUT, fetch)
            .await
            .map_err(|_| self.failed("the request took too long"))?
            .map_err(|status| self.failed(status.message()))
    }

    /// Lists the source's audit trails that no longer grow.
    pub(super) async fn finished(self, audit: &AuditTrails) -> Result<Vec<FinishedTrail>, Error> {
        let peer = match self {
            Self::Peer(peer) => peer,
            Self::FormerNode(former) => {
                let root = layout::former_audit(audit.local.data(), former);
                let stored = TrailCatalog::new(audit).finished_under(root).await?;
                let finished = stored.into_iter().filter_map(FinishedTrail::from_stored);
                return Ok(finished.collect());
            }
        };
        let client = audit.local.peers().file_client(peer);
        let mut client = client.ok_or_else(|| self.failed("the node's address is unknown"))?;
        let request = peer::ListFinishedTrailsRequest {
            cluster: audit.local.cluster().0.to_vec().into(),
        };
        match tokio::time::timeout(FETCH_TIMEOUT, client.list_finished_trails(request)).await {
            Ok(Ok(response)) => {
                let trails = response.into_inner().trails.into_iter();
                Ok(trails.filter_map(FinishedTrail::from_message).collect())
            }
            Ok(Err(status)) => Err(self.failed(status.message())),
            Err(_) => Err(self.failed("the request took too long")),
        }
    }

    /// Durably copies the rows from `first` to the chain's end `head`. Calling this again resumes
    /// an interrupted copy.
    pub(crate) async fn copy(
        self,
        audit: &AuditTrails,
        id: &TrailId,
        first: u64,
        head: Head,
    ) -> Result<(), Error> {
        let (trails, name) = (audit.local.trails.clone(), id.name());
        let folder = layout::audit_root(audit.local.data()).join(&name);
        let trail = blocking(move || trails.in_folder(folder, name).map_err(audit_error)).await?;
        loop {
            // Fill a gap backwards, so that each page is verified by the hash in the following row.
            let hole = trail.missing().pop().filter(|hole| hole.end > first);
            let wanted = match &hole {
                Some(hole) => {
                    let page_start = hole.end.saturating_sub(PAGE.into());
                    page_start.max(hole.start).max(first)..hole.end
                }
                None => trail.head().sequence.max(first)..head.sequence,
            };
            if wanted.is_empty() {
                break;
            }
            let count = u32::try_from(wanted.end - wanted.start).map_or(PAGE, |n| n.min(PAGE));
            let rows = self.read(audit, id, wanted.start, count).await?;
            let Some(row) = rows.first().filter(|row| row.sequence == wanted.start) else {
                return Err(self.failed(&format!("record {} is missing", wanted.start)));
            };
            trail.skip_to(Head {
                sequence: row.sequence,
                hash: row.previous,
            });
            let trail = trail.clone();
            blocking(move || {
                let stored = match hole {
                    Some(_) => trail.fill(&rows),
                    None => trail.append_copied(&rows, &head),
                };
                trail.close_file();
                stored.map_err(audit_error)
            })
            .await?;
        }
        blocking(move || {
            trail.sync().map_err(audit_error)?;
            match trail.holds(first, &head) {
                true => Ok(()),
                false => Err(self.failed("the local trail belongs to a different hash chain")),
            }
        })
        .await
    }
}

/// Handles a peer's `FetchAudit` request.
pub(crate) async fn serve(
    audit: &AuditTrails,
    request: peer::FetchAuditRequest,
) -> Result<Vec<peer::FetchAuditResponse>, Status> {
    let line = wire::read_line_ref(request.line)?;
    let (from, rows_max) = (
        request.from_sequence,
        request.rows_max.min(ROWS_MAX) as usize,
    );
    let rows = if request.trail_name.is_empty() || line.cluster != audit.local.cluster() {
        audit.audit_rows(&line, from, rows_max).await
    } else {
        let catalog = TrailCatalog::new(audit);
        let name = &request.trail_name;
        catalog.stored_rows(name, from, rows_max).await
    };
    let rows = rows.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let part = |rows: &[Row]| peer::FetchAuditResponse {
        rows: rows
            .iter()
            .map(|row| encoding::encode(row).into())
            .collect(),
    };
    Ok(rows.chunks(ROWS_PER_MESSAGE).map(part).collect())
}

/// Handles a peer's `ListFinishedTrails` request.
pub(crate) async fn list(audit: &AuditTrails) -> Result<peer::ListFinishedTrailsResponse, Status> {
    let stored = TrailCatalog::new(audit).finished().await;
    let stored = stored.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let trails = stored.into_iter().filter_map(FinishedTrail::from_stored);
    Ok(peer::ListFinishedTrailsResponse {
        trails: trails.map(FinishedTrail::into_message).collect(),
    })
}
