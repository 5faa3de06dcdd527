//! Helpers that run the model checker.

use std::collections::BTreeSet;
use std::time::Instant;

use domain::topology::protection::Mode;
use model::{Fault, Left, NOT_VACUOUS, Protocol, SAFE};
use stateright::{Checker, HasDiscoveries, Model};

pub(crate) fn protocol(nodes: [usize; 2], mode: Mode, left: Left) -> Protocol {
    Protocol {
        nodes,
        mode,
        left,
        fault: None,
        before: Vec::new(),
    }
}

/// Asserts that the safety properties hold in every state, and that each of `happens` is reached.
pub(crate) fn holds(protocol: Protocol, happens: &[&'static str]) {
    holds_to(STEPS_MAX, protocol, happens);
}

/// A search depth greater than any model here can reach.
const STEPS_MAX: usize = 100;

/// Like `assert_safe`, but explores only the states within `steps` steps.
pub(crate) fn holds_to(steps: usize, protocol: Protocol, happens: &[&'static str]) {
    let began = Instant::now();
    // Add 2: the initial state has depth 1, and states at the depth limit are not checked.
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

/// Asserts that the checker finds a property violation with this fault, and prints the steps.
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
