//! Adapts the simulated network's connections to tonic.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use consensus::replication::transport::peers::Dialer;
use futures::stream::{self, Stream};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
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
        io::Result::Ok(TokioIo::new(Connection(stream, (), route)))
    }))
}

fn check(route: Option<&Route>) -> io::Result<()> {
    match route.is_some_and(|route| lock(&BLOCKED).contains(route)) {
        true => Err(io::ErrorKind::ConnectionRefused.into()),
        false => Ok(()),
    }
}

/// A connection. An accepted one has its caller's identity, and one that a node opened has its route.
pub(crate) struct Connection<I>(TcpStream, I, Option<Route>);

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
            let accepted = accepted.map(|(stream, _)| Connection(stream, identity.clone(), None));
            Some((accepted, (listener, identity)))
        },
    ))
}

impl<I: Clone + Send + Sync + 'static> Connected for Connection<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.1.clone()
    }
}

impl<I: Unpin> AsyncRead for Connection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<I: Unpin> AsyncWrite for Connection<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        check(self.2.as_ref())?;
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
