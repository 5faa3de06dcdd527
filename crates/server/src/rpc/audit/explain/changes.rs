//! Reads the changes that the serving line lacks from the audit trails that have them.

use std::cmp::Reverse;

use consensus::storage::audit::Selector;
use domain::audit::help_desk::discards::MissingChange;
use domain::audit::{Kind, Row};
use domain::removal::ledger::{self, Cause};
use domain::removal::lost;
use domain::{AccountId, LineId, ParticipantId, SessionId, UnixMs};

use super::records::{AttemptSearch, BRANCHES_MAX, served_people};
use crate::rpc::audit::{Source, branch, dropped};

/// The age up to which a change is found. A reference lasts as long.
pub(super) const AGE_MS_MAX: u64 = lost::KEPT_MS;
/// Maximum number of one account's changes that are read from a trail.
const CHANGES_MAX: usize = 200;
/// The index cannot select created accounts, so only this many trails are scanned for them.
const SCANNED_TRAILS_MAX: usize = 4;
/// Maximum number of created accounts that are read from a trail.
const CREATIONS_MAX: usize = 5_000;

/// A session, a promotion or a restore whose changes the serving line lacks.
#[derive(Debug, Clone)]
pub(super) struct DroppedTrail {
    pub(super) history: SessionId,
    pub(super) cause: Cause,
    /// When it was dropped; `None` if logins on the serving line never had its changes.
    pub(super) dropped_at: Option<UnixMs>,
    /// Its records, if this node has them. Otherwise the state may have those of a supplied file.
    source: Option<Source>,
    /// The serving line has the records before this sequence number.
    first: u64,
}

/// One account's recent changes.
#[derive(Debug, Default)]
pub(super) struct AccountChanges {
    pub(super) missing: Vec<MissingChange>,
    /// Those that the serving line has.
    pub(super) kept: Vec<Row>,
}

/// The trails with changes that the serving line lacks, newest first.
pub(super) struct DroppedTrails {
    trails: Vec<DroppedTrail>,
    /// If a branch serves, the main line's records from this number on are missing there.
    boundary: Option<u64>,
    from: UnixMs,
}

impl DroppedTrails {
    pub(super) async fn find(search: &mut AttemptSearch<'_>, now: UnixMs) -> Self {
        let (edge, state, from) = (search.edge, search.state, now.minus(AGE_MS_MAX));
        let serving = match &state.header().line {
            LineId::Main => None,
            LineId::Branch { session, .. } => Some(session),
        };
        let shadows = state.plans().filter(|plan| plan.shadow.is_some());
        let shadows =
            shadows.map(|plan| (plan.session.id.clone(), (Cause::Branch, plan.opened_at)));
        let mut all: Vec<_> = dropped::histories(state)
            .into_iter()
            .chain(shadows)
            .collect();
        all.retain(|(id, (_, at))| {
            *at >= from && Some(id) != serving && state.plan(id).is_none_or(served_people)
        });
        all.sort_by_key(|(_, (_, at))| Reverse(*at));
        all.truncate(BRANCHES_MAX);
        let mut trails = Vec::new();
        for (history, (cause, at)) in all {
            let plan = state.plan(&history);
            let record = plan.and_then(|plan| plan.final_record.as_ref());
            let is_shadow = plan.is_some_and(|plan| plan.shadow.is_some());
            let source = if is_shadow {
                branch(edge, state, &history).map(Source::Line)
            } else {
                Box::pin(dropped::trail(edge, &history, cause))
                    .await
                    .ok()
                    .flatten()
            };
            search.is_partial |=
                source.is_none() && record.is_some_and(|one| one.evidence.is_some());
            trails.push(DroppedTrail {
                dropped_at: (!is_shadow).then_some(record.map_or(at, |record| record.at)),
                history,
                cause,
                source,
                first: 0,
            });
        }
        let mut boundary = None;
        if let (Some(session), Some(line)) = (serving, state.reference()) {
            let first = Box::pin(Source::Line(line).page(edge, 0, 1)).await;
            boundary = first.ok().and_then(|rows| Some(rows.first()?.sequence));
            let main_line = DroppedTrail {
                history: session.clone(),
                cause: Cause::MainLine,
                dropped_at: None,
                source: Some(Source::Line(edge.node().main().reference())),
                first: boundary.unwrap_or(u64::MAX),
            };
            trails.insert(0, main_line);
        }
        Self {
            trails,
            boundary,
            from,
        }
    }

