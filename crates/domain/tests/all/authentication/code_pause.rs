//! While the TOTP floor covers the current code, code checks wait and count nothing.

use crate::failover::centre::promote;
use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules::{V4, V5};
use domain::auth::change::{self, StepUpProof};
use domain::auth::factor::{CodeProof, Method, Verdict};
use domain::auth::initiation::{self, SecondProof, SetUpTarget};
use domain::auth::login::{self, Proof, Subject};
use domain::auth::portal::LandingOption::OtpOnline;
use domain::auth::totp;
use domain::directory::change_request::Act;
use domain::topology::promotion::Loss;
use domain::{Answer, Command, Digest, Envelope, LoginId, ProcedureId, Rejection, UnixMs};

const BEGINS: UnixMs = UnixMs(SATURDAY_1800.0 + 10 * MINUTE);
const UNTIL: UnixMs = UnixMs(BEGINS.0 + totp::STEP_MS);
const PAUSED: Rejection = Rejection::CodesPaused { until: UNTIL };
const REJECTED: ApplyResult = ApplyResult::FailedAttempt(Answer::CredentialsRejected);

/// Session 1, a second after a promotion with unknown loss. `AU1` has an app, and `AU2` gets codes
/// by e-mail.
fn paused(version: u32) -> World {
    let mut world = World::in_session_1_under(version);
    world.initiate("AU1", "first", false);
    world.initiate("AU2", "first", true);
    world.at(BEGINS);
    promote(&mut world, Loss::Unknown);
    world.at(BEGINS.plus(1_000));
    world
}

fn code_at(at: UnixMs) -> CodeProof {
    CodeProof::Step(Some(totp::step(at)))
}

fn begin_unknown(world: &mut World) -> LoginId {
    let login = LoginId(world.next_id());
    let begin = login::Command::Begin {
        login,
        subject: Subject::Unknown(Digest([7; 32])),
        option: OtpOnline,
        address: None,
        verdict: Verdict::Wrong,
        code: None,
        nonce: [1; 16],
    };
    world.submit(&front(), Command::Login(begin));
    login
}

#[test]
fn pause_is_alike_for_every_id_password_and_code_and_counts_nothing_s23() {
    let mut world = paused(V5);
    let mut logins = vec![begin_unknown(&mut world)];
    for (who, password) in [
        ("AU1", "first"),
        ("AU1", "guess"),
        ("AU2", "first"),
        ("AU4", "guess"),
    ] {
        logins.push(world.open_login(who, OtpOnline, password, None).0);
    }
    let accounts = world.state.digests().account;
    for login in &logins {
        for code in [
            code_at(BEGINS),
            code_at(UNTIL),
            CodeProof::Step(None),
            CodeProof::Mailed { matched: true },
            CodeProof::Mailed { matched: false },
        ] {
            let outcome = world.end_login(*login, Proof::Code(code), 1);
            assert_eq!(outcome.result, ApplyResult::Rejected(PAUSED), "{code:?}");
        }
        assert_eq!(world.state.login(login, world.now).unwrap().tries, 0);
    }
    assert_eq!(world.state.digests().account, accounts);
    // The same logins continue after the pause.
    world.at(UNTIL);
    for (login, who) in [(logins[1], "AU1"), (logins[3], "AU2")] {
        let proof = world.factor(who, Method::Otp);
        assert!(issued(&world.end_login(login, proof, 1)), "{who}");
    }
}

#[test]
fn version_4_rejects_a_right_code_under_the_floor_and_counts_it() {
    let mut world = paused(V4);
    assert_eq!(world.login("AU1", OtpOnline, "first").result, REJECTED);
    assert_eq!(world.code_failures("AU1"), 1);
    assert!(issued(&world.login("AU2", OtpOnline, "first")));
}

#[test]
fn right_code_from_the_pause_is_rejected_afterwards_but_not_counted() {
    let mut world = paused(V5);
    world.at(UNTIL);
    let outcome = world.login_via(&front(), "AU1", totp::step(BEGINS));
    assert_eq!(outcome.result, REJECTED);
    assert_eq!(world.code_failures("AU1"), 0);
    world.begin_login("AU1", OtpOnline, "first");
    world.verify_login(Proof::Code(CodeProof::Step(None)));
    assert_eq!(world.code_failures("AU1"), 1);
}

