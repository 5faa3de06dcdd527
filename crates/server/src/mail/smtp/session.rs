//! The client side of one SMTP session (RFC 5321), always over TLS.
//!
//! The `lettre` crate's async client is not used, for three reasons. It does not limit the length
//! of a reply line. It runs the TLS handshake, the greeting and `EHLO` as one call. And it reports
//! TLS errors as connection errors.

use std::time::Duration;

use data_encoding::BASE64;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

use super::channel::ExpectedReply::{Completed, Continue};
use super::channel::{CommandChannel, run_step};
use super::settings::RelaySettings;
use crate::config::SmtpSecurity;
use crate::mail::message::{BodyEncoding, OutgoingMessage};
use crate::mail::{DeliveryError, DeliveryStep as Step, FailureCause};

/// How many of the host's addresses are tried.
const ADDRESSES_MAX: usize = 4;
/// The timeout for the reply to the message content is this many times the usual one. Servers scan
/// the message before they reply, and a retry after a timeout could deliver it twice.
const CONTENT_TIMEOUT_FACTOR: u32 = 3;
/// The timeout for `RSET` and `QUIT`. A new connection is cheaper than a long wait.
const HOUSEKEEPING_TIMEOUT: Duration = Duration::from_secs(1);

/// An encrypted connection that is ready for `MAIL FROM`.
pub(super) struct SmtpSession {
    channel: CommandChannel<Box<TlsStream<TcpStream>>>,
    extensions: ServerExtensions,
    timeout: Duration,
}

/// The SMTP extensions that the server offers: every line of its `EHLO` reply except the first.
struct ServerExtensions(Vec<String>);

impl SmtpSession {
    pub(super) async fn open(settings: &RelaySettings) -> Result<Self, DeliveryError> {
        let timeout = settings.timeout;
        let mut socket = connect(settings).await?;
        let local = socket.local_addr();
        let local = local.map_err(|error| Step::Connect.failed_io(&error))?;
        let name = settings.ehlo_name(local.ip());
        if settings.security == SmtpSecurity::Starttls {
            let mut plain = CommandChannel::new(socket, timeout);
            plain.exchange(Step::Greeting, "", Completed).await?;
            if !ehlo(&mut plain, &name).await?.offers("STARTTLS") {
                let missing = FailureCause::Unsupported("TLS, and mail is never sent in clear");
                return Err(Step::StartTls.failed(missing));
            }
            let request = "STARTTLS\r\n";
            plain.exchange(Step::StartTls, request, Completed).await?;
            socket = plain.into_stream();
        }
        let handshake = settings.tls.connect(settings.host.clone(), socket);
        let stream = run_step(Step::Tls, timeout, handshake).await?;
        let mut channel = CommandChannel::new(Box::new(stream), timeout);
        if settings.security == SmtpSecurity::Tls {
            channel.exchange(Step::Greeting, "", Completed).await?;
        }
        let mut session = Self {
            extensions: ehlo(&mut channel, &name).await?,
            channel,
            timeout,
        };
        if let Some((user, password)) = &settings.login {
            session.authenticate(user, password).await?;
        }
        Ok(session)
    }

    async fn authenticate(&mut self, user: &str, password: &str) -> Result<(), DeliveryError> {
        let line = |prefix: &str, secret: &str| {
            let encoded = Zeroizing::new(BASE64.encode(secret.as_bytes()));
            Zeroizing::new(format!("{prefix}{}\r\n", *encoded))
        };
        let channel = &mut self.channel;
        let last = if self.extensions.offers_auth("PLAIN") {
            let secret = Zeroizing::new(format!("\0{user}\0{password}"));
            line("AUTH PLAIN ", &secret)
        } else if self.extensions.offers_auth("LOGIN") {
            for request in ["AUTH LOGIN\r\n", line("", user).as_str()] {
                channel.exchange(Step::Auth, request, Continue).await?;
            }
            line("", password)
        } else {
            return Err(Step::Auth.failed(FailureCause::Unsupported("AUTH PLAIN or AUTH LOGIN")));
        };
        channel.exchange(Step::Auth, &*last, Completed).await?;
        Ok(())
    }

