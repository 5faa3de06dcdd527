//! The witness in the main line's state: changes, grants, tenures and promotion orders.

use crate::failover::backup::restored;
use crate::failover::centre::{begin, change_nodes, done, promote, signed_order, start, terms};
use crate::operators::approval::retire;
use crate::world::*;
use domain::access::policy::Policy;
use domain::access::registration::CallerId;
use domain::apply::rules::V5;
use domain::schedule::session::Fencing;
use domain::topology::centre::nodes;
use domain::topology::cluster::{Founding, Node};
use domain::topology::promotion::{Loss, PromotionOrder, Terms, check_order};
use domain::topology::protection::Command::{Confirm, Degrade, Recover};
use domain::topology::protection::{Mode, Protection};
use domain::topology::witness::{
    self, Blocker, Change, Claim, Grant, Record, RecordError, RecordUse, Settings, SignedRecord,
    Tenure, WitnessKey, WitnessMode,
};
use domain::{CentreName, Command, NodeId, OperatorId, Rejection};

const OVERRIDE: Change = Change::Override(Fencing::SplitBrainAccepted);

pub(super) fn settings(key: u8, mode: WitnessMode) -> Settings {
    Settings {
        key: WitnessKey([key; 32]),
        address: "witness.example:7443".to_owned(),
        mode,
        unattended: false,
        protects_drills: false,
    }
}

fn automatic(key: u8) -> Change {
    Change::Set(settings(key, WitnessMode::Automatic))
}

pub(super) fn command(change: Change, is_fenced: bool) -> Command {
    Command::Witness(Box::new(witness::Command::Change {
        change,
        reason: "a test".to_owned(),
        is_fenced,
    }))
}

pub(super) fn change(world: &mut World, change: &Change) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), command(change.clone(), false));
    }
}

fn refusal(world: &mut World, change: Change) -> Rejection {
    world.rejected(&operator("ann"), command(change, false))
}

#[track_caller]
fn assert_problem(rejection: &Rejection, text: &str) {
    let found = matches!(rejection, Rejection::BadValues(all) if all[0].contains(text));
    assert!(found, "{rejection:?} lacks \"{text}\"");
}

fn witnessed() -> World {
    let mut world = World::in_session_1();
    change(&mut world, &automatic(1));
    world
}

pub(super) fn policy(protection: Mode) -> Policy {
    Policy {
        protection,
        ..Policy::default()
    }
}

fn protection(world: &World) -> Protection {
    world.state.header().protection
}

fn tenure(world: &World) -> Tenure {
    witness::tenure(&world.state).unwrap()
}

/// A record of witness 1 for the current tenure.
fn record(world: &World, sequence: u64, grant: Option<Grant>) -> SignedRecord {
    SignedRecord {
        witness: WitnessKey([1; 32]),
        record: Record {
            sequence,
            tenure: Some(tenure(world)),
            grant,
        },
        signature: b"a signature".to_vec(),
    }
}

fn using(usage: RecordUse, signed: &SignedRecord) -> Command {
    Command::Witness(Box::new(witness::Command::Record(usage, signed.clone())))
}

/// Uses the grant to degrade that has this sequence number.
pub(super) fn use_grant(world: &mut World, usage: RecordUse, sequence: u64) {
    let grant = record(world, sequence, Some(Grant::Degrade));
    world.done(&node(), using(usage, &grant));
}

fn lossless(world: &World) -> Terms {
    Terms {
        accepted_loss: Loss::None,
        ..terms(world)
    }
}

pub(super) fn automatic_order(world: &World) -> PromotionOrder {
    let standing = witness::standing_order(&world.state).unwrap();
    PromotionOrder {
        terms: lossless(world),
        by: standing.by,
        claim: Some(Box::new(Claim {
            grant: record(world, 3, Some(Grant::Promote)),
            standing_order: Some(standing.settings),
            served_until: None,
        })),
    }
}

fn claim(order: &mut PromotionOrder) -> &mut Claim {
    order.claim.as_mut().unwrap()
}

