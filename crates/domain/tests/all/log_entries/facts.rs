//! Typed facts under rules version 8, and the reading of older records. `World` also compares the
//! two for every entry that any test applies.

use std::collections::BTreeSet;

use domain::access::script;
use domain::apply::rules::{V7, V8, V9};
use domain::audit::help_desk::{Attempt, Cause, later_causes};
use domain::audit::{Facts, Kind, Row};
use domain::directory::account;
use domain::drill::{DrillKind, DrillResult, records};
use domain::removal::node;
use domain::schedule::session;
use domain::topology::promotion::Loss;
use domain::topology::{centre, cluster};
use domain::{Command, Digest, NodeId};

use crate::failover::centre::{begin, change_nodes, nodes, signed_order, terms};
use crate::world::*;

/// A record without facts, as rules version 4 writes it.
fn old(kind: Kind, detail: &str) -> Row {
    Row {
        kind,
        detail: Some(detail.to_owned()),
        facts: None,
        ..under_v8(&World::founded().rows[0])
    }
}

/// A world whose reasons may imitate our own sentences.
fn with_misleading_reasons(mut world: World) -> World {
    world.compares_facts = false;
    world
}

fn last(world: &World, kind: Kind) -> &Row {
    world.rows.iter().rfind(|row| row.kind == kind).unwrap()
}

fn reinstatement_text() -> String {
    let head = Digest([7; 32]);
    format!(
        "back; dropped, and kept apart: epoch 1, entries to 2-1-9, 3 audit records from 40 on, \
         head {head}, of node 1"
    )
}

#[test]
fn the_raise_to_version_8_is_the_first_record_with_its_facts() {
    let mut world = World::in_session_1_under(V7);
    let started = last(&world, Kind::SessionStarted);
    assert_eq!(started.facts, None);
    assert_eq!(started.subject_session(), Some(session("S1")));

    let raise = cluster::Command::RaiseRules { to: V8 };
    world.done(&node(), Command::Cluster(raise));
    let facts = last(&world, Kind::RulesRaised).facts.as_deref();
    assert_eq!(facts, Some(&Facts::RulesRaise { to: V8 }));
}

#[test]
fn reinstatement_names_its_nodes() {
    let mut world = World::in_session_1();
    let mut change = nodes(&[1_005], &[5]);
    change.tail = Some(Box::new(centre::nodes::DroppedTail {
        epoch: 1,
        node: NodeId(5),
        read: [NodeId(5)].into(),
        applied: domain::LogId::default(),
        last: domain::LogId::default(),
        from: 0,
        head: world.state.header().audit,
        lost: BTreeSet::new(),
    }));
    for who in ["ann", "ben"] {
        world.done(&operator(who), change_nodes(&change));
    }
    let facts = last(&world, Kind::NodesChanged).read_facts().unwrap();
    assert!(matches!(facts, Facts::Reinstatement { .. }), "{facts:?}");
    assert_eq!(facts.into_node_change().unwrap().removed, [NodeId(5)]);
}

#[test]
fn reason_cannot_turn_a_node_change_into_a_reinstatement() {
    let mut world = with_misleading_reasons(World::in_session_1());
    for who in ["ann", "ben"] {
        let command = centre::Command::ChangeNodes {
            change: Box::new(nodes(&[1_005], &[5])),
            reason: reinstatement_text(),
        };
        world.done(&operator(who), Command::Centre(command));
    }
    let facts = last(&world, Kind::NodesChanged).read_facts();
    assert!(matches!(facts, Some(Facts::NodeChange(_))), "{facts:?}");
}

#[test]
fn reason_cannot_turn_a_revocation_into_a_repeat() {
    let mut world = with_misleading_reasons(World::in_session_1());
    world.initiate("AU1", "a long password", false);
    let revoke = account::Command::RevokeOtp {
        account: id("AU1"),
        reason: "repeated after the branch: a lost phone".to_owned(),
    };
    world.done(&operator("ann"), Command::Account(revoke));
    let row = last(&world, Kind::OtpRevoked);
    let ordinary = Some(Facts::Revocation { is_repeat: false });
    assert_eq!(row.read_facts(), ordinary);

    // An older record at least shows whether an administrator sent it.
    let mut older = under_v7(row);
    older.actor = front().to_string();
    assert_eq!(older.read_facts(), ordinary);
}

