//! Tracks when the service worked, in order to find its outages.
//!
//! Each node notes the moments at which it could confirm a read of an open session, or at which no
//! session was due. Nodes exchange these periods in their status reports. An outage is a gap in the
//! union, so a node that was stopped or cut off alone shows none.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use domain::audit::outage::{self, OUTAGE_MS_MIN, Outage, OutageReason};
use domain::schedule::calendar::{self, Session};
use domain::schedule::session::Plan;
use domain::topology::cluster::Centre;
use domain::{SessionId, State, UnixMs};
use evidence::Periods;

use super::Edge;
use super::lockouts::Lockouts;

/// The number of periods that a node keeps. Their gaps are recorded within seconds, unless the main
/// line cannot commit.
const PERIODS_MAX: usize = 32;
const FAILURES_MAX: usize = 64;
/// The time in which the peers' reports of a period arrive. They are polled every second.
const SETTLING_MS: u64 = 2_500;
/// A period that ends further ahead is from before a repair of the clock.
const AHEAD_MS_MAX: u64 = 5_000;

/// What one node knows of the service's availability.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    known: Mutex<Knowledge>,
    pub(crate) lockouts: Lockouts,
}

#[derive(Debug, Default)]
struct Knowledge {
    /// The periods without an outage.
    served: Periods,
    /// This node's own failed checks while a session was due, oldest first.
    failures: VecDeque<(UnixMs, UnixMs, OutageReason)>,
    /// The time of this process's first check.
    since: Option<UnixMs>,
}

/// An outage that the audit trail does not have yet.
#[derive(Debug)]
pub(crate) struct UnrecordedOutage {
    pub(crate) outage: Outage,
    pub(crate) is_ongoing: bool,
    /// Whether no further report about it is expected.
    pub(crate) is_settled: bool,
}

impl Knowledge {
    fn add_served(&mut self, periods: impl Iterator<Item = (UnixMs, UnixMs)>, now: UnixMs) {
        let all: Periods = self.served.iter().chain(periods).collect();
        let mut joined: Vec<(UnixMs, UnixMs)> = Vec::new();
        for (from, until) in all.iter() {
            let is_ahead = until.since(now) > AHEAD_MS_MAX;
            let until = if is_ahead { now } else { until };
            match joined.last_mut() {
                _ if until <= from => {}
                Some((_, end)) if from.since(*end) < OUTAGE_MS_MIN => *end = until,
                Some(_) | None => joined.push((from, until)),
            }
        }
        self.served = joined.into_iter().rev().take(PERIODS_MAX).collect();
    }

    /// The times between the first known period and `now` in which no node saw the service work.
    fn gaps(&self, now: UnixMs) -> Periods {
        let first = self.served.iter().next().map_or(now, |(from, _)| from);
        self.served.gaps().between(first, now)
    }

    /// The identified cause that this node saw for longest in the period.
    fn cause(&self, start: UnixMs, end: UnixMs) -> Option<OutageReason> {
        let mut seen: BTreeMap<&OutageReason, u64> = BTreeMap::new();
        for (from, until, cause) in &self.failures {
            *seen.entry(cause).or_default() += end.min(*until).since(start.max(*from));
        }
        seen.retain(|cause, ms| *ms > 0 && **cause != OutageReason::Unconfirmed);
        let longest = seen.into_iter().max_by_key(|(_, ms)| *ms);
        longest.map(|(cause, _)| cause.clone())
    }
}

impl Availability {
    fn lock(&self) -> MutexGuard<'_, Knowledge> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds periods without an outage, and returns all that are known.
    pub(crate) fn add_served(&self, periods: &Periods, now: UnixMs) -> Periods {
        let mut known = self.lock();
        // The clock may have been set back since the first check.
        known.since = Some(known.since.unwrap_or(now).min(now));
        known.add_served(periods.iter(), now);
        known.served.clone()
    }

    /// Notes that this node could not confirm the service in this period, although it was due.
    pub(crate) fn add_failure(&self, from: UnixMs, until: UnixMs, cause: OutageReason) {
        let failures = &mut self.lock().failures;
        match failures.back_mut() {
            Some((_, end, same)) if *same == cause && from <= *end => *end = until,
            Some(_) | None => failures.push_back((from, until, cause)),
        }
        if failures.len() > FAILURES_MAX {
            failures.pop_front();
        }
    }

    /// Whether a gap after the last recorded outage is long enough to be one.
    pub(crate) fn has_gaps(&self, edge: &Edge, main: &State) -> bool {
        let now = edge.now(main);
        let gaps = self.lock().gaps(now);
        let mut unrecorded = gaps.iter();
        unrecorded.any(|gap| is_long(&gap) && gap.1 > outage::recorded_until(main))
    }

