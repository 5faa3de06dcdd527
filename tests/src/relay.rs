//! A cluster whose centres are far apart: peer connections between them pass through a delaying
//! TCP relay.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cast::{self, Authenticators};
use crate::cluster::{BEGINS, Cluster, TIMETABLE, cheap, found};

/// The maximum number of chunks that one direction of a connection buffers.
const CHUNKS_MAX: usize = 4_096;

/// The link between the centres. It has no delay at first, and lasts as long as the runtime.
#[derive(Debug, Clone, Default)]
pub struct Relay {
    round_trip: Arc<Mutex<Duration>>,
    is_cut: Arc<AtomicBool>,
}

impl Relay {
    /// Sets the round-trip delay for later bytes. Each direction gets half of it.
    pub fn set_round_trip(&self, round_trip: Duration) {
        *self.round_trip.lock().unwrap() = round_trip;
    }

    /// Holds all bytes back, or lets them pass again.
    pub fn set_cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Ordering::SeqCst);
    }

    /// Sends the calls of node `from` to the nodes `to` through this relay, from its next start.
    pub async fn route(&self, folder: &Path, from: u64, to: impl IntoIterator<Item = u64>) {
        let config = |id: u64| folder.join(format!("nodes/{id}/node.toml"));
        let mut table = "\n[peer_addresses]\n".to_owned();
        for far in to {
            let address = self.forward_to(peer_address(&config(far))).await;
            writeln!(table, "{far} = \"{address}\"").unwrap();
        }
        let file = std::fs::File::options().append(true).open(config(from));
        file.unwrap().write_all(table.as_bytes()).unwrap();
    }

    /// Returns a new address whose connections are forwarded to `target`.
    async fn forward_to(&self, target: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (address, relay) = (listener.local_addr().unwrap(), self.clone());
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(target).await else {
                    continue;
                };
                let [near, far] = [near, far].map(|socket| {
                    let _already_closed = socket.set_nodelay(true);
                    socket.into_split()
                });
                tokio::spawn(relay.clone().copy(near.0, far.1));
                tokio::spawn(relay.clone().copy(far.0, near.1));
            }
        });
        address
    }

    async fn copy(self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut delayed) = mpsc::channel(CHUNKS_MAX);
        let read = async move {
            let mut buffer = vec![0; 64 * 1024];
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                while self.is_cut.load(Ordering::SeqCst) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                let due = Instant::now() + *self.round_trip.lock().unwrap() / 2;
                if sender.send((due, buffer[..length].to_vec())).await.is_err() {
                    break;
                }
            }
        };
        let write = async move {
            while let Some((due, chunk)) = delayed.recv().await {
                tokio::time::sleep_until(due).await;
                if to.write_all(&chunk).await.is_err() {
                    break;
                }
            }
        };
        tokio::join!(read, write);
    }
}

/// Starts six nodes as [`Cluster::start`] does, with a relay between the centres.
pub async fn distant_cluster() -> (Cluster, Relay) {
    let folder = tempfile::tempdir().unwrap();
    let profile = found(folder.path(), TIMETABLE);
    let relay = Relay::default();
    for node in profile.nodes() {
        let far = profile
            .nodes()
            .iter()
            .filter(|far| far.centre != node.centre);
        relay
            .route(folder.path(), node.id, far.map(|far| far.id))
            .await;
    }
    let authenticators = Authenticators::with_cards(&profile, BEGINS);
    let cluster = Box::pin(Cluster::in_folder(folder, authenticators)).await;
    cluster.now().await;
    let (participants, accounts) = cast::rows(cheap());
    cluster.imports(participants, accounts).await;
    (cluster, relay)
}

fn peer_address(config: &Path) -> SocketAddr {
    let config: toml::Table = std::fs::read_to_string(config).unwrap().parse().unwrap();
    config["listen"]["peer"].as_str().unwrap().parse().unwrap()
}
