//! Recovering deleted accounts from a backup undoes the deletion, and no other removal (I13).

use std::sync::Arc;

use super::*;
use crate::accounts::roles::declare;
use domain::auth::change::Reason;
use domain::directory::account::{Account, Imported};
use domain::directory::participant::ParticipantChange;
use domain::recovery::{Batch, RecoveryPlan, Scope, TrailReplay, difference};
use domain::removal::{self, Selection, Waiver};
use domain::topology::{backup::BackupId, cluster};
use domain::{SessionId, State};

fn firm() -> Scope {
    Scope::Participant("A".parse().unwrap())
}

fn change_firm(world: &mut World, change: ParticipantChange) {
    for who in ["ann", "ben"] {
        assert!(is_done(&world.approve_firm_change(who, "A", change).result));
    }
}

fn delete_firm(world: &mut World) {
    change_firm(world, ParticipantChange::Delete);
}

/// Plans at a node that lacks the first `missing` records after the backup.
fn plan_without(
    world: &World,
    backup: &State,
    scope: Scope,
    missing: u64,
) -> Result<RecoveryPlan, Rejection> {
    let [saved, live] = [backup, &world.state].map(|state| Arc::new(state.clone()));
    let mut replay = TrailReplay::new(saved, live, scope, "ann".parse().unwrap())?;
    let first = backup.header().audit.sequence + missing;
    for row in world.rows.iter().filter(|row| row.sequence >= first) {
        replay.add(row)?;
    }
    replay.finish(BackupId([7; 16]))
}

fn plan(world: &World, backup: &State, scope: Scope) -> RecoveryPlan {
    plan_without(world, backup, scope, 0).unwrap()
}

fn approve(world: &mut World, plan: &RecoveryPlan, by: &[&str]) {
    for who in by {
        let (terms, reason) = (Box::new(plan.terms.clone()), "a mistake".to_owned());
        world.done(
            &operator(who),
            Command::Cluster(cluster::Command::ApproveRecovery { terms, reason }),
        );
    }
}

fn entry(batch: &Batch) -> Command {
    Command::Cluster(cluster::Command::Recover(Box::new(batch.clone())))
}

fn run(world: &mut World, batches: &[Batch]) {
    for batch in batches {
        world.done(&node(), entry(batch));
    }
}

pub(crate) fn recover_from(world: &mut World, backup: &State, scope: Scope) -> RecoveryPlan {
    let plan = plan(world, backup, scope);
    approve(world, &plan, &["ann", "ben"]);
    run(world, &plan.batches);
    plan
}

pub(super) fn person(world: &World, who: &str) -> Account {
    world.state.account(&id(who)).unwrap().clone()
}

fn waive_all(world: &mut World, history: &SessionId) {
    let all = Selection::Matching {
        actor: None,
        from: None,
        until: None,
    };
    let waiver = Box::new(Waiver::from_state(&world.state, history, all, false));
    for who in ["ann", "ben"] {
        world.done(
            &operator(who),
            Command::Removal(removal::Command::Waive {
                waiver: waiver.clone(),
                reason: "checked".into(),
            }),
        );
    }
}

#[test]
fn account_returns_with_its_latest_leaving_date() {
    let mut world = ready();
    let set = |day: &str| Change::SetLeavingDate(day.parse().ok());
    world.apply_change("AU2", set("2023-06-20"));
    let backup = world.state.clone();
    for who in ["AU1", "AU2"] {
        world.apply_change(who, set("2023-06-30"));
    }
    delete_firm(&mut world);
    assert_eq!(person(&world, "AU1").leaving, None);
    recover_from(&mut world, &backup, firm());
    for who in ["AU1", "AU2"] {
        assert_eq!(
            person(&world, who).leaving.unwrap().day.to_string(),
            "2023-06-30"
        );
    }
}

