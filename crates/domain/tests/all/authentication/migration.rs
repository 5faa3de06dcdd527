//! Migration from cards to OTP: the go-live date (R1, R2, R3), login methods per firm and account,
//! and enrolment with its deadline (R5, R6).

use std::collections::BTreeSet;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::Kind;
use domain::auth::factor::Method;
use domain::auth::migration::{
    self, Change, Command as MigrationCommand, Enrolment, Subject, Switch,
};
use domain::auth::portal::LandingOption;
use domain::directory::change_request::Act;
use domain::schedule::calendar::{Calendar, Day, Timetable};
use domain::{Answer, Command, Outcome, ParticipantId, Rejection, UnixMs};

const CARD: LandingOption = LandingOption::SmartcardOnlineAndReports;
const OTP: LandingOption = LandingOption::OtpOnline;

fn day(text: &str) -> Day {
    text.parse().unwrap()
}

fn local(text: &str) -> UnixMs {
    let (date, time) = text.split_once(' ').unwrap();
    day(date).at(time.parse().unwrap()).unwrap()
}

fn firm(name: &str) -> ParticipantId {
    ParticipantId::parse(name).unwrap()
}

fn approve_as(world: &mut World, who: &str, change: &Change) -> Outcome {
    let command = Command::Migration(MigrationCommand::Say {
        change: change.clone(),
        reason: "test".into(),
    });
    world.submit(&operator(who), command)
}

/// Approves the change as both operators, which applies it.
fn approve_by_both(world: &mut World, change: Change) {
    let first = approve_as(world, "ann", &change);
    assert_eq!(
        first.result,
        ApplyResult::Done(Answer::Approved { have: 1, need: 2 })
    );
    let second = approve_as(world, "ben", &change);
    assert_eq!(
        second.result,
        ApplyResult::Done(Answer::Approved { have: 2, need: 2 })
    );
}

fn switch(subject: Subject, method: Method, switch: Switch) -> Change {
    Change::Switch {
        of: subject,
        method,
        switch,
    }
}

/// Disables one account's login method, as an operator.
fn disable(world: &mut World, who: &str, method: Method, from: Option<UnixMs>) {
    let command = domain::directory::account::Command::DisableMethod {
        account: id(who),
        token: None,
        method,
        from,
        reason: "test".into(),
    };
    world.done(&operator("ann"), Command::Account(command));
}

fn schedule(date: &str) -> Change {
    Change::Schedule { date: day(date) }
}

fn approve(date: &str) -> Change {
    Change::Approve {
        date: day(date),
        reference: "SFC 2023/77".into(),
    }
}

fn postpone(date: &str) -> Change {
    Change::Postpone { date: day(date) }
}

fn off(method: Method, from: Option<UnixMs>, until: Option<UnixMs>) -> Rejection {
    Rejection::MethodOff {
        method,
        from,
        until,
    }
}

fn refused(outcome: &Outcome) -> Rejection {
    match &outcome.result {
        ApplyResult::Rejected(rejection) => rejection.clone(),
        other => panic!("{other:?}"),
    }
}

fn revealed_rejection(outcome: &Outcome) -> Rejection {
    match &outcome.result {
        ApplyResult::FailedAttempt(Answer::Refused(rejection)) => rejection.as_ref().clone(),
        other => panic!("{other:?}"),
    }
}

/// Starts the session of Monday 12 June.
fn monday(world: &mut World) {
    world.start("day-2023-06-12", MONDAY_0800);
}

#[test]
fn card_login_is_rejected_after_the_cutover_to_otp_even_with_the_right_password_r2() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    approve_by_both(&mut world, schedule("2023-06-12"));
    approve_by_both(&mut world, approve("2023-06-12"));
    world.at(world.now.plus(MINUTE));
    assert!(
        issued(&world.login("AU1", CARD, "friday")),
        "both methods work until go-live"
    );
    world.close("S1", SATURDAY_2000);
    monday(&mut world);
    let accounts = world.state.digests().account;
    let gone = off(Method::Smartcard, Some(local("2023-06-12 00:00")), None);
    for (who, password) in [("AU1", "friday"), ("AU2", "guess"), ("NOBODY", "guess")] {
        let refusal = world.begin_login(who, CARD, password);
        assert_eq!(refused(&refusal), gone, "{who}");
    }
    let admin = world.begin_login("AD1", LandingOption::SmartcardSecurity, "friday");
    assert_eq!(refused(&admin), gone);
    // No failure was counted. OTP logins still work, and so does the card as proof at initiation.
    assert_eq!(world.state.digests().account, accounts);
    assert!(issued(&world.login("AU1", OTP, "first")));
    world.initiate("AU2", "first", false);
    world.at(world.now.plus(MINUTE));
    assert!(issued(&world.login("AU2", OTP, "first")));
}

