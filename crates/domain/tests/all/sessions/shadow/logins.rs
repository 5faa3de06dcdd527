//! The callers and people that reach a shadow branch, and the main line's last word on them.

use super::{SHADOW, cancel, drill_back, drill_front, ready, register_for_drills, start};
use crate::sessions::canary;
use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::planted::Fault;
use domain::audit::Kind;
use domain::auth::attempts::CONSECUTIVE_FAILURES_MAX;
use domain::auth::change::{self, Reason};
use domain::auth::factor::Method;
use domain::auth::token::{self, LogoutScope, TokenId};
use domain::auth::totp;
use domain::directory::account;
use domain::schedule::session::shadow::main_line_allows;
use domain::{Answer, Command, Outcome, Rejection};

const NOT_ALLOWED: ApplyResult = ApplyResult::Rejected(Rejection::NotAllowed);
/// A step that no app shows.
const WRONG: u64 = u64::MAX;

/// Logs in at the drill's front end with the current code.
fn drill_login(world: &mut World, who: &str) -> Outcome {
    world.login_via(&drill_front(), who, totp::step(world.now))
}

fn is_not_enrolled(outcome: &Outcome) -> bool {
    matches!(
        &outcome.result,
        ApplyResult::FailedAttempt(Answer::Refused(why))
            if matches!(**why, Rejection::NotEnrolled { .. })
    )
}

fn touch(token: TokenId) -> Command {
    Command::Token(token::Command::Touch { token })
}

fn log_out(token: TokenId) -> Command {
    let which = LogoutScope::This;
    Command::Token(token::Command::End { token, which })
}

fn completions(world: &World) -> usize {
    let rows = world.rows.iter();
    rows.filter(|row| row.kind == Kind::ConnectivityCompleted)
        .count()
}

#[test]
fn production_callers_and_operators_change_nothing_on_a_shadow_branch() {
    let mut branch = start(&mut ready(), true);
    assert!(issued(&drill_login(&mut branch, "AU1")));
    let token = branch.tokens[0];
    branch.at(branch.now.plus(MINUTE));
    let accounts = branch.state.digests().account;
    let login = branch.login_via(&front(), "AU2", totp::step(branch.now));
    assert_eq!(login.result, NOT_ALLOWED);
    assert_eq!(branch.submit(&back(), touch(token)).result, NOT_ALLOWED);
    let suspension = branch.suspend(&operator("ann"), None, "AU1");
    assert_eq!(suspension.result, NOT_ALLOWED);
    assert_eq!(branch.state.digests().account, accounts);
}

#[test]
fn a_login_that_the_drill_does_not_admit_is_not_the_accounts_last_login() {
    let mut main = ready();
    start(&mut main, true);
    main.at(main.now.plus(MINUTE));
    let last_login = |world: &World, who| world.state.account(&id(who)).unwrap().last_login;
    let before = last_login(&main, "BU1");
    assert!(is_not_enrolled(&drill_login(&mut main, "BU1")));
    assert_eq!(last_login(&main, "BU1"), before);
    drill_login(&mut main, "AU1");
    assert_eq!(last_login(&main, "AU1"), Some(main.now));
}

#[test]
fn people_only_log_in_and_out_on_a_shadow_branch() {
    let mut branch = start(&mut ready(), true);
    assert!(issued(&drill_login(&mut branch, "AU1")));
    assert_eq!(completions(&branch), 1);
    let token = branch.tokens[0];
    let change = Command::Change(change::Command::Password {
        token,
        verdict: branch.verdict("AU1", Method::Otp, "first"),
        password: encrypted("second"),
        reason: Reason::Routine,
        kept: None,
        is_refused: false,
    });
    assert_eq!(branch.submit(&drill_front(), change).result, NOT_ALLOWED);
    let activation = branch.request_activation_at(&drill_front(), "AU3");
    assert_eq!(activation.result, NOT_ALLOWED);
    branch.at(branch.now.plus(MINUTE));
    branch.done(&drill_back(), touch(token));
    branch.done(&drill_front(), log_out(token));
    assert!(!branch.is_live(token));
}

