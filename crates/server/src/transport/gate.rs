//! The layer that identifies the caller and the method before any service runs.
//!
//! Unregistered callers reach no service, except for one health watch (see `refused_watch`). The
//! layer also adds an error reason to tonic's own errors, and adds the `tidemark-protection` header
//! to responses that are not protected.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use consensus::Node;
use consensus::cluster::session::reconcile::SecondaryOnly;
use domain::access::registration::CallerId;
use domain::access::script_limit::ScriptLimit;
use domain::schedule::session::shadow;
use domain::topology::cluster::{Founding, KeyPin};
use domain::topology::protection::Mode;
use domain::{NodeId, Rejection, State};
use futures::StreamExt as _;
use futures::future::{self, Either, Ready};
use http::{HeaderMap, HeaderValue, Request, Response};
use pin_project_lite::pin_project;
use proto::header::{
    BRANCH, LINE, LOWERS, MAIN, PROTECTION, SECONDARY_ONLY, SHADOW, UNCONFIRMED, UNPLANNED,
};
use tonic::body::Body;
#[cfg(not(feature = "simulation"))]
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::{Code, Status};
use tower::{Layer, Service};

use crate::convert::status::{self, Field, Refusal, TransportRejection};
use crate::identity::{self, Caller, CertificateCache, Listener};
use crate::transport::caller_certificates::CallerCertificates;
use crate::transport::grpc_web::MissingAddress;
use crate::transport::method_table::{MethodTable, Rpc, Target};
use crate::transport::refused_watch::RefusedWatches;
use crate::transport::rpc_metrics::RpcMetrics;
use crate::transport::{caller_contacts, script_rights};

/// The response header that lists the supported compression algorithms. It is set if a call used an
/// unsupported one.
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
/// The methods with which a removed node learns of a promotion or of its new id, or reports a
/// signed promotion order.
const FORMER_NODE_METHODS: [&str; 3] = [
    "/tidemark.peer.v1.PeerService/GetNodeStatus",
    "/tidemark.peer.v1.PeerService/Join",
    "/tidemark.peer.v1.PeerService/ShowCertificate",
];

/// How often the sender of an open peer request is checked again.
const MEMBER_CHECK_EVERY: Duration = Duration::from_millis(50);

/// Whether a read of the main line was confirmed by its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadConsistency {
    /// The read includes every acknowledged write.
    Confirmed,
    /// The read used this node's own copy. It may be stale, and may include entries that a failover
    /// would lose.
    Local,
}

/// The certificate chain of a simulated connection, which has no TLS.
#[cfg(feature = "simulation")]
#[derive(Debug, Clone)]
pub struct SimulatedChain(Arc<Vec<Vec<u8>>>);

#[cfg(feature = "simulation")]
impl SimulatedChain {
    /// A chain of one DER certificate.
    #[must_use]
    pub fn new(certificate: &[u8]) -> Self {
        Self(Arc::new(vec![certificate.to_vec()]))
    }
}

/// The authenticated caller and the called method. `Gate` attaches this to each request.
#[derive(Debug, Clone)]
pub struct CallContext {
    /// The authenticated caller.
    pub caller: Caller,
    /// The registered key with which it was authenticated. A node has none.
    pub(crate) key: Option<KeyPin>,
    /// The called method; `None` for health and reflection.
    pub rpc: Option<Arc<Rpc>>,
    /// Whether the call is for a shadow drill, which runs on a branch beside production. Production
    /// must not serve such a call.
    pub(crate) is_shadow: bool,
    /// Whether the leader confirmed this call's read of the main line. It is set once the read is
    /// done.
    pub(crate) read_consistency: Arc<OnceLock<ReadConsistency>>,
    /// The safeguards that this call's change weakens. It is set once they are known.
    pub(crate) lowered: Arc<OnceLock<Vec<String>>>,
    /// Set if only the secondary has the call's removal of access.
    pub(crate) secondary_only: Arc<OnceLock<SecondaryOnly>>,
}

/// The layer that authenticates the callers of one listener.
#[derive(Clone)]
pub struct Gate {
    listener: Listener,
    table: MethodTable,
    node: Node,
    founding: Option<Arc<Founding>>,
    certificates: CertificateCache,
    caller_certificates: CallerCertificates,
    rpc_metrics: RpcMetrics,
    refused_watches: RefusedWatches,
}

