//! The centre of future sessions after a switchover or promotion, and the related lint findings
//! (R18, R49).

use crate::failover::centre::{begin, signed_order, terms};
use crate::world::*;
use domain::schedule::calendar::{Calendar, SessionsToMove, Severity, Timetable};
use domain::schedule::session::{Act, Command as Plan};
use domain::topology::centre;
use domain::{CentreName, Command, Rejection};

/// A business session on Monday, explicitly at east.
const MONDAY: &str = r#"
[[day]]
heading = "12 June 2023 (Monday)"

[[day.session]]
id = "monday"
centre = "east"
opens = "08:00"
closes = "20:00"
"#;

fn name(text: &str) -> CentreName {
    CentreName::parse(text).unwrap()
}

fn set(world: &mut World, calendar: Calendar) {
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
}

fn with_a_monday() -> World {
    let mut world = World::founded();
    let timetable = Timetable::parse(&format!("{TIMETABLE}{MONDAY}")).unwrap();
    set(&mut world, Calendar::new(timetable, [].into()));
    world
}

fn promoted(world: &mut World) {
    let certificate = signed_order(world, terms(world), &["ann", "ben"]);
    world.done(&node(), begin(certificate));
}

fn switched(world: &mut World, to: &str) {
    let (to, reason) = (name(to), "a test".to_owned());
    let start = centre::Command::SwitchStart {
        to: to.clone(),
        reason,
    };
    world.done(&operator("ann"), Command::Centre(start));
    let done = centre::Command::SwitchDone { to };
    world.done(&node(), Command::Centre(done));
}

fn held_at(world: &World, id: &str) -> String {
    let primary = &world.state.primary().unwrap().name;
    let found = world.state.calendar().session(&session(id), primary);
    found.unwrap().centre.to_string()
}

/// The lint findings about centres, as severity, code and message.
fn centre_findings(world: &World) -> Vec<(Severity, String, String)> {
    let found = domain::schedule::calendar::lint_for_cluster(
        &world.state,
        world.state.calendar(),
        world.now,
    );
    let of_centres = found
        .into_iter()
        .filter(|one| ["CENTRE_WITHOUT_NODES", "ROLE_HAS_MOVED"].contains(&one.code.as_str()));
    of_centres
        .map(|one| (one.severity, one.code, one.what))
        .collect()
}

#[test]
fn promotion_moves_business_sessions_to_the_new_primary() {
    let mut world = with_a_monday();
    promoted(&mut world);
    assert_eq!(held_at(&world, "monday"), "west");
    assert_eq!(
        held_at(&world, "S1"),
        "east",
        "a test session stays at its centre"
    );
    let promotion = world.rows.last().and_then(|row| row.detail.as_deref());
    assert!(promotion.unwrap().ends_with("go with the role: 1"));
    world.start("monday", MONDAY_0800);
    assert!(world.state.open_session(world.now).is_ok());
}

#[test]
fn business_sessions_follow_the_primary_through_switchovers() {
    let mut world = with_a_monday();
    switched(&mut world, "west");
    assert_eq!(held_at(&world, "monday"), "west");
    let [(severity, _, east), (_, _, west)] = &centre_findings(&world)[..] else {
        panic!("{:?}", centre_findings(&world));
    };
    assert_eq!(*severity, Severity::Warning);
    assert!(east.contains("S2") || west.contains("S2"));
    switched(&mut world, "east");
    assert_eq!(held_at(&world, "monday"), "east");
    assert_eq!(
        centre_findings(&world),
        [],
        "the centres have their original roles again"
    );
}

#[test]
fn timetable_check_reports_sessions_scheduled_at_a_lost_centre_until_they_are_moved() {
    let mut world = with_a_monday();
    assert_eq!(centre_findings(&world), []);
    promoted(&mut world);
    let found = centre_findings(&world);
    let [
        (Severity::Error, nowhere, lost),
        (Severity::Warning, turned, drill),
    ] = &found[..]
    else {
        panic!("{found:?}");
    };
    assert_eq!(nowhere, "CENTRE_WITHOUT_NODES");
    assert!(lost.contains("S1, S3"), "{lost}");
    assert!(lost.contains("calendar move --from east --to west"));
    assert_eq!(turned, "ROLE_HAS_MOVED");
    assert!(drill.contains("west, now the primary"), "{drill}");
    assert!(drill.contains("S2") && !drill.contains("monday"), "{drill}");

    let calendar = world.state.calendar();
    let (calendar, changed) =
        calendar.moved(&name("east"), &name("west"), world.now, SessionsToMove::All);
    assert_eq!(changed, 2);
    set(&mut world, calendar);
    assert_eq!(centre_findings(&world), []);
    world.start("S1", SATURDAY_1800);
}

#[test]
fn promotion_neither_moves_nor_warns_about_sessions_that_are_past_or_already_started() {
    let mut world = with_a_monday();
    world.start("S1", SATURDAY_1800);
    world.close("S1", SATURDAY_2000);
    world.start("S3", SATURDAY_2300);
    promoted(&mut world);
    let found = centre_findings(&world);
    assert_eq!(found, [], "S2 is in the past, and S3 has started");
    assert_eq!(held_at(&world, "S1"), "east");
}

#[test]
fn session_at_a_centre_that_has_no_nodes_cannot_be_approved_or_opened() {
    let mut world = with_a_monday();
    promoted(&mut world);
    let before = world.state.digests().account;
    let primary = name("west");
    let planned = world.state.calendar().session(&session("S1"), &primary);
    let approve = Plan::Approve {
        act: Act::Open(session("S1")),
        plan: domain::schedule::session::Plan::digest_of(&planned.unwrap()),
    };
    let open = Plan::Open {
        session: session("S1"),
    };
    for command in [approve, open] {
        let refused = world.rejected(&operator("ann"), Command::Session(command));
        let centre = name("east");
        assert_eq!(refused, Rejection::CentreWithoutNodes { centre });
    }
    assert_eq!(world.state.header().paused_for, None);
    assert_eq!(world.state.digests().account, before);
}

#[test]
fn finding_about_an_entry_is_distant_until_a_week_before_its_day() {
    let calendar = Calendar::new(Timetable::parse(MONDAY).unwrap(), [].into());
    let monday = calendar.session(&session("monday"), &name("east")).unwrap();
    let distant = |days: u64| -> Vec<String> {
        let now = monday.opens.minus(days * 86_400_000);
        let mut found = calendar.lint(now, &name("east"));
        found.retain(|one| one.is_distant(&calendar, now));
        found.into_iter().map(|one| one.code).collect()
    };
    assert_eq!(distant(8), ["NO_SOURCE"]);
    assert!(distant(7).is_empty());
}
