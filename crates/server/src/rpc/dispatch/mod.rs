//! Connects the handlers to tonic. They exchange encoded messages with it, so that its call path is
//! compiled once, and not for each method.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use domain::audit::help_desk::Reference;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use proto::codec::{Decoded, Encoded};
use proto::{Method, Rpc, Wire};
use tonic::codec::{Codec, CompressionEncoding};
use tonic::server::Grpc;
use tonic::{Request, Response, Status, Streaming};
use tower::service_fn;

use self::steering::SteeredCall;
use super::ResponseStream;
use crate::config::MESSAGE_BYTES_MAX;
use crate::convert::status::{Field, Refusal, TransportRejection};
use crate::edge::Edge;
use crate::edge::request::{CallHead, RpcCall};
use crate::identity::Caller;
use crate::transport::dev_hooks::DevHooks;

mod steering;

const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Lists a service's handlers, under `unary`, `download` (a stream of responses) or `upload` (a
/// stream of requests).
///
/// A handler is `async fn(&Edge, RpcCall<Request>) -> Result<Response, Refusal>`. The type of its
/// request selects the method.
macro_rules! service {
    ($($kind:ident: [$($handler:path),* $(,)?],)*) => {
        pub(in $crate::rpc) fn handlers() -> Vec<$crate::rpc::Handler> {
            vec![$($($crate::rpc::Handler::$kind(|edge, call| Box::pin($handler(edge, call))),)*)*]
        }
    };
}
pub(super) use service;

type Typed<In, Out> = for<'a> fn(&'a Edge, RpcCall<In>) -> BoxFuture<'a, Result<Out, Refusal>>;
type Running<'a, Out> = BoxFuture<'a, Result<Out, Status>>;
type Erased<Out> =
    Arc<dyn for<'a> Fn(&'a Edge, Request<Bytes>) -> Result<Running<'a, Out>, Status> + Send + Sync>;
type Responding = BoxFuture<'static, Result<http::Response<tonic::body::Body>, Infallible>>;
type Upload = Arc<dyn Fn(Edge, usize, http::Request<Body>) -> Responding + Send + Sync>;

/// The handler of one method.
pub(crate) struct Handler {
    pub(crate) method: &'static Method,
    pub(crate) kind: HandlerKind,
}

#[derive(Clone)]
pub(crate) enum HandlerKind {
    Unary(Erased<Vec<u8>>),
    Download(Erased<ResponseStream<Vec<u8>>>),
    Upload(Upload),
}

impl Handler {
    pub(super) fn unary<M: Rpc<Item = R, Response = R>, R: Wire>(run: Typed<M, R>) -> Self {
        let kind = HandlerKind::Unary(erase(run, |response| response.to_wire()));
        Self {
            method: M::METHOD,
            kind,
        }
    }

    pub(super) fn download<M: Rpc, S>(run: Typed<M, S>) -> Self
    where
        S: Stream<Item = Result<M::Item, Status>> + Send + 'static,
    {
        let encode = |items: S| items.map(|item| item.map(|item| item.to_wire())).boxed();
        Self {
            method: M::METHOD,
            kind: HandlerKind::Download(erase(run, encode)),
        }
    }

    pub(super) fn upload<M: Rpc<Item = R>, R: Wire>(run: Typed<Streaming<M>, R>) -> Self {
        let kind = HandlerKind::Upload(Arc::new(move |edge, bytes_max, request| {
            let service = service_fn(move |request: Request<Streaming<M>>| {
                let edge = edge.clone();
                async move {
                    let (head, body) = split(&edge, request)?;
                    match run(&edge, RpcCall { head, body }).await {
                        Ok(response) => Ok(Response::new(response.to_wire())),
                        Err(refusal) => Err(edge.status(refusal)),
                    }
                }
            });
            Box::pin(async move {
                Ok(grpc(Decoded::<M>::default(), bytes_max)
                    .client_streaming(service, request)
                    .await)
            })
        }));
        Self {
            method: M::METHOD,
            kind,
        }
    }

    /// `bytes_max` limits a request, also after decompression.
    pub(super) fn into_route(self, edge: &Edge, bytes_max: usize) -> MethodRoute {
        MethodRoute {
            edge: edge.clone(),
            kind: self.kind,
            bytes_max,
        }
    }
}

