//! Finds login attempts in the audit trails, through the index.

use std::cmp::Reverse;
use std::ops::Range;

use consensus::storage::audit::Selector;
use domain::audit::Row;
use domain::{AccountId, LineRef, State, UnixMs};
use proto::audit::v1::AuditGapKind;

use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::rpc::audit::{ROWS_PER_READ, Source, branch, coverage};

/// Maximum number of batches that one search reads from a trail.
const READS_MAX: usize = 32;
/// Maximum number of branches that one search reads, newest first.
const BRANCHES_MAX: usize = 16;

/// Searches the main line's trail, and those of the branches that ran at the time.
pub(super) struct AttemptSearch<'a> {
    pub(super) edge: &'a Edge,
    /// The serving line's state.
    pub(super) state: &'a State,
    /// Set once a search could not read every record.
    pub(super) is_partial: bool,
}

impl AttemptSearch<'_> {
    /// Returns up to `count` wanted records, newest first.
    pub(super) async fn newest(
        &mut self,
        (account, period): (Option<&AccountId>, Range<UnixMs>),
        count: usize,
        is_wanted: &(dyn Fn(&Row) -> bool + Sync),
    ) -> Result<Vec<Row>, Refusal> {
        let selector = Selector {
            account: account.cloned(),
            from: Some(period.start),
            until: Some(period.end),
            newest_first: true,
            ..Selector::default()
        };
        let matches = |row: &Row| {
            row.attempt.is_some()
                && period.contains(&row.at)
                && (account.is_none() || row.account.as_ref() == account)
                && is_wanted(row)
        };
        let main = self.edge.node().main().reference();
        let mut rows = self.read(main, &selector, count, &matches).await?;
        for line in self.branches(&period) {
            match self.read(line, &selector, count, &matches).await {
                Ok(more) => rows.extend(more),
                Err(_) => self.is_partial = true,
            }
        }
        rows.sort_by_key(|row| Reverse(row.at));
        rows.truncate(count);
        Ok(rows)
    }

    /// Shadow drills are left out, because the main line decides and records their logins.
    fn branches(&self, period: &Range<UnixMs>) -> Vec<LineRef> {
        let mut plans = Vec::from_iter(self.state.plans().filter(|plan| {
            plan.boundary.is_some()
                && plan.shadow.is_none()
                && plan.session.opens < period.end
                && period.start <= plan.session.closes
        }));
        plans.sort_by_key(|plan| Reverse(plan.session.opens));
        let plans = plans.into_iter().take(BRANCHES_MAX);
        let mut lines = Vec::from_iter(
            plans.filter_map(|plan| branch(self.edge, self.state, &plan.session.id)),
        );
        let serving = self
            .state
            .reference()
            .filter(|own| own.line != domain::LineId::Main && !lines.contains(own));
        lines.extend(serving);
        lines
    }

    async fn read(
        &mut self,
        line: LineRef,
        selector: &Selector,
        count: usize,
        matches: &(dyn Fn(&Row) -> bool + Sync),
    ) -> Result<Vec<Row>, Refusal> {
        let (source, mut rows, mut from) = (Source::Line(line), Vec::new(), u64::MAX);
        for _ in 0..READS_MAX {
            let found = source
                .search(self.edge, from, selector.clone(), ROWS_PER_READ)
                .await?;
            rows.extend(found.rows.into_iter().filter(matches));
            if rows.len() >= count {
                return Ok(rows);
            }
            let Some(next) = found.next else {
                let gaps = coverage::gaps(self.edge, &source, "").await?;
                self.is_partial |= gaps.iter().any(|gap| gap.kind() == AuditGapKind::Missing);
                return Ok(rows);
            };
            from = next;
        }
        self.is_partial = true;
        Ok(rows)
    }
}
