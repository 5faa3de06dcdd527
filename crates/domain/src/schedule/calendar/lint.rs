//! Finds errors and upcoming problems in a calendar.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::timetable::Problem;
use super::{
    Calendar, Day, HOLIDAYS_MAX, LINKS_MAX, Purpose, SESSIONS_MAX, Session, Zone, always_open,
};
use crate::UnixMs;
use crate::primitives::id::{CentreName, SessionId};
use crate::state::State;
use crate::topology::centre::Centres;

/// Maximum sessions listed in one finding.
const SESSIONS_LISTED_MAX: usize = 10;
const OVERNIGHT_HINT: &str = "to cross midnight, add overnight = true";

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Severity {
    /// An operator should check this.
    Warning,
    /// The service will not work as expected.
    Error,
}

/// An error or warning about the calendar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The severity.
    pub severity: Severity,
    /// The finding's stable name, which scripts can match on.
    pub code: String,
    /// A readable description of the problem and its fix.
    pub what: String,
    /// The day of the timetable entry that it questions. Such an entry may be deliberate.
    #[serde(skip)]
    day: Option<Day>,
    /// When the first session opens that a change of the centres has affected.
    #[serde(skip)]
    pub first_opens: Option<UnixMs>,
}

impl Finding {
    fn new(severity: Severity, code: &str, what: String) -> Self {
        Self {
            severity,
            code: code.to_owned(),
            what,
            day: None,
            first_opens: None,
        }
    }

    fn affecting<'a>(mut self, sessions: impl Iterator<Item = &'a &'a Session>) -> Self {
        self.first_opens = sessions.map(|one| one.opens).min();
        self
    }

    /// Whether it only questions a timetable entry that is more than a week away.
    #[must_use]
    pub fn is_distant(&self, calendar: &Calendar, now: UnixMs) -> bool {
        let horizon = calendar.zone.day_of(now.plus(7 * 86_400_000));
        self.day.zip(horizon).is_some_and(|(day, last)| day > last)
    }
}

