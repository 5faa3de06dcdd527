//! The directory of nodes, and the gRPC channels to them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::fmt;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use domain::topology::cluster::KeyPin;
use domain::topology::witness::{KeyReader, Settings, WitnessKey};
use domain::{CentreName, ClusterId, NodeId};
use proto::peer::v1::JoinRequest;
use proto::peer::v1::peer_service_client::PeerServiceClient;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::TrustAnchor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use crate::replication::transport::key_filter::KeyFilter;
use crate::replication::transport::versions::{ProtocolHeader, Versions};
use crate::runtime::locks::{lock, read_lock, write_lock};

/// The largest message that a node accepts from another, in bytes. It is several times the largest
/// log entry, because one append may hold several entries.
pub const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The chunk size for file transfers, in bytes.
pub const CHUNK_BYTES: usize = 256 * 1024;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection is closed after silence for the keepalive interval plus its timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// The maximum number of requests that are queued for a connection.
const REQUESTS_QUEUED_MAX: usize = 1024;

/// A peer service client that adds this node's protocol versions to each request.
pub type Client = PeerServiceClient<InterceptedService<Channel, ProtocolHeader>>;

/// A node's entry in the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The node's id. A retired id is never reused.
    pub node: NodeId,
    /// The node's centre.
    pub centre: CentreName,
    /// The host and port of the node's peer listener.
    pub address: String,
}

/// A peer's address is malformed, or the TLS settings for it are unusable.
#[derive(Debug, thiserror::Error)]
#[error("address {address:?} of node {node} cannot be used: {source}")]
pub struct BadAddress {
    node: NodeId,
    address: String,
    source: tonic::transport::Error,
}

/// How connections to peers are secured.
#[derive(Clone)]
pub struct Dialer {
    security: Security,
    /// Addresses that are dialled instead of the registered ones, keyed by configured node number.
    overrides: BTreeMap<NodeId, String>,
    /// Verifies other nodes, in place of the trust anchors in the TLS settings.
    filter: Option<KeyFilter>,
}

#[derive(Clone)]
enum Security {
    Plaintext,
    Through(Arc<Through>),
    Tls {
        config: Box<ClientTlsConfig>,
        name: fn(NodeId) -> String,
    },
}

/// Creates a channel over a custom transport.
type Through = dyn Fn(Endpoint) -> Channel + Send + Sync;

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.security {
            Security::Plaintext => f.write_str("Dialer(plaintext)"),
            Security::Through(_) => f.write_str("Dialer(another transport)"),
            // The configuration holds our private key.
            Security::Tls { .. } => f.write_str("Dialer(mutual TLS)"),
        }
    }
}

impl Dialer {
    /// Returns a dialer that connects without TLS. Use it only for tests within one process.
    #[must_use]
    pub fn plaintext() -> Self {
        Self {
            security: Security::Plaintext,
            overrides: BTreeMap::new(),
            filter: None,
        }
    }

    /// Returns a dialer for a simulated network: `connect` creates each channel, without TLS.
    #[must_use]
    pub fn through(connect: impl Fn(Endpoint) -> Channel + Send + Sync + 'static) -> Self {
        Self {
            security: Security::Through(Arc::new(connect)),
            overrides: BTreeMap::new(),
            filter: None,
        }
    }

    /// Returns a dialer that uses mutual TLS. `name` returns the DNS name that a node's certificate
    /// must have, so that a host which takes over the address cannot impersonate the node.
    #[must_use]
    pub fn tls(config: ClientTlsConfig, name: fn(NodeId) -> String) -> Self {
        Self {
            security: Security::Tls {
                config: Box::new(config),
                name,
            },
            overrides: BTreeMap::new(),
            filter: None,
        }
    }

    /// Verifies nodes with `inner`, and refuses the keys of replaced nodes. The TLS settings must
    /// then have no trust anchor.
    #[must_use]
    pub fn with_verifier(self, inner: Arc<dyn ServerCertVerifier>) -> Self {
        let filter = match self.filter {
            Some(filter) => KeyFilter { inner, ..filter },
            None => KeyFilter {
                inner,
                refused: BTreeSet::new(),
                read_key: |_| None,
            },
        };
        Self {
            filter: Some(filter),
            ..self
        }
    }

