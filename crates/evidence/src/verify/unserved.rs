//! Joins an event's outage, as its own records show it, with the outages that the nodes recorded.
//!
//! The history and the signed report both do that here, so that their figures agree.

use domain::UnixMs;
use domain::audit::outage::{OUTAGE_MS_MIN, Outage, OutageReason};

use crate::periods::Periods;

/// The time in which an event kept people from logging in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Unserved {
    pub(crate) periods: Periods,
    /// Whether people may have been served in a part of these periods.
    pub(crate) is_upper_bound: bool,
}

impl Unserved {
    /// Narrows a bound to the recorded outages, and adds the recorded time that is missing.
    pub(crate) fn with_records(self, records: &[Outage]) -> Self {
        let recorded = periods(records);
        let is_inexact = |(from, until): (UnixMs, UnixMs)| {
            let mut records = records.iter();
            records.any(|one| !one.is_exact && one.from < until && from < one.until)
        };
        let (mut all, mut is_upper_bound) = (Vec::new(), false);
        for period in self.periods.iter() {
            if self.is_upper_bound && is_recorded(period, records) {
                all.extend(recorded.between(period.0, period.1).iter());
                is_upper_bound |= is_inexact(period);
            } else {
                all.push(period);
                is_upper_bound |= self.is_upper_bound;
            }
        }
        // The nodes poll, so their record is a little longer than the steps that it spans.
        let missing = recorded.within(&self.periods.gaps());
        for period in missing.iter().filter(|period| is_long(*period)) {
            all.push(period);
            is_upper_bound |= is_inexact(period);
        }
        Self {
            periods: all.into_iter().collect(),
            is_upper_bound,
        }
    }
}

/// Whether the period is long enough for the nodes to record it.
pub(crate) fn is_long((from, until): (UnixMs, UnixMs)) -> bool {
    until.since(from) >= OUTAGE_MS_MIN
}

/// Whether a record reaches the period's end. Records are written in order, so the earlier outages in
/// the period then have theirs too.
pub(crate) fn is_recorded((_, until): (UnixMs, UnixMs), records: &[Outage]) -> bool {
    let mut records = records.iter();
    records.any(|one| one.from < until && until <= one.until.plus(OUTAGE_MS_MIN))
}

pub(crate) fn periods(records: &[Outage]) -> Periods {
    records.iter().map(|one| (one.from, one.until)).collect()
}

/// Whether the outage counts for an event that moved the service between these times. A closed
/// service and missing callers have other causes.
pub(crate) fn is_part_of(outage: &Outage, start: UnixMs, end: UnixMs) -> bool {
    !outage.cause.concerns_callers()
        && outage.cause != OutageReason::Closed
        && outage.from <= end.plus(OUTAGE_MS_MIN)
        && start <= outage.until.plus(OUTAGE_MS_MIN)
}
