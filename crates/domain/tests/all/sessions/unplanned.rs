//! Opening a session without the primary (R41; replication.md, "Opening, unplanned").

use std::collections::BTreeMap;

use crate::world::*;
use domain::audit::Kind;
use domain::directory::account::Account;
use domain::schedule::session::unplanned::{BoundaryOutcome, Order, UncommittedChange};
use domain::schedule::session::{Act, Command as Plan, Phase};
use domain::{Actor, Command, LineId, LogId, NodeId, Rejection, State, UnixMs};

/// Builds the order to open session 2, as a secondary node would from this state.
fn order(state: &State, at: UnixMs) -> Result<Order, Rejection> {
    order_by(operator("ann"), state, at)
}

pub(crate) fn order_by(by: Actor, state: &State, at: UnixMs) -> Result<Order, Rejection> {
    let (session, approved_by) =
        domain::schedule::session::may_open_unplanned(state, at, &by, &session("S2"))?;
    let header = state.header();
    Ok(Order {
        session: session.clone(),
        boundary: header.applied,
        epoch: header.epoch,
        genesis: state.digests().full,
        clock: header.clock,
        committed: header.applied,
        used: Vec::new(),
        used_count: 0,
        revision: domain::schedule::session::withdrawn::revision(state, &session.id),
        degraded_since: None,
        approved_by,
        by,
        reason: "the primary is dark".to_owned(),
        at,
    })
}

/// A world in which session 1 has closed and two operators have approved session 2.
fn approved() -> World {
    let mut world = World::in_session_1();
    world.close("S1", SATURDAY_2000);
    world.approve(Act::Open(session("S2")));
    world
}

fn begin(order: &Order) -> Command {
    let order = Box::new(order.clone());
    Command::Session(Plan::BeginUnplanned { order })
}

pub(crate) fn adopt(order: &Order, found: BoundaryOutcome) -> Command {
    let order = Box::new(order.clone());
    Command::Session(Plan::Adopt { order, found })
}

/// Starts the order's branch, with session 2 serving.
pub(crate) fn serving(main: &World, order: &Order) -> World {
    let mut branch = main.fork_at(order.at);
    branch.done(&node(), begin(order));
    branch.start("S2", SATURDAY_2200);
    branch
}

fn phase(world: &World) -> Phase {
    world.state.plan(&session("S2")).unwrap().phase
}

#[test]
fn i1_branch_opened_without_the_primary_starts_from_the_current_main_line_state() {
    let mut main = World::in_session_1();
    let card = domain::auth::portal::LandingOption::SmartcardOnlineAndReports;
    main.login("AU1", card, "friday");
    main.approve(Act::Open(session("S2")));
    // The primary is lost during session 1, so that session never closes.
    let order = order(&main.state, SATURDAY_2200).unwrap();
    let mut branch = main.fork_at(order.at);
    assert_eq!(branch.state.digests(), main.state.digests(), "I1");
    let generation = branch.state.header().generation;
    branch.done(&node(), begin(&order));
    let header = branch.state.header();
    assert_eq!(header.line, branch.line);
    assert_eq!((&header.paused_for, &header.current), (&None, &None));
    assert!(header.generation > generation);
    assert!(
        branch
            .state
            .tokens()
            .get(&main.tokens[0], branch.now)
            .is_none()
    );
    let plan = branch.state.plan(&session("S2")).unwrap();
    assert_eq!(plan.boundary.unwrap().at, order.boundary);
    assert_eq!(plan.unplanned.as_ref().unwrap().order, order);
    assert_eq!(branch.rows[0].kind, Kind::BranchStarted);
    assert!(branch.rows[0].detail.as_ref().unwrap().contains("ann"));
    branch.start("S2", SATURDAY_2200);
    assert_eq!(
        branch.rejected(&node(), begin(&order)),
        Rejection::AlreadySo
    );
}

#[test]
fn opening_a_branch_without_the_primary_rejects_a_wrong_genesis_digest_or_caller() {
    let mut main = approved();
    let order = order(&main.state, SATURDAY_2200).unwrap();
    assert_eq!(main.rejected(&node(), begin(&order)), Rejection::BranchOnly);
    let mut other = main.fork_at(order.at);
    let wrong = Order {
        genesis: domain::Digest([9; 32]),
        ..order.clone()
    };
    let before = other.state.digests().account;
    let rejection = other.rejected(&node(), begin(&wrong));
    assert_eq!(rejection, Rejection::EvidenceDiffers);
    assert_eq!(other.state.digests().account, before);
    assert_eq!(
        other.rejected(&front(), begin(&order)),
        Rejection::NotAllowed
    );
}

#[test]
fn opening_without_the_primary_needs_approvals_that_were_valid_at_last_contact_s34() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    let none = Rejection::NotApproved { have: 0, need: 2 };
    assert_eq!(order(&main.state, SATURDAY_2200).unwrap_err(), none);
    main.approve(Act::Open(session("S2")));
    // New approvals are impossible, so those valid at last contact still count two hours later.
    assert!(order(&main.state, SATURDAY_2200).is_ok());
    let over = order(&main.state, SATURDAY_2300).unwrap_err();
    assert!(matches!(over, Rejection::OutsideSession { .. }), "{over:?}");
    // Approvals that had expired at last contact do not count.
    main.at(main.now.plus(HOUR));
    assert_eq!(order(&main.state, SATURDAY_2200).unwrap_err(), none);
}

