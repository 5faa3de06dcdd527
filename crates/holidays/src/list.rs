//! Reads a list of holidays. A line has dates or ranges, then an optional name and `#` comment.

use super::{DAYS_MAX, Holidays, days_between, days_from, observance, problem_at, shortened};
use domain::schedule::calendar::{Day, Problem, Weekday};

/// The year of `Wednesday, 30th of September, 2027` starts within this many characters.
const DATE_CHARACTERS_MAX: usize = 32;
/// Signs between the two ends of a range. Each comes before its own prefixes.
const RANGE_SIGNS: [&str; 18] = [
    "...", "..", "…", "->", "→", "--", "-", "‐", "‑", "–", "—", "−", "－", "~", "～", "〜", "至",
    "到",
];
const RANGE_WORDS: [&str; 7] = ["to", "through", "thru", "until", "till", "bis", "au"];
/// Signs between two entries of a line, or before the name.
const LIST_SIGNS: [char; 10] = [',', ';', '&', '+', '|', ':', '"', '，', '；', '、'];
const LIST_WORDS: [&str; 2] = ["and", "及"];
/// Words in a name that suggest a period.
const PERIOD_WORDS: [&str; 10] = [
    " every ",
    " yearly ",
    " annually ",
    " onward",
    " until ",
    " till ",
    " through ",
    " thru ",
    " days",
    " week ",
];
const MONTHS: [&str; 12] = [
    "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
];
/// A year outside these is a typing error.
const YEARS: std::ops::Range<i16> = 1900..2200;

/// Splits off a leading date, if the text has one.
type DateReader = fn(&str) -> Result<Option<(Day, &str)>, String>;

/// The content of one line, without its comment.
struct Entry<'a> {
    /// The first and last day of each range. They are equal for a single date.
    ranges: Vec<(Day, Day)>,
    name: &'a str,
}

/// Adds the holidays of all lines, and returns a problem for each line that cannot be used.
pub(super) fn read(text: &str, holidays: &mut Holidays) -> Vec<Problem> {
    let mut problems = Vec::new();
    let lines = text.split(['\n', '\u{85}', '\u{2028}', '\u{2029}']);
    for (line, number) in lines.zip(1..) {
        let (content, comment) = line.split_once('#').unwrap_or((line, ""));
        if content.trim().is_empty() {
            continue;
        }
        let added = Entry::parse(content).and_then(|entry| entry.add_to(holidays, number, comment));
        problems.extend(added.err().map(|what| problem_at(number, what)));
        if holidays.is_overfull() {
            break;
        }
    }
    problems
}

impl<'a> Entry<'a> {
    fn parse(content: &'a str) -> Result<Self, String> {
        let mut rest = skip_list_signs(content);
        rest = strip_word(rest, &["from"]).unwrap_or(rest);
        // After `2027-07-05`, a date in words belongs to the name, as in `July 4, 2027 (observed)`.
        let date: DateReader = if starts_with_year(rest) {
            date_after_year
        } else {
            any_date
        };
        let mut ranges = Vec::new();
        loop {
            let (first, after) = date(rest)?.ok_or_else(|| not_a_date(rest))?;
            let (last, after) = range_end(first, after, date)?.unwrap_or((first, after));
            check_range(first, last)?;
            ranges.push((first, last));
            rest = skip_list_signs(after);
            // A name such as `4 July 2028` repeats its own date.
            if date(rest)?.is_none_or(|(next, _)| next == last) {
                let name = checked_name(rest, last)?;
                return Ok(Self { ranges, name });
            }
        }
    }

    fn add_to(&self, holidays: &mut Holidays, line: usize, comment: &str) -> Result<(), String> {
        let name = if self.name.is_empty() {
            comment
        } else {
            self.name
        };
        let (name, mut count) = (shortened(name), 0);
        for &(first, last) in &self.ranges {
            for day in days_from(first).take_while(|day| *day <= last) {
                if holidays.names.contains_key(&day) {
                    return Err(format!("{day} is named twice"));
                }
                holidays.add(day, &name);
                count += 1;
            }
            if holidays.is_overfull() {
                break;
            }
        }
        let note = self.doubt(count);
        let note = note.map(|doubt| format!("warning: line {line}: {doubt}"));
        holidays.notes.extend(note);
        Ok(())
    }