    /// Dials these nodes at the given addresses instead of the registered ones. Changing a
    /// registered address needs a quorum, so if all nodes have moved, they can form that quorum
    /// only this way.
    #[must_use]
    pub fn with_overrides(self, overrides: BTreeMap<NodeId, String>) -> Self {
        Self { overrides, ..self }
    }

    fn address<'a>(&'a self, peer: &'a Peer) -> &'a str {
        let address = self.overrides.get(&peer.node.slot());
        address.unwrap_or(&peer.address)
    }

    /// Creates a channel that connects on first use. The host name is resolved for each connection.
    ///
    /// # Errors
    /// `BadAddress` when the address is not a host and port, or the TLS settings are unusable.
    pub fn channel(&self, peer: &Peer) -> Result<Channel, BadAddress> {
        let address = self.address(peer);
        let bad = |source| BadAddress {
            node: peer.node,
            address: address.to_owned(),
            source,
        };
        let secure = |endpoint: Endpoint, config: ClientTlsConfig, name: fn(NodeId) -> String| {
            let config = config.domain_name(name(peer.node.slot()));
            match self.filter.clone() {
                Some(filter) => endpoint.tls_config_with_verifier(config, Arc::new(filter)),
                None => endpoint.tls_config(config),
            }
        };
        self.connect(address, secure).map_err(bad)
    }

    /// `secure` adapts the TLS settings to the server, given the function that names nodes.
    fn connect(
        &self,
        address: &str,
        secure: impl FnOnce(
            Endpoint,
            ClientTlsConfig,
            fn(NodeId) -> String,
        ) -> Result<Endpoint, tonic::transport::Error>,
    ) -> Result<Channel, tonic::transport::Error> {
        let endpoint = match &self.security {
            Security::Plaintext | Security::Through(_) => {
                Endpoint::from_shared(format!("http://{address}"))?
            }
            Security::Tls { config, name } => {
                let endpoint = Endpoint::from_shared(format!("https://{address}"))?;
                secure(endpoint, config.as_ref().clone(), *name)?
            }
        };
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .tcp_nodelay(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .buffer_size(REQUESTS_QUEUED_MAX);
        Ok(match &self.security {
            Security::Through(connect) => connect(endpoint),
            Security::Plaintext | Security::Tls { .. } => endpoint.connect_lazy(),
        })
    }
}

/// The DNS name in a witness's self-signed certificate, and the only part of its subject: a common
/// name of type `UTF8String`. The certificate must not be a CA's.
pub const WITNESS_NAME: &str = "witness.tidemark.internal";

/// Returns the anchor of a witness's certificate. Its key is its identity, so it needs no CA.
fn witness_anchor(key: WitnessKey) -> TrustAnchor<'static> {
    // The DER contents of a name with one common name of 25 bytes, and of an Ed25519 public key.
    const NAME_PREFIX: &[u8] = b"\x31\x22\x30\x20\x06\x03\x55\x04\x03\x0c\x19";
    const KEY_PREFIX: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
    TrustAnchor {
        subject: [NAME_PREFIX, WITNESS_NAME.as_bytes()].concat().into(),
        subject_public_key_info: [KEY_PREFIX, &key.0].concat().into(),
        name_constraints: None,
    }
}

/// Whether a call failed because the host's name did not resolve. The type of hyper's error is
/// private, so only its text shows that.
fn is_unresolved(status: &tonic::Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| cause.to_string() == "dns error")
}

/// Returns the innermost cause of a failed call, for an operator.
pub(crate) fn root_cause(status: &tonic::Status) -> String {
    if is_unresolved(status) {
        return "its name does not resolve".to_owned();
    }
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    let root = causes.last().map(ToString::to_string);
    root.unwrap_or_else(|| status.message().to_owned())
}

/// The directory of the cluster's nodes, this one included.
#[derive(Debug, Clone)]
pub struct Peers {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    cluster: ClusterId,
    me: NodeId,
    /// Locked while channels are created, so that no channel is built from outdated TLS settings.
    dialer: Mutex<Dialer>,
    version_header: ProtocolHeader,
    connected: RwLock<BTreeMap<NodeId, PeerChannels>>,
}

/// How far a node in the directory is believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// It belongs to a centre.
    Member,
    /// It has yet to leave a Raft group, or this node's list of members is out of date.
    Unlisted,
    /// It stays in the directory so that it can be fenced and read. Its key may be in other hands.
    Removed,
}

#[derive(Debug, Clone)]
struct PeerChannels {
    peer: Peer,
    trust: Trust,
    messages: Channel,
    files: Channel,
}

