//! Decides whether logins are moving between the centres, so that a refusal would be out of date
//! before the caller could act on it.
//!
//! A stock gRPC channel and a load balancer learn of a change only from their next health check.
//! Until then they send calls to the wrong centre, and they retry only `UNAVAILABLE`.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use domain::CentreName;
use domain::schedule::calendar;
use tokio::time::Instant;

use super::service::{OutageCause, Service};
use crate::edge::Edge;

/// The time that health checks get to follow a change of the serving centre.
const SETTLING: Duration = Duration::from_secs(3);
/// How long a drill's opening or rollover may interrupt business before calls get `SESSION_CLOSED`.
const INTERRUPTION: Duration = Duration::from_secs(15);
/// How long a probe of another centre counts. A balancer needs longer than this to notice that the
/// centre is lost, so no call that it diverts gets a stale result.
const PROBE_LIFE: Duration = Duration::from_millis(200);

/// Remembers which centre serves, and since when.
#[derive(Debug, Default)]
pub(crate) struct ChangeoverTracker {
    serving: Mutex<Option<(Option<CentreName>, Instant)>>,
    /// The latest probe. Concurrent calls wait for one probe.
    probe: tokio::sync::Mutex<Option<(CentreName, bool, Instant)>>,
}

/// The state of the service, and how long the same centre, or none, has been serving.
#[derive(Debug)]
pub(crate) struct TimedService {
    pub(crate) service: Service,
    unchanged_for: Duration,
}

impl ChangeoverTracker {
    /// Records the present state of the service.
    pub(crate) fn observe(&self, service: Service) -> TimedService {
        let centre = service.served().map(|session| session.centre.clone());
        let mut serving = self.serving.lock().unwrap_or_else(PoisonError::into_inner);
        serving.take_if(|(known, _)| *known != centre);
        let (_, since) = serving.get_or_insert_with(|| (centre, Instant::now()));
        TimedService {
            service,
            unchanged_for: since.elapsed(),
        }
    }

    /// Whether most of the centre's nodes respond now. The periodic reports would show a lost
    /// centre as reachable for several seconds.
    pub(crate) async fn responds(&self, edge: &Edge, centre: &CentreName) -> bool {
        let mut probe = self.probe.lock().await;
        if let Some((probed, responded, at)) = &*probe
            && probed == centre
            && at.elapsed() < PROBE_LIFE
        {
            return *responded;
        }
        let responded = edge.node().monitor().probe_centre(centre).await;
        *probe = Some((centre.clone(), responded, Instant::now()));
        responded
    }
}

impl TimedService {
    /// Assesses the service now.
    pub(crate) fn current(edge: &Edge) -> Self {
        edge.changeover().observe(Service::current(edge))
    }

    /// Whether health checks have had the time to follow the latest change.
    pub(crate) fn has_settled(&self) -> bool {
        self.unchanged_for >= SETTLING
    }

    /// Whether a session is about to be served, or has only just begun.
    pub(crate) fn is_opening(&self, edge: &Edge) -> bool {
        let is_brief = self.unchanged_for < INTERRUPTION;
        match &self.service {
            Service::Changing(_) => true,
            Service::Served(_) => !self.has_settled(),
            Service::Down(_, OutageCause::AwaitsRollover(_)) => is_brief,
            Service::Down(session, OutageCause::Unopened) => {
                let main = edge.node().main().state();
                is_brief && calendar::interrupts_business(&main, session, edge.now(&main))
            }
            Service::Down(..) | Service::Closed(_) => false,
        }
    }
}
