//! Computes the outage (RTO) and the data loss (RPO), and compares them with their targets.

use domain::UnixMs;
use domain::audit::{Kind, Row};
use printed_text::duration;
use serde::Serialize;

use super::claims::{Basis, Claim, LossList, found};
use super::extracts::AuditSummary;
use super::impact::Impact;
use crate::proof::Severity;
use crate::run::{Probe, ProbeWrite, Sample};

/// A recovery objective and its measurement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Objective {
    /// The measurement; absent if there is none.
    pub measured_ms: Option<u64>,
    /// The target; absent if none was set.
    pub target_ms: Option<u64>,
    /// The source of the measurement.
    pub basis: Basis,
    /// How it was measured, or why it was not.
    pub method: String,
    /// False if the measurement cannot show a missed target.
    #[serde(skip)]
    is_tested: bool,
    /// Whether the true figure may be lower than the measurement.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_upper_bound: bool,
    /// The total outage and its text, if the bundle has the facts for it.
    #[serde(skip)]
    total: Option<(u64, String)>,
}

impl Objective {
    pub(super) fn new(measured_ms: Option<u64>, basis: Basis, method: impl Into<String>) -> Self {
        Self {
            measured_ms,
            target_ms: None,
            basis,
            method: method.into(),
            is_tested: true,
            is_upper_bound: false,
            total: None,
        }
    }

    pub(super) fn not_tested(self) -> Self {
        Self {
            is_tested: false,
            ..self
        }
    }

    /// A drill's outage: the total for people, or the prober's longest wait if that is longer.
    pub(crate) fn drill_outage(
        samples: &[Sample],
        impact: Option<&Impact>,
        is_shadow: bool,
    ) -> Self {
        let probed = Self::probed_outage(samples);
        let Some(impact) = impact else {
            return probed;
        };
        let total = Self::total_outage(impact);
        match probed.measured_ms {
            Some(longest) if impact.is_over => {
                let method = format!(
                    "{}; the target also applies to {}",
                    total.method, probed.method
                );
                Self {
                    measured_ms: Some(longest.max(impact.outage_ms)),
                    is_upper_bound: total.is_upper_bound && longest < impact.outage_ms,
                    basis: Basis::Runner,
                    method,
                    ..total
                }
            }
            Some(_) => total,
            // The records show that the primary went on serving. Any other drill moves the service,
            // and only a client can show that it arrived.
            None if is_shadow && samples.is_empty() => total,
            None => Self {
                total: total.total,
                method: format!("by the audit trails only: {}", probed.method),
                ..probed
            },
        }
    }

    fn total_outage(impact: &Impact) -> Self {
        let (measured, method) = match impact.is_over {
            true => (
                Some(impact.outage_ms),
                "the total time in which a session was due but people with an app could not log in",
            ),
            false => (
                None,
                "a session was due and nobody served it when the bundle was signed",
            ),
        };
        Self {
            is_upper_bound: impact.is_upper_bound,
            total: Some((impact.outage_ms, impact.outage_text())),
            ..Self::new(measured, Basis::Recomputed, method)
        }
    }

    /// A drill's data loss.
    pub(crate) fn drill_loss(writes: &[ProbeWrite], is_shadow: bool) -> Self {
        if is_shadow && writes.is_empty() {
            let method = "a shadow drill moves no writes to another centre";
            return Self::new(None, Basis::Recomputed, method).not_tested();
        }
        Self::probed_loss(writes)
    }

    /// The longest time from a failed call to the next successful one of the same kind.
    pub(crate) fn probed_outage(samples: &[Sample]) -> Self {
        if samples.is_empty() {
            return Self::new(None, Basis::Runner, "no prober was running");
        }
        let mut longest = 0_u64;
        for probe in [Probe::Login, Probe::TokenCheck] {
            let mut failing_since = None;
            for sample in samples.iter().filter(|sample| sample.probe == probe) {
                let since = failing_since.unwrap_or(sample.at);
                // A slow call keeps its client waiting too.
                longest = longest.max(sample.at.plus(sample.latency_us / 1_000).since(since));
                failing_since = sample.error.is_some().then_some(since);
            }
            if probe == Probe::Login && failing_since.is_some() {
                return Self::new(
                    None,
                    Basis::Runner,
                    "logins still failed when the run ended",
                );
            }
        }
        let failed = samples.iter().filter(|sample| sample.error.is_some());
        let method = format!(
            "the prober's longest wait for a successful call; {} of {} calls failed",
            failed.count(),
            samples.len()
        );
        let gaps = crate::run::gaps(samples).into_iter();
        let method = match gaps.map(|(_, ms)| ms / 1_000).fold(0, u64::saturating_add) {
            0 => method,
            seconds => {
                format!("{method}; it did not run for {seconds} s, which may hide a longer wait")
            }
        };
        Self::new(Some(longest), Basis::Runner, method)
    }

    /// The time from the last surviving write to the last lost one.
    pub(crate) fn probed_loss(writes: &[ProbeWrite]) -> Self {
        if writes.is_empty() {
            return Self::new(None, Basis::Runner, "no prober was writing");
        }
        let mut writes = writes.to_vec();
        writes.sort_by_key(|write| write.at);
        let (mut kept, mut longest) = (None, 0_u64);
        for write in &writes {
            if write.survived {
                kept = Some(write.at);
            } else {
                longest = longest.max(span(*kept.get_or_insert(write.at), write.at));
            }
        }
        let lost = writes.iter().filter(|write| !write.survived).count();
        let method = format!(
            "the prober's acknowledged writes: {} checked, {lost} lost",
            writes.len()
        );
        Self::new(Some(longest), Basis::Runner, method)
    }

