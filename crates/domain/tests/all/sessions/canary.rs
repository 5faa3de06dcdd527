//! Canary accounts: permission to enable and use them, and their isolation from real accounts.

use std::collections::BTreeSet;

use crate::operators::approval::{granted, open, script_actor, scripted, terms};
use crate::world::*;
use domain::access::canary;
use domain::access::script::{self, ScriptOperation, Terms};
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::Kind;
use domain::auth::factor::{CodeProof, Method, NewChannel, Verdict};
use domain::auth::login::{self, Proof, Subject};
use domain::auth::portal::LandingOption;
use domain::auth::token::{TOKENS_PER_ACCOUNT_MAX, TokenId};
use domain::auth::{change, initiation, migration, totp};
use domain::directory::participant;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::{
    AccountId, Command, Digest, FrontEndId, LoginId, Outcome, ParticipantId, ProcedureId, Rejection,
};

pub(crate) fn first() -> AccountId {
    AccountId::canary(0)
}

pub(crate) fn enable() -> Command {
    Command::Participant(participant::Command::Say {
        act: canary::enabling(),
        reason: "weekly drills".to_owned(),
    })
}

fn disable() -> Command {
    Command::Participant(participant::Command::Suspend {
        participant: ParticipantId::canary(),
        reason: "no more drills".to_owned(),
    })
}

fn enabled() -> World {
    let mut world = scripted();
    for who in ["ann", "ben"] {
        world.done(&operator(who), enable());
    }
    world
}

/// Grant terms with one run, which opening the session uses up.
fn canary_terms(world: &World) -> Terms {
    Terms {
        deeds: BTreeSet::from([ScriptOperation::Open, ScriptOperation::Canary]),
        runs: 1,
        ..terms(world)
    }
}

/// A world between two sessions, with canaries enabled and granted to the script.
fn ready() -> World {
    let mut world = enabled();
    let terms = canary_terms(&world);
    granted(&mut world, &terms);
    world
}

fn reset(account: &AccountId) -> Command {
    Command::Script(script::Command::ResetCanary {
        account: account.clone(),
        mailed: encrypted("mailed"),
        issued: encrypted("issued"),
    })
}

fn current_code(world: &World) -> CodeProof {
    CodeProof::Step(Some(totp::step(world.now)))
}

fn begin_initiation(procedure: ProcedureId, account: &AccountId) -> Command {
    Command::Initiation(initiation::Command::Begin {
        procedure,
        subject: Subject::Known(account.clone()),
        address: None,
        serial: 0,
        code_matched: true,
        second: initiation::SecondProof::IssuedHalf { matched: true },
        setting: initiation::SetUpTarget::Channel(NewChannel::Authenticator {
            seed: encrypted("seed"),
        }),
    })
}

pub(crate) fn initiate(world: &mut World, account: &AccountId) {
    world.at(world.now.plus(MINUTE));
    let procedure = ProcedureId(world.next_id());
    world.done(&script_actor(), reset(account));
    world.done(&script_actor(), begin_initiation(procedure, account));
    let confirm = Command::Initiation(initiation::Command::Confirm {
        procedure,
        proof: current_code(world),
        password: Some(encrypted("old")),
    });
    world.done(&script_actor(), confirm);
}

/// The result of the server's password check for the first canary.
pub(crate) fn verdict(world: &World, password: &str) -> Verdict {
    let stored = world.state.account(&first()).unwrap();
    let stored = stored.password(Method::Otp).unwrap();
    match stored.verifier == encrypted(password) {
        true => Verdict::Right {
            version: stored.version,
        },
        false => Verdict::Wrong,
    }
}

fn begin_login(login: LoginId, subject: Subject, verdict: Verdict) -> Command {
    Command::Login(login::Command::Begin {
        login,
        subject,
        option: LandingOption::OtpOnline,
        address: None,
        verdict,
        code: None,
        nonce: [1; 16],
    })
}

fn verify(world: &World, login: LoginId, token: TokenId) -> Command {
    Command::Login(login::Command::Verify {
        login,
        proof: Proof::Code(current_code(world)),
        codes: 1,
        token,
        browser: None,
    })
}

fn log_in_now(world: &mut World, password: &str) -> (Outcome, TokenId) {
    let login = LoginId(world.next_id());
    let token = Digest::of("canary token", &[&login.0]);
    let begin = begin_login(login, Subject::Known(first()), verdict(world, password));
    world.submit(&script_actor(), begin);
    let verify = verify(world, login, token);
    (world.submit(&script_actor(), verify), token)
}

/// Logs in with a fresh code.
pub(crate) fn log_in(world: &mut World, password: &str) -> Option<TokenId> {
    world.at(world.now.plus(MINUTE));
    let (outcome, token) = log_in_now(world, password);
    issued(&outcome).then_some(token)
}

