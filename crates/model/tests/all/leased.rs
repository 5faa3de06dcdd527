//! A primary that resumes during a drill never serves beside the secondary.

use model::leased::{LeaseFault, LeaseModel, NOT_BESIDE_BRANCH, NOT_BESIDE_PROMOTED};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn resumed_primary_never_serves_beside_the_branch_or_a_promoted_secondary_i12() {
    let checker = LeaseModel(None).checker();
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    let checked = checker.spawn_bfs().join();
    checked.assert_properties();
    eprintln!("{} states", checked.unique_state_count());
}

#[test]
fn each_fault_in_the_lease_of_a_branch_is_detected() {
    for (fault, property) in [
        (LeaseFault::NoWait, NOT_BESIDE_BRANCH),
        (LeaseFault::WaitBeforeEntry, NOT_BESIDE_BRANCH),
        (LeaseFault::NewLeaderSkipsWait, NOT_BESIDE_BRANCH),
        (LeaseFault::SlowerClock, NOT_BESIDE_BRANCH),
        (LeaseFault::CountedFromResponse, NOT_BESIDE_BRANCH),
        (LeaseFault::CheckedBeforeCommit, NOT_BESIDE_BRANCH),
        (LeaseFault::RenewalWithoutQuorum, NOT_BESIDE_BRANCH),
        (LeaseFault::EndWithoutWitness, NOT_BESIDE_BRANCH),
        (LeaseFault::EndNotStored, NOT_BESIDE_BRANCH),
        (LeaseFault::EndFromOtherWitness, NOT_BESIDE_BRANCH),
        (LeaseFault::RenewalFromOtherWitness, NOT_BESIDE_BRANCH),
        (LeaseFault::EndAfterRelease, NOT_BESIDE_BRANCH),
        (LeaseFault::ReleaseAfterEnd, NOT_BESIDE_BRANCH),
        (LeaseFault::NoReservation, NOT_BESIDE_BRANCH),
        (LeaseFault::ConfirmedNotReserved, NOT_BESIDE_BRANCH),
        (LeaseFault::ResumeWithoutDegrade, NOT_BESIDE_PROMOTED),
        (LeaseFault::ReplacementNotAwaited, NOT_BESIDE_PROMOTED),
    ] {
        let wanted = HasDiscoveries::AnyOf([property].into());
        let checker = LeaseModel(Some(fault)).checker().finish_when(wanted);
        let found = checker.spawn_dfs().join().discovery(property);
        assert!(found.is_some(), "{fault:?} was not detected");
    }
}
