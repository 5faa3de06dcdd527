//! Health thresholds, shared by the findings, `tidemark doctor`, the probes, the metrics and the
//! checks before a switchover.

use consensus::cluster::session::reconcile::rollover_due;
use consensus::runtime::clock::AHEAD_MS_MAX;
use domain::schedule::session::{Phase, Plan};
use domain::{State, UnixMs};
use proto::operator::v1::Verdict;

use crate::config::certificates::CERTIFICATE_SOON_MS;

const CERTIFICATE_URGENT_MS: u64 = 2 * 86_400_000;

fn grade(is_error: bool, is_warning: bool) -> Verdict {
    match (is_error, is_warning) {
        (true, _) => Verdict::Error,
        (false, true) => Verdict::Warning,
        (false, false) => Verdict::Ok,
    }
}

/// The times from which a certificate needs attention.
#[derive(Debug, Clone, Copy)]
pub struct CertificateDeadlines {
    /// From this time, it is a warning.
    pub warning: UnixMs,
    /// From this time, it is an error.
    pub error: UnixMs,
    /// The end of its validity.
    pub expiry: UnixMs,
}

impl CertificateDeadlines {
    /// Automatic renewal starts in the last third of a lifetime, so both deadlines come after that.
    /// `not_before` is 0 if it is unknown.
    #[must_use]
    pub fn new(not_before: UnixMs, not_after: UnixMs) -> Self {
        let lifetime_ms = match not_before {
            UnixMs(0) => u64::MAX,
            start => not_after.since(start),
        };
        Self {
            warning: not_after.minus(CERTIFICATE_SOON_MS.min(lifetime_ms / 4)),
            error: not_after.minus(CERTIFICATE_URGENT_MS.min(lifetime_ms / 10)),
            expiry: not_after,
        }
    }

    /// Rates the certificate as OK, a warning or an error.
    #[must_use]
    pub fn verdict(self, now: UnixMs) -> Verdict {
        grade(self.error <= now, self.warning <= now)
    }

    /// States when the certificate expires, or expired.
    #[must_use]
    pub fn describe(self, now: UnixMs) -> String {
        const DAY_MS: u64 = 86_400_000;
        let date = utc(self.expiry);
        match self.expiry.since(now) {
            0 => format!("expired at {date}"),
            1..DAY_MS => format!("expires at {date}, within a day"),
            left => format!("expires at {date}, in {} days", left / DAY_MS),
        }
    }
}

/// Formats a certificate's date in UTC, as the tools that issue certificates do.
#[must_use]
pub fn utc(at: UnixMs) -> String {
    let seconds = i64::try_from(at.0 / 1_000).unwrap_or(i64::MAX);
    let time = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    time.to_string()
}

/// Rates the offset between two machines' clocks as OK, a warning or an error.
pub fn clock_offset(ms: u64) -> Verdict {
    grade(ms > AHEAD_MS_MAX, ms > 500)
}

/// Rates a disk's free space as OK, a warning or an error. Both the free bytes and the free
/// percentage count.
pub fn disk(free: u64, total: u64) -> Verdict {
    let share = disk_share(free.saturating_mul(100) / total.max(1));
    share.max(grade(free < 512 << 20, free < 2 << 30))
}

/// Rates the number of days until a disk is full at its present growth.
pub fn disk_days_left(days: u64) -> Verdict {
    grade(false, days < 30)
}

pub(crate) fn disk_share(percent: u64) -> Verdict {
    grade(percent < 2, percent < 10)
}

/// Rates how long a client's oldest back-channel logout has waited.
pub(crate) fn logout_wait(wait_ms: u64) -> Verdict {
    grade(false, wait_ms > 60_000)
}

/// Whether a closed branch is past the time of its automatic rollover.
pub(crate) fn is_rollover_overdue(plan: &Plan, state: &State, now: UnixMs) -> bool {
    plan.phase == Phase::Closed && rollover_due(plan, state).is_some_and(|due| due <= now)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::{Digest, LineId, SessionId};
    use proto::health::line_name;
    use proto::line::v1::LineReference;

    use super::*;

    #[test]
    fn prometheus_alert_thresholds_match_the_thresholds_of_the_health_checks() {
        const DAY_MS: u64 = 86_400_000;
        let alerts = include_str!("../../../../deploy/monitoring/alerts.yml");
        let end = UnixMs(1_000 * DAY_MS);
        let certificate = |left| CertificateDeadlines::new(UnixMs(0), end).verdict(end.minus(left));
        let expiry = |days| [days * DAY_MS + 1, days * DAY_MS].map(certificate);
        let share = |percent| [percent, percent - 1].map(disk_share);
        let bytes = |free| [free, free - 1].map(|free| disk(free, free));
        let warning = [Verdict::Ok, Verdict::Warning];
        let error = [Verdict::Warning, Verdict::Error];
        for (condition, found, expected) in [
            ("milliseconds) > 500", [500, 501].map(clock_offset), warning),
            (
                "wait_seconds and on (job, instance) tidemark:current) > 60",
                [60_000, 60_001].map(logout_wait),
                warning,
            ),
            ("certificate_warning_seconds < time()", expiry(30), warning),
            ("certificate_error_seconds < time()", expiry(2), error),
            ("bytes_per_day < 30", [30, 29].map(disk_days_left), warning),
            ("free_bytes < 0.1 * ", share(10), warning),
            ("free_bytes < 0.02 * ", share(2), error),
            ("free_bytes < 2 * 2^30", bytes(2 << 30), warning),
            ("free_bytes < 512 * 2^20", bytes(512 << 20), error),
        ] {
            assert!(alerts.contains(condition), "{condition}");
            assert_eq!(found, expected, "{condition}");
        }
    }

    #[test]
    fn health_checks_format_a_line_name_the_same_way_as_other_status_messages() {
        let branch = LineId::Branch {
            session: SessionId::parse("S2").unwrap(),
            genesis: Digest([7; 32]),
        };
        for line in [LineId::Main, branch] {
            let reference = LineReference {
                line: crate::convert::line_name(&line),
                ..LineReference::default()
            };
            assert_eq!(line_name(Some(&reference)), line.to_string());
        }
    }
}
