//! Records the periods in which people could not log in.
//!
//! A fault writes nothing while it lasts, so the leader records its outage afterwards. A missing
//! front end or back end shows in the state, so the registration that ends it records it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Event, Facts, Kind};
use crate::access::registration::{CallerId, Registration, Retired};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::rules::{self, Rules};
use crate::apply::{Context, Effect};
use crate::auth::portal::Portal;
use crate::line::LineId;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// The nodes record no shorter outage. An ordinary election or change of session takes less.
pub const OUTAGE_MS_MIN: u64 = 1_500;

/// A period in which a session was due, and people could not log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Its start.
    pub from: UnixMs,
    /// Its end.
    pub until: UnixMs,
    /// The time in between in which no session was open anyway.
    pub closed_ms: u64,
    /// False if a node that has not reported may have served for a part of the period.
    pub is_exact: bool,
    /// The cause that lasted longest.
    pub cause: OutageReason,
    /// The session at the secondary that was due, if any.
    pub drill: Option<SessionId>,
    /// The retirement that caused it, if any.
    pub retirement: Option<Retired>,
}

/// Why people could not log in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OutageReason {
    /// Reads failed, and no node had identified the fault.
    Unconfirmed,
    /// The serving line had no leader with a quorum.
    NoLeader,
    /// The primary waited for the secondary.
    NoSecondary,
    /// The primary had lost the secondary, and had no grant to degrade.
    Halted,
    /// The branch had no lease.
    NoLease,
    /// A session was due, and had not been opened.
    Unopened,
    /// The main line waited for a rollover.
    Rollover,
    /// The primary stayed out of a withdrawn session's window.
    Withdrawn,
    /// A switchover had stopped the primary.
    Switchover,
    /// One-time codes were refused.
    CodesPaused,
    /// An operator had closed the service.
    Closed,
    /// The last front end of these portals was retired.
    NoFrontEnd(Vec<Portal>),
    /// The last back end was retired.
    NoBackEnd,
    /// The nodes refused every front end of these portals.
    FrontEndsRefused(Vec<Portal>),
    /// The nodes refused every back end.
    BackEndsRefused,
}

impl OutageReason {
    /// Whether callers were missing or refused. Such an outage can overlap one of the nodes.
    #[must_use]
    pub fn concerns_callers(&self) -> bool {
        matches!(
            self,
            Self::NoFrontEnd(_)
                | Self::NoBackEnd
                | Self::FrontEndsRefused(_)
                | Self::BackEndsRefused
        )
    }
}

impl fmt::Display for OutageReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unconfirmed => "the nodes could not confirm requests",
            Self::NoLeader => "no leader had a quorum",
            Self::NoSecondary => "the primary waited for the secondary",
            Self::Halted => "the primary had lost the secondary, and could not continue alone",
            Self::NoLease => "the secondary had no lease for its session",
            Self::Unopened => "a session was due, but not open",
            Self::Rollover => "the primary waited for a rollover",
            Self::Withdrawn => "the primary stayed out of a withdrawn session",
            Self::Switchover => "a switchover had stopped the primary",
            Self::CodesPaused => "one-time codes were paused",
            Self::Closed => "an operator closed the service",
            Self::NoFrontEnd(portals) => match portals.as_slice() {
                [Portal::Ccms] => "the last front end for users was retired",
                [Portal::Dms] => "the last front end for administrators was retired",
                _ => "the last front end was retired",
            },
            Self::NoBackEnd => "the last back end was retired",
            Self::FrontEndsRefused(portals) => match portals.as_slice() {
                [Portal::Ccms] => "the nodes refused the certificate of every front end for users",
                [Portal::Dms] => {
                    "the nodes refused the certificate of every front end for administrators"
                }
                _ => "the nodes refused the certificate of every front end",
            },
            Self::BackEndsRefused => "the nodes refused the certificate of every back end",
        })
    }
}

impl Outage {
    /// The time in which people could not log in.
    #[must_use]
    pub fn ms(&self) -> u64 {
        self.until.since(self.from).saturating_sub(self.closed_ms)
    }

    pub(crate) fn descriptor<'a>() -> Descriptor<'a> {
        declare("RecordOutage", Kind::OutageRecorded, Nothing).plain()
    }

