//! Shutting a thief out: a reported theft, a compromised password and a disabled method.

use super::*;
use domain::audit::Kind;
use domain::auth::change::Reason;
use domain::auth::migration::{self, Subject, Switch};
use domain::directory::account::suspension::{self, SuspensionCause as Cause};
use domain::recovery::Scope;

fn report(who: &str, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::ReportStolen {
        account: id(who),
        token,
        reason: "phished".to_owned(),
    })
}

/// `AU1` has an app, and a thief has added a passkey and recovery codes. Returns both ids.
fn robbed(version: u32) -> (World, AuthenticatorId, AuthenticatorId) {
    let mut world = World::in_session_1_under(version);
    set_passkeys(&mut world, passkey_settings());
    world.initiate("AU1", PASSWORD, false);
    tick(&mut world);
    let key = add(&mut world, "AU1", PASSKEY);
    create_codes(&mut world, "AU1", 1);
    take_notices(&mut world);
    let app = ids(&world, "AU1")[0];
    (world, app, key)
}

/// Logs in with the app, and returns a change that sets the same password again.
fn password_change(world: &mut World, reason: Reason, kept: Option<&[AuthenticatorId]>) -> Command {
    Command::Change(change::Command::Password {
        token: by_code(world, "AU1"),
        verdict: right(world, "AU1"),
        password: encrypted(PASSWORD),
        reason,
        kept: kept.map(<[_]>::to_vec),
        is_refused: false,
    })
}

#[test]
fn nothing_of_the_thief_works_after_a_report_even_once_the_account_is_resumed() {
    let (mut world, app, key) = robbed(6);
    let token = log_in_alone(&mut world, "AU1", key).unwrap();
    let (half_done, _) = world.open_login("AU1", OtpOnline, PASSWORD, None);
    let recovering = recovery(&mut world, "AU1", hashes(1)[0], APP);
    world.done(&front(), recover(&recovering));
    let second = card_password(&world, "AU1");
    take_notices(&mut world);

    let admin = world.card_token("AD1");
    world.done(&front(), report("AU1", Some(admin)));
    assert!(!world.is_live(token));
    assert_notified(&mut world, "AU1", Notice::ReportedStolen);
    let is_report =
        |row: Row| matches!(row, Row::Review(it) if it.kind == Kind::AccountReportedStolen);
    assert!(world.state.rows().any(is_report));

    world.apply_change("AU1", Change::Resume);
    assert!(!accepts_app(&mut world, "AU1", app));
    assert!(log_in_alone(&mut world, "AU1", key).is_none());
    assert!(!issued(&world.login_with("AU1", "CARD-AU1", "friday")));
    // The thief still reads the mailbox, and knows the card's password.
    world.request_activation("AU1");
    let setting = SetUpTarget::Channel(new_app(&mut world));
    let (_, begin) = begin_set_up(&mut world, "AU1", second, setting);
    assert_fails(&mut world, begin, WRONG);

    assert!(is_done(&world.initiate("AU1", "second", true).result));
    let mailed = Proof::Code(CodeProof::Mailed { matched: true });
    assert!(!issued(&world.end_login(half_done, mailed, 1)));
    let complete = completion(&mut world, &recovering, &[]);
    assert_refused(&mut world, complete, Rejection::ProcedureEnded);
    assert_eq!(codes_left(&world, "AU1"), 0);
    assert!(issued(&world.login("AU1", OtpOnline, "second")));
}

#[test]
fn report_of_an_administrator_ends_its_requests_and_its_firms_second_halves() {
    let mut world = ready();
    let ann = operator("ann");
    let (thief, colleague) = (world.card_token("AD1"), world.card_token("AD2"));
    let requests = [
        world.make(&front(), Some(thief), "AU1", Change::Delete).0,
        world.make(&ann, None, "AD1", Change::Delete).0,
        world
            .make(&front(), Some(colleague), "AU2", Change::Delete)
            .0,
    ];
    let users = ["AU3", "BU3"];
    for user in users {
        assert!(is_done(&world.issue_half(user).result));
    }
    world.done(&ann, report("AD1", None));
    let (state, now) = (&world.state, world.now);
    let open = requests.map(|it| state.change_requests().get(&it, now).unwrap().open(now));
    assert_eq!(open, [false, false, true]);
    let halves = users.map(|user| state.activation(&id(user), now).unwrap().issued.is_some());
    assert_eq!(halves, [false, true]);

    world.done(&ann, report("BU3", None));
    assert!(world.state.activation(&id("BU3"), now).is_none());
}

