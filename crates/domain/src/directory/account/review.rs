//! Reviews of access removals. One person can remove access, and a second reviews it afterwards.
//!
//! The removal takes effect at once and adds a record here. A review undoes nothing: restoring
//! access takes a change request. One operator's waiver of a dropped removal is listed too.
//!
//! A branch has its own copy of the list. Reviews made there are discarded at the rollover, and
//! removals made there go on the must-repeat list.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{By, Class};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{self, Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::audit::{Facts, help_desk};
use crate::auth::token::{self, TokenId};
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum records on the review list. A full list never blocks a removal of access: the oldest
/// record is evicted, reviewed ones first. Evicting an unreviewed record is audited.
pub const REVIEWS_MAX: usize = 10_000;
/// When the review list is full, a participant that has this many records evicts one of its own.
/// This stops one participant from pushing out the records of the others.
pub const PARTICIPANT_SHARE: usize = REVIEWS_MAX / 10;
/// How long a record stays on the review list after it has been reviewed.
pub const KEPT_MS: u64 = 30 * 24 * 3_600_000;

/// Identifies a removal of access by the sequence number of its audit record. A line's sequence
/// numbers never decrease, even after a restore from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReviewId(pub u64);

impl fmt::Display for ReviewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl FromStr for ReviewId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// A removal of access or a waiver by one person, and its review.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Review {
    /// The id.
    pub id: ReviewId,
    /// The kind of the removal's audit event.
    pub kind: Kind,
    /// The affected account, or `None` if access was removed from a whole participant or from a
    /// registered caller, such as a front end.
    pub account: Option<AccountId>,
    /// The affected participant, or `None` if access was removed from a registered caller, such as
    /// a front end. A waiver names neither, so only operators see and review it.
    pub participant: Option<ParticipantId>,
    /// Whether the account is a user or a delegated administrator. This decides who may review.
    pub class: Option<Class>,
    /// The detail of the audit event, including the reason.
    pub reason: String,
    /// The person who removed the access.
    pub by: By,
    /// The time of the removal, by the line's clock.
    pub at: UnixMs,
    /// The reviewer and the time of the review, or `None` while pending.
    pub reviewed: Option<(By, UnixMs)>,
}

impl Review {
    /// Whether the affected account is a user of the participant `firm`. If so, that participant's
    /// delegated administrators may review the removal.
    #[must_use]
    pub fn concerns_user_of(&self, firm: &ParticipantId) -> bool {
        self.participant.as_ref() == Some(firm) && self.class.is_some_and(Class::is_managed_by_firm)
    }

    fn event(&self, kind: Kind, more: &str) -> Event {
        let detail = format!(
            "{} ({}) by {}: {}{more}",
            self.kind, self.id, self.by, self.reason
        );
        let mut event = Event::new(kind)
            .facts(Facts::Review { change: self.kind })
            .detail(detail)
            .reason(&self.reason);
        event.account.clone_from(&self.account);
        event.participant.clone_from(&self.participant);
        event.class = self.class;
        event
    }
}

impl Record for Review {
    type Key = ReviewId;
    const TABLE: &'static str = "review";
    fn key(&self) -> ReviewId {
        self.id
    }
}

impl Expires for Review {
    /// A pending review never expires.
    fn expires(&self) -> UnixMs {
        self.reviewed
            .as_ref()
            .map_or(UnixMs(u64::MAX), |(_, at)| at.plus(KEPT_MS))
    }
}

/// Adds a removal of access to the review list, unless `effect` is a rejection. The first event in
/// `effect` must be the audit event of that removal.
pub(crate) fn add_for_review(
    state: &mut State,
    context: &Context<'_>,
    by: &By,
    mut effect: Effect,
) -> Effect {
    if matches!(effect.result, outcome::Result::Done(_)) {
        add_event_for_review(state, context, by, &mut effect.events, 0);
    }
    effect
}

