//! Metrics of the scheduled downloads of revocation lists.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type UrlLabel = [(&'static str, String); 1];

/// The results of this node's downloads, by URL.
#[derive(Debug, Default)]
pub(crate) struct RevocationFetches {
    failures: Family<UrlLabel, Counter>,
    failing: Family<UrlLabel, Gauge>,
}

impl RevocationFetches {
    /// Records the result of one download attempt. Creates the URL's metrics on first use.
    pub(crate) fn record(&self, url: &str, failed: bool) {
        let label = [("url", url.to_owned())];
        self.failures.get_or_create(&label).inc_by(failed.into());
        self.failing.get_or_create(&label).set(failed.into());
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "revocation_fetch_failures",
            "Attempts to download and store a revocation list that failed",
            self.failures.clone(),
        );
        registry.register(
            "revocation_fetch_failing",
            "1 if the last attempt to download and store this revocation list failed",
            self.failing.clone(),
        );
    }
}
