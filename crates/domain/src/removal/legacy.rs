//! Reads removals from before rules version 6, whose audit records and items name only a kind.

use std::collections::BTreeMap;

use super::ledger::{self, Cause, Gap};
use super::{AccessTarget, MustRepeat, Removal, RemovedAccess, Reply, bind};
use crate::audit::{Event, Facts, Kind, RepeatReason, Row, sentence};
use crate::auth::factor::Method;
use crate::auth::migration::Switch;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::promotion::Loss;

/// The kinds of older main-line records that may have removed access. They do not show whether a
/// change was routine. A reset counts as a removal; the others are listed for operators to check.
const KINDS: [(Kind, RepeatReason); 23] = [
    (Kind::AccountSuspended, RepeatReason::Suspension),
    (Kind::AccountDeleted, RepeatReason::Deletion),
    (
        Kind::ParticipantSuspended,
        RepeatReason::ParticipantSuspension,
    ),
    (Kind::ParticipantDeleted, RepeatReason::ParticipantDeletion),
    (Kind::OtpRevoked, RepeatReason::OtpRevocation),
    (Kind::PasswordReset, RepeatReason::PasswordReset),
    (Kind::ChannelReset, RepeatReason::ChannelReset),
    (
        Kind::AuthenticatorRemoved,
        RepeatReason::AuthenticatorRemoval,
    ),
    (Kind::CardRevoked, RepeatReason::CardRevocation),
    (Kind::CardRegistered, RepeatReason::CardReplacement),
    (Kind::RoleRemoved, RepeatReason::RoleRemoval),
    (Kind::MethodsSet, RepeatReason::MethodDisabled),
    (Kind::CallerRetired, RepeatReason::CallerRetirement),
    (Kind::CallerRegistered, RepeatReason::CallerReplacement),
    (Kind::ClientRetired, RepeatReason::ClientRetirement),
    (
        Kind::ApplicationRegistered,
        RepeatReason::ApplicationRestriction,
    ),
    (Kind::ScriptGrantWithdrawn, RepeatReason::GrantWithdrawal),
    (Kind::PasswordChanged, RepeatReason::Unclassified),
    (Kind::ChannelReplaced, RepeatReason::Unclassified),
    (Kind::EmailSet, RepeatReason::Unclassified),
    (Kind::RevocationListSet, RepeatReason::Unclassified),
    (Kind::GoLiveSet, RepeatReason::Unclassified),
    (Kind::PolicySet, RepeatReason::Unclassified),
];

pub(super) fn reason(kind: Kind) -> Option<RepeatReason> {
    let found = KINDS.iter().find(|(known, _)| *known == kind);
    found.map(|(_, reason)| *reason)
}

/// Classifies a record without typed removals. If the result lists none, `removals` derives them.
pub(super) fn classify(row: &Row) -> Option<(RepeatReason, RemovedAccess)> {
    use RepeatReason as Reason;
    let reason = row.repeat.or_else(|| reason(row.kind))?;
    // Enabling an account's method names no method.
    let enables = row.kind == Kind::MethodsSet && row.method.is_none();
    if row
        .account
        .as_ref()
        .is_some_and(|id| enables || id.is_canary())
    {
        return None;
    }
    let older = row.older();
    let named = older.and_then(|older| sentence::removal_target(older, reason));
    let unknown = (Reason::Unclassified, vec![Removal::Unknown(row.kind)]);
    let (of, (reason, removals)) = match (reason, row.facts.as_deref()) {
        (Reason::CallerRetirement, _) => (named, (reason, vec![Removal::Caller(None)])),
        (Reason::CallerReplacement, Some(Facts::Registration { key: Some(key), .. })) => {
            (named, (reason, vec![Removal::CallerExcept(*key)]))
        }
        (Reason::CallerReplacement, _) => (named, unknown),
        (Reason::ClientRetirement, _) => (named, (reason, vec![Removal::Client(None)])),
        (Reason::ApplicationRestriction, _) if older.is_some_and(sentence::has_new_secret) => {
            (named, (reason, vec![Removal::ClientSecret(None)]))
        }
        (Reason::ApplicationRestriction, _) => (named, unknown),
        (Reason::GrantWithdrawal, _) => (named, (reason, vec![Removal::Grant])),
        _ if enables || reason == Reason::Unclassified => (AccessTarget::of(row), unknown),
        _ => (AccessTarget::of(row), (reason, Vec::new())),
    };
    let of = of.unwrap_or(AccessTarget::Service);
    Some((
        reason,
        RemovedAccess {
            of,
            removals,
            at: None,
        },
    ))
}

/// Returns what the item removed.
#[must_use]
pub fn removals(item: &MustRepeat) -> Vec<Removal> {
    use RepeatReason as Reason;
    if !item.removals.is_empty() {
        return item.removals.clone();
    }
    let method = item.method.unwrap_or(Method::Otp);
    vec![match (item.kind, &item.role, item.authenticator) {
        (_, Some(role), _) => Removal::Role(role.clone()),
        (_, _, Some((id, kind))) => Removal::Authenticator(id, kind),
        (Reason::Deletion | Reason::ParticipantDeletion, ..) => Removal::Deletion,
        (Reason::OtpRevocation, ..) => Removal::TwoFactor(None),
        (Reason::CardRevocation | Reason::CardReplacement, ..) => Removal::Card(None),
        (Reason::MethodDisabled, ..) => Removal::Method(method, Switch::OffFrom(item.at)),
        (Reason::PasswordCompromised | Reason::PasswordReset, ..) => {
            Removal::Password(method, None)
        }
        (Reason::ChannelCompromised | Reason::ChannelReset, ..) => {
            Removal::AuthenticatorsExcept(Vec::new())
        }
        (Reason::EmailCompromised, ..) => Removal::Address(None),
        (Reason::RevocationList, ..) => Removal::Unknown(Kind::RevocationListSet),
        _ => Removal::Suspension,
    }]
}

