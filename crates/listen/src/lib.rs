//! The accept loop of every listener: a cap on connections, and back-off on errors.
//!
//! At the cap, a new connection evicts the oldest one that is still being set up. Idle sockets
//! therefore cannot lock out real clients, and established connections are never evicted. An
//! acceptor from [`Acceptor::queueing`] evicts nothing, and leaves new connections in the backlog.

pub mod probe;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

/// How long a new connection is safe from eviction: enough for a handshake between two centres.
const EVICTION_GRACE: Duration = Duration::from_millis(100);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A listener logs at most one warning in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Counts a connection against its listener's cap until it is dropped.
pub type ConnectionPermit = OwnedSemaphorePermit;

/// Accepts the connections of one listening socket.
#[derive(Debug)]
pub struct Acceptor {
    socket: TcpListener,
    name: &'static str,
    cap: usize,
    evicts: bool,
    /// The first and the longest pause after a failed `accept`.
    backoff: (Duration, Duration),
    permits: Arc<Semaphore>,
    setups: JoinSet<()>,
    /// The set-up tasks and their start times, oldest first.
    evictable: VecDeque<(Instant, AbortHandle)>,
    last_warning: Option<Instant>,
}

impl Acceptor {
    /// Creates an acceptor for at most `cap` connections. Its warnings carry `name`.
    #[must_use]
    pub fn new(socket: TcpListener, name: &'static str, cap: usize) -> Self {
        Self {
            socket,
            name,
            cap,
            evicts: true,
            backoff: (BACKOFF_MIN, BACKOFF_MAX),
            permits: Arc::new(Semaphore::new(cap)),
            setups: JoinSet::new(),
            evictable: VecDeque::new(),
            last_warning: None,
        }
    }

    /// At the cap, waits for a connection to close instead of evicting one. Pauses for `pause`
    /// after each failed `accept`.
    #[must_use]
    pub fn queueing(mut self, pause: Duration) -> Self {
        (self.evicts, self.backoff) = (false, (pause, pause));
        self
    }

    /// Runs `set_up` in a task for each connection. The task needs its own timeout, and the
    /// connection can be evicted until the task ends.
    ///
    /// When `stop` completes, closes the socket and returns the tasks. Dropping them aborts them.
    pub async fn run<F>(
        mut self,
        stop: impl Future,
        set_up: impl Fn(TcpStream, SocketAddr, ConnectionPermit) -> F,
    ) -> JoinSet<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        tokio::select! {
            () = self.accept_all(set_up) => {}
            _ = stop => {}
        }
        self.setups
    }

    async fn accept_all<F>(&mut self, set_up: impl Fn(TcpStream, SocketAddr, ConnectionPermit) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        loop {
            if !self.evicts {
                // Only this loop takes permits, so `make_room` finds this one free.
                drop(self.permits.acquire().await);
            }
            let (stream, peer) = self.accept().await;
            while self.setups.try_join_next().is_some() {}
            if let Some(permit) = self.make_room().await {
                let task = self.setups.spawn(set_up(stream, peer, permit));
                if self.evicts {
                    self.evictable.push_back((Instant::now(), task));
                }
            }
        }
    }

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        let (mut backoff, backoff_max) = self.backoff;
        loop {
            match self.socket.accept().await {
                Ok(accepted) => return accepted,
                // The client disconnected while it was in the backlog.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.warn(&format!("cannot accept connections: {error}"));
                    tokio::time::sleep(backoff).await;
                    backoff = backoff_max.min(backoff * 2);
                }
            }
        }
    }

    /// Takes a permit, by eviction if necessary. Returns `None` if all connections are established.
    async fn make_room(&mut self) -> Option<ConnectionPermit> {
        loop {
            let oldest = self.oldest_evictable();
            if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
                return Some(permit);
            }
            let cap = self.cap;
            let Some((started, task)) = oldest else {
                self.warn(&format!("at its cap of {cap} connections: refusing new ones; check for a flood, or raise the limit on open files"));
                return None;
            };
            let permits = Arc::clone(&self.permits);
            let released = || Arc::clone(&permits).acquire_owned();
            if let Ok(permit) = timeout_at(started + EVICTION_GRACE, released()).await {
                return permit.ok();
            }
            if task.is_finished() {
                continue;
            }
            self.warn(&format!(
                "at its cap of {cap} connections: closing those that are slow to start"
            ));
            task.abort();
            // The task may have completed just now, and then keeps its permit.
            if let Ok(permit) = timeout(EVICTION_GRACE, released()).await {
                return permit.ok();
            }
        }
    }

    fn oldest_evictable(&mut self) -> Option<(Instant, AbortHandle)> {
        while self.evictable.front()?.1.is_finished() {
            self.evictable.pop_front();
        }
        self.evictable.front().cloned()
    }

    fn warn(&mut self, message: &str) {
        let last = self.last_warning;
        if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(listener = self.name, "{message}");
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::convert::identity;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// An echo server, whose connections count as established after their first byte.
    async fn echo_server(cap: usize, configure: fn(Acceptor) -> Acceptor) -> SocketAddr {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let set_up = |mut stream: TcpStream, _, permit| async move {
            let _closed = stream.peek(&mut [0]).await;
            tokio::spawn(async move {
                let _permit = permit;
                let (mut from, mut to) = stream.split();
                let _closed = tokio::io::copy(&mut from, &mut to).await;
            });
        };
        let acceptor = configure(Acceptor::new(socket, "test", cap));
        tokio::spawn(acceptor.run(std::future::pending::<()>(), set_up));
        address
    }

    async fn is_served(stream: &mut TcpStream) -> bool {
        let _closed = stream.write_u8(7).await;
        let echo = timeout(Duration::from_secs(10), stream.read_u8()).await;
        echo.unwrap().is_ok()
    }

    #[tokio::test]
    async fn idle_connections_are_evicted_and_established_ones_stay() {
        let address = echo_server(4, identity).await;
        let mut established = TcpStream::connect(address).await.unwrap();
        assert!(is_served(&mut established).await);
        let mut idle = Vec::new();
        for _ in 0..10 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        assert!(is_served(&mut TcpStream::connect(address).await.unwrap()).await);
        assert!(is_served(&mut established).await);
        assert!(!is_served(idle.first_mut().unwrap()).await);
    }

    #[tokio::test]
    async fn a_listener_full_of_established_connections_refuses_until_one_closes() {
        let address = echo_server(1, identity).await;
        let mut first = TcpStream::connect(address).await.unwrap();
        assert!(is_served(&mut first).await);
        assert!(!is_served(&mut TcpStream::connect(address).await.unwrap()).await);
        first.shutdown().await.unwrap();
        assert!(first.read_u8().await.is_err());
        assert!(is_served(&mut TcpStream::connect(address).await.unwrap()).await);
    }

    #[tokio::test]
    async fn a_full_queueing_listener_evicts_nothing_and_serves_the_next_connection_later() {
        let address = echo_server(1, |acceptor| acceptor.queueing(BACKOFF_MIN)).await;
        let mut idle = TcpStream::connect(address).await.unwrap();
        let mut queued = TcpStream::connect(address).await.unwrap();
        let early = timeout(3 * EVICTION_GRACE, is_served(&mut queued)).await;
        assert!(early.is_err());
        assert!(is_served(&mut idle).await);
        drop(idle);
        assert!(is_served(&mut queued).await);
    }
}
