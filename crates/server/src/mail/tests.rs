//! Tests the content of mail, its file permissions, and delivery errors.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use domain::auth::factor::{ChannelKind, Method};
use domain::directory::notice::{Kind, NoticeId};

use super::*;

/// 22:14 on Saturday 10 June 2023 in Hong Kong.
const AT_2214: UnixMs = UnixMs(1_686_406_440_000);

fn both() -> [Language; 2] {
    ["en", "zh"].map(|tag| Languages::default().find(tag).unwrap())
}

fn outbox(folder: &Path) -> Outbox {
    Outbox::open(
        &crate::config::Mail {
            from: "tidemark <no-reply@clearing.example>".to_owned(),
            transport: MailTransport::Folder(folder.to_owned()),
        },
        None,
    )
    .unwrap()
}

/// Returns a state whose policy has these support contacts.
fn state_with_support(english: &str, chinese: &str) -> domain::State {
    let policy = domain::access::policy::Policy {
        support_contact: english.to_owned(),
        support_contact_zh_hant: chinese.to_owned(),
        ..domain::access::policy::Policy::default()
    };
    let before = domain::State::unfounded();
    let rows = before
        .rows()
        .filter(|row| !matches!(row, domain::Row::Policy(_)));
    domain::State::from_rows(rows.chain([domain::Row::Policy(policy)])).unwrap()
}

/// Returns a notice on the main line, about an account event at 22:14 Hong Kong time.
fn main_notice(kind: Kind) -> Notice {
    notice_on(domain::LineId::Main, kind)
}

fn notice_on(line: domain::LineId, kind: Kind) -> Notice {
    let line = domain::LineRef {
        cluster: domain::ClusterId([7; 16]),
        line,
        epoch: 1,
    };
    let entry = LogId {
        term: 3,
        node: 1,
        index: 128_731,
    };
    let notice = domain::directory::notice::Notice {
        id: NoticeId { entry, part: 0 },
        account: "C00001U1".parse().unwrap(),
        address: "person@firm.example".to_owned(),
        kind,
        at: AT_2214,
    };
    Notice::for_line(&notice, &line)
}

fn context(mark: Mark, support: SupportText) -> MailContext {
    let entry = LogId {
        term: 1,
        node: 1,
        index: 7,
    };
    MailContext {
        entry,
        line: None,
        mark,
        support,
        sender: Sender::from_institution(Institution::preset()),
        zone: Zone::default(),
    }
}

async fn sent(letter: &Letter, mark: Mark) -> String {
    sent_with_context(letter, &context(mark, SupportText::fallback())).await
}

async fn sent_with_context(letter: &Letter, context: &MailContext) -> String {
    let folder = tempfile::tempdir().unwrap();
    outbox(folder.path())
        .send("person@firm.example", letter, context)
        .await
        .unwrap();
    let mails: Vec<_> = std::fs::read_dir(folder.path()).unwrap().collect();
    assert_eq!(mails.len(), 1);
    let mail = mails.into_iter().next().unwrap().unwrap();
    assert!(mail.file_name().to_string_lossy().ends_with(".eml"));
    std::fs::read_to_string(mail.path()).unwrap()
}

#[tokio::test]
async fn code_email_has_the_support_contact_and_a_reference_in_both_languages_r11_r12_s29() {
    let code = || Code::parse("12345678").ok().unwrap();
    let half = Half::parse("ABCDE-FGHJK").ok().unwrap();
    let shown = half.text().to_string();
    let letters = [
        (Letter::LoginCode(code(), UnixMs(0)), "12345678"),
        (Letter::ConfirmationCode(code(), UnixMs(0)), "12345678"),
        (
            Letter::ActivationCode(half, UnixMs(0), (RequiredProof::Card, SetUp::Both)),
            &*shown,
        ),
    ];
    for (letter, code) in letters {
        let mail = sent(&letter, Mark::Real).await;
        for expected in [format!("Code: {code}"), format!("代碼：{code}")] {
            assert!(mail.lines().any(|line| line == expected), "{mail}");
        }
        let (english, chinese) = mail.split_once("\r\n\r\n你").unwrap();
        assert!(
            english.contains("the hotline of the clearing house immediately.\r\nReference: 1-1-7"),
            "{mail}"
        );
        assert!(
            chinese.contains("結算所熱線。\r\n參考編號：1-1-7"),
            "{mail}"
        );
        assert!(mail.contains("X-Tidemark-Drill: no"), "{mail}");
        assert!(!mail.contains("://"), "{mail}");
        assert!(!mail.contains("DRILL"), "{mail}");
    }
}

