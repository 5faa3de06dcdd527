//! Recognises a branch that the secondary opened alone although the primary was serving (R18).
//!
//! `withdrawn` prevents that. It can still happen under older rules, or after operators accepted a
//! split brain. These checks only read the state, so they work under every rules version.

use super::{Ending, Fencing, Phase, Plan, withdrawn};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Whether the main line's timetable has changed this session, which was opened without the primary.
/// Its rollover then has no time of its own, and is due as soon as it has closed.
#[must_use]
pub fn is_changed(main: &State, plan: &Plan) -> bool {
    plan.is_unplanned_and_unfinished()
        && !super::planned(main, &plan.session.id).is_ok_and(|listed| listed == plan.session)
}

/// Whether the main line's timetable has given up the window of such a session.
fn is_unlisted(main: &State, plan: &Plan) -> bool {
    let own = &plan.session;
    let listed = super::planned(main, &own.id).is_ok_and(|listed| {
        listed.centre == own.centre && listed.opens <= own.opens && own.closes <= listed.closes
    });
    plan.is_unplanned_and_unfinished()
        && main.header.paused_for.as_ref() != Some(&own.id)
        && !listed
}

/// Whether the session's branch must close at once, because nothing keeps the primary out of its window.
#[must_use]
pub fn must_close(main: &State, plan: &Plan) -> bool {
    is_unlisted(main, plan) && !withdrawn::kept(main).any(|window| window.session == plan.session)
}

/// Returns the period in which both the main line and this session's branch were open for logins.
#[must_use]
pub fn overlap(main: &State, plan: &Plan, now: UnixMs) -> Option<(UnixMs, UnixMs)> {
    let (order, session) = (&plan.unplanned.as_ref()?.order, &plan.session);
    // An abandonment, a promotion and a switchover have records of their own.
    let has_own_record = (plan.phase == Phase::Abandoned && plan.ending() != Some(Ending::Missed))
        || order.epoch != main.header.epoch;
    if has_own_record {
        return None;
    }
    let mut from = session.opens.max(order.at);
    if let Some(window) = withdrawn::windows(main).find(|window| window.session == *session) {
        let release = window.release.as_ref();
        from = from.max(release.filter(|end| end.fencing != Some(Fencing::Hook))?.at);
    }
    let evidence = (plan.final_record.as_ref()).and_then(|record| record.evidence.as_ref());
    // A missed session was closed on the main line before its branch began.
    let closed = plan.closed_at.filter(|_| plan.phase != Phase::Abandoned);
    let ends = [closed, evidence.map(|it| it.closed_at)]
        .into_iter()
        .flatten();
    let until = ends.fold(session.closes.min(now), Ord::min);
    let served = main.plans().filter(|other| other.boundary.is_none());
    let shared = served.filter_map(|other| {
        let ends = other.session.closes.min(other.closed_at.unwrap_or(now));
        Some((from.max(other.started_at?), until.min(ends)))
    });
    shared
        .filter(|(from, until)| from < until)
        .reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
}
