//! Formats times for the readers of mail.

use domain::UnixMs;
use domain::schedule::calendar::Zone;
use jiff::civil::Date;
use texts::{Language, MailTexts};

/// Returns the local time and its zone. Seconds are cut off, so a stated
/// deadline is never later than the real one.
pub(super) fn readable(language: Language, zone: &Zone, at: UnixMs) -> String {
    let t = MailTexts::get(language);
    let day = zone.day_of(at);
    let Some(date) = day.and_then(|day| day.to_string().parse::<Date>().ok()) else {
        return zone.format(at);
    };
    let name = match zone {
        Zone::HongKong => t.zone_hong_kong.to_owned(),
        Zone::Rules(rules) => {
            let city = rules.name.rsplit_once('/');
            // `Etc/GMT+5` is five hours behind GMT, so its last part alone would mislead.
            let city = city.filter(|(area, _)| *area != "Etc");
            let place = city.map_or_else(|| rules.name.clone(), |(_, city)| city.replace('_', " "));
            t.zone(&place)
        }
    };
    let (day, month) = (date.day().to_string(), t.month(&date.month().to_string()));
    t.time(
        &zone.time_of(at).to_string(),
        &day,
        &month,
        &date.year().to_string(),
        &name,
    )
}
