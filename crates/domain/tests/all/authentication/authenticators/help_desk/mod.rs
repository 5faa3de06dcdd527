//! The causes that the audit records, the help desk's view of them, and access to that view.

mod discards;
mod next_step;
mod set_up;

use domain::UnixMs;
use domain::audit::Kind;
use domain::audit::help_desk::{
    Cause, Helper, LOOK_UPS_PER_HOUR_MAX, LoginTag, LookUp, Observation, Reference, Report,
    firm_view, history, obstacles, refine,
};
use domain::auth::attempts::WAIT_MS_MAX;
use domain::auth::portal::LandingOption::SmartcardOnlineAndReports as ByCard;
use domain::sso::application::Settings;
use domain::sso::role::Role;

use super::*;

const NO_CODE: Proof = Proof::Code(CodeProof::Step(None));

/// The cause, the mail's fate, and whether the password is confirmed, from the last `count` records.
fn shown(world: &World, who: &str, count: usize) -> (Cause, Option<Cause>, bool) {
    let rows: Vec<_> = world.rows.iter().rev().take(count).cloned().collect();
    let latest = history::summarise(&rows, world.state.account(&id(who)), world.now)[0];
    (latest.cause, latest.mail, latest.confirms_password)
}

/// The cause of the account's latest attempt, as a look-up narrows it.
fn refined(world: &World, who: &str) -> Cause {
    let mut rows: Vec<_> = world.rows.iter().rev().cloned().collect();
    rows.retain(|row| row.account == Some(id(who)));
    let latest = history::summarise(&rows, world.state.account(&id(who)), world.now)[0];
    let records = rows.iter().filter(|row| refine::affects_codes(row));
    refine::cause(&world.state, &latest, &Vec::from_iter(records.cloned()))
}

fn blocked_by(world: &World, who: &str) -> Vec<Cause> {
    let all = obstacles::list(
        &world.state,
        world.state.account(&id(who)).unwrap(),
        world.now,
    );
    all.iter().map(|one| one.cause).collect()
}

fn recorded(world: &World) -> Cause {
    domain::audit::help_desk::later_causes::cause(world.rows.last().unwrap()).unwrap()
}

fn attempt(world: &mut World, password: &str, proof: Proof) -> Cause {
    world.begin_login("AU1", OtpOnline, password);
    assert_eq!(world.verify_login(proof).result, WRONG);
    recorded(world)
}

fn with_mailbox() -> World {
    let mut world = World::in_session_1();
    world.initiate("AU1", PASSWORD, true);
    world
}

fn look_up(token: Option<TokenId>, who: &str, confirms_password: bool) -> Command {
    let account = Some(id(who));
    Command::Login(login::Command::LookUp(LookUp {
        token,
        account,
        confirms_password,
    }))
}

fn role() -> Role {
    "tidemark/help-desk".parse().unwrap()
}

#[test]
fn reference_survives_dictation_and_names_its_second_for_100_days() {
    for at in [1_689_999_999_500, 1_690_000_000_000].map(UnixMs) {
        let reference = Reference::new(at, b"seed");
        for separator in ["-", "", " ", "–"] {
            assert_eq!(
                Reference::parse(&reference.to_string().replace('-', separator)),
                Some(reference)
            );
        }
        for now in [at.minus(86_400_000), at, at.plus(100 * 86_400_000)] {
            assert!(reference.second(now).contains(&at));
        }
    }
    for text in ["", "1234-5678-901", "1234-5678-90123", "+23456789012"] {
        assert_eq!(Reference::parse(text), None, "{text}");
    }
}

#[test]
fn state_of_the_account_is_the_cause_whatever_the_password() {
    type Stage = fn(&mut World);
    let stages: [(Cause, Stage); 6] = [
        (Cause::Suspended, |it| {
            drop(it.suspend(&operator("ann"), None, "AU1"))
        }),
        (Cause::Deleted, |it| it.apply_change("AU1", Change::Delete)),
        (Cause::NotSetUp, |it| drop(it.revoke_otp("AU1"))),
        (Cause::PasswordReset, |it| {
            it.apply_change("AU1", Change::ResetPassword)
        }),
        (Cause::AuthenticatorsReset, |it| {
            it.apply_change("AU1", Change::ResetChannel)
        }),
        (Cause::NoAuthenticator, |it| {
            revoke(it, "AU1", ids(it, "AU1")[0])
        }),
    ];
    for (cause, stage) in stages {
        let mut world = with_mailbox();
        assert_eq!(blocked_by(&world, "AU1"), []);
        stage(&mut world);
        for password in [PASSWORD, "wrong"] {
            attempt(&mut world, password, NO_CODE);
            assert_eq!(shown(&world, "AU1", 2), (cause, None, false));
        }
        assert_eq!(blocked_by(&world, "AU1"), [cause]);
    }
    assert_eq!(
        Cause::Suspended.helper(Class::DelegatedAdmin),
        Helper::Operators
    );
}

