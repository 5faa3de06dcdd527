//! The prediction on which an export rests agrees with real logins.

use super::*;
use crate::failover::backup::take_backup;
use domain::auth::attempts::{CONSECUTIVE_FAILURES_MAX, WAIT_MS_MAX};
use domain::auth::login::barrier::{self, Barrier};
use domain::schedule::calendar::Day;
use domain::state::RULES_VERSION;
use domain::topology::backup::preview_restore;

fn never_closed() -> World {
    let start = ("open", SATURDAY_1800);
    let mut world = World::serving("always_open = true\n", RULES_VERSION, start);
    set_passkeys(&mut world, passkey_settings());
    world
}

fn lock_password(world: &mut World, who: &str) {
    for _ in 0..CONSECUTIVE_FAILURES_MAX {
        world.open_login(who, option_for(world, who), "wrong", None);
        world.at(world.now.plus(WAIT_MS_MAX));
    }
}

fn lock_codes(world: &mut World, who: &str) {
    for _ in 0..CONSECUTIVE_FAILURES_MAX {
        log_in(world, who, Proof::Code(CodeProof::Step(None)));
    }
}

fn switch_off(world: &mut World, who: &str) {
    let command = account::Command::DisableMethod {
        account: id(who),
        token: None,
        method: Method::Otp,
        from: None,
        reason: "test".to_owned(),
    };
    world.done(&operator("ann"), Command::Account(command));
}

/// Whether any of the person's credentials logs them in.
fn gets_in(world: &World, who: &str, app: AuthenticatorId, key: Option<AuthenticatorId>) -> bool {
    let option = match option_for(world, who) {
        OtpSecurity => LandingOption::SmartcardSecurity,
        _ => LandingOption::SmartcardOnlineAndReports,
    };
    accepts_app(&mut world.clone(), who, app)
        || issued(&world.clone().login(who, option, "friday"))
        || key.is_some_and(|key| {
            accepts_passkey(&mut world.clone(), who, key)
                || log_in_alone(&mut world.clone(), who, key).is_some()
        })
}

#[test]
fn predicted_barriers_are_those_of_real_logins() {
    type Obstacle = fn(&mut World, &str);
    let obstacles: [(Obstacle, Option<Barrier>); 9] = [
        (|_, _| (), None),
        (lock_password, Some(Barrier::Locked)),
        (lock_codes, Some(Barrier::Locked)),
        (switch_off, Some(Barrier::MethodOff)),
        (
            |world, who| world.apply_change(who, Change::ResetPassword),
            Some(Barrier::NotSetUp),
        ),
        (
            |world, who| world.apply_change(who, Change::ResetChannel),
            Some(Barrier::NotSetUp),
        ),
        (
            |world, _| change_policy(world, |it| it.phishing_resistant_administrators = true),
            Some(Barrier::Phishable),
        ),
        (
            |world, who| drop(world.suspend(&operator("ann"), None, who)),
            Some(Barrier::Suspended),
        ),
        (
            |world, _| drop(world.suspend_firm("ann", "A")),
            Some(Barrier::FirmSuspended),
        ),
    ];
    let who = "AD1";
    for (has_passkey, has_card) in [(false, false), (true, false), (false, true)] {
        for (obstacle, expected) in obstacles {
            let mut world = never_closed();
            world.initiate(who, PASSWORD, false);
            tick(&mut world);
            let app = ids(&world, who)[0];
            let key = has_passkey.then(|| add(&mut world, who, PASSKEY));
            if !has_card {
                revoke_card(&mut world, who);
            }
            obstacle(&mut world, who);
            tick(&mut world);

            let case = format!("{expected:?}, passkey {has_passkey}, card {has_card}");
            let account = world.state.account(&id(who)).unwrap();
            let predicted = barrier::for_person(&world.state, account);
            let is_admitted = gets_in(&world, who, app, key);
            assert_eq!(predicted.is_none(), is_admitted, "{case}");
            if !has_passkey && !has_card {
                assert_eq!(predicted, expected, "{case}");
            }
            // The app of a suspended person works after a resume.
            let of_app =
                expected.filter(|one| !matches!(one, Barrier::Suspended | Barrier::FirmSuspended));
            let predicted = barrier::with_password(&world.state, account, app);
            assert_eq!(predicted, of_app, "{case}");
        }
    }
}

#[test]
fn leaving_date_that_passed_after_the_backup_is_a_barrier() {
    let mut world = never_closed();
    world.apply_change("AU1", Change::SetLeavingDate(Day::new(2023, 6, 10)));
    let backup = take_backup(&mut world);
    for (hours, expected) in [(5, None), (6, Some(Barrier::Left))] {
        let mut state = world.state.clone();
        preview_restore(&mut state, &backup, SATURDAY_1800.plus(hours * HOUR));
        let account = state.account(&id("AU1")).unwrap();
        assert_eq!(barrier::for_person(&state, account), expected);
    }
}
