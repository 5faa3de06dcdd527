//! The primary resumes when a session at the secondary is missed, ends early or is given up.

use crate::calendar::reschedule::{set, weekly};
use crate::calendar::time_zone::drill_on;
use crate::operators::approval::{granted, registered, script_actor, script_holder};
use crate::sessions::unplanned::{adopt, order_by, serving};
use crate::world::*;
use domain::access::script::ScriptOperation;
use domain::apply::planted::Fault;
use domain::apply::rules::{V4, V5};
use domain::auth::totp;
use domain::auth::used_steps::paused_until;
use domain::drill::records;
use domain::removal::AccessTarget;
use domain::schedule::calendar::due_session;
use domain::schedule::session::resume::{DEFERRAL_MS, OPENING_GRACE_MS, overdue};
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{Act, Command as Step, Ending, Fencing, Phase, Plan};
use domain::{Command, NodeId, Rejection, UnixMs};

const MONDAY: &str = "day-2023-06-12";

pub(crate) fn miss(refused: &[u64]) -> Command {
    Command::Session(Step::Miss {
        session: session("S2"),
        refused: refused.iter().copied().map(NodeId).collect(),
    })
}

fn defer() -> Command {
    Command::Session(Step::DeferResume {
        session: session("S2"),
    })
}

fn open() -> Command {
    Command::Session(Step::Open {
        session: session("S2"),
    })
}

fn resume(fencing: Fencing) -> Command {
    Command::Session(Step::Resume {
        session: session("S2"),
        fencing,
        reason: "the west is dark".to_owned(),
    })
}

/// Resumes the primary without the secondary, with two operators' approvals.
pub(crate) fn force(world: &mut World, fencing: Fencing) {
    world.approve(fencing.act(session("S2")));
    world.done(&operator("ann"), resume(fencing));
}

/// An always-open service that has just stopped for session 2. `AU1` has an app.
fn stopped(version: u32) -> World {
    let mut world = always_open(version);
    world.initiate("AU1", "first", false);
    world.close("open", SATURDAY_2200);
    world
}

/// Like `stopped`, at the end of the time allowed for the opening.
pub(crate) fn overdue_drill() -> World {
    let mut world = stopped(V5);
    world.at(SATURDAY_2200.plus(OPENING_GRACE_MS));
    world
}

fn monday_at(hour: u64) -> UnixMs {
    MONDAY_0800.plus((hour - 8) * HOUR)
}

/// Business from 08:00 to 20:00, and session 2 in these hours of Monday.
fn monday_timetable((opens, closes): (u64, u64)) -> String {
    let (opens, closes) = (format!("{opens}:00"), format!("{closes}:00"));
    weekly("08:00", "20:00") + &drill_on("2023-06-12", "S2", &opens, &closes)
}

/// Monday at the opening time of session 2, with business closed.
fn stopped_on_monday(version: u32, hours: (u64, u64)) -> World {
    let mut world = World::serving(&monday_timetable(hours), version, (MONDAY, MONDAY_0800));
    world.close(MONDAY, monday_at(hours.0));
    world
}

fn is_overdue(world: &World, at: UnixMs) -> bool {
    overdue(&world.state, at).is_some()
}

fn plan(world: &World) -> &Plan {
    world.state.plan(&session("S2")).unwrap()
}

/// Starts the session that is due, as the leader would. Returns its id and closing time.
fn start_due(world: &mut World) -> (String, UnixMs) {
    let due = due_session(&world.state, world.now).unwrap();
    world.start(due.id.as_str(), world.now);
    let open = &world.state.open_session(world.now).unwrap().session;
    (open.id.to_string(), open.closes)
}