impl PeerChannels {
    fn new(dialer: &Dialer, peer: Peer, trust: Trust) -> Result<Self, BadAddress> {
        Ok(Self {
            messages: dialer.channel(&peer)?,
            files: dialer.channel(&peer)?,
            peer,
            trust,
        })
    }
}

impl Peers {
    /// Creates the directory of node `me` with these nodes.
    ///
    /// # Errors
    /// `BadAddress` when an address is unusable.
    pub fn new(
        cluster: ClusterId,
        me: NodeId,
        dialer: Dialer,
        versions: &Versions,
        peers: impl IntoIterator<Item = Peer>,
    ) -> Result<Self, BadAddress> {
        let directory = Self {
            inner: Arc::new(Inner {
                cluster,
                me,
                dialer: Mutex::new(dialer),
                version_header: ProtocolHeader::new(versions),
                connected: RwLock::new(BTreeMap::new()),
            }),
        };
        for peer in peers {
            directory.register(peer)?;
        }
        Ok(directory)
    }

    /// Adds a node, or changes the address of a known node.
    ///
    /// # Errors
    /// `BadAddress` when the address is unusable. The directory is then unchanged.
    pub fn register(&self, peer: Peer) -> Result<(), BadAddress> {
        let dialer = lock(&self.inner.dialer);
        let connected = PeerChannels::new(&dialer, peer, Trust::Member)?;
        write_lock(&self.inner.connected).insert(connected.peer.node, connected);
        Ok(())
    }

    /// Replaces the directory with these members and retired nodes. Keeps the channels of unchanged
    /// nodes, and skips any node whose address is unusable.
    pub(crate) fn replace_all(&self, nodes: Vec<(Peer, Trust)>) {
        let dialer = lock(&self.inner.dialer);
        let mut wanted = BTreeMap::new();
        for (peer, trust) in nodes {
            let known = read_lock(&self.inner.connected).get(&peer.node).cloned();
            let connected = match known.filter(|known| known.peer == peer) {
                Some(known) => Ok(PeerChannels { trust, ..known }),
                None => PeerChannels::new(&dialer, peer, trust),
            };
            match connected {
                Ok(connected) => drop(wanted.insert(connected.peer.node, connected)),
                Err(error) => tracing::error!(%error, "a node cannot be reached"),
            }
        }
        *write_lock(&self.inner.connected) = wanted;
    }

    /// Uses a new certificate and new trust anchors for later calls. Calls in progress continue on
    /// their connections.
    ///
    /// # Errors
    /// `BadAddress` when the settings are unusable; nothing is changed.
    pub fn replace_tls(
        &self,
        tls: ClientTlsConfig,
        verifier: Arc<dyn ServerCertVerifier>,
    ) -> Result<(), BadAddress> {
        let mut dialer = lock(&self.inner.dialer);
        let mut next = dialer.clone().with_verifier(verifier);
        if let Security::Tls { config, .. } = &mut next.security {
            **config = tls;
        }
        self.redial(&mut dialer, next)
    }

    /// Makes later calls refuse a node that presents one of these keys.
    pub(crate) fn refuse_keys(
        &self,
        refused: BTreeSet<KeyPin>,
        read_key: KeyReader,
    ) -> Result<(), BadAddress> {
        let mut dialer = lock(&self.inner.dialer);
        let Some(old) = dialer.filter.as_ref().filter(|old| old.refused != refused) else {
            return Ok(());
        };
        let inner = Arc::clone(&old.inner);
        let next = Dialer {
            filter: Some(KeyFilter {
                inner,
                refused,
                read_key,
            }),
            ..dialer.clone()
        };
        self.redial(&mut dialer, next)
    }

    fn redial(&self, dialer: &mut Dialer, next: Dialer) -> Result<(), BadAddress> {
        let mut renewed = read_lock(&self.inner.connected).clone();
        for known in renewed.values_mut() {
            *known = PeerChannels::new(&next, known.peer.clone(), known.trust)?;
        }
        *write_lock(&self.inner.connected) = renewed;
        *dialer = next;
        Ok(())
    }

