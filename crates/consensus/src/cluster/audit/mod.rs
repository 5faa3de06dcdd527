//! Reads audit trails, copies them between nodes, and builds a closed branch's evidence.
//!
//! Each line's trail is one hash chain, and the replicated state holds its last hash (the head).
//! Records from a peer are verified against that head.

pub(crate) mod backfill;
mod catalog;
mod reclaim;
pub(crate) mod transfer;

pub use catalog::{FinalisedTrail, StoredTrail, TrailCatalog};

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use domain::apply::planted::{self, Fault};
use domain::audit::retention::Retention;
use domain::audit::{Head, Kind, Row, Verdict};
use domain::auth::revocation;
use domain::primitives::encoding;
use domain::schedule::session::Evidence;
use domain::{LineId, LineRef, NodeId};
use proto::peer::v1 as peer;

use crate::cluster::audit::transfer::{FETCH_TIMEOUT, PAGE, TrailId, TrailSource};
use crate::cluster::{Branches, Error, LocalNode, OrderStore, PeerMonitor, blocking};
use crate::replication::{DEFAULT_TIMEOUT, Line, wire};
use crate::storage::audit::{self, BackupTimes, Candidates, Selector, Trail};
use crate::storage::{export, layout};

/// Reads this node's audit trails, and copies missing records from peers.
pub struct AuditTrails {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    orders: Arc<OrderStore>,
    branches: Branches,
}