#[test]
fn credentials_return_but_no_token_spent_code_or_lower_counter() {
    let mut world = ready();
    let (app, key) = (ids(&world, "AU1")[0], add(&mut world, "AU1", PASSKEY));
    create_codes(&mut world, "AU1", 1);
    let backup = world.state.clone();
    tick(&mut world);
    let token = log_in_alone(&mut world, "AU1", key).unwrap();
    assert!(accepts_app(&mut world, "AU1", app));
    world.login("AU2", OtpOnline, "wrong");
    assert_eq!(difference::between(&backup, &world.state, None), []);
    let (before, counter) = (person(&world, "AU1"), passkey(&world, "AU1", key).counter);
    let waiting = world.make(&operator("ann"), None, "AD1", Change::Delete).0;
    delete_firm(&mut world);
    assert_eq!(difference::between(&backup, &world.state, None).len(), 7);
    take_notices(&mut world);

    recover_from(&mut world, &backup, firm());
    let notified =
        ["AD1", "AD2", "AU1", "AU2", "AU3"].map(|who| (who.to_owned(), Notice::Recovered));
    assert_eq!(take_notices(&mut world), notified);
    let after = person(&world, "AU1");
    assert_eq!((after.subject, after.email), (before.subject, before.email));
    assert!(after.passwords_set > before.passwords_set);
    assert_eq!(passkey(&world, "AU1", key).counter, counter);
    assert_eq!(person(&world, "AU2").attempts[&Method::Otp].consecutive, 1);
    assert!(!world.is_live(token) && codes_left(&world, "AU1") == 0);
    assert!(
        !world
            .state
            .change_requests()
            .get(&waiting, world.now)
            .unwrap()
            .open(world.now)
    );
    assert!(!accepts_app(&mut world, "AU1", app), "the code is spent");
    tick(&mut world);
    assert!(accepts_app(&mut world, "AU1", app));
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
    assert!(issued(&world.login_with("AU1", "CARD-AU1", "friday")));
    assert_eq!(
        plan_without(&world, &backup, firm(), 0).err(),
        Some(Rejection::AlreadySo)
    );
}

/// Whether each of the things that `AU1` had at the backup still works.
fn old_access(world: &World, app: AuthenticatorId, key: AuthenticatorId) -> [bool; 5] {
    let (mut world, account) = (world.clone(), person(world, "AU1"));
    tick(&mut world);
    [
        accepts_app(&mut world, "AU1", app),
        log_in_alone(&mut world, "AU1", key).is_some(),
        issued(&world.login_with("AU1", "CARD-AU1", "friday")),
        account
            .email
            .is_some_and(|one| one.address == "AU1@example.com"),
        !account.roles.is_empty(),
    ]
}

#[test]
fn after_any_two_changes_nothing_works_that_did_not_work_before_the_deletion_i13() {
    let mut start = ready();
    let (app, key) = (ids(&start, "AU1")[0], add(&mut start, "AU1", PASSKEY));
    let role = || "ccms/clerk".parse().unwrap();
    declare(&mut start, &["clerk"], &[]);
    start.apply_change("AU1", Change::GrantRole(role()));
    assert_eq!(old_access(&start, app, key), [true; 5]);
    let (otp_token, card_token) = (by_code(&mut start, "AU1"), start.card_token("AU1"));

    type Step = Box<dyn Fn(&mut World)>;
    let mut steps: Vec<Step> = vec![
        Box::new(|_| {}),
        Box::new(|world| drop(world.suspend(&operator("ann"), None, "AU1"))),
        Box::new(|world| drop(world.revoke_otp("AU1"))),
        Box::new(|world| {
            declare(world, &[], &[]);
            declare(world, &["clerk"], &[]);
        }),
    ];
    let (user, why) = (|| id("AU1"), || "test".to_owned());
    for command in [
        account::Command::ReportStolen {
            account: user(),
            token: None,
            reason: why(),
        },
        account::Command::RevokeCard {
            account: user(),
            token: None,
            reason: why(),
        },
        account::Command::RemoveRole {
            account: user(),
            token: None,
            reason: why(),
            role: role(),
        },
        account::Command::RevokeAuthenticator {
            account: user(),
            token: None,
            reason: why(),
            authenticator: app,
        },
        account::Command::RevokeAuthenticator {
            account: user(),
            token: None,
            reason: why(),
            authenticator: key,
        },
        account::Command::DisableMethod {
            account: user(),
            token: None,
            reason: why(),
            method: Method::Otp,
            from: None,
        },
    ] {
        steps.push(Box::new(move |world| {
            drop(world.submit(&operator("ann"), Command::Account(command.clone())))
        }));
    }
    for reason in [Reason::Routine, Reason::LostOrCompromised] {
        steps.push(Box::new(move |world| {
            drop(world.change_password(otp_token, PASSWORD, "new", reason))
        }));
        steps.push(Box::new(move |world| {
            drop(world.change_password(card_token, "friday", "new", reason))
        }));
        steps.push(Box::new(move |world| {
            drop(world.replace_channel(otp_token, PASSWORD, reason))
        }));
        for change in [
            Change::ResetPassword,
            Change::ResetChannel,
            Change::SetEmail("new@example.com".into()),
            Change::Delete,
        ] {
            steps.push(Box::new(move |world| {
                request(world, change.clone(), reason)
            }));
        }
    }
    let removals = 1..steps.len();
    steps.push(Box::new(|world| {
        request(world, Change::Resume, Reason::Routine)
    }));
    for (first, second) in
        (0..steps.len()).flat_map(|one| (0..steps.len()).map(move |other| (one, other)))
    {
        let mut world = start.clone();
        for step in [first, second] {
            tick(&mut world);
            steps[step](&mut world);
        }
        let before = old_access(&world, app, key);
        assert!(
            first > 0 || removals.contains(&second) == (before != [true; 5]),
            "step {second}"
        );
        delete_firm(&mut world);
        recover_from(&mut world, &start.state, firm());
        let after = old_access(&world, app, key);
        assert!(
            before.iter().zip(after).all(|(had, has)| *had || !has),
            "{first}, {second}: {before:?}, then {after:?}"
        );
        // A replaced password also stops the passkey, until it is set again.
        assert_eq!(
            (before[0], &before[2..]),
            (after[0], &after[2..]),
            "{first}, {second}"
        );
    }
}