#[test]
fn paused_request_can_be_retried_with_the_same_id() {
    let mut world = paused(V5);
    let (login, _) = world.open_login("AU2", OtpOnline, "first", None);
    let key = world.key("verify");
    let send = |world: &mut World| {
        let verify = login::Command::Verify {
            login,
            proof: world.factor("AU2", Method::Otp),
            codes: 1,
            token: Digest([3; 32]),
            browser: None,
        };
        let envelope = Envelope {
            at: world.now,
            actor: front(),
            line: world.line.clone(),
            request: Some(key),
            command: Command::Login(verify),
            address: None,
        };
        world.propose(envelope).outcome
    };
    assert_eq!(send(&mut world).result, ApplyResult::Rejected(PAUSED));
    world.at(UNTIL);
    assert!(issued(&send(&mut world)));
}

#[test]
fn step_up_with_a_code_waits_for_the_end_of_the_pause() {
    let mut world = paused(V5);
    let token = world.card_token("AU1");
    let procedure = ProcedureId(world.next_id());
    let begin = change::Command::BeginStepUp {
        procedure,
        token,
        act: change::Act::ReplaceChannel,
        code: None,
        nonce: [2; 16],
    };
    world.done(&front(), Command::Change(begin));
    let verify = |at| {
        Command::Change(change::Command::VerifyStepUp {
            procedure,
            token,
            proof: StepUpProof::Code(code_at(at)),
        })
    };
    assert_eq!(world.rejected(&front(), verify(BEGINS)), PAUSED);
    assert_eq!(world.code_failures("AU1"), 0);
    world.at(UNTIL);
    let late = world.submit(&front(), verify(BEGINS));
    assert_eq!(late.result, REJECTED);
    assert_eq!(world.code_failures("AU1"), 0, "a right code is no guess");
    // A code from beyond the accepted steps still counts.
    world.submit(&front(), verify(UNTIL.plus(10 * MINUTE)));
    assert_eq!(world.code_failures("AU1"), 1);
    world.done(&front(), verify(UNTIL));
}

#[test]
fn new_password_after_a_reset_waits_for_the_end_of_the_pause() {
    let mut world = paused(V5);
    world.apply_change("AU1", Act::ResetPassword);
    world.request_activation("AU1");
    let procedure = ProcedureId(world.next_id());
    let begin = initiation::Command::Begin {
        procedure,
        subject: world.subject("AU1"),
        address: None,
        serial: world.serial("AU1"),
        code_matched: true,
        second: SecondProof::CardPassword(world.verdict("AU1", Method::Smartcard, "friday")),
        setting: SetUpTarget::Password { code: None },
    };
    world.done(&front(), Command::Initiation(begin));
    let confirm = |at| {
        Command::Initiation(initiation::Command::Confirm {
            procedure,
            proof: code_at(at),
            password: Some(encrypted("second")),
        })
    };
    assert_eq!(world.rejected(&front(), confirm(BEGINS)), PAUSED);
    assert_eq!(world.code_failures("AU1"), 0);
    world.at(UNTIL);
    let late = world.submit(&front(), confirm(BEGINS));
    assert_eq!(late.result, REJECTED);
    assert_eq!(world.code_failures("AU1"), 0, "a right code is no guess");
    // A code from beyond the accepted steps still counts.
    world.submit(&front(), confirm(UNTIL.plus(10 * MINUTE)));
    assert_eq!(world.code_failures("AU1"), 1);
    world.done(&front(), confirm(UNTIL));
}

#[test]
fn new_app_is_confirmed_during_the_pause_from_version_5() {
    for (version, is_confirmed) in [(V4, false), (V5, true)] {
        let outcome = paused(version).initiate("BU1", "first", false);
        let is_done = matches!(outcome.result, ApplyResult::Done(_));
        assert_eq!(is_done, is_confirmed, "{outcome:?}");
    }
    let mut world = paused(V5);
    let token = world.card_token("AU1");
    world.replace_app_by_card(token, totp::step(BEGINS));
}
