//! Carries a front end's or back end's call through a change of the serving centre, with nothing
//! but the retry policy in `proto/service-config.json`.
//!
//! That policy makes five attempts, and only after `UNAVAILABLE`. So a refusal that is about to be
//! out of date becomes `CENTRE_CHANGING`, and a repeated attempt waits here for the service to
//! return. Without the wait, all five would be spent early in a takeover.

use std::time::Duration;

use domain::Rejection;
use tokio::time::Instant;

use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::monitor::changeover::TimedService;
use crate::edge::monitor::service::Service;
use crate::edge::request::CallHead;
use crate::health::probes;
use crate::identity::{Caller, Listener};
use crate::transport::method_table::Target;

/// The longest wait of one attempt. Four of them and their back-off fit in the policy's 30 s.
const WAIT_MAX: Duration = Duration::from_secs(6);
/// The part of the caller's deadline that is left for the call itself.
const DEADLINE_MARGIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The handling of one call that only the serving centre can execute.
#[derive(Debug, Clone, Copy)]
pub(super) struct SteeredCall {
    listener: Listener,
    /// Set if the caller's gRPC library is repeating the call. A first attempt never waits, because
    /// a client with its own pool would rather try another node.
    wait_until: Option<Instant>,
}

impl SteeredCall {
    /// Returns `None` for operators, scripts and shadow drills, which choose their nodes themselves.
    pub(super) fn for_call(call: &CallHead) -> Option<Self> {
        let listener = match call.caller {
            Caller::FrontEnd(..) => Listener::Front,
            Caller::BackEnd(_) => Listener::Back,
            Caller::Operator(_) | Caller::Script(_) | Caller::Node(_) => return None,
        };
        let wait_until = call.is_repeated.then(|| {
            let now = Instant::now();
            let left = call.deadline.map(|at| at.saturating_duration_since(now));
            let left = left.map(|left| left.saturating_sub(DEADLINE_MARGIN));
            now + left.map_or(WAIT_MAX, |left| left.min(WAIT_MAX))
        });
        let steered = Self {
            listener,
            wait_until,
        };
        (!call.is_shadow && call.rpc.line == Target::Serving).then_some(steered)
    }

    pub(super) fn may_wait(self) -> bool {
        self.wait_until.is_some()
    }

    /// Waits until this node or the other centre can serve the call.
    pub(super) async fn wait_for_service(self, edge: &Edge) {
        let Some(limit) = self.wait_until else {
            return;
        };
        let served = async {
            while !probes::takes_calls(edge, self.listener) && !is_served_elsewhere(edge).await {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = served => {}
            () = tokio::time::sleep_until(limit) => {}
            () = edge.stopped() => {}
        }
    }

    /// Makes a refusal retryable, if it is only the effect of a change-over.
    pub(super) async fn revise(edge: &Edge, refusal: Refusal) -> Refusal {
        if let Some(Rejection::CentreNotServing { serving }) = refusal.rejection() {
            let now = TimedService::current(edge);
            // A replaced primary sees an outage for good, because it follows only its own line.
            let is_down = matches!(now.service, Service::Changing(_) | Service::Down(..))
                && edge.router().superseded().is_none();
            if is_down || !now.has_settled() || !edge.changeover().responds(edge, serving).await {
                let centre = Some(serving.clone());
                return Refusal::Changeover { centre };
            }
        } else if let Some(
            Rejection::SessionClosed { .. } | Rejection::LineEnded | Rejection::BranchOpen { .. },
        ) = refusal.rejection()
            && TimedService::current(edge).is_opening(edge)
        {
            return Refusal::Changeover { centre: None };
        }
        refusal
    }
}

async fn is_served_elsewhere(edge: &Edge) -> bool {
    let served = || Some(Service::current(edge).served()?.centre.clone());
    let centre = edge.router().superseded().or_else(served);
    match centre.filter(|centre| !edge.router().is_here(centre)) {
        Some(centre) => edge.changeover().responds(edge, &centre).await,
        None => false,
    }
}
