//! Compares each record's typed facts with what its sentence says.

use domain::State;
use domain::audit::{Facts, Kind, Row};
use domain::primitives::encoding::encode;

/// Returns the record as rules version 7 would store its facts.
pub fn under_v7(row: &Row) -> Row {
    let facts = row.facts.as_deref().cloned().and_then(Facts::before_v8);
    Row {
        facts: facts.map(Box::new),
        ..row.clone()
    }
}

/// An earlier version must store none of version 8's facts. Version 8 must store all that can be
/// read from the sentence, and nothing that an older record would read differently.
pub(super) fn check(after: &State, row: &Row) {
    let older = under_v7(row);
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
            Kind::SessionWithdrawn | Kind::WindowReleased | Kind::OutageRecorded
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
