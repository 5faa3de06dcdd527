//! Fault injection for a node's peer service: single RPCs fail, hang, or lose their response.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Bytes, Service, StdError, http};
use tonic::server::NamedService;

/// A fault injected into one RPC method.
#[derive(Debug, Clone, Copy)]
pub enum RpcFault {
    Refuses,
    Stalls,
    /// Executes the request, but loses the response.
    LosesResponse,
    /// Succeeds this many times, and then stalls.
    StallsAfter(u32),
    /// Succeeds, and makes all later `Append` calls stall.
    ThenStallsAppend,
}

/// A node's faults by RPC method name. They can change while the node runs.
pub type RpcFaults = Arc<Mutex<BTreeMap<&'static str, RpcFault>>>;

/// A service wrapper that injects faults.
#[derive(Debug, Clone)]
pub struct FaultyService<S> {
    pub service: S,
    pub faults: RpcFaults,
    /// Whether the node has stopped. Without this flag, open connections would still be served.
    pub stopped: Arc<AtomicBool>,
}

impl<S: NamedService> NamedService for FaultyService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> FaultyService<S> {
    /// Returns the fault to apply to this call, if any.
    fn fault(&self, method: &str) -> Option<RpcFault> {
        let mut faults = self.faults.lock().unwrap();
        match faults.get_mut(method)? {
            RpcFault::StallsAfter(0) => Some(RpcFault::Stalls),
            RpcFault::StallsAfter(left) => {
                *left -= 1;
                None
            }
            RpcFault::ThenStallsAppend => {
                faults.insert("Append", RpcFault::Stalls);
                None
            }
            at @ (RpcFault::Refuses | RpcFault::Stalls | RpcFault::LosesResponse) => Some(*at),
        }
    }
}

type CallResult = Result<http::Response<Body>, Infallible>;

impl<S, B> Service<http::Request<Body>> for FaultyService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<B>, Error = Infallible>,
    S::Future: Send + 'static,
    B: tonic::codegen::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = CallResult> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = request.uri().path().rsplit('/').next().unwrap();
        let fault = match self.stopped.load(Ordering::SeqCst) {
            true => Some(RpcFault::Refuses),
            false => self.fault(method),
        };
        match fault {
            None => {
                let response = self.service.call(request);
                Box::pin(async { response.await.map(|response| response.map(Body::new)) })
            }
            Some(RpcFault::Refuses) => {
                let refused = Status::unavailable("hindered").into_http();
                Box::pin(async { Ok(refused) })
            }
            Some(RpcFault::Stalls | RpcFault::StallsAfter(_) | RpcFault::ThenStallsAppend) => {
                Box::pin(std::future::pending())
            }
            Some(RpcFault::LosesResponse) => {
                let done = self.service.call(request);
                Box::pin(async {
                    let mut responses = Box::pin(done.await?.into_body());
                    // Drain the body: a streaming handler does its work only as responses are read.
                    while poll_fn(|context| responses.as_mut().poll_frame(context))
                        .await
                        .is_some()
                    {}
                    Ok(Status::unavailable("hindered").into_http())
                })
            }
        }
    }
}