#[test]
fn times_are_local_cut_to_the_minute_and_name_their_zone() {
    for (zone, english, chinese) in [
        (
            "Asia/Hong_Kong",
            "22:14 on 10 June 2023 (Hong Kong time)",
            "2023年6月10日 22:14（香港時間）",
        ),
        (
            "America/New_York",
            "10:14 on 10 June 2023 (New York time)",
            "2023年6月10日 10:14（New York 時間）",
        ),
        (
            "Etc/GMT-10",
            "00:14 on 11 June 2023 (Etc/GMT-10 time)",
            "2023年6月11日 00:14（Etc/GMT-10 時間）",
        ),
    ] {
        let found = both().map(|language| {
            time::readable(language, &Zone::named(zone).unwrap(), AT_2214.plus(59_999))
        });
        assert_eq!(found, [english, chinese]);
    }
}

#[tokio::test]
async fn flushing_the_mail_queue_waits_until_a_just_queued_login_code_is_delivered() {
    let folder = tempfile::tempdir().unwrap();
    let outbox = outbox(folder.path());
    let code = Letter::LoginCode(Code::parse("12345678").ok().unwrap(), AT_2214);
    outbox.post(
        "person@firm.example",
        code,
        context(Mark::Real, SupportText::fallback()),
    );
    outbox.flush_codes(Duration::from_secs(30)).await;
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn mail_of_a_branch_is_marked_as_drill_mail() {
    let notice = Letter::Notice(main_notice(Kind::PasswordChanged(Method::Otp)));
    let mail = sent(&notice, Mark::Drill).await;
    assert!(mail.contains("DRILL: changes made"), "{mail}");
    assert!(mail.contains("X-Tidemark-Drill: yes"), "{mail}");
    assert!(!mail.contains("://"), "{mail}");
    let removal = main_notice(Kind::AuthenticatorRemoved(ChannelKind::Passkey));
    let mail = sent(&Letter::Notice(removal), Mark::Drill).await;
    assert!(mail.contains("this removal is repeated"), "{mail}");
}

#[tokio::test]
async fn mail_is_signed_with_the_institution_name_and_uses_only_the_configured_languages() {
    let mut institution = Institution {
        name: "Thames Clearing".to_owned(),
        name_zh_hant: "泰晤士結算".to_owned(),
        ..Institution::preset().clone()
    };
    let context = |institution: &Institution| MailContext {
        sender: Sender::from_institution(institution),
        ..context(Mark::Drill, SupportText::fallback())
    };
    let code = Letter::LoginCode(Code::parse("12345678").ok().unwrap(), AT_2214);
    let both = sent_with_context(&code, &context(&institution)).await;
    assert!(
        both.contains("1-1-7\r\nThames Clearing\r\n\r\n演習："),
        "{both}"
    );
    assert!(both.contains("1-1-7\r\n泰晤士結算\r\n"), "{both}");

    institution.languages = vec!["en".to_owned()];
    let notices = kinds()
        .into_iter()
        .map(|kind| Letter::Notice(main_notice(kind)));
    for letter in notices.chain([code]) {
        let mail = sent_with_context(&letter, &context(&institution)).await;
        assert!(mail.is_ascii() && !mail.contains("=?utf-8"), "{mail}");
        assert!(
            mail.contains("Subject: [DRILL] Thames Clearing: "),
            "{mail}"
        );
        assert!(mail.trim_end().ends_with("\r\nThames Clearing"), "{mail}");
    }
}

fn kinds() -> Vec<Kind> {
    let changes = [
        (domain::audit::Kind::PasswordChanged, AT_2214),
        (domain::audit::Kind::ChannelReplaced, AT_2214.plus(60_000)),
    ];
    vec![
        Kind::Welcome,
        Kind::Initiated,
        Kind::PasswordChanged(Method::Otp),
        Kind::PasswordChanged(Method::Smartcard),
        Kind::ChannelReplaced,
        Kind::EmailChanged,
        Kind::PasswordReset,
        Kind::ChannelReset,
        Kind::OtpRevoked,
        Kind::Suspended,
        Kind::Resumed,
        Kind::Deleted,
        Kind::CardRegistered,
        Kind::CardRevoked,
        Kind::ReportedStolen,
        Kind::Recovered,
        Kind::CredentialsImported,
        Kind::Unlocked(Method::Otp),
        Kind::Unlocked(Method::Smartcard),
        Kind::MethodsChanged,
        Kind::RoleGranted("trading/dealer".parse().unwrap()),
        Kind::RoleRemoved("trading/dealer".parse().unwrap()),
        Kind::SuspiciousAttempts,
        Kind::Locked,
        Kind::NotCarriedForward {
            session: "S2-2023-06-10".parse().unwrap(),
            changes: BTreeMap::from(changes),
            restriction: None,
        },
        Kind::Reminder,
        Kind::NextStep(domain::directory::notice::next_step::NextStep::LogIn),
        Kind::Unused("2023-06-24".parse().unwrap()),
        Kind::SuspendedAsUnused,
        Kind::LoginNextStep(domain::directory::notice::next_step::NextStep::SetUpAuthenticator),
        Kind::RequestsWaiting,
        Kind::AuthenticatorAdded(ChannelKind::Passkey),
        Kind::AccessReviewDue("2023-06-30".parse().unwrap(), false),
        Kind::AccessReviewDue("2023-06-01".parse().unwrap(), true),
        Kind::AuthenticatorRemoved(ChannelKind::Authenticator),
        Kind::AuthenticatorRenamed(ChannelKind::Email),
        Kind::RecoveryCodesCreated,
        Kind::RecoveryCodeUsed(9),
        Kind::OwnPasswordReset,
        Kind::LossRepeated("S2".parse().unwrap()),
        Kind::ColleagueResetPassword("C00001U2".parse().unwrap()),
        Kind::ColleagueRecovered("C00001U2".parse().unwrap()),
    ]
}

#[tokio::test]
async fn notification_email_has_the_support_contact_and_a_reference_in_both_languages_r11_r12_s29()
{
    for kind in kinds() {
        let mail = sent(&Letter::Notice(main_notice(kind)), Mark::Real).await;
        let (english, chinese) = mail.split_once("\r\n帳戶 C00001U1").unwrap();
        assert!(
            english.contains("Account C00001U1, 22:14 on 10 June 2023 (Hong Kong time)"),
            "{mail}"
        );
        assert!(
            english.contains("the hotline of the clearing house"),
            "{mail}"
        );
        assert!(english.contains("Reference: 3-1-128731-0"), "{mail}");
        assert!(chinese.contains("參考編號：3-1-128731-0"), "{mail}");
        assert!(chinese.contains("結算所熱線"), "{mail}");
        assert!(!chinese.contains("hotline"), "{mail}");
        for link in ["://", "www.", "<a"] {
            assert!(!mail.contains(link), "{mail}");
        }
        assert!(!mail.contains("DRILL"), "{mail}");
    }
}

#[tokio::test]
async fn support_contact_is_localised_and_never_a_link_r11_r12_s29() {
    let english = "the hotline, 2211 6688";
    let default_chinese = "你的管理員，或結算所熱線";
    let cases = [
        ((english, "熱線 2211 6688"), (english, "熱線 2211 6688")),
        // Without a Chinese contact, the English one is used in both parts.
        ((english, ""), (english, english)),
        (
            ("www.clearing.example", ""),
            ("the clearing house", default_chinese),
        ),
        (
            (english, "https://clearing.example"),
            (english, default_chinese),
        ),
    ];
    for kind in [Kind::Reminder, Kind::Suspended] {
        for ((in_english, in_chinese), (expected, expected_in_chinese)) in cases {
            let context = MailContext::for_entry(
                &state_with_support(in_english, in_chinese),
                LogId::default(),
            );
            let notice = Letter::Notice(main_notice(kind.clone()));
            let mail = sent_with_context(&notice, &context).await;
            let (first, second) = mail.split_once("\r\n帳戶 C00001U1").unwrap();
            assert!(first.contains(expected), "{mail}");
            assert!(second.contains(expected_in_chinese), "{mail}");
            assert!(!mail.contains("://") && !mail.contains("www."), "{mail}");
        }
    }
}

#[tokio::test]
async fn welcome_warns_of_the_discard_only_in_a_drill() {
    let welcome = Letter::Notice(main_notice(Kind::Welcome));
    for (mark, warns) in [(Mark::Real, false), (Mark::Drill, true)] {
        let mail = sent(&welcome, mark).await;
        assert_eq!(mail.contains("create it again"), warns, "{mail}");
    }
}

#[tokio::test]
async fn rollover_notice_lists_each_discarded_change_with_its_time() {
    let is_rollover = |kind: &Kind| matches!(kind, Kind::NotCarriedForward { .. });
    let kind = kinds().into_iter().find(is_rollover).unwrap();
    let mail = sent(&Letter::Notice(main_notice(kind)), Mark::Real).await;
    let english = "A change at 22:14 in session S2-2023-06-10 was discarded: password changed.";
    assert!(mail.contains(english), "{mail}");
    assert!(mail.contains("A change at 22:15"), "{mail}");
    assert!(mail.contains("Use your earlier password"), "{mail}");
    assert!(mail.contains("請使用你原有的密碼"), "{mail}");
}

#[test]
fn authenticator_notices_name_their_subject_and_the_next_step() {
    let discarded = Kind::NotCarriedForward {
        session: "S2-2023-06-10".parse().unwrap(),
        changes: BTreeMap::from([(domain::audit::Kind::AuthenticatorRemoved, AT_2214)]),
        restriction: None,
    };
    let colleague = Kind::ColleagueRecovered("C00001U2".parse().unwrap());
    let added = Kind::AuthenticatorAdded(ChannelKind::Passkey);
    for (kind, fact, step, in_chinese) in [
        (added, "a passkey", "as stolen", "通行密鑰"),
        (Kind::RecoveryCodeUsed(9), "left: 9", "as stolen", "9 個"),
        (Kind::ChannelReset, "password", "spoken code", "口頭驗證碼"),
        (colleague, "C00001U2", "was stolen", "C00001U2"),
        (discarded, "it works again", "remove it again", "再次生效"),
    ] {
        let notice = main_notice(kind);
        let [english, chinese] =
            both().map(|language| notice.text(language, "", "", &Zone::default()));
        assert!(
            english.contains(fact) && english.contains(step),
            "{english}"
        );
        assert!(chinese.contains(in_chinese), "{chinese}");
    }
}

#[tokio::test]
async fn a_notice_that_is_sent_again_has_the_same_message_id() {
    let id = |mail: String| {
        let mut lines = mail.lines();
        let line = lines.find(|line| line.starts_with("Message-ID: "));
        line.unwrap().to_owned()
    };
    let once = id(sent(&Letter::Notice(main_notice(Kind::Suspended)), Mark::Real).await);
    let again = id(sent(&Letter::Notice(main_notice(Kind::Suspended)), Mark::Real).await);
    assert_eq!(once, again);
    let branch = domain::LineId::Branch {
        session: "S2-2023-06-10".parse().unwrap(),
        genesis: domain::Digest::ZERO,
    };
    let branch = notice_on(branch, Kind::Suspended);
    assert_ne!(id(sent(&Letter::Notice(branch), Mark::Drill).await), once);
}

#[tokio::test]
async fn mail_folder_and_files_are_readable_only_by_their_owner() {
    use std::os::unix::fs::PermissionsExt as _;
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("outbox");
    let code = Code::parse("12345678").ok().unwrap();
    let letter = Letter::LoginCode(code, UnixMs(0));
    outbox(&folder)
        .send(
            "person@firm.example",
            &letter,
            &context(Mark::Real, SupportText::fallback()),
        )
        .await
        .unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&folder), 0o700);
    let mut mails = std::fs::read_dir(&folder).unwrap();
    let mail = mails.next().unwrap().unwrap().path();
    assert_eq!(mode(&mail), 0o600);
}

