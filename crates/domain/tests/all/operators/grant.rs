//! Tests of the operations that a grant allows a script, and of a grant's limits.

use std::collections::BTreeSet;

use crate::operators::approval::{
    approve_opening, grant, granted, open, operator_holder, plan_digest, register, retire,
    script_actor, script_holder, scripted, terms, used,
};
use crate::world::*;
use domain::access::script::{self, ScriptOperation, Terms};
use domain::schedule::session;
use domain::{Answer, Command, Rejection, ScriptId, UnixMs};

#[test]
fn each_drill_step_that_a_script_performs_counts_against_its_authorised_number_of_runs() {
    let mut world = scripted();
    let refused = world.rejected(&script_actor(), open());
    assert_eq!(refused, Rejection::NotGranted);
    let terms = terms(&world);
    let one = world.done(&operator("ann"), grant(&terms));
    assert_eq!(one, Answer::Approved { have: 1, need: 2 });
    assert_eq!(
        world.rejected(&script_actor(), open()),
        Rejection::NotGranted
    );
    world.done(&operator("ben"), grant(&terms));
    world.done(&script_actor(), open());
    assert_eq!(used(&world), 1);
    let plan = world.state.plan(&session("S2")).unwrap();
    assert_eq!(plan.approved_by.len(), 2);
    let mut branch = world.branch();
    branch.close("S2", SATURDAY_2300);
    world.at(SATURDAY_2300);
    let close = Command::Session(session::Command::Close {
        session: session("S2"),
    });
    world.done(&script_actor(), close);
    assert_eq!(used(&world), 2);
    let roll_over = |evidence| {
        Command::Session(session::Command::RollOver {
            session: session("S2"),
            evidence: Box::new(evidence),
            replies: std::collections::BTreeMap::new(),
            gap_accepted: None,
        })
    };
    world.done(&script_actor(), roll_over(branch.evidence()));
    assert_eq!(used(&world), 3);
}

#[test]
fn script_cannot_roll_over_a_branch_with_must_repeat_items() {
    let mut world = scripted();
    let terms = terms(&world);
    granted(&mut world, &terms);
    world.done(&script_actor(), open());
    let mut branch = world.branch();
    branch.suspend(&operator("ann"), None, "AU1");
    branch.close("S2", SATURDAY_2300);
    world.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    let roll_over = |replies, gap: Option<&str>| {
        Command::Session(session::Command::RollOver {
            session: session("S2"),
            evidence: Box::new(evidence.clone()),
            replies,
            gap_accepted: gap.map(str::to_owned),
        })
    };
    let silent = world.rejected(&script_actor(), roll_over(Default::default(), None));
    assert!(matches!(silent, Rejection::Unanswered(_)), "{silent:?}");
    for answered in [
        roll_over(waive(&evidence), None),
        roll_over(Default::default(), Some("why")),
    ] {
        let refused = world.rejected(&script_actor(), answered);
        assert_eq!(refused, Rejection::ScriptMayNot);
    }
    assert_eq!(used(&world), 1);
}

#[test]
fn script_is_rejected_outside_the_time_window_run_count_and_timetable_approved_for_it() {
    let outside = |world: &mut World| {
        let refused = world.rejected(&script_actor(), open());
        let Rejection::OutsideWindow { from, until } = refused else {
            panic!("{refused:?}");
        };
        (from, until)
    };
    // Before and after the window.
    let mut world = scripted();
    let mut later = terms(&world);
    (later.from, later.until) = (SATURDAY_2000.plus(MINUTE), SATURDAY_2000.plus(2 * MINUTE));
    granted(&mut world, &later);
    assert_eq!(outside(&mut world), (later.from, later.until));
    world.at(later.until);
    assert_eq!(outside(&mut world), (later.from, later.until));
    assert_eq!(used(&world), 0);
    // One run more than the grant allows.
    let mut world = scripted();
    let mut once = terms(&world);
    once.runs = 1;
    granted(&mut world, &once);
    world.done(&script_actor(), open());
    let close = Command::Session(session::Command::Close {
        session: session("S2"),
    });
    let more = world.rejected(&script_actor(), close.clone());
    assert_eq!(more, Rejection::RunsUsed { runs: 1 });
    // An operation that the grant does not include.
    let mut world = scripted();
    let mut opens = terms(&world);
    opens.deeds = BTreeSet::from([ScriptOperation::Open]);
    granted(&mut world, &opens);
    world.done(&script_actor(), open());
    assert_eq!(
        world.rejected(&script_actor(), close),
        Rejection::NotGranted
    );
    // The plan has changed since the grant.
    let mut world = scripted();
    let terms = terms(&world);
    granted(&mut world, &terms);
    let changed = TIMETABLE.replace("opens = \"22:00\"", "opens = \"22:15\"");
    let calendar = domain::schedule::calendar::Calendar::new(
        domain::schedule::calendar::Timetable::parse(&changed).unwrap(),
        BTreeSet::new(),
    );
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
    assert_eq!(
        world.rejected(&script_actor(), open()),
        Rejection::PlanDiffers
    );
    // One operator withdraws the grant.
    let mut world = scripted();
    granted(&mut world, &terms);
    let withdraw = Command::Script(script::Command::Withdraw {
        grant: terms.id(),
        reason: "test".to_owned(),
    });
    world.done(&operator("ben"), withdraw);
    assert_eq!(
        world.rejected(&script_actor(), open()),
        Rejection::NotGranted
    );
    let again = world.rejected(&operator("ann"), grant(&terms));
    assert_eq!(again, Rejection::AlreadySo);
}

