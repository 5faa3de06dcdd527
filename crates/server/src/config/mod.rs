//! Parses and validates `node.toml`.
//!
//! Unknown keys are refused, so that a misspelt key cannot silently keep its default. Cluster-wide
//! settings (policy, calendar, registrations) are in the replicated state.

pub mod address;
pub mod authenticator;
pub mod card_login;
pub(crate) mod certificates;
pub mod deployment;
pub mod proxy;
pub mod reloadable;
pub mod revocation_lists;
pub mod timestamp;
pub mod web;
pub mod witness;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use consensus::replication::transport::peers::Peer;
use credential::pki::card::CardIdentity;
use custody::KeySource;
use domain::primitives::id::NODE_SLOTS;
use domain::{CentreName, NodeId};
use input::file::InputFile;
use serde::Deserialize;

use crate::config::address::HostPort;
use crate::config::authenticator::AuthenticatorIssuer;
use crate::config::card_login::CardLoginConfig;
use crate::config::revocation_lists::RevocationLists;
use crate::config::web::WebOrigins;

/// The maximum size of a request message.
pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of password hashing threads.
pub const HASHING_THREADS_MAX: usize = 256;
/// The maximum length of the hashing queue.
pub const HASHING_QUEUE_MAX: usize = 65_536;

/// The DNS name in a node's certificate that peers verify, whatever the node's address.
#[must_use]
pub fn peer_name(node: NodeId) -> String {
    format!("node-{node}.tidemark.internal")
}

/// An error from reading or validating `node.toml` or `witness.toml`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file could not be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file does not parse. The message names the line, the field and the allowed values.
    #[error("{path}: {source}")]
    Form {
        /// The file's path.
        path: PathBuf,
        /// The parser's error.
        source: Box<toml::de::Error>,
    },
    /// The file parses, but a value is invalid.
    #[error("{path}: {what}")]
    Value {
        /// The file's path.
        path: PathBuf,
        /// The problem, and how to correct it.
        what: String,
    },
}

/// A node's validated configuration. Relative paths are resolved against the file's folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The file, as operators may read it through the API.
    pub settings_toml: String,
    /// The node's number, from `founding.json` or from its later registration. A replacement node
    /// keeps the number.
    pub node: u64,
    /// The nodes that joined after bootstrap, which `founding.json` does not list. A node with an
    /// empty disk contacts these too.
    pub added_peers: Vec<Peer>,
    /// Addresses that override the ones that the cluster stores for other nodes, by node number.
    pub peer_addresses: BTreeMap<NodeId, String>,
    /// The sources of revocation lists.
    pub revocation_lists: RevocationLists,
    /// The settings for back-channel logouts.
    pub backchannel_logout: BackchannelLogout,
    /// The authority that timestamps evidence bundles, if there is one.
    pub timestamp: Option<timestamp::TimestampConfig>,
    /// The egress proxy for HTTP requests, if there is one.
    pub proxy: Option<proxy::ProxyConfig>,
    /// The data folder. Only one process can use it at a time.
    pub data: PathBuf,
    /// A program that stops the other centre for good, and exits with 0 on success. A promotion
    /// runs it if that centre does not confirm that it has stopped. Its argument is the centre's
    /// name.
    pub fence_hook: Option<PathBuf>,
    /// The cluster's bootstrap file, `founding.json`.
    pub founding: PathBuf,
    /// The key file.
    pub keys: PathBuf,
    /// The key source that unwraps the key file. A plain key file does not use it.
    pub unwrap_with: Option<KeySource>,
    /// The node's certificate and its intermediates (PEM).
    pub certificate: PathBuf,
    /// The key of the certificate (PEM).
    pub private_key: PathBuf,
    /// The listeners' addresses.
    pub listen: Listen,
    /// The browser origins that may call by gRPC-Web. Empty by default.
    pub pages: WebOrigins,
    /// The trust anchor files.
    pub anchors: Anchors,
    /// The certificate field that holds a card's identity.
    pub card_identity: CardIdentity,
    /// The listener at which browsers present smartcards, if there is one.
    pub card_login: Option<CardLoginConfig>,
    /// The size of the password hashing pool.
    pub hashing: Hashing,
    /// An optional file of breached passwords. A new password must not be in it (S18).
    pub breached_passwords: Option<PathBuf>,
    /// The service's name in authenticator apps.
    pub authenticator_issuer: AuthenticatorIssuer,
    /// The mail settings.
    pub mail: Mail,
    /// A folder of catalogues that add languages or reword texts.
    pub texts: Option<PathBuf>,
}