#[test]
fn scheduled_cutover_to_otp_does_not_disable_cards_until_it_is_approved_r1() {
    let mut world = World::in_session_1();
    approve_by_both(&mut world, schedule("2023-06-12"));
    world.close("S1", SATURDAY_2000);
    monday(&mut world);
    assert!(issued(&world.login("AU1", CARD, "friday")));
    let date = world
        .state
        .migration()
        .unapproved(world.now, &Default::default());
    assert_eq!(date, Some(day("2023-06-12")));
    // A late approval is rejected, so that go-live never starts in the middle of a day.
    let late = approve_as(&mut world, "ann", &approve("2023-06-12"));
    assert!(matches!(refused(&late), Rejection::BadValues(_)));
    approve_by_both(&mut world, postpone("2023-06-13"));
    approve_by_both(&mut world, approve("2023-06-13"));
    assert!(issued(&world.login("AU1", CARD, "friday")));
}

#[test]
fn cutover_to_otp_disables_cards_at_local_midnight_on_the_scheduled_date_r2_r14() {
    let timetable = r#"
[[day]]
heading = "11 June 2023 (Sunday)"

[[day.session]]
id = "N1"
centre = "east"
opens = "23:00"
closes = "23:59"
purpose = "drill"
"#;
    let mut world = World::founded();
    approve_by_both(&mut world, schedule("2023-06-11"));
    approve_by_both(&mut world, approve("2023-06-11"));
    let start = local("2023-06-11 00:00");
    let before = UnixMs(start.0 - 1);
    assert_eq!(
        world
            .state
            .migration()
            .off(Method::Smartcard, before, &Default::default()),
        None
    );
    let at = world
        .state
        .migration()
        .off(Method::Smartcard, start, &Default::default());
    assert_eq!(at, Some(off(Method::Smartcard, Some(start), None)));
    assert_eq!(
        world
            .state
            .migration()
            .off(Method::Otp, start, &Default::default()),
        None
    );
    // A method can be disabled while a login is in progress.
    approve_by_both(&mut world, Change::Withdraw);
    let calendar = Calendar::new(Timetable::parse(timetable).unwrap(), BTreeSet::new());
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
    world.start("N1", local("2023-06-11 23:00"));
    let half = local("2023-06-11 23:30");
    disable(&mut world, "AU1", Method::Smartcard, Some(half));
    world.at(UnixMs(half.0 - 1));
    assert!(issued(&world.login("AU1", CARD, "friday")));
    world.begin_login("AU1", CARD, "friday");
    world.now = half;
    let card = domain::CardNumber::parse("CARD-AU1").unwrap();
    let late = world.verify_login(domain::auth::login::Proof::Card(Some(
        domain::auth::factor::CardProof::bare(card),
    )));
    assert_eq!(
        revealed_rejection(&late),
        off(Method::Smartcard, Some(half), None)
    );
}

#[test]
fn cards_keep_working_if_the_cutover_to_otp_is_postponed_or_cancelled_r1_r3() {
    let mut world = World::in_session_1();
    approve_by_both(&mut world, schedule("2023-06-12"));
    approve_by_both(&mut world, approve("2023-06-12"));
    let again = approve_as(&mut world, "ann", &schedule("2023-06-20"));
    let date = day("2023-06-12");
    assert_eq!(refused(&again), Rejection::GoLiveScheduled { date });
    approve_by_both(&mut world, postpone("2023-06-19"));
    // Postponing clears the approval, which was for the old date.
    let go_live = world.state.migration().go_live.clone().unwrap();
    assert_eq!((go_live.date, go_live.approval), (day("2023-06-19"), None));
    let wrong = approve_as(&mut world, "ann", &approve("2023-06-12"));
    let date = day("2023-06-19");
    assert_eq!(refused(&wrong), Rejection::GoLiveScheduled { date });
    world.close("S1", SATURDAY_2000);
    monday(&mut world);
    assert!(issued(&world.login("AU1", CARD, "friday")));
    approve_by_both(&mut world, Change::Withdraw);
    let none = approve_as(&mut world, "ann", &Change::Withdraw);
    assert_eq!(refused(&none), Rejection::NoGoLive);
    assert!(issued(&world.login("AU1", CARD, "friday")));
}

