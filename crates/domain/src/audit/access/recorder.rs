//! Finds the changes of access that a log entry made, and adds them to its audit events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{
    AccessChange, AccessFact, AccessRecord, Authority, DroppedPeriod, Entitlement, facts,
    keeps_facts,
};
use crate::access::approval::{ApprovalMap, PendingApproval, still_valid};
use crate::apply::envelope::{Actor, Command};
use crate::apply::{Context, Effect, outcome};
use crate::audit::{Event, Facts, Kind, help_desk};
use crate::auth::migration::{Migration, ParticipantTerms, Proposal};
use crate::directory::account::{Account, By, Status};
use crate::directory::participant::Participant;
use crate::line::LineId;
use crate::primitives::id::AccountId;
use crate::primitives::table::{Expiring, Table};
use crate::removal::ledger::{self, Cause, Item};
use crate::removal::{AccessTarget, Hold};
use crate::schedule::calendar::Calendar;
use crate::schedule::session::Plan;
use crate::state::{Digested, State};
use crate::topology::cluster;

/// The event from which on an upgraded cluster's access is known. It lists no account: the report
/// derives them, and an entry with a record for each would stall a large cluster.
pub(crate) fn baseline(state: &State) -> Event {
    let accounts = state.by_participant.len();
    Event::new(Kind::AccessBaseline).detail(format!("{accounts} accounts"))
}

/// The id and the former record of each written account, in the order of the writes. Keeping a clone
/// of their table instead would make every write copy a part of it.
pub(crate) type WrittenAccounts = Vec<(AccountId, Option<Arc<Account>>)>;

/// The other tables that decide access, as they were before an entry. A clone of the whole state would
/// make every login copy parts of the tables of tokens and requests.
pub(crate) struct AccessBefore {
    participants: Table<Participant>,
    terms: Table<ParticipantTerms>,
    holds: Table<Hold>,
    items: Table<Item>,
    migration: Digested<Migration>,
    calendar: Digested<Calendar>,
    plans: Table<Plan>,
    pending: Expiring<PendingApproval>,
    proposals: Expiring<Proposal>,
    epoch: u64,
}

impl AccessBefore {
    /// Returns `None` if the line keeps no history of access.
    pub(crate) fn capture(state: &mut State, line: &LineId) -> Option<Self> {
        let is_kept =
            *line == LineId::Main && state.rules().records_access() && state.founding.is_some();
        state.written_accounts = is_kept.then(Vec::new);
        is_kept.then(|| Self {
            participants: state.participants.clone(),
            terms: state.terms.clone(),
            holds: state.holds.clone(),
            items: state.items.clone(),
            migration: state.migration.clone(),
            calendar: state.calendar.clone(),
            plans: state.plans.clone(),
            pending: state.pending.clone(),
            proposals: state.proposals.clone(),
            epoch: state.header.epoch,
        })
    }

    /// Records every difference in `after`.
    pub(crate) fn compare(
        self,
        after: &mut State,
        context: &Context<'_>,
        command: &Command,
        effect: &mut Effect,
    ) {
        for period in self.dropped_periods(after, context) {
            let access = Some(AccessRecord::Dropped(period));
            let mut events = effect.events.iter_mut();
            match events.find(|event| event.participant.is_none() && event.access.is_none()) {
                Some(event) => event.access = access,
                None => effect.events.push(Event {
                    access,
                    ..Event::new(Kind::AccessChanged)
                }),
            }
        }
        let written = after.written_accounts.take().unwrap_or_default();
        let mut targets = self.written_targets(after);
        let is_routine = |old: &Arc<Account>| keeps_facts(after, old);
        if targets.is_empty()
            && written
                .iter()
                .all(|(_, old)| old.as_ref().is_some_and(is_routine))
        {
            return;
        }
        let mut accounts = after.accounts.clone();
        for (id, old) in written.into_iter().rev() {
            match old {
                Some(old) => accounts.set(Arc::unwrap_or_clone(old)),
                None => accounts.remove(&id),
            };
            targets.insert(AccessTarget::Account(id));
        }
        let before = Box::new(State {
            accounts,
            participants: self.participants,
            terms: self.terms,
            holds: self.holds,
            items: self.items,
            migration: self.migration,
            calendar: self.calendar,
            pending: self.pending,
            proposals: self.proposals,
            ..after.clone()
        });
        let mut writer = None;
        for of in targets {
            let (old, new) = (facts(&before, &of), facts(after, &of));
            if old != new {
                writer
                    .get_or_insert_with(|| ChangeWriter::new(&before, context, command, effect))
                    .write(after, &mut effect.events, &of, (&old, &new));
            }
        }
        help_desk::right::declare(after, &mut effect.events);
    }

