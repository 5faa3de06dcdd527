//! HTTPS on the portal's port, for a host at which neither browsers nor clients accept plain HTTP.
//!
//! The port keeps serving plain HTTP, because a team's own proxy may end TLS, as in production.

use std::future::pending;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use credential::pki::certificate::Holder;
use credential::pki::subject::Subject;
use domain::{ClusterId, NodeId, UnixMs};
use server::config::address::Host;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::ports::Target;
use crate::bootstrap::certificates::{CERTIFICATE_DAYS, Ca, CaRole, not_made, valid_for};
use crate::exit::Failure;

/// The first byte of a TLS connection. No HTTP request begins with it.
const HANDSHAKE_RECORD: u8 = 0x16;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// The portal's certificate, once it has one.
#[derive(Clone, Default)]
pub(super) struct Https(Arc<OnceLock<TlsAcceptor>>);

impl Https {
    /// Has the nodes' CA certify the host, so that callers need to trust only one file.
    pub(super) fn enable(
        &self,
        host: &Host,
        folder: &Path,
        cluster: ClusterId,
        now: UnixMs,
    ) -> Result<(), Failure> {
        // Only a node's certificate is valid for a server. This one's key never leaves memory.
        let subject = Subject {
            names: host.name().map(str::to_owned).into_iter().collect(),
            addresses: host.ip().into_iter().collect(),
            ..Subject::new(Some(cluster), Holder::Node(NodeId(1)))
        };
        let ca = Ca::load(folder, CaRole::Peer, now, "start tidemark dev again")?;
        let issued = ca.issue(&subject, None, valid_for(CERTIFICATE_DAYS, now));
        let issued = issued.map_err(not_made)?;
        let config = issued.key_and_certificate().and_then(|(key, certificate)| {
            let key = decode::pem::private_key(key).ok()?;
            let chain = decode::pem::certificates(certificate).ok()?;
            tls_provider::server()
                .with_no_client_auth()
                .with_single_cert(chain, key)
                .ok()
        });
        let unusable = || Failure::internal("cannot use the portal's new certificate");
        let acceptor = TlsAcceptor::from(Arc::new(config.ok_or_else(unusable)?));
        self.0.get_or_init(|| acceptor);
        Ok(())
    }

    /// Connects the client to the portal, and ends TLS if the client begins it.
    pub(super) async fn carry(self, client: TcpStream, portal: Target) {
        let Some(acceptor) = self.0.get() else {
            return portal.relay(client).await;
        };
        let mut first = [0];
        let Ok(Ok(_)) = timeout(HANDSHAKE_TIMEOUT, client.peek(&mut first)).await else {
            return;
        };
        if first != [HANDSHAKE_RECORD] {
            return portal.relay(client).await;
        }
        if let Ok(Ok(mut client)) = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(client)).await {
            portal.carry(&mut client, pending()).await;
        }
    }
}
