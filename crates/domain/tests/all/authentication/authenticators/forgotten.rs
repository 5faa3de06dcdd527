//! A person resets their own forgotten password.

use super::*;
use domain::apply::rules::{V5, V6};
use domain::audit::help_desk::Cause;
use domain::auth::attempts::CONSECUTIVE_FAILURES_MAX;
use domain::auth::factor::CardProof;
use domain::auth::initiation::forgotten::{
    ADDRESS_WAIT_MS, Command as Step, DeviceProof, ResetProof, WRONG_CODES_MAX,
};
use domain::removal::{PolicyRule, Removal};

const REFUSED: Rejection = Rejection::PasswordResetRefused;
const WRONG_CODE: DeviceProof = DeviceProof::App(CodeProof::Step(None));

/// `AU1` also has the passkey that is returned.
fn offered(mut world: World) -> (World, AuthenticatorId) {
    change_policy(&mut world, |policy| policy.self_service_reset = true);
    let key = add(&mut world, "AU1", PASSKEY);
    take_notices(&mut world);
    (world, key)
}

fn never_closed() -> World {
    let mut world = World::serving("always_open = true", V6, ("open", SATURDAY_1800));
    set_passkeys(&mut world, passkey_settings());
    world.initiate("AU1", PASSWORD, false);
    world
}

fn step(step: Step) -> Command {
    Command::Initiation(initiation::Command::Forgotten(Box::new(step)))
}

fn request(world: &World, who: &str) -> Command {
    step(Step::Request {
        subject: world.subject(who),
        code: Some(encrypted("half")),
        nonce: [3; 16],
    })
}

fn is_mailed(world: &mut World, who: &str) -> bool {
    matches!(
        world.done(&front(), request(world, who)),
        Answer::ActivationNoted {
            send_code: true,
            ..
        }
    )
}

fn mailed(world: &World, who: &str, matched: bool, device: DeviceProof) -> ResetProof {
    ResetProof::Mailed {
        subject: world.subject(who),
        serial: world.serial(who),
        matched,
        device,
    }
}

fn by_app(world: &World, who: &str) -> ResetProof {
    mailed(
        world,
        who,
        true,
        DeviceProof::App(app_code(world, ids(world, who)[0])),
    )
}

fn card_of(who: &str) -> DeviceProof {
    DeviceProof::Card(Some(CardProof::bare(
        domain::CardNumber::parse(&format!("CARD-{who}")).unwrap(),
    )))
}

fn by_passkey(world: &World, assertion: Assertion) -> ResetProof {
    let challenge = UsedChallenge {
        nonce: u128::from(assertion.counter).to_le_bytes(),
        ends_at: world.now.plus(MINUTE),
    };
    ResetProof::Passkey {
        challenge,
        generation: world.state.header().generation,
        signed: Some((id("AU1"), assertion)),
    }
}

/// Returns the result, and the command that would set the password `new`.
fn begin(proof: ResetProof, world: &mut World) -> (ApplyResult, Command) {
    let procedure = ProcedureId(world.next_id());
    let result = world
        .submit(&front(), step(Step::Begin { procedure, proof }))
        .result;
    (
        result,
        step(Step::Confirm {
            procedure,
            password: Some(encrypted("new")),
            is_refused: false,
        }),
    )
}

#[track_caller]
fn assert_no_reset(proof: ResetProof, world: &mut World, expected: &ApplyResult) {
    let (result, confirm) = begin(proof, world);
    assert_eq!(&result, expected);
    assert_refused(world, confirm, Rejection::ProcedureEnded);
}

fn reset(proof: ResetProof, world: &mut World) {
    let (result, confirm) = begin(proof, world);
    assert!(is_done(&result), "{result:?}");
    world.done(&front(), confirm.clone());
    assert_refused(world, confirm, Rejection::ProcedureEnded);
}

#[test]
fn reset_that_began_before_a_suspension_ends_with_it_i13() {
    use domain::directory::participant::ParticipantChange::Resume;
    for is_firm in [false, true] {
        let (mut world, key) = offered(ready());
        assert!(is_mailed(&mut world, "AU1"));
        let (result, confirm) = begin(by_passkey(&world, signed(&world, key)), &mut world);
        assert!(
            is_done(&result) && is_done(&world.clone().submit(&front(), confirm.clone()).result)
        );
        if is_firm {
            world.suspend_firm("ann", "A");
            for who in ["ann", "ben"] {
                world.approve_firm_change(who, "A", Resume);
            }
        } else {
            world.suspend(&operator("ann"), None, "AU1");
            world.apply_change("AU1", domain::directory::change_request::Act::Resume);
        }
        assert!(world.state.activation(&id("AU1"), world.now).is_none());
        assert_refused(&mut world, confirm, Rejection::ProcedureEnded);
        reset(mailed_again(&mut world), &mut world);
    }
}

