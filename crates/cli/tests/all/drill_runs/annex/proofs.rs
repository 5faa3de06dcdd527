//! Checks that each drill proof fails when the fault that it should detect is injected. The drills
//! here use selected steps of the annex.

use evidence::Severity;
use evidence::Verdict;
use evidence::summary::Report;

use super::{annex, run_drill, write_drill_file};

const FIRST_LOGIN: &[&str] = &[
    "Participants and accounts are imported",
    "The timetable is set",
    "A user logs in by smartcard with Friday's password",
];
const UP_TO_BOUNDARY: &[&str] = &[
    "A user sets up 2FA with the authenticator app and the card password",
    "One operator approves session 2",
    "A second operator approves session 2",
    "An operator opens session 2: the boundary is taken",
    "The branch starts from the boundary on every node of the secondary",
];
const SESSION_2: &[&str] = &[
    "The user logs in by smartcard with session 1's password",
    "A smartcard user changes the card password",
    "The operator suspends the user on the branch",
    "A user logs in by smartcard just before the close",
    "An administrator logs in just before the close",
];
const RECORD_TOKENS: &[&str] = &["The branch accepts their tokens"];
const ROLLOVER: &[&str] = &[
    "An operator closes session 2",
    "The rollover runs: suspensions and the stolen account are repeated, the replaced app is waived",
    "The rollover discarded exactly the changes made in session 2",
];
const TRY_TOKENS: &[&str] = &["The branch is gone, and no RPC accepts its unexpired tokens"];
const MONDAY: &[&str] = &["Monday: the app user logs in with the 2FA from session 1"];
const FINAL_PROOFS: &[&str] = &[
    "All nodes have the same digests at the same log entry",
    "Replaying the exported log gives the same account digest",
    "The audit records show every login",
];

/// A short drill with all nine proofs.
const SHORT_DRILL: &[&[&str]] = &[
    FIRST_LOGIN,
    UP_TO_BOUNDARY,
    SESSION_2,
    RECORD_TOKENS,
    ROLLOVER,
    TRY_TOKENS,
    MONDAY,
    FINAL_PROOFS,
];

/// Runs the annex's steps with these titles, in this order.
async fn play_steps(titles: &[&[&str]]) -> Report {
    let annex = annex();
    let head = annex.split("[[part]]").next().unwrap();
    let mut text = format!("{head}[[part]]\ntitle = \"Selected steps\"\n");
    for title in titles.concat() {
        let start = format!("\ntitle = \"{title}\"\n");
        let mut steps = annex.split("[[part.step]]");
        let step = steps.find(|step| step.starts_with(&start));
        let step = step.unwrap_or_else(|| panic!("the annex has no step \"{title}\""));
        text.push_str("[[part.step]]");
        text.push_str(step.split("[[part]]").next().unwrap());
    }
    let folder = tempfile::tempdir().unwrap();
    Box::pin(run_drill(&write_drill_file(folder.path(), &text))).await
}

/// The messages of the steps that failed.
fn failures(report: &Report) -> String {
    let steps = report.steps.iter();
    let failed = steps.filter(|step| step.result == Verdict::Fail);
    let lines: Vec<String> = failed
        .map(|step| format!("{}: {}", step.title, step.told))
        .collect();
    lines.join("\n")
}

