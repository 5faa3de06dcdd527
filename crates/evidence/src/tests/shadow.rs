//! Tests of a shadow drill's claims and report.

use std::collections::BTreeSet;

use domain::Digest;
use domain::access::approval::Act;
use domain::access::script::{Grant, STANDING, ScriptOperation, Terms};
use domain::audit::{Facts, Kind, Row};
use domain::drill::statement::{BranchFiles, Finding, Readiness, Tally};
use domain::schedule::session::shadow::Shadow;
use domain::schedule::session::{Ending, Phase};

use super::fixture::{Drill, START, approvals, at, row, signed};
use super::outage::{disruption, service, serving};
use super::{failed, result_of};
use crate::verify::contents::Participation;
use crate::verify::timeline::CentreState;
use crate::{Severity, Verdict, view};

const ID: &str = "shadow-1";

/// The parts of a shadow drill that a test changes before they are signed.
struct Parts {
    main: Vec<Row>,
    branch: Vec<Row>,
    readiness: Option<Readiness>,
    files: Option<BranchFiles>,
    terms: Terms,
    shadow: Shadow,
}

fn step(second: u64, kind: Kind) -> Row {
    Row {
        detail: Some(ID.to_owned()),
        ..serving(second, kind)
    }
}

fn tally(result: Result<(), &str>) -> Tally {
    let mut tally = Tally::default();
    tally.add(result.map_err(str::to_owned));
    tally
}

fn shadow_drill(change: impl FnOnce(&mut Parts)) -> Drill {
    let mut parts = Parts {
        main: vec![
            step(10, Kind::SessionOpened),
            step(11, Kind::SessionConfirmed),
            serving(15, Kind::LoginVerified),
            step(20, Kind::SessionClosed),
            step(21, Kind::RolledOver),
        ],
        branch: vec![
            step(11, Kind::BranchStarted),
            serving(13, Kind::LoginVerified),
            step(20, Kind::SessionClosed),
        ],
        readiness: Some(Readiness {
            nodes: vec![2, 3],
            secrets: tally(Ok(())),
            certificates: tally(Ok(())),
            ..Readiness::default()
        }),
        files: Some(BranchFiles::default()),
        terms: Terms {
            script: "dr".parse().unwrap(),
            session: STANDING.parse().unwrap(),
            plan: Digest::ZERO,
            deeds: [ScriptOperation::Shadow, ScriptOperation::Canary].into(),
            from: START,
            until: at(1_000),
            runs: 1,
            participants: BTreeSet::new(),
        },
        shadow: Shadow::default(),
    };
    change(&mut parts);
    let mut drill = Drill::from_rows(ID, parts.main, 0, parts.branch);
    let approvals = approvals(&Act::Grant(Box::new(parts.terms.clone())));
    drill.plan.approved_by.clone_from(&approvals);
    drill.plan.shadow = Some(parts.shadow);
    drill.grants.push(Grant {
        terms: parts.terms,
        approvals,
        granted_at: START,
        used: 0,
        withdrawn: None,
    });
    let readiness = parts.readiness.map(Box::new).map(Finding::Readiness);
    let findings = readiness
        .into_iter()
        .chain(parts.files.map(Finding::BranchFiles));
    let statements = findings.map(|finding| signed(ID, 2, finding));
    drill.run.statements.extend(statements);
    drill.run.samples.clear();
    drill.run.writes.clear();
    drill.service = service(&[(10, 400)]);
    drill
}

fn states(drill: &Drill) -> [Vec<CentreState>; 2] {
    let lanes = drill.assess().timeline.lanes;
    lanes.map(|lane| lane.states.into_iter().map(|(_, state)| state).collect())
}

#[test]
fn a_shadow_drill_passes_without_an_outage_and_the_primary_stays_primary() {
    use CentreState::{Branch, Closed, Primary, Standby};
    let drill = shadow_drill(|_| {});
    assert_eq!(failed(&drill), []);
    let assessment = drill.assess();
    assert_eq!(assessment.title, "Shadow drill, session shadow-1");
    assert_eq!(
        (assessment.result, assessment.rto.measured_ms),
        (Verdict::Pass, Some(0))
    );
    for id in ["primary-undisturbed", "readiness-secrets", "branch-files"] {
        assert_eq!(result_of(&assessment, id), Verdict::Pass, "{id}");
    }
    for id in ["readiness-cards", "readiness-mail", "rpo"] {
        assert_eq!(result_of(&assessment, id), Verdict::NotTested, "{id}");
    }
    assert_eq!(
        states(&drill),
        [vec![Primary], vec![Standby, Branch, Closed, Standby]]
    );
    let html = view::html(&assessment).unwrap();
    assert!(html.contains("keys (not checked: node 3)"), "{html}");
    assert!(!html.contains("main line paused"), "{html}");
    assert!(!html.contains("readiness-witness"), "{html}");
    assert!(!html.contains("readiness-unwrap"), "{html}");
}

