//! Delivery failures, classified by the step at which they occur.
//!
//! A failure never includes the text of the server's reply, because that usually contains the
//! recipient's address.

use std::{fmt, io};

use rustls::CertificateError;

/// A step of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryStep {
    /// Building the message.
    Compose,
    /// Waiting for a connection.
    Queue,
    /// Writing to the mail folder.
    Folder,
    /// Name resolution and the TCP connect.
    Connect,
    /// The TLS handshake.
    Tls,
    /// The server's greeting.
    Greeting,
    /// Sending the `EHLO` command.
    Ehlo,
    /// Sending the `STARTTLS` command.
    StartTls,
    /// Logging in with the `AUTH` command.
    Auth,
    /// Sending the sender's address with `MAIL FROM`.
    MailFrom,
    /// Sending the recipient's address with `RCPT TO`.
    RcptTo,
    /// Sending the `DATA` command, which precedes the message.
    Data,
    /// Sending the message itself, and waiting for the server's final reply.
    Content,
}

impl DeliveryStep {
    /// The step's metric label and display name.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Compose => ("compose", "building the message"),
            Self::Queue => ("queue", "waiting for a free connection"),
            Self::Folder => ("folder", "writing to the mail folder"),
            Self::Connect => ("connect", "connecting to the mail server"),
            Self::Tls => ("tls", "the TLS handshake with the mail server"),
            Self::Greeting => ("greeting", "the SMTP greeting"),
            Self::Ehlo => ("ehlo", "EHLO"),
            Self::StartTls => ("starttls", "STARTTLS"),
            Self::Auth => ("auth", "AUTH"),
            Self::MailFrom => ("mail_from", "MAIL FROM"),
            Self::RcptTo => ("rcpt_to", "RCPT TO"),
            Self::Data => ("data", "DATA"),
            Self::Content => ("content", "sending the message content"),
        }
    }

    /// Builds an error for this step.
    pub(super) fn failed(self, cause: FailureCause) -> DeliveryError {
        DeliveryError { step: self, cause }
    }

    /// Builds an error for this step from an I/O error. Every TLS error is attributed to the
    /// handshake, because a TLS 1.3 server reports some handshake errors only on the first read.
    pub(super) fn failed_io(self, error: &io::Error) -> DeliveryError {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(tls) => Self::Tls.failed(FailureCause::Tls(describe_tls(tls))),
            None if error.kind() == io::ErrorKind::UnexpectedEof => {
                self.failed(FailureCause::Closed)
            }
            None => self.failed(FailureCause::Io(error.to_string())),
        }
    }
}

/// Why a step failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FailureCause {
    /// A 4xx or 5xx reply.
    #[error("the mail server replied {code}{}", status.as_ref().map(|status| format!(" {status}")).unwrap_or_default())]
    Reply {
        /// The reply code.
        code: u16,
        /// The enhanced status code (RFC 3463), if there is one.
        status: Option<String>,
    },
    /// The step took too long.
    #[error("timed out")]
    Timeout,
    /// The server closed the connection.
    #[error("the mail server closed the connection")]
    Closed,
    /// An error from the operating system.
    #[error("{0}")]
    Io(String),
    /// A certificate or TLS protocol error.
    #[error("{0}")]
    Tls(String),
    /// The reply is malformed, too long or out of sequence.
    #[error("the mail server's reply is not valid SMTP")]
    Protocol,
    /// The server lacks an extension that this delivery needs.
    #[error("the mail server does not offer {0}")]
    Unsupported(&'static str),
    /// Too many one-time codes are already waiting to be mailed.
    #[error("too many codes are waiting")]
    QueueFull,
    /// The stored address cannot be put in a message.
    #[error("the recipient's address is not valid")]
    Address,
}

/// A failed attempt to deliver one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveryError {
    /// The step that failed.
    pub step: DeliveryStep,
    /// The cause of the failure.
    pub cause: FailureCause,
}

impl DeliveryError {
    /// The code of the server's reply, if the failure is a reply.
    #[must_use]
    pub fn reply_code(&self) -> Option<u16> {
        if let FailureCause::Reply { code, .. } = self.cause {
            return Some(code);
        }
        None
    }

