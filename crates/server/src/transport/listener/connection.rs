//! One TLS connection to a gRPC listener, with time limits on its set-up.
//!
//! HTTP/2 keep-alive pings detect a silent client, but only after the client has sent its
//! connection preface. The timeouts here cover the TLS handshake and the wait for that preface.
//!
//! A connection is cut once its listeners have stopped. A silent client never confirms a graceful
//! close, and its connection would keep the node's store open.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Fuse, FusedFuture as _};
use listen::ConnectionPermit;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::Sleep;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::{Connected, TcpConnectInfo, TlsConnectInfo};

use super::coalesce::Coalescer;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// The length of the HTTP/2 client preface. A client must send this many bytes before the timeout.
/// Any HTTP/1.1 request is longer, so it also qualifies.
const PREFACE_BYTES: usize = 24;

/// A connection whose client has presented a trusted certificate.
pub(super) struct TlsConnection {
    stream: TlsStream<TcpStream>,
    preface_missing: usize,
    preface_deadline: Pin<Box<Sleep>>,
    coalescer: Coalescer,
    listeners_gone: Fuse<BoxFuture<'static, ()>>,
    _permit: ConnectionPermit,
}

impl TlsConnection {
    /// The connection lasts at most as long as the sender of `stopping`.
    pub(super) async fn handshake(
        socket: TcpStream,
        permit: ConnectionPermit,
        config: Arc<ServerConfig>,
        mut stopping: watch::Receiver<bool>,
    ) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let handshake = TlsAcceptor::from(config).accept(socket);
        let listeners_gone = async move { while stopping.changed().await.is_ok() {} };
        Ok(Self {
            stream: tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??,
            preface_missing: PREFACE_BYTES,
            preface_deadline: Box::pin(tokio::time::sleep(PREFACE_TIMEOUT)),
            coalescer: Coalescer::default(),
            listeners_gone: listeners_gone.boxed().fuse(),
            _permit: permit,
        })
    }

    /// Turns a wait for the client into an error once the listeners are gone.
    fn unless_cut<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let gone = &mut self.listeners_gone;
        if poll.is_pending() && (gone.is_terminated() || gone.poll_unpin(context).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        poll
    }
}

impl Connected for TlsConnection {
    type ConnectInfo = TlsConnectInfo<TcpConnectInfo>;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let received = buffer.filled().len() - before;
        self.preface_missing = self.preface_missing.saturating_sub(received);
        if read.is_pending()
            && self.preface_missing > 0
            && self.preface_deadline.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        self.unless_cut(context, read)
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.unless_cut(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // With two slices, HTTP/2 is sending a large frame, and can add nothing meanwhile.
        if let [only] = slices
            && self.coalescer.should_yield(only.len())
        {
            ready!(pin!(tokio::task::yield_now()).poll(context));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.unless_cut(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.unless_cut(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(context);
        self.unless_cut(context, closed)
    }
}