#[test]
fn report_works_on_a_suspended_account_a_branch_and_the_paused_main_line() {
    for mut line in <[World; 2]>::from(drill()) {
        line.suspend(&operator("ann"), None, "AU1");
        line.done(&operator("ann"), report("AU1", None));
        let account = line.state.account(&id("AU1")).unwrap();
        assert!(account.otp.is_none() && account.card.is_none() && !account.active());
    }
}

fn causes(world: &World, who: &str) -> Vec<Cause> {
    let all = suspension::explain(&world.state, &from_backup::person(world, who));
    all.iter().map(|one| one.cause).collect()
}

fn assert_theft_by_ben(world: &World) {
    let all = suspension::explain(&world.state, &from_backup::person(world, "AU1"));
    let theft = (all[0].cause, all[0].by.to_string(), all[0].reason.as_str());
    assert_eq!(theft, (Cause::Theft, "operator ben".to_owned(), "phished"));
}

#[test]
fn theft_stays_known_beside_an_earlier_or_a_later_suspension() {
    // Rules version 6 stores no reason, so the reviews supply it.
    for version in [6, 7] {
        let (mut world, ..) = robbed(version);
        world.suspend(&operator("ann"), None, "AU1");
        assert_eq!(causes(&world, "AU1"), [Cause::Decision]);
        tick(&mut world);
        world.done(&operator("ben"), report("AU1", None));
        assert_eq!(causes(&world, "AU1"), [Cause::Theft, Cause::Decision]);
        let stored = from_backup::person(&world, "AU1").suspensions;
        assert_eq!(stored.is_empty(), version == 6);

        world.apply_change("AU1", Change::Resume);
        assert_eq!(causes(&world, "AU1"), []);
        let mut unclaimed = world.clone();
        tick(&mut unclaimed);
        unclaimed.suspend(&operator("ann"), None, "AU1");
        assert_theft_by_ben(&unclaimed);

        assert!(is_done(&world.initiate("AU1", "second", true).result));
        tick(&mut world);
        world.suspend(&operator("ann"), None, "AU1");
        assert_eq!(causes(&world, "AU1"), [Cause::Decision]);
    }
}

#[test]
fn deletion_erases_the_reasons_and_a_recovery_finds_the_theft_in_the_trail() {
    let (mut world, ..) = robbed(7);
    let backup = world.state.clone();
    world.done(&operator("ben"), report("AU1", None));
    world.apply_change("AU1", Change::Delete);
    assert_eq!(from_backup::person(&world, "AU1").suspensions, []);
    from_backup::recover_from(&mut world, &backup, Scope::Account(id("AU1")));
    assert_eq!(from_backup::person(&world, "AU1").suspensions.len(), 1);
    assert_theft_by_ben(&world);
}

#[test]
fn leaving_date_is_the_reason_before_and_after_the_leader_suspends() {
    let mut world = World::in_session_1();
    world.apply_change("AU1", Change::SetLeavingDate("2023-06-01".parse().ok()));
    assert_eq!(causes(&world, "AU1"), [Cause::LeavingDate]);
    world.done(&node(), Command::Account(account::Command::SuspendLeavers));
    let stored = from_backup::person(&world, "AU1").suspensions;
    assert_eq!(stored[0].cause, Cause::LeavingDate);
}

#[test]
fn only_the_firms_administrator_or_an_operator_reports_a_theft() {
    let mut world = ready();
    for (by, who, why) in [
        ("AU2", "AU1", Rejection::NotAllowed),
        ("BD1", "AU1", Rejection::OtherParticipant),
        ("AD1", "AD2", Rejection::OtherParticipant),
    ] {
        let token = world.card_token(by);
        assert_refused(&mut world, report(who, Some(token)), why);
    }
}

#[test]
fn compromised_password_keeps_only_the_confirmed_authenticators() {
    let (mut world, app, _) = robbed(6);
    let none = password_change(&mut world, Reason::LostOrCompromised, Some(&[]));
    assert_refused(&mut world, none, Rejection::LastAuthenticator);
    let change = password_change(&mut world, Reason::LostOrCompromised, Some(&[app]));
    world.done(&front(), change);
    assert_eq!(ids(&world, "AU1"), [app]);
    assert_eq!(codes_left(&world, "AU1"), 0);
}

#[test]
fn unconfirmed_passkey_needs_the_new_password_once() {
    let (mut world, _, key) = robbed(6);
    let change = password_change(&mut world, Reason::LostOrCompromised, None);
    world.done(&front(), change);
    assert_eq!(codes_left(&world, "AU1"), 0);
    assert!(log_in_alone(&mut world, "AU1", key).is_none());
    assert!(accepts_passkey(&mut world, "AU1", key));
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
}

