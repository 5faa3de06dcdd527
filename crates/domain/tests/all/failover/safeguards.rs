//! Every command that lowers protection is reported, before and after its approvals.

use crate::failover::centre::{change_nodes, nodes};
use crate::failover::witness::{change, command, policy, settings};
use crate::operators::approval::{
    granted, operator_holder, register, retire, script_holder, scripted,
};
use crate::operators::standing_grant::standing;
use crate::world::*;
use domain::access::approval::Act;
use domain::access::policy::Policy;
use domain::access::registration::CallerId;
use domain::access::script::{self, ScriptOperation};
use domain::auth::portal::Portal;
use domain::schedule::session::Fencing;
use domain::topology::protection::Mode;
use domain::topology::safeguards::{Safeguards, awaits_approvals, lowered_once_approved};
use domain::topology::witness::{Change, WitnessMode};
use domain::{Command, OperatorId};

const FAILOVER_OFF: &str = "automatic failover is off";

fn mode(mode: WitnessMode) -> Change {
    Change::Set(settings(1, mode))
}

/// A cluster whose standing order ann and ben have signed.
fn witnessed() -> World {
    let mut world = scripted();
    change(&mut world, &mode(WitnessMode::Automatic));
    world
}

fn with_policy(policy: Policy) -> World {
    let mut world = scripted();
    world.set_policy(policy);
    world
}

fn set_policy(policy: Policy) -> Command {
    Command::SetPolicy { policy, seen: None }
}

/// Runs the command with enough approvals, and asserts one report for each of `expected`. The
/// forecasts before each approval must equal those reports.
#[track_caller]
fn assert_lowers(mut world: World, command: &Command, expected: &[&str]) {
    let before = Safeguards::from_state(&world.state, world.now);
    let mut forecasts = Vec::new();
    for who in ["ann", "dan", "ben"] {
        if Act::from_command(&world.state, command).is_some() {
            let caller = OperatorId::parse(who).unwrap();
            forecasts.push(lowered_once_approved(&world.state, &caller, command));
        }
        if !awaits_approvals(&world.done(&operator(who), command.clone())) {
            break;
        }
    }
    let lowered = before.lowered_in(&world.state);
    assert_eq!(lowered.len(), expected.len(), "{lowered:?}");
    for (text, words) in lowered.iter().zip(expected) {
        assert!(text.contains(words), "{text}");
        assert!(text.is_ascii(), "a header cannot carry: {text}");
    }
    for forecast in forecasts {
        assert_eq!(forecast, lowered);
    }
}

#[test]
fn every_way_to_end_the_standing_order_is_reported() {
    let unsigned = ["the standing order lacks valid signatures"];
    let ben = || operator_holder("ben");
    assert_lowers(witnessed(), &retire(ben()), &unsigned);
    assert_lowers(witnessed(), &register(ben(), 61, &[]), &unsigned);
    let three = Policy {
        approvals: 3,
        ..Policy::default()
    };
    assert_lowers(witnessed(), &set_policy(three), &unsigned);
    for weaker in [WitnessMode::Manual, WitnessMode::Observe] {
        assert_lowers(witnessed(), &command(mode(weaker), false), &[FAILOVER_OFF]);
    }
    let remove = command(Change::Remove(None), false);
    assert_lowers(witnessed(), &remove, &[FAILOVER_OFF, "no witness"]);
}

#[test]
fn weaker_replication_and_fewer_nodes_are_reported() {
    let overriding = command(Change::Override(Fencing::SplitBrainAccepted), false);
    assert_lowers(witnessed(), &overriding, &["is overridden"]);
    let asynchronous = set_policy(policy(Mode::Async));
    assert_lowers(scripted(), &asynchronous, &["asynchronous"]);
    let strict = with_policy(policy(Mode::Strict));
    let sync = set_policy(policy(Mode::Sync));
    assert_lowers(strict, &sync, &["without the secondary"]);
    let fewer = ["west has fewer nodes: 2, of which 0 may fail"];
    assert_lowers(scripted(), &change_nodes(&nodes(&[], &[5])), &fewer);
}

#[test]
fn weaker_approvals_are_reported() {
    let usual = set_policy(Policy::default());
    let three = with_policy(Policy {
        approvals: 3,
        ..Policy::default()
    });
    assert_lowers(three, &usual, &["2 operators suffice"]);
    let waivers = with_policy(Policy {
        two_operator_waivers: true,
        ..Policy::default()
    });
    assert_lowers(waivers, &usual, &["one operator can waive"]);
}

#[test]
fn end_of_a_scripts_job_is_reported() {
    for (operation, job) in [
        (ScriptOperation::Backup, "regular backups"),
        (ScriptOperation::Archive, "audit archives"),
        (ScriptOperation::Shadow, "shadow drills"),
    ] {
        let mut world = scripted();
        let terms = standing(&world, &[operation]);
        granted(&mut world, &terms);
        let withdraw = Command::Script(script::Command::Withdraw {
            grant: terms.id(),
            reason: "test".into(),
        });
        assert_lowers(world.clone(), &withdraw, &[job]);
        assert_lowers(world, &retire(script_holder()), &[job]);
    }
}

#[test]
fn changes_that_keep_or_raise_protection_are_not_reported() {
    let other_witness = Change::Set(settings(2, WitnessMode::Automatic));
    for harmless in [
        retire(operator_holder("dan")),
        retire(script_holder()),
        change_nodes(&nodes(&[1_005], &[5])),
        command(other_witness, false),
        set_policy(policy(Mode::Strict)),
    ] {
        assert_lowers(witnessed(), &harmless, &[]);
    }
}

#[test]
fn cutting_off_the_last_working_front_end_is_reported() {
    let mut world = scripted();
    let last: CallerId = "front-end/web".parse().unwrap();
    let portals = [Portal::Ccms, Portal::Dms];
    let nobody = ["no users can log in", "no administrators can log in"];
    assert_lowers(world.clone(), &retire(last.clone()), &nobody);
    assert_lowers(
        world.clone(),
        &register(last.clone(), 71, &portals),
        &["its new key"],
    );

    let spare: CallerId = "front-end/spare".parse().unwrap();
    for who in ["ann", "ben"] {
        world.done(&operator(who), register(spare.clone(), 72, &portals));
    }
    assert_lowers(world.clone(), &retire(last.clone()), &[]);
    let before = Safeguards::with_refused(&world.state, world.now, vec![spare]);
    world.done(&operator("ann"), retire(last));
    assert_eq!(
        before.lowered_in(&world.state).len(),
        2,
        "a refused spare is none"
    );
}
