//! A front end that is configured once, and knows only the service's DNS name.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use client::Endpoint;
use client::Tls;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Uri};

use crate::Cluster;

/// A front end's fixed configuration. It has no IP address: the name is resolved on each connect.
#[derive(Debug, Clone)]
pub struct Client {
    port: u16,
    tls: Tls,
}

/// One client's view of the service's DNS record. Other clients may have a newer address.
#[derive(Debug, Clone)]
pub struct Resolver(Arc<Mutex<IpAddr>>);

impl Resolver {
    /// Resolves the name to this address.
    #[must_use]
    pub fn new(address: IpAddr) -> Self {
        Self(Arc::new(Mutex::new(address)))
    }

    /// Changes the address for new connections. Existing connections are unaffected.
    ///
    /// # Panics
    /// If the mutex is poisoned.
    pub fn set(&self, address: IpAddr) {
        *self.0.lock().unwrap() = address;
    }

    fn address(&self) -> IpAddr {
        *self.0.lock().unwrap()
    }
}

impl Client {
    /// Loads the first front end's identity from the files that `tidemark init` wrote.
    ///
    /// # Panics
    /// If there is no front end, or one of its files is missing.
    #[must_use]
    pub fn configured(cluster: &Cluster, name: &str, port: u16) -> Self {
        let profile = cluster.profile();
        let file = profile.file();
        let read = |path: &_| profile.text(path).unwrap();
        let identity = file.front_ends.values().next().unwrap();
        let tls = Tls::from_pem(
            &read(&file.ca),
            &read(&identity.cert),
            &read(&identity.key),
            name,
        );
        Self { port, tls }
    }

    fn endpoint(&self, address: IpAddr) -> tonic::transport::Endpoint {
        let address = SocketAddr::new(address, self.port);
        self.tls.builder(&address.to_string()).unwrap()
    }

    /// A channel to one address.
    #[must_use]
    pub fn dial(&self, address: IpAddr) -> Channel {
        self.endpoint(address).connect_lazy()
    }

    /// A channel that resolves the name on every connect, like a client configured with a DNS name.
    #[must_use]
    pub fn call(&self, name: &Resolver) -> Channel {
        let (name, port) = (name.clone(), self.port);
        let connector = tower::service_fn(move |_: Uri| {
            let address = (name.address(), port);
            async move { TcpStream::connect(address).await.map(TokioIo::new) }
        });
        // The address in the endpoint is never dialled.
        self.endpoint(IpAddr::from([127, 0, 0, 1]))
            .connect_with_connector_lazy(connector)
    }
}

/// Wraps a channel for `Cluster`'s login helpers. The centre is only a label.
#[must_use]
pub fn as_endpoints(channel: Channel, centre: &str) -> [Endpoint; 1] {
    [Endpoint {
        node: 0,
        centre: centre.to_owned(),
        channel,
    }]
}