#[test]
fn session_opened_without_the_primary_is_later_recorded_once_and_rolled_over_i4_i8_i10() {
    let mut main = approved();
    let order = order(&main.state, SATURDAY_2200).unwrap();
    let mut branch = serving(&main, &order);
    branch.suspend(&operator("ann"), None, "AU2");
    let accounts = main.state.digests().account;
    main.at(SATURDAY_2200.plus(30 * MINUTE));
    assert_eq!(
        main.rejected(&operator("ann"), adopt(&order, BoundaryOutcome::OnMainLine)),
        Rejection::NotAllowed
    );
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    assert_eq!(phase(&main), Phase::Open);
    assert_eq!(main.state.header().paused_for, Some(session("S2")), "R18");
    assert_eq!(
        main.rejected(&node(), adopt(&order, BoundaryOutcome::OnMainLine)),
        Rejection::AlreadySo
    );
    let again = Command::Session(Plan::Open {
        session: session("S2"),
    });
    assert_eq!(
        main.rejected(&operator("ann"), again),
        Rejection::AlreadySo,
        "the session is not opened twice"
    );
    branch.close("S2", SATURDAY_2300);
    main.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    let other = domain::schedule::session::Evidence {
        boundary: LogId::default(),
        ..evidence.clone()
    };
    let rejected = main.roll_over(other, BTreeMap::new()).result;
    assert_eq!(
        rejected,
        domain::apply::outcome::Result::Rejected(Rejection::EvidenceDiffers)
    );
    let replies = waive(&evidence);
    main.roll_over(evidence, replies);
    assert_eq!(phase(&main), Phase::RolledOver);
    assert_eq!(main.state.header().paused_for, None);
    assert_eq!(main.state.digests().account, accounts, "I4");
    assert!(main.state.accounts().all(Account::active));
    main.start("day-2023-06-12", MONDAY_0800);
}

#[test]
fn learning_of_a_branch_opened_while_cut_off_does_not_interrupt_the_session_at_the_primary() {
    let mut main = approved();
    let order = order(&main.state, SATURDAY_2200).unwrap();
    let mut branch = serving(&main, &order);
    branch.close("S2", SATURDAY_2300);
    // While cut off, the primary started session 3.
    main.start("S3", SATURDAY_2300);
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    let header = main.state.header();
    assert_eq!(
        (&header.paused_for, &header.current),
        (&None, &Some(session("S3")))
    );
    assert_eq!(main.state.unplanned().count(), 1);
    main.done(
        &node(),
        Command::Session(Plan::Close {
            session: session("S2"),
        }),
    );
    assert_eq!(main.state.header().current, Some(session("S3")));
    let evidence = branch.evidence();
    main.roll_over(evidence, BTreeMap::new());
    assert_eq!(phase(&main), Phase::RolledOver);
    assert_eq!(main.state.header().current, Some(session("S3")));
    assert_eq!(main.state.unplanned().count(), 0);
}

#[test]
fn branch_opened_without_the_primary_overrides_an_unconfirmed_opening_by_the_primary() {
    let mut main = approved();
    let order = order(&main.state, SATURDAY_2200).unwrap();
    main.at(SATURDAY_2200);
    main.approve(Act::Open(session("S2")));
    main.done(
        &operator("ann"),
        Command::Session(Plan::Open {
            session: session("S2"),
        }),
    );
    let mut confirmed = main.fork_at(order.at);
    confirmed.line = LineId::Main;
    let digest = main.state.digests().full;
    confirmed.done(
        &node(),
        Command::Session(Plan::ConfirmOpen {
            session: session("S2"),
            digest,
            verified: vec![NodeId(4), NodeId(5)],
        }),
    );
    let rejected = confirmed.rejected(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    assert_eq!(rejected, Rejection::WrongPhase { phase: Phase::Open });

    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    let plan = main.state.plan(&session("S2")).unwrap();
    assert_eq!(plan.boundary.unwrap().digest, Some(order.genesis));
    assert_eq!(main.state.header().paused_for, Some(session("S2")));
    let late = Command::Session(Plan::ConfirmOpen {
        session: session("S2"),
        digest,
        verified: vec![NodeId(4), NodeId(5)],
    });
    assert_eq!(main.rejected(&node(), late), Rejection::AlreadySo);
}

#[test]
fn entries_that_a_branch_started_from_but_the_main_line_lacks_are_reported_as_lost() {
    let mut main = approved();
    let kept = order(&main.state, SATURDAY_2200).unwrap();
    let used = |index| UncommittedChange {
        at: LogId {
            index,
            ..kept.boundary
        },
        kind: Kind::PasswordChanged,
        account: Some(id("AU1")),
        participant: None,
        time: SATURDAY_2000,
        by: "AU1".to_owned(),
    };
    let order = Order {
        used: vec![used(90), used(91), used(92)],
        used_count: 3,
        ..kept.clone()
    };
    main.done(
        &node(),
        adopt(&order, BoundaryOutcome::NotOnMainLine { from: 91 }),
    );
    let plan = main.state.plan(&session("S2")).unwrap();
    let unplanned = plan.unplanned.as_ref().unwrap();
    assert!(unplanned.is_off_main_line());
    let lost: Vec<u64> = unplanned.lost().map(|used| used.at.index).collect();
    assert_eq!(lost, [91, 92]);
    let row = main.rows.last().unwrap();
    assert_eq!(row.kind, Kind::SessionAdopted);
    let detail = row.detail.as_ref().unwrap();
    assert!(detail.contains("boundary not on the main line"), "{detail}");
}
