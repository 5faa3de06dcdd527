//! The business calendar: holidays, weekly rules, sessions and help links.
//!
//! It is part of the replicated state. Callers pass in the time and the centres' roles.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::UnixMs;
use crate::auth::portal::Portal;
use crate::primitives::id::{CentreName, SessionId};

mod day;
mod diff;
mod file;
mod holidays;
mod icalendar;
mod link;
mod lint;
mod session;
mod set;
mod timetable;
mod weekly;

pub use day::{Day, TimeOfDay, Weekday, Wrong};
pub use diff::SessionChange;
pub use holidays::parse as parse_holidays;
pub use link::{LINKS_MAX, Link, URL_BYTES_MAX, Url};
pub use lint::{Finding, Severity, lint_for_cluster};
pub use session::{Initiation, Purpose, Session};
pub use set::calendar_refusals;
pub(crate) use set::set;
pub use timetable::{Problem, Timetable};
pub use weekly::WeeklyRule;

/// How far a search over days goes before it says that there is nothing.
const SEARCH_DAYS_MAX: usize = 400;

/// The length of a date such as `2023-06-12`.
const DATE_BYTES: usize = 10;

/// Most sessions that a timetable may hold.
pub const SESSIONS_MAX: usize = 4_096;

/// Most holidays that a calendar may hold.
pub const HOLIDAYS_MAX: usize = 4_096;

/// The zone in which days begin and end (R14). Only one is built.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Zone {
    /// Hong Kong time, UTC+8 the whole year.
    #[default]
    #[serde(rename = "Asia/Hong_Kong")]
    HongKong,
}

/// Which days are business days, and which centre serves when.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Calendar {
    /// The zone of every day and time in it.
    pub zone: Zone,
    /// Weekdays that are no business days.
    pub holidays: BTreeSet<Day>,
    /// Sessions of ordinary days.
    pub weekly: Vec<WeeklyRule>,
    /// Days on which no weekly rule applies. On other days, the timetable's sessions are added to
    /// the weekly ones.
    pub days_named: BTreeSet<Day>,
    /// Sessions of the named days, ordered by opening.
    pub timetable: Vec<Session>,
    /// What landing pages link to, each from its day on (R7), in the order of the file.
    #[serde(default)]
    pub links: Vec<Link>,
    /// Whether a Saturday or Sunday in a weekly rule counts. Calendars that were set under rules
    /// version 1 ignore them, and their log entries must replay unchanged.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub weekend_rules: bool,
}

impl Calendar {
    /// A calendar of a timetable file and a holidays file.
    #[must_use]
    pub fn new(timetable: Timetable, holidays: BTreeSet<Day>) -> Self {
        let Timetable {
            weekly,
            days_named,
            mut sessions,
            links,
        } = timetable;
        sessions.sort_by(|a, b| (a.opens, &a.id).cmp(&(b.opens, &b.id)));
        Self {
            weekend_rules: weekly.iter().any(WeeklyRule::names_weekend),
            zone: Zone::HongKong,
            holidays,
            weekly,
            days_named,
            timetable: sessions,
            links,
        }
    }

    /// Whether a node that knows only rules version 1 would misread this calendar.
    #[must_use]
    pub fn needs_rules_v2(&self) -> bool {
        let mut days = self.timetable.iter().map(|session| session.day);
        self.weekend_rules || days.any(|day| !self.days_named.contains(&day))
    }

    /// Whether `day` is a business day: Monday to Friday, or a weekend day that a weekly rule
    /// names, and no holiday.
    #[must_use]
    pub fn is_business_day(&self, day: Day) -> bool {
        let weekday = day.weekday();
        let mut rules = self.weekly.iter();
        let works = !weekday.is_weekend()
            || (self.weekend_rules && rules.any(|rule| rule.weekdays.contains(&weekday)));
        works && !self.holidays.contains(&day)
    }