#[test]
fn during_a_lock_neither_cause_nor_mail_depends_on_the_password() {
    for (cause, guess) in [
        (Cause::PasswordLocked, "wrong"),
        (Cause::CodesLocked, PASSWORD),
    ] {
        let mut world = World::serving("always_open = true", 6, ("open", SATURDAY_1800));
        world.initiate("AU1", PASSWORD, true);
        for _ in 0..100 {
            attempt(&mut world, guess, NO_CODE);
            world.at(world
                .now
                .plus(if guess == PASSWORD { 1 } else { WAIT_MS_MAX }));
        }
        for password in [PASSWORD, "wrong"] {
            world.begin_login("AU1", OtpOnline, password);
            assert_eq!(shown(&world, "AU1", 1), (cause, None, false));
            assert_eq!(
                world.rows.last().unwrap().verdict,
                domain::audit::Verdict::Failed
            );
            world.verify_login(NO_CODE);
            assert_eq!(shown(&world, "AU1", 2), (cause, None, false));
            assert_eq!(blocked_by(&world, "AU1"), [cause]);
            world.at(world.now.plus(WAIT_MS_MAX));
        }
    }
}

#[test]
fn during_a_wait_a_login_that_began_earlier_shows_nothing_of_its_password() {
    for password in [PASSWORD, "wrong"] {
        let mut world = with_mailbox();
        let (login, _) = world.open_login("AU1", OtpOnline, password, None);
        for _ in 0..10 {
            world.begin_login("AU1", OtpOnline, "guess");
        }
        world.end_login(login, NO_CODE, 1);
        assert_eq!(shown(&world, "AU1", 12), (Cause::Withheld, None, false));
        assert_eq!(blocked_by(&world, "AU1"), [Cause::Waiting]);
    }
}

#[test]
fn expired_code_counts_as_wrong_and_is_diagnosed_only_after_the_right_password() {
    let mut world = ready();
    let expired = Proof::ExpiredCode { step: 5 };
    assert_eq!(
        attempt(&mut world, "wrong", expired.clone()),
        Cause::WrongPassword
    );
    assert_eq!(attempt(&mut world, PASSWORD, expired), Cause::SlowClock);
    assert_eq!(world.code_failures("AU1"), 1);
}

#[test]
fn mail_that_failed_or_was_never_sent_is_the_cause() {
    let mut world = with_mailbox();
    world.begin_login("AU1", OtpOnline, PASSWORD);
    assert_eq!(
        shown(&world, "AU1", 1),
        (Cause::NoSecondFactor, Some(Cause::MailQueued), true)
    );
    let report = Command::Login(login::Command::Report(Report {
        account: id("AU1"),
        login: Some(LoginTag::from_nonce(&[1; 16])),
        observed: Observation::Mail(Cause::MailRefused),
    }));
    world.done(&node(), report.clone());
    assert_eq!(shown(&world, "AU1", 2), (Cause::MailRefused, None, true));
    assert_refused(&mut world, report, Rejection::NotAllowed);
    for _ in 0..20 {
        attempt(&mut world, PASSWORD, NO_CODE);
    }
    assert_eq!(shown(&world, "AU1", 2), (Cause::MailLimit, None, true));
    world.apply_change("AU1", Change::SetEmail("new@firm.example".to_owned()));
    attempt(&mut world, PASSWORD, NO_CODE);
    assert_eq!(
        shown(&world, "AU1", 2),
        (Cause::EmailJustChanged, None, true)
    );
    assert_eq!(blocked_by(&world, "AU1"), [Cause::EmailJustChanged]);
}

#[test]
fn faults_of_cards_and_passkeys_do_not_depend_on_the_password() {
    let mut world = ready();
    let key = add(&mut world, "AU1", PASSKEY);
    let old = signed(&world, key);
    assert!(accepts_passkey(&mut world, "AU1", key));
    for password in [PASSWORD, "friday", "wrong"] {
        assert_eq!(
            attempt(&mut world, password, Proof::Passkey(None)),
            Cause::PasskeyUnknown
        );
        assert_eq!(
            attempt(&mut world, password, Proof::Passkey(Some(old))),
            Cause::PasskeyCounter
        );
        world.begin_login("AU1", ByCard, password);
        assert_eq!(shown(&world, "AU1", 1), (Cause::CardMissing, None, false));
        world.login_with("AU1", "CARD-AU2", password);
        assert_eq!(shown(&world, "AU1", 2), (Cause::OtherCard, None, false));
    }
    let unverified = Assertion {
        user_verified: false,
        ..signed(&world, key)
    };
    for (assertion, cause) in [
        (old, Cause::PasskeyCounter),
        (unverified, Cause::PasswordRequired),
    ] {
        let login = passwordless(&mut world, "AU1", assertion);
        world.submit(&front(), with_passkey(&login));
        assert_eq!(recorded(&world), cause);
    }
}

