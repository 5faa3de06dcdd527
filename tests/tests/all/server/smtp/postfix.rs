//! The SMTP client against Debian's Postfix, which `scripts/postfix test` starts.

use std::path::PathBuf;

use server::config::Smtp;
use server::mail::{DeliveryStep as Step, FailureCause, ReplySubject as Subject};

use super::delivery::{IDA, open, send, settings};

fn folder() -> PathBuf {
    let folder = std::env::var_os("TIDEMARK_POSTFIX");
    folder.expect("run scripts/postfix test").into()
}

/// The settings for one of the script's listeners. The anchor is Postfix's own certificate.
fn listener(name: &str) -> Smtp {
    let ports = std::fs::read_to_string(folder().join("ports")).unwrap();
    let prefix = format!("{name} ");
    let port = ports.lines().find_map(|line| line.strip_prefix(&prefix));
    Smtp {
        anchors: Some(folder().join("relay.pem")),
        ehlo_name: Some("n1".to_owned()),
        ..settings(port.unwrap().parse().unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postfix: scripts/postfix test"]
async fn postfix_queues_mail_and_only_an_unknown_recipient_is_blamed_on_the_address() {
    let outbox = open(listener("accept")).unwrap();
    let error = send(&outbox, "nobody@closed.example").await.unwrap_err();
    assert_eq!(error.reply_subject(), Some(Subject::Recipient), "{error}");
    assert!(!error.affects_all_mail());
    let failure = outbox.stats().status().failure.unwrap();
    assert!(failure.advice.contains("set-email"), "{failure:?}");

    send(&outbox, "known@closed.example").await.unwrap();
    let files = std::fs::read_dir(folder().join("queue/incoming")).unwrap();
    let mut queued = files.filter_map(|file| std::fs::read(file.unwrap().path()).ok());
    assert!(queued.any(|bytes| {
        let text = String::from_utf8_lossy(&bytes);
        text.contains("To: known@closed.example") && text.contains("代碼：12345678")
    }));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postfix: scripts/postfix test"]
async fn postfix_refusals_at_rcpt_to_name_the_setting_to_change_and_not_the_address() {
    for (name, subject, advice) in [
        ("client", Subject::Client, "IP address"),
        ("client-name", Subject::Client, "reverse DNS"),
        ("helo", Subject::EhloName, "mail.smtp.ehlo_name"),
        ("sender", Subject::Sender, "mail.from"),
        ("relay", Subject::Relaying, "mynetworks"),
        ("relay-deferred", Subject::Relaying, "mynetworks"),
        ("submission", Subject::Access, "mail.smtp.user"),
        ("broken", Subject::Server, "configuration"),
    ] {
        let outbox = open(listener(name)).unwrap();
        let error = send(&outbox, IDA).await.unwrap_err();
        let found = (error.step, error.reply_subject());
        assert_eq!(found, (Step::RcptTo, Some(subject)), "{name}: {error}");
        let may_be_specific = matches!(subject, Subject::Relaying | Subject::Access);
        assert_eq!(error.affects_all_mail(), !may_be_specific);
        let report = format!("{:?}", outbox.stats().status().failure.unwrap());
        assert!(report.contains(advice), "{report}");
        assert!(
            !report.contains("set-email") && !report.contains('@'),
            "{report}"
        );
    }
    // Following the advice helps.
    let mut named = listener("helo");
    named.ehlo_name = Some("n1.clearing.example".to_owned());
    send(&open(named).unwrap(), IDA).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postfix: scripts/postfix test"]
async fn postfix_rate_limit_is_recognised() {
    let outbox = open(listener("rate")).unwrap();
    for _ in 0..2 {
        send(&outbox, IDA).await.unwrap();
    }
    let error = send(&outbox, IDA).await.unwrap_err();
    assert_eq!(error.reply_subject(), Some(Subject::Rate), "{error}");
    assert!(error.is_transient());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Postfix: scripts/postfix test"]
async fn postfix_without_authentication_is_reported_as_such() {
    let password = tempfile::NamedTempFile::new().unwrap();
    let mut smtp = listener("accept");
    smtp.user = Some("user".to_owned());
    smtp.password_file = Some(password.path().to_owned());
    let error = send(&open(smtp).unwrap(), IDA).await.unwrap_err();
    assert_eq!(
        error.cause,
        FailureCause::Unsupported("AUTH PLAIN or AUTH LOGIN")
    );
}
