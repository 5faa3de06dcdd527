//! Confirming access in a review, and what the access report says of it.

mod schedule;

use std::collections::BTreeSet;

use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules::V8;
use domain::audit::Kind;
use domain::directory::access_review::{is_open, last_review};
use domain::directory::account::{self, Account, By};
use domain::directory::change_request::confirm::{self, NewConfirmation, WAITING_MAX};
use domain::directory::change_request::{
    self, Act, ChangeRequest, Decision, REQUESTS_PER_PARTICIPANT_MAX, batch_step_up,
};
use domain::{Actor, ChangeRequestId, Command, Digest, Outcome, Rejection, Row, State, UnixMs};

use super::access_history::report;
use super::roles::declare;
use crate::world::*;

type Ids = BTreeSet<ChangeRequestId>;

const STAFF: [&str; 4] = ["AU1", "AU2", "AU3", "AU4"];
const DEALER: &str = "ccms/dealer";
const CLERK: &str = "ccms/clerk";

fn result(outcome: Outcome) -> Result<(), Rejection> {
    match outcome.result {
        ApplyResult::Done(_) => Ok(()),
        ApplyResult::Rejected(rejection) => Err(rejection),
        other @ ApplyResult::FailedAttempt(_) => panic!("{other:?}"),
    }
}

fn account(world: &World, who: &str) -> Account {
    world.state.account(&id(who)).unwrap().clone()
}

fn grant(world: &mut World, who: &str, role: &str) {
    world.apply_change(who, Act::GrantRole(role.parse().unwrap()));
}

fn remove_role(world: &mut World, token: Digest, who: &str, role: &str) {
    let command = account::Command::RemoveRole {
        account: id(who),
        token: Some(token),
        role: role.parse().unwrap(),
        reason: "review".to_owned(),
    };
    world.done(&front(), Command::Account(command));
}

/// `AU1` and `AU2` have both roles. Also returns the tokens of the maker and the checker.
fn firm() -> (World, Digest, Digest) {
    let mut world = World::in_session_1();
    declare(&mut world, &["clerk", "dealer"], &[]);
    for who in ["AU1", "AU2"] {
        grant(&mut world, who, CLERK);
        grant(&mut world, who, DEALER);
    }
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    (world, maker, checker)
}

fn look(world: &mut World, users: &[&str]) -> Vec<NewConfirmation> {
    let rows = users.iter().map(|who| NewConfirmation {
        id: ChangeRequestId(world.next_id()),
        account: id(who),
        seen: confirm::access_etag(&world.state, &account(world, who)),
    });
    rows.collect()
}

fn submit_seen(
    world: &mut World,
    by: &Actor,
    token: Option<Digest>,
    accounts: Vec<NewConfirmation>,
) -> Result<Ids, Rejection> {
    let ids = accounts.iter().map(|one| one.id).collect();
    let before = world.state.change_requests().iter().count();
    let command = change_request::Command::MakeConfirmations {
        accounts,
        reason: "quarterly".to_owned(),
        token,
    };
    let made = result(world.submit(by, Command::ChangeRequest(command)));
    assert!(made.is_ok() || world.state.change_requests().iter().count() == before);
    made.map(|()| ids)
}

fn submit(world: &mut World, token: Digest, users: &[&str]) -> Result<Ids, Rejection> {
    let accounts = look(world, users);
    submit_seen(world, &front(), Some(token), accounts)
}

fn approve(world: &mut World, token: Digest, ids: &Ids) -> Result<(), Rejection> {
    world.step_up(token, batch_step_up(ids));
    let command = change_request::Command::DecideMany {
        ids: ids.clone(),
        decision: Decision::Approved,
        token,
    };
    result(world.submit(&front(), Command::ChangeRequest(command)))
}

fn review(world: &mut World, users: &[&str]) {
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    let ids = submit(world, maker, users).unwrap();
    approve(world, checker, &ids).unwrap();
}

fn confirmed(world: &World) -> Vec<&str> {
    let accounts = world.state.accounts();
    let reviewed = accounts.filter(|one| last_review(one).is_some());
    reviewed.map(|one| one.id.as_str()).collect()
}

#[test]
fn confirmation_changes_only_the_review_mark_and_mails_nobody_but_the_checker() {
    let (mut world, maker, checker) = firm();
    world.card_token("AU1");
    world.at(world.now.plus(MINUTE));
    let (before, mails) = (account(&world, "AU1"), world.state.outbox().len());
    let ids = submit(&mut world, maker, &STAFF).unwrap();
    assert_eq!(
        approve(&mut world, maker, &ids),
        Err(Rejection::MakerIsChecker)
    );
    assert_eq!(confirmed(&world), [""; 0]);
    approve(&mut world, checker, &ids).unwrap();
    assert_eq!(confirmed(&world), STAFF);
    let mut after = account(&world, "AU1");
    let last = last_review(&after).unwrap();
    let people = [By::Account(id("AD1")), By::Account(id("AD2"))];
    assert_eq!([last.maker.clone(), last.checker.clone()], people);
    assert_eq!((last.at, &last.roles), (world.now, &before.roles));
    after.review = None;
    assert_eq!(after, before);
    let mut new_mails = world.state.outbox().iter().skip(mails);
    assert!(new_mails.all(|mail| mail.account == id("AD2")));
}

