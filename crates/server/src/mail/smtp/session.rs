//! One SMTP session (RFC 5321) on `lettre`'s client, always over TLS.
//!
//! The commands are sent one by one, so that each has a timeout and a failure names its step
//! (decision 19).

use std::error::Error as _;
use std::fmt::{Debug, Display};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use data_encoding::BASE64;
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::Mechanism;
use lettre::transport::smtp::client::AsyncSmtpConnection;
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Rset, Starttls};
use lettre::transport::smtp::extension::{ClientId, Extension, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::Response;
use lettre::transport::smtp::response::Severity::{self, PositiveCompletion, PositiveIntermediate};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::connect::{connect, run_step};
use super::settings::{RelayLogin, RelaySettings};
use super::stream::RelayStream;
use crate::config::SmtpSecurity;
use crate::mail::message::{BodyEncoding, OutgoingMessage};
use crate::mail::{DeliveryError, DeliveryStep as Step, FailureCause, reply};

/// The timeout for the reply to the message content is this many times the usual one. Servers scan
/// the message before they reply, and a retry after a timeout could deliver it twice.
const CONTENT_TIMEOUT_FACTOR: u32 = 3;
/// The timeout for `RSET` and `QUIT`. A new connection is cheaper than a long wait.
const HOUSEKEEPING_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection to the mail server. Outside this module, it is encrypted and ready for `MAIL FROM`.
pub(super) struct SmtpSession {
    connection: Box<AsyncSmtpConnection>,
    timeout: Duration,
    /// The expiry of the access token with which the session logged in.
    expires_at: Option<Instant>,
}

impl SmtpSession {
    pub(super) async fn open(settings: &RelaySettings) -> Result<Self, DeliveryError> {
        match &settings.login {
            None => Box::pin(Self::open_encrypted(settings)).await,
            Some(RelayLogin::Password { user, password }) => {
                let mut session = Box::pin(Self::open_encrypted(settings)).await?;
                session.log_in_with_password(user, password).await?;
                Ok(session)
            }
            Some(RelayLogin::Token { user, tokens }) => {
                let mut began = Some(Instant::now());
                loop {
                    let token = Box::pin(tokens.get()).await?;
                    let mut session = Box::pin(Self::open_encrypted(settings)).await?;
                    session.expires_at = Some(token.expires_at);
                    let Err(error) = session.log_in_with_token(user, &token.secret).await else {
                        return Ok(session);
                    };
                    if !matches!(error.reply_code(), Some(500..)) {
                        return Err(error);
                    }
                    tokens.discard(&token).await;
                    // A cached token may have been revoked, so try once more with a new one.
                    if began.take().is_none_or(|at| token.requested_at >= at) {
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn open_encrypted(settings: &RelaySettings) -> Result<Self, DeliveryError> {
        let timeout = settings.timeout;
        let failed = |error: io::Error| Step::Connect.failed_io(&error);
        let mut socket = connect(&settings.host, settings.port, timeout).await?;
        let name = ClientId::Domain(settings.ehlo_name(socket.local_addr().map_err(failed)?.ip()));
        let upgrades = settings.security == SmtpSecurity::Starttls;
        if upgrades {
            // `lettre` does not return its stream, so it gets a duplicate of the socket. Its buffer
            // is dropped with it, so that plain text cannot pass as an encrypted reply.
            let original = socket.into_std().map_err(failed)?;
            let duplicate = original.try_clone().and_then(TcpStream::from_std);
            let duplicate = duplicate.map_err(failed)?;
            let mut plain = Self::greet(duplicate, false, &name, timeout).await?;
            if !plain.offers(Extension::StartTls) {
                let missing = FailureCause::Unsupported("TLS, and mail is never sent in clear");
                return Err(Step::StartTls.failed(missing));
            }
            plain
                .command(Step::StartTls, Starttls, PositiveCompletion)
                .await?;
            drop(plain);
            socket = TcpStream::from_std(original).map_err(failed)?;
        }
        let handshake = settings.tls.connect(settings.host.clone(), socket);
        let stream = Box::new(run_step(Step::Tls, timeout, handshake).await?);
        Self::greet(stream, upgrades, &name, timeout).await
    }

    /// Reads the greeting, unless that was done before `STARTTLS`, and sends `EHLO`.
    async fn greet<S>(
        inner: S,
        supply_greeting: bool,
        name: &ClientId,
        timeout: Duration,
    ) -> Result<Self, DeliveryError>
    where
        S: AsyncRead + AsyncWrite + Send + Sync + Unpin + Debug + 'static,
    {
        let has_written = Arc::new(AtomicBool::new(false));
        let stream = Box::new(RelayStream {
            inner,
            supply_greeting,
            has_written: Arc::clone(&has_written),
        });
        let hello = Box::pin(AsyncSmtpConnection::connect_with_transport(stream, name));
        let result = tokio::time::timeout(timeout, hello).await;
        let step = match has_written.load(Ordering::Relaxed) {
            true => Step::Ehlo,
            false => Step::Greeting,
        };
        let result = result.map_err(|_| step.failed(FailureCause::Timeout))?;
        Ok(Self {
            connection: Box::new(result.map_err(|error| failure(step, &error))?),
            timeout,
            expires_at: None,
        })
    }

    fn offers(&self, extension: Extension) -> bool {
        self.connection.server_info().supports_feature(extension)
    }

    async fn command(
        &mut self,
        step: Step,
        command: impl Display,
        expected: Severity,
    ) -> Result<(), DeliveryError> {
        let reply = positive_reply(step, self.timeout, self.connection.command(command)).await?;
        require(step, &reply, expected)
    }

    async fn log_in_with_password(
        &mut self,
        user: &str,
        password: &str,
    ) -> Result<(), DeliveryError> {
        if self.offers(Extension::Authentication(Mechanism::Plain)) {
            let secret = Zeroizing::new(format!("\0{user}\0{password}"));
            let line = auth_command("PLAIN", Some(secret.as_str()));
            return self
                .command(Step::Auth, line.as_str(), PositiveCompletion)
                .await;
        }
        // This is tried even if it does not seem to be offered: `lettre` overlooks the `AUTH=LOGIN`
        // of old servers. Nothing secret is sent unless the server agrees.
        let line = auth_command("LOGIN", None);
        let started = self
            .command(Step::Auth, line.as_str(), PositiveIntermediate)
            .await;
        if let Err(error) = &started
            && matches!(error.reply_code(), Some(500..))
            && !self.offers(Extension::Authentication(Mechanism::Login))
        {
            return Err(Step::Auth.failed(FailureCause::Unsupported("AUTH PLAIN or AUTH LOGIN")));
        }
        started?;
        for (text, expected) in [(user, PositiveIntermediate), (password, PositiveCompletion)] {
            let line = base64_line("", text);
            self.command(Step::Auth, line.as_str(), expected).await?;
        }
        Ok(())
    }

    async fn log_in_with_token(&mut self, user: &str, token: &str) -> Result<(), DeliveryError> {
        if !self.offers(Extension::Authentication(Mechanism::Xoauth2)) {
            return Err(Step::Auth.failed(FailureCause::Unsupported("AUTH XOAUTH2")));
        }
        let secret = Zeroizing::new(format!("user={user}\x01auth=Bearer {token}\x01\x01"));
        let line = auth_command("XOAUTH2", Some(secret.as_str()));
        let request = self.connection.command(line.as_str());
        let reply = positive_reply(Step::Auth, self.timeout, request).await?;
        if reply.code().severity == PositiveCompletion {
            return Ok(());
        }
        // A challenge means that the token is refused. The reply code follows an empty response.
        self.command(Step::Auth, "\r\n", PositiveCompletion).await
    }

    /// Runs one mail transaction.
    pub(super) async fn send(
        &mut self,
        message: &OutgoingMessage<'_>,
    ) -> Result<(), DeliveryError> {
        let (from, to) = (&message.from.email, &message.to);
        let mut parameters = Vec::new();
        let encoding = if self.offers(Extension::EightBitMime) {
            parameters.push(MailParameter::Body(MailBodyParameter::EightBitMime));
            BodyEncoding::EightBit
        } else {
            BodyEncoding::QuotedPrintable
        };
        let international = [(Step::MailFrom, from), (Step::RcptTo, to)]
            .into_iter()
            .find_map(|(step, address)| (!address.user().is_ascii()).then_some(step));
        if let Some(step) = international {
            if !self.offers(Extension::SmtpUtfEight) {
                let missing = FailureCause::Unsupported("SMTPUTF8, which this address needs");
                return Err(step.failed(missing));
            }
            parameters.push(MailParameter::SmtpUtfEight);
        }
        let content = message.format(encoding)?;
        let mail = Mail::new(Some(from.clone()), parameters);
        self.command(Step::MailFrom, mail, PositiveCompletion)
            .await?;
        let recipient = Rcpt::new(to.clone(), Vec::new());
        self.command(Step::RcptTo, recipient, PositiveCompletion)
            .await?;
        self.command(Step::Data, Data, PositiveIntermediate).await?;
        let timeout = self.timeout * CONTENT_TIMEOUT_FACTOR;
        let request = self.connection.message(&content);
        let reply = positive_reply(Step::Content, timeout, request).await?;
        require(Step::Content, &reply, PositiveCompletion)
    }

    /// Ends any open transaction. Returns whether the connection can take another message.
    pub(super) async fn reset(&mut self) -> bool {
        if self.expires_at.is_some_and(|at| at <= Instant::now()) {
            return false;
        }
        let reset = self.command(Step::MailFrom, Rset, PositiveCompletion);
        matches!(
            tokio::time::timeout(HOUSEKEEPING_TIMEOUT, reset).await,
            Ok(Ok(()))
        )
    }

    /// Sends `QUIT` and closes the connection, ignoring errors.
    pub(super) async fn quit(mut self) {
        let _closed = tokio::time::timeout(HOUSEKEEPING_TIMEOUT, self.connection.abort()).await;
    }
}

async fn positive_reply(
    step: Step,
    timeout: Duration,
    request: impl Future<Output = Result<Response, SmtpError>>,
) -> Result<Response, DeliveryError> {
    match tokio::time::timeout(timeout, request).await {
        Ok(result) => result.map_err(|error| failure(step, &error)),
        Err(_) => Err(step.failed(FailureCause::Timeout)),
    }
}

fn require(step: Step, reply: &Response, expected: Severity) -> Result<(), DeliveryError> {
    match reply.code().severity == expected {
        true => Ok(()),
        false => Err(step.failed(FailureCause::Protocol)),
    }
}

/// Converts `lettre`'s error, which must not be logged: it quotes the server's reply.
fn failure(step: Step, error: &SmtpError) -> DeliveryError {
    let source = error.source();
    if let Some(code) = error.status() {
        let text = source.map(ToString::to_string).unwrap_or_default();
        return step.failed(reply::failure_cause(code.into(), &text));
    }
    match source.and_then(|source| source.downcast_ref::<io::Error>()) {
        Some(error) => step.failed_io(error),
        None => step.failed(FailureCause::Protocol),
    }
}

/// The `AUTH` command (RFC 4954), with an optional initial response.
fn auth_command(mechanism: &str, response: Option<&str>) -> Zeroizing<String> {
    match response {
        Some(secret) => base64_line(&format!("AUTH {mechanism} "), secret),
        None => Zeroizing::new(format!("AUTH {mechanism}\r\n")),
    }
}

fn base64_line(prefix: &str, secret: &str) -> Zeroizing<String> {
    let encoded = Zeroizing::new(BASE64.encode(secret.as_bytes()));
    Zeroizing::new(format!("{prefix}{}\r\n", *encoded))
}