#[test]
fn two_operators_add_a_witness_and_only_another_key_ends_the_tenure() {
    let mut world = World::in_session_1();
    world.done(&operator("ann"), command(automatic(1), false));
    assert!(world.state.witness().is_none());
    world.done(&operator("ben"), command(automatic(1), false));
    assert_eq!(refusal(&mut world, automatic(1)), Rejection::AlreadySo);
    use_grant(&mut world, RecordUse::Settle, 1);
    let first = tenure(&world);
    change(&mut world, &Change::Set(settings(1, WitnessMode::Manual)));
    assert_eq!(witness::standing_order(&world.state), None);
    assert_eq!(tenure(&world), first);
    assert_eq!(world.state.witness().unwrap().ledger.seen(), 1);
    change(&mut world, &automatic(2));
    assert!(tenure(&world) > first);
    assert_eq!(world.state.witness().unwrap().ledger.seen(), 0);
}

#[test]
fn impossible_changes_of_the_witness_are_refused() {
    let mut world = World::in_session_1();
    assert_eq!(
        refusal(&mut world, Change::Remove(None)),
        Rejection::AlreadySo
    );
    assert_problem(&refusal(&mut world, OVERRIDE), "no witness");
    let nowhere = Settings {
        address: "0.0.0.0:7443".to_owned(),
        ..settings(1, WitnessMode::Manual)
    };
    assert_problem(&refusal(&mut world, Change::Set(nowhere)), "host and port");
    world.set_policy(policy(Mode::Async));
    assert_problem(&refusal(&mut world, automatic(1)), "sync or strict");

    let alone = Founding {
        secondary: None,
        calendar: Default::default(),
        ..founding()
    };
    let mut world = World::founded_from(alone, SATURDAY_1755);
    assert_problem(&refusal(&mut world, automatic(1)), "two centres");

    let mut world = witnessed();
    let weaken = Command::SetPolicy {
        policy: policy(Mode::Async),
        seen: None,
    };
    assert_problem(
        &world.rejected(&operator("ann"), weaken),
        "remove the witness",
    );
    world.set_policy(policy(Mode::Strict));
    assert_problem(&refusal(&mut world, OVERRIDE), "under strict");
    world.done(&operator("ann"), start("west"));
    let switching = refusal(&mut world, Change::Remove(None));
    assert!(matches!(switching, Rejection::CentreSwitching { .. }));
}

#[test]
fn standing_order_lapses_with_a_retired_signer_until_it_is_signed_again() {
    let mut world = witnessed();
    let mut stale = automatic_order(&world);
    let ben = CallerId::Operator(OperatorId::parse("ben").unwrap());
    world.done(&operator("ann"), retire(ben));
    assert_eq!(witness::standing_order(&world.state), None);
    stale.terms = lossless(&world);
    assert_eq!(
        world.rejected(&node(), begin(stale)),
        Rejection::ApprovalOtherKey
    );
    for who in ["ann", "dan"] {
        world.done(&operator(who), command(automatic(1), false));
    }
    let order = automatic_order(&world);
    world.done(&node(), begin(order));
}

#[test]
fn standing_order_outlasts_its_epoch_and_the_expiry_of_its_approvals() {
    let mut world = witnessed();
    world.at(world.now.plus(HOUR));
    let token = world.card_token("AU1");
    let order = automatic_order(&world);
    world.done(&node(), begin(order));
    assert!(world.is_live(token));
    assert_eq!(witness::blocker(&world.state), Some(Blocker::NotReinstated));
    let mut back = automatic_order(&world);
    back.terms.centre = CentreName::parse("east").unwrap();
    assert_eq!(check_order(&world.state, &back), Ok(()));
}

#[test]
fn witnessed_line_degrades_only_under_its_witnesss_grant_for_this_tenure() {
    let mut world = witnessed();
    let plain = world.rejected(&node(), Command::Protection(Degrade));
    assert_eq!(plain, Rejection::NotAllowed);
    let grant = record(&world, 1, Some(Grant::Degrade));
    let by_operator = world.rejected(&operator("ann"), using(RecordUse::Degrade, &grant));
    assert_eq!(by_operator, Rejection::NotAllowed);
    let changes: [fn(&mut SignedRecord); 4] = [
        |one| one.witness = WitnessKey([2; 32]),
        |one| one.record.grant = None,
        |one| one.record.grant = Some(Grant::Promote),
        |one| one.record.tenure.as_mut().unwrap().generation -= 1,
    ];
    for change in changes {
        let mut wrong = grant.clone();
        change(&mut wrong);
        let refused = world.rejected(&node(), using(RecordUse::Degrade, &wrong));
        assert!(matches!(refused, Rejection::BadValues(_)), "{wrong:?}");
    }
    assert_eq!(protection(&world).degraded_count, 0);
    world.done(&node(), using(RecordUse::Degrade, &grant));
    assert_eq!(witness::blocker(&world.state), Some(Blocker::Degraded));
}

