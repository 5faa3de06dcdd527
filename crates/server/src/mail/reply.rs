//! Finds the subject of a negative SMTP reply: this node, the sender, the rate or the recipient.
//!
//! The step does not reveal the subject. Postfix delays refusals of the client, its `EHLO` name and
//! the sender until `RCPT TO`, and gives most of them the same codes. So the text is read too, and
//! then dropped.

use super::FailureCause;

/// The thing that a mail server objects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplySubject {
    /// The number of messages or connections.
    Rate,
    /// Logging in with a password.
    Password,
    /// Sending without a login.
    Login,
    /// This node's IP address, or the host name that it resolves to.
    Client,
    /// The name in `EHLO`.
    EhloName,
    /// The address in `mail.from`.
    Sender,
    /// Relaying from this node to the recipient's domain. Other domains may still be allowed.
    Relaying,
    /// Either relaying or this recipient. Postfix refuses both in the same words.
    Access,
    /// A fault of the mail server itself.
    Server,
    /// The recipient's address or mailbox.
    Recipient,
    /// The reply does not name its subject.
    Unknown,
}

/// Lower-case phrases that name a subject. The first match counts, because a Postfix policy service
/// puts its own reason after a prefix such as "Recipient address rejected".
const PHRASES: [(ReplySubject, &[&str]); 9] = [
    (
        ReplySubject::Rate,
        &[
            "throttl",
            "rate limit",
            "ratelimit",
            "rate exceeded",
            "sending rate",
            "submission rate",
            "sending limit",
            "sending quota",
            "submissionquotaexceeded",
            "too much mail",
            "too many mails",
            "too many emails",
            "too many messages",
            "too many connections",
            "too many recipients from",
            "too fast",
            "server busy",
        ],
    ),
    (ReplySubject::Password, &["basic authentication"]),
    (
        ReplySubject::Login,
        &["authentication required", "not logged in"],
    ),
    (ReplySubject::Client, &["client host"]),
    (ReplySubject::EhloName, &["helo command rejected"]),
    (
        ReplySubject::Sender,
        &[
            "sender address",
            "sender verify",
            "sendasdenied",
            "send as this sender",
        ],
    ),
    (
        ReplySubject::Relaying,
        &[
            "relay access denied",
            "relaying denied",
            "relay not permitted",
            "unable to relay",
        ],
    ),
    (ReplySubject::Server, &["server configuration"]),
    (ReplySubject::Recipient, &["greylist", "recipient address"]),
];

impl ReplySubject {
    fn classify(code: u16, status: &str, text: &str) -> Self {
        // An address or host name that the server quotes could contain any phrase.
        let words = text.split_whitespace();
        let words: Vec<&str> = words.filter(|word| !word.contains(['@', '<'])).collect();
        let text = words.join(" ").to_ascii_lowercase();
        let named = PHRASES.iter().find_map(|(subject, phrases)| {
            let matches = phrases.iter().any(|phrase| text.contains(*phrase));
            matches.then_some(*subject)
        });
        // The status without its class (RFC 3463).
        let detail = status.split_once('.').map_or("", |(_, detail)| detail);
        match (named, detail) {
            // A mailbox can have a rate limit of its own.
            (Some(Self::Rate), "2.1") => Self::Recipient,
            (Some(Self::Recipient), "7.1") if text.ends_with("rejected: access denied") => {
                Self::Access
            }
            (Some(subject), _) => subject,
            (None, _) if code == 530 => Self::Login,
            (None, "3.1") => Self::Server,
            (None, "1.7" | "1.8") => Self::Sender,
            (None, "1.1" | "1.2" | "1.3" | "1.6" | "1.10" | "2.1" | "2.2") => Self::Recipient,
            (None, _) => Self::Unknown,
        }
    }

    /// The words that a report adds to the reply's codes.
    pub(super) fn description(self) -> Option<&'static str> {
        match self {
            Self::Rate => Some("its rate limit is reached"),
            Self::Password => Some("it accepts no passwords"),
            Self::Login => Some("it requires a login"),
            Self::Client => Some("it refuses this node as a client"),
            Self::EhloName => Some("it refuses this node's EHLO name"),
            Self::Sender => Some("it refuses the sender"),
            Self::Relaying => Some("it does not relay for this node"),
            Self::Server => Some("it has a fault of its own"),
            Self::Access => Some("it refuses to relay for this node, or blocks this recipient"),
            Self::Recipient | Self::Unknown => None,
        }
    }
}

