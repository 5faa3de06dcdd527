//! Adapts the simulated network's connections to tonic.

use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::task::{Context, Poll};

use consensus::replication::transport::peers::Dialer;
use futures::stream::{self, Stream};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};
use turmoil::net::{TcpListener, TcpStream};

/// The port on which every node listens for the other nodes.
pub(crate) const PORT: u16 = 7000;

/// Connects to peers over the simulated network.
pub(crate) fn dialer() -> Dialer {
    Dialer::through(|endpoint| connect(&endpoint))
}

/// A channel over the simulated network.
pub(crate) fn connect(endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(|to: Uri| async move {
        let host = to.host().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        let port = to.port_u16().unwrap_or(PORT);
        io::Result::Ok(TokioIo::new(TcpStream::connect((host, port)).await?))
    }))
}

/// An accepted connection and its caller's identity.
pub(crate) struct AcceptedConnection<I>(TcpStream, I);

/// Returns a stream of incoming connections, each with the same caller identity.
///
/// # Errors
/// If the port is in use.
pub(crate) async fn listen<I: Clone>(
    port: u16,
    identity: I,
) -> io::Result<impl Stream<Item = io::Result<AcceptedConnection<I>>>> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
    Ok(stream::unfold(
        (listener, identity),
        |(listener, identity)| async {
            let accepted = listener.accept().await;
            let accepted = accepted.map(|(stream, _)| AcceptedConnection(stream, identity.clone()));
            Some((accepted, (listener, identity)))
        },
    ))
}

impl<I: Clone + Send + Sync + 'static> Connected for AcceptedConnection<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.1.clone()
    }
}

impl<I: Unpin> AsyncRead for AcceptedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<I: Unpin> AsyncWrite for AcceptedConnection<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
