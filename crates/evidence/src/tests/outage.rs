//! Tests of the outage and the other effects on people, for each way in which the service moves.

use std::collections::BTreeMap;

use domain::UnixMs;
use domain::audit::{Disruption, Facts, Kind, Row, Verdict};
use domain::schedule::session::{Ending, Fencing, Phase};
use domain::topology::promotion::Loss;

use super::fixture::{Drill, at, row, sample};
use super::result_of;
use crate::bundle::{BundleSubject, ServiceFacts};
use crate::run::Sample;
use crate::verify::impact::Impact;
use crate::{Severity, view};

/// A row after which the line serves a session.
pub(super) fn serving(second: u64, kind: Kind) -> Row {
    Row {
        session: "day".parse().ok(),
        ..row(second, kind, None)
    }
}

pub(super) fn disruption(since: u64, tokens_ended: u64, paused_until: Option<u64>) -> Disruption {
    Disruption {
        since: at(since),
        tokens_ended,
        codes_paused_until: paused_until.map(at),
    }
}

pub(super) fn disrupting(second: u64, kind: Kind, disruption: Disruption) -> Row {
    Row {
        facts: Some(Box::new(Facts::Disruption(disruption.into()))),
        ..row(second, kind, None)
    }
}

/// Facts for the seconds 10 to 300, with a session due in these periods.
pub(super) fn service(due: &[(u64, u64)]) -> Option<ServiceFacts> {
    Some(ServiceFacts {
        since: at(10),
        until: at(300),
        due: due
            .iter()
            .map(|(from, until)| (at(*from), at(*until)))
            .collect(),
        ..ServiceFacts::default()
    })
}

fn impact(drill: &Drill) -> Impact {
    drill.assess().impact.unwrap()
}

fn seconds(drill: &Drill) -> Vec<u64> {
    impact(drill)
        .outages
        .iter()
        .map(|one| one.ms / 1_000)
        .collect()
}

/// The primary stops at 10 s, and the runner opens at 70 s. The branch serves from 72 s to 100 s.
/// The rollover at 104 s pauses codes until 135 s. The prober sees none of this.
pub(super) fn pausing_drill() -> Drill {
    let refused = Row {
        verdict: Verdict::Rejected("CodesPaused".to_owned()),
        actor: "front-end/web-1".to_owned(),
        ..serving(110, Kind::LoginVerified)
    };
    let main = vec![
        serving(5, Kind::LoginVerified),
        disrupting(11, Kind::SessionClosed, disruption(10, 12, None)),
        disrupting(70, Kind::SessionOpened, disruption(70, 0, None)),
        disrupting(104, Kind::RolledOver, disruption(104, 0, Some(135))),
        serving(105, Kind::SessionStarted),
        refused,
    ];
    let branch = vec![
        row(71, Kind::BranchStarted, None),
        serving(72, Kind::SessionStarted),
        serving(80, Kind::LoginVerified),
        serving(81, Kind::PasswordChanged),
        disrupting(100, Kind::SessionClosed, disruption(100, 3, None)),
    ];
    let mut drill = Drill::from_rows("S2", main, 2, branch);
    drill.run.samples = vec![sample(80, true), sample(81, true)];
    drill.service = service(&[(10, 400)]);
    drill
}

#[test]
fn the_outage_runs_from_the_primarys_close_and_adds_the_rollover_and_its_pause_of_codes() {
    let drill = pausing_drill();
    assert_eq!(seconds(&drill), [62, 35]);
    let assessment = drill.assess();
    assert_eq!(assessment.rto.measured_ms, Some(97_000));
    assert_eq!(super::failed(&drill), [("rto".to_owned(), Severity::Loss)]);
    let found = impact(&drill);
    assert_eq!(
        (found.tokens_ended, found.discarded_changes),
        (Some(15), Some(1))
    );
    assert_eq!(found.refused_logins_at_least, 1);
    let html = view::html(&assessment).unwrap();
    assert!(
        html.contains("97 s; 62 s from 2023-06-10 15:00:10+01:00"),
        "{html}"
    );
}

#[test]
fn only_time_in_which_a_session_was_due_counts() {
    let mut drill = pausing_drill();
    drill.service = service(&[(71, 100)]);
    // The primary's close was then not the drill's doing.
    drill.service.as_mut().unwrap().since = at(70);
    assert_eq!(seconds(&drill), [1]);
    let found = impact(&drill);
    assert_eq!(
        (found.tokens_ended, found.refused_logins_at_least),
        (Some(3), 0)
    );
    assert_eq!(super::failed(&drill), []);
}

#[test]
fn the_probers_failures_add_to_the_recorded_outage() {
    let mut drill = pausing_drill();
    drill.run.samples = vec![sample(71, false), sample(73, false), sample(75, true)];
    assert_eq!(seconds(&drill), [65, 35]);
}

#[test]
fn an_outage_that_is_not_over_misses_every_target() {
    let mut drill = pausing_drill();
    drill.main.truncate(4);
    assert!(!impact(&drill).is_over);
    assert_eq!(drill.assess().rto.measured_ms, None);
}

/// Makes the drill end at second 50 without a rollover, after which the primary resumes.
pub(super) fn abandoned(main: Vec<Row>, ending: Ending) -> Drill {
    let branch = vec![row(12, Kind::BranchStarted, None)];
    let mut drill = Drill::from_rows("S2", main, 0, branch);
    drill.branch.clear();
    drill.run.statements.clear();
    drill.run.samples.clear();
    drill.plan.phase = Phase::Abandoned;
    let final_record = drill.final_record();
    (final_record.evidence, final_record.ending, final_record.at) = (None, Some(ending), at(50));
    drill.service = service(&[(10, 400)]);
    drill
}

