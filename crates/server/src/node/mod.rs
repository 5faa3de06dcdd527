//! Starts and supervises a node: its lines, handlers, listeners and background tasks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consensus::Line;
use consensus::replication::transport::peers::Dialer;
use consensus::runtime::clock::{Clock, HoldoverClock, WallClock};
use consensus::runtime::tasks::TaskSet;
use consensus::storage::{base, layout};
use credential::keys::keyring::Keyring;
use credential::password::breached::BreachedPasswords;
use credential::password::phc::Params;
use credential::{Entropy, SystemEntropy};
use custody::KeySource;
use domain::schedule::session::Plan;
use domain::topology::cluster::Founding;
use domain::{LineId, NodeId};
use futures::FutureExt;
use input::file::InputFile;
use zeroize::Zeroizing;

use crate::admission::hashing::HashingPool;
use crate::config::reloadable::Reloadable;
use crate::config::web::WebOrigins;
use crate::config::{Config, peer_name};
use crate::edge::read_log::ReadLog;
use crate::edge::{self, Edge, EdgeParts};
use crate::health::metrics;
use crate::health::probes;
use crate::identity::Listener;
use crate::mail::{Outbox, post};
use crate::rpc;
use crate::rpc::operator::export;
use crate::tasks::checkpoints;
use crate::tasks::key_loader::KeyLoader;
use crate::tasks::key_watcher;
use crate::tasks::logouts::LogoutSender;
use crate::tasks::node_facts;
use crate::tasks::node_key::NodeKeyTask;
use crate::tasks::refused_attempts;
use crate::tasks::revocation_lists::ListFetcher;
use crate::transport::caller_certificates::CallerCertificates;
use crate::transport::dev_hooks::DevHooks;
use crate::transport::gate::Gate;
use crate::transport::listener::{Addresses, DescriptorBudget, ListenerSet};
use crate::transport::method_table::MethodTable;
use crate::transport::plain_http::BoundHttpListener;
use crate::transport::rpc_metrics::RpcMetrics;

mod card_login;
mod certificates;
mod check;
mod error;
mod listen;
mod shutdown;
pub mod witness;

use card_login::BoundCardListener;
use certificates::{CertificateFiles, CertificateReloader};
pub use check::check;
pub use error::{Error, Fault};
use listen::BoundListeners;

/// How often a node polls itself for fatal faults.
const FAULT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The dependencies that the process or a test injects into a node, apart from its configuration.
pub struct Environment {
    /// The machine's clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// The Argon2 cost of new password hashes.
    pub params: Params,
    /// The backoff between attempts to mail a notice about an account.
    pub mail_pace: post::RetryPace,
    /// Addresses that override the ones that the cluster stores for other nodes, by node number.
    pub peer_overrides: BTreeMap<NodeId, String>,
    /// Called if the node has no id yet, and so may wait indefinitely for its peers. The listeners
    /// are already bound.
    pub on_joining: fn(),
    /// The hooks of `tidemark dev`. They are ignored unless the cluster has a simulated clock.
    pub dev: Option<DevHooks>,
    /// Whether this is the temporary copy of a restore drill. It has production's keys and
    /// applications, so it calls no application and hands out nothing that it has signed.
    pub is_drill_copy: bool,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            clock: Arc::new(HoldoverClock::new(WallClock)),
            entropy: Arc::new(SystemEntropy::new()),
            params: Params::STANDARD,
            mail_pace: post::RetryPace::default(),
            peer_overrides: BTreeMap::new(),
            on_joining: || (),
            dev: None,
            is_drill_copy: false,
        }
    }
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    /// Background tasks. They end once the listeners begin to stop.
    tasks: TaskSet,
    certificates: Box<CertificateReloader>,
    edge: Edge,
    addresses: Addresses,
    /// Every listener but the peer listener.
    serving: ListenerSet,
    /// The peer listener. It stops last, because calls in flight need replication.
    peer_listener: ListenerSet,
}

impl Node {
    /// Starts a node. When this returns, its listeners are bound and serving.
    ///
    /// # Errors
    /// [`Error`], which names the faulty file or address. Nothing is left running.
    #[consensus::boxed]
    pub async fn start(config: Config) -> Result<Self, Error> {
        // Box the future, because it holds the whole configuration across many awaits.
        Box::pin(Self::start_in(config, Environment::default())).await
    }

