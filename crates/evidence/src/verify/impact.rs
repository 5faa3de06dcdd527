//! Computes the effect of a drill or a role change on people: outage, refusals and logouts.
//!
//! The outage is the time in which a session was due, and either no line served, codes were paused,
//! or the prober could not log in.

use domain::UnixMs;
use domain::audit::outage::{OUTAGE_MS_MIN, OutageReason};
use domain::audit::{Disruption, Kind, Row};
use domain::schedule::session::{Phase, Plan};
use printed_text::duration;
use serde::Serialize;

use super::contents::LocalTime;
use super::extracts::AuditSummary;
use super::recovery::at_most;
use super::unserved::{self, Unserved};
use crate::bundle::{BundleSubject, ClusterFacts, Extract, ServiceFacts};
use crate::detail::{is_step_of, served_until};
use crate::periods::Periods;
use crate::run::{PAUSE_MS_MAX, Probe, Sample};

/// The most periods of an outage that a report's text names. `report.json` has all of them.
const SHOWN_MAX: usize = 10;

/// One period of an outage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// When it began, local.
    pub at: String,
    /// How long it lasted.
    pub ms: u64,
}

/// A scheduled drill that never ran.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MissedDrill {
    /// Its session.
    pub session: String,
    /// When it should have opened, local.
    pub opens: String,
}

/// The effect of an event on people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Impact {
    /// The total time in which a session was due but people with an app could not log in.
    pub outage_ms: u64,
    /// Whether people may have been served in a part of that time.
    pub is_upper_bound: bool,
    /// The part of the total that the cluster's own records show. Only the prober saw the rest.
    pub recorded_ms: u64,
    /// The periods that make up the total.
    pub outages: Vec<Outage>,
    /// The further time in which a session was due, and the prober was interrupted. A fault in that
    /// time may have left no record.
    pub unmeasured_ms: u64,
    /// False if the outage had not ended when the bundle was signed.
    pub is_over: bool,
    /// The people's tokens that were ended; absent if the records do not have the number.
    pub tokens_ended: Option<u64>,
    /// The logins that a line's audit trail records as refused during the outage.
    pub refused_logins_at_least: u64,
    /// The calls of front ends that the signing node refused while no session was open.
    pub refused_calls_at_least: u64,
    /// The changes that the rollover discarded; absent without a branch's records.
    pub discarded_changes: Option<usize>,
    /// The scheduled drills that never ran.
    pub missed_drills: Vec<MissedDrill>,
    /// The limits of these figures.
    pub limits: Vec<&'static str>,
    /// Whether a session was due at any time during the event.
    #[serde(skip)]
    pub(crate) was_due: bool,
    /// Whether an operator had closed the service. That time is not the event's outage.
    #[serde(skip)]
    pub(crate) was_closed: bool,
    /// Whether the records would show a pause of codes.
    #[serde(skip)]
    has_code_pauses: bool,
}

impl Impact {
    /// Returns `None` for a bundle without service facts.
    pub(crate) fn new(
        facts: &ClusterFacts,
        audit: &AuditSummary,
        samples: &[Sample],
        time: &LocalTime,
    ) -> Option<Self> {
        let event = Event::new(facts, facts.service.as_ref()?, audit);
        let service = event.service;
        // A session that opens after the event does not wait for it.
        let due = service.due.iter().filter(|(from, _)| *from <= event.end);
        let (due, gaps) = (due.collect::<Periods>(), event.gaps(samples));
        let unserved = gaps.within(&due).between(service.since, service.until);
        let resumed = unserved.iter().map(|(_, until)| until).max();
        let closed = event.closed_by_operator();
        let was_closed = unserved.within(&closed).total_ms() > 0;
        let unserved = unserved.within(&closed.gaps());
        let disruptions = event.disruptions(resumed.unwrap_or_default().max(event.end));
        let pauses = disruptions.iter();
        let pauses = pauses.filter_map(|one| Some((one.since, one.codes_paused_until?)));
        let recorded = Unserved {
            periods: unserved.iter().chain(pauses).collect(),
            is_upper_bound: event.lacks_end_of_service(),
        };
        let recorded = recorded.with_records(&event.recorded_outages());
        let all = recorded.periods.iter().chain(failed_logins(samples));
        let outage = all.collect::<Periods>().within(&service.due);
        let unprobed = crate::run::gaps(samples).into_iter();
        let unprobed: Periods = unprobed.map(|(from, ms)| (from, from.plus(ms))).collect();
        let unmeasured = unprobed.within(&service.due).within(&outage.gaps());

        let refusals = audit.refusals.iter();
        let refusals = refusals.filter(|at| outage.around(**at).is_some());
        let tokens = disruptions.iter().map(|one| one.tokens_ended);
        let outages = outage.iter().map(|(from, until)| Outage {
            at: time.full(from),
            ms: until.since(from),
        });
        let missed = service.missed_drills.iter().map(|(id, opens)| MissedDrill {
            session: id.to_string(),
            opens: time.full(*opens),
        });
        let after = gaps.within(&due).between(service.until, UnixMs::NEVER);
        let is_due = |(_, until): (UnixMs, UnixMs)| event.start <= until;
        Some(Self {
            outage_ms: outage.total_ms(),
            is_upper_bound: recorded.is_upper_bound && outage.total_ms() > 0,
            recorded_ms: recorded.periods.within(&service.due).total_ms(),
            outages: outages.collect(),
            unmeasured_ms: unmeasured.total_ms(),
            is_over: after.total_ms() == 0,
            tokens_ended: event
                .has_facts()
                .then(|| tokens.fold(0, u64::saturating_add))
                .filter(|count| *count > 0 || !event.ends_unknown_tokens()),
            refused_logins_at_least: refusals.count() as u64,
            refused_calls_at_least: service.refused_calls,
            discarded_changes: (audit.branch.count > 0).then_some(audit.discarded.len()),
            missed_drills: missed.collect(),
            limits: event.limits(),
            was_closed,
            has_code_pauses: event.has_facts(),
            was_due: outage.total_ms() > 0 || (!was_closed && due.iter().any(is_due)),
        })
    }

