//! Shadow drills: the life cycle of a branch that runs while the main line goes on serving.

mod cancellation;
mod logins;

use crate::operators::approval::{granted, registered, script_actor, script_holder};
use crate::operators::standing_grant::{standing, with_participant};
use crate::sessions::canary;
use crate::world::*;
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::access::script::{self, ScriptOperation};
use domain::apply::planted::Fault;
use domain::auth::change::{self, Reason};
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption::OtpOnline;
use domain::auth::portal::Portal;
use domain::drill::{DrillKind, DrillResult};
use domain::schedule::session::{Act, Command as Step, Fencing, Phase, Plan, shadow};
use domain::topology::cluster::KeyPin;
use domain::{Actor, BackEndId, Command, Digest, FrontEndId, NodeId, Rejection, State};

pub(crate) const SHADOW: &str = "shadow-1";

pub(crate) fn drill_front() -> Actor {
    Actor::FrontEnd(FrontEndId::parse("drill-web").unwrap())
}

fn drill_back() -> Actor {
    Actor::BackEnd(BackEndId::parse("drill-ccms").unwrap())
}

fn register_for_drills(actor: &Actor, key: u8, portals: &[Portal]) -> Command {
    Command::Registration(registration::Command::Register {
        registering: RegistrationTerms {
            holder: CallerId::from_actor(actor).unwrap(),
            key: KeyPin([key; 32]),
            portals: portals.to_vec(),
            drill: true,
            limited: false,
            lifts: [].into(),
        },
        reason: "test".to_owned(),
    })
}

pub(crate) fn open_named(name: &str, duration_ms: u64, with_participants: bool) -> Command {
    Command::Session(Step::OpenShadow {
        session: session(name),
        duration_ms,
        with_participants,
    })
}

pub(crate) fn cancel(name: &str) -> Command {
    Command::Session(Step::CancelShadow {
        session: session(name),
        reason: "called off".to_owned(),
    })
}

/// Session 1, with drill callers, a canary, and a grant for shadow drills with firm A. `AU1`, `AU2`
/// and `BU1` have apps.
pub(crate) fn ready() -> World {
    let mut world = World::in_session_1();
    for who in ["AU1", "AU2", "BU1"] {
        world.initiate(who, "first", false);
    }
    registered(&mut world, script_holder(), 50, &[]);
    for who in ["ann", "ben"] {
        for command in [
            register_for_drills(&drill_front(), 71, &[Portal::Ccms]),
            register_for_drills(&drill_back(), 72, &[]),
            canary::enable(),
        ] {
            world.done(&operator(who), command);
        }
    }
    let terms = standing(&world, &[ScriptOperation::Shadow, ScriptOperation::Canary]);
    granted(&mut world, &with_participant(terms, "A"));
    canary::initiate(&mut world, &canary::first());
    world.at(world.now.plus(MINUTE));
    world
}

/// Opens and confirms a shadow drill of an hour, and returns its serving branch.
pub(crate) fn start(main: &mut World, with_participants: bool) -> World {
    main.done(&script_actor(), open_named(SHADOW, HOUR, with_participants));
    let genesis = main.state.digests().full;
    let mut branch = main.fork_for(SHADOW, main.now);
    let first = Step::BranchStart {
        session: session(SHADOW),
        genesis,
    };
    branch.done(&node(), Command::Session(first));
    branch.start(SHADOW, main.now);
    let confirm = Step::ConfirmOpen {
        session: session(SHADOW),
        digest: genesis,
        verified: vec![NodeId(4), NodeId(5)],
    };
    main.done(&node(), Command::Session(confirm));
    branch
}

/// Closes the drill on both lines, and rolls it over as its runner.
pub(crate) fn finish(main: &mut World, branch: &mut World) {
    branch.close(SHADOW, main.now);
    main.close(SHADOW, branch.now);
    main.done(&script_actor(), roll_over(branch.evidence()));
}

fn plan(state: &State) -> &Plan {
    state.plan(&session(SHADOW)).unwrap()
}