    /// Runs one mail transaction.
    pub(super) async fn send(
        &mut self,
        message: &OutgoingMessage<'_>,
    ) -> Result<(), DeliveryError> {
        let (from, to) = (&message.from.email, &message.to);
        let (encoding, body) = if self.extensions.offers("8BITMIME") {
            (BodyEncoding::EightBit, " BODY=8BITMIME")
        } else {
            (BodyEncoding::QuotedPrintable, "")
        };
        let mut utf8 = "";
        for (step, address) in [(Step::MailFrom, from), (Step::RcptTo, to)] {
            if address.user().is_ascii() {
                continue;
            }
            if !self.extensions.offers("SMTPUTF8") {
                let missing = FailureCause::Unsupported("SMTPUTF8, which this address needs");
                return Err(step.failed(missing));
            }
            utf8 = " SMTPUTF8";
        }
        let content = dot_stuff(&message.format(encoding)?);
        let channel = &mut self.channel;
        channel.timeout = self.timeout;
        let request = format!("MAIL FROM:<{from}>{body}{utf8}\r\n");
        channel.exchange(Step::MailFrom, request, Completed).await?;
        let request = format!("RCPT TO:<{to}>\r\n");
        channel.exchange(Step::RcptTo, request, Completed).await?;
        channel.exchange(Step::Data, "DATA\r\n", Continue).await?;
        channel.timeout = self.timeout * CONTENT_TIMEOUT_FACTOR;
        channel.exchange(Step::Content, content, Completed).await?;
        Ok(())
    }

    /// Ends any open transaction. Returns whether the connection still works.
    pub(super) async fn reset(&mut self) -> bool {
        self.channel.timeout = HOUSEKEEPING_TIMEOUT;
        let reply = self.channel.exchange(Step::MailFrom, "RSET\r\n", Completed);
        reply.await.is_ok()
    }

    /// Sends `QUIT` and closes the connection, ignoring errors.
    pub(super) async fn quit(mut self) {
        let close = async {
            let _reply = self
                .channel
                .exchange(Step::Connect, "QUIT\r\n", Completed)
                .await;
            self.channel.into_stream().shutdown().await
        };
        let _closed = tokio::time::timeout(HOUSEKEEPING_TIMEOUT, close).await;
    }
}

impl ServerExtensions {
    /// Returns the parameters of each extension line with this keyword. `=` also separates words,
    /// because old servers write `AUTH=LOGIN`.
    fn parameters(&self, keyword: &str) -> impl Iterator<Item = impl Iterator<Item = &str>> {
        self.0.iter().filter_map(move |line| {
            let mut words = line.split([' ', '=']);
            let matches = words.next()?.eq_ignore_ascii_case(keyword);
            matches.then_some(words)
        })
    }

    fn offers(&self, keyword: &str) -> bool {
        self.parameters(keyword).next().is_some()
    }

    fn offers_auth(&self, mechanism: &str) -> bool {
        let mut offered = self.parameters("AUTH").flatten();
        offered.any(|name| name.eq_ignore_ascii_case(mechanism))
    }
}

/// Tries each address with its own timeout, so that a dead address does not block the others.
async fn connect(settings: &RelaySettings) -> Result<TcpStream, DeliveryError> {
    let lookup = lookup_host((settings.host.to_str().into_owned(), settings.port));
    let addresses = run_step(Step::Connect, settings.timeout, lookup).await?;
    let mut failure = Step::Connect.failed(FailureCause::Io("the host has no address".to_owned()));
    for address in addresses.take(ADDRESSES_MAX) {
        let connect = async {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            Ok(socket)
        };
        match run_step(Step::Connect, settings.timeout, connect).await {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn ehlo<S: AsyncRead + AsyncWrite + Unpin>(
    channel: &mut CommandChannel<S>,
    name: &str,
) -> Result<ServerExtensions, DeliveryError> {
    let request = format!("EHLO {name}\r\n");
    let lines = channel.exchange(Step::Ehlo, request, Completed).await?;
    Ok(ServerExtensions(lines.into_iter().skip(1).collect()))
}

/// Doubles each leading dot and appends the end-of-data line (RFC 5321 §4.5.2).
fn dot_stuff(message: &[u8]) -> Zeroizing<Vec<u8>> {
    let mut content = Zeroizing::new(Vec::with_capacity(message.len() + 64));
    for line in message.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(b".") {
            content.push(b'.');
        }
        content.extend_from_slice(line);
    }
    if !content.ends_with(b"\r\n") {
        content.extend_from_slice(b"\r\n");
    }
    content.extend_from_slice(b".\r\n");
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smtp_dot_stuffing_keeps_a_body_line_of_one_dot_from_ending_the_message() {
        assert_eq!(*dot_stuff(b"a\r\n.\r\n.b"), b"a\r\n..\r\n..b\r\n.\r\n");
        assert_eq!(*dot_stuff(b"a.\r\n"), b"a.\r\n.\r\n");
    }
}