#[test]
fn script_cannot_send_administrative_commands() {
    let mut world = scripted();
    let terms = terms(&world);
    granted(&mut world, &terms);
    let policy = domain::access::policy::Policy::default();
    let digest = plan_digest(&world);
    let others = [
        Command::SetPolicy { policy, seen: None },
        Command::SetCalendar(Box::new(calendar())),
        approve_opening(&world),
        register(operator_holder("cat"), 60, &[]),
        retire(operator_holder("ann")),
        grant(&terms),
        Command::Session(session::Command::Start {
            session: session("S2"),
        }),
        Command::Session(session::Command::ConfirmOpen {
            session: session("S2"),
            digest,
            verified: Vec::new(),
        }),
        Command::Account(domain::directory::account::Command::Suspend {
            account: id("AU1"),
            token: None,
            reason: "test".to_owned(),
        }),
        Command::Keys(domain::access::keys::Command::Retire { key: 1 }),
    ];
    let digests = world.state.digests().account;
    for command in others {
        let refused = world.rejected(&script_actor(), command);
        assert_eq!(refused, Rejection::ScriptMayNot);
    }
    assert_eq!(world.state.digests().account, digests);
    world.done(&operator("ann"), retire(script_holder()));
    let gone = world.rejected(&script_actor(), open());
    assert_eq!(gone, Rejection::CallerRetired);
}

#[test]
fn script_authorisation_with_invalid_limits_or_for_an_unknown_script_is_rejected() {
    let mut world = scripted();
    type Change = fn(&mut Terms);
    let changes: [Change; 6] = [
        |t| t.deeds.clear(),
        |t| t.runs = 0,
        |t| t.runs = script::RUNS_MAX + 1,
        |t| t.until = t.from,
        |t| t.until = UnixMs(t.from.0 + script::WINDOW_MS_MAX + 1),
        |t| t.until = SATURDAY_1800,
    ];
    for change in changes {
        let mut wrong = terms(&world);
        change(&mut wrong);
        let refused = world.rejected(&operator("ann"), grant(&wrong));
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    }
    let mut stranger = terms(&world);
    stranger.script = ScriptId::parse("stranger").unwrap();
    let refused = world.rejected(&operator("ann"), grant(&stranger));
    assert_eq!(refused, Rejection::NoSuchCaller);
}

#[test]
fn operator_who_approved_a_new_scripts_registration_can_approve_its_grant_from_rules_6() {
    let (ann, ben) = (operator("ann"), operator("ben"));
    let registration = || register(script_holder(), 50, &[]);
    let mut old = World::in_session_1_under(5);
    let terms = terms(&old);
    old.done(&ann, registration());
    assert_eq!(old.rejected(&ann, grant(&terms)), Rejection::NoSuchCaller);

    let mut world = World::in_session_1_under(6);
    assert_eq!(world.rejected(&ann, grant(&terms)), Rejection::NoSuchCaller);
    world.done(&ann, registration());
    world.done(&ann, grant(&terms));
    assert_eq!(world.rejected(&ben, grant(&terms)), Rejection::NoSuchCaller);
    world.done(&ben, registration());
    assert_eq!(world.state.grants().count(), 0);
    world.done(&ben, grant(&terms));
    assert_eq!(world.state.grants().next().unwrap().approvals.len(), 2);
}
