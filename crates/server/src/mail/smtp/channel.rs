//! SMTP commands and replies on a byte stream, limited in time and size.

use std::io;
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};

use crate::mail::{DeliveryError, DeliveryStep, FailureCause};

/// The size limit of one reply, over all of its lines.
const REPLY_BYTES_MAX: u64 = 64 * 1024;

/// The first digit of a reply that means success.
#[derive(Debug, Clone, Copy)]
pub(super) enum ExpectedReply {
    Completed = 2,
    Continue = 3,
}

struct SmtpReply {
    code: u16,
    lines: Vec<String>,
}

/// One connection, before or after its TLS handshake.
pub(super) struct CommandChannel<S> {
    stream: BufReader<S>,
    /// The timeout for one command and its reply.
    pub(super) timeout: Duration,
}

impl<S: AsyncRead + AsyncWrite + Unpin> CommandChannel<S> {
    pub(super) fn new(stream: S, timeout: Duration) -> Self {
        Self {
            stream: BufReader::new(stream),
            timeout,
        }
    }

    /// Returns the stream for the TLS handshake. Buffered input is discarded, so that plain text
    /// sent before the handshake cannot pass as an encrypted reply.
    pub(super) fn into_stream(self) -> S {
        self.stream.into_inner()
    }

    /// Writes `request`, which may be empty, and returns the text lines of the reply.
    pub(super) async fn exchange(
        &mut self,
        step: DeliveryStep,
        request: impl AsRef<[u8]>,
        expected: ExpectedReply,
    ) -> Result<Vec<String>, DeliveryError> {
        let timeout = self.timeout;
        let exchange = async {
            self.stream.write_all(request.as_ref()).await?;
            self.stream.flush().await?;
            self.read_reply().await
        };
        match run_step(step, timeout, exchange).await? {
            Some(reply) if reply.code / 100 == expected as u16 => Ok(reply.lines),
            Some(reply) if (400..600).contains(&reply.code) => {
                Err(step.failed(FailureCause::Reply {
                    code: reply.code,
                    status: reply.enhanced_status(),
                }))
            }
            Some(_) | None => Err(step.failed(FailureCause::Protocol)),
        }
    }

    /// Returns `None` for a malformed or oversized reply.
    async fn read_reply(&mut self) -> io::Result<Option<SmtpReply>> {
        let mut limited = (&mut self.stream).take(REPLY_BYTES_MAX);
        let mut lines = Vec::new();
        loop {
            let mut line = Vec::new();
            limited.read_until(b'\n', &mut line).await?;
            if limited.limit() == 0 {
                return Ok(None);
            }
            if !line.ends_with(b"\n") {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let line = String::from_utf8_lossy(&line);
            let Some(code) = line.get(..3).and_then(|code| code.parse().ok()) else {
                return Ok(None);
            };
            lines.push(line.get(4..).unwrap_or_default().trim().to_owned());
            if line.get(3..4) != Some("-") {
                return Ok(Some(SmtpReply { code, lines }));
            }
        }
    }
}

impl SmtpReply {
    /// The enhanced status code, such as `5.7.1`, if the reply starts with one.
    fn enhanced_status(&self) -> Option<String> {
        let word = self.lines.first()?.split(' ').next()?;
        let is_number = |part: &str| part.len() <= 3 && part.parse::<u16>().is_ok();
        (word.split('.').count() == 3 && word.split('.').all(is_number)).then(|| word.to_owned())
    }
}

/// Runs the I/O of one step with a timeout.
pub(super) async fn run_step<T>(
    step: DeliveryStep,
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, DeliveryError> {
    match tokio::time::timeout(timeout, work).await {
        Ok(result) => result.map_err(|error| step.failed_io(&error)),
        Err(_) => Err(step.failed(FailureCause::Timeout)),
    }
}