impl Calendar {
    /// Returns the errors that make a calendar invalid at any time, such as sessions that overlap
    /// (R18: one centre serves at a time) or close before they open, and duplicate ids.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = self.always_open_problems();
        let mut add = |at: String, what: String| problems.push(Problem::new(at, what));
        let zone = &self.zone;
        if !zone.is_valid() {
            add(
                "zone".to_owned(),
                "its stored offsets are damaged".to_owned(),
            );
        }
        if self.timetable.len() > SESSIONS_MAX {
            let what = format!("{} sessions; at most {SESSIONS_MAX}", self.timetable.len());
            add("the timetable".to_owned(), what);
        }
        if self.holidays.len() > HOLIDAYS_MAX {
            let what = format!("{} holidays; at most {HOLIDAYS_MAX}", self.holidays.len());
            add("the holidays".to_owned(), what);
        }
        if self.links.len() > LINKS_MAX {
            let what = format!("{} links; at most {LINKS_MAX}", self.links.len());
            add("the links".to_owned(), what);
        }
        let mut links = BTreeSet::new();
        for link in &self.links {
            if !links.insert(&link.id) {
                let at = format!("link {}", link.id);
                add(at, "another link has this id".to_owned());
            }
        }
        let mut ids = BTreeSet::new();
        for session in &self.timetable {
            let at = || format!("session {}", session.id);
            if session.closes <= session.opens {
                let what = format!(
                    "closes before it opens: {}; {OVERNIGHT_HINT}",
                    session.window(zone)
                );
                add(at(), what);
            }
            let last_day = zone.day_of(session.closes.minus(1));
            if zone.day_of(session.opens) != Some(session.day)
                || (last_day != Some(session.day) && last_day != session.day.tomorrow())
            {
                add(
                    at(),
                    format!("does not lie within its day, {}", session.day),
                );
            }
            if !ids.insert(&session.id) {
                add(at(), "another session has this id".to_owned());
            }
        }
        for (earlier, later) in overlapping(&self.timetable) {
            add(
                format!("session {}", later.id),
                format!(
                    "overlaps session {}: {} and {}",
                    earlier.id,
                    earlier.window(zone),
                    later.window(zone)
                ),
            );
        }
        let mut rules = BTreeSet::new();
        for (index, rule) in self.weekly.iter().enumerate() {
            let at = || format!("weekly rule {}", rule.id);
            if rule.closes <= rule.opens && !rule.overnight {
                let what = format!(
                    "closes before it opens: {}–{}; {OVERNIGHT_HINT}",
                    rule.opens, rule.closes
                );
                add(at(), what);
            }
            // The rule's session ids are its id plus a hyphen and the date, which add 11
            // characters.
            if rule.id.as_str().len() + 11 > crate::primitives::id::NAME_BYTES_MAX {
                add(
                    at(),
                    "the id is too long to take a date behind it".to_owned(),
                );
            }
            if !rules.insert(&rule.id) {
                add(at(), "another weekly rule has this id".to_owned());
            }
            for other in self.weekly.iter().take(index) {
                if rule.overlaps(other) {
                    add(at(), format!("overlaps weekly rule {}", other.id));
                }
            }
            if ids.iter().any(|id| {
                id.as_str()
                    .strip_prefix(rule.id.as_str())
                    .and_then(|rest| rest.strip_prefix('-'))
                    .and_then(|rest| match rest.split_once('.') {
                        None => rest.parse::<Day>().ok(),
                        // A weekly session that is split into parts gets ids ending in `.N`. These
                        // can collide only on a day on which weekly rules apply.
                        Some((day, _)) => day
                            .parse()
                            .ok()
                            .filter(|day| !self.days_named.contains(day)),
                    })
                    .is_some()
            }) {
                add(
                    at(),
                    "a session has an id that this rule would give".to_owned(),
                );
            }
        }
        problems
    }

    /// Reports settings that contradict `always_open`, or that are valid only with it.
    fn always_open_problems(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        if self.always_open {
            if !self.weekly.is_empty() || self.weekend.is_some() {
                found.push("remove [[weekly]] and weekend, which have no effect".to_owned());
            }
            let used: BTreeSet<Day> = self.timetable.iter().map(|session| session.day).collect();
            let empty = self.days_named.difference(&used);
            found.extend(empty.map(|day| format!("{day} lists no session, but cannot be closed")));
            let ids = self.timetable.iter().map(|session| &session.id);
            let reserved = ids.filter(|id| always_open::is_reserved(id));
            found.extend(reserved.map(|id| format!("the session id {id} is reserved")));
        } else if self.reopen {
            found.push("is not set, so there is nothing to reopen; add a session".to_owned());
        }
        let problem = |what| Problem::new("always_open".to_owned(), what);
        found.into_iter().map(problem).collect()
    }

    /// Warns if the stored time zone's UTC offsets differ from this binary's tz database at `now`
    /// or later.
    fn outdated_zone(&self, now: UnixMs) -> Option<Finding> {
        let name = self.zone.name();
        let from = self.zone.differs_from(&Zone::named(name).ok()?, now)?;
        let what = format!(
            "the stored rules of {name} differ from this node's tz database from {}. Upgrade all \
             nodes, then adopt their rules: tidemark calendar show --timetable > FILE; \
             tidemark calendar set FILE",
            self.zone.format(from)
        );
        Some(Finding::new(Severity::Warning, "ZONE_RULES_CHANGED", what))
    }

    /// Returns the errors and warnings that apply at `now`, most severe first.
    #[must_use]
    pub fn lint(&self, now: UnixMs, primary: &CentreName) -> Vec<Finding> {
        let mut findings: Vec<Finding> = self
            .problems()
            .into_iter()
            .map(|problem| Finding::new(Severity::Error, "INVALID", problem.to_string()))
            .collect();
        findings.extend(self.outdated_zone(now));
        let Some(today) = self.zone.day_of(now) else {
            return findings;
        };
        let mut add =
            |severity, code: &str, what| findings.push(Finding::new(severity, code, what));
        match self.next_business_day(today) {
            _ if self.always_open => {}
            None => add(
                Severity::Error,
                "NO_BUSINESS_DAY",
                "no business day in the next 400 days: check the holidays file".to_owned(),
            ),
            Some(next) => {
                if self.sessions_on(next, primary).is_empty() {
                    add(
                        Severity::Error,
                        "NO_SESSION_PLANNED",
                        format!(
                            "no session is planned for the next business day, {}: \
                             add it to the timetable, or a weekly rule that covers it",
                            next.long()
                        ),
                    );
                }
                let known_until = self.holidays.last().map(|day| day.year());
                if known_until.is_none_or(|year| year < next.year()) {
                    add(
                        Severity::Warning,
                        "HOLIDAYS_MISSING",
                        format!(
                            "no holidays are loaded for {}: load that year's holidays",
                            next.year()
                        ),
                    );
                }
            }
        }
        if self.weekly.is_empty() && !self.always_open {
            add(
                Severity::Warning,
                "NO_WEEKLY_RULE",
                "there is no weekly rule: each business day needs an entry in the timetable"
                    .to_owned(),
            );
        }
        if !self.weekend_rules && self.has_weekend_rule() {
            add(
                Severity::Warning,
                "WEEKEND_IGNORED",
                "a weekly rule names Saturday or Sunday, but an earlier version set it and \
                 ignores those days: set the timetable again"
                    .to_owned(),
            );
        }
        let mut warn = |day, code: &str, what| {
            findings.push(Finding {
                day: Some(day),
                ..Finding::new(Severity::Warning, code, what)
            });
        };
        let days: BTreeSet<Day> = self.timetable.iter().map(|session| session.day).collect();
        for day in days
            .range(today..)
            .filter(|day| self.is_business_day(**day))
        {
            if let Some((code, what)) = self.lost_business_hours(*day, primary) {
                warn(*day, code, what);
            }
        }
        for session in self.timetable.iter().filter(|session| session.opens > now) {
            if self.holidays.contains(&session.day) && !self.always_open {
                warn(
                    session.day,
                    "SESSION_ON_HOLIDAY",
                    format!(
                        "session {} is on a holiday, {}",
                        session.id,
                        session.day.long()
                    ),
                );
            }
            if session.source.is_none() {
                warn(
                    session.day,
                    "NO_SOURCE",
                    format!("session {} has no source reference", session.id),
                );
            }
        }
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        findings
    }

    /// Returns a warning's code and text if the business day has no business session, or loses some
    /// of its usual hours to a test or drill.
    fn lost_business_hours(
        &self,
        day: Day,
        primary: &CentreName,
    ) -> Option<(&'static str, String)> {
        let rules = self.weekly.iter();
        let usual: Vec<Session> = rules
            .filter(|rule| rule.weekdays.contains(&day.weekday()))
            .filter_map(|rule| rule.session_on(day, &self.zone, primary))
            .collect();
        let (business, tests): (Vec<Session>, Vec<Session>) = self
            .sessions_on(day, primary)
            .into_iter()
            .partition(|session| session.purpose == Purpose::Business);
        if business.is_empty() && !usual.is_empty() {
            let what = format!(
                "{} is a business day, but has no business session",
                day.long()
            );
            return Some(("NO_BUSINESS_SESSION", what));
        }
        let cuts = |test: &&Session| usual.iter().any(|session| session.overlaps(test));
        let test = tests
            .iter()
            .find(cuts)
            .filter(|_| !self.days_named.contains(&day))?;
        let what = format!(
            "session {} is within business hours, so business is closed on {}",
            test.id,
            test.window(&self.zone)
        );
        Some(("BUSINESS_HOURS_CUT", what))
    }
}

