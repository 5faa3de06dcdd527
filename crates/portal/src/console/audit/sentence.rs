//! Writes an audit event as a sentence in the reader's language.

use proto::account::v1::{Channel, Method};
use proto::audit::v1::AuditEvent;

use crate::i18n::{CommonTexts, EventTexts, Language};
use crate::web::format;

/// An event in words.
pub(super) struct Description {
    pub(super) sentence: String,
    /// Why the operation failed, and the login method. May be empty.
    pub(super) note: String,
    pub(super) by: String,
    pub(super) failed: bool,
}

impl Description {
    pub(super) fn new(language: Language, event: &AuditEvent) -> Self {
        let texts = EventTexts::get(language);
        let failed = event.verdict != "Done";
        let by = actor(texts, &event.by);
        let user = Some(event.account.as_str()).filter(|id| !id.is_empty());
        let words = |kind: &str, is_past: bool, change: &str| {
            let id = format!(
                "{}-{}",
                if is_past { "did" } else { "do" },
                variant(event, kind)
            );
            let values = [
                ("user", user.unwrap_or(texts.some_user)),
                ("change", change),
            ];
            // A newer cluster may report a kind that has no phrase here. Its name is better than nothing.
            language
                .find(&id, &values)
                .unwrap_or_else(|| match is_past {
                    true => texts.did_other(kind),
                    false => texts.do_other(kind),
                })
        };
        let change = match event.related_kind.as_str() {
            "" => texts.some_change.to_owned(),
            kind => words(kind, false, texts.some_change),
        };
        let verb = words(&event.kind, !failed, &change);
        let sentence = match failed {
            true => texts.failed(&by, &verb),
            false => texts.done(&by, &verb),
        };

        let mut notes = Vec::from_iter(failed.then(|| cause(language, event)));
        if event.method() != Method::Unspecified && shows_method(event) {
            let common = CommonTexts::get(language);
            let method = format::method(common, event.method(), event.channel());
            notes.push(texts.method(method));
        } else if event.channel() != Channel::Unspecified {
            let common = CommonTexts::get(language);
            let kind = format::method(common, Method::Unspecified, event.channel());
            notes.push(texts.authenticator(kind));
        }
        if !event.application.is_empty() {
            notes.push(texts.application(&event.application));
        }
        if !event.reference.is_empty() {
            notes.push(texts.reference(&event.reference));
        }
        if !event.role.is_empty() {
            notes.push(texts.role(&event.role));
        }
        Self {
            sentence: match language.tag() {
                texts::CHINESE => chinese_spacing(&sentence),
                _ => sentence,
            },
            note: language.sentences(&notes),
            by,
            failed,
        }
    }
}

/// Keeps only the spaces that have Latin text on one side and no punctuation on the other.
fn chinese_spacing(sentence: &str) -> String {
    let mut text = String::new();
    for word in sentence.split_whitespace() {
        let is_latin = |c: char| c.is_ascii();
        let has_latin = text.ends_with(is_latin) || word.starts_with(is_latin);
        if has_latin && !text.is_empty() && !word.starts_with(['。', '」']) {
            text.push(' ');
        }
        text.push_str(word);
    }
    text
}

/// Selects the phrase for the kinds that cover several operations.
fn variant<'a>(event: &AuditEvent, kind: &'a str) -> &'a str {
    let is_off = event.method() != Method::Unspecified || event.kind.starts_with("Act");
    match kind {
        "AccessChanged" if event.account.is_empty() => "AccessChanged-firm",
        "MethodsSet" if event.account.is_empty() => kind,
        "MethodsSet" if is_off => "MethodsSet-off",
        "MethodsSet" => "MethodsSet-on",
        "NoticeSent" if event.related_kind == "reminder" => "NoticeSent-reminder",
        _ => kind,
    }
}

/// Other kinds record how the person had logged in, which is beside their point.
fn shows_method(event: &AuditEvent) -> bool {
    // Passkeys belong to the OTP method, and only a successful login records that one was used.
    let is_exact = event.method() != Method::Otp || event.channel() != Channel::Unspecified;
    match event.kind.as_str() {
        "MethodsSet" => true,
        "LoginVerified" => is_exact || event.verdict == "Done",
        "LoginBegun" | "ConnectivityCompleted" => is_exact,
        _ => false,
    }
}

/// People are named by user id. Nodes, scripts and front ends are all "the service" to a firm.
fn actor(texts: &EventTexts, by: &str) -> String {
    match by.split_once(['/', ' ']) {
        None => by.to_owned(),
        Some(("operator", name)) => texts.operator(name),
        Some(_) => texts.service.to_owned(),
    }
}