    /// Like `start`, with an injected environment.
    ///
    /// # Errors
    /// As `start`.
    #[consensus::boxed]
    pub async fn start_in(config: Config, environment: Environment) -> Result<Self, Error> {
        DescriptorBudget::raise_limit();
        let founding = read_founding(&config.founding)?;
        let source = config.unwrap_with.clone();
        let (keyring, key_loader) = read_keys(&config, &founding, source).await?;
        // Check this first: with the wrong key file, every password hash would look damaged.
        check_keys(&config, &founding, &keyring)?;
        let files = CertificateFiles::read(&config)?;
        let breached = match &config.breached_passwords {
            Some(path) => Some(Arc::new(BreachedPasswords::open(path)?)),
            None => None,
        };
        let table = MethodTable::default().for_drill_copy(environment.is_drill_copy);
        let proxy = check::load_proxy(&config)?;
        let proxy = proxy.as_ref();
        let fetcher = ListFetcher::from_config(&config.revocation_lists, proxy)?;
        let logouts = LogoutSender::from_config(&config.backchannel_logout, proxy)?;
        let timestamps = crate::tasks::trust::timestamp_client(config.timestamp.as_ref(), proxy)?;
        let bound = listen::bind(&config.listen).await?;
        let card = match config.card_login.as_ref().zip(files.card_tls) {
            Some((settings, tls)) => Some(BoundCardListener::bind(settings, tls)?),
            None => None,
        };
        let addresses = Addresses {
            card: card.as_ref().map(|card| card.port.address()),
            front: bound.front.address(),
            back: bound.back.address(),
            operator: bound.operator.address(),
            peer: bound.peer.address(),
            health: bound.health.as_ref().map(BoundHttpListener::address),
            metrics: bound.metrics.as_ref().map(BoundHttpListener::address),
        };
        let languages = texts::Languages::load(config.texts.as_deref())?;
        let outbox = Outbox::open(&config.mail, proxy)?.with_languages(languages.clone());
        let pool = HashingPool::start(
            config.hashing.threads,
            config.hashing.queue,
            environment.params,
            Arc::clone(&environment.entropy),
        )?;
        let overrides = peer_overrides(&config, environment.peer_overrides);
        if consensus::cluster::membership::needs_id(&config.data) {
            (environment.on_joining)();
        }
        let snapshot_bytes = consensus::storage::layout::largest_snapshot_bytes(&config.data);
        crate::admission::hashing::allow_huge_pages_for(snapshot_bytes);
        let node = consensus::Node::open(consensus::cluster::node::Config {
            data: config.data.clone(),
            node: NodeId(config.node),
            others: config.added_peers.clone(),
            base: read_base(&config.founding, &founding).await?,
            founding: founding.clone(),
            dialer: Dialer::tls(files.credentials.client(), peer_name)
                .with_verifier(files.credentials.peer_verifier())
                .with_overrides(overrides),
            base_clock: environment.clock,
            order_verifier: Arc::new(crate::failover::verify::verify_signatures),
            record_verifier: credential::witness::verify,
            key_reader: credential::witness::node_key_pin,
            mails_notices: true,
            versions: consensus::replication::transport::versions::Versions::default(),
        })
        .await?;
        // Check the folder's content now: `Node::open` has confirmed that the folder belongs to
        // this node, and nothing is served yet.
        if let Err(error) = check_folder(&config, &founding, &keyring, &node) {
            node.stop().await;
            return Err(error);
        }
        let reads = match open_reads(&node).await {
            Ok(reads) => reads,
            Err(error) => {
                node.stop().await;
                return Err(error);
            }
        };
        let serving = ListenerSet::default();
        let edge = Edge::new(EdgeParts {
            node,
            keyring,
            entropy: environment.entropy,
            pool,
            breached,
            languages,
            authenticator_issuer: config.authenticator_issuer.clone(),
            outbox,
            timestamps,
            anchors: Reloadable::new(files.card_anchors),
            table,
            reads,
            fence_hook: config.fence_hook.clone(),
            deployment: Some(crate::config::deployment::from_config(&config)),
            settings_toml: config.settings_toml.clone(),
            card_identity: config.card_identity,
            card_urls: card.as_ref().map(|card| card.urls.clone()),
            stopping: serving.stopping(),
            dev: environment.dev.filter(|_| founding.simulated_clock),
        });
        let caller_certificates = CallerCertificates::default();
        let certificates = Box::new(CertificateReloader {
            config: config.clone(),
            card_tls: card.as_ref().map(|card| card.tls.clone()),
            credentials: Reloadable::new(files.credentials),
            expiries: Reloadable::new(files.expiries),
        });
        let tasks = TaskSet::default();
        tasks.spawn("checkpoints", checkpoints::run(edge.clone()));
        tasks.spawn("attempt counts", refused_attempts::run(edge.clone()));
        let node_key = NodeKeyTask::load(edge.clone(), certificates.credentials.clone());
        tasks.spawn("node key", node_key.run());
        let expiries = certificates.expiries.clone();
        tasks.spawn(
            "facts",
            node_facts::run(edge.clone(), expiries, caller_certificates.clone()),
        );
        let (lines, outbox) = (edge.node().clone(), edge.parts().outbox.clone());
        tasks.spawn(
            "mail",
            post::run(lines, outbox, environment.mail_pace, serving.stopping()),
        );
        let (promoter, mut stopping) = (edge.clone(), serving.stopping());
        tasks.spawn("automatic promotion", async move {
            let coordinator = rpc::operator::centre::promote::coordinator(&promoter);
            tokio::select! {
                () = Box::pin(crate::failover::automatic::run(coordinator, |_| ())) => {}
                _ = stopping.wait_for(|stopping| *stopping) => {}
            }
        });
        tasks.spawn("outages", crate::tasks::outages::run(edge.clone()));
        if !environment.is_drill_copy {
            tasks.spawn("logouts", logouts.run(edge.clone()));
            // These change accounts, whose digest a restore drill compares with the backup's.
            tasks.spawn("leavers", crate::tasks::leavers::run(edge.clone()));
            tasks.spawn("unused", crate::tasks::unused_accounts::run(edge.clone()));
            tasks.spawn("keys", key_watcher::run(edge.clone()));
        }
        tasks.spawn("key file", key_loader.run(edge.clone()));
        tasks.spawn(
            "progress",
            crate::edge::monitor::progress::track(edge.clone()),
        );
        if let Some(fetcher) = fetcher {
            tasks.spawn("revocation lists", fetcher.run(edge.clone()));
        }
        let mut node = Self {
            tasks,
            certificates,
            edge,
            addresses,
            serving,
            peer_listener: ListenerSet::default(),
        };
        match node.serve(bound, card, founding, &config.pages, &caller_certificates) {
            Ok(()) => Ok(node),
            Err(error) => {
                node.stop().await;
                Err(error)
            }
        }
    }

