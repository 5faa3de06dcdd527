//! Tests of the history that is derived from the main line's records.

use domain::Digest;
use domain::audit::{Facts, Head, Kind, Row, Verdict};
use domain::topology::promotion::Loss;

use super::agreement::recorded;
use super::fixture::{at, chain, row};
use super::outage::{disruption, serving};
use super::witnessed::witnessed;
use crate::bundle::BundleSubject;
use crate::concerns_session;
use crate::history::{
    EventEnd, EventKind, EventLoss, EventOutage, HistoryBuilder, HistoryEvent, NearbyRows,
    attribute,
};
use crate::verify::claims::LossList;

fn step(second: u64, kind: Kind, detail: &str) -> Row {
    Row {
        detail: Some(detail.to_owned()),
        ..row(second, kind, None)
    }
}

fn with_facts(row: Row, facts: Facts) -> Row {
    Row {
        facts: Some(Box::new(facts)),
        ..row
    }
}

fn closed(second: u64, paused_until: Option<u64>) -> Row {
    let facts = Facts::Disruption(disruption(second, 0, paused_until).into());
    with_facts(row(second, Kind::SessionClosed, None), facts)
}

fn reinstated(records: u64, complete: bool) -> Row {
    let facts = Facts::Reinstatement {
        epoch: 3,
        records,
        head: Digest::ZERO,
        complete,
        standing_order: None,
        nodes: None,
    };
    let detail = "east: add 1 at a:1: private reason";
    with_facts(step(50, Kind::NodesChanged, detail), facts)
}

/// The measured events of these records, newest first.
pub(super) fn history(mut rows: Vec<Row>, branch: &[Row], is_degraded: bool) -> Vec<HistoryEvent> {
    chain(&mut rows, Head::default());
    let mut builder = HistoryBuilder::default();
    for row in &rows {
        builder.add(row);
    }
    let mut events = builder.finish(is_degraded);
    for outage in rows.iter().filter_map(Row::outage) {
        attribute(&mut events, outage);
    }
    for event in events.iter_mut().filter(|one| one.needs_nearby_rows()) {
        let (first, last) = (event.first.sequence, event.last_sequence());
        let all = rows.iter();
        let mut branch = branch.to_vec();
        chain(&mut branch, event.first.head());
        let spanning = (event.kind == EventKind::Takeover).then(|| (at(10), at(400)));
        event.measure(&NearbyRows {
            before: Vec::from_iter(all.clone().filter(|row| row.sequence < first).cloned()),
            after: Vec::from_iter(all.filter(|row| row.sequence > last).cloned()),
            branch,
            sessions: spanning.into_iter().collect(),
            ..NearbyRows::default()
        });
    }
    events
}

fn takeover(rows: Vec<Row>) -> (EventOutage, EventLoss) {
    let mut events = history(rows, &[], true).into_iter();
    let event = events.find(|one| one.kind == EventKind::Takeover).unwrap();
    (event.outage, event.loss)
}

#[test]
fn takeover_is_followed_by_a_degraded_period_that_ends_with_the_recovery() {
    let mut rows = witnessed(|claim, _| claim.served_until = Some(at(25))).main;
    assert_eq!(history(rows.clone(), &[], true)[0].end, EventEnd::Ongoing);
    rows.extend([
        reinstated(0, true),
        row(60, Kind::ProtectionRecovered, None),
    ]);
    let events = history(rows, &[], false);
    let lines = events.iter().map(|one| (one.summary.as_str(), one.end));
    assert_eq!(
        Vec::from_iter(lines),
        [
            ("east was reinstated", EventEnd::Unrecorded),
            ("no secondary after the takeover", EventEnd::At(at(60))),
            ("west took over automatically", EventEnd::Unrecorded),
        ]
    );
    assert_eq!(events[2].outage, EventOutage::Exactly(6_000));
    assert_eq!(events[2].loss, EventLoss::Nothing);
}

