//! The witness never lets both centres serve, or certifies a promotion that loses a write.

use model::skipped::{NEVER_BOTH, NEVER_OPENED, SkipFault, SkipModel};
use model::witness::handover::HandoverModel;
use model::witness::protected::{HAS_REPORTED, ProtectedModel};
use model::witness::{NO_LOSS, ONE_PRIMARY, Restore, WitnessFault, WitnessModel};
use stateright::{Checker, HasDiscoveries, Model};

const PLAIN: WitnessModel = WitnessModel {
    sequence_max: 6,
    switchover: false,
    restore: Restore::Never,
    fault: None,
};

fn assert_safe(model: WitnessModel) {
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures);
    let checked = checker.spawn_dfs().join();
    checked.assert_properties();
    eprintln!("{model:?}: {} states", checked.unique_state_count());
}

fn violates(model: WitnessModel, property: &'static str) -> bool {
    let wanted = HasDiscoveries::AnyOf([property].into());
    let checked = model.checker().finish_when(wanted).spawn_bfs().join();
    checked.discovery(property).is_some()
}

#[test]
fn witness_grants_a_degrade_or_a_promotion_and_never_both() {
    assert_safe(PLAIN);
}

#[test]
fn witness_grants_end_at_a_switchover() {
    assert_safe(WitnessModel {
        switchover: true,
        ..PLAIN
    });
}

#[test]
fn restored_witness_is_harmless_if_both_centres_saw_its_last_record() {
    assert_safe(WitnessModel {
        restore: Restore::AfterBothSaw,
        sequence_max: 4,
        ..PLAIN
    });
}

/// The limit that decision 21 states.
#[test]
fn restored_witness_can_forget_a_grant_that_only_one_centre_saw() {
    let model = WitnessModel {
        restore: Restore::AnyTime,
        sequence_max: 4,
        ..PLAIN
    };
    assert!(violates(model, NO_LOSS));
}

#[test]
fn model_checker_catches_faults_in_the_witness_and_in_both_clients() {
    for (fault, restore, property) in [
        (WitnessFault::DegradeNotStored, Restore::Never, NO_LOSS),
        (WitnessFault::ClaimNotStored, Restore::Never, ONE_PRIMARY),
        (WitnessFault::LateRequestAccepted, Restore::Never, NO_LOSS),
        (WitnessFault::EarlyClear, Restore::Never, NO_LOSS),
        (WitnessFault::SpentGrantUsed, Restore::Never, ONE_PRIMARY),
        (WitnessFault::EarlyRelease, Restore::Never, ONE_PRIMARY),
        (WitnessFault::SpendNotStored, Restore::Never, ONE_PRIMARY),
        (
            WitnessFault::SequenceForgotten,
            Restore::AfterBothSaw,
            NO_LOSS,
        ),
        (WitnessFault::LeaseIgnored, Restore::Never, ONE_PRIMARY),
    ] {
        let model = WitnessModel {
            fault: Some(fault),
            restore,
            sequence_max: if restore == Restore::Never { 5 } else { 4 },
            ..PLAIN
        };
        assert!(violates(model, property), "{fault:?}");
    }
}

#[test]
fn session_is_skipped_or_opened_alone_and_never_both() {
    let check = |fault| SkipModel(fault).checker().spawn_bfs().join();
    check(None).assert_properties();
    for fault in [
        SkipFault::GrantNotStored,
        SkipFault::OrderNotKnown,
        SkipFault::OrderKnownLate,
        SkipFault::AnnouncementIgnored,
        SkipFault::UnapprovedWithoutGrant,
    ] {
        assert!(
            check(Some(fault)).discovery(NEVER_BOTH).is_some(),
            "{fault:?}"
        );
    }
    let checked = check(Some(SkipFault::OpeningIgnored));
    assert!(checked.discovery(NEVER_OPENED).is_some());
}

#[test]
fn disk_snapshot_below_the_protected_position_gets_no_grant() {
    let check = |ignores_terms| {
        ProtectedModel { ignores_terms }
            .checker()
            .spawn_bfs()
            .join()
    };
    check(false).assert_properties();
    assert!(check(true).discovery(HAS_REPORTED).is_some());
}

#[test]
fn either_centre_may_take_over_at_any_step_of_a_switchover() {
    let check = |ignores_source| {
        HandoverModel { ignores_source }
            .checker()
            .spawn_bfs()
            .join()
    };
    check(false).assert_properties();
    assert!(check(true).discovery(NO_LOSS).is_some());
}
