//! Where a passkey or a card is required, a phished code neither logs in nor leads to a passkey.

use super::*;
use crate::sso::{WIKI, register, settings};
use domain::auth::authenticator::passkey::is_required;
use domain::auth::factor::CardProof;
use domain::auth::portal::SINGLE_SIGN_ON_OPTIONS;
use domain::sso::access::{Denial, check_scope};
use domain::sso::application::Settings;

const NEEDS_HALF: Rejection = Rejection::PasskeyNeedsSecondHalf;
const REQUIRED: Rejection = Rejection::PhishingResistantRequired;

fn require_for_administrators(world: &mut World) {
    change_policy(world, |policy| {
        policy.phishing_resistant_administrators = true;
    });
}

/// An application for firm A's users that accepts only passkeys and cards.
fn demanding(name: &str) -> Settings {
    Settings {
        phishing_resistant: true,
        participants: ["A".parse().unwrap()].into(),
        ..settings(name)
    }
}

fn with_demanding_application() -> World {
    let mut world = ready();
    register(&mut world, &demanding(WIKI));
    world
}

/// Has an administrator issue a half, and returns the check of the right value.
fn issue_half(world: &mut World, who: &str) -> SecondHalf {
    let outcome = world.issue_half(who);
    assert!(is_done(&outcome.result), "{outcome:?}");
    SecondHalf {
        serial: world.serial(who),
        matched: true,
    }
}

fn passkey_set_up(world: &mut World, who: &str, second: SecondProof) -> (ProcedureId, Command) {
    let setting = SetUpTarget::Channel(NewChannel::Passkey);
    begin_set_up(world, who, second, setting)
}

#[test]
fn policy_ends_and_refuses_administrators_logins_and_step_ups_by_code() {
    let mut world = ready();
    let app = ids(&world, "AD1")[0];
    let key = add(&mut world, "AD1", PASSKEY);
    let (weak, user) = (by_code(&mut world, "AD1"), by_code(&mut world, "AU1"));
    let strong = log_in_alone(&mut world, "AD1", key).unwrap();
    let card = world.card_token("AD1");
    require_for_administrators(&mut world);
    let live = [weak, user, strong, card].map(|token| world.is_live(token));
    assert_eq!(live, [false, true, true, true]);
    tick(&mut world);
    let code = app_code(&world, app);
    let proof = StepUpProof::Code(code);
    let verify = step_up_command(&mut world, card, Act::IssueActivation(id("AU3")), proof);
    assert_refused(&mut world, verify, REQUIRED);
    // Only the right password and code reveal the reason.
    let guess = Proof::Code(CodeProof::Step(None));
    assert_eq!(log_in(&mut world, "AD1", guess).result, WRONG);
    let result = log_in(&mut world, "AD1", Proof::Code(code)).result;
    assert_eq!(result, refused(REQUIRED));
    assert!(accepts_passkey(&mut world, "AD1", key));
    assert!(world.accepts_step("AU1", totp::step(world.now)));
}

#[test]
fn administrator_without_a_card_cannot_remove_the_last_passkey() {
    let mut world = ready();
    let key = add(&mut world, "AD1", PASSKEY);
    require_for_administrators(&mut world);
    remove(&mut world.clone(), "AD1", key);
    revoke_card(&mut world, "AD1");
    let token = log_in_alone(&mut world, "AD1", key).unwrap();
    let assertion = signed(&world, key);
    step_up(&mut world, token, StepUpProof::Passkey(Some(assertion)));
    let last = removal(token, key, None);
    assert_refused(&mut world, last, Rejection::LastAuthenticator);
}