#[test]
fn outage_of_a_takeover_is_a_bound_or_unknown_unless_the_records_show_it() {
    let rows = || witnessed(|_, _| {}).main;
    assert_eq!(takeover(rows()).0, EventOutage::AtMost(11_000));
    let mut paused = rows();
    paused[1].facts = Some(Box::new(Facts::Promotion {
        primary: "west".to_owned(),
        loss: Loss::AtMost(4),
        disruption: Some(disruption(31, 0, Some(65))),
        claim: None,
    }));
    let expected = (EventOutage::AtMost(45_000), EventLoss::Entries(4));
    assert_eq!(takeover(paused), expected);

    let (mut at_night, mut expired) = (rows(), rows());
    at_night[1].session = None;
    expired.push(closed(28, None));
    let after_archiving = rows().split_off(1);
    for rows in [at_night, expired, after_archiving] {
        assert_eq!(takeover(rows).0, EventOutage::Unknown);
    }
}

#[test]
fn loss_that_is_found_later_withdraws_the_witnesss_proof() {
    let mut rows = witnessed(|_, _| {}).main;
    let found = row(40, Kind::LossFound, None);
    rows.push(with_facts(found, Facts::Loss { epoch: 3 }));
    rows.push(reinstated(2, false));
    assert_eq!(takeover(rows.clone()).1, EventLoss::Unknown);
    rows.push(reinstated(7, true));
    assert_eq!(takeover(rows).1, EventLoss::Records(7));
}

#[test]
fn reason_that_imitates_a_reinstatement_does_not_hide_a_loss() {
    let sentence = |promoted: &Row| {
        let (epoch, head) = (crate::detail::ended_epoch(promoted).unwrap(), Digest::ZERO);
        let detail = format!(
            "west: add 9 at a:1: grow; dropped, and kept apart: epoch {epoch}, entries to 2-1-9, \
             0 audit records from 40 on, head {head}, of node 1"
        );
        step(50, Kind::NodesChanged, &detail)
    };
    let mut drill = witnessed(|_, _| {});
    drill.subject = Some(BundleSubject::RoleChange {
        sequence: 1,
        terms: None,
        loss_listed: false,
    });
    let found = row(40, Kind::LossFound, None);
    drill.main.push(with_facts(found, Facts::Loss { epoch: 3 }));
    drill.main.push(sentence(&drill.main[1]));
    chain(&mut drill.main, Head::default());
    assert_eq!(drill.assess().loss_list, Some(LossList::NotListed));
    assert_eq!(takeover(drill.main.clone()).1, EventLoss::Unknown);
    let events = history(drill.main.clone(), &[], true);
    assert_eq!(events[0].summary, "west: add 9 at a:1");

    // Before rules version 5, a real reinstatement had only this sentence.
    drill.main[1].facts = None;
    drill.main.push(sentence(&drill.main[1]));
    chain(&mut drill.main, Head::default());
    assert_eq!(drill.assess().loss_list, Some(LossList::Final));
    assert_eq!(takeover(drill.main).1, EventLoss::Nothing);
}

#[test]
fn degraded_period_that_a_policy_may_have_ended_gets_no_length() {
    let kinds = [
        Kind::ProtectionDegraded,
        Kind::ProtectionDegraded,
        Kind::PolicySet,
        Kind::ProtectionDegraded,
        Kind::ProtectionRecovered,
        Kind::ProtectionDegraded,
    ];
    let rows = kinds.into_iter().zip(1..);
    let rows = rows.map(|(kind, second)| row(second, kind, None));
    let events = history(rows.collect(), &[], false);
    assert_eq!(
        Vec::from_iter(events.iter().map(|one| (one.first.at, one.end))),
        [
            (at(6), EventEnd::Unrecorded),
            (at(4), EventEnd::At(at(5))),
            (at(1), EventEnd::Unrecorded),
        ]
    );
}

