//! Reading and writing the portal's cookies, including the choice of language.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT_LANGUAGE, COOKIE, SET_COOKIE};
use axum::http::request::Parts;
use cookie::time::Duration;
use cookie::{Cookie, SameSite};

use super::form::Fields;
use crate::config::CookieSecurity;
use crate::i18n::{Language, Languages};

const LANGUAGE_COOKIE: &str = "language";
const LANGUAGE_SECONDS: i64 = 365 * 86_400;
/// Holds an application's `ui_locales` for the length of a login.
const LOCALE_COOKIE: &str = "locale";
const LOCALE_SECONDS: i64 = 30 * 60;
const PREFIX: &str = "__Host-tidemark-";
/// Browsers refuse a `__Host-` cookie that is not `Secure`.
const PLAIN_PREFIX: &str = "tidemark-";

fn prefix(security: CookieSecurity) -> &'static str {
    match security {
        CookieSecurity::Secure => PREFIX,
        CookieSecurity::PlainLoopback => PLAIN_PREFIX,
    }
}

/// The cookies of one request, and the changes for its response. Names exclude the prefix.
#[derive(Default)]
pub(crate) struct CookieJar {
    security: CookieSecurity,
    received: BTreeMap<String, String>,
    changed: Mutex<BTreeMap<String, Cookie<'static>>>,
}

impl CookieJar {
    pub(crate) fn from_headers(headers: &HeaderMap, security: CookieSecurity) -> Self {
        let ours = pairs(headers).filter_map(|pair| {
            let pair = str::from_utf8(pair).ok()?;
            let (name, value) = pair.strip_prefix(prefix(security))?.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        });
        Self {
            security,
            received: ours.collect(),
            changed: Mutex::default(),
        }
    }

    /// Returns the request's `Cookie` header without the portal's cookies.
    pub(crate) fn foreign(headers: &HeaderMap, security: CookieSecurity) -> Vec<u8> {
        let others = pairs(headers).filter(|pair| !pair.starts_with(prefix(security).as_bytes()));
        others.collect::<Vec<_>>().join(b"; ".as_slice())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.received.get(name).map(String::as_str)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.received.keys().map(String::as_str)
    }

    /// Sets a cookie. Without a lifetime it ends when the browser closes.
    pub(crate) fn set(&self, name: &str, value: String, lifetime_seconds: Option<i64>) {
        let mut cookie = Cookie::build((format!("{}{name}", prefix(self.security)), value))
            .path("/")
            .secure(self.security == CookieSecurity::Secure)
            .http_only(true)
            // `Strict` would drop the cookies on the way back from the card listener.
            .same_site(SameSite::Lax)
            .build();
        cookie.set_max_age(lifetime_seconds.map(Duration::seconds));
        let mut changed = self.changed.lock().unwrap_or_else(PoisonError::into_inner);
        changed.insert(name.to_owned(), cookie);
    }

    pub(crate) fn remove(&self, name: &str) {
        if self.received.contains_key(name) {
            self.set(name, String::new(), Some(0));
        }
    }

    pub(super) fn write_to(&self, headers: &mut HeaderMap) {
        let changed = self.changed.lock().unwrap_or_else(PoisonError::into_inner);
        for cookie in changed.values() {
            if let Ok(value) = cookie.to_string().try_into() {
                headers.append(SET_COOKIE, value);
            }
        }
    }
}

/// Splits bytes, not text: another application's cookie need not be ASCII.
fn pairs(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.map(<[u8]>::trim_ascii)
}

/// The `lang` parameter wins and is remembered. Then come an application's `ui_locales`, the
/// remembered choice and `Accept-Language`.
pub(super) fn select_language(
    offered: &Languages,
    request: &Parts,
    query: &Fields,
    jar: &CookieJar,
) -> Language {
    if let Some(language) = query.get("lang").and_then(|tag| offered.find(tag)) {
        jar.set(
            LANGUAGE_COOKIE,
            language.tag().to_owned(),
            Some(LANGUAGE_SECONDS),
        );
        jar.remove(LOCALE_COOKIE);
        return language;
    }
    let locales = query.get("ui_locales").unwrap_or_default();
    if let Some(language) = locales.split(' ').find_map(|tag| offered.find(tag)) {
        jar.set(
            LOCALE_COOKIE,
            language.tag().to_owned(),
            Some(LOCALE_SECONDS),
        );
        return language;
    }
    let remembered = jar.get(LOCALE_COOKIE).or(jar.get(LANGUAGE_COOKIE));
    let remembered = remembered.and_then(|tag| offered.find(tag));
    remembered.unwrap_or_else(|| {
        let header = request.headers.get(ACCEPT_LANGUAGE);
        offered.negotiate(
            header
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default(),
        )
    })
}

/// This machine's time. It dates only forms and cookies; the cluster decides when a login ends.
pub(crate) fn unix_seconds() -> i64 {
    jiff::Timestamp::now().as_second()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_portals_cookies_are_separated_from_an_applications() {
        let mut headers = HeaderMap::new();
        let line = "a=é; __Host-tidemark-ccms=x;b=2".as_bytes();
        headers.insert(COOKIE, line.try_into().unwrap());
        let jar = CookieJar::from_headers(&headers, CookieSecurity::Secure);
        assert_eq!(jar.get("ccms"), Some("x"));
        let foreign = CookieJar::foreign(&headers, CookieSecurity::Secure);
        assert_eq!(foreign, "a=é; b=2".as_bytes());
    }

    #[test]
    fn each_mode_reads_and_writes_only_its_own_cookies() {
        let mut request = HeaderMap::new();
        let line = "tidemark-a=1; __Host-tidemark-b=2";
        request.insert(COOKIE, line.try_into().unwrap());
        for (security, read, written) in [
            (
                CookieSecurity::Secure,
                "b",
                "__Host-tidemark-c=3; HttpOnly; SameSite=Lax; Secure; Path=/",
            ),
            (
                CookieSecurity::PlainLoopback,
                "a",
                "tidemark-c=3; HttpOnly; SameSite=Lax; Path=/",
            ),
        ] {
            let jar = CookieJar::from_headers(&request, security);
            assert_eq!(jar.names().collect::<Vec<_>>(), [read]);
            jar.set("c", "3".to_owned(), None);
            let mut response = HeaderMap::new();
            jar.write_to(&mut response);
            assert_eq!(response[SET_COOKIE], written);
        }
    }
}
