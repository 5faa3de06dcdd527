//! Formats a mail's content (`Letter`) as an Internet message, with headers and a transfer
//! encoding.

use lettre::address::Envelope;
use lettre::message::header::{
    ContentTransferEncoding, ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0,
};
use lettre::message::{Body, Mailbox};
use lettre::{Address, Message};
use zeroize::Zeroizing;

use super::{DeliveryError, DeliveryStep, FailureCause, Letter, MailContext, Mark};

const DRILL_WARNING: &str = "DRILL: changes made in this session are discarded afterwards.\n";
const DRILL_WARNING_CHINESE: &str = "演習：在本節作出的變更不會保留。\n";
const REMOVAL_WARNING: &str = "DRILL: other changes made in this session are discarded afterwards, \
                               but this removal is repeated, and so stays (except in a shadow drill).\n";
const REMOVAL_WARNING_CHINESE: &str = "演習：在本節作出的其他變更不會保留，但此項移除會於其後再次執行，因此會保留（影子演習除外）。\n";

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
}

impl<'a> OutgoingMessage<'a> {
    pub(super) fn new(
        from: &'a Mailbox,
        to: &str,
        letter: &'a Letter,
        context: &'a MailContext,
    ) -> Result<Self, DeliveryError> {
        Ok(Self {
            from,
            to: input::email::wire_form(to).ok_or_else(invalid_address)?,
            letter,
            context,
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
            .subject(self.subject())
            .message_id(Some(self.letter.message_id(self.context)))
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN)
            .raw_header(header("Auto-Submitted", "auto-generated"))
            .raw_header(header("X-Tidemark-Kind", self.letter.kind()))
            .raw_header(header("X-Tidemark-Drill", drill));
        let message = match encoding {
            // Bypass the check in the `lettre` crate, which refuses 8-bit lines over 76 bytes. SMTP
            // allows 998, and our lines are shorter than that.
            BodyEncoding::EightBit => builder.body(Body::dangerous_pre_encoded(
                text.into_bytes(),
                ContentTransferEncoding::EightBit,
            )),
            BodyEncoding::QuotedPrintable => builder
                .header(ContentTransferEncoding::QuotedPrintable)
                .body(text),
        };
        let message = message.map_err(|_| invalid_address())?;
        Ok(Zeroizing::new(message.formatted()))
    }

    fn subject(&self) -> String {
        let (sender, (english, chinese)) = (&self.context.sender, self.letter.subject());
        let (drill, subject) = match sender.chinese_name {
            Some(_) => ("[DRILL / 演習] ", format!("{english} / {chinese}")),
            None => ("[DRILL] ", english.to_owned()),
        };
        let prefix = if self.context.mark == Mark::Drill {
            drill
        } else {
            ""
        };
        match sender.name.as_str() {
            "" => format!("{prefix}{subject}"),
            name => format!("{prefix}{name}: {subject}"),
        }
    }

    /// The body: one part per language, each with its drill warning and the institution's name.
    fn body(&self) -> Zeroizing<String> {
        let (sender, (english, chinese)) = (&self.context.sender, self.letter.text(self.context));
        let part = |warning: &str, text: &str, name: &str| {
            let warning = match self.context.mark {
                Mark::Real => String::new(),
                Mark::Drill => format!("{warning}\n"),
            };
            let end = if name.is_empty() { "" } else { "\n" };
            Zeroizing::new(format!("{warning}{text}{name}{end}"))
        };
        let is_removal = matches!(self.letter, Letter::Notice(notice) if notice.is_removal());
        let (warning, warning_chinese) = match is_removal {
            true => (REMOVAL_WARNING, REMOVAL_WARNING_CHINESE),
            false => (DRILL_WARNING, DRILL_WARNING_CHINESE),
        };
        let english = part(warning, &english, &sender.name);
        match &sender.chinese_name {
            None => english,
            Some(name) => {
                let chinese = part(warning_chinese, &chinese, name);
                Zeroizing::new(format!("{}\n{}", *english, *chinese))
            }
        }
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