fn erase<M: Wire, R: 'static, Out: 'static>(run: Typed<M, R>, encode: fn(R) -> Out) -> Erased<Out> {
    Arc::new(move |edge, mut request| {
        let body = M::from_wire(std::mem::take(request.get_mut()))?;
        let (head, _) = split(edge, request)?;
        let reply = Reply::new(edge, &head);
        let running = run(edge, RpcCall { head, body });
        Ok(Box::pin(async move {
            if let Some(waiting) = reply.wait_for_service() {
                waiting.await;
            }
            let refusal = match running.await {
                Ok(response) => return reply.check_delivery().map(|()| encode(response)),
                Err(refusal) => refusal,
            };
            Err(reply.refuse(refusal).await)
        }))
    })
}

/// The steps around a handler that do not depend on its messages.
struct Reply<'a> {
    edge: &'a Edge,
    method: &'static Method,
    reference: Arc<OnceLock<Reference>>,
    steered: Option<SteeredCall>,
    dev: Option<DevHooks>,
}

impl<'a> Reply<'a> {
    fn new(edge: &'a Edge, call: &CallHead) -> Self {
        Self {
            edge,
            method: call.rpc.method,
            reference: Arc::clone(&call.reference),
            steered: SteeredCall::for_call(call),
            dev: call.dev.as_ref().map(|(hooks, _)| hooks.clone()),
        }
    }

    fn wait_for_service(&self) -> Option<BoxFuture<'a, ()>> {
        let steered = self.steered.filter(|steered| steered.may_wait())?;
        Some(Box::pin(steered.wait_for_service(self.edge)))
    }

    /// Loses the response if `tidemark dev` was told to. The caller sees a broken connection:
    /// `UNAVAILABLE` without a reason.
    fn check_delivery(&self) -> Result<(), Status> {
        if self.dev.iter().any(|dev| dev.takes_response(self.method)) {
            return Err(Status::unavailable("tidemark dev dropped the response"));
        }
        Ok(())
    }

    fn refuse(self, mut refusal: Refusal) -> BoxFuture<'a, Status> {
        Box::pin(async move {
            if self.steered.is_some() {
                refusal = SteeredCall::revise(self.edge, refusal).await;
            }
            self.edge
                .status_with(refusal, self.reference.get().copied())
        })
    }
}

fn split<B>(edge: &Edge, request: Request<B>) -> Result<(CallHead, B), Status> {
    let (metadata, extensions, body) = request.into_parts();
    let head = CallHead::parse(&metadata, &extensions);
    let mut head = head.map_err(|refusal| edge.status(refusal))?;
    if let (Caller::FrontEnd(..), Some(hooks)) = (&head.caller, edge.dev_hooks()) {
        head.dev = Some((hooks.clone(), edge.node().base_time()));
    }
    Ok((head, body))
}

fn grpc<C: Codec>(codec: C, bytes_max: usize) -> Grpc<C> {
    Grpc::new(codec)
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(MESSAGE_BYTES_MAX * 8)
}

/// The HTTP service of one method.
#[derive(Clone)]
pub(super) struct MethodRoute {
    edge: Edge,
    kind: HandlerKind,
    bytes_max: usize,
}

impl tower::Service<http::Request<Body>> for MethodRoute {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = Responding;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Responding {
        let Self {
            edge,
            kind,
            bytes_max,
        } = self.clone();
        let mut grpc = grpc(Encoded, bytes_max);
        match kind {
            HandlerKind::Unary(run) => Box::pin(async move {
                let service = service_fn(|request| respond(run(&edge, request)));
                Ok(grpc.unary(service, request).await)
            }),
            HandlerKind::Download(run) => Box::pin(async move {
                let service = service_fn(|request| respond(run(&edge, request)));
                Ok(grpc.server_streaming(service, request).await)
            }),
            HandlerKind::Upload(run) => run(edge, bytes_max, request),
        }
    }
}

async fn respond<Out>(running: Result<Running<'_, Out>, Status>) -> Result<Response<Out>, Status> {
    running?.await.map(Response::new)
}

/// Waits for the next message of an upload, which must not end before its last one.
pub(super) async fn next_chunk<M>(stream: &mut Streaming<M>) -> Result<M, Refusal> {
    let message = tokio::time::timeout(CHUNK_TIMEOUT, stream.message()).await;
    let message = message.unwrap_or(Ok(None)).map_err(|status| {
        let is_large = matches!(
            status.code(),
            tonic::Code::OutOfRange | tonic::Code::ResourceExhausted
        );
        Refusal::TransportRejection(match is_large {
            true => TransportRejection::TooLarge,
            false => TransportRejection::Malformed,
        })
    })?;
    message.ok_or_else(|| Refusal::malformed(Field::Other("chunk"), "sent up to the last one"))
}