#[test]
fn application_admits_only_passkeys_and_cards() {
    let mut world = ready();
    let key = add(&mut world, "AU1", PASSKEY);
    let weak = by_code(&mut world, "AU1");
    let ccms = Settings {
        client: None,
        ..demanding("ccms")
    };
    register(&mut world, &ccms);
    let check = |world: &World, token: TokenId| {
        let token = world.state.tokens().get(&token, world.now).unwrap();
        check_scope(&world.state, token, "online-functions", world.now)
    };
    assert_eq!(check(&world, weak), Err(Some(Denial::Phishable)));
    let by_code = world.login_later("AU1", OtpOnline, PASSWORD, None);
    assert_eq!(by_code.result, refused(REQUIRED));
    assert!(accepts_passkey(&mut world, "AU1", key));
    let second = *world.tokens.last().unwrap();
    let alone = log_in_alone(&mut world, "AU1", key).unwrap();
    for token in [second, alone, world.card_token("AU1")] {
        assert_eq!(check(&world, token), Ok(()));
    }
    // The person can still reach their own account's pages.
    let [bare, _] = SINGLE_SIGN_ON_OPTIONS;
    assert!(issued(&world.login_later("AU1", bare, PASSWORD, None)));
}

#[test]
fn requirement_covers_only_the_people_whom_the_application_or_policy_covers() {
    let mut world = with_demanding_application();
    world.initiate("BU1", PASSWORD, false);
    let required = |world: &World| {
        let account = |who| world.state.account(&id(who)).unwrap();
        ["AU1", "BU1", "AD1"].map(|who| is_required(&world.state, account(who)))
    };
    assert_eq!(required(&world), [true, false, false]);
    let no_half = ApplyResult::Rejected(Rejection::AlreadyInitiated);
    assert_eq!(world.issue_half("BU1").result, no_half);
    let proofs = (by_code(&mut world, "BU1"), Some(right(&world, "BU1")));
    let (_, begin) = begin_addition(&mut world, proofs, PASSKEY, None);
    world.done(&front(), begin);
    require_for_administrators(&mut world);
    assert_eq!(required(&world), [true, false, true]);
}

#[test]
fn code_adds_no_passkey_by_any_command() {
    let mut world = with_demanding_application();
    add(&mut world, "AU1", MAILBOX);
    let (token, verdict) = (by_code(&mut world, "AU1"), right(&world, "AU1"));
    let proofs = (token, Some(verdict));
    let (_, begin) = begin_addition(&mut world, proofs, PASSKEY, None);
    assert_refused(&mut world, begin.clone(), NEEDS_HALF);
    let mailed = StepUpProof::Code(CodeProof::Mailed { matched: true });
    step_up(&mut world, token, mailed.clone());
    assert_refused(&mut world, begin, NEEDS_HALF);
    // An addition that began for an app does not take a passkey.
    let (procedure, begin) = begin_addition(&mut world, proofs, APP, None);
    world.done(&front(), begin);
    let confirm = confirm_addition(token, procedure, proof_of(&mut world, PASSKEY));
    assert_fails(&mut world, confirm, WRONG);
    let verify = step_up_command(&mut world, token, Act::ReplaceChannel, mailed);
    world.done(&front(), verify);
    let held = world.state.tokens().get(&token, world.now).unwrap();
    let replacement = change::Command::BeginReplacement {
        step_up: held.procedure.unwrap(),
        procedure: ProcedureId(world.next_id()),
        token,
        verdict,
        channel: NewChannel::Passkey,
        reason: change::Reason::Routine,
    };
    let replacement = Command::Change(replacement);
    assert_refused(&mut world, replacement, Rejection::NotAllowed);
}

#[test]
fn card_or_existing_passkey_adds_a_passkey() {
    let mut world = with_demanding_application();
    let key = add(&mut world, "AU1", PASSKEY);
    let token = by_code(&mut world, "AU1");
    let touched = Assertion {
        user_verified: false,
        ..signed(&world, key)
    };
    step_up(&mut world, token, StepUpProof::Passkey(Some(touched)));
    let proofs = (token, Some(right(&world, "AU1")));
    let (procedure, begin) = begin_addition(&mut world, proofs, PASSKEY, None);
    world.done(&front(), begin);
    let confirm = confirm_addition(token, procedure, proof_of(&mut world, PASSKEY));
    world.done(&front(), confirm);
    assert_eq!(kinds(&world, "AU1"), [APP, PASSKEY, PASSKEY]);
}