#[test]
fn postponing_the_cutover_to_otp_after_it_took_effect_enables_cards_again_r3() {
    let mut world = World::in_session_1();
    approve_by_both(&mut world, schedule("2023-06-12"));
    approve_by_both(&mut world, approve("2023-06-12"));
    world.close("S1", SATURDAY_2000);
    monday(&mut world);
    refused(&world.begin_login("AU1", CARD, "friday"));
    approve_by_both(&mut world, postpone("2023-06-19"));
    assert!(issued(&world.login("AU1", CARD, "friday")));
}

#[test]
fn scheduling_the_cutover_to_otp_needs_matching_unexpired_approvals_by_two_operators_s34() {
    let mut world = World::in_session_1();
    let one = ApplyResult::Done(Answer::Approved { have: 1, need: 2 });
    assert_eq!(
        approve_as(&mut world, "ann", &schedule("2023-06-12")).result,
        one
    );
    assert_eq!(
        approve_as(&mut world, "ann", &schedule("2023-06-12")).result,
        one
    );
    assert_eq!(
        approve_as(&mut world, "ben", &schedule("2023-06-13")).result,
        one
    );
    assert_eq!(world.state.migration().go_live, None);
    // Approvals expire within half an hour.
    world.at(world.now.plus(30 * MINUTE));
    assert_eq!(world.state.proposals(world.now).count(), 0);
    assert_eq!(
        approve_as(&mut world, "ann", &schedule("2023-06-13")).result,
        one
    );
    assert_eq!(world.state.migration().go_live, None);
    let last = approve_as(&mut world, "ben", &schedule("2023-06-13"));
    assert_eq!(
        last.result,
        ApplyResult::Done(Answer::Approved { have: 2, need: 2 })
    );
    assert_eq!(
        world.state.migration().go_live.clone().unwrap().date,
        day("2023-06-13")
    );
    let rows = world.rows.iter().rev().take(2);
    let kinds: Vec<Kind> = rows.map(|row| row.kind).collect();
    assert_eq!(kinds, [Kind::GoLiveSet, Kind::MigrationProposed]);
}

#[test]
fn only_operators_can_schedule_the_cutover_to_otp_and_not_while_a_branch_is_open() {
    let mut world = World::in_session_1();
    let command = Command::Migration(MigrationCommand::Say {
        change: schedule("2023-06-12"),
        reason: "test".into(),
    });
    for actor in [front(), back(), node()] {
        assert_eq!(
            world.rejected(&actor, command.clone()),
            Rejection::NotAllowed
        );
    }
    let past = approve_as(&mut world, "ann", &schedule("2023-06-10"));
    assert!(matches!(refused(&past), Rejection::BadValues(_)));
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let fenced = approve_as(&mut world, "ann", &schedule("2023-06-12"));
    assert!(matches!(refused(&fenced), Rejection::BranchOpen { .. }));
    let mut branch = world.branch();
    let of_branch = approve_as(&mut branch, "ann", &schedule("2023-06-12"));
    assert_eq!(refused(&of_branch), Rejection::MainLineOnly);
}

