//! Adapts the simulated network's connections to tonic.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use consensus::replication::transport::peers::Dialer;
use futures::stream::{self, Stream};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};
use turmoil::net::{TcpListener, TcpStream};

use super::{host, lock, pairs};

/// The port on which every node listens for the other nodes.
pub(crate) const PORT: u16 = 7000;

/// The calling machine, and the host that it calls.
type Route = (u64, String);

static BLOCKED: Mutex<BTreeSet<Route>> = Mutex::new(BTreeSet::new());

/// Breaks the connections that `from` opens to `to`, like a firewall. Unlike after a one-way
/// partition, those in the other direction keep working.
pub(crate) fn block(from: &[u64], to: &[u64]) {
    lock(&BLOCKED).extend(
        pairs(from, to)
            .into_iter()
            .map(|(from, to)| (from, host(to))),
    );
}

pub(super) fn unblock() {
    lock(&BLOCKED).clear();
    lock(&HELD).clear();
}

/// One direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    Requests,
    Responses,
}

/// One direction of the connections that one host opens to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    caller: String,
    called: String,
    direction: Direction,
}

impl Flow {
    pub(crate) fn new(caller: u64, called: u64, direction: Direction) -> Self {
        Self {
            caller: host(caller),
            called: host(called),
            direction,
        }
    }

    /// The flow that this end of a connection reads.
    fn read_by(stream: &TcpStream, direction: Direction) -> Option<Self> {
        let here = turmoil::reverse_lookup(stream.local_addr().ok()?.ip())?;
        let there = turmoil::reverse_lookup(stream.peer_addr().ok()?.ip())?;
        let (caller, called) = match direction {
            Direction::Requests => (there, here),
            Direction::Responses => (here, there),
        };
        Some(Self {
            caller,
            called,
            direction,
        })
    }
}

static HELD: Mutex<BTreeSet<Flow>> = Mutex::new(BTreeSet::new());
/// How often a held connection checks for its release.
const HELD_POLL: Duration = Duration::from_millis(5);

/// Keeps a flow's bytes from their reader until `release`, like a relay. None is lost.
pub(crate) fn hold(flow: Flow) {
    lock(&HELD).insert(flow);
}

pub(crate) fn release(flow: &Flow) {
    lock(&HELD).remove(flow);
}

/// Connects a machine to its peers over the simulated network.
pub(crate) fn dialer(from: u64) -> Dialer {
    Dialer::through(move |endpoint| connect(Some(from), &endpoint))
}

/// A channel over the simulated network.
pub(crate) fn connect(from: Option<u64>, endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |to: Uri| async move {
        let host = to.host().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        let port = to.port_u16().unwrap_or(PORT);
        let route = from.map(|from| (from, host.clone()));
        check(route.as_ref())?;
        let stream = TcpStream::connect((host, port)).await?;
        io::Result::Ok(TokioIo::new(Connection::new(
            stream,
            (),
            route,
            Direction::Responses,
        )))
    }))
}

fn check(route: Option<&Route>) -> io::Result<()> {
    match route.is_some_and(|route| lock(&BLOCKED).contains(route)) {
        true => Err(io::ErrorKind::ConnectionRefused.into()),
        false => Ok(()),
    }
}

/// A connection. An accepted one has its caller's identity, and one that a node opened has its route.
pub(crate) struct Connection<I> {
    stream: TcpStream,
    identity: I,
    route: Option<Route>,
    incoming: Option<Flow>,
    held_until: Option<Pin<Box<Sleep>>>,
}

impl<I> Connection<I> {
    fn new(stream: TcpStream, identity: I, route: Option<Route>, reads: Direction) -> Self {
        Self {
            incoming: Flow::read_by(&stream, reads),
            stream,
            identity,
            route,
            held_until: None,
        }
    }

    fn poll_released(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_held = |flow: &Flow| lock(&HELD).contains(flow);
        while self.incoming.as_ref().is_some_and(is_held) {
            let pause = || Box::pin(tokio::time::sleep(HELD_POLL));
            ready!(
                self.held_until
                    .get_or_insert_with(pause)
                    .as_mut()
                    .poll(context)
            );
            self.held_until = None;
        }
        Poll::Ready(())
    }
}

/// Returns a stream of incoming connections, each with the same caller identity.
///
/// # Errors
/// If the port is in use.
pub(crate) async fn listen<I: Clone>(
    port: u16,
    identity: I,
) -> io::Result<impl Stream<Item = io::Result<Connection<I>>>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    Ok(stream::unfold(
        (listener, identity),
        |(listener, identity)| async {
            let accepted = listener.accept().await;
            let accepted = accepted.map(|(stream, _)| {
                Connection::new(stream, identity.clone(), None, Direction::Requests)
            });
            Some((accepted, (listener, identity)))
        },
    ))
}

impl<I: Clone + Send + Sync + 'static> Connected for Connection<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.identity.clone()
    }
}

impl<I: Unpin> AsyncRead for Connection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_released(context));
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<I: Unpin> AsyncWrite for Connection<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        check(self.route.as_ref())?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