/// Reduces a 4xx or 5xx reply to the parts that may be logged.
pub(super) fn failure_cause(code: u16, text: &str) -> FailureCause {
    let is_number = |part: &str| part.len() <= 3 && part.parse::<u16>().is_ok();
    let is_status = |word: &&str| word.split('.').count() == 3 && word.split('.').all(is_number);
    let status = text.split(' ').next().filter(is_status);
    FailureCause::Reply {
        code,
        status: status.map(str::to_owned),
        subject: ReplySubject::classify(code, status.unwrap_or_default(), text),
    }
}

#[cfg(test)]
mod tests {
    use super::ReplySubject as Subject;
    use super::*;
    use crate::mail::DeliveryStep;

    /// Replies of Postfix 3.7.11, recorded with `scripts/postfix`.
    const POSTFIX: [(&str, Subject); 10] = [
        (
            "554 5.7.1 <unknown[127.0.0.1]>: Client host rejected: Access denied",
            Subject::Client,
        ),
        (
            "450 4.7.25 Client host rejected: cannot find your hostname, [127.0.0.1]",
            Subject::Client,
        ),
        (
            "504 5.5.2 <n1>: Helo command rejected: need fully-qualified hostname",
            Subject::EhloName,
        ),
        (
            "554 5.7.1 <no-reply@clearing.example>: Sender address rejected: Access denied",
            Subject::Sender,
        ),
        (
            "554 5.7.1 <ida@firm.example>: Relay access denied",
            Subject::Relaying,
        ),
        (
            "454 4.7.1 <ida@firm.example>: Relay access denied",
            Subject::Relaying,
        ),
        (
            "554 5.7.1 <ida@firm.example>: Recipient address rejected: Access denied",
            Subject::Access,
        ),
        (
            "550 5.1.1 <nobody@closed.example>: Recipient address rejected: User unknown in relay recipient table",
            Subject::Recipient,
        ),
        ("451 4.3.5 Server configuration error", Subject::Server),
        (
            "450 4.7.1 Error: too much mail from 127.0.0.1",
            Subject::Rate,
        ),
    ];

    const OTHERS: [(&str, Subject); 11] = [
        ("452 4.3.1 Insufficient system storage", Subject::Server),
        ("454 Throttling failure", Subject::Rate),
        ("451 4.7.500 Server busy", Subject::Rate),
        (
            "450 4.7.1 <a@b.example>: Recipient address rejected: Rate limit",
            Subject::Rate,
        ),
        ("450 4.2.1 rate limit of this mailbox", Subject::Recipient),
        (
            "550 5.4.1 Recipient address rejected: Access denied",
            Subject::Recipient,
        ),
        (
            "550 5.1.1 <throttle@firm.example> is unknown",
            Subject::Recipient,
        ),
        ("550 5.7.30 Basic authentication is off", Subject::Password),
        ("550 relay not permitted", Subject::Relaying),
        ("530 5.7.0 no", Subject::Login),
        ("550 5.7.1 no", Subject::Unknown),
    ];

    #[test]
    fn only_a_reply_about_the_recipient_leads_to_the_advice_to_change_the_address() {
        for (reply, expected) in POSTFIX.into_iter().chain(OTHERS) {
            let (code, text) = reply.split_once(' ').unwrap();
            let error = DeliveryStep::RcptTo.failed(failure_cause(code.parse().unwrap(), text));
            assert_eq!(error.reply_subject(), Some(expected), "{reply}");
            let blames_address = error.advice().contains("set-email");
            let is_final = expected == Subject::Recipient && code.starts_with('5');
            assert_eq!(blames_address, is_final, "{reply}");
            let one_message = matches!(expected, Subject::Recipient | Subject::Unknown);
            assert_eq!(error.is_refusal(), one_message, "{reply}");
            assert_eq!(error.is_throttling(), expected == Subject::Rate, "{reply}");
            assert!(!format!("{error} {error:?}").contains('@'), "{error}");
        }
    }
}
