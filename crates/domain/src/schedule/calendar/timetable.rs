//! Parses the timetable file (TOML) and reports all of its problems at once.
//!
//! ```toml
//! # zone = "Europe/London"               default: Asia/Hong_Kong
//! # weekend = ["Fri", "Sat"]             default: Saturday and Sunday
//! # always_open = true                   instead of weekly rules
//!
//! [[weekly]]
//! id = "day"
//! label = "Ordinary business day"
//! weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri"]
//! opens = "08:00"
//! closes = "20:00"
//! # overnight = true                     closes on the next day; also for a [[day.session]]
//! # centre = "east"                      default: the centre that is primary at the time
//!
//! [[day]]
//! date = 2023-06-10                      # or: heading = "10 June 2023 (Saturday) – A title"
//! title = "Post-release connectivity test"
//! # business = false                     drops the weekly sessions of a day with only tests
//!
//! [[day.session]]
//! id = "S1-2023-06-10"
//! centre = "east"                        # or: role = "primary", "secondary"
//! opens = "18:00"
//! closes = "20:00"
//! purpose = "connectivity-test"          # or "business", "drill"
//! source = "CD/OEC/SEOCH/093/2023"
//! business_functions_open = false        # default: true only if the purpose is "business"
//! enrolled_only = false
//! # enrol_by = "2023-06-02"              the last day of enrolment; default: the session's day
//! # not_enrolled_text = "…"              shown to users of participants that are not enrolled
//! # not_enrolled_text_zh_hant = "…"      the same in Traditional Chinese
//! initiation = "allow"                   # or "deny"
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::day::{Day, TimeOfDay, Weekday};
use super::link::{self, Link};
use super::session::{Initiation, Purpose, Session};
use super::weekly::WeeklyRule;
use super::{Calendar, Role, SESSIONS_MAX, Zone};
use crate::UnixMs;

/// Maximum length of a user-facing text, in bytes. Such a text must fit in a gRPC status.
const DISPLAY_TEXT_BYTES_MAX: usize = 512;

/// An error in a timetable or holidays file, with its location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The location, such as `day 1, session S1-2023-06-10`.
    pub at: String,
    /// The description of the error.
    pub what: String,
}

impl Problem {
    /// A problem at this place in a file.
    #[must_use]
    pub fn new(at: String, what: String) -> Self {
        Self { at, what }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.at, self.what)
    }
}

/// A parsed timetable file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Timetable {
    /// The time zone, if the file names one.
    pub zone: Option<Zone>,
    /// The weekend days, if the file names them.
    pub weekend: Option<BTreeSet<Weekday>>,
    /// Whether the primary serves whenever no listed session does.
    pub always_open: bool,
    /// The rules that generate sessions on ordinary business days.
    pub weekly: Vec<WeeklyRule>,
    /// The days on which no weekly rule applies.
    pub days_named: BTreeSet<Day>,
    /// The explicitly listed sessions, in file order.
    pub sessions: Vec<Session>,
    /// The landing pages' help links, in file order (R7).
    pub links: Vec<Link>,
}

impl Timetable {
    /// Parses a timetable file.
    ///
    /// # Errors
    /// Every problem found: a heading with the wrong weekday (R13), unknown or missing fields,
    /// sessions that overlap or close before they open, and duplicate ids.
    pub fn parse(text: &str) -> Result<Self, Vec<Problem>> {
        let table: Table = text
            .parse()
            .map_err(|error: toml::de::Error| vec![syntax(text, &error)])?;
        let mut problems = Vec::new();

        let mut file = FieldReader::new("the file".to_owned(), &table, &mut problems);
        let mut timetable = Self {
            zone: file.parsed("zone", Presence::Optional),
            weekend: file.weekdays("weekend", Presence::Optional),
            always_open: file.flag("always_open").unwrap_or(false),
            ..Self::default()
        };
        let weekly = file.tables("weekly");
        let days = file.tables("day");
        let links = file.tables("link");
        file.finish();

        for (index, rule) in weekly.into_iter().enumerate() {
            let at = format!("weekly rule {}", index + 1);
            timetable
                .weekly
                .extend(weekly_rule(at, rule, &mut problems));
        }
        let mut seen = BTreeSet::new();
        for (index, day) in days.into_iter().enumerate() {
            timetable.day(index + 1, day, &mut seen, &mut problems);
        }
        for (index, table) in links.into_iter().enumerate() {
            let at = format!("link {}", index + 1);
            timetable.links.extend(link::read(at, table, &mut problems));
        }
        problems.extend(Calendar::new(timetable.clone(), BTreeSet::new()).problems());
        if problems.is_empty() {
            Ok(timetable)
        } else {
            Err(problems)
        }
    }

