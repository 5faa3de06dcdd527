//! Tests of verifying evidence bundles and of rendering their reports.

mod access_report;
mod agreement;
mod checks;
mod fixture;
mod history;
mod logouts;
mod newer;
mod outage;
mod overview;
mod repeats;
mod shadow;
mod signers;
mod timestamp;
mod witnessed;

use std::io::Cursor;

use domain::audit::Kind;

use self::fixture::{Drill, keys, row, sample};
use crate::bundle::ServiceFacts;
use crate::run::{ProbeWrite, RunStep};
use crate::verify::contents::Participation;
use crate::verify::recovery::Objective;
use crate::{Assessment, Basis, Claim, Proof, Severity, Verdict, view};

fn failed(drill: &Drill) -> Vec<(String, Severity)> {
    let assessment = drill.assess();
    let failed = assessment.failed();
    failed
        .map(|claim| (claim.id.clone(), claim.severity))
        .collect()
}

fn claim_of<'a>(assessment: &'a Assessment, id: &str) -> &'a Claim {
    let claim = assessment.claims.iter().find(|claim| claim.id == id);
    claim.unwrap_or_else(|| panic!("no claim {id}"))
}

fn result_of(assessment: &Assessment, id: &str) -> Verdict {
    claim_of(assessment, id).result
}

#[test]
fn the_checks_of_an_idle_drill_are_not_tested_but_a_released_bundle_keeps_its_passes() {
    let main = [Kind::SessionOpened, Kind::RolledOver].map(|kind| row(1, kind, None));
    let branch = [Kind::BranchStarted, Kind::SessionClosed].map(|kind| row(1, kind, None));
    let mut drill = Drill::from_rows("S2", main.into(), 0, branch.into());
    let released = drill.assess();
    assert!(
        released
            .claims
            .iter()
            .all(|claim| claim.result == Verdict::Pass)
    );
    assert_eq!((released.result, released.impact), (Verdict::Pass, None));

    drill.service = Some(ServiceFacts::default());
    let assessment = drill.assess();
    let ids = Vec::from_iter(assessment.not_tested().map(|claim| claim.id.as_str()));
    let expected = [
        "discard-list",
        "must-repeat",
        "main-line-paused",
        "logins",
        "I3",
        "I5",
        "steps",
    ];
    assert_eq!(ids, expected);
    assert_eq!(
        (assessment.result, assessment.severity()),
        (Verdict::NotTested, None)
    );
    let junit = view::junit(&assessment).unwrap();
    assert!(junit.contains("skipped=\"7\""), "{junit}");
    assert_eq!(junit.matches("<skipped").count(), 7);
    let html = view::html(&assessment).unwrap();
    for part in [
        "Completed without any login",
        "Thames Clearing",
        ">not tested</td>",
    ] {
        assert!(html.contains(part), "{part} is not in {html}");
    }
}

#[test]
fn every_altered_removed_or_added_byte_is_detected() {
    let mut drill = Drill::with_accounts(1);
    drill.timestamp = Some(Err("timed out".to_owned()));
    let (bundle, keys) = (drill.bundle(), keys(1));
    let verifies = |bytes: &[u8]| Assessment::from_bundle(Cursor::new(bytes), &keys).is_ok();
    assert!(verifies(&bundle));
    for at in 0..bundle.len() {
        let (mut altered, mut removed, mut added) =
            (bundle.clone(), bundle.clone(), bundle.clone());
        altered[at] ^= 1 << (at % 8);
        removed.remove(at);
        added.insert(at, b' ');
        for bytes in [&altered[..], &removed[..], &added[..], &bundle[..at]] {
            assert!(!verifies(bytes), "byte {at} of {}", bundle.len());
        }
    }
    assert!(!verifies(&[&bundle[..], b"\n"].concat()));
}

#[test]
fn another_key_or_no_key_does_not_verify() {
    let bundle = Drill::with_accounts(1).bundle();
    for keys in [keys(2), Vec::new()] {
        let error = Assessment::from_bundle(Cursor::new(&bundle), &keys).unwrap_err();
        assert!(
            error.to_string().contains("signature is invalid"),
            "{error}"
        );
    }
}

#[test]
fn the_lists_and_the_matrix_come_from_the_audit_records() {
    let drill = Drill::with_accounts(3);
    assert_eq!(failed(&drill), []);
    let assessment = drill.assess();
    let contents = &assessment.contents;
    assert_eq!((contents.carried.len(), contents.discarded.len()), (3, 4));
    assert_eq!(contents.carried[0].at, "2023-06-10 15:00:00+01:00");
    assert_eq!(contents.must_repeat[0].answer, "waived");
    let results = contents.participants.iter().map(|row| row.result);
    assert!(results.eq([Participation::LoggedIn, Participation::NoAttempt]));
    assert_eq!(assessment.rto.measured_ms, Some(2_040));
}

