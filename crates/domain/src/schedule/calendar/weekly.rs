//! Weekly rules, which generate the sessions of ordinary business days.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Day, Session, TimeOfDay, Weekday, Zone};
use crate::primitives::id::{CentreName, SessionId};

const DAY_MINUTES: i32 = 24 * 60;

/// Generates one session on each business day that falls on one of `weekdays`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WeeklyRule {
    /// The prefix of the session ids: `day` yields `day-2023-06-12`.
    pub id: SessionId,
    /// The sessions' display name.
    #[serde(default)]
    pub label: Option<String>,
    /// The weekdays on which the rule applies, except on holidays.
    pub weekdays: BTreeSet<Weekday>,
    /// The local opening time.
    pub opens: TimeOfDay,
    /// The local closing time.
    pub closes: TimeOfDay,
    /// The serving centre, or `None` for the current primary.
    #[serde(default)]
    pub centre: Option<CentreName>,
    /// Whether `closes` is on the day after `opens`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overnight: bool,
}

impl WeeklyRule {
    /// Returns the session for `day`, without checking the weekday. Returns `None` if the day is
    /// before 1970, or if the session's id would be too long (`Calendar::problems` reports that).
    #[must_use]
    pub fn session_on(&self, day: Day, zone: &Zone, primary: &CentreName) -> Option<Session> {
        let id = SessionId::parse(&format!("{}-{day}", self.id)).ok()?;
        let centre = self.centre.as_ref().unwrap_or(primary).clone();
        let last_day = if self.overnight { day.tomorrow()? } else { day };
        let window = zone.at(day, self.opens)?..zone.at(last_day, self.closes)?;
        Some(Session {
            title: self.label.clone(),
            ..Session::business(id, centre, day, window)
        })
    }

    /// Whether the two rules generate overlapping sessions.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        // Also compare with the previous and next week: a Sunday night session runs into Monday.
        let weeks = [-7 * DAY_MINUTES, 0, 7 * DAY_MINUTES];
        self.windows().any(|(opens, closes)| {
            other.windows().any(|(from, until)| {
                let mut weeks = weeks.iter();
                weeks.any(|week| opens < until + week && from + week < closes)
            })
        })
    }

    /// Returns each session's opening and closing time, in minutes from the start of Monday.
    fn windows(&self) -> impl Iterator<Item = (i32, i32)> {
        let closes = self.closes.minutes() + i32::from(self.overnight) * DAY_MINUTES;
        self.weekdays.iter().map(move |weekday| {
            let midnight = *weekday as i32 * DAY_MINUTES;
            (midnight + self.opens.minutes(), midnight + closes)
        })
    }
}
