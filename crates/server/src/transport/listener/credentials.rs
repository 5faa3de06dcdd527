//! A node's certificate, private key and trust anchors, loaded into TLS configurations.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use consensus::cluster::monitor::facts;
use credential::backup::Deployment;
use credential::pki::bundle::{Bundle, ChainEnd};
use credential::pki::certificate::{self, Holder};
use credential::pki::key;
use domain::{ClusterId, NodeId};
use input::file::InputFile;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore, ServerConfig};
use tonic::transport::{ClientTlsConfig, Identity};
use zeroize::Zeroizing;

use super::rejected::ReportingVerifier;
use super::{Error, expiries};
use crate::config::Config;
use crate::config::peer_name;
use crate::identity::Listener;

/// The TLS configurations of one node.
pub(crate) struct Credentials {
    /// The node's certificate, and the intermediates that it sends.
    chain: Bundle,
    key_pem: Zeroizing<String>,
    front: ListenerTls,
    back: ListenerTls,
    operator: ListenerTls,
    peer: ListenerTls,
    client: ClientTlsConfig,
    peer_verifier: Arc<WebPkiServerVerifier>,
    expiries: Vec<facts::CertificateExpiry>,
}

struct ListenerTls {
    config: Arc<ServerConfig>,
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
    /// The number of certificates in the trust anchor file that could not be parsed.
    skipped_anchors: usize,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Reads the files. Checks that the key belongs to the certificate, and that clients can accept
    /// its chain.
    pub(crate) fn read(config: &Config) -> Result<Self, Error> {
        let own_chain = read_chain(&config.certificate)?;
        let key_pem = Zeroizing::new(read(&config.private_key)?);
        let key =
            key::der_from_pem(&key_pem).map_err(|error| unusable(&config.private_key, error))?;
        let key_pem = decode::pem::standard_private_key(&key_pem)
            .map_err(|error| unusable(&config.private_key, error))?;
        let peer_anchors = read_anchors(&config.anchors.peer)?;
        // An intermediate among the anchors satisfies this node and its peers. Clients may trust
        // only the root, so they need it in the handshake.
        let chain = own_chain.completed_from(&peer_anchors);
        let mut all_expiries = expiries("node", &own_chain.to_pem());
        let mut load = |listener: Listener| {
            let path = anchor_file(config, listener);
            let anchors = match listener {
                Listener::Peer => peer_anchors.clone(),
                Listener::Front | Listener::Back | Listener::Operator => read_anchors(path)?,
            };
            let name = format!("anchor/{}", listener.role());
            all_expiries.extend(expiries(&name, &anchors.to_pem()));
            let mut roots = RootCertStore::empty();
            let (_, skipped_anchors) =
                roots.add_parsable_certificates(anchors.certificates().iter().cloned());
            if skipped_anchors > 0 {
                tracing::warn!(
                    file = %path.display(),
                    "{skipped_anchors} of its certificates are damaged, and are not trusted"
                );
            }
            let roots = Arc::new(roots);
            let verifier = WebPkiClientVerifier::builder_with_provider(
                Arc::clone(&roots),
                tls_provider::ring(),
            )
            .build()
            .map_err(|_| unusable(path, "all of its certificates are damaged"))?;
            let mut server = tls_provider::server()
                .with_client_cert_verifier(Arc::new(ReportingVerifier(Arc::clone(&verifier))))
                .with_single_cert(chain.certificates().to_vec(), key.clone_key())
                .map_err(|error| key_error(config, &error))?;
            server.alpn_protocols = vec![b"h2".to_vec()];
            Ok::<_, Error>(ListenerTls {
                config: Arc::new(server),
                roots,
                verifier,
                skipped_anchors,
            })
        };
        let back = load(Listener::Back)?;
        let front = load(Listener::Front)?;
        let peer = load(Listener::Peer)?;
        let operator = load(Listener::Operator)?;
        let credentials = Self {
            client: ClientTlsConfig::new()
                .identity(Identity::from_pem(chain.to_pem(), key_pem.as_bytes())),
            peer_verifier: WebPkiServerVerifier::builder_with_provider(
                Arc::clone(&peer.roots),
                tls_provider::ring(),
            )
            .build()
            .map_err(|error| unusable(&config.anchors.peer, error))?,
            chain,
            key_pem,
            front,
            back,
            operator,
            peer,
            expiries: all_expiries,
        };
        let checked = credentials.check_chain(NodeId(config.node));
        checked.map_err(|problem| unusable(&config.certificate, problem))?;
        if let Some(name) = credentials.chain.gap_below_a_root_in(&peer_anchors) {
            tracing::warn!(
                file = %config.certificate.display(),
                "clients that trust only a root in anchors.peer will reject this node; append the intermediate certificate {name:?} to this file"
            );
        }
        Ok(credentials)
    }

