//! The results of the scheduled downloads of revocation lists, for metrics and `doctor`.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use domain::UnixMs;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use proto::operator::v1::RevocationFetchFailure;

use crate::convert;

type UrlLabel = [(&'static str, String); 1];

/// The results of this node's downloads, by URL.
#[derive(Debug, Default)]
pub(crate) struct RevocationFetches {
    failures: Family<UrlLabel, Counter>,
    failing: Family<UrlLabel, Gauge>,
    /// For each failing URL, when the failures began, and the latest cause.
    causes: Mutex<BTreeMap<String, (UnixMs, String)>>,
}

impl RevocationFetches {
    /// Records the result of one download attempt. Creates the URL's metrics on first use.
    pub(crate) fn record(&self, url: &str, error: Option<String>, now: UnixMs) {
        let failed = error.is_some();
        let mut causes = self.causes.lock().unwrap_or_else(PoisonError::into_inner);
        let since = causes.remove(url).map_or(now, |(since, _)| since);
        if let Some(error) = error {
            causes.insert(url.to_owned(), (since, error));
        }
        let label = [("url", url.to_owned())];
        self.failures.get_or_create(&label).inc_by(failed.into());
        self.failing.get_or_create(&label).set(failed.into());
    }

    /// Returns the URLs whose last download failed.
    pub(crate) fn failing(&self) -> Vec<RevocationFetchFailure> {
        let causes = self.causes.lock().unwrap_or_else(PoisonError::into_inner);
        let failing = causes
            .iter()
            .map(|(url, (since, cause))| RevocationFetchFailure {
                url: url.clone(),
                since_time: Some(convert::time(*since)),
                cause: cause.clone(),
            });
        failing.collect()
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