#[test]
fn drill_login_spends_its_code_and_counts_its_failures_on_the_main_line_but_gets_no_token_i6() {
    let mut main = ready();
    start(&mut main, true);
    main.login_via(&drill_front(), "AU1", WRONG);
    assert_eq!(main.code_failures("AU1"), 1);
    let outcome = drill_login(&mut main, "AU1");
    assert_eq!(outcome.result, ApplyResult::Done(Answer::Nothing));
    let account = id("AU1");
    let tokens = main.state.tokens().for_account(&account, main.now).count();
    assert_eq!((tokens, completions(&main)), (0, 0));
    assert!(!main.accepts_step("AU1", totp::step(main.now)));
}

#[test]
fn drill_callers_reach_the_main_line_only_for_logins_during_a_drill_with_participants() {
    let closed = ApplyResult::Rejected(Rejection::SessionClosed { next: None });
    let mut main = ready();
    assert_eq!(drill_login(&mut main, "AU1").result, closed);
    start(&mut main, false);
    assert_eq!(drill_login(&mut main, "AU1").result, closed);
    let mut main = ready();
    let token = main.card_token("AU2");
    start(&mut main, true);
    main.at(main.now.plus(MINUTE));
    assert_eq!(main.submit(&drill_back(), touch(token)).result, NOT_ALLOWED);
    let logout = main.submit(&drill_front(), log_out(token));
    assert_eq!(logout.result, NOT_ALLOWED);
    main.close(SHADOW, main.now);
    assert_eq!(drill_login(&mut main, "AU1").result, closed);
}

#[test]
fn drill_callers_do_not_reach_a_pausing_branch() {
    let mut main = ready();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    assert_eq!(drill_login(&mut main.branch(), "AU1").result, NOT_ALLOWED);
}

#[test]
fn operator_cannot_be_registered_for_drills() {
    let register = register_for_drills(&operator("cat"), 73, &[]);
    let refused = World::founded().rejected(&operator("ann"), register);
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
}

#[test]
fn shadow_branch_admits_canaries_and_the_granted_participants_only() {
    let mut main = ready();
    let mut branch = start(&mut main, true);
    assert!(is_not_enrolled(&drill_login(&mut main, "BU1")));
    assert!(is_not_enrolled(&drill_login(&mut branch, "BU1")));
    let mut branch = start(&mut ready(), false);
    assert!(is_not_enrolled(&drill_login(&mut branch, "AU1")));
    assert!(issued(&drill_login(&mut branch, canary::first().as_str())));
    assert_eq!(completions(&branch), 0, "a canary completes no test");
}

#[test]
fn main_line_withdraws_an_account_that_is_suspended_locked_or_changed_there() {
    let mut main = ready();
    let branch = start(&mut main, true);
    let allows = |main: &World, who: &str| {
        main_line_allows(
            &main.state,
            &branch.state,
            (&id(who), Method::Otp),
            main.now,
        )
    };
    // Logins, a few failures and other people's changes do not matter.
    assert!(main.accepts_step("AU1", totp::step(main.now)));
    assert!(!main.accepts_step("AU1", WRONG));
    main.suspend(&operator("ann"), None, "AU2");
    assert!(allows(&main, "AU1"));
    assert!(!allows(&main, "BU1"), "firm B is not enrolled");
    let changes: [fn(&mut World); 8] = [
        |main| drop(main.suspend(&operator("ann"), None, "AU1")),
        |main| drop(main.suspend_firm("ann", "A")),
        |main| drop(main.revoke_otp("AU1")),
        |main| {
            let token = main.tokens[0];
            main.change_password(token, "first", "second", Reason::Routine);
        },
        |main| {
            let token = Some(main.card_token("AD1"));
            let disable = account::Command::DisableMethod {
                account: id("AU1"),
                token,
                method: Method::Otp,
                from: None,
                reason: "test".to_owned(),
            };
            main.done(&front(), Command::Account(disable));
        },
        |main| {
            for _ in 0..CONSECUTIVE_FAILURES_MAX {
                main.accepts_step("AU1", WRONG);
            }
        },
        |main| main.close(SHADOW, main.now),
        |main| drop(main.done(&operator("ann"), cancel(SHADOW))),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut changed = main.clone();
        change(&mut changed);
        assert!(!allows(&changed, "AU1"), "change {number}");
    }
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn ignoring_the_main_line_is_detected() {
    assert_detected(
        Fault::ShadowIgnoresMainLine,
        main_line_withdraws_an_account_that_is_suspended_locked_or_changed_there,
    );
}