/// The addresses to bind. Port 0 takes any free port, and a name is resolved at start.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// The listener for front ends.
    pub front: HostPort,
    /// The listener for back ends.
    pub back: HostPort,
    /// The listener for operators.
    pub operator: HostPort,
    /// The listener for the other nodes.
    pub peer: HostPort,
    /// The optional health probe listener for load balancers, in plain HTTP.
    pub health: Option<HostPort>,
    /// The optional metrics listener, in plain HTTP.
    pub metrics: Option<HostPort>,
}

/// The trust anchor files (PEM): one for each listener, and one for smartcards.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Anchors {
    /// The file of CAs that are trusted to issue front ends' certificates.
    pub front: PathBuf,
    /// The file of CAs that are trusted to issue back ends' certificates.
    pub back: PathBuf,
    /// The file of CAs that are trusted to issue operators' certificates.
    pub operator: PathBuf,
    /// The file of CAs that are trusted to issue nodes' certificates.
    pub peer: PathBuf,
    /// The file of CAs that are trusted to issue smartcards.
    pub cards: PathBuf,
}

/// The settings for back-channel logouts to OpenID Connect clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackchannelLogout {
    /// A PEM file of CAs for the clients' certificates. If set, it replaces the public CAs.
    pub anchors: Option<PathBuf>,
}

/// The pool of hashing threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Hashing {
    /// The number of threads; 0 means one per core.
    pub threads: usize,
    /// The maximum number of queued passwords. Further ones are rejected.
    pub queue: usize,
}

impl Default for Hashing {
    fn default() -> Self {
        Self {
            threads: 0,
            queue: 256,
        }
    }
}

/// The settings for outgoing mail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mail {
    /// The sender's address.
    pub from: String,
    /// The delivery method.
    pub transport: MailTransport,
}

/// The delivery method for mail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MailTransport {
    /// Write each message to a file in this folder. This suits drills, or a separate program that
    /// forwards the mail.
    Folder(PathBuf),
    /// Send to a mail server.
    Smtp(Smtp),
}

/// A mail server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Smtp {
    /// The server's host name, which its certificate must contain.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// How the connection is secured.
    #[serde(default)]
    pub security: SmtpSecurity,
    /// A PEM file of CAs for the server's certificate. If set, it replaces the public CAs.
    pub anchors: Option<PathBuf>,
    /// The user name, if the server needs authentication.
    pub user: Option<String>,
    /// The file that holds the user's password, so that `node.toml` holds no secret.
    pub password_file: Option<PathBuf>,
    /// The name sent in `EHLO`, instead of the machine's.
    pub ehlo_name: Option<String>,
    /// The timeout of each SMTP step.
    pub timeout_seconds: Option<u64>,
    /// The size of the connection pool.
    pub connections: Option<usize>,
    /// The most messages that this node sends in a minute.
    pub messages_per_minute: Option<u32>,
    /// The part of that rate which notices leave unused.
    pub code_reserve_percent: Option<u32>,
    /// The source of the user's access tokens, in place of a password.
    pub oauth: Option<Box<SmtpOauth>>,
}

