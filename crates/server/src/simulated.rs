//! Runs a simulated node's real request handlers and caller authentication in one thread
//! (`simulation` feature only).
//!
//! There is no TLS: each connection simply carries its caller's certificate. Password hashing is
//! cheap, mail goes to a callback, and no background task runs. Simulated operators call the
//! handlers directly.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use consensus::Node;
use credential::Entropy;
use credential::keys::keyring::Keyring;
use credential::password::phc::Params;
use credential::pki::card::Anchors;
use domain::OperatorId;
use futures::Stream;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::admission::hashing::HashingPool;
use crate::config::reloadable::Reloadable;
use crate::edge::read_log::ReadLog;
use crate::edge::{Edge, EdgeParts};
use crate::identity::{Caller, Listener};
use crate::mail::Outbox;
use crate::node::Error;
use crate::rpc;
pub use crate::rpc::operator::centre::promote::coordinator;
pub use crate::transport::gate::SimulatedChain;
use crate::transport::gate::{CallContext, Gate};
use crate::transport::method_table::MethodTable;

/// Length of the hashing queue.
const QUEUE: usize = 64;

/// Cheap password hashing parameters.
#[must_use]
pub fn params() -> Params {
    Params::new(64, 1, 1).unwrap_or(Params::STANDARD)
}

/// The inputs for building a simulated `Edge`.
pub struct SimulatedEdgeParts {
    /// The node and its lines.
    pub node: Node,
    /// The cluster's secret keys.
    pub keyring: Keyring,
    /// The source of randomness, derived from the simulation's seed.
    pub entropy: Arc<dyn Entropy>,
    /// Receives the node's mail.
    pub mail_sink: crate::mail::MailSink,
    /// Becomes true when the node starts to shut down.
    pub stopping: watch::Receiver<bool>,
}

/// Builds the `Edge`, the state that all request handlers share, for a simulated node.
///
/// # Errors
/// If the node's audit trail of reads cannot be opened.
pub fn edge(parts: SimulatedEdgeParts) -> Result<Edge, Error> {
    let no_cards = Anchors::from_certificates(&[]).map_err(|source| Error::Cards {
        path: PathBuf::new(),
        source,
    })?;
    Ok(Edge::new(EdgeParts {
        pool: HashingPool::start(1, QUEUE, params(), Arc::clone(&parts.entropy))?,
        reads: ReadLog::open(&parts.node)?,
        node: parts.node,
        keyring: parts.keyring,
        entropy: parts.entropy,
        breached: None,
        authenticator_issuer: crate::config::authenticator::AuthenticatorIssuer::default(),
        outbox: Outbox::with_sink(parts.mail_sink)?,
        timestamps: None,
        anchors: Reloadable::new(no_cards),
        table: MethodTable::default(),
        languages: texts::Languages::default(),
        fence_hook: None,
        deployment: None,
        settings_toml: String::new(),
        card_identity: credential::pki::card::CardIdentity::default(),
        card_urls: None,
        stopping: parts.stopping,
        dev: None,
    }))
}

/// Serves the listener's routes until `incoming` ends.
///
/// # Errors
/// When the transport fails.
pub async fn serve<C>(
    edge: &Edge,
    listener: Listener,
    incoming: impl Stream<Item = io::Result<C>>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
where
    C: AsyncRead + AsyncWrite + Connected<ConnectInfo = SimulatedChain> + Unpin + Send + 'static,
{
    let gate = Gate::new(listener, edge.parts().table.clone(), edge.node().clone());
    let routes = rpc::routes(edge, listener);
    let mut server = Server::builder().layer(gate);
    server
        .add_routes(routes)
        .serve_with_incoming(incoming)
        .await?;
    Ok(())
}

/// Calls a unary operator RPC, as if `operator` had already been authenticated.
///
/// # Errors
/// The handler's refusal.
pub async fn call_as<M: proto::Rpc>(
    edge: &Edge,
    operator: OperatorId,
    request: tonic::Request<M>,
) -> Result<M::Item, tonic::Status> {
    let mut request = request.map(|message| message.to_wire().into());
    request.extensions_mut().insert(CallContext {
        caller: Caller::Operator(operator),
        key: None,
        rpc: edge.parts().table.get(M::METHOD.path),
        is_shadow: false,
        read_consistency: Arc::default(),
        lowered: Arc::default(),
        secondary_only: Arc::default(),
    });
    let handler = rpc::handlers(Listener::Operator)
        .into_iter()
        .find(|handler| handler.method == M::METHOD);
    let Some(rpc::dispatch::HandlerKind::Unary(run)) = handler.map(|handler| handler.kind) else {
        return Err(tonic::Status::unimplemented(M::METHOD.path));
    };
    proto::Wire::from_wire(run(edge, request)?.await?.into())
}

/// Returns the page of the metrics listener.
///
/// # Errors
/// If it cannot be encoded.
pub fn metrics(edge: &Edge) -> Result<String, std::fmt::Error> {
    let assess = crate::rpc::operator::cluster::assess;
    let registry = crate::health::metrics::registry(edge, &Default::default(), assess);
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry).map(|()| text)
}
