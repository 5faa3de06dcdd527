//! Resolves and binds the addresses of `[listen]`.

use std::net::SocketAddr;

use super::Error;
use crate::config::Listen;
use crate::config::address::HostPort;
use crate::identity::Listener;
use crate::transport::listener::BoundListener;
use crate::transport::plain_http::BoundHttpListener;

/// The node's sockets, before they are served.
pub(super) struct BoundListeners {
    pub(super) front: BoundListener,
    pub(super) back: BoundListener,
    pub(super) operator: BoundListener,
    pub(super) peer: BoundListener,
    pub(super) health: Option<BoundHttpListener>,
    pub(super) metrics: Option<BoundHttpListener>,
}

pub(super) async fn bind(listen: &Listen) -> Result<BoundListeners, Error> {
    Ok(BoundListeners {
        front: bind_grpc(Listener::Front, &listen.front).await?,
        back: bind_grpc(Listener::Back, &listen.back).await?,
        operator: bind_grpc(Listener::Operator, &listen.operator).await?,
        peer: bind_grpc(Listener::Peer, &listen.peer).await?,
        health: bind_page("health", listen.health.as_ref()).await?,
        metrics: bind_page("metrics", listen.metrics.as_ref()).await?,
    })
}

async fn bind_grpc(listener: Listener, address: &HostPort) -> Result<BoundListener, Error> {
    let address = resolve(&listener.to_string(), address).await?;
    Ok(BoundListener::bind(listener, address)?)
}

async fn bind_page(key: &str, at: Option<&HostPort>) -> Result<Option<BoundHttpListener>, Error> {
    match at {
        Some(at) => Ok(Some(BoundHttpListener::bind(resolve(key, at).await?)?)),
        None => Ok(None),
    }
}

/// Resolves the address of `listen.<key>`.
pub(super) async fn resolve(key: &str, address: &HostPort) -> Result<SocketAddr, Error> {
    let host = address.host();
    let resolved = address.resolve().await.map_err(|error| Error::Setting {
        key: format!("listen.{key}"),
        problem: format!("cannot resolve {host}: {error}; check the name, or use an IP address"),
    })?;
    // Warn if a host name resolves to loopback. This is a common mistake, because Debian's
    // installer maps the machine's own name to 127.0.1.1.
    let is_public_name = |name: &str| name.rsplit('.').next() != Some("localhost");
    if resolved.ip().is_loopback() && host.name().is_some_and(is_public_name) {
        tracing::warn!(
            "listen.{key}: {host} resolves to {}, which other machines cannot reach; check /etc/hosts",
            resolved.ip()
        );
    }
    Ok(resolved)
}