impl Gate {
    /// Creates a gate for `listener`.
    #[must_use]
    pub fn new(listener: Listener, table: MethodTable, node: Node) -> Self {
        Self {
            listener,
            table,
            node,
            founding: None,
            certificates: CertificateCache::default(),
            caller_certificates: CallerCertificates::default(),
            rpc_metrics: RpcMetrics::default(),
            refused_watches: RefusedWatches::default(),
        }
    }

    /// Makes the gate identify other nodes from `founding`, the cluster's bootstrap record. Nodes
    /// connect to each other before any replicated state exists.
    #[must_use]
    pub(crate) fn with_founding(mut self, founding: Arc<Founding>) -> Self {
        self.founding = Some(founding);
        self
    }

    /// Sets where the expiry of callers' certificates is recorded.
    #[must_use]
    pub(crate) fn with_caller_certificates(
        mut self,
        caller_certificates: CallerCertificates,
    ) -> Self {
        self.caller_certificates = caller_certificates;
        self
    }

    /// Sets where responses are counted.
    #[must_use]
    pub(crate) fn with_metrics(mut self, rpc_metrics: RpcMetrics) -> Self {
        self.rpc_metrics = rpc_metrics;
        self
    }

    pub(super) fn node(&self) -> &Node {
        &self.node
    }

    /// Refuses a removed or replaced node.
    fn check_member(&self, slot: NodeId, leaf: &[u8]) -> Result<(), Status> {
        let state = self.node.main().state();
        if identity::is_former_node(&self.certificates, leaf, slot, &state)
            && !self.node.membership().may_still_belong(slot)
        {
            let refusal = Refusal::Caller(identity::Error::FormerNode(slot));
            return Err(status::from_refusal(refusal, &state.policy().support()));
        }
        Ok(())
    }

    /// A node can keep a request open across its removal, so later messages are checked too.
    fn check_member_while_reading(self: &Arc<Self>, slot: NodeId, leaf: Vec<u8>, body: &mut Body) {
        let (gate, mut checked) = (Arc::clone(self), Instant::now());
        let chunks = axum::body::Body::new(std::mem::take(body)).into_data_stream();
        let chunks = chunks.map(move |chunk| {
            if checked.elapsed() >= MEMBER_CHECK_EVERY {
                gate.check_member(slot, &leaf)?;
                checked = Instant::now();
            }
            chunk.map_err(|error| Status::from_error(error.into_inner()))
        });
        *body = Body::new(axum::body::Body::from_stream(chunks));
    }

    /// Refuses the writes that no grant can allow, and whatever a limited script's grants do not need.
    fn check_script(
        &self,
        main: &State,
        script: &Caller,
        rpc: Option<&Rpc>,
        path: &str,
    ) -> Result<(), Rejection> {
        if rpc.is_some_and(|rpc| rpc.writes && !rpc.scripts) {
            return Err(Rejection::ScriptMayNot);
        }
        let branch = self.node.branch().map(|branch| branch.state());
        let limit = ScriptLimit::for_actor(main, branch.as_deref(), &script.actor());
        limit.map_or(Ok(()), |limit| script_rights::check(&limit, path))
    }