/// An OAuth client that gets access tokens for a mail server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SmtpOauth {
    /// The token server's `https` URL.
    pub token_url: String,
    /// The client's id.
    pub client_id: String,
    /// The file that holds the client's secret.
    pub client_secret_file: PathBuf,
    /// The scope to request.
    pub scope: String,
    /// A PEM file of CAs for the token server's certificate. If set, it replaces the public CAs.
    pub anchors: Option<PathBuf>,
}

/// How the connection to a mail server is secured. TLS is mandatory, because the mail contains
/// one-time codes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SmtpSecurity {
    /// Connect in plain text and upgrade with `STARTTLS`. Nothing is sent if the upgrade fails.
    #[default]
    Starttls,
    /// Start TLS as soon as the connection opens (implicit TLS).
    Tls,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    node: u64,
    data: PathBuf,
    founding: PathBuf,
    keys: PathBuf,
    unwrap_with: Option<KeySource>,
    certificate: PathBuf,
    private_key: PathBuf,
    #[serde(default)]
    web_origins: Vec<String>,
    web_address_header: Option<String>,
    #[serde(default)]
    authenticator_issuer: AuthenticatorIssuer,
    breached_passwords: Option<PathBuf>,
    texts: Option<PathBuf>,
    fence_hook: Option<PathBuf>,
    #[serde(default)]
    card_identity: CardIdentity,
    card_login: Option<CardLoginConfig>,
    #[serde(default)]
    peer: Vec<OtherNode>,
    #[serde(default)]
    peer_addresses: BTreeMap<String, HostPort>,
    #[serde(default)]
    revocation_lists: RevocationLists,
    #[serde(default)]
    backchannel_logout: BackchannelLogout,
    timestamp: Option<timestamp::TimestampTable>,
    proxy: Option<proxy::ProxyTable>,
    listen: Listen,
    anchors: Anchors,
    #[serde(default)]
    hashing: Hashing,
    #[serde(default)]
    mail: MailTable,
}

/// A node that was added after bootstrap.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OtherNode {
    node: u64,
    centre: CentreName,
    address: String,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct MailTable {
    from: Option<String>,
    folder: Option<PathBuf>,
    smtp: Option<Smtp>,
}

