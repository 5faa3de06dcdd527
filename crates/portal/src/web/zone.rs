//! The cluster's time zone, for the page that is being rendered.

use jiff::tz::TimeZone;

/// The zone of nodes that report none, as in release 0.1.0.
pub(crate) const DEFAULT: &str = "Asia/Hong_Kong";

tokio::task_local! {
    static ZONE: TimeZone;
}

/// The IANA name of the zone that a node reported.
pub(crate) fn name(reported: &str) -> &str {
    if reported.is_empty() {
        DEFAULT
    } else {
        reported
    }
}

fn find(reported: &str) -> TimeZone {
    TimeZone::get(name(reported)).unwrap_or(TimeZone::UTC)
}

/// Runs a handler that shows times in this zone.
pub(crate) fn scope<F: Future>(
    reported: &str,
    handler: F,
) -> impl Future<Output = F::Output> + use<F> {
    ZONE.scope(find(reported), handler)
}

/// Like [`scope`], for code that does not wait.
pub(crate) fn sync_scope<T>(reported: &str, render: impl FnOnce() -> T) -> T {
    ZONE.sync_scope(find(reported), render)
}

/// The zone of the enclosing scope.
pub(crate) fn current() -> TimeZone {
    ZONE.try_with(Clone::clone).unwrap_or_else(|_| find(""))
}
