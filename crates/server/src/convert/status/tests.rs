//! Tests of the gRPC errors.

use credential::password::rules::Refusal as Rule;
use tonic::Code;

use super::*;

fn status(refusal: Refusal) -> Status {
    let support = SupportText {
        english: "hotline 2211 6688".to_owned(),
        chinese: "熱線 2211 6688".to_owned(),
    };
    from_refusal(refusal, &support)
}

fn rejected(rejection: Rejection) -> Status {
    status(Refusal::rejected(rejection, UnixMs(1_000)))
}

fn reason(status: &Status) -> String {
    status.get_details_error_info().unwrap().reason
}

#[test]
fn every_grpc_error_carries_a_reason_a_support_contact_and_a_reference_id_r11() {
    for status in [
        rejected(Rejection::AlreadySo),
        status(Refusal::CredentialsRejected),
        status(Refusal::Line(line::Error::NoLeader)),
        status(Refusal::Internal("a secret path".to_owned())),
    ] {
        let info = status.get_details_error_info().unwrap();
        assert_eq!(info.domain, DOMAIN);
        assert!(!info.reason.is_empty());
        assert_eq!(info.metadata["support"], "hotline 2211 6688");
        assert_eq!(info.metadata["support_zh_hant"], "熱線 2211 6688");
        assert!(Reference::parse(&info.metadata["reference"]).is_some());
    }
}

#[test]
fn error_from_the_centre_that_is_not_serving_names_the_one_that_is_r19() {
    let serving = domain::CentreName::parse("west").unwrap();
    let status = rejected(Rejection::CentreNotServing { serving });
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert_eq!(reason(&status), "CENTRE_NOT_SERVING");
    let info = status.get_details_error_info().unwrap();
    assert_eq!(info.metadata["centre"], "west");
}

#[test]
fn rate_limit_error_gives_the_retry_delay_measured_from_the_cluster_time() {
    let status = rejected(Rejection::RateLimited {
        until: UnixMs(61_000),
    });
    assert_eq!(status.code(), Code::ResourceExhausted);
    let retry = status.get_details_retry_info().unwrap();
    assert_eq!(retry.retry_delay, Some(Duration::from_secs(60)));
}

#[test]
fn codes_paused_error_gives_the_wait_rounded_up_in_both_languages() {
    let until = UnixMs(30_000);
    let status = status(Refusal::rejected(
        Rejection::CodesPaused { until },
        UnixMs(18_500),
    ));
    assert_eq!(status.code(), Code::FailedPrecondition);
    let info = status.get_details_error_info().unwrap();
    assert_eq!(info.metadata["until"], "1970-01-01T00:00:30Z");
    assert_eq!(info.metadata["wait_seconds"], "12");
    let retry = status.get_details_retry_info().unwrap();
    assert_eq!(retry.retry_delay, Some(Duration::from_secs(12)));
    assert!(status.message().contains("wait 12 s"));
    let chinese = status.get_details_localized_message().unwrap().message;
    assert!(chinese.contains("12 秒"), "{chinese}");
}

#[test]
fn error_for_a_write_with_an_unknown_outcome_contains_the_request_id() {
    let status = status(Refusal::OutcomeUnknown {
        request_id: "the-request".to_owned(),
    });
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(
        status.get_details_request_info().unwrap().request_id,
        "the-request"
    );
}

#[test]
fn internal_error_hides_its_cause_from_the_caller() {
    let status = status(Refusal::Internal("/srv/keys.toml".to_owned()));
    assert_eq!(status.code(), Code::Internal);
    assert!(!status.message().contains("keys"));
}

#[test]
fn rollover_error_lists_the_unanswered_must_repeat_items() {
    let status = rejected(Rejection::Unanswered(vec![7, 9]));
    assert_eq!(reason(&status), "MUST_REPEAT_UNANSWERED");
    let info = status.get_details_error_info().unwrap();
    assert_eq!(info.metadata["items"], "7, 9");
}

