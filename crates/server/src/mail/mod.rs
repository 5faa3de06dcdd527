//! Outgoing mail: one-time codes, activation codes and notices of changes (docs/operate/mail.md).
//!
//! A code is mailed after its log entry is committed, and is retried from memory for a short time.
//! A notice stays in its line's state until [`post`] has sent it. Every message is in the
//! institution's languages (R12) and holds no link (S29). Mail from a branch is labelled as drill
//! mail.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use credential::otp::code::{Code, Half};
use domain::access::policy::SupportText;
use domain::audit::help_desk::Cause;
use domain::auth::initiation::RequiredProof;
use domain::auth::institution::Institution;
use domain::directory::account::SetUp;
use domain::primitives::encoding;
use domain::schedule::calendar::Zone;
use domain::{Carry, Digest, LineRef, LogId, State, UnixMs};
use lettre::message::Mailbox;
use outbound::proxy::Proxy;
use texts::{Language, Languages, MailTexts};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::config::MailTransport;

mod code;
mod failure;
mod folder;
mod message;
mod next_step;
mod notice;
pub mod post;
mod reply;
mod smtp;
mod stats;
mod time;

pub use failure::{DeliveryError, DeliveryStep, FailureCause};
use folder::MailFolder;
use message::OutgoingMessage;
pub use notice::Notice;
pub use reply::ReplySubject;
use smtp::SmtpRelay;
pub use stats::DeliveryStats;

/// The maximum number of login codes that wait to be mailed. Activation codes and confirmation codes
/// each have a separate limit of the same size: anyone can request the first, and approving a reset
/// may need the second. Further codes are dropped and counted.
pub const PENDING_CODES_MAX: usize = 1_024;

/// The delay before a code is sent, so that the response time does not reveal whether a code was
/// mailed (S23).
const AFTER_RESPONSE: Duration = Duration::from_millis(20);

/// The delays between attempts to send a code.
const CODE_RETRY_DELAYS_MS: [u64; 7] = [250, 500, 1_000, 2_000, 4_000, 4_000, 4_000];
/// The time after which mailing a code is no longer retried, even if attempts remain.
const CODE_RETRY_WINDOW: Duration = Duration::from_secs(40);
/// The same for a code that the mail server has throttled. It outlasts a limit per minute.
const THROTTLED_RETRY_WINDOW: Duration = Duration::from_secs(90);

/// An error in the mail configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `mail.from` is not a valid address.
    #[error("mail.from {0:?} is not an address: write it as \"Name <name@firm.example>\"")]
    From(String),
    /// A value in `[mail.smtp]` is invalid.
    #[error("mail.smtp.{0}")]
    Setting(&'static str),
    /// A file or folder cannot be used.
    #[error("{setting}: cannot use {path}: {source}")]
    File {
        /// The setting that names the file.
        setting: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The TLS library cannot be initialised.
    #[error("cannot set up TLS for mail: {0}")]
    Tls(#[from] rustls::Error),
}

/// Classes of mail that have separate limits, so that one cannot crowd out another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Priority {
    /// Login and confirmation codes. The recipient has already passed an authentication step, and
    /// is waiting for the code.
    Login,
    /// Activation codes, with which people start initiation. Anyone can request one.
    Activation,
    /// Notices, which tell people about events on their account.
    Notice,
}

/// Whether a mail comes from the main line or from a drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// The mail comes from the main line, so the change that it reports is permanent.
    Real,
    /// The mail comes from a branch, so the change that it reports is discarded at rollover.
    Drill,
}

/// The details that every mail needs besides its content: a reference number, the sender and the
/// support contact (R11).
#[derive(Debug, Clone)]
pub struct MailContext {
    /// The log entry that caused the mail. The mail shows it as a reference number, so that a
    /// support desk can find the audit record.
    pub entry: LogId,
    /// The line that holds the entry; `None` before the cluster is initialised.
    pub line: Option<LineRef>,
    /// Whether this is drill mail.
    pub mark: Mark,
    /// The support contact.
    pub support: SupportText,
    /// The sender's name and languages.
    pub sender: Sender,
    /// The time zone of the times in the text.
    pub zone: Zone,
}

/// The institution's name, as shown in mail.
#[derive(Debug, Clone)]
pub struct Sender {
    /// The English name; empty if none is set.
    name: String,
    name_zh_hant: String,
    /// The tags of the institution's languages.
    languages: Vec<String>,
}

impl Sender {
    fn from_institution(institution: &Institution) -> Self {
        Self {
            name: institution.name.clone(),
            name_zh_hant: institution.name_zh_hant.clone(),
            languages: institution.languages.clone(),
        }
    }
}

impl MailContext {
    fn support(&self, language: Language) -> String {
        language.configured("support", &self.support.english, &self.support.chinese)
    }