    /// The reason to think that the line means other days than the `count` that were read.
    fn doubt(&self, count: usize) -> Option<String> {
        // A table with the columns "from" and "to" looks like this.
        if let [(one, _), (other, _)] = *self.ranges.as_slice()
            && count == 2
            && (2..=31).contains(&days_between(one, other))
        {
            return Some(format!(
                "read as two single days; for a range, write {one} to {other}"
            ));
        }
        let name = shortened(self.name);
        if let Some(doubt) = observance::doubt_in_name(&name) {
            return Some(format!("\"{name}\" closes the whole day, but {doubt}"));
        }
        let stated = name.split([' ', ',']).next().map(str::parse::<Weekday>);
        if let ([(day, _)], Some(Ok(stated))) = (self.ranges.as_slice(), stated)
            && stated != day.weekday()
        {
            return Some(format!("{day} is a {}, not a {stated}", day.weekday()));
        }
        let is_explained = |number: &str| {
            let mut days = self.ranges.iter().flat_map(|(first, last)| [first, last]);
            let number = number.parse::<usize>().ok();
            number == Some(count) || days.any(|day| usize::try_from(day.0.day()).ok() == number)
        };
        let mut numbers = name.split(|c: char| !c.is_ascii_digit());
        let has_number =
            numbers.any(|number| matches!(number.len(), 1 | 2) && !is_explained(number));
        let words = format!(" {} ", name.to_lowercase().replace(['(', ')'], " "));
        let has_period = count == 1 && PERIOD_WORDS.iter().any(|word| words.contains(*word));
        (has_number || has_period)
            .then(|| format!("\"{name}\" is read as a name, and adds no days or hours"))
    }
}

fn not_a_date(text: &str) -> String {
    let word = shortened(text.split_whitespace().next().unwrap_or_default());
    format!("\"{word}\" is not a date: write it as 2023-06-12 or 12 Jun 2023")
}

/// Splits off the leading digits.
fn digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit());
    text.split_at(end.unwrap_or(text.len()))
}

/// Splits off a number of one or two digits.
fn small_number(text: &str) -> Option<(i8, &str)> {
    let (number, rest) = digits(text);
    Some((number.parse().ok().filter(|_| number.len() <= 2)?, rest))
}

/// Splits off a month and a day, as in `01-26` or `1月26日`.
fn month_and_day(text: &str) -> Option<(i8, i8, &str)> {
    let (month, rest) = small_number(text)?;
    let (day, rest) = small_number(rest.strip_prefix(['-', '/', '.', '月'])?)?;
    Some((month, day, rest.strip_prefix('日').unwrap_or(rest)))
}

/// Splits off a date that ends with its year, if that has only one meaning.
fn date_before_year(text: &str) -> Option<(Day, &str)> {
    let starts = text
        .char_indices()
        .map(|(at, _)| at)
        .take(DATE_CHARACTERS_MAX);
    let end = starts
        .filter_map(|at| Some((at, digits(text.get(at..)?).0)))
        .find_map(|(at, year)| (year.len() == 4).then_some(at + 4))?;
    let (date, rest) = text.split_at_checked(end)?;
    let is_whole = !rest.starts_with(|c: char| c.is_ascii_alphanumeric());
    Some((Day(typed_text::date(date).ok().filter(|_| is_whole)?), rest))
}

fn starts_with_year(text: &str) -> bool {
    digits(text).0.len() == 4
}

fn date_after_year(text: &str) -> Result<Option<(Day, &str)>, String> {
    if starts_with_year(text) {
        any_date(text)
    } else {
        Ok(None)
    }
}

/// Splits off a date, unless its day and month could be confused.
fn any_date(text: &str) -> Result<Option<(Day, &str)>, String> {
    let (year, rest) = digits(text);
    let rest = rest.strip_prefix(['-', '/', '.', '年']);
    let (day, rest) = if let Some((month, day, rest)) =
        rest.filter(|_| year.len() == 4).and_then(month_and_day)
    {
        let year: Option<i16> = year.parse().ok();
        let day = year.and_then(|year| Day::new(year, month, day));
        let day = day.filter(|_| !rest.starts_with(|c: char| c.is_ascii_alphanumeric()));
        (day.ok_or_else(|| not_a_date(text))?, rest)
    } else if let Some(found) = date_before_year(text).filter(|_| year.len() <= 2) {
        found
    } else {
        return Ok(None);
    };
    if !YEARS.contains(&day.year()) {
        return Err(format!("the year of {day} cannot be right"));
    }
    Ok(Some((day, skip_weekday(day, rest)?)))
}

/// Skips a weekday in brackets, after checking it.
fn skip_weekday(day: Day, text: &str) -> Result<&str, String> {
    let bracket = text.trim_start().strip_prefix('(');
    let Some((word, rest)) = bracket.and_then(|inner| inner.split_once(')')) else {
        return Ok(text);
    };
    match word.parse::<Weekday>() {
        Ok(stated) if stated == day.weekday() => Ok(rest),
        Ok(stated) => Err(format!("{day} is a {}, not a {stated}", day.weekday())),
        Err(_) => Ok(text),
    }
}

