//! Change requests that are made and decided together, and duplicates.

mod limits;

use std::collections::BTreeSet;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules::{V4, V5};
use domain::audit::Kind;
use domain::auth::change;
use domain::auth::login::{MAILS_PER_HOUR_MAX, STEP_UP_MAILS_PER_HOUR_MAX};
use domain::directory::change_request::{self, Act, Decision, NewAddress, batch_step_up};
use domain::directory::notice;
use domain::primitives::id::ChangeRequestId;
use domain::{Command, Digest, Rejection};

type Ids = BTreeSet<ChangeRequestId>;

fn two_admins() -> (World, Digest, Digest) {
    let mut world = World::in_session_1();
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    (world, maker, checker)
}

fn result(world: &mut World, command: change_request::Command) -> Result<(), Rejection> {
    let outcome = world.submit(&front(), Command::ChangeRequest(command));
    match outcome.result {
        ApplyResult::Done(_) => Ok(()),
        ApplyResult::Rejected(rejection) => Err(rejection),
        other @ ApplyResult::FailedAttempt(_) => panic!("{other:?}"),
    }
}

fn upload(world: &mut World, token: Digest, users: &[&str]) -> Result<Ids, Rejection> {
    let addresses = users.iter().map(|who| NewAddress {
        id: ChangeRequestId(world.next_id()),
        account: id(who),
        address: format!("{who}@new.example"),
    });
    let addresses: Vec<_> = addresses.collect();
    let ids = addresses.iter().map(|it| it.id).collect();
    let reason = "migration".to_owned();
    let command = change_request::Command::MakeAddresses {
        addresses,
        reason,
        token,
    };
    result(world, command).map(|()| ids)
}

fn decide(world: &mut World, token: Digest, ids: &Ids, as_: Decision) -> Result<(), Rejection> {
    let command = change_request::Command::DecideMany {
        ids: ids.clone(),
        decision: as_,
        token,
    };
    result(world, command)
}

fn has_new_address(world: &World, who: &str) -> bool {
    let email = world.state.account(&id(who)).unwrap().email.as_ref();
    email.is_some_and(|email| email.address.ends_with("@new.example"))
}

#[test]
fn one_step_up_approves_exactly_the_requests_that_it_names() {
    let (mut world, maker, checker) = two_admins();
    let mut all = upload(&mut world, maker, &["AU1", "AU2"]).unwrap();
    let shown = all.clone();
    all.extend(upload(&mut world, maker, &["AU3"]).unwrap());
    let fewer = shown.iter().copied().take(1).collect();
    world.step_up(checker, batch_step_up(&shown));
    for other in [&all, &fewer] {
        let refused = decide(&mut world, checker, other, Decision::Approved);
        assert_eq!(refused, Err(Rejection::StepUpRequired));
    }
    decide(&mut world, checker, &shown, Decision::Approved).unwrap();
    let changed = ["AU1", "AU2", "AU3"].map(|who| has_new_address(&world, who));
    assert_eq!(changed, [true, true, false]);
    let audited = world.rows.iter().filter(|row| row.kind == Kind::EmailSet);
    assert_eq!(audited.count(), 2);
    let again = decide(&mut world, checker, &shown, Decision::Approved);
    assert_eq!(again, Err(Rejection::StepUpRequired));
}

#[test]
fn a_maker_cannot_approve_its_own_batch_and_only_the_maker_withdraws_it() {
    let (mut world, maker, checker) = two_admins();
    let ids = upload(&mut world, maker, &["AU1", "AU2"]).unwrap();
    world.step_up(maker, batch_step_up(&ids));
    let own = decide(&mut world, maker, &ids, Decision::Approved);
    assert_eq!(own, Err(Rejection::MakerIsChecker));
    let foreign = world.card_token("BD1");
    world.step_up(foreign, batch_step_up(&ids));
    let foreign = decide(&mut world, foreign, &ids, Decision::Approved);
    assert_eq!(foreign, Err(Rejection::NoSuchChangeRequest));
    let others = decide(&mut world, checker, &ids, Decision::Withdrawn);
    assert_eq!(others, Err(Rejection::NotAllowed));
    decide(&mut world, maker, &ids, Decision::Withdrawn).unwrap();
    let mut requests = world.state.change_requests().iter();
    assert!(requests.all(|request| !request.open(world.now)));
}

