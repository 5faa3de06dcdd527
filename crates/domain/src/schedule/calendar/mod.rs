//! The business calendar: holidays, weekly rules, sessions and help links.
//!
//! The calendar is part of the replicated state. Callers pass in the time and the primary's name.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::UnixMs;
use crate::auth::portal::Portal;
use crate::primitives::id::{CentreName, SessionId};

mod always_open;
mod day;
mod file;
mod interrupted;
mod link;
mod lint;
mod role;
mod session;
mod set;
mod timetable;
mod weekly;
mod zone;

pub use always_open::due_session;
pub(crate) use always_open::due_when_always_open;
pub use day::{DateTimeError, Day, TimeOfDay, Weekday};
pub use interrupted::interrupts_business;
pub use link::{LINKS_MAX, Link, URL_BYTES_MAX, Url};
pub use lint::{Finding, Severity, lint_for_cluster};
pub use role::Role;
pub(crate) use role::follow_roles;
pub use session::{Initiation, Purpose, Session, SessionChange};
pub use set::calendar_refusals;
pub(crate) use set::set;
pub use timetable::{Problem, Timetable};
pub use weekly::WeeklyRule;
pub use zone::{Zone, ZoneRules};

/// Maximum days that a search for a business day or session covers.
const SEARCH_DAYS_MAX: usize = 400;

/// The length of a date such as `2023-06-12`.
const DATE_BYTES: usize = 10;

/// Maximum sessions in a timetable.
pub const SESSIONS_MAX: usize = 4_096;

/// Maximum holidays in a calendar.
pub const HOLIDAYS_MAX: usize = 4_096;

/// The business days, and the times at which each centre serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Calendar {
    /// The time zone of all days and times in the calendar.
    pub zone: Zone,
    /// The holidays, on which no weekly rule applies.
    pub holidays: BTreeSet<Day>,
    /// The rules that generate sessions on ordinary business days.
    pub weekly: Vec<WeeklyRule>,
    /// Days on which no weekly rule applies. On other days, the timetable's sessions are added to
    /// the weekly ones.
    pub days_named: BTreeSet<Day>,
    /// The explicitly listed sessions, by opening time.
    pub timetable: Vec<Session>,
    /// The help links for the landing pages, in file order. Each is shown from a given day (R7).
    #[serde(default)]
    pub links: Vec<Link>,
    /// Whether weekly rules apply on weekend days. False in calendars set by release 0.1.0, which
    /// ignored those days: their log entries must still replay with the same result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub weekend_rules: bool,
    /// The weekend days, or `None` for Saturday and Sunday.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weekend: Option<BTreeSet<Weekday>>,
    /// Whether the primary serves whenever no listed session does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub always_open: bool,
    /// Reopens an always-open service that an operator has closed. This is an option of the command
    /// that sets the calendar, and is always false in the stored calendar.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reopen: bool,
    /// After the primary has moved, a warning lists the drills and tests whose centre has changed
    /// role. Setting the calendar clears that warning unless this is true. It is an option of the
    /// command, and is always false in the stored calendar.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub roles_undecided: bool,
    /// The tests and drills that were scheduled at the secondary, whose centre has since become the
    /// primary. They are skipped while it is.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub displaced: BTreeSet<SessionId>,
}

impl Calendar {
    /// Builds a calendar from a parsed timetable and holidays.
    #[must_use]
    pub fn new(timetable: Timetable, holidays: BTreeSet<Day>) -> Self {
        let Timetable {
            zone,
            weekend,
            always_open,
            weekly,
            days_named,
            mut sessions,
            links,
        } = timetable;
        sessions.sort_by(|a, b| (a.opens, &a.id).cmp(&(b.opens, &b.id)));
        let mut calendar = Self {
            zone: zone.unwrap_or_default(),
            holidays,
            weekly,
            days_named,
            timetable: sessions,
            links,
            weekend_rules: false,
            weekend: weekend.filter(|days| !days.iter().eq(&Weekday::WEEKEND)),
            always_open,
            reopen: false,
            roles_undecided: false,
            displaced: BTreeSet::new(),
        };
        calendar.weekend_rules = calendar.has_weekend_rule();
        calendar
    }

