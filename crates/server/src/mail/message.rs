//! Formats a mail's content (`Letter`) as an Internet message, with headers and a transfer
//! encoding.

use lettre::address::Envelope;
use lettre::message::header::{
    ContentTransferEncoding, ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0,
};
use lettre::message::{Body, Mailbox};
use lettre::{Address, Message};
use texts::{Language, Languages, MailTexts};
use zeroize::Zeroizing;

use super::{DeliveryError, DeliveryStep, FailureCause, Letter, MailContext, Mark};

/// The longest line that SMTP carries without an encoding.
const LINE_BYTES_MAX: usize = 998;

/// How the body is encoded for transfer.
#[derive(Debug, Clone, Copy)]
pub(super) enum BodyEncoding {
    /// Plain UTF-8, for delivery to a folder or to a server that offers 8BITMIME.
    EightBit,
    /// Quoted-printable ASCII, for servers that do not offer 8BITMIME.
    QuotedPrintable,
}

/// A message to one recipient. The encoding is chosen once the server's extensions are known.
pub(super) struct OutgoingMessage<'a> {
    pub(super) from: &'a Mailbox,
    pub(super) to: Address,
    letter: &'a Letter,
    context: &'a MailContext,
    languages: Languages,
}

impl<'a> OutgoingMessage<'a> {
    pub(super) fn new(
        from: &'a Mailbox,
        to: &str,
        letter: &'a Letter,
        context: &'a MailContext,
        languages: &Languages,
    ) -> Result<Self, DeliveryError> {
        Ok(Self {
            from,
            to: input::email::wire_form(to).ok_or_else(invalid_address)?,
            letter,
            context,
            languages: languages.only(&context.sender.languages),
        })
    }

    /// The headers and the body, with CRLF line ends.
    pub(super) fn format(
        &self,
        encoding: BodyEncoding,
    ) -> Result<Zeroizing<Vec<u8>>, DeliveryError> {
        let drill = match self.context.mark {
            Mark::Real => "no",
            Mark::Drill => "yes",
        };
        let text = self.body().replace('\n', "\r\n");
        let builder = Message::builder()
            .envelope(self.envelope()?)
            .from(self.from.clone())
            .to(self.to.clone().into())
            .subject(self.subject().replace('\n', " "))
            .message_id(Some(self.letter.message_id(self.context)))
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN)
            .raw_header(header("Auto-Submitted", "auto-generated"))
            .raw_header(header("X-Tidemark-Kind", self.letter.kind()))
            .raw_header(header("X-Tidemark-Drill", drill));
        let fits = text.lines().all(|line| line.len() <= LINE_BYTES_MAX);
        let message = match encoding {
            // Bypass the check in the `lettre` crate, which refuses 8-bit lines over 76 bytes.
            BodyEncoding::EightBit if fits => builder.body(Body::dangerous_pre_encoded(
                text.into_bytes(),
                ContentTransferEncoding::EightBit,
            )),
            BodyEncoding::EightBit | BodyEncoding::QuotedPrintable => builder
                .header(ContentTransferEncoding::QuotedPrintable)
                .body(text),
        };
        let message = message.map_err(|_| invalid_address())?;
        Ok(Zeroizing::new(message.formatted()))
    }

    fn subject(&self) -> String {
        let subject = self
            .languages
            .joined(" / ", &|language| self.letter.subject(language));
        let drill = self
            .languages
            .joined(" / ", &|language| MailTexts::get(language).drill);
        let prefix = match self.context.mark {
            Mark::Real => String::new(),
            Mark::Drill => format!("[{drill}] "),
        };
        match self.context.sender.name.as_str() {
            "" => format!("{prefix}{subject}"),
            name => format!("{prefix}{name}: {subject}"),
        }
    }

    /// False if this language's part would only repeat the English one.
    fn is_translated(&self, language: Language) -> bool {
        let wording = |language| {
            Zeroizing::new(
                self.letter
                    .text(language, self.context)
                    .replace(&self.context.support(language), ""),
            )
        };
        matches!(language.tag(), texts::ENGLISH | texts::CHINESE)
            || wording(language) != wording(self.languages.fallback())
    }

    /// The body: one part per language, each with its drill warning and the institution's name.
    fn body(&self) -> Zeroizing<String> {
        let is_removal = matches!(self.letter, Letter::Notice(notice) if notice.is_removal());
        let is_welcome = matches!(self.letter, Letter::Notice(notice) if notice.is_welcome());
        let languages = self
            .languages
            .iter()
            .filter(|language| self.is_translated(*language));
        let parts = languages.map(|language| {
            let (t, sender) = (MailTexts::get(language), &self.context.sender);
            let warning = match self.context.mark {
                Mark::Real => String::new(),
                Mark::Drill if is_removal => format!("{}\n\n", t.removal_warning),
                Mark::Drill if is_welcome => {
                    format!("{}\n{}\n\n", t.drill_warning, t.welcome_warning)
                }
                Mark::Drill => format!("{}\n\n", t.drill_warning),
            };
            let text = self.letter.text(language, self.context);
            let name = language.configured("name", &sender.name, &sender.name_zh_hant);
            let end = if name.is_empty() { "" } else { "\n" };
            format!("{warning}{}\n{name}{end}", *text)
        });
        Zeroizing::new(Zeroizing::new(Vec::from_iter(parts)).join("\n"))
    }

    /// Builds the SMTP envelope. Otherwise `lettre` would parse it from the `To` header, which
    /// fails if the part before the `@` is quoted.
    fn envelope(&self) -> Result<Envelope, DeliveryError> {
        Envelope::new(Some(self.from.email.clone()), vec![self.to.clone()])
            .map_err(|_| invalid_address())
    }
}

fn header(name: &'static str, value: &str) -> HeaderValue {
    HeaderValue::new(HeaderName::new_from_ascii_str(name), value.to_owned())
}

fn invalid_address() -> DeliveryError {
    DeliveryStep::Compose.failed(FailureCause::Address)
}
