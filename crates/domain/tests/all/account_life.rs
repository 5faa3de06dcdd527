//! Property test of the account life cycle, on the main line and on a discarded branch.
//!
//! No random sequence of operations may:
//! - make an invalidated or discarded secret work,
//! - complete an initiation with the mailed code alone,
//! - move an account to a stage that its current stage does not lead to,
//! - let a maker approve their own request, or an administrator change another firm's account,
//! - leave an index that contradicts the accounts.
//!
//! Events are counted, so that the test cannot pass because nothing happened.
#![allow(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "how many lives is said from outside, and what came of them is told"
)]

use crate::world::*;
use domain::auth::factor::Method;
use domain::directory::account::Stage;
use domain::{Digest, State};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestCaseResult};

mod happened;
mod never;
mod step;

use happened::Happened;
use step::{Admins, Known, Step, carry_out};

/// The accounts under test: users with and without a card or e-mail address, a delegated
/// administrator, and `AU5`, which does not exist at the start.
const PEOPLE: [&str; 6] = ["AU1", "AU2", "AU3", "AU4", "BD2", "AU5"];
const PASSWORDS: [&str; 3] = ["friday", "first", "second"];
/// Passwords that are set on the branch. The last two are never used on the main line.
const THROWN_AWAY: [&str; 3] = ["first", "on the branch", "there too"];

/// Whether the stage diagram in docs/accounts.md allows this transition.
fn leads_to(from: Stage, to: Stage) -> bool {
    from == to
        || matches!(
            (from, to),
            (Stage::NoEmail, Stage::EmailRegistered)
                | (
                    Stage::EmailRegistered,
                    Stage::Initiated | Stage::TwoFactorOnly
                )
                | (
                    Stage::Initiated,
                    Stage::TwoFactorOnly | Stage::EmailRegistered
                )
                | (
                    Stage::TwoFactorOnly,
                    Stage::Initiated | Stage::EmailRegistered
                )
        )
}

/// Checks that each account made a valid stage transition and kept its firm and class (R50).
fn stages_lead_on(before: &State, world: &World) -> TestCaseResult {
    for account in world.state.accounts().filter(|account| !account.deleted()) {
        let to = account.stage();
        let Some(was) = before.account(&account.id) else {
            let first = matches!(to, Stage::NoEmail | Stage::EmailRegistered);
            prop_assert!(first, "{} begins at {to:?}", account.id);
            continue;
        };
        let from = was.stage();
        prop_assert!(leads_to(from, to), "{}: {from:?} to {to:?}", account.id);
        prop_assert_eq!(was.class, account.class);
        prop_assert_eq!(&was.participant, &account.participant);
    }
    Ok(())
}

/// Runs steps on one line, and checks the invariants after each step.
fn lives(
    world: &mut World,
    known: &mut Known,
    (steps, passwords): (&[Step], &[&'static str]),
    happened: &Happened,
) -> TestCaseResult {
    let mut admins = Admins::log_in(world);
    for step in steps {
        admins = admins.still(world);
        let who = step.who();
        let before = world.state.clone();
        carry_out(world, known, &admins, (*step, passwords), happened);
        stages_lead_on(&before, world)?;
        never::contradicting_look_ups(world)?;
        never::an_ended_token(world, known, happened)?;
        never::anybody_of_a_shut_firm(world, &admins, happened)?;
        never::another_firms_administrator(world, &admins, who, happened)?;
        never::a_maker_who_approves(world, &admins, who, happened)?;
        never::the_mailed_code_alone(world, who, happened)?;
        never::an_ended_login(world, known, happened)?;
    }
    Ok(())
}

#[derive(Debug, Clone)]
struct History {
    session_1: Vec<Step>,
    session_2: Vec<Step>,
}

fn histories() -> impl Strategy<Value = History> {
    let steps = |most| {
        let step = (0_u8..26, 0_usize..12, 0_usize..24);
        let step = step.prop_map(|(what, who, how)| Step { what, who, how });
        prop::collection::vec(step, 1..most)
    };
    (steps(80), steps(24)).prop_map(|(session_1, session_2)| History {
        session_1,
        session_2,
    })
}

fn check(history: &History, happened: &Happened) -> TestCaseResult {
    let mut main = World::in_session_1();
    let mut known = Known::of(&main);
    let first: &[&str] = &PASSWORDS;
    lives(&mut main, &mut known, (&history.session_1, first), happened)?;
    let passwords = [&PASSWORDS[..], &THROWN_AWAY[..]].concat();
    never::an_ended_password(&main, &known, &passwords, happened)?;

    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000.plus(MINUTE));
    let mut branch = main.branch();
    main.at(SATURDAY_2200);
    // Logins and set-ups that began in session 1 are invalid on the branch.
    never::what_another_line_began(&branch, &known, happened)?;
    let mut there = known.clone();
    there.begun.clear();
    let on_branch: &[&str] = &THROWN_AWAY;
    lives(
        &mut branch,
        &mut there,
        (&history.session_2, on_branch),
        happened,
    )?;
    never::an_ended_password(&branch, &there, &passwords, happened)?;
    branch.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    main.close("S2", SATURDAY_2300);
    let rolled = main.roll_over(evidence.clone(), waive(&evidence));
    prop_assert!(step::done(&rolled), "{:?}", rolled);
    main.start("day-2023-06-12", MONDAY_0800);

    // On Monday, credentials from the boundary work and those from the branch do not.
    never::an_ended_password(&main, &known, &passwords, happened)?;
    never::what_another_line_began(&main, &known, happened)?;
    never::what_another_line_began(&main, &there, happened)?;
    let tokens: Vec<Digest> = [&main.tokens[..], &branch.tokens[..]].concat();
    never::a_token_of_saturday(&main, &tokens, happened)
}

fn config() -> Config {
    Config {
        cases: std::env::var("TIDEMARK_LIVES")
            .ok()
            .and_then(|cases| cases.parse().ok())
            .unwrap_or(300),
        max_shrink_iters: 2_000,
        failure_persistence: None,
        ..Config::default()
    }
}

#[test]
fn no_sequence_grants_unauthorised_access_or_skips_a_stage_r9_r10_s24_s34_i6() {
    let happened = Happened::default();
    let ran = runner(config()).run(&histories(), |history| check(&history, &happened));
    if let Err(failure) = ran {
        panic!("{failure}");
    }
    println!("{} lives: {happened:?}", config().cases);
    let too_seldom = happened.too_seldom(u64::from(config().cases));
    assert!(too_seldom.is_empty(), "{too_seldom:?} of {happened:?}");
}

/// The landing options of the account's class: card first, then OTP.
fn options(world: &World, who: &str) -> [domain::auth::portal::LandingOption; 2] {
    use domain::auth::portal::LandingOption as Option;
    use domain::directory::account::Class;
    let class = world.state.account(&id(who)).map(|account| account.class);
    match class.unwrap_or(Class::User) {
        Class::User => [Option::SmartcardOnlineAndReports, Option::OtpOnline],
        Class::DelegatedAdmin => [Option::SmartcardSecurity, Option::OtpSecurity],
    }
}

/// An account id and a login method, which together identify a password.
type Place = (String, Method);