fn change_password(token: TokenId, verdict: Verdict) -> Command {
    Command::Change(change::Command::Password {
        token,
        verdict,
        password: encrypted("new"),
        reason: change::Reason::Routine,
        kept: None,
        is_refused: false,
    })
}

/// Asserts that the script's command is rejected and changes no account or token.
fn refusal(world: &mut World, command: Command) -> Rejection {
    let before = (world.state.digests().account, world.state.tokens().ended());
    let rejection = world.rejected(&script_actor(), command);
    let after = (world.state.digests().account, world.state.tokens().ended());
    assert_eq!(after, before);
    rejection
}

#[test]
fn reserved_canary_ids_load_from_storage_but_are_rejected_as_user_input() {
    assert!(AccountId::parse("_CANARY-00").is_err());
    assert!(ParticipantId::parse("_CANARY").is_err());
    assert!(FrontEndId::parse("_CANARY").is_err());
    assert!(!ParticipantId::parse("CANARY").unwrap().is_canary());
    assert_eq!(AccountId::from_stored("_CANARY-00"), Ok(first()));
    assert!(AccountId::from_stored("_OTHER").is_err());
    assert!(domain::SessionId::from_stored("_CANARY").is_err());
}

#[test]
fn enabling_canaries_takes_two_operators_and_disabling_them_takes_one() {
    let mut world = scripted();
    let terms = canary_terms(&world);
    granted(&mut world, &terms);
    let already = world.rejected(&operator("ann"), disable());
    assert_eq!(already, Rejection::AlreadySo);
    assert_eq!(refusal(&mut world, enable()), Rejection::ScriptMayNot);
    for who in ["ann", "ann", "ben"] {
        let refused = refusal(&mut world, reset(&first()));
        assert_eq!(refused, Rejection::ScriptMayNot);
        world.done(&operator(who), enable());
    }
    let already = world.rejected(&operator("dan"), enable());
    assert_eq!(already, Rejection::AlreadySo);
    initiate(&mut world, &first());
    let token = log_in(&mut world, "old").unwrap();

    world.done(&operator("dan"), disable());
    assert!(canary::token(&world.state, &token, world.now).is_none());
    let refused = refusal(&mut world, reset(&first()));
    assert_eq!(refused, Rejection::ScriptMayNot);
    assert_eq!(world.state.reviews(world.now).count(), 0);

    for who in ["ann", "ben"] {
        world.done(&operator(who), enable());
    }
    assert!(log_in(&mut world, "old").is_some());
}

#[test]
fn drill_script_can_use_canaries_only_while_operators_have_authorised_it_to() {
    let mut world = enabled();
    let other_acts = terms(&world);
    granted(&mut world, &other_acts);
    assert_eq!(refusal(&mut world, reset(&first())), Rejection::NotGranted);

    let terms = canary_terms(&world);
    granted(&mut world, &terms);
    let by_operator = world.rejected(&operator("ann"), reset(&first()));
    assert_eq!(by_operator, Rejection::NotAllowed);
    initiate(&mut world, &first());

    let mut late = world.clone();
    late.at(terms.until);
    let refused = refusal(&mut late, reset(&first()));
    assert!(matches!(refused, Rejection::OutsideWindow { .. }));

    let withdraw = Command::Script(script::Command::Withdraw {
        grant: terms.id(),
        reason: "called off".to_owned(),
    });
    world.done(&operator("ben"), withdraw);
    assert_eq!(refusal(&mut world, reset(&first())), Rejection::NotGranted);
}

#[test]
fn canary_can_log_in_outside_a_session_but_a_real_user_cannot() {
    let mut world = ready();
    initiate(&mut world, &first());
    assert!(log_in(&mut world, "old").is_some());
    assert!(!issued(&log_in_now(&mut world, "old").0), "a replayed code");
    assert!(log_in(&mut world, "wrong").is_none());
    let person = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    assert!(matches!(
        person.result,
        ApplyResult::Rejected(Rejection::SessionClosed { .. })
    ));
}

#[test]
fn token_issued_to_a_canary_has_no_scopes() {
    let mut world = ready();
    initiate(&mut world, &first());
    let token = log_in(&mut world, "old").unwrap();
    let token = canary::token(&world.state, &token, world.now).unwrap();
    assert!(token.scopes(&world.state).is_empty());

    let london = include_str!("../../../../../deploy/london/institution.toml");
    world.set_policy(domain::access::policy::Policy {
        institution: Some(Box::new(toml::from_str(london).unwrap())),
        ..Default::default()
    });
    assert!(log_in(&mut world, "old").is_some());
}

