//! The secondary's nodes agree on one order to open a session, in every interleaving.

use model::unplanned::{PaxosFault, UnplannedOpenModel};
use stateright::{Checker, HasDiscoveries, Model};

fn check(rounds: &[u64], fault: Option<PaxosFault>) -> impl Checker<UnplannedOpenModel> {
    let rounds = rounds.to_vec();
    let checker = UnplannedOpenModel { rounds, fault }.checker();
    checker
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_dfs()
        .join()
}

#[test]
fn two_competing_paxos_proposers_never_choose_different_values() {
    for rounds in [[1, 2], [1, 1]] {
        let checked = check(&rounds, None);
        checked.assert_properties();
        eprintln!("{rounds:?}: {} states", checked.unique_state_count());
    }
}

#[test]
fn model_checker_catches_paxos_acceptors_that_forget_or_hide_their_votes() {
    for fault in [
        PaxosFault::PromiseNotStored,
        PaxosFault::AcceptNotStored,
        PaxosFault::AcceptedValueNotReported,
    ] {
        let found = check(&[1, 2], Some(fault)).discovery("at most one order is chosen");
        assert!(found.is_some(), "{fault:?}");
    }
}