/// Adds one of the log entry's audit events to the review list. It appends an event for each
/// unreviewed record that it evicts.
pub(crate) fn add_event_for_review(
    state: &mut State,
    context: &Context<'_>,
    by: &By,
    events: &mut Vec<Event>,
    index: usize,
) {
    let Some(event) = events.get(index) else {
        return;
    };
    let review = Review {
        // The entry's audit records are numbered from the trail's head on.
        id: ReviewId(state.header.audit.sequence.saturating_add(index as u64)),
        kind: event.kind,
        account: event.account.clone(),
        participant: event.participant.clone(),
        class: event.class,
        reason: event.detail.clone().unwrap_or_default(),
        by: by.clone(),
        at: context.now,
        reviewed: None,
    };
    while state.reviews.len() >= REVIEWS_MAX {
        let Some(evicted) = evict_one(state, review.participant.as_ref()) else {
            break;
        };
        if evicted.reviewed.is_none() {
            // Do not name the current actor in this audit event: the evicted review may belong to
            // another participant, whose administrators can read the event.
            let unreviewed = evicted.event(Kind::ActUnreviewed, "; nobody reviewed it in time");
            events.push(unreviewed);
        }
    }
    state.reviews.set(review);
}

/// Evicts one record from the review list, to make room for a new record of the participant `firm`.
/// `firm` is `None` if the new record is about a registered caller.
fn evict_one(state: &mut State, firm: Option<&ParticipantId>) -> Option<Arc<Review>> {
    let same_participant = || {
        let all = state.reviews.iter();
        all.filter(|review| review.participant.as_ref() == firm)
    };
    if same_participant().count() < PARTICIPANT_SHARE {
        return state.reviews.remove_first();
    }
    let first = same_participant()
        .min_by_key(|review| (review.expires(), review.id))?
        .id;
    state.reviews.remove(&first)
}

pub(super) fn review(
    state: &mut State,
    context: &Context<'_>,
    act: ReviewId,
    token: Option<&TokenId>,
) -> Effect {
    let event = Event::new(Kind::ActReviewed);
    let (by, firm) = match reviewer(state, context, token) {
        Ok(reviewer) => reviewer,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let found = state
        .reviews
        .get(&act, context.now)
        .filter(|review| firm.is_none_or(|firm| review.concerns_user_of(&firm)));
    match found.cloned() {
        Some(review) => mark_reviewed(state, context.now, review, &by),
        None => Effect::rejected(Rejection::NoSuchReview, event.by(&by)),
    }
}

/// Records the review, unless the removal is the reviewer's own or is already reviewed. The caller
/// has checked that `by` may see it.
pub(crate) fn mark_reviewed(state: &mut State, now: UnixMs, review: Review, by: &By) -> Effect {
    let event = review.event(Kind::ActReviewed, "").by(by);
    if review.by == *by {
        return Effect::rejected(Rejection::MakerIsChecker, event);
    }
    if review.reviewed.is_some() {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    state.reviews.set(Review {
        reviewed: Some((by.clone(), now)),
        ..review
    });
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, event)
}

/// Returns the removal with this id, if it is still on the list.
#[must_use]
pub fn find(state: &State, id: ReviewId, now: UnixMs) -> Option<&Review> {
    state.reviews.get(&id, now)
}

/// Returns the reviewer and, for a delegated administrator, its participant.
fn reviewer(
    state: &State,
    context: &Context<'_>,
    token: Option<&TokenId>,
) -> Result<(By, Option<ParticipantId>), Rejection> {
    match (context.actor, token) {
        (Actor::Operator(operator), None) => Ok((By::Operator(operator.clone()), None)),
        (Actor::FrontEnd(_), Some(token)) => {
            let token = token::presented(state, context, token)?;
            match help_desk::administers(state, token) {
                true => {
                    let by = By::Account(token.account.clone());
                    Ok((by, Some(token.participant.clone())))
                }
                false => Err(Rejection::NotAllowed),
            }
        }
        (
            Actor::Operator(_)
            | Actor::FrontEnd(_)
            | Actor::BackEnd(_)
            | Actor::Node(_)
            | Actor::Script(_),
            Some(_) | None,
        ) => Err(Rejection::NotAllowed),
    }
}