    fn day(
        &mut self,
        number: usize,
        table: &Table,
        seen: &mut BTreeSet<Day>,
        problems: &mut Vec<Problem>,
    ) {
        let mut fields = FieldReader::new(format!("day {number}"), table, problems);
        let read = date_and_title(&mut fields);
        let business = fields.flag("business");
        let tables = fields.tables("session");
        fields.finish();
        let mut sessions = Vec::new();
        let zone = self.zone.as_ref().unwrap_or(&Zone::HongKong);
        for (index, table) in tables.into_iter().enumerate() {
            let at = format!("day {number}, session {}", index + 1);
            sessions.extend(session(at, table, read.as_ref(), zone, problems));
        }
        let Some((day, _)) = read else { return };
        if !seen.insert(day) {
            let at = format!("day {number}");
            problems.push(Problem::new(at, format!("{day} has a heading already")));
        }
        let by_default = keeps_weekly_by_default(&self.weekly, day, sessions.iter());
        if !business.unwrap_or(by_default) {
            self.days_named.insert(day);
        }
        self.sessions.extend(sessions);
    }
}

/// Whether a `[[day]]` without a `business` key keeps its weekly sessions. It does if a weekly rule
/// covers the day and the day lists only tests and drills. A listed business session replaces the
/// weekly ones, and a day that lists no session is closed.
pub(super) fn keeps_weekly_by_default<'a>(
    weekly: &[WeeklyRule],
    day: Day,
    sessions: impl Iterator<Item = &'a Session>,
) -> bool {
    let mut sessions = sessions.peekable();
    weekly
        .iter()
        .any(|rule| rule.weekdays.contains(&day.weekday()))
        && sessions.peek().is_some()
        && sessions.all(|session| session.purpose != Purpose::Business)
}

/// Reads a day's `date` and `title`, or its `heading`. If it has both, they must agree.
fn date_and_title(fields: &mut FieldReader<'_, '_>) -> Option<(Day, Option<String>)> {
    let date: Option<Day> = fields.parsed("date", Presence::Optional);
    let title = fields.text("title", Presence::Optional).map(str::to_owned);
    let heading = fields.text("heading", Presence::Optional);
    let (field, problem) = match (date, heading.map(Day::from_heading)) {
        (Some(date), None) => return Some((date, title)),
        (date, Some(Ok((day, in_heading)))) if date.is_none_or(|date| date == day) => {
            return Some((day, title.or(in_heading)));
        }
        (_, Some(Ok((day, _)))) => ("date", format!("differs from the heading, which is {day}")),
        (_, Some(Err(wrong))) => ("heading", wrong.to_string()),
        (None, None)
            if ["date", "heading"]
                .iter()
                .any(|key| fields.table.contains_key(*key)) =>
        {
            return None;
        }
        (None, None) => (
            "date",
            "is missing; write it as date = 2023-06-12".to_owned(),
        ),
    };
    fields.report(field, &problem);
    None
}

/// Parses one `[[day.session]]`. Returns `None` if the table or its day is invalid.
fn session(
    at: String,
    table: &Table,
    heading: Option<&(Day, Option<String>)>,
    zone: &Zone,
    problems: &mut Vec<Problem>,
) -> Option<Session> {
    let mut fields = FieldReader::new(at, table, problems);
    let id = fields.parsed("id", Presence::Required);
    let role = fields.word(
        "role",
        &[Role::Primary, Role::Secondary].map(|one| (one.keyword(), one)),
    );
    let centre = match table.contains_key("role") {
        false => fields.parsed("centre", Presence::Required),
        true => {
            if fields.value("centre", Presence::Optional).is_some() {
                fields.report("role", "replaces centre; remove one of them");
            }
            role.and_then(|role| role.keyword().parse().ok())
        }
    };
    let opens: Option<TimeOfDay> = fields.parsed("opens", Presence::Required);
    let closes: Option<TimeOfDay> = fields.parsed("closes", Presence::Required);
    let overnight = overnight(&mut fields, opens, closes);
    let purpose = fields
        .word(
            "purpose",
            &[
                ("business", Purpose::Business),
                ("connectivity-test", Purpose::ConnectivityTest),
                ("drill", Purpose::Drill),
            ],
        )
        .unwrap_or(Purpose::Business);
    let title = fields.text("title", Presence::Optional).map(str::to_owned);
    let source = fields.text("source", Presence::Optional).map(str::to_owned);
    let open = fields.flag("business_functions_open");
    let enrolled_only = fields.flag("enrolled_only").unwrap_or(false);
    let enrol_by: Option<Day> = fields.parsed("enrol_by", Presence::Optional);
    let not_enrolled_text = display_text(&mut fields, "not_enrolled_text", Presence::Optional);
    let not_enrolled_text_zh_hant =
        display_text(&mut fields, "not_enrolled_text_zh_hant", Presence::Optional);
    if not_enrolled_text.is_none() && not_enrolled_text_zh_hant.is_some() {
        fields.report(
            "not_enrolled_text_zh_hant",
            "wants not_enrolled_text beside it",
        );
    }
    if let (Some(last), Some((day, _))) = (enrol_by, heading)
        && last > *day
    {
        fields.report("enrol_by", "must not be after the session's day");
    }
    let initiation = fields
        .word(
            "initiation",
            &[("allow", Initiation::Allow), ("deny", Initiation::Deny)],
        )
        .unwrap_or_default();
    let (day, day_title) = heading?;
    let last_day = day.tomorrow().filter(|_| overnight).unwrap_or(*day);
    let opens = opens.and_then(|time| local_timestamp(&mut fields, "opens", zone, *day, time));
    let closes =
        closes.and_then(|time| local_timestamp(&mut fields, "closes", zone, last_day, time));
    if !fields.finish() {
        return None;
    }
    Some(Session {
        id: id?,
        centre: centre?,
        role,
        day: *day,
        opens: opens?,
        closes: closes?,
        purpose,
        title: title.or_else(|| day_title.clone()),
        source,
        business_functions_open: open.unwrap_or(purpose == Purpose::Business),
        enrolled_only,
        enrol_by,
        not_enrolled_text,
        not_enrolled_text_zh_hant,
        initiation,
    })
}