    /// The total outage, with the words that say how exact it is. Every part of a report uses this
    /// text, so that no two can differ.
    pub(crate) fn outage_text(&self) -> String {
        let is_complete = self.is_over && self.has_code_pauses && self.unmeasured_ms == 0;
        match (self.is_upper_bound, is_complete) {
            (false, true) => duration(self.outage_ms),
            (true, true) => at_most(self.outage_ms),
            (false, false) => format!("at least {}", duration(self.outage_ms)),
            (true, false) => format!("an estimated {}", duration(self.outage_ms)),
        }
    }

    /// The figures as labelled values for people.
    #[must_use]
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let mut outage = self.outage_text();
        if !self.is_over {
            outage.push_str(", and not over");
        }
        for one in self.outages.iter().take(SHOWN_MAX) {
            let length = if self.is_upper_bound {
                at_most(one.ms)
            } else {
                duration(one.ms)
            };
            outage.push_str(&format!("; {length} from {}", one.at));
        }
        if self.unmeasured_ms > 0 {
            outage.push_str(&format!("; {} not measured", duration(self.unmeasured_ms)));
        }
        let refused = match (self.refused_logins_at_least, self.refused_calls_at_least) {
            (0, 0) => "none recorded".to_owned(),
            (logins, 0) => format!("{logins} recorded"),
            (logins, calls) => format!(
                "{} recorded, of which {calls} may have been other requests",
                logins.saturating_add(calls)
            ),
        };
        let refused = match self.outage_ms {
            0 => refused,
            _ => format!("{refused}; during an outage, not every attempt leaves a record"),
        };
        let tokens = self.tokens_ended.map(|count| count.to_string());
        let missed = self.missed_drills.iter();
        let missed: Vec<String> = missed
            .map(|one| format!("{} ({})", one.session, one.opens))
            .collect();
        let mut lines = vec![
            ("Total outage", outage),
            ("Logins refused by the outage", refused),
            (
                "Active logins ended",
                tokens.unwrap_or_else(|| "unknown".to_owned()),
            ),
        ];
        let discarded = self.discarded_changes.iter();
        lines.extend(discarded.map(|count| ("Discarded changes", count.to_string())));
        lines.push(match missed.is_empty() {
            true => ("Drills that never ran", "none".to_owned()),
            false => ("Drills that never ran", missed.join(", ")),
        });
        lines.extend(self.limits.iter().map(|text| ("Note", (*text).to_owned())));
        lines
    }
}

/// The event that a bundle documents, and its records.
struct Event<'a> {
    service: &'a ServiceFacts,
    audit: &'a AuditSummary,
    plan: Option<&'a Plan>,
    promotion: Option<&'a Row>,
    start: UnixMs,
    end: UnixMs,
}

