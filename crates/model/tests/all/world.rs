//! Helpers that run the model checker.

use std::collections::BTreeSet;
use std::time::Instant;

use domain::topology::protection::Mode;
use model::{Budget, Fault, NOT_VACUOUS, Protocol, SAFE};
use stateright::{Checker, HasDiscoveries, Model};

pub(crate) fn protocol(nodes: [usize; 2], mode: Mode, budget: Budget) -> Protocol {
    Protocol {
        nodes,
        mode,
        budget,
        fault: None,
        prefix: Vec::new(),
    }
}

/// Asserts that the safety properties hold in every state, and that each of `outcomes` is reached.
pub(crate) fn assert_safe(protocol: Protocol, outcomes: &[&'static str]) {
    assert_safe_to_depth(STEPS_MAX, protocol, outcomes);
}

/// A search depth greater than any model here can reach.
const STEPS_MAX: usize = 100;

/// Like `assert_safe`, but explores only the states within `steps` steps.
pub(crate) fn assert_safe_to_depth(steps: usize, protocol: Protocol, outcomes: &[&'static str]) {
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
    assert!(checker.unique_state_count() > 1, "the model takes no step");
    assert!(
        checker.max_depth() < STEPS_MAX,
        "not every state was visited"
    );
    for name in SAFE {
        let violation = found.get(name).map(|path| path.clone().into_actions());
        assert!(violation.is_none(), "{name}: {violation:#?}");
    }
    let reached: BTreeSet<&str> = found.keys().copied().collect();
    for name in outcomes {
        assert!(
            NOT_VACUOUS.contains(name) && reached.contains(name),
            "outcome was never reached: {name}"
        );
    }
}

/// Asserts that the checker finds a property violation with this fault, and prints the steps.
pub(crate) fn assert_detected(protocol: Protocol, fault: Fault, property: &'static str) {
    assert!(SAFE.contains(&property));
    let began = Instant::now();
    let protocol = Protocol {
        fault: Some(fault),
        ..protocol
    };
    let until = HasDiscoveries::AnyOf(BTreeSet::from([property]));
    let checker = protocol.checker().finish_when(until).spawn_bfs().join();
    let path = checker.discovery(property);
    let path = path.unwrap_or_else(|| panic!("{fault:?} was not detected"));
    let steps = path.into_actions();
    eprintln!(
        "{fault:?}: {} states, {} ms, {} steps: {steps:?}",
        checker.unique_state_count(),
        began.elapsed().as_millis(),
        steps.len()
    );
}