    /// Reads an account's changes. An id may have belonged to another firm on a dropped line, so
    /// `firm` selects whose changes count.
    pub(super) async fn of_account(
        &self,
        search: &mut AttemptSearch<'_>,
        id: &AccountId,
        firm: Option<&ParticipantId>,
    ) -> AccountChanges {
        let selector = Selector {
            account: Some(id.clone()),
            ..self.selector(firm)
        };
        let matches = |row: &Row| row.account.as_ref() == Some(id) && is_change_at(row, firm);
        let mut changes = AccountChanges::default();
        for trail in &self.trails {
            let found = trail.read(search, &selector, CHANGES_MAX, &matches);
            changes.missing.extend(Box::pin(found).await);
        }
        if changes.missing.is_empty() {
            return changes;
        }
        let main = Source::Line(search.edge.node().main().reference());
        changes.kept = search
            .try_read(&main, &selector, CHANGES_MAX, &matches)
            .await;
        if let (Some(boundary), Some(line)) = (self.boundary, search.state.reference()) {
            changes.kept.retain(|row| row.sequence < boundary);
            let branch = Source::Line(line);
            changes.kept.extend(
                search
                    .try_read(&branch, &selector, CHANGES_MAX, &matches)
                    .await,
            );
        }
        changes
    }

    /// Reads the creations of accounts, of one firm or of all.
    pub(super) async fn creations(
        &self,
        search: &mut AttemptSearch<'_>,
        firm: Option<&ParticipantId>,
    ) -> Vec<MissingChange> {
        let matches = |row: &Row| row.kind == Kind::AccountCreated && is_change_at(row, firm);
        let mut found = Vec::new();
        for trail in self.trails.iter().take(SCANNED_TRAILS_MAX) {
            let mut selector = self.selector(firm);
            if trail.cause == Cause::MainLine {
                selector.from = search
                    .state
                    .plan(&trail.history)
                    .map(|plan| plan.opened_at.minus(3_600_000));
            }
            found.extend(Box::pin(trail.read(search, &selector, CREATIONS_MAX, &matches)).await);
        }
        found
    }

    /// The newest history after `since` that may have dropped changes whose records are not here.
    /// `found` has the account's known changes.
    pub(super) fn unread(
        &self,
        search: &AttemptSearch<'_>,
        since: Option<UnixMs>,
        found: &[MissingChange],
    ) -> Option<&DroppedTrail> {
        self.trails.iter().find(|trail| {
            let history = ledger::history(search.state, &trail.history);
            let has_gap = if lost::is_complete(search.state, &trail.history) {
                // Only the time after the supplied records is unknown, and a known change is likelier.
                history.is_some_and(|one| one.open_gap().is_some())
                    && found.iter().all(|one| one.history != trail.history)
            } else {
                trail.cause == Cause::Restore || history.is_some_and(|one| one.gap.is_some())
            };
            trail.source.is_none() && has_gap && since < trail.dropped_at
        })
    }

    fn selector(&self, firm: Option<&ParticipantId>) -> Selector {
        Selector {
            participant: firm.cloned(),
            from: Some(self.from),
            newest_first: true,
            ..Selector::default()
        }
    }
}

impl DroppedTrail {
    async fn read(
        &self,
        search: &mut AttemptSearch<'_>,
        selector: &Selector,
        count: usize,
        matches: &(dyn Fn(&Row) -> bool + Sync),
    ) -> Vec<MissingChange> {
        let rows = match &self.source {
            Some(source) => search.try_read(source, selector, count, matches).await,
            None => {
                let kept = lost::changes(search.state, &self.history, selector.account.as_ref());
                let mut rows: Vec<&Row> = kept.filter(|row| matches(row)).collect();
                rows.sort_by_key(|row| Reverse((row.at, row.sequence)));
                rows.into_iter().take(count).cloned().collect()
            }
        };
        let missing = rows.into_iter().filter(|row| row.sequence >= self.first);
        let changes = missing.map(|row| MissingChange {
            history: self.history.clone(),
            cause: self.cause,
            since: self.dropped_at.unwrap_or(row.at),
            row,
        });
        changes.collect()
    }
}

fn is_change_at(row: &Row, firm: Option<&ParticipantId>) -> bool {
    row.is_change() && (firm.is_none() || row.participant.as_ref() == firm)
}
