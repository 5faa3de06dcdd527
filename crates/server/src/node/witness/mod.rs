//! Starts and supervises a witness: its data folder, its listener and its health probes.

use std::fs::{File, TryLockError};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consensus::cluster::failover::witness::service::{RecordSigner, Witness};
use consensus::runtime::tasks::TaskFailure;
use consensus::storage::layout;
use credential::pki::witness::WitnessIdentity;
use credential::witness::WitnessSigner;
use domain::topology::witness::{Record, WitnessKey};
use http::{Method, StatusCode};
use listen::probe;
use rustls::ServerConfig;
use tokio::sync::oneshot;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use super::check::{overlap, writable_ancestor};
use super::listen::resolve;
use super::{Error, FAULT_POLL_INTERVAL};
use crate::config::reloadable::Reloadable;
pub use crate::config::witness::WitnessConfig;
use crate::identity::Listener;
use crate::transport::listener::{BoundListener, ListenerSet, unusable};
use crate::transport::plain_http::{self, BoundHttpListener, TEXT};

mod access;
#[cfg(test)]
mod tests;

/// How long shutdown waits for calls in flight, and then for the data folder's release.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// How long `/readyz` waits for a write of the record to finish.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// A running witness.
pub struct WitnessProcess {
    config: WitnessConfig,
    identity: Arc<WitnessIdentity>,
    tls: Reloadable<ServerConfig>,
    address: SocketAddr,
    health: Option<SocketAddr>,
    listeners: ListenerSet,
    /// Closes when the data folder's lock is released.
    unlocked: oneshot::Receiver<()>,
}

impl WitnessProcess {
    /// Starts a witness. When this returns, its listeners are serving.
    ///
    /// # Errors
    /// [`Error`], which names the faulty file or address. Nothing is left running.
    #[consensus::boxed]
    pub async fn start(config: WitnessConfig) -> Result<Self, Error> {
        let (cluster, identity) = (config.cluster, access::read_identity(&config.private_key)?);
        let tls = Reloadable::new(access::read_tls(&config, &identity)?);
        let signer = WitnessSigner::from_seed(identity.seed());
        let signer = signer.ok_or_else(|| unusable(&config.private_key, "the key is damaged"))?;
        let (address, health) = resolve_listeners(&config).await?;
        // The signer owns the lock, so that it lasts until the last write has finished.
        let (on_unlock, unlocked) = oneshot::channel::<()>();
        let lock = (lock_folder(&config.data)?, on_unlock);
        let sign: RecordSigner = Box::new(move |record: &Record| {
            let _held = &lock;
            signer.sign(cluster, record)
        });
        let bound = BoundListener::bind(Listener::Peer, address)?;
        let health = health.map(BoundHttpListener::bind).transpose()?;
        // The folder is locked before its record is read. Two processes with one record could each
        // give one of the two grants (I12).
        let witness = Witness::open(&config.data, cluster, identity.key(), sign).await?;
        // A witness that went back still starts, so that nodes and `/readyz` can report the cause.
        if let Err(refusal) = witness.record().await {
            tracing::error!("{refusal}");
        }
        let process = Self {
            config,
            identity: Arc::new(identity),
            tls: tls.clone(),
            address: bound.address(),
            health: health.as_ref().map(BoundHttpListener::address),
            listeners: ListenerSet::default(),
            unlocked,
        };
        let admit = move |request: tonic::Request<()>| access::admit(cluster, request);
        let routes = Routes::new(InterceptedService::new(witness.server(), admit));
        // After an error, the dropped `ListenerSet` stops its listeners.
        process.listeners.add_witness(bound, tls, routes)?;
        if let Some(health) = health {
            process.listeners.add_page(health, probes(witness))?;
        }
        Ok(process)
    }

    /// Validates the key, the anchors, the addresses and the access to the data folder. Binds, locks
    /// and writes nothing. Returns the witness's key.
    ///
    /// # Errors
    /// The first problem that would prevent a start.
    #[consensus::boxed]
    pub async fn check(config: &WitnessConfig) -> Result<WitnessKey, Error> {
        let identity = access::read_identity(&config.private_key)?;
        access::read_tls(config, &identity)?;
        writable_ancestor("data", &config.data)?;
        resolve_listeners(config).await?;
        Ok(identity.key())
    }