    fn serve(
        &mut self,
        bound: BoundListeners,
        card: Option<BoundCardListener>,
        founding: Founding,
        web: &WebOrigins,
        caller_certificates: &CallerCertificates,
    ) -> Result<(), Error> {
        let no_web = WebOrigins::default();
        let health = bound.health;
        let rpc_metrics = RpcMetrics::default();
        let all = [
            (Listener::Peer, bound.peer),
            (Listener::Operator, bound.operator),
            (Listener::Back, bound.back),
            (Listener::Front, bound.front),
        ];
        let founding = Arc::new(founding);
        for (listener, bound) in all {
            let table = self.edge.parts().table.clone();
            let gate = Gate::new(listener, table, self.edge.node().clone())
                .with_caller_certificates(caller_certificates.clone())
                .with_metrics(rpc_metrics.clone());
            let gate = match listener {
                Listener::Peer => gate.with_founding(Arc::clone(&founding)),
                Listener::Front | Listener::Back | Listener::Operator => gate,
            };
            let routes = rpc::routes(&self.edge, listener);
            let web = match listener {
                Listener::Front => web,
                Listener::Back | Listener::Operator | Listener::Peer => &no_web,
            };
            let credentials = self.certificates.credentials.clone();
            let set = match listener {
                Listener::Peer => &self.peer_listener,
                Listener::Front | Listener::Back | Listener::Operator => &self.serving,
            };
            set.add(bound, credentials, gate, routes, web)?;
        }
        if let Some(BoundCardListener { port, tls, .. }) = card {
            let serve = crate::card_listener::serve(port.listen()?, tls, self.edge.clone());
            self.tasks.spawn("card listener", serve);
        }
        if let Some(bound) = health {
            self.serving.add_page(bound, probes::page(&self.edge))?;
        }
        if let Some(bound) = bound.metrics {
            let assess = crate::rpc::operator::cluster::assess;
            let page = metrics::page(&self.edge, &rpc_metrics, assess);
            self.serving.add_page(bound, page)?;
        }
        Ok(())
    }

