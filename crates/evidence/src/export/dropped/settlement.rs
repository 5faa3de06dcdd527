//! Tracks the branches and lossy promotions whose removals a main line's trail does not show.

use std::collections::{BTreeMap, BTreeSet};

use domain::apply::rules;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::schedule::session::shadow;
use domain::topology::promotion::Loss;
use domain::{SessionId, UnixMs};

#[derive(Default)]
pub(super) struct SettlementTracker {
    /// The start of each period with unknown removals, by its session or promotion.
    open: BTreeMap<String, UnixMs>,
    rolled_over: BTreeSet<String>,
    /// Whether the trail lists held items, as it does from rules version 6 on.
    lists_holds: bool,
    last_at: UnixMs,
}

impl SettlementTracker {
    /// Takes any record of the main line, dropped or not.
    pub(super) fn note_rules(&mut self, row: &Row) {
        self.lists_holds |= row.removed.is_some()
            || matches!(row.read_facts(), Some(Facts::RulesRaise { to }) if to >= rules::V6);
    }

    /// Takes the next dropped record of the main line.
    pub(super) fn add(&mut self, row: &Row) {
        let before = std::mem::replace(&mut self.last_at, row.at);
        let session = row.subject_session();
        let id = session.as_ref().map_or("", SessionId::as_str);
        if row.verdict != Verdict::Done || id.starts_with(shadow::ID_PREFIX) {
            return;
        }
        match (row.kind, row.facts.as_deref()) {
            (
                Kind::Promoted,
                Some(Facts::Promotion {
                    loss: Loss::None, ..
                }),
            ) => {}
            (Kind::Promoted, _) => {
                self.open
                    .insert(format!("promotion-{}", row.sequence), before);
            }
            (Kind::SessionOpened, _) => {
                self.open.insert(id.to_owned(), row.at);
            }
            // Without an opening in this trail, the branch's start is unknown.
            (Kind::SessionAdopted | Kind::SessionAbandoned, _) => {
                self.open.entry(id.to_owned()).or_default();
            }
            // Only a node could roll over without answering every item.
            (Kind::RolledOver, _) if self.lists_holds || !row.actor.starts_with("node") => {
                self.open.remove(id);
                self.rolled_over.insert(id.to_owned());
            }
            (Kind::DroppedRecordsRead, _) => {
                if let Some(Facts::DroppedRecords {
                    history,
                    has_gap: false,
                }) = row.read_facts()
                    && history.as_str().starts_with("promotion-")
                {
                    self.open.remove(history.as_str());
                }
            }
            _ => {}
        }
    }

    /// Whether the main line shows what became of this branch's removals. A shadow drill has none.
    pub(super) fn is_settled(&self, session: &str) -> bool {
        session.starts_with(shadow::ID_PREFIX) || self.rolled_over.contains(session)
    }

    /// The time up to which the records so far show every removal.
    pub(super) fn covered_until(&self) -> UnixMs {
        self.open.values().copied().fold(self.last_at, UnixMs::min)
    }

    pub(super) fn count(&self) -> usize {
        self.open.len() + self.rolled_over.len()
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (id, _) = self.open.iter().min_by_key(|(_, at)| **at)?;
        let id = id.escape_debug();
        Some(format!(
            "the trail may lack removals of {id}, so the time from then on remains a gap"
        ))
    }
}
