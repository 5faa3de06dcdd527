//! Tests of verifying a summary.

use super::*;

fn equal(a: &str, b: &str) -> BTreeMap<String, String> {
    [
        ("east".to_owned(), a.to_owned()),
        ("west".to_owned(), b.to_owned()),
    ]
    .into()
}

pub(super) fn report() -> Report {
    let change = Change {
        kind: "AccountSuspended".to_owned(),
        account: "participants/C00001/users/C00001U5".to_owned(),
        at: "2023-06-10 22:14:03+08:00".to_owned(),
        by: "account/C00001A1".to_owned(),
    };
    Report {
        schema: SCHEMA.to_owned(),
        drill: "annex-1".to_owned(),
        title: "The annex".to_owned(),
        source: "CD/OEC/SEOCH/093/2023".to_owned(),
        cluster: "0188a1f0-0000-7abc-8123-456789abcdef".to_owned(),
        result: Verdict::Pass,
        timetable: vec![SessionRow {
            session: "S2-2023-06-10".to_owned(),
            centre: "west".to_owned(),
            role: "secondary".to_owned(),
            opens: "2023-06-10 22:00:00+08:00".to_owned(),
            closes: "2023-06-10 23:00:00+08:00".to_owned(),
            source: "CD/OEC/SEOCH/093/2023".to_owned(),
            stage: "rolled over".to_owned(),
        }],
        approved_by: vec!["alice".to_owned(), "bob".to_owned()],
        boundary: Some(Boundary {
            log_id: "1-1-57".to_owned(),
            epoch: 1,
            digest: "9f3c".to_owned(),
        }),
        steps: vec![StepRow {
            part: 1,
            title: "A login".to_owned(),
            at: "2023-06-10 18:00:00+08:00".to_owned(),
            result: Verdict::Pass,
            took_ms: 12,
            told: "passes".to_owned(),
            shows: vec!["R15".to_owned()],
        }],
        measured_ms: [("opening".to_owned(), 210)].into(),
        carried: vec![Carried {
            account: "participants/C00001/users/C00001U2".to_owned(),
            acknowledged: "2023-06-10 18:00:12+08:00".to_owned(),
            found_after: true,
        }],
        forgotten: vec![change.clone()],
        must_repeat: vec![Answered {
            item: "7".to_owned(),
            change,
            answer: "repeated".to_owned(),
            reason: String::new(),
            detail: String::new(),
        }],
        proofs: ["I1", "I4", "I5", "I6"]
            .into_iter()
            .map(|id| Proof::from_values(id, "they are equal", equal("9f3c", "9f3c")))
            .collect(),
        matrix: vec![Cell {
            session: "S2-2023-06-10".to_owned(),
            participant: "C00001".to_owned(),
            class: "user".to_owned(),
            account: "C00001U1".to_owned(),
            method: "smartcard".to_owned(),
            tried: 2,
            passed: 2,
            completed: true,
        }],
        logouts: Vec::new(),
        anomalies: Vec::new(),
    }
}

#[test]
fn forged_verdicts_are_detected_from_the_values() {
    assert!(report().contradictions().is_empty());
    let mut forged = report();
    forged.proofs[0].equal = equal("9f3c", "77ab");
    forged.forgotten.clear();
    forged.carried[0].found_after = false;
    forged.proofs.retain(|proof| proof.id != "I6");
    assert_eq!(
        forged.contradictions().len(),
        4,
        "{:?}",
        forged.contradictions()
    );
}

#[test]
fn missing_proofs_are_accepted_only_if_the_run_declared_exactly_those() {
    assert_eq!(report().declare_skipped_proofs(), None);
    let mut short = report();
    short.proofs.truncate(1);
    short.forgotten.clear();
    assert_eq!(short.contradictions().len(), 4);
    let note = short.declare_skipped_proofs().unwrap();
    assert!(note.ends_with("for I4, I5, I6"), "{note}");
    assert!(short.contradictions().is_empty());
    short.proofs.clear();
    assert_eq!(short.contradictions().len(), 5);
}

#[test]
fn failed_proof_is_more_severe_than_failed_step() {
    assert_eq!(report().severity(), None);
    let mut failed = report();
    failed.steps[0].result = Verdict::Fail;
    assert_eq!(failed.severity(), Some(Severity::Incomplete));
    failed.proofs[0].result = Verdict::Fail;
    assert_eq!(failed.severity(), Some(Severity::Mismatch));
}

#[test]
fn proof_needs_two_equal_non_empty_values() {
    let one: BTreeMap<String, String> = [("east".to_owned(), "9f".to_owned())].into();
    for values in [BTreeMap::new(), one, equal("", ""), equal("9f", "9e")] {
        assert_eq!(Proof::from_values("I4", "", values).result, Verdict::Fail);
    }
}
