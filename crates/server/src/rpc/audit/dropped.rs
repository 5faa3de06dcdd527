//! Lists the changes that a rollover, a promotion or a restore dropped, and what became of each.
//!
//! Removals come from the must-repeat items, which every node has. The other changes come from the
//! dropped audit trail, if this node stores it, or else from the files that operators supplied.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use consensus::cluster::audit::TrailCatalog;
use consensus::storage::audit::Selector;
use domain::audit::Row;
use domain::audit::help_desk::firm_view;
use domain::removal::ledger::{self, Cause, Item};
use domain::removal::{AccessTarget, Removal, Reply, lost};
use domain::{ParticipantId, SessionId, State, UnixMs};
use proto::audit::v1::{self as wire, ChangeFate};

use super::{ROWS_PER_READ, Source, coverage, event, unavailable};
use crate::convert;
use crate::convert::account_hold::{change_kind, drop_cause};
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::paging;
use crate::rpc::scope::AdminScope;

/// One call examines at most this many items, and this many batches of audit rows.
const ITEMS_SCANNED_MAX: usize = 50_000;
const SCANS_MAX: usize = 16;
/// A page token is an item's number, or this plus a position in the trail.
const IN_TRAIL: u64 = 1 << 63;

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<wire::ListDroppedChangesRequest>,
) -> Result<wire::ListDroppedChangesResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let from = paging::read_token::<u64>(&body.page_token)?.unwrap_or(0);
    let state = edge.router().serving_line().state();
    let firm = match AdminScope::of_caller(&call, &state, edge.now(&state))? {
        AdminScope::All => None,
        AdminScope::UsersOf(firm) => Some(firm),
    };
    let all = histories(&state);
    let mut response = wire::ListDroppedChangesResponse {
        histories: all
            .iter()
            .map(|(id, about)| occasion(&state, id, *about))
            .collect(),
        ..Default::default()
    };
    let chosen = all
        .iter()
        .find(|(id, _)| body.history.is_empty() || id.as_str() == body.history);
    if let Some((id, (cause, _))) = chosen {
        let mut page = ChangePage {
            state: &state,
            id,
            firm,
            size,
            changes: Vec::new(),
        };
        let source = Box::pin(trail(edge, id, *cause)).await?;
        let mut next = page.add_items(from);
        response.incomplete = true;
        if let Some(source) = &source {
            let gaps = Box::pin(coverage::gaps(edge, source, id.as_str())).await?;
            response.incomplete = !gaps.is_empty();
            if next.is_none() {
                next = Box::pin(page.add_rows(edge, source, from.saturating_sub(IN_TRAIL))).await?;
            }
        } else if next.is_none() {
            next = page.add_supplied(from.saturating_sub(IN_TRAIL));
        }
        response.next_page_token = convert::text_or_empty(next.as_ref());
        response.changes = page.changes;
    } else if !body.history.is_empty() {
        let what = "that history: leave it empty to list them".to_owned();
        return Err(Refusal::NotFound { what });
    }
    let about = format!("history={}", body.history);
    edge.reads()
        .record(&call, &state, &about, response.changes.len())?;
    Ok(response)
}

/// Returns each history's cause and time, newest first. The ledger lacks branches without removals.
pub(super) fn histories(state: &State) -> Vec<(SessionId, (Cause, UnixMs))> {
    // The main line's own changes were not dropped.
    let stored = ledger::histories(state).filter(|one| one.cause != Cause::MainLine);
    let stored = stored.map(|one| (one.id.clone(), (one.cause, one.at)));
    let plans = state
        .plans()
        .filter(|plan| plan.shadow.is_none() && plan.final_record.is_some());
    let plans = plans.map(|plan| (plan.session.id.clone(), (Cause::Branch, plan.session.opens)));
    let mut all = Vec::from_iter(stored.chain(plans).collect::<BTreeMap<_, _>>());
    all.sort_by_key(|(_, (_, at))| Reverse(*at));
    all
}

fn occasion(state: &State, id: &SessionId, (cause, at): (Cause, UnixMs)) -> wire::DropOccasion {
    let gap = ledger::history(state, id).and_then(|history| history.gap);
    wire::DropOccasion {
        history: id.to_string(),
        cause: drop_cause(cause).into(),
        time: Some(convert::time(at)),
        gap_start_time: gap.map(|gap| convert::time(gap.from)),
        gap_end_time: gap.and_then(|gap| gap.until).map(convert::time),
    }
}

/// Finds the dropped records at this node.
pub(super) async fn trail(
    edge: &Edge,
    id: &SessionId,
    cause: Cause,
) -> Result<Option<Source>, Refusal> {
    let catalog = TrailCatalog::new(edge.node().audit());
    let folder = match cause {
        Cause::Branch => catalog.branch_folder(id).await.map_err(unavailable)?,
        Cause::Promotion { epoch } => {
            let longest = catalog.longest_dropped(epoch).await.map_err(unavailable)?;
            longest.map(|trail| trail.name)
        }
        Cause::Restore | Cause::MainLine => None,
    };
    Ok(folder.map(Source::Folder))
}

/// One page of a history's changes, while it is collected.
struct ChangePage<'a> {
    state: &'a State,
    id: &'a SessionId,
    /// For a delegated administrator, the only participant whose changes may be read.
    firm: Option<ParticipantId>,
    size: usize,
    changes: Vec<wire::DroppedChange>,
}