#[test]
fn approval_reviews_the_removals_that_were_shown_but_not_the_checkers_own() {
    let (mut world, maker, checker) = firm();
    remove_role(&mut world, maker, "AU1", DEALER);
    remove_role(&mut world, checker, "AU1", CLERK);
    world.suspend(&front(), Some(maker), "AU3");
    world.suspend(&front(), Some(maker), "AU4");
    let ids = submit(&mut world, maker, &["AU1", "AU2", "AU3"]).unwrap();
    remove_role(&mut world, maker, "AU2", DEALER);
    approve(&mut world, checker, &ids).unwrap();
    let removals = world.state.reviews(world.now);
    let reviewed: Vec<_> = removals.map(|one| one.reviewed.is_some()).collect();
    assert_eq!(reviewed, [true, false, true, false, false]);
    let records = world.rows.iter().filter(|it| it.kind == Kind::ActReviewed);
    assert_eq!(Vec::from_iter(records.map(|it| &it.by)), ["AD2", "AD2"]);
}

#[test]
fn approval_leaves_out_accounts_that_changed_even_if_they_changed_back() {
    let (mut world, maker, checker) = firm();
    let ids = submit(&mut world, maker, &STAFF).unwrap();
    let only_changed: Ids = (world.state.change_requests().iter())
        .filter(|one| one.is_confirmation() && one.account == id("AU3"))
        .map(|one| one.id)
        .collect();
    world.card_token("AU1");
    remove_role(&mut world, maker, "AU2", DEALER);
    grant(&mut world, "AU2", DEALER);
    grant(&mut world, "AU3", DEALER);
    world.apply_change("AU4", Act::Delete);
    let refused = approve(&mut world, checker, &only_changed);
    assert_eq!(refused, Err(Rejection::ChangeRequestOutdated));
    approve(&mut world, checker, &ids).unwrap();
    assert_eq!(confirmed(&world), ["AU1"]);
    let requests = world.state.change_requests().iter();
    let left_out = requests.filter(|one| confirm::is_left_out(&world.state, world.now, one));
    assert_eq!(left_out.filter(|one| !one.open(world.now)).count(), 3);
    review(&mut world, &["AU2", "AU3"]);
    assert_eq!(confirmed(&world), ["AU1", "AU2", "AU3"]);
}

#[test]
fn maker_submits_only_what_they_saw_and_only_of_their_own_staff() {
    let (mut world, maker, _) = firm();
    let stale = look(&mut world, &["AU1", "AU3"]);
    grant(&mut world, "AU3", DEALER);
    let refused = submit_seen(&mut world, &front(), Some(maker), stale);
    assert_eq!(refused, Err(Rejection::ChangedSince));
    submit(&mut world, maker, &["AU2"]).unwrap();
    for (users, rejection) in [
        (["AU1", "BU1"], Rejection::OtherParticipant),
        (["AU1", "AD2"], Rejection::OtherParticipant),
        (["AU1", "AU1"], Rejection::DuplicateRequest),
        (["AU1", "AU2"], Rejection::DuplicateRequest),
    ] {
        assert_eq!(submit(&mut world, maker, &users), Err(rejection));
    }
    let requests = world.state.change_requests();
    let found = requests.iter().find(|it| it.is_confirmation());
    let act = found.unwrap().act.clone();
    let (_, made) = world.make(&front(), Some(maker), "AU3", act);
    assert_eq!(result(made), Err(Rejection::NotAllowed));
}

#[test]
fn operators_review_administrators_and_check_only_for_a_lone_one() {
    let (mut world, maker, _) = firm();
    let (ann, ben) = (operator("ann"), operator("ben"));
    let users = look(&mut world, &["AU1"]);
    let refused = submit_seen(&mut world, &ann, None, users);
    assert_eq!(refused, Err(Rejection::LookedAfterByAdmins));
    let admins = look(&mut world, &["AD1", "BD1"]);
    for request in submit_seen(&mut world, &ann, None, admins).unwrap() {
        let own = result(world.approve_change(&ann, None, request));
        assert_eq!(own, Err(Rejection::MakerIsChecker));
        result(world.approve_change(&ben, None, request)).unwrap();
    }
    let ids = submit(&mut world, maker, &["AU1"]).unwrap();
    let request = *ids.first().unwrap();
    let refused = result(world.approve_change(&ben, None, request));
    assert_eq!(refused, Err(Rejection::LookedAfterByAdmins));
    assert_eq!(confirmed(&world), ["AD1", "BD1"]);
    world.suspend(&ann, None, "AD2");
    result(world.approve_change(&ben, None, request)).unwrap();
    assert_eq!(confirmed(&world), ["AD1", "AU1", "BD1"]);
}

