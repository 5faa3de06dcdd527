//! The change requests of an access review, each of which confirms one account's roles and status.
//!
//! A confirmation grants nothing, and changes only the account's review mark. It names the removals
//! that awaited a second person when it was made. The checker is shown those, and the approval
//! reviews them too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::decide::{self, NewRequest, Person};
use super::{Act, ChangeRequest, Decision, basis, batch, carry_out, limit};
use crate::apply::Effect;
use crate::apply::outcome::{self, Rejection};
use crate::audit::{Event, Kind};
use crate::auth::change;
use crate::directory::access_review::{self, LastReview, ReviewMark};
use crate::directory::account::review::{self, Review, ReviewId};
use crate::directory::account::{Account, By, leaving};
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::encoding::encode;
use crate::primitives::id::{AccountId, ChangeRequestId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::removal::hold;
use crate::sso::role::Role;
use crate::state::State;

/// Maximum waiting confirmations per participant. They do not count against its other requests.
pub const WAITING_MAX: usize = 5_000;
/// One confirmation names at most this many removals. Any others stay on their own list.
const REMOVALS_MAX: usize = 64;
/// The reason with which an approval rejects the confirmation of an account that has changed.
pub const LEFT_OUT: &str = "left out, because the account changed after it was submitted";

/// The access that two people confirm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// The account's roles.
    pub roles: BTreeSet<Role>,
    /// Whether it is suspended, or past its leaving date.
    pub is_suspended: bool,
    /// Its suspensions and role removals that awaited a review.
    pub removals: Vec<ReviewId>,
}

impl Confirmation {
    /// Describes the status and the roles, for the audit trail and for operators.
    #[must_use]
    pub fn describe(&self) -> String {
        let status = if self.is_suspended {
            "suspended"
        } else {
            "not suspended"
        };
        let roles: Vec<_> = self.roles.iter().map(ToString::to_string).collect();
        if roles.is_empty() {
            return format!("{status}, no roles");
        }
        format!("{status}, roles {}", roles.join(" "))
    }

    /// Marks the account as reviewed. The caller stores it.
    pub(super) fn mark(&self, account: &mut Account, at: UnixMs, maker: &By, checker: &By) {
        account.review = Some(Box::new(ReviewMark::Confirmed(LastReview {
            at,
            maker: maker.clone(),
            checker: checker.clone(),
            roles: self.roles.clone(),
            is_suspended: self.is_suspended,
        })));
    }
}

/// An account to confirm, with the id for its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewConfirmation {
    /// The new request's id.
    pub id: ChangeRequestId,
    /// The account.
    pub account: AccountId,
    /// Its [`access_etag`], as the maker saw it.
    pub seen: Digest,
}

/// Returns a version tag of the account's roles and status, with the holds on them. A login does not
/// change it.
#[must_use]
pub fn access_etag(state: &State, account: &Account) -> Digest {
    let roles = account.roles.iter();
    let roles: Vec<_> = roles
        .map(|role| (role, hold::blocks_role(state, account, role)))
        .collect();
    let is_blocked = (leaving::has_left(state, account), state.is_held(account));
    let access = encode(&(&account.id, &account.status, is_blocked, roles));
    Digest::of("tidemark reviewed access", &[&access])
}

/// Returns each account's suspensions and role removals that await a review, oldest first.
#[must_use]
pub fn waiting_removals(state: &State, now: UnixMs) -> BTreeMap<&AccountId, Vec<&Review>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for removal in state.reviews(now).filter(|one| one.reviewed.is_none()) {
        if let Some(account) = &removal.account
            && matches!(removal.kind, Kind::AccountSuspended | Kind::RoleRemoved)
        {
            let own = found.entry(account).or_default();
            own.extend((own.len() < REMOVALS_MAX).then_some(removal));
        }
    }
    found
}

/// Iterates over the participant's confirmations that a checker could still approve.
pub fn waiting<'a>(
    state: &'a State,
    firm: &ParticipantId,
    now: UnixMs,
) -> impl Iterator<Item = &'a ChangeRequest> + use<'a> {
    let all = state.change_requests.of_participant(firm, now);
    all.filter(move |one| one.is_confirmation() && decide::is_waiting(state, now, one))
}

