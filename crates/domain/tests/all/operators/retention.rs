//! The rules that decide which audit records may be deleted.

use crate::failover::centre::{begin, signed_order, terms};
use crate::operators::approval::{granted, script_actor, scripted};
use crate::operators::standing_grant::standing;
use crate::world::*;
use domain::access::script::ScriptOperation;
use domain::apply::rules::{V6, V7};
use domain::audit::retention::{
    Archive, Change, Command, PruneLimits, Retention, RetentionSettings, floor_sequence,
};
use domain::primitives::encoding;
use domain::schedule::clock_repair::ClockRepair;
use domain::topology::backup::{self, BackupId};
use domain::topology::cluster;
use domain::topology::promotion::Loss;
use domain::{Command::Cluster, NodeId, Rejection};

const DAY: u64 = 24 * HOUR;

fn command(command: Command) -> domain::Command {
    Cluster(cluster::Command::Retention(command))
}

fn approval(change: Change) -> domain::Command {
    command(Command::Approve(change, "policy".into()))
}

fn period(days: u32) -> domain::Command {
    approval(Change::Set(RetentionSettings {
        days: Some(days),
        backups: 2,
    }))
}

fn allow(world: &mut World, operation: ScriptOperation) {
    let mut terms = standing(world, &[operation]);
    terms.until = world.now.plus(360 * DAY);
    granted(world, &terms);
}

/// A world with a period of 30 days and a granted script.
fn limited() -> World {
    let mut world = scripted();
    for who in ["ann", "ben"] {
        world.done(&operator(who), period(30));
    }
    allow(&mut world, ScriptOperation::Archive);
    world
}

fn pass_days(world: &mut World, days: u32) {
    for _ in 0..days {
        world.at(world.now.plus(DAY));
    }
}

/// The command that prunes every record so far.
fn prune_all(world: &World) -> domain::Command {
    let header = world.state.header();
    command(Command::Prune(Archive {
        first: floor_sequence(&world.state),
        ends: [(header.epoch, header.audit)].into(),
        until: header.clock,
        node: NodeId(1),
    }))
}

#[track_caller]
fn assert_kept(world: &mut World, prune: &domain::Command, why: &str) {
    let before = Retention::from_state(&world.state).clone();
    let refused = format!("{:?}", world.rejected(&script_actor(), prune.clone()));
    assert!(refused.contains(why), "{refused}");
    assert_eq!(*Retention::from_state(&world.state), before);
}

#[test]
fn pruning_needs_its_own_grant_and_a_period_from_two_operators() {
    let mut world = scripted();
    let (prune, end) = (prune_all(&world), world.state.header().audit.sequence);
    pass_days(&mut world, 31);
    allow(&mut world, ScriptOperation::Backup);
    assert_kept(&mut world, &prune, "NotGranted");
    allow(&mut world, ScriptOperation::Archive);
    assert!(matches!(
        world.rejected(&operator("ann"), period(29)),
        Rejection::BadValues(_)
    ));
    world.done(&operator("ann"), period(30));
    assert_kept(&mut world, &prune, "unlimited");
    world.done(&operator("ben"), period(30));
    assert_kept(&mut world, &prune, "within the retention period");
    pass_days(&mut world, 1);
    assert_eq!(
        world.rejected(&operator("ann"), prune.clone()),
        Rejection::NotAllowed
    );
    world.done(&script_actor(), prune.clone());
    assert_eq!(floor_sequence(&world.state), end);
    assert_kept(&mut world, &prune, "must start with record");

    world.done(&operator("ann"), command(Command::Hold("a case".into())));
    let restored = backup::base(&world.state);
    assert_eq!(floor_sequence(&restored), 0);
    assert!(Retention::from_state(&restored).hold.is_some());
}

#[test]
fn one_operator_places_a_legal_hold_and_two_lift_it() {
    let mut world = limited();
    let prune = prune_all(&world);
    pass_days(&mut world, 32);
    let hold = world.state.header().audit.sequence;
    world.done(&operator("ann"), command(Command::Hold("a case".into())));
    let other = approval(Change::LiftHold(hold - 1));
    assert_eq!(
        world.rejected(&operator("ben"), other),
        Rejection::ChangedSince
    );
    for who in ["ann", "ann", "ben"] {
        assert_kept(&mut world, &prune, "ann placed a legal hold");
        world.done(&operator(who), approval(Change::LiftHold(hold)));
    }
    world.done(&script_actor(), prune);
}

/// Places a hold as ann, and returns its number.
fn place(world: &mut World, matter: &str) -> u64 {
    let number = world.state.header().audit.sequence;
    world.done(&operator("ann"), command(Command::Hold(matter.into())));
    number
}

fn lift(world: &mut World, number: u64) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), approval(Change::LiftHold(number)));
    }
}

fn held(world: &World) -> Vec<u64> {
    let holds = Retention::from_state(&world.state).holds();
    holds.map(|hold| hold.sequence).collect()
}

#[test]
fn lifting_one_matters_hold_leaves_the_others() {
    let mut world = limited();
    let prune = prune_all(&world);
    pass_days(&mut world, 32);
    let [a, b, c] = ["case A", "case B", "case C"].map(|matter| place(&mut world, matter));
    let again = command(Command::Hold("case B".into()));
    assert_eq!(
        world.rejected(&operator("ben"), again),
        Rejection::AlreadySo
    );
    assert_eq!(held(&world), [a, b, c]);

    // Approvals for different matters neither add up nor replace each other.
    world.done(&operator("ann"), approval(Change::LiftHold(a)));
    world.done(&operator("ben"), approval(Change::LiftHold(c)));
    assert_eq!(held(&world), [a, b, c]);
    world.done(&operator("ben"), approval(Change::LiftHold(a)));
    assert_kept(&mut world, &prune, "case B (and 1 more)");
    world.done(&operator("ann"), approval(Change::LiftHold(c)));
    assert_eq!(held(&world), [b]);
    assert_kept(&mut world, &prune, "case B");
    lift(&mut world, b);
    world.done(&script_actor(), prune);
}