    /// Builds the context for a mail caused by `entry`, from the state of that entry's line.
    #[must_use]
    pub fn for_entry(state: &State, entry: LogId) -> Self {
        Self {
            entry,
            line: state.reference(),
            mark: match state.header().line.carry() {
                Carry::CarriedForward => Mark::Real,
                Carry::DiscardedAtRollover => Mark::Drill,
            },
            support: notice::without_links(state.policy().support()),
            sender: Sender::from_institution(state.policy().institution()),
            zone: state.calendar().zone.clone(),
        }
    }
}

/// The content of a mail.
pub enum Letter {
    /// A one-time code for a login.
    LoginCode(Code, UnixMs),
    /// A one-time code that verifies an OTP channel or confirms an operation.
    ConfirmationCode(Code, UnixMs),
    /// The mailed half of an activation code, and the proof that the person needs with it.
    ActivationCode(Half, UnixMs, (RequiredProof, SetUp)),
    /// The code for a reset of one's own forgotten password.
    ResetCode(Half, UnixMs),
    /// A notice, which tells a person about an event on their account.
    Notice(Notice),
}

impl Letter {
    /// Every value of [`Letter::kind`].
    const KINDS: [&'static str; 4] = ["login-code", "channel-code", "activation-code", "notice"];

    fn priority(&self) -> Priority {
        match self {
            Self::LoginCode(..) | Self::ConfirmationCode(..) => Priority::Login,
            Self::ActivationCode(..) | Self::ResetCode(..) => Priority::Activation,
            Self::Notice(..) => Priority::Notice,
        }
    }

    /// The stable name for the `X-Tidemark-Kind` header.
    fn kind(&self) -> &'static str {
        match self {
            Self::LoginCode(..) => "login-code",
            Self::ConfirmationCode(..) => "channel-code",
            Self::ActivationCode(..) | Self::ResetCode(..) => "activation-code",
            Self::Notice(..) => "notice",
        }
    }

    fn subject(&self, language: Language) -> &'static str {
        let t = MailTexts::get(language);
        match self {
            Self::LoginCode(..) => t.login_subject,
            Self::ConfirmationCode(..) => t.confirmation_subject,
            Self::ActivationCode(..) => t.activation_subject,
            Self::ResetCode(..) => t.reset_subject,
            Self::Notice(notice) => notice.subject(language),
        }
    }

    /// The expiry time that the mail states, if it holds a code.
    pub(crate) fn expiry_mut(&mut self) -> Option<&mut UnixMs> {
        match self {
            Self::LoginCode(_, expiry)
            | Self::ConfirmationCode(_, expiry)
            | Self::ResetCode(_, expiry)
            | Self::ActivationCode(_, expiry, _) => Some(expiry),
            Self::Notice(_) => None,
        }
    }

    /// The body in one language, which is complete without the others.
    fn text(&self, language: Language, context: &MailContext) -> Zeroizing<String> {
        let t = MailTexts::get(language);
        Zeroizing::new(match self {
            Self::LoginCode(code, expiry) => {
                let wording = (t.login_purpose, t.login_advice);
                code::text(t, wording, (code.text(), *expiry), context)
            }
            Self::ConfirmationCode(code, expiry) => {
                let wording = (t.confirmation_purpose, t.confirmation_advice);
                code::text(t, wording, (code.text(), *expiry), context)
            }
            Self::ResetCode(half, expiry) => {
                let wording = (t.reset_purpose, t.reset_advice);
                code::text(t, wording, (&half.text(), *expiry), context)
            }
            Self::ActivationCode(half, expiry, (proof, set_up)) => {
                let advice = code::activation_advice(t, *proof, *set_up);
                code::text(
                    t,
                    (t.activation_purpose, &advice),
                    (&half.text(), *expiry),
                    context,
                )
            }
            Self::Notice(notice) => {
                let sender = &context.sender;
                let name = language.configured("name", &sender.name, &sender.name_zh_hant);
                notice.text(language, &context.support(language), &name, &context.zone)
            }
        })
    }

    /// The Message-ID. Retries reuse it, so that the recipient's server can drop duplicates.
    fn message_id(&self, context: &MailContext) -> String {
        match self {
            Self::Notice(notice) => notice.message_id().to_owned(),
            Self::LoginCode(..)
            | Self::ConfirmationCode(..)
            | Self::ActivationCode(..)
            | Self::ResetCode(..) => {
                let line = context
                    .line
                    .as_ref()
                    .map_or_else(|| "0".to_owned(), line_tag);
                format!("<{}.{}.{line}@tidemark>", self.kind(), context.entry)
            }
        }
    }
}