/// Has the administrators make a change to `AU1`, if it is possible.
fn request(world: &mut World, change: Change, reason: Reason) {
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    let (request, _) = world.make_for(&front(), Some(maker), "AU1", (change, reason));
    world.approve_change(&front(), Some(checker), request);
}

#[test]
fn a_suspended_firm_and_a_leaver_stay_so_until_that_is_undone_too() {
    let mut world = ready();
    let backup = world.state.clone();
    world.apply_change("AU2", Change::Delete);
    world.suspend_firm("ann", "A");
    delete_firm(&mut world);
    let leaver = Scope::Account(id("AU2"));
    assert!(matches!(
        plan_without(&world, &backup, leaver.clone(), 0),
        Err(Rejection::BadValues(_))
    ));
    let plan = recover_from(&mut world, &backup, firm());
    assert_eq!(plan.lines[0].details, ["SUSPENDED"]);
    assert!(!issued(&world.login("AU1", OtpOnline, PASSWORD)) && person(&world, "AU2").deleted());
    change_firm(&mut world, ParticipantChange::Resume);
    recover_from(&mut world, &backup, leaver);
    assert!(issued(&world.login("AU2", OtpOnline, PASSWORD)));
}

#[test]
fn a_gap_holds_the_accounts_and_the_hold_outlives_another_deletion_i13() {
    let mut world = ready();
    let backup = world.state.clone();
    world.suspend(&operator("ann"), None, "AU1");
    delete_firm(&mut world);
    let plan = plan_without(&world, &backup, firm(), 1).unwrap();
    approve(&mut world, &plan, &["ann", "ben"]);
    run(&mut world, &plan.batches);
    assert!(plan.gap.is_some() && !issued(&world.login("AU1", OtpOnline, PASSWORD)));
    tick(&mut world);
    for (backup, is_waived) in [
        (&backup, false),
        (&world.state, false),
        (&backup, true),
        (&world.state, true),
    ] {
        let mut world = world.clone();
        if is_waived {
            waive_all(&mut world, &plan.batches[0].history);
        }
        delete_firm(&mut world);
        recover_from(&mut world, backup, firm());
        if !is_waived {
            world.apply_change("AD1", Change::Resume);
        }
        assert_eq!(
            issued(&world.login("AD1", OtpSecurity, PASSWORD)),
            is_waived
        );
        assert_eq!(issued(&world.login("AU2", OtpOnline, PASSWORD)), is_waived);
    }
}

pub(super) fn newcomer(name: &str, firm: &str, card: Option<&str>) -> Imported {
    Imported {
        id: id(name),
        participant: firm.parse().unwrap(),
        class: Class::User,
        title: name.to_owned(),
        email: None,
        card: card.map(|number| {
            (
                domain::CardNumber::parse(number).unwrap(),
                encrypted("monday"),
            )
        }),
        roles: Default::default(),
        leaves_on: None,
        transfer: None,
        key: None,
    }
}