/// Whether the request is a confirmation that an approval has left out, or would leave out.
#[must_use]
pub fn is_left_out(state: &State, now: UnixMs, request: &ChangeRequest) -> bool {
    request.is_confirmation()
        && match &request.decided {
            None => request.open(now) && basis::outdated(state, request),
            Some((Decision::Rejected { reason }, ..)) => reason == LEFT_OUT,
            Some((Decision::Approved | Decision::Withdrawn, ..)) => false,
        }
}

/// The rollover would discard a confirmation, although people had seen it succeed.
pub(super) fn check_main_line(state: &State) -> Result<(), Rejection> {
    (state.header.line == LineId::Main)
        .then_some(())
        .ok_or(Rejection::MainLineOnly)
}

fn drafts(
    state: &State,
    now: UnixMs,
    person: &Person,
    accounts: &[NewConfirmation],
    reason: &str,
) -> Result<Vec<ChangeRequest>, Rejection> {
    check_main_line(state)?;
    batch::check_size(accounts.len())?;
    decide::check_reason_length(reason)?;
    let removals = waiting_removals(state, now);
    let mut requested = BTreeMap::<ParticipantId, BTreeSet<AccountId>>::new();
    let mut ids = BTreeSet::new();
    let drafts = accounts.iter().map(|new| {
        let account = state.account(&new.account);
        let own = removals.get(&new.account).into_iter().flatten();
        let act = Act::ConfirmAccess(Box::new(Confirmation {
            roles: account.map(|one| one.roles.clone()).unwrap_or_default(),
            is_suspended: account.is_some_and(|one| access_review::is_suspended(state, one)),
            removals: own.map(|removal| removal.id).collect(),
        }));
        let new_request = NewRequest {
            id: new.id,
            account: &new.account,
            act: &act,
            verifier: None,
            reason,
            change_reason: change::Reason::default(),
            seen: None,
        };
        let request = decide::draft(state, now, person, &new_request)?;
        carry_out::validate(state, now, &request, &person.by)?;
        if account.map(|one| access_etag(state, one)) != Some(new.seen) {
            return Err(Rejection::ChangedSince);
        }
        let firm = &request.participant;
        let of_firm = requested.entry(firm.clone()).or_insert_with(|| {
            let all = waiting(state, firm, now);
            all.map(|one| one.account.clone()).collect()
        });
        let is_new = ids.insert(new.id) && state.change_requests.get(&new.id, now).is_none();
        if !is_new || !of_firm.insert(new.account.clone()) {
            return Err(Rejection::DuplicateRequest);
        }
        if of_firm.len() > WAITING_MAX {
            return Err(Rejection::TooMany);
        }
        Ok(request)
    });
    drafts.collect()
}

/// Makes one batch. An operator's may be about the administrators of several participants.
pub(super) fn make(
    state: &mut State,
    now: UnixMs,
    person: &Person,
    (accounts, reason): (&[NewConfirmation], &str),
    event: Event,
) -> Effect {
    let requests = match drafts(state, now, person, accounts, reason) {
        Ok(requests) => requests,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let firms: BTreeSet<_> = requests.iter().map(|one| &one.participant).collect();
    for firm in firms {
        limit::evict_finished_confirmations(state, now, firm);
    }
    batch::store(state, person, requests, event)
}

/// Reviews the removals that an approved confirmation names, except the checker's own. Returns the
/// audit events.
pub(super) fn review_removals(
    state: &mut State,
    now: UnixMs,
    request: &ChangeRequest,
    checker: &By,
) -> Vec<Event> {
    let Act::ConfirmAccess(confirmation) = &request.act else {
        return Vec::new();
    };
    let mut events = Vec::new();
    for id in &confirmation.removals {
        let Some(removal) = review::find(state, *id, now).cloned() else {
            continue;
        };
        let effect = review::mark_reviewed(state, now, removal, checker);
        if matches!(effect.result, outcome::Result::Done(_)) {
            events.extend(effect.events);
        }
    }
    events
}
