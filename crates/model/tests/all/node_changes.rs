//! Enumerates changes of nodes around a promotion, for centres of one, three and five nodes.

use std::time::Instant;

use model::node_changes::{Bounds, Fault, Invariant};

/// The number of variants of `Invariant`.
const INVARIANTS: usize = 9;

fn bounds(nodes: [u64; 2], changes: [u8; 2]) -> Bounds {
    Bounds {
        nodes,
        changes,
        lengths: 2,
        fault: None,
    }
}

/// Asserts that no case violates an invariant, and that each invariant was put to the test.
fn assert_safe(bounds: Bounds) {
    let began = Instant::now();
    let findings = bounds.enumerate(None);
    let (cases, ms) = (findings.cases, began.elapsed().as_millis());
    eprintln!("{bounds:?}: {cases} cases, {ms} ms, {:?}", findings.checked);
    for (invariant, case) in &findings.violations {
        eprintln!("{invariant:?} is violated by\n{case}\n");
    }
    assert!(findings.violations.is_empty());
    assert_eq!(findings.checked.len(), INVARIANTS);
}

fn assert_detected(bounds: Bounds, fault: Fault, invariant: Invariant) {
    let bounds = Bounds {
        fault: Some(fault),
        ..bounds
    };
    let findings = bounds.enumerate(Some(invariant));
    let case = findings.violations.get(&invariant);
    let case = case.unwrap_or_else(|| panic!("{fault:?} does not violate {invariant:?}"));
    eprintln!(
        "{fault:?} violates {invariant:?} within {} cases:\n{case}\n",
        findings.cases
    );
}

#[test]
fn one_change_at_the_primary_is_safe_i11_i12_i13() {
    for nodes in [1, 3, 5] {
        assert_safe(bounds([nodes, 1], [1, 0]));
    }
}

#[test]
fn one_change_at_the_secondary_is_safe_i11_i12_i13() {
    for nodes in [1, 3, 5] {
        assert_safe(bounds([1, nodes], [0, 1]));
    }
}

#[test]
fn two_changes_at_centres_of_one_are_safe_i11_i12_i13() {
    for changes in [[2, 0], [1, 1], [0, 2]] {
        assert_safe(bounds([1, 1], changes));
    }
}

#[test]
fn two_changes_at_a_centre_of_three_are_safe_i11_i12_i13() {
    assert_safe(bounds([3, 1], [2, 0]));
    assert_safe(bounds([1, 3], [0, 2]));
}

#[test]
fn two_changes_at_a_centre_of_five_are_safe_i11_i12_i13() {
    assert_safe(bounds([5, 1], [2, 0]));
    assert_safe(bounds([1, 5], [0, 2]));
}

#[test]
fn counting_members_instead_of_voters_is_detected() {
    for invariant in [
        Invariant::FenceStopsOldLine,
        Invariant::LossIsBounded,
        Invariant::ListIsComplete,
        Invariant::RemovalsAreRead,
    ] {
        assert_detected(bounds([1, 1], [2, 0]), Fault::VotersUnknown, invariant);
    }
}

#[test]
fn faults_in_the_fence_are_detected() {
    for fault in [Fault::NoLastMembers, Fault::ResumedReading] {
        assert_detected(bounds([3, 1], [2, 0]), fault, Invariant::FenceStopsOldLine);
    }
}

#[test]
fn faults_at_the_promoted_centre_are_detected() {
    let (three, five) = (bounds([1, 3], [0, 2]), bounds([1, 5], [0, 0]));
    assert_detected(three, Fault::WipedReportCounts, Invariant::LossIsBounded);
    assert_detected(three, Fault::NoFormerMembers, Invariant::LossIsBounded);
    assert_detected(three, Fault::OneFreezeRound, Invariant::NewLineBegins);
    assert_detected(five, Fault::NoOverlap, Invariant::OrderStopsProtection);
}

#[test]
fn faults_in_the_reinstatement_are_detected() {
    for (fault, invariant) in [
        (Fault::WipedLogCounts, Invariant::ListIsComplete),
        (Fault::DroppedChangesIgnored, Invariant::RemovedStaysOut),
        (Fault::DroppedChangesIgnored, Invariant::IdsAreNew),
        (Fault::EarlierRemovalsIgnored, Invariant::RemovedStaysOut),
        (Fault::NoIntroductions, Invariant::SurvivorIsRead),
    ] {
        assert_detected(bounds([3, 1], [1, 0]), fault, invariant);
    }
}
