//! Real work cancels a shadow drill in the same entry.

use super::{SHADOW, cancel, open_named, plan, ready, start};
use crate::failover::centre::{self, change_nodes, nodes, promote};
use crate::operators::approval::script_actor;
use crate::sessions::unplanned::{adopt, order_by, serving};
use crate::world::*;
use domain::access::keys::{self, Purpose};
use domain::audit::{Kind, Row};
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{Act, Ending, Phase, shadow};
use domain::topology::cluster::KeyProof;
use domain::topology::promotion::Loss;
use domain::{Command, Digest, Rejection, State};

fn running() -> World {
    let mut main = ready();
    start(&mut main, false);
    main
}

fn announce_key() -> Command {
    let key = KeyProof {
        id: 3,
        purpose: Purpose::Seal,
        code: Digest([3; 32]),
        public: None,
    };
    Command::Keys(keys::Command::Announce { key })
}

/// Asserts that the drill has ended, and that the last audit record gives the cause.
fn assert_cancelled(state: &State, rows: &[Row], cause: &str) {
    assert_eq!(state.header().shadow, None, "{cause}");
    assert_eq!(plan(state).ending(), Some(Ending::Cancelled));
    assert!(!plan(state).awaits_evidence(state), "{cause}");
    let row = rows.last().unwrap();
    assert_eq!(row.kind, Kind::ShadowCancelled);
    assert!(row.detail.as_ref().unwrap().contains(cause), "{row:?}");
}

#[test]
fn real_work_cancels_a_shadow_drill_and_logs_nobody_out() {
    type Work = fn(&mut World);
    let works: [(&str, Work); 5] = [
        ("a switchover", |main| {
            main.done(&operator("ann"), centre::start("west"));
        }),
        ("a promotion", |main| promote(main, Loss::None)),
        ("a key rotation", |main| {
            main.done(&operator("ann"), announce_key());
        }),
        ("a change of nodes", |main| {
            for who in ["ann", "ben"] {
                main.done(&operator(who), change_nodes(&nodes(&[1_005], &[5])));
            }
        }),
        ("called off", |main| {
            main.done(&operator("dan"), cancel(SHADOW));
        }),
    ];
    for (cause, work) in works {
        let mut main = running();
        let token = main.card_token("AU1");
        work(&mut main);
        assert_cancelled(&main.state, &main.rows, cause);
        assert!(main.is_live(token), "{cause}");
    }
}

#[test]
fn later_step_of_a_key_rotation_cancels_a_shadow_drill() {
    let mut main = ready();
    main.done(&operator("ann"), announce_key());
    start(&mut main, false);
    let retire = keys::Command::Retire { key: 3 };
    main.done(&operator("ann"), Command::Keys(retire));
    assert_cancelled(&main.state, &main.rows, "a key rotation");
}

#[test]
fn rejected_or_half_approved_work_and_the_primarys_sessions_cancel_nothing() {
    let mut main = running();
    main.rejected(&operator("ann"), centre::start("east"));
    main.rejected(&front(), cancel(SHADOW));
    main.rejected(&operator("ann"), cancel("S1"));
    main.done(&operator("ann"), change_nodes(&nodes(&[1_005], &[5])));
    main.approve(Act::Open(session("S2")));
    main.close("S1", main.now);
    assert_eq!(main.state.header().shadow, Some(session(SHADOW)));
    assert_eq!(plan(&main.state).phase, Phase::Open);
}

#[test]
fn scheduled_session_cancels_a_shadow_drill_and_serves_production() {
    let mut main = running();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    assert_cancelled(&main.state, &main.rows, "a scheduled session");
    let mut branch = main.branch();
    assert!(!shadow::is_branch(&branch.state));
    branch.card_token("AU1");
}

#[test]
fn unplanned_branch_serves_production_and_its_adoption_cancels_a_shadow_drill() {
    let mut main = running();
    main.approve(Act::Open(session("S2")));
    let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
    let mut branch = serving(&main, &order);
    assert!(!shadow::is_branch(&branch.state));
    branch.card_token("AU1");
    main.at(SATURDAY_2200);
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    assert_cancelled(&main.state, &main.rows, "a scheduled session");
}

#[test]
fn clock_repair_cancels_a_shadow_drill() {
    let mut main = running();
    let right = main.now;
    main.at(right.plus(HOUR));
    crate::log_entries::clock_repair::repair(&mut main, right);
    assert_cancelled(&main.state, &main.rows, "a clock repair");
}

#[test]
fn restore_cancels_a_shadow_drill_and_keeps_the_primarys_session() {
    let mut main = running();
    let now = main.now;
    let (state, applied) = crate::failover::backup::restored(&mut main, now);
    assert_cancelled(&state, &applied.audit, "a restore");
    assert_eq!(state.header().current, Some(session("S1")));
    assert_eq!(
        state.header().business_day,
        main.state.header().business_day
    );
}

#[test]
fn cancelled_drill_takes_no_evidence_and_does_not_block_the_next() {
    let mut main = ready();
    let mut branch = start(&mut main, false);
    main.done(&script_actor(), cancel(SHADOW));
    let again = main.rejected(&script_actor(), cancel(SHADOW));
    assert_eq!(again, Rejection::AlreadySo);
    main.done(&script_actor(), open_named("shadow-2", HOUR, false));
    branch.close(SHADOW, main.now);
    let late = main.rejected(&node(), roll_over(branch.evidence()));
    let phase = Phase::Abandoned;
    assert_eq!(late, Rejection::WrongPhase { phase });
    assert_eq!(main.state.header().shadow, Some(session("shadow-2")));
}
