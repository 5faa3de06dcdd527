//! Passkeys: enrolment, logins with and without the password, and the boundary rule.

use super::*;
use crate::failover::centre::promote;
use crate::sessions::shadow::{self, drill_front};
use domain::auth::attempts::CONSECUTIVE_FAILURES_MAX;
use domain::schedule::session::shadow::main_line_allows;
use domain::topology::promotion::Loss;

fn with_key() -> (World, AuthenticatorId) {
    let mut world = ready();
    let key = add(&mut world, "AU1", PASSKEY);
    take_notices(&mut world);
    (world, key)
}

/// The command that logs `AU1` in with this signature alone.
fn alone(world: &mut World, assertion: Assertion) -> Command {
    with_passkey(&passwordless(world, "AU1", assertion))
}

fn lock_codes(world: &mut World) {
    for _ in 0..CONSECUTIVE_FAILURES_MAX {
        log_in(world, "AU1", Proof::Code(CodeProof::Step(None)));
    }
    assert!(otp(world, "AU1").locked());
}

#[test]
fn passkey_is_a_second_factor_and_works_alone() {
    let (mut world, key) = with_key();
    assert!(accepts_passkey(&mut world, "AU1", key));
    let second = *world.tokens.last().unwrap();
    assert_eq!(factor_of(&world, second), Factor::Passkey);
    tick(&mut world);
    let token = log_in_alone(&mut world, "AU1", key).unwrap();
    assert_eq!(factor_of(&world, token), Factor::PasskeyAlone);
    let label = otp(&world, "AU1").authenticator(key).unwrap().0;
    assert_eq!(label.last_used, Some(world.now));
    let used = world.rows.iter().rev().find_map(|row| row.authenticator());
    assert_eq!(used, Some((key, PASSKEY)));
    assert_eq!(take_notices(&mut world), []);
}

#[test]
fn passkey_can_be_the_only_authenticator_from_the_first_set_up() {
    let mut world = ready();
    world.request_activation("BU1");
    let second = card_password(&world, "BU1");
    let setting = SetUpTarget::Channel(NewChannel::Passkey);
    let (procedure, begin) = begin_set_up(&mut world, "BU1", second, setting);
    world.done(&front(), begin);
    let additions = Additions {
        name: "laptop".to_owned(),
        recovery_codes: hashes(1),
        ..Additions::default()
    };
    let proof = proof_of(&mut world, PASSKEY);
    let confirm = confirm_set_up(procedure, proof, Some(PASSWORD), additions);
    world.done(&front(), confirm);
    assert_notified(&mut world, "BU1", Notice::Initiated);
    assert_eq!(kinds(&world, "BU1"), [PASSKEY]);
    assert_eq!(codes_left(&world, "BU1"), CODES);
    let key = ids(&world, "BU1")[0];
    assert!(log_in_alone(&mut world, "BU1", key).is_some());
    let mailed = Proof::Code(CodeProof::Mailed { matched: true });
    assert_eq!(log_in(&mut world, "BU1", mailed).result, WRONG);
}

#[test]
fn second_factor_needs_the_right_password_and_the_accounts_own_passkey() {
    let (mut world, key) = with_key();
    let before = otp(&world, "AU1");
    let (login, _) = world.open_login("AU1", OtpOnline, "guess", None);
    let proof = Proof::Passkey(Some(signed(&world, key)));
    assert_eq!(world.end_login(login, proof, 1).result, WRONG);
    assert_eq!(
        log_in(&mut world, "AU1", Proof::Passkey(None)).result,
        WRONG
    );
    assert!(!accepts_passkey(&mut world, "AU2", key));
    let app = ids(&world, "AU1")[0];
    assert!(!accepts_passkey(&mut world, "AU1", app));
    assert_eq!(otp(&world, "AU1"), before, "no wrong code is counted");
}

#[test]
fn counter_must_advance_unless_the_device_has_none() {
    let (mut world, key) = with_key();
    let token = world.card_token("AU1");
    let at = |counter| Assertion {
        authenticator: key,
        counter,
        user_verified: true,
    };
    for counter in [0, 0, 7] {
        let command = alone(&mut world, at(counter));
        world.done(&front(), command);
    }
    for counter in [7, 6, 0] {
        let command = alone(&mut world, at(counter));
        assert_fails(&mut world, command, WRONG);
        let second = Proof::Passkey(Some(at(counter)));
        assert_eq!(log_in(&mut world, "AU1", second).result, WRONG);
        let proof = StepUpProof::Passkey(Some(at(counter)));
        let verify = step_up_command(&mut world, token, Act::ReplaceChannel, proof);
        assert_fails(&mut world, verify, WRONG);
    }
    step_up(&mut world, token, StepUpProof::Passkey(Some(at(8))));
    assert_eq!(passkey(&world, "AU1", key).counter, 8);
}