#[test]
fn administrators_half_lets_a_code_add_one_passkey() {
    let mut world = with_demanding_application();
    let proofs = (by_code(&mut world, "AU1"), Some(right(&world, "AU1")));
    let (outdated, half) = (issue_half(&mut world, "AU1"), issue_half(&mut world, "AU1"));
    let wrong = SecondHalf {
        matched: false,
        ..half
    };
    for bad in [outdated, wrong] {
        let (_, begin) = begin_addition(&mut world, proofs, PASSKEY, Some(bad));
        assert_fails(&mut world, begin, refused(NEEDS_HALF));
    }
    // Neither attempt spent the step-up.
    let (procedure, begin) = begin_addition(&mut world, proofs, PASSKEY, Some(half));
    world.done(&front(), begin);
    let confirm = confirm_addition(proofs.0, procedure, proof_of(&mut world, PASSKEY));
    world.done(&front(), confirm);
    let proofs = (by_code(&mut world, "AU1"), proofs.1);
    let (_, again) = begin_addition(&mut world, proofs, PASSKEY, Some(half));
    assert_fails(&mut world, again, refused(NEEDS_HALF));
}

#[test]
fn half_stops_working_after_five_guesses_or_when_it_expires() {
    for is_guessed in [true, false] {
        let mut world = with_demanding_application();
        let half = issue_half(&mut world, "AU1");
        if !is_guessed {
            world.at(world.now.plus(world.state.policy().activation_life_ms));
        }
        let proofs = (by_code(&mut world, "AU1"), Some(right(&world, "AU1")));
        let guess = SecondHalf {
            matched: false,
            ..half
        };
        let guesses = usize::from(is_guessed) * usize::from(initiation::TRIES_MAX);
        for entered in std::iter::repeat_n(guess, guesses).chain([half]) {
            // A request for an activation code must not clear the count of guesses.
            world.request_activation("AU1");
            let (_, begin) = begin_addition(&mut world, proofs, PASSKEY, Some(entered));
            assert_fails(&mut world, begin, refused(NEEDS_HALF));
        }
    }
}

#[test]
fn recovery_code_leads_to_a_passkey_only_with_a_half_and_is_not_spent_without() {
    let mut world = with_demanding_application();
    create_codes(&mut world, "AU1", 1);
    let mut request = recovery(&mut world, "AU1", hashes(1)[0], PASSKEY);
    assert_refused(&mut world, recover(&request), NEEDS_HALF);
    let half = issue_half(&mut world, "AU1");
    request.second_half = Some(SecondHalf {
        matched: false,
        ..half
    });
    assert_fails(&mut world, recover(&request), refused(NEEDS_HALF));
    // A recovery that began for an app does not take a passkey.
    let for_app = recovery(&mut world, "AU1", hashes(1)[1], APP);
    world.done(&front(), recover(&for_app));
    let proof = proof_of(&mut world, PASSKEY);
    let confirm = confirm_set_up(for_app.procedure, proof, None, Additions::default());
    assert_fails(&mut world, confirm, WRONG);
    request.second_half = Some(half);
    world.done(&front(), recover(&request));
    let complete = completion(&mut world, &request, &[]);
    world.done(&front(), complete);
    assert_eq!(kinds(&world, "AU1"), [PASSKEY]);
}

#[test]
fn first_set_up_of_a_passkey_needs_the_cards_signature_or_a_half() {
    let mut world = with_demanding_application();
    world.revoke_otp("AU1");
    world.request_activation("AU1");
    let password = card_password(&world, "AU1");
    let (_, begin) = passkey_set_up(&mut world, "AU1", password);
    assert_refused(&mut world, begin, NEEDS_HALF);
    // Proofs that count as resistant must also be right.
    for claimed in [
        SecondProof::CardSignature(None),
        SecondProof::IssuedHalf { matched: true },
        SecondProof::PasswordAndHalf {
            verdict: world.verdict("AU1", Method::Smartcard, "friday"),
            matched: true,
        },
    ] {
        let (_, begin) = passkey_set_up(&mut world, "AU1", claimed);
        assert_fails(&mut world, begin, WRONG);
    }
    world.request_activation("AU3");
    issue_half(&mut world, "AU3");
    let card = CardProof::bare(domain::CardNumber::parse("CARD-AU1").unwrap());
    for (who, second) in [
        ("AU1", SecondProof::CardSignature(Some(card))),
        ("AU3", SecondProof::IssuedHalf { matched: true }),
    ] {
        let (procedure, begin) = passkey_set_up(&mut world, who, second);
        world.done(&front(), begin);
        let proof = proof_of(&mut world, PASSKEY);
        let confirm = confirm_set_up(procedure, proof, Some(PASSWORD), Additions::default());
        world.done(&front(), confirm);
        assert_eq!(kinds(&world, who), [PASSKEY]);
    }
}

