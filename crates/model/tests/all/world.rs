//! Running the checker over a protocol and its bounds.

use std::collections::BTreeSet;
use std::time::Instant;

use domain::topology::protection::Mode;
use model::{Fault, Left, NOT_VACUOUS, Protocol, SAFE};
use stateright::{Checker, HasDiscoveries, Model};

/// A protocol without a fault.
pub(crate) fn protocol(nodes: [usize; 2], mode: Mode, left: Left) -> Protocol {
    Protocol {
        nodes,
        mode,
        left,
        fault: None,
        before: Vec::new(),
    }
}

/// Visits every state: what must hold does in all of them, and these things happen in some.
pub(crate) fn holds(protocol: Protocol, happens: &[&'static str]) {
    holds_to(STEPS_MAX, protocol, happens);
}

/// More steps than the bounds of any protocol here allow.
const STEPS_MAX: usize = 100;

/// Visits every state that so many steps lead to.
pub(crate) fn holds_to(steps: usize, protocol: Protocol, happens: &[&'static str]) {
    let began = Instant::now();
    // The first state is one deep, and the last one is not looked at.
    let checker = protocol.checker().target_max_depth(steps + 2);
    let checker = checker.spawn_bfs().join();
    let found = checker.discoveries();
    eprintln!(
        "{} states, {} steps deep, {} ms",
        checker.unique_state_count(),
        checker.max_depth() - 1,
        began.elapsed().as_millis()
    );
    assert!(checker.unique_state_count() > 1, "nothing happens");
    assert!(
        checker.max_depth() < STEPS_MAX,
        "not every state was visited"
    );
    for name in SAFE {
        let against = found.get(name).map(|path| path.clone().into_actions());
        assert!(against.is_none(), "{name}: {against:#?}");
    }
    let seen: BTreeSet<&str> = found.keys().copied().collect();
    for name in happens {
        assert!(
            NOT_VACUOUS.contains(name) && seen.contains(name),
            "never: {name}"
        );
    }
}

/// With the fault, this does not hold; the steps that show it are told.
pub(crate) fn is_seen(protocol: Protocol, fault: Fault, against: &'static str) {
    assert!(SAFE.contains(&against));
    let began = Instant::now();
    let protocol = Protocol {
        fault: Some(fault),
        ..protocol
    };
    let until = HasDiscoveries::AnyOf(BTreeSet::from([against]));
    let checker = protocol.checker().finish_when(until).spawn_bfs().join();
    let path = checker.discovery(against);
    let path = path.unwrap_or_else(|| panic!("{fault:?} was not seen"));
    let steps = path.into_actions();
    eprintln!(
        "{fault:?}: {} states, {} ms, {} steps: {steps:?}",
        checker.unique_state_count(),
        began.elapsed().as_millis(),
        steps.len()
    );
}
