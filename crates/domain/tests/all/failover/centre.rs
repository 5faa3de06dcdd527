//! Switchover, promotion and node changes (replication.md).

use std::collections::{BTreeMap, BTreeSet};

use crate::world::*;
use domain::access::approval::{Act, Signed};
use domain::schedule::session::Phase;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::Change;
use domain::topology::cluster::Node;
use domain::topology::promotion::{
    Begin, FencedPrimaryReport, FreezeId, Loss, LossEvidence, PromotionOrder, Terms,
};
use domain::topology::protection;
use domain::topology::protection::Mode;
use domain::{Answer, CentreName, LogId, NodeId, OperatorId, Rejection};

fn centre(name: &str) -> CentreName {
    CentreName::parse(name).unwrap()
}

pub(crate) fn start(to: &str) -> domain::Command {
    domain::Command::Centre(Command::SwitchStart {
        to: centre(to),
        reason: "a test".to_owned(),
    })
}

pub(crate) fn done(to: &str) -> domain::Command {
    domain::Command::Centre(Command::SwitchDone { to: centre(to) })
}

fn abort(to: &str) -> domain::Command {
    domain::Command::Centre(Command::SwitchGivenUp { to: centre(to) })
}

fn primary(world: &World) -> String {
    world.state.primary().unwrap().name.to_string()
}

#[test]
fn logins_are_rejected_while_a_switchover_is_in_progress() {
    let mut world = World::in_session_1();
    assert!(world.state.open_session(world.now).is_ok());
    world.done(&operator("ann"), start("west"));
    let switching = Rejection::CentreSwitching { to: centre("west") };
    assert_eq!(world.state.open_session(world.now).unwrap_err(), switching);
    assert_eq!(primary(&world), "east");
    assert_eq!(
        world.rejected(&operator("ben"), start("west")),
        Rejection::AlreadySo
    );
    assert_eq!(world.rejected(&operator("ben"), start("east")), switching);
    world.done(&node(), done("west"));
    assert_eq!(primary(&world), "west");
    // The session continues at the other centre.
    assert!(world.state.open_session(world.now).is_ok());
    assert_eq!(world.state.serving_centre(), Some(&centre("west")));
    let protecting: Vec<NodeId> = world.state.secondary_nodes().collect();
    assert_eq!(protecting, [1, 2, 3].map(NodeId));
    assert_eq!(world.rejected(&node(), done("west")), Rejection::AlreadySo);
}

#[test]
fn aborted_switchover_keeps_the_primary_and_resumes_service() {
    let mut world = World::in_session_1();
    world.done(&operator("ann"), start("west"));
    world.done(&node(), abort("west"));
    assert_eq!(primary(&world), "east");
    let protecting: Vec<NodeId> = world.state.secondary_nodes().collect();
    assert_eq!(protecting, [4, 5, 6].map(NodeId));
    assert!(world.state.open_session(world.now).is_ok());
    assert_eq!(world.rejected(&node(), done("west")), Rejection::AlreadySo);
}

#[test]
fn switchover_is_rejected_when_any_of_its_preconditions_is_not_met() {
    let mut world = World::in_session_1();
    assert_eq!(
        world.rejected(&operator("ann"), start("east")),
        Rejection::AlreadySo
    );
    assert_eq!(
        world.rejected(&operator("ann"), start("north")),
        Rejection::NoSuchCentre
    );
    assert_eq!(
        world.rejected(&node(), start("west")),
        Rejection::NotAllowed
    );
    assert_eq!(
        world.rejected(&operator("ann"), done("west")),
        Rejection::NotAllowed
    );
    let degrade = domain::Command::Protection(protection::Command::Degrade);
    world.done(&node(), degrade);
    let refused = world.rejected(&operator("ann"), start("west"));
    assert_eq!(refused, Rejection::Degraded { since: world.now });

    let (mut main, _branch) = drill();
    let refused = main.rejected(&operator("ann"), start("west"));
    assert_eq!(
        refused,
        Rejection::BranchOpen {
            session: session("S2")
        }
    );
}

/// The terms of a promotion in which nodes 4 and 5 were frozen.
pub(crate) fn terms(world: &World) -> Terms {
    Terms {
        centre: centre("west"),
        epoch: world.state.header().epoch + 1,
        boundary: world.state.header().applied,
        genesis: world.state.digests().full,
        voters: BTreeMap::from([4, 5].map(|id| (NodeId(id), FreezeId([7; 16])))),
        left_out: BTreeSet::from([NodeId(6)]),
        accepted_loss: Loss::Unknown,
        accepts_split_brain: false,
        old: None,
        reason: "the east is lost".to_owned(),
    }
}