#[test]
fn outage_of_a_drill_is_bounded_by_its_two_handovers() {
    let main = |resumed: u64| {
        vec![
            serving(5, Kind::LoginVerified),
            closed(10, None),
            step(12, Kind::SessionOpened, "S2"),
            step(105, Kind::RolledOver, "S2: branch from 0"),
            serving(resumed, Kind::SessionStarted),
            step(resumed, Kind::DrillRecorded, "planned S2: PASS, bundle 0"),
        ]
    };
    let branch = [serving(14, Kind::SessionStarted), closed(100, Some(110))];
    let drill = history(main(106), &branch, false).remove(0);
    assert_eq!(drill.summary, "S2 at the secondary; passed");
    assert_eq!(drill.end, EventEnd::At(at(105)));
    assert_eq!(drill.loss, EventLoss::Discarded);
    assert_eq!(drill.outage, EventOutage::Handovers(4_000 + 10_000));
    for (resumed, branch) in [(106, &branch[..0]), (90_000, &branch[..])] {
        let drill = history(main(resumed), branch, false).remove(0);
        assert_eq!(drill.outage, EventOutage::Unknown);
    }
}

#[test]
fn recorded_outage_belongs_to_the_override_or_the_skipped_drill_that_ended_it() {
    let overridden = row(60, Kind::ProtectionDegraded, None);
    let overridden = with_facts(overridden, Facts::WitnessOverride {});
    let later = recorded(200, 230, true);
    let rows = vec![overridden, recorded(20, 61, true), later.clone()];
    let mut events = history(rows, &[], true);
    assert_eq!(events[0].outage, EventOutage::Exactly(41_000));
    assert!(!attribute(&mut events, later.outage().unwrap()));

    let skipped = |resumed| {
        vec![
            serving(5, Kind::LoginVerified),
            closed(10, None),
            step(40, Kind::SessionMissed, "S3"),
            serving(resumed, Kind::SessionStarted),
            recorded(10, 41, true),
        ]
    };
    // The second primary resumes after a night in which no session was due.
    for resumed in [41, 50_000] {
        let outage = history(skipped(resumed), &[], false)[0].outage;
        assert_eq!(outage, EventOutage::Exactly(31_000));
    }
}

#[test]
fn every_other_kind_of_event_is_listed_without_the_operators_reasons() {
    let switch = |second, kind| Row {
        detail: Some("to west: private reason".to_owned()),
        ..serving(second, kind)
    };
    let rows = vec![
        step(1, Kind::Restored, "from backup 1: private reason"),
        switch(2, Kind::SwitchStarted),
        switch(4, Kind::SwitchDone),
        Row {
            verdict: Verdict::Failed,
            ..switch(5, Kind::SwitchStarted)
        },
        step(
            6,
            Kind::DrillRecorded,
            "failover-and-return -: FAIL, bundle 0",
        ),
        step(7, Kind::NodesChanged, "west: remove 6: private reason"),
        step(8, Kind::SessionOpened, "shadow-1"),
        step(9, Kind::ShadowCancelled, "shadow-1: private reason"),
        step(10, Kind::SessionMissed, "S3"),
    ];
    let events = history(rows, &[], false);
    assert_eq!(
        Vec::from_iter(events.iter().map(|one| (one.summary.as_str(), one.outage))),
        [
            ("S3 at the secondary; missed", EventOutage::Unknown),
            ("shadow-1; cancelled", EventOutage::Exactly(0)),
            ("west: remove 6", EventOutage::NotApplicable),
            (
                "failover and return; did not pass",
                EventOutage::NotApplicable
            ),
            ("to west", EventOutage::Exactly(2_000)),
            ("this cluster began from a backup", EventOutage::Unknown),
        ]
    );
}

#[test]
fn records_about_a_session_concern_it_although_it_was_not_open() {
    let session = "S2".parse().unwrap();
    for (kind, detail, expected) in [
        (Kind::ActApproved, "S2", true),
        (Kind::SessionOpened, "S2", true),
        (Kind::SessionAdopted, "S2 without the primary: fire", true),
        (Kind::RolledOver, "S2: branch from 0", true),
        (Kind::DrillRecorded, "planned S2: PASS, bundle 0", true),
        (Kind::SessionOpened, "S21", false),
        (Kind::AccountSuspended, "S2", false),
    ] {
        let found = concerns_session(&step(1, kind, detail), &session);
        assert_eq!(found, expected, "{kind} {detail}");
    }
}
