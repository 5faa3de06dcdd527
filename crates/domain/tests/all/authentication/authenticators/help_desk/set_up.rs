//! The cause of each refusal in a set-up or a recovery.

use domain::audit::help_desk::{Advice, remedy};

use super::*;

/// `AU2` has no card and is not set up, so it needs both codes.
fn joiner() -> World {
    let mut world = World::in_session_1();
    revoke_card(&mut world, "AU2");
    world
}

/// Enters the codes, and returns the cause that a look-up shows.
fn enter(world: &mut World, code_matched: bool, second: SecondProof) -> Cause {
    let begin = initiation::Command::Begin {
        procedure: ProcedureId(world.next_id()),
        subject: world.subject("AU2"),
        address: None,
        serial: world.serial("AU2"),
        code_matched,
        second,
        setting: SetUpTarget::Channel(new_app(world)),
    };
    let outcome = world.submit(&front(), Command::Initiation(begin));
    assert_eq!(outcome.result, WRONG);
    let stored = world.rows.last().unwrap();
    let seen = firm_view(stored).unwrap();
    assert_eq!(seen.detail, None);
    assert_eq!(seen.attempt.unwrap().cause, Some(Cause::ProofRejected));
    refined(world, "AU2")
}

const RIGHT_HALF: SecondProof = SecondProof::IssuedHalf { matched: true };
const WRONG_HALF: SecondProof = SecondProof::IssuedHalf { matched: false };

#[test]
fn each_fault_of_an_activation_code_has_its_own_cause() {
    let world = &mut joiner();
    assert_eq!(enter(world, false, WRONG_HALF), Cause::NoActivationCode);
    world.request_activation("AU2");
    assert_eq!(enter(world, false, WRONG_HALF), Cause::WrongActivationCode);
    world.request_activation("AU2");
    for _ in 0..initiation::TRIES_MAX {
        let cause = enter(world, false, WRONG_HALF);
        assert_eq!(cause, Cause::ActivationCodeReplaced);
    }
    assert_eq!(enter(world, false, WRONG_HALF), Cause::ActivationTriesUsed);
    world.request_activation("AU2");
    // After an hour, the state no longer has the code.
    for _ in 0..2 {
        world.at(world.now.plus(31 * MINUTE));
        let cause = enter(world, false, WRONG_HALF);
        assert_eq!(cause, Cause::ActivationCodeExpired);
    }
}

#[test]
fn each_fault_of_a_spoken_code_has_its_own_cause() {
    let world = &mut joiner();
    world.request_activation("AU2");
    assert_eq!(enter(world, true, WRONG_HALF), Cause::NoSpokenCode);
    assert!(is_done(&world.issue_half("AU2").result));
    assert_eq!(enter(world, true, WRONG_HALF), Cause::WrongSpokenCode);
    for code_matched in [true, false] {
        let cause = enter(world, code_matched, SecondProof::Swapped);
        assert_eq!(cause, Cause::CodesSwapped);
    }
    world.at(world.now.plus(31 * MINUTE));
    world.request_activation("AU2");
    assert_eq!(enter(world, true, WRONG_HALF), Cause::SpokenCodeExpired);
}

#[test]
fn codes_of_an_unfinished_set_up_count_as_used() {
    let world = &mut joiner();
    world.request_activation("AU2");
    world.issue_half("AU2");
    let setting = SetUpTarget::Channel(new_app(world));
    let (procedure, begin) = begin_set_up(world, "AU2", RIGHT_HALF, setting);
    world.done(&front(), begin);
    let wrong = FactorProof::Code(CodeProof::Step(None));
    let confirm = confirm_set_up(procedure, wrong, Some("new"), Additions::default());
    assert_eq!(world.submit(&front(), confirm).result, WRONG);
    assert_eq!(recorded(world), Cause::WrongNewAppCode);
    assert_eq!(enter(world, false, WRONG_HALF), Cause::ActivationCodeUsed);
    world.request_activation("AU2");
    assert_eq!(enter(world, true, WRONG_HALF), Cause::SpokenCodeUsed);
}