#[test]
fn each_claim_of_a_shadow_drill_fails_on_its_fault() {
    type Fault = fn(&mut Parts);
    fn readiness(parts: &mut Parts) -> &mut Readiness {
        parts.readiness.as_mut().unwrap()
    }
    let cases: [(&str, Fault); 15] = [
        ("primary-undisturbed", |parts| {
            parts.main[0].facts = Some(Box::new(Facts::Disruption(disruption(10, 4, None).into())));
        }),
        ("primary-undisturbed", |parts| {
            parts.main[4].facts = Some(Box::new(Facts::Disruption(
                disruption(21, 0, Some(22)).into(),
            )));
        }),
        ("readiness-secrets", |parts| {
            readiness(parts).secrets = tally(Err("U1"))
        }),
        ("readiness-certificates", |parts| {
            readiness(parts).certificates = tally(Err("node"))
        }),
        ("readiness-cards", |parts| {
            readiness(parts).cards = tally(Err("overdue"))
        }),
        ("readiness-witness", |parts| {
            readiness(parts).witness = tally(Err("timed out"))
        }),
        ("readiness-mail", |parts| {
            readiness(parts).mail = tally(Err("refused"))
        }),
        ("branch-files", |parts| {
            parts.files.as_mut().unwrap().left.push("wal/x".to_owned())
        }),
        ("branch-files", |parts| {
            parts.files.as_mut().unwrap().has_audit_trail = Some(false)
        }),
        ("readiness-unwrap", |parts| {
            parts.files.as_mut().unwrap().unwrap = tally(Err("no token"))
        }),
        ("statements", |parts| parts.readiness = None),
        ("statements", |parts| parts.files = None),
        ("approvals", |parts| parts.terms.until = at(10)),
        ("approvals", |parts| {
            parts.shadow.participants = ["C00001".parse().unwrap()].into()
        }),
        ("logins", |parts| {
            parts.branch[1].verdict = domain::audit::Verdict::Failed
        }),
    ];
    for (id, fault) in cases {
        let failed = failed(&shadow_drill(fault));
        assert!(
            matches!(&failed[..], [(found, _)] if found == id),
            "{id}: {failed:?}"
        );
    }
}

#[test]
fn the_primarys_own_scheduled_close_is_not_blamed_on_a_shadow_drill() {
    let drill = shadow_drill(|parts| {
        parts.main[2] = Row {
            detail: Some("day".to_owned()),
            facts: Some(Box::new(Facts::Disruption(disruption(15, 9, None).into()))),
            ..row(15, Kind::SessionClosed, None)
        };
    });
    assert_eq!(failed(&drill), []);
    assert_eq!(drill.assess().impact.unwrap().tokens_ended, Some(0));
}

#[test]
fn a_login_that_the_main_line_refuses_is_in_the_matrix_only_if_the_drill_admits_the_firm() {
    for is_admitted in [true, false] {
        let drill = shadow_drill(|parts| {
            parts.main[2] = Row {
                actor: "front-end/drills".to_owned(),
                verdict: domain::audit::Verdict::Failed,
                ..row(15, Kind::LoginVerified, Some(1))
            };
            let firm = parts.main[2].participant.clone().filter(|_| is_admitted);
            parts.shadow.participants.extend(firm);
        });
        let firms = drill.assess().contents.participants;
        let has_failed = firms.iter().any(|it| it.result == Participation::Failed);
        assert_eq!(has_failed, is_admitted);
    }
}

#[test]
fn a_cancelled_shadow_drill_is_incomplete_and_leaves_the_primary_undisturbed() {
    use CentreState::{Branch, Primary, Standby};
    let mut drill = shadow_drill(|parts| {
        parts.main.truncate(3);
        parts.main.push(step(16, Kind::ShadowCancelled));
    });
    drill.branch.clear();
    drill.run.statements.clear();
    drill.plan.phase = Phase::Abandoned;
    let final_record = drill.final_record();
    (final_record.evidence, final_record.ending) = (None, Some(Ending::Cancelled));
    final_record.gap_accepted = Some("cancelled by a switchover".to_owned());
    let assessment = drill.assess();
    assert_eq!(assessment.severity(), Some(Severity::Incomplete));
    assert_eq!(assessment.verdict().1, "Cancelled");
    assert_eq!(result_of(&assessment, "primary-undisturbed"), Verdict::Pass);
    assert!(assessment.contents.notes[0].ends_with("rollover: cancelled by a switchover"));
    assert_eq!(
        states(&drill),
        [vec![Primary], vec![Standby, Branch, Standby]]
    );
}