impl ChangePage<'_> {
    fn may_read(&self, participant: Option<&ParticipantId>) -> bool {
        participant.is_some() && (self.firm.is_none() || self.firm.as_ref() == participant)
    }

    fn push(&mut self, event: wire::AuditEvent, fate: ChangeFate, item: Option<&Item>) {
        let remaining = item.and_then(|item| convert::remaining_step::find(self.state, item));
        let (step, account) = remaining.unwrap_or_default();
        let account = account.filter(|one| self.may_read(Some(&one.participant)));
        self.changes.push(wire::DroppedChange {
            event: Some(event),
            fate: fate.into(),
            remaining_step: step.into(),
            account: account
                .map(|one| convert::account_name(&one.participant, one.class, &one.id))
                .unwrap_or_default(),
        });
    }

    /// Returns the next page's token, unless the items are exhausted.
    fn add_items(&mut self, from: u64) -> Option<u64> {
        for (scanned, item) in ledger::items(self.state, self.id, from).enumerate() {
            if self.changes.len() == self.size || scanned == ITEMS_SCANNED_MAX {
                return Some(item.change.sequence);
            }
            if let Some(event) = self.item_event(item) {
                self.push(event, fate(item.reply.as_ref()), Some(item));
            }
        }
        None
    }

    /// Describes the item, if it concerns a participant or an account that the caller may read.
    fn item_event(&self, item: &Item) -> Option<wire::AuditEvent> {
        let change = &item.change;
        let (account, firm) = if let AccessTarget::Account(id) = &change.of {
            // The id may belong to another firm by now. An item without a firm still has its author's.
            let author = change.by.parse().ok();
            let known = author.and_then(|author| self.state.account(&author));
            let known = known.or_else(|| self.state.account(id));
            let known = known.map(|one| &one.participant);
            (Some(id), change.firm.as_ref().or(known)?)
        } else if let AccessTarget::Participant(firm) = &change.of {
            (None, firm)
        } else {
            return None;
        };
        let kind = match change.removals.as_slice() {
            [Removal::Unknown(kind)] => *kind,
            _ => change_kind(change.kind),
        };
        self.may_read(Some(firm)).then(|| wire::AuditEvent {
            sequence: change.sequence,
            time: Some(convert::time(change.at)),
            by: change.by.clone(),
            kind: kind.to_string(),
            account: convert::text_or_empty(account),
            participant: firm.to_string(),
            verdict: "Done".to_owned(),
            method: change
                .method
                .map(convert::method)
                .unwrap_or_default()
                .into(),
            role: convert::text_or_empty(change.role.as_ref()),
            channel: convert::channel(change.authenticator.map(|(_, kind)| kind)).into(),
            ..Default::default()
        })
    }

    /// Adds the changes that `add_items` does not list. Returns the next page's token, if any.
    async fn add_rows(
        &mut self,
        edge: &Edge,
        source: &Source,
        mut from: u64,
    ) -> Result<Option<u64>, Refusal> {
        let selector = Selector {
            participant: self.firm.clone(),
            ..Selector::default()
        };
        for _ in 0..SCANS_MAX {
            let found = source
                .search(edge, from, selector.clone(), ROWS_PER_READ)
                .await?;
            if let Some(next) = self.add_unlisted(found.rows.iter()) {
                return Ok(Some(next));
            }
            match found.next {
                Some(next) => from = next,
                None => return Ok(None),
            }
        }
        Ok(Some(IN_TRAIL | from))
    }

    /// Like `add_rows`, for the changes that the state has from supplied files.
    fn add_supplied(&mut self, from: u64) -> Option<u64> {
        let kept = lost::changes(self.state, self.id, None);
        let mut rows: Vec<_> = kept.filter(|row| row.sequence >= from).collect();
        rows.sort_by_key(|row| (row.sequence, row.at));
        self.add_unlisted(rows.into_iter())
    }

    /// Returns the next page's token if the page is full.
    fn add_unlisted<'r>(&mut self, rows: impl Iterator<Item = &'r Row>) -> Option<u64> {
        for row in rows.filter(|row| row.is_change()) {
            let item = ledger::item(self.state, self.id, row.sequence);
            let is_listed = item.and_then(|item| self.item_event(item)).is_some();
            if is_listed || !self.may_read(row.participant.as_ref()) {
                continue;
            }
            if self.changes.len() == self.size {
                return Some(IN_TRAIL | row.sequence);
            }
            let view = self.firm.as_ref().and_then(|_| firm_view(row));
            let event = event(view.as_ref().unwrap_or(row));
            self.push(event, self.row_fate(row), None);
        }
        None
    }

    /// Before rules version 6, only the session's record has the answers.
    fn row_fate(&self, row: &Row) -> ChangeFate {
        let record = self
            .state
            .plan(self.id)
            .and_then(|plan| plan.final_record.as_ref());
        let reply = record.and_then(|record| record.replies.get(&row.sequence));
        match reply.is_some() || record.is_some_and(|record| record.held.contains(&row.sequence)) {
            true => fate(reply),
            false => ChangeFate::Discarded,
        }
    }
}

fn fate(reply: Option<&Reply>) -> ChangeFate {
    match reply {
        None | Some(Reply::Held) => ChangeFate::Held,
        Some(Reply::Repeated) => ChangeFate::Repeated,
        Some(Reply::Waived { .. }) => ChangeFate::Waived,
    }
}