    /// The first business session at the primary that follows `session` on the same day.
    #[must_use]
    pub fn business_after(&self, session: &Session, primary: &CentreName) -> Option<Session> {
        let mut sessions = self.sessions_on(session.day, primary).into_iter();
        sessions.find(|later| {
            later.purpose == Purpose::Business
                && later.centre == *primary
                && later.opens >= session.closes
        })
    }

    /// The first business day after `day` (R49: Monday 12 June after Saturday 10 June 2023).
    /// None if there is none within 400 days.
    #[must_use]
    pub fn next_business_day(&self, day: Day) -> Option<Day> {
        std::iter::successors(day.tomorrow(), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .find(|day| self.is_business_day(*day))
    }

    /// The last business day before `day`. None if there is none within 400 days.
    #[must_use]
    pub fn previous_business_day(&self, day: Day) -> Option<Day> {
        std::iter::successors(day.yesterday(), |day| day.yesterday())
            .take(SEARCH_DAYS_MAX)
            .find(|day| self.is_business_day(*day))
    }

    /// The sessions of a day, by opening: the timetable's, and on a business day the weekly rules'
    /// in the hours that those leave free. `primary` serves where a rule names no centre.
    #[must_use]
    pub fn sessions_on(&self, day: Day, primary: &CentreName) -> Vec<Session> {
        let mut sessions: Vec<Session> = self
            .timetable
            .iter()
            .filter(|session| session.day == day)
            .cloned()
            .collect();
        if !self.days_named.contains(&day) && self.is_business_day(day) {
            let rules = self.weekly.iter();
            let weekly: Vec<Session> = rules
                .filter(|rule| rule.weekdays.contains(&day.weekday()))
                .filter_map(|rule| rule.session_on(day, primary))
                .flat_map(|session| session.around(&sessions))
                .collect();
            sessions.extend(weekly);
        }
        sessions.sort_by(|a, b| (a.opens, &a.id).cmp(&(b.opens, &b.id)));
        sessions
    }

    /// The session that holds at `at`, if one does.
    #[must_use]
    pub fn session_at(&self, at: UnixMs, primary: &CentreName) -> Option<Session> {
        self.sessions_on(Day::of(at)?, primary)
            .into_iter()
            .find(|session| session.holds(at))
    }

    /// The first session that opens after `after`. None if there is none within 400 days and the
    /// timetable has no later one.
    #[must_use]
    pub fn next_session(&self, after: UnixMs, primary: &CentreName) -> Option<Session> {
        let near = std::iter::successors(Day::of(after), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .find_map(|day| {
                self.sessions_on(day, primary)
                    .into_iter()
                    .find(|session| session.opens > after)
            });
        near.or_else(|| {
            self.timetable
                .iter()
                .filter(|session| session.opens > after)
                .min_by_key(|session| session.opens)
                .cloned()
        })
    }

    /// The last session that opened before `before`, open still or not. With a session's own
    /// opening as `before`: the one whose close it must wait for (R17).
    #[must_use]
    pub fn previous_session(&self, before: UnixMs, primary: &CentreName) -> Option<Session> {
        let near = std::iter::successors(Day::of(before), |day| day.yesterday())
            .take(SEARCH_DAYS_MAX)
            .find_map(|day| {
                self.sessions_on(day, primary)
                    .into_iter()
                    .rev()
                    .find(|session| session.opens < before)
            });
        near.or_else(|| {
            self.timetable
                .iter()
                .filter(|session| session.opens < before)
                .max_by_key(|session| session.opens)
                .cloned()
        })
    }

    /// The sessions that open from `from` on and before `until`, by opening; those of the first
    /// 400 days if the range is longer.
    #[must_use]
    pub fn sessions_between(
        &self,
        from: UnixMs,
        until: UnixMs,
        primary: &CentreName,
    ) -> Vec<Session> {
        let last = Day::of(until);
        std::iter::successors(Day::of(from), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .take_while(|day| last.is_none_or(|last| *day <= last))
            .flat_map(|day| self.sessions_on(day, primary))
            .filter(|session| from <= session.opens && session.opens < until)
            .collect()
    }

    /// The session of this name: the timetable's, or the one that a weekly rule yields.
    #[must_use]
    pub fn session(&self, id: &SessionId, primary: &CentreName) -> Option<Session> {
        if let Some(found) = self.timetable.iter().find(|session| session.id == *id) {
            return Some(found.clone());
        }
        self.weekly.iter().find_map(|rule| {
            let day = id
                .as_str()
                .strip_prefix(rule.id.as_str())?
                .strip_prefix('-')?
                .get(..DATE_BYTES)?
                .parse()
                .ok()?;
            self.sessions_on(day, primary)
                .into_iter()
                .find(|session| session.id == *id)
        })
    }

    /// The moment at which the first session of `day` opens; none if none is planned.
    #[must_use]
    pub fn opening_of(&self, day: Day, primary: &CentreName) -> Option<UnixMs> {
        self.sessions_on(day, primary)
            .first()
            .map(|session| session.opens)
    }

    /// Lists the sessions that `new` adds, moves and removes, by opening time. Sessions that are
    /// over in both calendars are left out, and weekly rules are compared for 400 days.
    #[must_use]
    pub fn changes_to(&self, new: &Self, now: UnixMs, primary: &CentreName) -> Vec<SessionChange> {
        let mut old = self.sessions_from(now, primary);
        let mut changes = Vec::new();
        for (id, to) in new.sessions_from(now, primary) {
            let slot = |session: &Session| (session.opens, session.closes, session.centre.clone());
            match old.remove(&id) {
                None if to.closes > now => changes.push(SessionChange::Added(to)),
                Some(from) if slot(&from) != slot(&to) && from.closes.max(to.closes) > now => {
                    let (from, to) = (Box::new(from), Box::new(to));
                    changes.push(SessionChange::Moved { from, to });
                }
                Some(_) | None => {}
            }
        }
        let removed = old.into_values().filter(|session| session.closes > now);
        changes.extend(removed.map(SessionChange::Removed));
        changes.sort_by_key(|change| change.session().opens);
        changes
    }

    fn sessions_from(&self, now: UnixMs, primary: &CentreName) -> BTreeMap<SessionId, Session> {
        std::iter::successors(Day::of(now), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .flat_map(|day| self.sessions_on(day, primary))
            .chain(self.timetable.iter().cloned())
            .map(|session| (session.id.clone(), session))
            .collect()
    }

    /// The links that `portal` shows at `now`, in the order of the file; of both portals if none
    /// is named (R7).
    pub fn links_released(
        &self,
        now: UnixMs,
        portal: Option<Portal>,
    ) -> impl Iterator<Item = &Link> {
        self.links.iter().filter(move |link| {
            link.is_released(now) && portal.is_none_or(|portal| link.portals.contains(&portal))
        })
    }

    /// This calendar with the sessions at `from` that are not over held at `to`, and how many
    /// entries of the timetable that changed, weekly rules among them.
    #[must_use]
    pub fn moved(
        &self,
        from: &CentreName,
        to: &CentreName,
        now: UnixMs,
        which: Which,
    ) -> (Self, usize) {
        let mut calendar = self.clone();
        let mut changed = 0;
        for session in &mut calendar.timetable {
            let goes = match which {
                Which::All => true,
                Which::Business => session.purpose == Purpose::Business,
            };
            if goes && session.centre == *from && session.closes > now {
                session.centre = to.clone();
                changed += 1;
            }
        }
        for rule in &mut calendar.weekly {
            if rule.centre.as_ref() == Some(from) {
                rule.centre = Some(to.clone());
                changed += 1;
            }
        }
        (calendar, changed)
    }
}

/// Which of a centre's sessions move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// All of them.
    All,
    /// Those of ordinary business: a drill or a test is of the centre that it names.
    Business,
}

#[cfg(test)]
mod tests;