/// Iterates over the items that a rollover before rules version 6 recorded as repeated, although the
/// account still has the credential. Those rules let a suspension stand for any removal.
pub(crate) fn skipped_repeats(state: &State) -> impl Iterator<Item = (&SessionId, &MustRepeat)> {
    let records = state.plans().filter(|plan| plan.shadow.is_none());
    let records = records.filter_map(|plan| Some((&plan.session.id, plan.final_record.as_ref()?)));
    records.flat_map(move |(id, record)| {
        let items = record.evidence.iter().flat_map(|all| &all.must_repeat);
        let skipped = items.filter(move |item| {
            item.removals.is_empty()
                && record.replies.get(&item.sequence) == Some(&Reply::Repeated)
                && ledger::find(state, id, item).is_none()
                && keeps_credential(state, item)
        });
        skipped.map(move |item| (id, item))
    })
}

/// Whether the item's account can use a credential that the item removed, or could after a resume.
fn keeps_credential(state: &State, item: &MustRepeat) -> bool {
    let Some(account) = bind::account(state, &item.of) else {
        return false;
    };
    let is_older = |at: UnixMs| bind::is_older(state, item, at);
    // One reset after the other replaces both factors, and keeps the time of the first set-up.
    let has_factor = account.otp.as_deref().is_some_and(|otp| {
        let password = account.password(Method::Otp).map(|one| one.set_at);
        let authenticators = otp.authenticators().map(|(label, _)| label.created_at);
        let codes = bind::codes(state, account).map(|codes| codes.created_at);
        authenticators.chain(password).chain(codes).any(is_older)
    });
    let has_card = (account.card.iter()).any(|card| is_older(card.password.set_at));
    let has_address = account.email.iter().any(|email| is_older(email.since));
    bind::bind(state, item).iter().any(|removal| {
        if matches!(removal, Removal::TwoFactor(_)) {
            has_factor
        } else if matches!(removal, Removal::Card(_)) {
            has_card
        } else if *removal == Removal::Deletion {
            // Otherwise the user id may be somebody else's by now.
            has_factor || has_card || has_address
        } else {
            // Two people may have granted these again since.
            !matches!(
                removal,
                Removal::Suspension | Removal::Role(_) | Removal::Method(..)
            )
        }
    })
}

/// Puts the skipped repeats on hold as items of their sessions, when a line reaches version 9.
/// Returns the audit events that list them.
pub(crate) fn hold_skipped_repeats(state: &mut State) -> Vec<Event> {
    let mut sessions: BTreeMap<SessionId, Vec<MustRepeat>> = BTreeMap::new();
    for (id, item) in skipped_repeats(state) {
        sessions.entry(id.clone()).or_default().push(item.clone());
    }
    let mut events = Vec::new();
    for (id, items) in sessions {
        ledger::open_branch(state, &id, None);
        events.extend(ledger::record(state, &id, &items));
        super::branch::update_record(state, &id);
    }
    events
}

/// Moves the holds and gaps of earlier rules into the ledger, when a line reaches version 6.
/// Returns the audit events that list the holds, from which a restore can recover them.
pub(crate) fn upgrade(state: &mut State) -> Vec<Event> {
    let (now, mut events) = (state.header.clock, Vec::new());
    let holds = std::mem::take(&mut state.holds);
    for hold in holds.iter() {
        for (id, sequence) in &hold.items {
            let record = state.plan(id).and_then(|plan| plan.final_record.as_ref());
            let evidence = record.and_then(|record| record.evidence.as_ref());
            let item = evidence.and_then(|all| {
                let item = all
                    .must_repeat
                    .iter()
                    .find(|one| one.sequence == *sequence)?;
                Some(super::branch::with_lists(state, item, all))
            });
            // The session's record was evicted, so the hold goes on blocking every login.
            let item = item.unwrap_or_else(|| MustRepeat {
                sequence: *sequence,
                of: hold.of.clone(),
                kind: RepeatReason::Suspension,
                method: None,
                role: None,
                authenticator: None,
                at: now,
                by: String::new(),
                stands_for: None,
                removals: Vec::new(),
                firm: None,
            });
            ledger::open_branch(state, id, None);
            events.extend(ledger::record(state, id, &[item]));
        }
    }
    let order = state.promotion_order().map(|order| &order.terms);
    let is_lossy = order.is_some_and(|terms| terms.accepted_loss != Loss::None);
    if is_lossy && state.secondary_nodes().next().is_none() {
        let cause = Cause::Promotion {
            epoch: state.header.epoch.saturating_sub(1),
        };
        ledger::open(state, cause, None, Some(Gap::default()));
    }
    events
}
