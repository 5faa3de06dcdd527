//! People add, rename and remove their own authenticators: the proofs, notices and audit records.

use super::*;
use domain::audit::Kind;
use domain::auth::authenticator::NAME_CHARS_MAX;

/// One command for each operation that needs a step-up. `AU1` must have a spare.
fn guarded(world: &mut World, token: TokenId, verdict: Option<Verdict>) -> [Command; 3] {
    [
        begin_addition(world, (token, verdict), APP, None).1,
        removal(token, ids(world, "AU1")[0], verdict),
        set_codes(token, hashes(1), verdict),
    ]
}

fn rename(token: TokenId, id: AuthenticatorId, name: &str) -> Command {
    let name = name.to_owned();
    manage(token, Operation::Rename { id, name })
}

#[test]
fn addition_renaming_and_removal_are_notified_and_audited() {
    let mut world = ready();
    let last_record = |world: &World, kind| {
        let found = world.rows.iter().rfind(|row| row.kind == kind).unwrap();
        assert_eq!(
            (found.by.as_str(), found.repeat.is_some()),
            ("AU1", kind == Kind::AuthenticatorRemoved)
        );
        found.authenticator()
    };
    for kind in [APP, MAILBOX, PASSKEY] {
        let spare = add(&mut world, "AU1", kind);
        assert_notified(&mut world, "AU1", Notice::AuthenticatorAdded(kind));
        let token = world.card_token("AU1");
        world.done(&front(), rename(token, spare, "at home"));
        let name = otp(&world, "AU1").authenticator(spare).unwrap().0.name;
        assert_eq!(name, "at home");
        assert_notified(&mut world, "AU1", Notice::AuthenticatorRenamed(kind));
        remove(&mut world, "AU1", spare);
        assert_notified(&mut world, "AU1", Notice::AuthenticatorRemoved(kind));
        assert_eq!(kinds(&world, "AU1"), [APP]);
        for audited in [
            Kind::AuthenticatorAdded,
            Kind::AuthenticatorRenamed,
            Kind::AuthenticatorRemoved,
        ] {
            assert_eq!(last_record(&world, audited), Some((spare, kind)));
        }
    }
}

#[test]
fn changes_need_a_verified_step_up_of_this_token_for_this_purpose() {
    let mut world = ready();
    let key = add(&mut world, "AU1", PASSKEY);
    by_card(&mut world, "AU1");
    let plain = log_in_alone(&mut world, "AU1", key).unwrap();
    let other_purpose = world.card_token("AU1");
    world.step_up(other_purpose, Act::ReplaceChannel);
    let unverified = world.card_token("AU1");
    let invalid = StepUpProof::Passkey(None);
    let verify = step_up_command(&mut world, unverified, Act::ManageAuthenticators, invalid);
    assert_fails(&mut world, verify, WRONG);
    let expired = by_card(&mut world, "AU1");
    let verdict = Some(right(&world, "AU1"));
    for token in [plain, other_purpose, unverified, expired] {
        if token == expired {
            world.at(world.now.plus(world.state.policy().step_up_life_ms));
        }
        for command in guarded(&mut world, token, verdict) {
            assert_refused(&mut world, command, Rejection::StepUpRequired);
        }
    }
}

#[test]
fn step_up_serves_one_change() {
    for used in 0..3 {
        let mut world = ready();
        for kind in [PASSKEY, MAILBOX] {
            add(&mut world, "AU1", kind);
        }
        let (token, verdict) = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
        let first = guarded(&mut world, token, verdict)[used].clone();
        world.done(&front(), first);
        for command in guarded(&mut world, token, verdict) {
            assert_refused(&mut world, command, Rejection::StepUpRequired);
        }
    }
}

#[test]
fn changes_need_the_password_unless_a_passkey_verified_the_user() {
    let mut world = ready();
    let key = add(&mut world, "AU1", PASSKEY);
    let untouched = world.card_token("AU1");
    let unverified = Assertion {
        user_verified: false,
        ..signed(&world, key)
    };
    step_up(
        &mut world,
        untouched,
        StepUpProof::Passkey(Some(unverified)),
    );
    let tokens = [by_code(&mut world, "AU1"), by_card(&mut world, "AU1")];
    for token in tokens.into_iter().chain([untouched]) {
        for command in guarded(&mut world, token, None) {
            assert_refused(&mut world, command, Rejection::PasswordRequired);
        }
    }
    for command in guarded(&mut world, untouched, Some(Verdict::Wrong)) {
        assert_fails(&mut world, command, WRONG);
    }
    let attempts = &world.state.account(&id("AU1")).unwrap().attempts;
    assert_eq!(attempts[&Method::Otp].consecutive, 3);
    for index in 0..3 {
        let verified = signed(&world, key);
        step_up(&mut world, untouched, StepUpProof::Passkey(Some(verified)));
        let command = guarded(&mut world, untouched, None)[index].clone();
        world.done(&front(), command);
    }
    assert_eq!(ids(&world, "AU1"), [key]);
    assert_eq!(codes_left(&world, "AU1"), CODES);
}