#[test]
fn refused_origin_is_named_on_one_short_line() {
    let origin = format!("https://other.example\r\n{}", "x".repeat(20_000));
    let status = status(Refusal::PasskeyOriginRefused { origin });
    let message = status.message();
    assert!(message.contains("https://other.example??x"), "{message}");
    assert!(
        message.contains("passkeys.origins") && message.len() < 400,
        "{message}"
    );
}

/// Every error that an end user can get during login, 2FA set-up or a factor change.
fn end_user_errors() -> Vec<Status> {
    let session = SessionId::parse("S1").unwrap();
    let at = UnixMs(61_000);
    let serving = CentreName::parse("west").unwrap();
    let rejections = [
        Rejection::SessionClosed { next: None },
        Rejection::BranchOpen {
            session: session.clone(),
        },
        Rejection::CentreNotServing { serving },
        Rejection::RateLimited { until: at },
        Rejection::CodesPaused { until: at },
        Rejection::TooMany,
        Rejection::TokenEnded,
        Rejection::ProcedureEnded,
        Rejection::StepUpRequired,
        Rejection::InitiationRequired,
        Rejection::AlreadyInitiated,
        Rejection::InitiationDenied,
        Rejection::EmailJustChanged { until: at },
        Rejection::MethodOff {
            method: domain::auth::factor::Method::Smartcard,
            from: None,
            until: None,
        },
        Rejection::RevocationsOverdue { since: None },
        Rejection::NotEnrolled {
            text: None,
            text_zh_hant: None,
        },
        Rejection::ParticipantSuspended,
        Rejection::WrongPortal,
        Rejection::AlreadyDone,
        Rejection::LineChanged,
        Rejection::PasskeysOff,
        Rejection::PasskeyOnBranch,
        Rejection::PasskeyNotAllowed,
        Rejection::PasskeyNeedsSecondHalf,
        Rejection::PhishingResistantRequired,
        Rejection::PasswordRequired,
        Rejection::AuthenticatorExists,
        Rejection::AuthenticatorLimit,
        Rejection::LastAuthenticator,
        Rejection::NoSuchAuthenticator,
        Rejection::RecoveryCodesOff,
        Rejection::RecoveryOnBranch,
        Rejection::PasswordResetRefused,
        Rejection::PasswordRefused,
        Rejection::OnHold(domain::audit::RepeatReason::Suspension),
    ];
    let refusals = [
        Refusal::CredentialsRejected,
        Refusal::TokenExpired,
        Refusal::DrillLoginOnly,
        Refusal::CentreChanging { session },
        Refusal::Line(line::Error::NoLeader),
        Refusal::Line(line::Error::SecondaryUnreachable),
        Refusal::Line(line::Error::ClockOff),
        Refusal::Line(line::Error::OutcomeUnknown),
        Refusal::Hashing(hashing::Error::QueueFull),
        Refusal::Hashing(hashing::Error::Stopped),
        Refusal::Password(Rule::TooShort { min: 8 }),
        Refusal::Password(Rule::Common),
        Refusal::Password(Rule::UserId),
        Refusal::Password(Rule::ParticipantId),
        Refusal::Password(Rule::Email),
        Refusal::Password(Rule::Breached),
        Refusal::PasswordTooLong,
        Refusal::malformed(Field::Other("passkey"), "a WebAuthn response"),
        Refusal::PasskeyOriginRefused {
            origin: "https://other.example".to_owned(),
        },
        Refusal::PasskeyInvalid {
            why: "its signature is wrong".to_owned(),
        },
    ];
    let rejections = rejections.into_iter().map(rejected);
    rejections.chain(refusals.map(status)).collect()
}

#[test]
fn each_password_rule_has_a_chinese_message_s18_r12() {
    let rules = [
        (Rule::TooShort { min: 8 }, "最少 8 個字元"),
        (Rule::Common, "過於常見"),
        (Rule::UserId, "用戶識別碼"),
        (Rule::ParticipantId, "參與者識別碼"),
        (Rule::Email, "電郵地址"),
        (Rule::Breached, "外洩"),
    ];
    for (rule, expected) in rules {
        let message = status(Refusal::Password(rule)).get_details_localized_message();
        let message = message.unwrap().message;
        assert!(message.contains(expected), "{rule:?}: {message}");
    }
}

