//! Unplanned openings and switchovers by a script, which need a grant from two operators
//! (accounts.md, "Administration").

use std::collections::BTreeSet;

use crate::operators::approval::{
    granted, open, registered, retire, script_actor, script_holder, scripted, terms, used,
};
use crate::sessions::unplanned::{adopt, order_by, serving};
use crate::sso;
use crate::world::*;
use domain::access::registration::is_retired_on_branch;
use domain::access::script::{self, ScriptOperation, Terms};
use domain::apply::rules::{V5, V6};
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::topology::centre::Command as Centre;
use domain::{CentreName, Command, Rejection};

fn switch(to: &str) -> Command {
    Command::Centre(Centre::SwitchStart {
        to: CentreName::parse(to).unwrap(),
        reason: "a drill".to_owned(),
    })
}

fn switched(world: &mut World, to: &str) {
    world.done(&script_actor(), switch(to));
    let to = CentreName::parse(to).unwrap();
    world.done(&node(), Command::Centre(Centre::SwitchDone { to }));
}

/// Grant terms that allow one operation `runs` times.
fn terms_for(world: &World, deed: ScriptOperation, runs: u32) -> Terms {
    Terms {
        deeds: BTreeSet::from([deed]),
        runs,
        ..terms(world)
    }
}

fn withdraw(terms: &Terms) -> Command {
    Command::Script(script::Command::Withdraw {
        grant: terms.id(),
        reason: "called off".to_owned(),
    })
}

/// Moves session 2 to another opening time, so that its plan differs from the granted one.
fn reschedule(world: &mut World) {
    let changed = TIMETABLE.replace("opens = \"22:00\"", "opens = \"22:15\"");
    let timetable = domain::schedule::calendar::Timetable::parse(&changed).unwrap();
    let calendar = domain::schedule::calendar::Calendar::new(timetable, BTreeSet::new());
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
}

fn outside(terms: &Terms) -> Rejection {
    Rejection::OutsideWindow {
        from: terms.from,
        until: terms.until,
    }
}

#[test]
fn each_switchover_by_a_script_counts_against_its_authorised_number_of_runs() {
    let mut world = scripted();
    let both = terms_for(&world, ScriptOperation::SwitchOver, 2);
    granted(&mut world, &both);
    switched(&mut world, "west");
    assert_eq!(used(&world), 1);
    let so = world.rejected(&script_actor(), switch("west"));
    assert_eq!(so, Rejection::AlreadySo);
    switched(&mut world, "east");
    assert_eq!(used(&world), 2);
    let more = world.rejected(&script_actor(), switch("west"));
    assert_eq!(more, Rejection::RunsUsed { runs: 2 });
    // The grant covers only the start. The nodes perform the remaining steps.
    for step in [
        Centre::SwitchDone {
            to: CentreName::parse("west").unwrap(),
        },
        Centre::SwitchGivenUp {
            to: CentreName::parse("west").unwrap(),
        },
        Centre::NodesSettled { until: 1 },
    ] {
        let refused = world.rejected(&script_actor(), Command::Centre(step));
        assert_eq!(refused, Rejection::ScriptMayNot);
    }
}

#[test]
fn script_cannot_switch_over_without_a_current_authorisation_for_that_operation() {
    let refused = |world: &mut World| {
        let refused = world.rejected(&script_actor(), switch("west"));
        assert!(world.state.centres().unwrap().switch.is_none());
        refused
    };
    let mut world = scripted();
    assert_eq!(refused(&mut world), Rejection::NotGranted);
    // A grant for another operation does not apply.
    let opens = terms_for(&world, ScriptOperation::Open, 3);
    granted(&mut world, &opens);
    assert_eq!(refused(&mut world), Rejection::NotGranted);

    let mut world = scripted();
    let mut later = terms_for(&world, ScriptOperation::SwitchOver, 2);
    (later.from, later.until) = (SATURDAY_2000.plus(MINUTE), SATURDAY_2000.plus(2 * MINUTE));
    granted(&mut world, &later);
    assert_eq!(refused(&mut world), outside(&later));
    world.at(later.until);
    assert_eq!(refused(&mut world), outside(&later));

    let mut world = scripted();
    let two = terms_for(&world, ScriptOperation::SwitchOver, 2);
    granted(&mut world, &two);
    reschedule(&mut world);
    assert_eq!(refused(&mut world), Rejection::PlanDiffers);

    let mut world = scripted();
    granted(&mut world, &two);
    world.done(&operator("ben"), withdraw(&two));
    assert_eq!(refused(&mut world), Rejection::NotGranted);

    // A switchover grant does not allow opening a session.
    let mut world = scripted();
    granted(&mut world, &two);
    let opened = world.rejected(&script_actor(), open());
    assert_eq!(opened, Rejection::NotGranted);
}