#[test]
fn addition_is_confirmed_once_by_its_own_token_with_a_proof_of_its_kind() {
    let mut world = ready();
    let (token, procedure) = open_addition(&mut world, "AU1", APP);
    let proof = proof_of(&mut world, APP);
    for who in ["AU1", "AU2"] {
        let other = confirm_addition(world.card_token(who), procedure, proof.clone());
        assert_refused(&mut world, other, Rejection::ProcedureEnded);
    }
    let as_replacement = change::Command::ConfirmReplacement {
        procedure,
        token,
        proof: world.code("AU1"),
    };
    let as_replacement = Command::Change(as_replacement);
    assert_refused(&mut world, as_replacement, Rejection::ProcedureEnded);
    for kind in [MAILBOX, PASSKEY] {
        let wrong = confirm_addition(token, procedure, proof_of(&mut world, kind));
        assert_fails(&mut world, wrong, WRONG);
    }
    let confirm = confirm_addition(token, procedure, proof);
    world.done(&front(), confirm.clone());
    assert_refused(&mut world, confirm, Rejection::ProcedureEnded);
    assert_eq!(kinds(&world, "AU1"), [APP, APP]);
}

#[test]
fn five_wrong_codes_end_an_addition() {
    let mut world = ready();
    let (token, procedure) = open_addition(&mut world, "AU1", APP);
    for _ in 0..change::TRIES_MAX {
        let wrong = FactorProof::Code(CodeProof::Step(None));
        assert_fails(&mut world, confirm_addition(token, procedure, wrong), WRONG);
    }
    let late = confirm_addition(token, procedure, proof_of(&mut world, APP));
    assert_refused(&mut world, late, Rejection::ProcedureEnded);
}

#[test]
fn last_authenticator_cannot_be_removed() {
    let mut world = ready();
    let first = ids(&world, "AU1")[0];
    let key = add(&mut world, "AU1", PASSKEY);
    create_codes(&mut world, "AU1", 1);
    remove(&mut world, "AU1", first);
    let (token, verdict) = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
    let [last, gone] = [key, first].map(|id| removal(token, id, verdict));
    assert_refused(&mut world, last, Rejection::LastAuthenticator);
    assert_refused(&mut world, gone, Rejection::NoSuchAuthenticator);
}

#[test]
fn addition_on_a_branch_does_not_replace_the_last_authenticator_from_the_main_line() {
    let mut main = ready();
    let first = ids(&main, "AU1")[0];
    let spare = add(&mut main, "AU1", APP);
    let mut branch = open_branch(&mut main);
    branch.at(branch.now.plus(5 * MINUTE));
    let discarded = add(&mut branch, "AU1", APP);
    remove(&mut branch, "AU1", spare);
    let (token, verdict) = (by_card(&mut branch, "AU1"), Some(right(&branch, "AU1")));
    let last = removal(token, first, verdict);
    assert_refused(&mut branch, last, Rejection::LastAuthenticator);
    remove(&mut branch, "AU1", discarded);
    assert_eq!(ids(&branch, "AU1"), [first]);
}

#[test]
fn removal_ends_the_other_logins_and_the_addition_that_a_thief_began() {
    let mut world = ready();
    let stolen = add(&mut world, "AU1", PASSKEY);
    let thief = log_in_alone(&mut world, "AU1", stolen).unwrap();
    let assertion = signed(&world, stolen);
    step_up(&mut world, thief, StepUpProof::Passkey(Some(assertion)));
    let (procedure, begin) = begin_addition(&mut world, (thief, None), PASSKEY, None);
    world.done(&front(), begin);
    remove(&mut world, "AU1", stolen);
    assert!(world.is_live(*world.tokens.last().unwrap()));
    let confirm = confirm_addition(thief, procedure, proof_of(&mut world, PASSKEY));
    assert_refused(&mut world, confirm, Rejection::TokenEnded);
    assert_eq!(log_in_alone(&mut world, "AU1", stolen), None);
}

#[test]
fn name_is_short_and_plain_and_only_its_owner_changes_it() {
    let mut world = ready();
    let spare = add(&mut world, "AU1", APP);
    let token = world.card_token("AU1");
    let longest = "鑰".repeat(NAME_CHARS_MAX);
    for name in [&format!("{longest}x"), "two\nlines", "\u{202e}yek"] {
        let problem = "a name has at most 40 characters, on one line".to_owned();
        let why = Rejection::BadValues(vec![problem]);
        assert_refused(&mut world, rename(token, spare, name), why);
    }
    let foreign = rename(world.card_token("AU2"), spare, "mine");
    assert_refused(&mut world, foreign, Rejection::NoSuchAuthenticator);
    world.done(&front(), rename(token, spare, &longest));
}

#[test]
fn reset_channel_cannot_be_replaced_by_an_addition() {
    let mut world = ready();
    world.apply_change("AU1", Change::ResetChannel);
    let proofs = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
    let (_, begin) = begin_addition(&mut world, proofs, APP, None);
    assert_refused(&mut world, begin, Rejection::InitiationRequired);
}
