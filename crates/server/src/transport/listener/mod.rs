//! The four gRPC listeners, each with mutual TLS and its own trust anchors.
//!
//! All are bound before anything else starts, so that a port in use fails early. They refuse
//! connections until the node can serve.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consensus::cluster::monitor::facts;
use consensus::runtime::tasks::{TaskFailure, TaskSet};
use credential::pki::certificate;
use futures::{Stream, StreamExt as _};
use listen::Acceptor;
use rustls::ServerConfig;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_web::GrpcWebLayer;

use crate::config::reloadable::Reloadable;
use crate::config::web::WebOrigins;
use crate::identity::Listener;
use crate::transport::gate::Gate;
use crate::transport::{caller_contacts, plain_http};

mod coalesce;
mod connection;
mod credentials;
mod descriptors;
mod handshake_log;
mod port;
mod rejected;

use connection::TlsConnection;
pub(crate) use credentials::{Credentials, read_certificates, unusable};
pub(crate) use descriptors::DescriptorBudget;
use handshake_log::HandshakeLog;
pub(crate) use port::Port;

/// The maximum number of concurrent calls on one connection.
const CALLS_PER_CONNECTION_MAX: usize = 256;
/// The capacity of the queue of connections between the TLS handshake and the gRPC server.
const HANDOVER_QUEUE: usize = 64;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// An error from starting a listener.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address cannot be bound.
    #[error(
        "cannot listen at {address} (listen.{listener}): {source}; free the port or change the setting"
    )]
    Bind {
        /// The listener.
        listener: Listener,
        /// The configured address.
        address: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A bound socket cannot start listening.
    #[error("cannot listen at {address}: {source}; free the port or change the setting")]
    Listen {
        /// The bound address.
        address: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A certificate, key or anchor cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The address of the health or metrics listener cannot be bound.
    #[error(
        "cannot listen at {address} (listen.health or listen.metrics): {source}; free the port or change the setting"
    )]
    BindHealth {
        /// The configured address.
        address: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The card listener's address cannot be bound.
    #[error("cannot listen at {address} for smartcards (card_login.listen): {source}")]
    BindCard {
        /// The configured address.
        address: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A certificate, key or anchor file has the wrong contents.
    #[error("cannot use {path}: {problem}")]
    Unusable {
        /// The file's path.
        path: PathBuf,
        /// A description of the problem.
        problem: String,
    },
}

/// Returns the expiry of each certificate in a PEM text.
pub(crate) fn expiries(name: &str, pem: &str) -> Vec<facts::CertificateExpiry> {
    let certificates = certificate::from_pem(pem).unwrap_or_default();
    let all = certificates.iter();
    all.filter_map(|der| crate::config::certificates::expiry(name, der))
        .collect()
}

/// A node's bound addresses, with the actual port wherever port 0 was configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// The listener for front ends.
    pub front: SocketAddr,
    /// The listener for back ends.
    pub back: SocketAddr,
    /// The listener for operators.
    pub operator: SocketAddr,
    /// The listener for the other nodes.
    pub peer: SocketAddr,
    /// The health probe listener, if configured.
    pub health: Option<SocketAddr>,
    /// The metrics listener, if configured.
    pub metrics: Option<SocketAddr>,
    /// The card listener, if configured.
    pub card: Option<SocketAddr>,
}

/// A gRPC listener that is bound but not yet accepting connections.
#[derive(Debug)]
pub struct BoundListener {
    listener: Listener,
    port: Port,
}

impl BoundListener {
    /// Binds the address. Port 0 selects any free port.
    ///
    /// # Errors
    /// `Bind`.
    pub fn bind(listener: Listener, address: SocketAddr) -> Result<Self, Error> {
        let failed = |source| Error::Bind {
            listener,
            address,
            source,
        };
        let port = Port::reserve(address).map_err(failed)?;
        Ok(Self { listener, port })
    }

    /// The bound address, with the actual port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }
}

/// A group of running listeners that stop together.
#[derive(Debug)]
pub struct ListenerSet {
    tasks: TaskSet,
    stop: watch::Sender<bool>,
}

impl Default for ListenerSet {
    fn default() -> Self {
        Self {
            tasks: TaskSet::default(),
            stop: watch::Sender::new(false),
        }
    }
}

impl ListenerSet {
    /// Returns a signal that becomes true at shutdown, so that endless streams can end.
    #[must_use]
    pub fn stopping(&self) -> watch::Receiver<bool> {
        self.stop.subscribe()
    }