/// Lints `calendar` against the cluster's current centres and sessions, most severe first.
#[must_use]
pub fn lint_for_cluster(state: &State, calendar: &Calendar, now: UnixMs) -> Vec<Finding> {
    let Some(centres) = state.centres() else {
        return Vec::new();
    };
    let mut findings = calendar.lint(now, &centres.primary.name);
    if let Some(session) = always_open::closed_by_operator(state, now) {
        let what = format!(
            "an operator closed session {session}, so nobody can log in; to resume service, run \
             tidemark calendar set --reopen"
        );
        findings.push(Finding::new(Severity::Warning, "CLOSED_BY_OPERATOR", what));
    }
    if let Some(session) = always_open::awaiting_opening(state, now) {
        let what = format!(
            "session {session} is due but not open, so nobody can log in; run tidemark session \
             open {session}, or remove it from the timetable"
        );
        findings.push(Finding::new(Severity::Warning, "SESSION_NOT_OPENED", what));
    }
    // Skip sessions that have started: they cannot move.
    let upcoming = calendar.timetable.iter();
    let upcoming = upcoming.filter(|one| one.closes > now && state.plan(&one.id).is_none());
    let is_displaced =
        |one: &&Session| calendar.displaced.contains(&one.id) && one.centre == centres.primary.name;
    let (displaced, mut upcoming): (Vec<&Session>, Vec<&Session>) =
        upcoming.partition(is_displaced);
    findings.extend(join_ids(displaced.iter().map(|one| &one.id)).map(|ids| {
        let what = format!(
            "{ids}: will be skipped, because its centre has become the primary; in the timetable, \
             replace centre with role = \"secondary\""
        );
        Finding::new(Severity::Warning, "SESSION_DISPLACED", what).affecting(displaced.iter())
    }));
    findings.extend(
        upcoming
            .iter()
            .filter_map(|one| lacks_secondary(state, one, now)),
    );
    upcoming.retain(|one| one.role.is_none());
    // Warn that the primary has moved only for the calendar in force, not for a proposed one.
    let roles_swapped = centres.timetable_of.is_some() && *calendar == *state.calendar;
    for centre in centres.all() {
        let here = upcoming.iter().filter(|one| one.centre == centre.name);
        if centre.nodes.is_empty() {
            let rules = calendar.weekly.iter();
            let rules = rules.filter(|rule| rule.centre.as_ref() == Some(&centre.name));
            let listed = here.clone().map(|one| &one.id);
            let all = join_ids(listed.chain(rules.clone().map(|rule| &rule.id)));
            // A weekly rule always has a session soon.
            let dated = here.filter(|_| rules.clone().next().is_none());
            findings.extend(
                all.map(|all| centre_without_nodes(centres, &centre.name, &all).affecting(dated)),
            );
        } else if roles_swapped {
            // Business sessions moved to the new primary automatically, so report only the others.
            let tests = here.filter(|one| one.purpose != Purpose::Business);
            let ids = join_ids(tests.clone().map(|one| &one.id));
            findings.extend(
                ids.map(|ids| role_has_moved(centres, &centre.name, &ids).affecting(tests)),
            );
        }
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    findings
}

/// Reports a session of the next 24 hours whose centre, the secondary, is not responding.
fn lacks_secondary(state: &State, session: &Session, now: UnixMs) -> Option<Finding> {
    state.header.protection.degraded_since?;
    let (id, centre) = (&session.id, &session.centre);
    (*centre != state.primary()?.name && session.opens.since(now) < 24 * 3_600_000).then_some(())?;
    let is_skipped = match state.nodes_of(centre).next() {
        Some(_) => crate::schedule::session::unattended::may_skip(state, session),
        None => session.role.is_some().then_some(true)?,
    };
    let outcome = match is_skipped {
        true => "it will be skipped",
        false => "no centre will serve during it",
    };
    let what = format!("{id}: unless {centre} is back by then, {outcome}");
    Some(Finding::new(Severity::Warning, "SECONDARY_MISSING", what))
}

/// Joins the session ids into a truncated list. Returns `None` if there are none.
fn join_ids<'a>(sessions: impl Iterator<Item = &'a SessionId>) -> Option<String> {
    let mut names: Vec<&str> = sessions.map(SessionId::as_str).collect();
    let more = names.len().saturating_sub(SESSIONS_LISTED_MAX);
    names.truncate(SESSIONS_LISTED_MAX);
    let text = names.join(", ");
    match (names.is_empty(), more) {
        (true, _) => None,
        (false, 0) => Some(text),
        (false, more) => Some(format!("{text} and {more} more")),
    }
}

