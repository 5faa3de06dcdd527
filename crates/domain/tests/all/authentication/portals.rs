//! A front end cannot serve the accounts of a portal for which it is not registered (R50).

use crate::operators::approval::registered;
use crate::world::*;
use domain::access::registration::CallerId;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::factor::{Method, NewChannel};
use domain::auth::initiation::{self, SecondProof, SetUpTarget};
use domain::auth::login;
use domain::auth::portal::{LandingOption, Portal};
use domain::{Actor, Answer, Command, FrontEndId, LoginId, ProcedureId, Rejection};

/// Registers a front end for the users' portal only.
fn terminal(world: &mut World) -> Actor {
    let id = FrontEndId::parse("terminal").unwrap();
    registered(world, CallerId::FrontEnd(id.clone()), 9, &[Portal::Ccms]);
    Actor::FrontEnd(id)
}

/// The command that begins a login with the correct card password.
fn login(world: &mut World, who: &str, option: LandingOption) -> Command {
    Command::Login(login::Command::Begin {
        login: LoginId(world.next_id()),
        subject: world.subject(who),
        option,
        address: None,
        verdict: world.verdict(who, Method::Smartcard, "friday"),
        code: None,
        nonce: [1; 16],
    })
}

#[test]
fn front_end_registered_only_for_users_cannot_log_in_an_administrator_r50() {
    let mut world = World::in_session_1();
    let terminal = terminal(&mut world);
    let user = login(&mut world, "AU1", LandingOption::SmartcardOnlineAndReports);
    world.done(&terminal, user);
    let admin = login(&mut world, "AD1", LandingOption::SmartcardSecurity);
    let refused = world.rejected(&terminal, admin.clone());
    assert_eq!(refused, Rejection::PortalNotRegistered);
    world.done(&front(), admin);
}

#[test]
fn front_end_registered_only_for_users_sends_no_activation_code_to_an_administrator_r8_r50() {
    let mut world = World::in_session_1();
    let terminal = terminal(&mut world);
    let ends_at = world.now.plus(world.state.policy().activation_life_ms);
    let noted = |send_code| ApplyResult::Done(Answer::ActivationNoted { send_code, ends_at });
    let user = world.request_activation_at(&terminal, "AU1");
    assert_eq!(user.result, noted(true));
    let admin = world.request_activation_at(&terminal, "AD1");
    assert_eq!(admin.result, noted(false));
    assert!(world.state.activation(&id("AD1"), world.now).is_none());
}

#[test]
fn front_end_registered_only_for_users_cannot_initiate_an_administrator_r50() {
    let mut world = World::in_session_1();
    let terminal = terminal(&mut world);
    world.request_activation("AD1");
    let right = world.verdict("AD1", Method::Smartcard, "friday");
    let begin = Command::Initiation(initiation::Command::Begin {
        procedure: ProcedureId(world.next_id()),
        subject: world.subject("AD1"),
        address: None,
        serial: world.serial("AD1"),
        code_matched: true,
        second: SecondProof::CardPassword(right),
        setting: SetUpTarget::Channel(NewChannel::Authenticator {
            seed: encrypted("seed"),
        }),
    });
    let refused = ApplyResult::FailedAttempt(Answer::CredentialsRejected);
    assert_eq!(world.submit(&terminal, begin.clone()).result, refused);
    world.done(&front(), begin);
}
