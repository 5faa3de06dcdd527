//! Formats node lists, counts, durations and progress for the cluster and session commands.

use std::fmt::Display;

pub(crate) use evidence::counted;
use jiff::{Span, SpanRound, Unit};
use proto::operator::v1::{ProtectionMode, ProtectionStatus};

pub(crate) use crate::exit::ESCALATE;
pub(crate) use crate::render::wire::log_position;

/// `1, 2, 3`.
pub(crate) fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(", ")
}

/// `640ms`, `2h 30m`, `3d`. From ten seconds up, milliseconds are dropped.
pub(crate) fn duration(ms: u64) -> String {
    let ms = if ms < 10_000 { ms } else { ms - ms % 1_000 };
    let balanced = SpanRound::new().largest(Unit::Day).days_are_24_hours();
    let span = Span::new().try_milliseconds(i64::try_from(ms).unwrap_or(i64::MAX));
    span.and_then(|span| span.round(balanced))
        .map_or_else(|_| format!("{ms}ms"), |span| format!("{span:#}"))
}

/// A duration of the API in milliseconds.
pub(super) fn millis(duration: Option<prost_types::Duration>) -> i64 {
    let duration = duration.unwrap_or_default();
    duration.seconds.saturating_mul(1_000) + i64::from(duration.nanos) / 1_000_000
}

/// The replication mode, as the policy file spells it.
pub(super) fn mode(protection: &ProtectionStatus) -> &'static str {
    match protection.mode() {
        ProtectionMode::Async => "async",
        ProtectionMode::Sync => "sync",
        ProtectionMode::Strict => "strict",
        ProtectionMode::Unspecified => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_the_units_that_fit() {
        assert_eq!(duration(640), "640ms");
        assert_eq!(duration(119_900), "1m 59s");
        assert_eq!(duration(150 * 60_000), "2h 30m");
        assert_eq!(duration(3 * 86_400_000), "3d");
        assert_eq!(duration(u64::MAX), "18446744073709551000ms");
    }
}