impl<'a> Event<'a> {
    fn new(facts: &'a ClusterFacts, service: &'a ServiceFacts, audit: &'a AuditSummary) -> Self {
        let mut promotion = None;
        let (start, end) = match &facts.subject {
            BundleSubject::Session(plan) => {
                (None, plan.final_record.as_ref().map(|record| record.at))
            }
            BundleSubject::RestoreDrill => (None, None),
            BundleSubject::Period => {
                let first = audit.on_main(Kind::SwitchStarted).next();
                (first.map(|row| row.at), None)
            }
            BundleSubject::RoleChange { .. } => {
                let change = audit.after_fork.as_ref();
                promotion = change.filter(|row| row.kind == Kind::Promoted);
                (change.map(|row| row.at), change.map(|row| row.at))
            }
        };
        Self {
            service,
            audit,
            plan: facts.plan(),
            promotion,
            start: start.unwrap_or(service.since),
            end: end.unwrap_or(service.until),
        }
    }

    fn is_shadow(&self) -> bool {
        self.plan.is_some_and(|plan| plan.shadow.is_some())
    }

    fn is_primary_off(&self) -> bool {
        self.plan.is_some_and(|plan| plan.unplanned.is_some())
    }

    /// The plan, if it opened a branch in place of the main line.
    fn pausing_plan(&self) -> Option<&Plan> {
        self.plan
            .filter(|plan| plan.boundary.is_some() && plan.shadow.is_none())
    }

    /// The last sign of a primary that then failed or was switched off.
    fn last_contact(&self) -> Option<&Row> {
        let is_lost = self.promotion.is_some() || self.is_primary_off();
        self.audit.fork.as_ref().filter(|_| is_lost)
    }

    /// Whether a line was lost without a record of when it stopped serving.
    fn lacks_end_of_service(&self) -> bool {
        (self.last_contact().is_some() && self.served_until().is_none())
            || (self.pausing_plan()).is_some_and(|plan| plan.phase != Phase::RolledOver)
    }

    /// The outages that the nodes recorded during the event. A shadow drill causes none.
    fn recorded_outages(&self) -> Vec<domain::audit::outage::Outage> {
        let all = self.audit.outages.iter().filter(|_| !self.is_shadow());
        all.filter(|outage| unserved::is_part_of(outage, self.start, self.end))
            .cloned()
            .collect()
    }

    /// The time around a promotion in which an operator had closed the service. The history lists it
    /// as an outage of its own. The nodes poll, so their record can be a little short at either end.
    fn closed_by_operator(&self) -> Periods {
        let all = self
            .audit
            .outages
            .iter()
            .filter(|_| self.promotion.is_some());
        all.filter(|outage| outage.cause == OutageReason::Closed)
            .map(|outage| {
                (
                    outage.from.minus(OUTAGE_MS_MIN),
                    outage.until.plus(OUTAGE_MS_MIN),
                )
            })
            .collect()
    }

    /// Whether a promotion lacked history, and so ended tokens that it could not count.
    fn ends_unknown_tokens(&self) -> bool {
        self.promotion.is_some_and(|row| row.disruption().is_some())
    }

    fn served_until(&self) -> Option<UnixMs> {
        served_until(self.promotion?)
    }

    /// Whether the records were written under rules that record disruptions.
    fn has_facts(&self) -> bool {
        match self.promotion {
            Some(row) => row.facts.is_some(),
            None => self.pausing_plan().is_none() || !self.audit.disruptions.is_empty(),
        }
    }

    /// The times in which no line served, as far as they touch the event.
    fn gaps(&self, samples: &[Sample]) -> Periods {
        if self.is_shadow() {
            return Periods::default();
        }
        let rows = |wanted: Extract| {
            let all = self.audit.milestones.iter();
            all.filter(move |(extract, _)| *extract == wanted)
                .map(|(_, row)| row)
        };
        let at_first = self.audit.served_at_first.then_some(UnixMs(0));
        let open = service_periods(rows(Extract::Main), at_first, self.last_contact());
        let unpaused = Periods::from_iter(self.service.paused.iter().copied()).gaps();
        let mut served = Vec::from_iter(Periods::from_iter(open).within(&unpaused).iter());
        match self.plan {
            Some(plan) if plan.phase == Phase::RolledOver => {
                served.extend(service_periods(rows(Extract::Branch), None, None));
            }
            // The records of an abandoned branch do not show when people lost access to it.
            Some(plan) => served.extend(probed_service(samples, plan.session.centre.as_str())),
            None => served.extend(self.served_until().map(|until| (UnixMs(0), until))),
        }
        let gaps = Periods::from_iter(served).gaps();
        gaps.iter()
            .filter(|(from, until)| *from <= self.end && self.start <= *until)
            .collect()
    }

