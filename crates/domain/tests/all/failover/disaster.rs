//! A promotion during a drill. It drops the branch, and the new main line records the branch's
//! evidence (replication.md).

use crate::accounts::notice::notify_all_discarded;
use crate::failover::centre::{begin, signed_order, terms};
use crate::sessions::unplanned::{adopt, order_by};
use crate::world::*;
use domain::auth::change::Reason;
use domain::auth::portal::LandingOption;
use domain::directory::account::Account;
use domain::directory::notice;
use domain::directory::notice::forgotten::BATCH_ACCOUNTS_MAX;
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{Act, Command as Plan, Evidence, Phase};
use domain::{Command, NodeId, Rejection, SessionId};

const CARD: LandingOption = LandingOption::SmartcardOnlineAndReports;

pub(crate) fn promoted(world: &mut World) {
    let certificate = signed_order(world, terms(world), &["ann", "ben"]);
    world.done(&node(), begin(certificate));
}

fn record_evidence(evidence: &Evidence) -> Command {
    roll_over(evidence.clone())
}

fn start() -> Command {
    Command::Session(Plan::Start {
        session: session("S2"),
    })
}

fn plan(world: &World) -> domain::schedule::session::Plan {
    world.state.plan(&session("S2")).unwrap().clone()
}

fn current(world: &World) -> Option<SessionId> {
    world.state.header().current.clone()
}

/// Promotes the secondary at 22:10, during session 2. On the branch, `AU2` was suspended and `AU1`
/// changed a password.
fn lost_in_session_2() -> (World, World) {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU2");
    branch.login("AU1", CARD, "friday");
    let token = *branch.tokens.last().unwrap();
    branch.change_password(token, "friday", "s2", Reason::Routine);
    main.now = SATURDAY_2200.plus(10 * MINUTE);
    promoted(&mut main);
    (main, branch)
}

#[test]
fn after_promotion_must_repeat_items_of_the_abandoned_branch_put_accounts_on_hold_i2_i5() {
    let (mut main, mut branch) = lost_in_session_2();
    assert_eq!(plan(&main).phase, Phase::Abandoned);
    assert!(plan(&main).awaits_evidence_of_dropped(&main.state));
    assert_eq!(
        main.state.holds().count(),
        0,
        "the branch's evidence is not recorded yet"
    );
    // The branch's nodes close it a minute later.
    branch.close("S2", SATURDAY_2200.plus(11 * MINUTE));
    let evidence = branch.evidence();
    assert_eq!(evidence.must_repeat.len(), 1);
    let accounts = main.state.digests().account;
    let floor = main.state.header().totp_floor;
    main.done(&node(), record_evidence(&evidence));
    assert_eq!(main.state.digests().account, accounts, "I2");
    let header = main.state.header();
    assert!(
        floor < header.totp_floor,
        "a code used at 22:11 must not work again"
    );
    let final_record = plan(&main).final_record.unwrap();
    let recorded = Evidence {
        used_steps: None,
        logouts: None,
        early_requests: None,
        ..evidence.clone()
    };
    assert_eq!(final_record.evidence, Some(recorded));
    assert_eq!(
        final_record.gap_accepted.as_deref(),
        Some("dropped by a promotion")
    );
    let item = evidence.must_repeat.first().unwrap().sequence;
    assert!(final_record.held.contains(&item));
    assert_eq!(plan(&main).phase, Phase::Abandoned);
    assert!(!plan(&main).awaits_evidence_of_dropped(&main.state));
    // Both account holders are notified, at the addresses stored on the main line.
    notify_all_discarded(&mut main, &branch.rows, BATCH_ACCOUNTS_MAX);
    let notified: Vec<String> = main
        .state
        .outbox()
        .iter()
        .filter(|one| matches!(one.kind, notice::Kind::NotCarriedForward { .. }))
        .map(|one| one.account.to_string())
        .collect();
    assert_eq!(notified, ["AU1", "AU2"]);
    let again = main.rejected(&node(), record_evidence(&evidence));
    assert_eq!(again, Rejection::AlreadySo);
}

