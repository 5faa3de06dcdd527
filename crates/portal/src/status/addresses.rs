//! Probes the public addresses continuously, for the status page and the metrics.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use client::Endpoint;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use proto::operator::v1::GetStatusResponse;
use reachability::{Prober, Report};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::snapshot::newest_status;

const INTERVAL: Duration = Duration::from_secs(3);
/// Longer than the slowest round.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(15);

/// The latest results of the probes. Clones share them.
#[derive(Debug, Clone)]
pub struct AddressMonitor {
    prober: Prober,
    latest: watch::Sender<Option<Report>>,
}

impl AddressMonitor {
    pub(crate) fn new(prober: Prober) -> Self {
        Self {
            prober,
            latest: watch::Sender::new(None),
        }
    }

    /// Probes until it is dropped, whether or not anybody views the page or any node responds.
    pub(crate) fn run<'a>(
        &'a self,
        nodes: &'a [Endpoint],
    ) -> Pin<Box<dyn Future<Output = Infallible> + Send + 'a>> {
        Box::pin(self.probe_in_rounds(nodes))
    }

    async fn probe_in_rounds(&self, nodes: &[Endpoint]) -> Infallible {
        let mut rounds = tokio::time::interval(INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let has_balancers = self.prober.addresses().balancers.iter().flatten().count() > 0;
        loop {
            rounds.tick().await;
            // Only a balancer's probe needs to know which centre serves.
            let nodes = if has_balancers { nodes } else { &[] };
            let status = async { newest_status(nodes).await.map(|((_, status), _)| status) };
            let (_, report) = Box::pin(self.prober.probe_with(status)).await;
            self.log_changes(&report);
            self.latest.send_replace(Some(report));
        }
    }

    fn log_changes(&self, report: &Report) {
        let previous = self.latest.borrow();
        for (index, check) in report.checks.iter().enumerate() {
            let before = previous.as_ref().and_then(|it| it.checks.get(index));
            let was_fault = before.is_some_and(|before| before.outcome.is_fault());
            if check.outcome.is_fault() && before != Some(check) {
                tracing::warn!("{check}");
            } else if was_fault && !check.outcome.is_fault() {
                tracing::info!("{check}");
            }
        }
    }

    /// Joins the latest results into `status`. Just after a start, it waits for the first ones.
    pub(super) async fn join(&self, status: &mut GetStatusResponse) {
        let mut latest = self.latest.subscribe();
        let first = tokio::time::timeout(FIRST_ROUND_TIMEOUT, latest.wait_for(Option::is_some));
        if let Ok(Ok(report)) = first.await
            && let Some(report) = report.as_ref()
        {
            reachability::join(status, report);
        }
    }

    /// Adds the gauges. An address has no series until its first result.
    pub(crate) fn register(&self, metrics: &mut Registry) {
        type Labels = [(&'static str, String); 2];
        let (reachable, impaired): (Family<Labels, Gauge>, Family<Labels, Gauge>) =
            Default::default();
        for check in self.latest.borrow().iter().flat_map(|it| &it.checks) {
            let labels = [
                ("kind", check.kind.as_str().to_owned()),
                ("address", check.address.clone()),
            ];
            let is_up = !check.outcome.is_down();
            reachable.get_or_create(&labels).set(i64::from(is_up));
            let is_impaired = is_up && check.outcome.is_fault();
            impaired.get_or_create(&labels).set(i64::from(is_impaired));
        }
        let help = "1 if the public address leads to the service";
        metrics.register("address_reachable", help, reachable);
        let help = "1 if the public address works only for some connections";
        metrics.register("address_impaired", help, impaired);
    }
}