    /// The targets whose facts may differ, apart from written accounts.
    fn written_targets(&self, after: &State) -> BTreeSet<AccessTarget> {
        let mut targets = BTreeSet::new();
        for id in self.participants.changed_keys(&after.participants) {
            targets.insert(AccessTarget::Participant(id.clone()));
            // The holds on its accounts lapse with a participant.
            if after.firm(id).is_none() && !after.holds.is_empty() {
                let accounts = after.accounts_of(id, &AccountId::first());
                let accounts = accounts.map(|one| AccessTarget::Account(one.id.clone()));
                targets.extend(accounts.filter(|of| after.hold(of).is_some()));
            }
        }
        let terms = self.terms.changed_keys(&after.terms).cloned();
        targets.extend(terms.map(AccessTarget::Participant));
        targets.extend(self.holds.changed_keys(&after.holds).cloned());
        let items = self.items.changed_keys(&after.items);
        let items = items.filter_map(|key| after.items.get(key).or(self.items.get(key)));
        targets.extend(items.map(|item| item.change.of.clone()));
        if *self.migration != *after.migration || !std::ptr::eq(&*self.calendar, &*after.calendar) {
            targets.insert(AccessTarget::Service);
        }
        targets
    }

    fn dropped_periods(&self, after: &State, context: &Context<'_>) -> Vec<DroppedPeriod> {
        let mut periods = Vec::new();
        if self.epoch != after.header.epoch {
            let cause = Cause::Promotion { epoch: self.epoch };
            let found = ledger::histories(after)
                .filter(|one| one.cause == cause && one.head == Some(after.header.audit));
            periods.extend(found.map(|one| DroppedPeriod {
                history: one.id.clone(),
                from: context.previous,
                until: one.gap.and_then(|gap| gap.until),
                is_lossless: one.gap.is_none(),
            }));
        }
        let lists_all = after.rules().follows_main_line_removals();
        let ended = (self.plans.changed_keys(&after.plans))
            .filter(|id| !self.plans.get(id).is_some_and(Plan::branch_is_over))
            .filter_map(|id| after.plan(id))
            .filter(|plan| {
                let may_have_served =
                    plan.boundary.is_some() || (lists_all && plan.ended_without_secondary());
                plan.branch_is_over() && may_have_served && plan.shadow.is_none()
            });
        for plan in ended {
            let evidence = plan
                .final_record
                .as_ref()
                .and_then(|it| it.evidence.as_ref());
            let has_changes = evidence.is_none_or(|evidence| !evidence.forgotten.is_empty());
            if has_changes || lists_all {
                let latest = plan.may_have_served_until(after.header.clock);
                periods.push(DroppedPeriod {
                    history: plan.session.id.clone(),
                    from: plan.opened_at.min(plan.session.opens),
                    until: Some(evidence.map_or(latest, |it| it.closed_at)),
                    // Without the primary, a branch may start from a copy that is out of date.
                    is_lossless: !has_changes && plan.unplanned.is_none(),
                });
            }
        }
        periods
    }
}