#[test]
fn hold_of_rules_version_6_keeps_its_form_and_becomes_the_first_matter() {
    let mut world = World::in_session_1_under(V6);
    let first = place(&mut world, "case A");
    let second = command(Command::Hold("case B".into()));
    assert_eq!(
        world.rejected(&operator("ben"), second),
        Rejection::AlreadySo
    );
    let stored = encoding::encode(Retention::from_state(&world.state));
    assert!(!String::from_utf8_lossy(&stored).contains("other_holds"));
    let decoded: Retention = encoding::decode(&stored).unwrap();
    assert_eq!(decoded, *Retention::from_state(&world.state));

    world.done(&node(), Cluster(cluster::Command::RaiseRules { to: V7 }));
    let second = place(&mut world, "case B");
    lift(&mut world, first);
    assert_eq!(held(&world), [second]);
}

#[test]
fn loss_places_its_own_hold_even_at_the_limit_of_matters() {
    let mut world = limited();
    let matters: Vec<u64> = (0..100)
        .map(|number| place(&mut world, &format!("case {number}")))
        .collect();
    let refused = world.rejected(&operator("ann"), command(Command::Hold("more".into())));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    assert_eq!(held(&world), matters);

    let restored = crate::sso::restore(&mut world);
    promote(&mut world, Loss::Unknown);
    for world in [restored, world] {
        assert_eq!(held(&world)[1..], matters[..]);
        let why = PruneLimits::from_state(&world.state).unwrap_err();
        assert!(why.contains("may have lost a hold"), "{why}");
    }
}

#[test]
fn clock_jump_ages_no_record_whether_or_not_it_is_repaired() {
    for is_repaired in [false, true] {
        let mut world = limited();
        let prune = prune_all(&world);
        pass_days(&mut world, 10);
        let to = world.now;
        world.at(to.plus(200 * DAY));
        assert_kept(&mut world, &prune, "within the retention period");
        if is_repaired {
            let repair = ClockRepair {
                to,
                wrong_from: world.now,
                reason: "wrong".into(),
            };
            world.now = to;
            world.done(
                &operator("ann"),
                Cluster(cluster::Command::RepairClock(repair)),
            );
        }
        pass_days(&mut world, 21);
        assert_kept(&mut world, &prune, "within the retention period");
        pass_days(&mut world, 1);
        world.done(&script_actor(), prune);
    }
}

#[test]
fn more_clock_jumps_than_the_state_lists_age_no_record() {
    let mut world = limited();
    let before = PruneLimits::from_state(&world.state).unwrap().before;
    for _ in 0..300 {
        world.at(world.now.plus(2 * DAY));
    }
    assert_eq!(
        PruneLimits::from_state(&world.state).unwrap().before,
        before
    );
}

#[test]
fn records_after_a_verified_backup_stay_until_enough_newer_ones_are_verified() {
    let back_up = |world: &mut World, is_verified| {
        let (id, reason) = (BackupId(world.next_id()), "hourly".into());
        world.done(
            &operator("ann"),
            Cluster(cluster::Command::BackUp { id, reason }),
        );
        if is_verified {
            let verified = cluster::Command::BackupVerified {
                id,
                taken_at: world.now,
                node: NodeId(4),
            };
            world.done(&operator("ann"), Cluster(verified));
        }
    };
    let mut world = limited();
    back_up(&mut world, true);
    let prune = prune_all(&world);
    pass_days(&mut world, 32);
    for is_verified in [false, false, false, true, true] {
        assert_kept(&mut world, &prune, "a retained backup needs");
        back_up(&mut world, is_verified);
    }
    world.done(&script_actor(), prune);
}

#[test]
fn open_boundary_and_unreinstated_centre_stop_pruning() {
    let (mut drilling, mut alone) = (limited(), limited());
    let prune = prune_all(&alone);
    drilling.open_session_2(SATURDAY_2000);
    promote(&mut alone, Loss::None);
    for (mut world, why) in [
        (drilling, "not been rolled over"),
        (alone, "awaits reinstatement"),
    ] {
        pass_days(&mut world, 32);
        assert_kept(&mut world, &prune, why);
    }
}

fn promote(world: &mut World, loss: Loss) {
    let mut terms = terms(world);
    (terms.accepted_loss, terms.accepts_split_brain) = (loss, false);
    let order = signed_order(world, terms, &["ann", "ben"]);
    world.done(&node(), begin(order));
}

#[test]
fn restore_and_promotion_with_loss_place_a_hold_that_two_operators_lift() {
    let mut world = limited();
    let restored = crate::sso::restore(&mut world);
    let why = PruneLimits::from_state(&restored.state).unwrap_err();
    assert!(why.contains("a restore may have lost a hold"), "{why}");

    let prune = prune_all(&world);
    promote(&mut world, Loss::Unknown);
    pass_days(&mut world, 32);
    let hold = Retention::from_state(&world.state).hold.clone().unwrap();
    // A matter neither replaces that hold nor takes it along when it is lifted.
    let matter = place(&mut world, "a case");
    assert_eq!(held(&world), [hold.sequence, matter]);
    lift(&mut world, matter);
    for who in ["ann", "ben"] {
        assert_kept(&mut world, &prune, "a promotion may have lost a hold");
        world.done(&operator(who), approval(Change::LiftHold(hold.sequence)));
    }
    assert_eq!(Retention::from_state(&world.state).hold, None);
}
