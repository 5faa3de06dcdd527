//! Compares each record's typed facts with what its sentence says.

use domain::State;
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::primitives::encoding::encode;

/// Returns the record as rules version 7 would store its facts.
pub fn under_v7(row: &Row) -> Row {
    let mut row = under_v8(row);
    row.facts = row.facts.and_then(|all| all.before_v8()).map(Box::new);
    row
}

/// Returns the record without the fields of rules version 9, so that its sentence is parsed.
pub fn under_v8(row: &Row) -> Row {
    let mut row = Row {
        rules: None,
        reason: None,
        ordered_by: Vec::new(),
        ..row.clone()
    };
    match row.facts.as_deref_mut() {
        Some(Facts::NodeChange(change)) => change.description = None,
        Some(Facts::Reinstatement {
            nodes: Some(change),
            ..
        }) => change.description = None,
        _ => {}
    }
    row
}

/// An earlier version must store none of version 9's fields. Version 9 must store each reason and
/// caller that can be read from the sentence.
fn check_reasons(after: &State, row: &Row) {
    let older = under_v8(row);
    if !after.rules().records_reasons() {
        assert_eq!(*row, older);
        return;
    }
    assert_eq!(row.rules, Some(after.header().rules_version));
    // The parser keeps a note that follows the reason, and cuts a repeat's reason at its colon.
    let parsed = older.read_reason().filter(|reason| !reason.is_empty());
    if let Some(parsed) = parsed.filter(|_| row.verdict != Verdict::Failed) {
        let is_same = |stored: &str| parsed.starts_with(stored) || stored.ends_with(parsed);
        assert!(row.read_reason().is_some_and(is_same), "{row:?}");
    }
    if matches!(row.kind, Kind::Promoted | Kind::SessionAdopted) && row.detail.is_some() {
        assert_eq!(row.read_callers(), older.read_callers(), "{row:?}");
    }
    if row.kind == Kind::NodesChanged && row.detail.is_some() {
        assert_eq!(row.node_change_text(), older.node_change_text());
    }
}

/// An earlier version must store none of version 8's facts. Version 8 must store all that can be
/// read from the sentence, and nothing that an older record would read differently.
pub(super) fn check(after: &State, row: &Row) {
    check_reasons(after, row);
    let (row, older) = (&under_v8(row), under_v7(row));
    // These two keep the bytes of the types that earlier releases stored.
    match older.facts.as_deref() {
        Some(Facts::Disruption(entry)) => assert_eq!(encode(entry), encode(&row.disruption())),
        Some(Facts::WitnessRecord(used)) => assert_eq!(encode(used), encode(&used.signed())),
        _ => {}
    }
    if after.rules().records_all_facts() {
        // No older record has these facts.
        let step = row.read_facts().and_then(Facts::into_session_step);
        if matches!(
            row.kind,
            Kind::SessionWithdrawn
                | Kind::WindowReleased
                | Kind::OutageRecorded
                | Kind::ConfirmationTurnedOn
        ) || row.class == Some(domain::directory::account::Class::Machine)
            || step.is_some_and(|step| step.both_served.is_some())
            || matches!(
                row.facts.as_deref(),
                Some(Facts::Unused { .. } | Facts::RestoreDrill { .. })
            )
        {
            return;
        }
        assert_eq!(row.facts.as_deref(), older.read_facts().as_ref(), "{row:?}");
    } else {
        assert_eq!(*row, older);
    }
}