#[test]
fn one_refused_request_stops_the_whole_batch() {
    let (mut world, maker, checker) = two_admins();
    for (users, rejection) in [
        (["AU1", "BU1"], Rejection::OtherParticipant),
        (["AU1", "AD2"], Rejection::OtherParticipant),
        (["AU1", "AU1"], Rejection::DuplicateRequest),
    ] {
        assert_eq!(upload(&mut world, maker, &users), Err(rejection));
        assert_eq!(world.state.change_requests().iter().count(), 0);
    }
    for suspended in ["AU1", "AU2"] {
        let mut world = world.clone();
        let ids = upload(&mut world, maker, &["AU1", "AU2"]).unwrap();
        world.at(world.now.plus(MINUTE));
        world.suspend(&operator("ann"), None, suspended);
        world.step_up(checker, batch_step_up(&ids));
        let refused = decide(&mut world, checker, &ids, Decision::Approved);
        assert_eq!(refused, Err(Rejection::ChangeRequestOutdated));
        assert!(!has_new_address(&world, "AU1") && !has_new_address(&world, "AU2"));
    }
}

#[test]
fn a_waiting_request_cannot_be_made_again_from_version_5() {
    for (version, is_refused) in [(V5, true), (V4, false)] {
        let mut world = World::in_session_1_under(version);
        let maker = world.card_token("AD1");
        let again = |world: &mut World| {
            let (_, made) = world.make(&front(), Some(maker), "AU1", Act::Delete);
            made.result == ApplyResult::Rejected(Rejection::DuplicateRequest)
        };
        assert!(!again(&mut world));
        assert_eq!(again(&mut world), is_refused);
    }
}

#[test]
fn a_rejection_records_the_reason_of_the_checker_from_version_5() {
    for (version, expected) in [(V5, ": no ticket"), (V4, ": leaver")] {
        let mut world = World::in_session_1_under(version);
        let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
        let request = ChangeRequestId(world.next_id());
        let make = change_request::Command::Make {
            id: request,
            account: id("AU1"),
            act: Act::Delete,
            reason: "leaver".to_owned(),
            change_reason: change::Reason::default(),
            token: Some(maker),
            seen: None,
            verifier: None,
        };
        result(&mut world, make).unwrap();
        let reject = change_request::Command::Reject {
            id: request,
            reason: "no ticket".to_owned(),
            token: Some(checker),
        };
        result(&mut world, reject).unwrap();
        let detail = world.rows.last().unwrap().detail.as_deref().unwrap();
        assert!(detail.ends_with(expected), "{detail}");
    }
}

#[test]
fn a_batch_sends_one_notice_to_the_other_administrator() {
    let (mut world, maker, _) = two_admins();
    upload(&mut world, maker, &["AU1", "AU2"]).unwrap();
    let notices = world.state.outbox().iter();
    let waiting = notices.filter(|it| it.kind == notice::Kind::RequestsWaiting);
    let recipients: Vec<_> = waiting.map(|it| it.account.as_str()).collect();
    assert_eq!(recipients, ["AD2"]);
}

#[test]
fn mailed_step_ups_have_their_own_limit_and_leave_the_login_codes() {
    for (version, limit) in [(V5, STEP_UP_MAILS_PER_HOUR_MAX), (V4, MAILS_PER_HOUR_MAX)] {
        let mut world = World::in_session_1_under(version);
        world.initiate("AU1", "first", true);
        let token = world.card_token("AU1");
        let accepted = (0..=limit).filter(|_| {
            let begin = Command::Change(change::Command::BeginStepUp {
                procedure: domain::ProcedureId(world.next_id()),
                token,
                act: change::Act::ReplaceChannel,
                code: Some(encrypted("code")),
                nonce: [2; 16],
            });
            matches!(world.submit(&front(), begin).result, ApplyResult::Done(_))
        });
        assert_eq!(accepted.count(), limit as usize);
        let option = domain::auth::portal::LandingOption::OtpOnline;
        let (login, _) = world.open_login("AU1", option, "first", None);
        let is_mailed = world.state.login(&login, world.now).unwrap().code.is_some();
        assert_eq!(is_mailed, version == V5);
    }
}
