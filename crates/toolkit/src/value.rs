//! Parsers for values that the commands print, so that their output can be pasted into an argument.
//!
//! Points in time are in `render::local_time`. The nodes validate ids.

use std::convert::Infallible;
use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// Reads `30s`, `2h 30m`, `3d` or `1 min 5 s`. A day has 24 hours.
pub fn duration_or_zero(text: &str) -> Result<Duration, String> {
    let with_days = |_| {
        let span: Span = text.parse()?;
        span.to_duration(SpanRelativeTo::days_are_24_hours())
    };
    let signed = text.parse::<SignedDuration>().or_else(with_days);
    let signed = signed.map_err(|_| {
        format!("\"{text}\" is not a valid time; write it as 500ms, 30s, 2m, 1h 30m or 3d")
    })?;
    Duration::try_from(signed).map_err(|_| "the time must not be negative".to_owned())
}

/// Reads `128734` or `128,734`.
pub fn count(text: &str) -> Result<u64, String> {
    let text = text.trim();
    if text.split(',').skip(1).any(|group| group.len() != 3) {
        return Err("a comma may only separate thousands".to_owned());
    }
    let digits = text.replace(',', "");
    digits.parse::<u64>().map_err(|error| error.to_string())
}

/// Reads a log index, or takes it from a log id (`term-node-index`).
pub fn log_index(text: &str) -> Result<u64, String> {
    let is_date = text.parse::<jiff::civil::Date>().is_ok();
    match *text.split('-').collect::<Vec<_>>().as_slice() {
        [_, _, _] if is_date => Err("it is a date; give a log index".to_owned()),
        [term, node, index] => count(term).and(count(node)).and(count(index)),
        _ => count(text),
    }
}

/// Reads `4`, `node 4` or `node/4`.
pub fn node(text: &str) -> Result<u64, std::num::ParseIntError> {
    let text = text.trim();
    let number = text.strip_prefix("node/").or(text.strip_prefix("node "));
    number.unwrap_or(text).parse()
}

/// Reads `ID` or `participants/ID`.
pub fn participant(text: &str) -> Result<String, Infallible> {
    Ok(without("participants/", text))
}

/// Reads `ID` or `script/ID`.
pub fn script(text: &str) -> Result<String, Infallible> {
    Ok(without("script/", text))
}

/// Reads `ID`, `operator/ID` or `operator ID`.
pub fn operator(text: &str) -> Result<String, Infallible> {
    Ok(without("operator/", &caller(text)?))
}

/// Reads `ID` or `front-end/ID`.
pub fn front_end(text: &str) -> Result<String, Infallible> {
    Ok(without("front-end/", text))
}

/// Reads `ID` or `back-end/ID`.
pub fn back_end(text: &str) -> Result<String, Infallible> {
    Ok(without("back-end/", text))
}

/// Reads `ROLE/ID`, or `ROLE ID` as in the audit trail.
pub fn caller(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().replacen(' ', "/", 1))
}

/// Reads a kind of audit event, without the outcome that `audit list` adds in brackets.
pub fn event_kind(text: &str) -> Result<String, Infallible> {
    Ok(text.split(" (").next().unwrap_or(text).to_owned())
}

/// Reads a user id, or takes it from an account's resource name.
pub fn user(text: &str) -> Result<String, Infallible> {
    Ok(match *text.split('/').collect::<Vec<_>>().as_slice() {
        ["participants", _, _, user] => user.to_owned(),
        _ => text.to_owned(),
    })
}

/// Reads `main` or a session's id, also from `main, epoch 1` or `branch SESSION (GENESIS)`.
pub fn line(text: &str) -> Result<String, Infallible> {
    let name = match text.strip_prefix("branch ") {
        Some(rest) => rest.split([' ', ',']).next(),
        None => text.split(", epoch ").next(),
    };
    Ok(name.unwrap_or(text).to_owned())
}

fn without(prefix: &str, text: &str) -> String {
    text.strip_prefix(prefix).unwrap_or(text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_status_and_reports_print_them() {
        for (text, ms) in [
            ("0 s", 0),
            ("250 ms", 250),
            ("1.5 s", 1_500),
            ("2 min 5 s", 125_000),
            ("2 h 5 min", 7_500_000),
            ("1d 1h", 90_000_000),
        ] {
            assert_eq!(duration_or_zero(text), Ok(Duration::from_millis(ms)));
        }
        for bad in ["", "30", "-1s", "-1d", "1 month"] {
            assert!(duration_or_zero(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_line_is_read_as_status_prints_it() {
        assert_eq!(line("main, epoch 2").as_deref(), Ok("main"));
        assert_eq!(line("branch saturday").as_deref(), Ok("saturday"));
    }

    #[test]
    fn a_log_position_is_read_in_each_printed_form() {
        for text in ["128734", "128,734", "3-1-128734"] {
            assert_eq!(log_index(text), Ok(128_734), "{text}");
        }
        for bad in ["", "1,2", "-1", "1-2", "1-x-10", "2023-06-10"] {
            assert!(log_index(bad).is_err(), "{bad}");
        }
    }
}