    /// Whether other messages would fail too. That is so for failures before `RCPT TO`, where
    /// nothing depends on the message. It is also so for reply 530 (authentication required), which
    /// some servers send at a later step.
    #[must_use]
    pub fn affects_all_mail(&self) -> bool {
        use DeliveryStep::{Compose, Content, Data, RcptTo};
        !matches!(self.step, Compose | RcptTo | Data | Content) || self.reply_code() == Some(530)
    }

    /// Whether another attempt within seconds may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        use FailureCause as Cause;
        match self.cause {
            Cause::Reply { code, .. } => code < 500,
            Cause::Timeout | Cause::Closed | Cause::Io(_) | Cause::Protocol | Cause::QueueFull => {
                true
            }
            Cause::Tls(_) | Cause::Unsupported(_) | Cause::Address => false,
        }
    }

    /// Whether the server asks for fewer connections or a lower rate.
    pub(super) fn is_throttling(&self) -> bool {
        let code = self.reply_code();
        matches!(code, Some(421 | 432)) || (self.affects_all_mail() && matches!(code, Some(..500)))
    }

    /// Whether a working server rejected only this message.
    pub(super) fn is_refusal(&self) -> bool {
        let declined = self.reply_code().is_some() || !self.is_transient();
        declined && !self.affects_all_mail() && !self.is_throttling()
    }

    /// The `step` and `reason` metric labels.
    pub(super) fn labels(&self) -> (&'static str, &'static str) {
        let reason = match self.cause {
            FailureCause::Reply { code: ..500, .. } => "4xx",
            FailureCause::Reply { .. } => "5xx",
            FailureCause::Timeout => "timeout",
            FailureCause::Closed | FailureCause::Io(_) => "io",
            FailureCause::Tls(_) => "tls",
            FailureCause::Protocol => "protocol",
            FailureCause::Unsupported(_) => "unsupported",
            FailureCause::QueueFull => "full",
            FailureCause::Address => "address",
        };
        (self.step.names().0, reason)
    }

    /// The advice to show to an operator.
    pub(super) fn advice(&self) -> &'static str {
        use DeliveryStep as Step;
        const CHECK_LOGIN: &str = "check mail.smtp.user and mail.smtp.password_file";
        match self.step {
            Step::Folder => "check the mail folder's permissions and free space",
            Step::Queue => "check the mail server's load, or raise mail.smtp.connections",
            Step::Connect => "check that the mail server runs at mail.smtp.host and mail.smtp.port",
            Step::Tls => "check mail.smtp.security, mail.smtp.host and mail.smtp.anchors",
            _ if self.is_throttling() => {
                "check the mail server's log and limits, or lower mail.smtp.connections"
            }
            Step::Greeting | Step::StartTls => {
                "check the mail server's log, and that mail.smtp.security matches mail.smtp.port"
            }
            Step::Ehlo => "check the mail server's log and mail.smtp.ehlo_name",
            Step::Auth => CHECK_LOGIN,
            _ if self.reply_code() == Some(530) => CHECK_LOGIN,
            Step::MailFrom => "check the mail server's log, and that it accepts mail.from",
            Step::Compose | Step::RcptTo | Step::Data | Step::Content => {
                "check the mail server's log; correct a wrong address with tidemark account set-email"
            }
        }
    }
}

impl fmt::Display for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed: {}", self.step.names().1, self.cause)
    }
}

impl std::error::Error for DeliveryError {}

#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "rustls describes the rare errors itself"
)]
fn describe_tls(error: &rustls::Error) -> String {
    use CertificateError as Invalid;
    let text = match error {
        rustls::Error::InvalidCertificate(invalid) => match invalid {
            Invalid::UnknownIssuer | Invalid::BadSignature => {
                "its certificate is not from a trusted authority"
            }
            Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
                "its certificate is for another host name"
            }
            Invalid::Expired | Invalid::ExpiredContext { .. } => "its certificate has expired",
            Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => {
                "its certificate is not valid yet"
            }
            _ => "its certificate is not a valid TLS server certificate",
        },
        rustls::Error::InvalidMessage(_) => "it does not speak TLS on this port",
        other => return other.to_string(),
    };
    text.to_owned()
}
