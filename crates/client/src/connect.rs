//! Mutual-TLS channels to nodes.

use std::fmt;
use std::time::Duration;

use decode::pem;
use tonic::transport::{self, Certificate, Channel, ClientTlsConfig, Identity};

/// How long a node may take to accept a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A machine that has moved or failed sends no error. A connection that is silent for the sum of
/// these two is closed, and the next call resolves the node's name again.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection to one listener of one node.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The node's id.
    pub node: u64,
    /// The name of the node's centre, as the cluster spells it.
    pub centre: String,
    /// The channel. It connects on first use and reconnects after a failure.
    pub channel: Channel,
}

/// An address or a PEM file is invalid. An unreachable node is reported by the first call instead.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {address}: {cause}")]
pub struct ConnectError {
    address: String,
    cause: String,
}

/// A caller's client certificate, and the CA and name that nodes must present.
#[derive(Clone)]
pub struct Tls(Result<ClientTlsConfig, String>);

impl Tls {
    /// Builds the settings from PEM texts. `server_name` is the DNS name in the nodes' certificates.
    /// A fault in a text is reported when a channel is built.
    #[must_use]
    pub fn from_pem(ca: &str, certificate: &str, key: &str, server_name: &str) -> Self {
        let unusable = |what: &str, error: pem::Error| format!("expected {what}, but {error}");
        let config = || -> Result<_, String> {
            let ca = pem::standard_certificates(ca)
                .map_err(|error| unusable("the CA's certificate", error))?;
            let chain = pem::standard_certificates(certificate)
                .map_err(|error| unusable("the caller's certificate", error))?;
            let key = pem::standard_private_key(key)
                .map_err(|error| unusable("the caller's key", error))?;
            Ok(ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(ca))
                .identity(Identity::from_pem(chain, key.as_bytes()))
                .domain_name(server_name))
        };
        Self(config())
    }

    /// Returns tonic's channel builder for `host:port`, for callers that need their own connector.
    ///
    /// # Errors
    /// If the address or a PEM text is invalid.
    pub fn builder(&self, address: &str) -> Result<transport::Endpoint, ConnectError> {
        let failed = |cause| ConnectError {
            address: address.to_owned(),
            cause,
        };
        let config = self.0.clone().map_err(failed)?;
        let builder = transport::Endpoint::from_shared(format!("https://{address}"))
            .and_then(|builder| builder.tls_config(config))
            .map_err(|error| {
                // tonic's own text is only "transport error".
                let cause = std::error::Error::source(&error);
                failed(cause.map_or_else(|| error.to_string(), ToString::to_string))
            })?;
        Ok(Self::with_timeouts(builder))
    }

    /// Sets the usual timeouts and keep-alives, for callers that do their own TLS.
    #[must_use]
    pub fn with_timeouts(builder: transport::Endpoint) -> transport::Endpoint {
        builder
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .tcp_nodelay(true)
    }

    /// Returns a channel to `host:port` that connects on first use. Needs a Tokio runtime.
    ///
    /// The host is an IP address or a DNS name. A name is resolved for each new connection.
    ///
    /// # Errors
    /// If the address or a PEM text is invalid.
    pub fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        Ok(self.builder(address)?.connect_lazy())
    }

    /// Like [`Tls::channel`], labelled with the node and its centre for use in a pool.
    ///
    /// # Errors
    /// If the address or a PEM text is invalid.
    pub fn endpoint(
        &self,
        node: u64,
        centre: &str,
        address: &str,
    ) -> Result<Endpoint, ConnectError> {
        Ok(Endpoint {
            node,
            centre: centre.to_owned(),
            channel: self.channel(address)?,
        })
    }
}

/// Hides the private key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}