#[test]
fn branch_session_continues_on_the_main_line_after_promotion_without_branch_changes_i6() {
    let (mut main, mut branch) = lost_in_session_2();
    main.done(&node(), start());
    assert_eq!(current(&main), Some(session("S2")));
    assert!(main.state.open_session(main.now).is_ok());
    assert!(issued(&main.login("AU1", CARD, "friday")));
    assert!(!issued(&main.login("AU1", CARD, "s2")));
    assert!(issued(&main.login("AU2", CARD, "friday")));
    branch.close("S2", SATURDAY_2200.plus(11 * MINUTE));
    main.done(&node(), record_evidence(&branch.evidence()));
    assert_eq!(
        current(&main),
        Some(session("S2")),
        "the session stays open"
    );
    assert!(
        !issued(&main.login("AU2", CARD, "friday")),
        "on hold until an operator repeats or waives the suspension"
    );
    main.close("S2", SATURDAY_2300);
    assert_eq!(current(&main), None);
    assert_eq!(
        plan(&main).phase,
        Phase::Abandoned,
        "the session's branch was dropped"
    );
    let phase = Phase::Abandoned;
    let again = main.rejected(&node(), start());
    assert_eq!(again, Rejection::WrongPhase { phase });
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(main.state.accounts().all(Account::active), "I10");
}

#[test]
fn session_closed_before_a_promotion_does_not_restart() {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU2");
    let early = SATURDAY_2200.plus(20 * MINUTE);
    branch.close("S2", early);
    main.close("S2", early);
    promoted(&mut main);
    let phase = Phase::Abandoned;
    let refused = main.rejected(&node(), start());
    assert_eq!(refused, Rejection::WrongPhase { phase });
    main.done(&node(), record_evidence(&branch.evidence()));
    assert_eq!(main.state.holds().count(), 1);
}

#[test]
fn session_abandoned_before_a_promotion_does_not_restart() {
    let (mut main, _branch) = drill();
    main.at(SATURDAY_2000.plus(5 * MINUTE));
    main.approve(Act::Abandon(session("S2")));
    main.done(&operator("ann"), abandon(vec![NodeId(4), NodeId(5)]));
    promoted(&mut main);
    main.now = SATURDAY_2200;
    main.at(SATURDAY_2200);
    let phase = Phase::Abandoned;
    let refused = main.rejected(&node(), start());
    assert_eq!(refused, Rejection::WrongPhase { phase });
}

#[test]
fn after_promotion_branch_evidence_is_accepted_only_once_the_genesis_digest_is_recorded() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut branch = main.branch_at(SATURDAY_2000);
    branch.suspend(&operator("ann"), None, "AU2");
    main.now = SATURDAY_2200.plus(10 * MINUTE);
    promoted(&mut main);
    branch.close("S2", SATURDAY_2200.plus(11 * MINUTE));
    let evidence = branch.evidence();
    let early = main.rejected(&node(), record_evidence(&evidence));
    assert_eq!(early, Rejection::EvidenceDiffers);
    main.confirm(evidence.genesis);
    assert_eq!(plan(&main).phase, Phase::Abandoned);
    main.done(&node(), record_evidence(&evidence));
    assert_eq!(main.state.holds().count(), 1);
}

/// Opens session 2 without the primary at 22:00, and suspends `AU2` on its branch.
fn opened_unplanned() -> (World, World, domain::schedule::session::unplanned::Order) {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.approve(Act::Open(session("S2")));
    let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
    let mut branch = crate::sessions::unplanned::serving(&main, &order);
    branch.suspend(&operator("ann"), None, "AU2");
    (main, branch, order)
}

#[test]
fn promotion_abandons_a_branch_that_was_opened_while_the_primary_was_unreachable() {
    let (mut main, mut branch, order) = opened_unplanned();
    branch.close("S2", SATURDAY_2300);
    // While cut off, the primary started session 3.
    main.start("S3", SATURDAY_2300);
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    assert_eq!(main.state.unplanned().count(), 1);
    promoted(&mut main);
    assert_eq!(main.state.unplanned().count(), 0);
    assert_eq!(plan(&main).phase, Phase::Abandoned);
    main.done(&node(), record_evidence(&branch.evidence()));
    assert_eq!(main.state.holds().count(), 1);
    assert_eq!(current(&main), Some(session("S3")), "session 3 continues");
}

#[test]
fn branch_opened_without_the_primary_is_abandoned_if_reported_only_after_a_promotion_r41() {
    for begun in [false, true] {
        let (mut main, mut branch, order) = opened_unplanned();
        main.now = SATURDAY_2200.plus(10 * MINUTE);
        promoted(&mut main);
        if begun {
            // The timetable starts the session before the main line learns of the branch.
            main.done(&node(), start());
        }
        main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
        assert_eq!(plan(&main).phase, Phase::Abandoned);
        if !begun {
            main.done(&node(), start());
        }
        assert_eq!(current(&main), Some(session("S2")), "session 2 continues");
        branch.close("S2", SATURDAY_2200.plus(11 * MINUTE));
        main.done(&node(), record_evidence(&branch.evidence()));
        assert_eq!(main.state.holds().count(), 1);
        assert!(plan(&main).unplanned.is_some());
        main.close("S2", SATURDAY_2300);
        assert_eq!(current(&main), None);
    }
}