    /// Serves the routes on a bound listener until `stop`. Also serves gRPC-Web if `web` lists
    /// origins.
    pub(crate) fn add(
        &self,
        bound: BoundListener,
        credentials: Reloadable<Credentials>,
        gate: Gate,
        routes: Routes,
        web: &WebOrigins,
    ) -> Result<(), Error> {
        let listener = bound.listener;
        let mut server = Server::builder()
            .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT));
        if listener != Listener::Peer {
            server = server.concurrency_limit_per_connection(CALLS_PER_CONNECTION_MAX);
        }
        let tls = Box::new(move || credentials.get().server(listener));
        let incoming = self.accept(
            bound,
            tls,
            HandshakeLog::new(listener),
            Some(gate.node().clone()),
        )?;
        let mut stopping = self.stop.subscribe();
        let web = web.clone();
        self.tasks.spawn("gRPC server", async move {
            let stop = async move {
                // A dropped sender also means that the node has stopped.
                let _stopped = stopping.wait_for(|stop| *stop).await;
            };
            let ended = if web.is_empty() {
                let served = server.layer(gate).add_routes(routes);
                served.serve_with_incoming_shutdown(incoming, stop).await
            } else {
                // Add the gate (caller authentication) after the gRPC-Web layer, so that it and the
                // services see only plain gRPC.
                let server = server.accept_http1(true).layer(web);
                let mut server = server.layer(GrpcWebLayer::new()).layer(gate);
                let served = server.add_routes(routes);
                served.serve_with_incoming_shutdown(incoming, stop).await
            };
            if let Err(error) = ended {
                tracing::error!(%listener, %error, "gRPC listener failed");
            }
        });
        Ok(())
    }

    /// Serves a witness's routes until `stop`. They must authenticate their callers.
    pub(crate) fn add_witness(
        &self,
        bound: BoundListener,
        tls: Reloadable<ServerConfig>,
        routes: Routes,
    ) -> Result<(), Error> {
        let log = HandshakeLog::for_witness();
        let incoming = self.accept(bound, Box::new(move || tls.get()), log, None)?;
        let mut stopping = self.stopping();
        let mut server = Server::builder()
            .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
            .concurrency_limit_per_connection(CALLS_PER_CONNECTION_MAX);
        self.tasks.spawn("gRPC server", async move {
            let stop = async move {
                let _stopped = stopping.wait_for(|stop| *stop).await;
            };
            let served = server.add_routes(routes);
            if let Err(error) = served.serve_with_incoming_shutdown(incoming, stop).await {
                tracing::error!(%error, "gRPC listener failed");
            }
        });
        Ok(())
    }

    /// Accepts connections until `stop`. Each handshake calls `tls` for the latest configuration.
    /// `node` learns of the callers whose certificates are rejected.
    fn accept(
        &self,
        bound: BoundListener,
        tls: Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>,
        log: HandshakeLog,
        node: Option<consensus::Node>,
    ) -> Result<impl Stream<Item = std::io::Result<TlsConnection>> + use<>, Error> {
        let listener = bound.listener;
        let cap = DescriptorBudget::current().connections(listener);
        let acceptor = Acceptor::new(bound.port.listen()?, listener.role(), cap);
        let (established, incoming) = mpsc::channel(HANDOVER_QUEUE);
        let mut stopping = self.stopping();
        let for_connections = stopping.clone();
        let set_up = move |socket: tokio::net::TcpStream, _, permit| {
            let stopping = for_connections.clone();
            let (config, established) = (tls(), established.clone());
            let (log, from) = (log.clone(), socket.peer_addr().ok());
            let node = node.clone();
            async move {
                let handshake = TlsConnection::handshake(socket, permit, config, stopping);
                let (result, rejected) = Box::pin(rejected::observe(handshake)).await;
                if let Some((node, (leaf, error))) = node.zip(rejected) {
                    caller_contacts::record_certificate(&node, listener, &leaf, &error);
                }
                match result {
                    Ok(connection) => drop(established.send(connection).await),
                    Err(error) => log.failed(from, &error),
                }
            }
        };
        self.tasks.spawn("accept loop", async move {
            drop(acceptor.run(stopping.wait_for(|stop| *stop), set_up).await);
        });
        Ok(ReceiverStream::new(incoming).map(Ok))
    }

    /// Returns a failure if a listener has ended although the node is not shutting down.
    pub(crate) fn failure(&self) -> Option<TaskFailure> {
        let failure = self.tasks.failure_or_exit();
        failure.filter(|_| !*self.stop.borrow())
    }

    /// Serves a plain HTTP router on a bound listener until `stop`.
    pub(crate) fn add_page(
        &self,
        bound: plain_http::BoundHttpListener,
        page: axum::Router,
    ) -> Result<(), Error> {
        let serve = plain_http::serve(bound.listen()?, page, self.stop.subscribe());
        self.tasks.spawn("HTTP listener", serve);
        Ok(())
    }

    /// Stops accepting calls, and notifies everything that watches `stopping`.
    pub(crate) fn begin_stop(&self) {
        // `send_replace` succeeds even if no receiver is left.
        self.stop.send_replace(true);
    }

    /// Stops accepting calls, waits up to `grace` for those in flight, and cuts the connections.
    pub async fn stop(self, grace: Duration) {
        self.begin_stop();
        self.tasks.join_within(grace).await;
    }
}