#[test]
fn a_signed_bundle_fails_the_claim_that_its_contents_contradict() {
    type Fault = fn(&mut Drill);
    let cases: [(&str, Severity, Fault); 11] = [
        ("approvals", Severity::Mismatch, |drill| {
            drill.plan.session.title = None
        }),
        ("approvals", Severity::Mismatch, |drill| {
            drop(drill.plan.approved_by.pop_first())
        }),
        ("audit-chains", Severity::Mismatch, |drill| {
            drill.main[0].by.clear()
        }),
        ("branch-origin", Severity::Mismatch, |drill| {
            drill
                .final_record()
                .evidence
                .as_mut()
                .unwrap()
                .boundary
                .index += 1;
        }),
        ("discard-list", Severity::Mismatch, |drill| {
            drop(drill.branch.pop())
        }),
        ("discard-list", Severity::Mismatch, |drill| {
            let evidence = drill.final_record().evidence.as_mut().unwrap();
            evidence.forgotten.remove(&Kind::PasswordChanged);
        }),
        ("must-repeat", Severity::Loss, |drill| {
            drill.final_record().replies.clear()
        }),
        ("main-line-paused", Severity::Mismatch, |drill| {
            drill.main.last_mut().unwrap().kind = Kind::LoginVerified;
        }),
        ("statements", Severity::Mismatch, |drill| {
            drill.run.statements = fixture::statements("S2", domain::LogId::default());
        }),
        // The policy's target holds, whatever the runner claims.
        ("rto", Severity::Loss, |drill| {
            drill.run.targets.rto_ms = Some(60_000);
            drill.run.samples = vec![sample(0, false), sample(20, true)];
        }),
        ("rto", Severity::Loss, |drill| {
            drill.run.targets.rto_ms = Some(2_039)
        }),
    ];
    for (id, exit, fault) in cases {
        let mut drill = Drill::with_accounts(2);
        fault(&mut drill);
        assert_eq!(failed(&drill), [(id.to_owned(), exit)]);
    }
}

#[test]
fn the_runners_own_proofs_do_not_replace_the_nodes_statements() {
    let mut drill = Drill::with_accounts(1);
    drill.run.statements.clear();
    drill.run.proofs = ["I1", "I3", "nodes, full", "nodes, account", "I4", "I5"]
        .map(|id| Proof::from_check(id, "trust me", true))
        .into();
    let assessment = drill.assess();
    assert_eq!(
        (assessment.result, assessment.severity()),
        (Verdict::Fail, Some(Severity::Mismatch))
    );
    let claimed = assessment
        .claims
        .iter()
        .filter(|claim| claim.what == "Trust me");
    assert!(claimed.map(|claim| claim.basis).eq([Basis::Runner; 6]));
}

#[test]
fn a_target_is_missed_by_any_loss_and_by_a_missing_measurement() {
    let write = |second, survived| ProbeWrite {
        at: sample(second, true).at,
        survived,
    };
    let loss = |writes: &[ProbeWrite]| Objective::probed_loss(writes).against(Some(0));
    assert_eq!(
        loss(&[write(1, true), write(3, false), write(9, true)]).measured_ms,
        Some(2_000)
    );
    assert_eq!(loss(&[write(1, false)]).is_met(), Some(false));
    assert_eq!(loss(&[]).is_met(), Some(false));
    let never_back = Objective::probed_outage(&[sample(0, true), sample(1, false)]);
    assert_eq!(never_back.against(Some(60_000)).is_met(), Some(false));
}

#[test]
fn users_text_is_escaped_in_html_and_xml() {
    let mut drill = Drill::with_accounts(1);
    let proof = Proof::from_check(fixture::HOSTILE, fixture::HOSTILE, false);
    drill.run.proofs.push(proof);
    let assessment = drill.assess();
    for text in [
        view::html(&assessment).unwrap(),
        view::junit(&assessment).unwrap(),
    ] {
        assert!(text.contains("\\u{202e}\\u{1}"), "{text}");
        for raw in ["<script", "\"a\"", " & ", "]]>", "\u{202e}", "\u{1}"] {
            assert!(!text.contains(raw), "{raw} in {text}");
        }
    }
}

#[test]
fn html_times_have_dates_only_if_the_drill_spans_several_days() {
    let html_with_step_at = |second| {
        let mut drill = Drill::with_accounts(1);
        drill.run.steps.push(RunStep {
            title: "A login".to_owned(),
            at: sample(second, true).at,
            took_ms: 1,
            result: Verdict::Pass,
            detail: String::new(),
        });
        view::html(&drill.assess()).unwrap()
    };
    let html = html_with_step_at(60);
    for part in ["· 10 June 2023 ·", ">15:01:00<"] {
        assert!(html.contains(part), "{part} is not in {html}");
    }
    let html = html_with_step_at(2 * 86_400);
    for part in [
        "10 June 2023 to 12 June 2023",
        ">2023-06-10 15:00:01.000<",
        ">2023-06-12 15:00:00<",
    ] {
        assert!(html.contains(part), "{part} is not in {html}");
    }
}

/// Prints the time for `TIDEMARK_ACCOUNTS` accounts, and keeps the files in `TIDEMARK_REPORT_DIR`.
#[test]
#[allow(clippy::print_stdout, reason = "it reports what it measured")]
fn the_html_report_does_not_grow_with_the_number_of_accounts() {
    let accounts = std::env::var("TIDEMARK_ACCOUNTS").map_or(2_000, |text| text.parse().unwrap());
    let bundle = Drill::with_accounts(accounts).bundle();
    let temporary = tempfile::tempdir().unwrap();
    let folder = std::env::var_os("TIDEMARK_REPORT_DIR");
    let folder = folder.map_or_else(|| temporary.path().to_owned(), Into::into);
    let began = std::time::Instant::now();
    let assessment = Assessment::from_bundle(Cursor::new(&bundle), &keys(1)).unwrap();
    let html = view::html(&assessment).unwrap();
    let json = serde_json::to_vec_pretty(&assessment).unwrap();
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("report.html"), html).unwrap();
    std::fs::write(folder.join("report.json"), json).unwrap();
    println!(
        "{accounts} accounts, {} bytes: {:?}",
        bundle.len(),
        began.elapsed()
    );
    std::fs::write(folder.join("evidence.tmk"), bundle).unwrap();
    assert_eq!(assessment.contents.matrix.len(), accounts);
    assert!(std::fs::metadata(folder.join("report.html")).unwrap().len() < 100_000);
}
