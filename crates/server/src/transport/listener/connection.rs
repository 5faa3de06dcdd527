//! One TLS connection to a gRPC listener, with time limits on its set-up.
//!
//! HTTP/2 keep-alive pings detect a silent client, but only after the client has sent its
//! connection preface. The timeouts here cover the TLS handshake and the wait for that preface.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use listen::ConnectionPermit;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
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
    _permit: ConnectionPermit,
}

impl TlsConnection {
    pub(super) async fn handshake(
        socket: TcpStream,
        permit: ConnectionPermit,
        config: Arc<ServerConfig>,
    ) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let handshake = TlsAcceptor::from(config).accept(socket);
        Ok(Self {
            stream: tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??,
            preface_missing: PREFACE_BYTES,
            preface_deadline: Box::pin(tokio::time::sleep(PREFACE_TIMEOUT)),
            coalescer: Coalescer::default(),
            _permit: permit,
        })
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
        read
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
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
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
