//! Logins, their rate limits, and the tokens that they issue.

use crate::world::*;
use domain::apply::outcome::{BusinessFunctions, Result as ApplyResult};
use domain::audit::Kind;
use domain::auth::attempts::FREE_FAILURES;
use domain::auth::factor::{CodeProof, Method, Verdict};
use domain::auth::login::{Proof, UNKNOWN_MAX};
use domain::auth::portal::LandingOption;
use domain::auth::totp;
use domain::{Answer, Carry, Rejection};

fn issued_of(outcome: &domain::Outcome) -> &domain::apply::outcome::IssuedToken {
    match &outcome.result {
        ApplyResult::Done(Answer::TokenIssued(issued)) => issued,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_login_before_the_session_opens_is_refused_r15() {
    let mut world = World::founded();
    let outcome = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    let next = Some((session("S1"), SATURDAY_1800));
    assert_eq!(
        outcome.result,
        ApplyResult::Rejected(Rejection::SessionClosed { next })
    );
}

#[test]
fn login_after_closing_time_is_rejected_even_before_the_session_close_is_logged_r15() {
    let mut world = World::in_session_1();
    world.at(domain::UnixMs(SATURDAY_2000.0 - 1));
    let in_time = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    assert!(issued(&in_time));
    world.at(SATURDAY_2000);
    let late = world.begin_login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    assert!(matches!(
        late.result,
        ApplyResult::Rejected(Rejection::SessionClosed { .. })
    ));
}

#[test]
fn card_login_in_a_test_session_is_audited_as_a_completed_connectivity_test_r22_r27_r51() {
    let mut world = World::in_session_1();
    let outcome = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    let response = issued_of(&outcome);
    assert_eq!(response.functions, BusinessFunctions::NotAvailable);
    assert_eq!(response.carry, Carry::CarriedForward);
    assert!(response.initiation_required);
    let token = world
        .state
        .tokens()
        .get(&world.tokens[0], world.now)
        .unwrap();
    assert_eq!(token.scopes(&world.state).len(), 2);
    let last = world.rows.last().unwrap();
    assert_eq!(last.kind, Kind::ConnectivityCompleted);
    assert_eq!(last.session, Some(session("S1")));
}

/// A virtual machine that was cloned while running may generate the same token twice.
#[test]
fn login_with_a_token_id_already_in_use_is_rejected_s30() {
    let mut world = World::in_session_1();
    let card = LandingOption::SmartcardOnlineAndReports;
    world.login("AU1", card, "friday");
    let token = world.tokens[0];
    let (login, _) = world.open_login("BU1", card, "friday", None);
    let proof = world.factor("BU1", Method::Smartcard);
    let verify = domain::auth::login::Command::Verify {
        login,
        proof,
        codes: 1,
        token,
        browser: None,
    };
    let rejection = world.rejected(&front(), domain::Command::Login(verify));
    assert_eq!(rejection, Rejection::AlreadyDone);
    let held = world.state.tokens().get(&token, world.now).unwrap();
    assert_eq!(held.account, id("AU1"));
}

#[test]
fn administrator_login_in_a_test_session_reports_the_connectivity_test_as_completed_r28() {
    let mut world = World::in_session_1();
    let outcome = world.login("AD1", LandingOption::SmartcardSecurity, "friday");
    assert_eq!(issued_of(&outcome).functions, BusinessFunctions::Completed);
    assert_eq!(world.rows.last().unwrap().kind, Kind::ConnectivityCompleted);
}

#[test]
fn users_and_administrators_cannot_log_in_to_the_application_meant_for_the_other_role_r50() {
    let mut world = World::in_session_1();
    let user = world.login("AU1", LandingOption::SmartcardSecurity, "friday");
    let wrong_portal =
        ApplyResult::FailedAttempt(Answer::Refused(Box::new(Rejection::WrongPortal)));
    assert_eq!(user.result, wrong_portal);
    let administrator = world.login("AD1", LandingOption::SmartcardOnlineAndReports, "friday");
    assert_eq!(administrator.result, wrong_portal);
    // A wrong password reveals nothing about the account.
    let guess = world.login("AD1", LandingOption::SmartcardOnlineAndReports, "guess");
    assert_eq!(
        guess.result,
        ApplyResult::FailedAttempt(Answer::CredentialsRejected)
    );
}

#[test]
fn totp_code_cannot_be_used_for_a_second_login_s5() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    assert!(issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    let before = world
        .state
        .account(&id("AU1"))
        .unwrap()
        .otp
        .clone()
        .unwrap();
    let again = world.login("AU1", LandingOption::OtpReports, "first");
    assert_eq!(
        again.result,
        ApplyResult::FailedAttempt(Answer::CredentialsRejected)
    );
    let after = world
        .state
        .account(&id("AU1"))
        .unwrap()
        .otp
        .clone()
        .unwrap();
    assert_eq!(before.channel, after.channel);
    assert_eq!(after.failures, 1);
}

#[test]
fn totp_code_that_confirmed_initiation_cannot_be_reused_to_log_in_s9() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    assert!(!issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    world.at(world.now.plus(totp::STEP_MS));
    assert!(issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
}

#[test]
fn totp_code_submitted_a_hundred_times_is_accepted_only_once_s6() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    let code = Proof::Code(CodeProof::Step(Some(totp::step(world.now))));
    let mut successes = 0;
    for _ in 0..100 {
        world.begin_login("AU1", LandingOption::OtpOnline, "first");
        successes += u32::from(issued(&world.verify_login(code.clone())));
    }
    assert_eq!(successes, 1);
}

#[test]
fn wrong_otp_counts_towards_the_lockout_only_if_the_password_was_correct_s12() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    let failures = |world: &World| {
        let otp = world.state.account(&id("AU1")).unwrap().otp.clone();
        otp.unwrap().failures
    };
    world.begin_login("AU1", LandingOption::OtpOnline, "guess");
    world.verify_login(Proof::Code(CodeProof::Step(None)));
    assert_eq!(failures(&world), 0);
    world.begin_login("AU1", LandingOption::OtpOnline, "first");
    world.verify_login(Proof::Code(CodeProof::Step(None)));
    assert_eq!(failures(&world), 1);
    // A hundred failures disable the channel, and waiting does not enable it again (S13).
    for _ in 0..99 {
        world.begin_login("AU1", LandingOption::OtpOnline, "first");
        world.verify_login(Proof::Code(CodeProof::Step(None)));
    }
    world.at(world.now.plus(HOUR));
    assert!(!issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
}

#[test]
fn unknown_and_known_ids_are_rate_limited_alike_after_ten_failures_s13_s23() {
    let mut world = World::in_session_1();
    let option = LandingOption::SmartcardOnlineAndReports;
    for _ in 0..FREE_FAILURES {
        world.begin_login("AU1", option, "guess");
    }
    let known = world.begin_login("AU1", option, "friday");
    let until = world.now.plus(MINUTE);
    assert_eq!(
        known.result,
        ApplyResult::Rejected(Rejection::RateLimited { until })
    );
    let unknown = domain::auth::login::Subject::Unknown(domain::Digest::of("unknown", &[b"x"]));
    let mut last = None;
    for _ in 0..=FREE_FAILURES {
        let login = domain::LoginId(world.next_id());
        let command = domain::Command::Login(domain::auth::login::Command::Begin {
            login,
            subject: unknown.clone(),
            option,
            address: None,
            verdict: domain::auth::factor::Verdict::Wrong,
            code: None,
            nonce: [0; 16],
        });
        last = Some(world.submit(&front(), command).result);
    }
    assert_eq!(
        last,
        Some(ApplyResult::Rejected(Rejection::RateLimited { until }))
    );
    world.at(until);
    assert!(issued(&world.login("AU1", option, "friday")));
}

/// Tries a password for an account that does not exist.
fn guess(world: &mut World, number: usize) -> ApplyResult {
    let login = domain::LoginId(world.next_id());
    let id = domain::Digest::of("unknown", &[&number.to_le_bytes()]);
    let command = domain::Command::Login(domain::auth::login::Command::Begin {
        login,
        subject: domain::auth::login::Subject::Unknown(id),
        option: LandingOption::SmartcardOnlineAndReports,
        address: None,
        verdict: Verdict::Wrong,
        code: None,
        nonce: [0; 16],
    });
    world.submit(&front(), command).result
}

#[test]
fn flood_of_made_up_user_ids_does_not_reset_the_rate_limit_of_an_unknown_user_id_s23() {
    let mut world = World::in_session_1();
    let waits = |result: &ApplyResult| {
        matches!(result, ApplyResult::Rejected(Rejection::RateLimited { .. }))
    };
    let (before, after) = (UNKNOWN_MAX + 1, UNKNOWN_MAX + 2);
    for _ in 0..FREE_FAILURES {
        assert!(!waits(&guess(&mut world, before)));
    }
    for number in 0..UNKNOWN_MAX {
        guess(&mut world, number);
    }
    assert!(waits(&guess(&mut world, before)));
    // A new id gets no counter of its own in the full table, but is still rate limited.
    for _ in 0..FREE_FAILURES {
        assert!(!waits(&guess(&mut world, after)));
    }
    assert!(waits(&guess(&mut world, after)));
}

#[test]
fn second_login_with_a_different_scope_leaves_the_first_token_valid_r23() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    assert!(issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    world.at(world.now.plus(MINUTE));
    assert!(issued(&world.login(
        "AU1",
        LandingOption::OtpReports,
        "first"
    )));
    let live: Vec<_> = world
        .state
        .tokens()
        .for_account(&id("AU1"), world.now)
        .map(|token| token.scopes(&world.state))
        .collect();
    assert_eq!(live.len(), 2);
    assert!(live.iter().all(|scopes| scopes.len() == 1));
}

#[test]
fn token_is_valid_only_at_the_front_end_that_obtained_it() {
    let mut world = World::in_session_1();
    world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    let token = world.tokens[0];
    let other = domain::Actor::FrontEnd(domain::FrontEndId::parse("other").unwrap());
    let end = domain::Command::Token(domain::auth::token::Command::End {
        token,
        which: domain::auth::token::LogoutScope::This,
    });
    assert_eq!(world.rejected(&other, end), Rejection::TokenEnded);
    world.end_token(token);
    assert!(world.state.tokens().get(&token, world.now).is_none());
}

#[test]
fn suspended_account_loses_its_tokens_and_gets_the_wrong_password_response_at_login_s23_s32() {
    let mut world = World::in_session_1();
    world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    world.login("AD1", LandingOption::SmartcardSecurity, "friday");
    let (user, administrator) = (world.tokens[0], world.tokens[1]);
    let outcome = world.suspend(&front(), Some(administrator), "AU1");
    assert!(
        matches!(outcome.result, ApplyResult::Done(_)),
        "{outcome:?}"
    );
    assert!(world.state.tokens().get(&user, world.now).is_none());
    let login = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    assert_eq!(
        login.result,
        ApplyResult::FailedAttempt(Answer::CredentialsRejected)
    );
}

#[test]
fn administrator_can_suspend_only_users_of_the_same_firm_r9() {
    let mut world = World::in_session_1();
    world.login("AD1", LandingOption::SmartcardSecurity, "friday");
    let administrator = world.tokens[0];
    for other in ["BU1", "AD2", "NOBODY"] {
        let before = world.state.digests().account;
        let outcome = world.suspend(&front(), Some(administrator), other);
        assert_eq!(
            outcome.result,
            ApplyResult::Rejected(Rejection::OtherParticipant)
        );
        assert_eq!(world.state.digests().account, before);
    }
    world.login("AU2", LandingOption::SmartcardOnlineAndReports, "friday");
    let user = *world.tokens.last().unwrap();
    let outcome = world.suspend(&front(), Some(user), "AU1");
    assert_eq!(outcome.result, ApplyResult::Rejected(Rejection::NotAllowed));
}

fn login_of(envelope: &domain::Envelope) -> domain::LoginId {
    match &envelope.command {
        domain::Command::Login(domain::auth::login::Command::Begin { login, .. }) => *login,
        other => panic!("{other:?}"),
    }
}

#[test]
fn resending_a_code_does_not_reveal_whether_the_password_was_correct_s23() {
    let resends = |password: &str| {
        let mut world = World::in_session_1();
        world.initiate("AU2", "first", true);
        world.at(world.now.plus(MINUTE));
        world.begin_login("AU2", LandingOption::OtpOnline, password);
        let login = login_of(&world.log.last().unwrap().1);
        (0..4)
            .map(|_| {
                let code = Some(encrypted("code"));
                let command = domain::auth::login::Command::Resend { login, code };
                let outcome = world.submit(&front(), domain::Command::Login(command));
                matches!(outcome.result, ApplyResult::Done(_))
            })
            .collect::<Vec<bool>>()
    };
    assert_eq!(resends("first"), resends("guess"));
    assert_eq!(resends("first"), [true, true, false, false]);
}

#[test]
fn login_method_that_the_account_has_not_set_up_is_still_rate_limited_s23() {
    let mut world = World::in_session_1();
    for _ in 0..FREE_FAILURES {
        world.begin_login("AU4", LandingOption::OtpOnline, "guess");
    }
    let outcome = world.begin_login("AU4", LandingOption::OtpOnline, "guess");
    let until = world.now.plus(MINUTE);
    assert_eq!(
        outcome.result,
        ApplyResult::Rejected(Rejection::RateLimited { until })
    );
    // Each method has its own failure counter.
    let card = world.begin_login("AU4", LandingOption::SmartcardOnlineAndReports, "guess");
    assert!(matches!(card.result, ApplyResult::FailedAttempt(_)));
}

#[test]
fn pending_login_fails_after_a_password_change() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    assert!(issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    let token = world.tokens[0];
    world.at(world.now.plus(MINUTE));
    world.begin_login("AU1", LandingOption::OtpOnline, "first");
    let login = login_of(&world.log.last().unwrap().1);
    world.change_password(
        token,
        "first",
        "second",
        domain::auth::change::Reason::Routine,
    );
    let verify = domain::auth::login::Command::Verify {
        login,
        proof: Proof::Code(CodeProof::Step(Some(totp::step(world.now)))),
        codes: 1,
        token: domain::Digest::of("token", &[b"thief"]),
        browser: None,
    };
    let outcome = world.submit(&front(), domain::Command::Login(verify));
    assert_eq!(
        outcome.result,
        ApplyResult::FailedAttempt(Answer::CredentialsRejected)
    );
}

#[test]
fn totp_code_entered_at_the_wrong_application_cannot_be_used_again_s5() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    let wrong = world.login("AU1", LandingOption::OtpSecurity, "first");
    let response = Answer::Refused(Box::new(Rejection::WrongPortal));
    assert_eq!(wrong.result, ApplyResult::FailedAttempt(response));
    assert!(!issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
}

#[test]
fn totp_code_of_a_future_step_is_rejected_s8() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    for ahead in [1, 1 << 40] {
        world.begin_login("AU1", LandingOption::OtpOnline, "first");
        let step = totp::step(world.now) + ahead;
        let code = Proof::Code(CodeProof::Step(Some(step)));
        assert!(!issued(&world.verify_login(code)), "{ahead} steps ahead");
    }
}

#[test]
fn correct_otp_for_a_suspended_account_does_not_count_towards_the_lockout() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    world.suspend(&operator("ann"), None, "AU1");
    assert!(!issued(&world.login(
        "AU1",
        LandingOption::OtpOnline,
        "first"
    )));
    let otp = world.state.account(&id("AU1")).unwrap().otp.clone();
    assert_eq!(otp.unwrap().failures, 0);
}

