//! The `grpc.health.v1` service, computed from the current state at each check.
//!
//! A service that needs an open session reports SERVING only at the centre that serves the session,
//! so that a load balancer can route calls there (R19). `probes` has the same checks over plain
//! HTTP.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::transport::refused_watch::RefusedWatch;

mod assessment;
pub mod metrics;
pub mod policy;
pub mod prediction;
pub mod probes;
pub mod rules;

/// The health name in `proto/service-config.json`. See [`probes::takes_calls`].
pub const STEERING_NAME: &str = "tidemark.serving";

/// How often a `Watch` call checks the status. It must poll, because a session opens at a set time
/// without any event.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns whether a service is serving, or `None` if this listener does not have it.
pub type Probe = Arc<dyn Fn(&str) -> Option<bool> + Send + Sync>;

/// The health service of one listener.
#[derive(Clone)]
pub struct Service {
    probe: Probe,
    stopping: watch::Receiver<bool>,
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").finish_non_exhaustive()
    }
}

impl Service {
    /// Creates a health service backed by `probe`. Its `Watch` streams end once `stopping` is set.
    #[must_use]
    pub fn server(probe: Probe, stopping: watch::Receiver<bool>) -> HealthServer<Self> {
        HealthServer::new(Self { probe, stopping })
    }
}

fn health_response(serving: Option<bool>) -> HealthCheckResponse {
    let status = match serving {
        Some(true) => ServingStatus::Serving,
        Some(false) => ServingStatus::NotServing,
        None => ServingStatus::ServiceUnknown,
    };
    HealthCheckResponse {
        status: status.into(),
    }
}

#[tonic::async_trait]
impl Health for Service {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        match (self.probe)(&service) {
            Some(serving) => Ok(Response::new(health_response(Some(serving)))),
            None => Err(Status::not_found("this listener has no such service")),
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let refused = request.extensions().get::<RefusedWatch>().cloned();
        let service = request.into_inner().service;
        if let Some(refused) = refused.as_ref().filter(|_| service != STEERING_NAME) {
            return Err(refused.refusal.clone());
        }
        let probe = Arc::clone(&self.probe);
        let changes = stream::unfold(None, move |reported: Option<Option<bool>>| {
            // A refused caller's watch counts against its limit for as long as the stream lives.
            let _counted = &refused;
            let (probe, service) = (Arc::clone(&probe), service.clone());
            async move {
                let mut now = probe(&service);
                while reported == Some(now) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    now = probe(&service);
                }
                Some((Ok(health_response(now)), Some(now)))
            }
        });
        // End the stream at shutdown, because an open stream would delay the node's stop.
        let mut stopping = self.stopping.clone();
        let stopped = async move {
            let _node_gone = stopping.wait_for(|stop| *stop).await;
        };
        let last = stream::iter([Ok(health_response(Some(false)))]);
        let changes = changes.take_until(stopped).chain(last);
        Ok(Response::new(changes.boxed()))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn grpc_health_watch_streams_each_status_change_once_until_the_node_stops() {
        let serving = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&serving);
        let probe: Probe = Arc::new(move |name| (name == "a").then(|| flag.load(Ordering::SeqCst)));
        let (stop, stopping) = watch::channel(false);
        let service = Service { probe, stopping };
        let request = |name: &str| {
            Request::new(HealthCheckRequest {
                service: name.to_owned(),
            })
        };
        let mut watch = service.watch(request("a")).await.unwrap().into_inner();
        let first = watch.next().await.unwrap().unwrap();
        assert_eq!(first.status(), ServingStatus::NotServing);
        serving.store(true, Ordering::SeqCst);
        let second = watch.next().await.unwrap().unwrap();
        assert_eq!(second.status(), ServingStatus::Serving);
        assert!(service.check(request("b")).await.is_err());
        stop.send_replace(true);
        let rest = watch.map(|change| change.unwrap().status()).collect();
        let rest: Vec<_> = tokio::time::timeout(POLL_INTERVAL, rest).await.unwrap();
        assert_eq!(rest, [ServingStatus::NotServing]);
    }
}