#[test]
fn always_open_service_resumes_after_a_missed_session_and_records_it() {
    let mut world = stopped(V5);
    world.approve(Act::Open(session("S2")));
    world.at(SATURDAY_2200.plus(OPENING_GRACE_MS - 1));
    let early = world.rejected(&node(), miss(&[4, 5]));
    assert_eq!(early, Rejection::ChangedSince);
    world.at(SATURDAY_2200.plus(OPENING_GRACE_MS));
    world.done(&node(), miss(&[4, 5]));
    assert_eq!(plan(&world).ending(), Some(Ending::Missed));
    assert!(!plan(&world).served_on_main_line());
    assert!(!plan(&world).awaits_evidence(&world.state));
    let record = records(&world.state).next().unwrap();
    assert!(record.missed && !record.result.passed);
    assert_eq!(record.result.session, Some(session("S2")));
    assert_eq!(start_due(&mut world).0, AFTER_DRILL);
    assert!(world.accepts_step("AU1", totp::step(world.now)), "no pause");
    // The session can no longer open, with or without the primary.
    let over = Rejection::WrongPhase {
        phase: Phase::Abandoned,
    };
    assert_eq!(world.rejected(&operator("ann"), open()), over);
    let order = order_by(operator("ann"), &world.state, world.now);
    assert_eq!(order, Err(over));
}

#[test]
fn always_open_service_resumes_between_a_missed_drill_and_one_that_follows_directly() {
    let timetable = |second_closes| {
        let first = drill_on("2023-06-10", "S2", "22:00", "23:00");
        let second = drill_on("2023-06-10", "S3", "23:00", second_closes);
        let second = second.replace("[[day]]\ndate = 2023-06-10\n", "");
        format!("always_open = true\n{first}{second}")
    };
    let mut world = World::serving(&timetable("23:30"), V5, ("open", SATURDAY_1800));
    world.close("open", SATURDAY_2200);
    world.at(SATURDAY_2200.plus(OPENING_GRACE_MS));
    world.done(&node(), miss(&[4, 5]));
    let (id, closes) = start_due(&mut world);
    assert_eq!(closes, SATURDAY_2200.plus(HOUR));
    world.done(&operator("ann"), set(&timetable("23:45")));
    let open = &world.state.open_session(world.now).unwrap().session;
    assert_eq!((open.id.as_str(), open.closes), (id.as_str(), closes));
    world.close(&id, closes);
    assert_eq!(due_session(&world.state, closes).unwrap().id, session("S3"));
}

#[test]
fn session_is_missed_only_by_a_node_with_a_majority_of_promises() {
    let mut world = overdue_drill();
    for too_few in [&[][..], &[4], &[4, 4], &[1, 2, 3, 4]] {
        let refused = world.rejected(&node(), miss(too_few));
        assert_eq!(refused, Rejection::EvidenceDiffers, "{too_few:?}");
    }
    let by_operator = world.rejected(&operator("ann"), miss(&[4, 5, 6]));
    assert_eq!(by_operator, Rejection::NotAllowed);
    assert_eq!(world.state.plan(&session("S2")), None);
    assert_eq!(records(&world.state).count(), 0);
}

#[test]
#[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
fn resuming_without_promises_is_detected() {
    assert_detected(
        Fault::MissedWithoutPromises,
        session_is_missed_only_by_a_node_with_a_majority_of_promises,
    );
}

#[test]
fn version_4_waits_for_the_whole_window() {
    let mut world = stopped(V4);
    world.at(SATURDAY_2200.plus(30 * MINUTE));
    assert!(!is_overdue(&world, world.now));
    world.open_session_2(world.now);
}

#[test]
fn time_for_the_opening_counts_from_the_primarys_stop() {
    let mut world = always_open(V5);
    let late = SATURDAY_2200.plus(10 * MINUTE);
    assert!(!is_overdue(&world, late));
    world.close("open", late);
    assert!(!is_overdue(&world, late.plus(OPENING_GRACE_MS - 1)));
    assert!(is_overdue(&world, late.plus(OPENING_GRACE_MS)));
    world.open_session_2(late);
    assert!(!is_overdue(&world, late.plus(OPENING_GRACE_MS)));
}

/// The secondary may have promised not to open it, although `Miss` is not in the log yet.
#[test]
fn overdue_session_is_neither_opened_nor_deferred() {
    let mut world = overdue_drill();
    world.approve(Act::Open(session("S2")));
    for command in [open(), defer()] {
        let refused = world.rejected(&operator("ann"), command);
        assert!(matches!(refused, Rejection::OutsideSession { .. }));
    }
    world.done(&node(), miss(&[4, 5]));
}