#[test]
fn login_without_a_password_needs_user_verification() {
    let (mut world, key) = with_key();
    let touched = Assertion {
        user_verified: false,
        ..signed(&world, key)
    };
    let command = alone(&mut world, touched);
    assert_fails(&mut world, command, refused(Rejection::PasswordRequired));
    let second = Proof::Passkey(Some(touched));
    assert!(issued(&log_in(&mut world, "AU1", second)));
}

#[test]
fn key_that_gets_a_pin_later_works_alone_only_after_a_login_with_the_password() {
    let mut world = ready();
    let without_pin = Passkey {
        verifies_user: false,
        ..new_passkey(&mut world)
    };
    let key = add_proved(&mut world, "AU1", PASSKEY, created(&without_pin));
    let token = world.card_token("AU1");
    let assertion = signed(&world, key);
    step_up(&mut world, token, StepUpProof::Passkey(Some(assertion)));
    let create = set_codes(token, hashes(1), None);
    assert_refused(&mut world, create, Rejection::PasswordRequired);
    let assertion = signed(&world, key);
    let command = alone(&mut world, assertion);
    assert_fails(&mut world, command, refused(Rejection::PasswordRequired));
    assert!(accepts_passkey(&mut world, "AU1", key));
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
}

#[test]
fn challenge_is_used_once_even_without_a_counter_and_across_a_snapshot() {
    let (mut world, key) = with_key();
    let uncounted = Assertion {
        counter: 0,
        ..signed(&world, key)
    };
    let login = passwordless(&mut world, "AU1", uncounted);
    world.done(&front(), with_passkey(&login));
    let replay = with_passkey(&PasskeyLogin {
        token: Digest::ZERO,
        ..login.clone()
    });
    assert_refused(&mut world, replay.clone(), Rejection::ProcedureEnded);
    let digests = world.state.digests();
    world.state = reloaded(&world.state);
    assert_eq!(world.state.digests(), digests);
    let credential = passkey(&world, "AU1", key).credential_id;
    let owner = world.state.account_of_passkey(&credential).unwrap();
    assert_eq!(owner.id, id("AU1"));
    assert_refused(&mut world, replay.clone(), Rejection::ProcedureEnded);
    world.at(login.challenge.ends_at);
    let mut rows = world.state.rows();
    assert!(!rows.any(|row| matches!(row, Row::Challenge(_))));
    drop(rows);
    assert_refused(&mut world, replay, Rejection::ProcedureEnded);
}

#[test]
fn used_challenge_is_refused_after_a_promotion_and_the_passkey_still_works() {
    for loss in [Loss::None, Loss::Unknown] {
        let (mut world, key) = with_key();
        let uncounted = Assertion {
            counter: 0,
            ..signed(&world, key)
        };
        let mut login = passwordless(&mut world, "AU1", uncounted);
        world.done(&front(), with_passkey(&login));
        promote(&mut world, loss);
        login.token = Digest::ZERO;
        assert_refused(&mut world, with_passkey(&login), Rejection::ProcedureEnded);
        // The pause of codes after a possible loss does not apply to passkeys.
        assert!(log_in_alone(&mut world, "AU1", key).is_some());
        assert!(accepts_passkey(&mut world, "AU1", key));
    }
}

#[test]
fn unknown_passkey_fails_like_a_barred_account_and_stores_nothing_s23() {
    let (mut world, key) = with_key();
    let assertion = signed(&world, key);
    let unknown = PasskeyLogin {
        proof: None,
        ..passwordless(&mut world, "AU1", assertion)
    };
    let before = stored(&world);
    assert_fails(&mut world, with_passkey(&unknown), WRONG);
    assert!(stored(&world) == before);
    world.suspend(&operator("ann"), None, "AU1");
    let command = alone(&mut world, assertion);
    assert_fails(&mut world, command, WRONG);
}