    /// Returns the outages after the last recorded one, oldest first. `main` is the main line's state.
    pub(crate) fn unrecorded(&self, edge: &Edge, main: &State) -> Vec<UnrecordedOutage> {
        let (known, now) = (self.lock(), edge.now(main));
        // Until the peers have reported, this node's own downtime would pass for an outage.
        let since = known.since.filter(|at| now.since(*at) >= SETTLING_MS);
        let (Some(since), Some(centres)) = (since, main.centres()) else {
            return Vec::new();
        };
        let is_heard = |centre: &Centre| {
            let nodes = centre.nodes.iter();
            let heard = nodes.filter(|node| edge.node().monitor().is_reachable(node.id));
            heard.count() > centre.nodes.len() / 2
        };
        let hears_secondary = centres.secondary.as_ref().is_some_and(is_heard);
        let (header, mut found) = (main.header(), Vec::new());
        let gaps = known.gaps(now).between(outage::recorded_until(main), now);
        for (start, end) in gaps.iter().filter(is_long) {
            // The timetable may have changed since a check failed.
            let failed = known
                .failures
                .iter()
                .map(|(from, until, _)| (*from, *until));
            let due: Periods = due(main, start, end).iter().chain(failed).collect();
            for (from, until) in due.between(start, end).iter().filter(is_long) {
                let drill = drill_at(main, from).or_else(|| drill_at(main, until));
                let degraded = header.protection.degraded_since;
                let has_degraded = degraded.is_some_and(|at| (from..=until).contains(&at));
                // A promotion degrades too. One without loss leaves `line_since` as it was.
                let is_takeover = has_degraded && main.secondary_nodes().next().is_none();
                let has_moved = is_takeover || drill.is_some() || from <= header.line_since;
                let is_settled = now.since(until) >= SETTLING_MS
                    && (header.paused_for.is_none() || hears_secondary);
                let likely = if is_takeover || from < since {
                    OutageReason::NoLeader
                } else if has_degraded {
                    OutageReason::NoSecondary
                } else {
                    OutageReason::Unconfirmed
                };
                let cause = known.cause(from, until).unwrap_or(likely);
                let outage = Outage {
                    from,
                    until,
                    closed_ms: 0,
                    // A node that restarted has lost its last moments of service.
                    is_exact: since <= from
                        && is_heard(&centres.primary)
                        && (hears_secondary || !has_moved),
                    cause,
                    drill,
                    retirement: None,
                };
                found.push(UnrecordedOutage {
                    outage,
                    is_ongoing: until == now,
                    is_settled,
                });
            }
        }
        found
    }

    /// Closes the gaps in which no session was due, as when all nodes were off for a night.
    /// A later timetable could make them an outage. `main` must be a confirmed state.
    pub(crate) fn excuse_closed_hours(&self, main: &State, now: UnixMs) {
        let mut known = self.lock();
        let mut closed = Vec::new();
        for (from, until) in known.gaps(now).iter().filter(|(_, until)| *until < now) {
            let failed = known
                .failures
                .iter()
                .map(|(from, until, _)| (*from, *until));
            let from = from.max(outage::recorded_until(main));
            if from < until {
                let due: Periods = due(main, from, until).iter().chain(failed).collect();
                closed.extend(due.gaps().between(from, until).iter());
            }
        }
        known.add_served(closed.into_iter(), now);
    }
}

fn is_long((from, until): &(UnixMs, UnixMs)) -> bool {
    until.since(*from) >= OUTAGE_MS_MIN
}

/// The session at the secondary that the timetable has at this time, unless it had ended by then.
fn drill_at(main: &State, at: UnixMs) -> Option<SessionId> {
    let primary = &main.primary()?.name;
    let session = main.calendar().session_at(at, primary)?;
    let ended = main
        .plan(&session.id)
        .and_then(|it| it.final_record.as_ref());
    (session.centre != *primary && ended.is_none_or(|record| at <= record.at)).then_some(session.id)
}

/// When the session stopped, or is to stop.
pub(crate) fn closed_at(plan: &Plan) -> UnixMs {
    let evidence = plan
        .final_record
        .as_ref()
        .and_then(|record| record.evidence.as_ref());
    let closed = [plan.closed_at, evidence.map(|evidence| evidence.closed_at)];
    closed
        .into_iter()
        .flatten()
        .fold(plan.session.closes, Ord::min)
}

/// Returns the periods in which a session should have been open. Besides the timetable, it uses the
/// records of opened sessions, because the timetable may have changed.
pub(crate) fn due(state: &State, from: UnixMs, until: UnixMs) -> Periods {
    let mut listed = Vec::new();
    if let Some(primary) = state.primary().map(|primary| &primary.name) {
        listed = state.calendar().sessions_between(from, until, primary);
        listed.extend(state.calendar().session_at(from, primary));
    }
    // After a drill that was skipped or ended early, nobody expects to log in, unless it fell in business hours.
    let window = |session: &Session| {
        let plan = state.plan(&session.id);
        // A later timetable may give a past session other hours. A generated session's record has
        // the time at which it started, but it was due from the start of its gap.
        let stored = plan.filter(|_| !state.calendar().is_continuous(&session.id));
        let session = stored.map_or(session, |plan| &plan.session);
        let drill = plan.filter(|plan| plan.boundary.is_some() || plan.was_never_opened());
        let closed = drill.map(closed_at);
        let closed = closed.filter(|at| !calendar::interrupts_business(state, session, *at));
        (session.opens, closed.unwrap_or(session.closes))
    };
    let held = state.plans().filter(|plan| plan.shadow.is_none());
    let held = held.map(|plan| (plan.session.opens, closed_at(plan)));
    let all: Periods = listed.iter().map(window).chain(held).collect();
    all.between(from, until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_that_is_set_back_drops_later_periods_and_restarts_the_watch() {
        let availability = Availability::default();
        let check = |ms| {
            let period = Periods::from_iter([(UnixMs(ms - 1), UnixMs(ms))]);
            availability.add_served(&period, UnixMs(ms))
        };
        for ms in [900_000, 10_000, 10_500, 15_000] {
            check(ms);
        }
        let known = availability.lock();
        let gaps = Vec::from_iter(known.gaps(UnixMs(15_000)).iter());
        assert_eq!(gaps, [(UnixMs(10_500), UnixMs(14_999))]);
        assert_eq!(known.since, Some(UnixMs(10_000)));
    }
}