#[test]
fn recovery_diagnoses_the_password_only_after_a_right_code() {
    let mut world = ready();
    let mut cause = |set: u8, number: usize, is_right: bool| {
        let mut request = recovery(&mut world, "AU1", hashes(set)[number], APP);
        if !is_right {
            request.verdict = Verdict::Wrong;
        }
        let is_accepted = is_done(&world.submit(&front(), recover(&request)).result);
        let cause = (!is_accepted).then(|| recorded(&world));
        if cause == Some(Cause::NoRecoveryCodes) {
            create_codes(&mut world, "AU1", 1);
        }
        cause
    };
    assert_eq!(cause(1, 0, true), Some(Cause::NoRecoveryCodes));
    assert_eq!(cause(1, 0, false), Some(Cause::WrongRecoveryPassword));
    assert_eq!(cause(1, 0, true), None);
    for is_right in [true, false] {
        assert_eq!(cause(2, 0, is_right), Some(Cause::WrongRecoveryCode));
        assert_eq!(cause(1, 0, is_right), Some(Cause::RecoveryCodeUsed));
    }
}

#[test]
fn older_mail_is_not_shown_for_a_request_that_mailed_nothing() {
    let mut world = World::in_session_1();
    for _ in 0..3 {
        world.request_activation("AU1");
    }
    assert_eq!(refined(&world, "AU1"), Cause::MailQueued);
    let report = Command::Login(login::Command::Report(Report {
        account: id("AU1"),
        login: None,
        observed: Observation::Mail(Cause::MailInFolder),
    }));
    world.done(&node(), report.clone());
    assert_eq!(refined(&world, "AU1"), Cause::MailInFolder);
    world.request_activation("AU1");
    // The report on an earlier mail arrives late.
    world.done(&node(), report);
    assert_eq!(refined(&world, "AU1"), Cause::ActivationLimit);
}

#[test]
fn rules_version_6_records_no_cause_of_a_set_up_and_mails_no_advice() {
    let mut world = World::in_session_1_under(6);
    world.initiate("AU1", PASSWORD, false);
    take_notices(&mut world);
    world.request_activation("AU1");
    assert_eq!(world.rows.last().unwrap().attempt, None);
    assert_eq!(take_notices(&mut world), []);
}

#[test]
fn remedy_names_the_proof_that_the_account_needs() {
    let fit = |world: &World| {
        let account = world.state.account(&id("AU2")).unwrap();
        remedy::fit(&world.state, account, Cause::NotSetUp)
    };
    let with_card = fit(&World::in_session_1());
    assert_eq!(with_card, (vec![Advice::AlsoCard], Helper::Person));
    let (advice, helper) = fit(&joiner());
    assert_eq!(
        (advice[0], helper),
        (Advice::AlsoSpokenCode, Helper::Administrators)
    );
}

#[test]
fn login_after_an_unfinished_set_up_names_it() {
    let world = &mut World::in_session_1();
    world.begin_login("AU2", OtpOnline, PASSWORD);
    assert_eq!(refined(world, "AU2"), Cause::NotSetUp);
    let login = [world.rows.last().unwrap().clone()];
    let begun = domain::audit::Row {
        kind: Kind::InitiationBegun,
        ..login[0].clone()
    };
    let reset = domain::audit::Row {
        kind: Kind::OtpRevoked,
        ..login[0].clone()
    };
    let attempt = history::summarise(&login, None, world.now)[0];
    let cause = |records: &[_]| refine::cause(&world.state, &attempt, records);
    assert_eq!(cause(std::slice::from_ref(&begun)), Cause::SetUpAbandoned);
    assert_eq!(cause(&[reset, begun]), Cause::NotSetUp);
}
