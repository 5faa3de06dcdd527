//! Reads holidays from an iCalendar file (RFC 5545), as governments and calendar programs write it.
//!
//! Each holiday is one or more whole days. An event whose days are uncertain is refused.

use std::collections::{BTreeMap, BTreeSet};

use super::content::{self, Component};
use super::event::{self, EventDays};
use super::observance::{EventKind, FeedMarks};
use super::recurrence::Expansion;
use super::{Holidays, REPEATED_YEARS, problem_at, shortened};
use domain::schedule::calendar::{Day, Problem, Zone};

/// Adds the days of all events, and returns a problem for each part that cannot be used.
pub(super) fn read(
    text: &str,
    zone: &Zone,
    this_year: i16,
    holidays: &mut Holidays,
) -> Vec<Problem> {
    let calendars = match content::parse(text) {
        Ok(calendars) => calendars,
        Err(problem) => return vec![problem],
    };
    let mut reader = EventReader {
        zone,
        holidays,
        expansion: Expansion::new(this_year),
        problems: Vec::new(),
        remarks: BTreeMap::new(),
        last_listed_year: None,
        cut_after: None,
        has_skipped_past: false,
        has_unmarked_observance: false,
    };
    for calendar in &calendars {
        reader.read_calendar(calendar);
    }
    let mut components = calendars.iter().flat_map(|calendar| &calendar.children);
    if !components.any(|component| component.name == "VEVENT") {
        let what = "it has no events".to_owned();
        reader
            .problems
            .push(Problem::new("the file".to_owned(), what));
    }
    reader.finish()
}

/// The events that share a `UID`: revisions of one event, and changes to its repetitions.
#[derive(Default)]
struct Series {
    /// The highest `SEQUENCE` of the event itself, and of each changed repetition.
    revisions: BTreeMap<Option<Day>, u64>,
    replaced: BTreeSet<Day>,
}

struct EventReader<'a> {
    zone: &'a Zone,
    holidays: &'a mut Holidays,
    expansion: Expansion,
    problems: Vec<Problem>,
    /// The line and date of the events, by the text of their note. A feed repeats each observance
    /// for many years, and one note covers them all.
    remarks: BTreeMap<String, Vec<(usize, Option<Day>)>>,
    /// The last year with a holiday that does not repeat beyond the loaded years.
    last_listed_year: Option<i16>,
    /// The earliest year after which an event's repetitions were not loaded.
    cut_after: Option<i16>,
    has_skipped_past: bool,
    has_unmarked_observance: bool,
}

fn revision(event: &Component) -> u64 {
    event.text("SEQUENCE").parse().unwrap_or(0)
}

