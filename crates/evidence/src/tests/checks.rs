//! Tests the institution's own checks in a bundle.

use super::failed;
use super::fixture::{Drill, HOSTILE, START};
use crate::run::{CheckStage, RunCheck};
use crate::{Basis, Severity, Verdict, view};

fn check(stage: CheckStage, result: Verdict) -> RunCheck {
    RunCheck {
        at: Some(START),
        result,
        detail: "exit status: 1".to_owned(),
        output: HOSTILE.to_owned(),
        ..RunCheck::not_started(stage, "ledger-test".to_owned())
    }
}

#[test]
fn failed_check_fails_the_drill_and_its_output_stays_text() {
    let mut drill = Drill::with_accounts(1);
    let during = check(CheckStage::During, Verdict::Fail);
    drill.run.steps.extend(during.failed_step());
    drill.run.checks = vec![check(CheckStage::Before, Verdict::Pass), during];
    let expected = [("check-during".to_owned(), Severity::Loss)];
    assert_eq!(failed(&drill), expected);
    let assessment = drill.assess();
    assert_eq!(assessment.verdict(), ("fail", "Failed"));
    assert_eq!(assessment.failed().next().unwrap().basis, Basis::Runner);
    let actions = &assessment.summary[4];
    assert!(
        actions.contains("ledger-test during the drill"),
        "{actions}"
    );
    let html = view::html(&assessment).unwrap();
    assert!(html.contains("<pre>") && !html.contains("<script>"));
    assert!(!html.contains('\u{202e}'));

    // A verifier that skips `checks` still finds the failed step.
    drill.run.checks.clear();
    assert!(!drill.assess().passed());
}

#[test]
fn missed_check_is_not_claimed_and_is_named_on_the_first_page() {
    let mut drill = Drill::with_accounts(1);
    let missed = RunCheck::not_started(CheckStage::During, "ledger-test".to_owned());
    drill.run.checks = vec![missed];
    let assessment = drill.assess();
    assert_eq!(assessment.result, Verdict::Pass);
    assert_eq!(assessment.verdict().0, "warn");
    assert!(assessment.not_tested().any(|it| it.id == "check-during"));
    assert!(assessment.summary[4].contains("ledger-test during the drill"));
}

#[test]
fn drill_without_checks_has_no_new_key() {
    let drill = Drill::with_accounts(1);
    let run = serde_json::to_value(&drill.run).unwrap();
    let report = serde_json::to_value(drill.assess()).unwrap();
    assert!(run.get("checks").is_none() && report.get("checks").is_none());
}
