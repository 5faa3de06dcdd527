//! Fuzzes timetables and holiday lists. Parsing must either report a problem, or give a calendar
//! whose queries return consistent results (R13, R15).

use std::collections::BTreeSet;

use domain::schedule::calendar::{Calendar, Timetable};
use domain::{CentreName, UnixMs};

const DAY_MS: u64 = 86_400_000;
/// The number of days to query from each session's opening time.
const DAYS: u64 = 3;

pub(crate) fn read(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let days = match holidays::parse(text) {
        Ok(days) => days,
        Err(problems) => {
            assert!(!problems.is_empty(), "a refusal says why");
            BTreeSet::new()
        }
    };
    let timetable = match Timetable::parse(text) {
        Ok(timetable) => timetable,
        Err(problems) => {
            assert!(!problems.is_empty(), "a refusal says why");
            return !days.is_empty();
        }
    };
    let primary = CentreName::parse("east").unwrap();
    let known: Vec<UnixMs> = timetable.sessions.iter().map(|one| one.opens).collect();
    let calendar = Calendar::new(timetable, days);
    let around = known.iter().flat_map(|opens| {
        let after = (0..DAYS).map(|days| opens.plus(days * DAY_MS));
        after.chain([opens.minus(1)])
    });
    for at in around.chain([UnixMs(0), UnixMs(u64::MAX)]) {
        if let Some(current) = calendar.session_at(at, &primary) {
            assert!(current.holds(at), "{current:?} does not hold at {at}");
        }
        if let Some(next) = calendar.next_session(at, &primary) {
            assert!(next.opens > at, "{next:?} opens before {at}");
        }
        if let Some(previous) = calendar.previous_session(at, &primary) {
            assert!(previous.opens < at, "{previous:?} opens after {at}");
        }
    }
    true
}