pub(crate) fn signed_order(world: &World, terms: Terms, who: &[&str]) -> PromotionOrder {
    let act = Act::Promotion(Box::new(terms.clone()));
    let by = who
        .iter()
        .map(|name| (OperatorId::parse(name).unwrap(), world.approval(name, &act)));
    PromotionOrder {
        by: by.collect(),
        terms,
        claim: None,
    }
}

pub(crate) fn begin(order: PromotionOrder) -> domain::Command {
    domain::Command::Promote(Box::new(Begin { certificate: order }))
}

/// Promotes the west, with this loss accepted.
pub(crate) fn promote(world: &mut World, accepted_loss: Loss) {
    let terms = Terms {
        accepted_loss,
        ..terms(world)
    };
    let order = signed_order(world, terms, &["ann", "ben"]);
    world.done(&node(), begin(order));
}

#[test]
fn promotion_moves_the_primary_invalidates_tokens_and_abandons_the_branch() {
    let (mut world, _branch) = drill();
    // Let time pass, so that codes of a later TOTP step could have been used.
    world.now = world.now.plus(60_000);
    let (generation, floor) = {
        let header = world.state.header();
        (header.generation, header.totp_floor)
    };
    let order = signed_order(&world, terms(&world), &["ann", "ben"]);
    assert_eq!(world.done(&node(), begin(order.clone())), Answer::Nothing);
    let state = &world.state;
    let header = state.header();
    assert_eq!(header.epoch, 2);
    assert!(header.generation > generation);
    assert!(header.totp_floor > floor);
    assert!(header.paused_for.is_none());
    assert_eq!(state.plan(&session("S2")).unwrap().phase, Phase::Abandoned);
    assert_eq!(state.promotion_order(), Some(&order));
    assert_eq!(header.line_since, world.now);
    assert!(header.protection.degraded_since.is_some());
    let centres = state.centres().unwrap();
    // Two of three nodes are a majority, so the third keeps its id. The old primary's are retired.
    let west: Vec<NodeId> = centres.primary.nodes.iter().map(|node| node.id).collect();
    assert_eq!(
        (primary(&world).as_str(), west),
        ("west", [4, 5, 6].map(NodeId).to_vec())
    );
    let retired: Vec<u64> = centres.retired.keys().map(|id| id.0).collect();
    assert_eq!(retired, [1, 2, 3]);
    assert_eq!(state.secondary_nodes().count(), 0);
    let again = world.rejected(&node(), begin(order));
    assert_eq!(again, Rejection::AlreadySo);
}

#[test]
fn promoting_a_single_node_removes_all_other_nodes_from_the_cluster() {
    let mut world = World::in_session_1();
    let alone = Terms {
        voters: BTreeMap::from([(NodeId(5), FreezeId([7; 16]))]),
        left_out: BTreeSet::from([4, 6].map(NodeId)),
        ..terms(&world)
    };
    let order = signed_order(&world, alone, &["ann", "ben"]);
    world.done(&node(), begin(order));
    let centres = world.state.centres().unwrap();
    assert_eq!(centres.primary.nodes.len(), 1);
    let retired: Vec<u64> = centres.retired.keys().map(|id| id.0).collect();
    assert_eq!(retired, [1, 2, 3, 4, 6]);
}

#[test]
fn promotion_with_missing_approvals_or_invalid_parameters_changes_nothing_s34() {
    let world = World::in_session_1();
    let right = terms(&world);
    let refused = |order: PromotionOrder, who| {
        let mut world = world.clone();
        let before = world.state.digests().account;
        let refused = world.rejected(&who, begin(order));
        assert_eq!(world.state.header().epoch, 1);
        assert_eq!(world.state.digests().account, before);
        refused
    };
    let both = ["ann", "ben"];
    let one = signed_order(&world, right.clone(), &["ann"]);
    let too_few = Rejection::NotApproved { have: 1, need: 2 };
    assert_eq!(refused(one, node()), too_few);
    let by_a_person = signed_order(&world, right.clone(), &both);
    assert_eq!(refused(by_a_person, operator("ann")), Rejection::NotAllowed);
    // The signatures are for different terms.
    let mut moved = signed_order(&world, right.clone(), &both);
    moved.terms.accepted_loss = Loss::None;
    assert_eq!(refused(moved, node()), Rejection::ApprovalDiffers);
    let elsewhere = Terms {
        genesis: domain::Digest::ZERO,
        ..right.clone()
    };
    let elsewhere = signed_order(&world, elsewhere, &both);
    assert_eq!(refused(elsewhere, node()), Rejection::EvidenceDiffers);
    type Change = fn(&mut Terms);
    let wrong: [Change; 4] = [
        |terms| terms.epoch = 3,
        |terms| terms.voters = BTreeMap::new(),
        |terms| terms.left_out = BTreeSet::new(),
        |terms| terms.reason = String::new(),
    ];
    for change in wrong {
        let mut changed = right.clone();
        change(&mut changed);
        let order = signed_order(&world, changed, &both);
        let refused = refused(order, node());
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    }
}

