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
pub enum Hindrance {
    Refuses,
    Stalls,
    /// Executes the request, but loses the response.
    Unheard,
    /// Succeeds this many times, and then stalls.
    StallsAfter(u32),
    /// Succeeds, and makes all later `Append` calls stall.
    LeavesNoEntries,
}

/// A node's faults by RPC method name. They can change while the node runs.
pub type Hindrances = Arc<Mutex<BTreeMap<&'static str, Hindrance>>>;

/// A service wrapper that injects faults.
#[derive(Debug, Clone)]
pub struct Hindered<S> {
    pub service: S,
    pub hindrances: Hindrances,
    /// Whether the node has stopped. Without this flag, open connections would still be served.
    pub gone: Arc<AtomicBool>,
}

impl<S: NamedService> NamedService for Hindered<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Hindered<S> {
    /// Returns the fault to apply to this call, if any.
    fn hindrance(&self, method: &str) -> Option<Hindrance> {
        let mut hindrances = self.hindrances.lock().unwrap();
        match hindrances.get_mut(method)? {
            Hindrance::StallsAfter(0) => Some(Hindrance::Stalls),
            Hindrance::StallsAfter(left) => {
                *left -= 1;
                None
            }
            Hindrance::LeavesNoEntries => {
                hindrances.insert("Append", Hindrance::Stalls);
                None
            }
            at @ (Hindrance::Refuses | Hindrance::Stalls | Hindrance::Unheard) => Some(*at),
        }
    }
}

type Answer = Result<http::Response<Body>, Infallible>;

impl<S, B> Service<http::Request<Body>> for Hindered<S>
where
    S: Service<http::Request<Body>, Response = http::Response<B>, Error = Infallible>,
    S::Future: Send + 'static,
    B: tonic::codegen::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Answer> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = request.uri().path().rsplit('/').next().unwrap();
        let hindrance = match self.gone.load(Ordering::SeqCst) {
            true => Some(Hindrance::Refuses),
            false => self.hindrance(method),
        };
        match hindrance {
            None => {
                let answer = self.service.call(request);
                Box::pin(async { answer.await.map(|answer| answer.map(Body::new)) })
            }
            Some(Hindrance::Refuses) => {
                let refused = Status::unavailable("hindered").into_http();
                Box::pin(async { Ok(refused) })
            }
            Some(Hindrance::Stalls | Hindrance::StallsAfter(_) | Hindrance::LeavesNoEntries) => {
                Box::pin(std::future::pending())
            }
            Some(Hindrance::Unheard) => {
                let done = self.service.call(request);
                Box::pin(async {
                    let mut answers = Box::pin(done.await?.into_body());
                    // Drain the body: a streaming handler does its work only as responses are read.
                    while poll_fn(|context| answers.as_mut().poll_frame(context))
                        .await
                        .is_some()
                    {}
                    Ok(Status::unavailable("hindered").into_http())
                })
            }
        }
    }
}