#[test]
fn login_method_disabled_for_a_firm_is_reported_only_after_correct_credentials() {
    let mut world = World::in_session_1();
    world.initiate("AU2", "first", false);
    world.at(world.now.plus(MINUTE));
    let firm_a = Subject::Participant(firm("A"));
    approve_by_both(
        &mut world,
        switch(firm_a.clone(), Method::Smartcard, Switch::Off),
    );
    let gone = off(Method::Smartcard, Some(world.now), None);
    let guess = world.login("AU1", CARD, "guess");
    assert_eq!(
        guess.result,
        ApplyResult::FailedAttempt(Answer::CredentialsRejected)
    );
    let begun = world.begin_login("AU1", CARD, "friday");
    assert!(matches!(
        begun.result,
        ApplyResult::Done(Answer::LoginOpened { .. })
    ));
    let right = world.login("AU1", CARD, "friday");
    assert_eq!(revealed_rejection(&right), gone);
    // Another firm's cards and this firm's OTP logins still work.
    assert!(issued(&world.login("BU1", CARD, "friday")));
    assert!(issued(&world.login("AU2", OTP, "first")));
    approve_by_both(&mut world, switch(firm_a, Method::Smartcard, Switch::On));
    assert!(issued(&world.login("AU1", CARD, "friday")));

    let people = Subject::Participant(firm("A"));
    let from = world.now.plus(HOUR);
    approve_by_both(
        &mut world,
        switch(people.clone(), Method::Smartcard, Switch::OnFrom(from)),
    );
    let until = off(Method::Smartcard, None, Some(from));
    assert_eq!(
        revealed_rejection(&world.login("AU1", CARD, "friday")),
        until
    );
    let again = approve_as(
        &mut world,
        "ann",
        &switch(people, Method::Smartcard, Switch::OnFrom(from)),
    );
    assert_eq!(refused(&again), Rejection::AlreadySo);
    world.at(from);
    assert!(issued(&world.login("AU1", CARD, "friday")));
}

#[test]
fn otp_login_can_be_switched_off_for_the_whole_service_but_card_login_cannot_r55() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    let card = switch(Subject::Service, Method::Smartcard, Switch::Off);
    let refusal = approve_as(&mut world, "ann", &card);
    assert!(matches!(refused(&refusal), Rejection::BadValues(_)));
    approve_by_both(
        &mut world,
        switch(Subject::Service, Method::Otp, Switch::Off),
    );
    let refusal = world.begin_login("AU1", OTP, "first");
    assert!(matches!(
        refused(&refusal),
        Rejection::MethodOff {
            method: Method::Otp,
            ..
        }
    ));
    assert!(issued(&world.login("AU1", CARD, "friday")));
    let nobody = Subject::Participant(firm("Z"));
    let outcome = approve_as(&mut world, "ann", &switch(nobody, Method::Otp, Switch::Off));
    assert_eq!(refused(&outcome), Rejection::OtherParticipant);
}

/// A per-account migration change would bypass the maker and checker rules for accounts.
#[test]
fn command_that_switches_login_methods_for_a_firm_cannot_name_a_single_account_s34() {
    let subject = |name: &str, whose: &str| {
        serde_json::from_value::<Subject>(serde_json::json!({ name: whose }))
    };
    assert_eq!(
        subject("Participant", "A").unwrap(),
        Subject::Participant(firm("A"))
    );
    let refused = subject("Account", "AU1").unwrap_err().to_string();
    assert!(refused.contains("unknown variant `Account`"), "{refused}");
}

/// A timetable with only the annex's connectivity test, restricted to enrolled firms.
const ENROLLED: &str = r#"
[[day]]
heading = "10 June 2023 (Saturday)"

[[day.session]]
id = "S1"
centre = "east"
opens = "18:00"
closes = "20:00"
purpose = "connectivity-test"
enrolled_only = true
enrol_by = "2023-06-02"
not_enrolled_text = "This test is for participants that enrolled."
not_enrolled_text_zh_hant = "本測試只供已登記的參與者參加。"
"#;

fn enrolling(now: &str) -> World {
    let mut world = World::founded_at(local(now));
    let calendar = Calendar::new(Timetable::parse(ENROLLED).unwrap(), BTreeSet::new());
    world.done(&operator("ann"), Command::SetCalendar(Box::new(calendar)));
    world
}

fn enrol(who: &str, wanted: Enrolment) -> Command {
    Command::Migration(MigrationCommand::Enrol {
        participant: firm(who),
        session: session("S1"),
        wanted,
    })
}