    /// Checks that a node's peer listener responds at the given address, ignoring any override.
    ///
    /// # Errors
    /// A message for the operator that says why the call failed.
    #[crate::boxed]
    pub async fn probe(&self, peer: &Peer) -> Result<(), String> {
        let dialer = lock(&self.inner.dialer)
            .clone()
            .with_overrides(BTreeMap::new());
        let channel = dialer.channel(peer).map_err(|error| error.to_string())?;
        let mut client = self.limited(channel);
        // `Join` changes nothing, so it is safe as a probe. TLS proves which node responds, and a
        // successful call proves that the port serves the peer service.
        let call = client.join(JoinRequest {
            is_empty: false,
            cluster: self.cluster().0.to_vec().into(),
            place: self.me().slot().0,
            fenced: None,
        });
        match tokio::time::timeout(PROBE_TIMEOUT, call).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(root_cause(&status)),
            Err(_) => Err("the connection timed out".to_owned()),
        }
    }

    /// Creates a channel to a witness, with this node's certificate.
    ///
    /// # Errors
    /// If the address or the TLS settings are unusable.
    pub fn witness_channel(&self, witness: &Settings) -> Result<Channel, String> {
        let secure = |endpoint: Endpoint, config: ClientTlsConfig, _| {
            let config = config.trust_anchor(witness_anchor(witness.key));
            endpoint.tls_config(config.domain_name(WITNESS_NAME))
        };
        let channel = lock(&self.inner.dialer).connect(&witness.address, secure);
        channel.map_err(|error| error.to_string())
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.inner.cluster
    }

    /// This node's id.
    #[must_use]
    pub fn me(&self) -> NodeId {
        self.inner.me
    }

    /// The nodes of both centres, this one included, in the order of their ids.
    #[must_use]
    pub fn all(&self) -> Vec<Peer> {
        let connected = read_lock(&self.inner.connected);
        let members = connected
            .values()
            .filter(|entry| entry.trust == Trust::Member);
        members.map(|entry| entry.peer.clone()).collect()
    }

    /// Every other known node, including retired ones, in the order of their ids.
    #[must_use]
    pub fn others(&self) -> Vec<Peer> {
        let connected = read_lock(&self.inner.connected);
        let others = connected.values().map(|entry| &entry.peer);
        let others = others.filter(|peer| peer.node != self.inner.me);
        others.cloned().collect()
    }

    /// The ids of [`Self::others`]. Use a removed node's data only if a hash verifies it.
    pub(crate) fn other_and_removed_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.others().into_iter().map(|peer| peer.node)
    }

    /// The ids of the other nodes whose word counts.
    pub(crate) fn other_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        let peers = self.clone();
        self.other_and_removed_ids()
            .filter(move |node| peers.is_trusted(*node))
    }

    /// Whether the node is in the directory, and not known to be removed.
    pub(crate) fn is_trusted(&self, node: NodeId) -> bool {
        let connected = read_lock(&self.inner.connected);
        connected
            .get(&node)
            .is_some_and(|entry| entry.trust != Trust::Removed)
    }

    /// The nodes of a centre, in the order of their ids.
    #[must_use]
    pub fn of_centre(&self, centre: &CentreName) -> Vec<NodeId> {
        self.all()
            .into_iter()
            .filter(|peer| peer.centre == *centre)
            .map(|peer| peer.node)
            .collect()
    }

    /// A node's directory entry.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<Peer> {
        let connected = read_lock(&self.inner.connected);
        Some(connected.get(&node)?.peer.clone())
    }

    /// The peer's host name, if a call to it failed because that name did not resolve.
    pub(crate) fn unresolved_name(&self, peer: &Peer, failure: &tonic::Status) -> Option<String> {
        let dialer = is_unresolved(failure).then(|| lock(&self.inner.dialer))?;
        let (host, _port) = dialer.address(peer).rsplit_once(':')?;
        Some(host.to_owned())
    }

    /// A client for messages to a node; none if the node is unknown.
    #[must_use]
    pub fn client(&self, node: NodeId) -> Option<Client> {
        let connected = read_lock(&self.inner.connected);
        Some(self.limited(connected.get(&node)?.messages.clone()))
    }

    /// A client for long transfers to or from a node; none if the node is unknown.
    #[must_use]
    pub fn file_client(&self, node: NodeId) -> Option<Client> {
        let connected = read_lock(&self.inner.connected);
        Some(self.limited(connected.get(&node)?.files.clone()))
    }

    fn limited(&self, channel: Channel) -> Client {
        PeerServiceClient::with_interceptor(channel, self.inner.version_header.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }
}