    fn call(self: &Arc<Self>, request: &mut Request<Body>) -> Result<CallContext, Status> {
        #[cfg(not(feature = "simulation"))]
        let chain = request
            .extensions()
            .get::<TlsConnectInfo<TcpConnectInfo>>()
            .and_then(TlsConnectInfo::peer_certs);
        #[cfg(feature = "simulation")]
        let chain = request
            .extensions()
            .get::<SimulatedChain>()
            .map(|chain| Arc::clone(&chain.0));
        let state = self.node.main().state();
        let refused = |refusal| status::from_refusal(refusal, &state.policy().support());
        let identified = identity::identify(
            &self.certificates,
            chain.as_ref().map(|chain| chain.as_slice()),
            self.listener,
            self.founding.as_deref().or(state.founding()),
            &state,
        )
        .and_then(
            |caller| match retired_on_branch(&self.node, &state, &caller) {
                Some(holder) => Err(identity::Error::NotRegistered {
                    holder: holder.to_string(),
                }),
                None => Ok(caller),
            },
        );
        caller_contacts::record_identity(&self.node, &identified);
        let caller = identified.map_err(|error| {
            tracing::info!(listener = %self.listener, %error, "refused a caller");
            refused(Refusal::Caller(error))
        })?;
        let leaf = chain.as_ref().and_then(|chain| chain.first());
        if let Some(leaf) = leaf {
            if let Caller::Node(slot) = caller
                && !FORMER_NODE_METHODS.contains(&request.uri().path())
            {
                self.check_member(slot, leaf)?;
                self.check_member_while_reading(slot, leaf.to_vec(), request.body_mut());
            }
            self.caller_certificates.record(&caller, leaf);
        }
        // Without a client address, the call cannot be rate-limited.
        if request.extensions().get::<MissingAddress>().is_some() {
            let should_be = "set by the proxy, in the header that web_address_header names";
            let refusal = Refusal::malformed(Field::Other("client_address"), should_be);
            return Err(refused(refusal));
        }
        if self.table.is_withheld(request.uri().path()) {
            let why =
                "a restore drill's copy serves no OpenID Connect, and signs nothing for callers";
            let why = why.to_owned();
            return Err(refused(Refusal::NotAllowed { why }));
        }
        let rpc = self.table.get(request.uri().path());
        // Refuse at once, so that the caller tries another node.
        if matches!(self.listener, Listener::Front | Listener::Back)
            && rpc.is_some()
            && self.node.is_disk_hung()
        {
            return Err(refused(Refusal::Line(
                consensus::replication::line::Error::NoLeader,
            )));
        }
        if matches!(caller, Caller::Script(_)) {
            self.check_script(&state, &caller, rpc.as_deref(), request.uri().path())
                .map_err(|rejection| refused(Refusal::rejected(rejection, state.header().clock)))
                .inspect_err(|status| {
                    if let Some(job) = job(&caller, rpc.as_deref()) {
                        let response = status.clone().into_http::<()>();
                        caller_contacts::record_operation(&self.node, job, response.headers());
                    }
                })?;
        }
        let rpc = rpc.map(|rpc| with_chosen_line(&caller, rpc, request.headers()));
        let rpc = rpc.transpose().map_err(refused)?;
        let is_shadow = match rpc.as_ref().filter(|rpc| !rpc.is_line_chosen) {
            Some(rpc) => is_for_shadow(&state, &caller, rpc, request.headers()).map_err(refused)?,
            None => false,
        };
        Ok(CallContext {
            key: registered_key(&state, &caller),
            caller,
            rpc,
            is_shadow,
            read_consistency: Arc::default(),
            lowered: Arc::default(),
            secondary_only: Arc::default(),
        })
    }
}

/// The caller, if it is a script that runs an operation for which it needs a grant.
fn job(caller: &Caller, rpc: Option<&Rpc>) -> Option<CallerId> {
    let Caller::Script(id) = caller else {
        return None;
    };
    rpc.filter(|rpc| rpc.writes && rpc.scripts)
        .map(|_| CallerId::Script(id.clone()))
}

fn registered_key(main: &State, caller: &Caller) -> Option<KeyPin> {
    Some(
        main.registered(&CallerId::from_actor(&caller.actor())?)?
            .key,
    )
}

/// Returns the caller's id if a branch has retired it, at this node or at a peer. A closed branch
/// counts too, until the rollover deletes it.
fn retired_on_branch(node: &Node, main: &State, caller: &Caller) -> Option<CallerId> {
    let holder = CallerId::from_actor(&caller.actor());
    holder.filter(|holder| identity::is_retired_on_branch(node, main, holder))
}

/// Checks that neither line has retired the caller or replaced its `key`, and that it is no limited
/// script, which may watch nothing. A watch passes the gate only once, so it must repeat this check.
pub(crate) fn check_still_registered(
    node: &Node,
    caller: &Caller,
    key: Option<KeyPin>,
) -> Result<(), Refusal> {
    let main = node.main().state();
    if ScriptLimit::for_actor(&main, None, &caller.actor()).is_some() {
        let clock = main.header().clock;
        return Err(Refusal::rejected(Rejection::ScriptMayNot, clock));
    }
    let holder = CallerId::from_actor(&caller.actor());
    let is_registered = holder.is_none() || (key.is_some() && registered_key(&main, caller) == key);
    match is_registered && retired_on_branch(node, &main, caller).is_none() {
        true => Ok(()),
        false => Err(Refusal::rejected(
            Rejection::CallerRetired,
            main.header().clock,
        )),
    }
}

