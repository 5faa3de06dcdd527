//! Many change requests in one log entry, so that a firm can register its users' addresses, or
//! grant roles, with one step-up. Each request is checked and audited as a single one is.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::decide::{self, NewRequest, Person};
use super::{Act, ChangeRequest, Decision, carry_out, confirm, limit};
use crate::apply::outcome::{self, Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::change;
use crate::auth::token::TokenId;
use crate::directory::account::{By, Imported};
use crate::primitives::digest::Digest;
use crate::primitives::encoding::encode;
use crate::primitives::id::{AccountId, ChangeRequestId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::sso::role::Role;
use crate::state::State;

/// The most requests that one entry makes or decides.
pub const BATCH_MAX: usize = 500;

/// A user's new e-mail address, with the id for its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAddress {
    /// The new request's id.
    pub id: ChangeRequestId,
    /// The user.
    pub account: AccountId,
    /// The address.
    pub address: String,
}

/// A user's new role, with the id for its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewGrant {
    /// The new request's id.
    pub id: ChangeRequestId,
    /// The user.
    pub account: AccountId,
    /// The role.
    pub role: Role,
}

/// A joiner or a leaver, with the id for its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StaffChange {
    /// A new user.
    Joiner(ChangeRequestId, Box<Imported>),
    /// A user's last day with access.
    Leaver(ChangeRequestId, AccountId, Day),
}

impl StaffChange {
    /// Returns it as a request of a batch.
    #[must_use]
    pub fn change(&self) -> NewChange<'_> {
        let (id, account, act) = match self {
            Self::Joiner(id, new) => (*id, &new.id, Act::Create(new.clone())),
            Self::Leaver(id, account, day) => (*id, account, Act::SetLeavingDate(Some(*day))),
        };
        NewChange { id, account, act }
    }
}

/// One request of a batch, of any kind.
#[derive(Debug)]
pub struct NewChange<'a> {
    /// The new request's id.
    pub id: ChangeRequestId,
    /// The user.
    pub account: &'a AccountId,
    act: Act,
}

impl NewAddress {
    /// Returns the address as a request of a batch.
    #[must_use]
    pub fn change(&self) -> NewChange<'_> {
        NewChange {
            id: self.id,
            account: &self.account,
            act: Act::SetEmail(self.address.clone()),
        }
    }
}

impl NewGrant {
    /// Returns the grant as a request of a batch.
    #[must_use]
    pub fn change(&self) -> NewChange<'_> {
        NewChange {
            id: self.id,
            account: &self.account,
            act: Act::GrantRole(self.role.clone()),
        }
    }
}

/// Identifies the requests that exclude each other. Approving one of two addresses would outdate
/// the other, so a user gets one at a time, but may wait for several roles.
fn subject<'a>(account: &'a AccountId, act: &'a Act) -> (&'a AccountId, Kind, Option<&'a Role>) {
    if let Act::GrantRole(role) = act {
        return (account, act.kind(), Some(role));
    }
    (account, act.kind(), None)
}

/// The step-up that approves exactly these requests. A request never changes, so its id stands for
/// its content.
#[must_use]
pub fn batch_step_up(ids: &BTreeSet<ChangeRequestId>) -> change::Act {
    change::Act::ApproveChanges(Digest::of("tidemark change requests", &[&encode(ids)]))
}

