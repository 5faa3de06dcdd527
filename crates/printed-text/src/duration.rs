//! Prints measured times for reports and the status page, such as `43 s` or `2 min 5 s`.

use jiff::fmt::friendly::{FractionalUnit, Spacing, SpanPrinter};
use jiff::{Span, SpanRound, Unit};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// Shorter times are given in seconds, which are easier to compare with a target.
const TWO_MINUTES_MS: u64 = 2 * MINUTE_MS;
const TWO_HOURS_MS: u64 = 2 * HOUR_MS;

/// Formats a duration. The longer it is, the more of its fraction is dropped.
#[must_use]
pub fn duration(ms: u64) -> String {
    let step_ms = match ms {
        ..SECOND_MS => 1,
        SECOND_MS..TWO_MINUTES_MS => 100,
        TWO_MINUTES_MS..TWO_HOURS_MS => SECOND_MS,
        TWO_HOURS_MS.. => MINUTE_MS,
    };
    exact(ms - ms % step_ms)
}

/// Formats a duration in whole seconds. It is rounded up, so that an upper bound stays one.
#[must_use]
pub fn duration_rounded_up(ms: u64) -> String {
    exact(ms.div_ceil(SECOND_MS).saturating_mul(SECOND_MS))
}

fn exact(ms: u64) -> String {
    let largest = match ms {
        ..TWO_MINUTES_MS => Unit::Second,
        TWO_MINUTES_MS..TWO_HOURS_MS if ms != HOUR_MS => Unit::Minute,
        TWO_MINUTES_MS.. => Unit::Hour,
    };
    let span = Span::new().try_milliseconds(i64::try_from(ms).unwrap_or(i64::MAX));
    // A span ends at about 20,000 years.
    let Ok(span) = span.and_then(|span| span.round(SpanRound::new().largest(largest))) else {
        return format!("{ms} ms");
    };
    let printer = SpanPrinter::new()
        .spacing(Spacing::BetweenUnitsAndDesignators)
        .fractional((ms >= SECOND_MS).then_some(FractionalUnit::Second));
    // Set apart from its number, the library's `m` would read as metres or months.
    let text = printer.span_to_string(&span);
    let words = text
        .split(' ')
        .map(|word| if word == "m" { "min" } else { word });
    Vec::from_iter(words).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_has_the_units_that_fit() {
        for (ms, expected) in [
            (0, "0 s"),
            (314, "314 ms"),
            (1_000, "1 s"),
            (1_599, "1.5 s"),
            (119_999, "119.9 s"),
            (120_000, "2 min"),
            (125_900, "2 min 5 s"),
            (3_600_000, "1 h"),
            (5_400_000, "90 min"),
            (7_559_000, "2 h 5 min"),
            (72 * HOUR_MS, "72 h"),
            (u64::MAX, "18446744073709500000 ms"),
        ] {
            assert_eq!(duration(ms), expected);
        }
    }

    #[test]
    fn bound_is_never_rounded_down() {
        for (ms, expected) in [(0, "0 s"), (11_200, "12 s"), (7_200_001, "2 h 1 s")] {
            assert_eq!(duration_rounded_up(ms), expected);
        }
    }
}