#[test]
fn granted_runner_defers_the_resumption_until_it_stops_renewing() {
    let mut world = stopped(V5);
    registered(&mut world, script_holder(), 50, &[]);
    let mut terms = crate::operators::approval::terms(&world);
    granted(&mut world, &terms);
    let refused = world.rejected(&script_actor(), defer());
    assert_eq!(refused, Rejection::NotGranted);
    terms.deeds.insert(ScriptOperation::OpenUnplanned);
    granted(&mut world, &terms);
    for _ in 0..3 {
        world.at(world.now.plus(30_000));
        world.done(&script_actor(), defer());
    }
    assert!(world.state.grants().all(|grant| grant.used == 0));
    let lapses = world.now.plus(DEFERRAL_MS);
    world.at(lapses.minus(1));
    let early = world.rejected(&node(), miss(&[4, 5]));
    assert_eq!(early, Rejection::ChangedSince);
    world.at(lapses);
    world.done(&node(), miss(&[4, 5]));
}

#[test]
fn business_resumes_after_a_missed_session_until_its_usual_closing_time() {
    for (hours, expected) in [
        ((12, 13), "day-2023-06-12.2"),
        ((19, 20), "S2.resumed"),
        ((19, 21), "S2.resumed"),
    ] {
        let mut world = stopped_on_monday(V5, hours);
        world.at(world.now.plus(OPENING_GRACE_MS));
        world.done(&node(), miss(&[4, 6]));
        assert_eq!(start_due(&mut world), (expected.to_owned(), monday_at(20)));
        let token = world.card_token("AU1");
        // Setting the timetable again does not undo the early start.
        world.done(&operator("ann"), set(&monday_timetable(hours)));
        assert!(world.is_live(token) && world.state.open_session(world.now).is_ok());
    }
}

#[test]
fn session_outside_business_hours_can_open_late() {
    for hours in [(20, 21), (21, 22)] {
        let mut world = stopped_on_monday(V5, hours);
        let late = world.now.plus(30 * MINUTE);
        assert!(!is_overdue(&world, late), "{hours:?}");
        world.open_session_2(late);
    }
    let world = stopped_on_monday(V5, (19, 21));
    assert!(is_overdue(&world, monday_at(20).minus(1)));
    assert!(!is_overdue(&world, monday_at(20)));
}

#[test]
fn session_between_listed_ones_interrupts_business_only_if_business_came_before() {
    let listed = |id: &str, centre: &str, purpose: &str, opens: u32| {
        let closes = opens + 1;
        format!(
            "[[day.session]]\nid = '{id}'\ncentre = '{centre}'\npurpose = '{purpose}'\n\
             opens = '{opens}:00'\ncloses = '{closes}:00'\n"
        )
    };
    for (before, interrupts) in [("business", true), ("connectivity-test", false)] {
        let timetable = "[[day]]\ndate = 2023-06-12\n".to_owned()
            + &listed("S1", "east", before, 11)
            + &listed("S2", "west", "drill", 12)
            + &listed("S3", "east", "business", 13);
        let mut world = World::serving(&timetable, V5, ("S1", monday_at(11)));
        world.close("S1", monday_at(12));
        assert_eq!(is_overdue(&world, world.now.plus(MINUTE)), interrupts);
    }
}

#[test]
fn business_resumes_after_an_early_rollover_from_version_5() {
    for (version, expected) in [(V4, "S2"), (V5, "day-2023-06-12.2")] {
        let mut main = stopped_on_monday(version, (12, 13));
        main.open_session_2(main.now);
        let mut branch = main.branch();
        let early = main.now.plus(10 * MINUTE);
        branch.close("S2", early);
        main.close("S2", early);
        let due = |main: &World| due_session(&main.state, early).unwrap().id;
        assert_eq!(due(&main), session("S2"));
        main.done(&node(), roll_over(branch.evidence()));
        assert_eq!(due(&main), session(expected));
    }
}

#[test]
fn missed_session_cannot_be_moved_under_the_same_id() {
    let mut world = stopped_on_monday(V5, (12, 13));
    world.at(world.now.plus(OPENING_GRACE_MS));
    world.done(&node(), miss(&[4, 5]));
    let refused = world.rejected(&operator("ann"), set(&monday_timetable((14, 15))));
    assert!(
        matches!(&refused, Rejection::BadValues(problems) if problems[0].contains("missed")),
        "{refused:?}"
    );
}