    /// Applies the leader's record. The nodes' own outages are recorded in order, so that a new leader
    /// cannot repeat one.
    pub(crate) fn apply(&self, state: &mut State, context: &Context<'_>) -> Effect {
        let rejection = if !matches!(context.actor, Actor::Node(_)) {
            Rejection::NotAllowed
        } else if state.header.line != LineId::Main {
            Rejection::MainLineOnly
        } else if self.until <= self.from || context.now < self.until {
            Rejection::BadValues(vec!["an outage is recorded after its end".to_owned()])
        } else if self.cause.concerns_callers() {
            return Effect::done(Answer::Nothing, self.event());
        } else if self.from < recorded_until(state) {
            Rejection::AlreadySo
        } else {
            state.header.outages_until = Some(self.until);
            return Effect::done(Answer::Nothing, self.event());
        };
        Effect::rejected(rejection, Event::new(Kind::OutageRecorded))
    }

    fn event(&self) -> Event {
        let bound = if self.is_exact { "" } else { "at most " };
        let (ms, from, cause) = (self.ms(), self.from, &self.cause);
        Event::new(Kind::OutageRecorded)
            .facts(Facts::Outage(Box::new(self.clone())))
            .detail(format!("{bound}{ms} ms from {from}: {cause}"))
    }
}

/// The end of the nodes' last outage that the leader has recorded.
#[must_use]
pub fn recorded_until(state: &State) -> UnixMs {
    // A repair of the clock can leave this time in the future.
    let until = state.header.outages_until;
    until
        .filter(|until| *until <= state.header.clock)
        .unwrap_or_default()
}

/// Whether the cluster began under rules that recorded no outages.
#[must_use]
pub fn has_unrecorded_past(state: &State) -> bool {
    state.founding().is_some_and(|founding| {
        !Rules::from_version(founding.rules_version.unwrap_or(rules::V1)).records_outages()
    })
}

/// Returns the outages that last, at `now`, because operators have retired the last front end of a
/// portal, or the last back end. A portal that never had a front end has none.
#[must_use]
pub fn missing_callers(state: &State, now: UnixMs) -> Vec<Outage> {
    let mut found: Vec<Outage> = Vec::new();
    for portal in [Portal::Ccms, Portal::Dms] {
        let serves = |caller: &Registration| {
            matches!(caller.holder, CallerId::FrontEnd(_)) && caller.portals.contains(&portal)
        };
        let Some(retired) = last_retirement(state, serves) else {
            continue;
        };
        let same = found
            .iter_mut()
            .find(|other| other.retirement.as_ref() == Some(retired));
        if let Some(OutageReason::NoFrontEnd(portals)) = same.map(|other| &mut other.cause) {
            portals.push(portal);
        } else {
            let cause = OutageReason::NoFrontEnd(vec![portal]);
            found.push(since_retirement(state, retired, cause, now));
        }
    }
    // Operators delete the retired back ends to run without any.
    let back_end = last_retirement(state, |it| {
        matches!(it.holder, CallerId::BackEnd(_)) && it.deleted.is_none()
    });
    found.extend(back_end.map(|it| since_retirement(state, it, OutageReason::NoBackEnd, now)));
    found
}

/// The records of the outages that this registration ends. Call it before storing the registration.
pub(crate) fn ended_by(state: &State, new: &Registration) -> Vec<Event> {
    if !state.rules().records_outages() || new.drill {
        return Vec::new();
    }
    let ended = |mut outage: Outage| {
        let is_ended = if let OutageReason::NoFrontEnd(portals) = &mut outage.cause {
            portals.retain(|portal| new.portals.contains(portal));
            !portals.is_empty()
        } else {
            matches!(new.holder, CallerId::BackEnd(_))
        };
        (is_ended && outage.ms() > 0).then(|| outage.event())
    };
    let missing = missing_callers(state, new.since);
    missing.into_iter().filter_map(ended).collect()
}

/// The latest retirement among the selected callers, if all of them are retired.
fn last_retirement(state: &State, is_selected: impl Fn(&Registration) -> bool) -> Option<&Retired> {
    let callers = state.registrations();
    let retirements: Option<Vec<&Retired>> = callers
        .filter(|caller| !caller.drill && is_selected(caller))
        .map(|caller| caller.retired.as_ref())
        .collect();
    retirements?.into_iter().max_by_key(|retired| retired.at)
}

fn since_retirement(state: &State, retired: &Retired, cause: OutageReason, now: UnixMs) -> Outage {
    let sessions = state.plans().filter(|plan| plan.shadow.is_none());
    let open_ms = sessions.map(|plan| {
        let closed = plan.closed_at.unwrap_or(now).min(plan.session.closes);
        let opened = plan.opened_at.max(plan.session.opens);
        closed.min(now).since(opened.max(retired.at))
    });
    let open_ms = open_ms.fold(0, u64::saturating_add);
    Outage {
        from: retired.at,
        until: now,
        closed_ms: now.since(retired.at).saturating_sub(open_ms),
        is_exact: true,
        cause,
        drill: None,
        retirement: Some(retired.clone()),
    }
}
