//! Counts the changes that a rollover will discard, reading each audit row once.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::audit::{Kind, Row};
use domain::primitives::id::{AccountId, NodeId};
use domain::removal::ItemCollector;
use domain::{LineId, LineRef};

use crate::edge::Edge;

/// The number of audit rows in one read.
const PAGE: u32 = 4_096;
/// Maximum number of pages that one status call reads. The next call continues from there.
const PAGES_MAX: usize = 16;
/// The timeout for fetching a page from a node of the branch, in addition to the round trips.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// The running count of a branch's changes, and the position reached in its audit trail.
#[derive(Debug)]
pub(crate) struct Tally {
    line: LineRef,
    next: u64,
    branch_started: bool,
    changes: u64,
    accounts: BTreeSet<AccountId>,
    repeats: ItemCollector,
}

/// The numbers of changes, affected accounts and must-repeat items on a branch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) changes: u64,
    pub(crate) accounts: u64,
    pub(crate) repeats: u64,
}

impl Tally {
    fn new(line: LineRef) -> Self {
        Self {
            line,
            next: 0,
            branch_started: false,
            changes: 0,
            accounts: BTreeSet::new(),
            repeats: ItemCollector::for_branch(),
        }
    }

    /// Counts rows by the same rules as `domain::schedule::session::Evidence::count`.
    fn add(&mut self, rows: &[Row]) {
        for row in rows {
            self.next = row.sequence.saturating_add(1);
            self.branch_started |= row.kind == Kind::BranchStarted;
            if !self.branch_started || !row.is_change() {
                continue;
            }
            self.changes = self.changes.saturating_add(1);
            self.accounts.extend(row.account.clone());
            self.repeats.add(row);
        }
    }

    fn counts(&self) -> Counts {
        Counts {
            changes: self.changes,
            accounts: self.accounts.len() as u64,
            repeats: self.repeats.count() as u64,
        }
    }
}

/// Updates and returns the branch's counts. `None` if no node with its audit rows is reachable.
pub(crate) async fn count(edge: &Edge, line: &LineRef, voters: &[NodeId]) -> Option<Counts> {
    let mut cached = edge.tally().lock().await;
    let tally = match cached.as_mut() {
        Some(tally) if tally.line == *line => tally,
        Some(_) | None => cached.insert(Tally::new(line.clone())),
    };
    for _ in 0..PAGES_MAX {
        let rows = rows(edge, line, tally.next, voters).await?;
        if rows.is_empty() {
            break;
        }
        tally.add(&rows);
    }
    Some(tally.counts())
}

async fn rows(edge: &Edge, line: &LineRef, from: u64, voters: &[NodeId]) -> Option<Vec<Row>> {
    let node = edge.node();
    let page = usize::try_from(PAGE).unwrap_or(usize::MAX);
    // Even an incomplete local copy is usable, because an audit trail is copied in order.
    if let Ok(rows) = node.audit().audit_rows(line, from, page).await
        && (!rows.is_empty() || node.line(line).is_ok())
    {
        return Some(rows);
    }
    // The first call to a peer must also connect, which takes two more round trips.
    let limit = FETCH_TIMEOUT + node.monitor().longest_round_trip() * 3;
    for voter in voters.iter().filter(|voter| runs_at(edge, line, **voter)) {
        let fetch = node.audit().fetch_audit(line, from, PAGE, *voter);
        if let Ok(Ok(rows)) = tokio::time::timeout(limit, fetch).await {
            return Some(rows);
        }
    }
    None
}

fn runs_at(edge: &Edge, line: &LineRef, node: NodeId) -> bool {
    let contact = edge.node().monitor().statuses().latest(node);
    let mut lines = contact.into_iter().flat_map(|(_, status)| status.lines);
    let is_branch = matches!(line.line, LineId::Branch { .. });
    is_branch
        && lines.any(|reported| {
            consensus::replication::transport::wire::read_line_ref(reported.line)
                .is_ok_and(|reported| reported == *line)
        })
}