/// Routes the method to the line that an operator chose with the [`LINE`] header, if any.
fn with_chosen_line(
    caller: &Caller,
    rpc: Arc<Rpc>,
    headers: &HeaderMap,
) -> Result<Arc<Rpc>, Refusal> {
    let chosen = headers.get(LINE).and_then(|value| value.to_str().ok());
    let line = match chosen.filter(|_| rpc.line != Target::None) {
        Some(MAIN) => Target::Main,
        Some(BRANCH) => Target::Serving,
        Some(_) | None => return Ok(rpc),
    };
    if !(matches!(caller, Caller::Operator(_)) && rpc.either_line) {
        let why = format!("only an operator's removal of access may choose its line with {LINE}");
        return Err(Refusal::NotAllowed { why });
    }
    Ok(Arc::new(Rpc {
        line,
        is_line_chosen: true,
        ..Rpc::clone(&rpc)
    }))
}

/// Whether the call is for a shadow drill, which runs on a branch beside production. It is if the
/// front end or back end is registered for drills, or if a script sets the [`LINE`] header.
fn is_for_shadow(
    main: &State,
    caller: &Caller,
    rpc: &Rpc,
    headers: &HeaderMap,
) -> Result<bool, Refusal> {
    if shadow::is_drill_caller(main, &caller.actor()) {
        return match rpc.drill_callers {
            true => Ok(true),
            false => Err(Refusal::DrillLoginOnly),
        };
    }
    let Some(line) = headers.get(LINE).filter(|_| rpc.line == Target::Serving) else {
        return Ok(false);
    };
    if line.as_bytes() != SHADOW.as_bytes() {
        let should_be = format!("absent, `{MAIN}`, `{BRANCH}` or `{SHADOW}`, in the header {LINE}");
        return Err(Refusal::malformed(Field::Other("line"), &should_be));
    }
    // Refuse the header on any other call. If it were ignored, a call that was meant for a drill
    // would run in production.
    match matches!(caller, Caller::Script(_)) && rpc.service.ends_with(".CanaryService") {
        true => Ok(true),
        false => Err(Refusal::NotAllowed {
            why: format!(
                "only a script's canary calls may set {LINE}; register a front end or back end \
                 with `tidemark caller register --drill`"
            ),
        }),
    }
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate")
            .field("listener", &self.listener)
            .finish_non_exhaustive()
    }
}

impl<S> Layer<S> for Gate {
    type Service = GatedService<S>;

    fn layer(&self, inner: S) -> GatedService<S> {
        GatedService {
            gate: Arc::new(self.clone()),
            inner,
        }
    }
}

/// Classifies an error that tonic returned before any handler ran. Returns `None` for our own
/// errors, which always have status details.
fn transport_error(headers: &HeaderMap) -> Option<TransportRejection> {
    if headers.contains_key(Status::GRPC_STATUS_DETAILS) {
        return None;
    }
    let code = headers.get(Status::GRPC_STATUS)?;
    // Without details, the status can only mean that tonic could not read the request.
    match Code::from_bytes(code.as_bytes()) {
        Code::Internal => Some(TransportRejection::Malformed),
        // tonic returns `ResourceExhausted` if a message is too large after decompression.
        Code::OutOfRange | Code::ResourceExhausted => Some(TransportRejection::TooLarge),
        Code::Unimplemented if headers.contains_key(ACCEPT_ENCODING) => {
            Some(TransportRejection::Compression)
        }
        Code::Unimplemented => Some(TransportRejection::UnknownRpc),
        Code::Ok
        | Code::Cancelled
        | Code::Unknown
        | Code::InvalidArgument
        | Code::DeadlineExceeded
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::Unavailable
        | Code::DataLoss
        | Code::Unauthenticated => None,
    }
}

pin_project! {
    /// A response future that adds error reasons and the protection header, and records metrics.
    pub struct GatedResponse<F> {
        #[pin]
        response: F,
        gate: Arc<Gate>,
        rpc: Option<Arc<Rpc>>,
        read_consistency: Arc<OnceLock<ReadConsistency>>,
        lowered: Arc<OnceLock<Vec<String>>>,
        secondary_only: Arc<OnceLock<SecondaryOnly>>,
        began: Instant,
        job: Option<CallerId>,
    }
}

