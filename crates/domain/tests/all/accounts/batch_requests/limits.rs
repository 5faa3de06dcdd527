//! No full table or rate limit blocks a removal or a reset.

use domain::access::approval::{PENDING_MAX, PendingApproval};
use domain::access::registration::CallerId;
use domain::apply::rules::V6;
use domain::auth::factor::Method;
use domain::auth::migration::{self, PROPOSALS_MAX, Proposal, Subject, Switch, Topic};
use domain::directory::change_request::{ChangeRequest, REQUESTS_PER_PARTICIPANT_MAX as LIMIT};
use domain::directory::participant::ParticipantChange;
use domain::sso::logout::{self, Logout};
use domain::{Outcome, Row, State};

use super::*;
use crate::operators::approval::{register, script_holder};
use crate::sso;

fn add_rows(world: &mut World, rows: impl Iterator<Item = Row>) {
    world.state = State::from_rows(world.state.rows().chain(rows)).unwrap();
}

fn unused_id(number: usize) -> [u8; 16] {
    (u128::MAX - number as u128).to_be_bytes()
}

/// Whether the command succeeded. Only a limit may refuse it.
fn fits(outcome: Outcome) -> bool {
    match outcome.result {
        ApplyResult::Done(_) => true,
        ApplyResult::Rejected(Rejection::TooMany) => false,
        other => panic!("{other:?}"),
    }
}

/// Firm `A` with as many requests as the limit allows, and their maker's token.
fn full_firm(version: u32, is_decided: bool) -> (World, Digest) {
    let mut world = World::in_session_1_under(version);
    world.initiate("AU1", "first", false);
    let maker = world.card_token("AD1");
    let ids = upload(&mut world, maker, &["AU2"]).unwrap();
    if is_decided {
        decide(&mut world, maker, &ids, Decision::Withdrawn).unwrap();
    }
    let first = world.state.change_requests().iter().next().unwrap().clone();
    let copies = (1..LIMIT).map(|number| {
        let id = ChangeRequestId(unused_id(number));
        Row::ChangeRequest(Box::new(ChangeRequest {
            id,
            ..first.clone()
        }))
    });
    add_rows(&mut world, copies);
    (world, maker)
}

#[test]
fn decided_requests_do_not_count_from_version_6_and_the_oldest_are_evicted() {
    let (mut world, maker) = full_firm(V5, true);
    assert_eq!(upload(&mut world, maker, &["AU3"]), Err(Rejection::TooMany));

    let (mut world, maker) = full_firm(V6, true);
    world.at(world.now.plus(MINUTE));
    let (waiting, _) = world.make(&front(), Some(maker), "AU1", Act::ResetBoth);
    let mut kept = Ids::from([waiting]);
    for round in 0..6 {
        let routine = (
            Act::SetEmail("a@new.example".into()),
            change::Reason::Routine,
        );
        let ids = match round % 2 {
            0 => upload(&mut world, maker, &["AU3"]).unwrap(),
            _ => [world.make_for(&front(), Some(maker), "AU3", routine).0].into(),
        };
        decide(&mut world, maker, &ids, Decision::Withdrawn).unwrap();
        kept.extend(ids);
        assert_eq!(world.state.change_requests().iter().count(), LIMIT + 2);
    }
    let requests = world.state.change_requests();
    assert!(kept.iter().all(|id| requests.get(id, world.now).is_some()));
}

#[test]
fn full_list_of_waiting_requests_refuses_only_grants_from_version_6() {
    for version in [V5, V6] {
        let (mut world, maker) = full_firm(version, false);
        assert_eq!(upload(&mut world, maker, &["AU3"]), Err(Rejection::TooMany));
        let address = |name: &str| Act::SetEmail(format!("{name}@new.example"));
        let mut make = |act, why| fits(world.make_for(&front(), Some(maker), "AU1", (act, why)).1);
        assert!(!make(address("a"), change::Reason::Routine));
        let lost = change::Reason::LostOrCompromised;
        for act in [
            Act::ResetPassword,
            Act::ResetChannel,
            Act::ResetBoth,
            Act::Delete,
            address("a"),
        ] {
            assert_eq!(make(act, lost), version == V6);
        }
        assert!(!make(address("b"), lost), "the exemption is bounded");
    }
}

#[test]
fn full_table_of_pending_approvals_refuses_only_grants_from_version_6() {
    for version in [V5, V6] {
        let mut world = World::in_session_1_under(version);
        sso::register(&mut world, &sso::settings(sso::WIKI));
        world.suspend_firm("ann", "B");
        let ann = operator("ann");
        world.done(&ann, register("script/other".parse().unwrap(), 49, &[]));
        let first = world.state.pending(world.now).last().unwrap().clone();
        let copies = (0..PENDING_MAX).map(|number| {
            let about = number.to_string();
            Row::Pending(Box::new(PendingApproval {
                about,
                ..first.clone()
            }))
        });
        add_rows(&mut world, copies);
        assert!(!fits(
            world.submit(&ann, register(script_holder(), 50, &[]))
        ));

        let new_key = register(CallerId::from_actor(&operator("dan")).unwrap(), 51, &[]);
        let new_secret = Command::Sso(domain::sso::Command::Register {
            settings: Box::new(sso::settings(sso::WIKI)),
            new_secret: true,
            overlap_s: None,
            secret: Digest::ZERO,
            reason: "leaked".to_owned(),
        });
        let mut policy = world.state.policy().clone();
        policy.token_idle_ms -= MINUTE;
        for command in [
            new_key,
            new_secret,
            Command::SetPolicy { policy, seen: None },
        ] {
            assert_eq!(fits(world.submit(&ann, command)), version == V6);
        }
        let deletion = world.approve_firm_change("ann", "B", ParticipantChange::Delete);
        assert_eq!(fits(deletion), version == V6);
    }
}

