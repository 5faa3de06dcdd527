//! Scripts whose registration limits them to their grants.

use crate::operators::approval::{
    granted, register, retire, script_actor, script_holder, scripted, terms,
};
use crate::world::*;
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::access::script::{self, KEPT_MS, ScriptOperation};
use domain::access::script_limit::{EVIDENCE_MARGIN_MS, ScriptLimit};
use domain::access::update::ClientRules;
use domain::apply::rules::V7;
use domain::audit::Kind;
use domain::topology::cluster::KeyPin;
use domain::{Command, Rejection};

/// Registers a caller with a limit, and with the key that `scripted` gives its script.
pub(crate) fn limit(holder: CallerId) -> Command {
    Command::Registration(registration::Command::Register {
        registering: RegistrationTerms {
            holder,
            key: KeyPin([50; 32]),
            portals: Vec::new(),
            drill: false,
            limited: true,
            lifts: [].into(),
        },
        reason: "test".to_owned(),
    })
}

fn by_both(world: &mut World, command: &Command) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), command.clone());
    }
}

fn limited() -> World {
    let mut world = scripted();
    by_both(&mut world, &limit(script_holder()));
    world
}

fn limit_of(world: &World) -> Option<ScriptLimit<'_>> {
    ScriptLimit::for_actor(&world.state, None, &script_actor())
}

#[test]
fn limit_needs_a_script_and_two_operators() {
    let (ann, command) = (operator("ann"), limit(script_holder()));

    let mut world = scripted();
    let refused = world.rejected(&ann, limit("back-end/core".parse().unwrap()));
    assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    // An approval of the same key without the limit does not count.
    world.done(&ann, retire(script_holder()));
    world.done(&operator("ben"), register(script_holder(), 50, &[]));
    world.done(&ann, command.clone());
    assert!(limit_of(&world).is_none());
    world.done(&operator("ben"), command.clone());
    assert!(limit_of(&world).is_some());
    assert_eq!(world.rejected(&ann, command), Rejection::AlreadySo);
}

#[test]
fn under_rules_7_only_an_older_client_keeps_the_limit() {
    let mut world = World::in_session_1_under(V7);
    by_both(&mut world, &limit(script_holder()));
    let old = |world: &World, key| {
        ClientRules::new(domain::apply::rules::V6)
            .mark(&world.state, register(script_holder(), key, &[]))
    };
    let same = old(&world, 50);
    assert_eq!(world.rejected(&operator("ann"), same), Rejection::AlreadySo);

    world.done(&operator("ann"), retire(script_holder()));
    let with_new_key = old(&world, 51);
    by_both(&mut world, &with_new_key);
    let stored = world.state.registered(&script_holder()).unwrap();
    assert_eq!((stored.key, stored.limited), (KeyPin([51; 32]), true));
    let mut rows = world.rows.iter();
    let row = rows.rfind(|row| row.kind == Kind::CallerRegistered);
    let detail = row.unwrap().detail.as_deref().unwrap();
    assert!(detail.ends_with("kept, not signed: limited"), "{detail}");

    let current = ClientRules::new(V7);
    let lifting = current.mark(&world.state, register(script_holder(), 51, &[]));
    by_both(&mut world, &lifting);
    assert!(limit_of(&world).is_none());
}

#[test]
fn grant_counts_from_its_approval_until_it_is_withdrawn_or_forgotten() {
    let opens = |limit: Option<ScriptLimit<'_>>| limit.unwrap().has_any(&[ScriptOperation::Open]);
    let mut world = limited();
    assert!(!opens(limit_of(&world)));
    let terms = terms(&world);
    granted(&mut world, &terms);
    assert!(opens(limit_of(&world)));
    let limit = limit_of(&world).unwrap();
    assert!(!limit.has_any(&[ScriptOperation::Backup]));
    assert_eq!(limit.switchover_period(), None);

    let mut other = world.clone();
    let withdraw = script::Command::Withdraw {
        grant: terms.id(),
        reason: "called off".to_owned(),
    };
    other.done(&operator("ann"), Command::Script(withdraw));
    assert!(!opens(limit_of(&other)));
    let (main, branch) = (&world.state, Some(&other.state));
    assert!(!opens(ScriptLimit::for_actor(
        main,
        branch,
        &script_actor()
    )));

    world.at(terms.until.plus(HOUR));
    assert!(opens(limit_of(&world)));
    world.at(terms.until.plus(KEPT_MS));
    assert!(!opens(limit_of(&world)));
}

#[test]
fn evidence_covers_only_a_granted_session_or_window() {
    let mut world = limited();
    let mut terms = terms(&world);
    terms.deeds.insert(ScriptOperation::SwitchOver);
    granted(&mut world, &terms);
    world.open_session_2(SATURDAY_2000.plus(MINUTE));
    let limit = limit_of(&world).unwrap();
    let plan = |id: &str| world.state.plan(&session(id)).unwrap();
    assert_eq!(limit.session_period(plan("S1")), None);
    let start = *limit.session_period(plan("S2")).unwrap().start();
    assert_eq!(start, plan("S2").opened_at.minus(EVIDENCE_MARGIN_MS));
    let window = terms.from.minus(EVIDENCE_MARGIN_MS)..=terms.until.plus(EVIDENCE_MARGIN_MS);
    assert_eq!(limit.switchover_period(), Some(window));
}