#[test]
fn login_without_a_password_obeys_the_rules_of_other_logins() {
    let (mut world, key) = with_key();
    let assertion = signed(&world, key);
    let mut login = passwordless(&mut world, "AU1", assertion);
    let command = with_passkey(&login);
    assert_refused_for(&mut world, &back(), command, Rejection::NotAllowed);
    login.option = LandingOption::SmartcardOnlineAndReports;
    assert_refused(&mut world, with_passkey(&login), Rejection::NotAllowed);
    login.option = OtpSecurity;
    let result = world.submit(&front(), with_passkey(&login)).result;
    assert_eq!(result, refused(Rejection::WrongPortal));
    assert!(!world.is_live(login.token));
    let mut closed = world.clone();
    closed.close("S1", SATURDAY_2000);
    world.suspend_firm("ann", "A");
    for mut world in [closed, world] {
        assert_eq!(log_in_alone(&mut world, "AU1", key), None);
    }
}

#[test]
fn wrong_codes_lock_codes_but_not_passkeys() {
    let (mut world, key) = with_key();
    lock_codes(&mut world);
    assert!(accepts_passkey(&mut world, "AU1", key));
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
    assert!(!world.accepts_step("AU1", totp::step(world.now)));
}

#[test]
fn reset_password_stops_the_passkey_until_it_has_proved_the_new_password() {
    let (mut world, key) = with_key();
    world.apply_change("AU1", Change::ResetPassword);
    assert_eq!(log_in_alone(&mut world, "AU1", key), None);
    world.request_activation("AU1");
    let (second, setting) = (
        card_password(&world, "AU1"),
        SetUpTarget::Password { code: None },
    );
    let (procedure, begin) = begin_set_up(&mut world, "AU1", second, setting);
    world.done(&front(), begin);
    let confirm = |proof| confirm_set_up(procedure, proof, Some(PASSWORD), Additions::default());
    for proof in [FactorProof::Passkey(None), proof_of(&mut world, PASSKEY)] {
        assert_fails(&mut world, confirm(proof), WRONG);
    }
    let proof = FactorProof::Passkey(Some(signed(&world, key)));
    world.done(&front(), confirm(proof));
    assert_eq!(kinds(&world, "AU1"), [APP, PASSKEY]);
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
}

#[test]
fn credential_id_is_registered_once_but_a_second_key_of_the_same_model_is_accepted() {
    let (mut world, key) = with_key();
    let first = passkey(&world, "AU1", key);
    for who in ["AU1", "AU2"] {
        let (token, procedure) = open_addition(&mut world, who, PASSKEY);
        let duplicate = Passkey {
            credential_id: first.credential_id.clone(),
            ..new_passkey(&mut world)
        };
        let confirm = confirm_addition(token, procedure, created(&duplicate));
        assert_refused(&mut world, confirm, Rejection::AuthenticatorExists);
    }
    let second = add(&mut world, "AU1", PASSKEY);
    assert_eq!(passkey(&world, "AU1", second).model, first.model);
    for one in [key, second] {
        assert!(log_in_alone(&mut world, "AU1", one).is_some());
    }
}

#[test]
fn passkey_from_the_primary_works_at_the_secondary_and_on_the_next_business_day() {
    let (mut main, key) = with_key();
    let mut branch = open_branch(&mut main);
    assert!(accepts_passkey(&mut branch, "AU1", key));
    branch.at(SATURDAY_2300.minus(1_000));
    let ahead = |counter| Assertion {
        authenticator: key,
        counter,
        user_verified: true,
    };
    let on_branch = alone(&mut branch, ahead(1_000_000));
    branch.done(&front(), on_branch.clone());
    roll_over_and_serve(&mut main, &mut branch);
    assert_eq!(passkey(&main, "AU1", key).counter, 0);
    assert_refused(&mut main, on_branch, Rejection::ProcedureEnded);
    main.close("S3", SATURDAY_2300.plus(30 * MINUTE));
    main.start("day-2023-06-12", MONDAY_0800);
    let on_monday = alone(&mut main, ahead(1_000_001));
    assert!(issued(&main.submit(&front(), on_monday)));
}