/// Adds each change of one entry to the event that caused it, or else to a new event.
struct ChangeWriter {
    /// The positions of the events that change each target.
    positions: BTreeMap<AccessTarget, Vec<usize>>,
    /// The authority of the entry as a whole.
    authority: Authority,
}

impl ChangeWriter {
    fn new(before: &State, context: &Context<'_>, command: &Command, effect: &Effect) -> Self {
        let is_done = matches!(effect.result, outcome::Result::Done(_));
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        for (position, event) in effect.events.iter().enumerate() {
            let is_change = event.kind.changes_account() || event.removed.is_some();
            let of = (event.account.clone().map(AccessTarget::Account))
                .or_else(|| event.participant.clone().map(AccessTarget::Participant))
                .or_else(|| Some(event.removed.as_ref()?.of.clone()));
            if let Some(of) = of.filter(|_| is_done && is_change && event.access.is_none()) {
                positions.entry(of).or_default().push(position);
            }
        }
        let approved = effect.events.iter().find(|event| event.approved.is_some());
        let mut signers = Vec::from_iter(approvals(before, context, command, approved));
        signers.sort_by_key(|(_, approval)| approval.statement.index);
        let approved_by: Vec<_> = signers
            .into_iter()
            .map(|(id, _)| By::Operator(id).to_string())
            .collect();
        let caller = || {
            if let Actor::Operator(id) = context.actor {
                return By::Operator(id.clone()).to_string();
            }
            context.actor.to_string()
        };
        let authority = Authority {
            event: approved.map_or(command.descriptor().kind, |event| event.kind),
            requested_by: approved_by.first().cloned().unwrap_or_else(caller),
            approved_by,
        };
        Self {
            positions,
            authority,
        }
    }

    fn write(
        &self,
        state: &State,
        events: &mut Vec<Event>,
        of: &AccessTarget,
        (old, new): (&BTreeSet<AccessFact>, &BTreeSet<AccessFact>),
    ) {
        let mut changes = BTreeMap::new();
        for fact in old.symmetric_difference(new) {
            // One batch can hold several makers' requests for the same account.
            let positions = self.positions.get(of).into_iter().flatten().copied();
            let position = positions.max_by_key(|at| events.get(*at).map(|one| fit(one, fact)));
            let change = changes.entry(position).or_insert_with(|| AccessChange {
                of: of.clone(),
                added: Vec::new(),
                ended: Vec::new(),
                authority: position
                    .and_then(|at| self.event_authority(state, events, at))
                    .or_else(|| erasure(state, of))
                    .unwrap_or_else(|| self.authority.clone()),
            });
            match new.contains(fact) {
                true => change.added.push(fact.clone()),
                false => change.ended.push(fact.clone()),
            }
        }
        for (position, change) in changes {
            match position.and_then(|at| events.get_mut(at)) {
                Some(event) => event.access = Some(AccessRecord::Changed(change)),
                None => events.push(own_event(state, change)),
            }
        }
    }

    fn event_authority(&self, state: &State, events: &[Event], at: usize) -> Option<Authority> {
        let (event, earlier) = events.get(..=at)?.split_last()?;
        let mut authority = Authority {
            event: event.kind,
            ..self.authority.clone()
        };
        let same_account = earlier
            .iter()
            .rev()
            .take_while(|one| one.account == event.account);
        let mut approvals = same_account.filter(|one| one.kind == Kind::ChangeApproved);
        if let Some(approval) = approvals.next()
            && let Some(Facts::ChangeRequest { id, .. }) = &approval.facts
        {
            let request = state
                .change_requests
                .get(&id.parse().ok()?, state.header.clock)?;
            let (_, checker, _) = request.decided.as_ref()?;
            authority.requested_by = request.maker.to_string();
            authority.approved_by = vec![checker.to_string()];
        } else if let Some(by) = event
            .by
            .as_ref()
            // A listed removal names only the last person who acted in the dropped history.
            .filter(|_| authority.approved_by.is_empty() && event.kind != Kind::RemovalListed)
        {
            authority.requested_by.clone_from(by);
        }
        Some(authority)
    }
}

