//! A TCP balancer with the rules of `deploy/steering/haproxy.cfg`.
//!
//! A connection goes to the serving node that has the fewest, or to any running node while none
//! serves. It is cut when that choice no longer holds.
//!
//! It stands for production's two balancers, one in each centre. So the connections to a silently
//! lost centre are not cut: their balancer is lost too. New ones reach the other centre.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, watch};

use super::ports::Target;

const CHECK_INTERVAL: Duration = Duration::from_millis(300);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// A node loses its rank after this many failed checks in a row.
const FALL: u8 = 2;

/// The result of a node's `/serving` probe, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Down,
    Running,
    Serving,
}

/// The nodes' health, which the front and the back balancer share.
pub(super) struct Balancer {
    probes: Vec<Target>,
    ranks: watch::Sender<Vec<Health>>,
    /// Each node's failed checks in a row. The lock keeps an older check from following a newer.
    failures: Mutex<Vec<u8>>,
    /// Each connection holds a clone of its node's counter.
    counters: Vec<Arc<()>>,
}

impl Balancer {
    pub(super) fn new(probes: impl Iterator<Item = Target>) -> Self {
        let probes: Vec<Target> = probes.collect();
        Self {
            ranks: watch::Sender::new(vec![Health::Down; probes.len()]),
            failures: Mutex::new(vec![0; probes.len()]),
            counters: probes.iter().map(|_| Arc::default()).collect(),
            probes,
        }
    }

    pub(super) async fn keep_checking(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.check(FALL).await;
        }
    }

    /// Probes every node, and follows the result at once.
    pub(super) async fn refresh(&self) -> Vec<Health> {
        self.check(1).await
    }

    async fn check(&self, fall: u8) -> Vec<Health> {
        let mut failures = self.failures.lock().await;
        let found = join_all(self.probes.iter().map(probe)).await;
        self.ranks.send_modify(|ranks| {
            for ((rank, failed), found) in ranks.iter_mut().zip(&mut *failures).zip(&found) {
                *failed += 1;
                if found >= rank || *failed >= fall {
                    (*rank, *failed) = (*found, 0);
                }
            }
        });
        found
    }

    /// Connects the client to one of `targets`, which has a listener of each node.
    pub(super) async fn carry(self: Arc<Self>, mut client: TcpStream, targets: Arc<[Target]>) {
        let mut changes = self.ranks.subscribe();
        let ranks = changes.borrow_and_update().clone();
        let best = ranks.iter().max().copied();
        let nodes = targets.iter().zip(&self.counters).enumerate();
        let chosen = nodes
            .filter(|(index, (target, _))| {
                ranks.get(*index).copied() == best && target.get().is_some()
            })
            .min_by_key(|(_, (_, counter))| Arc::strong_count(counter));
        let Some((index, (target, counter))) = chosen else {
            return close(client).await;
        };
        let _counted = Arc::clone(counter);
        let outranked = async {
            let is_outranked = |now: &Vec<Health>| {
                now.get(index).copied() < best || now.iter().max().copied() > best
            };
            drop(changes.wait_for(is_outranked).await);
        };
        target.carry(&mut client, outranked).await;
        close(client).await;
    }
}

/// Closes with FIN, as HAProxy does. After a reset during its TLS handshake, grpc-js never
/// reconnects, and a socket that is dropped with unread bytes sends a reset.
async fn close(mut client: TcpStream) {
    let drained = async {
        client.shutdown().await?;
        tokio::io::copy(&mut client, &mut tokio::io::sink()).await
    };
    let _already_closed = tokio::time::timeout(CHECK_TIMEOUT, drained).await;
}

async fn probe(health: &Target) -> Health {
    let status_line = async {
        let mut stream = TcpStream::connect(health.get()?).await.ok()?;
        let request = b"GET /serving HTTP/1.0\r\n\r\n";
        stream.write_all(request).await.ok()?;
        let mut start = [0; "HTTP/1.0 200".len()];
        stream.read_exact(&mut start).await.ok().map(|_| start)
    };
    match tokio::time::timeout(CHECK_TIMEOUT, status_line).await {
        Ok(Some(start)) if start.ends_with(b"200") => Health::Serving,
        Ok(Some(_)) => Health::Running,
        Ok(None) | Err(_) => Health::Down,
    }
}