#[test]
fn promotion_reports_zero_data_loss_only_if_no_acknowledged_write_can_be_missing_i11() {
    let found = LossEvidence {
        nodes: 3,
        frozen: 2,
        mode: Mode::Strict,
        degraded: false,
        stopped: None,
        contested: false,
        claimed: false,
        behind: false,
    };
    let loss = |found: LossEvidence| found.claim().0;
    assert_eq!(loss(found.clone()), Loss::None);
    let stopped = |gave_up, beyond| {
        Some(FencedPrimaryReport {
            had_degraded: gave_up,
            extra_entries: beyond,
        })
    };
    let sync = |stopped| LossEvidence {
        mode: Mode::Sync,
        stopped,
        ..found.clone()
    };
    assert_eq!(loss(sync(stopped(false, Some(7)))), Loss::None);
    // The old primary was not stopped, so it may have degraded to asynchronous replication.
    assert_eq!(loss(sync(None)), Loss::Unknown);
    assert_eq!(loss(sync(stopped(true, None))), Loss::Unknown);
    // Only entries that the old primary has and this centre lacks can be lost.
    assert_eq!(loss(sync(stopped(true, Some(7)))), Loss::AtMost(7));
    let two_lines = LossEvidence {
        contested: true,
        ..sync(stopped(false, Some(0)))
    };
    assert_eq!(loss(two_lines), Loss::Unknown);
    let too_few = LossEvidence {
        frozen: 1,
        ..found.clone()
    };
    // The one frozen learner of three may be the one that lacks an acknowledged entry.
    assert_eq!(loss(too_few), Loss::Unknown);
    let degraded = LossEvidence {
        degraded: true,
        ..sync(stopped(false, None))
    };
    assert_eq!(loss(degraded), Loss::Unknown);
    let loose = LossEvidence {
        mode: Mode::Async,
        stopped: stopped(false, None),
        ..found.clone()
    };
    assert_eq!(loss(loose), Loss::Unknown);
    let (one, five) = (
        LossEvidence {
            nodes: 1,
            frozen: 1,
            ..found.clone()
        },
        LossEvidence {
            nodes: 5,
            frozen: 3,
            ..found.clone()
        },
    );
    assert_eq!((loss(one), loss(five.clone())), (Loss::None, Loss::None));
    assert_eq!(loss(LossEvidence { frozen: 2, ..five }), Loss::Unknown);
}

#[test]
fn data_loss_accepted_by_operators_covers_only_an_equal_or_smaller_actual_loss() {
    let rising = [Loss::None, Loss::AtMost(3), Loss::AtMost(9), Loss::Unknown];
    for (at, accepted) in rising.iter().enumerate() {
        for (other, found) in rising.iter().enumerate() {
            assert_eq!(accepted.covers(*found), other <= at, "{accepted}: {found}");
        }
    }
}

#[test]
fn log_ids_are_ordered_by_term_and_leader_before_index() {
    let at = |term, node, index| LogId { term, node, index };
    let rising = [
        at(1, 9, 900),
        at(2, 1, 50),
        at(2, 3, 7),
        at(2, 3, 8),
        at(3, 1, 1),
    ];
    assert!(
        rising.is_sorted_by(|a, b| a < b),
        "leader first, then index"
    );
}