/// For each change, the reason why this administrator of `firm` could not request it now.
#[must_use]
pub fn batch_refusals(
    state: &State,
    now: UnixMs,
    (maker, firm): (&AccountId, &ParticipantId),
    changes: &[NewChange<'_>],
) -> Vec<Option<Rejection>> {
    let person = Person {
        by: By::Account(maker.clone()),
        firm: Some(firm.clone()),
    };
    let drafts = drafts(state, now, &person, (changes, ""));
    drafts.into_iter().map(Result::err).collect()
}

fn drafts(
    state: &State,
    now: UnixMs,
    person: &Person,
    (changes, reason): (&[NewChange<'_>], &str),
) -> Vec<Result<ChangeRequest, Rejection>> {
    let firm = person.firm.as_ref();
    let of_firm = || {
        firm.into_iter()
            .flat_map(|firm| state.change_requests.of_participant(firm, now))
    };
    let mut room = firm.map_or(0, |firm| limit::room(state, now, firm));
    let mut requested: BTreeSet<_> = of_firm()
        .filter(|it| decide::is_waiting(state, now, it))
        .map(|it| subject(&it.account, &it.act))
        .collect();
    let mut ids = BTreeSet::new();
    let drafts = changes.iter().map(|new| {
        let new_request = NewRequest {
            id: new.id,
            account: new.account,
            act: &new.act,
            verifier: None,
            reason,
            change_reason: change::Reason::Routine,
            seen: None,
        };
        let request = decide::draft(state, now, person, &new_request)?;
        carry_out::validate(state, now, &request, &person.by)?;
        let is_new = ids.insert(new.id) && state.change_requests.get(&new.id, now).is_none();
        if !is_new || !requested.insert(subject(new.account, &new.act)) {
            return Err(Rejection::DuplicateRequest);
        }
        room = room.checked_sub(1).ok_or(Rejection::TooMany)?;
        Ok(request)
    });
    drafts.collect()
}

pub(super) fn check_size(count: usize) -> Result<(), Rejection> {
    if (1..=BATCH_MAX).contains(&count) {
        return Ok(());
    }
    let problem = format!("a batch has 1 to {BATCH_MAX} requests");
    Err(Rejection::BadValues(vec![problem]))
}

pub(super) fn make(
    state: &mut State,
    now: UnixMs,
    person: &Person,
    (changes, reason): (&[NewChange<'_>], &str),
    event: Event,
) -> Effect {
    let checked = check_size(changes.len()).and_then(|()| decide::check_reason_length(reason));
    let requests: Result<Vec<_>, _> = checked.and_then(|()| {
        let drafts = drafts(state, now, person, (changes, reason));
        drafts.into_iter().collect()
    });
    let requests = match requests {
        Ok(requests) => requests,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    if let Some(firm) = &person.firm {
        limit::evict_finished(state, now, firm);
    }
    store(state, person, requests, event)
}

/// Stores a batch that has passed every check, and notifies its checkers.
pub(super) fn store(
    state: &mut State,
    person: &Person,
    requests: Vec<ChangeRequest>,
    event: Event,
) -> Effect {
    let mut events = Vec::new();
    for request in requests {
        events.push(decide::describe_request(event.clone(), &request));
        state.change_requests.set(request);
    }
    decide::notify_checkers(state, person);
    done(state, events, event)
}

pub(super) fn decide(
    state: &mut State,
    context: &Context<'_>,
    (person, token): (&Person, &TokenId),
    (ids, decision): (&BTreeSet<ChangeRequestId>, &Decision),
    event: Event,
) -> Effect {
    // The requests may affect each other, so decide them on a copy, and keep it only if all succeed.
    let mut next = state.clone();
    let checked = check_size(ids.len()).and_then(|()| match decision {
        Decision::Approved => change::use_step_up(&mut next, context, token, &batch_step_up(ids)),
        Decision::Rejected { .. } | Decision::Withdrawn => Ok(()),
    });
    if let Err(rejection) = checked {
        return Effect::rejected(rejection, event);
    }
    let (now, mut events) = (context.now, Vec::new());
    let mut left_out = 0;
    for id in ids {
        let event = event.clone();
        let request = next.change_requests.get(id, now);
        let has_changed = request.is_some_and(|it| confirm::is_left_out(&next, now, it));
        let effect = match decision {
            Decision::Approved if has_changed => {
                left_out += 1;
                decide::reject(
                    &mut next,
                    now,
                    person,
                    (id, confirm::LEFT_OUT),
                    Event::new(Kind::ChangeRejected).by(&person.by),
                )
            }
            Decision::Approved => decide::approve(&mut next, now, person, id, event, |_, _| Ok(())),
            Decision::Rejected { reason } => {
                decide::reject(&mut next, now, person, (id, reason), event)
            }
            Decision::Withdrawn => decide::withdraw(&mut next, now, person, id, event),
        };
        if !matches!(effect.result, outcome::Result::Done(_)) {
            return effect;
        }
        events.extend(effect.events);
    }
    if left_out == ids.len() {
        return Effect::rejected(Rejection::ChangeRequestOutdated, event);
    }
    *state = next;
    done(state, events, event)
}

fn done(state: &State, events: Vec<Event>, event: Event) -> Effect {
    let carry = state.header.line.carry();
    Effect {
        events,
        ..Effect::done(Answer::Changed { carry }, event)
    }
}