    /// Refuses a chain that every client would reject while the health probes pass. A start
    /// tolerates the rest: the probes report expiry, the clock may be wrong after a boot, and only
    /// peers verify the internal name.
    fn check_chain(&self, node: NodeId) -> Result<(), String> {
        use CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};
        match self.verify_as_server(node) {
            Ok(())
            | Err(rustls::Error::InvalidCertificate(
                ExpiredContext { .. } | NotValidYetContext { .. } | NotValidForNameContext { .. },
            )) => Ok(()),
            Err(error) => Err(describe(&error, &self.chain, node)),
        }
    }

    /// Checks new credentials before a reload uses them; a start checks less. No trust anchor may
    /// be damaged, the certificate must name this node, and a peer with the same anchors must
    /// accept it now.
    pub(crate) fn check_replacement(
        &self,
        current: Option<&Self>,
        config: &Config,
        cluster: ClusterId,
    ) -> Result<(), Error> {
        use Listener::{Back, Front, Operator, Peer};
        for listener in [Front, Back, Operator, Peer] {
            if self.tls(listener).skipped_anchors > 0 {
                let path = anchor_file(config, listener);
                return Err(unusable(path, "one of its certificates is damaged"));
            }
        }
        let node = NodeId(config.node);
        self.check_certificate(cluster, node)
            .and_then(|()| current.map_or(Ok(()), |current| self.check_server_name(current, node)))
            .map_err(|problem| unusable(&config.certificate, problem))
    }

    /// Refuses a certificate that lacks the name by which clients know the current one.
    fn check_server_name(&self, current: &Self, node: NodeId) -> Result<(), String> {
        let name = Deployment::server_name_in(&current.chain.to_pem(), &peer_name(node));
        let name = name.and_then(|name| ServerName::try_from(name).ok());
        let (Some(name), Some(leaf)) = (name, self.chain.certificates().first()) else {
            return Ok(());
        };
        let named = ParsedCertificate::try_from(leaf).and_then(|it| verify_server_name(&it, &name));
        named.map_err(|_| {
            format!(
                "it lacks the server name {}, which clients may use. Have it issued with that \
                 name. To drop the name on purpose, restart the node",
                name.to_str()
            )
        })
    }

    fn check_certificate(&self, cluster: ClusterId, node: NodeId) -> Result<(), String> {
        let leaf = self.chain.certificates().first().ok_or("it is empty")?;
        let found = certificate::peer(leaf).map_err(|error| error.to_string())?;
        let holder = Holder::Node(node);
        let expected = certificate::Identity { cluster, holder };
        if found.identity != expected {
            return Err(format!("it names {}, not {expected}", found.identity));
        }
        self.verify_as_server(node)
            .and_then(|()| self.verify_as_client())
            .map_err(|error| describe(&error, &self.chain, node))
    }

    /// Verifies the chain as a peer does that connects to this node. The name is checked last.
    fn verify_as_server(&self, node: NodeId) -> Result<(), rustls::Error> {
        let chain = self.chain.certificates().split_first();
        let (leaf, intermediates) = chain.ok_or(rustls::Error::NoCertificatesPresented)?;
        let name = ServerName::try_from(peer_name(node))
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        WebPkiServerVerifier::builder_with_provider(
            Arc::clone(&self.peer.roots),
            tls_provider::ring(),
        )
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?
        .verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now())
        .map(drop)
    }

    /// Verifies the chain as a peer does that this node connects to.
    fn verify_as_client(&self) -> Result<(), rustls::Error> {
        let chain = self.chain.certificates().split_first();
        let (leaf, intermediates) = chain.ok_or(rustls::Error::NoCertificatesPresented)?;
        self.peer
            .verifier
            .verify_client_cert(leaf, intermediates, UnixTime::now())
            .map(drop)
    }

    /// The node's certificate chain and its PEM private key.
    pub(crate) fn identity(&self) -> (&[CertificateDer<'static>], &str) {
        (self.chain.certificates(), self.key_pem.as_str())
    }

    /// The TLS server configuration of a listener.
    pub(crate) fn server(&self, listener: Listener) -> Arc<ServerConfig> {
        Arc::clone(&self.tls(listener).config)
    }

    /// The TLS client configuration for connecting to peers.
    pub(crate) fn client(&self) -> ClientTlsConfig {
        self.client.clone()
    }

    /// Verifies the peers that this node calls.
    pub(crate) fn peer_verifier(&self) -> Arc<WebPkiServerVerifier> {
        Arc::clone(&self.peer_verifier)
    }

    /// Returns the expiry dates of the node's certificates and of its listeners' trust anchors.
    pub(crate) fn expiries(&self) -> Vec<facts::CertificateExpiry> {
        self.expiries.clone()
    }

    fn tls(&self, listener: Listener) -> &ListenerTls {
        match listener {
            Listener::Front => &self.front,
            Listener::Back => &self.back,
            Listener::Operator => &self.operator,
            Listener::Peer => &self.peer,
        }
    }
}