#[test]
fn end_user_errors_are_translated_and_no_translation_is_unused_r12() {
    let mut returned = std::collections::BTreeSet::new();
    for status in end_user_errors() {
        let reason = reason(&status);
        assert!(!status.message().is_empty(), "{reason}");
        let local = status.get_details_localized_message();
        let local = local.unwrap_or_else(|| panic!("{reason} has no text in Chinese"));
        assert_eq!(local.locale, "zh-Hant");
        let chinese = |letter: char| ('\u{4e00}'..='\u{9fff}').contains(&letter);
        assert!(
            local.message.contains(chinese),
            "{reason}: {}",
            local.message
        );
        returned.insert(reason);
    }
    let known: Vec<_> = words::reasons().collect();
    for reason in &known {
        assert!(
            returned.contains(*reason),
            "the server never returns {reason}"
        );
    }
    let mut once = known.clone();
    once.sort_unstable();
    once.dedup();
    assert_eq!(once.len(), known.len(), "a reason has two texts");
}

#[test]
fn untranslated_errors_have_only_an_english_message_r12() {
    for status in [
        rejected(Rejection::AlreadySo),
        rejected(Rejection::MakerIsChecker),
        status(Refusal::EtagMismatch),
    ] {
        assert!(!status.message().is_empty());
        assert!(status.get_details_localized_message().is_none());
    }
}

#[test]
fn long_list_of_errors_is_truncated_to_fit_in_grpc_headers() {
    let long = "潮".repeat(1_000);
    let problems = (0..10_000)
        .map(|line| (format!("line {line}"), long.clone()))
        .collect();
    let rows = vec![long; 10_000];
    let items: Vec<u64> = (0..10_000).collect();
    for status in [
        status(Refusal::Problems {
            reason: ErrorReason::BadRows,
            problems,
        }),
        rejected(Rejection::ImportConflicts(rows.clone())),
        rejected(Rejection::BadValues(rows)),
        rejected(Rejection::Unanswered(items)),
    ] {
        let message = status.message();
        assert!(message.contains("and 9980 more"), "{message}");
        let response = status.clone().into_http::<()>();
        let bytes: usize = response
            .headers()
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + 32)
            .sum();
        assert!(bytes < 16 * 1_024, "{bytes} bytes of headers");
        let named = status.get_details_bad_request();
        assert!(named.is_none_or(|named| named.field_violations.len() == 20));
    }
    let cause = "a long cause ".repeat(30);
    let single = status(Refusal::Problems {
        reason: ErrorReason::BadPolicy,
        problems: vec![("policy".to_owned(), cause.clone())],
    });
    assert!(single.message().contains(&cause), "{single:?}");
}

#[test]
fn full_disk_sends_the_caller_to_another_node_and_is_not_damage() {
    let cause = |code| format!("/data/wal: {}", std::io::Error::from_raw_os_error(code));
    for text in [cause(28), cause(122)] {
        let data_loss = Refusal::DataLoss {
            reason: proto::ErrorReason::LogDamaged,
            what: text.clone(),
        };
        let log = Refusal::Line(line::Error::Storage(text.clone()));
        for refusal in [log, data_loss, Refusal::Internal(text)] {
            let status = status(refusal);
            assert_eq!(status.code(), Code::Unavailable);
            assert_eq!(reason(&status), "NODE_STOPPING");
            assert!(status.message().contains("disk is full"), "{status}");
            assert!(!status.message().contains("/data"), "{status}");
            assert!(status.get_details_retry_info().is_some());
        }
    }
    let failed = status(Refusal::Line(line::Error::Storage(cause(5))));
    assert_eq!(reason(&failed), "LOG_DAMAGED");
}