/// Reports sessions that cannot open because their centre has no nodes.
fn centre_without_nodes(centres: &Centres, centre: &CentreName, sessions: &str) -> Finding {
    let primary = &centres.primary.name;
    let what = format!(
        "{sessions}: scheduled at {centre}, which has no nodes, so nobody could log in; move it \
         to the primary: tidemark calendar move --from {centre} --to {primary}"
    );
    Finding::new(Severity::Error, "CENTRE_WITHOUT_NODES", what)
}

/// Reports sessions whose centre has changed from primary to secondary, or the reverse, since the
/// timetable was set.
fn role_has_moved(centres: &Centres, centre: &CentreName, sessions: &str) -> Finding {
    let is_now = if *centre == centres.primary.name {
        "now the primary, so changes will be kept"
    } else {
        "now the secondary, so two operators must open it and changes will be discarded"
    };
    let other = centres.all().find(|other| other.name != *centre);
    let other = other.map_or(centre, |other| &other.name);
    let what = format!(
        "{sessions}: scheduled at {centre}, {is_now}. To change that, run tidemark calendar move \
         --from {centre} --to {other} once {other} has nodes; or set the same timetable again to \
         confirm it"
    );
    Finding::new(Severity::Warning, "ROLE_HAS_MOVED", what)
}

/// Returns each session that overlaps an earlier one, as a pair with the earlier one first.
fn overlapping(sessions: &[Session]) -> Vec<(&Session, &Session)> {
    let mut by_opening: Vec<&Session> = sessions.iter().collect();
    by_opening.sort_by_key(|session| session.opens);
    let mut pairs = Vec::new();
    let mut longest: Option<&Session> = None;
    for session in by_opening {
        if let Some(earlier) = longest
            && earlier.overlaps(session)
        {
            pairs.push((earlier, session));
        }
        if longest.is_none_or(|longest| session.closes > longest.closes) {
            longest = Some(session);
        }
    }
    pairs
}
