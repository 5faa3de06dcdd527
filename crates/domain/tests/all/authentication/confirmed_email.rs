//! An address counts as confirmed only after the person has entered a code that was mailed there.

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::change::{self, StepUpProof};
use domain::auth::factor::CodeProof;
use domain::auth::portal::LandingOption;
use domain::directory::change_request::Act;
use domain::{Command, ProcedureId};

const MAILED: CodeProof = CodeProof::Mailed { matched: true };

fn start(by_mail: bool) -> World {
    let mut world = World::in_session_1();
    world.set_policy(domain::access::policy::Policy {
        email_hold_ms: 0,
        ..Default::default()
    });
    assert_eq!(confirmed(&world), None);
    world.initiate("AU2", "first", by_mail);
    assert!(confirmed(&world).is_some());
    set_address(&mut world, "new@example.com");
    world
}

fn confirmed(world: &World) -> Option<&str> {
    crate::accounts::change_request::account(world, "AU2").confirmed_email()
}

fn set_address(world: &mut World, address: &str) {
    world.at(world.now.plus(60_000));
    let [maker, checker] = ["AD1", "AD2"].map(|who| Some(world.card_token(who)));
    let (request, _) = world.make(&front(), maker, "AU2", Act::SetEmail(address.into()));
    world.approve_change(&front(), checker, request);
    world.at(world.now.plus(60_000));
    assert_eq!(confirmed(world), None);
}

#[test]
fn a_login_confirms_the_address_only_if_its_code_was_mailed() {
    for by_mail in [true, false] {
        let mut world = start(by_mail);
        assert!(issued(&world.login(
            "AU2",
            LandingOption::OtpOnline,
            "first"
        )));
        assert_eq!(confirmed(&world), by_mail.then_some("new@example.com"));
    }
}

#[test]
fn a_requested_code_confirms_only_the_address_that_it_was_mailed_to() {
    let mut world = start(false);
    assert!(issued(&world.login(
        "AU2",
        LandingOption::OtpOnline,
        "first"
    )));
    let (token, procedure) = (*world.tokens.last().unwrap(), ProcedureId(world.next_id()));
    let email = crate::accounts::change_request::account(&world, "AU2")
        .email
        .as_ref();
    let begin = change::Command::BeginStepUp {
        procedure,
        token,
        act: change::Act::ConfirmEmail(email.unwrap().since),
        code: Some(encrypted("code")),
        nonce: [2; 16],
    };
    world.done(&front(), Command::Change(begin));
    let verify = |world: &mut World, proof| {
        let proof = StepUpProof::Code(proof);
        let command = change::Command::VerifyStepUp {
            procedure,
            token,
            proof,
        };
        let result = world.submit(&front(), Command::Change(command)).result;
        matches!(result, ApplyResult::Done(_))
    };
    for wrong in [world.code("AU2"), CodeProof::Mailed { matched: false }] {
        assert!(!verify(&mut world, wrong));
        assert_eq!(confirmed(&world), None);
    }
    let mut changed = world.clone();
    set_address(&mut changed, "boss@example.com");
    assert!(!verify(&mut changed, MAILED));
    assert_eq!(confirmed(&changed), None);
    assert!(verify(&mut world, MAILED));
    assert_eq!(confirmed(&world), Some("new@example.com"));
}