#[test]
fn switchover_voids_a_script_authorisation_for_a_session_that_follows_the_primary() {
    let mut world = scripted();
    let monday = session("day-2023-06-12");
    let east = CentreName::parse("east").unwrap();
    let planned = world.state.calendar().session(&monday, &east).unwrap();
    let ordinary = Terms {
        session: monday,
        plan: domain::schedule::session::Plan::digest_of(&planned),
        ..terms_for(&world, ScriptOperation::SwitchOver, 2)
    };
    granted(&mut world, &ordinary);
    switched(&mut world, "west");
    let back = world.rejected(&script_actor(), switch("east"));
    assert_eq!(back, Rejection::PlanDiffers);
}

#[test]
fn r41_script_that_opens_a_session_without_the_primary_uses_up_one_authorised_run() {
    let mut main = scripted();
    let once = terms_for(&main, ScriptOperation::OpenUnplanned, 1);
    granted(&mut main, &once);
    let order = order_by(script_actor(), &main.state, SATURDAY_2200).unwrap();
    assert_eq!(order.approved_by.len(), 2, "the grant's approvers");
    serving(&main, &order);
    assert_eq!(used(&main), 0);
    // The run is counted at adoption, even after the grant's window has ended.
    main.at(once.until);
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    assert_eq!(used(&main), 1);
}

#[test]
fn script_cannot_open_a_session_without_the_primary_unless_authorised_for_that() {
    let refused = |world: &World, at| order_by(script_actor(), &world.state, at).unwrap_err();
    let mut world = scripted();
    assert_eq!(refused(&world, SATURDAY_2200), Rejection::NotGranted);
    let planned = terms_for(&world, ScriptOperation::Open, 3);
    granted(&mut world, &planned);
    assert_eq!(refused(&world, SATURDAY_2200), Rejection::NotGranted);

    let mut world = scripted();
    let mut once = terms_for(&world, ScriptOperation::OpenUnplanned, 1);
    once.until = SATURDAY_2200;
    granted(&mut world, &once);
    assert_eq!(refused(&world, SATURDAY_2200), outside(&once));
    let in_time = SATURDAY_2200.minus(1);
    assert!(order_by(script_actor(), &world.state, in_time).is_ok());
    // A planned opening needs a different grant.
    let planned = world.rejected(&script_actor(), open());
    assert_eq!(planned, Rejection::NotGranted);
    reschedule(&mut world);
    assert_eq!(refused(&world, in_time), Rejection::PlanDiffers);

    let mut world = scripted();
    granted(&mut world, &once);
    world.done(&operator("ben"), withdraw(&once));
    assert_eq!(refused(&world, in_time), Rejection::NotGranted);

    // The grant has no runs left.
    let mut world = scripted();
    let mut one = terms_for(&world, ScriptOperation::OpenUnplanned, 1);
    one.deeds.insert(ScriptOperation::SwitchOver);
    granted(&mut world, &one);
    switched(&mut world, "west");
    switched_back(&mut world);
    assert_eq!(
        refused(&world, SATURDAY_2200),
        Rejection::RunsUsed { runs: 1 }
    );
    // A node cannot order an opening by itself.
    let node = order_by(node(), &world.state, SATURDAY_2200);
    assert_eq!(node.unwrap_err(), Rejection::NotAllowed);
}

/// Switches the primary back to east, as an operator.
fn switched_back(world: &mut World) {
    world.done(&operator("ann"), switch("east"));
    let to = CentreName::parse("east").unwrap();
    world.done(&node(), Command::Centre(Centre::SwitchDone { to }));
}

#[test]
fn branch_retires_callers_and_clients_and_withdraws_grants_from_version_6() {
    for version in [V5, V6] {
        let mut main = World::in_session_1_under(version);
        sso::register(&mut main, &sso::settings(sso::WIKI));
        registered(&mut main, script_holder(), 50, &[]);
        let terms = terms(&main);
        granted(&mut main, &terms);
        let mut branch = sso::open_branch(&mut main);
        let wiki = sso::settings(sso::WIKI).id;
        let client = Command::Sso(domain::sso::Command::Retire {
            application: wiki.clone(),
            reason: "leaked".to_owned(),
        });
        for command in [withdraw(&terms), retire(script_holder()), client] {
            if version == V6 {
                branch.done(&operator("ann"), command);
            } else {
                assert_eq!(
                    branch.rejected(&operator("ann"), command),
                    Rejection::MainLineOnly
                );
            }
        }
        let state = &branch.state;
        let removed = [
            state.grants().all(|grant| grant.withdrawn.is_some()),
            is_retired_on_branch(&main.state, state, &script_holder()),
            state.sso().application(&wiki).unwrap().secret.is_none(),
        ];
        assert_eq!(removed, [version == V6; 3]);
    }
}

#[test]
fn retirement_that_a_branch_inherited_does_not_stop_a_caller_who_was_registered_again() {
    let mut main = scripted();
    main.done(&operator("ann"), retire(script_holder()));
    let branch = main.fork_at(main.now).state;
    main.at(main.now.plus(MINUTE));
    registered(&mut main, script_holder(), 51, &[]);
    assert!(!is_retired_on_branch(
        &main.state,
        &branch,
        &script_holder()
    ));
}
