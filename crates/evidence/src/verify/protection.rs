//! Finds the end of a promotion's incident: the record that the secondary has caught up again.

use domain::audit::Kind;
use printed_text::duration;
use serde::Serialize;

use super::contents::LocalTime;
use super::extracts::AuditSummary;
use crate::detail::degraded_seconds;

/// The return of the second centre after a promotion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoredProtection {
    /// When the secondary had caught up, local.
    pub restored_at: String,
    /// The time from the promotion until then. Unknown if the line's clock was set back in between.
    pub unprotected_ms: Option<u64>,
    /// False if that time is only an upper bound.
    pub is_exact: bool,
}

impl RestoredProtection {
    /// Returns `None` if the bundle has no such record after its promotion. That does not show a
    /// lack of protection: nodes up to release 0.4.0 leave later records of this kind out.
    pub(crate) fn find(audit: &AuditSummary, time: &LocalTime) -> Option<Self> {
        let promoted = audit.after_fork.as_ref()?;
        let mut recoveries = audit.on_main(Kind::ProtectionRecovered);
        let recovered = recoveries.find(|row| row.sequence > promoted.sequence)?;
        let unprotected_ms = recovered.at.since(promoted.at);
        let between = promoted.sequence..recovered.sequence;
        let is_comparable = !audit.clock_repairs.iter().any(|at| between.contains(at));
        Some(Self {
            restored_at: time.full(recovered.at),
            unprotected_ms: is_comparable.then_some(unprotected_ms),
            // A change to `strict` mode ends a degraded period without a record of this kind, so
            // the first such record may end a later period.
            is_exact: is_comparable && degraded_seconds(recovered) == Some(unprotected_ms / 1_000),
        })
    }

    /// The time without protection, for people.
    pub(crate) fn duration_text(&self) -> String {
        let bound = if self.is_exact { "" } else { "at most " };
        let known = self
            .unprotected_ms
            .map(|ms| format!("{bound}{}", duration(ms)));
        known.unwrap_or_else(|| "an unknown time".to_owned())
    }
}