#[test]
fn firm_can_enrol_for_a_test_session_until_the_end_of_the_deadline_day_r6() {
    let mut world = enrolling("2023-06-02 20:00");
    let ann = operator("ann");
    world.at(local("2023-06-02 23:59"));
    world.done(&ann, enrol("A", Enrolment::Enrolled));
    let again = world.rejected(&ann, enrol("A", Enrolment::Enrolled));
    assert_eq!(again, Rejection::AlreadySo);
    world.at(local("2023-06-03 00:00"));
    let late = world.rejected(&ann, enrol("B", Enrolment::Enrolled));
    let closed = Rejection::EnrolmentClosed {
        session: session("S1"),
        last: day("2023-06-02"),
    };
    assert_eq!(late, closed);
    // After the deadline, a firm can still withdraw but cannot enrol again.
    world.done(&ann, enrol("A", Enrolment::Withdrawn));
    assert_eq!(
        world.rejected(&ann, enrol("A", Enrolment::Enrolled)),
        closed
    );
    let none = world.rejected(&front(), enrol("A", Enrolment::Withdrawn));
    assert_eq!(none, Rejection::NotAllowed);
}

#[test]
fn user_learns_that_their_firm_is_not_enrolled_only_after_correct_credentials_r5() {
    let mut world = enrolling("2023-06-02 20:00");
    world.done(&operator("ann"), enrol("A", Enrolment::Enrolled));
    world.start("S1", SATURDAY_1800);
    assert!(issued(&world.login("AU1", CARD, "friday")));
    let guess = world.login("BU1", CARD, "guess");
    assert_eq!(
        guess.result,
        ApplyResult::FailedAttempt(Answer::CredentialsRejected)
    );
    let other = world.login("BU1", CARD, "friday");
    let text = Some("This test is for participants that enrolled.".to_owned());
    let text_zh_hant = Some("本測試只供已登記的參與者參加。".to_owned());
    let expected = Rejection::NotEnrolled { text, text_zh_hant };
    assert_eq!(revealed_rejection(&other), expected);
    let unknown = Command::Migration(MigrationCommand::Enrol {
        participant: firm("A"),
        session: session("S9"),
        wanted: Enrolment::Enrolled,
    });
    let rejection = world.rejected(&operator("ann"), unknown);
    assert_eq!(rejection, Rejection::NoSuchSession);
}

#[test]
fn otp_cutover_date_and_session_enrolments_survive_a_snapshot() {
    let mut world = World::in_session_1();
    let list = Box::new(revocation_list(1, 7, world.now, &[1]));
    world.done(&operator("ann"), Command::SetRevocationList(list));
    approve_by_both(&mut world, schedule("2023-06-12"));
    let before = world.state.digests().account;
    disable(&mut world, "AD2", Method::Otp, None);
    assert_ne!(world.state.digests().account, before);
    let terms = world.state.digests().account;
    world.done(&operator("ann"), enrol("A", Enrolment::Enrolled));
    assert_ne!(world.state.digests().account, terms);
    approve_as(&mut world, "ann", &approve("2023-06-12"));
    let rows: Vec<domain::Row> = world
        .state
        .rows()
        .map(|row| {
            domain::primitives::encoding::decode(&domain::primitives::encoding::encode(&row))
                .unwrap()
        })
        .collect();
    let restored = domain::State::from_rows(rows).unwrap();
    assert_eq!(restored.digests(), world.state.digests());
    assert!(restored.revocations().eq(world.state.revocations()));
    let (request, _) = world.make(&operator("ann"), None, "AD2", Act::Delete);
    world.approve_change(&operator("ben"), None, request);
    let gone = world.state.account(&id("AD2")).unwrap();
    assert_eq!(gone.methods, migration::Methods::default());
}

#[test]
fn timetable_validates_the_enrolment_deadline_and_rejection_message_of_a_session_r5_r6() {
    let timetable = Timetable::parse(ENROLLED).unwrap();
    let read = &timetable.sessions[0];
    assert_eq!(read.last_day_to_enrol(), day("2023-06-02"));
    let calendar = Calendar::new(timetable.clone(), BTreeSet::new());
    let again = Timetable::parse(&calendar.timetable_file()).unwrap();
    assert_eq!(again.sessions, timetable.sessions);
    for (line, other, problem) in [
        (
            "2023-06-02",
            "2023-06-11",
            "must not be after the session's day",
        ),
        ("2023-06-02", "2 June", "is not a date"),
        (
            "This test is for participants that enrolled.",
            "",
            "must have 1 to",
        ),
    ] {
        let problems = Timetable::parse(&ENROLLED.replace(line, other)).unwrap_err();
        let reported = problems
            .iter()
            .any(|reported| reported.to_string().contains(problem));
        assert!(reported, "{other}: {problems:?}");
    }
}
