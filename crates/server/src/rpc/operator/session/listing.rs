//! Merges the timetable with the records of opened sessions, so that a new timetable cannot
//! rewrite the past.

use std::collections::BTreeSet;

use domain::schedule::calendar::{Purpose, Session};
use domain::schedule::session::Plan;
use domain::{SessionId, UnixMs};

/// Returns every opened session as it was recorded, and the timetable's other sessions, by their
/// opening times.
pub(super) fn merge(mut timetable: Vec<Session>, plans: &[&Plan], now: UnixMs) -> Vec<Session> {
    let opened: BTreeSet<&SessionId> = plans.iter().map(|plan| &plan.session.id).collect();
    // Weekly rules generate sessions for past days too. One whose hours another session served was
    // not in the timetable at that time.
    let is_invented = |session: &Session| {
        let served = |plan: &&Plan| plan.shadow.is_none() && plan.session.overlaps(session);
        session.purpose == Purpose::Business && session.closes <= now && plans.iter().any(served)
    };
    timetable.retain(|session| !opened.contains(&session.id) && !is_invented(session));
    timetable.extend(plans.iter().map(|plan| plan.session.clone()));
    timetable.sort_by(|a, b| (a.opens, &a.id).cmp(&(b.opens, &b.id)));
    timetable
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::access::approval::ApprovalMap;
    use domain::schedule::session::Phase;

    use super::*;

    fn session(id: &str, opens: u64, closes: u64) -> Session {
        serde_json::from_value(serde_json::json!({
            "id": id, "centre": "east", "day": "2023-06-10", "opens": opens, "closes": closes,
            "purpose": Purpose::Business, "title": "Business", "business_functions_open": true,
        }))
        .unwrap()
    }

    #[test]
    fn new_timetable_does_not_change_or_replace_a_past_session() {
        let held = Plan {
            session: session("monday", 10, 20),
            phase: Phase::Closed,
            opened_at: UnixMs(10),
            started_at: Some(UnixMs(10)),
            closed_at: Some(UnixMs(20)),
            approved_by: ApprovalMap::new(),
            boundary: None,
            final_record: None,
            unplanned: None,
            shadow: None,
            lease: None,
        };
        let (missed, next) = (session("tuesday", 30, 40), session("friday", 60, 70));
        let expected = [held.session.clone(), missed.clone(), next.clone()];
        for edited in [session("monday", 5, 25), session("renamed", 10, 20)] {
            let timetable = vec![edited, missed.clone(), next.clone()];
            assert_eq!(merge(timetable, &[&held], UnixMs(50)), expected);
        }
    }
}
