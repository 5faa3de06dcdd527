//! Reads a mail that a node wrote, for drills, the demo and tests.

use mail_parser::MessageParser;

/// The parts of a mail that tools use. A part that is missing is empty.
#[derive(Clone, PartialEq, Eq)]
pub struct Mail {
    /// The recipient's address.
    pub to: String,
    /// The subject, decoded.
    pub subject: String,
    /// The message id, without its angle brackets.
    pub id: String,
    /// A type of code, or `notice`.
    pub kind: String,
    /// Whether the mail is marked as part of a drill.
    pub is_drill: bool,
    /// The text, decoded, with `\n` after each line.
    pub body: String,
}

impl Mail {
    /// Returns `None` if the bytes have no header.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let message = MessageParser::default().parse(bytes)?;
        let header = |name| {
            let value = message.headers().value(name);
            value.and_then(|value| value.as_text()).unwrap_or_default()
        };
        let to = message.to().and_then(|to| to.first()?.address());
        Some(Self {
            to: to.unwrap_or_default().to_owned(),
            subject: message.subject().unwrap_or_default().to_owned(),
            id: message.message_id().unwrap_or_default().to_owned(),
            kind: header("X-Tidemark-Kind").to_owned(),
            is_drill: header("X-Tidemark-Drill") == "yes",
            body: message
                .body_text(0)
                .unwrap_or_default()
                .replace("\r\n", "\n"),
        })
    }

    /// The one-time code, unless the mail is a notice.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        let mut lines = self.body.lines();
        lines
            .find_map(|line| line.strip_prefix("Code:"))
            .map(str::trim)
    }
}

#[cfg(test)]
mod tests {
    use lettre::Message;
    use lettre::address::Envelope;
    use lettre::message::header::{ContentTransferEncoding, ContentType, HeaderName, HeaderValue};

    use super::*;
    use crate::email::wire_form;

    #[test]
    fn folded_and_encoded_mail_is_decoded() {
        let subject =
            "[DRILL / 演習] Thames Clearing: Your code to log in / 你的登入代碼 ".repeat(2);
        let (subject, body) = (subject.trim(), "代碼：123456\nCode: 123456\n");
        let long = format!("{}@harbour.example", "a".repeat(64));
        let header = |name, value: &str| {
            HeaderValue::new(HeaderName::new_from_ascii_str(name), value.to_owned())
        };
        for to in [
            "o'lee+x@harbour.example",
            "lee@港.example",
            "\"a,b\"@harbour.example",
            &long,
        ] {
            for encoding in [
                ContentTransferEncoding::QuotedPrintable,
                ContentTransferEncoding::Base64,
            ] {
                let to = wire_form(to).unwrap();
                let message = Message::builder()
                    .envelope(Envelope::new(None, vec![to.clone()]).unwrap())
                    .from("tidemark <no-reply@localhost>".parse().unwrap())
                    .to(to.clone().into())
                    .subject(subject)
                    .message_id(Some("<notice.1@localhost>".to_owned()))
                    .header(ContentType::TEXT_PLAIN)
                    .header(encoding)
                    .raw_header(header("X-Tidemark-Kind", "login-code"))
                    .raw_header(header("X-Tidemark-Drill", "yes"))
                    .body(body.to_owned());
                let mail = Mail::parse(&message.unwrap().formatted()).unwrap();
                assert_eq!([&*mail.to, &mail.subject], [to.as_ref(), subject]);
                assert_eq!(
                    [&*mail.id, &mail.kind],
                    ["notice.1@localhost", "login-code"]
                );
                assert_eq!(
                    (mail.body.trim(), mail.code()),
                    (body.trim(), Some("123456"))
                );
                assert!(mail.is_drill);
            }
        }
    }

    #[test]
    fn headers_and_body_are_not_confused() {
        let text =
            "To: Lee <lee@harbour.example>\r\nCode: 1\r\n\r\nX-Tidemark-Drill: yes\r\n代碼\r\n";
        let mail = Mail::parse(text.as_bytes()).unwrap();
        assert_eq!(mail.to, "lee@harbour.example");
        assert_eq!((mail.code(), mail.is_drill), (None, false));
        assert!(mail.body.ends_with("\n代碼\n"));
    }
}
