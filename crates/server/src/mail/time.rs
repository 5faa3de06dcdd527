//! Formats times for the readers of mail.

use domain::UnixMs;
use domain::schedule::calendar::Zone;
use jiff::civil::Date;

/// Returns the local time and its zone, in English and Chinese. Seconds are cut off, so a stated
/// deadline is never later than the real one.
pub(super) fn readable(zone: &Zone, at: UnixMs) -> (String, String) {
    let day = zone.day_of(at);
    let Some(date) = day.and_then(|day| day.to_string().parse::<Date>().ok()) else {
        return (zone.format(at), zone.format(at));
    };
    let (place, place_chinese) = match zone {
        Zone::HongKong => ("Hong Kong".to_owned(), "香港".to_owned()),
        Zone::Rules(rules) => {
            let city = rules.name.rsplit_once('/');
            // `Etc/GMT+5` is five hours behind GMT, so its last part alone would mislead.
            let city = city.filter(|(area, _)| *area != "Etc");
            let place = city.map_or_else(|| rules.name.clone(), |(_, city)| city.replace('_', " "));
            (place.clone(), place + " ")
        }
    };
    let (time, day) = (zone.time_of(at), date.strftime("%-d %B %Y"));
    let day_chinese = format!("{}年{}月{}日", date.year(), date.month(), date.day());
    (
        format!("{time} on {day} ({place} time)"),
        format!("{day_chinese} {time}（{place_chinese}時間）"),
    )
}