#[test]
fn session_that_a_wrong_clock_missed_stays_missed_after_the_repair() {
    let mut world = overdue_drill();
    world.done(&node(), miss(&[4, 5]));
    crate::log_entries::clock_repair::repair(&mut world, SATURDAY_2000);
    assert_eq!(plan(&world).ending(), Some(Ending::Missed));
    assert_eq!(start_due(&mut world), ("open".to_owned(), SATURDAY_2200));
    world.close("open", SATURDAY_2200);
    assert_eq!(start_due(&mut world).0, AFTER_DRILL);
}

#[test]
fn forced_resume_needs_two_approvals_of_its_own_fencing_and_pauses_codes_s34() {
    let (hook, split) = (Fencing::Hook, Fencing::SplitBrainAccepted);
    for (fencing, other) in [(hook, split), (split, hook)] {
        let (mut main, _branch) = drill();
        main.at(SATURDAY_2200.plus(10 * MINUTE));
        main.approve(other.act(session("S2")));
        let refused = main.rejected(&operator("ann"), resume(fencing));
        assert_eq!(refused, Rejection::NotApproved { have: 0, need: 2 });
        let by_node = main.rejected(&node(), resume(other));
        assert_eq!(by_node, Rejection::NotAllowed);
        assert_eq!(main.state.header().paused_for, Some(session("S2")));
        force(&mut main, fencing);
        assert_eq!(main.state.header().paused_for, None);
        assert_eq!(plan(&main).ending(), Some(Ending::Forced(fencing)));
        assert!(plan(&main).awaits_evidence(&main.state));
        assert!(paused_until(&main.state, main.now).is_some());
        let again = main.rejected(&operator("ann"), resume(fencing));
        assert_eq!(again, Rejection::AlreadySo);
    }
}

/// Closes the returned branch, and checks that its suspension of `AU2` reaches the serving primary.
fn check_late_evidence(mut main: World, mut branch: World) {
    branch.suspend(&operator("ann"), None, "AU2");
    let returned = main.now.plus(5 * MINUTE);
    branch.at(returned);
    let step = totp::step(returned);
    assert!(branch.accepts_step("AU1", step));
    branch.close("S2", returned);
    main.at(returned);
    let tokens = ["AU1", "AU2"].map(|who| main.card_token(who));
    main.done(&node(), roll_over(branch.evidence()));
    let held: Vec<_> = main.state.holds().map(|hold| hold.of.clone()).collect();
    assert_eq!(held, [AccessTarget::Account(id("AU2"))]);
    assert_eq!(tokens.map(|token| main.is_live(token)), [true, false]);
    assert_eq!(paused_until(&main.state, returned), None);
    assert!(!main.accepts_step("AU1", step), "I6");
    assert!(matches!(plan(&main).ending(), Some(Ending::Forced(_))));
    assert_eq!(main.state.header().current, Some(session(AFTER_DRILL)));
}

#[test]
fn late_evidence_holds_suspended_accounts_and_ends_only_their_tokens() {
    let mut main = stopped(V5);
    main.open_session_2(SATURDAY_2200);
    let branch = main.branch();
    force(&mut main, Fencing::SplitBrainAccepted);
    start_due(&mut main);
    check_late_evidence(main, branch);
}

#[test]
fn unplanned_branch_is_adopted_after_a_forced_resume_without_pausing_the_primary() {
    let mut main = stopped(V5);
    main.approve(Act::Open(session("S2")));
    let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
    let branch = serving(&main, &order);
    force(&mut main, Fencing::SplitBrainAccepted);
    assert!(plan(&main).was_never_opened());
    assert!(paused_until(&main.state, main.now).is_some());
    start_due(&mut main);
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    assert!(plan(&main).awaits_evidence(&main.state));
    check_late_evidence(main, branch);
}

#[test]
fn session_that_has_not_begun_cannot_be_given_up_by_force() {
    let mut world = always_open(V5);
    world.approve(Act::Resume(session("S2")));
    let refused = world.rejected(&operator("ann"), resume(Fencing::SplitBrainAccepted));
    assert!(matches!(refused, Rejection::OutsideSession { .. }));
    assert_eq!(world.state.plan(&session("S2")), None);
}
