//! The SMTP client against a scripted relay, without a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use credential::otp::code::{Code, Half};
use credential::pki::authority::{Authority, IssuedCertificate};
use domain::auth::initiation::RequiredProof;
use domain::directory::account::SetUp;
use domain::{ClusterId, LogId, NodeId, State, UnixMs};
use futures::future::join_all;
use prometheus_client::registry::Registry;
use server::config::SmtpSecurity::{self, Starttls, Tls};
use server::config::{Mail, MailTransport, Smtp};
use server::mail::{
    DeliveryError, DeliveryStep as Step, FailureCause, Letter, MailContext, Outbox,
    PENDING_CODES_MAX,
};
use tests::cluster::until;
use zeroize::Zeroizing;

use super::relay::{CONTENT, Fault, GREETING, HANDSHAKE, ScriptedRelay};
use crate::server::support::VALID;

pub(super) const IDA: &str = "ida@firm.example";

/// Each event that the relay replies to, with the client's step at that point.
const STEPS: [(&str, Step); 8] = [
    (GREETING, Step::Greeting),
    ("EHLO", Step::Ehlo),
    ("STARTTLS", Step::StartTls),
    ("AUTH", Step::Auth),
    ("MAIL", Step::MailFrom),
    ("RCPT", Step::RcptTo),
    ("DATA", Step::Data),
    (CONTENT, Step::Content),
];

/// A relay, and settings that work with it.
pub(super) struct Fixture {
    pub(super) relay: Arc<ScriptedRelay>,
    pub(super) smtp: Smtp,
    pub(super) folder: tempfile::TempDir,
}

impl Fixture {
    pub(super) async fn start(security: SmtpSecurity) -> Self {
        Self::with_certificate_for("localhost", security).await
    }

    async fn with_certificate_for(name: &str, security: SmtpSecurity) -> Self {
        let authority = Authority::create("relay", VALID).unwrap();
        Self::with_anchor(
            &issue(&authority, name),
            authority.certificate_pem(),
            security,
        )
        .await
    }

    async fn with_anchor(
        certificate: &IssuedCertificate,
        anchor: &str,
        security: SmtpSecurity,
    ) -> Self {
        let relay = ScriptedRelay::start(certificate, security).await;
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            std::fs::write(folder.path().join(name), text).unwrap();
            Some(folder.path().join(name))
        };
        let smtp = Smtp {
            security,
            anchors: file("anchors.pem", anchor),
            user: Some("user".to_owned()),
            password_file: file("password", "secret\n"),
            ..settings(relay.port)
        };
        Self {
            relay,
            smtp,
            folder,
        }
    }

    pub(super) fn outbox(&self) -> Outbox {
        open(self.smtp.clone()).unwrap()
    }

    pub(super) async fn failure(&self) -> DeliveryError {
        send(&self.outbox(), IDA).await.unwrap_err()
    }

    async fn wait_for_messages(&self, count: usize) {
        let arrived = async || (self.relay.messages().len() >= count).then_some(());
        until("the messages arrive", arrived).await;
    }
}

pub(super) fn issue(authority: &Authority, name: &str) -> IssuedCertificate {
    let certificate = authority.issue_node(ClusterId([7; 16]), NodeId(9), &[name], &[], VALID);
    certificate.unwrap()
}

/// The least settings for a relay on this port.
pub(super) fn settings(port: u16) -> Smtp {
    Smtp {
        host: "localhost".to_owned(),
        port,
        security: Starttls,
        anchors: None,
        user: None,
        password_file: None,
        ehlo_name: None,
        timeout_seconds: Some(30),
        connections: None,
        messages_per_minute: None,
        code_reserve_percent: None,
        oauth: None,
    }
}

pub(super) fn open(smtp: Smtp) -> Result<Outbox, server::mail::Error> {
    Outbox::open(
        &Mail {
            from: "結算所 <no-reply@clearing.example>".to_owned(),
            transport: MailTransport::Smtp(smtp),
        },
        None,
    )
}