#[test]
fn full_table_of_method_changes_lets_operators_turn_a_method_off_from_version_6() {
    for version in [V5, V6] {
        let mut world = World::in_session_1_under(version);
        let firm = |id: &str| Subject::Participant(id.parse().unwrap());
        let (method, switch, ends_at) = (Method::Otp, Switch::Off, world.now.plus(HOUR));
        let change = migration::Change::Switch {
            of: firm("A"),
            method,
            switch,
        };
        let others = (0..PROPOSALS_MAX).map(|number| {
            Row::Proposal(Box::new(Proposal {
                topic: Topic::Method(firm(&format!("F{number}")), method),
                change: change.clone(),
                by: Default::default(),
                ends_at,
            }))
        });
        add_rows(&mut world, others);
        let reason = "breach".to_owned();
        let off = Command::Migration(migration::Command::Say { change, reason });
        assert_eq!(fits(world.submit(&operator("ann"), off)), version == V6);
    }
}

#[test]
fn full_logout_queue_does_not_block_a_suspension() {
    let mut world = World::in_session_1();
    sso::register(&mut world, &sso::settings(sso::WIKI));
    let logins = ["AU1", "AU2"].map(|who| world.card_token(who));
    for login in logins {
        sso::try_connect(&mut world, login);
    }
    world.end_token(logins[0]);
    let wiki = sso::settings(sso::WIKI).id;
    let first = logout::queued_for(&world.state, &wiki)
        .next()
        .unwrap()
        .clone();
    let copies = (1..logout::QUEUED_MAX).map(|number| {
        let sid = domain::sso::client_login::Sid(unused_id(number));
        Row::Sso(Box::new(domain::sso::Row::Logout(Logout {
            sid,
            ..first.clone()
        })))
    });
    add_rows(&mut world, copies);
    assert!(fits(world.suspend(&operator("ann"), None, "AU2")));
    assert!(!world.is_live(logins[1]));
    assert_eq!(logout::queued_count(&world.state), logout::QUEUED_MAX);
}

/// A checker's token, and the ids of a waiting grant and of two waiting deletions.
fn with_requests(version: u32) -> (World, Digest, [ChangeRequestId; 3]) {
    let mut world = World::in_session_1_under(version);
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    let grant = upload(&mut world, maker, &["AU3"])
        .unwrap()
        .pop_first()
        .unwrap();
    let [first, second] =
        ["AU1", "AU2"].map(|who| world.make(&front(), Some(maker), who, Act::Delete).0);
    (world, checker, [grant, first, second])
}

fn begins_mailed_step_up(world: &mut World, token: Digest, request: ChangeRequestId) -> bool {
    let begin = Command::Change(change::Command::BeginStepUp {
        procedure: domain::ProcedureId(world.next_id()),
        token,
        act: change::Act::ApproveChange(request),
        code: Some(encrypted("code")),
        nonce: [2; 16],
    });
    fits(world.submit(&front(), begin))
}

#[test]
fn mailed_step_ups_for_removals_have_a_reserve_that_approvals_refill() {
    let limit = STEP_UP_MAILS_PER_HOUR_MAX as usize;
    for (version, reserve, refill) in [(V5, 0, 0), (V6, limit, 1)] {
        let (mut world, checker, [grant, first, second]) = with_requests(version);
        let begun = |world: &mut World, request| {
            (0..=limit)
                .filter(|_| begins_mailed_step_up(world, checker, request))
                .count()
        };
        assert_eq!(begun(&mut world, grant), limit);
        assert_eq!(begun(&mut world, first), reserve);
        assert!(fits(world.approve_change(&front(), Some(checker), first)));
        assert_eq!(begun(&mut world, second), refill);
    }
}

#[test]
fn full_table_of_step_ups_lets_only_the_checker_of_a_removal_in() {
    let (mut world, checker, [grant, removal, _]) = with_requests(V6);
    assert!(begins_mailed_step_up(&mut world, checker, grant));
    let held = world.state.tokens().get(&checker, world.now).unwrap();
    let open = world
        .state
        .procedure(&held.procedure.unwrap(), world.now)
        .unwrap()
        .clone();
    let copies = (0..change::PROCEDURES_MAX).map(|number| {
        let id = domain::ProcedureId(unused_id(number));
        Row::Procedure(Box::new(change::Procedure { id, ..open.clone() }))
    });
    add_rows(&mut world, copies);
    assert!(!begins_mailed_step_up(&mut world, checker, grant));
    for other in ["AU2", "AD1", "BD1"] {
        let token = world.card_token(other);
        assert!(
            !begins_mailed_step_up(&mut world, token, removal),
            "{other}"
        );
    }
    assert!(fits(world.approve_change(&front(), Some(checker), removal)));
    assert!(world.state.account(&id("AU1")).unwrap().deleted());
}