#[test]
fn administrator_with_only_codes_gets_a_passkey_by_a_reset_the_password_and_a_half() {
    let mut world = ready();
    revoke_card(&mut world, "AD1");
    require_for_administrators(&mut world);
    tick(&mut world);
    world.apply_change("AD1", Change::ResetChannel);
    world.request_activation("AD1");
    let verdict = right(&world, "AD1");
    let (_, begin) = passkey_set_up(&mut world, "AD1", SecondProof::CurrentPassword(verdict));
    assert_refused(&mut world, begin, NEEDS_HALF);
    let both = |verdict, matched| SecondProof::PasswordAndHalf { verdict, matched };
    let (_, unissued) = passkey_set_up(&mut world, "AD1", both(verdict, true));
    assert_fails(&mut world, unissued, WRONG);
    issue_half(&mut world, "AD1");
    for second in [
        both(verdict, false),
        both(Verdict::Wrong, true),
        SecondProof::IssuedHalf { matched: true },
    ] {
        let (_, begin) = passkey_set_up(&mut world, "AD1", second);
        assert_fails(&mut world, begin, WRONG);
    }
    let (procedure, begin) = passkey_set_up(&mut world, "AD1", both(verdict, true));
    world.done(&front(), begin);
    let proof = proof_of(&mut world, PASSKEY);
    let confirm = confirm_set_up(procedure, proof, None, Additions::default());
    world.done(&front(), confirm);
    let key = ids(&world, "AD1")[0];
    assert!(log_in_alone(&mut world, "AD1", key).is_some());
}

#[test]
fn administrator_without_a_card_cannot_set_up_or_recover_with_codes_only() {
    let mut world = ready();
    create_codes(&mut world, "AD1", 1);
    require_for_administrators(&mut world);
    // With a card, the person can log in and add a passkey later.
    assert!(is_done(&world.initiate("AD2", PASSWORD, false).result));
    for who in ["AD1", "BD1"] {
        revoke_card(&mut world, who);
    }
    world.request_activation("BD1");
    issue_half(&mut world, "BD1");
    for kind in [APP, MAILBOX] {
        let request = recovery(&mut world, "AD1", hashes(1)[0], kind);
        assert_refused(&mut world, recover(&request), REQUIRED);
        let second = SecondProof::IssuedHalf { matched: true };
        let setting = SetUpTarget::Channel(request.channel);
        let (_, begin) = begin_set_up(&mut world, "BD1", second, setting);
        assert_refused(&mut world, begin, REQUIRED);
    }
    let (_, begin) = passkey_set_up(&mut world, "BD1", SecondProof::IssuedHalf { matched: true });
    world.done(&front(), begin);
}

#[test]
fn half_is_not_spent_if_too_many_operations_are_open() {
    let mut world = with_demanding_application();
    let half = issue_half(&mut world, "AU1");
    let proofs = (by_code(&mut world, "AU1"), Some(right(&world, "AU1")));
    let held = world.state.tokens().get(&proofs.0, world.now).unwrap();
    let open = world.state.procedure(&held.procedure.unwrap(), world.now);
    let open = open.unwrap().clone();
    let copies = (0..change::PROCEDURES_MAX).map(|number| {
        let id = ProcedureId((u128::MAX - number as u128).to_be_bytes());
        Row::Procedure(Box::new(change::Procedure { id, ..open.clone() }))
    });
    world.state = domain::State::from_rows(world.state.rows().chain(copies)).unwrap();
    let activation = |world: &World| world.state.activation(&id("AU1"), world.now).cloned();
    let before = activation(&world);
    let (_, begin) = begin_addition(&mut world, proofs, PASSKEY, Some(half));
    assert_eq!(world.rejected(&front(), begin), Rejection::TooMany);
    assert_eq!(activation(&world), before);
}