/// Returns a short hash of the cluster, epoch and line. A Message-ID needs it, because different
/// lines use the same entry numbers. The hash must not change: nodes of two releases may send the
/// same notice, and must give it the same id.
fn line_tag(line: &LineRef) -> String {
    let mut tag = Digest::of("notice line", &[&encoding::encode(line)]).to_string();
    tag.truncate(16);
    tag
}

enum Transport {
    Folder(MailFolder),
    Smtp(Box<SmtpRelay>),
    #[cfg(feature = "simulation")]
    Sink(MailSink),
}

/// Receives each mail of a simulated node.
#[cfg(feature = "simulation")]
pub type MailSink = std::sync::Arc<dyn Fn(&str) + Send + Sync>;

/// Sends this node's mail. Clones share connections, limits and counters.
#[derive(Clone)]
pub struct Outbox {
    from: Mailbox,
    languages: Languages,
    transport: Arc<Transport>,
    stats: Arc<DeliveryStats>,
    pending_logins: Arc<Semaphore>,
    pending_confirmations: Arc<Semaphore>,
    pending_others: Arc<Semaphore>,
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox")
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

impl Outbox {
    /// Validates the configuration and creates the folder, if mail goes to one. Only requests for
    /// access tokens use the proxy.
    ///
    /// # Errors
    /// [`Error`], which names the setting at fault.
    pub fn open(config: &crate::config::Mail, proxy: Option<&Proxy>) -> Result<Self, Error> {
        let transport = match &config.transport {
            MailTransport::Folder(folder) => Transport::Folder(MailFolder::create(folder)?),
            MailTransport::Smtp(smtp) => {
                Transport::Smtp(Box::new(SmtpRelay::from_config(smtp, proxy)?))
            }
        };
        Self::new(&config.from, transport)
    }

    /// Writes mail from these catalogues instead of the built-in ones.
    #[must_use]
    pub fn with_languages(self, languages: Languages) -> Self {
        Self { languages, ..self }
    }

    /// Creates an outbox that passes every message to the simulation.
    ///
    /// # Errors
    /// Never: the fixed sender address is valid.
    #[cfg(feature = "simulation")]
    pub(crate) fn with_sink(sink: MailSink) -> Result<Self, Error> {
        Self::new("tidemark@simulated.example", Transport::Sink(sink))
    }

    fn new(from: &str, transport: Transport) -> Result<Self, Error> {
        let invalid = || Error::From(from.to_owned());
        let mut from: Mailbox = from.parse().map_err(|_| invalid())?;
        from.email = input::email::wire_form(from.email.as_ref()).ok_or_else(invalid)?;
        let to_folder = matches!(transport, Transport::Folder(_));
        Ok(Self {
            from,
            languages: Languages::default(),
            transport: Arc::new(transport),
            stats: Arc::new(DeliveryStats::new(to_folder)),
            pending_logins: Arc::new(Semaphore::new(PENDING_CODES_MAX)),
            pending_confirmations: Arc::new(Semaphore::new(PENDING_CODES_MAX)),
            pending_others: Arc::new(Semaphore::new(PENDING_CODES_MAX)),
        })
    }

    /// Reads the mail server's trust anchors, and the password or client secret, again.
    ///
    /// # Errors
    /// [`Error`]. The previous ones then stay in use.
    pub fn reload(&self) -> Result<(), Error> {
        if let Transport::Smtp(relay) = &*self.transport {
            relay.reload()?;
        }
        Ok(())
    }

    /// Connects and logs in to the mail server, but sends nothing. Returns `None` if no mail server
    /// is configured.
    pub(crate) async fn check_relay(&self) -> Option<Result<(), DeliveryError>> {
        if let Transport::Smtp(relay) = &*self.transport {
            return Some(Box::pin(relay.check()).await);
        }
        None
    }

    /// How many more notices the rate limit lets through soon.
    fn notice_capacity(&self) -> usize {
        if let Transport::Smtp(relay) = &*self.transport {
            return relay.notice_capacity();
        }
        usize::MAX
    }

    /// The results of deliveries so far.
    #[must_use]
    pub fn stats(&self) -> &DeliveryStats {
        &self.stats
    }

    /// Mails a code in the background, and retries transient failures. The recipient's address is
    /// never logged.
    pub fn post(&self, to: &str, letter: Letter, context: MailContext) {
        self.post_then(to, letter, context, |_| async {});
    }