#[test]
fn canary_password_changed_on_a_branch_is_discarded_at_rollover() {
    let mut main = enabled();
    let restricted = "id = \"S2\"\ninitiation = \"deny\"\nenrolled_only = true";
    let timetable = Timetable::parse(&TIMETABLE.replace("id = \"S2\"", restricted)).unwrap();
    let calendar = Calendar::new(timetable, BTreeSet::new());
    main.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
    for who in ["ann", "ben"] {
        let change = migration::Change::Switch {
            of: migration::Subject::Service,
            method: Method::Otp,
            switch: migration::Switch::Off,
        };
        let reason = "not yet".to_owned();
        let command = Command::Migration(migration::Command::Say { change, reason });
        main.done(&operator(who), command);
    }
    let terms = canary_terms(&main);
    granted(&mut main, &terms);
    initiate(&mut main, &first());
    main.done(&script_actor(), open());
    let mut branch = main.branch();

    let paused = refusal(&mut main, reset(&first()));
    assert!(matches!(paused, Rejection::CentreNotServing { .. }));
    initiate(&mut branch, &AccountId::canary(1));
    let token = log_in(&mut branch, "old").unwrap();
    let change = change_password(token, verdict(&branch, "old"));
    branch.done(&script_actor(), change.clone());
    assert!(log_in(&mut branch, "new").is_some());
    let completed = |row: &domain::audit::Row| row.kind == Kind::ConnectivityCompleted;
    assert!(!branch.rows.iter().any(completed));
    assert!(branch.state.outbox().is_empty());

    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    assert_eq!(evidence.forgotten[&Kind::PasswordChanged], 1);
    assert_eq!(evidence.must_repeat, []);
    main.roll_over(evidence, Default::default());
    assert_eq!(refusal(&mut main, change), Rejection::TokenEnded);
    assert!(log_in(&mut main, "new").is_none());
    assert!(log_in(&mut main, "old").is_some());
    assert!(main.state.account(&AccountId::canary(1)).is_none());
}

#[test]
fn drill_script_cannot_use_real_accounts_and_a_front_end_cannot_use_canaries() {
    let mut main = ready();
    initiate(&mut main, &first());
    main.done(&script_actor(), open());
    let mut world = main.branch();
    let right = world.verdict("AU1", Method::Smartcard, "friday");
    let (login, procedure) = (LoginId(world.next_id()), ProcedureId(world.next_id()));
    for command in [
        reset(&id("AU1")),
        reset(&AccountId::canary(canary::ACCOUNTS)),
        begin_initiation(procedure, &id("AU3")),
        begin_login(login, world.subject("AU1"), right),
        begin_login(login, Subject::Unknown(Digest::ZERO), Verdict::Wrong),
        Command::Initiation(initiation::Command::Request {
            subject: world.subject("AU3"),
            code: Some(encrypted("code")),
            nonce: [1; 16],
        }),
    ] {
        assert_eq!(refusal(&mut world, command), Rejection::ScriptMayNot);
    }

    // The script cannot use a real user's token, login or initiation.
    let token = world.card_token("AU1");
    let refused = refusal(&mut world, change_password(token, right));
    assert_eq!(refused, Rejection::TokenEnded);
    let (login, _) = world.open_login("AU1", LandingOption::OtpOnline, "any", None);
    let hijack = verify(&world, login, Digest::ZERO);
    assert_eq!(refusal(&mut world, hijack), Rejection::ProcedureEnded);
    world.request_activation("AU2");
    let begin = Command::Initiation(initiation::Command::Begin {
        procedure,
        subject: world.subject("AU2"),
        address: None,
        serial: world.serial("AU2"),
        code_matched: true,
        second: initiation::SecondProof::CardPassword(world.verdict(
            "AU2",
            Method::Smartcard,
            "friday",
        )),
        setting: initiation::SetUpTarget::Channel(NewChannel::Authenticator {
            seed: encrypted("seed"),
        }),
    });
    world.done(&front(), begin);
    let hijack = Command::Initiation(initiation::Command::Confirm {
        procedure,
        proof: current_code(&world),
        password: Some(encrypted("the script's")),
    });
    assert_eq!(refusal(&mut world, hijack), Rejection::ProcedureEnded);

    // A front end cannot use a canary's token.
    let token = log_in(&mut world, "old").unwrap();
    let change = change_password(token, verdict(&world, "old"));
    assert_eq!(world.rejected(&front(), change), Rejection::TokenEnded);
    assert_ne!(verdict(&world, "old"), Verdict::Wrong);
}

#[test]
fn repeated_canary_set_up_and_logins_do_not_accumulate_accounts_or_tokens() {
    let mut world = ready();
    let people = world.state.accounts_count();
    for _ in 0..2 {
        for account in canary::account_ids() {
            initiate(&mut world, &account);
        }
        assert_eq!(
            world
                .state
                .tokens()
                .for_account(&first(), world.now)
                .count(),
            0
        );
        for _ in 0..20 {
            log_in(&mut world, "old").unwrap();
        }
        let tokens = world
            .state
            .tokens()
            .for_account(&first(), world.now)
            .count();
        assert!((1..=TOKENS_PER_ACCOUNT_MAX).contains(&tokens), "{tokens}");
        let canaries = world.state.accounts_count() - people;
        assert_eq!(canaries, usize::from(canary::ACCOUNTS) + 1);
    }
}