fn anchor_file(config: &Config, listener: Listener) -> &Path {
    match listener {
        Listener::Front => &config.anchors.front,
        Listener::Back => &config.anchors.back,
        Listener::Operator => &config.anchors.operator,
        Listener::Peer => &config.anchors.peer,
    }
}

fn read(path: &Path) -> Result<String, Error> {
    InputFile::Pem
        .read_text(path)
        .map_err(|source| Error::Read {
            path: path.to_owned(),
            source,
        })
}

/// Reads a PEM file. Returns its text and its certificates.
pub(crate) fn read_certificates(
    path: &Path,
) -> Result<(String, Vec<CertificateDer<'static>>), Error> {
    let pem = read(path)?;
    let certificates = certificate::from_pem(&pem).map_err(|error| unusable(path, error))?;
    Ok((pem, certificates))
}

fn read_bundle(path: &Path) -> Result<Bundle, Error> {
    Bundle::from_pem(&read(path)?).map_err(|error| unusable(path, error))
}

fn read_chain(path: &Path) -> Result<Bundle, Error> {
    let request = path.with_extension("csr");
    if !path.exists() && request.exists() {
        let problem = format!(
            "it does not exist; have your CA sign {}, and save the certificate here, followed by \
             its intermediate certificates",
            request.display()
        );
        return Err(unusable(path, problem));
    }
    read_bundle(path)
}

fn read_anchors(path: &Path) -> Result<Bundle, Error> {
    let anchors = read_bundle(path)?;
    if anchors.has_only_leaves() {
        let problem = "it holds no CA certificate, so every client would be rejected; replace it \
                       with the certificate of the clients' CA";
        return Err(unusable(path, problem));
    }
    Ok(anchors)
}

pub(crate) fn unusable(path: &Path, problem: impl Display) -> Error {
    Error::Unusable {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}

fn key_error(config: &Config, error: &rustls::Error) -> Error {
    if matches!(error, rustls::Error::InvalidCertificate(_)) {
        return unusable(&config.certificate, "its first certificate is damaged");
    }
    if matches!(error, rustls::Error::InconsistentKeys(_)) {
        let certificate = config.certificate.display();
        let problem = format!(
            "it is not the key of the first certificate in {certificate}; the node's own \
             certificate must come before any intermediates"
        );
        return unusable(&config.private_key, problem);
    }
    unusable(&config.private_key, key::Error::Unsupported)
}

/// Explains why the node's own chain was rejected, with the next step.
fn describe(error: &rustls::Error, chain: &Bundle, node: NodeId) -> String {
    use CertificateError::{
        BadSignature, ExpiredContext, NotValidForNameContext, NotValidYetContext, UnknownIssuer,
    };
    const NEW_CA: &str = "To change to a new CA, follow docs/runbooks/rotate-ca.md: every node and \
                          every client must trust it first";
    const REISSUE: &str = "have it issued again as docs/rules/certificates.md, \"Required names\", \
                           describes";
    let rustls::Error::InvalidCertificate(problem) = error else {
        return error.to_string();
    };
    if matches!(problem, UnknownIssuer) {
        match chain.chain_end() {
            Some(ChainEnd::MissingIssuer(name)) => format!(
                "the chain is incomplete: its issuer is not in anchors.peer or in this file. \
                 Append the intermediate certificate {name:?} to this file. {NEW_CA}"
            ),
            Some(ChainEnd::Root(name)) => format!(
                "its chain ends at {name:?}, which is not this cluster's CA; install a \
                 certificate from the CA in anchors.peer. {NEW_CA}"
            ),
            None => format!("its chain does not lead to anchors.peer. {NEW_CA}"),
        }
    } else if matches!(problem, BadSignature) {
        format!(
            "it was signed by another CA with the same name; install a certificate from the CA in \
             anchors.peer. {NEW_CA}"
        )
    } else if matches!(problem, ExpiredContext { .. }) {
        format!(
            "it has expired, or an intermediate certificate has; run `tidemark certificate renew \
             node/{node} --dir DIR`, with --csr for your own CA"
        )
    } else if matches!(problem, NotValidYetContext { .. }) {
        "it is not valid yet; check this machine's clock".to_owned()
    } else if matches!(problem, NotValidForNameContext { .. }) {
        let name = peer_name(node);
        format!("peers would reject it: it lacks the DNS name {name}; {REISSUE}")
    } else if problem.to_string().contains("PathLenConstraintViolated") {
        "its chain has more intermediates than a CA's path length allows; get a certificate from \
         a CA nearer to the root"
            .to_owned()
    } else {
        format!("peers would reject it: {problem}; {REISSUE}")
    }
}