fn mailed_again(world: &mut World) -> ResetProof {
    assert!(is_mailed(world, "AU1"));
    mailed(world, "AU1", true, card_of("AU1"))
}

#[test]
fn each_proof_resets_once_ends_the_logins_and_the_wait_and_notifies_the_firm() {
    let (mut start, key) = offered(ready());
    let token = start.card_token("AU1");
    for _ in 0..10 {
        start.open_login("AU1", OtpOnline, "a guess", None);
    }
    take_notices(&mut start);
    assert!(is_mailed(&mut start, "AU1"));
    for proof in [
        by_passkey(&start, signed(&start, key)),
        by_app(&start, "AU1"),
        mailed(&start, "AU1", true, card_of("AU1")),
    ] {
        let mut world = start.clone();
        reset(proof.clone(), &mut world);
        assert!(!world.is_live(token));
        let to_admin = Notice::ColleagueResetPassword(id("AU1"));
        let expected = [
            ("AU1", Notice::OwnPasswordReset),
            ("AD1", to_admin.clone()),
            ("AD2", to_admin),
        ];
        assert_eq!(
            take_notices(&mut world),
            expected.map(|(who, kind)| (who.to_owned(), kind))
        );
        assert!(!is_done(&begin(proof, &mut world).0));
        assert!(is_done(
            &world.open_login("AU1", OtpOnline, "new", None).1.result
        ));
        assert!(!issued(
            &world.login_later("AU1", OtpOnline, PASSWORD, None)
        ));
        assert!(issued(&world.login_later("AU1", OtpOnline, "new", None)));
    }
}

#[test]
fn neither_the_mailbox_nor_a_device_is_enough_and_every_id_fails_alike_s23() {
    let (mut world, key) = offered(ready());
    add(&mut world, "AU1", MAILBOX);
    assert_no_reset(by_app(&world, "AU1"), &mut world, &WRONG);
    assert!(is_mailed(&mut world, "AU1"));
    let app = DeviceProof::App(app_code(&world, ids(&world, "AU1")[0]));
    for (who, matched, device, counted) in [
        (
            "AU1",
            true,
            DeviceProof::App(CodeProof::Mailed { matched: true }),
            1,
        ),
        ("AU1", true, WRONG_CODE, 1),
        ("AU1", true, card_of("AU2"), 0),
        ("AU1", false, card_of("AU1"), 0),
        ("AU1", false, app, 0),
        ("AU1", false, WRONG_CODE, 0),
        ("NOBODY", false, WRONG_CODE, 0),
    ] {
        let mut world = world.clone();
        assert_no_reset(mailed(&world, who, matched, device), &mut world, &WRONG);
        assert_eq!(world.code_failures("AU1"), counted);
    }
    let unverified = Assertion {
        user_verified: false,
        ..signed(&world, key)
    };
    assert_no_reset(
        by_passkey(&world, unverified),
        &mut world,
        &refused(Rejection::PasswordRequired),
    );
    world.initiate("AU3", PASSWORD, true);
    assert!(!is_mailed(&mut world, "AU3") && !is_mailed(&mut world, "NOBODY"));
}

fn guess(world: &mut World, count: u32) {
    for number in 0..=count {
        if number % 5 == 0 {
            world.at(world.now.plus(HOUR));
            assert!(is_mailed(world, "AU1"));
        }
        if number < count {
            assert_eq!(
                begin(mailed(world, "AU1", true, WRONG_CODE), world).0,
                WRONG
            );
        }
    }
}

#[test]
fn wrong_app_codes_reach_the_lock() {
    let (mut world, _) = offered(never_closed());
    guess(&mut world, CONSECUTIVE_FAILURES_MAX);
    assert!(otp(&world, "AU1").locked());
}

#[test]
fn owners_logins_give_a_reader_of_the_mailbox_no_more_guesses() {
    let (mut world, key) = offered(never_closed());
    guess(&mut world, WRONG_CODES_MAX);
    assert!(issued(&world.login_later("AU1", OtpOnline, PASSWORD, None)));
    tick(&mut world);
    assert_no_reset(by_app(&world, "AU1"), &mut world, &WRONG);
    reset(by_passkey(&world, signed(&world, key)), &mut world);
    reset(by_app(&world, "AU1"), &mut world);
}