    /// The outage of a real role change, by the audit trail.
    pub(crate) fn recorded_outage(
        change: &Row,
        audit: &AuditSummary,
        impact: Option<&Impact>,
    ) -> Self {
        let mut starts = audit.on_main(Kind::SwitchStarted);
        let (from, method) = match change.kind == Kind::Promoted {
            true => (
                audit.fork.as_ref(),
                "from the old primary's last replicated record to the promotion, without any pause \
                 of codes after it",
            ),
            false => (
                starts.rfind(|start| start.sequence < change.sequence),
                "the pause from the start of the switchover to its completion",
            ),
        };
        let (from, method) = match crate::detail::served_until(change) {
            Some(until) => (
                Some(until),
                "from the last sign of service to the promotion",
            ),
            None => (from.map(|row| row.at), method),
        };
        let took = from.map(|from| change.at.since(from));
        let is_upper_bound =
            change.kind == Kind::Promoted && crate::detail::served_until(change).is_none();
        match impact {
            None => Self {
                is_upper_bound,
                ..Self::new(took, Basis::Recomputed, method)
            },
            Some(impact) if impact.was_due => Self::total_outage(impact),
            Some(impact) => {
                let took = took.map_or_else(|| "unknown".to_owned(), duration);
                let why = if impact.was_closed {
                    "an operator had closed the service"
                } else {
                    "no session was due"
                };
                let method = format!("{why}; {method}: {took}");
                Self {
                    measured_ms: Some(impact.outage_ms),
                    method,
                    ..Self::total_outage(impact).not_tested()
                }
            }
        }
    }

    /// The loss of a real role change. `list` is absent for a switchover.
    pub(crate) fn recorded_loss(list: Option<LossList>, audit: &AuditSummary) -> Self {
        match list {
            None => {
                Self::new(Some(0), Basis::Nodes, "a switchover keeps the same log").not_tested()
            }
            Some(LossList::NothingLost) => {
                Self::new(Some(0), Basis::Nodes, "no acknowledged write was lost")
            }
            Some(LossList::NotListed | LossList::Provisional) => {
                Self::new(None, Basis::Nodes, "the list of lost changes is not final")
            }
            Some(LossList::Final) => {
                let ends = audit.fork.as_ref().zip(audit.lost.last());
                let measured = ends.map_or(0, |(kept, lost)| span(kept.at, lost.at));
                let method = "from the last replicated record to the last lost change";
                Self::new(Some(measured), Basis::Recomputed, method)
            }
        }
    }

    pub(crate) fn against(self, target_ms: Option<u64>) -> Self {
        Self { target_ms, ..self }
    }

    /// Leaves the target untested if an outage in the unmeasured time could have exceeded it.
    pub(crate) fn allowing_for(self, unmeasured_ms: u64) -> Self {
        let known = self.measured_ms.zip(self.target_ms);
        let room = known.and_then(|(measured, target)| target.checked_sub(measured));
        match room.is_some_and(|room| room < unmeasured_ms) {
            true => self.not_tested(),
            false => self,
        }
    }

    /// Whether the target was met; absent without one, or if it could not have been missed. An
    /// unmeasured target is not met.
    pub(crate) fn is_met(&self) -> Option<bool> {
        let target = self.target_ms.filter(|_| self.is_tested)?;
        Some(self.measured_ms.is_some_and(|measured| measured <= target))
    }

    /// The measurement, for people.
    #[must_use]
    pub fn measured_text(&self) -> String {
        match (self.measured_ms, &self.total) {
            // A slow call is no outage, although the target applies to it too.
            (Some(wait), Some((ms, total))) if wait > *ms => {
                format!("{total} (a test client waited up to {})", duration(wait))
            }
            (Some(_), Some((_, total))) => total.clone(),
            (Some(ms), None) if self.is_upper_bound => at_most(ms),
            (Some(ms), None) => duration(ms),
            (None, Some((_, total))) => format!("{total}, unconfirmed"),
            (None, None) => "not measured".to_owned(),
        }
    }

    /// The target, for people.
    #[must_use]
    pub fn target_text(&self) -> String {
        self.target_ms
            .map_or_else(|| "not set".to_owned(), duration)
    }

    pub(crate) fn claim(&self, id: &str, what: &str) -> Option<Claim> {
        let detail = format!("{}; target {}", self.measured_text(), self.target_text());
        let found = found(self.is_met() != Some(false), detail);
        let claim = Claim::new(id, what, self.basis, found).tested_if(self.is_tested);
        self.target_ms.map(|_| claim.with_severity(Severity::Loss))
    }
}

/// At least a millisecond, so that any loss misses a target of zero.
fn span(kept: UnixMs, lost: UnixMs) -> u64 {
    lost.since(kept).max(1)
}

/// Formats an upper bound. It is rounded up to a second, as in `history`.
pub(crate) fn at_most(ms: u64) -> String {
    let unit_ms = if ms < 7_200_000 { 1_000 } else { 60_000 };
    let rounded = ms.div_ceil(unit_ms).saturating_mul(unit_ms);
    format!("at most {}", duration(rounded))
}
