//! The notices for people who wait for a code that is never mailed.

use domain::directory::notice::next_step::NextStep;

use super::*;

#[test]
fn right_password_without_an_authenticator_mails_the_set_up_at_most_hourly() {
    let mut world = ready();
    world.apply_change("AU1", Change::ResetChannel);
    take_notices(&mut world);
    let advice = Notice::LoginNextStep(NextStep::SetUpAuthenticator);
    let answer =
        |world: &mut World, password| match world.begin_login("AU1", OtpOnline, password).result {
            ApplyResult::Done(answer) | ApplyResult::FailedAttempt(answer) => answer,
            ApplyResult::Rejected(why) => panic!("{why:?}"),
        };
    let wrong = answer(&mut world, "wrong");
    assert_eq!(take_notices(&mut world), []);
    for _ in 0..3 {
        assert_eq!(answer(&mut world, PASSWORD), wrong);
    }
    assert_notified(&mut world, "AU1", advice.clone());
    assert_eq!(firm_view(world.rows.last().unwrap()), None);
    assert_eq!(world.state.outbox().counts().withheld, 0);
    world.at(world.now.plus(HOUR));
    answer(&mut world, PASSWORD);
    assert_notified(&mut world, "AU1", advice);
}

#[test]
fn new_address_cannot_learn_that_a_password_was_right() {
    let mut world = with_mailbox();
    world.apply_change("AU1", Change::SetEmail("new@firm.example".to_owned()));
    take_notices(&mut world);
    world.begin_login("AU1", OtpOnline, PASSWORD);
    assert_eq!(take_notices(&mut world), []);
}

#[test]
fn person_with_only_an_app_who_asks_for_any_mailed_code_gets_advice() {
    let mut world = ready();
    let (login, _) = world.open_login("AU1", OtpOnline, PASSWORD, None);
    assert_eq!(take_notices(&mut world), []);
    let code = Some(encrypted("code"));
    let resend = login::Command::Resend { login, code };
    world.done(&front(), Command::Login(resend));
    assert_eq!(shown(&world, "AU1", 2), (Cause::NoMailedCodes, None, true));
    let advice = Notice::LoginNextStep(NextStep::UseDevice);
    assert_notified(&mut world, "AU1", advice);

    world.request_activation("AU1");
    assert_eq!(shown(&world, "AU1", 1), (Cause::AlreadySetUp, None, false));
    assert_notified(&mut world, "AU1", Notice::NextStep(NextStep::LogIn));
}

#[test]
fn forgotten_password_after_a_reset_mails_how_to_complete_it() {
    let mut world = ready();
    change_policy(&mut world, |policy| policy.self_service_reset = true);
    world.apply_change("AU1", Change::ResetPassword);
    take_notices(&mut world);
    let request = initiation::forgotten::Command::Request {
        subject: world.subject("AU1"),
        code: Some(encrypted("code")),
        nonce: [3; 16],
    };
    let request = initiation::Command::Forgotten(Box::new(request));
    world.done(&front(), Command::Initiation(request));
    assert_eq!(recorded(&world), Cause::PasswordReset);
    assert_notified(&mut world, "AU1", Notice::NextStep(NextStep::SetPassword));
}