#[test]
fn one_operator_resumes_an_interrupted_recovery_but_starts_none() {
    let mut world = ready();
    let many: Vec<_> = (0..400)
        .map(|number| newcomer(&format!("AX{number}"), "A", None))
        .collect();
    world.import(&[], &many);
    let backup = world.state.clone();
    delete_firm(&mut world);
    let first = plan(&world, &backup, firm());
    approve(&mut world, &first, &["ann", "ann"]);
    let unapproved = |have| Rejection::NotApproved { have, need: 2 };
    assert_eq!(
        world.rejected(&node(), entry(&first.batches[0])),
        unapproved(1)
    );
    // The erasure has gone on meanwhile.
    assert_eq!(plan(&world, &backup, firm()).terms, first.terms);
    approve(&mut world, &first, &["ben"]);
    assert_eq!(
        world.rejected(&operator("ann"), entry(&first.batches[0])),
        Rejection::NotAllowed
    );
    run(&mut world, &first.batches[..8]);
    world.revoke_otp("AU1");
    assert_refused_for(
        &mut world,
        &node(),
        entry(&first.batches[7]),
        Rejection::ChangedSince,
    );

    let rest = plan(&world, &backup, firm());
    approve(&mut world, &rest, &["ben"]);
    run(&mut world, &rest.batches);
    let changed = difference::between(&backup, &world.state, None);
    assert!(
        changed.len() == 1 && changed[0].details.contains(&"password removed".to_owned()),
        "{changed:?}"
    );
    delete_firm(&mut world);
    assert_eq!(
        world.rejected(&node(), entry(&first.batches[0])),
        unapproved(0)
    );
}

#[test]
fn a_card_that_somebody_else_has_now_stays_theirs() {
    let mut world = ready();
    let backup = world.state.clone();
    world.apply_change("AU1", Change::Delete);
    let stale = plan(&world, &backup, Scope::Account(id("AU1")));
    approve(&mut world, &stale, &["ann", "ben"]);
    world.import(&[], &[newcomer("BX", "B", Some("CARD-AU1"))]);
    assert_refused_for(
        &mut world,
        &node(),
        entry(&stale.batches[0]),
        Rejection::ChangedSince,
    );
    let plan = recover_from(&mut world, &backup, Scope::Account(id("AU1")));
    assert_eq!(plan.lines[0].details[0], "WITHOUT card");
    assert!(issued(&world.login_with("BX", "CARD-AU1", "monday")));
}

#[test]
fn an_open_branch_and_a_backup_of_a_dropped_history_are_refused() {
    let mut world = ready();
    let (backup, mut fork) = (world.state.clone(), world.clone());
    fork.revoke_otp("AU2");
    delete_firm(&mut world);
    assert!(matches!(
        plan_without(&world, &fork.state, firm(), 0),
        Err(Rejection::BadValues(_))
    ));
    let plan = plan(&world, &backup, firm());
    world.close("S1", SATURDAY_2000);
    approve(&mut world, &plan, &["ann", "ben"]);
    world.open_session_2(SATURDAY_2000);
    let open = Rejection::BranchOpen {
        session: session("S2"),
    };
    assert_eq!(
        plan_without(&world, &backup, firm(), 0).err(),
        Some(open.clone())
    );
    assert_refused_for(&mut world, &node(), entry(&plan.batches[0]), open);
}

#[test]
fn access_report_shows_a_recovered_firm_before_during_and_after_its_deletion() {
    use crate::accounts::access_history::{assert_report_matches, origin, report};
    let mut world = ready();
    let backup = world.state.clone();
    tick(&mut world);
    delete_firm(&mut world);
    let deleted = world.state.clone();
    tick(&mut world);
    recover_from(&mut world, &backup, firm());
    let is_empty = |past| assert_report_matches(&world, past, "recovery").is_empty();
    assert_eq!(
        [&backup, &deleted, &world.state].map(is_empty),
        [false, true, false]
    );
    assert_eq!(
        origin(&report(&world, world.now), "AU1", "user"),
        "AccountRecovered: operator ann / operator ann, operator ben"
    );
}