#[test]
fn password_rehash_changes_only_the_stored_hash_and_keeps_tokens_valid_s21() {
    let mut world = World::in_session_1();
    let card = LandingOption::SmartcardOnlineAndReports;
    world.login("AU1", card, "friday");
    let token = *world.tokens.last().unwrap();
    let begun = world.begin_login("AU1", card, "friday");
    assert!(matches!(begun.result, ApplyResult::Done(_)));
    let before = world.state.account(&id("AU1")).cloned().unwrap();
    let right = world.verdict("AU1", Method::Smartcard, "friday");
    let done = world.rehash("AU1", Method::Smartcard, right, "rehashed");
    assert_eq!(done.result, ApplyResult::Done(Answer::Nothing));
    let mut expected = before;
    expected.card.as_mut().unwrap().password.verifier = encrypted("rehashed");
    assert_eq!(world.state.account(&id("AU1")), Some(&expected));
    // A rehash is not a password change: tokens stay valid, and the audit records no change.
    assert!(world.state.tokens().get(&token, world.now).is_some());
    let changes = world.rows.iter().filter(|row| row.is_change());
    assert_eq!(changes.count(), 1, "the import is the only change");
    let row = world.rows.last().unwrap();
    assert_eq!(row.kind, Kind::PasswordRehashed);
    assert_eq!(row.repeat, None);
}

#[test]
fn rehash_is_rejected_if_the_password_is_wrong_or_changed_or_the_session_is_closed_s21() {
    let mut world = World::in_session_1();
    let card = LandingOption::SmartcardOnlineAndReports;
    world.login("AU1", card, "friday");
    let token = *world.tokens.last().unwrap();
    let stale = world.verdict("AU1", Method::Smartcard, "friday");
    let routine = domain::auth::change::Reason::Routine;
    world.change_password(token, "friday", "second", routine);
    let current = world.verdict("AU1", Method::Smartcard, "second");
    let before = world.state.digests().account;
    for (method, verdict) in [
        (Method::Smartcard, stale),
        (Method::Smartcard, Verdict::Wrong),
        (Method::Otp, current),
    ] {
        let refused = world.rehash("AU1", method, verdict, "friday rehashed");
        assert_eq!(
            refused.result,
            ApplyResult::Rejected(Rejection::ChangedSince)
        );
    }
    world.close("S1", SATURDAY_2000);
    let refused = world.rehash("AU1", Method::Smartcard, current, "second rehashed");
    assert!(matches!(
        refused.result,
        ApplyResult::Rejected(Rejection::SessionClosed { .. })
    ));
    assert_eq!(world.state.digests().account, before);
}