#[test]
fn branch_refuses_a_review() {
    let (mut main, maker, _) = firm();
    let ids = submit(&mut main, maker, &["AU1"]).unwrap();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut branch = main.branch();
    let (maker, checker) = (branch.card_token("AD1"), branch.card_token("AD2"));
    let refused = submit(&mut branch, maker, &["AU2"]);
    assert_eq!(refused, Err(Rejection::MainLineOnly));
    let refused = approve(&mut branch, checker, &ids);
    assert_eq!(refused, Err(Rejection::MainLineOnly));
    assert_eq!(confirmed(&branch), [""; 0]);
}

#[test]
fn confirmation_lifts_no_hold() {
    let (mut main, mut branch) = drill();
    let admin = branch.card_token("AD1");
    branch.suspend(&front(), Some(admin), "AU2");
    close_both(&mut main, &mut branch);
    main.done(&node(), roll_over(branch.evidence()));
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(main.state.is_held(&account(&main, "AU2")));
    review(&mut main, &["AU2"]);
    assert_eq!(confirmed(&main), ["AU2"]);
    assert!(main.state.is_held(&account(&main, "AU2")));
}

#[test]
fn confirmations_have_their_own_limit_and_leave_room_for_other_requests() {
    let (mut world, maker, _) = firm();
    let ids = submit(&mut world, maker, &["AU1"]).unwrap();
    let requests = world.state.change_requests();
    let others = requests.iter().count() - 1;
    let first = requests.get(ids.first().unwrap(), world.now).unwrap();
    let user = account(&world, "AU4");
    let rows = (1..WAITING_MAX).flat_map(|number| {
        let copy = Account {
            id: id(&format!("X{number}")),
            subject: None,
            ..user.clone()
        };
        let request = ChangeRequest {
            id: ChangeRequestId((u128::MAX - number as u128).to_be_bytes()),
            account: copy.id.clone(),
            basis: None,
            ..first.clone()
        };
        [
            Row::Account(Box::new(copy)),
            Row::ChangeRequest(Box::new(request)),
        ]
    });
    let rows: Vec<_> = rows.collect();
    world.state = State::from_rows(world.state.rows().chain(rows)).unwrap();
    const { assert!(WAITING_MAX > REQUESTS_PER_PARTICIPANT_MAX) };
    assert_eq!(submit(&mut world, maker, &["AU2"]), Err(Rejection::TooMany));
    let act = Act::GrantRole(DEALER.parse().unwrap());
    result(world.make(&front(), Some(maker), "AU3", act).1).unwrap();
    let stored = world.state.change_requests().iter().count();
    assert_eq!(stored, WAITING_MAX + others + 1);
}

/// The time of `AU1`'s last review in the report of `at`, and the lines that it covers.
fn reported(world: &World, at: UnixMs) -> Option<(UnixMs, Vec<String>)> {
    let report = report(world, at);
    let one = report.accounts().find(|one| one.account.id == id("AU1"))?;
    let covered = one.lines.iter().filter(|line| line.is_reviewed);
    let covered = covered.map(|line| line.value.clone()).collect();
    Some((one.review?.at, covered))
}

#[test]
fn report_has_the_review_of_its_own_time_and_not_for_a_role_granted_since() {
    let (mut world, maker, _) = firm();
    let mut times = Vec::new();
    for _ in 0..2 {
        world.at(world.now.plus(MINUTE));
        review(&mut world, &["AU1"]);
        times.push(world.now);
    }
    world.at(world.now.plus(MINUTE));
    remove_role(&mut world, maker, "AU1", DEALER);
    grant(&mut world, "AU1", DEALER);
    assert_eq!(reported(&world, times[0].minus(1)), None);
    let all = ["user", CLERK, DEALER].map(str::to_owned).to_vec();
    for at in &times {
        assert_eq!(reported(&world, *at), Some((*at, all.clone())));
    }
    let kept = all[..2].to_vec();
    assert_eq!(reported(&world, world.now), Some((times[1], kept)));
    // The console, and a report without the archived records, know only the stored review.
    let stored = last_review(&account(&world, "AU1")).unwrap().roles.clone();
    assert_eq!(stored, BTreeSet::from([CLERK.parse().unwrap()]));
}

#[test]
fn confirmation_of_a_suspended_account_ends_when_it_is_resumed() {
    let (mut world, maker, _) = firm();
    world.suspend(&front(), Some(maker), "AU1");
    review(&mut world, &["AU1", "AU2"]);
    let reviewed_at = world.now;
    world.at(world.now.plus(MINUTE));
    world.suspend(&front(), Some(maker), "AU2");
    assert_eq!(confirmed(&world), ["AU1", "AU2"]);
    for who in ["AU1", "AU2"] {
        world.apply_change(who, Act::Resume);
    }
    assert_eq!(confirmed(&world), ["AU2"]);
    assert!(is_open(&world.state, &account(&world, "AU1"), world.now));
    assert_eq!(reported(&world, world.now), None);
    assert_eq!(reported(&world, reviewed_at).unwrap().0, reviewed_at);
}