#[test]
fn a_missed_drill_reports_the_wait_and_is_listed() {
    let main = vec![
        disrupting(10, Kind::SessionClosed, disruption(10, 12, None)),
        row(50, Kind::SessionMissed, None),
        serving(51, Kind::SessionStarted),
    ];
    let mut drill = abandoned(main, Ending::Missed);
    (drill.plan.boundary, drill.plan.approved_by) = (None, BTreeMap::new());
    let missed = (drill.plan.session.id.clone(), at(10));
    drill.service.as_mut().unwrap().missed_drills.push(missed);
    assert_eq!(seconds(&drill), [41]);
    let assessment = drill.assess();
    assert_eq!(assessment.verdict().1, "Missed");
    assert!(
        assessment
            .claims
            .iter()
            .all(|claim| claim.id != "approvals")
    );
    let html = view::html(&assessment).unwrap();
    assert!(html.contains("S2 (2023-06-10 15:00:10+01:00)"), "{html}");
    assert!(!html.contains("Discarded at rollover"), "{html}");
}

#[test]
fn a_forced_resumption_counts_the_lost_branch_and_the_pause_of_codes() {
    let main = vec![
        disrupting(10, Kind::SessionOpened, disruption(10, 0, None)),
        disrupting(50, Kind::SessionAbandoned, disruption(50, 0, Some(80))),
        serving(51, Kind::SessionStarted),
    ];
    let mut drill = abandoned(main, Ending::Forced(Fencing::SplitBrainAccepted));
    assert_eq!(seconds(&drill), [70]);
    let assessment = drill.assess();
    assert_eq!(assessment.verdict().1, "Abandoned");
    assert!(assessment.contents.notes.concat().contains("Suspensions"));
    assert_eq!(impact(&drill).discarded_changes, None);

    // The branch served the prober from 12 s to 16 s. No prober ran from then until 30 s.
    let at_branch = |second| Sample {
        centre: drill.plan.session.centre.to_string(),
        ..sample(second, true)
    };
    drill.run.samples = [12, 14, 16, 30].map(at_branch).into();
    assert_eq!(seconds(&drill), [2, 64]);
}

/// The old primary's last record is at 20 s, and the promotion at 31 s.
pub(super) fn promotion(disruption: Option<Disruption>, due: &[(u64, u64)]) -> Drill {
    let facts = Facts::Promotion {
        primary: "west".to_owned(),
        loss: Loss::None,
        disruption,
        claim: None,
    };
    let promoted = Row {
        facts: Some(Box::new(facts)),
        ..serving(31, Kind::Promoted)
    };
    let main = vec![serving(20, Kind::LoginVerified), promoted];
    let mut drill = Drill::from_rows("S2", main, 0, vec![row(0, Kind::BranchStarted, None)]);
    drill.branch.clear();
    drill.run.samples.clear();
    drill.run.targets.rto_ms = Some(15_000);
    drill.subject = Some(BundleSubject::RoleChange {
        sequence: 1,
        terms: None,
        loss_listed: false,
    });
    drill.service = service(due);
    drill
}

#[test]
fn a_promotions_outage_includes_its_pause_of_codes() {
    use crate::Verdict::{Fail, NotTested, Pass};
    let pause = Some(disruption(31, 12, Some(65)));
    for (disruption, due, ms, tokens, result) in [
        (pause, (10, 400), 45_000, 12, Fail),
        (None, (10, 400), 11_000, 0, Pass),
        (pause, (200, 400), 0, 12, NotTested),
    ] {
        let drill = promotion(disruption, &[due]);
        let assessment = drill.assess();
        assert_eq!(assessment.rto.measured_ms, Some(ms));
        assert_eq!(result_of(&assessment, "rto"), result);
        assert_eq!(impact(&drill).tokens_ended, Some(tokens));
        assert_eq!(assessment.rto.is_upper_bound, ms > 0);
    }
    let mut released = promotion(pause, &[]);
    released.service = None;
    assert_eq!(released.assess().rto.measured_ms, Some(11_000));
}

#[test]
fn a_failover_and_return_counts_both_switchovers() {
    let main = vec![
        serving(20, Kind::SwitchStarted),
        serving(22, Kind::SwitchDone),
        serving(30, Kind::LoginVerified),
        serving(40, Kind::SwitchStarted),
        serving(43, Kind::SwitchDone),
    ];
    let mut drill = Drill::from_rows("S2", main, 0, vec![row(0, Kind::BranchStarted, None)]);
    drill.branch.clear();
    drill.subject = Some(BundleSubject::Period);
    drill.service = service(&[(10, 400)]);
    assert_eq!(seconds(&drill), [2, 3]);
    assert_eq!(result_of(&drill.assess(), "logins"), crate::Verdict::Pass);
}

#[test]
fn periods_that_touch_are_joined_and_their_gaps_are_the_rest() {
    let periods =
        [(5, 7), (1, 3), (3, 4), (9, 9)].map(|(from, until)| (UnixMs(from), UnixMs(until)));
    let periods = crate::Periods::from_iter(periods);
    let gaps = periods.gaps().between(UnixMs(0), UnixMs(10));
    let gaps = Vec::from_iter(gaps.iter().map(|(from, until)| (from.0, until.0)));
    assert_eq!(
        (periods.total_ms(), gaps),
        (5, vec![(0, 1), (4, 5), (7, 10)])
    );
}