/// Ranks an event as the cause of a fact. Among equals, the last event is the cause.
fn fit(event: &Event, fact: &AccessFact) -> u8 {
    match (fact, event.kind, &event.facts) {
        (AccessFact::Has(Entitlement::Role(role)), _, Some(Facts::Role(named)))
            if role == named =>
        {
            4
        }
        (
            AccessFact::Active | AccessFact::Suspended,
            Kind::AccountResumed | Kind::AccountSuspended,
            _,
        )
        | (AccessFact::Has(Entitlement::Card(_)), Kind::CardRegistered, _)
        | (AccessFact::SwitchedOff(..), Kind::MethodsSet, _)
        | (AccessFact::Leaves(_), Kind::LeavingDateSet, _)
        | (AccessFact::PasswordReset, Kind::PasswordReset, _)
        | (AccessFact::Reviewed(_), Kind::AccessConfirmed, _)
        | (AccessFact::Held | AccessFact::OnHold(_), Kind::RemovalListed, _) => 3,
        (_, Kind::AccountCreated | Kind::AccountRecovered | Kind::AccountDeleted, _) => 2,
        (_, Kind::RoleGranted | Kind::RoleRemoved | Kind::RemovalListed, _) => 0,
        _ => 1,
    }
}

/// The operators' approvals under which the entry ran.
fn approvals(
    before: &State,
    context: &Context<'_>,
    command: &Command,
    event: Option<&Event>,
) -> ApprovalMap {
    if let Command::Cluster(cluster::Command::Recover(batch)) = command {
        return batch
            .terms
            .approvals(before, context.now)
            .unwrap_or_default();
    }
    let Some(approved) = event.and_then(|event| event.approved.as_ref()) else {
        return ApprovalMap::new();
    };
    let pending = before.pending(context.now).map(|one| &one.by);
    let mut stored = pending.chain(before.proposals(context.now).map(|one| &one.by));
    let by = stored.find(|by| {
        by.values()
            .any(|one| one.statement.arguments == approved.act)
    });
    let mut by = by
        .map(|by| still_valid(before, context.now, by))
        .unwrap_or_default();
    if let (Actor::Operator(id), Some(approval)) = (context.actor, context.approval) {
        by.insert(id.clone(), approval.clone());
    }
    by
}

/// Unrelated entries erase a deleted participant's accounts, so their senders must not be named.
fn erasure(state: &State, of: &AccessTarget) -> Option<Authority> {
    let AccessTarget::Account(id) = of else {
        return None;
    };
    let firm = state.participant(&state.account(id)?.participant)?;
    let Status::Deleted { by, .. } = &firm.status else {
        return None;
    };
    Some(Authority {
        event: Kind::ParticipantDeleted,
        requested_by: by.to_string(),
        approved_by: Vec::new(),
    })
}

fn own_event(state: &State, change: AccessChange) -> Event {
    let cause = change.authority.event;
    let mut event = Event::new(Kind::AccessChanged).detail(format!("{}: {cause}", change.of));
    if let AccessTarget::Participant(id) = &change.of {
        event.participant = Some(id.clone());
    } else if let AccessTarget::Account(id) = &change.of
        && let Some(account) = state.account(id)
    {
        event = match cause == Kind::AccountsImported {
            true => {
                let roles: Vec<_> = account.roles.iter().map(ToString::to_string).collect();
                let detail = (!roles.is_empty()).then(|| format!("roles: {}", roles.join(", ")));
                Event {
                    detail,
                    ..Event::for_account(Kind::AccountImported, account)
                }
            }
            false => Event::for_account(Kind::AccessChanged, account).detail(cause.to_string()),
        };
    }
    event.by = Some(change.authority.requested_by.clone());
    event.access = Some(AccessRecord::Changed(change));
    event
}