#[test]
fn grant_survives_a_recovery_but_not_being_given_up() {
    let mut world = witnessed();
    use_grant(&mut world, RecordUse::Degrade, 1);
    world.done(&node(), Command::Protection(Recover));
    use_grant(&mut world, RecordUse::Degrade, 1);
    use_grant(&mut world, RecordUse::Settle, 1);
    assert_eq!(protection(&world).degraded_since, None);
    use_grant(&mut world, RecordUse::Note, 1);
    let again = using(RecordUse::Degrade, &record(&world, 1, Some(Grant::Degrade)));
    let spent = world.rejected(&node(), again.clone());
    assert_problem(&spent, &RecordError::Spent.to_string());
    let cleared = record(&world, 2, None);
    world.done(&node(), using(RecordUse::Note, &cleared));
    let outdated = world.rejected(&node(), again);
    assert_problem(&outdated, &RecordError::Outdated.to_string());
    use_grant(&mut world, RecordUse::Degrade, 3);
}

#[test]
fn override_degrades_and_blocks_automatic_promotion_until_a_grant_is_given_up() {
    let mut world = witnessed();
    let fence = |is_fenced| command(Change::Override(Fencing::Hook), is_fenced);
    world.done(&operator("ann"), fence(false));
    assert_problem(
        &world.rejected(&operator("ben"), fence(false)),
        "not been fenced",
    );
    assert_eq!(protection(&world).degraded_since, None);
    world.done(&operator("ben"), fence(true));
    assert!(protection(&world).degraded_since.is_some());
    assert_eq!(refusal(&mut world, OVERRIDE), Rejection::AlreadySo);
    world.done(&node(), Command::Protection(Recover));
    assert_eq!(witness::blocker(&world.state), Some(Blocker::Overridden));
    use_grant(&mut world, RecordUse::Settle, 1);
    assert_eq!(witness::blocker(&world.state), None);
}

#[test]
fn dismissed_witness_binds_the_primary_until_the_secondary_confirms_or_operators_override() {
    for dismissal in [Change::Remove(None), automatic(2)] {
        let mut world = witnessed();
        change(&mut world, &dismissal);
        let at = world.state.header().applied.index;
        assert!(!protection(&world).may_degrade(Mode::Sync, at - 1));
        let mut overridden = world.clone();
        change(&mut overridden, &OVERRIDE);
        assert_eq!(protection(&overridden).needed(Mode::Sync, at + 9), 0);
        let early = world.rejected(&node(), Command::Protection(Confirm(at - 1)));
        assert_eq!(early, Rejection::AlreadySo);
        world.done(&node(), Command::Protection(Confirm(at)));
        assert!(protection(&world).may_degrade(Mode::Sync, 0));
    }
    let mut degraded = witnessed();
    use_grant(&mut degraded, RecordUse::Degrade, 1);
    change(&mut degraded, &Change::Remove(None));
    assert_eq!(protection(&degraded).promised_until(), 0);
}

#[test]
fn tenure_ends_at_a_switchover_and_at_a_degraded_node_change_but_only_with_a_witness() {
    let replace = nodes::Change {
        centre: CentreName::parse("west").unwrap(),
        add: vec![Node {
            id: NodeId(1_005),
            address: "127.0.0.1:5".to_owned(),
        }],
        remove: [NodeId(5)].into(),
        tail: None,
        moved: None,
    };
    for is_degraded in [false, true] {
        let mut world = witnessed();
        if is_degraded {
            use_grant(&mut world, RecordUse::Degrade, 1);
        }
        let before = tenure(&world);
        for who in ["ann", "ben"] {
            world.done(&operator(who), change_nodes(&replace));
        }
        assert_eq!(tenure(&world) != before, is_degraded);
    }
    for (mut world, step) in [(witnessed(), 1), (World::in_session_1(), 0)] {
        let before = tenure(&world);
        world.done(&operator("ann"), start("west"));
        assert_eq!(witness::blocker(&world.state), Some(Blocker::Switchover));
        assert_eq!(tenure(&world), before);
        world.done(&node(), done("west"));
        assert_eq!(tenure(&world).generation, before.generation + step);
    }
}

