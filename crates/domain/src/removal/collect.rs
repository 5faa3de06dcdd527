//! Turns dropped audit records into must-repeat items.

use std::collections::BTreeMap;

use super::ledger::Coverage;
use super::{AccessTarget, BATCH_MAX, Command, MustRepeat, Removal, legacy, node};
use crate::audit::help_desk::right;
use crate::audit::{Kind, RepeatReason, Row, Verdict};
use crate::auth::factor::Method;
use crate::primitives::encoding;
use crate::primitives::id::SessionId;

/// A log entry takes no more items once they have this many bytes.
const BATCH_BYTES: usize = 256 * 1024;

/// Collects the must-repeat items of a branch, an old primary, or the trail after a backup.
///
/// Each removal has its own item, so that waiving one actor's items cannot lift another's. Only a
/// person's repeated changes of their own password or channel share one, and a branch's lists.
#[derive(Debug, Clone, Default)]
pub struct ItemCollector {
    is_branch: bool,
    items: BTreeMap<u64, MustRepeat>,
    shared: BTreeMap<(AccessTarget, RepeatReason, Option<Method>), u64>,
}

impl ItemCollector {
    /// For the records of a branch whose evidence has its revocation lists. Otherwise use `default`.
    #[must_use]
    pub fn for_branch() -> Self {
        Self {
            is_branch: true,
            ..Self::default()
        }
    }

    /// Adds the next record.
    pub fn add(&mut self, row: &Row) {
        let found = match &row.removed {
            _ if row.verdict != Verdict::Done => None,
            Some(removed) => row.repeat.map(|reason| (reason, (**removed).clone())),
            None if self.is_branch && row.repeat.is_none() => None,
            None => node::classify(row)
                .or_else(|| super::key::classify(row))
                .or_else(|| right::removal(row.access.as_deref()))
                .or_else(|| legacy::classify(row)),
        };
        // A promotion with loss and a restore void all recovery codes anyway.
        let found = found.filter(|(kind, _)| *kind != RepeatReason::RecoveryCodesVoided);
        let Some((kind, removed)) = found else { return };
        let mut item = MustRepeat::from_row(row, kind, removed.of);
        item.at = removed.at.unwrap_or(item.at);
        if matches!(item.of, AccessTarget::Account(_)) {
            item.firm.clone_from(&row.participant);
        }
        let is_list = self.is_branch && item.of == AccessTarget::Cards;
        if !is_list {
            item.removals = removed.removals;
        }
        crate::access::registration::restore::mark_drill_limit(row, &mut item);
        let is_own = is_own_change(kind);
        if is_list || (is_own && matches!(row.kind, Kind::PasswordChanged | Kind::ChannelReplaced))
        {
            let key = (item.of.clone(), kind, item.method);
            let earlier = self.shared.insert(key, item.sequence);
            let earlier = earlier.and_then(|sequence| self.items.remove(&sequence));
            absorb(
                &mut item,
                earlier.map_or_else(Vec::new, |earlier| earlier.removals),
            );
        }
        self.items.insert(item.sequence, item);
    }

    /// The number of items so far.
    #[must_use]
    pub fn count(&self) -> usize {
        self.items.len()
    }

    /// Returns the items, oldest first.
    #[must_use]
    pub fn finish(self) -> Vec<MustRepeat> {
        self.items.into_values().collect()
    }
}

/// Whether people make this removal themselves, and so can repeat it without limit.
pub(super) fn is_own_change(kind: RepeatReason) -> bool {
    matches!(
        kind,
        RepeatReason::PasswordCompromised | RepeatReason::ChannelCompromised
    )
}

/// Adds an earlier item's removals. A later removal covers an earlier one of its own type.
pub(super) fn absorb(item: &mut MustRepeat, earlier: Vec<Removal>) {
    let types: Vec<_> = item.removals.iter().map(std::mem::discriminant).collect();
    let others = earlier
        .into_iter()
        .filter(|one| !types.contains(&std::mem::discriminant(one)));
    item.removals.extend(others);
}

/// Returns the removal that a main-line record shows, if any.
#[must_use]
pub fn item_of(row: &Row) -> Option<MustRepeat> {
    let mut collector = ItemCollector::default();
    collector.add(row);
    collector.finish().pop()
}

/// Splits items into commands that each fit a log entry. Only the last one narrows the gap, so
/// propose them in order. Proposing them again changes nothing.
#[must_use]
pub fn record_commands(
    history: &SessionId,
    items: Vec<MustRepeat>,
    coverage: Option<Coverage>,
) -> Vec<crate::Command> {
    let command = |items, coverage| {
        let history = history.clone();
        crate::Command::Removal(Command::Record {
            history,
            items,
            coverage,
            changes: None,
        })
    };
    let (mut commands, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for item in items {
        if batch.len() == BATCH_MAX || bytes >= BATCH_BYTES {
            commands.push(command(std::mem::take(&mut batch), None));
            bytes = 0;
        }
        bytes += encoding::encode(&item).len();
        batch.push(item);
    }
    if !batch.is_empty() || coverage.is_some() {
        commands.push(command(batch, coverage));
    }
    commands
}