    /// As `post`, and then passes the mail's fate to `report`.
    pub(crate) fn post_then<F: Future<Output = ()> + Send + 'static>(
        &self,
        to: &str,
        letter: Letter,
        context: MailContext,
        report: impl FnOnce(Cause) -> F + Send + 'static,
    ) {
        let pending = match letter {
            Letter::LoginCode(..) => &self.pending_logins,
            Letter::ConfirmationCode(..) => &self.pending_confirmations,
            Letter::ActivationCode(..) | Letter::ResetCode(..) | Letter::Notice(..) => {
                &self.pending_others
            }
        };
        let Ok(permit) = Arc::clone(pending).try_acquire_owned() else {
            let error = DeliveryStep::Queue.failed(FailureCause::QueueFull);
            self.stats
                .record_failure(&letter.message_id(&context), &error);
            self.abandon(&letter, &context, &error);
            tokio::spawn(report(Cause::MailFailed));
            return;
        };
        let (outbox, to) = (self.clone(), to.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(AFTER_RESPONSE).await;
            let is_folder = matches!(*outbox.transport, Transport::Folder(_));
            let mut fate = if is_folder {
                Cause::MailInFolder
            } else {
                Cause::MailAccepted
            };
            if let Err(error) = outbox.send_with_retries(&to, &letter, &context).await {
                outbox.abandon(&letter, &context, &error);
                fate = if error.is_refusal() && !error.is_transient() {
                    Cause::MailRefused
                } else {
                    Cause::MailFailed
                };
            }
            drop(permit);
            report(fate).await;
        });
    }

    /// Waits up to `limit` until every queued code is mailed or given up. The queue is only in
    /// memory, so no other node can mail these codes after this one stops.
    pub(crate) async fn flush_codes(&self, limit: Duration) {
        let all = u32::try_from(PENDING_CODES_MAX).unwrap_or(u32::MAX);
        let queues = [
            &self.pending_logins,
            &self.pending_confirmations,
            &self.pending_others,
        ];
        let empty = futures::future::join_all(queues.map(|queue| queue.acquire_many(all)));
        if tokio::time::timeout(limit, empty).await.is_err() {
            tracing::warn!("stopping with one-time codes that have not been mailed");
        }
    }

    fn abandon(&self, letter: &Letter, context: &MailContext, error: &DeliveryError) {
        let (kind, reference, next) = (letter.kind(), context.entry, error.advice());
        self.stats.record_abandoned(kind);
        tracing::warn!(kind, %reference, %error, next, "mail delivery failed");
    }

    async fn send_with_retries(
        &self,
        to: &str,
        letter: &Letter,
        context: &MailContext,
    ) -> Result<(), DeliveryError> {
        let queued_at = Instant::now();
        let mut delays = CODE_RETRY_DELAYS_MS.map(Duration::from_millis).into_iter();
        let mut window = CODE_RETRY_WINDOW;
        // Once the code has been throttled, the last delay is repeated until the window ends.
        let mut repeated = None;
        loop {
            let Err(error) = self.attempt(to, letter, context, queued_at).await else {
                return Ok(());
            };
            if error.may_be_throttling() {
                window = THROTTLED_RETRY_WINDOW;
                repeated = CODE_RETRY_DELAYS_MS
                    .last()
                    .copied()
                    .map(Duration::from_millis);
            }
            let in_window = |delay: &Duration| queued_at.elapsed() + *delay < window;
            match delays.next().or(repeated).filter(in_window) {
                Some(delay) if error.is_transient() => {
                    tracing::debug!(kind = letter.kind(), %error, "mail delivery will be retried");
                    tokio::time::sleep(delay).await;
                }
                Some(_) | None => return Err(error),
            }
        }
    }

    /// Makes one attempt, and waits until the folder or the mail server has the message.
    ///
    /// # Errors
    /// [`DeliveryError`], which says whether another attempt may succeed.
    pub async fn send(
        &self,
        to: &str,
        letter: &Letter,
        context: &MailContext,
    ) -> Result<(), DeliveryError> {
        self.attempt(to, letter, context, Instant::now()).await
    }

    async fn attempt(
        &self,
        to: &str,
        letter: &Letter,
        context: &MailContext,
        queued_at: Instant,
    ) -> Result<(), DeliveryError> {
        let deliver = async {
            let message = OutgoingMessage::new(&self.from, to, letter, context, &self.languages)?;
            match &*self.transport {
                Transport::Folder(folder) => folder.deliver(&message).await,
                Transport::Smtp(relay) => {
                    Box::pin(relay.deliver(&message, letter.priority(), queued_at)).await
                }
                #[cfg(feature = "simulation")]
                Transport::Sink(sink) => {
                    let bytes = message.format(message::BodyEncoding::EightBit)?;
                    sink(&String::from_utf8_lossy(&bytes));
                    Ok(())
                }
            }
        };
        let result = deliver.await;
        let message_id = letter.message_id(context);
        match &result {
            Ok(()) => self.stats.record_sent(letter.kind(), &message_id),
            Err(error) => self.stats.record_failure(&message_id, error),
        }
        result
    }
}

#[cfg(test)]
mod tests;
