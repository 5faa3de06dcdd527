//! The queues and the results of back-channel logouts, for metrics and `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use domain::ApplicationId;
use domain::sso::logout;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::edge::Edge;

/// The results of this node's deliveries, by client.
#[derive(Debug, Default)]
pub(crate) struct LogoutStats {
    delivered: Family<[(&'static str, String); 1], Counter>,
    failed: Family<[(&'static str, String); 1], Counter>,
    failing: Mutex<BTreeSet<ApplicationId>>,
}

impl LogoutStats {
    pub(crate) fn count(&self, client: &ApplicationId, delivered: u64, failed: u64) {
        let label = [("client", client.to_string())];
        self.delivered.get_or_create(&label).inc_by(delivered);
        self.failed.get_or_create(&label).inc_by(failed);
    }

    /// Returns true for the first failure since the client last worked.
    pub(crate) fn begin_failing(&self, client: &ApplicationId) -> bool {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        failing.insert(client.clone())
    }

    pub(crate) fn end_failing(&self, client: &ApplicationId) {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        if failing.remove(client) {
            tracing::info!(%client, "the client confirms back-channel logouts again");
        }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register(
            "backchannel_logouts_delivered",
            "Back-channel logouts from this node that a client confirmed",
            self.delivered.clone(),
        );
        registry.register(
            "backchannel_logouts_failed",
            "Back-channel logouts that this node gave up",
            self.failed.clone(),
        );
    }
}

/// One client's undelivered logouts.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) count: u64,
    /// How long the oldest has waited.
    pub(crate) wait_ms: u64,
}

/// Returns each client's backlog on the main line and the open branch. A line without a leader is
/// left out: this node's copy may be stale, and it has an alert of its own.
pub(crate) fn backlogs(edge: &Edge) -> BTreeMap<ApplicationId, Backlog> {
    let mut backlogs: BTreeMap<ApplicationId, Backlog> = BTreeMap::new();
    for line in std::iter::once(edge.node().main()).chain(edge.router().pausing_branch()) {
        let state = line.state();
        // A closed branch's queue never shrinks.
        let is_live = state.header().line == line.reference().line && !state.header().ended;
        if !is_live || !edge.router().has_leader(&line) {
            continue;
        }
        let now = edge.now(&state);
        let applications = state.sso().applications().map(|one| &one.settings);
        for settings in applications.filter(|settings| settings.client.is_some()) {
            let backlog = backlogs.entry(settings.id.clone()).or_default();
            for queued in logout::queued_for(&state, &settings.id) {
                backlog.count += 1;
                backlog.wait_ms = backlog.wait_ms.max(now.since(queued.since));
            }
        }
    }
    backlogs
}
