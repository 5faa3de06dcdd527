//! The byte stream under `lettre`'s SMTP client.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use lettre::transport::smtp::client::AsyncTokioStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection to the mail server, before or after its TLS handshake.
#[derive(Debug)]
pub(super) struct RelayStream<S> {
    pub(super) inner: S,
    /// `lettre` starts by reading a greeting, but a server sends none after `STARTTLS`. If this is
    /// set, the first read returns one.
    pub(super) supply_greeting: bool,
    /// Set by the first write. `lettre` reads the greeting and sends `EHLO` in one call, and this
    /// shows which of the two has failed.
    pub(super) has_written: Arc<AtomicBool>,
}

impl<S: AsyncRead + Unpin> AsyncRead for RelayStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        const GREETING: &[u8] = b"220 ready\r\n";
        if self.supply_greeting && buffer.remaining() >= GREETING.len() {
            self.supply_greeting = false;
            buffer.put_slice(GREETING);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        if buffer.filled().len() == before {
            // `lettre` would report a closed connection as a malformed reply.
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        // `lettre` refuses a reply that is not UTF-8, such as a banner in Latin-1.
        let received = buffer.filled_mut().iter_mut().skip(before);
        for byte in received.filter(|byte| !byte.is_ascii()) {
            *byte = b'?';
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RelayStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_written.store(true, Ordering::Relaxed);
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl<S> AsyncTokioStream for RelayStream<S>
where
    S: AsyncRead + AsyncWrite + Send + Sync + Unpin + fmt::Debug,
{
    /// `lettre` needs the address only for connections that it opens itself.
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
