//! The weekly rule: ordinary business days need no entry in the timetable.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Day, Session, TimeOfDay, Weekday, Zone};
use crate::primitives::id::{CentreName, SessionId};

const DAY_MINUTES: i32 = 24 * 60;

/// One session on each business day of the named weekdays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WeeklyRule {
    /// First part of the session ids: `day` yields `day-2023-06-12`.
    pub id: SessionId,
    /// What the sessions are called, for people.
    #[serde(default)]
    pub label: Option<String>,
    /// The weekdays it holds on, holidays apart.
    pub weekdays: BTreeSet<Weekday>,
    /// Local time at which they open.
    pub opens: TimeOfDay,
    /// Local time at which they close.
    pub closes: TimeOfDay,
    /// The centre that serves; none for the one that is primary at the time.
    #[serde(default)]
    pub centre: Option<CentreName>,
    /// Whether `closes` is on the day after `opens`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overnight: bool,
}

impl WeeklyRule {
    /// The session of `day`, whether or not the rule names its weekday. None if the times have
    /// no moment (before 1970) or the id would be too long; `Calendar::problems` finds those.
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

    /// Whether the two rules would ask for overlapping sessions.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        // Sunday night's session reaches into the next week's Monday.
        let weeks = [-7 * DAY_MINUTES, 0, 7 * DAY_MINUTES];
        self.windows().any(|(opens, closes)| {
            other.windows().any(|(from, until)| {
                let mut weeks = weeks.iter();
                weeks.any(|week| opens < until + week && from + week < closes)
            })
        })
    }

    /// The opening and closing of each session, in minutes since Monday's midnight.
    fn windows(&self) -> impl Iterator<Item = (i32, i32)> {
        let closes = self.closes.minutes() + i32::from(self.overnight) * DAY_MINUTES;
        self.weekdays.iter().map(move |weekday| {
            let midnight = *weekday as i32 * DAY_MINUTES;
            (midnight + self.opens.minutes(), midnight + closes)
        })
    }
}