    /// The addresses of the node's listeners.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The consensus node that runs this node's lines.
    #[must_use]
    pub fn lines(&self) -> &consensus::Node {
        self.edge.node()
    }

    /// Reloads the node's certificate, private key and all trust anchors from the configured paths.
    /// Established connections stay open.
    ///
    /// # Errors
    /// Names the file that cannot be used. The node then keeps all its previous certificates.
    #[consensus::boxed]
    pub async fn reload_certificates(&self) -> Result<(), Error> {
        self.certificates.reload(&self.edge).await
    }

    /// Waits for a fatal fault, and returns it.
    #[consensus::boxed]
    pub async fn failed(&self) -> Fault {
        // Poll instead of subscribing: branches start and stop at any time, and a Raft engine that
        // has already stopped sends no notification.
        let mut ticker = tokio::time::interval(FAULT_POLL_INTERVAL);
        loop {
            ticker.tick().await;
            if let Some(fault) = self.fault() {
                return fault;
            }
        }
    }

    fn fault(&self) -> Option<Fault> {
        let node = self.lines();
        if let Some(id) = node.membership().replacement_id().now_or_never() {
            return Some(Fault::Replaced(id));
        }
        if let Some(found) = node.rolled_back() {
            return Some(Fault::RolledBack(found));
        }
        if has_different_founding(&node.main(), node.founding()) {
            return Some(Fault::Founding);
        }
        if let Some(error) = self.edge.keys().fault() {
            return Some(Fault::Keys(error));
        }
        if let Some(damage) = self.edge.reads().damage() {
            return Some(Fault::Audit(damage));
        }
        let task = self.tasks.failure().or_else(|| node.tasks().failure());
        let listeners = [&self.serving, &self.peer_listener];
        if let Some(failure) = task.or_else(|| listeners.into_iter().find_map(ListenerSet::failure))
        {
            return Some(Fault::Task(failure));
        }
        let main = (!node.failover().is_stopped_for_promotion()).then(|| node.main());
        // Ignore faults in two kinds of branch. One that is rolled over or abandoned is kept only
        // to send its mail, and its fault would stop the node after every restart. The branch of a
        // shadow drill runs beside production, so its fault fails only the drill.
        let branch = self.edge.router().pausing_branch();
        let branch = branch.filter(|branch| !is_over(node, branch));
        main.into_iter().chain(branch).find_map(|line| {
            if let Some(failure) = line.tasks().failure() {
                return Some(Fault::Task(failure));
            }
            if let Some(damage) = node.audit().damage(&line) {
                return Some(Fault::Audit(damage));
            }
            let source = edge::fault(&line)?;
            let line = line.reference().line;
            Some(Fault::Line { line, source })
        })
    }
}

/// Adds the addresses from `[peer_addresses]` to `overrides`. Logs a warning, because a forgotten
/// entry would override an address that `tidemark node move` sets later.
fn peer_overrides(
    config: &Config,
    mut overrides: BTreeMap<NodeId, String>,
) -> BTreeMap<NodeId, String> {
    if !config.peer_addresses.is_empty() {
        tracing::warn!(
            "[peer_addresses] overrides registered addresses; register them with tidemark node move, then remove the table"
        );
    }
    overrides.extend(config.peer_addresses.clone());
    overrides
}

fn is_over(node: &consensus::Node, branch: &consensus::Line) -> bool {
    match branch.reference().line {
        LineId::Main => false,
        LineId::Branch { session, .. } => {
            let state = node.main().state();
            state.plan(&session).is_some_and(Plan::branch_is_over)
        }
    }
}