#[test]
fn forged_automatic_orders_are_refused() {
    let world = witnessed();
    let forgeries: [fn(&mut PromotionOrder); 11] = [
        |order| order.claim = None,
        |order| order.by.retain(|who, _| who.as_str() == "ann"),
        |order| order.by.values_mut().next().unwrap().statement.epoch += 1,
        |order| order.terms.accepted_loss = Loss::Unknown,
        |order| order.terms.accepts_split_brain = true,
        |order| {
            order.terms.voters.remove(&NodeId(5));
            order.terms.left_out.insert(NodeId(5));
        },
        |order| claim(order).standing_order = None,
        |order| claim(order).grant.witness = WitnessKey([2; 32]),
        |order| claim(order).grant.record.grant = Some(Grant::Degrade),
        |order| claim(order).grant.record.tenure.as_mut().unwrap().epoch += 1,
        |order| {
            claim(order)
                .grant
                .record
                .tenure
                .as_mut()
                .unwrap()
                .generation -= 1
        },
    ];
    for (number, forge) in forgeries.into_iter().enumerate() {
        let (mut copy, mut order) = (world.clone(), automatic_order(&world));
        forge(&mut order);
        copy.rejected(&node(), begin(order));
        assert_eq!(copy.state.header().epoch, 1, "forgery {number}");
    }
    let (mut withdrawn, mut order) = (world.clone(), automatic_order(&world));
    change(
        &mut withdrawn,
        &Change::Set(settings(1, WitnessMode::Observe)),
    );
    order.terms = lossless(&withdrawn);
    assert_eq!(
        withdrawn.rejected(&node(), begin(order)),
        Rejection::EvidenceDiffers
    );
}

#[test]
fn manual_order_may_carry_only_the_current_witnesss_grant() {
    let world = witnessed();
    let mut order = signed_order(&world, lossless(&world), &["ann", "ben"]);
    order.claim = Some(Box::new(Claim {
        grant: record(&world, 3, Some(Grant::Promote)),
        standing_order: None,
        served_until: None,
    }));
    world.clone().done(&node(), begin(order.clone()));
    claim(&mut order).grant.witness = WitnessKey([2; 32]);
    let foreign = world.clone().rejected(&node(), begin(order));
    assert_eq!(foreign, Rejection::EvidenceDiffers);
    let mut unclaimed = world;
    promote(&mut unclaimed, Loss::Unknown);
    assert!(unclaimed.state.witness().is_some());
}

#[test]
fn automatic_promotion_is_off_from_the_close_before_a_drill_until_its_rollover() {
    let world = witnessed();
    for (now, expected) in [
        (SATURDAY_1800, None),
        (SATURDAY_2000, Some(Blocker::Drill)),
        (SATURDAY_2200, Some(Blocker::Drill)),
        (MONDAY_0800, None),
    ] {
        assert_eq!(witness::blocker_at(&world.state, now), expected, "{now:?}");
    }
    let open = always_open(V5);
    assert_eq!(witness::blocker_at(&open.state, SATURDAY_2000), None);
    let due = witness::blocker_at(&open.state, SATURDAY_2200);
    assert_eq!(due, Some(Blocker::Drill));
    let (mut main, mut branch) = drill();
    close_both(&mut main, &mut branch);
    let paused = witness::blocker_at(&main.state, MONDAY_0800);
    assert_eq!(paused, Some(Blocker::Drill));
    main.done(&node(), roll_over(branch.evidence()));
    assert_eq!(witness::blocker_at(&main.state, MONDAY_0800), None);
}

#[test]
fn restored_cluster_has_no_witness_and_waits_for_no_dismissal() {
    let mut world = witnessed();
    change(&mut world, &automatic(2));
    let at = world.now;
    let (state, _) = restored(&mut world, at);
    assert!(state.witness().is_none());
    assert_eq!(state.header().protection.promised_until(), 0);
}