    /// The disruptions that the event caused, up to the time when the service resumed.
    fn disruptions(&self, resumed: UnixMs) -> Vec<Disruption> {
        let is_caused = |extract: Extract, row: &Row| match self.plan {
            Some(plan) if self.is_shadow() => is_step_of(row, &plan.session.id),
            // The branch's first record has counted the tokens that the returning primary ends.
            Some(_) if extract == Extract::Main && row.kind == Kind::SessionClosed => self
                .last_contact()
                .is_none_or(|last| row.sequence <= last.sequence),
            Some(_) => true,
            None => row.kind != Kind::SessionClosed,
        };
        let rows = self.audit.disruptions.iter().filter(|(extract, row)| {
            (self.start..=resumed).contains(&row.at) && is_caused(*extract, row)
        });
        let found = rows.filter_map(|(_, row)| row.disruption());
        found
            .filter(|one| one.since >= self.service.since)
            .collect()
    }

    fn limits(&self) -> Vec<&'static str> {
        let plan = self.pausing_plan();
        let all = [
            (
                self.served_until().is_some(),
                "The outage is counted from the primary's last heartbeat, or from the end of a drill's \
                 branch. A primary whose disk hangs sends heartbeats for five more seconds.",
            ),
            (
                self.last_contact().is_some() && self.served_until().is_none(),
                "The outage is counted from the primary's last replicated record, or from the last \
                 service that the nodes saw. The primary may have served for longer.",
            ),
            (
                self.ends_unknown_tokens(),
                "Tokens from a branch or from lost writes ended too, and are not counted.",
            ),
            (
                self.promotion.is_some(),
                "The time that clients took to reach the new primary is not counted.",
            ),
            (
                plan.is_some_and(|plan| plan.phase != Phase::RolledOver),
                "The branch was not rolled over, so its time counts as outage unless the prober \
                 or the nodes saw it serve. Its tokens and refusals may be missing from the counts.",
            ),
            (
                !self.has_facts(),
                "These records do not show pauses of codes, so the outage may have been longer.",
            ),
        ];
        all.into_iter()
            .filter_map(|(applies, text)| applies.then_some(text))
            .collect()
    }
}

/// The periods in which one line served, by its milestones. `since` is set if it served earlier.
fn service_periods<'r>(
    milestones: impl Iterator<Item = &'r Row>,
    mut since: Option<UnixMs>,
    mut last_contact: Option<&Row>,
) -> Vec<(UnixMs, UnixMs)> {
    const STARTS: [Kind; 4] = [
        Kind::SessionStarted,
        Kind::SwitchDone,
        Kind::SwitchGivenUp,
        Kind::Promoted,
    ];
    let mut periods = Vec::new();
    for row in milestones {
        if let Some(last) = last_contact.take_if(|last| last.sequence < row.sequence) {
            periods.extend(since.take().map(|from| (from, last.at)));
        }
        if row.session.is_none() || row.kind == Kind::SwitchStarted {
            let until = row.disruption().map_or(row.at, |one| one.since);
            periods.extend(since.take().map(|from| (from, until)));
        } else if STARTS.contains(&row.kind) {
            since.get_or_insert(row.at);
        }
    }
    let until = last_contact.map_or(UnixMs::NEVER, |last| last.at);
    periods.extend(since.map(|from| (from, until)));
    periods
}

/// The periods between consecutive calls of the prober that `centre` served.
fn probed_service(samples: &[Sample], centre: &str) -> Vec<(UnixMs, UnixMs)> {
    let is_served = |sample: &Sample| sample.error.is_none() && sample.centre == centre;
    let pairs = samples.iter().zip(samples.iter().skip(1));
    let served = pairs.filter(|(one, next)| is_served(one) && is_served(next));
    let periods = served.map(|(one, next)| (one.at, next.at));
    let probed = |(from, until): &(UnixMs, UnixMs)| until.since(*from) <= PAUSE_MS_MAX;
    periods.filter(probed).collect()
}

/// The periods from each failed login of the prober to the end of its next login.
fn failed_logins(samples: &[Sample]) -> Vec<(UnixMs, UnixMs)> {
    let (mut periods, mut failed_at) = (Vec::new(), None);
    for sample in samples.iter().filter(|sample| sample.probe == Probe::Login) {
        let failed = sample.error.is_some().then_some(sample.at);
        let ended = sample.at.plus(sample.latency_us / 1_000);
        periods.extend(failed_at.or(failed).map(|from| (from, ended)));
        failed_at = failed;
    }
    periods
}