#[tokio::test]
async fn sending_to_an_invalid_address_fails_permanently_and_not_transiently() {
    let folder = tempfile::tempdir().unwrap();
    let letter = Letter::Notice(main_notice(Kind::Suspended));
    let sent = outbox(folder.path())
        .send(
            "nobody",
            &letter,
            &context(Mark::Real, SupportText::fallback()),
        )
        .await;
    let error = sent.unwrap_err();
    assert_eq!(error.cause, FailureCause::Address);
    assert!(!error.is_transient() && !error.affects_all_mail());
}

#[test]
fn message_ids_of_code_emails_differ_between_clusters_epochs_and_lines() {
    let branch = domain::LineId::Branch {
        session: "S2-2023-06-10".parse().unwrap(),
        genesis: domain::Digest::ZERO,
    };
    let main = || domain::LineId::Main;
    let letter = Letter::LoginCode(Code::parse("12345678").ok().unwrap(), UnixMs(0));
    let lines = [
        (7, 1, main()),
        (8, 1, main()),
        (7, 2, main()),
        (7, 1, branch),
    ];
    let ids = lines.map(|(cluster, epoch, line)| {
        letter.message_id(&MailContext {
            line: Some(LineRef {
                cluster: domain::ClusterId([cluster; 16]),
                line,
                epoch,
            }),
            ..context(Mark::Real, SupportText::fallback())
        })
    });
    assert_eq!(BTreeSet::from(ids).len(), 4);
}