#[test]
fn shadow_drill_ends_nothing_and_changes_no_account_on_the_main_line_i2_i10() {
    let mut main = ready();
    let token = main.card_token("AU2");
    let (login, _) = main.open_login("AU1", OtpOnline, "first", None);
    let service = |main: &World| {
        let header = main.state.header().clone();
        let counters = (header.generation, header.totp_floor, header.line_since);
        let sessions = (header.current, header.paused_for, header.business_day);
        (counters, sessions, main.state.digests().account)
    };
    let before = service(&main);
    let mut branch = start(&mut main, false);
    assert_eq!(service(&main), before);
    assert_eq!(main.state.serving_centre().unwrap().as_str(), "east");
    assert!(canary::log_in(&mut branch, "old").is_some());
    finish(&mut main, &mut branch);
    assert_eq!(plan(&main.state).phase, Phase::RolledOver);
    assert_eq!(main.state.header().shadow, None);
    assert_eq!(service(&main), before);
    assert!(main.is_live(token));
    let proof = main.factor("AU1", Method::Otp);
    assert!(issued(&main.end_login(login, proof, 1)));
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn tokens_ended_by_a_shadow_drill_are_detected() {
    assert_detected(
        Fault::ShadowEndsTokens,
        shadow_drill_ends_nothing_and_changes_no_account_on_the_main_line_i2_i10,
    );
}

#[test]
fn first_entry_drops_the_copied_tokens_codes_approvals_and_notices() {
    let mut main = ready();
    let token = main.card_token("AU2");
    let (login, _) = main.open_login("AU1", OtpOnline, "first", None);
    main.request_activation("BU2");
    main.approve(Act::Open(session("S2")));
    let other = standing(&main, &[ScriptOperation::SwitchOver]);
    main.done(&operator("ann"), crate::operators::approval::grant(&other));
    let branch = start(&mut main, false);
    let kept = |world: &World| {
        let (state, now) = (&world.state, world.now);
        [
            world.is_live(token),
            state.login(&login, now).is_some(),
            state.activation(&id("BU2"), now).is_some(),
            state.approvals(&Act::Open(session("S2"))).is_some(),
            state.pending(now).next().is_some(),
            !state.outbox().is_empty(),
        ]
    };
    assert_eq!(kept(&main), [true; 6]);
    assert_eq!(kept(&branch), [false; 6]);
    assert!(shadow::is_branch(&branch.state) && !shadow::is_branch(&main.state));
    for world in [&main, &branch] {
        let restored = State::from_rows(world.state.rows()).unwrap();
        assert_eq!(restored.digests(), world.state.digests());
    }
}

#[test]
fn rollover_of_a_shadow_drill_places_no_hold_and_sends_no_notice() {
    let mut main = ready();
    let mut branch = start(&mut main, false);
    let change = change::Command::Password {
        token: canary::log_in(&mut branch, "old").unwrap(),
        verdict: canary::verdict(&branch, "old"),
        password: encrypted("new"),
        reason: Reason::LostOrCompromised,
        kept: None,
        is_refused: false,
    };
    branch.done(&script_actor(), Command::Change(change));
    finish(&mut main, &mut branch);
    assert_eq!(branch.evidence().must_repeat.len(), 1);
    assert_eq!(main.state.holds().count(), 0);
    assert!(plan(&main.state).notifications().is_none());
    assert!(canary::log_in(&mut main, "old").is_some());
}

#[test]
fn shadow_drill_needs_a_script_a_new_id_and_a_valid_duration() {
    let mut main = ready();
    let by_operator = main.rejected(&operator("ann"), open_named(SHADOW, HOUR, false));
    assert_eq!(by_operator, Rejection::NotAllowed);
    for (name, duration_ms) in [
        ("S2", HOUR),
        ("daily", HOUR),
        (SHADOW, *shadow::DURATION_MS.start() - 1),
        (SHADOW, *shadow::DURATION_MS.end() + 1),
    ] {
        let refused = main.rejected(&script_actor(), open_named(name, duration_ms, false));
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    }
    assert_eq!(main.state.header().shadow, None);
    let mut branch = start(&mut main, false);
    let again = main.rejected(&script_actor(), open_named(SHADOW, HOUR, false));
    assert_eq!(again, Rejection::AlreadySo);
    let second = main.rejected(&script_actor(), open_named("shadow-2", HOUR, false));
    let running = session(SHADOW);
    assert_eq!(second, Rejection::RolloverPending { session: running });
    finish(&mut main, &mut branch);
    let reused = main.rejected(&script_actor(), open_named(SHADOW, HOUR, false));
    let phase = Phase::RolledOver;
    assert_eq!(reused, Rejection::WrongPhase { phase });
    main.done(&script_actor(), open_named("shadow-2", HOUR, false));
}

#[test]
fn shadow_drill_gives_way_to_a_scheduled_session_or_a_switchover() {
    let open = || open_named(SHADOW, 12 * HOUR, false);
    let mut main = ready();
    main.done(&script_actor(), open());
    assert_eq!(plan(&main.state).session.closes, SATURDAY_2200);
    let mut main = ready();
    main.done(&operator("ann"), crate::failover::centre::start("west"));
    let switching = main.rejected(&script_actor(), open());
    assert!(matches!(switching, Rejection::CentreSwitching { .. }));
    let mut main = ready();
    main.close("S1", SATURDAY_2200);
    let due = main.rejected(&script_actor(), open());
    assert!(matches!(due, Rejection::EarlierSessionOpen { .. }));
    main.open_session_2(SATURDAY_2200);
    let paused = main.rejected(&script_actor(), open());
    assert!(matches!(paused, Rejection::RolloverPending { .. }));
}

/// Either would end every token on the main line.
#[test]
fn shadow_drill_cannot_be_abandoned_or_given_up_by_force() {
    let mut main = ready();
    start(&mut main, false);
    let reason = "the west is dark".to_owned();
    for step in [
        Step::Abandon {
            session: session(SHADOW),
            refused: vec![NodeId(4), NodeId(5)],
            reason: reason.clone(),
        },
        Step::Resume {
            session: session(SHADOW),
            fencing: Fencing::Hook,
            reason,
        },
    ] {
        let refused = main.rejected(&operator("ann"), Command::Session(step));
        assert_eq!(refused, Rejection::NotAllowed);
    }
    assert_eq!(plan(&main.state).phase, Phase::Open);
}

#[test]
fn shadow_drill_is_recorded_as_passed_only_under_its_own_kind_after_its_rollover() {
    let record = |kind| {
        Command::Script(script::Command::RecordDrill(DrillResult {
            kind,
            session: Some(session(SHADOW)),
            passed: true,
            bundle: Digest([5; 32]),
            detail: String::new(),
            not_tested: None,
            ended: None,
        }))
    };
    let mut main = ready();
    let mut branch = start(&mut main, false);
    let early = main.rejected(&script_actor(), record(DrillKind::Shadow));
    assert_eq!(early, Rejection::WrongPhase { phase: Phase::Open });
    finish(&mut main, &mut branch);
    let as_pausing = main.rejected(&operator("ann"), record(DrillKind::Planned));
    assert_eq!(as_pausing, Rejection::NoSuchSession);
    main.done(&script_actor(), record(DrillKind::Shadow));
}
