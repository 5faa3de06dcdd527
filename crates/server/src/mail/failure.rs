//! Delivery failures, classified by the step at which they occur.
//!
//! A failure never includes the text of the server's reply, because that usually contains the
//! recipient's address.

use std::{fmt, io};

use rustls::CertificateError;

use super::ReplySubject;

/// A step of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryStep {
    /// Building the message.
    Compose,
    /// Waiting for a turn under the rate limit, or for a connection.
    Queue,
    /// Writing to the mail folder.
    Folder,
    /// Requesting an OAuth access token.
    Token,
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
            Self::Queue => ("queue", "waiting to send"),
            Self::Folder => ("folder", "writing to the mail folder"),
            Self::Token => ("token", "requesting an OAuth access token"),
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

    /// Whether a failure at this step can depend on the message or its recipient.
    pub(super) fn involves_message(self) -> bool {
        matches!(
            self,
            Self::Compose | Self::RcptTo | Self::Data | Self::Content
        )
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
        /// The thing that the server objects to.
        subject: ReplySubject,
    },
    /// The token server's response holds no token.
    #[error("the token server returned HTTP {status}{detail}")]
    TokenResponse {
        /// The HTTP status.
        status: u16,
        /// The OAuth error codes or the defect, after a space; or nothing.
        detail: String,
    },
    /// The step took too long.
    #[error("timed out")]
    Timeout,
    /// The server closed the connection.
    #[error("the server closed the connection")]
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
    /// More mail is waiting than the rate limit lets through in time.
    #[error("more mail is waiting than the rate limit allows")]
    OverRate,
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

    /// The subject of the server's reply, if the failure is a reply.
    #[must_use]
    pub fn reply_subject(&self) -> Option<ReplySubject> {
        if let FailureCause::Reply { subject, .. } = self.cause {
            return Some(subject);
        }
        None
    }

    /// Whether other messages would fail too. That is so for failures before `RCPT TO`, where
    /// nothing depends on the message, and for later replies about this node or the server.
    #[must_use]
    pub fn affects_all_mail(&self) -> bool {
        use ReplySubject::{Access, Recipient, Relaying, Unknown};
        let may_be_specific = matches!(
            self.reply_subject(),
            None | Some(Access | Recipient | Relaying | Unknown)
        );
        !(self.step.involves_message() && may_be_specific)
    }

    /// Whether the server's settings or limits are the cause, even if some messages still pass.
    pub(super) fn may_affect_other_mail(&self) -> bool {
        self.affects_all_mail()
            || self.is_throttling()
            || matches!(
                self.reply_subject(),
                Some(ReplySubject::Relaying | ReplySubject::Access)
            )
    }

    /// Whether another attempt within seconds may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        use FailureCause as Cause;
        match self.cause {
            // Some servers report their rate limit with a 5xx code.
            Cause::Reply { code, subject, .. } => code < 500 || subject == ReplySubject::Rate,
            Cause::TokenResponse { status, .. } => matches!(status, 408 | 429 | 500..),
            Cause::Timeout
            | Cause::Closed
            | Cause::Io(_)
            | Cause::Protocol
            | Cause::QueueFull
            | Cause::OverRate => true,
            Cause::Tls(_) | Cause::Unsupported(_) | Cause::Address => false,
        }
    }

    /// Whether the server demands fewer connections or a lower rate.
    pub(super) fn is_throttling(&self) -> bool {
        let by_code = matches!(self.reply_code(), Some(421 | 432 | 454));
        self.reply_subject() == Some(ReplySubject::Rate)
            || (self.is_unexplained_deferral() && (by_code || !self.step.involves_message()))
    }

    /// Whether the reply is throttling, or could be throttling in unknown words.
    pub(super) fn may_be_throttling(&self) -> bool {
        self.is_throttling() || self.is_unexplained_deferral()
    }

    fn is_unexplained_deferral(&self) -> bool {
        self.reply_subject() == Some(ReplySubject::Unknown) && self.is_transient()
    }

    /// Whether a working server rejected only this message.
    pub(super) fn is_refusal(&self) -> bool {
        let declined = self.reply_code().is_some() || !self.is_transient();
        declined && !self.may_affect_other_mail()
    }

    /// The `step` and `reason` metric labels.
    pub(super) fn labels(&self) -> (&'static str, &'static str) {
        let reason = match self.cause {
            FailureCause::Reply { code: ..500, .. }
            | FailureCause::TokenResponse {
                status: 400..500, ..
            } => "4xx",
            FailureCause::Reply { .. } | FailureCause::TokenResponse { status: 500.., .. } => "5xx",
            FailureCause::Timeout => "timeout",
            FailureCause::Closed | FailureCause::Io(_) => "io",
            FailureCause::Tls(_) => "tls",
            FailureCause::Protocol | FailureCause::TokenResponse { .. } => "protocol",
            FailureCause::Unsupported(_) => "unsupported",
            FailureCause::QueueFull | FailureCause::OverRate => "full",
            FailureCause::Address => "address",
        };
        (self.step.names().0, reason)
    }

    /// The advice to show to an operator.
    pub(super) fn advice(&self) -> &'static str {
        const CHECK_LOGIN: &str =
            "check mail.smtp.user, and mail.smtp.password_file or [mail.smtp.oauth]";
        const CHECK_ADDRESS: &str =
            "check the mail server's log; correct a wrong address with tidemark account set-email";
        const CHECK_LIMITS: &str = "check the mail server's log and limits; set or lower \
                                    mail.smtp.messages_per_minute, or lower mail.smtp.connections";
        use {DeliveryStep as Step, ReplySubject as Subject};
        match self.reply_subject().unwrap_or(Subject::Unknown) {
            Subject::Rate => CHECK_LIMITS,
            Subject::Password => "replace mail.smtp.password_file with [mail.smtp.oauth]",
            Subject::Login => CHECK_LOGIN,
            Subject::Client => {
                "allow this node's IP address at the mail server, and check its reverse DNS name; \
                 or log in with mail.smtp.user"
            }
            Subject::EhloName => "set mail.smtp.ehlo_name to this node's full DNS name",
            Subject::Sender => {
                "set mail.from to an address that the mail server allows this node to use"
            }
            Subject::Relaying => {
                "allow this node to relay to the recipient's domain at the mail server (in Postfix: \
                 mynetworks and smtpd_relay_restrictions), or log in with mail.smtp.user"
            }
            Subject::Access => {
                "check the mail server's log. If all mail fails, allow this node to relay, or log in \
                 with mail.smtp.user. Otherwise check its rules for this recipient"
            }
            Subject::Server => {
                "check the mail server's configuration and free space; its log names the fault"
            }
            Subject::Recipient if self.is_transient() => {
                "the mail server defers this recipient; if it greylists, exempt this node"
            }
            Subject::Recipient if self.step.involves_message() => CHECK_ADDRESS,
            Subject::Recipient | Subject::Unknown => match self.step {
                Step::Folder => "check the mail folder's permissions and free space",
                Step::Queue if self.cause == FailureCause::OverRate => {
                    "raise the mail server's rate limit, and mail.smtp.messages_per_minute if it is set"
                }
                Step::Queue => "check the mail server's load, or raise mail.smtp.connections",
                Step::Token if matches!(self.cause, FailureCause::TokenResponse { .. }) => {
                    "check token_url, client_id and scope in [mail.smtp.oauth], and that the client \
                     secret is right and has not expired"
                }
                Step::Token => "check mail.smtp.oauth.token_url and mail.smtp.oauth.anchors",
                Step::Connect => {
                    "check that the mail server runs at mail.smtp.host and mail.smtp.port"
                }
                Step::Tls => "check mail.smtp.security, mail.smtp.host and mail.smtp.anchors",
                _ if self.is_throttling() => CHECK_LIMITS,
                Step::Greeting | Step::StartTls => {
                    "check the mail server's log, and that mail.smtp.security matches mail.smtp.port"
                }
                Step::Ehlo => "check the mail server's log and mail.smtp.ehlo_name",
                Step::Auth => CHECK_LOGIN,
                Step::MailFrom => "check the mail server's log, and that it accepts mail.from",
                Step::Compose => CHECK_ADDRESS,
                Step::RcptTo if matches!(self.cause, FailureCause::Unsupported(_)) => CHECK_ADDRESS,
                Step::RcptTo | Step::Data | Step::Content => {
                    "check the mail server's log: the cause may be this node, mail.from or the recipient"
                }
            },
        }
    }
}

impl fmt::Display for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed: {}", self.step.names().1, self.cause)?;
        match self.reply_subject().and_then(ReplySubject::description) {
            Some(subject) => write!(f, ": {subject}"),
            None => Ok(()),
        }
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
                "its certificate is for another host name, or lacks a subjectAltName"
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