fn cause(language: Language, event: &AuditEvent) -> String {
    let texts = EventTexts::get(language);
    let known = language.find(&format!("cause-{}", event.refusal), &[]);
    match (known, event.refusal.as_str()) {
        (Some(text), _) => text,
        (None, "") => texts.not_accepted.to_owned(),
        (None, code) => texts.refused(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_phrase(kind: &str) -> bool {
        let values = [("user", "U1"), ("change", "x")];
        ["did", "do"].iter().all(|form| {
            Language::english()
                .find(&format!("{form}-{kind}"), &values)
                .is_some()
        })
    }

    fn event(kind: &str, by: &str, related_kind: &str) -> AuditEvent {
        AuditEvent {
            kind: kind.to_owned(),
            by: by.to_owned(),
            related_kind: related_kind.to_owned(),
            account: "U1".to_owned(),
            verdict: "Done".to_owned(),
            ..Default::default()
        }
    }

    #[test]
    fn events_read_as_sentences_in_both_languages() {
        for (event, english, chinese) in [
            (
                event("ChangeApproved", "A2", "PasswordReset"),
                "A2 approved the request to reset the password of U1.",
                "A2 已批准「重設 U1 的密碼」的申請。",
            ),
            (
                event("ActReviewed", "operator ann", "MethodsSet"),
                "Operator ann checked the decision to switch off a login method of U1.",
                "操作員 ann 已核對「停用 U1 的一種登入方式」的操作。",
            ),
            (
                event("NoticeSent", "node/1", "reminder"),
                "The service mailed U1 a reminder to set up two-factor authentication.",
                "系統已向 U1 寄出設定雙重身份驗證的提示。",
            ),
            (
                event("Invented", "A1", ""),
                "A1 carried out the operation Invented.",
                "A1 已執行操作 Invented。",
            ),
        ] {
            let sentence = |language| Description::new(language, &event).sentence;
            assert_eq!(sentence(Language::english()), english);
            assert_eq!(
                sentence(texts::Languages::default().find("zh").unwrap()),
                chinese
            );
        }
    }

    #[test]
    fn passkey_is_named_in_logins_and_in_changes() {
        for (kind, note) in [
            ("LoginVerified", "Login method: Passkey."),
            ("AuthenticatorRemoved", "Authenticator: Passkey."),
        ] {
            let event = AuditEvent {
                method: Method::Otp.into(),
                channel: Channel::Passkey.into(),
                ..event(kind, "U1", "")
            };
            assert_eq!(Description::new(Language::english(), &event).note, note);
        }
    }

    #[test]
    fn one_time_password_is_not_named_if_it_may_have_been_a_passkey() {
        for kind in ["LoginBegun", "ConnectivityCompleted"] {
            let event = AuditEvent {
                method: Method::Otp.into(),
                ..event(kind, "U1", "")
            };
            assert_eq!(Description::new(Language::english(), &event).note, "");
        }
    }

    #[test]
    fn refusal_is_explained_without_its_code() {
        let refused = AuditEvent {
            verdict: "IssuerChoseEmail".to_owned(),
            refusal: "IssuerChoseEmail".to_owned(),
            ..event("ActivationIssued", "A1", "")
        };
        let text = Description::new(Language::english(), &refused);
        assert_eq!(text.sentence, "A1 could not issue a spoken code for U1.");
        assert!(
            text.failed && text.note.starts_with("Whoever chose"),
            "{}",
            text.note
        );
    }

    #[test]
    fn every_documented_kind_that_a_firm_can_see_has_a_phrase() {
        let subjects = [
            "Logins",
            "Credentials",
            "Accounts",
            "Participants",
            "Approvals",
            "Mail",
        ];
        let without_firm = [
            "TokenTouched",
            "AttemptsUnheard",
            "RevocationListSet",
            "AccountsImported",
            "ForgottenTold",
        ];
        let manual = include_str!("../../../../../docs/operate/audit-events.md");
        let rows = manual.lines().filter_map(|line| line.strip_prefix("| "));
        let rows = rows.filter(|row| subjects.iter().any(|subject| row.starts_with(subject)));
        let kinds: Vec<&str> = rows
            .flat_map(|row| row.split('`').skip(1).step_by(2))
            .collect();
        assert!(kinds.len() > 40, "{kinds:?}");
        for kind in kinds {
            assert!(has_phrase(kind) || without_firm.contains(&kind), "{kind}");
        }
    }
}
