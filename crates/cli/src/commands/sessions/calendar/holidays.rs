//! Reads a holidays file for a command, and shows its days with their names.

use std::collections::BTreeSet;
use std::path::Path;

use domain::schedule::calendar::{Day, Problem, Zone};
use holidays::Holidays;
use serde::Serialize;

use crate::exit::Failure;
use crate::render::{Format, Output, Table};

/// A feed covers many years. The JSON output has them all.
const SHOWN_MAX: usize = 40;

/// A holiday in the JSON output.
#[derive(Serialize)]
pub(super) struct NamedHoliday<'a> {
    date: Day,
    name: &'a str,
}

/// The machine's date in UTC.
pub(super) fn today() -> Option<Day> {
    let now = jiff::tz::Offset::UTC.to_datetime(jiff::Timestamp::now());
    Day::new(now.year(), now.month(), now.day())
}

pub(super) fn parse(text: &str, zone: &Zone) -> Result<Holidays, Vec<Problem>> {
    Holidays::parse(text, zone, today().map_or(0, Day::year))
}

/// Reads the days of a holidays file, and prints its notes.
pub(crate) fn read_days(path: &Path, zone: &Zone) -> Result<BTreeSet<Day>, Failure> {
    let holidays = parse(&super::read(path)?, zone).map_err(|problems| {
        let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        Failure::pre_check(format!("{}:\n  {}", path.display(), lines.join("\n  ")))
            .next("correct the file and run the command again")
    })?;
    // Notes go to stderr in every format.
    print_notes(path, &holidays, Output::new(Format::default()));
    Ok(holidays.days())
}

pub(super) fn print_notes(path: &Path, holidays: &Holidays, output: Output) {
    for note in &holidays.notes {
        output.note(&format!("{}: {note}", path.display()));
    }
}

/// One date on each line. Nodes of every release read this form alike, so they store exactly the
/// days that the command has shown.
pub(super) fn plain_list(holidays: &Holidays) -> String {
    if holidays.names.is_empty() {
        // A node refuses an empty file.
        return "# no holidays".to_owned();
    }
    let days: Vec<String> = holidays.names.keys().map(Day::to_string).collect();
    days.join("\n")
}

pub(super) fn named(holidays: &Holidays) -> Vec<NamedHoliday<'_>> {
    let names = holidays.names.iter();
    let named = names.map(|(date, name)| NamedHoliday { date: *date, name });
    named.collect()
}

/// A table of the holidays. If there are too many, it starts at `from` or as late as possible.
pub(super) fn table(holidays: &Holidays, from: Option<Day>) -> String {
    let hidden = holidays.names.len().saturating_sub(SHOWN_MAX);
    let past = from.map_or(0, |from| holidays.names.range(..from).count());
    let mut table = Table::new(&["HOLIDAY", "WEEKDAY", "NAME"]);
    for (day, name) in holidays.names.iter().skip(past.min(hidden)).take(SHOWN_MAX) {
        table.row([day.to_string(), day.weekday().to_string(), name.clone()]);
    }
    match hidden {
        0 => table.text(),
        _ => format!(
            "{}\nand {hidden} more; --output json lists them all",
            table.text()
        ),
    }
}