/// The protection header's value, if the secondary centre may lack the data behind this response.
fn protection_header(
    state: &State,
    rpc: &Rpc,
    read_consistency: Option<ReadConsistency>,
) -> Option<&'static str> {
    let header = state.header();
    let is_main_line = match (rpc.line, read_consistency) {
        (_, Some(ReadConsistency::Local)) => return Some(UNCONFIRMED),
        (Target::Main, _) | (Target::None, Some(ReadConsistency::Confirmed)) => true,
        (Target::Serving, _) => header.paused_for.is_none() && !rpc.is_line_chosen,
        (Target::None, None) => false,
    };
    let mode = state.policy().protection;
    let value = match (mode, header.protection.degraded_since) {
        (Mode::Async, _) => Some(mode.name()),
        // Even `strict` mode is degraded after a promotion, until the other centre is reinstated.
        (Mode::Sync | Mode::Strict, Some(_)) => Some("degraded"),
        (Mode::Sync | Mode::Strict, None) => None,
    };
    let has_secondary = state
        .centres()
        .is_some_and(|centres| centres.secondary.is_some());
    value.filter(|_| is_main_line && has_secondary)
}

impl<F, E> Future for GatedResponse<F>
where
    F: Future<Output = Result<Response<Body>, E>>,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut response = ready!(this.response.poll(context))?;
        // Peer responses need no error reasons, metrics or protection header.
        if this.gate.listener == Listener::Peer {
            return Poll::Ready(Ok(response));
        }
        let state = this.gate.node.main().state();
        if let Some(why) = transport_error(response.headers()) {
            let encodings = response.headers_mut().remove(ACCEPT_ENCODING);
            response =
                status::from_refusal(Refusal::TransportRejection(why), &state.policy().support())
                    .into_http();
            if let Some(encodings) = encodings {
                response.headers_mut().insert(ACCEPT_ENCODING, encodings);
            }
        }
        let rpc = this.rpc.as_deref();
        if let Some(rpc) = rpc {
            let took = this.began.elapsed();
            this.gate.rpc_metrics.record(rpc, response.headers(), took);
        }
        if let Some(job) = this.job.take() {
            caller_contacts::record_operation(&this.gate.node, job, response.headers());
        }
        let read_consistency = this.read_consistency.get().copied();
        let protection = match this.secondary_only.get() {
            Some(SecondaryOnly::PrimaryLost) => Some(SECONDARY_ONLY),
            Some(SecondaryOnly::Unplanned) => Some(UNPLANNED),
            None => rpc.and_then(|rpc| protection_header(&state, rpc, read_consistency)),
        };
        if let Some(value) = protection {
            let value = HeaderValue::from_static(value);
            response.headers_mut().insert(PROTECTION, value);
        }
        for text in this.lowered.get().into_iter().flatten() {
            if let Ok(value) = HeaderValue::from_str(text) {
                response.headers_mut().append(LOWERS, value);
            }
        }
        Poll::Ready(Ok(response))
    }
}

/// A gRPC service whose callers `Gate` authenticates first.
#[derive(Debug, Clone)]
pub struct GatedService<S> {
    gate: Arc<Gate>,
    inner: S,
}

impl<S> Service<Request<Body>> for GatedService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<
        GatedResponse<S::Future>,
        Either<S::Future, Ready<Result<Response<Body>, S::Error>>>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.gate.call(&mut request) {
            Ok(call) => {
                if let Caller::Node(node) = &call.caller {
                    let caller = consensus::cluster::service::Caller(*node);
                    request.extensions_mut().insert(caller);
                }
                // Leave drill calls that run beside production out of the metrics, and give them no
                // protection header.
                let rpc = call.rpc.clone().filter(|_| !call.is_shadow);
                let read_consistency = call.read_consistency.clone();
                let lowered = Arc::clone(&call.lowered);
                let secondary_only = Arc::clone(&call.secondary_only);
                let job = job(&call.caller, call.rpc.as_deref());
                request.extensions_mut().insert(call);
                Either::Left(GatedResponse {
                    response: self.inner.call(request),
                    gate: Arc::clone(&self.gate),
                    rpc,
                    read_consistency,
                    lowered,
                    secondary_only,
                    began: Instant::now(),
                    job,
                })
            }
            Err(status) => {
                let (watches, listener) = (&self.gate.refused_watches, self.gate.listener);
                Either::Right(match watches.admit(listener, &mut request, status) {
                    Ok(()) => Either::Left(self.inner.call(request)),
                    Err(status) => Either::Right(future::ready(Ok(status.into_http()))),
                })
            }
        }
    }
}
