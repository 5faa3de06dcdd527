//! Finds login attempts in the audit trails, through the index.

use std::cmp::Reverse;
use std::ops::Range;

use consensus::storage::audit::Selector;
use domain::audit::help_desk::Cause;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::schedule::session::Plan;
use domain::{AccountId, LineRef, State, UnixMs};
use proto::audit::v1::AuditGapKind;

use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::rpc::audit::{ROWS_PER_READ, Source, branch, coverage};

/// Maximum number of batches that one search reads from a trail.
const READS_MAX: usize = 32;
/// Maximum number of branches that one search reads, newest first.
pub(super) const BRANCHES_MAX: usize = 16;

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
            period.contains(&row.at)
                && (account.is_none() || row.account.as_ref() == account)
                && is_wanted(row)
        };
        let main = Source::Line(self.edge.node().main().reference());
        let mut rows = self.read(&main, &selector, count, &matches).await?;
        for (line, is_shadow) in self.branches(&period) {
            let more = self
                .try_read(&Source::Line(line), &selector, count, &matches)
                .await;
            if is_shadow {
                // The branch repeats each step after the main line, so its record is the newer one.
                rows = [own_refusals(more, &rows), rows].concat();
            } else {
                rows.extend(more);
            }
        }
        rows.sort_by_key(|row| Reverse(row.at));
        rows.truncate(count);
        Ok(rows)
    }

    /// Returns the branches that served people in the period, and whether each is a shadow drill's.
    fn branches(&self, period: &Range<UnixMs>) -> Vec<(LineRef, bool)> {
        let mut plans = Vec::from_iter(self.state.plans().filter(|plan| {
            served_people(plan)
                && plan.session.opens < period.end
                && period.start <= plan.session.closes
        }));
        plans.sort_by_key(|plan| Reverse(plan.session.opens));
        let plans = plans.into_iter().take(BRANCHES_MAX);
        let mut lines = Vec::from_iter(plans.filter_map(|plan| {
            let line = branch(self.edge, self.state, &plan.session.id)?;
            Some((line, plan.shadow.is_some()))
        }));
        let is_listed = |own: &LineRef| lines.iter().any(|(line, _)| line == own);
        let serving = self
            .state
            .reference()
            .filter(|own| own.line != domain::LineId::Main && !is_listed(own));
        lines.extend(serving.map(|line| (line, false)));
        lines
    }

    /// Like `read`, for a trail that this node may lack.
    pub(super) async fn try_read(
        &mut self,
        source: &Source,
        selector: &Selector,
        count: usize,
        matches: &(dyn Fn(&Row) -> bool + Sync),
    ) -> Vec<Row> {
        let rows = Box::pin(self.read(source, selector, count, matches)).await;
        self.is_partial |= rows.is_err();
        rows.unwrap_or_default()
    }

    async fn read(
        &mut self,
        source: &Source,
        selector: &Selector,
        count: usize,
        matches: &(dyn Fn(&Row) -> bool + Sync),
    ) -> Result<Vec<Row>, Refusal> {
        let (mut rows, mut from) = (Vec::new(), u64::MAX);
        for _ in 0..READS_MAX {
            let found = source
                .search(self.edge, from, selector.clone(), ROWS_PER_READ)
                .await?;
            rows.extend(found.rows.into_iter().filter(matches));
            if rows.len() >= count {
                return Ok(rows);
            }
            let Some(next) = found.next else {
                let gaps = coverage::gaps(self.edge, source, "").await?;
                self.is_partial |= gaps.iter().any(|gap| gap.kind() == AuditGapKind::Missing);
                return Ok(rows);
            };
            from = next;
        }
        self.is_partial = true;
        Ok(rows)
    }
}

/// Whether the session had a branch on which people, and not only canaries, could log in.
pub(super) fn served_people(plan: &Plan) -> bool {
    let shadow = plan.shadow.as_ref();
    plan.boundary.is_some() && shadow.is_none_or(|terms| !terms.participants.is_empty())
}

/// Keeps the refusals on a shadow drill's branch that the main line has not recorded too. The main
/// line checks the credentials, so the branch refuses them only if its copy of the account differs.
fn own_refusals(mut rows: Vec<Row>, on_main: &[Row]) -> Vec<Row> {
    let reference = |row: &Row| row.attempt.as_ref()?.reference;
    rows.retain(|row| {
        reference(row).is_some()
            && on_main
                .iter()
                .all(|other| reference(other) != reference(row))
    });
    for row in &mut rows {
        let refusal = row.read_facts().and_then(Facts::into_refusal);
        if let Some(facts) = &mut row.attempt
            && row.kind == Kind::LoginVerified
            && row.verdict == Verdict::Failed
            && refusal.is_none()
        {
            facts.cause = Some(Cause::ShadowCopyOutdated);
        }
    }
    rows
}