#[test]
fn started_promotion_rules_out_a_second_promotion_only_if_their_quorums_must_overlap() {
    let world = World::in_session_1();
    let terms_for = |voters: &[u64]| Terms {
        voters: voters
            .iter()
            .map(|id| (NodeId(*id), FreezeId([1; 16])))
            .collect(),
        reason: format!("{voters:?}"),
        ..terms(&world)
    };
    // Both lines can have started.
    for (began, other) in [
        (&[4][..], &[5, 6][..]),
        (&[5, 6], &[4]),
        (&[1, 2, 3], &[4, 5, 6]),
        (&[4], &[4, 5, 6]),
        (&[4, 5, 6], &[4]),
    ] {
        assert!(
            !terms_for(began).excludes(&terms_for(other)),
            "{began:?} {other:?}"
        );
        assert_ne!(terms_for(began).line(), terms_for(other).line());
    }
    // Any quorum that started the first line includes a node that the second needs.
    for (began, other) in [
        (&[5, 6][..], &[4, 5, 6][..]),
        (&[4, 5, 6], &[5, 6]),
        (&[4, 5], &[5, 6]),
        (&[4, 5, 6], &[4, 5, 6]),
    ] {
        assert!(
            terms_for(began).excludes(&terms_for(other)),
            "{began:?} {other:?}"
        );
    }
}

#[test]
fn new_promotion_supersedes_an_earlier_one_only_if_that_one_can_no_longer_reach_quorum() {
    let world = World::in_session_1();
    let terms_for = |voters: &[(u64, u8)]| Terms {
        voters: voters
            .iter()
            .map(|(id, freeze)| (NodeId(*id), FreezeId([*freeze; 16])))
            .collect(),
        ..terms(&world)
    };
    let first = terms_for(&[(4, 1), (5, 1), (6, 1)]);
    for (later, replaces) in [
        (&[(4, 2), (5, 2), (6, 2)][..], true),
        // Node 4 may have accepted the first terms, but cannot start a line alone.
        (&[(5, 2), (6, 2)], true),
        (&[(4, 1), (5, 1), (6, 2)], false),
        (&[(6, 2)], false),
        (&[(1, 2), (2, 2), (3, 2)], false),
    ] {
        assert_eq!(terms_for(later).replaces(&first), replaces, "{later:?}");
    }
}

fn at(id: u64) -> Node {
    Node {
        id: NodeId(id),
        address: format!("10.2.0.{}:7013", id % 1_000),
    }
}

pub(crate) fn nodes(add: &[u64], remove: &[u64]) -> Change {
    Change {
        centre: centre("west"),
        add: add.iter().copied().map(at).collect(),
        remove: remove.iter().copied().map(NodeId).collect(),
        tail: None,
        moved: None,
    }
}

pub(crate) fn change_nodes(change: &Change) -> domain::Command {
    domain::Command::Centre(Command::ChangeNodes {
        change: Box::new(change.clone()),
        reason: "a disk is lost".to_owned(),
    })
}

#[test]
fn two_operators_can_replace_a_node_with_a_successor_that_has_a_new_id_s34() {
    let mut world = World::in_session_1();
    let change = nodes(&[1_005], &[5]);
    world.done(&operator("ann"), change_nodes(&change));
    let west = |world: &World| -> Vec<u64> {
        let nodes = world.state.nodes_of(&centre("west"));
        nodes.map(|id| id.0).collect()
    };
    assert_eq!(
        west(&world),
        [4, 5, 6],
        "one operator alone changes nothing"
    );
    world.done(&operator("ann"), change_nodes(&change));
    assert_eq!(
        west(&world),
        [4, 5, 6],
        "a repeated approval by one operator changes nothing"
    );
    world.done(&operator("ben"), change_nodes(&change));
    assert_eq!(west(&world), [4, 6, 1_005]);
    let centres = world.state.centres().unwrap();
    assert_eq!(centres.node_in_slot(NodeId(5)).unwrap().id, NodeId(1_005));
    assert_eq!(centres.next_id_in_slot(NodeId(5)), NodeId(2_005));
    assert!(centres.retired.contains_key(&NodeId(5)));

    // Until both node sets have the entry, both count for protection and other changes must wait.
    let former = centres.former.clone().unwrap();
    assert_eq!(former.nodes, BTreeSet::from([4, 5, 6].map(NodeId)));
    let refused = world.rejected(&operator("ann"), change_nodes(&nodes(&[7], &[])));
    assert_eq!(refused, Rejection::TooMany);
    let refused = world.rejected(&operator("ann"), start("west"));
    assert_eq!(refused, Rejection::TooMany);
    let settled = |until| domain::Command::Centre(Command::NodesSettled { until });
    let refused = world.rejected(&node(), settled(former.until + 1));
    assert_eq!(refused, Rejection::AlreadySo);
    let refused = world.rejected(&operator("ann"), settled(former.until));
    assert_eq!(refused, Rejection::NotAllowed);
    world.done(&node(), settled(former.until));
    assert!(world.state.centres().unwrap().former.is_none());
    world.done(&operator("ann"), change_nodes(&nodes(&[7], &[])));
}