#[test]
fn every_word_of_a_mail_comes_from_the_catalogue() {
    let support = SupportText {
        english: "1".to_owned(),
        chinese: String::new(),
    };
    let context = context(Mark::Real, support);
    let half = Half::parse("ABCDE-FGHJK").ok().unwrap();
    let codes = [
        Letter::LoginCode(Code::parse("12345678").ok().unwrap(), AT_2214),
        Letter::ActivationCode(half, AT_2214, (RequiredProof::Card, SetUp::Password)),
    ];
    // A role's name is data, in lower case.
    let kinds = kinds()
        .into_iter()
        .filter(|kind| !matches!(kind, Kind::RoleGranted(_) | Kind::RoleRemoved(_)));
    let pseudo = Languages::pseudo().fallback();
    for letter in kinds
        .map(|kind| Letter::Notice(main_notice(kind)))
        .chain(codes)
    {
        let text = format!(
            "{} {}",
            letter.subject(pseudo),
            *letter.text(pseudo, &context)
        );
        assert!(!text.contains(|c: char| c.is_ascii_lowercase()), "{text}");
    }
}

#[test]
fn added_language_gets_its_own_part_and_cannot_add_a_header_or_overrun_a_line() {
    let folder = tempfile::tempdir().unwrap();
    let french = format!(
        "language-name = F\nmail-login-subject = Mot\n  Bcc: x\nmail-login-advice = Saisissez {}\ncustom-support = le guichet\n",
        "x".repeat(1_000)
    );
    std::fs::write(folder.path().join("fr.ftl"), french).unwrap();
    std::fs::write(
        folder.path().join("es.ftl"),
        "language-name = E\ncustom-support = la mesa",
    )
    .unwrap();
    let languages = Languages::load(Some(folder.path())).unwrap();
    let mut context = context(Mark::Real, SupportText::fallback());
    context.sender.languages = ["en", "fr", "de", "es"].map(str::to_owned).to_vec();
    let (from, letter) = (
        "a@b.example".parse().unwrap(),
        Letter::LoginCode(Code::parse("12345678").ok().unwrap(), AT_2214),
    );
    let message =
        OutgoingMessage::new(&from, "c@d.example", &letter, &context, &languages).unwrap();
    let bytes = message.format(message::BodyEncoding::EightBit).unwrap();
    let mail = String::from_utf8_lossy(&bytes);
    assert!(
        mail.contains("Subject: Your code to log in / Mot Bcc: x\r\n"),
        "{mail}"
    );
    assert!(
        mail.contains("Saisissez") && mail.contains("contact le guichet"),
        "{mail}"
    );
    assert_eq!(mail.matches("Code: 12345678").count(), 2);
    assert!(mail.lines().all(|line| line.len() <= 998));
}
