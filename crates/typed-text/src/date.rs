//! Reads a date in any usual form, provided that it has only one meaning.

use jiff::civil::Date;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];
/// The times that programs append to a date that has none.
const MIDNIGHTS: [&str; 9] = [
    "t00:00:00",
    "t00:00",
    " 00:00:00",
    " 00:00",
    " 0:00:00",
    " 0:00",
    " 12:00:00 am",
    " 12:00 am",
    " 00:00:00.000",
];
const SEPARATORS: [char; 10] = [' ', '-', '/', '.', ',', '(', ')', '年', '月', '日'];

/// Why a text is not one date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateError {
    /// Day and month could be swapped, as in `03/04/2027`. Holds both readings, the earlier first.
    Ambiguous(Date, Date),
    /// It is no date, its year lacks the century, or it names the wrong weekday.
    Unreadable,
}

/// Reads `2027-06-30`, `30 Jun 2027`, `Wednesday, June 30th, 2027`, `2027年6月30日`, `30/06/2027`
/// and their like.
///
/// # Errors
/// If the text has no reading, or two.
pub fn date(text: &str) -> Result<Date, DateError> {
    let text = super::identifier(text).to_lowercase();
    let text = MIDNIGHTS
        .iter()
        .find_map(|time| text.strip_suffix(time))
        .unwrap_or(&text);
    let words = text
        .split(SEPARATORS)
        .filter(|word| !matches!(*word, "" | "of"));
    let (weekdays, parts): (Vec<&str>, Vec<&str>) =
        words.partition(|word| position(&WEEKDAYS, word).is_some());
    let found = match readings(&parts) {
        [Some(one), Some(other)] if one != other => {
            return Err(DateError::Ambiguous(one.min(other), one.max(other)));
        }
        [one, other] => one.or(other).ok_or(DateError::Unreadable)?,
    };
    let weekday = Some(found.weekday().to_monday_one_offset());
    if weekdays
        .iter()
        .any(|word| position(&WEEKDAYS, word) != weekday)
    {
        return Err(DateError::Unreadable);
    }
    Ok(found)
}

/// Nobody writes the day between the year and the month, so a leading year leaves one reading.
fn readings(parts: &[&str]) -> [Option<Date>; 2] {
    match *parts {
        [year, month, day] if year.len() == 4 && number(year).is_some() => {
            [read(year, month, day), None]
        }
        [first, second, year] => [read(year, first, second), read(year, second, first)],
        // No month is 20, so this cannot end with a year of this century.
        [digits] if digits.len() == "20270630".len() && digits.starts_with("20") => {
            [Date::strptime("%Y%m%d", digits).ok(), None]
        }
        _ => [None, None],
    }
}

fn read(year: &str, month: &str, day: &str) -> Option<Date> {
    let small = |text: &str| i8::try_from(number(text).filter(|_| text.len() <= 2)?).ok();
    let mut suffixes = ["st", "nd", "rd", "th"].into_iter();
    let day = suffixes
        .find_map(|suffix| day.strip_suffix(suffix))
        .unwrap_or(day);
    let year = number(year).filter(|_| year.len() == 4)?;
    Date::new(
        year,
        small(month).or(position(&MONTHS, month))?,
        small(day)?,
    )
    .ok()
}

fn number(text: &str) -> Option<i16> {
    text.parse()
        .ok()
        .filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Finds a name by three or more of its first letters. The first is 1.
fn position(names: &[&str], word: &str) -> Option<i8> {
    let mut numbered = names.iter().zip(1..);
    numbered
        .find_map(|(name, number)| (word.len() >= 3 && name.starts_with(word)).then_some(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_with_one_meaning_is_read() {
        for text in [
            "2027-06-30",
            "2027/6/30",
            "2027.06.30",
            "20270630",
            "2027年6月30日",
            "２０２７－０６－３０",
            "2027-06-30 00:00:00",
            "2027-06-30T00:00:00",
            "30 Jun 2027",
            "30-JUN-2027",
            "30\u{a0}June\u{a0}2027",
            "30th of June, 2027",
            "June 30, 2027",
            "Jun. 30 2027",
            "2027-Jun-30",
            "Wed 30 Jun 2027",
            "30 June 2027 (Wednesday)",
            "30/06/2027",
            "6/30/2027 12:00:00 AM",
            "30.6.2027",
        ] {
            assert_eq!(date(text), Ok(Date::constant(2027, 6, 30)), "{text}");
        }
        assert_eq!(date("05/05/2027"), Ok(Date::constant(2027, 5, 5)));
        assert_eq!(date("3 Apr 2027"), Ok(Date::constant(2027, 4, 3)));
        assert_eq!(date("Sept 1 2027"), Ok(Date::constant(2027, 9, 1)));
    }

    #[test]
    fn nothing_is_guessed() {
        let both = DateError::Ambiguous(Date::constant(2027, 3, 4), Date::constant(2027, 4, 3));
        for text in ["03/04/2027", "4.3.2027", "03-04-2027 00:00"] {
            assert_eq!(date(text), Err(both), "{text}");
        }
        for text in [
            "",
            "soon",
            "30-Jun-27",
            "30/06/27",
            "Jun 2027",
            "30 Jun",
            "31 Jun 2027",
            "2027-30-06",
            "Mon 30 Jun 2027",
            "30 Ju 2027",
            "46568",
            "30062027",
            "2027-06-30 17:00",
            "1-3 Oct 2027",
            "+1/13/2027",
        ] {
            assert_eq!(date(text), Err(DateError::Unreadable), "{text}");
        }
    }
}
