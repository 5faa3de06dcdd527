//! The edge of a simulated node, in builds with the feature `simulation` alone (docs/reliability.md): the
//! same handlers behind the same gate, in one thread. A connection says which certificate its caller
//! has, passwords cost little, and mail goes to whoever takes it.
//!
//! Deliberately absent: the listeners' TLS, operators' services, and what a node does beside its
//! callers' questions: mailing notices, watching its key file, signing checkpoints.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use consensus::Node;
use credential::Entropy;
use credential::keys::keyring::Keyring;
use credential::password::phc::Params;
use credential::pki::card::Anchors;
use futures::Stream;
use http::Request;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::admission::hashing::Pool;
use crate::config::reloadable::Reloadable;
use crate::edge::read_log::Reads;
use crate::edge::{Edge, Parts};
use crate::mail::Outbox;
use crate::node::Error;
use crate::rpc;
use crate::transport::gate::{Gate, Register};
use crate::transport::identity::Listener;
use crate::transport::method_table::Table;

/// How long a password takes to be hashed.
pub(crate) const HASH_TAKES: Duration = Duration::from_millis(20);
/// Passwords that may wait for it.
const QUEUE: usize = 64;

/// The rpcs, which every node of the process has alike.
static TABLE: OnceLock<Table> = OnceLock::new();

/// Takes a mail, as it is sent.
pub type Taken = Arc<dyn Fn(&str) + Send + Sync>;

/// The certificate that a caller has, by its connection.
#[derive(Debug, Clone)]
pub struct Shown(Arc<Vec<Vec<u8>>>);

impl Shown {
    /// A caller with this certificate, in DER.
    #[must_use]
    pub fn new(certificate: &[u8]) -> Self {
        Self(Arc::new(vec![certificate.to_vec()]))
    }

    pub(crate) fn by(request: &Request<Body>) -> Option<Arc<Vec<Vec<u8>>>> {
        let shown = request.extensions().get::<Self>();
        shown.map(|shown| Arc::clone(&shown.0))
    }
}

/// What a guess at a password costs here.
#[must_use]
pub fn params() -> Params {
    Params::new(64, 1, 1).unwrap_or(Params::STANDARD)
}

/// What a simulated edge is made of.
pub struct Given {
    /// The node and its lines.
    pub node: Node,
    /// The keys.
    pub keyring: Keyring,
    /// Where randomness comes from: the seed.
    pub entropy: Arc<dyn Entropy>,
    /// Who takes its mail.
    pub taken: Taken,
    /// True once the node stops.
    pub stopping: watch::Receiver<bool>,
}

fn table() -> Result<Table, Error> {
    if let Some(table) = TABLE.get() {
        return Ok(table.clone());
    }
    let table = Table::read()?;
    Ok(TABLE.get_or_init(|| table).clone())
}

/// The edge of a node that runs.
///
/// # Errors
/// When the disk refuses the trail of what is read here.
pub fn edge(given: Given) -> Result<Edge, Error> {
    let params = params();
    let no_cards = Anchors::from_certificates(&[]).map_err(|source| Error::Cards {
        path: PathBuf::new(),
        source,
    })?;
    Ok(Edge::new(Parts {
        pool: Pool::start(1, QUEUE, params, Arc::clone(&given.entropy))?,
        reads: Reads::open(&given.node)?,
        node: given.node,
        keyring: given.keyring,
        entropy: given.entropy,
        breached: None,
        authenticator_issuer: crate::config::authenticator::AuthenticatorIssuer::default(),
        params,
        outbox: Outbox::taken_by(given.taken)?,
        anchors: Reloadable::new(no_cards),
        anchors_pem: Reloadable::new(String::new()),
        table: table()?,
        fence_hook: None,
        deployment: None,
        card_identity: credential::pki::card::CardIdentity::default(),
        card_urls: None,
        stopping: given.stopping,
    }))
}

/// Serves what this listener has to whoever connects, until there is nobody more.
///
/// # Errors
/// The transport's.
pub async fn serve<C>(
    edge: &Edge,
    listener: Listener,
    incoming: impl Stream<Item = io::Result<C>>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
where
    C: AsyncRead + AsyncWrite + Connected<ConnectInfo = Shown> + Unpin + Send + 'static,
{
    let known = edge.clone();
    let register: Register = Arc::new(move || known.node().main().state());
    let gate = Gate::new(listener, edge.parts().table.clone(), register);
    let routes = rpc::routes(edge, listener)?;
    let mut server = Server::builder().layer(gate);
    server
        .add_routes(routes)
        .serve_with_incoming(incoming)
        .await?;
    Ok(())
}