#[test]
fn enrolment_is_refused_on_a_branch_and_without_settings() {
    let mut off = World::in_session_1();
    off.initiate("AU1", PASSWORD, false);
    let branch = open_branch(&mut ready());
    for (mut world, why) in [
        (branch, Rejection::PasskeyOnBranch),
        (off, Rejection::PasskeysOff),
    ] {
        let proofs = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
        let (_, addition) = begin_addition(&mut world, proofs, PASSKEY, None);
        assert_refused(&mut world, addition, why.clone());
        world.request_activation("BU1");
        let second = card_password(&world, "BU1");
        let setting = SetUpTarget::Channel(NewChannel::Passkey);
        let (_, set_up) = begin_set_up(&mut world, "BU1", second, setting);
        assert_refused(&mut world, set_up, why);
        // The step-up is unspent, and an app can be added.
        let (_, addition) = begin_addition(&mut world, proofs, APP, None);
        world.done(&front(), addition);
    }
}

/// A shadow drill's main line and branch, and the passkey of `AU1`.
fn shadow_drill() -> (World, World, AuthenticatorId) {
    let mut main = shadow::ready();
    set_passkeys(&mut main, passkey_settings());
    let key = add(&mut main, "AU1", PASSKEY);
    let branch = shadow::start(&mut main, true);
    (main, branch, key)
}

#[test]
fn shadow_drill_checks_a_passkey_on_both_lines_and_issues_the_token_on_the_branch() {
    let (mut main, mut branch, key) = shadow_drill();
    let assertion = signed(&main, key);
    let mut login = passwordless(&mut main, "AU1", assertion);
    let checked = main.done(&drill_front(), with_passkey(&login));
    assert_eq!(checked, Answer::Nothing);
    assert!(!main.is_live(login.token));
    let replay = with_passkey(&login);
    assert_refused(&mut main, replay, Rejection::ProcedureEnded);
    login.generation = branch.state.header().generation;
    assert_refused(&mut branch, with_passkey(&login), Rejection::NotAllowed);
    assert!(issued(&branch.submit(&drill_front(), with_passkey(&login))));
    let person = (&id("AU1"), Method::Otp);
    assert!(main_line_allows(
        &main.state,
        &branch.state,
        person,
        main.now
    ));
    revoke(&mut main, "AU1", key);
    assert!(!main_line_allows(
        &main.state,
        &branch.state,
        person,
        main.now
    ));
}

#[test]
fn allow_list_needs_attestation_and_a_listed_model_at_enrolment() {
    let (mut world, earlier) = with_key();
    let anchored = PasskeySettings {
        attestation_anchors: vec!["an anchor".to_owned()],
        ..passkey_settings()
    };
    let listed = PasskeySettings {
        models: vec!["01010101-0101-0101-0101-010101010101".to_owned()],
        ..anchored.clone()
    };
    for (settings, admits_other_models) in [(anchored, true), (listed, false)] {
        set_passkeys(&mut world, settings);
        for (is_attested, model, is_admitted) in [
            (false, [1; 16], false),
            (true, [2; 16], admits_other_models),
            (true, [1; 16], true),
        ] {
            let new = Passkey {
                is_attested,
                model,
                ..new_passkey(&mut world)
            };
            let (token, procedure) = open_addition(&mut world, "AU1", PASSKEY);
            let confirm = confirm_addition(token, procedure, created(&new));
            match is_admitted {
                true => drop(world.done(&front(), confirm)),
                false => assert_refused(&mut world, confirm, Rejection::PasskeyNotAllowed),
            }
        }
    }
    assert!(log_in_alone(&mut world, "AU1", earlier).is_some());
}

#[test]
fn last_passkey_stays_while_codes_are_locked() {
    let (mut world, key) = with_key();
    revoke_card(&mut world, "AU1");
    lock_codes(&mut world);
    let token = log_in_alone(&mut world, "AU1", key).unwrap();
    let assertion = signed(&world, key);
    step_up(&mut world, token, StepUpProof::Passkey(Some(assertion)));
    let last = removal(token, key, None);
    assert_refused(&mut world, last, Rejection::LastAuthenticator);
}

#[test]
fn locked_codes_do_not_bar_a_passkey_from_a_shadow_drill() {
    let (mut main, branch, _) = shadow_drill();
    lock_codes(&mut main);
    let by_code = main.login_via(&drill_front(), "AU1", totp::step(main.now));
    assert_eq!(by_code.result, WRONG);
    let person = (&id("AU1"), Method::Otp);
    assert!(main_line_allows(
        &main.state,
        &branch.state,
        person,
        main.now
    ));
}