    /// Gives each session that names a role its centre. Until then, a parsed session has the role's
    /// keyword as its centre.
    #[must_use]
    pub fn with_centres(mut self, primary: &CentreName, secondary: Option<&CentreName>) -> Self {
        for session in &mut self.timetable {
            if let Some(centre) = session
                .role
                .and_then(|role| role.pick(Some(primary), secondary))
            {
                session.centre = centre.clone();
            }
        }
        self
    }

    fn is_weekend(&self, weekday: Weekday) -> bool {
        match &self.weekend {
            Some(weekend) => weekend.contains(&weekday),
            None => Weekday::WEEKEND.contains(&weekday),
        }
    }

    fn has_weekend_rule(&self) -> bool {
        let mut weekdays = self.weekly.iter().flat_map(|rule| &rule.weekdays);
        weekdays.any(|weekday| self.is_weekend(*weekday))
    }

    /// Whether the id is that of a continuous session, which fills a gap between listed sessions in
    /// an always-open service.
    #[must_use]
    pub fn is_continuous(&self, id: &SessionId) -> bool {
        self.always_open && always_open::is_reserved(id)
    }

    /// Returns `session` with its opening time and day set from `opens`. An always-open service
    /// uses this to record when a session really started.
    pub(crate) fn started_at(&self, session: Session, opens: UnixMs) -> Option<Session> {
        let day = self.zone.day_of(opens)?;
        Some(Session {
            day,
            opens,
            ..session
        })
    }

    /// Returns the business day at `now`. Normally that is `recorded`, the day that the last
    /// session or rollover stored. An always-open service stores nothing at midnight, so it uses
    /// the local date instead.
    #[must_use]
    pub fn business_day(&self, recorded: Option<Day>, now: UnixMs) -> Option<Day> {
        if self.always_open {
            self.zone.day_of(now)
        } else {
            recorded
        }
    }

    /// Whether a session can begin on another day than its own. Calendars of release 0.1.0 have none.
    pub(crate) fn may_span_days(&self) -> bool {
        self.zone != Zone::HongKong
            || self.weekend.is_some()
            || self.always_open
            || self.reopen
            || self.weekly.iter().any(|rule| rule.overnight)
            || self
                .timetable
                .iter()
                .any(|one| one.is_overnight(&self.zone))
    }

    /// Whether `day` is a business day: not a holiday, and not a weekend day unless a weekly rule
    /// names it. In an always-open service, every day is a business day.
    #[must_use]
    pub fn is_business_day(&self, day: Day) -> bool {
        let weekday = day.weekday();
        let mut rules = self.weekly.iter();
        let works = !self.is_weekend(weekday)
            || (self.weekend_rules && rules.any(|rule| rule.weekdays.contains(&weekday)));
        self.always_open || (works && !self.holidays.contains(&day))
    }

    /// Returns the primary's next business session after `session`. Only sessions that belong to
    /// the same day or the day before are considered. In an always-open service, returns the next
    /// session of any kind.
    #[must_use]
    pub fn business_after(&self, session: &Session, primary: &CentreName) -> Option<Session> {
        if self.always_open {
            return self.next_session(session.closes.minus(1), primary);
        }
        let mut sessions = self.sessions_reaching(session.day, primary).into_iter();
        sessions.find(|later| {
            later.purpose == Purpose::Business
                && later.centre == *primary
                && later.opens >= session.closes
        })
    }

