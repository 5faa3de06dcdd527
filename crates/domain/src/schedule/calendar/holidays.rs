//! Parses the holidays file: iCalendar, or one date per line with an optional name and `#`
//! comments.

use std::collections::BTreeSet;

use super::day::Day;
use super::timetable::Problem;
use super::{HOLIDAYS_MAX, Zone, icalendar};

/// Reads a holidays file in the default zone.
///
/// # Errors
/// As [`parse_in`].
pub fn parse(text: &str) -> Result<BTreeSet<Day>, Vec<Problem>> {
    parse_in(text, &Zone::HongKong)
}

/// Reads a holidays file. The zone matters only for iCalendar events with times in UTC.
///
/// ```text
/// # General holidays 2023
/// 2023-05-26  The Birthday of the Buddha
/// ```
///
/// # Errors
/// Every line that is not a date or repeats a date, with its line number.
pub fn parse_in(text: &str, zone: &Zone) -> Result<BTreeSet<Day>, Vec<Problem>> {
    let text = text.trim_start_matches('\u{feff}');
    let (days, mut problems) = if icalendar::is_icalendar(text) {
        icalendar::parse(text, zone)
    } else {
        parse_list(text)
    };
    if days.len() > HOLIDAYS_MAX {
        problems.push(Problem::new(
            "the file".to_owned(),
            format!("{} holidays; at most {HOLIDAYS_MAX} are kept", days.len()),
        ));
    }
    if problems.is_empty() {
        Ok(days)
    } else {
        Err(problems)
    }
}

fn parse_list(text: &str) -> (BTreeSet<Day>, Vec<Problem>) {
    let mut days = BTreeSet::new();
    let mut problems = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let at = format!("line {}", index + 1);
        let content = line.split('#').next().unwrap_or_default();
        let Some(date) = content.split_whitespace().next() else {
            continue;
        };
        match date.parse::<Day>() {
            Ok(day) if days.contains(&day) => {
                problems.push(Problem::new(at, format!("{day} is named twice")));
            }
            Ok(day) => {
                days.insert(day);
            }
            Err(wrong) => problems.push(Problem::new(at, wrong.to_string())),
        }
    }
    (days, problems)
}