#[test]
fn reason_cannot_turn_an_abandonment_into_an_accepted_split_brain() {
    let mut world = with_misleading_reasons(drill().0);
    let Command::Session(mut command) = abandon(Vec::new()) else {
        panic!("not a session command");
    };
    if let session::Command::Abandon { reason, .. } = &mut command {
        "split brain accepted: no".clone_into(reason);
    }
    world.submit(&operator("ann"), Command::Session(command));
    let facts = last(&world, Kind::SessionAbandoned).read_facts();
    let step = facts.unwrap().into_session_step().unwrap();
    assert!(!step.accepts_split_brain);
}

#[test]
fn reason_that_imitates_the_sentence_is_read_whole_from_version_9_on() {
    let reason = "back; dropped, and kept apart: nothing";
    for (version, expected) in [(V8, "back"), (V9, reason)] {
        let mut world = with_misleading_reasons(World::in_session_1_under(version));
        for who in ["ann", "ben"] {
            let command = centre::Command::ChangeNodes {
                change: Box::new(nodes(&[1_005], &[5])),
                reason: reason.to_owned(),
            };
            world.done(&operator(who), Command::Centre(command));
        }
        let row = last(&world, Kind::NodesChanged);
        assert_eq!(row.read_reason(), Some(expected));
        let text = row.node_change_text();
        assert!(
            text.starts_with("west: add 1005 at ") && text.ends_with("; remove 5"),
            "{text}"
        );
        assert_eq!(row.reason.is_some(), version == V9);
    }
}

#[test]
fn promotion_of_version_9_has_its_reason_and_its_callers_without_its_sentence() {
    let reason = "fire; signed by eve: no; entries of the timetable stay";
    let mut world = with_misleading_reasons(World::in_session_1());
    let mut terms = terms(&world);
    reason.clone_into(&mut terms.reason);
    let order = signed_order(&world, terms, &["ann", "ben"]);
    world.done(&node(), begin(order));
    let mut row = last(&world, Kind::Promoted).clone();
    assert_ne!(under_v8(&row).read_reason(), Some(reason));
    row.detail = Some("west; signed by eve: another reason".to_owned());
    assert_eq!(row.read_reason(), Some(reason));
    assert_eq!(row.read_callers(), ["operator/ann", "operator/ben"]);
}

#[test]
fn nothing_is_read_from_the_sentence_of_version_9() {
    let typed = |row: &Row| Row {
        rules: Some(V9),
        ..row.clone()
    };
    let started = old(Kind::SwitchStarted, "to west: a test");
    assert!(started.read_facts().is_some() && started.read_reason().is_some());
    assert_eq!(typed(&started).read_facts(), None);
    assert_eq!(typed(&started).read_reason(), None);
    assert_eq!(typed(&started).read_approval_reason("centre.switch"), None);

    let mut refused = old(Kind::InitiationBegun, "cause: WrongActivationCode");
    refused.attempt = Some(Box::new(Attempt {
        cause: Some(Cause::Other),
        ..Attempt::default()
    }));
    assert_eq!(
        later_causes::cause(&refused),
        Some(Cause::WrongActivationCode)
    );
    assert_eq!(later_causes::cause(&typed(&refused)), Some(Cause::Other));
}

