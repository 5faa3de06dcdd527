//! Missed sessions, shadow drills, and tokens and codes across a promotion, in every interleaving.

use std::fmt::Debug;
use std::hash::Hash;

use domain::topology::protection::Mode;
use model::logins::{self, LoginFault, LoginModel};
use model::missed::{self, MissedFault, MissedSessionModel};
use model::shadow::{self, ShadowDrillModel, ShadowFault};
use model::timetables::{self, TimetableFault, TimetableModel};
use stateright::{Checker, Model};

/// Asserts that every `always` property holds in every state, and that each `sometimes` is reached.
fn assert_holds<M>(model: M)
where
    M: Model + Send + Sync + 'static,
    M::State: Debug + Hash + Clone + PartialEq + Send + Sync + 'static,
    M::Action: Debug + Clone + PartialEq,
{
    let checked = model.checker().spawn_bfs().join();
    checked.assert_properties();
    eprintln!("{} states", checked.unique_state_count());
}

fn assert_violates<M>(model: M, property: &'static str)
where
    M: Model + Debug + Send + Sync + 'static,
    M::State: Debug + Hash + Clone + PartialEq + Send + Sync + 'static,
    M::Action: Debug + Clone + PartialEq,
{
    let name = format!("{model:?}");
    let found = model.checker().spawn_bfs().join().discovery(property);
    assert!(found.is_some(), "{name} does not violate: {property}");
}

#[test]
fn a_session_is_never_both_missed_and_opened_r18() {
    assert_holds(MissedSessionModel::new(None));
}

#[test]
fn each_fault_in_a_missed_session_is_detected() {
    for (fault, property) in [
        (MissedFault::TooFewPromises, missed::ONE_CENTRE_SERVES),
        (MissedFault::PromiseAfterAccept, missed::ONE_CENTRE_SERVES),
        (MissedFault::AcceptAfterPromise, missed::ONE_CENTRE_SERVES),
        (MissedFault::PromiseInMemory, missed::ONE_CENTRE_SERVES),
        (MissedFault::NoFloorAtTheEnd, missed::CODE_IS_SINGLE_USE),
    ] {
        assert_violates(MissedSessionModel::new(Some(fault)), property);
    }
}

#[test]
fn a_shadow_drill_disturbs_nobody_and_obeys_the_main_line_i2() {
    assert_holds(ShadowDrillModel { fault: None });
}

#[test]
fn each_fault_in_a_shadow_drill_is_detected() {
    for (fault, property) in [
        (
            ShadowFault::BoundaryEndsTokens,
            shadow::PRODUCTION_IS_UNDISTURBED,
        ),
        (
            ShadowFault::RolloverRaisesFloor,
            shadow::PRODUCTION_IS_UNDISTURBED,
        ),
        (
            ShadowFault::CodeSpentOnBranchOnly,
            shadow::CODE_IS_SINGLE_USE,
        ),
        (ShadowFault::CopiedTokensKept, shadow::TOKENS_STAY_APART),
        (
            ShadowFault::ProductionReachesBranch,
            shadow::TOKENS_STAY_APART,
        ),
        (ShadowFault::MainLineIgnored, shadow::MAIN_LINE_DECIDES),
        (ShadowFault::StaleMainLine, shadow::MAIN_LINE_DECIDES),
    ] {
        assert_violates(ShadowDrillModel { fault: Some(fault) }, property);
    }
}

#[test]
fn a_promotion_keeps_tokens_and_codes_exactly_when_no_history_is_missing_i6() {
    for mode in [Mode::Async, Mode::Sync, Mode::Strict] {
        assert_holds(LoginModel { mode, fault: None });
    }
}

#[test]
fn each_fault_in_carrying_tokens_and_codes_is_detected() {
    for (fault, property) in [
        (LoginFault::LossIgnored, logins::ENDED_TOKEN_STAYS_ENDED),
        (LoginFault::LossIgnored, logins::CODE_IS_SINGLE_USE),
        (LoginFault::BranchIgnored, logins::ENDED_TOKEN_STAYS_ENDED),
        (LoginFault::BranchIgnored, logins::CODE_IS_SINGLE_USE),
        (
            LoginFault::AlwaysEnded,
            logins::LOSSLESS_PROMOTION_IS_UNNOTICED,
        ),
        (LoginFault::UncarriedSteps, logins::CODE_IS_SINGLE_USE),
        (
            LoginFault::UnplannedWithoutFloor,
            logins::CODE_IS_SINGLE_USE,
        ),
    ] {
        let (mode, fault) = (Mode::Sync, Some(fault));
        assert_violates(LoginModel { mode, fault }, property);
    }
}

const TIMETABLES: TimetableModel = TimetableModel {
    rules: domain::state::RULES_VERSION,
    changes_max: 1,
    fault: None,
};

#[test]
fn one_centre_serves_whatever_each_has_in_its_timetable_r18() {
    assert_holds(TIMETABLES);
}

#[test]
fn one_centre_serves_after_two_changes_of_the_timetable_r18() {
    assert_holds(TimetableModel {
        changes_max: 2,
        ..TIMETABLES
    });
}

#[test]
fn both_centres_serve_under_rules_version_7() {
    let model = TimetableModel {
        rules: domain::apply::rules::V7,
        ..TIMETABLES
    };
    assert_violates(model, timetables::ONE_CENTRE_SERVES);
}

#[test]
fn each_fault_in_a_promise_about_a_window_is_detected() {
    for (fault, property) in [
        (
            TimetableFault::PromiseAfterOpening,
            timetables::ONE_CENTRE_SERVES,
        ),
        (
            TimetableFault::OpeningAfterPromise,
            timetables::ONE_CENTRE_SERVES,
        ),
        (
            TimetableFault::PromiseBySession,
            timetables::POSTPONED_OPENS,
        ),
    ] {
        assert_violates(
            TimetableModel {
                fault: Some(fault),
                ..TIMETABLES
            },
            property,
        );
    }
}