    /// The witness's identity.
    #[must_use]
    pub fn key(&self) -> WitnessKey {
        self.identity.key()
    }

    /// The bound address of the nodes' listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bound address of the health listener, if it is configured.
    #[must_use]
    pub fn health_address(&self) -> Option<SocketAddr> {
        self.health
    }

    /// Reloads the nodes' CAs. Established connections stay open.
    ///
    /// # Errors
    /// If the file cannot be used. The previous CAs then stay in use.
    #[consensus::boxed]
    pub async fn reload_anchors(&self) -> Result<(), Error> {
        let (config, identity) = (self.config.clone(), Arc::clone(&self.identity));
        let read = tokio::task::spawn_blocking(move || access::read_tls(&config, &identity)).await;
        let path = &self.config.peer_anchors;
        let tls = read.map_err(|error| Error::read(path, std::io::Error::other(error)))??;
        self.tls.set(tls);
        Ok(())
    }

    /// Waits until a listener has died, and returns the cause.
    #[consensus::boxed]
    pub async fn failed(&self) -> TaskFailure {
        loop {
            if let Some(failure) = self.listeners.failure() {
                return failure;
            }
            tokio::time::sleep(FAULT_POLL_INTERVAL).await;
        }
    }

    /// Finishes the calls in flight, and releases the ports and the data folder.
    #[consensus::boxed]
    pub async fn stop(self) {
        let Self {
            listeners,
            unlocked,
            ..
        } = self;
        listeners.stop(STOP_GRACE).await;
        if tokio::time::timeout(STOP_GRACE, unlocked).await.is_err() {
            tracing::warn!("a connection or a write still holds the witness's data folder");
        }
    }
}

/// Returns the addresses of the nodes' listener and the health listener.
async fn resolve_listeners(
    config: &WitnessConfig,
) -> Result<(SocketAddr, Option<SocketAddr>), Error> {
    let peer = resolve("peer", &config.listen.peer).await?;
    let Some(health) = &config.listen.health else {
        return Ok((peer, None));
    };
    let health = resolve("health", health).await?;
    if overlap(peer, health) {
        return Err(Error::Setting {
            key: "listen.health".to_owned(),
            problem: format!("listen.peer also uses port {}", peer.port()),
        });
    }
    Ok((peer, Some(health)))
}

/// Creates the data folder if it is missing, and locks it until the file is closed.
fn lock_folder(data: &Path) -> Result<File, Error> {
    let failed = |problem: String| Error::Setting {
        key: "data".to_owned(),
        problem: format!("{} {problem}", data.display()),
    };
    let lock = layout::create_folder(data).and_then(|()| File::create(layout::lock(data)));
    let lock = lock.map_err(|error| failed(format!("cannot be written: {error}")))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(failed(
            "is in use by another process; stop that one first".to_owned(),
        )),
        Err(TryLockError::Error(error)) => Err(failed(format!("cannot be locked: {error}"))),
    }
}

/// The routes of the health listener. `/readyz` has its own, because it must await the record.
fn probes(witness: Witness) -> axum::Router {
    let ready = move |method: Method| {
        let witness = witness.clone();
        async move {
            let unready = |why: String| {
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("not ready: {why}\n"),
                )
            };
            let response = match tokio::time::timeout(READY_TIMEOUT, witness.record()).await {
                Ok(Ok(_)) => witness
                    .disk_problem()
                    .map_or_else(|| (StatusCode::OK, "ready\n".to_owned()), unready),
                Ok(Err(refusal)) => unready(refusal.to_string()),
                Err(_) => unready("a write to the disk has not finished".to_owned()),
            };
            probe::respond(&method, "/readyz", TEXT, || response)
        }
    };
    let alive = |_: &str| (StatusCode::OK, "alive\n".to_owned());
    let router = plain_http::router(&["/readyz", "/livez"], TEXT, alive);
    router.route("/readyz", axum::routing::any(ready))
}
