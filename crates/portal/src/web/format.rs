//! Formatting of times, names and URLs for pages.

use jiff::tz::TimeZone;
use proto::account::v1::{Channel, Method};

use crate::i18n::CommonTexts;

/// Stands in for a missing value.
pub(crate) const NONE: &str = "–";

/// The preset's time zone, which applies until the cluster has reported its own.
pub(crate) const DEFAULT_ZONE: &str = "Asia/Hong_Kong";
/// Later times mean "never": an always-open session that no drill follows closes around 9000.
const YEAR_MAX: i16 = 8000;

/// Looks up the time zone that the cluster reports. UTC stands in for one that is unknown here.
pub(crate) fn zone(name: &str) -> TimeZone {
    TimeZone::get(if name.is_empty() { DEFAULT_ZONE } else { name }).unwrap_or(TimeZone::UTC)
}

/// Formats a time to the minute, in a form that suits both languages.
pub(crate) fn time(zone: &TimeZone, at: Option<prost_types::Timestamp>) -> String {
    time_as("%Y-%m-%d %H:%M", zone, at)
}

pub(crate) fn time_as(
    pattern: &str,
    zone: &TimeZone,
    at: Option<prost_types::Timestamp>,
) -> String {
    let at = at.and_then(|at| jiff::Timestamp::from_second(at.seconds).ok());
    match at.map(|at| at.to_zoned_datetime(zone.clone())) {
        Some(at) if at.year() <= YEAR_MAX => at.strftime(pattern).to_string(),
        Some(_) | None => NONE.to_owned(),
    }
}

pub(crate) fn or_none(text: &str) -> &str {
    if text.is_empty() { NONE } else { text }
}

/// Returns the id at the end of a resource name.
pub(crate) fn last_segment(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

/// Appends the parameters that are not empty to a path, which may already have a query.
pub(crate) fn url(path: &str, parameters: &[(&str, &str)]) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()));
    match query.finish() {
        query if query.is_empty() => path.to_owned(),
        query if path.contains('?') => format!("{path}&{query}"),
        query => format!("{path}?{query}"),
    }
}

/// Names a login method, by its authenticator if that is known.
pub(crate) fn method(texts: &CommonTexts, method: Method, channel: Channel) -> &'static str {
    match (method, channel) {
        (Method::Smartcard, _) => texts.method_card,
        (_, Channel::Authenticator) => texts.channel_app,
        (_, Channel::Email) => texts.channel_email,
        (_, Channel::Passkey) => texts.channel_passkey,
        (Method::Otp, Channel::Unspecified) => texts.method_otp,
        (Method::Unspecified, Channel::Unspecified) => NONE,
    }
}

/// Shortens `account/ID` to the id. Operators and front ends keep their prefix.
pub(crate) fn actor(name: &str) -> &str {
    name.strip_prefix("account/").unwrap_or(name)
}