/// Reads the `overnight` key. It is not inferred from the times, because swapping `opens` and
/// `closes` by mistake would then silently create a very long session.
fn overnight(
    fields: &mut FieldReader<'_, '_>,
    opens: Option<TimeOfDay>,
    closes: Option<TimeOfDay>,
) -> bool {
    let overnight = fields.flag("overnight").unwrap_or(false);
    if overnight && opens.is_some() && closes > opens {
        let what = "the session would last more than a day; remove overnight";
        fields.report("overnight", what);
    }
    overnight
}

/// Converts a session's local time to a timestamp. Reports a problem if that time does not exist
/// because the clocks go forward.
fn local_timestamp(
    fields: &mut FieldReader<'_, '_>,
    field: &str,
    zone: &Zone,
    day: Day,
    time: TimeOfDay,
) -> Option<UnixMs> {
    let Some(at) = zone.at(day, time) else {
        fields.report(field, &format!("{day} is out of range; check the year"));
        return None;
    };
    if zone.local(at) != Some((day, time)) {
        let (name, to) = (zone.name(), zone.time_of(at));
        let what = format!("{time} does not exist on {day} in {name}: the clocks jump to {to}");
        fields.report(field, &what);
    }
    Some(at)
}

/// Reads a user-facing text and checks its length.
pub(super) fn display_text(
    fields: &mut FieldReader<'_, '_>,
    name: &'static str,
    presence: Presence,
) -> Option<String> {
    let text = fields.text(name, presence).map(str::to_owned);
    let too_long = |text: &String| text.is_empty() || text.len() > DISPLAY_TEXT_BYTES_MAX;
    if text.as_ref().is_some_and(too_long) {
        let what = format!("must have 1 to {DISPLAY_TEXT_BYTES_MAX} bytes");
        fields.report(name, &what);
    }
    text
}

/// Parses one `[[weekly]]`. Returns `None` if the table is invalid.
fn weekly_rule(at: String, table: &Table, problems: &mut Vec<Problem>) -> Option<WeeklyRule> {
    let mut fields = FieldReader::new(at, table, problems);
    let id = fields.parsed("id", Presence::Required);
    let label = fields.text("label", Presence::Optional).map(str::to_owned);
    let opens = fields.parsed("opens", Presence::Required);
    let closes = fields.parsed("closes", Presence::Required);
    let centre = fields.parsed("centre", Presence::Optional);
    let weekdays = fields.weekdays("weekdays", Presence::Required);
    let overnight = overnight(&mut fields, opens, closes);
    if !fields.finish() {
        return None;
    }
    Some(WeeklyRule {
        id: id?,
        label,
        weekdays: weekdays?,
        opens: opens?,
        closes: closes?,
        centre,
        overnight,
    })
}

/// Converts a TOML syntax error to a problem with a line number.
fn syntax(text: &str, error: &toml::de::Error) -> Problem {
    let line = error.span().map_or(1, |span| {
        text.get(..span.start)
            .map_or(1, |before| before.matches('\n').count() + 1)
    });
    let cause =
        typed_text::lookalike(text, error.span()).unwrap_or_else(|| error.message().to_owned());
    Problem::new(format!("line {line}"), cause)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Required,
    Optional,
}

/// Reads the fields of a TOML table and collects problems. Unread fields are reported as unknown.
pub(super) struct FieldReader<'t, 'p> {
    at: String,
    table: &'t Table,
    read: BTreeSet<&'static str>,
    problems: &'p mut Vec<Problem>,
    problems_before: usize,
}

