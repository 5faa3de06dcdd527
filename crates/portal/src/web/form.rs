//! Form fields, and the token that protects a form against cross-site request forgery.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use serde::{Deserialize, Serialize};
use url::Url;

const LIFETIME_SECONDS: i64 = 3600;
/// The fields that are refilled after an error, besides the ticks. No
/// password or login code is among them.
const KEPT_FIELDS: [&str; 14] = [
    "user_id",
    "second_half",
    "channel",
    "why",
    "method",
    "activation_code",
    "title",
    "email",
    "reason",
    "role",
    "grant",
    "leaving_date",
    "last_day",
    "key_id",
];
/// The names of checkboxes start with these: authenticators to keep, roles and users.
const TICK_PREFIXES: [&str; 3] = ["keep-", "role-", "user-"];
/// Keeps the refilled values small enough for a cookie.
const KEPT_BYTES_MAX: usize = 1200;
/// The same for a cookie that holds no errors.
const UNSENT_BYTES_MAX: usize = 2200;

/// The decoded fields of a form or a query string.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Fields(BTreeMap<String, String>);

impl Fields {
    pub(super) fn parse(encoded: &[u8]) -> Self {
        Self(url::form_urlencoded::parse(encoded).into_owned().collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the fields to refill the form with.
    pub(super) fn kept(&self) -> Self {
        self.kept_within(KEPT_BYTES_MAX)
    }

    fn kept_within(&self, mut room: usize) -> Self {
        let ticks = self.0.keys().map(String::as_str);
        let ticks =
            ticks.filter(|name| TICK_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
        let names = KEPT_FIELDS.into_iter().chain(ticks);
        let kept = names.filter_map(|name| {
            let value = self.get(name)?;
            room = room.checked_sub(serde_json::to_string(&(name, value)).ok()?.len())?;
            Some((name.to_owned(), value.to_owned()))
        });
        Self(kept.collect())
    }
}

/// The contents of a form's hidden `form` field, before encryption.
#[derive(Serialize, Deserialize)]
pub(super) struct FormToken {
    /// Must equal the browser's id cookie.
    pub(super) browser: String,
    /// Identifies the login that the page was shown to; empty if there was none.
    pub(super) login: String,
    /// The resource name of that login's account.
    pub(super) account: String,
    /// The page that holds the form. An error leads back to it. Its `next` parameter can be long,
    /// so it is left out here, and restored from the URL that the form is sent to.
    pub(super) page: String,
    pub(super) issued: i64,
}

impl FormToken {
    pub(super) const PURPOSE: &str = "form";

    pub(super) fn is_expired(&self, now: i64) -> bool {
        now.saturating_sub(self.issued) > LIFETIME_SECONDS
    }
}

/// The input of a form that was refused because it, or its login, had expired. It waits in a cookie
/// until the same person opens the form again, and is never submitted for them.
#[derive(Serialize, Deserialize)]
pub(super) struct UnsentForm {
    pub(super) account: String,
    pub(super) page: String,
    pub(super) kept: Fields,
}

impl UnsentForm {
    pub(super) const COOKIE: &str = "unsent";
    pub(super) const SECONDS: i64 = LIFETIME_SECONDS;

    /// Returns `None` for a form that was shown to nobody in particular.
    pub(super) fn new(token: &FormToken, form: &Fields) -> Option<Self> {
        (!token.account.is_empty()).then(|| Self {
            account: token.account.clone(),
            page: token.page.clone(),
            kept: form.kept_within(UNSENT_BYTES_MAX),
        })
    }
}

/// Whether the browser reports that another origin sent the request. An application on another
/// port shares the portal's cookies, so "same site" is not enough.
pub(super) fn is_cross_origin(headers: &HeaderMap, portal: &Url) -> bool {
    match (headers.get("sec-fetch-site"), headers.get("origin")) {
        (Some(site), _) => site != "same-origin" && site != "none",
        (None, Some(origin)) => *origin != portal.origin().ascii_serialization(),
        (None, None) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_codes_and_oversized_values_are_not_kept() {
        let body = format!("user_id=a+b&password=p&code=1&reason={}", "%00".repeat(300));
        let kept = Fields::parse(body.as_bytes()).kept();
        assert_eq!(
            serde_json::to_string(&kept).unwrap(),
            r#"{"user_id":"a b"}"#
        );
    }
}
