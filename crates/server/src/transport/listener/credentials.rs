//! A node's certificate, private key and trust anchors, loaded into TLS configurations.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use consensus::cluster::monitor::facts;
use credential::pki::certificate::{self, Holder};
use domain::{ClusterId, NodeId};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, RootCertStore, ServerConfig};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use zeroize::Zeroizing;

use super::{Error, expiries};
use crate::config::Config;
use crate::config::input_file::InputFile;
use crate::config::peer_name;
use crate::identity::Listener;

/// The TLS configurations of one node.
pub(crate) struct Credentials {
    chain: Vec<CertificateDer<'static>>,
    front: ListenerTls,
    back: ListenerTls,
    operator: ListenerTls,
    peer: ListenerTls,
    client: ClientTlsConfig,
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
    /// Reads the files, and checks that the key belongs to the certificate.
    pub(crate) fn read(config: &Config) -> Result<Self, Error> {
        let (chain_pem, chain) = read_certificates(&config.certificate)?;
        let key_pem = Zeroizing::new(read(&config.private_key)?);
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| {
            unusable(
                &config.private_key,
                "it holds no unencrypted PEM private key",
            )
        })?;
        let mut all_expiries = expiries("node", &chain_pem);
        let mut load = |listener: Listener| {
            let path = anchor_file(config, listener);
            let (pem, anchors) = read_certificates(path)?;
            all_expiries.extend(expiries(&format!("anchor/{}", listener.role()), &pem));
            let mut roots = RootCertStore::empty();
            let (_, skipped_anchors) = roots.add_parsable_certificates(anchors);
            let roots = Arc::new(roots);
            let verifier = WebPkiClientVerifier::builder(Arc::clone(&roots))
                .build()
                .map_err(|_| unusable(path, "it holds no usable trust anchor"))?;
            let mut server = ServerConfig::builder()
                .with_client_cert_verifier(Arc::clone(&verifier))
                .with_single_cert(chain.clone(), key.clone_key())
                .map_err(|error| key_error(config, &error))?;
            server.alpn_protocols = vec![b"h2".to_vec()];
            let tls = ListenerTls {
                config: Arc::new(server),
                roots,
                verifier,
                skipped_anchors,
            };
            Ok::<_, Error>((tls, pem))
        };
        let (back, _) = load(Listener::Back)?;
        let (front, _) = load(Listener::Front)?;
        let (peer, peer_anchors) = load(Listener::Peer)?;
        let (operator, _) = load(Listener::Operator)?;
        Ok(Self {
            client: ClientTlsConfig::new()
                .identity(Identity::from_pem(chain_pem, key_pem.as_bytes()))
                .ca_certificate(Certificate::from_pem(peer_anchors)),
            chain,
            front,
            back,
            operator,
            peer,
            expiries: all_expiries,
        })
    }

    /// Checks new credentials before a reload uses them; a start checks less. No trust anchor may
    /// be damaged, the certificate must name this node, and a peer with the same anchors must
    /// accept it now.
    pub(crate) fn check_replacement(
        &self,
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
        self.check_certificate(cluster, NodeId(config.node))
            .map_err(|problem| unusable(&config.certificate, problem))
    }

    fn check_certificate(&self, cluster: ClusterId, node: NodeId) -> Result<(), String> {
        let (leaf, intermediates) = self.chain.split_first().ok_or("it is empty")?;
        let found = certificate::peer(leaf).map_err(|error| error.to_string())?;
        let holder = Holder::Node(node);
        let expected = certificate::Identity { cluster, holder };
        if found.identity != expected {
            return Err(format!("it names {}, not {expected}", found.identity));
        }
        let name = ServerName::try_from(peer_name(node)).map_err(|error| error.to_string())?;
        let now = UnixTime::now();
        WebPkiServerVerifier::builder(Arc::clone(&self.peer.roots))
            .build()
            .map_err(|error| error.to_string())?
            .verify_server_cert(leaf, intermediates, &name, &[], now)
            .and_then(|_| {
                self.peer
                    .verifier
                    .verify_client_cert(leaf, intermediates, now)
            })
            .map(drop)
            .map_err(describe)
    }

    /// The TLS server configuration of a listener.
    pub(crate) fn server(&self, listener: Listener) -> Arc<ServerConfig> {
        Arc::clone(&self.tls(listener).config)
    }

    /// The TLS client configuration for connecting to peers.
    pub(crate) fn client(&self) -> ClientTlsConfig {
        self.client.clone()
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
    let certificates = certificate::from_pem(&pem)
        .map_err(|_| unusable(path, "it is not a complete list of PEM certificates"))?;
    Ok((pem, certificates))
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
        let problem = format!("it is not the key of the first certificate in {certificate}");
        return unusable(&config.private_key, problem);
    }
    unusable(
        &config.private_key,
        "the key is damaged or of an unsupported type",
    )
}

fn describe(error: rustls::Error) -> String {
    use CertificateError::{BadSignature, ExpiredContext, NotValidYetContext, UnknownIssuer};
    let rustls::Error::InvalidCertificate(problem) = error else {
        return error.to_string();
    };
    if matches!(problem, UnknownIssuer | BadSignature) {
        "its issuer is not in anchors.peer; add the issuer at every node first".to_owned()
    } else if matches!(problem, ExpiredContext { .. }) {
        "it has expired".to_owned()
    } else if matches!(problem, NotValidYetContext { .. }) {
        "it is not valid yet".to_owned()
    } else {
        format!("peers would reject it: {problem}")
    }
}