impl<'t, 'p> FieldReader<'t, 'p> {
    pub(super) fn new(at: String, table: &'t Table, problems: &'p mut Vec<Problem>) -> Self {
        // Add the id to the error location: it is easier to find in the file than a position.
        let at = match table.get("id").and_then(Value::as_str) {
            Some(id) => format!("{at} ({id})"),
            None => at,
        };
        Self {
            at,
            table,
            read: BTreeSet::new(),
            problems_before: problems.len(),
            problems,
        }
    }

    pub(super) fn report(&mut self, field: &str, what: &str) {
        self.problems
            .push(Problem::new(self.at.clone(), format!("{field}: {what}")));
    }

    pub(super) fn value(&mut self, field: &'static str, presence: Presence) -> Option<&'t Value> {
        self.read.insert(field);
        let value = self.table.get(field);
        if value.is_none() && presence == Presence::Required {
            self.report(field, "is missing");
        }
        value
    }

    fn text(&mut self, field: &'static str, presence: Presence) -> Option<&'t str> {
        let text = self.value(field, presence)?.as_str();
        if text.is_none() {
            self.report(field, "must be a text in quotes");
        }
        text
    }

    pub(super) fn parsed<T>(&mut self, field: &'static str, presence: Presence) -> Option<T>
    where
        T: FromStr,
        T::Err: fmt::Display,
    {
        // Also accept TOML's unquoted dates and times. The parser formats the time 08:00 as
        // 08:00:00, so strip the seconds.
        let text = match self.value(field, presence)?.as_datetime() {
            Some(time) if time.date.is_none() => {
                let text = time.to_string();
                match text.split_at_checked("08:00".len()) {
                    Some((short, ":00")) => short.to_owned(),
                    Some(_) | None => text,
                }
            }
            Some(date) => date.to_string(),
            None => self.text(field, presence)?.to_owned(),
        };
        match text.parse() {
            Ok(parsed) => Some(parsed),
            Err(wrong) => {
                self.report(field, &wrong.to_string());
                None
            }
        }
    }

    fn flag(&mut self, field: &'static str) -> Option<bool> {
        let flag = self.value(field, Presence::Optional)?.as_bool();
        if flag.is_none() {
            self.report(field, "must be true or false");
        }
        flag
    }

    fn word<T: Copy>(&mut self, field: &'static str, words: &[(&str, T)]) -> Option<T> {
        let text = self.text(field, Presence::Optional)?;
        let found = words
            .iter()
            .find(|(word, _)| *word == text)
            .map(|(_, value)| *value);
        if found.is_none() {
            let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            self.report(field, &format!("must be one of {}", known.join(", ")));
        }
        found
    }

    /// Reads a list of weekdays. The list may be empty only if the field is optional.
    fn weekdays(&mut self, field: &'static str, presence: Presence) -> Option<BTreeSet<Weekday>> {
        let list = self.value(field, presence)?.as_array();
        let listed = list.map(Vec::as_slice).unwrap_or_default();
        let mut weekdays = BTreeSet::new();
        for day in listed {
            match day.as_str().unwrap_or_default().parse::<Weekday>() {
                Ok(day) => {
                    weekdays.insert(day);
                }
                Err(wrong) => self.report(field, &wrong.to_string()),
            }
        }
        if listed.is_empty() && presence == Presence::Required {
            self.report(field, "must list at least one weekday");
        } else if list.is_none() {
            self.report(field, "must be a list such as ['Fri', 'Sat']");
        }
        Some(weekdays)
    }

    fn tables(&mut self, field: &'static str) -> Vec<&'t Table> {
        let Some(value) = self.value(field, Presence::Optional) else {
            return Vec::new();
        };
        let listed = value.as_array().map(Vec::as_slice).unwrap_or_default();
        let tables: Vec<&Table> = listed.iter().filter_map(Value::as_table).collect();
        if tables.len() != listed.len() || tables.is_empty() {
            self.report(field, &format!("must be written as [[{field}]]"));
        }
        if tables.len() > SESSIONS_MAX {
            self.report(field, &format!("at most {SESSIONS_MAX} are read"));
            return Vec::new();
        }
        tables
    }

    /// Reports unknown fields, and returns whether the whole table was valid.
    pub(super) fn finish(mut self) -> bool {
        let unknown: Vec<String> = self
            .table
            .keys()
            .filter(|key| !self.read.contains(key.as_str()))
            .cloned()
            .collect();
        for key in unknown {
            let known: Vec<&str> = self.read.iter().copied().collect();
            let what = format!("is no known field; known are {}", known.join(", "));
            self.report(&key, &what);
        }
        self.problems.len() == self.problems_before
    }
}