#[test]
fn routine_change_and_older_rules_keep_passkeys_and_codes() {
    for (version, reason) in [(6, Reason::Routine), (5, Reason::LostOrCompromised)] {
        let (mut world, _, key) = robbed(version);
        let change = password_change(&mut world, reason, None);
        world.done(&front(), change);
        assert_eq!(codes_left(&world, "AU1"), CODES);
        assert!(log_in_alone(&mut world, "AU1", key).is_some());
    }
}

#[test]
fn compromised_reset_keeps_the_proved_authenticator_and_shuts_the_passkey_out() {
    for (reason, is_confirmed, left) in [
        (Reason::LostOrCompromised, true, 1),
        (Reason::LostOrCompromised, false, 2),
        (Reason::Routine, true, 2),
    ] {
        let (mut world, app, key) = robbed(6);
        world.apply_change_for("AU1", Change::ResetPassword, reason);
        world.request_activation("AU1");
        let second = card_password(&world, "AU1");
        let setting = SetUpTarget::Password { code: None };
        let (procedure, begin) = begin_set_up(&mut world, "AU1", second, setting);
        world.done(&front(), begin);
        let additions = Additions {
            is_confirmed,
            ..Additions::default()
        };
        let proof = FactorProof::Code(app_code(&world, app));
        world.done(
            &front(),
            confirm_set_up(procedure, proof, Some("second"), additions),
        );
        assert_eq!(ids(&world, "AU1"), [app, key][..left]);
        let is_routine = reason == Reason::Routine;
        assert_eq!(log_in_alone(&mut world, "AU1", key).is_some(), is_routine);
        assert_eq!(codes_left(&world, "AU1") > 0, is_routine);
        assert!(!otp(&world, "AU1").inventory.needs_confirmation);
    }
}

/// Which logins survive the change: `AU1`'s by OTP, `AU1`'s by card and `BU1`'s by card.
fn survivors(version: u32, change: impl FnOnce(&mut World)) -> [bool; 3] {
    let (mut world, ..) = robbed(version);
    let tokens = [
        by_code(&mut world, "AU1"),
        world.card_token("AU1"),
        world.card_token("BU1"),
    ];
    change(&mut world);
    tokens.map(|token| world.is_live(token))
}

#[test]
fn disabling_an_accounts_method_now_ends_its_logins() {
    for (version, method, from, expected) in [
        (6, Method::Otp, None, [false, true, true]),
        (
            6,
            Method::Smartcard,
            Some(SATURDAY_1755),
            [true, false, true],
        ),
        (6, Method::Otp, Some(MONDAY_0800), [true; 3]),
        (5, Method::Otp, None, [true; 3]),
    ] {
        let command = Command::Account(account::Command::DisableMethod {
            account: id("AU1"),
            token: None,
            method,
            from,
            reason: "phished".to_owned(),
        });
        let disable = |world: &mut World| {
            world.done(&operator("ann"), command);
        };
        assert_eq!(survivors(version, disable), expected);
    }
}

#[test]
fn disabling_a_method_for_a_firm_or_the_service_ends_its_logins() {
    let firm = ready()
        .state
        .account(&id("AU1"))
        .unwrap()
        .participant
        .clone();
    for (version, of, method, expected) in [
        (
            6,
            Subject::Participant(firm),
            Method::Smartcard,
            [true, false, true],
        ),
        (6, Subject::Service, Method::Otp, [false, true, true]),
        (5, Subject::Service, Method::Otp, [true; 3]),
    ] {
        let switch = Switch::Off;
        let command = Command::Migration(migration::Command::Say {
            change: migration::Change::Switch { of, method, switch },
            reason: "phished".to_owned(),
        });
        let disable = |world: &mut World| {
            world.done(&operator("ann"), command.clone());
            world.done(&operator("ben"), command);
        };
        assert_eq!(survivors(version, disable), expected);
    }
}

#[test]
fn owner_cannot_be_left_with_only_a_held_authenticator() {
    let (mut main, app, key) = robbed(6);
    let mut branch = open_branch(&mut main);
    revoke(&mut branch, "AU1", key);
    close_both(&mut main, &mut branch);
    main.done(&node(), roll_over(branch.evidence()));
    main.start("S3", SATURDAY_2300);
    tick(&mut main);
    let change = password_change(&mut main, Reason::LostOrCompromised, Some(&[key]));
    assert_refused(&mut main, change, Rejection::LastAuthenticator);
    let remove_spare = removal(by_card(&mut main, "AU1"), app, Some(right(&main, "AU1")));
    assert_refused(&mut main, remove_spare, Rejection::LastAuthenticator);
}