/// The quorum check runs before the proposal, so it holds only for the nodes at that time.
#[test]
fn membership_change_is_rejected_if_another_one_was_applied_after_its_approval_i11() {
    let mut world = World::in_session_1();
    let replaced = |id: u64| Change {
        centre: centre("east"),
        ..nodes(&[id + 1_000], &[id])
    };
    let (second, third) = (replaced(2), replaced(3));
    let signed = |world: &World, who: &str| {
        let act = Act::Nodes(Box::new(third.clone()));
        domain::Command::Signed(Box::new(Signed {
            approval: world.approval(who, &act),
            command: change_nodes(&third),
        }))
    };
    let early = ["ann", "ben"].map(|who| (operator(who), signed(&world, who)));
    for who in ["ann", "ben"] {
        world.done(&operator(who), change_nodes(&second));
    }
    for (who, approved) in early {
        assert_eq!(world.rejected(&who, approved), Rejection::TooMany);
    }
    let east = |world: &World| -> Vec<u64> {
        let nodes = world.state.nodes_of(&centre("east"));
        nodes.map(|id| id.0).collect()
    };
    assert_eq!(east(&world), [1, 3, 1_002]);
    // Approvals that are signed after the other change are accepted.
    for who in ["ann", "ben"] {
        let fresh = signed(&world, who);
        world.done(&operator(who), fresh);
    }
    assert_eq!(east(&world), [1, 1_002, 1_003]);
}

#[test]
fn invalid_membership_change_is_rejected_with_the_reason() {
    let mut world = World::in_session_1();
    let mut elsewhere = nodes(&[8], &[]);
    elsewhere.add[0].address = "somewhere".to_owned();
    for (change, why) in [
        (nodes(&[], &[]), "nothing would change"),
        (nodes(&[5], &[]), "node 5 has the place of 5"),
        (nodes(&[1_005], &[]), "node 5 has the place of 1005"),
        (nodes(&[2_005], &[5]), "the next node at that place is 1005"),
        (nodes(&[5], &[5]), "the next node at that place is 1005"),
        (nodes(&[1_007], &[]), "the next node at that place is 7"),
        (nodes(&[7, 7], &[]), "7 is no id for a new node"),
        (nodes(&[], &[1]), "west has no node 1"),
        (nodes(&[], &[4, 5, 6]), "west would have no node"),
        (
            nodes(&[7, 8, 9, 10, 11, 12, 13], &[]),
            "a centre has at most 9 nodes",
        ),
        (elsewhere, "\"somewhere\" is no host and port"),
    ] {
        let refused = world.rejected(&operator("ann"), change_nodes(&change));
        let Rejection::BadValues(problems) = refused else {
            panic!("{change:?}: {refused:?}");
        };
        assert!(
            problems.iter().any(|problem| problem == why),
            "{problems:?}: {why}"
        );
    }
    let elsewhere = Change {
        centre: centre("north"),
        ..nodes(&[7], &[])
    };
    let refused = world.rejected(&operator("ann"), change_nodes(&elsewhere));
    assert_eq!(refused, Rejection::NoSuchCentre);
    let (mut main, _branch) = drill();
    let refused = main.rejected(&operator("ann"), change_nodes(&nodes(&[7], &[])));
    assert!(matches!(refused, Rejection::BranchOpen { .. }));
}

#[test]
fn old_primary_rejoins_only_with_new_node_ids() {
    let mut world = World::in_session_1();
    let order = signed_order(&world, terms(&world), &["ann", "ben"]);
    world.done(&node(), begin(order));
    let back = |ids: &[u64]| Change {
        centre: centre("east"),
        ..nodes(ids, &[])
    };
    let again = world.rejected(&operator("ann"), change_nodes(&back(&[1, 2, 3])));
    assert!(matches!(again, Rejection::BadValues(_)), "{again:?}");
    let change = back(&[1_001, 1_002, 1_003]);
    world.done(&operator("ann"), change_nodes(&change));
    world.done(&operator("ben"), change_nodes(&change));
    let protecting: Vec<u64> = world.state.secondary_nodes().map(|id| id.0).collect();
    assert_eq!(protecting, [1_001, 1_002, 1_003]);
    // Replication was degraded, so there is no former set of secondary nodes to wait for.
    assert!(world.state.centres().unwrap().former.is_none());
}