#[test]
fn suspension_compromise_or_new_address_stops_a_reset_even_after_its_proof() {
    let obstacles: [fn(&mut World); 4] = [
        |world| drop(world.suspend(&operator("ann"), None, "AU1")),
        |world| drop(world.suspend_firm("ann", "A")),
        |world| world.apply_change("AU1", Change::ResetPassword),
        |world| world.apply_change("AU1", Change::SetEmail("new@example.com".into())),
    ];
    let causes = [
        Cause::Suspended,
        Cause::FirmSuspended,
        Cause::PasswordReset,
        Cause::ResetTooSoon,
    ];
    for (obstacle, cause) in obstacles.into_iter().zip(causes) {
        let (mut world, key) = offered(ready());
        let (result, confirm) = begin(by_passkey(&world, signed(&world, key)), &mut world);
        assert!(is_done(&result));
        obstacle(&mut world);
        let before = otp(&world, "AU1");
        assert!(!is_done(&world.submit(&front(), confirm).result));
        assert_eq!(otp(&world, "AU1"), before);
        assert!(!is_mailed(&mut world, "AU1"));
        assert_eq!(
            domain::audit::help_desk::later_causes::cause(world.rows.last().unwrap()),
            Some(cause)
        );
        assert_no_reset(
            by_passkey(&world, signed(&world, key)),
            &mut world,
            &refused(REFUSED),
        );
    }
}

#[test]
fn removing_the_passkey_ends_the_reset_that_it_began() {
    let (mut world, key) = offered(ready());
    let (_, confirm) = begin(by_passkey(&world, signed(&world, key)), &mut world);
    remove(&mut world, "AU1", key);
    assert_refused(&mut world, confirm, Rejection::ProcedureEnded);
}

#[test]
fn new_address_waits_24_hours_even_if_the_policy_has_no_hold() {
    let (mut world, _) = offered(never_closed());
    change_policy(&mut world, |policy| policy.email_hold_ms = 0);
    world.apply_change("AU1", Change::SetEmail("new@example.com".into()));
    world.at(world.now.plus(ADDRESS_WAIT_MS - MINUTE));
    assert!(!is_mailed(&mut world, "AU1"));
    tick(&mut world);
    assert!(is_mailed(&mut world, "AU1"));
}

#[test]
fn branch_refuses_and_so_does_any_hold_that_it_leaves() {
    let (mut main, key) = offered(ready());
    let mut branch = open_branch(&mut main);
    assert_refused(&mut branch, request(&main, "AU1"), REFUSED);
    assert_eq!(
        begin(by_passkey(&branch, signed(&branch, key)), &mut branch).0,
        ApplyResult::Rejected(REFUSED)
    );
    revoke_card(&mut branch, "AU1");
    close_both(&mut main, &mut branch);
    main.done(&node(), roll_over(branch.evidence()));
    main.start("S3", SATURDAY_2300);
    assert_no_reset(
        by_passkey(&main, signed(&main, key)),
        &mut main,
        &refused(REFUSED),
    );
    assert!(is_mailed(&mut main, "AU2"));
}

#[test]
fn passkey_requirement_refuses_an_app_but_not_the_card() {
    let (mut world, _) = offered(ready());
    change_policy(&mut world, |policy| {
        policy.phishing_resistant_administrators = true
    });
    assert!(is_mailed(&mut world, "AD1"));
    assert_no_reset(
        by_app(&world, "AD1"),
        &mut world,
        &refused(Rejection::PhishingResistantRequired),
    );
    assert!(is_mailed(&mut world, "AD1"));
    reset(mailed(&world, "AD1", true, card_of("AD1")), &mut world);
}

#[test]
fn setting_is_on_only_for_new_clusters_and_turning_it_off_is_a_removal() {
    let mut old = World::in_session_1_under(V5);
    old.done(
        &node(),
        Command::Cluster(domain::topology::cluster::Command::RaiseRules { to: V6 }),
    );
    let (mut world, _) = offered(ready());
    assert_refused(&mut old, request(&world, "AU1"), REFUSED);
    change_policy(&mut world, |policy| policy.self_service_reset = false);
    let removed = world.rows.last().unwrap().removed.as_ref().unwrap();
    assert_eq!(
        removed.removals,
        [Removal::Policy(PolicyRule::NoSelfServiceReset)]
    );
}
