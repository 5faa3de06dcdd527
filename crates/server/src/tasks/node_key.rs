//! Maintains this node's own signing key: generates it, stores it encrypted in the data folder, and
//! keeps it registered on the main line.
//!
//! The registration is repeated whenever the state lacks the key, as after a promotion that dropped
//! its entry, or holds an endorsement by an earlier certificate.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consensus::Proposal;
use consensus::storage::layout;
use credential::keys::associated::AssociatedData;
use credential::keys::node_key::{self, NodeSigner};
use domain::access::keys::node::{self, Endorsement};
use domain::access::keys::{self, CheckpointKey};
use domain::apply::outcome::Result as Outcome;
use domain::{Actor, Ciphertext, Command, NodeId, Rejection, State, UnixMs};
use rustls::pki_types::UnixTime;
use serde::{Deserialize, Serialize};

use crate::config::reloadable::Reloadable;
use crate::edge::Edge;
use crate::transport::listener::Credentials;

/// The key's file in the data folder.
const FILE: &str = "node-key.json";
const FILE_BYTES_MAX: u64 = 4_096;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The poll interval until the line has its first entry, so that a new node registers promptly.
const START_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failure doubles up to this limit.
const RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct StoredKey {
    node: NodeId,
    secret: Ciphertext,
}

/// The task that maintains the node's signing key.
pub(crate) struct NodeKeyTask {
    edge: Edge,
    credentials: Reloadable<Credentials>,
    /// The id of the key that encrypted the stored file.
    encrypted_by: Option<u32>,
}

impl NodeKeyTask {
    /// Loads the stored key. Call this before serving, so that no statement lacks its signature.
    pub(crate) fn load(edge: Edge, credentials: Reloadable<Credentials>) -> Self {
        let stored = read(&edge).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read {FILE}; this node will generate and register a new signing key");
            None
        });
        let encrypted_by = stored.map(|(signer, key)| {
            edge.node_signer().get_or_init(|| Arc::new(signer));
            key
        });
        Self {
            edge,
            credentials,
            encrypted_by,
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let stopped = self.edge.stopped();
        tokio::select! {
            () = Box::pin(self.maintain()) => {}
            () = stopped => {}
        }
    }

    async fn maintain(&mut self) {
        let (mut retry, mut logged) = (POLL_INTERVAL, None);
        loop {
            let is_new = self.edge.node().main().state().founding().is_none();
            let pause = if is_new {
                START_INTERVAL
            } else if let Err(error) = self.poll().await {
                if logged.as_ref() != Some(&error) {
                    tracing::warn!(%error, "cannot store or register this node's signing key; will retry");
                }
                (retry, logged) = (RETRY_MAX.min(retry * 2), Some(error));
                retry
            } else {
                (retry, logged) = (POLL_INTERVAL, None);
                POLL_INTERVAL
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn poll(&mut self) -> Result<(), String> {
        let main = self.edge.node().main();
        let stored = self.store().await;
        let public = stored.map_err(|error| format!("cannot write {FILE}: {error}"))?;
        let credentials = self.credentials.get();
        if !self.must_register(&main.state(), public, &credentials) {
            return Ok(());
        }
        // The local state may be behind. A line without a leader, or a fenced one, is reported by
        // `status`, so wait for it silently.
        let Ok(state) = main.read_state().await else {
            return Ok(());
        };
        if !self.must_register(&state, public, &credentials) {
            return Ok(());
        }
        let (node, endorsement) = (self.edge.node().id(), self.endorse(public, &credentials));
        node::may_register(&state, node, public, endorsement.as_ref().ok())
            .map_err(|rejection| rejection.code())?;
        let command = keys::Command::RegisterNode {
            public,
            endorsement: endorsement.clone().ok(),
        };
        let proposal = Proposal {
            actor: Actor::Node(node),
            request: None,
            command: Command::Keys(command),
            address: None,
        };
        match main.propose(proposal).await.map(|outcome| outcome.result) {
            Ok(Outcome::Done(_)) => match endorsement {
                Ok(_) => tracing::info!("registered this node's signing key"),
                Err(why) => {
                    tracing::warn!(%why, "registered this node's signing key without an endorsement, so drill verify --node-ca will refuse it");
                }
            },
            Ok(Outcome::Rejected(Rejection::AlreadySo) | Outcome::FailedAttempt(_)) => {}
            Ok(Outcome::Rejected(rejection)) => return Err(rejection.code()),
            Err(error) => tracing::debug!(%error, "cannot register the signing key; will retry"),
        }
        Ok(())
    }

    /// Generates the key if there is none, and stores it under the active encryption key. A key is
    /// used only once it is on disk.
    async fn store(&mut self) -> io::Result<CheckpointKey> {
        let edge = &self.edge;
        let signer = match edge.node_signer().get() {
            Some(signer) => Arc::clone(signer),
            None => NodeSigner::generate(edge.entropy())
                .map(Arc::new)
                .ok_or_else(|| io::Error::other("cannot generate a key"))?,
        };
        if self.encrypted_by != Some(edge.keyring().encryption_key_id()) {
            let secret = signer.encrypt(edge.keyring(), &associated(edge), edge.entropy());
            let (node, secret) = (edge.node().id(), secret.map_err(io::Error::other)?);
            let (key, path) = (secret.key, edge.node().data().join(FILE));
            let stored = StoredKey { node, secret };
            tokio::task::spawn_blocking(move || write(&path, &stored)).await??;
            self.encrypted_by = Some(key);
        }
        let signer = edge.node_signer().get_or_init(|| signer);
        Ok(CheckpointKey(signer.public().0))
    }

    fn must_register(&self, state: &State, public: CheckpointKey, tls: &Credentials) -> bool {
        let node = self.edge.node().id();
        let Some(key) = state.node_key(node).filter(|key| key.public == public) else {
            return state.key_holders().contains(&node);
        };
        let (chain, _) = tls.identity();
        match &key.endorsement {
            Some(known) => {
                let known = known.chain.iter().map(|it| it.as_slice());
                !known.eq(chain.iter().map(|it| &**it))
            }
            None => self.endorse(public, tls).is_ok(),
        }
    }

    fn endorse(&self, public: CheckpointKey, tls: &Credentials) -> Result<Endorsement, String> {
        // Use the clock that TLS uses. The cluster's clock may be simulated.
        let at = UnixMs(UnixTime::now().as_secs().saturating_mul(1_000));
        let node = self.edge.node();
        node_key::endorse(tls.identity(), node.cluster(), node.id(), public, at)
    }
}

fn associated(edge: &Edge) -> AssociatedData {
    AssociatedData::node_key(edge.node().cluster(), edge.node().id())
}

/// Returns the stored key, and the id of the key that encrypted it. A replaced node has a new id,
/// and so ignores its former key.
fn read(edge: &Edge) -> io::Result<Option<(NodeSigner, u32)>> {
    let mut bytes = Vec::new();
    match File::open(edge.node().data().join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?,
    };
    let StoredKey { node, secret } =
        serde_json::from_slice(&bytes).map_err(|_| io::Error::other("the file is damaged"))?;
    if node != edge.node().id() {
        return Ok(None);
    }
    let signer = NodeSigner::decrypt(edge.keyring(), &secret, &associated(edge));
    Ok(Some((signer.map_err(io::Error::other)?, secret.key)))
}

/// Replaces the file atomically and durably.
fn write(path: &Path, stored: &StoredKey) -> io::Result<()> {
    let partial = path.with_extension("partial");
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&partial)?;
    file.write_all(&serde_json::to_vec(stored)?)?;
    file.sync_all()?;
    layout::rename(&partial, path)
}
