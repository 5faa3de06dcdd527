//! Formatting of times, names and URLs for pages.

use proto::account::v1::{Channel, Method};

use crate::i18n::CommonTexts;

/// Stands in for a missing value.
pub(crate) const NONE: &str = "–";

/// The closing time of a session without an end: the start of the year 9000.
const NEVER_SECONDS: i64 = 221_845_392_000;

/// Formats a time to the minute, in a form that suits both languages.
pub(crate) fn time(at: Option<prost_types::Timestamp>) -> String {
    time_as("%Y-%m-%d %H:%M", at)
}

pub(crate) fn time_as(pattern: &str, at: Option<prost_types::Timestamp>) -> String {
    let at = at.filter(|at| at.seconds < NEVER_SECONDS);
    match at.and_then(|at| jiff::Timestamp::from_second(at.seconds).ok()) {
        Some(at) => at
            .to_zoned(super::zone::current())
            .strftime(pattern)
            .to_string(),
        None => NONE.to_owned(),
    }
}

/// Returns the id at the end of a resource name.
pub(crate) fn last_segment(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

/// Appends the parameters that are not empty to a path.
pub(crate) fn url(path: &str, parameters: &[(&str, &str)]) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()));
    match query.finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// Names a login method, by its OTP channel if that is known.
pub(crate) fn method(texts: &CommonTexts, method: Method, channel: Channel) -> &'static str {
    match (method, channel) {
        (Method::Smartcard, _) => texts.method_card,
        (_, Channel::Authenticator) => texts.channel_app,
        (_, Channel::Email) => texts.channel_email,
        (Method::Otp, Channel::Unspecified) => texts.method_otp,
        (Method::Unspecified, Channel::Unspecified) => NONE,
    }
}

/// Shortens `account/ID` to the id. Operators and front ends keep their prefix.
pub(crate) fn actor(name: &str) -> &str {
    name.strip_prefix("account/").unwrap_or(name)
}