    /// Returns the first business day after `day`, searching at most 400 days. For example, Monday
    /// 12 June follows Saturday 10 June 2023 (R49).
    #[must_use]
    pub fn next_business_day(&self, day: Day) -> Option<Day> {
        std::iter::successors(day.tomorrow(), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .find(|day| self.is_business_day(*day))
    }

    /// Returns the last business day before `day`, searching 400 days.
    #[must_use]
    pub fn previous_business_day(&self, day: Day) -> Option<Day> {
        std::iter::successors(day.yesterday(), |day| day.yesterday())
            .take(SEARCH_DAYS_MAX)
            .find(|day| self.is_business_day(*day))
    }

    /// Returns a day's sessions by opening time. On a business day, weekly rules fill the hours
    /// that the listed sessions leave free; a rule that names no centre uses `primary`. The
    /// sessions that fill an always-open service's gaps are not included.
    #[must_use]
    pub fn sessions_on(&self, day: Day, primary: &CentreName) -> Vec<Session> {
        // Include the neighbouring days, because overnight sessions can overlap their sessions.
        let days = day.yesterday().unwrap_or(day)..=day.tomorrow().unwrap_or(day);
        let listed = self.timetable.iter().filter(|one| days.contains(&one.day));
        let mut sessions: Vec<Session> = listed.cloned().collect();
        sessions.sort_by_key(|session| session.opens);
        if !self.days_named.contains(&day) && self.is_business_day(day) {
            let rules = self.weekly.iter();
            let weekly: Vec<Session> = rules
                .filter(|rule| rule.weekdays.contains(&day.weekday()))
                .filter_map(|rule| rule.session_on(day, &self.zone, primary))
                .flat_map(|session| session.around(&sessions))
                .collect();
            sessions.extend(weekly);
        }
        sessions.retain(|session| session.day == day);
        sessions.sort_by(|a, b| (a.opens, &a.id).cmp(&(b.opens, &b.id)));
        sessions
    }

    /// Returns the sessions of `day` and the day before (which may run overnight), by opening time.
    fn sessions_reaching(&self, day: Day, primary: &CentreName) -> Vec<Session> {
        let days = day.yesterday().into_iter().chain([day]);
        let mut sessions: Vec<Session> = days
            .flat_map(|day| self.sessions_on(day, primary))
            .collect();
        sessions.sort_by_key(|session| session.opens);
        sessions
    }

    /// Returns the sessions that open during `day`. If a drill splits the previous day's overnight
    /// session, that includes a part that resumes after midnight.
    fn sessions_opening(&self, day: Day, primary: &CentreName) -> Vec<Session> {
        let mut sessions = self.sessions_reaching(day, primary);
        sessions.retain(|session| self.zone.day_of(session.opens) == Some(day));
        sessions
    }

    /// Returns the session scheduled at `at`, if any.
    #[must_use]
    pub fn session_at(&self, at: UnixMs, primary: &CentreName) -> Option<Session> {
        let sessions = if self.always_open {
            always_open::sessions(self, primary)
        } else {
            self.sessions_reaching(self.zone.day_of(at)?, primary)
        };
        sessions.into_iter().find(|session| session.holds(at))
    }

    /// Returns the first session that opens after `after`. Weekly rules are searched for 400 days.
    #[must_use]
    pub fn next_session(&self, after: UnixMs, primary: &CentreName) -> Option<Session> {
        if self.always_open {
            let mut all = always_open::sessions(self, primary).into_iter();
            return all.find(|session| session.opens > after);
        }
        let near = std::iter::successors(self.zone.day_of(after), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .find_map(|day| {
                self.sessions_opening(day, primary)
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

    /// Returns the last session that opened before `before`, even if it has closed. Pass a
    /// session's opening time to find the session that must close before it opens (R17).
    #[must_use]
    pub fn previous_session(&self, before: UnixMs, primary: &CentreName) -> Option<Session> {
        if self.always_open {
            let mut all = always_open::sessions(self, primary).into_iter();
            return all.rfind(|session| session.opens < before);
        }
        let near = std::iter::successors(self.zone.day_of(before), |day| day.yesterday())
            .take(SEARCH_DAYS_MAX)
            .find_map(|day| {
                self.sessions_opening(day, primary)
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

    /// Returns the sessions that open in `from..until`, by opening time, for at most 400 days. An
    /// always-open service also includes the session in progress at `from`.
    #[must_use]
    pub fn sessions_between(
        &self,
        from: UnixMs,
        until: UnixMs,
        primary: &CentreName,
    ) -> Vec<Session> {
        if self.always_open {
            let mut all = always_open::sessions(self, primary);
            all.retain(|session| from < session.closes && session.opens < until);
            return all;
        }
        let last = self.zone.day_of(until);
        std::iter::successors(self.zone.day_of(from), |day| day.tomorrow())
            .take(SEARCH_DAYS_MAX)
            .take_while(|day| last.is_none_or(|last| *day <= last))
            .flat_map(|day| self.sessions_opening(day, primary))
            .filter(|session| from <= session.opens && session.opens < until)
            .collect()
    }

    /// Finds a session by id: one that the timetable lists, one that fills a gap in an always-open
    /// service, or one that a weekly rule generates.
    #[must_use]
    pub fn session(&self, id: &SessionId, primary: &CentreName) -> Option<Session> {
        if let Some(found) = self.timetable.iter().find(|session| session.id == *id) {
            return Some(found.clone());
        }
        if self.always_open {
            let mut all = always_open::sessions(self, primary).into_iter();
            return all.find(|session| session.id == *id);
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

    /// Returns the opening time of the first session of `day`, if any.
    #[must_use]
    pub fn opening_of(&self, day: Day, primary: &CentreName) -> Option<UnixMs> {
        self.sessions_on(day, primary)
            .first()
            .map(|session| session.opens)
    }

    /// Lists the sessions that `new` adds, moves and removes, by opening time. Sessions that are
    /// over in both calendars are left out. Weekly rules are compared for 400 days, and on up to as
    /// many later days that only one calendar has as a holiday.
    #[must_use]
    pub fn changes_to(&self, new: &Self, now: UnixMs, primary: &CentreName) -> Vec<SessionChange> {
        let yesterday = self.zone.day_of(now).and_then(Day::yesterday);
        let mut days: Vec<Day> = std::iter::successors(yesterday, |day| day.tomorrow())
            .take(1 + SEARCH_DAYS_MAX)
            .collect();
        let last = days.last().copied();
        let holidays = self.holidays.symmetric_difference(&new.holidays).copied();
        let later = holidays.filter(|day| Some(*day) > last);
        days.extend(later.take(SEARCH_DAYS_MAX));
        let mut old = self.sessions_by_id(&days, primary);
        let mut changes = Vec::new();
        for (id, to) in new.sessions_by_id(&days, primary) {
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

    fn sessions_by_id(&self, days: &[Day], primary: &CentreName) -> BTreeMap<SessionId, Session> {
        let continuous = self
            .always_open
            .then(|| always_open::sessions(self, primary));
        days.iter()
            .flat_map(|day| self.sessions_on(*day, primary))
            .chain(continuous.unwrap_or_default())
            .chain(self.timetable.iter().cloned())
            .map(|session| (session.id.clone(), session))
            .collect()
    }

    /// Returns the links that `portal` shows at `now`, in file order. `None` selects both portals
    /// (R7).
    pub fn links_released(
        &self,
        now: UnixMs,
        portal: Option<Portal>,
    ) -> impl Iterator<Item = &Link> {
        self.links.iter().filter(move |link| {
            link.is_released(now, &self.zone)
                && portal.is_none_or(|portal| link.portals.contains(&portal))
        })
    }

    /// Returns a copy in which weekly rules and unfinished sessions move from centre `from` to
    /// `to`, and the number of rules and sessions moved.
    #[must_use]
    pub fn moved(
        &self,
        from: &CentreName,
        to: &CentreName,
        now: UnixMs,
        which: SessionsToMove,
    ) -> (Self, usize) {
        let mut calendar = self.clone();
        let mut changed = 0;
        for session in &mut calendar.timetable {
            let selected = match which {
                SessionsToMove::All => true,
                SessionsToMove::Business => session.purpose == Purpose::Business,
                SessionsToMove::Tests => session.purpose != Purpose::Business,
            };
            if selected && session.centre == *from && session.closes > now {
                session.centre = to.clone();
                changed += 1;
            }
        }
        for rule in &mut calendar.weekly {
            if which != SessionsToMove::Tests && rule.centre.as_ref() == Some(from) {
                rule.centre = Some(to.clone());
                changed += 1;
            }
        }
        (calendar, changed)
    }
}

/// Selects the sessions that move to the other centre.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionsToMove {
    /// All sessions.
    All,
    /// Business sessions only. Drills and tests stay at their centre.
    Business,
    /// Listed drills and tests only.
    Tests,
}

#[cfg(test)]
mod tests;
