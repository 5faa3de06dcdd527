//! Tests that the history, a signed report and its first page give the same outage.

use domain::audit::outage::{Outage, OutageReason};
use domain::audit::{Facts, Head, Kind, Row};
use domain::schedule::session::{Ending, Fencing};

use super::fixture::{Drill, at, chain, row, sample};
use super::history::history;
use super::outage::{
    abandoned, disrupting, disruption, pausing_drill, promotion, service, serving,
};
use crate::history::EventOutage::{self, AtMost, Exactly, Handovers};
use crate::view;

/// The record of an outage between these seconds.
pub(super) fn recorded(from: u64, until: u64, is_exact: bool) -> Row {
    let outage = Outage {
        from: at(from),
        until: at(until),
        closed_ms: 0,
        is_exact,
        cause: OutageReason::NoLeader,
        drill: None,
        retirement: None,
    };
    Row {
        facts: Some(Box::new(Facts::Outage(Box::new(outage)))),
        ..serving(until + 3, Kind::OutageRecorded)
    }
}

/// Adds the records, and checks the figure wherever it appears.
#[track_caller]
fn assert_agree(mut drill: Drill, records: &[Row], listed: EventOutage, text: &str) {
    let steps = [
        Kind::SessionOpened,
        Kind::RolledOver,
        Kind::SessionAbandoned,
    ];
    for row in drill.main.iter_mut().filter(|it| steps.contains(&it.kind)) {
        row.detail = Some("S2".to_owned());
    }
    drill.main.extend_from_slice(records);
    chain(&mut drill.main, Head::default());

    let events = history(drill.main.clone(), &drill.branch, false);
    assert_eq!(events.last().unwrap().outage, listed);
    let report = drill.assess();
    let impact = report.impact.as_ref().unwrap();
    let (AtMost(ms) | Exactly(ms) | Handovers(ms)) = listed else {
        panic!("{listed:?} has no figure");
    };
    let is_bound = matches!(listed, AtMost(_));
    assert_eq!((impact.outage_ms, impact.is_upper_bound), (ms, is_bound));
    let sentence = &report.summary[2];
    assert!(sentence.contains(&format!("for {text},")), "{sentence}");
    let (rto, total) = (report.rto.measured_text(), impact.lines().remove(0).1);
    assert_eq!(rto.split(',').next(), Some(text));
    assert_eq!(total.split(';').next(), Some(text));
}

#[test]
fn drill_counts_its_handovers_and_a_recorded_fault_on_its_branch() {
    assert_agree(pausing_drill(), &[], Handovers(97_000), "97 s");
    // The nodes poll, so their records begin early and end late.
    let handovers = [recorded(9, 73, true), recorded(99, 136, true)];
    assert_agree(pausing_drill(), &handovers, Handovers(97_000), "97 s");
    for (is_exact, listed, text) in [
        (true, Exactly(104_000), "104 s"),
        (false, AtMost(104_000), "at most 104 s"),
    ] {
        let [first, last] = handovers.clone();
        let records = [first, recorded(85, 92, is_exact), last];
        assert_agree(pausing_drill(), &records, listed, text);
    }
}

#[test]
fn promotion_without_a_witness_has_a_bound_that_the_nodes_record_narrows() {
    let promoted = || promotion(Some(disruption(31, 0, Some(65))), &[(10, 400)]);
    assert_agree(promoted(), &[], AtMost(45_000), "at most 45 s");
    let record = [recorded(28, 66, false)];
    assert_agree(promoted(), &record, AtMost(37_000), "at most 37 s");
    let without_the_end = [recorded(28, 33, false)];
    assert_agree(promoted(), &without_the_end, AtMost(45_000), "at most 45 s");
    let actions = &promoted().assess().summary[4];
    assert!(actions.contains("whether the outage exceeded"), "{actions}");
}

#[test]
fn drill_whose_secondary_is_lost_has_a_bound_that_counts_paused_codes() {
    let lost = || {
        let main = vec![
            serving(5, Kind::LoginVerified),
            disrupting(10, Kind::SessionOpened, disruption(10, 0, None)),
            disrupting(50, Kind::SessionAbandoned, disruption(50, 0, Some(80))),
            serving(51, Kind::SessionStarted),
        ];
        abandoned(main, Ending::Forced(Fencing::SplitBrainAccepted))
    };
    assert_agree(lost(), &[], AtMost(70_000), "at most 70 s");
    let records = [recorded(10, 13, true), recorded(40, 81, false)];
    assert_agree(lost(), &records, AtMost(43_000), "at most 43 s");
}

#[test]
fn slow_call_of_the_prober_is_named_as_such_and_not_as_an_outage() {
    let branch = vec![row(71, Kind::BranchStarted, None)];
    let mut drill = Drill::from_rows("S2", pausing_drill().main, 2, branch);
    drill.service = service(&[]);
    drill.run.samples = vec![sample(80, true)];
    drill.run.samples[0].latency_us = 314_000;
    let report = drill.assess();
    let waited = "(a test client waited up to 314 ms)";
    let sentence = &report.summary[2];
    assert!(sentence.contains("no outage") && sentence.contains(waited));
    assert_eq!(report.rto.measured_text(), format!("0 s {waited}"));
    assert_eq!(
        report.rto.measured_ms,
        Some(314),
        "the target applies to it"
    );
    assert!(!view::html(&report).unwrap().contains("<b>314 ms"));
}

#[test]
fn promotion_is_not_charged_with_the_time_in_which_an_operator_had_closed_the_service() {
    let mut closed = recorded(20, 40, true);
    if let Some(Facts::Outage(outage)) = closed.facts.as_deref_mut() {
        outage.cause = OutageReason::Closed;
    }
    let mut drill = promotion(None, &[(10, 400)]);
    drill.main.push(closed);
    chain(&mut drill.main, Head::default());
    let report = drill.assess();
    assert_eq!(report.impact.as_ref().unwrap().outage_ms, 0);
    let sentence = &report.summary[2];
    assert!(sentence.starts_with("An operator had closed"), "{sentence}");
}