pub(super) fn login_code() -> Letter {
    Letter::LoginCode(Code::parse("12345678").ok().unwrap(), UnixMs(0))
}

pub(super) fn about() -> MailContext {
    MailContext::for_entry(&State::unfounded(), LogId::default())
}

pub(super) async fn send(outbox: &Outbox, to: &str) -> Result<(), DeliveryError> {
    outbox.send(to, &login_code(), &about()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_times_out_if_the_smtp_server_goes_silent_at_any_step() {
    let steps = STEPS.into_iter().chain([(HANDSHAKE, Step::Tls)]);
    let cases = steps.flat_map(|step| [(step, Starttls), (step, Tls)]);
    let cases = cases.filter(|((_, step), security)| (*step, *security) != (Step::StartTls, Tls));
    join_all(cases.map(async |((event, step), security)| {
        let mut fixture = Fixture::start(security).await;
        fixture.smtp.timeout_seconds = Some(1);
        fixture.relay.fail(event, Fault::Silence);
        let error = fixture.failure().await;
        assert_eq!((error.step, error.cause), (step, FailureCause::Timeout));
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn smtp_failure_is_classified_as_transient_or_permanent_by_its_step_and_reply() {
    let faults = [
        (Fault::Reply("451 4.3.0 <ida@firm.example>\r\n"), true),
        (Fault::Reply("421-ida@firm.example\r\n421 busy\r\n"), true),
        (Fault::Reply("550 5.7.1 <ida@firm.example>\r\n"), false),
        (Fault::Reply("ida@firm.example\r\n"), true),
        (Fault::HangUp, true),
        (Fault::EndlessLine, true),
    ];
    join_all(STEPS.map(async |(event, step)| {
        let fixture = Fixture::start(Starttls).await;
        for (fault, transient) in faults {
            fixture.relay.fail(event, fault);
            let error = fixture.failure().await;
            let one_message = matches!(step, Step::RcptTo | Step::Data | Step::Content);
            assert_eq!(error.step, step, "{fault:?}");
            assert_ne!(error.cause, FailureCause::Timeout, "{fault:?}");
            assert_eq!(error.is_transient(), transient, "{error}");
            assert_eq!(error.affects_all_mail(), !one_message, "{error}");
            assert!(!format!("{error} {error:?}").contains("ida@"), "{error}");
        }
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_code_is_delivered_after_one_transient_failure_at_any_step() {
    join_all(STEPS.map(async |(event, _)| {
        let fixture = Fixture::start(Starttls).await;
        let throttled = Fault::Reply("432 4.3.2 too many connections\r\n");
        fixture.relay.fail_once(event, throttled);
        let outbox = fixture.outbox();
        outbox.post(IDA, login_code(), about());
        let sent = async || Some(outbox.stats().status()).filter(|status| status.sent_count == 1);
        let status = until("the code is sent", sent).await;
        assert_eq!((status.failed_attempt_count, status.failure), (1, None));
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_code_email_that_the_server_rejects_permanently_is_not_retried() {
    let fixture = Fixture::start(Tls).await;
    fixture.relay.fail("RCPT", Fault::Reply("550 5.1.1 no\r\n"));
    let outbox = fixture.outbox();
    outbox.post(IDA, login_code(), about());
    let abandoned = async || Some(outbox.stats().status()).filter(|it| it.abandoned_count == 1);
    let failure = until("it is given up", abandoned).await.failure.unwrap();
    let expected = "RCPT TO failed: the mail server replied 550 5.1.1";
    assert_eq!(failure.description, expected);

    let (mut registry, mut page) = (Registry::default(), String::new());
    outbox.stats().register(&mut registry);
    prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
    for line in [
        r#"mail_failures_total{step="rcpt_to",reason="5xx"} 1"#,
        r#"mail_abandoned_total{kind="login-code"} 1"#,
        r#"mail_sent_total{kind="login-code"} 0"#,
    ] {
        assert!(page.lines().any(|found| found == line), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_of_login_code_emails_reuses_a_few_smtp_connections() {
    let fixture = Fixture::start(Starttls).await;
    let outbox = fixture.outbox();
    for _ in 0..100 {
        outbox.post(IDA, login_code(), about());
    }
    fixture.wait_for_messages(100).await;
    // Normally three connections. More are opened only if the machine stalls.
    assert!(fixture.relay.connections() < 25);
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_pooled_smtp_connection_is_replaced_without_failing_the_delivery() {
    let fixture = Fixture::start(Tls).await;
    let outbox = fixture.outbox();
    for _ in 0..2 {
        send(&outbox, IDA).await.unwrap();
    }
    assert_eq!(fixture.relay.connections(), 1);
    for (event, fault) in [
        ("RSET", Fault::HangUp),
        ("RSET", Fault::Silence),
        ("MAIL", Fault::Reply("421 too many messages\r\n")),
    ] {
        fixture.relay.fail_once(event, fault);
        send(&outbox, IDA).await.unwrap();
    }
    assert_eq!(fixture.relay.connections(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn emails_stuck_on_a_hung_recipient_do_not_delay_a_login_code_for_someone_else() {
    let fixture = Fixture::start(Tls).await;
    fixture.relay.fail("RCPT TO:<stuck@", Fault::Silence);
    let outbox = fixture.outbox();
    for _ in 0..=PENDING_CODES_MAX {
        let half = Half::parse("ABCDE-FGHJK").ok().unwrap();
        let letter = Letter::ActivationCode(half, UnixMs(0), (RequiredProof::Card, SetUp::Both));
        outbox.post("stuck@firm.example", letter, about());
    }
    assert_eq!(outbox.stats().status().abandoned_count, 1);
    for _ in 0..8 {
        outbox.post("stuck@firm.example", login_code(), about());
    }
    let stuck = async || (fixture.relay.events("RCPT").len() >= 20).then_some(());
    until("the pool is stuck", stuck).await;
    let began = Instant::now();
    send(&outbox, IDA).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(10));
    assert!(fixture.relay.connections() <= 3 + 2 * 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_without_8bitmime_or_smtputf8_gets_ascii_only() {
    let fixture = Fixture::start(Tls).await;
    let extensions = Fault::Reply("250-relay\r\n250 AUTH PLAIN\r\n");
    fixture.relay.fail("EHLO", extensions);
    let outbox = fixture.outbox();
    send(&outbox, "ida@bücher.example").await.unwrap();
    let relay = &fixture.relay;
    assert_eq!(
        relay.events("MAIL"),
        ["MAIL FROM:<no-reply@clearing.example>"]
    );
    assert_eq!(
        relay.events("RCPT"),
        ["RCPT TO:<ida@xn--bcher-kva.example>"]
    );
    let message = &relay.messages_to("ida@xn--bcher-kva.example")[0];
    assert!(message.is_ascii(), "{message}");
    for line in [
        "MIME-Version: 1.0",
        "Content-Transfer-Encoding: quoted-printable",
        "Code: 12345678",
    ] {
        assert!(message.lines().any(|found| found == line), "{message}");
    }
    let error = send(&outbox, "陳@firm.example").await.unwrap_err();
    assert!(error.to_string().contains("SMTPUTF8"), "{error}");
    assert!(!error.affects_all_mail());
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_addresses_from_earlier_releases_are_delivered_if_the_relay_supports_smtputf8() {
    let fixture = Fixture::start(Tls).await;
    let extensions = "250-relay\r\n250-auth plain\r\n250-8bitmime\r\n250 SmtpUtf8\r\n";
    fixture.relay.fail("EHLO", Fault::Reply(extensions));
    for address in ["陳@firm.example", "\"i da\"@firm.example", "ida@firm"] {
        send(&fixture.outbox(), address).await.unwrap();
        assert!(fixture.relay.messages_to(address)[0].contains("你的登入驗證碼"));
    }
    let mail = fixture.relay.events("MAIL");
    assert!(mail[0].ends_with("> BODY=8BITMIME SMTPUTF8"), "{mail:?}");
    assert!(mail[1].ends_with("> BODY=8BITMIME"), "{mail:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn smtp_client_authenticates_with_auth_plain_or_auth_login_as_the_server_offers() {
    let mut fixture = Fixture::start(Tls).await;
    fixture.smtp.ehlo_name = Some("n1.clearing.example".to_owned());
    send(&fixture.outbox(), IDA).await.unwrap();
    assert_eq!(fixture.relay.events("EHLO"), ["EHLO n1.clearing.example"]);
    assert_eq!(
        fixture.relay.events("AUTH"),
        ["AUTH PLAIN AHVzZXIAc2VjcmV0"]
    );

    fixture.relay.script(|event| match event {
        "EHLO n1.clearing.example" => Some(Fault::Reply("250-relay\r\n250 AUTH=LOGIN\r\n")),
        "AUTH LOGIN" | "dXNlcg==" => Some(Fault::Reply("334 more\r\n")),
        _ => None,
    });
    send(&fixture.outbox(), IDA).await.unwrap();
    assert_eq!(fixture.relay.events("c2VjcmV0").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_failure_is_reported_with_its_cause_and_nothing_is_sent() {
    let mut cases = Vec::new();
    for security in [Starttls, Tls] {
        let mut untrusted = Fixture::start(security).await;
        untrusted.smtp.anchors = None;
        cases.push((untrusted, "not from a trusted authority"));
        let misnamed = Fixture::with_certificate_for("other.example", security).await;
        cases.push((misnamed, "for another host name"));
    }
    let mut plain_port = Fixture::start(Starttls).await;
    plain_port.smtp.security = Tls;
    cases.push((plain_port, "does not speak TLS"));
    let no_starttls = Fixture::start(Starttls).await;
    no_starttls
        .relay
        .fail("EHLO", Fault::Reply("250 relay\r\n"));
    cases.push((no_starttls, "does not offer TLS"));
    for (fixture, cause) in cases {
        let error = fixture.failure().await.to_string();
        assert!(error.contains("TLS") && error.contains(cause), "{error}");
        assert!(fixture.relay.events("AUTH").is_empty());
        assert!(fixture.relay.events("MAIL").is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn relay_certificate_that_is_itself_an_anchor_is_accepted_if_its_name_and_dates_are_right() {
    let (mut expired, mut future) = (VALID, VALID);
    expired.not_after = VALID.not_before.plus(1_000);
    future.not_before = UnixMs(VALID.not_after.0 - 1_000);
    let other = Authority::create("localhost", VALID).unwrap();
    for (name, validity, is_anchor, problem) in [
        ("localhost", VALID, true, None),
        ("other.example", VALID, true, Some("for another host name")),
        ("localhost", expired, true, Some("has expired")),
        ("localhost", future, true, Some("not valid yet")),
        (
            "localhost",
            VALID,
            false,
            Some("not from a trusted authority"),
        ),
    ] {
        // As from `openssl req -x509`: marked as an authority, and with only a common name.
        let own = Authority::create(name, validity).unwrap();
        let mut certificate = issue(&other, name);
        certificate.certificate = own.certificate().clone();
        certificate.key_pem = Zeroizing::new(own.key_pem().to_owned());
        let anchor = if is_anchor { &own } else { &other };
        let fixture = Fixture::with_anchor(&certificate, anchor.certificate_pem(), Starttls).await;
        match (send(&fixture.outbox(), IDA).await, problem) {
            (Ok(()), None) => assert_eq!(fixture.relay.messages().len(), 1),
            (Err(error), Some(problem)) => assert!(error.to_string().contains(problem), "{error}"),
            (result, _) => panic!("{result:?} instead of {problem:?}"),
        }
    }
    for name in ["localhost", "other.example"] {
        let leaf = issue(&other, name);
        let fixture = Fixture::with_anchor(&leaf, &leaf.certificate_pem, Tls).await;
        let result = send(&fixture.outbox(), IDA).await;
        assert_eq!(result.is_ok(), name == "localhost", "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_text_after_the_starttls_reply_is_not_taken_for_an_encrypted_reply() {
    let fixture = Fixture::start(Starttls).await;
    let injected = Fault::Reply("220 go ahead\r\n554 injected\r\n");
    fixture.relay.fail("STARTTLS", injected);
    send(&fixture.outbox(), IDA).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_of_codes_within_the_configured_rate_is_never_throttled() {
    let mut fixture = Fixture::start(Tls).await;
    fixture.relay.limit_rate("MAIL", 14);
    fixture.smtp.messages_per_minute = Some(360);
    let (outbox, began) = (fixture.outbox(), Instant::now());
    for _ in 0..16 {
        outbox.post(IDA, login_code(), about());
    }
    fixture.wait_for_messages(16).await;
    assert!(began.elapsed() > Duration::from_secs(2));
    assert_eq!(outbox.stats().status().failed_attempt_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_uses_the_new_smtp_password_and_keeps_the_last_one_if_the_file_is_missing() {
    let fixture = Fixture::start(Tls).await;
    let (outbox, password) = (fixture.outbox(), fixture.folder.path().join("password"));
    std::fs::write(&password, "new").unwrap();
    outbox.reload().unwrap();
    std::fs::remove_file(&password).unwrap();
    assert!(outbox.reload().is_err());
    send(&outbox, IDA).await.unwrap();
    assert_eq!(fixture.relay.events("AUTH"), ["AUTH PLAIN AHVzZXIAbmV3"]);
}

#[tokio::test]
async fn invalid_settings_are_rejected_with_a_specific_error() {
    let fixture = Fixture::start(Tls).await;
    let refusal = |change: fn(&mut Smtp)| {
        let mut smtp = fixture.smtp.clone();
        change(&mut smtp);
        open(smtp).unwrap_err().to_string()
    };
    for (error, expected) in [
        (refusal(|it| it.host.push_str(":25")), "mail.smtp.host"),
        (refusal(|it| it.connections = Some(0)), "connections"),
        (
            refusal(|it| it.messages_per_minute = Some(0)),
            "from 6 to 60000",
        ),
        (
            refusal(|it| it.code_reserve_percent = Some(10)),
            "needs mail.smtp.messages_per_minute",
        ),
        (
            refusal(|it| (it.messages_per_minute, it.code_reserve_percent) = (Some(60), Some(100))),
            "from 0 to 90",
        ),
        (
            refusal(|it| it.timeout_seconds = Some(0)),
            "timeout_seconds",
        ),
        (
            refusal(|it| it.ehlo_name = Some("a\r\nb".into())),
            "ehlo_name",
        ),
        (
            refusal(|it| it.anchors.clone_from(&it.password_file)),
            "the file is not PEM",
        ),
        (
            refusal(|it| it.password_file = Some(PathBuf::from("/dev/zero"))),
            "64 KiB",
        ),
    ] {
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_queue_of_login_codes_does_not_drop_the_code_of_a_step_up() {
    let fixture = Fixture::start(Tls).await;
    fixture.relay.fail("RCPT TO:<stuck@", Fault::Silence);
    let outbox = fixture.outbox();
    for _ in 0..=PENDING_CODES_MAX {
        outbox.post("stuck@firm.example", login_code(), about());
    }
    let Letter::LoginCode(code, ..) = login_code() else {
        panic!("not a login code");
    };
    outbox.post(IDA, Letter::ConfirmationCode(code, UnixMs(0)), about());
    assert_eq!(outbox.stats().status().abandoned_count, 1);
}