#[test]
fn reasons_in_old_records_are_not_read_as_facts() {
    for (kind, detail) in [
        (Kind::AccountSuspended, "promotion-9: 0 new items; gap"),
        (Kind::AccountSuspended, "shadow-1: a test"),
        (Kind::AccountSuspended, "refused: Locked"),
        (Kind::ActApproved, "S2: waive 1 items (list 0): a test"),
    ] {
        assert_eq!(old(kind, detail).read_facts(), None, "{detail}");
    }
    let waiver = old(Kind::HoldsAnswered, "S2: waived 4 (a): S2: repeated 4");
    assert!(matches!(waiver.read_facts(), Some(Facts::Session(_))));

    let mut refused = old(Kind::AuthenticatorRemoved, "x; cause: WrongActivationCode");
    refused.attempt = Some(Box::new(Attempt {
        cause: Some(Cause::Other),
        ..Attempt::default()
    }));
    assert_eq!(later_causes::cause(&refused), Some(Cause::Other));
}

#[test]
fn only_rules_version_7_stores_an_exact_cause_in_the_sentence() {
    for version in [V7, V8] {
        let mut world = World::in_session_1_under(version);
        world.initiate("AU1", "a long password", false);
        world.request_activation("AU1");
        let row = world.rows.last().unwrap();
        assert_eq!(later_causes::cause(row), Some(Cause::AlreadySetUp));
        let stored = row.attempt.as_ref().unwrap().cause;
        // Release 0.4.0's verifier knows only the causes up to `Other`.
        let expected = if version == V7 {
            Cause::Other
        } else {
            Cause::AlreadySetUp
        };
        assert_eq!(stored, Some(expected));
        assert_eq!(row.detail.is_some(), version == V7);
    }
}

#[test]
fn drill_is_untested_if_its_runner_states_that_and_otherwise_by_its_detail() {
    let record = |not_tested, detail: &str| {
        Command::Script(script::Command::RecordDrill(DrillResult {
            kind: DrillKind::Shadow,
            session: Some(session("shadow-1")),
            passed: false,
            bundle: Digest::ZERO,
            detail: detail.to_owned(),
            not_tested,
            ended: None,
        }))
    };

    let mut world = World::in_session_1_under(V8);
    for (stated, detail, expected) in [
        (Some(true), "", true),
        (Some(false), "not tested: it failed", false),
        (None, "not tested: nobody logged in", true),
        (None, "failed: not tested", false),
    ] {
        world.done(&operator("ann"), record(stated, detail));
        let result = &records(&world.state).last().unwrap().result;
        assert_eq!(result.is_untested(), expected, "{stated:?} {detail}");
    }
}

#[test]
fn old_replacements_moves_and_reasons_are_no_removals_of_nodes() {
    let mut removed = BTreeSet::new();
    for detail in [
        "east: remove 1, 1002: old; remove 4: later",
        "east: add 1003 at [::1]:7446; remove 3: disk",
        "west: move 5 to host:7446: remove 5",
        "east: add 7 at a:1, 1001 at b:1: back",
    ] {
        node::track(&mut removed, &old(Kind::NodesChanged, detail));
    }
    assert_eq!(removed, BTreeSet::from([NodeId(2)]));
}

#[test]
fn records_without_any_facts_give_their_loss_and_their_counts() {
    let whole = format!("east: add 1001 at a:1: {}", reinstatement_text());
    let partial = format!("{whole}, and not what node 2, 3 had");
    for (text, expected) in [(whole, true), (partial, false)] {
        let facts = old(Kind::NodesChanged, &text).read_facts();
        assert!(
            matches!(facts, Some(Facts::Reinstatement { epoch: 1, records: 3, head, complete, .. })
                if head == Digest([7; 32]) && complete == expected),
            "{facts:?}"
        );
    }
    for loss in [Loss::None, Loss::AtMost(12), Loss::Unknown] {
        let text = format!("west in epoch 2; loss accepted: {loss}; signed by a, b: at most 1 ");
        let expected = Facts::Promotion {
            primary: "west".to_owned(),
            loss,
            disruption: None,
            claim: None,
        };
        assert_eq!(old(Kind::Promoted, &text).read_facts(), Some(expected));
    }
    let text = "outside a session: 2 from ::1, 3 from other addresses";
    let expected = Facts::RefusedAttempts { count: 5 };
    assert_eq!(
        old(Kind::AttemptsUnheard, text).read_facts(),
        Some(expected)
    );
}