#[test]
fn each_rule_of_an_application_is_its_own_cause() {
    type Rule = fn(&mut Settings);
    let rules: [(Cause, Rule); 4] = [
        (Cause::NoRole, |it| it.require_role = true),
        (Cause::ApplicationClosed, |it| {
            it.participants = ["B".parse().unwrap()].into()
        }),
        (Cause::ApplicationNeedsCard, |it| {
            it.method = Some(Method::Smartcard)
        }),
        (Cause::PasskeyRequired, |it| it.phishing_resistant = true),
    ];
    for (cause, rule) in rules {
        let mut world = ready();
        let mut settings = Settings {
            client: None,
            roles: ["clerk".parse().unwrap()].into(),
            ..crate::sso::settings("ccms")
        };
        rule(&mut settings);
        crate::sso::register(&mut world, &settings);
        world.login("AU1", OtpOnline, PASSWORD);
        assert_eq!(recorded(&world), cause);
        let now = obstacles::applications(&world.state, world.state.account(&id("AU1")).unwrap());
        assert_eq!(Vec::from_iter(now), [(&settings, cause)]);
    }
}

#[test]
fn look_ups_are_audited_and_limited_and_the_owner_gets_one_notice() {
    let mut world = ready();
    let (admin, user) = (Some(world.card_token("AD1")), Some(world.card_token("AU2")));
    assert_refused(
        &mut world,
        look_up(user, "AU1", true),
        Rejection::NotAllowed,
    );
    assert_refused(
        &mut world,
        look_up(admin, "BU1", true),
        Rejection::OtherParticipant,
    );
    world.done(&front(), look_up(admin, "AU1", false));
    let row = world.rows.last().unwrap();
    assert_eq!(
        (row.kind, &*row.by, &row.account),
        (Kind::LoginLookedUp, "AD1", &Some(id("AU1")))
    );
    assert!(world.state.outbox().is_empty());
    for _ in 1..LOOK_UPS_PER_HOUR_MAX {
        world.done(&front(), look_up(admin, "AU1", true));
    }
    assert_notified(
        &mut world,
        "AU1",
        Notice::PasswordConfirmed(account::By::Account(id("AD1"))),
    );
    world.state = reloaded(&world.state);
    let (admin, until) = (Some(world.card_token("AD1")), world.now.plus(3_600_000));
    assert_refused(
        &mut world,
        look_up(admin, "AU2", true),
        Rejection::RateLimited { until },
    );
    world.at(until);
    let admin = Some(world.card_token("AD1"));
    world.done(&front(), look_up(admin, "AU2", false));
}

#[test]
fn only_operators_grant_the_role_and_its_holder_changes_nothing() {
    let mut world = ready();
    let token = Some(world.card_token("AD1"));
    for who in ["AU1", "AD1", "AD2"] {
        let (_, made) = world.make(&front(), token, who, Change::GrantRole(role()));
        assert!(!is_done(&made.result), "{who}");
    }
    world.apply_change("AD1", Change::GrantRole(role()));
    world.done(&front(), look_up(token, "BU1", false));
    let refused = ApplyResult::Rejected(Rejection::NotAllowed);
    assert_eq!(world.suspend(&front(), token, "AU1").result, refused);
    assert_eq!(
        world
            .make(&front(), token, "AU1", Change::ResetPassword)
            .1
            .result,
        refused
    );
    let remind = notice::Command::Remind {
        accounts: vec![id("AU3")],
        reason: String::new(),
        token,
    };
    assert_refused(&mut world, Command::Notice(remind), Rejection::NotAllowed);
    // The holder is no checker, so an operator stands in.
    let other = Some(world.card_token("AD2"));
    let (request, _) = world.make(&front(), other, "AU1", Change::ResetPassword);
    assert!(is_done(
        &world.approve_change(&operator("ann"), None, request).result
    ));
    let problems = crate::sso::settings("tidemark").problems(&world.state);
    assert!(problems.concat().contains("reserved"), "{problems:?}");
}

#[test]
fn one_operator_cannot_turn_staff_into_an_administrator() {
    let mut world = ready();
    let token = Some(world.card_token("AD1"));
    world.apply_change("AD1", Change::GrantRole(role()));
    let removal = Command::Account(domain::directory::account::Command::RemoveRole {
        account: id("AD1"),
        token: None,
        role: role(),
        reason: "left".to_owned(),
    });
    let why = "tidemark/help-desk cannot be removed; suspend or delete AD1 instead";
    assert_refused_for(
        &mut world,
        &operator("ann"),
        removal,
        Rejection::RoleRefused(why.to_owned()),
    );
    assert!(!is_done(&world.suspend(&front(), token, "AU1").result));
    assert!(is_done(
        &world.suspend(&operator("ann"), None, "AD1").result
    ));
    assert_refused(
        &mut world,
        look_up(token, "BU1", false),
        Rejection::TokenEnded,
    );
}