impl AuditTrails {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        orders: &Arc<OrderStore>,
        branches: &Branches,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            orders: Arc::clone(orders),
            branches: branches.clone(),
        }
    }

    /// Fetches at most `rows_max` audit rows of a line from a peer, without verifying them.
    ///
    /// # Errors
    /// `Branch` when the peer does not have the line's trail or cannot be reached.
    #[crate::boxed]
    pub async fn fetch_audit(
        &self,
        line: &LineRef,
        from_sequence: u64,
        rows_max: u32,
        from: NodeId,
    ) -> Result<Vec<Row>, Error> {
        let trail = TrailId::Line(line.clone());
        TrailSource::Peer(from)
            .read(self, &trail, from_sequence, rows_max)
            .await
    }

    /// Copies a branch's audit trail from a peer, from row `audit_from` to the chain's end `head`,
    /// and fsyncs it. Calling this again resumes an interrupted copy.
    ///
    /// # Errors
    /// `Branch` when the peer lacks rows, or its rows belong to another hash chain.
    #[crate::boxed]
    pub async fn copy_audit(
        &self,
        line: &LineRef,
        audit_from: u64,
        head: Head,
        from: NodeId,
    ) -> Result<(), Error> {
        let trail = TrailId::Line(line.clone());
        TrailSource::Peer(from)
            .copy(self, &trail, audit_from, head)
            .await
    }

    /// Reads a page of a closed branch's rows, starting at `from`. Falls back to the peers if this
    /// node has not copied the rows yet.
    ///
    /// # Errors
    /// `Branch` when no reachable node has that row.
    #[crate::boxed]
    pub async fn closed_branch_rows(&self, branch: &LineRef, from: u64) -> Result<Vec<Row>, Error> {
        let contiguous = |rows: Vec<Row>| {
            let numbered = rows.into_iter().zip(from..);
            let rows = numbered.map_while(|(row, at)| (row.sequence == at).then_some(row));
            Some(rows.collect::<Vec<Row>>()).filter(|rows| !rows.is_empty())
        };
        let local = self.audit_rows(branch, from, PAGE as usize).await;
        if let Some(rows) = local.ok().and_then(contiguous) {
            return Ok(rows);
        }
        let peers = self.local.peers().other_ids();
        for peer in peers.filter(|peer| self.monitor.is_reachable(*peer)) {
            let fetch = self.fetch_audit(branch, from, PAGE, peer);
            if let Ok(Ok(rows)) = tokio::time::timeout(DEFAULT_TIMEOUT, fetch).await
                && let Some(rows) = contiguous(rows)
            {
                return Ok(rows);
            }
        }
        Err(Error::RecordsMissing(format!(
            "no reachable node has audit record {from} of {}",
            branch.line
        )))
    }

    /// Whether this node durably stores every audit row of the line from `audit_from` on, and their
    /// hash chain ends at `head`.
    ///
    /// # Errors
    /// `Branch` when the local trail is damaged.
    #[crate::boxed]
    pub async fn has_audit(
        &self,
        line: &LineRef,
        audit_from: u64,
        head: &Head,
    ) -> Result<bool, Error> {
        Ok(self.trail(line).await?.holds(audit_from, head))
    }

    /// Fetches the audit rows that this node skipped when it installed a snapshot of the line.
    ///
    /// # Errors
    /// `Branch` when no peer has the rows.
    pub(crate) async fn fill_audit(&self, line: &Line) -> Result<(), Error> {
        let trail = line.inner.shared.audit().clone();
        for gap in trail.missing().into_iter().rev() {
            self.fill_gap(&line.reference(), &trail, gap).await?;
        }
        Ok(())
    }

    async fn fill_gap(&self, line: &LineRef, trail: &Trail, gap: Range<u64>) -> Result<(), Error> {
        let mut end = gap.end;
        // Fill backwards, so that each page is verified by the hash in the following row.
        while end > gap.start {
            let start = end.saturating_sub(u64::from(PAGE)).max(gap.start);
            let wanted = u32::try_from(end.saturating_sub(start)).unwrap_or(PAGE);
            let mut filled = false;
            for peer in self.local.peers().others() {
                let Ok(rows) = self.fetch_audit(line, start, wanted, peer.node).await else {
                    continue;
                };
                let trail = trail.clone();
                let is_complete = rows.len() == usize::try_from(wanted).unwrap_or(usize::MAX);
                if is_complete
                    && blocking(move || trail.fill(&rows).map_err(audit_error))
                        .await
                        .is_ok()
                {
                    filled = true;
                    break;
                }
            }
            if !filled {
                return Err(Error::RecordsMissing(format!(
                    "no peer has audit records {start} to {end}"
                )));
            }
            end = start;
        }
        Ok(())
    }

    /// Opens a line's trail, whether or not the line is running.
    async fn trail(&self, line: &LineRef) -> Result<Trail, Error> {
        let (trails, line) = (self.local.trails.clone(), line.clone());
        blocking(move || trails.for_line(&line).map_err(audit_error)).await
    }

    async fn existing_trail(&self, line: &LineRef) -> Result<Trail, Error> {
        if line.cluster != self.local.cluster() || !self.local.trails.has(line) {
            let line = &line.line;
            return Err(Error::RecordsMissing(format!(
                "this node has no audit trail of {line}"
            )));
        }
        self.trail(line).await
    }

    /// Reads a line's audit rows from the local trail. The line does not have to be running.
    ///
    /// # Errors
    /// `Branch` when this node has no trail of the line, or it is damaged.
    #[crate::boxed]
    pub async fn audit_rows(
        &self,
        line: &LineRef,
        from_sequence: u64,
        rows_max: usize,
    ) -> Result<Vec<Row>, Error> {
        let trail = self.existing_trail(line).await?;
        let read = move || trail.rows(from_sequence..u64::MAX, rows_max);
        blocking(move || read().map_err(audit_error)).await
    }

    /// Searches a line's trail from a sequence number on; see [`Trail::search`].
    ///
    /// # Errors
    /// As `audit_rows`.
    #[crate::boxed]
    pub async fn search(
        &self,
        line: &LineRef,
        from: u64,
        selector: Selector,
        limit: usize,
    ) -> Result<Candidates, Error> {
        let trail = self.existing_trail(line).await?;
        let search = move || trail.search(selector.remaining(from), &selector, limit);
        blocking(move || search().map_err(audit_error)).await
    }

    /// Opens this node's own audit trail of read requests. Blocks.
    ///
    /// # Errors
    /// `Damaged`, with the file and the row.
    pub fn read_log(&self) -> Result<Trail, audit::Error> {
        let name = format!("{}.{}", layout::READS, self.local.id());
        self.local
            .trails
            .in_folder(layout::reads(self.local.data()), name)
    }

    /// The damage that the background verification found in a running line's trail, if any.
    #[must_use]
    pub fn damage(&self, line: &Line) -> Option<audit::Error> {
        line.inner.shared.audit().damage()
    }

    /// The times of the first record and of the last backup in the main line's audit trail. The
    /// last archived record counts too, so that archiving cannot make an idle line look new.
    #[must_use]
    pub fn backups(&self) -> BackupTimes {
        let main = self.local.main();
        let archived = Retention::from_state(&main.state()).archived_until;
        let mut times = main.inner.shared.audit().backups();
        times.began = times.began.into_iter().chain(archived).min();
        times
    }

    /// Exports a running line's log to a file, up to the last entry that this node applied.
    ///
    /// # Errors
    /// `Branch` when the log no longer has the entries, or the file cannot be written.
    #[crate::boxed]
    pub async fn export_log(&self, line: &Line, path: &Path) -> Result<export::Header, Error> {
        let last = line.applied().borrow().unwrap_or_default();
        let log = line.inner.shared.log().clone();
        let path = path.to_owned();
        blocking(move || {
            export::write_log(&log, last, &path)
                .map_err(|error| Error::LogExport(error.to_string()))
        })
        .await
    }

    /// Builds a closed branch's evidence from its local state and audit trail, and fsyncs the
    /// trail.
    ///
    /// # Errors
    /// `Branch` when the branch is not closed, or this node lacks some of its rows.
    #[crate::boxed]
    pub async fn branch_evidence(&self, branch: &Line) -> Result<Evidence, Error> {
        let missing = |what: &str| {
            Error::EvidenceUnavailable(format!(
                "the branch's evidence is not available yet: {what}"
            ))
        };
        let LineId::Branch { session, genesis } = branch.reference().line else {
            return Err(missing("the main line has no branch evidence"));
        };
        let state = branch.state();
        let early = planted::is(Fault::EarlyEvidence);
        if !state.header().ended && !early {
            return Err(missing("the branch is not closed"));
        }
        let boundary = state
            .plan(&session)
            .and_then(|plan| plan.boundary)
            .ok_or_else(|| missing("the plan has no boundary"))?;
        let trail = branch.inner.shared.audit().clone();
        let rows = blocking(move || {
            // Fsync first: the rollover deletes the log from which these rows could be rebuilt.
            trail.sync().map_err(audit_error)?;
            match trail.missing().first() {
                None => own_rows(&trail),
                Some(gap) => Err(Error::EvidenceUnavailable(format!(
                    "the branch's evidence is not available yet: audit records {} to {} are missing here",
                    gap.start, gap.end
                ))),
            }
        })
        .await?;
        let first = rows
            .first()
            .ok_or_else(|| missing("this node lacks the branch's first audit record"))?;
        let closes = |row: &Row| row.kind == Kind::SessionClosed && row.verdict == Verdict::Done;
        let closed = rows
            .iter()
            .rfind(|row| early || closes(row))
            .ok_or_else(|| missing("this node lacks the audit record of the session's close"))?;
        let digests = match branch.digests_at(closed.log) {
            Some(digests) => digests,
            // Recent digests are kept only in memory. After a restart they must be recomputed.
            None => {
                let (shared, at) = (Arc::clone(&branch.inner.shared), closed.log);
                shared.log().barrier().await?;
                blocking(move || Ok(shared.rebuild(at)?.digests())).await?
            }
        };
        let mut evidence = Evidence {
            session,
            boundary: boundary.at,
            genesis,
            closed: closed.log,
            closed_at: closed.at,
            audit: closed.head(),
            audit_from: first.sequence,
            account: digests.account,
            full: digests.full,
            forgotten: BTreeMap::new(),
            accounts: 0,
            must_repeat: Vec::new(),
            unlisted: 0,
            revocations: revocation::branch_lists(&state).cloned().collect(),
            used_steps: domain::auth::used_steps::to_carry(&state),
            logouts: domain::sso::logout::BranchLogouts::from_branch(&state),
            early_requests: domain::apply::early_requests::EarlyRequests::from_branch(&state),
        };
        let counted = rows.iter();
        evidence.count(counted.take_while(|row| row.sequence <= closed.sequence));
        Ok(evidence)
    }

    /// Fsyncs a line's local audit trail, and returns the end of its hash chain.
    ///
    /// # Errors
    /// `Branch` when this node has no trail of the line, rows are missing, or the disk fails.
    #[crate::boxed]
    pub async fn durable_audit(&self, line: &LineRef) -> Result<Head, Error> {
        let trail = self.existing_trail(line).await?;
        blocking(move || {
            let head = trail.head();
            trail.sync().map_err(audit_error)?;
            match trail.missing().first() {
                None => Ok(head),
                Some(gap) => Err(Error::RecordsMissing(format!(
                    "audit records {} to {} are missing here",
                    gap.start, gap.end
                ))),
            }
        })
        .await
    }

    /// Fetches a closed branch's evidence from a peer.
    ///
    /// # Errors
    /// `Branch` when the peer does not have the evidence, or cannot be reached.
    #[crate::boxed]
    pub async fn fetch_evidence(&self, branch: &LineRef, from: NodeId) -> Result<Evidence, Error> {
        let failed = |why: &str| {
            Error::PeerRequest(format!("cannot fetch evidence from node {from}: {why}"))
        };
        let client = self.local.peers().file_client(from);
        let mut client = client.ok_or_else(|| failed("the node's address is unknown"))?;
        let request = peer::GetBranchEvidenceRequest {
            line: Some(wire::line_ref(branch)),
        };
        let response = tokio::time::timeout(FETCH_TIMEOUT, client.get_branch_evidence(request))
            .await
            .map_err(|_| failed("the request took too long"))?
            .map_err(|status| failed(status.message()))?
            .into_inner();
        encoding::decode(&response.evidence).map_err(|error| failed(&error.to_string()))
    }
}

/// Reads the branch's own rows, starting at its `BranchStarted` row.
fn own_rows(trail: &Trail) -> Result<Vec<Row>, Error> {
    let mut rows: Vec<Row> = Vec::new();
    let mut from = 0;
    loop {
        let page = usize::try_from(PAGE).unwrap_or(usize::MAX);
        let found = trail.rows(from..u64::MAX, page).map_err(audit_error)?;
        let Some(last) = found.last() else {
            break;
        };
        from = last.sequence.saturating_add(1);
        let begun = !rows.is_empty();
        rows.extend(
            found
                .into_iter()
                .skip_while(|row| !begun && row.kind != Kind::BranchStarted),
        );
    }
    Ok(rows)
}

pub(crate) fn audit_error(error: audit::Error) -> Error {
    Error::AuditTrail(error.to_string())
}
