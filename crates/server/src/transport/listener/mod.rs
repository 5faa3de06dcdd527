//! The four gRPC listeners, each with mutual TLS and its own trust anchors.
//!
//! All are bound before anything else starts, so that a port in use fails early. They refuse
//! connections until the node can serve.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use consensus::cluster::monitor::facts;
use consensus::runtime::tasks::{TaskFailure, TaskSet};
use credential::pki::certificate;
use futures::{Stream, StreamExt as _};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_web::GrpcWebLayer;

use crate::config::reloadable::Reloadable;
use crate::config::web::WebOrigins;
use crate::identity::Listener;
use crate::transport::gate::Gate;
use crate::transport::plain_http;

mod acceptor;
mod connection;
mod credentials;
mod descriptors;
mod handshake_log;
mod port;

pub(crate) use acceptor::Acceptor;
use connection::TlsConnection;
pub(crate) use credentials::Credentials;
pub(crate) use descriptors::DescriptorBudget;
use handshake_log::HandshakeLog;
pub(crate) use port::Port;

/// Most calls under way on one connection.
const CALLS_A_CONNECTION_MAX: usize = 256;
/// Connections that have completed their handshake and wait for the gRPC server.
const HANDOVER_QUEUE: usize = 64;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a listener cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address cannot be bound.
    #[error(
        "cannot listen at {address} (listen.{listener}): {source}; free the port or change node.toml"
    )]
    Bind {
        /// Which listener.
        listener: Listener,
        /// Where.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// A bound address cannot begin to listen.
    #[error("cannot listen at {address}: {source}; free the port or change node.toml")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// A certificate, key or anchor cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The address for load balancers cannot be bound.
    #[error(
        "cannot listen at {address} (listen.health or listen.metrics): {source}; free the port or change node.toml"
    )]
    BindHealth {
        /// Where.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// The card listener's address cannot be bound.
    #[error("cannot listen at {address} for smartcards (card_login.listen): {source}")]
    BindCard {
        /// Where.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// A certificate, key or anchor file has the wrong contents.
    #[error("cannot use {path}: {problem}")]
    Unusable {
        /// Which file.
        path: PathBuf,
        /// Why.
        problem: String,
    },
}

/// When the certificates of a PEM text expire.
pub(crate) fn expiries(name: &str, pem: &str) -> Vec<facts::Certificate> {
    let certificates = certificate::from_pem(pem).unwrap_or_default();
    let ends = certificates
        .iter()
        .filter_map(|der| certificate::not_after(der).ok());
    ends.map(|not_after| facts::Certificate {
        name: name.to_owned(),
        not_after,
    })
    .collect()
}

/// Where a node listens, with the ports that were given for port 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// For front ends.
    pub front: SocketAddr,
    /// For back ends.
    pub back: SocketAddr,
    /// For operators.
    pub operator: SocketAddr,
    /// For the other nodes.
    pub peer: SocketAddr,
    /// For load balancers, if it is configured.
    pub health: Option<SocketAddr>,
    /// For a monitoring system, if it is configured.
    pub metrics: Option<SocketAddr>,
    /// For browsers with smartcards, if it is configured.
    pub card: Option<SocketAddr>,
}

/// A listener that has its address and serves nobody yet.
#[derive(Debug)]
pub struct Bound {
    listener: Listener,
    port: Port,
}

impl Bound {
    /// Takes an address; any free port for port 0.
    ///
    /// # Errors
    /// `Bind`.
    pub fn at(listener: Listener, address: SocketAddr) -> Result<Self, Error> {
        let failed = |source| Error::Bind {
            listener,
            address,
            source,
        };
        let port = Port::reserve(address).map_err(failed)?;
        Ok(Self { listener, port })
    }

    /// The address, with its port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }
}

/// The listeners that are being served.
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
    /// Tells streams that never end by themselves that they must.
    #[must_use]
    pub fn stopping(&self) -> watch::Receiver<bool> {
        self.stop.subscribe()
    }

    /// Serves the routes at a bound listener until `stop`, by gRPC-Web too if pages of some
    /// origins may call.
    pub(crate) fn add(
        &self,
        bound: Bound,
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
            server = server.concurrency_limit_per_connection(CALLS_A_CONNECTION_MAX);
        }
        let incoming = self.accept(bound, credentials)?;
        let mut stopping = self.stop.subscribe();
        let web = web.clone();
        self.tasks.spawn("gRPC server", async move {
            let stop = async move {
                // The sender is gone only when the node is.
                let _stopped = stopping.wait_for(|stop| *stop).await;
            };
            let ended = if web.is_empty() {
                let served = server.layer(gate).add_routes(routes);
                served.serve_with_incoming_shutdown(incoming, stop).await
            } else {
                // The gate is innermost: it and the services see gRPC alone.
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

    /// Accepts connections until `stop`. Each handshake uses the credentials of that moment.
    fn accept(
        &self,
        bound: Bound,
        credentials: Reloadable<Credentials>,
    ) -> Result<impl Stream<Item = std::io::Result<TlsConnection>> + use<>, Error> {
        let listener = bound.listener;
        let cap = DescriptorBudget::current().connections(listener);
        let acceptor = Acceptor::new(bound.port.listen()?, listener.role(), cap);
        let (established, incoming) = mpsc::channel(HANDOVER_QUEUE);
        let log = HandshakeLog::new(listener);
        let accepting = acceptor.run(move |socket, permit| {
            let (config, established) = (credentials.get().server(listener), established.clone());
            let (log, from) = (log.clone(), socket.peer_addr().ok());
            async move {
                match TlsConnection::handshake(socket, permit, config).await {
                    Ok(connection) => drop(established.send(connection).await),
                    Err(error) => log.failed(from, &error),
                }
            }
        });
        let mut stopping = self.stopping();
        self.tasks.spawn("accept loop", async move {
            tokio::select! {
                () = accepting => {}
                _ = stopping.wait_for(|stop| *stop) => {}
            }
        });
        Ok(ReceiverStream::new(incoming).map(Ok))
    }

    /// A listener that has ended although the node is not stopping.
    pub(crate) fn failure(&self) -> Option<TaskFailure> {
        let failure = self.tasks.failure_or_exit();
        failure.filter(|_| !*self.stop.borrow())
    }

    /// Answers with one page at a bound listener until `stop`.
    pub(crate) fn add_page(
        &self,
        bound: plain_http::Bound,
        page: axum::Router,
    ) -> Result<(), Error> {
        let serve = plain_http::serve(bound.listen()?, page, self.stop.subscribe());
        self.tasks.spawn("HTTP listener", serve);
        Ok(())
    }

    /// Takes no more calls, and notifies everything that watches `stopping`.
    pub(crate) fn begin_stop(&self) {
        // Nobody may be listening any more; then nothing is left to stop.
        self.stop.send_replace(true);
    }

    /// Takes no more calls, and waits up to `grace` for those in flight.
    pub async fn stop(self, grace: Duration) {
        self.begin_stop();
        self.tasks.join_within(grace).await;
    }
}