#[test]
fn rules_5_record_no_cause_and_have_no_role() {
    let mut world = World::in_session_1_under(5);
    world.login("AU1", ByCard, "wrong");
    assert!(world.rows.iter().all(|row| row.attempt.is_none()));
    let (_, made) = world.make(&operator("ann"), None, "AD1", Change::GrantRole(role()));
    assert!(matches!(
        made.result,
        ApplyResult::Rejected(Rejection::RoleRefused(_))
    ));
}

#[test]
fn stolen_account_differs_from_a_suspended_one() {
    let mut world = with_mailbox();
    world.suspend(&operator("ann"), None, "AU1");
    assert_eq!(blocked_by(&world, "AU1")[0], Cause::Suspended);
    let report = domain::directory::account::Command::ReportStolen {
        account: id("AU1"),
        token: None,
        reason: "robbed".to_owned(),
    };
    world.done(&operator("ann"), Command::Account(report));
    assert_eq!(blocked_by(&world, "AU1")[0], Cause::Stolen);
}

/// The firm's view of the new records, without their numbers, which all firms share.
fn seen_by_firm(world: &World, start: usize) -> Vec<domain::audit::Row> {
    let rows = world.rows[start..].iter().filter_map(firm_view);
    rows.map(|row| domain::audit::Row {
        sequence: 0,
        log: domain::LogId::default(),
        ..row
    })
    .collect()
}

/// Guesses a password, asks for a second code, and enters a wrong one. Nodes add a rehash and the
/// mail's fate only after a right password.
fn guess(mut world: World, option: LandingOption, password: &str) -> World {
    let verdict = world.verdict("AU1", option.method(), password);
    let (login, _) = world.open_login("AU1", option, password, None);
    if verdict != Verdict::Wrong {
        world.rehash("AU1", option.method(), verdict, password);
        let report = Report {
            account: id("AU1"),
            login: Some(LoginTag::from_nonce(&[1; 16])),
            observed: Observation::Mail(Cause::MailAccepted),
        };
        world.done(&node(), Command::Login(login::Command::Report(report)));
    }
    let code = Some(encrypted("code"));
    let resend = login::Command::Resend { login, code };
    world.done(&front(), Command::Login(resend));
    assert_eq!(world.end_login(login, NO_CODE, 2).result, WRONG);
    world
}

#[test]
fn firm_sees_the_same_records_after_a_right_guess_and_a_wrong_one() {
    let mut with_app = World::in_session_1();
    with_app.initiate("AU1", PASSWORD, false);
    let mut suspended = with_mailbox();
    suspended.suspend(&operator("ann"), None, "AU1");
    for (world, option, password) in [
        (with_mailbox(), OtpOnline, PASSWORD),
        (with_app, OtpOnline, PASSWORD),
        (suspended, OtpOnline, PASSWORD),
        (World::in_session_1(), ByCard, "friday"),
    ] {
        let start = world.rows.len();
        let right = guess(world.clone(), option, password);
        let wrong = guess(world, option, "a guess");
        assert_ne!(right.rows[start].verdict, wrong.rows[start].verdict);
        let seen = seen_by_firm(&right, start);
        assert_eq!(seen, seen_by_firm(&wrong, start));
        let kinds: Vec<Kind> = seen.iter().map(|row| row.kind).collect();
        let steps = [Kind::LoginBegun, Kind::CodeResent, Kind::LoginVerified];
        assert_eq!(kinds, steps);
    }
}

#[test]
fn firm_does_not_see_what_the_help_desk_found() {
    let world = with_mailbox();
    let start = world.rows.len();
    let [right, wrong] = [true, false].map(|confirms_password| {
        let mut world = world.clone();
        world.done(&operator("ann"), look_up(None, "AU1", confirms_password));
        world
    });
    assert_ne!(right.rows[start].detail, wrong.rows[start].detail);
    assert_eq!(seen_by_firm(&right, start), seen_by_firm(&wrong, start));

    let is_shown = |subject: &Notice| {
        let sent = domain::audit::Row {
            kind: Kind::NoticeSent,
            detail: Some(format!("{} (1)", subject.name())),
            rules: None,
            ..right.rows[start].clone()
        };
        firm_view(&sent).is_some()
    };
    let reader = account::By::Account(id("AD1"));
    assert!(!is_shown(&Notice::PasswordConfirmed(reader)));
    assert!(is_shown(&Notice::Locked));
}