impl Config {
    /// Reads a configuration file. Relative paths are resolved against its folder.
    ///
    /// # Errors
    /// [`Error`], which says what to change.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let failed = |source| Error::Read {
            path: path.to_owned(),
            source,
        };
        let text = InputFile::NodeConfig.read_text(path).map_err(failed)?;
        Self::parse(&text, path)
    }

    /// Parses a configuration as if it were read from `path`.
    ///
    /// # Errors
    /// [`Error`], which says what to change.
    pub fn parse(text: &str, path: &Path) -> Result<Self, Error> {
        let file: File = input::file::parse_toml(text).map_err(|source| Error::Form {
            path: path.to_owned(),
            source: Box::new(source),
        })?;
        let base = path.parent().unwrap_or_else(|| Path::new(""));
        let wrong = |what: &dyn fmt::Display| Error::Value {
            path: path.to_owned(),
            what: what.to_string(),
        };
        if !(1..NODE_SLOTS).contains(&file.node) {
            return Err(wrong(&format_args!(
                "node must be from 1 to {}, as in the founding file",
                NODE_SLOTS - 1
            )));
        }
        let Hashing { threads, queue } = file.hashing;
        if threads > HASHING_THREADS_MAX {
            return Err(wrong(&format_args!(
                "hashing.threads must be at most {HASHING_THREADS_MAX}; use 0 for one thread per core"
            )));
        }
        if !(1..=HASHING_QUEUE_MAX).contains(&queue) {
            return Err(wrong(&format_args!(
                "hashing.queue must be from 1 to {HASHING_QUEUE_MAX}"
            )));
        }
        let data = base.join(file.data);
        let transport = match (file.mail.folder, file.mail.smtp) {
            (Some(_), Some(_)) => {
                return Err(wrong(&"mail.folder and mail.smtp are both set; remove one"));
            }
            (Some(folder), None) => MailTransport::Folder(base.join(folder)),
            (None, None) => MailTransport::Folder(data.join("outbox")),
            (None, Some(mut smtp)) => {
                let secrets =
                    usize::from(smtp.password_file.is_some()) + usize::from(smtp.oauth.is_some());
                if secrets != usize::from(smtp.user.is_some()) {
                    return Err(wrong(
                        &"set mail.smtp.user with either mail.smtp.password_file or [mail.smtp.oauth], or none of them",
                    ));
                }
                if let Some(oauth) = &mut smtp.oauth {
                    oauth.client_secret_file = base.join(&oauth.client_secret_file);
                    oauth.anchors = oauth.anchors.take().map(|file| base.join(file));
                }
                smtp.password_file = smtp.password_file.map(|file| base.join(file));
                smtp.anchors = smtp.anchors.map(|file| base.join(file));
                MailTransport::Smtp(smtp)
            }
        };
        Ok(Self {
            settings_toml: deployment::published(text),
            node: file.node,
            data,
            founding: base.join(file.founding),
            keys: base.join(file.keys),
            unwrap_with: file.unwrap_with.map(|source| source.relative_to(base)),
            certificate: base.join(file.certificate),
            private_key: base.join(file.private_key),
            listen: file.listen,
            pages: WebOrigins::parse(&file.web_origins, file.web_address_header.as_deref())
                .map_err(|what| wrong(&what))?,
            anchors: Anchors {
                front: base.join(file.anchors.front),
                back: base.join(file.anchors.back),
                operator: base.join(file.anchors.operator),
                peer: base.join(file.anchors.peer),
                cards: base.join(file.anchors.cards),
            },
            card_identity: file.card_identity,
            card_login: (file.card_login.map(|table| table.resolve(base)))
                .transpose()
                .map_err(|what| wrong(&what))?,
            hashing: file.hashing,
            authenticator_issuer: file.authenticator_issuer,
            texts: file.texts.map(|path| base.join(path)),
            breached_passwords: file.breached_passwords.map(|path| base.join(path)),
            fence_hook: file.fence_hook.map(|path| base.join(path)),
            peer_addresses: by_slot(&file.peer_addresses).map_err(|what| wrong(&what))?,
            revocation_lists: (file.revocation_lists.resolve(base)).map_err(|what| wrong(&what))?,
            backchannel_logout: BackchannelLogout {
                anchors: file.backchannel_logout.anchors.map(|path| base.join(path)),
            },
            timestamp: timestamp::resolve(file.timestamp, base).map_err(|what| wrong(&what))?,
            proxy: proxy::resolve(file.proxy, base).map_err(|what| wrong(&what))?,
            added_peers: file
                .peer
                .into_iter()
                .map(|other| Peer {
                    node: NodeId(other.node),
                    centre: other.centre,
                    address: other.address,
                })
                .collect(),
            mail: Mail {
                from: file
                    .mail
                    .from
                    .unwrap_or_else(|| "tidemark <no-reply@localhost>".to_owned()),
                transport,
            },
        })
    }
}

fn by_slot(addresses: &BTreeMap<String, HostPort>) -> Result<BTreeMap<NodeId, String>, String> {
    let entries = addresses.iter().map(|(key, address)| {
        let slot = key
            .parse::<u64>()
            .ok()
            .filter(|slot| (1..NODE_SLOTS).contains(slot));
        let slot = slot.ok_or_else(|| {
            format!(
                "peer_addresses.{key}: use the number in that node's node.toml, from 1 to {}",
                NODE_SLOTS - 1
            )
        })?;
        if address.port() == 0 || address.host().ip().is_some_and(|ip| ip.is_unspecified()) {
            return Err(format!(
                "peer_addresses.{key}: nodes cannot connect to {address}"
            ));
        }
        Ok((NodeId(slot), address.to_string()))
    });
    entries.collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]
mod tests;