/// Strips one of the words, in any case, and the spaces after it.
fn strip_word<'a>(text: &'a str, words: &[&str]) -> Option<&'a str> {
    words.iter().find_map(|word| {
        let (start, rest) = text.split_at_checked(word.len())?;
        let is_whole = !rest.starts_with(char::is_alphabetic);
        (is_whole && start.eq_ignore_ascii_case(word)).then(|| rest.trim_start())
    })
}

fn strip_range_sign(text: &str) -> Option<&str> {
    let mut signs = RANGE_SIGNS.iter();
    signs.find_map(|sign| text.strip_prefix(*sign))
}

fn skip_list_signs(text: &str) -> &str {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || LIST_SIGNS.contains(&c));
    strip_word(text, &LIST_WORDS).unwrap_or(text)
}

/// Splits off the end of a range, if the text after its first day continues with one.
fn range_end(first: Day, text: &str, date: DateReader) -> Result<Option<(Day, &str)>, String> {
    let spaced = text.trim_start();
    let after_word = strip_word(spaced, &RANGE_WORDS);
    // ISO 8601 writes an interval with a slash. With spaces, its meaning is unclear.
    let after_slash = text.strip_prefix('/');
    let Some(end) = after_word.or(after_slash).or(strip_range_sign(spaced)) else {
        return Ok(None);
    };
    if let Some(found) = date(end.trim_start())? {
        return Ok(Some(found));
    }
    // After a dash and a space, a number may start the name.
    let is_range = after_word.is_some()
        || !end.starts_with(char::is_whitespace)
        || spaced.starts_with(['.', '…', '~', '～', '至', '到']);
    let end = end.trim_start();
    let short = month_and_day(end).or_else(|| {
        let (day, rest) = small_number(end)?;
        Some((
            first.0.month(),
            day,
            rest.strip_prefix('日').unwrap_or(rest),
        ))
    });
    let short = short.filter(|(_, _, rest)| is_range && !starts_with_month(rest));
    let last = short.and_then(|(month, day, rest)| {
        let is_whole = rest
            .chars()
            .next()
            .is_none_or(|c| c.is_whitespace() || (c != ':' && LIST_SIGNS.contains(&c)));
        Some((
            Day::new(first.year(), month, day).filter(|_| is_whole)?,
            rest,
        ))
    });
    if last.is_none() && (after_word.is_some() || end.is_empty()) {
        return Err(format!(
            "the range from {first} has no readable end; write both dates in full"
        ));
    }
    Ok(last)
}

fn starts_with_month(text: &str) -> bool {
    let start = text.trim_start().get(..3).unwrap_or_default();
    MONTHS.iter().any(|month| month.eq_ignore_ascii_case(start))
}

fn check_range(first: Day, last: Day) -> Result<(), String> {
    match usize::try_from(days_between(first, last)) {
        Err(_) => Err(format!("the range {first} to {last} ends before it starts")),
        Ok(days) if days >= DAYS_MAX => Err(format!(
            "the range {first} to {last} is longer than {DAYS_MAX} days; check both dates"
        )),
        Ok(_) => Ok(()),
    }
}

/// Returns the name after the dates, unless it may hold more of them.
fn checked_name(text: &str, last: Day) -> Result<&str, String> {
    let name = strip_range_sign(text).unwrap_or(text);
    let name = name.trim_matches(|c: char| c.is_whitespace() || ",;\"/".contains(c));
    // A name such as `4th of July` repeats its own day.
    let continues = small_number(name).is_some_and(|(number, _)| number != last.0.day());
    let has_date = name.char_indices().any(|(at, _)| {
        let (before, rest) = name.split_at(at);
        !before.ends_with(|c: char| c.is_ascii_digit()) && starts_with_date(rest)
    });
    if continues || has_date {
        return Err(format!(
            "\"{}\" may hold another date; write all dates as 2023-06-12 before the name, or \
             put the text after #",
            shortened(name)
        ));
    }
    Ok(name)
}

/// Whether the text starts with a date in digits, in any order.
fn starts_with_date(text: &str) -> bool {
    let (first, rest) = digits(text);
    if first.is_empty() {
        return false;
    }
    let Some(rest) = rest.strip_prefix(['-', '/', '.', '年']) else {
        return first.len() == "20230612".len();
    };
    let rest = small_number(rest).and_then(|(_, rest)| rest.strip_prefix(['-', '/', '.', '月']));
    rest.is_some_and(|rest| !digits(rest).0.is_empty())
}