/// Asserts that exactly these proofs failed, and that a failed step reports `message`.
fn assert_failed(report: &Report, proofs: &[&str], message: &str) {
    let all = report.proofs.iter();
    let failed = all.filter(|proof| proof.result == Verdict::Fail);
    let failed: Vec<&str> = failed.map(|proof| proof.id.as_str()).collect();
    let failures = failures(report);
    assert_eq!(failed, proofs, "{failures}");
    assert!(failures.contains(message), "{failures}");
    assert_eq!(report.severity(), Some(Severity::Mismatch));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_short_drill_passes_all_nine_proofs_without_a_fault() {
    let report = play_steps(SHORT_DRILL).await;
    assert_eq!(report.severity(), None, "{}", failures(&report));
    assert_eq!(report.proofs.len(), 9);
    let i6 = report.proofs.iter().find(|proof| proof.id == "I6").unwrap();
    assert!(i6.what.contains("2 unexpired tokens, 6 nodes"), "{i6:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn i6_fails_if_expiry_could_explain_the_token_rejections() {
    let report = play_steps(&[
        FIRST_LOGIN,
        UP_TO_BOUNDARY,
        SESSION_2,
        RECORD_TOKENS,
        ROLLOVER,
        MONDAY,
        TRY_TOKENS,
    ])
    .await;
    assert_failed(&report, &["I6"], "its refusal proves nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_that_records_no_live_tokens_passes_but_has_not_tested_i6() {
    let report = play_steps(&[
        FIRST_LOGIN,
        UP_TO_BOUNDARY,
        SESSION_2,
        ROLLOVER,
        MONDAY,
        TRY_TOKENS,
    ])
    .await;
    assert_eq!(report.severity(), None, "{}", failures(&report));
    let i6 = report.proofs.iter().find(|proof| proof.id == "I6").unwrap();
    assert!(i6.what.contains("possibly expired tokens"), "{i6:?}");
    assert_eq!(i6.result, Verdict::NotTested);
    let anomalies = report.anomalies.join("\n");
    assert!(anomalies.contains("branch-tokens-live"), "{anomalies}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_thief_logs_in_on_monday_if_nobody_reports_the_theft() {
    let report = play_steps(&[
        FIRST_LOGIN,
        &["That firm's administrator sets up 2FA"],
        UP_TO_BOUNDARY,
        SESSION_2,
        ROLLOVER,
        MONDAY,
        &[
            "Monday: the thief's password and app are rejected",
            "Monday: the thief's card is rejected",
        ],
    ])
    .await;
    let failures = failures(&report);
    assert_eq!(
        failures.matches("but the step succeeded").count(),
        2,
        "{failures}"
    );
}

mod faults {
    use domain::apply::planted::{Fault, plant};

    use super::*;

    /// One login, then the proofs that compare nodes, log and audit trail. Drills that end before
    /// Monday also fail I3, which needs a login after the rollover.
    const ONE_LOGIN: &[&[&str]] = &[FIRST_LOGIN, FINAL_PROOFS];

    async fn play_with(fault: Fault, titles: &[&[&str]]) -> Report {
        plant(Some(fault));
        play_steps(titles).await
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
    async fn an_altered_genesis_fails_i1() {
        let report = play_with(Fault::AlteredGenesis, &[FIRST_LOGIN, UP_TO_BOUNDARY]).await;
        assert_failed(&report, &["I1", "I3"], "node 4 branch at start");
        assert!(!failures(&report).contains("no branch"));
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn a_rollover_that_loses_initiations_fails_i3() {
        let report = play_with(Fault::RolloverLosesInitiations, SHORT_DRILL).await;
        // The replay runs in another process, without the fault.
        assert_failed(&report, &["I4", "I3"], "CREDENTIALS_REJECTED");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn an_account_change_outside_the_log_fails_i4() {
        let report = play_with(Fault::UnloggedAccountChange, SHORT_DRILL).await;
        assert_failed(&report, &["I4"], "replay of east's log");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn an_unlisted_password_change_fails_i5() {
        let report = play_with(Fault::UnlistedPasswordChange, SHORT_DRILL).await;
        assert_failed(&report, &["I5"], "changes made by the drill");
        assert_eq!(report.forgotten.len(), 1, "the suspension is still listed");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn a_closed_branch_that_still_serves_fails_i6() {
        let steps = &SHORT_DRILL[..=5];
        let report = play_with(Fault::ClosedBranchServes, steps).await;
        assert_failed(&report, &["branch gone", "I6", "I3"], "accepted: ");
        let failures = failures(&report);
        for accepted in [
            "IntrospectToken with chan-s2-last at node 4",
            "BatchIntrospectTokens with chan-s2-last at node 5",
            "ListAuditEvents with cheung-s2-last at node 6",
        ] {
            let accepted = format!("accepted: {accepted}");
            assert!(failures.contains(&accepted), "{accepted}: {failures}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn a_skipped_discard_fails_branch_gone() {
        let report = play_with(Fault::SkipDiscard, SHORT_DRILL).await;
        assert_failed(&report, &["branch gone"], "nodes 4, 5, 6 hold the branch");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/check rest runs it"]
    async fn a_divergent_token_fails_nodes_full() {
        let report = play_with(Fault::DivergentToken, ONE_LOGIN).await;
        assert_failed(&report, &["nodes, full", "I3"], "the same full digest");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn a_divergent_account_fails_nodes_account() {
        let report = play_with(Fault::DivergentAccount, ONE_LOGIN).await;
        let proofs = ["nodes, full", "nodes, account", "I4", "I3"];
        assert_failed(&report, &proofs, "the same full digest");
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "a planted fault affects its whole process: scripts/soak runs it"]
    async fn a_missing_completion_record_fails_r51() {
        let report = play_with(Fault::MissingCompletionRecord, ONE_LOGIN).await;
        assert_failed(&report, &["R51", "I3"], "C00001U1 by smartcard");
    }
}