impl EventReader<'_> {
    fn read_calendar(&mut self, calendar: &Component) {
        let scale = shortened(&calendar.text("CALSCALE"));
        if !scale.is_empty() && !scale.eq_ignore_ascii_case("GREGORIAN") {
            self.refuse(calendar, &format!("CALSCALE:{scale} is not supported"));
        }
        if calendar.has("METHOD", "CANCEL") {
            self.refuse(
                calendar,
                "METHOD:CANCEL withdraws events; load a whole calendar",
            );
        }
        let mut events = Vec::new();
        let mut all_series: BTreeMap<String, Series> = BTreeMap::new();
        for child in &calendar.children {
            match (child.name.as_str(), event::replaced_day(child, self.zone)) {
                ("VTIMEZONE", _) => {}
                ("VEVENT", Err(what)) => self.refuse(child, &what),
                ("VEVENT", Ok(replaces)) => {
                    let series = all_series.entry(child.text("UID")).or_default();
                    let highest = series.revisions.entry(replaces).or_default();
                    *highest = revision(child).max(*highest);
                    series.replaced.extend(replaces);
                    events.push((child, replaces));
                }
                (name, _) => {
                    let name = shortened(name);
                    self.refuse(
                        child,
                        &format!("{name} is not supported; a holiday is a VEVENT"),
                    );
                }
            }
        }
        // Events without a `UID` are unrelated.
        all_series.remove("");
        let marks = FeedMarks::new(calendar);
        for (event, replaces) in events {
            let series = all_series.get(&event.text("UID"));
            let highest = series.and_then(|series| series.revisions.get(&replaces));
            if self.holidays.is_overfull() || self.expansion.is_exhausted() {
                return;
            }
            if series.is_none() && replaces.is_some() {
                self.refuse(event, "the event has a RECURRENCE-ID, but no UID");
            } else if highest.is_some_and(|highest| *highest > revision(event)) {
                self.skip(event, "replaced by a later revision");
            } else if event.has("STATUS", "CANCELLED") {
                self.skip(event, "cancelled");
            } else {
                let series = series.filter(|_| replaces.is_none());
                self.read_event(event, &marks, series.map(|series| &series.replaced));
            }
        }
    }

    fn read_event(
        &mut self,
        event: &Component,
        marks: &FeedMarks,
        replaced: Option<&BTreeSet<Day>>,
    ) {
        match marks.classify(event) {
            EventKind::Holiday => {}
            EventKind::Doubtful(doubt) => {
                self.warn(event, &format!("is a holiday here, but {doubt}"))
            }
            EventKind::Marked(kind) => return self.skip(event, kind),
            EventKind::Unmarked => {
                self.has_unmarked_observance = true;
                return self.skip(event, "an observance by its name");
            }
        }
        match event::days(event, self.zone, replaced, &mut self.expansion) {
            Ok(found) => self.add(event, &found),
            Err(what) => self.refuse(event, &what),
        }
    }

    fn add(&mut self, event: &Component, found: &EventDays) {
        let name = shortened(&event.text("SUMMARY"));
        for day in &found.days {
            self.holidays.add(*day, &name);
        }
        if found.starts_off_rule {
            self.warn(
                event,
                "starts on a day that its RRULE does not give; that day is a holiday too",
            );
        }
        if let Some(day) = found.unmatched.first() {
            let doubt =
                format!("has an EXDATE or RECURRENCE-ID for {day}, which is not one of its days");
            self.warn(event, &doubt);
        }
        if let Some(name) = event.unknown_names().next() {
            let name = shortened(name);
            self.warn(
                event,
                &format!("has the unknown property {name}, which is ignored"),
            );
        }
        self.has_skipped_past |= found.has_skipped_past;
        match found.cut_after {
            Some(year) => self.cut_after = Some(self.cut_after.unwrap_or(year).min(year)),
            None => {
                let last = found.days.iter().map(|day| day.year()).max();
                self.last_listed_year = self.last_listed_year.max(last);
            }
        }
    }

    fn refuse(&mut self, component: &Component, what: &str) {
        let what = match shortened(&component.text("SUMMARY")).as_str() {
            "" => what.to_owned(),
            name => format!("\"{name}\": {what}"),
        };
        self.problems.push(problem_at(component.line, what));
    }

    fn skip(&mut self, event: &Component, reason: &str) {
        self.remark(
            event,
            format!("skipped {}, which is {reason}", quoted_name(event)),
        );
    }

    fn warn(&mut self, event: &Component, doubt: &str) {
        self.remark(event, format!("warning: {} {doubt}", quoted_name(event)));
    }

    fn remark(&mut self, event: &Component, text: String) {
        let places = self.remarks.entry(text).or_default();
        places.push((event.line, event::written_date(event)));
    }

    fn finish(self) -> Vec<Problem> {
        let notes = &mut self.holidays.notes;
        for (text, places) in &self.remarks {
            let Some(((line, date), others)) = places.split_first() else {
                continue;
            };
            let date = date.map(|date| format!(", {date}")).unwrap_or_default();
            notes.push(match others.len() {
                0 => format!("{text} (line {line}{date})"),
                more => format!("{text} (line {line}{date}, and {more} more)"),
            });
        }
        if self.has_unmarked_observance {
            let note = "warning: the file does not mark its observances, so others may remain; \
                        check the name of every holiday";
            notes.push(note.to_owned());
        }
        if self.has_skipped_past {
            let first = *REPEATED_YEARS.start();
            notes.push(format!("skipped the repetitions before {first}"));
        }
        if let Some(year) = self.cut_after {
            notes.push(format!(
                "repeating holidays are loaded until the end of {year}; load the file again \
                 before then"
            ));
            if let Some(listed) = self.last_listed_year.filter(|listed| *listed < year) {
                notes.push(format!(
                    "warning: the holidays that do not repeat end in {listed}, and doctor will \
                     not notice that later ones are missing"
                ));
            }
        }
        self.problems
    }
}

fn quoted_name(event: &Component) -> String {
    match shortened(&event.text("SUMMARY")).as_str() {
        "" => "an event".to_owned(),
        name => format!("\"{name}\""),
    }
}