async fn open_reads(node: &consensus::Node) -> Result<ReadLog, Error> {
    let node = node.clone();
    let opened = tokio::task::spawn_blocking(move || ReadLog::open(&node)).await;
    let opened =
        opened.map_err(|error| Error::read(layout::READS, std::io::Error::other(error)))?;
    Ok(opened?)
}

fn read(kind: InputFile, path: &Path) -> Result<Zeroizing<String>, Error> {
    kind.read_text(path)
        .map(Zeroizing::new)
        .map_err(|source| Error::read(path, source))
}

fn read_founding(path: &Path) -> Result<Founding, Error> {
    serde_json::from_str(&read(InputFile::Founding, path)?).map_err(|source| Error::Founding {
        path: path.to_owned(),
        source,
    })
}

/// Reads the main line's initial state.
async fn read_base(path: &Path, founding: &Founding) -> Result<domain::State, Error> {
    let (path, founding) = (base::path(path), founding.clone());
    let read = tokio::task::spawn_blocking(move || base::read(&path, &founding)).await;
    let read = read.map_err(|error| Error::read(base::FILE, std::io::Error::other(error)))?;
    read.map_err(|error| {
        let is_newer_version =
            matches!(error, consensus::storage::image::Error::NewerVersion { .. });
        if is_newer_version {
            Error::NewerBase(error)
        } else {
            Error::Base(error)
        }
    })
}

/// Opens the key file off the runtime, because a key source may be slow.
async fn read_keys(
    config: &Config,
    founding: &Founding,
    source: Option<KeySource>,
) -> Result<(Keyring, Box<KeyLoader>), Error> {
    let (path, id) = (config.keys.clone(), NodeId(config.node));
    let mut centres = std::iter::once(&founding.primary).chain(&founding.secondary);
    let centre = centres.find(|centre| centre.nodes.iter().any(|node| node.id == id));
    let centre = centre.map(|centre| centre.name.to_string());
    let task = tokio::task::spawn_blocking(move || {
        let text = read(InputFile::Keys, &path)?;
        if let Some(source) = &source {
            input::key_permissions::warn_if_source_exposed(source);
        }
        let mut loader = Box::new(KeyLoader::new(path.clone(), source, centre));
        match loader.open(&text).map_err(Box::new) {
            Ok(keyring) => Ok((keyring, loader)),
            Err(source) if custody::wraps(&text).is_empty() => Err(Error::KeyFile { path, source }),
            Err(source) => Err(Error::Unwrap { path, source }),
        }
    });
    let opened = task.await;
    opened.map_err(|error| Error::read(&config.keys, std::io::Error::other(error)))?
}

/// Whether the main line was initialised from a different bootstrap record.
fn has_different_founding(main: &Line, founding: &Founding) -> bool {
    main.state()
        .founding()
        .is_some_and(|found| found != founding)
}

/// Checks the data folder's content against the bootstrap record and the key file.
fn check_folder(
    config: &Config,
    founding: &Founding,
    keyring: &Keyring,
    node: &consensus::Node,
) -> Result<(), Error> {
    if has_different_founding(&node.main(), founding) {
        return Err(Error::OtherFounding {
            path: config.founding.clone(),
        });
    }
    export::sweep(&config.data).map_err(|source| Error::read(&config.data, source))?;
    let main = node.main();
    let checked = key_watcher::check_at_start(
        &config.data,
        keyring,
        &main.state(),
        &founding.keys,
        (founding.cluster, node.time()),
    );
    checked
        .map_err(|source| Error::read(&config.data, source))?
        .map_err(|source| Error::Keys {
            path: config.keys.clone(),
            known: config.data.clone(),
            source,
        })
}

/// Checks the key file against the key fingerprints that the previous run saved in the data folder.
/// On the first start, compares only the keys that both the file and `founding.json` have.
fn check_keys(config: &Config, founding: &Founding, keyring: &Keyring) -> Result<(), Error> {
    let saved_proofs = key_watcher::saved_proofs(&config.data)
        .map_err(|source| Error::read(&config.data, source))?;
    let needed = saved_proofs
        .unwrap_or_else(|| key_watcher::held(keyring, founding.cluster, &founding.keys));
    keyring
        .check(founding.cluster, &needed)
        .map_err(|source| Error::Keys {
            path: config.keys.clone(),
            known: config.data.clone(),
            source,
        })
}
